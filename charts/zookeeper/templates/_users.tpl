{{- /*
The passwords of `section`, which is client or quorum, by their keys in the old chart's Secret. Those that the values lack come from
that Secret, in which the old chart has generated them. This chart generates none, since Argo CD would get new ones at each sync.
*/}}
{{- define "quorate-zookeeper.passwords" -}}
{{- $ := .context -}}
{{- $auth := get $.Values.auth .section -}}
{{- $name := $auth.existingSecret | default (printf "%s-%s-auth" (include "quorate-zookeeper.fullname" $) .section) -}}
{{- $stored := (lookup "v1" "Secret" (include "quorate-zookeeper.namespace" $) $name).data | default dict -}}
{{- $fields := dict "server-password" "serverPasswords" "client-password" "clientPassword" -}}
{{- if eq .section "quorum" }}{{ $fields = dict "quorum-server-password" "serverPasswords" "quorum-learner-password" "learnerPassword" }}{{ end -}}
{{- $section := .section -}}
{{- range $key, $field := $fields -}}
{{- $password := ternary (get $auth $field) "" (empty $auth.existingSecret) | default (get $stored $key | b64dec) | toString | trim -}}
{{- if $password }}
{{ $key }}: {{ quote $password }}
{{- else if $auth.existingSecret -}}
{{- if ne $field "clientPassword" -}}
{{- fail (printf "\n\nauth.%s.existingSecret: for several users the chart has to read the key %s of the Secret %s. Create it first. With Argo CD or `helm template`, which cannot read it, name one user in serverUsers, or set the passwords in the values" $section $key $name) -}}
{{- end -}}
{{- else if ne $field "clientPassword" -}}
{{- fail (printf "\n\nauth.%s.%s is empty, and the chart generates no password. Set it, or auth.%s.existingSecret. If the old chart has generated it, it is in the key %s of the Secret %s" $section $field $section $key $name) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* The Secret of the user if members read the password of `section` from it themselves. They can if it has only one. */}}
{{- define "quorate-zookeeper.mountedSecret" -}}
{{- $auth := get .context.Values.auth .section -}}
{{- if and $auth.enabled (not (regexMatch "[;, ]" (trim (toString $auth.serverUsers)))) }}{{ $auth.existingSecret | default "" }}{{ end -}}
{{- end }}

{{- /* Names and passwords of `section` as a map. */}}
{{- define "quorate-zookeeper.accounts" -}}
{{- $auth := get .context.Values.auth .section -}}
{{- if not $auth.serverUsers }}{{ fail (printf "\n\nauth.%s.enabled: set auth.%s.serverUsers to the names of the users" .section .section) }}{{ end -}}
{{- $key := ternary "server-password" "quorum-server-password" (eq .section "client") -}}
{{- $text := printf "${file:/etc/quorate/%s-auth/%s}" .section $key -}}
{{- if not (include "quorate-zookeeper.mountedSecret" .) }}{{ $text = get (include "quorate-zookeeper.passwords" . | fromYaml) $key }}{{ end -}}
{{- $names := regexSplit "[;, ]+" $auth.serverUsers -1 | compact -}}
{{- $passwords := regexSplit "[;, ]+" $text -1 | compact -}}
{{- if ne (len $names) (len $passwords) -}}
{{- fail (printf "\n\nauth.%s: serverUsers has %d names, but there are %d passwords. Give each user one" .section (len $names) (len $passwords)) -}}
{{- end -}}
{{- range $index, $name := $names }}
{{ quote $name }}: {{ index $passwords $index | quote }}
{{- end }}
{{- end }}

{{- /* The files with the users: one for each client, or a JAAS file if members authenticate, too. */}}
{{- define "quorate-zookeeper.users" -}}
{{- $auth := .Values.auth -}}
{{- if not $auth.quorum.enabled }}
{{- include "quorate-zookeeper.accounts" (dict "section" "client" "context" $) | trim }}
{{- else }}
{{- $quorum := dict "section" "quorum" "context" $ -}}
{{- if not $auth.quorum.learnerUser }}{{ fail "\n\nauth.quorum.enabled: set auth.quorum.learnerUser to one of auth.quorum.serverUsers" }}{{ end -}}
{{- $password := "${file:/etc/quorate/quorum-auth/quorum-learner-password}" -}}
{{- if not (include "quorate-zookeeper.mountedSecret" $quorum) -}}
{{- $password = get (include "quorate-zookeeper.passwords" $quorum | fromYaml) "quorum-learner-password" -}}
{{- end -}}
jaas.conf: |
  {{- $module := "org.apache.zookeeper.server.auth.DigestLoginModule required" }}
  {{- range $section, $title := dict "client" "Server" "quorum" "QuorumServer" }}
  {{- if (get $auth $section).enabled }}
  {{ $title }} {
    {{ $module }}
    {{- range $name, $password := include "quorate-zookeeper.accounts" (dict "section" $section "context" $) | fromYaml }}
    user_{{ $name }}={{ $password | quote }}
    {{- end }};
  };
  {{- end }}
  {{- end }}
  QuorumLearner {
    {{ $module }}
    username={{ $auth.quorum.learnerUser | quote }}
    password={{ $password | quote }};
  };
{{- end }}
{{- end }}

{{- /*
The Secret with the password of the user `super`; empty if there is none. The chart generates one only with access to the cluster,
where it finds the same one again, and only if it sees that the user's settings have no password of their own.
*/}}
{{- define "quorate-zookeeper.superSecret" -}}
{{- $isWritten := pick .written "DigestAuthenticationProvider.superDigest" "quorate.superPasswordFile" -}}
{{- $isUnknown := and .Values.existingConfigmap (not .userFile) -}}
{{- if .Values.auth.superSecret -}}
{{- .Values.auth.superSecret -}}
{{- else if and (not $isWritten) (not $isUnknown) (include "quorate-zookeeper.hasCluster" .) -}}
{{- include "quorate-zookeeper.fullname" . }}-super
{{- end -}}
{{- end }}
