replicaCount: 1
persistence:
  size: 8Gi
podManagementPolicy: Parallel
mountPath: /bitnami/zookeeper
heapSize: 128
reconfigEnabled: false
