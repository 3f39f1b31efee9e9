# Written by `quorate crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: coordinationtenants.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: CoordinationTenant
    plural: coordinationtenants
    shortNames:
    - cten
    singular: coordinationtenant
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.ensemble.name
      name: Ensemble
      type: string
    - jsonPath: .status.path
      name: Path
      type: string
    - jsonPath: .status.secretName
      name: Secret
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.conditions[?(@.type=="Isolated")].status
      name: Isolated
      type: string
    - jsonPath: .status.usage.nodes
      name: Nodes
      type: integer
    - jsonPath: .status.usage.bytes
      name: Bytes
      type: integer
    - jsonPath: .status.conditions[?(@.type=="AtQuota")].status
      name: At-Quota
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An application's part of a CoordinationEnsemble.
        properties:
          spec:
            description: 'An application''s part of an ensemble: a fenced path, a login, and a Secret with all that a client needs.'
            properties:
              ensemble:
                description: |-
                  The ensemble, whose spec.tenants must allow this namespace. A change moves the login, and then the Secret once
                  the old sessions have expired. It copies and deletes no data.
                properties:
                  name:
                    description: Name of the ensemble.
                    maxLength: 40
                    minLength: 1
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  namespace:
                    description: 'Namespace of the ensemble. Default: that of the tenant.'
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              mode:
                description: 'Enforce refuses other clients at the path; Report only counts and logs them. Default: Enforce.'
                enum:
                - Enforce
                - Report
                nullable: true
                type: string
              path:
                description: |-
                  The tenant's path. Any other than the default needs a grant in the ensemble. Cannot be changed. Default:
                  /tenants/NAMESPACE/NAME.
                maxLength: 512
                minLength: 2
                nullable: true
                pattern: ^(/[^/]+)+$
                type: string
              quota:
                description: 'Limits for the nodes at and below the path. Default: none.'
                nullable: true
                properties:
                  bytes:
                    description: 'Maximum size of their data, such as 256Mi. Default: no limit.'
                    nullable: true
                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                    x-kubernetes-int-or-string: true
                  nodes:
                    description: 'Maximum number of nodes. Default: no limit.'
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              secretName:
                description: 'Name of the Secret that the operator creates for the application. Default: NAME-zookeeper.'
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                type: string
              whenDeleted:
                description: 'Whether the data stays when the tenant is deleted: Retain or Delete. Default: Retain.'
                enum:
                - Retain
                - Delete
                nullable: true
                type: string
            required:
            - ensemble
            type: object
            x-kubernetes-validations:
            - message: path is fixed for the life of the tenant; create another tenant and copy the data
              rule: has(self.path) == has(oldSelf.path) && (!has(self.path) || self.path == oldSelf.path)
          status:
            default:
              observedGeneration: -1
            description: The observed state of a tenant.
            nullable: true
            properties:
              conditions:
                description: The conditions Ready, Isolated, AtQuota and Rotating.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              ensemble:
                description: NAMESPACE/NAME of the ensemble to which the Secret leads. During a move, that is the old one.
                type: string
              maxSessionTimeout:
                description: The longest session timeout of that ensemble, in milliseconds. A move waits this long, even if the ensemble is deleted.
                format: int32
                nullable: true
                type: integer
              observedGeneration:
                description: The generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              path:
                description: The tenant's path, once the tenant is admitted.
                type: string
              pendingMove:
                description: The move that revokes the login in that ensemble. The condition Ready says how far it has got.
                nullable: true
                properties:
                  switching:
                    description: Whether the wait is over, so that the Secret may lead to the new ensemble.
                    type: boolean
                  to:
                    description: NAMESPACE/NAME of the new ensemble.
                    type: string
                  waitUntil:
                    description: When the sessions in the old ensemble will have expired. Absent until the revocation is certain.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              rotation:
                description: The last rotation of the password that has reached the Secret. The condition Rotating says how far it has got.
                nullable: true
                properties:
                  id:
                    description: The value of the annotation quorate.dev/finish-rotation that finishes this rotation.
                    type: string
                  oldPasswordConnections:
                    description: Connections that the finish would close. Absent while a member cannot say, and after the finish.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  request:
                    description: The value of the annotation quorate.dev/rotate-password that needs no further rotation.
                    type: string
                  secretChangeTime:
                    description: When the Secret got the next password. The finish waits for two minutes, so that every mounted copy has it.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              secretName:
                description: Name of the Secret for the application.
                type: string
              usage:
                description: The usage at and below the path. It is updated about twice a minute.
                nullable: true
                properties:
                  bytes:
                    description: Size of the data of all nodes.
                    minimum: 0.0
                    type: integer
                  lastRefusalTime:
                    description: When quotaRefusals last rose. Cleared after five minutes, or when the usage falls.
                    format: date-time
                    nullable: true
                    type: string
                  lastUpdateTime:
                    description: When the usage last changed.
                    format: date-time
                    nullable: true
                    type: string
                  nodes:
                    description: Number of nodes.
                    minimum: 0.0
                    type: integer
                  quotaRefusals:
                    description: Writes beyond the quota that the leader has counted since its start.
                    minimum: 0.0
                    type: integer
                  source:
                    description: The leader's pod, and the version of the tenant's settings there. Counts of different sources are not compared.
                    type: string
                type: object
              user:
                description: The SASL user.
                type: string
              warnings:
                description: Settings of the ensemble that may keep the application out.
                items:
                  type: string
                type: array
            type: object
        required:
        - spec
        title: CoordinationTenant
        type: object
    served: true
    storage: true
    subresources:
      status: {}
