//! Simulates the EndpointSlices of the client Service, whose controller may lag behind the pods.

use std::collections::BTreeSet;

use super::World;
use crate::base::ServerId;
use crate::desired_state::Pool;
use crate::observe::observed_state::PodSummary;

/// The pods that the client Service sends connections to.
#[derive(Clone, Default)]
pub(in crate::plan::tests) struct EndpointSlices {
    /// UIDs of the listed pods.
    pub(super) listed: BTreeSet<String>,
    /// Time until which the controller updates nothing.
    frozen_until_ms: i64,
    /// Whether the operator lacks the right to list them.
    pub(in crate::plan::tests) is_forbidden: bool,
}

impl World {
    /// Stops the controller for a while, as an outage of the API server does.
    pub(in crate::plan::tests) fn freeze_endpoints(&mut self, seconds: u32) {
        self.endpoints.frozen_until_ms = self.now_ms + i64::from(seconds) * 1_000;
    }

    pub(in crate::plan::tests) fn update_endpoints(&mut self) {
        if self.now_ms >= self.endpoints.frozen_until_ms {
            let ready = self.pods.iter().filter(|pod| pod.ready_since_ms.is_some());
            self.endpoints.listed = ready.map(|pod| pod.uid.clone()).collect();
        }
    }

    /// Checks that a rollout stops no serving member while clients cannot reach the one before it.
    pub(super) fn check_listing(&self, server: ServerId) {
        let serves = |pod: &PodSummary| pod.ready_since_ms.is_some();
        let is_next = |pod: &&PodSummary| self.desired.id(pod.pool, pod.ordinal) == server;
        let Some(next) = self.pods.iter().find(is_next).filter(|pod| serves(pod)) else { return };

        let is_new = |pool: Pool| {
            let stable = self.sets.get(&pool).and_then(|set| set.stable.as_ref());
            stable.is_some_and(|stable| crate::plan::view::template_hash(stable) != self.wanted_hash(pool))
        };
        if !is_new(next.pool)
            || self.leader.is_none()
            || self.endpoints.is_forbidden
            || self.orders.accepted_outage.is_some()
        {
            return;
        }

        let last = self.pods.iter().filter(|pod| serves(pod)).max_by_key(|pod| pod.created_ms);
        let Some(last) = last.filter(|last| last.uid != next.uid) else { return };
        let is_awaited =
            last.ready_for_ms(self.now_ms).is_some_and(|ms| ms <= self.desired.rollout.member_timeout.0);
        assert!(
            !is_awaited || self.endpoints.listed.contains(&last.uid),
            "server {server} is restarted before the Service lists pod {}\n{}",
            last.name,
            self.trace
        );
    }
}
