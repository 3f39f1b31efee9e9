# Everything by default.
{}
---
apiVersion: v1
data:
  adminToken: MDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDE=
  bootstrapToken: MDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEgMSwyLDM=
  changes: eyJmb2xsb3dVcHMiOltdLCJpbmhlcml0ZWQiOnt9fQ==
  ensemble: Y29vcmQvbWFpbg==
  ensembleId: MDEwMTAxMDEtMDEwMS00MTAxLTgxMDEtMDEwMTAxMDEwMTAx
  externalPlaintext: b2ZmIGJ5IGRlZmF1bHQ=
  members: c2VydmVyLjE9bWFpbi0wLm1haW4tcGVlcnMuY29vcmQuc3ZjLmNsdXN0ZXIubG9jYWw6Mjg4ODozODg4OnBhcnRpY2lwYW50OzAuMC4wLjA6MjE4MQpzZXJ2ZXIuMj1tYWluLTEubWFpbi1wZWVycy5jb29yZC5zdmMuY2x1c3Rlci5sb2NhbDoyODg4OjM4ODg6cGFydGljaXBhbnQ7MC4wLjAuMDoyMTgxCnNlcnZlci4zPW1haW4tMi5tYWluLXBlZXJzLmNvb3JkLnN2Yy5jbHVzdGVyLmxvY2FsOjI4ODg6Mzg4ODpwYXJ0aWNpcGFudDswLjAuMC4wOjIxODEKdmVyc2lvbj0w
  networkPolicy: b24gYnkgZGVmYXVsdA==
  refuseGrowth: b24gYnkgZGVmYXVsdA==
  superPassword: MDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDE=
  tls: b24gYnkgZGVmYXVsdA==
kind: Secret
metadata:
  annotations:
    quorate.dev/pinned: '{"version":"1.0.0","image":"quorate:1"}'
  labels:
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-identity
  namespace: coord
type: Opaque
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    quorate.dev/applied-hash: 31d0254f25
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-server
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    quorate.dev/applied-hash: 18cf7c66cf
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-peers
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
spec:
  clusterIP: None
  ports:
  - appProtocol: tcp
    name: tcp-client
    port: 2181
    targetPort: 2181
  - appProtocol: tcp
    name: tcp-peer
    port: 2888
    targetPort: 2888
  - appProtocol: tcp
    name: tcp-election
    port: 3888
    targetPort: 3888
  - appProtocol: tcp
    name: http-admin
    port: 8080
    targetPort: 8080
  - name: http-metrics
    port: 7000
    targetPort: 7000
  publishNotReadyAddresses: true
  selector:
    quorate.dev/ensemble: main
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    quorate.dev/applied-hash: a4183357ed
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-client
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
spec:
  ports:
  - appProtocol: tcp
    name: tcp-client
    port: 2181
    targetPort: 2181
  - appProtocol: tcp
    name: tcp-secure-client
    port: 2281
    targetPort: 2281
  selector:
    app.kubernetes.io/managed-by: quorate-operator
    quorate.dev/ensemble: main
  type: ClusterIP
---
apiVersion: v1
data:
  live-120d25efeb.cfg: |
    tickTime=2000
    initLimit=10
    syncLimit=5
    minSessionTimeout=4000
    maxSessionTimeout=40000
    maxClientCnxns=60
    maxCnxns=0
    snapCount=100000
    autopurge.snapRetainCount=3
    autopurge.purgeInterval=1
    4lw.commands.whitelist=srvr,mntr,ruok
    dataDir=/var/lib/quorate/data
    dataLogDir=/var/lib/quorate/data
    clientPort=2181
    quorumListenOnAllIPs=true
    reconfigEnabled=true
    standaloneEnabled=false
    admin.enableServer=true
    admin.serverPort=8080
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
    metricsProvider.httpPort=7000
    quorate.ensembleIdFile=/etc/quorate/identity/ensembleId
    quorate.bootstrapTokenFile=/etc/quorate/identity/bootstrapToken
    quorate.retiredFile=/etc/quorate/identity/retired
    quorate.adminTokenFile=/etc/quorate/identity/adminToken
    quorate.superPasswordFile=/etc/quorate/identity/superPassword
    quorate.log.level=info
    quorate.log.format=json
    quorate.reloadOnChange=true
    quorate.refuseGrowth=true
    ssl.quorum.keyStore.location=/etc/quorate/tls
    ssl.quorum.trustStore.location=/etc/quorate/tls/ca.crt
    ssl.quorum.hostnameVerification=true
    admin.portUnification=true
    quorate.adminTrustsMembers=true
    secureClientPort=2281
    ssl.keyStore.location=/etc/quorate/tls
    ssl.trustStore.location=/etc/quorate/tls
    ssl.clientAuth=none
    # The members to start from; what a server has on its disk wins.
    sslQuorum=true
    portUnification=false
    server.1=main-0.main-peers.coord.svc.cluster.local:2888:3888:participant;0.0.0.0:2181
    server.2=main-1.main-peers.coord.svc.cluster.local:2888:3888:participant;0.0.0.0:2181
    server.3=main-2.main-peers.coord.svc.cluster.local:2888:3888:participant;0.0.0.0:2181
