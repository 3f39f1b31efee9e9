{{- /* Names of templates are global in an umbrella chart, so all of them begin with the name of this product. */}}

{{- define "quorate-zookeeper.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" -}}
{{- end }}

{{- define "quorate-zookeeper.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 63 | trimSuffix "-" -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 63 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 63 | trimSuffix "-" -}}
{{- end -}}
{{- end }}

{{- define "quorate-zookeeper.namespace" -}}
{{- default .Release.Namespace .Values.namespaceOverride -}}
{{- end }}

{{- /* A value that may contain templates, as YAML. */}}
{{- define "quorate-zookeeper.render" -}}
{{- $text := .value -}}
{{- if not (kindIs "string" $text) }}{{ $text = toYaml $text }}{{ end -}}
{{- if contains "{{" $text }}{{ tpl $text .context }}{{ else }}{{ $text }}{{ end -}}
{{- end }}

{{- /* Labels of the members' pods by which Services and the StatefulSet select them. */}}
{{- define "quorate-zookeeper.selector" -}}
{{- $own := merge (dict) (.Values.podLabels | default dict) (.Values.commonLabels | default dict) -}}
app.kubernetes.io/name: {{ get $own "app.kubernetes.io/name" | default (include "quorate-zookeeper.name" .) }}
app.kubernetes.io/instance: {{ get $own "app.kubernetes.io/instance" | default .Release.Name }}
app.kubernetes.io/component: zookeeper
{{- end }}

{{- define "quorate-zookeeper.labels" -}}
{{- $labels := include "quorate-zookeeper.selector" . | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/managed-by" .Release.Service -}}
{{- $_ := set $labels "app.kubernetes.io/version" .Chart.AppVersion -}}
{{- $_ := set $labels "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-") -}}
{{- merge (dict) (.Values.commonLabels | default dict) $labels | toYaml -}}
{{- end }}

{{- /* The metadata of an object. `suffix`: the end of its name. `annotations`: in addition to the common ones. */}}
{{- define "quorate-zookeeper.metadata" -}}
{{- $ := .context -}}
name: {{ include "quorate-zookeeper.fullname" $ }}{{ .suffix }}
namespace: {{ include "quorate-zookeeper.namespace" $ }}
labels:
  {{- include "quorate-zookeeper.labels" $ | nindent 2 }}
{{- $annotations := merge (dict) (.annotations | default dict) ($.Values.commonAnnotations | default dict) }}
{{- with $annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The container of the server in the StatefulSet of the cluster, and in each of its pods. Empty where there is none. */}}
{{- define "quorate-zookeeper.liveContainers" -}}
{{- range $spec := dig "spec" "template" "spec" "" .live | append .livePods | compact -}}
{{- $server := dict -}}
{{- range $spec.containers }}{{ if eq .name "zookeeper" }}{{ $server = pick . "args" "env" "image" "volumeMounts" }}{{ end }}{{ end }}
- {{ toJson $server }}
{{- end -}}
{{- end }}

{{- /* The list of the images of Apache ZooKeeper in those containers. Empty if all are of this chart. */}}
{{- define "quorate-zookeeper.oldImages" -}}
{{- range include "quorate-zookeeper.liveContainers" . | fromYamlArray -}}
{{- if not (toJson .volumeMounts | contains "/etc/quorate/config") }}
- {{ get . "image" | quote }}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* Not empty while members of Apache ZooKeeper are replaced, which have to form an ensemble with the new ones. */}}
{{- define "quorate-zookeeper.isTakeover" -}}
{{- if gt (int .Values.replicaCount) 1 -}}
{{- if or .Values.takeover (include "quorate-zookeeper.oldImages" .) }}true{{ end -}}
{{- end -}}
{{- end }}

{{- /* Not empty if the members are the pods, and not those that the user lists. */}}
{{- define "quorate-zookeeper.ownsMembership" -}}
{{- if not (or .Values.zooServers .Values.existingConfigmap (regexMatch "(?m)^[ \t]*server\\." (toString .Values.configuration))) }}true{{ end -}}
{{- end }}

{{- /* The number of members before an upgrade; 0 if there is none. The annotation has it while the StatefulSet is scaled to 0. */}}
{{- define "quorate-zookeeper.previousMembers" -}}
{{- coalesce (dig "spec" "replicas" 0 .live) (dig "metadata" "annotations" "quorate.dev/members" "" .live) (len .livePods) | int -}}
{{- end }}

{{- /* The headless Service. A StatefulSet keeps the one that it was created with, and so members keep their addresses. */}}
{{- define "quorate-zookeeper.headless" -}}
{{- $suffix := default "headless" .Values.service.headless.servicenameOverride -}}
{{- $name := printf "%s-%s" (include "quorate-zookeeper.fullname" .) $suffix | trunc 63 | trimSuffix "-" -}}
{{- dig "spec" "serviceName" $name .live -}}
{{- end }}

{{- /* The domain of the members' host names. */}}
{{- define "quorate-zookeeper.domain" -}}
{{- $cluster := coalesce .Values.clusterDomain (.Values.global).clusterDomain "cluster.local" -}}
{{- printf "%s.%s.svc.%s" (include "quorate-zookeeper.headless" .) (include "quorate-zookeeper.namespace" .) $cluster -}}
{{- end }}

{{- define "quorate-zookeeper.host" -}}
{{- printf "%s-%d.%s" (include "quorate-zookeeper.fullname" .context) .ordinal (include "quorate-zookeeper.domain" .context) -}}
{{- end }}

{{- /* The lines of the members in zoo.cfg, or of the servers in `zooServers`. */}}
{{- define "quorate-zookeeper.members" -}}
{{- $ports := .Values.containerPorts -}}
{{- if .Values.zooServers -}}
{{- range $index, $server := regexSplit "[;,\\s]+" (trim .Values.zooServers) -1 -}}
{{- $parts := append (splitList "::" $server) (add1 $index) -}}
{{- printf "server.%v=%s;%d\n" (index $parts 1) (first $parts) (int $ports.client) -}}
{{- end -}}
{{- else -}}
{{- $count := int .Values.replicaCount | default (include "quorate-zookeeper.previousMembers" . | int) -}}
{{- /* Curator connects to the client addresses in these lines. Clients outside of the cluster can reach a single member without. */ -}}
{{- $client := ternary "" (printf ";%d" (int $ports.client)) (eq $count 1) -}}
{{- range $ordinal := until $count -}}
{{- $host := include "quorate-zookeeper.host" (dict "ordinal" $ordinal "context" $) -}}
{{- $id := add $ordinal $.Values.minServerId -}}
{{- printf "server.%d=%s:%d:%d:participant%s\n" $id $host (int $ports.follower) (int $ports.election) $client -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- define "quorate-zookeeper.image" -}}
{{- $image := .Values.image -}}
{{- $registry := coalesce (.Values.global).imageRegistry $image.registry -}}
{{- $name := printf "%s:%s" $image.repository (toString (default .Chart.AppVersion $image.tag)) -}}
{{- with $image.digest }}{{ $name = printf "%s@%s" $image.repository . }}{{ end -}}
{{- with $registry }}{{ $name = printf "%s/%s" . $name }}{{ end -}}
{{- $name -}}
{{- end }}

{{- define "quorate-zookeeper.pullSecrets" -}}
{{- $names := concat ((.Values.global).imagePullSecrets | default list) (.Values.image.pullSecrets | default list) -}}
{{- with $names }}
imagePullSecrets:
{{- range . }}
- name: {{ if kindIs "map" . }}{{ .name }}{{ else }}{{ tpl . $ }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A security context without `enabled`, and on OpenShift without ids, which the platform assigns. */}}
{{- define "quorate-zookeeper.securityContext" -}}
{{- $context := omit .value "enabled" -}}
{{- $mode := dig "compatibility" "openshift" "adaptSecurityContext" "auto" (.context.Values.global | default dict) -}}
{{- $is := .context.Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- if or (eq $mode "force") (and $is (ne $mode "disabled")) }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end -}}
{{- toYaml $context -}}
{{- end }}

