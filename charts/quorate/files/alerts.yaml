# Prometheus alerts for Quorate, on machines and on Kubernetes. `runbook` names a page of the manual.
#
# The members of an ensemble are the targets with the same job, and with the same labels namespace and ensemble if they
# have these. Rules with two sources drop the label job where there is a label ensemble, so that both give one alert.
#
# Grafana Mimir accepts 20 rules in a group. Only the rules of one group are evaluated in order, so the first group has all
# recording rules, and the alerts that must not see their results late.
groups:
- name: quorate
  rules:
  # `up` of the members, whatever their job's name. A target that has never replied counts if its job is called quorate,
  # or if all others in its job are members.
  - record: quorate:member_up
    expr: >-
      (
        up and on (job, instance, namespace, pod) (quorate_unsent_bytes or last_over_time(quorate:member_up[1h]))
        or up{job=~"(.*/)?quorate"} == 0
        or up == 0 and on (job, namespace, ensemble) (
          quorate_unsent_bytes unless quorate_sidecar_connected
          unless on (job, namespace, ensemble) (up == 1 unless on (job, instance) quorate_unsent_bytes)
        )
      )
      unless on (job, instance) last_over_time(quorate_sidecar_connected[1h])
  # The members' conditions that need attention.
  - record: quorate:condition
    expr: quorate_condition{level!="Note"} unless on (job, instance) quorate_sidecar_connected
  # 1 for a member that serves, 0 for one that does not. A short election raises no condition, and gives no value.
  - record: quorate:member_serving
    expr: >-
      (
        0 * max without (code, level, peer) (quorate:condition{code=~"ServerHangs|DiskStalled"})
        or (uptime > 0) > bool 0
        or uptime == 0 and on (job, instance) quorate:condition{code!="PeerUnreachable"}
      )
      and on (job, instance) quorate:member_up
      unless on (job, instance) quorate_source_connected
  # The ensembles without a quorum, according to the operator or to all members that reply. The members do not count
  # while the operator starts or stops them all.
  - record: quorate:quorum_lost
    expr: >-
      group by (job, namespace, ensemble) (label_replace(
        quorate_ensemble_condition{condition="QuorumLost"} == 1
        or (
          max by (job, namespace, ensemble) (quorate:member_serving) == 0
          unless on (namespace, ensemble) (
            quorate_ensemble_condition{condition="QuorumLost"} == 0
            and on (namespace, ensemble) quorate_ensemble_quorum{state=~"Unknown|None"}
          )
        ),
        "job", "", "ensemble", ".+"))
  # The ensembles whose missing members the operator expects, or reports by QuorateDegraded.
  - record: quorate:absence_explained
    expr: >-
      group by (namespace, ensemble) (
        quorate_ensemble_condition{condition="Progressing"} == 1
        or quorate_ensemble_quorum{state="None"}
        or quorate_ensemble_degraded{reason=~"MemberDown|MemberNodeLost|OOMKilled|RolloutStalled|CatchUpStalled"}
      )

  # Availability.
  - alert: QuorateQuorumLost
    expr: quorate:quorum_lost
    for: 1m
    labels: {severity: critical, condition: QuorumLost}
    annotations:
      summary: Ensemble {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} has lost its quorum and rejects writes
      description: Too few voters are available. `quorate status` (with the operator, `kubectl quorate status`) shows the cause for each.
      runbook: docs/operate/troubleshooting.md#noquorum
  - alert: QuorateNoMemberReplies
    expr: >-
      max by (job, namespace, ensemble) (quorate:member_up) == 0
      unless on (namespace, ensemble) quorate_ensemble_condition{condition="QuorumLost"} >= 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No member of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} replies to Prometheus
      description: The ensemble may be down, or its certificates may have expired. The page Targets of Prometheus has the error. Run `quorate status`.
      runbook: docs/operate/troubleshooting.md#memberdown
  - alert: QuorateMemberDown
    expr: >-
      (
        quorate:member_up == 0 and on (job, namespace, ensemble) quorate:member_up == 1
        or quorate:member_up == 0 and on (namespace, ensemble) quorate_ensemble_condition{condition="QuorumLost"} == 0
      )
      unless on (namespace, ensemble) quorate:absence_explained
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} does not reply to Prometheus
      description: Start it, or read its log. If `quorate status` (with the operator, `kubectl quorate status`) says that it serves, the page Targets of Prometheus has the error.
      runbook: docs/operate/troubleshooting.md#memberdown
  - alert: QuorateMemberNotServing
    # Only while others serve, and no other condition of the member has an alert.
    expr: >-
      quorate:member_serving == 0
      and on (job, namespace, ensemble) quorate:member_serving == 1
      unless on (job, instance) quorate:condition{code!~"NoQuorum|NoLeader|DisksIncomplete|PeerUnreachable"}
      unless on (namespace, ensemble) quorate:absence_explained
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} has no leader, although others serve
      description: It may be cut off from them. `quorate status` (with the operator, `kubectl quorate status`) shows the cause.
      runbook: docs/operate/troubleshooting.md#noleader
  - alert: QuoratePeerUnreachable
    # Only while all members reply and serve. Otherwise one of the alerts above names the member.
    expr: >-
      group by (job, namespace, ensemble, code, peer) (quorate:condition{code="PeerUnreachable"})
      unless on (job, namespace, ensemble) (quorate:member_up == 0 or quorate:member_serving == 0)
      unless on (namespace, ensemble) quorate:absence_explained
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: A member of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} cannot reach server {{ $labels.peer }}
      description: The next election may fail. Check the election port of that server, and the network between the members.
      runbook: docs/operate/troubleshooting.md#peerunreachable
  - alert: QuorateCrashLoop
    # Four starts in ten minutes, the last of them recent. The ranges bridge the times in which the member is down.
    expr: >-
      (
        group without (code, level) (max_over_time(quorate:condition{code="CrashLoop"}[30s]))
        or changes(process_start_time_seconds[10m]) > 3 and time() - max_over_time(process_start_time_seconds[10m]) < 180
      )
      and on (job, instance) quorate:member_up
      unless on (namespace, ensemble) quorate_ensemble_degraded{reason="OOMKilled"}
    labels: {severity: warning}
    annotations:
      summary: The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} restarts again and again
      description: Its log shows why it has ended. If there is no reason, check whether it was killed for its memory.
      runbook: docs/operate/troubleshooting.md#crashloop

  # Every condition that has no alert of its own, also those of newer servers. A missing pod has no name in DNS.
  - record: quorate:other_condition
    expr: >-
      quorate:condition{code!~"NoQuorum|NoLeader|PeerUnreachable|CrashLoop|TwoLeaders|WrongTree|DigestMismatch|NodeNearLimit|DiskFull|WritesRefused|DiskSlow|MemoryFull|MemoryNearlyFull|CertificateExpired|CertificateRefused|SourceLost|SourceInUse|ClientsRejected"}
      unless (quorate:condition{code=~"DnsFails|QuorumPortClosed"} and on (namespace, ensemble) quorate:absence_explained)
      unless (quorate:condition{code="DisksIncomplete"} and on (job, namespace, ensemble) quorate:member_serving == 1)
  - alert: QuorateOutage
    expr: quorate:other_condition{level="Outage"}
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: 'The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} reports {{ $labels.code }}{{ with $labels.peer }} about server {{ . }}{{ end }}'
      description: Clients cannot write, or may read wrong data. `quorate status` (with the operator, `kubectl quorate status`) shows the cause and the remedy.
      runbook: 'docs/operate/troubleshooting.md#{{ $labels.code | toLower }}'
  - alert: QuorateWarning
    expr: quorate:other_condition{level!="Outage"}
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} reports {{ $labels.code }}{{ with $labels.peer }} about server {{ . }}{{ end }}'
      description: This costs redundancy or speed, or will cost service. `quorate status` (with the operator, `kubectl quorate status`) shows the cause and the remedy.
      runbook: 'docs/operate/troubleshooting.md#{{ $labels.code | toLower }}'

  # Data.
  - alert: QuorateTwoLeaders
    expr: >-
      group by (job, namespace, ensemble) (label_replace(
        quorate_ensemble_condition{condition="SplitBrainSuspected"} == 1 or quorate:condition{code="TwoLeaders"},
        "job", "", "ensemble", ".+"))
    labels: {severity: critical, condition: SplitBrainSuspected}
    annotations:
      summary: Two servers lead in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }}
      description: Clients may read wrong data. `quorate status` (with the operator, `kubectl quorate status`) names both. An operator makes no changes while two members lead.
      runbook: docs/operate/troubleshooting.md#twoleaders
  - alert: QuorateDataDiffers
    expr: >-
      increase(digest_mismatches_count[10m]) > 0
      or group without (code, level, peer) (quorate:condition{code=~"WrongTree|DigestMismatch"})
    labels: {severity: critical}
    annotations:
      summary: The data of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} differs from its leader's
      description: If ZooKeeper leads, it may only have miscalculated a digest. Otherwise the member copies the leader's tree by itself; keep its disk.
      runbook: docs/operate/troubleshooting.md#digestmismatch

