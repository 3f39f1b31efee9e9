{{- $name := printf "%s-zookeeper" .Release.Name }}
{{- define "labels" -}}
{app.kubernetes.io/name: zookeeper, app.kubernetes.io/instance: {{ .Release.Name }}, app.kubernetes.io/component: zookeeper}
{{- end }}
{{- $chartLabels := set (include "labels" . | fromYaml) "helm.sh/chart" (print "zookeeper-" .Chart.Version) | toJson }}
# No pod starts without this Secret and the ConfigMap, as in the original with generated certificates.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-client-tls-pass
  labels: {{ $chartLabels }}
data:
  truststore-password: {{ b64enc "generated" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-scripts
  labels: {{ $chartLabels }}
data:
  zoo.cfg: |
    tickTime=2000
    initLimit=10
    syncLimit=5
    dataDir=/bitnami/zookeeper/data
    clientPort=2181
    reconfigEnabled={{ .Values.reconfigEnabled }}
    quorumListenOnAllIPs=false
    electionPortBindRetry=0
    admin.enableServer=false
    {{- if .Values.reconfigEnabled }}
    # The password is `test`.
    DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=
    {{- end }}
    4lw.commands.whitelist=srvr,mntr,ruok
    {{- range $ordinal := until (int .Values.replicaCount) }}
    {{- if gt (int $.Values.replicaCount) 1 }}
    server.{{ add $ordinal 1 }}={{ $name }}-{{ $ordinal }}.{{ $name }}-headless.{{ $.Release.Namespace }}.svc.cluster.local:2888:3888;2181
    {{- end }}
    {{- end }}
{{- if ((.Values.auth).client).enabled }}
---
# Only the generated passwords of the original: the servers do not use them.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-client-auth
  labels: {{ include "labels" . }}
data:
  client-password: {{ randAlphaNum 10 | b64enc }}
  server-password: {{ randAlphaNum 10 | b64enc }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ include "labels" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "labels" . }}
spec:
  selector: {{ include "labels" . }}
  ports:
  - {name: tcp-client, port: 2181, targetPort: client}
  - {name: tcp-follower, port: 2888, targetPort: follower}
  - {name: tcp-election, port: 3888, targetPort: election}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels: {{ include "labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "labels" . }}
  ports:
  - {name: tcp-client, port: 2181, targetPort: client}
  - {name: tcp-follower, port: 2888, targetPort: follower}
  - {name: tcp-election, port: 3888, targetPort: election}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ include "labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "labels" . }}
  ingress:
  - ports: [{port: 2181}]
  - ports: [{port: 2888}, {port: 3888}]
    from:
    - podSelector:
        matchLabels: {{ include "labels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "labels" . }}
spec:
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: {{ .Values.podManagementPolicy }}
  serviceName: {{ $name }}-headless
  # As in the original. A takeover removes `rollingUpdate` with its default partition, so a deleted pod returns with this template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {}}
  selector:
    matchLabels: {{ include "labels" . }}
  template:
    metadata:
      labels: {{ include "labels" . }}
    spec:
      serviceAccountName: {{ $name }}
      securityContext: {fsGroup: 1001}
      initContainers:
      # The original writes the id in the server's container, whose image has a shell.
      - name: myid
        image: quorate-kube/tools:1
        imagePullPolicy: Never
        command: [sh, -ec, 'd=/bitnami/zookeeper/data; mkdir -p $d; [ -e $d/myid ] || echo $((${HOSTNAME##*-} + 1)) >$d/myid; cp /scripts/zoo.cfg /conf']
        securityContext: {runAsUser: 1001}
        volumeMounts:
        - {name: scripts, mountPath: /scripts}
        - {name: conf, mountPath: /conf}
        - {name: data, mountPath: /bitnami/zookeeper}
      containers:
      - name: zookeeper
        image: zookeeper{{ with (.Values.image).digest }}@{{ . }}{{ else }}:e2e{{ end }}
        imagePullPolicy: Never
        args: [/conf/zoo.cfg]
        env:
        - {name: JAVA_TOOL_OPTIONS, value: -Xmx{{ .Values.heapSize }}m}
        - name: ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD
          valueFrom:
            secretKeyRef: {name: {{ $name }}-client-tls-pass, key: truststore-password}
        securityContext: {runAsUser: 1001}
        ports:
        - {name: client, containerPort: 2181}
        - {name: follower, containerPort: 2888}
        - {name: election, containerPort: 3888}
        # Without a request, Java gets hardly any CPU beside other scenarios.
        resources: {requests: {cpu: 100m}}
        readinessProbe:
          tcpSocket: {port: client}
          initialDelaySeconds: 5
          periodSeconds: 10
        volumeMounts:
        - {name: data, mountPath: {{ .Values.mountPath }}}
        - {name: conf, mountPath: /conf}
      volumes:
      - name: conf
        emptyDir: {}
      - name: scripts
        configMap: {name: {{ $name }}-scripts}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests:
          storage: {{ .Values.persistence.size }}
