# Every part of the spec that an object shows.
version: 1.4.2
image:
  repository: example.com/quorate
  pullPolicy: Always
  pullSecrets: [registry]
replicas: 3
membership:
  myidOffset: 10
storage:
  data:
    size: 2Gi
    storageClassName: fast
  dataLog:
    size: 1Gi
  retention:
    whenDeleted: Delete
config:
  tickTime: 1000
  minSessionTimeout: 3000
  maxClientConnections: 0
  purgeInterval: 6h
  fourLetterWords: ["*"]
  additional:
    fsync.warningthresholdms: "50"
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}
pod:
  labels: {team: coordination}
  annotations: {note: here}
  nodeSelector: {disk: ssd}
  tolerations: [{key: dedicated, operator: Exists}]
  spread: {host: Required, zone: Required}
rollout:
  restartAt: "2026-11-22T02:00:00Z"
disruption:
  unhealthyPodEvictionPolicy: IfHealthyBudget
network:
  clusterDomain: example.internal
  ports: {client: 2182, admin: 8090}
  clientService:
    type: LoadBalancer
    labels: {lb: internal}
    annotations: {class: internal}
    loadBalancerSourceRanges: [10.0.0.0/8]
logging: {level: debug, format: text}
---
apiVersion: v1
data:
  adminToken: MDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDE=
  bootstrapToken: MDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEgMTAsMTEsMTI=
  changes: eyJmb2xsb3dVcHMiOlsiaW1hZ2UucHVsbFBvbGljeSJdLCJpbmhlcml0ZWQiOnt9fQ==
  ensemble: Y29vcmQvbWFpbg==
  ensembleId: MDEwMTAxMDEtMDEwMS00MTAxLTgxMDEtMDEwMTAxMDEwMTAx
  externalPlaintext: b2ZmIGJ5IGRlZmF1bHQ=
  members: c2VydmVyLjEwPW1haW4tMC5tYWluLXBlZXJzLmNvb3JkLnN2Yy5leGFtcGxlLmludGVybmFsOjI4ODg6Mzg4ODpwYXJ0aWNpcGFudDswLjAuMC4wOjIxODIKc2VydmVyLjExPW1haW4tMS5tYWluLXBlZXJzLmNvb3JkLnN2Yy5leGFtcGxlLmludGVybmFsOjI4ODg6Mzg4ODpwYXJ0aWNpcGFudDswLjAuMC4wOjIxODIKc2VydmVyLjEyPW1haW4tMi5tYWluLXBlZXJzLmNvb3JkLnN2Yy5leGFtcGxlLmludGVybmFsOjI4ODg6Mzg4ODpwYXJ0aWNpcGFudDswLjAuMC4wOjIxODIKdmVyc2lvbj0w
  networkPolicy: b24gYnkgZGVmYXVsdA==
  refuseGrowth: b24gYnkgZGVmYXVsdA==
  superPassword: MDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDEwMTAxMDE=
  tls: b24gYnkgZGVmYXVsdA==
kind: Secret
metadata:
  annotations:
    quorate.dev/pinned: '{"version":"1.4.2","image":"quorate:1.4.2"}'
  labels:
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    quorate.dev/ensemble: main
  name: main-identity
  namespace: coord
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CoordinationEnsemble
    name: main
    uid: 0b7e6d7c-0000-4000-8000-000000000000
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
    quorate.dev/applied-hash: 46279f2eda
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
    port: 2182
    targetPort: 2182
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
    port: 8090
    targetPort: 8090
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
    class: internal
    quorate.dev/applied-hash: 0f1c95070d
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    lb: internal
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
  loadBalancerSourceRanges:
  - 10.0.0.0/8
  ports:
  - appProtocol: tcp
    name: tcp-client
    port: 2182
    targetPort: 2182
  - appProtocol: tcp
    name: tcp-secure-client
    port: 2281
    targetPort: 2281
  selector:
    app.kubernetes.io/managed-by: quorate-operator
    quorate.dev/ensemble: main
  type: LoadBalancer
