# Generated from charts/quorate by manifests/render. Do not edit.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-operator
  namespace: quorate-system
  labels:
    app.kubernetes.io/name: quorate-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-operator
  labels:
    app.kubernetes.io/name: quorate-operator
rules:
# Ensembles.
- apiGroups: [quorate.dev]
  resources: [coordinationensembles]
  verbs: [get, list, watch]
- apiGroups: [quorate.dev]
  resources: [coordinationensembles/status]
  verbs: [patch]
# For owner references with blockOwnerDeletion.
- apiGroups: [quorate.dev]
  resources: [coordinationensembles/finalizers]
  verbs: [update]
# Tenants. The patch sets the finalizer with which a login is revoked.
- apiGroups: [quorate.dev]
  resources: [coordinationtenants]
  verbs: [get, list, patch, watch]
- apiGroups: [quorate.dev]
  resources: [coordinationtenants/status]
  verbs: [patch]
# Identities, certificates and logins, which are read by name and never listed.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create, get, patch]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [create, get, patch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [create, delete, get, list, patch, watch]
# Objects that the operator creates, and watches for changes by other clients.
- apiGroups: [""]
  resources: [configmaps, serviceaccounts]
  verbs: [create, get, list, patch, watch]
- apiGroups: [""]
  resources: [services]
  verbs: [create, delete, get, list, patch, watch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [create, delete, get, list, patch, watch]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [create, delete, get, list, patch, watch]
- apiGroups: [batch]
  resources: [cronjobs]
  verbs: [create, delete, get, list, patch, watch]
# The first backup, and the replacement of one that cannot start.
- apiGroups: [batch]
  resources: [jobs]
  verbs: [create, delete, list, watch]
# Pods are replaced one at a time. PVCs of removed members are labelled, or deleted if the ensemble's retention is Delete.
- apiGroups: [""]
  resources: [persistentvolumeclaims, pods]
  verbs: [delete, get, list, patch, watch]
# A rollout waits until the client Service lists the member that was restarted last.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list]
# Restarts respect PodDisruptionBudgets.
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# PVCs of members in the pods of an application, which no StatefulSet creates.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [create]
# Default limits, which the default requests of members, sidecars and backups must not exceed.
- apiGroups: [""]
  resources: [limitranges]
  verbs: [list, watch]
# The last log lines of a crashed server, for the status.
- apiGroups: [""]
  resources: [pods/log]
  verbs: [get]
# Reasons why a StatefulSet cannot create its pods: quota, policy, admission.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
# The same reasons, and the operator's own events.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, list, patch]
# Reasons why a pod or a PVC is pending, the zones of the members, and lost volumes.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [get, list, watch]
# The CustomResourceDefinitions, which the operator checks and updates, since helm upgrade does not.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [coordinationensembles.quorate.dev, coordinationtenants.quorate.dev]
  verbs: [get]
# The CA of the webhook's certificate, for the API server.
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [quorate-sidecars]
  verbs: [get, list, patch, watch]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [coordinationensembles.quorate.dev]
  verbs: [patch]
# An upgraded installation lacks this one. With resourceNames, create allows only a server-side apply of that name.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [coordinationtenants.quorate.dev]
  verbs: [create, patch]
---
# Users who can view or edit a namespace can do the same with its ensembles and tenants.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-view
  labels:
    app.kubernetes.io/name: quorate-operator
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [quorate.dev]
  resources: [coordinationensembles, coordinationensembles/scale, coordinationensembles/status, coordinationtenants, coordinationtenants/status]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: quorate-edit
  labels:
    app.kubernetes.io/name: quorate-operator
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [quorate.dev]
  resources: [coordinationensembles, coordinationensembles/scale, coordinationtenants]
  verbs: [create, delete, deletecollection, patch, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: quorate-operator
  labels:
    app.kubernetes.io/name: quorate-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: quorate-operator
subjects:
- kind: ServiceAccount
  name: quorate-operator
  namespace: quorate-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-operator
  namespace: quorate-system
  labels:
    app.kubernetes.io/name: quorate-operator
rules:
# Leader election between the replicas.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [quorate-operator]
  verbs: [get, update]
# All replicas reload a new certificate of the webhook at once.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [quorate-webhook]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-operator
  namespace: quorate-system
  labels:
    app.kubernetes.io/name: quorate-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate-operator
subjects:
- kind: ServiceAccount
  name: quorate-operator
  namespace: quorate-system
---
# Adds a sidecar to pods with the label quorate.dev/inject. Other pods never reach the operator, and no pod depends on it.
apiVersion: v1
kind: Service
metadata:
  name: quorate-webhook
  namespace: quorate-system
  labels:
    app.kubernetes.io/name: quorate-operator
spec:
  selector:
    app.kubernetes.io/name: quorate-operator
  ports:
  - name: webhook
    port: 443
    targetPort: webhook
    appProtocol: https
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-operator
  namespace: quorate-system
  labels:
    app.kubernetes.io/name: quorate-operator
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-operator
    spec:
      serviceAccountName: quorate-operator
      tolerations:
      # Kubernetes calls a node unreachable after 50 s, and by default leaves its pods there for five more minutes.
      - key: node.kubernetes.io/unreachable
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 0
      - key: node.kubernetes.io/not-ready
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate-operator
              matchLabelKeys:
              - pod-template-hash
              topologyKey: topology.kubernetes.io/zone
            weight: 100
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: quorate-operator
      containers:
      - name: operator
        image: "quorate:0.7.0"
        imagePullPolicy: IfNotPresent
        args:
        - operator
        - --apply-crd=true
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: QUORATE_IMAGE
          value: "quorate:0.7.0"
        - name: QUORATE_IMAGE_PULL_POLICY
          value: IfNotPresent
        - name: QUORATE_UPGRADES
          value: Pinned
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: NODE_IP
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        ports:
        - name: health
          containerPort: 8081
        - name: webhook
          containerPort: 9443
        livenessProbe:
          httpGet:
            path: /livez
            port: health
        readinessProbe:
          httpGet:
            path: /readyz
            port: health
          periodSeconds: 2
        resources:
          requests:
            cpu: 200m
            memory: 64Mi
          limits:
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: quorate-sidecars
  labels:
    app.kubernetes.io/name: quorate-operator
  annotations:
    # Without these webhooks, the next rollout of an application would replace its pods by pods without their members.
    helm.sh/resource-policy: keep
webhooks:
- name: sidecars.quorate.dev
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: quorate-webhook
      namespace: quorate-system
  failurePolicy: Ignore
  objectSelector:
    matchExpressions:
    - key: quorate.dev/inject
      operator: Exists
  reinvocationPolicy: IfNeeded
  rules:
  - apiGroups: [""]
    apiVersions: [v1]
    operations: [CREATE]
    resources: [pods]
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 10
# Adds a sidecar to pods with the label quorate.dev/inject-tenant. They never start without it, since it has their login.
- name: tenants.quorate.dev
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: quorate-webhook
      namespace: quorate-system
  failurePolicy: Fail
  objectSelector:
    matchExpressions:
    - key: quorate.dev/inject-tenant
      operator: Exists
  reinvocationPolicy: IfNeeded
  rules:
  - apiGroups: [""]
    apiVersions: [v1]
    operations: [CREATE]
    resources: [pods]
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 10
# Adds a member to pods with the label quorate.dev/inject-member. They never start without it, which would cost a vote.
- name: members.quorate.dev
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: quorate-webhook
      namespace: quorate-system
  failurePolicy: Fail
  objectSelector:
    matchExpressions:
    - key: quorate.dev/inject-member
      operator: Exists
  reinvocationPolicy: IfNeeded
  rules:
  - apiGroups: [""]
    apiVersions: [v1]
    operations: [CREATE]
    resources: [pods]
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 10
# Lets the StatefulSet controller replace one of these pods only while the other members have a quorum. Without an operator it
# deletes none, since it could not create them again.
- name: replacement.quorate.dev
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: quorate-webhook
      namespace: quorate-system
  failurePolicy: Fail
  matchConditions:
  - name: by-the-controller
    expression: request.userInfo.username in ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
  objectSelector:
    matchExpressions:
    - key: quorate.dev/inject-member
      operator: Exists
  rules:
  - apiGroups: [""]
    apiVersions: [v1]
    operations: [DELETE]
    resources: [pods]
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 10
# Prevents scaling down a StatefulSet whose pods have voting members. The scale subresource has no labels to select by.
- name: scale.quorate.dev
  admissionReviewVersions: [v1]
  clientConfig:
    service:
      name: quorate-webhook
      namespace: quorate-system
  failurePolicy: Ignore
  # The operator admits all other updates, so they need not wait for it. The scale subresource omits a number of 0.
  matchConditions:
  - name: fewer-pods
    expression: >-
      has(object.spec.replicas) && has(oldObject.spec.replicas) &&
      object.spec.replicas > 0 && object.spec.replicas < oldObject.spec.replicas
  rules:
  - apiGroups: [apps]
    apiVersions: [v1]
    operations: [UPDATE]
    resources: [statefulsets, statefulsets/scale]
    scope: Namespaced
  sideEffects: None
  timeoutSeconds: 3
