# The values between which the operator's model changes each field of an ensemble's spec (src/operator/plan/tests/changes).
#
#   values       null is an absent field
#   with         the rest of the spec, as far as the field needs it
#   at           the field that gets the values, if another one must change with this one
#   onlyUpwards  no change to an earlier value of the list, which the API server rejects unless there is an exception
#   mayWait      the situations in which a change may be refused or postponed, if the status says so
#   inCi         the situations that CI always tries, beside its sample
#   exception    why the field has no values, or which ones it lacks
#
# The model has the Secrets company-a and company-b from one CA, and stranger from another. Its cluster has the domain
# cluster.local, and no host with "typo" in its name.

auth.clientSasl: {values: [null, Optional, Required]}
auth.closeRoot: {values: [null, true], with: {tenants: {enabled: true}}}
auth.credentialsSecret: {values: [null, logins], with: {auth: {clientSasl: Optional}}}
auth.enforceSchemes:
  values: [null, [digest], [x509, digest]]
  with: {tls: {client: Disabled}}
  mayWait: &always [ThreeVoters, OneVoter, Standbys, Application, Hibernation, BeforeFirstLeader]

backup.podOverrides: &s3
  values: [null, {metadata: {labels: {team: a}}}]
  with: {backup: {schedule: "0 * * * *", to: {s3: {url: "s3://backups/a"}}}}
backup.retain: {<<: *s3, values: [null, 3]}
backup.schedule:
  at: backup
  values:
    - null
    - {schedule: "0 * * * *", to: {s3: {url: "s3://backups/a"}}}
    - {schedule: "5 * * * *", to: {s3: {url: "s3://backups/a"}}}
backup.to.azure.account: &azure
  values: [one, two]
  with: {backup: {schedule: "0 * * * *", to: {azure: {url: "az://backups/a", account: one}}}}
backup.to.azure.credentialsSecret: {<<: *azure, values: [null, keys]}
backup.to.azure.url: {<<: *azure, values: ["az://backups/a", "az://backups/b"]}
backup.to.gcs.credentialsSecret: &gcs
  values: [null, keys]
  with: {backup: {schedule: "0 * * * *", to: {gcs: {url: "gs://backups/a"}}}}
backup.to.gcs.url: {<<: *gcs, values: ["gs://backups/a", "gs://backups/b"]}
backup.to.s3.caSecret: {<<: *s3, values: [null, store-ca]}
backup.to.s3.credentialsSecret: {<<: *s3, values: [null, keys]}
backup.to.s3.endpoint: {<<: *s3, values: [null, "https://store.example"]}
backup.to.s3.region: {<<: *s3, values: [null, north]}
backup.to.s3.url: {<<: *s3, values: ["s3://backups/a", "s3://backups/b"]}
backup.to.volume.claimName: {values: [one, two], with: {backup: {schedule: "0 * * * *", to: {volume: {claimName: one}}}}}

bootstrap.follow.allowWeakerAuth: {values: [null, true]}
bootstrap.follow.clientPort: {values: [null, 2182]}
bootstrap.follow.sasl.passwordSecret.key: &sasl
  values: [one, two]
  with: {bootstrap: {follow: {sasl: {user: one, passwordSecret: {name: one, key: one}}}}}
bootstrap.follow.sasl.passwordSecret.name: *sasl
bootstrap.follow.sasl.user: *sasl
bootstrap.follow.servers: {values: [["typo:2888"], ["zk:2888"], ["zk:2888", "zk-2:2888"]], onlyUpwards: true, inCi: [Standbys],
                           exception: "A new typo stops at the first standby (changes::standbys)."}
bootstrap.follow.tls.secretName: {at: bootstrap.follow.tls, values: [null, {secretName: one}, {secretName: two}]}

bootstrap.restore.allowEmpty: &restore
  exception: Members restore once, before their first leader, and then lose the field. Those that fail get a correction by a repair.
bootstrap.restore.from.azure.account: *restore
bootstrap.restore.from.azure.credentialsSecret: *restore
bootstrap.restore.from.azure.url: *restore
bootstrap.restore.from.gcs.credentialsSecret: *restore
bootstrap.restore.from.gcs.url: *restore
bootstrap.restore.from.s3.caSecret: *restore
bootstrap.restore.from.s3.credentialsSecret: *restore
bootstrap.restore.from.s3.endpoint: *restore
bootstrap.restore.from.s3.region: *restore
bootstrap.restore.from.s3.url: *restore
bootstrap.restore.from.volume.claimName: *restore
bootstrap.restore.from.volume.path: *restore

