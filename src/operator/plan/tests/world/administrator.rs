//! Simulates what an administrator does by hand.

use super::World;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::PodState;

impl World {
    /// Sets the annotation for which the rollout is waiting.
    pub(in crate::plan::tests) fn approve(&mut self) {
        let message = self.plan().0.progress.rollout.message;
        let (_, answer) = message.split_once("quorate.dev/approved=").expect("an annotation is asked for");
        self.orders.approved = Some(answer.to_owned());
    }

    /// Runs the command that accepts an outage, if the status has one.
    pub(in crate::plan::tests) fn accept_outage(&mut self) {
        if let Some((_, rollout)) = self.status.rollout.message.split_once("quorate.dev/accept-outage=") {
            self.orders.accepted_outage = Some(rollout.to_owned());
        }
    }

    /// Drains the node with the local volume of a pod.
    pub(in crate::plan::tests) fn drain(&mut self, name: &str) {
        self.drained.insert(name.to_owned());
        self.kill(name);
    }

    /// Sets or removes the annotation that pauses the operator.
    pub(in crate::plan::tests) fn pause(&mut self, pause: Option<()>) {
        self.orders.pause = pause;
    }

    /// Creates a foreign object with this kind and name.
    pub(in crate::plan::tests) fn occupy(&mut self, name: &str) {
        let kinds = [
            ObjectKind::Secret,
            ObjectKind::ConfigMap,
            ObjectKind::Service,
            ObjectKind::StatefulSet,
            ObjectKind::PodDisruptionBudget,
        ];
        let (kind, name) = name.split_once(' ').expect("a kind and a name");
        let kind = kinds.into_iter().find(|known| format!("{known:?}") == kind).expect("a kind");
        self.foreign.insert(ObjectKey { kind, name: name.to_owned() }, "Deployment other".to_owned());
    }

    /// Deletes the Secret with the identity, as an administrator might.
    pub(in crate::plan::tests) fn delete_identity(&mut self) {
        self.identity = None;
        let running = self.pods.iter().filter(|pod| pod.condition == PodState::Running);
        self.with_old_password.extend(running.map(|pod| pod.uid.clone()));
        self.objects.retain(|key, _| key.name != "main-identity");
    }

    /// Logs the objects that would remain if the resource was deleted now.
    pub(in crate::plan::tests) fn list_retained(&mut self) {
        let is_owned = |object: &serde_json::Value| {
            object
                .pointer("/metadata/ownerReferences/0")
                .is_some_and(|owner| owner["kind"] == "CoordinationEnsemble")
        };
        let kept = self.objects.iter().filter(|(_, object)| !is_owned(object)).map(|(key, _)| &key.name[..]);
        let kept = kept.collect::<Vec<_>>().join(", ");
        self.say(format!("if it is deleted, there remain: {kept}"));
    }
}
