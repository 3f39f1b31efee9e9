//! The warning about `kubectl rollout restart` of an ensemble's StatefulSet, which has no effect: only the operator replaces
//! members, one at a time.
//!
//! Invariants:
//! * an operator that starts later does not warn about an old command.
//!
//! See also: writing the event (`reconcile`), restarts (`plan::restarts::rollout`).

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::desired_state::RequestedState;
use super::object::{ObjectKind, Objects};

/// The annotation of the pod template that `kubectl rollout restart` sets to the present time.
const RESTARTED_AT: &str = "/spec/template/metadata/annotations/kubectl.kubernetes.io~1restartedAt";
/// Age at which a command is old. Reconciles follow a change within seconds.
const OLD_MS: i64 = 300_000;

/// A command that had no effect.
#[derive(Clone, Debug, PartialEq)]
pub struct IgnoredRestart {
    /// Time of the command, as kubectl wrote it.
    pub restarted_at: String,
    pub set: ObjectReference,
    /// The command that restarts the members.
    pub note: String,
}

/// Returns the last `kubectl rollout restart` of one of the StatefulSets, unless it is old.
pub fn ignored_restart(requested: &RequestedState, objects: &Objects, now_ms: i64) -> Option<IgnoredRestart> {
    // The annotation stays in the template for good, so only its time shows whether the command is recent.
    let sets = objects.iter().filter(|(key, _)| key.kind == ObjectKind::StatefulSet);
    let given = sets.filter_map(|(key, set)| {
        let restarted_at = set.pointer(RESTARTED_AT)?.as_str()?;
        let time_ms = restarted_at.parse::<Timestamp>().ok()?.as_millisecond();
        (now_ms - time_ms < OLD_MS).then_some((time_ms, restarted_at, key, set))
    });
    let (_, restarted_at, key, set) = given.max_by_key(|(time_ms, ..)| *time_ms)?;

    let name = &requested.name;
    Some(IgnoredRestart {
        restarted_at: restarted_at.to_owned(),
        set: ObjectReference {
            api_version: Some("apps/v1".to_owned()),
            kind: Some("StatefulSet".to_owned()),
            name: Some(key.name.clone()),
            namespace: Some(requested.namespace.clone()),
            uid: set.pointer("/metadata/uid").and_then(Value::as_str).map(str::to_owned),
            ..ObjectReference::default()
        },
        note: format!(
            "no pod restarts, since only the operator replaces the members of {name}, one at a time. Run `kubectl quorate rollout \
             restart {name}`, or without the plugin: kubectl patch ens/{name} --type=merge -p \
             '{{\"spec\":{{\"rollout\":{{\"restartAt\":\"{restarted_at}\"}}}}}}'"
        ),
    })
}
