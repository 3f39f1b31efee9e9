{{- /* Only a cluster lists kinds, so `helm template | kubectl apply` creates no test pod. */}}
{{- if .Capabilities.APIVersions.Has "v1/Pod" }}
# `helm test`: checks that an operator is active, and that the CustomResourceDefinition is compatible.
apiVersion: v1
kind: Pod
metadata:
  name: quorate-operator-test
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: quorate-operator-test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  serviceAccountName: quorate-operator
  enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
  imagePullSecrets:
{{- range . }}
  - name: {{ . }}
{{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
{{- end }}
  securityContext:
    runAsNonRoot: true
    seccompProfile:
      type: RuntimeDefault
  containers:
  - name: check
    image: {{ include "quorate.image" . | quote }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    args: [operator, --check]
    resources:
      requests:
        cpu: 10m
        memory: 16Mi
      limits:
        memory: 128Mi
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
{{- end }}
