# Tests for `promtool test rules`: each alert fires in its state after the configured time, and not before.
# These cover the operator's metrics, and the members' disks, certificates and sources.
rule_files: [../../../charts/quorate/files/alerts.yaml]
evaluation_interval: 1m
group_eval_order: [quorate, quorate-members, quorate-clients, quorate-ensembles, quorate-operator]
tests:
- interval: 1m
  input_series:
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="QuorumLost"}', values: '0 0 1 1 1 1'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="SplitBrainSuspected"}', values: '0 1 0x9'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="Stalled"}', values: '1x9'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="Degraded"}', values: '1x14'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="Available"}', values: '-1x9'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="BackupHealthy"}', values: '0x9'}
  - {series: 'quorate_ensemble_backup_due_timestamp_seconds{namespace="shop", ensemble="zk"}', values: '60x125'}
  - {series: 'quorate_operator_acting{pod="a"}', values: '0x19'}
  - {series: 'quorate_operator_pass_failures_total{pod="a"}', values: '0+1x30'}
  alert_rule_test:
  - {eval_time: 2m, alertname: QuorateQuorumLost, exp_alerts: []}
  - eval_time: 3m
    alertname: QuorateQuorumLost
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, ensemble: zk, condition: QuorumLost}
      exp_annotations:
        summary: Ensemble shop/zk has lost its quorum and rejects writes
        description: Too few voters are available. `quorate status` (with the operator, `kubectl quorate status`) shows the cause for each.
        runbook: docs/operate/troubleshooting.md#noquorum
  - eval_time: 1m
    alertname: QuorateTwoLeaders
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, ensemble: zk, condition: SplitBrainSuspected}
      exp_annotations:
        summary: Two servers lead in shop/zk
        description: Clients may read wrong data. `quorate status` (with the operator, `kubectl quorate status`) names both. An operator makes no changes while two members lead.
        runbook: docs/operate/troubleshooting.md#twoleaders
  - {eval_time: 4m, alertname: QuorateStalled, exp_alerts: []}
  - eval_time: 5m
    alertname: QuorateStalled
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, condition: Stalled}
      exp_annotations:
        summary: Changes of ensemble shop/zk are blocked
        description: The condition Stalled of the resource names the cause and the remedy.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 9m, alertname: QuorateDegraded, exp_alerts: []}
  - eval_time: 10m
    alertname: QuorateDegraded
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, condition: Degraded}
      exp_annotations:
        summary: A member of shop/zk needs attention
        description: The condition Degraded of the resource names the member and the cause.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 4m, alertname: QuorateBackupFailed, exp_alerts: []}
  - eval_time: 5m
    alertname: QuorateBackupFailed
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, condition: BackupHealthy}
      exp_annotations:
        summary: A backup of shop/zk is missing
        description: The condition BackupHealthy of the resource names the last good one, and the cause.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 121m, alertname: QuorateBackupTooOld, exp_alerts: []}
  - eval_time: 122m
    alertname: QuorateBackupTooOld
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, ensemble: zk}
      exp_annotations:
        summary: The last backup of shop/zk is older than its schedule allows
        description: The next one has been due for more than two hours. The condition BackupHealthy of the resource names the cause.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - eval_time: 5m
    alertname: QuorateUnreachable
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, condition: Available}
      exp_annotations:
        summary: The operator cannot reach the members of shop/zk
        description: Allow the operator to connect to their admin and client ports in the NetworkPolicies of the namespace.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 4m, alertname: QuorateOperatorDown, exp_alerts: []}
  - eval_time: 5m
    alertname: QuorateOperatorDown
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: No Quorate operator is active
        description: Ensembles continue to serve, but are neither repaired nor changed. Check the Deployment quorate-operator.
        runbook: docs/operate/troubleshooting.md#an-ensemble-on-kubernetes-is-not-ready
  - eval_time: 25m
    alertname: QuorateOperatorFails
    exp_alerts:
    - exp_labels: {severity: warning, pod: a}
      exp_annotations:
        summary: The Quorate operator fails repeatedly
        description: Its log shows the ensemble and the error.
        runbook: docs/operate/troubleshooting.md#an-ensemble-on-kubernetes-is-not-ready
