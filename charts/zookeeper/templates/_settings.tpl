{{- /*
How members use TLS among each other: `none`, `accept` (also accept it), `dial` (also connect with it), `only`. A running ensemble
moves by one step with each upgrade, since a member must not connect with TLS before the others accept it.
*/}}
{{- define "quorate-zookeeper.quorumTls" -}}
{{- $steps := list "none" "accept" "dial" "only" -}}
{{- $wanted := ternary "only" "none" .Values.tls.quorum.enabled -}}
{{- $current := dig "metadata" "annotations" "quorate.dev/quorum-tls" $wanted .live -}}
{{- $status := .live.status | default dict -}}
{{- $isRolledOut := eq ($status.currentRevision | default "") ($status.updateRevision | default "") -}}
{{- range $index, $step := $steps -}}
{{- if eq $step $current -}}
{{- if or (eq $step $wanted) (not $isRolledOut) }}{{ $step -}}
{{- else if eq $wanted "only" }}{{ index $steps (add $index 1 | int) -}}
{{- else }}{{ index $steps (sub $index 1 | int) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* The settings that the old image took from these variables. */}}
{{- define "quorate-zookeeper.variables" -}}
ZOO_4LW_COMMANDS_WHITELIST: 4lw.commands.whitelist
ZOO_AUTOPURGE_INTERVAL: autopurge.purgeInterval
ZOO_AUTOPURGE_RETAIN_COUNT: autopurge.snapRetainCount
ZOO_ENABLE_ADMIN_SERVER: admin.enableServer
ZOO_INIT_LIMIT: initLimit
ZOO_LOG_LEVEL: quorate.log.level
ZOO_MAX_CLIENT_CNXNS: maxClientCnxns
ZOO_MAX_CNXNS: maxCnxns
ZOO_MAX_SESSION_TIMEOUT: maxSessionTimeout
ZOO_PRE_ALLOC_SIZE: preAllocSize
ZOO_RECONFIG_ENABLED: reconfigEnabled
ZOO_SNAPCOUNT: snapCount
ZOO_SYNC_LIMIT: syncLimit
ZOO_TICK_TIME: tickTime
{{- end }}

{{- /* The settings in `jvmFlags` and `extraEnvVars` as a map. */}}
{{- define "quorate-zookeeper.javaSettings" -}}
{{- $settings := dict -}}
{{- $flags := .Values.jvmFlags | default "" -}}
{{- $variables := include "quorate-zookeeper.variables" . | fromYaml -}}
{{- range .Values.extraEnvVars -}}
{{- $key := get $variables .name -}}
{{- if hasPrefix "ZOO_CFG_" .name }}{{ $key = trimPrefix "ZOO_CFG_" .name | replace "_" "." }}{{ end -}}
{{- $isFlags := has .name (list "JVMFLAGS" "SERVER_JVMFLAGS" "JAVA_TOOL_OPTIONS") -}}
{{- if $key -}}
{{- /* Kubernetes replaces $(NAME) in the arguments. */ -}}
{{- $value := ternary (toString .value) (printf "$(%s)" .name) (hasKey . "value") -}}
{{- if has .name (list "ZOO_ENABLE_ADMIN_SERVER" "ZOO_RECONFIG_ENABLED") }}{{ $value = has (lower $value) (list "yes" "true" "1") | toString }}{{ end -}}
{{- if and (eq .name "ZOO_LOG_LEVEL") .value }}{{ $value = lower $value }}{{ end -}}
{{- $_ := set $settings $key $value -}}
{{- else if and $isFlags (hasKey . "value") -}}
{{- $flags = print $flags " " .value -}}
{{- else if and (or $isFlags (hasPrefix "ZOO_" .name)) (not (has .name (list "ZOO_HEAP_SIZE" "ZOO_LISTEN_ALLIPS_ENABLED"))) -}}
{{- $reason := "the server does not read this variable of `extraEnvVars`. Set the chart's value for it, or the key in `configuration`" -}}
{{- include "quorate-zookeeper.refuse" (dict "name" .name "reason" $reason "context" $) -}}
{{- end -}}
{{- end -}}

{{- $ofServer := "^-D(zookeeper\\.|jute\\.maxbuffer|znode\\.container\\.|readonlymode\\.enabled|fsync\\.|java\\.security\\.auth\\.login\\.config)[^=]*=" -}}
{{- $ofJava := "^-(X|server$|verbose|[ed]a$|D(file\\.encoding|user\\.|java\\.(net\\.prefer|awt|io\\.tmpdir)|networkaddress\\.|sun\\.net\\.|log4j|logback))" -}}
{{- range $flag := regexSplit "\\s+" $flags -1 | compact -}}
{{- $parts := regexSplit "=" $flag 2 -}}
{{- if regexMatch $ofServer $flag -}}
{{- $_ := set $settings (first $parts | trimPrefix "-D" | trimPrefix "zookeeper.") (last $parts | trimAll "\"'") -}}
{{- else if not (regexMatch $ofJava $flag) -}}
{{- $reason := "the server is no Java program, and knows only ZooKeeper's properties. Remove it from `jvmFlags`" -}}
{{- include "quorate-zookeeper.refuse" (dict "name" (first $parts) "reason" $reason "context" $) -}}
{{- end -}}
{{- end -}}
{{- toYaml $settings -}}
{{- end }}