- name: quorate-members
  rules:
  # Settings and limits.
  - alert: QuorateSettingsDiffer
    # A rolling restart that changes a setting has half an hour.
    expr: >-
      count by (job, namespace, ensemble, key) (count_values by (job, namespace, ensemble, key) (
        "value", quorate_shared_setting and on (job, instance) quorate:member_up)) > 1
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: The members of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} have different values of {{ $labels.key }}
      description: Set the same value on all members, and restart those that have another one.
      runbook: docs/operate/troubleshooting.md#settingsdiffer
  - alert: QuorateClockDiffers
    # The timestamp of a sample is the time of its scrape, by the clock of Prometheus.
    expr: abs(quorate_time_seconds - timestamp(quorate_time_seconds)) > 60 and on (job, instance) quorate:member_up
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The clock of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} differs from that of Prometheus by more than a minute
      description: It may refuse valid certificates, and gives writes a wrong time. Check NTP on its machine, or if all members have this alert, on that of Prometheus.
      runbook: docs/operate/troubleshooting.md#clockdiffers
  - alert: QuorateSequenceCounterEnds
    expr: max by (job, namespace, ensemble, key) (quorate_sequence_counter_percent)
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.key }} in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} has used {{ $value }} % of its sequence numbers'
      description: Recreate the node before they end. After that, sequential children get wrong numbers.
      runbook: docs/operate/troubleshooting.md#nodenearlimit
  - alert: QuorateNodeNearlyTooLarge
    expr: max by (job, namespace, ensemble, key) (quorate_node_data_percent or quorate_children_list_percent)
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.key }} in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} is {{ $value }} % of jute.maxbuffer'
      description: Its data or the list of its children will soon be too large for clients. Shrink it, or raise jute.maxbuffer.
      runbook: docs/operate/troubleshooting.md#nodenearlimit

  # Disks, memory and certificates.
  - alert: QuorateDiskFull
    expr: disk_room > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The disk of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} is full
      description: Unless a quorum has free space, the ensemble refuses writes, even deletes. Free up space, or enlarge the volume (with the operator, in spec.storage).
      runbook: docs/operate/troubleshooting.md#diskfull
  - alert: QuorateDiskNearlyFull
    expr: disk_free_bytes < 4 * disk_reserve_bytes unless disk_room > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} is nearly full
      description: Writes and deletes are refused once only the reserve is left. Free up space, or enlarge the volume (with the operator, in spec.storage).
      runbook: docs/operate/troubleshooting.md#diskfull
  - alert: QuorateSlowDisk
    expr: group without (code, level) (quorate:condition{code="DiskSlow"})
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} is slow
      description: Syncs of the log take longer than fsync.warningthresholdms, and writes wait for them.
      runbook: docs/operate/troubleshooting.md#diskslow
  - alert: QuorateMemoryFull
    expr: max_over_time(memory_growth_refused[5m]) == 1
    labels: {severity: critical}
    annotations:
      summary: The leader {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} refuses writes that enlarge the tree
      description: Reads and deletes are served. Delete unused nodes, or raise the members' memory limit (with the operator, in spec.resources).
      runbook: docs/operate/troubleshooting.md#memoryfull
  - alert: QuorateMemoryNearlyFull
    expr: >-
      memory_tree_bytes / (memory_tree_limit_bytes > 0) >= 0.8
      or group without (code, level) (quorate:condition{code="MemoryNearlyFull"})
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: The tree of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} nears the size that its memory limit allows
      description: Beyond it the ensemble refuses growth or, without the setting refuseGrowth, may run out of memory. Delete unused nodes, or raise the members' memory limit (with the operator, in spec.resources).
      runbook: docs/operate/troubleshooting.md#memorynearlyfull
  - alert: QuorateCertificateExpired
    expr: >-
      quorate_certificate_days_left < 0
      or on (job, instance) group without (code, level) (quorate:condition{code="CertificateExpired"})
    labels: {severity: critical}
    annotations:
      summary: A certificate of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} has expired
      description: New connections to its {{ with $labels.key }}{{ . }} {{ end }}ports fail. On machines, run `quorate setup renew`. With the operator, the condition CertificatesReady names the remedy.
      runbook: docs/operate/troubleshooting.md#certificateexpired
  - alert: QuorateCertificateRefused
    expr: quorate_certificate_refused == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} cannot use its new certificate
      description: It keeps the old one until that expires. Its log and GET /v1/member show the reason.
      runbook: docs/operate/troubleshooting.md#certificaterefused

  # Standbys.
  - alert: QuorateSourceLost
    expr: >-
      quorate_source_connected == 0
      or group without (code, level, peer) (quorate:condition{code="SourceLost"})
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The standby {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} has lost the ensemble that it follows
      description: It serves no clients until it reaches that ensemble again. If that is lost for good, promote the standbys by force.
      runbook: docs/operate/troubleshooting.md#sourcelost
  - alert: QuorateSourceLagging
    expr: quorate_source_age_seconds > 5 and quorate_source_connected == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The standby {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} is behind the ensemble that it follows
      description: Its clients read old data, and a forced promotion would lose more writes. Check the link to that ensemble.
      runbook: docs/operate/troubleshooting.md#sourcelost
  - alert: QuorateSourceInUse
    expr: >-
      group by (job, namespace, ensemble) (label_replace(
        quorate_ensemble_condition{condition="SourceInUse"} == 1 or quorate:condition{code="SourceInUse"},
        "job", "", "ensemble", ".+"))
    for: 5m
    labels: {severity: critical, condition: SourceInUse}
    annotations:
      summary: Clients can still use the ensemble that {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} has replaced
      description: Unless the members were exchanged, their writes are missing in the new ensemble. Give them its address, and stop the old one.
      runbook: docs/operate/troubleshooting.md#sourceinuse

