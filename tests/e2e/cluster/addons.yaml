# The objects that every cluster starts with: the DNS Service and the storage classes.
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system, labels: {k8s-app: kube-dns}}
spec:
  clusterIP: 10.215.0.10
  ports:
  - {name: dns, port: 53, protocol: UDP}
  - {name: dns-tcp, port: 53, protocol: TCP}
---
# CoreDNS runs beside the control plane, not in a pod; so its endpoint is written by hand.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kube-dns, namespace: kube-system, labels: {kubernetes.io/service-name: kube-dns}}
addressType: IPv4
ports:
- {name: dns, port: 53, protocol: UDP}
- {name: dns-tcp, port: 53, protocol: TCP}
endpoints:
- addresses: [10.213.0.1]
---
# A directory on one node: the default.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: quorate-kube/volumes
parameters: {type: directory, scope: node}
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
---
# An XFS file system of the claimed size (300Mi or more) on one node: a full disk and an online growth are real.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: limited}
provisioner: quorate-kube/volumes
parameters: {type: filesystem, scope: node}
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
---
# A directory that can be mounted on every node, as a network disk can.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: network}
provisioner: quorate-kube/volumes
parameters: {type: directory, scope: cluster}
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
