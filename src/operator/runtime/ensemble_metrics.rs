//! Exports the state of every ensemble as metrics, for dashboards and alerts.
//!
//! Invariants:
//! * a deleted ensemble has no metrics;
//! * only the active operator exports them.
//!
//! See also: the operator's own metrics (`health`), those of the servers (`report::metrics`).

use kube::ResourceExt as _;
use prometheus::proto::MetricFamily;
use prometheus::{Registry, register_int_gauge_vec_with_registry};

use crate::crd::{ConditionStatus, ConditionType, CoordinationEnsemble};

/// Returns the metrics of these ensembles.
pub fn gather<'a>(ensembles: impl Iterator<Item = &'a CoordinationEnsemble>) -> Vec<MetricFamily> {
    let registry = Registry::new();
    let gauge = |name: &str, help: &str, more: &[&str]| {
        let labels = [&["namespace", "ensemble"], more].concat();
        register_int_gauge_vec_with_registry!(name, help, &labels, registry).expect("metric names are unique")
    };

    let condition = gauge(
        "quorate_ensemble_condition",
        "Conditions of an ensemble: 1 for True, 0 for False, -1 for Unknown.",
        &["condition"],
    );
    let degraded = gauge(
        "quorate_ensemble_degraded",
        "1 for the reason of the condition Degraded, while that is True.",
        &["reason"],
    );
    let quorum = gauge("quorate_ensemble_quorum", "1 for the state of the quorum.", &["state"]);
    let stage = gauge("quorate_ensemble_rollout", "1 for the stage of the rollout.", &["stage"]);
    let desired = gauge("quorate_ensemble_members_desired", "Members in the spec, without observers.", &[]);
    let ready = gauge("quorate_ensemble_members_ready", "Ready members, without observers.", &[]);
    let can_lose =
        gauge("quorate_ensemble_can_lose", "Voters that may fail without a loss of the quorum.", &[]);
    let backup = gauge(
        "quorate_ensemble_backup_timestamp_seconds",
        "Time at which the last successful backup was complete, in seconds since 1970; 0 if there is none.",
        &[],
    );
    let backup_due = gauge(
        "quorate_ensemble_backup_due_timestamp_seconds",
        "Time at which the schedule asks for the backup after the last successful one, in seconds since 1970.",
        &[],
    );

    for ensemble in ensembles {
        let (namespace, name) = (ensemble.namespace().unwrap_or_default(), ensemble.name_any());
        let one = [namespace.as_str(), name.as_str()];
        let of = |more: &str| [one[0].to_owned(), one[1].to_owned(), more.to_owned()];
        desired.with_label_values(&one).set(ensemble.spec.replicas.into());

        let Some(status) = &ensemble.status else { continue };
        ready.with_label_values(&one).set(status.ready_replicas.into());
        can_lose.with_label_values(&one).set(status.quorum.can_lose.into());
        if ensemble.spec.backup.is_some() {
            let last = status.backup.last_successful_time.as_ref().map_or(0, |time| time.0.as_second());
            backup.with_label_values(&one).set(last);
        }
        if let Some(due) = &status.backup.due_time {
            backup_due.with_label_values(&one).set(due.0.as_second());
        }
        quorum.with_label_values(&of(&status.quorum.state)).set(1);
        stage.with_label_values(&of(&status.rollout.stage)).set(1);

        for entry in &status.conditions {
            let value = match ConditionStatus::parse(&entry.status) {
                Some(ConditionStatus::True) => 1,
                Some(ConditionStatus::False) => 0,
                Some(ConditionStatus::Unknown) | None => -1,
            };
            condition.with_label_values(&of(&entry.type_)).set(value);
            if entry.type_ == ConditionType::Degraded && value == 1 {
                degraded.with_label_values(&of(&entry.reason)).set(1);
            }
        }
    }
    registry.gather()
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use serde_json::json;

    use super::*;

    #[test]
    fn metrics_cover_conditions_quorum_and_rollout() {
        let ensemble = |name: &str, status| -> CoordinationEnsemble {
            let resource = json!({
                "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble",
                "metadata": {"name": name, "namespace": "shop"}, "spec": {"replicas": 3}, "status": status,
            });
            serde_json::from_value(resource).expect("it is an ensemble")
        };
        let condition = json!({"type": "QuorumLost", "status": "True", "reason": "VotersRestarting",
                               "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let degraded = json!({"type": "Degraded", "status": "True", "reason": "OOMKilled",
                              "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let lost = json!({"readyReplicas": 1, "quorum": {"state": "Lost"}, "rollout": {"stage": "Repair"},
                          "conditions": [condition, degraded]});
        let ensembles = [ensemble("main", lost), ensemble("new", json!(null))];

        let text = TextEncoder::new().encode_to_string(&gather(ensembles.iter())).expect("it is text");
        for line in [
            r#"quorate_ensemble_condition{condition="QuorumLost",ensemble="main",namespace="shop"} 1"#,
            r#"quorate_ensemble_degraded{ensemble="main",namespace="shop",reason="OOMKilled"} 1"#,
            r#"quorate_ensemble_quorum{ensemble="main",namespace="shop",state="Lost"} 1"#,
            r#"quorate_ensemble_rollout{ensemble="main",namespace="shop",stage="Repair"} 1"#,
            r#"quorate_ensemble_members_ready{ensemble="main",namespace="shop"} 1"#,
            r#"quorate_ensemble_members_desired{ensemble="new",namespace="shop"} 3"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }
}