{{- /*
The settings that the chart depends on. The membership cannot change during a takeover: a leader of Apache ZooKeeper refuses members
that have changed it, or have only seen a leader that could.
*/}}
{{- define "quorate-zookeeper.requiredSettings" -}}
{{- $isTakeover := include "quorate-zookeeper.isTakeover" . -}}
reconfigEnabled: {{ empty $isTakeover }}
standaloneEnabled: false
quorumListenOnAllIPs: true
quorate.myid.offset: {{ int .Values.minServerId }}
admin.enableServer: true
admin.serverPort: {{ .Values.containerPorts.adminServer }}
{{- if and (include "quorate-zookeeper.ownsMembership" .) (not $isTakeover) }}
quorate.autoReconfig: true
{{- end }}
{{- if .Values.metrics.enabled }}
metricsProvider.className: org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpPort: {{ .Values.containerPorts.metrics }}
{{- end }}
{{- end }}

{{- /* The settings of the servers as a map. They are arguments of the program, so that a change of one replaces the pods. */}}
{{- define "quorate-zookeeper.settings" -}}
{{- $values := .Values -}}
{{- $settings := dict
  "tickTime" $values.tickTime
  "initLimit" $values.initLimit
  "syncLimit" $values.syncLimit
  "preAllocSize" $values.preAllocSize
  "snapCount" $values.snapCount
  "maxClientCnxns" $values.maxClientCnxns
  "maxSessionTimeout" $values.maxSessionTimeout
  "4lw.commands.whitelist" ($values.fourlwCommandsWhitelist | replace " " "")
  "autopurge.snapRetainCount" $values.autopurge.snapRetainCount
  "autopurge.purgeInterval" $values.autopurge.purgeInterval
  "quorate.log.level" (lower $values.logLevel)
  "clientPort" $values.containerPorts.client
  "dataDir" "/bitnami/zookeeper/data"
-}}
{{- with $values.dataLogDir }}{{ $_ := set $settings "dataLogDir" . }}{{ end -}}
{{- if $values.auth.client.enabled }}{{ $_ := set $settings "sessionRequireClientSASLAuth" "true" }}{{ end -}}
{{- if $values.existingConfigmap }}{{ $settings = dict }}{{ end -}}

{{- /* What the user wrote takes precedence, but not over what the chart depends on. */ -}}
{{- $written := include "quorate-zookeeper.javaSettings" . | fromYaml -}}
{{- range $key, $value := $written }}{{ $_ := set $settings $key $value }}{{ end -}}
{{- range regexFindAll "(?m)^[ \t]*[^#!=:\\s]+[ \t]*[=:].*$" ($values.configuration | default "") -1 -}}
{{- $parts := regexSplit "[=:]" . 2 -}}
{{- $_ := set $written (first $parts | trim) (last $parts | trim) -}}
{{- $_ := unset $settings (first $parts | trim) -}}
{{- end -}}
{{- range $key, $value := include "quorate-zookeeper.requiredSettings" . | fromYaml -}}
{{- $isHarmless := or (has $key (list "standaloneEnabled" "quorumListenOnAllIPs")) (and (eq $key "reconfigEnabled") (not $value)) -}}
{{- if and (hasKey $written $key) (ne (get $written $key) (toString $value)) (not $isHarmless) -}}
{{- $reason := printf "the chart depends on %s=%v. Remove the setting; ports belong into `containerPorts`" $key $value -}}
{{- include "quorate-zookeeper.refuse" (dict "name" $key "reason" $reason "context" $) -}}
{{- end -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}

{{- $hasSuper := include "quorate-zookeeper.superSecret" . -}}
{{- if $hasSuper }}{{ $_ := set $settings "quorate.superPasswordFile" "/etc/quorate/super/password" }}{{ end -}}
{{- if or $values.auth.client.enabled $values.auth.quorum.enabled -}}
{{- $_ := set $settings "java.security.auth.login.config" (printf "/etc/quorate/users%s" (ternary "/jaas.conf" "" $values.auth.quorum.enabled)) -}}
{{- if $hasSuper }}{{ $_ := set $settings "superUser" "super" }}{{ end -}}
{{- end -}}
{{- if $values.auth.quorum.enabled -}}
{{- range list "enableSasl" "learnerRequireSasl" "serverRequireSasl" }}{{ $_ := set $settings (print "quorum.auth." .) "true" }}{{ end -}}
{{- end -}}
{{- if $values.tls.client.enabled -}}
{{- $_ := set $settings "secureClientPort" $values.containerPorts.tls -}}
{{- $settings = merge $settings (include "quorate-zookeeper.storeSettings" (dict "port" "client" "context" $) | fromYaml) -}}
{{- end -}}
{{- $quorumTls := include "quorate-zookeeper.quorumTls" . -}}
{{- if ne $quorumTls "none" -}}
{{- $settings = merge $settings (include "quorate-zookeeper.storeSettings" (dict "port" "quorum" "context" $) | fromYaml) -}}
{{- if ne $quorumTls "accept" }}{{ $_ := set $settings "sslQuorum" "true" }}{{ end -}}
{{- if ne $quorumTls "only" }}{{ $_ := set $settings "portUnification" "true" }}{{ end -}}
{{- end -}}
{{- toYaml $settings -}}
{{- end }}

{{- /* The settings as a list of KEY=VALUE. */}}
{{- define "quorate-zookeeper.arguments" -}}
{{- $settings := include "quorate-zookeeper.settings" . | fromYaml -}}
{{- range $key := keys $settings | sortAlpha }}
{{- $value := get $settings $key }}
{{- /* YAML numbers are floats, which would be printed as 1e+06. */}}
{{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
- {{ printf "%s=%v" $key $value | quote }}
{{- end }}
{{- end }}
