# Written by `quorate crds`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: coordinationensembles.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: CoordinationEnsemble
    plural: coordinationensembles
    shortNames:
    - ens
    - cens
    singular: coordinationensemble
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.replicas
      name: Desired
      type: integer
    - jsonPath: .status.readyReplicas
      name: Ready
      type: integer
    - jsonPath: .status.quorum.state
      name: Quorum
      type: string
    - jsonPath: .status.quorum.canLose
      name: Can-Lose
      type: integer
    - jsonPath: .status.quorum.leaderPod
      name: Leader
      type: string
    - jsonPath: .status.version.current
      name: Version
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.votingMembers
      name: Voters
      priority: 1
      type: integer
    - jsonPath: .status.observerReplicas
      name: Observers
      priority: 1
      type: integer
    - jsonPath: .status.quorum.epoch
      name: Epoch
      priority: 1
      type: integer
    - jsonPath: .status.quorum.configVersion
      name: Config
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An ensemble of coordination servers compatible with ZooKeeper's clients.
        properties:
          spec:
            description: 'An ensemble of coordination servers compatible with ZooKeeper''s clients: its size, storage, settings and rollout.'
            properties:
              auth:
                description: Authentication of clients.
                properties:
                  clientSasl:
                    description: 'Whether clients authenticate with user and password by SASL (DIGEST-MD5). Default: Disabled, with tenants Optional.'
                    enum:
                    - Disabled
                    - Optional
                    - Required
                    nullable: true
                    type: string
                  closeRoot:
                    description: |-
                      Whether the operator gives the root node to the user super whenever every client may write to it, also in an existing
                      or restored tree. Any other ACL stays. Needs tenants.enabled. Default: false.
                    nullable: true
                    type: boolean
                  credentialsSecret:
                    description: |-
                      Name of a Secret whose keys are users, and whose values are their passwords. Default: NAME-users, which the operator
                      creates with the user client.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  enforceSchemes:
                    description: Clients must authenticate by one of these schemes before other requests. Empty if authentication is optional.
                    items:
                      description: An authentication scheme.
                      enum:
                      - sasl
                      - x509
                      - digest
                      type: string
                    maxItems: 3
                    type: array
                type: object
                x-kubernetes-validations:
                - message: the sasl scheme requires clientSasl to be Optional or Required
                  rule: '!has(self.enforceSchemes) || !self.enforceSchemes.exists(s, s == ''sasl'') || (has(self.clientSasl) && self.clientSasl != ''Disabled'')'
              backup:
                description: 'Scheduled backups. Default: none.'
                nullable: true
                properties:
                  podOverrides:
                    description: A pod template that is merged into that of the Jobs, as for another service account. The container is called backup.
                    properties:
                      spec:
                        properties:
                          containers:
                            items:
                              properties:
                                env:
                                  items:
                                    properties:
                                      valueFrom:
                                        properties:
                                          resourceFieldRef:
                                            properties:
                                              divisor:
                                                description: An amount such as 500m or 1Gi.
                                                nullable: true
                                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                x-kubernetes-int-or-string: true
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                  type: array
                                resources:
                                  properties:
                                    limits:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                    requests:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                          initContainers:
                            items:
                              properties:
                                env:
                                  items:
                                    properties:
                                      valueFrom:
                                        properties:
                                          resourceFieldRef:
                                            properties:
                                              divisor:
                                                description: An amount such as 500m or 1Gi.
                                                nullable: true
                                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                x-kubernetes-int-or-string: true
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                  type: array
                                resources:
                                  properties:
                                    limits:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                    requests:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                          overhead:
                            additionalProperties:
                              description: An amount such as 500m or 1Gi.
                              pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                              x-kubernetes-int-or-string: true
                            type: object
                          resources:
                            properties:
                              limits:
                                additionalProperties:
                                  description: An amount such as 500m or 1Gi.
                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                  x-kubernetes-int-or-string: true
                                type: object
                              requests:
                                additionalProperties:
                                  description: An amount such as 500m or 1Gi.
                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                  x-kubernetes-int-or-string: true
                                type: object
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          volumes:
                            items:
                              properties:
                                emptyDir:
                                  properties:
                                    sizeLimit:
                                      description: An amount such as 500m or 1Gi.
                                      nullable: true
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                      x-kubernetes-int-or-string: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                ephemeral:
                                  properties:
                                    volumeClaimTemplate:
                                      properties:
                                        spec:
                                          properties:
                                            resources:
                                              properties:
                                                limits:
                                                  additionalProperties:
                                                    description: An amount such as 500m or 1Gi.
                                                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                    x-kubernetes-int-or-string: true
                                                  type: object
                                                requests:
                                                  additionalProperties:
                                                    description: An amount such as 500m or 1Gi.
                                                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                    x-kubernetes-int-or-string: true
                                                  type: object
                                              type: object
                                              x-kubernetes-preserve-unknown-fields: true
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  retain:
                    description: 'Number of backups to keep. Default: 7.'
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  schedule:
                    description: 'When to take a backup: a cron expression in UTC, such as `0 3 * * *`.'
                    maxLength: 100
                    minLength: 1
                    type: string
                  to:
                    description: 'Where the backups are stored: s3, gcs, azure or volume.'
                    properties:
                      azure:
                        description: A container in Azure Blob Storage.
                        nullable: true
                        properties:
                          account:
                            description: Name of the storage account.
                            pattern: ^[a-z0-9]{3,24}$
                            type: string
                          credentialsSecret:
                            description: 'Secret with the key AZURE_STORAGE_ACCOUNT_KEY. Default: the workload identity of the pod''s service account.'
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: Container and path, as `az://CONTAINER/PATH`.
                            maxLength: 512
                            pattern: ^az://[-a-z0-9]{3,63}(/[-A-Za-z0-9._]+)*/?$
                            type: string
                        required:
                        - account
                        - url
                        type: object
                      gcs:
                        description: A bucket in Google Cloud Storage.
                        nullable: true
                        properties:
                          credentialsSecret:
                            description: 'Secret with the key GOOGLE_SERVICE_ACCOUNT_KEY. Default: the workload identity of the pod''s service account.'
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: Bucket and path, as `gs://BUCKET/PATH`.
                            maxLength: 512
                            pattern: ^gs://[-a-z0-9._]{3,222}(/[-A-Za-z0-9._]+)*/?$
                            type: string
                        required:
                        - url
                        type: object
                      s3:
                        description: A bucket in an S3-compatible store.
                        nullable: true
                        properties:
                          caSecret:
                            description: 'Secret with the CA of the store (ca.crt). Default: the public authorities in the image.'
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          credentialsSecret:
                            description: 'Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Default: the role of the pod''s service account.'
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          endpoint:
                            description: URL of a store other than AWS.
                            nullable: true
                            pattern: ^https?://[^/ ]{1,253}$
                            type: string
                          region:
                            description: 'Region of the bucket. Default: us-east-1.'
                            maxLength: 63
                            minLength: 1
                            nullable: true
                            type: string
                          url:
                            description: Bucket and path, as `s3://BUCKET/PATH`.
                            maxLength: 512
                            pattern: ^s3://[-a-z0-9.]{3,63}(/[-A-Za-z0-9._]+)*/?$
                            type: string
                        required:
                        - url
                        type: object
                      volume:
                        description: An existing PVC.
                        nullable: true
                        properties:
                          claimName:
                            description: Name of the PVC.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - claimName
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: set one of s3, gcs, azure and volume
                      rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].exists_one(set, set)'
                required:
                - schedule
                - to
                type: object
              bootstrap:
                description: 'Where the first members get their data. Default: the ensemble begins empty.'
                properties:
                  follow:
                    description: Another ensemble, which the members follow until `kubectl quorate promote`.
                    nullable: true
                    properties:
                      allowWeakerAuth:
                        description: 'Serve clients that the followed ensemble would refuse for lack of authentication. Default: false.'
                        nullable: true
                        type: boolean
                      clientPort:
                        description: 'Client port of these members, at which their settings and clients are checked. Default: 2181.'
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      sasl:
                        description: 'SASL on these ports. Default: none.'
                        nullable: true
                        properties:
                          passwordSecret:
                            description: Secret and key with the user's password.
                            properties:
                              key:
                                description: The key in its data.
                                maxLength: 253
                                minLength: 1
                                type: string
                              name:
                                description: Name of the Secret.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - key
                            - name
                            type: object
                          user:
                            description: Name of the user.
                            pattern: ^[-A-Za-z0-9._@]{1,128}$
                            type: string
                        required:
                        - passwordSecret
                        - user
                        type: object
                      servers:
                        description: Quorum ports of its members, as HOST:2888.
                        items:
                          pattern: ^[-A-Za-z0-9.:\[\]]{1,262}$
                          type: string
                        maxItems: 32
                        minItems: 1
                        type: array
                      tls:
                        description: 'TLS on these ports. Default: none.'
                        nullable: true
                        properties:
                          secretName:
                            description: Secret with a certificate that the followed ensemble accepts (tls.crt, tls.key), and the CA of its own (ca.crt).
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secretName
                        type: object
                    required:
                    - servers
                    type: object
                  restore:
                    description: A backup with which the ensemble begins.
                    nullable: true
                    properties:
                      allowEmpty:
                        description: 'Begin without data if `from` is the folder of `backup.to`, and that folder is empty. Default: false.'
                        nullable: true
                        type: boolean
                      from:
                        description: 'A backup, or a path whose newest backup is restored: in s3, gcs, azure or volume.'
                        properties:
                          azure:
                            description: A container in Azure Blob Storage.
                            nullable: true
                            properties:
                              account:
                                description: Name of the storage account.
                                pattern: ^[a-z0-9]{3,24}$
                                type: string
                              credentialsSecret:
                                description: 'Secret with the key AZURE_STORAGE_ACCOUNT_KEY. Default: the workload identity of the pod''s service account.'
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              url:
                                description: Container and path, as `az://CONTAINER/PATH`.
                                maxLength: 512
                                pattern: ^az://[-a-z0-9]{3,63}(/[-A-Za-z0-9._]+)*/?$
                                type: string
                            required:
                            - account
                            - url
                            type: object
                          gcs:
                            description: A bucket in Google Cloud Storage.
                            nullable: true
                            properties:
                              credentialsSecret:
                                description: 'Secret with the key GOOGLE_SERVICE_ACCOUNT_KEY. Default: the workload identity of the pod''s service account.'
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              url:
                                description: Bucket and path, as `gs://BUCKET/PATH`.
                                maxLength: 512
                                pattern: ^gs://[-a-z0-9._]{3,222}(/[-A-Za-z0-9._]+)*/?$
                                type: string
                            required:
                            - url
                            type: object
                          s3:
                            description: A bucket in an S3-compatible store.
                            nullable: true
                            properties:
                              caSecret:
                                description: 'Secret with the CA of the store (ca.crt). Default: the public authorities in the image.'
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              credentialsSecret:
                                description: 'Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Default: the role of the pod''s service account.'
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              endpoint:
                                description: URL of a store other than AWS.
                                nullable: true
                                pattern: ^https?://[^/ ]{1,253}$
                                type: string
                              region:
                                description: 'Region of the bucket. Default: us-east-1.'
                                maxLength: 63
                                minLength: 1
                                nullable: true
                                type: string
                              url:
                                description: Bucket and path, as `s3://BUCKET/PATH`.
                                maxLength: 512
                                pattern: ^s3://[-a-z0-9.]{3,63}(/[-A-Za-z0-9._]+)*/?$
                                type: string
                            required:
                            - url
                            type: object
                          volume:
                            description: An existing PVC with backups, or with the data of a stopped server of Quorate or Apache ZooKeeper.
                            nullable: true
                            properties:
                              claimName:
                                description: Name of the PVC, which is only read.
                                maxLength: 253
                                minLength: 1
                                type: string
                              path:
                                description: 'A backup, a directory with backups, or a directory that is searched for `version-2`. Default: the whole volume.'
                                maxLength: 512
                                nullable: true
                                pattern: ^(/?[-A-Za-z0-9_][-A-Za-z0-9._]*)(/[-A-Za-z0-9_][-A-Za-z0-9._]*)*/?$
                                type: string
                            required:
                            - claimName
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: restore from one of s3, gcs, azure and volume
                          rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].exists_one(set, set)'
                    required:
                    - from
                    type: object
                type: object
                x-kubernetes-validations:
                - message: set either follow or restore
                  rule: '!has(self.follow) || !has(self.restore)'
              config:
                default:
                  initLimit: 10
                  syncLimit: 5
                  tickTime: 2000
                description: Settings of the servers.
                properties:
                  additional:
                    additionalProperties:
                      maxLength: 1024
                      pattern: ^[^\r\n]*$
                      type: string
                    description: |-
                      Additional settings for zoo.cfg. Keys managed by the operator are rejected, and all keys that start
                      with quorate. or admin.
                    maxProperties: 64
                    type: object
                  clickhouse:
                    description: 'Give ClickHouse the extensions of ClickHouse Keeper. Default: false.'
                    nullable: true
                    type: boolean
                  fourLetterWords:
                    description: 'Enabled four-letter words; * for all. Default: srvr, mntr, ruok.'
                    items:
                      pattern: ^([a-z]{4}|\*)$
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                  history:
                    description: 'History that a purge keeps for `quorate history` and `quorate undo`. Default: a day, while the volume has room.'
                    nullable: true
                    properties:
                      maxSizeMebibytes:
                        description: 'Maximum space on each member for the files that are kept only for this, in MiB. Default: 1024.'
                        format: int32
                        minimum: 0.0
                        nullable: true
                        type: integer
                      time:
                        description: 'How far back the history reaches, in minutes, hours or days: 90m, 24h, 7d.'
                        pattern: ^[0-9]{1,4}[mhd]$
                        type: string
                    required:
                    - time
                    type: object
                  initLimit:
                    default: 10
                    description: Ticks within which a member must connect to the leader and sync with it.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  maxClientConnections:
                    description: 'Maximum number of connections from one client address to one member; 0 for no limit. Default: 60.'
                    format: int32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  maxSessionTimeout:
                    description: 'Maximum session timeout, in milliseconds. Default: twenty ticks.'
                    format: int32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxTotalConnections:
                    description: 'Maximum number of client connections to one member; 0 for no limit. Default: 0.'
                    format: int32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  minSessionTimeout:
                    description: 'Minimum session timeout, in milliseconds. Default: two ticks.'
                    format: int32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  purgeInterval:
                    description: 'Interval between purges of old snapshots and logs, in whole hours; 0h disables them. Default: 1h.'
                    nullable: true
                    pattern: ^[0-9]{1,4}h$
                    type: string
                  refuseGrowth:
                    description: |-
                      Refuse writes that enlarge the tree once it fills its share of the memory limit.
                      Default: true, but false for ensembles that an operator before 0.3 created.
                    nullable: true
                    type: boolean
                  snapshotEveryTransactions:
                    description: 'Minimum number of transactions between two snapshots. Default: 100000.'
                    format: int32
                    minimum: 2.0
                    nullable: true
                    type: integer
                  snapshotRetainCount:
                    description: 'Number of snapshots that a purge keeps. Default: 3.'
                    format: int32
                    maximum: 1000.0
                    minimum: 3.0
                    nullable: true
                    type: integer
                  syncLimit:
                    default: 5
                    description: Ticks without a message after which a member counts as lost.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  tickTime:
                    default: 2000
                    description: Length of a tick in milliseconds.
                    format: int32
                    maximum: 60000.0
                    minimum: 100.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: initLimit must be at least syncLimit
                  rule: self.initLimit >= self.syncLimit
                - message: minSessionTimeout must not exceed maxSessionTimeout
                  rule: '!has(self.minSessionTimeout) || !has(self.maxSessionTimeout) || self.minSessionTimeout <= self.maxSessionTimeout'
                - message: minSessionTimeout must be at least two ticks
                  rule: '!has(self.minSessionTimeout) || self.minSessionTimeout >= 2 * self.tickTime'
                - message: this key is managed by the operator
                  rule: '!has(self.additional) || self.additional.all(k, !(k in [''dataDir'',''dataLogDir'',''clientPort'',''clientPortAddress'',''secureClientPort'',''secureClientPortAddress'',''dynamicConfigFile'',''standaloneEnabled'',''reconfigEnabled'',''skipACL'',''myid'',''sslQuorum'',''portUnification'',''localSessionsEnabled'',''electionAlg'',''peerType'',''tickTime'',''initLimit'',''syncLimit'',''minSessionTimeout'',''maxSessionTimeout'',''maxClientCnxns'',''maxCnxns'',''snapCount'',''4lw.commands.whitelist'',''quorumListenOnAllIPs'']))'
                - message: this key prefix is managed by the operator
                  rule: '!has(self.additional) || self.additional.all(k, !k.startsWith(''server.'') && !k.startsWith(''group.'') && !k.startsWith(''weight.'') && !k.startsWith(''ssl.'') && !k.startsWith(''admin.'') && !k.startsWith(''authProvider.'') && !k.startsWith(''quorate.'') && !k.startsWith(''autopurge.'') && !k.startsWith(''metricsProvider.''))'
              deployment:
                description: 'Where the members run. Default: in their own pods. Cannot be changed.'
                nullable: true
                properties:
                  mode:
                    description: |-
                      Sidecar runs the members in the pods of your application's StatefulSet, which needs the pod label
                      quorate.dev/inject-member.
                    enum:
                    - Sidecar
                    type: string
                  statefulSet:
                    description: Name of the StatefulSet. Its podManagementPolicy must be Parallel.
                    maxLength: 52
                    minLength: 1
                    type: string
                required:
                - mode
                - statefulSet
                type: object
              disruption:
                default: {}
                description: The PodDisruptionBudget of the members.
                properties:
                  enabled:
                    description: 'Whether to create a PodDisruptionBudget. A single voter never gets one. Default: true.'
                    nullable: true
                    type: boolean
                  maxUnavailable:
                    description: 'Number of members that may be evicted at the same time. Default: the largest number that leaves a quorum.'
                    format: int32
                    maximum: 4.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  unhealthyPodEvictionPolicy:
                    description: |-
                      Whether pods that are not ready may be evicted regardless of the budget. Default: only while failed pods alone
                      have used up the budget.
                    enum:
                    - AlwaysAllow
                    - IfHealthyBudget
                    nullable: true
                    type: string
                type: object
              image:
                description: The container image of the servers.
                properties:
                  digest:
                    description: |-
                      Digest of the image, which takes precedence over the tag. Default: the digest of the operator's image, for its own
                      version, repository and tag.
                    nullable: true
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  pullPolicy:
                    description: 'When the kubelet pulls the image. Default: the policy of the operator''s image.'
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  pullSecrets:
                    description: Names of Secrets with credentials for the registry.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                  repository:
                    description: 'Repository of the image. Default: the repository of the operator''s image.'
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  tag:
                    description: 'Tag of the image. Default: spec.version if that is set, else the tag of the operator that created the ensemble.'
                    nullable: true
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                    type: string
                type: object
              logging:
                description: Format and level of the servers' logs.
                properties:
                  format:
                    description: 'The format of log lines. Default: json.'
                    enum:
                    - json
                    - text
                    nullable: true
                    type: string
                  level:
                    description: 'The minimum severity of log lines. Default: info.'
                    enum:
                    - trace
                    - debug
                    - info
                    - warn
                    - error
                    nullable: true
                    type: string
                type: object
              membership:
                default:
                  myidOffset: 1
                description: Server ids, and when a new member gets its vote.
                properties:
                  catchUp:
                    description: Limits within which a new member counts as in sync with the leader, and gets its vote.
                    properties:
                      maxLagTransactions:
                        description: 'Maximum number of transactions by which the member may lag behind the leader. Default: 100.'
                        format: int32
                        maximum: 1000000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      settleSeconds:
                        description: 'Time for which the member must stay in sync, in seconds. Default: 5.'
                        format: int32
                        maximum: 3600.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      timeout:
                        description: 'Time after which other changes no longer wait for the member. It remains an observer until it is in sync. Default: 30m.'
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]{1,6}(ms|s|m|h))+$
                        type: string
                    type: object
                  evenReplicas:
                    description: 'What to do with an even number of replicas. Default: HoldAsObserver.'
                    enum:
                    - HoldAsObserver
                    - Promote
                    nullable: true
                    type: string
                  myidOffset:
                    default: 1
                    description: The server id of a member is this plus the ordinal of its pod. Cannot be changed.
                    format: int32
                    maximum: 246.0
                    minimum: 1.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: myidOffset is fixed for the life of the ensemble
                  rule: self.myidOffset == oldSelf.myidOffset
              network:
                default:
                  ports:
                    admin: 8080
                    client: 2181
                    election: 3888
                    metrics: 7000
                    peer: 2888
                    secureClient: 2281
                description: DNS domain, ports and client service.
                properties:
                  clientService:
                    description: The Service for clients.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Service.
                        maxProperties: 64
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional labels of the Service. The operator's own labels take precedence.
                        maxProperties: 64
                        type: object
                      loadBalancerSourceRanges:
                        description: Client address ranges (CIDR) that may use the load balancer. Empty allows all.
                        items:
                          maxLength: 64
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                      trafficDistribution:
                        description: 'Preferred endpoints, as trafficDistribution of a Service. Default: not set.'
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                      type:
                        description: 'The type of the client Service. Default: ClusterIP.'
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        nullable: true
                        type: string
                    type: object
                  clusterDomain:
                    description: 'DNS domain of the Kubernetes cluster. A change is refused once the ensemble has had a leader. Default: cluster.local.'
                    nullable: true
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                    type: string
                  external:
                    description: One Service for each member, for clients outside of the cluster.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations of the Services. {member} in a value is replaced by the ordinal of the member's pod.
                        maxProperties: 64
                        type: object
                      hostTemplate:
                        description: |-
                          Host name of a member, such as zk-{member}.example.com, where {member} is the ordinal of its pod. The certificate is
                          valid for these names. Default: the address of the load balancer or the node.
                        maxLength: 253
                        nullable: true
                        pattern: ^[-a-z0-9.]*\{member\}[-a-z0-9.]*$
                        type: string
                      loadBalancerSourceRanges:
                        description: Client address ranges (CIDR) that may use the load balancers. Empty allows all.
                        items:
                          maxLength: 64
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                      mode:
                        description: 'Type of the Services for clients outside of the cluster. Default: None.'
                        enum:
                        - None
                        - NodePort
                        - LoadBalancer
                        nullable: true
                        type: string
                      plaintext:
                        description: |-
                          Whether the Services also have the port without TLS, if tls.client is Both. Default: false; true for an ensemble that
                          was created by an operator before 0.3.
                        nullable: true
                        type: boolean
                      trafficPolicy:
                        description: 'externalTrafficPolicy of the Services. With Local, members see the addresses of their clients. Default: Cluster.'
                        enum:
                        - Cluster
                        - Local
                        nullable: true
                        type: string
                    type: object
                  ipFamilies:
                    description: 'IPv4, IPv6 or both, the primary family first. Default: those of the cluster.'
                    items:
                      description: An IP family.
                      enum:
                      - IPv4
                      - IPv6
                      type: string
                    maxItems: 2
                    type: array
                  ipFamilyPolicy:
                    description: 'IP families of the Services: SingleStack, PreferDualStack or RequireDualStack. Default: SingleStack.'
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    nullable: true
                    type: string
                  policy:
                    description: The NetworkPolicy of the members.
                    properties:
                      allowClientsFrom:
                        description: |-
                          Peers that may connect as clients, as `from` in a NetworkPolicy. List the pods of tenants here, also those with a
                          sidecar. Default: the ensemble's namespace, tenants.namespaces, and all at ports that a Service exposes; with enabled:
                          true, all.
                        items:
                          description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                              properties:
                                cidr:
                                  description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                                  type: string
                                except:
                                  description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                                  items:
                                    type: string
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: |-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                                If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            podSelector:
                              description: |-
                                podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                                If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                          type: object
                        maxItems: 32
                        type: array
                      allowMetricsFrom:
                        description: Peers that may read metrics, as `from` in a NetworkPolicy. Empty allows all.
                        items:
                          description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                              properties:
                                cidr:
                                  description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                                  type: string
                                except:
                                  description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                                  items:
                                    type: string
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: |-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                                If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            podSelector:
                              description: |-
                                podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                                If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                          type: object
                        maxItems: 32
                        type: array
                      enabled:
                        description: |-
                          Whether to create a NetworkPolicy, by which members accept only each other, the operator, backups, sidecars with a copy of
                          the data, and the peers below. If it is not set, an ensemble gets one, unless it has deployment or was created by an
                          operator before 0.7.
                        nullable: true
                        type: boolean
                    type: object
                  ports:
                    default:
                      admin: 8080
                      client: 2181
                      election: 3888
                      metrics: 7000
                      peer: 2888
                      secureClient: 2281
                    description: Ports of the servers. All of them must differ.
                    properties:
                      admin:
                        default: 8080
                        description: Port for probes, member reports and admin commands.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                      client:
                        default: 2181
                        description: Port for clients.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                      election:
                        default: 3888
                        description: Port for leader elections.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                      metrics:
                        default: 7000
                        description: Port for Prometheus metrics.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                      peer:
                        default: 2888
                        description: Port on which the leader accepts the other members.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                      secureClient:
                        default: 2281
                        description: Port for clients with TLS.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                    type: object
                    x-kubernetes-validations:
                    - message: ports must differ
                      rule: '!(self.client in [self.secureClient, self.peer, self.election, self.admin, self.metrics]) && !(self.secureClient in [self.peer, self.election, self.admin, self.metrics]) && !(self.peer in [self.election, self.admin, self.metrics]) && !(self.election in [self.admin, self.metrics]) && !(self.admin in [self.metrics])'
                    - message: the ports are fixed for the life of the ensemble, since clients and members could not find each other; for another client port create a Service with that port and targetPort client
                      rule: self.client == oldSelf.client && self.peer == oldSelf.peer && self.election == oldSelf.election && self.admin == oldSelf.admin && self.metrics == oldSelf.metrics
                type: object
                x-kubernetes-validations:
                - message: the first of ipFamilies is fixed, since a Service cannot change its primary family; keep it first, and add the other one after it
                  rule: '!has(self.ipFamilies) || !has(oldSelf.ipFamilies) || self.ipFamilies.size() == 0 || oldSelf.ipFamilies.size() == 0 || self.ipFamilies[0] == oldSelf.ipFamilies[0]'
              observers:
                default:
                  myidOffset: 64
                  replicas: 0
                description: Members without a vote, which serve reads. Their data is deleted with their pod.
                properties:
                  myidOffset:
                    default: 64
                    description: The server id of an observer is this plus the ordinal of its pod. Cannot be changed.
                    format: int32
                    maximum: 223.0
                    minimum: 1.0
                    type: integer
                  replicas:
                    default: 0
                    description: Number of observers, 0 to 32.
                    format: int32
                    maximum: 32.0
                    minimum: 0.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: observers.myidOffset is fixed
                  rule: self.myidOffset == oldSelf.myidOffset
              pod:
                description: Labels, annotations and scheduling of the pods.
                properties:
                  affinity:
                    description: Affinity of the pods, in addition to the spread.
                    nullable: true
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod.
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                            items:
                              description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weight.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                            properties:
                              nodeSelectorTerms:
                                description: Required. A list of node selector terms. The terms are ORed.
                                items:
                                  description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and subtracting "weight" from the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations of the pods. The operator's own annotations take precedence.
                    maxProperties: 64
                    type: object
                  containers:
                    description: Additional containers, which run beside the server.
                    items:
                      properties:
                        env:
                          items:
                            properties:
                              valueFrom:
                                properties:
                                  resourceFieldRef:
                                    properties:
                                      divisor:
                                        description: An amount such as 500m or 1Gi.
                                        nullable: true
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        resources:
                          properties:
                            limits:
                              additionalProperties:
                                description: An amount such as 500m or 1Gi.
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                x-kubernetes-int-or-string: true
                              type: object
                            requests:
                              additionalProperties:
                                description: An amount such as 500m or 1Gi.
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                x-kubernetes-int-or-string: true
                              type: object
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  env:
                    description: Additional environment variables of the server, as in a container.
                    items:
                      properties:
                        valueFrom:
                          properties:
                            resourceFieldRef:
                              properties:
                                divisor:
                                  description: An amount such as 500m or 1Gi.
                                  nullable: true
                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                  x-kubernetes-int-or-string: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  initContainers:
                    description: Containers that run before the server starts.
                    items:
                      properties:
                        env:
                          items:
                            properties:
                              valueFrom:
                                properties:
                                  resourceFieldRef:
                                    properties:
                                      divisor:
                                        description: An amount such as 500m or 1Gi.
                                        nullable: true
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        resources:
                          properties:
                            limits:
                              additionalProperties:
                                description: An amount such as 500m or 1Gi.
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                x-kubernetes-int-or-string: true
                              type: object
                            requests:
                              additionalProperties:
                                description: An amount such as 500m or 1Gi.
                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                x-kubernetes-int-or-string: true
                              type: object
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels of the pods. The operator's own labels take precedence.
                    maxProperties: 64
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a node must have to run a pod, as in a pod's nodeSelector.
                    maxProperties: 64
                    type: object
                  overrides:
                    description: |-
                      Pod template for all other fields. It is merged into the operator's template, as by `kubectl patch`. The server's
                      container is called server.
                    properties:
                      spec:
                        properties:
                          containers:
                            items:
                              properties:
                                env:
                                  items:
                                    properties:
                                      valueFrom:
                                        properties:
                                          resourceFieldRef:
                                            properties:
                                              divisor:
                                                description: An amount such as 500m or 1Gi.
                                                nullable: true
                                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                x-kubernetes-int-or-string: true
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                  type: array
                                resources:
                                  properties:
                                    limits:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                    requests:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                          initContainers:
                            items:
                              properties:
                                env:
                                  items:
                                    properties:
                                      valueFrom:
                                        properties:
                                          resourceFieldRef:
                                            properties:
                                              divisor:
                                                description: An amount such as 500m or 1Gi.
                                                nullable: true
                                                pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                x-kubernetes-int-or-string: true
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                  type: array
                                resources:
                                  properties:
                                    limits:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                    requests:
                                      additionalProperties:
                                        description: An amount such as 500m or 1Gi.
                                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                        x-kubernetes-int-or-string: true
                                      type: object
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                          overhead:
                            additionalProperties:
                              description: An amount such as 500m or 1Gi.
                              pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                              x-kubernetes-int-or-string: true
                            type: object
                          resources:
                            properties:
                              limits:
                                additionalProperties:
                                  description: An amount such as 500m or 1Gi.
                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                  x-kubernetes-int-or-string: true
                                type: object
                              requests:
                                additionalProperties:
                                  description: An amount such as 500m or 1Gi.
                                  pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                  x-kubernetes-int-or-string: true
                                type: object
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          volumes:
                            items:
                              properties:
                                emptyDir:
                                  properties:
                                    sizeLimit:
                                      description: An amount such as 500m or 1Gi.
                                      nullable: true
                                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                      x-kubernetes-int-or-string: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                ephemeral:
                                  properties:
                                    volumeClaimTemplate:
                                      properties:
                                        spec:
                                          properties:
                                            resources:
                                              properties:
                                                limits:
                                                  additionalProperties:
                                                    description: An amount such as 500m or 1Gi.
                                                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                    x-kubernetes-int-or-string: true
                                                  type: object
                                                requests:
                                                  additionalProperties:
                                                    description: An amount such as 500m or 1Gi.
                                                    pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                                    x-kubernetes-int-or-string: true
                                                  type: object
                                              type: object
                                              x-kubernetes-preserve-unknown-fields: true
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            type: array
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  priorityClassName:
                    description: PriorityClass of the pods.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  schedulerName:
                    description: 'Scheduler of the pods. Default: the scheduler of the cluster.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  serviceAccountName:
                    description: 'ServiceAccount of the pods. Default: a ServiceAccount without rights, which the operator creates.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spread:
                    description: Distribution of the members over nodes and zones.
                    properties:
                      host:
                        description: 'How strictly pods are distributed. Default: Preferred.'
                        enum:
                        - Required
                        - Preferred
                        - None
                        nullable: true
                        type: string
                      zone:
                        description: 'How strictly pods are distributed. Default: Preferred.'
                        enum:
                        - Required
                        - Preferred
                        - None
                        nullable: true
                        type: string
                      zoneKey:
                        description: 'Node label that contains the zone. Default: topology.kubernetes.io/zone.'
                        maxLength: 317
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  terminationGracePeriodSeconds:
                    description: 'Grace period for the termination of a pod, in seconds. Default: 30.'
                    format: int32
                    maximum: 3600.0
                    minimum: 5.0
                    nullable: true
                    type: integer
                  tolerations:
                    description: Tolerations of the pods.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  volumeMounts:
                    description: Additional volume mounts of the server, as in a container.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                  volumes:
                    description: Additional volumes, as in a pod.
                    items:
                      properties:
                        emptyDir:
                          properties:
                            sizeLimit:
                              description: An amount such as 500m or 1Gi.
                              nullable: true
                              pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                              x-kubernetes-int-or-string: true
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        ephemeral:
                          properties:
                            volumeClaimTemplate:
                              properties:
                                spec:
                                  properties:
                                    resources:
                                      properties:
                                        limits:
                                          additionalProperties:
                                            description: An amount such as 500m or 1Gi.
                                            pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                            x-kubernetes-int-or-string: true
                                          type: object
                                        requests:
                                          additionalProperties:
                                            description: An amount such as 500m or 1Gi.
                                            pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                                            x-kubernetes-int-or-string: true
                                          type: object
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                type: object
              replicas:
                default: 3
                description: 'Number of members, 0 to 9. 0 hibernates the ensemble: its pods are removed, volumes and membership kept.'
                format: int32
                maximum: 9.0
                minimum: 0.0
                type: integer
              resources:
                description: 'Resource requests and limits of the server container. Default: requests of 100m CPU and 256Mi memory, no limits.'
                nullable: true
                properties:
                  claims:
                    description: |-
                      Claims lists the names of resources, defined in spec.resourceClaims, that are used by this container.

                      This field depends on the DynamicResourceAllocation feature gate.

                      This field is immutable. It can only be set for containers.
                    items:
                      description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                      properties:
                        name:
                          description: Name must match the name of one entry in pod.spec.resourceClaims of the Pod where this field is used. It makes that resource available inside a container.
                          type: string
                        request:
                          description: Request is the name chosen for a request in the referenced claim. If empty, everything from the claim is made available, otherwise only the result of this request.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  limits:
                    additionalProperties:
                      description: An amount such as 500m or 1Gi.
                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                      x-kubernetes-int-or-string: true
                    description: 'Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                  requests:
                    additionalProperties:
                      description: An amount such as 500m or 1Gi.
                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$
                      x-kubernetes-int-or-string: true
                    description: 'Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/'
                    type: object
                type: object
              rollout:
                description: How changes are rolled out to the members.
                properties:
                  memberTimeout:
                    description: 'Time within which a restarted member must be in sync. After that the rollout is stalled. Default: 15m.'
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]{1,6}(ms|s|m|h))+$
                    type: string
                  mode:
                    description: 'Whether a rollout needs approval. Default: Automatic.'
                    enum:
                    - Automatic
                    - Supervised
                    - Paused
                    nullable: true
                    type: string
                  restartAt:
                    description: Restarts every member once whenever this value changes. Any text, such as a timestamp.
                    maxLength: 64
                    nullable: true
                    type: string
                  settleSeconds:
                    description: 'Time for which the ensemble must be healthy before the next member is restarted, in seconds. Default: 10.'
                    format: int32
                    maximum: 3600.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  transferLeadership:
                    description: 'Whether the leader transfers leadership before it is restarted. Default: true.'
                    nullable: true
                    type: boolean
                type: object
              secrets:
                description: Labels and annotations of the Secrets that the operator creates.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations of the Secrets.
                    maxProperties: 64
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels of the Secrets. The operator's own labels take precedence.
                    maxProperties: 64
                    type: object
                type: object
              storage:
                default:
                  allowEphemeralVoters: false
                  data:
                    size: 10Gi
                    type: Persistent
                description: Volumes of the members.
                properties:
                  allowEphemeralVoters:
                    default: false
                    description: 'Must be true if data.type is Ephemeral: acknowledged writes are lost if a majority restarts at once.'
                    type: boolean
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional annotations of the PVCs.
                    maxProperties: 64
                    type: object
                  data:
                    default:
                      size: 10Gi
                      type: Persistent
                    description: Volume for snapshots, and for the transaction log unless dataLog is set.
                    properties:
                      size:
                        default: 10Gi
                        description: |-
                          Requested size. Existing volumes are expanded while their members keep running, if their StorageClass allows
                          it. They cannot shrink.
                        maxLength: 32
                        pattern: ^[0-9]{1,15}(\.[0-9]{1,6})?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                        type: string
                      storageClassName:
                        description: 'StorageClass of the volume. Default: the cluster''s default StorageClass.'
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      type:
                        default: Persistent
                        description: Persistent for a PersistentVolumeClaim, Ephemeral for a volume that is deleted with the pod.
                        enum:
                        - Persistent
                        - Ephemeral
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: the volume type is fixed for the life of the ensemble; copy the data to a new ensemble of the other type
                      rule: self.type == oldSelf.type
                  dataLog:
                    description: Separate volume for the transaction log.
                    nullable: true
                    properties:
                      size:
                        default: 10Gi
                        description: |-
                          Requested size. Existing volumes are expanded while their members keep running, if their StorageClass allows
                          it. They cannot shrink.
                        maxLength: 32
                        pattern: ^[0-9]{1,15}(\.[0-9]{1,6})?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                        type: string
                      storageClassName:
                        description: 'StorageClass of the volume. Default: the cluster''s default StorageClass.'
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      type:
                        default: Persistent
                        description: Persistent for a PersistentVolumeClaim, Ephemeral for a volume that is deleted with the pod.
                        enum:
                        - Persistent
                        - Ephemeral
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: the volume type is fixed for the life of the ensemble; copy the data to a new ensemble of the other type
                      rule: self.type == oldSelf.type
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels of the PVCs. The operator's own labels take precedence.
                    maxProperties: 64
                    type: object
                  retention:
                    description: What to do with volumes that are no longer needed.
                    properties:
                      whenDeleted:
                        description: 'Whether to keep a volume. Hibernation never deletes volumes. Default: Retain.'
                        enum:
                        - Retain
                        - Delete
                        nullable: true
                        type: string
                      whenScaled:
                        description: 'Whether to keep a volume. Hibernation never deletes volumes. Default: Retain.'
                        enum:
                        - Retain
                        - Delete
                        nullable: true
                        type: string
                    type: object
                type: object
                x-kubernetes-validations:
                - message: voters on ephemeral storage lose acknowledged writes when a majority restarts; set allowEphemeralVoters to accept that
                  rule: self.data.type != 'Ephemeral' || self.allowEphemeralVoters
                - message: dataLog can't be removed; set it again, or copy the data to a new ensemble without it
                  rule: '!has(oldSelf.dataLog) || has(self.dataLog)'
              tenants:
                description: 'Tenants: applications with their own path, login and quota. Default: disabled.'
                nullable: true
                properties:
                  enabled:
                    description: Whether the members enforce tenants. Also enables SASL. A change restarts each member once.
                    type: boolean
                  namespaces:
                    description: The namespaces that may have tenants. That of the ensemble always may; list it to give it a bound or grants.
                    items:
                      description: A namespace that may have tenants.
                      properties:
                        name:
                          description: Name of the namespace.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        paths:
                          description: 'Grants: paths that its tenants may have besides their default ones, with any data that is there.'
                          items:
                            maxLength: 1024
                            pattern: ^(/[^/]+)+$
                            type: string
                          maxItems: 64
                          type: array
                        quota:
                          description: 'Limits for the sum of the quotas of its tenants. Default: none.'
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
                      required:
                      - name
                      type: object
                    maxItems: 1024
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                required:
                - enabled
                type: object
              tls:
                description: TLS between members and for clients, and the certificates.
                properties:
                  caOverlap:
                    description: |-
                      Time that clients get to load a new CA before members switch to it, and for which the replaced CA is then still trusted.
                      With 0s, as after a leak, members switch as soon as all of them trust the new CA. Default: 24h.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]{1,6}(ms|s|m|h))+$
                    type: string
                  certificateLifetime:
                    description: 'Lifetime of a new certificate. Default: 2160h.'
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]{1,6}(ms|s|m|h))+$
                    type: string
                  client:
                    description: |-
                      Open client ports: with TLS, without TLS, or both. Default: Both; Disabled for an ensemble that was created by an operator
                      without TLS.
                    enum:
                    - Disabled
                    - Both
                    - Required
                    nullable: true
                    type: string
                  clientAuth:
                    description: 'Whether clients with TLS must present a certificate. Default: None.'
                    enum:
                    - None
                    - Want
                    - Need
                    nullable: true
                    type: string
                  clientCASecret:
                    description: Name of a Secret whose ca.crt contains additional CAs of client certificates.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  extraSANs:
                    description: Additional DNS names and IP addresses for the certificate, by which clients connect to members.
                    items:
                      pattern: ^[A-Za-z0-9*]([-A-Za-z0-9.:]{0,251}[A-Za-z0-9])?$
                      type: string
                    maxItems: 32
                    type: array
                  issuer:
                    description: Issuer of the members' certificate.
                    properties:
                      certManager:
                        description: The issuer of cert-manager.
                        nullable: true
                        properties:
                          group:
                            description: 'API group of the issuer. Default: cert-manager.io.'
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          kind:
                            description: 'Issuer or ClusterIssuer. Default: Issuer.'
                            maxLength: 63
                            minLength: 1
                            nullable: true
                            type: string
                          name:
                            description: Name of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      secretName:
                        description: Name of the Secret with tls.crt, tls.key and ca.crt.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      type:
                        description: 'Operator for a CA that the operator creates, CertManager, or Secret for a certificate that you provide. Default: Operator.'
                        enum:
                        - Operator
                        - CertManager
                        - Secret
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: certManager is set exactly when type is CertManager
                      rule: (has(self.type) && self.type == 'CertManager') == has(self.certManager)
                    - message: secretName is set exactly when type is Secret
                      rule: (has(self.type) && self.type == 'Secret') == has(self.secretName)
                  quorum:
                    description: |-
                      Whether members use TLS between each other. A change is applied in steps, without downtime. Default: Required; Disabled for
                      an ensemble that was created by an operator without TLS.
                    enum:
                    - Disabled
                    - Required
                    nullable: true
                    type: string
                  renewBefore:
                    description: 'Time before its expiry at which a certificate is renewed. Default: a third of certificateLifetime.'
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]{1,6}(ms|s|m|h))+$
                    type: string
                  renewCAAt:
                    description: Rotates the operator's CA, without a restart, whenever this value changes, for example to today's date.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'clientAuth needs client TLS: set client to Both or Required'
                  rule: '!has(self.clientAuth) || self.clientAuth == ''None'' || !has(self.client) || self.client != ''Disabled'''
                - message: renewBefore must be shorter than certificateLifetime
                  rule: '!has(self.renewBefore) || !has(self.certificateLifetime) || duration(self.renewBefore) < duration(self.certificateLifetime)'
              version:
                description: |-
                  Version of the servers, as x.y.z. It is also the image's tag unless image.tag is set. Default: the version of
                  the operator that created the ensemble.
                nullable: true
                pattern: ^[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}$
                type: string
            type: object
            x-kubernetes-validations:
            - message: voter ids (myidOffset .. myidOffset+8) and observer ids must not overlap
              rule: self.membership.myidOffset + 9 <= self.observers.myidOffset
            - message: deployment is fixed for the life of the ensemble; copy the data to a new ensemble to move it
              rule: has(self.deployment) == has(oldSelf.deployment) && (!has(self.deployment) || self.deployment == oldSelf.deployment)
            - message: 'with deployment, replicas must be above 0, and neither observers nor pod can be set: the StatefulSet of the application has the pods, and members above replicas are observers'
              rule: '!has(self.deployment) || (self.replicas > 0 && self.observers.replicas == 0 && !has(self.pod))'
            - message: with deployment, network.policy would also close the ports of the application; remove it, and create your own NetworkPolicy for these pods
              rule: '!has(self.deployment) || !has(self.network.policy) || !has(self.network.policy.enabled) || !self.network.policy.enabled'
            - message: a restore from a volume needs members with their own pods and persistent storage; restore from s3 instead
              rule: '!has(self.bootstrap) || !has(self.bootstrap.restore) || !has(self.bootstrap.restore.from.volume) || !has(self.deployment) && self.storage.data.type == ''Persistent'' && (!has(self.storage.dataLog) || self.storage.dataLog.type == ''Persistent'')'
            - message: tenants log in by SASL; remove auth.clientSasl, or set it to Optional or Required
              rule: '!has(self.tenants) || !self.tenants.enabled || !has(self.auth) || !has(self.auth.clientSasl) || self.auth.clientSasl != ''Disabled'''
            - message: a closed root needs tenants; set tenants.enabled, or remove auth.closeRoot
              rule: '!has(self.auth) || !has(self.auth.closeRoot) || !self.auth.closeRoot || (has(self.tenants) && self.tenants.enabled)'
          status:
            default:
              observedGeneration: -1
            description: The observed state of an ensemble.
            nullable: true
            properties:
              backup:
                description: Times of the scheduled backups.
                properties:
                  dueTime:
                    description: Time at which the schedule asks for the backup after the last successful one.
                    format: date-time
                    nullable: true
                    type: string
                  lastFile:
                    description: URL or path of the last successful backup.
                    nullable: true
                    type: string
                  lastScheduleTime:
                    description: Time at which the last backup was due.
                    format: date-time
                    nullable: true
                    type: string
                  lastStore:
                    description: PVC or endpoint that has the last successful backup; empty for a cloud's own endpoint.
                    nullable: true
                    type: string
                  lastSuccessfulTime:
                    description: Time at which the last successful backup was complete.
                    format: date-time
                    nullable: true
                    type: string
                  newestForeignFile:
                    description: URL or path of the newest backup of another ensemble in the same folder.
                    nullable: true
                    type: string
                type: object
              conditions:
                description: Conditions of the ensemble. The documentation describes their types and reasons.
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
              effective:
                description: Computed values of settings that the spec omits.
                properties:
                  heldAsObserver:
                    description: Server ids of members that stay observers to keep the number of voters odd.
                    items:
                      format: int64
                      type: integer
                    type: array
                  image:
                    description: Image of the servers.
                    type: string
                  networkPolicy:
                    description: Whether the members get a NetworkPolicy.
                    type: boolean
                  pdbMaxUnavailable:
                    description: Number of members that may be evicted at the same time.
                    format: int32
                    type: integer
                  pinned:
                    description: Version and image that apply if the spec sets none.
                    properties:
                      digest:
                        description: Digest of the image, if the operator of that version had one.
                        type: string
                      image:
                        description: Repository and tag of the image.
                        type: string
                      version:
                        description: The version.
                        type: string
                    type: object
                  version:
                    description: Version of the servers.
                    type: string
                  voters:
                    description: Number of members that should have a vote.
                    format: int32
                    type: integer
                type: object
              endpoints:
                description: Addresses for clients.
                properties:
                  client:
                    description: Address of the client Service.
                    type: string
                  connectString:
                    description: Connect string with the addresses of all members.
                    type: string
                  external:
                    description: Addresses of the members for clients outside of the cluster.
                    items:
                      type: string
                    type: array
                  secureClient:
                    description: Address of the client Service for connections with TLS.
                    type: string
                  secureConnectString:
                    description: Connect string for connections with TLS.
                    type: string
                type: object
              ensembleId:
                description: Identity of the ensemble, which is also stored on the disk of every member.
                type: string
              highestEpochSeen:
                description: The highest epoch that a member has reported. Never decreases.
                format: int64
                type: integer
              highestZxidSeen:
                description: The highest zxid that a member has reported, updated at most once a minute.
                type: string
              members:
                description: All members that have a pod or are in the committed configuration.
                items:
                  description: State of a member.
                  properties:
                    desiredVoting:
                      description: Whether the member should have a vote.
                      type: boolean
                    id:
                      description: Server id of the member.
                      format: int64
                      type: integer
                    incarnation:
                      description: Identity of the disk, as last reported.
                      type: string
                    message:
                      description: Reason why the state is not Active.
                      type: string
                    node:
                      description: Node of the pod.
                      type: string
                    pod:
                      description: Pod of the member.
                      type: string
                    pool:
                      description: Voters or Observers; External for a server that the operator did not add.
                      type: string
                    ready:
                      description: Whether the pod is ready.
                      type: boolean
                    restartingSince:
                      description: Start of a planned restart; absent once the member is back.
                      format: date-time
                      nullable: true
                      type: string
                    role:
                      description: Leader, Follower, Observer, Looking, Down or Unknown.
                      type: string
                    state:
                      description: Joining, CatchingUp, Active, Draining, Leaving or Failed.
                      type: string
                    synced:
                      description: Whether the member is in sync according to the leader.
                      type: boolean
                    templateHash:
                      description: Hash of the template that the pod was created from.
                      type: string
                    version:
                      description: Version of the server.
                      type: string
                    voting:
                      description: Whether the member has a vote in the committed configuration.
                      type: boolean
                  required:
                  - id
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - id
                x-kubernetes-list-type: map
              observedGeneration:
                description: The generation of the spec that this status is based on.
                format: int64
                nullable: true
                type: integer
              observerReplicas:
                description: Number of existing observer pods.
                format: int32
                type: integer
              operation:
                description: The current change of the membership.
                properties:
                  fromConfigVersion:
                    description: Version of the configuration that the change is based on.
                    type: string
                  memberIds:
                    description: Server ids of the affected members.
                    items:
                      format: int64
                      type: integer
                    type: array
                  message:
                    description: Reason why the change does not progress; empty if it does.
                    type: string
                  step:
                    description: The current step.
                    type: string
                  type:
                    description: None, Bootstrap, AddMembers, RemoveMembers or MigrateStorage.
                    type: string
                type: object
              operator:
                description: The operator that manages the ensemble.
                properties:
                  answered:
                    description: Time of the last query that the managing operator has replied to.
                    format: date-time
                    nullable: true
                    type: string
                  asked:
                    description: Time of the last query by the other operator, whether the managing one still runs.
                    format: date-time
                    nullable: true
                    type: string
                  namespace:
                    description: Namespace of the operator that manages the ensemble.
                    type: string
                  rival:
                    description: Namespace of another operator that watches the ensemble, but does not change it.
                    type: string
                type: object
              phase:
                description: 'Summary: Pending, Bootstrapping, Running, Scaling, Updating, Recovering, Hibernated, Paused or Failed.'
                type: string
              quorum:
                description: State of the quorum, which is required for writes.
                properties:
                  canLose:
                    description: Number of voters in sync that can fail without losing the quorum.
                    format: int32
                    type: integer
                  configVersion:
                    description: Version of the committed configuration.
                    type: string
                  epoch:
                    description: Epoch of the leader.
                    format: int64
                    type: integer
                  lastZxid:
                    description: Last zxid of the leader, updated at most once a minute.
                    type: string
                  leaderId:
                    description: Server id of the leader; absent if there is none.
                    format: int64
                    nullable: true
                    type: integer
                  leaderPod:
                    description: Pod of the leader; empty if there is none.
                    type: string
                  required:
                    description: Number of voters required for a quorum.
                    format: int32
                    type: integer
                  since:
                    description: Time of the last change of state.
                    format: date-time
                    nullable: true
                    type: string
                  state:
                    description: Healthy, AtRisk, Lost, Unknown or None (hibernated).
                    type: string
                  synced:
                    description: Number of voters that are in sync.
                    format: int32
                    type: integer
                type: object
              readyObservers:
                description: Number of observer pods that are ready.
                format: int32
                type: integer
              readyReplicas:
                description: Number of ready pods, without observers.
                format: int32
                type: integer
              replicas:
                description: Number of existing pods, without observers.
                format: int32
                type: integer
              rollout:
                description: Progress of the rollout.
                properties:
                  memberId:
                    description: Server id of the member being restarted; 0 for none.
                    format: int64
                    type: integer
                  message:
                    description: What the rollout is waiting for.
                    type: string
                  stableHash:
                    description: Hash of the last template that all members ran successfully.
                    type: string
                  stage:
                    description: |-
                      Done, Repair, Observers, Followers, HandOver, Leader, Soak, Stalled, Paused, WaitingForApproval, VersionSkipRefused or
                      DowngradeRefused.
                    type: string
                  targetHash:
                    description: Hash of the target template.
                    type: string
                  total:
                    description: Total number of pods in the rollout.
                    format: int32
                    type: integer
                  updated:
                    description: Number of pods that use the target template.
                    format: int32
                    type: integer
                type: object
              selector:
                description: Label selector for the pods, without observers.
                type: string
              sidecars:
                description: Sidecars of applications.
                properties:
                  count:
                    description: Number of running pods with a sidecar.
                    format: int32
                    type: integer
                  outdated:
                    description: Up to ten pods whose sidecar has another version than the ensemble; restart them to update it.
                    items:
                      type: string
                    type: array
                type: object
              storage:
                description: Requested sizes of the volumes.
                properties:
                  data:
                    description: Size of each data volume.
                    type: string
                  dataCapacity:
                    description: Size that all data volumes have reached.
                    maxLength: 32
                    type: string
                  dataLog:
                    description: Size of each log volume; empty if the log is on the data volume.
                    type: string
                  dataLogCapacity:
                    description: Size that all log volumes have reached.
                    maxLength: 32
                    type: string
                type: object
              tls:
                description: TLS between members, and their certificate.
                properties:
                  caFingerprints:
                    description: SHA-1 fingerprints of the certificates that members trust.
                    items:
                      type: string
                    type: array
                  caSwitchAt:
                    description: Time at which members switch to a new CA, which clients must trust by then; absent unless that time is still to come.
                    format: date-time
                    nullable: true
                    type: string
                  nextRenewal:
                    description: Time at which the operator renews the certificate; absent for another issuer.
                    format: date-time
                    nullable: true
                    type: string
                  notAfter:
                    description: End of the validity of the members' certificate.
                    format: date-time
                    nullable: true
                    type: string
                  phase:
                    description: |-
                      TLS between members: Disabled, Accepting (connects without TLS, accepts both), Connecting (connects with TLS,
                      accepts both) or Required.
                    type: string
                type: object
              treeMebibytes:
                description: The last known size of the tree in memory, in MiB, with which a lower memory limit is compared.
                format: int64
                type: integer
              updatedReplicas:
                description: Number of pods that use the target template, without observers.
                format: int32
                type: integer
              version:
                description: Versions of the servers.
                properties:
                  current:
                    description: Version of the last completed rollout, which all members ran.
                    type: string
                  mixed:
                    description: Whether members currently run different versions.
                    type: boolean
                  supportedImage:
                    description: An image whose tag or version looks older than 0.6.0, although its members have reported a later one.
                    type: string
                  target:
                    description: Version that is being rolled out.
                    type: string
                type: object
              votingMembers:
                description: Number of members with a vote in the committed configuration.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: CoordinationEnsemble
        type: object
        x-kubernetes-validations:
        - message: the name must be a DNS label of at most 40 characters that starts with a letter
          rule: self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: bootstrap.follow can't be removed while the members follow; run `kubectl quorate promote` first
          rule: '!has(self.status) || !has(self.status.phase) || self.status.phase != ''Bootstrapping'' || !has(oldSelf.spec.bootstrap) || !has(oldSelf.spec.bootstrap.follow) || has(self.spec.bootstrap) && has(self.spec.bootstrap.follow)'
        - message: a volume can't shrink; set at least the size in status.storage, or copy the data to a new ensemble with smaller volumes
          rule: '!has(self.status) || !has(self.status.storage) || !has(self.status.storage.dataCapacity) || quantity(self.spec.storage.data.size).compareTo(quantity(oldSelf.spec.storage.data.size)) >= 0 || quantity(self.spec.storage.data.size).compareTo(quantity(self.status.storage.dataCapacity)) >= 0'
        - message: a volume can't shrink; set at least the size in status.storage, or copy the data to a new ensemble with smaller volumes
          rule: '!has(self.status) || !has(self.status.storage) || !has(self.status.storage.dataLogCapacity) || !has(self.spec.storage.dataLog) || !has(oldSelf.spec.storage.dataLog) || quantity(self.spec.storage.dataLog.size).compareTo(quantity(oldSelf.spec.storage.dataLog.size)) >= 0 || quantity(self.spec.storage.dataLog.size).compareTo(quantity(self.status.storage.dataLogCapacity)) >= 0'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
