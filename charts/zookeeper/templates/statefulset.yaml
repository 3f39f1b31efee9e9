{{- include "quorate-zookeeper.prepare" . }}
{{- include "quorate-zookeeper.validate" . }}
{{- $live := .live }}
{{- $previous := include "quorate-zookeeper.previousMembers" . | int }}
{{- $isPersistent := and .Values.persistence.enabled (not .Values.persistence.existingClaim) }}
{{- $hasLogClaim := and .Values.dataLogDir .Values.persistence.enabled (not .Values.persistence.dataLogDir.existingClaim) }}
{{- $quorumTls := include "quorate-zookeeper.quorumTls" . }}
{{- $selector := include "quorate-zookeeper.selector" . | fromYaml }}
{{- $selector = dig "spec" "selector" "matchLabels" $selector $live }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- $annotations := dict
    "quorate.dev/members" (.Values.replicaCount | int | default $previous | toString)
    "quorate.dev/quorum-tls" $quorumTls
  }}
  {{- include "quorate-zookeeper.metadata" (dict "context" $ "suffix" "" "annotations" $annotations) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  revisionHistoryLimit: {{ int .Values.revisionHistoryLimit }}
  # A member becomes ready only once it has a quorum.
  podManagementPolicy: Parallel
  serviceName: {{ include "quorate-zookeeper.headless" . }}
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels := include "quorate-zookeeper.labels" . | fromYaml }}
        {{- /* Not the versions: a chart without other changes must not replace the pods. */}}
        {{- $labels = omit $labels "helm.sh/chart" "app.kubernetes.io/version" }}
        {{- merge (dict) $selector (.Values.podLabels | default dict) $labels | toYaml | nindent 8 }}
      {{- $annotations := .Values.podAnnotations | default dict }}
      {{- with .Values.configuration }}
      {{- $annotations = merge (dict "quorate.dev/configuration" (sha256sum .)) $annotations }}
      {{- end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with include "quorate-zookeeper.pullSecrets" . | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      serviceAccountName: {{ include "quorate-zookeeper.serviceAccount" . }}
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      enableServiceLinks: {{ .Values.enableServiceLinks }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- if .Values.podSecurityContext.enabled }}
      securityContext:
        {{- include "quorate-zookeeper.securityContext" (dict "value" .Values.podSecurityContext "context" $) | nindent 8 }}
      {{- end }}
      {{- range $field := list "priorityClassName" "schedulerName" "dnsPolicy" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ . }}
      {{- end }}
      {{- end }}
      {{- range $field := list "dnsConfig" "hostAliases" "nodeSelector" "tolerations" "topologySpreadConstraints" "initContainers" }}
      {{- with get $.Values $field }}
      {{ $field }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with include "quorate-zookeeper.affinity" . | trim }}
      affinity:
        {{- . | nindent 8 }}
      {{- end }}
      containers:
      - name: zookeeper
        image: {{ include "quorate-zookeeper.image" . | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args:
        - server
        {{- if .Values.diagnosticMode.enabled }}
        # The image has no `sleep`. This server leaves the volumes alone, and only its own pod can reach it.
        - dataDir=/dev/shm/idle
        - preAllocSize=64
        - admin.enableServer=false
        {{- else }}
        - /etc/quorate/config/zoo.cfg
        {{- include "quorate-zookeeper.arguments" . | trim | nindent 8 }}
        {{- end }}
        {{- with .Values.extraEnvVars }}
        env:
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
        envFrom:
        {{- with .Values.extraEnvVarsCM }}
        - configMapRef: {name: {{ . }}}
        {{- end }}
        {{- with .Values.extraEnvVarsSecret }}
        - secretRef: {name: {{ . }}}
        {{- end }}
        {{- end }}
        ports:
        - {name: client, containerPort: {{ .Values.containerPorts.client }}}
        {{- if .Values.tls.client.enabled }}
        - {name: client-tls, containerPort: {{ .Values.containerPorts.tls }}}
        {{- end }}
        - {name: follower, containerPort: {{ .Values.containerPorts.follower }}}
        - {name: election, containerPort: {{ .Values.containerPorts.election }}}
        - {name: http-admin, containerPort: {{ .Values.containerPorts.adminServer }}}
        {{- if .Values.metrics.enabled }}
        - {name: metrics, containerPort: {{ .Values.containerPorts.metrics }}}
        {{- end }}
        {{- if not .Values.diagnosticMode.enabled }}
        # Loading a large snapshot may take up to twenty minutes. The server fails the probe itself if it makes no progress.
        startupProbe:
          httpGet: {path: /startupz, port: http-admin}
          periodSeconds: 2
          timeoutSeconds: 3
          {{- $startup := .Values.startupProbe | default dict }}
          {{- $seconds := mul ($startup.periodSeconds | default 10) ($startup.failureThreshold | default 15) | add ($startup.initialDelaySeconds | default 0) }}
          failureThreshold: {{ ternary (div $seconds 2) 0 (not (empty $startup.enabled)) | max 600 }}
        {{- if .Values.livenessProbe.enabled }}
        livenessProbe:
          httpGet: {path: /livez, port: http-admin}
          {{- omit .Values.livenessProbe "enabled" "probeCommandTimeout" "useAdmin" | toYaml | nindent 10 }}
        {{- end }}
        # A rolling update replaces the next pod once this one serves clients, and has a vote.
        readinessProbe:
          httpGet: {path: /readyz, port: http-admin}
          {{- $probe := omit .Values.readinessProbe "enabled" "probeCommandTimeout" "useAdmin" }}
          {{- if include "quorate-zookeeper.isTakeover" . }}
          {{- /*
          The remaining members of Apache ZooKeeper have to learn the new address of this pod, which Java and the cluster's DNS cache
          for half a minute each. Not minReadySeconds: Kubernetes before 1.34 ignores it for pods that start in parallel.
          */}}
          {{- $_ := set $probe "initialDelaySeconds" (max 60 $probe.initialDelaySeconds) }}
          {{- end }}
          {{- toYaml $probe | nindent 10 }}
        {{- end }}
        {{- /*
        A rollback needs the same pause, but the old chart's pods are ready before they are in sync. So this pod serves on instead.
        */}}
        {{- $pause := min 60 (sub .Values.terminationGracePeriodSeconds 5) }}
        {{- $canSleep := semverCompare ">=1.30-0" (.Values.kubeVersion | default .Capabilities.KubeVersion.Version | toString) }}
        {{- if and (include "quorate-zookeeper.isTakeover" .) $canSleep (gt $pause 0) }}
        lifecycle:
          preStop:
            sleep: {seconds: {{ $pause }}}
        {{- end }}
        resources:
          {{- include "quorate-zookeeper.resources" . | nindent 10 }}
        {{- if .Values.containerSecurityContext.enabled }}
        securityContext:
          {{- include "quorate-zookeeper.securityContext" (dict "value" .Values.containerSecurityContext "context" $) | nindent 10 }}
        {{- end }}
        volumeMounts:
        - {name: data, mountPath: /bitnami/zookeeper}
        {{- with .Values.dataLogDir }}
        - {name: data-log, mountPath: {{ . }}}
        {{- end }}
        {{- range include "quorate-zookeeper.volumes" . | fromYamlArray }}
        - {name: {{ .name }}, mountPath: {{ .path }}, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.sidecars }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      {{- range include "quorate-zookeeper.volumes" . | fromYamlArray }}
      - {{ omit . "path" | toYaml | nindent 8 | trim }}
      {{- end }}
      {{- if not $isPersistent }}
      - name: data
        {{- if .Values.persistence.enabled }}
        persistentVolumeClaim: {claimName: {{ .Values.persistence.existingClaim }}}
        {{- else }}
        emptyDir: {}
        {{- end }}
      {{- end }}
      {{- if and .Values.dataLogDir (not $hasLogClaim) }}
      - name: data-log
        {{- if .Values.persistence.enabled }}
        persistentVolumeClaim: {claimName: {{ .Values.persistence.dataLogDir.existingClaim }}}
        {{- else }}
        emptyDir: {}
        {{- end }}
      {{- end }}
      {{- if has "empty-dir" (include "quorate-zookeeper.borrowedVolumes" . | fromYamlArray) }}
      - {name: empty-dir, emptyDir: {}}
      {{- end }}
      {{- with .Values.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
  {{- /* Kubernetes rejects changes of this field. */}}
  {{- with ternary (include "quorate-zookeeper.claims" . | fromYamlArray) (dig "spec" "volumeClaimTemplates" list $live) (empty $live) }}
  volumeClaimTemplates:
  {{- toYaml . | nindent 2 }}
  {{- end }}
