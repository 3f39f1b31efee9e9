{{- /* Only a cluster lists kinds, so `helm template | kubectl apply` creates no test pod. */}}
{{- if .Capabilities.APIVersions.Has "v1/Pod" }}
{{- include "quorate-zookeeper.prepare" . }}
# `helm test`: checks that the ensemble has a quorum.
{{- $servers := list }}
{{- range $ordinal := max .Values.replicaCount 1 | int | until }}
{{- $host := include "quorate-zookeeper.host" (dict "ordinal" $ordinal "context" $) }}
{{- $servers = append $servers (printf "%s:%d" $host (int $.Values.containerPorts.client)) }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- $metadata := include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "-test" "annotations" $annotations) | fromYaml }}
  {{- $_ := set $metadata.labels "app.kubernetes.io/component" "test" }}
  {{- $_ := set $metadata.labels (printf "%s-client" (include "quorate-zookeeper.fullname" .)) "true" }}
  {{- /* With those of the members, such as one that keeps a pod out of a service mesh. */}}
  {{- merge $metadata (dict "labels" .Values.podLabels "annotations" .Values.podAnnotations) | toYaml | nindent 2 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "quorate-zookeeper.pullSecrets" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  containers:
  - name: quorum
    image: {{ include "quorate-zookeeper.image" . | quote }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    args: [status, --admin=0, {{ join "," $servers | print "--server=" | quote }}]
    {{- if .Values.containerSecurityContext.enabled }}
    securityContext:
      {{- include "quorate-zookeeper.securityContext" (dict "value" .Values.containerSecurityContext "context" $) | nindent 6 }}
    {{- end }}
{{- end }}
