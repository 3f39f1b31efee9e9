{{- include "quorate-zookeeper.prepare" . }}
{{- /*
A pod that is deleted before its turn in a takeover returns with the old template. So the objects that only the old chart has stay
in the release until an upgrade finds no such pod. Not `partition: 0`, with which that pod would get an image that may be wrong.
*/}}
{{- if include "quorate-zookeeper.oldImages" . }}
{{- $suffixes := dict "ConfigMap" (list "-scripts") "Secret" (list "" "-auth") }}
{{- range $port := list "client" "quorum" }}
{{- $tls := get $.Values.tls $port }}
{{- if or (not $tls.keystorePassword) $tls.passwordsSecretName }}
{{- $_ := set $suffixes "Secret" (printf "-%s-tls-pass" $port | append $suffixes.Secret) }}
{{- end }}
{{- end }}

{{- $extra := list }}
{{- range .Values.extraDeploy }}
{{- $object := include "quorate-zookeeper.render" (dict "value" . "context" $) | fromYaml }}
{{- $extra = append $extra (list $object.kind ($object.metadata).name) }}
{{- end }}

{{- range $kind, $list := $suffixes }}
{{- range $suffix := $list }}
{{- $name := print (include "quorate-zookeeper.fullname" $) $suffix }}
{{- $object := lookup "v1" $kind (include "quorate-zookeeper.namespace" $) $name }}
{{- /* The user or a parent chart may have an object with such a name. */}}
{{- $isOfRelease := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $object) $.Release.Name }}
{{- $isOfChart := dig "metadata" "labels" "helm.sh/chart" "" $object | regexMatch (printf "^%s-\\d" $.Chart.Name) }}
{{- if and $isOfRelease $isOfChart (not (has (list $kind $name) $extra)) }}
---
apiVersion: v1
kind: {{ $kind }}
metadata:
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" $suffix) | nindent 2 }}
data: {{ toJson $object.data }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
