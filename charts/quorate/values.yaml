# Image of the operator, and of ensembles without spec.image.
image:
  repository: quorate
  # Default: the chart's appVersion.
  tag: ""
  # Such as sha256:0123…; takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets in the release's namespace, for the operator's pods. For ensembles set spec.image.pullSecrets.
  pullSecrets: []

# The CustomResourceDefinitions. helm upgrade and helm uninstall leave them alone. If they exist, install with --skip-crds.
crd:
  # Whether the operator updates older ones, and adds that of tenants. With false it only reports missing fields: in its log, its
  # readiness, an event and the metric quorate_operator_crd_current.
  apply: true

# Upgrade policy for ensembles without spec.version. Pinned keeps the version with which they were created. InTurn upgrades them
# to the operator's version, one at a time in the whole cluster.
upgrades: Pinned

# Namespaces whose ensembles are managed; empty for all. With names the operator gets a Role in each of them, and no rights
# outside: it neither updates the CustomResourceDefinition nor detects lost nodes.
watchNamespaces: []

# Number of operator pods, of which one is active.
replicas: 2
# Default: requests of 200m CPU and 64Mi of memory, and a limit of 256Mi.
resources: {}
nodeSelector: {}
# In addition to those with which the pods leave a lost node within a minute. Yours take precedence.
tolerations: []
# In addition to the spread over nodes and zones.
affinity: {}
priorityClassName: ""
# Annotations of the Deployment.
annotations: {}
podAnnotations: {}
podLabels: {}
# Additional flags of `quorate operator`, such as --log-level=debug.
extraArgs: []
# Ports of the operator's pods. The API server connects to the webhook port; a private control plane may reach only 10250.
ports:
  health: 8081
  webhook: 9443
# Whether the pods use the network of their nodes, for an API server that cannot reach other pods.
hostNetwork: false

# PodMonitors, alerts and a Grafana dashboard for the Prometheus Operator. auto enables them if the cluster has its CRDs.
monitoring:
  enabled: auto
  interval: 30s
  # Namespaces that get monitors and alerts of their own, for a Prometheus that applies them only there, as OpenShift's does.
  # auto means watchNamespaces on OpenShift. With none, those in the operator's namespace apply to all.
  namespaces: auto
  # Labels by which your Prometheus selects monitors and rules, such as release: prometheus.
  labels: {}
  dashboardLabels:
    grafana_dashboard: "1"
