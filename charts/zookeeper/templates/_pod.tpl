{{- define "quorate-zookeeper.serviceAccount" -}}
{{- $own := ternary (include "quorate-zookeeper.fullname" .) "default" .Values.serviceAccount.create -}}
{{- default $own .Values.serviceAccount.name -}}
{{- end }}

{{- /* The requests and limits. The presets have the sizes of the old chart. */}}
{{- define "quorate-zookeeper.resources" -}}
{{- $presets := dict
  "nano" "100m 128Mi 150m 192Mi" "micro" "250m 256Mi 375m 384Mi" "small" "500m 512Mi 750m 768Mi" "medium" "500m 1Gi 750m 1536Mi"
  "large" "1 2Gi 1500m 3Gi" "xlarge" "1 3Gi 3 6Gi" "2xlarge" "1 3Gi 6 12Gi"
-}}
{{- if .Values.resources -}}
{{- toYaml .Values.resources -}}
{{- else if eq .Values.resourcesPreset "none" -}}
{}
{{- else if .Values.resourcesPreset -}}
{{- $sizes := get $presets .Values.resourcesPreset | splitList " " -}}
requests: {cpu: {{ index $sizes 0 | quote }}, memory: {{ index $sizes 1 }}, ephemeral-storage: 50Mi}
limits: {cpu: {{ index $sizes 2 | quote }}, memory: {{ index $sizes 3 }}, ephemeral-storage: 2Gi}
{{- else -}}
requests: {cpu: 100m, memory: 256Mi}
{{- end -}}
{{- end }}

{{- /* The read-only volumes of a member, each with the path of its mount. */}}
{{- define "quorate-zookeeper.volumes" -}}
{{- $fullname := include "quorate-zookeeper.fullname" . -}}
- name: config
  path: /etc/quorate/config
  configMap:
    name: {{ default $fullname .Values.existingConfigmap }}
{{- with include "quorate-zookeeper.superSecret" . }}
- name: super
  path: /etc/quorate/super
  secret:
    secretName: {{ . }}
{{- end }}
{{- $clientSecret := include "quorate-zookeeper.mountedSecret" (dict "section" "client" "context" $) }}
{{- if .Values.auth.quorum.enabled }}
{{- range $section := list "client" "quorum" }}
{{- with include "quorate-zookeeper.mountedSecret" (dict "section" $section "context" $) }}
- name: {{ $section }}-auth
  path: /etc/quorate/{{ $section }}-auth
  secret:
    secretName: {{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- if or .Values.auth.client.enabled .Values.auth.quorum.enabled }}
- name: users
  path: /etc/quorate/users
  secret:
    {{- if and $clientSecret (not .Values.auth.quorum.enabled) }}
    secretName: {{ $clientSecret }}
    items:
    - key: server-password
      path: {{ required "\n\nauth.client.enabled: set auth.client.serverUsers to the name of the user" .Values.auth.client.serverUsers | trim }}
    {{- else }}
    secretName: {{ $fullname }}-users
    {{- end }}
{{- end }}
{{- range $port := include "quorate-zookeeper.tlsPorts" . | fromYamlArray }}
{{- $tls := get $.Values.tls $port }}
- name: {{ $port }}-certificates
  path: /etc/quorate/tls/{{ $port }}
  secret:
    secretName: {{ include "quorate-zookeeper.certificateSecret" (dict "port" $port "context" $) }}
{{- if or $tls.keystorePassword $tls.passwordsSecretName }}
- name: {{ $port }}-passwords
  path: /etc/quorate/tls/{{ $port }}-passwords
  secret:
    secretName: {{ default (printf "%s-%s-tls-pass" $fullname $port) $tls.passwordsSecretName }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The list of the volumes that the user's containers and mounts name, and that `extraVolumes` lacks. */}}
{{- define "quorate-zookeeper.borrowedVolumes" -}}
{{- $mounts := .Values.extraVolumeMounts | default list -}}
{{- range concat (.Values.initContainers | default list) (.Values.sidecars | default list) -}}
{{- $mounts = concat $mounts (.volumeMounts | default list) -}}
{{- end -}}
{{- $names := list -}}
{{- range $mounts }}{{ $names = append $names .name }}{{ end -}}
{{- range .Values.extraVolumes }}{{ $names = without $names .name }}{{ end -}}
{{- toYaml $names -}}
{{- end }}

{{- /* A volumeClaimTemplate. `volume` has the size and the selector. */}}
{{- define "quorate-zookeeper.claim" -}}
{{- $ := .context -}}
{{- $persistence := $.Values.persistence -}}
{{- $global := $.Values.global | default dict -}}
{{- $class := coalesce $global.storageClass $persistence.storageClass $global.defaultStorageClass -}}
{{- /* The API server adds the first two fields, and Argo CD would report that as a difference. */ -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: {{ .name }}
    {{- range $field := list "annotations" "labels" }}
    {{- with get $persistence $field }}
    {{ $field }}:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- end }}
  spec:
    accessModes:
    {{- toYaml $persistence.accessModes | nindent 4 }}
    resources:
      requests:
        storage: {{ .volume.size | quote }}
    {{- with $class }}
    storageClassName: {{ ternary "" . (eq . "-") | quote }}
    {{- end }}
    {{- with .volume.selector }}
    selector:
      {{- toYaml . | nindent 6 }}
    {{- end }}
{{- end }}

{{- define "quorate-zookeeper.claims" -}}
{{- $persistence := .Values.persistence -}}
{{- if and $persistence.enabled (not $persistence.existingClaim) }}
{{ include "quorate-zookeeper.claim" (dict "name" "data" "volume" $persistence "context" $) }}
{{- end }}
{{- if and $persistence.enabled .Values.dataLogDir (not $persistence.dataLogDir.existingClaim) }}
{{ include "quorate-zookeeper.claim" (dict "name" "data-log" "volume" $persistence.dataLogDir "context" $) }}
{{- end }}
{{- end }}

{{- /* One of the presets `soft` and `hard` for pods on the same node. */}}
{{- define "quorate-zookeeper.podTerms" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "quorate-zookeeper.selector" .context | fromYaml)) -}}
{{- if eq .preset "hard" -}}
requiredDuringSchedulingIgnoredDuringExecution:
{{- list $term | toYaml | nindent 0 }}
{{- else -}}
preferredDuringSchedulingIgnoredDuringExecution:
{{- list (dict "weight" 1 "podAffinityTerm" $term) | toYaml | nindent 0 }}
{{- end }}
{{- end }}

{{- define "quorate-zookeeper.affinity" -}}
{{- if .Values.affinity }}
{{- toYaml .Values.affinity }}
{{- else }}
{{- with .Values.podAffinityPreset }}
podAffinity:
  {{- include "quorate-zookeeper.podTerms" (dict "preset" . "context" $) | nindent 2 }}
{{- end }}
{{- with .Values.podAntiAffinityPreset }}
podAntiAffinity:
  {{- include "quorate-zookeeper.podTerms" (dict "preset" . "context" $) | nindent 2 }}
{{- end }}
{{- with .Values.nodeAffinityPreset }}
{{- if .type }}
{{- $expressions := dict "matchExpressions" (list (dict "key" .key "operator" "In" "values" .values)) }}
nodeAffinity:
  {{- if eq .type "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
    {{- list $expressions | toYaml | nindent 4 }}
  {{- else }}
  preferredDuringSchedulingIgnoredDuringExecution:
  {{- list (dict "weight" 1 "preference" $expressions) | toYaml | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
