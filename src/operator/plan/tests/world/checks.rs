//! Checks the invariants of the simulation, and compares it with the spec.
//!
//! In: a [`World`]. Out: a failed test, or the first difference.
//!
//! Invariants:
//! * a check changes nothing;
//! * each case that a check excuses is in `docs/reference/limits.md`, under "What can cost the quorum".
//!
//! See also: old disks (`cluster`), TLS (`tls`).

use std::collections::BTreeSet;

use super::{DataOrigin, World};
use crate::base::ServerId;
use crate::desired_state::Pool;
use crate::observe::observed_state::{PodSummary, PvcSummary, PvcUsage};
use crate::plan::{EnsembleView, effective_state};

impl World {
    /// Checks the restart of a pod, whatever its reason, against the true state of the servers.
    pub(super) fn check_restart(&self, server: ServerId) {
        if let Some(disk) = self.disks.get(&server).filter(|disk| disk.origin == DataOrigin::Source) {
            let mut others = self.members.members.keys().filter(|id| **id != server);
            let is_safe = others.all(|id| self.follows_source(*id)) && self.standby_phases.is_empty();
            let has_data = disk.has_followed && self.up().contains(&server);
            return assert!(is_safe || !has_data, "standby {server} is restarted too early\n{}", self.trace);
        }

        let mut serving = self.electors();
        let is_serving_voter =
            self.members.is_quorum(&serving) && self.members.is_voter(server) && serving.remove(&server);
        let target = self.wanted_hash(Pool::Voters);
        let is_accepted = self.orders.accepted_outage.as_ref().is_some_and(|it| it.starts_with(&target));
        if !is_serving_voter || is_accepted {
            return;
        }

        // A member that has given up its vote for a migration does not make the ensemble one of two voters.
        let voters = self.members.voters().count() + self.moving.len();
        assert!(
            voters <= 2 || self.members.is_quorum(&serving),
            "restarting server {server} ends the service\n{}",
            self.trace
        );

        let absent = self.restarting.iter().find(|id| **id != server && self.members.is_voter(**id));
        assert_eq!(absent, None, "server {server} is restarted before another is back\n{}", self.trace);

        let is_defective = |pod: &PodSummary| {
            self.placements[&pod.uid].is_defective() && pod.template_hash == self.wanted_hash(pod.pool)
        };
        assert!(!self.pods.iter().any(is_defective), "a defect spreads to server {server}\n{}", self.trace);
    }

    /// Checks what must hold after every reconcile.
    pub(super) fn check(&self) {
        self.check_credentials();
        assert!(
            self.unconfirmed_copy.is_none() || self.up().is_empty(),
            "members of a copy start unasked\n{}",
            self.trace
        );
        let voters = self.members.voters().count();
        let holds_odd = self.spec.pointer("/membership/evenReplicas").is_none();
        let whole = voters + self.moving.len();
        assert!(!holds_odd || whole % 2 == 1 || whole == 0, "an even number of voters\n{}", self.trace);
        let desired = &self.desired;
        for member in self.members.voters() {
            let Some((pool, ordinal)) = desired.locate(member.id) else { continue };
            let set = self.sets.get(&pool);
            // A hibernated ensemble stays so until its pods are created again, whatever its spec says by then.
            let hibernates = |replicas| desired.size == 0 || replicas == 0;
            let is_kept = set.is_none_or(|set| hibernates(set.replicas) || ordinal < set.replicas);
            assert!(is_kept, "server {} votes and its pod was given up", member.id);
        }
    }

    /// Returns the first difference from the spec: other members, or a pod that is not ready on the target template.
    pub(super) fn difference(&self) -> Option<String> {
        if let Some(key) = self.edited.first() {
            return Some(format!("{:?} {} was edited", key.kind, key.name));
        }

        let desired = &self.desired;
        let ids = |votes: bool| -> BTreeSet<ServerId> {
            self.members.members.keys().copied().filter(|id| self.members.is_voter(*id) == votes).collect()
        };
        if (ids(true), ids(false)) != (desired.voter_ids(), desired.observer_ids()) {
            return Some("the members are others".to_owned());
        }
        if self.pods.len() as u32 != desired.size + desired.observers {
            return Some(format!("there are {} pods", self.pods.len()));
        }

        let is_as_asked = |claim: &PvcSummary| {
            let class = desired.requested_class(claim.volume());
            class.is_none() || claim.class.as_ref() == class || claim.attachment == PvcUsage::Detached
        };
        if desired.voters > 2 && !self.claims.values().all(is_as_asked) {
            return Some("a claim has another class".to_owned());
        }

        let lacks_log = |pod: &&PodSummary| pod.pool == Pool::Voters && !pod.has_log_claim;
        if let Some(pod) = self.pods.iter().find(lacks_log).filter(|_| desired.data_log.is_some()) {
            return Some(format!("pod {} has no volume for the log", pod.name));
        }

        if let Some(pod) = self.pods.iter().find(|pod| pod.ready_since_ms.is_none()) {
            return Some(format!("pod {} is not ready", pod.name));
        }
        // Last, because the view renders the templates, which takes most of the model's time.
        let pod = self.with_view(|view| {
            self.pods.iter().find(|pod| pod.template_hash != view.templates(pod.pool).target_hash)
        })?;
        Some(format!("pod {} is outdated", pod.name))
    }

    pub(super) fn wanted_hash(&self, pool: Pool) -> String {
        self.with_view(|view| view.templates(pool).target_hash.clone())
    }

    fn with_view<T>(&self, read: impl FnOnce(&EnsembleView<'_>) -> T) -> T {
        let observed = self.observe();
        let desired = effective_state(&self.desired, &observed);
        read(&EnsembleView::new(&desired, &observed, self.now_ms).expect("the identity is well formed"))
    }
}
