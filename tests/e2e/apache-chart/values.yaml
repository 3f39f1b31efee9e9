replicaCount: 1
persistence:
  size: 1Gi
heapSize: 128
reconfigEnabled: false
