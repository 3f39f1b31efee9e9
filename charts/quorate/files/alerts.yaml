# Prometheus alerts, based on the metrics of the operator, which cover every ensemble, and of the members.
groups:
- name: quorate
  rules:
  - alert: QuorateQuorumLost
    expr: quorate_ensemble_condition{condition="QuorumLost"} == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Ensemble {{ $labels.namespace }}/{{ $labels.ensemble }} has lost its quorum and rejects writes
      description: Too few voters are available. `kubectl quorate status {{ $labels.ensemble }} -n {{ $labels.namespace }}` shows the cause for each.
  - alert: QuorateTwoLeaders
    expr: quorate_ensemble_condition{condition="SplitBrainSuspected"} == 1
    labels: {severity: critical}
    annotations:
      summary: Two members of {{ $labels.namespace }}/{{ $labels.ensemble }} lead in one epoch
      description: The operator makes no changes. Compare the members' reports in `kubectl quorate report {{ $labels.ensemble }} -n {{ $labels.namespace }}`.
  - alert: QuorateStalled
    expr: quorate_ensemble_condition{condition="Stalled"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Changes of ensemble {{ $labels.namespace }}/{{ $labels.ensemble }} are blocked
      description: The condition Stalled of the resource names the cause and the remedy.
  - alert: QuorateDegraded
    # Without the reasons that have the next two alerts.
    expr: >-
      quorate_ensemble_condition{condition="Degraded"} == 1
      unless on (namespace, ensemble) quorate_ensemble_degraded{reason=~"OOMKilled|MajorityOnOneNode"}
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A member of {{ $labels.namespace }}/{{ $labels.ensemble }} needs attention
      description: The condition Degraded of the resource names the member and the cause.
  - alert: QuorateOutOfMemory
    expr: max by (namespace, ensemble) (max_over_time(quorate_ensemble_degraded{reason="OOMKilled"}[5m]))
    labels: {severity: critical}
    annotations:
      summary: A member of {{ $labels.namespace }}/{{ $labels.ensemble }} was OOMKilled
      description: All members hold the same data, so the others may follow. Raise the memory in spec.resources. The condition Degraded of the resource names the limit.
  - alert: QuorateMajorityOnOneNode
    expr: quorate_ensemble_degraded{reason="MajorityOnOneNode"} == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: One node runs a majority of the voters of {{ $labels.namespace }}/{{ $labels.ensemble }}
      description: Its failure loses the quorum. The condition Degraded of the resource names the node, the pods and the remedy.
  - alert: QuorateDataLossPossible
    expr: quorate_ensemble_condition{condition="DataLossPossible"} == 1
    labels: {severity: critical}
    annotations:
      summary: Ensemble {{ $labels.namespace }}/{{ $labels.ensemble }} may have lost writes
      description: It has continued without a quorum of complete disks. Check the applications, then run the command in the condition DataLossPossible of the resource.
  - alert: QuorateForeignBackups
    expr: quorate_ensemble_condition{condition="ForeignBackups"} == 1
    labels: {severity: warning}
    annotations:
      summary: The backup folder of {{ $labels.namespace }}/{{ $labels.ensemble }} has backups of another ensemble
      description: This ensemble may have been recreated without its data. The condition ForeignBackups of the resource has the command that restores it.
  - alert: QuorateBackupFailed
    expr: quorate_ensemble_condition{condition="BackupHealthy"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A backup of {{ $labels.namespace }}/{{ $labels.ensemble }} is missing
      description: The condition BackupHealthy of the resource names the last good one, and the cause.
  - alert: QuorateBackupTooOld
    expr: time() - quorate_ensemble_backup_due_timestamp_seconds > 2 * 3600
    labels: {severity: critical}
    annotations:
      summary: The last backup of {{ $labels.namespace }}/{{ $labels.ensemble }} is older than its schedule allows
      description: The next one has been due for more than two hours. The condition BackupHealthy of the resource names the cause.
  - alert: QuorateUnreachable
    expr: quorate_ensemble_condition{condition="Available"} == -1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The operator cannot reach the members of {{ $labels.namespace }}/{{ $labels.ensemble }}
      description: Allow the operator to connect to their admin and client ports in the NetworkPolicies of the namespace.
  - alert: QuorateSequenceCounterEnds
    expr: max by (namespace, ensemble, key) (quorate_sequence_counter_percent)
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.key }} in {{ $labels.namespace }}/{{ $labels.ensemble }} has used {{ $value }} % of its sequence numbers'
      description: Recreate the node before they end. After that, sequential children get wrong numbers.
  - alert: QuorateNodeNearlyTooLarge
    expr: max by (namespace, ensemble, key) (quorate_node_data_percent or quorate_children_list_percent)
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.key }} in {{ $labels.namespace }}/{{ $labels.ensemble }} is {{ $value }} % of jute.maxbuffer'
      description: Its data or the list of its children will soon be too large for clients. Shrink it, or raise jute.maxbuffer.
  - alert: QuorateDiskFull
    expr: disk_room > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} is full
      description: Unless a quorum has free space, the ensemble refuses writes, even deletes. Increase the size of the volume in spec.storage. Without a PVC, free up space on the node.
  - alert: QuorateDiskNearlyFull
    expr: disk_free_bytes < 4 * disk_reserve_bytes
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} is nearly full
      description: Writes and deletes are refused once only the reserve is left. Increase the size of the volume in spec.storage. Without a PVC, free up space on the node.
  - alert: QuorateMemoryFull
    expr: max_over_time(memory_growth_refused[5m]) == 1
    labels: {severity: critical}
    annotations:
      summary: The leader {{ $labels.namespace }}/{{ $labels.pod }} refuses writes that enlarge the tree
      description: Reads and deletes are served. Raise the memory limit in spec.resources, or delete unused nodes.
  - alert: QuorateMemoryNearlyFull
    expr: memory_tree_bytes / (memory_tree_limit_bytes > 0) >= 0.8
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: The tree of {{ $labels.namespace }}/{{ $labels.pod }} nears the size that its memory limit allows
      description: Beyond it the ensemble refuses growth or, without spec.config.refuseGrowth, may run out of memory. Raise the memory limit in spec.resources, or delete unused nodes.
  - alert: QuorateSlowDisk
    expr: rate(fsync_threshold_exceed_count[5m]) > 0.1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} is slow
      description: Syncs of the log take longer than fsync.warningthresholdms, and writes wait for them.
  - alert: QuorateCertificateExpired
    expr: quorate_certificate_days_left < 0
    labels: {severity: critical}
    annotations:
      summary: A certificate of {{ $labels.namespace }}/{{ $labels.pod }} has expired
      description: New connections to its {{ $labels.key }} ports fail. The condition CertificatesReady names the remedy.
  - alert: QuorateCertificateRefused
    expr: quorate_certificate_refused == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot use its new certificate"
      description: It keeps the old one until that expires. Its log and GET /v1/member show the reason.
  - alert: QuorateDataDiffers
    expr: increase(digest_mismatches_count[10m]) > 0
    labels: {severity: critical}
    annotations:
      summary: The data of {{ $labels.namespace }}/{{ $labels.pod }} differs from its leader's
      description: If ZooKeeper leads, it may only have miscalculated a digest. Otherwise the member copies the leader's tree by itself; keep its PVC. If the alert persists, compare the reports in `kubectl quorate report`.
  - alert: QuorateSourceLost
    expr: quorate_source_connected == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} has lost the ensemble that it follows"
      description: It serves no clients until it reaches that ensemble again. If that is lost for good, promote the members with `kubectl quorate promote NAME --force`.
  - alert: QuorateSourceLagging
    expr: quorate_source_age_seconds > 5 and quorate_source_connected == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} is behind the ensemble that it follows"
      description: Its clients read old data, and a forced promotion would lose more writes. Check the link to that ensemble.
  - alert: QuorateSourceInUse
    expr: quorate_ensemble_condition{condition="SourceInUse"} == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Clients can still use the ensemble that {{ $labels.namespace }}/{{ $labels.ensemble }} has replaced
      description: Unless the members were exchanged, their writes are missing in the new ensemble. Give them its address, and stop the old one.
  - alert: QuorateTenantAtQuota
    expr: sum by (namespace, ensemble, key) (increase(quorate_tenant_quota_refusals[5m]) and quorate_tenant_enforced == 1) > 0
    labels: {severity: warning}
    annotations:
      summary: The quota of the tenant {{ $labels.key }} in {{ $labels.namespace }}/{{ $labels.ensemble }} refuses writes
      description: Delete some of its nodes, or raise spec.quota of its CoordinationTenant.
  - alert: QuorateClientsRejected
    expr: rate(connection_rejected[5m]) > 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} rejects clients"
      description: The clients have reached spec.config.maxClientConnections or maxTotalConnections.
- name: quorate-operator
  rules:
  - alert: QuorateOperatorDown
    expr: absent(quorate_operator_acting == 1)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: No Quorate operator is active
      description: Ensembles continue to serve, but are neither repaired nor changed. Check the Deployment quorate-operator.
  - alert: QuorateOperatorFails
    expr: increase(quorate_operator_pass_failures_total[10m]) > 5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The Quorate operator fails repeatedly
      description: Its log shows the ensemble and the error.