- interval: 1m
  input_series:
  - {series: 'memory_tree_bytes{namespace="shop", pod="zk-0"}', values: '79x2 80x2 100'}
  - {series: 'memory_tree_limit_bytes{namespace="shop", pod="zk-0"}', values: '100x6'}
  - {series: 'memory_growth_refused{namespace="shop", pod="zk-0"}', values: '0x5 1'}
  # A member without a limit.
  - {series: 'memory_tree_bytes{namespace="shop", pod="zk-1"}', values: '100x6'}
  - {series: 'memory_tree_limit_bytes{namespace="shop", pod="zk-1"}', values: '0x6'}
  alert_rule_test:
  - {eval_time: 2m, alertname: QuorateMemoryNearlyFull, exp_alerts: []}
  - {eval_time: 5m, alertname: QuorateMemoryFull, exp_alerts: []}
  - eval_time: 5m
    alertname: QuorateMemoryNearlyFull
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The tree of shop/zk-0 nears the size that its memory limit allows
        description: Beyond it the ensemble refuses growth or, without the setting refuseGrowth, may run out of memory. Delete unused nodes, or raise the members' memory limit (with the operator, in spec.resources).
        runbook: docs/operate/troubleshooting.md#memorynearlyfull
  - eval_time: 6m
    alertname: QuorateMemoryFull
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The leader shop/zk-0 refuses writes that enlarge the tree
        description: Reads and deletes are served. Delete unused nodes, or raise the members' memory limit (with the operator, in spec.resources).
        runbook: docs/operate/troubleshooting.md#memoryfull
