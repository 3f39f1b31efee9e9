{{- include "quorate-zookeeper.prepare" . }}
{{- $isPersistent := and .Values.persistence.enabled (not .Values.persistence.existingClaim) }}
{{- $members := .Values.replicaCount | int | default (include "quorate-zookeeper.previousMembers" . | int) }}
{{- if and $members $isPersistent (include "quorate-zookeeper.ownsMembership" .) (include "quorate-zookeeper.hasCluster" .) }}
# Stays with the PVCs after `helm uninstall`. Their number does not tell that of the members, since a scale-down keeps them.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $hook := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "-uninstalled" "annotations" $hook) | nindent 2 }}
data:
  members: {{ quote $members }}
  servers: {{ include "quorate-zookeeper.members" . | quote }}
{{- end }}
