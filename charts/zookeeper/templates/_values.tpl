{{- /*
Every file begins with this template. It replaces .Values by a copy with the present names of old keys, in which templates are
rendered, and adds what the cluster has:

  .live       the StatefulSet; empty at an installation, and where Helm has no access to the cluster
  .livePods   the specs of its pods, also if the StatefulSet was deleted without them
  .userFile   the user's zoo.cfg; empty if there is none, or if `existingConfigmap` cannot be read
  .written    the user's settings in that file, `jvmFlags` and `extraEnvVars`
*/}}
{{- define "quorate-zookeeper.prepare" -}}
{{- if not (hasKey . "live") -}}
{{- $global := .Values.global | default dict -}}
{{- $_ := set . "Values" (omit .Values "global" | deepCopy) -}}
{{- $_ := set .Values "global" $global -}}
{{- include "quorate-zookeeper.renameValues" . -}}
{{- include "quorate-zookeeper.renderValues" . -}}

{{- $namespace := include "quorate-zookeeper.namespace" . -}}
{{- $fullname := include "quorate-zookeeper.fullname" . -}}
{{- $_ := set . "live" (lookup "apps/v1" "StatefulSet" $namespace $fullname) -}}
{{- $_ := set . "livePods" list -}}
{{- range $ordinal := max .Values.replicaCount (dig "spec" "replicas" 0 .live) | add1 | int | until -}}
{{- $pod := lookup "v1" "Pod" $namespace (printf "%s-%d" $fullname $ordinal) -}}
{{- if and $pod (not (dig "metadata" "deletionTimestamp" "" $pod)) }}{{ $_ := set $ "livePods" (append $.livePods $pod.spec) }}{{ end -}}
{{- end -}}

{{- $_ := set . "userFile" .Values.configuration -}}
{{- with .Values.existingConfigmap -}}
{{- $_ := set $ "userFile" (lookup "v1" "ConfigMap" $namespace . | dig "data" "zoo.cfg" "") -}}
{{- end -}}
{{- $_ := set . "written" (include "quorate-zookeeper.javaSettings" . | fromYaml) -}}
{{- range $key, $value := include "quorate-zookeeper.fileSettings" . | fromYaml }}{{ $_ := set $.written $key $value }}{{ end -}}
{{- end -}}
{{- end }}

{{- /* The value at `path`, such as a.b.c, as YAML with the key `value`. Empty if there is none. */}}
{{- define "quorate-zookeeper.value" -}}
{{- $value := .context.Values -}}
{{- range $name := splitList "." .path -}}
{{- if kindIs "map" $value }}{{ $value = get $value $name }}{{ else }}{{ $value = "" }}{{ end -}}
{{- end -}}
{{- if or $value (kindIs "bool" $value) }}{{ dict "value" $value | toYaml }}{{ end -}}
{{- end }}

{{- define "quorate-zookeeper.setValue" -}}
{{- $parent := .context.Values -}}
{{- $names := splitList "." .path -}}
{{- range $name := initial $names -}}
{{- if not (kindIs "map" (get $parent $name)) }}{{ $_ := set $parent $name dict }}{{ end -}}
{{- $parent = get $parent $name -}}
{{- end -}}
{{- $_ := set $parent (last $names) .value -}}
{{- end }}

{{- /* Keys of earlier versions of the old chart, which charts of applications still set, and their present names with the defaults. */}}
{{- define "quorate-zookeeper.oldKeys" -}}
auth.clientPassword: {auth.client.clientPassword: ""}
auth.clientUser: {auth.client.clientUser: ""}
auth.existingSecret: {auth.client.existingSecret: ""}
auth.serverPasswords: {auth.client.serverPasswords: ""}
auth.serverUsers: {auth.client.serverUsers: ""}
config: {configuration: ""}
podDisruptionBudget.maxUnavailable: {pdb.maxUnavailable: ""}
podDisruptionBudget.minAvailable: {pdb.minAvailable: ""}
rollingUpdatePartition: {updateStrategy.rollingUpdate.partition: ""}
securityContext.enabled: {podSecurityContext.enabled: true, containerSecurityContext.enabled: true}
securityContext.fsGroup: {podSecurityContext.fsGroup: 1001}
securityContext.runAsUser: {containerSecurityContext.runAsUser: 1001}
service.electionPort: {containerPorts.election: 3888, service.ports.election: 3888}
service.followerPort: {containerPorts.follower: 2888, service.ports.follower: 2888}
service.nodePorts.clientTls: {service.nodePorts.tls: ""}
service.port: {service.ports.client: 2181}
service.tls.disable_base_client_port: {service.disableBaseClientPort: false}
service.tlsClientPort: {service.ports.tls: 3181}
{{- end }}

{{- /* An old key takes effect only where the present one has its default. */}}
{{- define "quorate-zookeeper.renameValues" -}}
{{- if kindIs "string" .Values.updateStrategy }}{{ $_ := set .Values "updateStrategy" (dict "type" .Values.updateStrategy) }}{{ end -}}
{{- /* Only `true`: the old key must not switch off what the present one has switched on. */ -}}
{{- if .Values.auth.enabled }}{{ $_ := set .Values.auth.client "enabled" true }}{{ end -}}
{{- /* The old chart still prefers this key to the present one. */ -}}
{{- with .Values.metrics.containerPort }}{{ $_ := set $.Values.containerPorts "metrics" . }}{{ end -}}