- name: quorate-clients
  rules:
  # Clients, tenants and sidecars.
  - alert: QuorateClientsRejected
    expr: group without (code, level) (quorate:condition{code="ClientsRejected"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The member {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} rejects clients
      description: The clients have reached maxClientCnxns or maxCnxns (with the operator, spec.config.maxClientConnections or maxTotalConnections).
      runbook: docs/operate/troubleshooting.md#clientsrejected
  - alert: QuorateTenantAtQuota
    expr: sum by (job, namespace, ensemble, key) (increase(quorate_tenant_quota_refusals[5m]) and quorate_tenant_enforced == 1) > 0
    labels: {severity: warning}
    annotations:
      summary: The quota of the tenant {{ $labels.key }} in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.ensemble $labels.job }} refuses writes
      description: Delete some of its nodes, or raise its quota (with the operator, spec.quota of its CoordinationTenant).
      runbook: docs/operate/troubleshooting.md#writes-are-refused
  - alert: QuorateTenantLockedOut
    # Not by the members' failed logins, which any stranger can cause.
    expr: >-
      group by (namespace, tenant) (
        quorate_tenant_locked_out == 1 or {__name__=~"(sidecar_)?quorate_sidecar_login_refused", tenant!=""} == 1)
      or {__name__=~"(sidecar_)?quorate_sidecar_login_refused", tenant=""} == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: '{{ if $labels.tenant }}The tenant {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.tenant }}{{ else }}The sidecar {{ $labels.instance }}{{ end }} cannot log in'
      description: Its applications are locked out. On machines, renew its bundle, or the members' logins. With the operator, the condition Ready of the CoordinationTenant names the cause.
      runbook: docs/operate/troubleshooting.md#my-client-cannot-connect
  - alert: QuorateSidecarDisconnected
    expr: >-
      {__name__=~"(sidecar_)?quorate_sidecar_connected"} == 0
      unless on (job, instance) {__name__=~"(sidecar_)?quorate_sidecar_login_refused"} == 1
      unless on (namespace, ensemble) quorate:quorum_lost{ensemble!=""}
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The sidecar {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} cannot reach its ensemble
      description: Its application has no session. The sidecar's log and its /readyz have the reason for each member.
      runbook: docs/operate/troubleshooting.md#my-client-cannot-connect
  - alert: QuorateSidecarBundleRefused
    # A sidecar without its ensemble has one of the alerts above.
    expr: >-
      {__name__=~"(sidecar_)?quorate_sidecar_bundle_refused"} == 1
      unless on (job, instance) {__name__=~"(sidecar_)?quorate_sidecar_connected"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The renewed bundle of the sidecar {{ with $labels.namespace }}{{ . }}/{{ end }}{{ or $labels.pod $labels.instance }} does not work
      description: Its application may lose its sessions when the sidecar restarts, or the old password ends. The sidecar's log and its /readyz have the reason.
      runbook: docs/kubernetes/sidecars.md#a-new-password-or-bundle

- name: quorate-ensembles
  rules:
  # What only the operator knows about an ensemble.
  - alert: QuorateStalled
    expr: quorate_ensemble_condition{condition="Stalled"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Changes of ensemble {{ $labels.namespace }}/{{ $labels.ensemble }} are blocked
      description: The condition Stalled of the resource names the cause and the remedy.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateDegraded
    # Without the reasons that have the next two alerts, and those for which a member's condition raises one.
    expr: >-
      quorate_ensemble_condition{condition="Degraded"} == 1
      unless on (namespace, ensemble) (
        quorate_ensemble_degraded{reason=~"OOMKilled|MajorityOnOneNode"}
        or quorate_ensemble_degraded and on (namespace, ensemble, reason)
          label_replace(quorate:condition, "reason", "$1", "code", "(.+)")
        or quorate_ensemble_degraded{reason="DnsFailing"}
          and on (namespace, ensemble) quorate:other_condition{code="DnsFails"}
        or quorate_ensemble_degraded{reason="CertificatesExpiring"}
          and on (namespace, ensemble) quorate:condition{code="CertificateExpires"}
      )
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A member of {{ $labels.namespace }}/{{ $labels.ensemble }} needs attention
      description: The condition Degraded of the resource names the member and the cause.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateOutOfMemory
    expr: max by (namespace, ensemble) (max_over_time(quorate_ensemble_degraded{reason="OOMKilled"}[5m]))
    labels: {severity: critical}
    annotations:
      summary: A member of {{ $labels.namespace }}/{{ $labels.ensemble }} was OOMKilled
      description: All members hold the same data, so the others may follow. Raise the memory in spec.resources. The condition Degraded of the resource names the limit.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateMajorityOnOneNode
    expr: quorate_ensemble_degraded{reason="MajorityOnOneNode"} == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: One node runs a majority of the voters of {{ $labels.namespace }}/{{ $labels.ensemble }}
      description: Its failure loses the quorum. The condition Degraded of the resource names the node, the pods and the remedy.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateDataLossPossible
    expr: quorate_ensemble_condition{condition="DataLossPossible"} == 1
    labels: {severity: critical}
    annotations:
      summary: Ensemble {{ $labels.namespace }}/{{ $labels.ensemble }} may have lost writes
      description: It has continued without a quorum of complete disks. Check the applications, then run the command in the condition DataLossPossible of the resource.
      runbook: docs/kubernetes/conditions.md#conditions
  - alert: QuorateForeignBackups
    expr: quorate_ensemble_condition{condition="ForeignBackups"} == 1
    labels: {severity: warning}
    annotations:
      summary: The backup folder of {{ $labels.namespace }}/{{ $labels.ensemble }} has backups of another ensemble
      description: This ensemble may have been recreated without its data. The condition ForeignBackups of the resource has the command that restores it.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateBackupFailed
    expr: quorate_ensemble_condition{condition="BackupHealthy"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A backup of {{ $labels.namespace }}/{{ $labels.ensemble }} is missing
      description: The condition BackupHealthy of the resource names the last good one, and the cause.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateBackupTooOld
    expr: time() - quorate_ensemble_backup_due_timestamp_seconds > 2 * 3600
    labels: {severity: critical}
    annotations:
      summary: The last backup of {{ $labels.namespace }}/{{ $labels.ensemble }} is older than its schedule allows
      description: The next one has been due for more than two hours. The condition BackupHealthy of the resource names the cause.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies
  - alert: QuorateUnreachable
    expr: quorate_ensemble_condition{condition="Available"} == -1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The operator cannot reach the members of {{ $labels.namespace }}/{{ $labels.ensemble }}
      description: Allow the operator to connect to their admin and client ports in the NetworkPolicies of the namespace.
      runbook: docs/kubernetes/conditions.md#problems-and-remedies

- name: quorate-operator
  rules:
  - alert: QuorateOperatorDown
    # Only where an operator belongs: its chart records quorate:operator_installed, or one has run in the last day.
    expr: >-
      absent(quorate_operator_acting == 1)
      and on () (quorate:operator_installed or last_over_time(quorate_operator_acting[1d]))
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: No Quorate operator is active
      description: Ensembles continue to serve, but are neither repaired nor changed. Check the Deployment quorate-operator.
      runbook: docs/operate/troubleshooting.md#an-ensemble-on-kubernetes-is-not-ready
  - alert: QuorateOperatorFails
    expr: increase(quorate_operator_pass_failures_total[10m]) > 5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The Quorate operator fails repeatedly
      description: Its log shows the ensemble and the error.
      runbook: docs/operate/troubleshooting.md#an-ensemble-on-kubernetes-is-not-ready