{{- /* Not empty if Helm has access to the cluster. */}}
{{- define "quorate-zookeeper.hasCluster" -}}
{{- if or .live (lookup "v1" "Secret" (include "quorate-zookeeper.namespace" .) "") }}true{{ end -}}
{{- end }}

{{- /* The list of the ports with TLS: client, quorum. */}}
{{- define "quorate-zookeeper.tlsPorts" -}}
{{- $ports := ternary (list "client") list .Values.tls.client.enabled -}}
{{- if ne (include "quorate-zookeeper.quorumTls" .) "none" }}{{ $ports = append $ports "quorum" }}{{ end -}}
{{- toYaml $ports -}}
{{- end }}

{{- /* The Secret with the certificate of `port`, which is client or quorum. */}}
{{- define "quorate-zookeeper.certificateSecret" -}}
{{- $tls := get .context.Values.tls .port -}}
{{- if $tls.existingSecret }}{{ $tls.existingSecret }}{{ else }}{{ include "quorate-zookeeper.fullname" .context }}-{{ .port }}-crt{{ end -}}
{{- end }}

{{- define "quorate-zookeeper.storeSettings" -}}
{{- $ := .context -}}
{{- $tls := get $.Values.tls .port -}}
{{- $prefix := ternary "ssl" "ssl.quorum" (eq .port "client") -}}
{{- $path := printf "/etc/quorate/tls/%s" .port -}}
{{- $secret := lookup "v1" "Secret" (include "quorate-zookeeper.namespace" $) (include "quorate-zookeeper.certificateSecret" .) -}}
{{- $isJava := not (has ($tls.existingSecretKeystoreKey | default "tls.key") (list "tls.key" "tls.crt")) -}}
{{- if $secret.data -}}
{{- $isJava = not (hasKey $secret.data "tls.crt") -}}
{{- else if and $tls.existingSecret (not $tls.existingSecretKeystoreKey) (or $tls.keystorePassword $tls.passwordsSecretName) -}}
{{- /* A password does not tell the format: the old chart needed one for PEM, too, which it converted. */ -}}
{{- $reason := printf "the chart cannot read the Secret %s to see its format. Set tls.%s.existingSecretKeystoreKey to zookeeper.keystore.jks for Java's stores, or to tls.key for PEM" $tls.existingSecret .port -}}
{{- $name := printf "tls.%s.%s" .port (ternary "keystorePassword" "passwordsSecretName" (empty $tls.passwordsSecretName)) -}}
{{- include "quorate-zookeeper.refuse" (dict "name" $name "reason" $reason "context" $) -}}
{{- end -}}
{{- if and $tls.existingSecret $isJava }}
{{ $prefix }}.keyStore.location: {{ $path }}/{{ default "zookeeper.keystore.jks" $tls.existingSecretKeystoreKey }}
{{ $prefix }}.trustStore.location: {{ $path }}/{{ default "zookeeper.truststore.jks" $tls.existingSecretTruststoreKey }}
{{- if or $tls.keystorePassword $tls.passwordsSecretName }}
{{ $prefix }}.keyStore.passwordPath: {{ $path }}-passwords/{{ default "keystore-password" $tls.passwordsSecretKeystoreKey }}
{{ $prefix }}.trustStore.passwordPath: {{ $path }}-passwords/{{ default "truststore-password" $tls.passwordsSecretTruststoreKey }}
{{- end }}
{{- else }}
{{ $prefix }}.keyStore.location: {{ $path }}
{{ $prefix }}.trustStore.location: {{ $path }}/ca.crt
{{- end }}
{{ $prefix }}.clientAuth: {{ default "none" $tls.auth }}
{{- end }}