{{- /* Keys that belong together are not mixed: an old existingSecret would replace the present passwords. */ -}}
{{- $client := .Values.auth.client -}}
{{- $isReplaced := dict
  "auth" (or $client.serverUsers $client.serverPasswords $client.existingSecret)
  "podDisruptionBudget" (or .Values.pdb.minAvailable .Values.pdb.maxUnavailable)
-}}
{{- range $old, $defaults := include "quorate-zookeeper.oldKeys" . | fromYaml -}}
{{- $found := include "quorate-zookeeper.value" (dict "path" $old "context" $) | fromYaml -}}
{{- if and $found (not (get $isReplaced (splitList "." $old | first))) -}}
{{- range $path, $default := $defaults -}}
{{- $present := $.Values -}}
{{- range splitList "." $path }}{{ $present = get ($present | default dict) . }}{{ end -}}
{{- if has (toString $present) (list (toString $default) "" "<nil>") -}}
{{- include "quorate-zookeeper.setValue" (dict "path" $path "value" $found.value "context" $) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* The values that may contain templates. A structure may also be given as a text with YAML. */}}
{{- define "quorate-zookeeper.templatedValues" -}}
texts: [
  auth.client.existingSecret, auth.quorum.existingSecret, auth.superSecret, configuration, existingConfigmap, extraEnvVarsCM,
  extraEnvVarsSecret, persistence.dataLogDir.existingClaim, persistence.existingClaim, tls.client.existingSecret,
  tls.client.passwordsSecretName, tls.quorum.existingSecret, tls.quorum.passwordsSecretName, zooServers]
structures: [
  commonLabels, podLabels, affinity, commonAnnotations, dnsConfig, extraEnvVars, extraVolumeMounts, extraVolumes, hostAliases,
  initContainers, livenessProbe, metrics.prometheusRule.additionalLabels, metrics.service.annotations,
  metrics.serviceMonitor.additionalLabels, metrics.serviceMonitor.metricRelabelings, metrics.serviceMonitor.relabelings,
  metrics.serviceMonitor.selector, metrics.serviceMonitor.tlsConfig, networkPolicy.extraEgress, networkPolicy.extraIngress,
  nodeSelector, persistence.annotations, persistence.dataLogDir.selector, persistence.labels, persistence.selector, podAnnotations,
  readinessProbe, service.annotations, service.extraPorts, service.headless.annotations, service.sessionAffinityConfig,
  serviceAccount.annotations, sidecars, tolerations, topologySpreadConstraints]
{{- end }}

{{- define "quorate-zookeeper.renderValues" -}}
{{- $paths := include "quorate-zookeeper.templatedValues" . | fromYaml -}}
{{- range $path := concat $paths.texts $paths.structures -}}
{{- with include "quorate-zookeeper.value" (dict "path" $path "context" $) | fromYaml -}}
{{- $value := include "quorate-zookeeper.render" (dict "value" .value "context" $) -}}
{{- if has $path $paths.structures -}}
{{- $parsed := printf "value:%s" (nindent 2 $value) | fromYaml -}}
{{- with $parsed.Error }}{{ fail (printf "\n\n%s: %s" $path .) }}{{ end -}}
{{- $value = $parsed.value -}}
{{- end -}}
{{- include "quorate-zookeeper.setValue" (dict "path" $path "value" $value "context" $) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* Fails for a value that cannot take effect, unless the user accepts that. `name`: as in `ignore`. `reason`: with the remedy. */}}
{{- define "quorate-zookeeper.refuse" -}}
{{- if not (has .name (.context.Values.ignore | default list)) -}}
{{- fail (printf "\n\n%s cannot take effect: %s.\nTo go on without it, add %q to the list `ignore` in the values of the chart %s" .name .reason .name .context.Chart.Name) -}}
{{- end -}}
{{- end }}

