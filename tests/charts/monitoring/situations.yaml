# Tests for `promtool test rules`: each situation raises its alerts and no others, on machines and on Kubernetes.
rule_files: [../../../charts/quorate/files/alerts.yaml]
evaluation_interval: 1m
group_eval_order: [quorate, quorate-members, quorate-clients, quorate-ensembles, quorate-operator]
tests:

- name: notes, an election and the targets of others leave nothing pending
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9 0 9x18'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="NoLeader", level="Note"}', values: '_ 1 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="LoginsFail", level="Note"}', values: '1x20'}
  - {series: 'up{job="node", instance="zk1:9100"}', values: '0x20'}
  - {series: 'up{job="apache", instance="old1"}', values: '1x20'}
  - {series: 'uptime{job="apache", instance="old1"}', values: '0x20'}
  - {series: 'up{job="pods", instance="a"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="pods", instance="a"}', values: '0x20'}
  - {series: 'uptime{job="pods", instance="a"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="pods", instance="a", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="pods", instance="web"}', values: '1x20'}
  - {series: 'up{job="pods", instance="db"}', values: '0x20'}
  promql_expr_test:
  - {eval_time: 1m, expr: 'ALERTS'}
  - {eval_time: 20m, expr: 'ALERTS'}

- name: a rolling restart that changes a setting fires nothing
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1 0 0 1x12'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0 stale _ 0x12'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9 stale _ 9x12'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1 stale _ 2x12'}
  - {series: 'process_start_time_seconds{job="prod", instance="zk1"}', values: '0 stale _ 150x12'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1 1 1 0 0 1x12'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0 0 0 stale _ 0x12'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9 9 9 stale _ 9x12'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1 1 1 stale _ 2x12'}
  - {series: 'process_start_time_seconds{job="prod", instance="zk2"}', values: '0 0 0 stale _ 270x12'}
  - {series: 'up{job="prod", instance="zk3"}', values: '1 1 1 1 1 0 0 1x12'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk3"}', values: '0 0 0 0 0 stale _ 0x12'}
  - {series: 'uptime{job="prod", instance="zk3"}', values: '9 9 9 9 9 stale _ 9x12'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk3", key="jute.maxbuffer"}', values: '1 1 1 1 1 stale _ 2x12'}
  - {series: 'process_start_time_seconds{job="prod", instance="zk3"}', values: '0 0 0 0 0 stale _ 390x12'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="PeerUnreachable", level="Warning", peer="1"}', values: '_ 1 1 stale'}
  promql_expr_test:
  - eval_time: 2m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateMemberDown"}', value: 1}
  - {eval_time: 12m, expr: 'count_over_time(ALERTS{alertstate="firing"}[12m])'}
  - {eval_time: 8m, expr: ALERTS}

- name: a dead member has one alert
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1 0x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="PeerUnreachable", level="Warning", peer="2"}', values: '_ 1x20'}
  promql_expr_test:
  - {eval_time: 2m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateMemberDown"}', value: 1}
  alert_rule_test:
  - eval_time: 3m
    alertname: QuorateMemberDown
    exp_alerts:
    - exp_labels: {severity: warning, job: prod, instance: zk2}
      exp_annotations:
        summary: The member zk2 does not reply to Prometheus
        description: Start it, or read its log. If `quorate status` (with the operator, `kubectl quorate status`) says that it serves, the page Targets of Prometheus has the error.
        runbook: docs/operate/troubleshooting.md#memberdown

- name: a member that has never replied is down, too
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="prod", instance="zk2"}', values: '0x20'}
  promql_expr_test:
  - eval_time: 2m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateMemberDown"}', value: 1}

- name: no member replies, as after the expiry of all certificates
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1 0x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0 stale'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1 0x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0 stale'}
  - {series: 'up{job="quorate", instance="zk9"}', values: '0x20'}
  promql_expr_test:
  - {eval_time: 0m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateNoMemberReplies"}', value: 2}

- name: a lost quorum on machines, beside a healthy ensemble
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9 0x9 9x9'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="NoQuorum", level="Outage"}', values: '_ 1x9 stale'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9 0x9 9x9'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="NoLeader", level="Outage"}', values: '_ 1x9 stale'}
  - {series: 'up{job="test", instance="zk4"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="test", instance="zk4"}', values: '0x20'}
  - {series: 'uptime{job="test", instance="zk4"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="test", instance="zk4", key="jute.maxbuffer"}', values: '1x20'}
  promql_expr_test:
  - {eval_time: 1m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 10m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateQuorumLost"}', value: 1}
  - {eval_time: 11m, expr: 'ALERTS'}
  alert_rule_test:
  - eval_time: 2m
    alertname: QuorateQuorumLost
    exp_alerts:
    - exp_labels: {severity: critical, condition: QuorumLost, job: prod}
      exp_annotations:
        summary: Ensemble prod has lost its quorum and rejects writes
        description: Too few voters are available. `quorate status` (with the operator, `kubectl quorate status`) shows the cause for each.
        runbook: docs/operate/troubleshooting.md#noquorum

- name: a lost quorum with the ZooKeeper chart
  interval: 1m
  input_series:
  - {series: 'up{job="zk-metrics", namespace="shop", pod="zk-0", instance="ip0"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="zk-metrics", namespace="shop", pod="zk-0", instance="ip0"}', values: '0x20'}
  - {series: 'uptime{job="zk-metrics", namespace="shop", pod="zk-0", instance="ip0"}', values: '9 0x20'}
  - {series: 'quorate_condition{job="zk-metrics", namespace="shop", pod="zk-0", instance="ip0", code="NoQuorum", level="Outage"}', values: '_ 1x20'}
  promql_expr_test:
  - eval_time: 10m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateQuorumLost"}', value: 1}
  alert_rule_test:
  - eval_time: 2m
    alertname: QuorateQuorumLost
    exp_alerts:
    - exp_labels: {severity: critical, condition: QuorumLost, job: zk-metrics, namespace: shop}
      exp_annotations:
        summary: Ensemble shop/zk-metrics has lost its quorum and rejects writes
        description: Too few voters are available. `quorate status` (with the operator, `kubectl quorate status`) shows the cause for each.
        runbook: docs/operate/troubleshooting.md#noquorum

- name: a lost quorum stays one alert when the operator stops
  interval: 1m
  input_series:
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '9 0x9 9x9'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1", code="NoQuorum", level="Outage"}', values: '_ 1x9 stale'}
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2"}', values: '9 0x9 9x9'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2", code="NoLeader", level="Outage"}', values: '_ 1x9 stale'}
  - {series: 'quorate_ensemble_condition{job="q/quorate-operator", namespace="shop", ensemble="zk", condition="QuorumLost"}', values: '0 1 1 1 stale'}
  - {series: 'quorate_operator_acting{job="q/quorate-operator"}', values: '1 1 1 1 stale'}
  promql_expr_test:
  - eval_time: 3m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateQuorumLost"}', value: 1}
  - eval_time: 4m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateQuorumLost"}', value: 1}
  - eval_time: 9m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateQuorumLost"}', value: 1}
    - {labels: '{alertname="QuorateOperatorDown"}', value: 1}