- interval: 1m
  input_series:
  - {series: 'up{namespace="shop", pod="zk-0"}', values: '1x30'}
  - {series: 'quorate_unsent_bytes{namespace="shop", pod="zk-0"}', values: '0x30'}
  - {series: 'disk_free_bytes{namespace="shop", pod="zk-0"}', values: '300x12 50 110x8'}
  # Writes stay refused until the free space exceeds the reserve by a quarter.
  - {series: 'disk_room{namespace="shop", pod="zk-0"}', values: '0x12 1x9'}
  - {series: 'disk_reserve_bytes{namespace="shop", pod="zk-0"}', values: '100x30'}
  - {series: 'quorate_condition{namespace="shop", pod="zk-0", code="DiskSlow", level="Warning"}', values: '_ 1x29'}
  - {series: 'quorate_certificate_days_left{namespace="shop", pod="zk-0", key="members"}', values: '0 -1x9'}
  - {series: 'quorate_certificate_refused{namespace="shop", pod="zk-0", key="members"}', values: '1x19'}
  - {series: 'digest_mismatches_count{namespace="shop", pod="zk-0"}', values: '0x4 1x20'}
  - {series: 'quorate_source_connected{namespace="shop", pod="zk-0"}', values: '1 0x9'}
  - {series: 'quorate_source_age_seconds{namespace="shop", pod="zk-0"}', values: '0+60x9'}
  - {series: 'quorate_source_connected{namespace="shop", pod="zk-1"}', values: '1x9'}
  - {series: 'quorate_source_age_seconds{namespace="shop", pod="zk-1"}', values: '1 8x8'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="SourceInUse"}', values: '0 1x8'}
  - {series: 'quorate_condition{namespace="shop", pod="zk-0", code="ClientsRejected", level="Warning"}', values: '_ 1x29'}
  - {series: 'quorate_operator_acting{pod="a"}', values: '1x30'}
  alert_rule_test:
  - {eval_time: 12m, alertname: QuorateDiskFull, exp_alerts: []}
  - eval_time: 14m
    alertname: QuorateDiskFull
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The disk of shop/zk-0 is full
        description: Unless a quorum has free space, the ensemble refuses writes, even deletes. Free up space, or enlarge the volume (with the operator, in spec.storage).
        runbook: docs/operate/troubleshooting.md#diskfull
  - eval_time: 10m
    alertname: QuorateDiskNearlyFull
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The disk of shop/zk-0 is nearly full
        description: Writes and deletes are refused once only the reserve is left. Free up space, or enlarge the volume (with the operator, in spec.storage).
        runbook: docs/operate/troubleshooting.md#diskfull
  - eval_time: 15m
    alertname: QuorateSlowDisk
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The disk of shop/zk-0 is slow
        description: Syncs of the log take longer than fsync.warningthresholdms, and writes wait for them.
        runbook: docs/operate/troubleshooting.md#diskslow
  - {eval_time: 0m, alertname: QuorateCertificateExpired, exp_alerts: []}
  - eval_time: 1m
    alertname: QuorateCertificateExpired
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, pod: zk-0, key: members}
      exp_annotations:
        summary: A certificate of shop/zk-0 has expired
        description: New connections to its members ports fail. On machines, run `quorate setup renew`. With the operator, the condition CertificatesReady names the remedy.
        runbook: docs/operate/troubleshooting.md#certificateexpired
  - eval_time: 10m
    alertname: QuorateCertificateRefused
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: zk-0, key: members}
      exp_annotations:
        summary: The member shop/zk-0 cannot use its new certificate
        description: It keeps the old one until that expires. Its log and GET /v1/member show the reason.
        runbook: docs/operate/troubleshooting.md#certificaterefused
  - {eval_time: 4m, alertname: QuorateDataDiffers, exp_alerts: []}
  - eval_time: 6m
    alertname: QuorateDataDiffers
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The data of shop/zk-0 differs from its leader's
        description: If ZooKeeper leads, it may only have miscalculated a digest. Otherwise the member copies the leader's tree by itself; keep its disk.
        runbook: docs/operate/troubleshooting.md#digestmismatch
  - {eval_time: 1m, alertname: QuorateSourceLost, exp_alerts: []}
  - eval_time: 2m
    alertname: QuorateSourceLost
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The standby shop/zk-0 has lost the ensemble that it follows
        description: It serves no clients until it reaches that ensemble again. If that is lost for good, promote the standbys by force.
        runbook: docs/operate/troubleshooting.md#sourcelost
  - {eval_time: 5m, alertname: QuorateSourceLagging, exp_alerts: []}
  - eval_time: 6m
    alertname: QuorateSourceLagging
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: zk-1}
      exp_annotations:
        summary: The standby shop/zk-1 is behind the ensemble that it follows
        description: Its clients read old data, and a forced promotion would lose more writes. Check the link to that ensemble.
        runbook: docs/operate/troubleshooting.md#sourcelost
  - {eval_time: 5m, alertname: QuorateSourceInUse, exp_alerts: []}
  - eval_time: 6m
    alertname: QuorateSourceInUse
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, ensemble: zk, condition: SourceInUse}
      exp_annotations:
        summary: Clients can still use the ensemble that shop/zk has replaced
        description: Unless the members were exchanged, their writes are missing in the new ensemble. Give them its address, and stop the old one.
        runbook: docs/operate/troubleshooting.md#sourceinuse
  - eval_time: 10m
    alertname: QuorateClientsRejected
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, pod: zk-0}
      exp_annotations:
        summary: The member shop/zk-0 rejects clients
        description: The clients have reached maxClientCnxns or maxCnxns (with the operator, spec.config.maxClientConnections or maxTotalConnections).
        runbook: docs/operate/troubleshooting.md#clientsrejected
  - {eval_time: 20m, alertname: QuorateOperatorDown, exp_alerts: []}
- interval: 1m
  input_series:
  - {series: 'quorate_sequence_counter_percent{namespace="shop", ensemble="zk", pod="zk-0", key="/queue"}', values: '_ 80'}
  - {series: 'quorate_children_list_percent{namespace="shop", ensemble="zk", pod="zk-0", key="/wide"}', values: '_ 91'}
  alert_rule_test:
  - {eval_time: 0m, alertname: QuorateSequenceCounterEnds, exp_alerts: []}
  - eval_time: 1m
    alertname: QuorateSequenceCounterEnds
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, key: /queue}
      exp_annotations:
        summary: /queue in shop/zk has used 80 % of its sequence numbers
        description: Recreate the node before they end. After that, sequential children get wrong numbers.
        runbook: docs/operate/troubleshooting.md#nodenearlimit
  - eval_time: 1m
    alertname: QuorateNodeNearlyTooLarge
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, key: /wide}
      exp_annotations:
        summary: /wide in shop/zk is 91 % of jute.maxbuffer
        description: Its data or the list of its children will soon be too large for clients. Shrink it, or raise jute.maxbuffer.
        runbook: docs/operate/troubleshooting.md#nodenearlimit
