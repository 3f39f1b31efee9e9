//! Simulates the StatefulSet of an application whose pods run the members, and its owner.

use std::collections::BTreeSet;

use super::World;
use crate::desired_state::Pool;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::StatefulSetSummary;
use crate::plan::injected_members::replace_blocker;
use crate::plan::view::template_hash;
use crate::render;

impl World {
    /// Gives the application as many pods as the spec has members, with the templates that the webhook would read.
    pub(in crate::plan::tests) fn update_application(&mut self) {
        let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-config".to_owned() };
        let config = self.objects.get(&key).filter(|_| self.desired.workload.application().is_some());
        let Some((config, template)) = config.zip(config.and_then(render::next_member_template)) else {
            return;
        };

        // The owner scales down only after the operator has taken the votes.
        let voters = self.members.voters().count() as u32;
        let set = StatefulSetSummary {
            replicas: self.desired.size.max(voters),
            template,
            stable: render::member_template(config),
            claims: Vec::new(),
            migrating: BTreeSet::new(),
            refusal: None,
        };
        self.sets.insert(Pool::Voters, set);
    }

    /// Replaces the next pod of the application if the status asks for that, and the webhook allows it.
    pub(in crate::plan::tests) fn restart_application(&mut self) {
        let Some(set) =
            self.sets.get(&Pool::Voters).filter(|_| self.status.rollout.stage == "WaitingForRestart")
        else {
            return;
        };
        let outdated = self.pods.iter().filter(|pod| pod.template_hash != template_hash(&set.template));
        let Some(pod) = outdated.max_by_key(|pod| pod.ordinal).cloned() else { return };
        if replace_blocker(&self.desired, &self.observe(), pod.ordinal, self.now_ms).is_none() {
            self.check_restart(self.desired.id(pod.pool, pod.ordinal));
            self.kill(&pod.name);
        }
    }
}
