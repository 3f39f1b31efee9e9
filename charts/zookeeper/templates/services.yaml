{{- include "quorate-zookeeper.prepare" . }}
{{- $service := .Values.service }}
{{- $isOutside := has $service.type (list "NodePort" "LoadBalancer") }}
{{- $selector := include "quorate-zookeeper.selector" . }}
{{- with dig "spec" "selector" "matchLabels" "" .live }}{{ $selector = toYaml . }}{{ end }}
# For clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "" "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- with $service.clusterIP }}
  clusterIP: {{ . }}
  {{- end }}
  {{- if $isOutside }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- with $service.loadBalancerIP }}
  loadBalancerIP: {{ . }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  sessionAffinity: {{ $service.sessionAffinity }}
  {{- with $service.sessionAffinityConfig }}
  sessionAffinityConfig:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  ports:
  {{- if not $service.disableBaseClientPort }}
  - name: tcp-client
    port: {{ $service.ports.client }}
    targetPort: client
    {{- if and $isOutside $service.nodePorts.client }}
    nodePort: {{ $service.nodePorts.client }}
    {{- end }}
  {{- end }}
  {{- if .Values.tls.client.enabled }}
  - name: tcp-client-tls
    port: {{ $service.ports.tls }}
    targetPort: client-tls
    {{- if and $isOutside $service.nodePorts.tls }}
    nodePort: {{ $service.nodePorts.tls }}
    {{- end }}
  {{- end }}
  {{- with $service.extraPorts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  selector:
    {{- $selector | nindent 4 }}
---
# For the host names of the members.
apiVersion: v1
kind: Service
metadata:
  {{- $headless := include "quorate-zookeeper.headless" . }}
  {{- $metadata := include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "" "annotations" $service.headless.annotations) | fromYaml }}
  {{- set $metadata "name" $headless | toYaml | nindent 2 }}
spec:
  clusterIP: None
  # Members have to find each other before they are ready.
  publishNotReadyAddresses: true
  ports:
  {{- if not $service.disableBaseClientPort }}
  - name: tcp-client
    port: {{ $service.ports.client }}
    targetPort: client
  {{- end }}
  {{- if .Values.tls.client.enabled }}
  - name: tcp-client-tls
    port: {{ $service.ports.tls }}
    targetPort: client-tls
  {{- end }}
  - name: tcp-follower
    port: {{ $service.ports.follower }}
    targetPort: follower
  - name: tcp-election
    port: {{ $service.ports.election }}
    targetPort: election
  selector:
    {{- $selector | nindent 4 }}
{{- if .Values.metrics.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString .Values.metrics.service.port) "prometheus.io/path" "/metrics" }}
  {{- $annotations = merge (dict) .Values.metrics.service.annotations $annotations }}
  {{- $metadata := include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "-metrics" "annotations" $annotations) | fromYaml }}
  {{- $_ := set $metadata.labels "app.kubernetes.io/component" "metrics" }}
  {{- toYaml $metadata | nindent 2 }}
spec:
  type: {{ .Values.metrics.service.type }}
  ports:
  - name: tcp-metrics
    port: {{ .Values.metrics.service.port }}
    targetPort: metrics
  selector:
    {{- $selector | nindent 4 }}
{{- end }}
