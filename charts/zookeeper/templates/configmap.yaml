{{- include "quorate-zookeeper.prepare" . }}
{{- if not .Values.existingConfigmap }}
{{- $text := .Values.configuration | default "" | trim }}
{{- if not (regexMatch "(?m)^[ \t]*server\\." $text) }}{{ $text = printf "%s\n%s" $text (include "quorate-zookeeper.members" .) | trim }}{{ end }}
# Other settings are arguments of the servers. The leader follows a change of the members, so it replaces no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "") | nindent 2 }}
data:
  zoo.cfg: |
    {{- $text | nindent 4 }}
  {{- if .Values.diagnosticMode.enabled }}
  # For commands such as `quorate recover`, which take no settings as arguments.
  complete.cfg: |
    {{- $text | nindent 4 }}
    {{- range include "quorate-zookeeper.arguments" . | fromYamlArray }}
    {{- if not (contains "$(" .) }}
    {{ . }}
    {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