config.additional:
  values: [null, {jute.maxbuffer: "2000000"}, {globalOutstandingLimit: "500"}, {enforce.auth.enabled: maybe}]
  mayWait: *always
  inCi: [OneVoter]
config.clickhouse: {values: [null, true]}
config.fourLetterWords: {values: [null, ["*"]]}
config.history.maxSizeMebibytes: {values: [null, 10], with: {config: {history: {time: 1h}}}}
config.history.time: {at: config.history, values: [null, {time: 1h}, {time: 7d}]}
config.initLimit: {values: [null, 20]}
config.maxClientConnections: {values: [null, 0]}
config.maxSessionTimeout: {values: [null, 60000, 60], mayWait: *always, inCi: [ThreeVoters]}
config.maxTotalConnections: {values: [null, 100]}
config.minSessionTimeout: {values: [null, 6000, 60000], mayWait: *always}
config.purgeInterval: {values: [null, 0h]}
config.refuseGrowth: {values: [null, false]}
config.snapshotEveryTransactions: {values: [null, 500]}
config.snapshotRetainCount: {values: [null, 5]}
config.syncLimit: {values: [null, 3]}
config.tickTime: {values: [null, 1000], inCi: [Standbys, BeforeFirstLeader]}

deployment.mode: &fixed {exception: The API server rejects a change.}
deployment.statefulSet: *fixed

disruption.enabled: {values: [null, false]}
disruption.maxUnavailable: {values: [null, 0]}
disruption.unhealthyPodEvictionPolicy: {values: [null, AlwaysAllow]}

image.digest: {values: [null, "sha256:0000000000000000000000000000000000000000000000000000000000000000"]}
image.pullPolicy: {values: [null, Never], inCi: [ThreeVoters]}
image.pullSecrets: {values: [null, [registry]]}
image.repository: {values: [null, registry.example/quorate]}
image.tag: {values: [null, "2"]}

logging.format: {values: [null, text]}
logging.level: {values: [null, debug]}

membership.catchUp.maxLagTransactions: {values: [null, 10]}
membership.catchUp.settleSeconds: {values: [null, 1]}
membership.catchUp.timeout: {values: [null, 5m]}
membership.evenReplicas: {values: [HoldAsObserver, Promote], with: {replicas: 4}, mayWait: [Standbys]}
membership.myidOffset: *fixed

network.clientService.annotations: {values: [null, {team: a}]}
network.clientService.labels: {values: [null, {team: a}]}
network.clientService.loadBalancerSourceRanges: {values: [null, [10.0.0.0/8]], with: {network: {clientService: {type: LoadBalancer}}}}
network.clientService.trafficDistribution: {values: [null, PreferClose]}
network.clientService.type: {values: [null, NodePort]}
network.clusterDomain:
  values: [null, other.example]
  mayWait: [ThreeVoters, OneVoter, Application, Hibernation]
  inCi: [ThreeVoters]
network.external.annotations: &external {values: [null, {host: "zk-{member}"}], with: {network: {external: {mode: LoadBalancer}}}}
network.external.hostTemplate: {<<: *external, values: [null, "zk-{member}.example"]}
network.external.loadBalancerSourceRanges: {<<: *external, values: [null, [10.0.0.0/8]]}
network.external.mode: {values: [null, NodePort, LoadBalancer]}
network.external.plaintext: {<<: *external, values: [null, true]}
network.external.trafficPolicy: {<<: *external, values: [null, Local]}
network.ipFamilies:
  values: [[IPv4], [IPv4, IPv6]]
  with: {network: {ipFamilyPolicy: PreferDualStack}}
  exception: Kubernetes never changes the first family of a Service, so it stays if the field is removed.
network.ipFamilyPolicy: {values: [null, PreferDualStack], inCi: [OneVoter]}
network.policy.allowClientsFrom: &policy {values: [null, [{podSelector: {matchLabels: {app: a}}}]], with: {network: {policy: {enabled: true}}}}
network.policy.allowMetricsFrom: *policy
network.policy.enabled: {values: [null, true, false]}
network.ports.admin: *fixed
network.ports.client: *fixed
network.ports.election: *fixed
network.ports.metrics: *fixed
network.ports.peer: *fixed
network.ports.secureClient: {values: [null, 2282]}

observers.myidOffset: *fixed
observers.replicas: {values: [null, 1]}