- name: an operator that has never run is down where its chart is installed
  interval: 1m
  input_series:
  - {series: 'quorate:operator_installed{}', values: '1x9'}
  promql_expr_test:
  - {eval_time: 4m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 5m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateOperatorDown"}', value: 1}

- name: members that start for the first time have lost no quorum
  interval: 1m
  input_series:
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '9 0x9 9x9'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1", code="NoQuorum", level="Outage"}', values: '_ 1x9 stale'}
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2"}', values: '9 0x9 9x9'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-2", instance="ip2", code="NoLeader", level="Outage"}', values: '_ 1x9 stale'}
  - {series: 'quorate_operator_acting{job="q/quorate-operator"}', values: '1x30'}
  - {series: 'quorate_ensemble_condition{job="q/quorate-operator", namespace="shop", ensemble="zk", condition="QuorumLost"}', values: '0x20'}
  - {series: 'quorate_ensemble_quorum{job="q/quorate-operator", namespace="shop", ensemble="zk", state="Unknown"}', values: '1x20'}
  promql_expr_test:
  - {eval_time: 10m, expr: 'ALERTS'}

- name: one member that is cut off is no lost quorum
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="PeerUnreachable", level="Warning", peer="2"}', values: '_ 1x20'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9 0x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="NoQuorum", level="Outage"}', values: '_ 1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="PeerUnreachable", level="Warning", peer="1"}', values: '_ 1x20'}
  promql_expr_test:
  - {eval_time: 2m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateMemberNotServing"}', value: 1}

- name: a member that does not serve for a known cause has the alert of that cause
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9 0x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="NoLeader", level="Outage"}', values: '_ 1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="CannotFollow", level="Warning"}', values: '_ 1x20'}
  promql_expr_test:
  - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateWarning"}', value: 1}
  alert_rule_test:
  - eval_time: 6m
    alertname: QuorateWarning
    exp_alerts:
    - exp_labels: {severity: warning, job: prod, instance: zk2, code: CannotFollow, level: Warning}
      exp_annotations:
        summary: The member zk2 reports CannotFollow
        description: This costs redundancy or speed, or will cost service. `quorate status` (with the operator, `kubectl quorate status`) shows the cause and the remedy.
        runbook: docs/operate/troubleshooting.md#cannotfollow