- interval: 1m
  input_series:
  - {series: 'quorate_ensemble_degraded{namespace="shop", ensemble="zk", reason="OOMKilled"}', values: '_ 1 1 1 stale'}
  - {series: 'quorate_ensemble_degraded{namespace="shop", ensemble="zk", reason="MajorityOnOneNode"}', values: '_ _ _ _ 1x15'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="Degraded"}', values: '0 1x18'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="DataLossPossible"}', values: '_ 1'}
  - {series: 'quorate_ensemble_condition{namespace="shop", ensemble="zk", condition="ForeignBackups"}', values: '0 1'}
  alert_rule_test:
  - {eval_time: 0m, alertname: QuorateOutOfMemory, exp_alerts: []}
  - eval_time: 4m
    alertname: QuorateOutOfMemory
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, ensemble: zk}
      exp_annotations:
        summary: A member of shop/zk was OOMKilled
        description: All members hold the same data, so the others may follow. Raise the memory in spec.resources. The condition Degraded of the resource names the limit.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 13m, alertname: QuorateMajorityOnOneNode, exp_alerts: []}
  - eval_time: 14m
    alertname: QuorateMajorityOnOneNode
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, reason: MajorityOnOneNode}
      exp_annotations:
        summary: One node runs a majority of the voters of shop/zk
        description: Its failure loses the quorum. The condition Degraded of the resource names the node, the pods and the remedy.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 0m, alertname: QuorateDataLossPossible, exp_alerts: []}
  - eval_time: 1m
    alertname: QuorateDataLossPossible
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, ensemble: zk, condition: DataLossPossible}
      exp_annotations:
        summary: Ensemble shop/zk may have lost writes
        description: It has continued without a quorum of complete disks. Check the applications, then run the command in the condition DataLossPossible of the resource.
        runbook: docs/kubernetes/conditions.md#conditions
  - {eval_time: 0m, alertname: QuorateForeignBackups, exp_alerts: []}
  - eval_time: 1m
    alertname: QuorateForeignBackups
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, condition: ForeignBackups}
      exp_annotations:
        summary: The backup folder of shop/zk has backups of another ensemble
        description: This ensemble may have been recreated without its data. The condition ForeignBackups of the resource has the command that restores it.
        runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - {eval_time: 9m, alertname: QuorateOutOfMemory, exp_alerts: []}
  - {eval_time: 15m, alertname: QuorateDegraded, exp_alerts: []}
- interval: 1m
  input_series:
  - {series: 'quorate_tenant_quota_refusals{namespace="shop", ensemble="zk", pod="zk-0", key="shop_app"}', values: '3 3 9x9'}
  - {series: 'quorate_tenant_enforced{namespace="shop", ensemble="zk", pod="zk-0", key="shop_app"}', values: '1x11'}
  - {series: 'quorate_tenant_quota_refusals{namespace="shop", ensemble="zk", pod="zk-0", key="shop_report"}', values: '0+1x11'}
  - {series: 'quorate_tenant_enforced{namespace="shop", ensemble="zk", pod="zk-0", key="shop_report"}', values: '0x11'}
  alert_rule_test:
  - {eval_time: 1m, alertname: QuorateTenantAtQuota, exp_alerts: []}
  - eval_time: 2m
    alertname: QuorateTenantAtQuota
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, ensemble: zk, key: shop_app}
      exp_annotations:
        summary: The quota of the tenant shop_app in shop/zk refuses writes
        description: Delete some of its nodes, or raise its quota (with the operator, spec.quota of its CoordinationTenant).
        runbook: docs/operate/troubleshooting.md#writes-are-refused
  - {eval_time: 8m, alertname: QuorateTenantAtQuota, exp_alerts: []}
