# An application of three pods with the whole ensemble inside: each pod has a member beside the application, which connects
# to 127.0.0.1:2181. It needs neither the operator nor other pods. The number of pods is fixed.
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  clusterIP: None
  # Members have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app: shop
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: shop
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  replicas: 3
  serviceName: shop
  # One member alone never gets ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: shop
  template:
    metadata:
      labels:
        app: shop
    spec:
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
      - name: quorate
        image: quorate:0.7.0
        restartPolicy: Always
        args: [server, --members, "3", --service, shop, dataDir=/data, "admin.serverAddress=::"]
        # A rolling update goes on once the member is in sync.
        readinessProbe:
          httpGet:
            path: /readyz
            port: 8080
          periodSeconds: 2
        livenessProbe:
          httpGet:
            path: /livez
            port: 8080
        resources:
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - name: data
          mountPath: /data
      containers:
      # Your application.
      - name: shop
        image: quorate:0.7.0
        args: [shell, -server, "127.0.0.1:2181"]
        stdin: true
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop: [ALL]
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests:
          storage: 1Gi
