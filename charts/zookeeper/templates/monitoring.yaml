{{- include "quorate-zookeeper.prepare" . }}
{{- with .Values.metrics }}
{{- if and .enabled .serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- $metadata := include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "") | fromYaml }}
  {{- $_ := set $metadata "namespace" (default $metadata.namespace .serviceMonitor.namespace) }}
  {{- $_ := set $metadata "labels" (merge (dict) .serviceMonitor.additionalLabels .serviceMonitor.selector $metadata.labels) }}
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- with .serviceMonitor.jobLabel }}
  jobLabel: {{ . }}
  {{- end }}
  namespaceSelector:
    matchNames: [{{ include "quorate-zookeeper.namespace" $ }}]
  selector:
    matchLabels:
      {{- $labels := include "quorate-zookeeper.selector" $ | fromYaml }}
      {{- set $labels "app.kubernetes.io/component" "metrics" | toYaml | nindent 6 }}
  endpoints:
  - port: tcp-metrics
    path: /metrics
    honorLabels: {{ .serviceMonitor.honorLabels }}
    {{- range $field := list "interval" "scrapeTimeout" "scheme" }}
    {{- with get $.Values.metrics.serviceMonitor $field }}
    {{ $field }}: {{ . }}
    {{- end }}
    {{- end }}
    {{- range $field := list "relabelings" "metricRelabelings" "tlsConfig" }}
    {{- with get $.Values.metrics.serviceMonitor $field }}
    {{ $field }}:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- end }}
{{- end }}
{{- if and .enabled .prometheusRule.enabled .prometheusRule.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- $metadata := include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "") | fromYaml }}
  {{- $_ := set $metadata "namespace" (default $metadata.namespace .prometheusRule.namespace) }}
  {{- $_ := set $metadata "labels" (merge (dict) .prometheusRule.additionalLabels $metadata.labels) }}
  {{- toYaml $metadata | nindent 2 }}
spec:
  groups:
  - name: {{ include "quorate-zookeeper.fullname" $ }}
    rules:
    {{- toYaml .prometheusRule.rules | nindent 4 }}
{{- end }}
{{- end }}