---
apiVersion: v1
data:
  live-58f8dd2c09.cfg: |
    tickTime=1000
    initLimit=10
    syncLimit=5
    minSessionTimeout=3000
    maxSessionTimeout=20000
    maxClientCnxns=0
    maxCnxns=0
    snapCount=100000
    autopurge.snapRetainCount=3
    autopurge.purgeInterval=6
    4lw.commands.whitelist=*
    dataDir=/var/lib/quorate/data
    dataLogDir=/var/lib/quorate/log
    clientPort=2182
    quorumListenOnAllIPs=true
    reconfigEnabled=true
    standaloneEnabled=false
    admin.enableServer=true
    admin.serverPort=8090
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
    metricsProvider.httpPort=7000
    quorate.ensembleIdFile=/etc/quorate/identity/ensembleId
    quorate.bootstrapTokenFile=/etc/quorate/identity/bootstrapToken
    quorate.retiredFile=/etc/quorate/identity/retired
    quorate.adminTokenFile=/etc/quorate/identity/adminToken
    quorate.superPasswordFile=/etc/quorate/identity/superPassword
    quorate.log.level=debug
    quorate.log.format=text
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
    fsync.warningthresholdms=50
    # The members to start from; what a server has on its disk wins.
    sslQuorum=true
    portUnification=false
    server.10=main-0.main-peers.coord.svc.example.internal:2888:3888:participant;0.0.0.0:2182
    server.11=main-1.main-peers.coord.svc.example.internal:2888:3888:participant;0.0.0.0:2182
    server.12=main-2.main-peers.coord.svc.example.internal:2888:3888:participant;0.0.0.0:2182
kind: ConfigMap
metadata:
  annotations:
    quorate.dev/applied-hash: 99e1599bda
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
  client: main-client.coord.svc:2182
  connectString: main-0.main-peers.coord.svc.example.internal:2182,main-1.main-peers.coord.svc.example.internal:2182,main-2.main-peers.coord.svc.example.internal:2182
  secureClient: main-client.coord.svc:2281
  secureConnectString: main-0.main-peers.coord.svc.example.internal:2281,main-1.main-peers.coord.svc.example.internal:2281,main-2.main-peers.coord.svc.example.internal:2281
