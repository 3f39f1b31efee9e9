//! Injects faults: outdated caches, lost and repeated calls, crashes of the operator, and faults of the members.
//!
//! In: a [`World`] with a seed. Out: reconciles like those of `pass`, with random faults.
//!
//! Invariants:
//! * an action is rejected where the API server, a member or the check before a deletion would reject it;
//! * faults alone never lose data: a disk is wiped only while every voter has all transactions.
//!
//! See also: the checks during the faults (`cluster`, `world`), the edits (`tests::hostile`).

use super::World;
use crate::apply::revalidate::deletes_the_same;
use crate::base::ServerId;
use crate::base::rng::Rng;
use crate::desired_state::EffectiveState;
use crate::observe::observed_state::{ObservedState, PlanState};
use crate::plan::{Plan, PlanAction, effective_state, plan};
use crate::status::status;

/// Number of previous states that a cache may still return.
const PAST: usize = 6;

/// Source of random faults.
#[derive(Clone)]
pub(in crate::plan::tests) struct FaultInjector {
    pub(in crate::plan::tests) dice: Rng,
    past: Vec<ObservedState>,
}

impl World {
    /// Starts to inject faults; `None` stops it.
    pub(in crate::plan::tests) fn turn(&mut self, seed: Option<u64>) {
        self.hostility = seed.map(|seed| FaultInjector { dice: Rng::new(seed), past: Vec::new() });
        if self.hostility.is_none() {
            self.confirm_copy();
        }
    }

    /// Empties the cache, which never has objects of a resource that was deleted.
    pub(super) fn forget_past(&mut self) {
        self.hostility.iter_mut().for_each(|faults| faults.past.clear());
    }

    fn roll(&mut self, sides: u64) -> u64 {
        self.hostility.as_mut().expect("faults are injected").dice.below(sides)
    }

    /// Plans with a cached state first, then with the current one, and executes each action with possible faults.
    pub(super) fn hostile_pass(&mut self) -> Plan {
        self.disturb();
        let now = self.observe();
        let known = self.hostility.as_mut().expect("faults are injected");
        known.past.insert(0, now.clone());
        known.past.truncate(PAST);
        let age = known.dice.below(known.past.len() as u64) as usize;

        // Status, memory and annotations are never outdated.
        let old = ObservedState {
            status: now.status,
            memory: now.memory,
            orders: now.orders,
            ..known.past[age].clone()
        };
        let desired = effective_state(&self.desired, &old);
        let seen = plan(&desired, &old, self.now_ms);
        if seen.actions.is_empty() {
            self.memory = seen.memory.clone();
            return seen;
        }

        let observed = self.observe();
        let desired = effective_state(&self.desired, &observed);
        let plan = plan(&desired, &observed, self.now_ms);
        self.status = status(&desired, &observed, &plan, self.now_ms);
        self.check_memory_advice();
        self.memory = plan.memory.clone();

        for action in &plan.actions {
            // Time passes between the observation and each action.
            (0..self.roll(3)).for_each(|_| self.second());
            let fate = self.roll(12);
            let times = match fate {
                // The operator crashes before the call, or the call is lost.
                0 | 1 => 0,
                2 => 2,
                _ => 1,
            };
            for _ in 0..times {
                if !self.is_refused(action, &desired) {
                    self.perform(action, &desired, &observed);
                }
            }
            if fate == 0 || fate == 3 {
                self.say("the operator dies".to_owned());
                self.memory = PlanState::default();
            }
            if matches!(fate, 0 | 1 | 3) {
                break;
            }
        }

        self.check();
        plan
    }

    /// Returns whether the API server, a member or the check before a deletion would reject an action.
    fn is_refused(&self, action: &PlanAction, desired: &EffectiveState) -> bool {
        match action {
            PlanAction::Create(object) => self.objects.contains_key(&object.key()),
            PlanAction::Delete { .. } | PlanAction::RestartPod { .. } | PlanAction::Recreate { .. } => {
                let plan = plan(desired, &self.observe(), self.now_ms);
                !plan.actions.iter().any(|other| deletes_the_same(action, other))
            }
            PlanAction::Reconfigure { from, .. } => self.leader.is_none() || *from != self.members.version,
            PlanAction::TransferLeadership { from, to, .. } => {
                let is_up = self.up().contains(to) && self.disks.get(to).is_some_and(|disk| disk.level);
                self.leader.is_none_or(|(leader, ..)| leader != *from) || !is_up
            }
            // The write names the version of a Secret that was deleted.
            PlanAction::Apply(object) => self.identity.is_none() && object.key().name == "main-identity",
            PlanAction::UpdateCertificates { .. }
            | PlanAction::Drain { .. }
            | PlanAction::CloseRoot { .. }
            | PlanAction::ShedConnections { .. } => false,
        }
    }

    /// Injects a random fault: kills a pod, wipes a disk while every voter has all transactions, deletes the identity, edits
    /// objects, or delays the EndpointSlices.
    fn disturb(&mut self) {
        if self.roll(20) == 0 {
            self.confirm_copy();
        }

        let pods = self.pods.len() as u64;
        if pods == 0 {
            return;
        }
        let name = {
            let index = self.roll(pods) as usize;
            self.pods[index].name.clone()
        };

        let index = self.roll(100);
        match self.roll(40) {
            0 | 1 => self.kill(&name),
            2 => {
                let up = self.up();
                let is_level = |id| up.contains(&id) && self.disks.get(&id).is_some_and(|disk| disk.level);
                let voters: Vec<ServerId> = self.members.voters().map(|member| member.id).collect();
                let is_whole = self.leader.is_some() && voters.iter().copied().all(is_level);
                if is_whole && voters.len() >= 3 {
                    self.say(format!("the disk of {name} is lost"));
                    self.wipe(&name);
                }
            }
            // Without the status, nobody knows the id of disks whose servers do not run.
            3 if !self.status.ensemble_id.is_empty() && self.has_data() => {
                self.say("the identity's Secret is deleted".to_owned());
                self.delete_identity();
            }
            4 | 5 => self.edit_object(index),
            6 | 7 => self.strip_owners(index),
            8 if index < 20 => self.restore_copy(),
            9 | 10 => self.freeze_endpoints(index as u32),
            _ => {}
        }
    }
}
