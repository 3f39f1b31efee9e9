{{- include "quorate-zookeeper.prepare" . }}
{{- $selector := include "quorate-zookeeper.selector" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata := include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "" "annotations" .Values.serviceAccount.annotations) | fromYaml }}
  {{- set $metadata "name" (include "quorate-zookeeper.serviceAccount" .) | toYaml | nindent 2 }}
automountServiceAccountToken: {{ .Values.serviceAccount.automountServiceAccountToken }}
{{- end }}
{{- if .Values.pdb.create }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "") | nindent 2 }}
spec:
  {{- if .Values.pdb.minAvailable }}
  minAvailable: {{ .Values.pdb.minAvailable }}
  {{- else }}
  maxUnavailable: {{ default 1 .Values.pdb.maxUnavailable }}
  {{- end }}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- $ports := .Values.containerPorts }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- $selector | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
  {{- if .Values.networkPolicy.allowExternalEgress }}
  - {}
  {{- else }}
  - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
  - to:
    - podSelector:
        matchLabels:
          {{- $selector | nindent 10 }}
  {{- with .Values.networkPolicy.extraEgress }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
  ingress:
  # Clients and monitoring.
  - ports:
    - port: {{ $ports.client }}
    {{- if .Values.tls.client.enabled }}
    - port: {{ $ports.tls }}
    {{- end }}
    {{- if .Values.metrics.enabled }}
    - port: {{ $ports.metrics }}
    {{- end }}
    {{- if not .Values.networkPolicy.allowExternal }}
    from:
    - podSelector:
        matchLabels:
          {{ include "quorate-zookeeper.fullname" . }}-client: "true"
    {{- with .Values.networkPolicy.ingressNSMatchLabels }}
    - namespaceSelector:
        matchLabels:
          {{- toYaml . | nindent 10 }}
      {{- with $.Values.networkPolicy.ingressNSPodMatchLabels }}
      podSelector:
        matchLabels:
          {{- toYaml . | nindent 10 }}
      {{- end }}
    {{- end }}
    {{- end }}
  # Members, which also use each other's client and admin ports.
  - from:
    - podSelector:
        matchLabels:
          {{- $selector | nindent 10 }}
  {{- with .Values.networkPolicy.extraIngress }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- range .Values.extraDeploy }}
---
{{ include "quorate-zookeeper.render" (dict "value" . "context" $) }}
{{- end }}