kind: ConfigMap
metadata:
  annotations:
    quorate.dev/applied-hash: 2de46e3b67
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
    quorate.dev/applied-hash: 0a2a3e3c3d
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
    - port: 2182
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
    - port: 8090
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/inject: main
    ports:
    - port: 2888
      protocol: TCP
    - port: 2182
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
    - port: 8090
      protocol: TCP
    - port: 2182
      protocol: TCP
    - port: 2281
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          quorate.dev/backup-of: main
    ports:
    - port: 8090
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
  - ports:
    - port: 2182
      protocol: TCP
    - port: 2281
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
    quorate.dev/applied-hash: 2219ad8a02
    quorate.dev/stable-template: '{"metadata":{"annotations":{"note":"here","quorate.dev/restart-at":"2026-11-22T02:00:00Z","quorate.dev/template-hash":"c3178828d6","quorate.dev/version":"1.4.2"},"labels":{"app.kubernetes.io/instance":"main","app.kubernetes.io/managed-by":"quorate-operator","app.kubernetes.io/name":"quorate","quorate.dev/ensemble":"main","quorate.dev/pool":"voters","team":"coordination"}},"spec":{"affinity":{"podAntiAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":[{"labelSelector":{"matchLabels":{"quorate.dev/ensemble":"main","quorate.dev/pool":"voters"}},"topologyKey":"kubernetes.io/hostname"}]}},"automountServiceAccountToken":false,"containers":[{"args":["server","--config","/etc/quorate/config/live-58f8dd2c09.cfg","quorate.myid.offset=10"],"env":[{"name":"POD_NAME","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}}],"image":"example.com/quorate:1.4.2","imagePullPolicy":"Always","livenessProbe":{"failureThreshold":6,"httpGet":{"path":"/livez","port":8090},"periodSeconds":10,"timeoutSeconds":3},"name":"server","ports":[{"containerPort":2182,"name":"client"},{"containerPort":2888,"name":"peer"},{"containerPort":3888,"name":"election"},{"containerPort":8090,"name":"admin"},{"containerPort":7000,"name":"metrics"},{"containerPort":2281,"name":"secure-client"}],"readinessProbe":{"failureThreshold":2,"httpGet":{"path":"/readyz","port":8090},"periodSeconds":2,"timeoutSeconds":3},"resources":{"limits":{"memory":"1Gi"},"requests":{"cpu":"500m","memory":"1Gi"}},"securityContext":{"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]},"readOnlyRootFilesystem":true},"startupProbe":{"failureThreshold":600,"httpGet":{"path":"/startupz","port":8090},"periodSeconds":2,"timeoutSeconds":3},"volumeMounts":[{"mountPath":"/etc/quorate/config","name":"config","readOnly":true},{"mountPath":"/etc/quorate/identity","name":"identity","readOnly":true},{"mountPath":"/var/lib/quorate/data","name":"data"},{"mountPath":"/var/lib/quorate/log","name":"datalog"},{"mountPath":"/etc/quorate/tls","name":"certificates","readOnly":true}]}],"enableServiceLinks":false,"imagePullSecrets":[{"name":"registry"}],"nodeSelector":{"disk":"ssd"},"securityContext":{"fsGroup":65532,"fsGroupChangePolicy":"OnRootMismatch","runAsNonRoot":true,"seccompProfile":{"type":"RuntimeDefault"}},"serviceAccountName":"main-server","terminationGracePeriodSeconds":30,"tolerations":[{"key":"dedicated","operator":"Exists"}],"topologySpreadConstraints":[{"labelSelector":{"matchLabels":{"quorate.dev/ensemble":"main","quorate.dev/pool":"voters"}},"maxSkew":1,"topologyKey":"topology.kubernetes.io/zone","whenUnsatisfiable":"DoNotSchedule"}],"volumes":[{"configMap":{"name":"main-config"},"name":"config"},{"name":"identity","secret":{"defaultMode":292,"secretName":"main-identity"}},{"name":"certificates","projected":{"defaultMode":292,"sources":[{"secret":{"name":"main-tls"}}]}}]}}'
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
        note: here
        quorate.dev/restart-at: 2026-11-22T02:00:00Z
        quorate.dev/template-hash: c3178828d6
        quorate.dev/version: 1.4.2
      labels:
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: quorate-operator
        app.kubernetes.io/name: quorate
        quorate.dev/ensemble: main
        quorate.dev/pool: voters
        team: coordination
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                quorate.dev/ensemble: main
                quorate.dev/pool: voters
            topologyKey: kubernetes.io/hostname
      automountServiceAccountToken: false
      containers:
      - args:
        - server
        - --config
        - /etc/quorate/config/live-58f8dd2c09.cfg
        - quorate.myid.offset=10
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        image: example.com/quorate:1.4.2
        imagePullPolicy: Always
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: 8090
          periodSeconds: 10
          timeoutSeconds: 3
        name: server
        ports:
        - containerPort: 2182
          name: client
        - containerPort: 2888
          name: peer
        - containerPort: 3888
          name: election
        - containerPort: 8090
          name: admin
        - containerPort: 7000
          name: metrics
        - containerPort: 2281
          name: secure-client
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: 8090
          periodSeconds: 2
          timeoutSeconds: 3
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 500m
            memory: 1Gi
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
            port: 8090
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
        - mountPath: /var/lib/quorate/log
          name: datalog
        - mountPath: /etc/quorate/tls
          name: certificates
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: ssd
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: main-server
      terminationGracePeriodSeconds: 30
      tolerations:
      - key: dedicated
        operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            quorate.dev/ensemble: main
            quorate.dev/pool: voters
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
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
          storage: 2Gi
      storageClassName: fast
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: quorate-operator
        app.kubernetes.io/name: quorate
        quorate.dev/ensemble: main
        quorate.dev/pool: voters
      name: datalog
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
