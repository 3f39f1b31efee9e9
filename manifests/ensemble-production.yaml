# For a new ensemble, start from ensemble-secure.yaml: this file lets clients in without TLS or a login, and has no backups.
# Five members on nodes and zones of their own, the transaction log on a volume of its own, two observers for reads.
apiVersion: quorate.dev/v1alpha1
kind: CoordinationEnsemble
metadata:
  name: coordination
spec:
  replicas: 5
  observers:
    replicas: 2
  storage:
    data:
      size: 20Gi
    dataLog:
      size: 10Gi
  config:
    maxClientConnections: 0
    fourLetterWords: [srvr, mntr, ruok, stat]
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      memory: 1Gi
  pod:
    spread:
      host: Required
      zone: Preferred