{{- /* Values of the old chart that cannot take effect. `accepted`: the content that makes no difference, besides an empty one. */}}
{{- define "quorate-zookeeper.unsupportedValues" -}}
args: {reason: "the image contains only the server. Put its settings into `configuration`"}
command: {accepted: [/scripts/setup.sh], reason: "the image contains only the server. Use `initContainers`"}
customLivenessProbe: {reason: "the image has no shell. Set the times in `livenessProbe`"}
customReadinessProbe: {reason: "updates depend on the chart's probe. Set its times in `readinessProbe`"}
customStartupProbe: {reason: "the chart's probe waits for as long as the server loads its data. Remove the value"}
lifecycleHooks: {reason: "the image has no shell, and the server ends in order by itself. Remove the value"}
podManagementPolicy: {accepted: Parallel, reason: "members need each other to become ready. Set it to Parallel"}
readinessProbe.enabled: {accepted: true, reason: "without this probe an update would stop all members at once. Set it to true"}
service.headless.publishNotReadyAddresses: {accepted: true, reason: "members find each other before they are ready. Set it to true"}
service.publishNotReadyAddresses: {accepted: true, reason: "members find each other before they are ready. Set it to true"}
service.tls.client_enable: {accepted: false, reason: "set `tls.client` instead"}
service.tls.quorum_enable: {accepted: false, reason: "set `tls.quorum` instead"}
{{- range $port := list "client" "quorum" }}
{{- range $store := list "keystore" "truststore" }}
tls.{{ $port }}.{{ $store }}Path:
  accepted: /opt/bitnami/zookeeper/config/certs/{{ $port }}/zookeeper.{{ $store }}.jks
  reason: the stores come from `existingSecret`. For another file, set the store's location in `configuration`
{{- end }}
{{- end }}
volumePermissions.enabled:
  accepted: false
  reason: the image has no chown. If podSecurityContext.fsGroup does not make your volumes writable, use `initContainers`
{{- end }}

{{- define "quorate-zookeeper.refuseUnsupported" -}}
{{- range $path, $rule := include "quorate-zookeeper.unsupportedValues" . | fromYaml -}}
{{- with include "quorate-zookeeper.value" (dict "path" $path "context" $) | fromYaml -}}
{{- if not (deepEqual .value $rule.accepted) -}}
{{- include "quorate-zookeeper.refuse" (dict "name" $path "reason" $rule.reason "context" $) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $name := list "extraEnvVarsCM" "extraEnvVarsSecret" -}}
{{- if get $.Values $name -}}
{{- $reason := "the container gets its variables, but the server reads no ZOO_* or JVMFLAGS. Move these to `extraEnvVars`" -}}
{{- include "quorate-zookeeper.refuse" (dict "name" $name "reason" $reason "context" $) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* All keys of the groups in which another key is probably a typing error. The schema cannot refuse it, because of `ignore`. */}}
{{- define "quorate-zookeeper.closedGroups" -}}
auth: client clientPassword clientUser enabled existingSecret quorum serverPasswords serverUsers superSecret
auth.client: clientPassword clientUser enabled existingSecret serverPasswords serverUsers
auth.quorum: enabled existingSecret learnerPassword learnerUser serverPasswords serverUsers
autopurge: purgeInterval snapRetainCount
containerPorts: &ports adminServer client election follower metrics tls
image: debug digest pullPolicy pullSecrets registry repository tag
pdb: create maxUnavailable minAvailable
persistence: accessModes annotations dataLogDir enabled existingClaim labels selector size storageClass
persistence.dataLogDir: existingClaim selector size
service.ports: *ports
tls: client quorum resources resourcesPreset
tls.client: &tls auth autoGenerated enabled existingSecret existingSecretKeystoreKey existingSecretTruststoreKey keystorePassword
  keystorePath passwordsSecretKeystoreKey passwordsSecretName passwordsSecretTruststoreKey truststorePassword truststorePath
tls.quorum: *tls
{{- end }}

{{- define "quorate-zookeeper.refuseUnknown" -}}
{{- range $group, $known := include "quorate-zookeeper.closedGroups" . | fromYaml -}}
{{- range $key, $value := (include "quorate-zookeeper.value" (dict "path" $group "context" $) | fromYaml).value -}}
{{- if not (or (has $key (splitList " " $known)) (kindIs "invalid" $value)) -}}
{{- $reason := printf "the key is unknown. `%s` has %s" $group (replace " " ", " $known) -}}
{{- include "quorate-zookeeper.refuse" (dict "name" (print $group "." $key) "reason" $reason "context" $) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* The top-level values that this chart or the old one has. */}}
{{- define "quorate-zookeeper.knownValues" -}}
affinity allowAnonymousLogin args auth automountServiceAccountToken autopurge clusterDomain command commonAnnotations commonLabels config
configuration containerPorts containerSecurityContext customLivenessProbe customReadinessProbe customStartupProbe dataLogDir
diagnosticMode dnsConfig dnsPolicy enableServiceLinks enabled existingConfigmap extraDeploy extraEnvVars extraEnvVarsCM
extraEnvVarsSecret extraVolumeMounts extraVolumes fourlwCommandsWhitelist fullnameOverride global heapSize hostAliases ignore image
initContainers initLimit jvmFlags kubeVersion lifecycleHooks listenOnAllIPs livenessProbe logLevel maxClientCnxns maxSessionTimeout
metrics minServerId nameOverride namespaceOverride networkPolicy nodeAffinityPreset nodeSelector pdb persistence podAffinityPreset
podAnnotations podAntiAffinityPreset podDisruptionBudget podLabels podManagementPolicy podSecurityContext preAllocSize
priorityClassName readinessProbe replicaCount resources resourcesPreset revisionHistoryLimit rollingUpdatePartition schedulerName
securityContext service serviceAccount sidecars snapCount startupProbe syncLimit takeover terminationGracePeriodSeconds tickTime tls
tolerations topologySpreadConstraints updateStrategy usePasswordFiles volumePermissions zooServers
{{- end }}