- name: one incomplete disk beside a quorum is no outage
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9 0x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="DisksIncomplete", level="Outage"}', values: '_ 1x20'}
  promql_expr_test:
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateMemberNotServing"}', value: 1}

- name: a closed election port has one alert
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="PeerUnreachable", level="Warning", peer="3"}', values: '_ 1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk2", code="PeerUnreachable", level="Warning", peer="3"}', values: '_ 1x20'}
  promql_expr_test:
  - {eval_time: 2m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 3m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuoratePeerUnreachable"}', value: 1}

- name: the operator's slow rollout raises nothing
  interval: 1m
  input_series:
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '1 0x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '0 stale'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", code="PeerUnreachable", level="Warning", peer="2"}', values: '_ 1x20'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", code="DnsFails", level="Warning", peer="2"}', values: '_ 1x20'}
  - {series: 'quorate_operator_acting{job="q/quorate-operator"}', values: '1x30'}
  - {series: 'quorate_ensemble_condition{job="q/quorate-operator", namespace="shop", ensemble="zk", condition="Progressing"}', values: '1x20'}
  - {series: 'quorate_ensemble_condition{job="q/quorate-operator", namespace="shop", ensemble="zk", condition="QuorumLost"}', values: '0x20'}
  promql_expr_test:
  - {eval_time: 15m, expr: 'ALERTS'}

- name: a member that the operator reports as down has one alert
  interval: 1m
  input_series:
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '1 0x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-1", instance="ip1"}', values: '0 stale'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", code="PeerUnreachable", level="Warning", peer="2"}', values: '_ 1x20'}
  - {series: 'quorate_operator_acting{job="q/quorate-operator"}', values: '1x30'}
  - {series: 'quorate_ensemble_condition{job="q/quorate-operator", namespace="shop", ensemble="zk", condition="Degraded"}', values: '0 1x20'}
  - {series: 'quorate_ensemble_degraded{job="q/quorate-operator", namespace="shop", ensemble="zk", reason="MemberDown"}', values: '_ 1x20'}
  promql_expr_test:
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateDegraded"}', value: 1}

- name: a member's unknown condition has one alert, although it is in Degraded
  interval: 1m
  input_series:
  - {series: 'up{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '0x20'}
  - {series: 'uptime{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="q/quorate", namespace="shop", ensemble="zk", pod="zk-0", instance="ip0", code="ZoneLost", level="Outage", peer="2"}', values: '_ 1x20'}
  - {series: 'quorate_operator_acting{job="q/quorate-operator"}', values: '1x30'}
  - {series: 'quorate_ensemble_condition{job="q/quorate-operator", namespace="shop", ensemble="zk", condition="Degraded"}', values: '0 1x20'}
  - {series: 'quorate_ensemble_degraded{job="q/quorate-operator", namespace="shop", ensemble="zk", reason="ZoneLost"}', values: '_ 1x20'}
  promql_expr_test:
  - {eval_time: 1m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateOutage"}', value: 1}
  alert_rule_test:
  - eval_time: 2m
    alertname: QuorateOutage
    exp_alerts:
    - exp_labels: {severity: critical, job: q/quorate, namespace: shop, ensemble: zk, pod: zk-0, instance: ip0, code: ZoneLost, level: Outage, peer: 2}
      exp_annotations:
        summary: The member shop/zk-0 reports ZoneLost about server 2
        description: Clients cannot write, or may read wrong data. `quorate status` (with the operator, `kubectl quorate status`) shows the cause and the remedy.
        runbook: docs/operate/troubleshooting.md#zonelost

- name: conditions with alerts of their own raise only those
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="DiskSlow", level="Warning"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="ClientsRejected", level="Warning"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="CrashLoop", level="Warning"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="MemoryNearlyFull", level="Warning"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="SourceInUse", level="Warning"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="TwoLeaders", level="Outage"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="WrongTree", level="Outage"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="CertificateExpired", level="Outage"}', values: '_ 1x12 stale'}
  - {series: 'quorate_condition{job="prod", instance="zk1", code="SourceLost", level="Outage"}', values: '_ 1x12 stale'}
  promql_expr_test:
  - eval_time: 12m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateSlowDisk"}', value: 1}
    - {labels: '{alertname="QuorateClientsRejected"}', value: 1}
    - {labels: '{alertname="QuorateCrashLoop"}', value: 1}
    - {labels: '{alertname="QuorateMemoryNearlyFull"}', value: 1}
    - {labels: '{alertname="QuorateSourceInUse"}', value: 1}
    - {labels: '{alertname="QuorateTwoLeaders"}', value: 1}
    - {labels: '{alertname="QuorateDataDiffers"}', value: 1}
    - {labels: '{alertname="QuorateCertificateExpired"}', value: 1}
    - {labels: '{alertname="QuorateSourceLost"}', value: 1}
  - {eval_time: 14m, expr: 'ALERTS'}

- name: a crash loop shows in the start times
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x20'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'process_start_time_seconds{job="prod", instance="zk1"}', values: '0+60x5 300x15'}
  - {series: 'process_start_time_seconds{job="node", instance="zk1:9100"}', values: '0+60x20'}
  promql_expr_test:
  - {eval_time: 3m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 4m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateCrashLoop"}', value: 1}
  - {eval_time: 8m, expr: 'ALERTS'}

- name: settings differ within an ensemble, not between two
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x40'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x40'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x40'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk1", key="jute.maxbuffer"}', values: '1x40'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x40'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x40'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9x40'}
  - {series: 'quorate_shared_setting{job="prod", instance="zk2", key="jute.maxbuffer"}', values: '1 2x40'}
  - {series: 'up{job="test", instance="zk3"}', values: '1x40'}
  - {series: 'quorate_unsent_bytes{job="test", instance="zk3"}', values: '0x40'}
  - {series: 'uptime{job="test", instance="zk3"}', values: '9x40'}
  - {series: 'quorate_shared_setting{job="test", instance="zk3", key="jute.maxbuffer"}', values: '3x40'}
  promql_expr_test:
  - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 31m
    expr: count by (alertname) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateSettingsDiffer"}', value: 1}

- name: a clock that is an hour slow, beside one that is only seconds fast
  interval: 1m
  input_series:
  - {series: 'up{job="prod", instance="zk1"}', values: '1x10'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk1"}', values: '0x10'}
  - {series: 'uptime{job="prod", instance="zk1"}', values: '9x10'}
  - {series: 'quorate_time_seconds{job="prod", instance="zk1"}', values: '-3600+60x10'}
  - {series: 'up{job="prod", instance="zk2"}', values: '1x10'}
  - {series: 'quorate_unsent_bytes{job="prod", instance="zk2"}', values: '0x10'}
  - {series: 'uptime{job="prod", instance="zk2"}', values: '9x10'}
  - {series: 'quorate_time_seconds{job="prod", instance="zk2"}', values: '20+60x10'}
  promql_expr_test:
  - {eval_time: 4m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 6m
    expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    exp_samples:
    - {labels: '{alertname="QuorateClockDiffers", instance="zk1"}', value: 1}

- name: sidecars without an ensemble, which are no members
  interval: 1m
  input_series:
  - {series: 'quorate_sidecar_connected{job="sidecars", instance="app1"}', values: '1 0x20'}
  - {series: 'quorate_sidecar_login_refused{job="sidecars", instance="app1"}', values: '0x20'}
  - {series: 'sidecar_quorate_sidecar_connected{job="q/quorate-tenant-sidecars", namespace="shop", tenant="cart", instance="ip7"}', values: '1 0x20'}
  - {series: 'sidecar_quorate_sidecar_connected{job="q/quorate-sidecars", namespace="shop", ensemble="zk", instance="ip8"}', values: '1 0x20'}
  - {series: 'up{job="copies", instance="app2"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="copies", instance="app2"}', values: '0x20'}
  - {series: 'uptime{job="copies", instance="app2"}', values: '9 0x20'}
  - {series: 'quorate_shared_setting{job="copies", instance="app2", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_sidecar_connected{job="copies", instance="app2"}', values: '1 0x20'}
  - {series: 'quorate_condition{job="copies", instance="app2", code="NoQuorum", level="Outage"}', values: '_ 1x20'}
  promql_expr_test:
  - {eval_time: 2m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateSidecarDisconnected"}', value: 4}

- name: renewed bundles that do not work, in sidecars with and without their ensemble
  interval: 1m
  input_series:
  - {series: 'quorate_sidecar_connected{job="sidecars", instance="app1"}', values: '1x20'}
  - {series: 'quorate_sidecar_bundle_refused{job="sidecars", instance="app1"}', values: '0 1x20'}
  - {series: 'sidecar_quorate_sidecar_connected{job="q/quorate-tenant-sidecars", namespace="shop", tenant="cart", instance="ip7"}', values: '1x20'}
  - {series: 'sidecar_quorate_sidecar_bundle_refused{job="q/quorate-tenant-sidecars", namespace="shop", tenant="cart", instance="ip7"}', values: '0 1x20'}
  - {series: 'quorate_sidecar_connected{job="sidecars", instance="app2"}', values: '1 1 1 1 1 0x20'}
  - {series: 'quorate_sidecar_bundle_refused{job="sidecars", instance="app2"}', values: '0 1x20'}
  promql_expr_test:
  - {eval_time: 5m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateSidecarBundleRefused"}', value: 2}
    - {labels: '{alertname="QuorateSidecarDisconnected"}', value: 1}

- name: a sidecar with a copy that has ended is no member either
  interval: 1m
  input_series:
  - {series: 'up{job="copies", instance="app1"}', values: '1 0x20'}
  - {series: 'quorate_unsent_bytes{job="copies", instance="app1"}', values: '0 stale'}
  - {series: 'quorate_sidecar_connected{job="copies", instance="app1"}', values: '1 stale'}
  - {series: 'up{job="copies", instance="app2"}', values: '0x20'}
  - {series: 'up{job="copies", instance="app3"}', values: '1x20'}
  - {series: 'quorate_unsent_bytes{job="copies", instance="app3"}', values: '0x20'}
  - {series: 'uptime{job="copies", instance="app3"}', values: '9x20'}
  - {series: 'quorate_shared_setting{job="copies", instance="app3", key="jute.maxbuffer"}', values: '1x20'}
  - {series: 'quorate_sidecar_connected{job="copies", instance="app3"}', values: '1x20'}
  promql_expr_test:
  - {eval_time: 15m, expr: 'ALERTS'}

- name: a tenant that is locked out has one alert for its resource and its sidecars
  interval: 1m
  input_series:
  - {series: 'quorate_tenant_locked_out{job="q/quorate-operator", namespace="shop", tenant="cart"}', values: '0 1x20'}
  - {series: 'sidecar_quorate_sidecar_connected{job="q/quorate-tenant-sidecars", namespace="shop", tenant="cart", instance="ip7"}', values: '1 1 1 0x20'}
  - {series: 'sidecar_quorate_sidecar_login_refused{job="q/quorate-tenant-sidecars", namespace="shop", tenant="cart", instance="ip7"}', values: '0 0 0 1x20'}
  promql_expr_test:
  - {eval_time: 2m, expr: 'ALERTS{alertstate="firing"}'}
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateTenantLockedOut"}', value: 1}
  alert_rule_test:
  - eval_time: 3m
    alertname: QuorateTenantLockedOut
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, tenant: cart}
      exp_annotations:
        summary: The tenant shop/cart cannot log in
        description: Its applications are locked out. On machines, renew its bundle, or the members' logins. With the operator, the condition Ready of the CoordinationTenant names the cause.
        runbook: docs/operate/troubleshooting.md#my-client-cannot-connect

- name: a sidecar's login is refused on a machine
  interval: 1m
  input_series:
  - {series: 'quorate_sidecar_connected{job="sidecars", instance="app1"}', values: '1 0x20'}
  - {series: 'quorate_sidecar_login_refused{job="sidecars", instance="app1"}', values: '0 1x20'}
  promql_expr_test:
  - eval_time: 15m
    expr: count by (alertname) (ALERTS)
    exp_samples:
    - {labels: '{alertname="QuorateTenantLockedOut"}', value: 1}
  alert_rule_test:
  - eval_time: 3m
    alertname: QuorateTenantLockedOut
    exp_alerts:
    - exp_labels: {severity: critical, job: sidecars, instance: app1}
      exp_annotations:
        summary: The sidecar app1 cannot log in
        description: Its applications are locked out. On machines, renew its bundle, or the members' logins. With the operator, the condition Ready of the CoordinationTenant names the cause.
        runbook: docs/operate/troubleshooting.md#my-client-cannot-connect