pod.affinity: {values: [null, {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {}}]}}]}
pod.annotations: {values: [null, {team: a}]}
pod.containers: {values: [null, [{name: agent, image: agent}]]}
pod.env: {values: [null, [{name: TZ, value: UTC}]]}
pod.initContainers: {values: [null, [{name: prepare, image: prepare}]]}
pod.labels: {values: [null, {team: a}]}
pod.nodeSelector: {values: [null, {disk: fast}]}
pod.overrides: {values: [null, {spec: {hostUsers: false}}]}
pod.priorityClassName: {values: [null, high]}
pod.schedulerName: {values: [null, other]}
pod.serviceAccountName: {values: [null, own]}
pod.spread.host: {values: [null, Required, None]}
pod.spread.zone: {values: [null, Required]}
pod.spread.zoneKey: {values: [null, rack]}
pod.terminationGracePeriodSeconds: {values: [null, 60]}
pod.tolerations: {values: [null, [{operator: Exists}]]}
pod.volumeMounts: {values: [null, [{name: extra, mountPath: /extra}]], with: {pod: {volumes: [{name: extra, emptyDir: {}}]}}}
pod.volumes: {values: [null, [{name: extra, emptyDir: {}}]]}

replicas: {values: [1, null, 4], mayWait: [Standbys]}
resources: {values: [null, {limits: {memory: 1Gi}}]}

rollout.memberTimeout: {values: [null, 5m]}
rollout.mode: {values: [null, Supervised, Paused]}
rollout.restartAt: {values: [null, monday]}
rollout.settleSeconds: {values: [null, 2]}
rollout.transferLeadership: {values: [null, false]}

secrets.annotations: {values: [null, {team: a}]}
secrets.labels: {values: [null, {team: a}], with: {auth: {clientSasl: Optional}}}

storage.allowEphemeralVoters: {values: [null, true]}
storage.annotations: {values: [null, {team: a}]}
storage.data.size: {values: [null, 20Gi], onlyUpwards: true}
storage.data.storageClassName:
  values: [null, fast, slow]
  onlyUpwards: true
  mayWait: [OneVoter, Standbys, Application]
  inCi: [Application]
  exception: A removed class is refused (plan/storage_class.txt). Members in an application keep their PVCs, as any class will do.
storage.data.type: *fixed
storage.dataLog.size: {at: storage.dataLog, values: [null, {size: 10Gi}, {size: 20Gi}], onlyUpwards: true, inCi: [Hibernation, Standbys]}
storage.dataLog.storageClassName: {values: [fast, slow], with: {storage: {dataLog: {}}}, mayWait: [OneVoter, Standbys, Application]}
storage.dataLog.type: *fixed
storage.labels: {values: [null, {team: a}]}
storage.retention.whenDeleted: {values: [null, Delete]}
storage.retention.whenScaled: {values: [null, Delete]}

tenants.enabled: {at: tenants, values: [null, {enabled: true}]}
tenants.namespaces: {values: [null, [{name: shop}]], with: {tenants: {enabled: true}}}

tls.caOverlap: {values: [null, 1h]}
tls.certificateLifetime: {values: [null, 48h, 4320h], inCi: [OneVoter]}
tls.client:
  values: [Disabled, null, Required]
  with: {tls: {quorum: Disabled}}
  mayWait: [Standbys]
  inCi: [ThreeVoters, Application]
tls.clientAuth: {values: [null, Need]}
tls.clientCASecret: {values: [null, clients]}
tls.extraSANs: {values: [null, [zk.example]]}
tls.issuer.certManager.group: &certManager
  values: [null, example.com]
  with: {tls: {issuer: {type: CertManager, certManager: {name: one}}}}
tls.issuer.certManager.kind: {<<: *certManager, values: [null, ClusterIssuer]}
tls.issuer.certManager.name: {<<: *certManager, values: [one, two]}
tls.issuer.secretName:
  values: [company-a, company-b, stranger]
  with: {tls: {issuer: {type: Secret, secretName: company-a}}}
  mayWait: [ThreeVoters, OneVoter, Standbys, Application, BeforeFirstLeader]
tls.issuer.type:
  at: tls.issuer
  values: [null, {type: Secret, secretName: company-a}]
  mayWait: [ThreeVoters, OneVoter, Standbys, Application, BeforeFirstLeader]
  inCi: [ThreeVoters, Hibernation]
  exception: Changes to and from cert-manager need steps by hand, which a scenario on the cluster follows.
tls.quorum: {values: [Disabled, null], inCi: [ThreeVoters]}
tls.renewBefore: {values: [null, 24h]}
tls.renewCAAt: {values: [null, monday], with: {tls: {caOverlap: 0s}}}

version: {values: [1.0.0, 1.1.0, 1.3.0], mayWait: *always,
          exception: An ensemble without the field keeps the version that it has.}