kind: ConfigMap
metadata:
  annotations:
    quorate.dev/applied-hash: 0db194a3ee
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-config
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
---
apiVersion: v1
data:
  client: main-client.coord.svc:2181
  connectString: main-0.main-peers.coord.svc.cluster.local:2181,main-1.main-peers.coord.svc.cluster.local:2181,main-2.main-peers.coord.svc.cluster.local:2181
  secureClient: main-client.coord.svc:2281
  secureConnectString: main-0.main-peers.coord.svc.cluster.local:2281,main-1.main-peers.coord.svc.cluster.local:2281,main-2.main-peers.coord.svc.cluster.local:2281
kind: ConfigMap
metadata:
  annotations:
    quorate.dev/applied-hash: 07bc30959f
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-discovery
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    quorate.dev/applied-hash: fabb663420
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      quorate.dev/ensemble: main
      quorate.dev/pool: voters
  unhealthyPodEvictionPolicy: IfHealthyBudget
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    quorate.dev/applied-hash: 8dd5bf6038
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
spec:
  ingress:
  - from:
    - namespaceSelector:
        matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - coord
    ports:
    - port: 2181
      protocol: TCP
    - port: 2281
      protocol: TCP
  - ports:
    - port: 7000
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/ensemble: main
    ports:
    - port: 2888
      protocol: TCP
    - port: 3888
      protocol: TCP
    - port: 8080
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/inject: main
    ports:
    - port: 2888
      protocol: TCP
    - port: 2181
      protocol: TCP
    - port: 2281
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: quorate-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: quorate-operator
    ports:
    - port: 8080
      protocol: TCP
    - port: 2181
      protocol: TCP
    - port: 2281
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/backup-of: main
    ports:
    - port: 8080
      protocol: TCP
  - from:
    - podSelector:
        matchExpressions:
        - key: quorate.dev/ensemble
          operator: Exists
    ports:
    - port: 2888
      protocol: TCP
    - port: 3888
      protocol: TCP
  podSelector:
    matchLabels:
      quorate.dev/ensemble: main
  policyTypes:
  - Ingress
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    quorate.dev/applied-hash: 04ecb291c9
    quorate.dev/stable-template: '{"metadata":{"annotations":{"quorate.dev/template-hash":"9feec5d897","quorate.dev/version":"1.0.0"},"labels":{"app.kubernetes.io/instance":"main","app.kubernetes.io/managed-by":"quorate-operator","app.kubernetes.io/name":"quorate","quorate.dev/ensemble":"main","quorate.dev/pool":"voters"}},"spec":{"automountServiceAccountToken":false,"containers":[{"args":["server","--config","/etc/quorate/config/live-120d25efeb.cfg","quorate.myid.offset=1"],"env":[{"name":"POD_NAME","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}}],"image":"quorate:1","livenessProbe":{"failureThreshold":6,"httpGet":{"path":"/livez","port":8080},"periodSeconds":10,"timeoutSeconds":3},"name":"server","ports":[{"containerPort":2181,"name":"client"},{"containerPort":2888,"name":"peer"},{"containerPort":3888,"name":"election"},{"containerPort":8080,"name":"admin"},{"containerPort":7000,"name":"metrics"},{"containerPort":2281,"name":"secure-client"}],"readinessProbe":{"failureThreshold":2,"httpGet":{"path":"/readyz","port":8080},"periodSeconds":2,"timeoutSeconds":3},"resources":{"requests":{"cpu":"100m","memory":"256Mi"}},"securityContext":{"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]},"readOnlyRootFilesystem":true},"startupProbe":{"failureThreshold":600,"httpGet":{"path":"/startupz","port":8080},"periodSeconds":2,"timeoutSeconds":3},"volumeMounts":[{"mountPath":"/etc/quorate/config","name":"config","readOnly":true},{"mountPath":"/etc/quorate/identity","name":"identity","readOnly":true},{"mountPath":"/var/lib/quorate/data","name":"data"},{"mountPath":"/etc/quorate/tls","name":"certificates","readOnly":true}]}],"enableServiceLinks":false,"securityContext":{"fsGroup":65532,"fsGroupChangePolicy":"OnRootMismatch","runAsNonRoot":true,"seccompProfile":{"type":"RuntimeDefault"}},"serviceAccountName":"main-server","terminationGracePeriodSeconds":30,"topologySpreadConstraints":[{"labelSelector":{"matchLabels":{"quorate.dev/ensemble":"main","quorate.dev/pool":"voters"}},"maxSkew":1,"topologyKey":"kubernetes.io/hostname","whenUnsatisfiable":"ScheduleAnyway"},{"labelSelector":{"matchLabels":{"quorate.dev/ensemble":"main","quorate.dev/pool":"voters"}},"maxSkew":1,"topologyKey":"topology.kubernetes.io/zone","whenUnsatisfiable":"ScheduleAnyway"}],"volumes":[{"configMap":{"name":"main-config"},"name":"config"},{"name":"identity","secret":{"defaultMode":292,"secretName":"main-identity"}},{"name":"certificates","projected":{"defaultMode":292,"sources":[{"secret":{"name":"main-tls"}}]}}]}}'
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
    quorate.dev/pool: voters
  name: main
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      quorate.dev/ensemble: main
      quorate.dev/pool: voters
  serviceName: main-peers
  template:
    metadata:
      annotations:
        quorate.dev/template-hash: 9feec5d897
        quorate.dev/version: 1.0.0
      labels:
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: quorate-operator
        app.kubernetes.io/name: quorate
        quorate.dev/ensemble: main
        quorate.dev/pool: voters
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - server
        - --config
        - /etc/quorate/config/live-120d25efeb.cfg
        - quorate.myid.offset=1
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        image: quorate:1
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: 8080
          periodSeconds: 10
          timeoutSeconds: 3
        name: server
        ports:
        - containerPort: 2181
          name: client
        - containerPort: 2888
          name: peer
        - containerPort: 3888
          name: election
        - containerPort: 8080
          name: admin
        - containerPort: 7000
          name: metrics
        - containerPort: 2281
          name: secure-client
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: 8080
          periodSeconds: 2
          timeoutSeconds: 3
        resources:
          requests:
            cpu: 100m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 600
          httpGet:
            path: /startupz
            port: 8080
          periodSeconds: 2
          timeoutSeconds: 3
        volumeMounts:
        - mountPath: /etc/quorate/config
          name: config
          readOnly: true
        - mountPath: /etc/quorate/identity
          name: identity
          readOnly: true
        - mountPath: /var/lib/quorate/data
          name: data
        - mountPath: /etc/quorate/tls
          name: certificates
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: main-server
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            quorate.dev/ensemble: main
            quorate.dev/pool: voters
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            quorate.dev/ensemble: main
            quorate.dev/pool: voters
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: main-config
        name: config
      - name: identity
        secret:
          defaultMode: 292
          secretName: main-identity
      - name: certificates
        projected:
          defaultMode: 292
          sources:
          - secret:
              name: main-tls
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: quorate-operator
        app.kubernetes.io/name: quorate
        quorate.dev/ensemble: main
        quorate.dev/pool: voters
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
