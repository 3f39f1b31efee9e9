{{- $group := "monitoring.coreos.com/v1" }}
{{- $kinds := list }}
{{- range .Capabilities.APIVersions }}
{{- if hasPrefix (print $group "/") . }}
{{- $kinds = append $kinds (base .) }}
{{- end }}
{{- end }}
{{- /* `helm template --api-versions` may contain only the group. */}}
{{- if and (not $kinds) (.Capabilities.APIVersions.Has $group) }}
{{- $kinds = list "PodMonitor" "PrometheusRule" }}
{{- end }}
{{- if eq (toString .Values.monitoring.enabled) "true" }}
{{- $kinds = list "PodMonitor" "PrometheusRule" }}
{{- else if eq (toString .Values.monitoring.enabled) "false" }}
{{- $kinds = list }}
{{- end }}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- /* The namespaces with monitors and rules of their own. Without any, those of the release apply to all. */}}
{{- $separate := list }}
{{- if kindIs "slice" .Values.monitoring.namespaces }}
{{- $separate = .Values.monitoring.namespaces }}
{{- else if $isOpenShift }}
{{- $separate = .Values.watchNamespaces }}
{{- end }}
{{- $namespaces := concat (list .Release.Namespace) (default list $separate) | uniq }}
{{- if has "PodMonitor" $kinds }}
{{- range $namespace := $namespaces }}
---
# Members, selected by the label of their ensemble.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate
  namespace: {{ $namespace | quote }}
  labels:
    app.kubernetes.io/name: quorate-operator
{{- with $.Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
{{- end }}
spec:
{{- if not $separate }}
  namespaceSelector:
{{- if $.Values.watchNamespaces }}
    matchNames:
{{- range $.Values.watchNamespaces }}
    - {{ . }}
{{- end }}
{{- else }}
    any: true
{{- end }}
{{- end }}
  selector:
    matchExpressions:
    - {key: quorate.dev/ensemble, operator: Exists}
  podMetricsEndpoints:
  - port: metrics
    interval: {{ $.Values.monitoring.interval }}
    relabelings:
    - sourceLabels: [__meta_kubernetes_pod_label_quorate_dev_ensemble]
      targetLabel: ensemble
    # An application that has members in its pods may have a port of that name, too.
    - sourceLabels: [__meta_kubernetes_pod_container_name, __meta_kubernetes_pod_label_quorate_dev_inject_member]
      regex: server;|quorate-member;.*
      action: keep
{{- if not $.Values.watchNamespaces }}
{{- range list (list "quorate-sidecars" "inject" "ensemble") (list "quorate-tenant-sidecars" "inject-tenant" "tenant") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ index . 0 }}
  namespace: {{ $namespace | quote }}
  labels:
    app.kubernetes.io/name: quorate-operator
{{- with $.Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
{{- end }}
spec:
{{- if not $separate }}
  namespaceSelector:
    any: true
{{- end }}
  selector:
    matchExpressions:
    - {key: quorate.dev/{{ index . 1 }}, operator: Exists}
  podMetricsEndpoints:
  - port: quorate-metrics
    interval: {{ $.Values.monitoring.interval }}
    relabelings:
    - sourceLabels: [__meta_kubernetes_pod_label_quorate_dev_{{ index . 1 | replace "-" "_" }}]
      targetLabel: {{ index . 2 }}
    # With the names of the members' metrics, a sidecar would fire their alerts, and count in their panels.
    metricRelabelings:
    - sourceLabels: [__name__]
      targetLabel: __name__
      replacement: sidecar_$1
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate-operator
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: quorate-operator
{{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
{{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
  podMetricsEndpoints:
  - port: health
    interval: {{ .Values.monitoring.interval }}
    # The label namespace in the operator's metrics is that of the ensemble.
    honorLabels: true
{{- if or $isOpenShift $separate }}
    # OpenShift moves that label to exported_namespace. The names then get it as a prefix, so that they stay distinct.
    metricRelabelings:
{{- range list "ensemble" "tenant" }}
    - sourceLabels: [exported_namespace, {{ . }}]
      regex: (.+);(.+)
      targetLabel: {{ . }}
      replacement: $1/$2
    # In the operator's own namespace, they must still match the labels of the pods.
    - sourceLabels: [{{ . }}]
      regex: {{ $.Release.Namespace }}/(.+)
      targetLabel: {{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- if has "PrometheusRule" $kinds }}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- /* With this rule, QuorateOperatorDown also fires if Prometheus has never seen an operator. */}}
{{- $installed := dict "name" "quorate-chart" "rules" (list (dict "record" "quorate:operator_installed" "expr" "vector(1)")) }}
{{- /* A rule in another namespace cannot see the operator's metrics. */}}
{{- $withoutOperator := list }}
{{- range $groups }}
{{- if not (has .name (list "quorate-ensembles" "quorate-operator")) }}
{{- $withoutOperator = append $withoutOperator . }}
{{- end }}
{{- end }}
{{- range $namespace := $namespaces }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: quorate
  namespace: {{ $namespace | quote }}
  labels:
    app.kubernetes.io/name: quorate-operator
{{- with $.Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
{{- end }}
spec:
  {{- $own := eq $namespace $.Release.Namespace | ternary (append $groups $installed) $withoutOperator }}
  {{- dict "groups" $own | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- if or (has "PodMonitor" $kinds) (has "PrometheusRule" $kinds) }}
---
# Grafana's sidecar loads dashboards from ConfigMaps with this label.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: quorate-operator
{{- with .Values.monitoring.dashboardLabels }}
    {{- toYaml . | nindent 4 }}
{{- end }}
data:
  quorate.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
