# A set-up for production on three nodes or more: an ensemble that requires TLS and logins, its backups, and an application.
# Apply it from Git, or with these commands:
#
#   kubectl apply -f manifests/ensemble-secure.yaml
#   kubectl wait --for=condition=Ready ens/main --timeout=5m
apiVersion: quorate.dev/v1alpha1
kind: CoordinationEnsemble
metadata:
  name: main
spec:
  replicas: 3
  pod:
    spread:
      host: Required
  # The members refuse writes that would outgrow the memory limit.
  resources:
    requests:
      cpu: 250m
      memory: 1Gi
    limits:
      memory: 1Gi
  storage:
    data:
      size: 10Gi
  tls:
    client: Required
  auth:
    clientSasl: Required
    # An application that forgets its path gets an error, instead of writing to /.
    closeRoot: true
  tenants:
    enabled: true
  network:
    policy:
      enabled: true
      # List the pods of each tenant. The backups need no entry, nor does the operator, unless it has hostNetwork.
      allowClientsFrom:
      - podSelector:
          matchLabels:
            quorate.dev/inject-tenant: shop
      # The namespace of your Prometheus.
      allowMetricsFrom:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
  backup:
    schedule: 0 3 * * *
    retain: 14
    to:
      volume:
        claimName: main-backups
---
# Deleting this claim deletes the backups, and `kubectl delete -f` of this file does so. Keep a copy outside of the cluster.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: main-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi
---
# The application's login, its quota, and its path /tenants/NAMESPACE/shop.
apiVersion: quorate.dev/v1alpha1
kind: CoordinationTenant
metadata:
  name: shop
spec:
  ensemble:
    name: main
  quota:
    nodes: 100000
    bytes: 64Mi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 2
  selector:
    matchLabels:
      app: shop
  template:
    metadata:
      labels:
        app: shop
        # Adds a sidecar that does TLS and the login, and sets ZOOKEEPER_CONNECT to its address and the tenant's path.
        quorate.dev/inject-tenant: shop
    spec:
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
      # Your application. This one registers its pod in /pods, and logs the pods that come and go.
      - name: shop
        image: quorate:0.7.0
        args: [group, join, /pods, --, quorate, group, watch, /pods]
        env:
        - name: QUORATE_SERVER
          value: $(ZOOKEEPER_CONNECT)
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop: [ALL]
