//! Simulates `kubectl quorate restore --replace-data` and `--undo`, and what servers do with these orders.
//!
//! Invariants:
//! * other data is served only after the longest session timeout without a leader;
//! * no disk with data is shut out by its ensemble id.
//!
//! See also: the stories (`tests::restores`).

use std::collections::BTreeMap;

use super::{DataOrigin, World};
use crate::api::restore::{DiskOrder, RestoreAction, RestoreOrder};
use crate::base::{Epoch, ServerId};
use crate::identity::Identity;
use crate::observe::observed_state::PlanState;
use crate::plan::effective_state;
use crate::status::status;

/// The default of `maxSessionTimeout`.
const SESSION_TIMEOUT_MS: i64 = 40_000;
/// The name of the data that the ensemble has written itself.
const OWN: &str = "own";

/// What the orders have done.
#[derive(Clone, Default)]
pub(in crate::plan::tests) struct RestoreHistory {
    /// By incarnation.
    disks: BTreeMap<String, DiskData>,
    /// The orders that a starting server has read.
    known: Vec<RestoreOrder>,
    /// The names of the data that leaders have served, in this order.
    pub(in crate::plan::tests) served: Vec<String>,
    last_served_ms: i64,
}

#[derive(Clone, Default)]
struct DiskData {
    /// The checksum of the backup that it has; `None` for the ensemble's own data.
    backup: Option<String>,
    /// The same before the last restore.
    replaced: Option<Option<String>>,
    /// Its ensemble id, if that is not the current one.
    former_id: Option<String>,
}

impl World {
    /// Orders the restore of a backup that is staged on the disks of these servers. Returns the order.
    pub(in crate::plan::tests) fn replace_data(&mut self, checksum: &str, ids: &[i64]) -> RestoreOrder {
        let disks = ids.iter().map(|id| self.disks[&ServerId(*id)].incarnation.clone()).collect();
        self.order(RestoreAction::Restore { checksum: checksum.to_owned(), replaces_data: true }, disks)
    }

    /// Orders the undo of a restore.
    pub(in crate::plan::tests) fn undo_restore(&mut self) -> RestoreOrder {
        let last = self.restores.known.last().expect("there was a restore").clone();
        self.order(RestoreAction::Undo { since: last.epoch }, last.disks)
    }

    fn order(&mut self, action: RestoreAction, disks: Vec<String>) -> RestoreOrder {
        let order = RestoreOrder { ensemble_id: self.ensemble_id.clone(), action, disks, epoch: Epoch(0) };
        self.annotate(Some(order.clone()));
        order
    }

    /// Sets or removes the annotation with the order.
    pub(in crate::plan::tests) fn annotate(&mut self, order: Option<RestoreOrder>) {
        self.orders.replace_data = order;
    }

    /// Reconciles once a second, with an operator that dies after so many actions of each plan.
    pub(in crate::plan::tests) fn pass_time_with_crashes(&mut self, seconds: u32, actions: usize) {
        for _ in 0..seconds {
            let (plan, observed) = self.plan();
            let desired = effective_state(&self.desired, &observed);
            self.status = status(&desired, &observed, &plan, self.now_ms);
            for action in plan.actions.iter().take(actions) {
                self.perform(action, &desired, &observed);
            }
            self.memory = PlanState::default();
            self.check();
            self.second();
        }
    }

    /// Returns the first order in an identity that no server has read yet.
    pub(super) fn unread_order(&self, identity: &Identity) -> Option<RestoreOrder> {
        let mut orders = identity.retired.iter().filter_map(|line| RestoreOrder::parse(line));
        orders.find(|order| self.restores.known.iter().all(|known| known.ensemble_id != order.ensemble_id))
    }

    /// Lets a starting server obey the orders that its disk has missed.
    pub(in crate::plan::tests) fn obey_orders(&mut self, id: ServerId) {
        let identity = self.identity.clone().expect("a server starts only with the Secret");
        while let Some(order) = self.unread_order(&identity) {
            assert!(self.leader.is_none(), "the data is replaced beside a leader\n{}", self.trace);
            for disk in self.disks.values() {
                let data = self.restores.disks.entry(disk.incarnation.clone()).or_default();
                data.former_id.get_or_insert_with(|| order.ensemble_id.clone());
            }
            self.ensemble_id.clone_from(&identity.ensemble_id);
            (self.members, self.epoch) = (identity.members.clone(), order.epoch.0);
            self.restores.known.push(order);
        }

        let Some(disk) = self.disks.get_mut(&id) else { return };
        let data = self.restores.disks.entry(disk.incarnation.clone()).or_default();
        let Some(former_id) = data.former_id.take() else { return };
        let order = DiskOrder::find(&identity.retired.join("\n"), &former_id, &disk.incarnation);
        match order.unwrap_or_else(|| panic!("server {id} refuses its disk\n{}", self.trace)) {
            DiskOrder::Retire => return drop(self.disks.remove(&id)),
            DiskOrder::Apply(RestoreOrder { action: RestoreAction::Restore { checksum, .. }, .. }) => {
                data.replaced = Some(data.backup.replace(checksum));
                (disk.level, disk.origin) = (true, DataOrigin::Backup);
            }
            DiskOrder::Apply(RestoreOrder { action: RestoreAction::Undo { .. }, .. }) => {
                data.backup = data.replaced.take().unwrap_or(data.backup.take());
            }
        }
        disk.config = Some(self.members.clone());
    }

    /// Gives the leader's data to the servers that follow it, and checks that no lock can have two holders.
    pub(in crate::plan::tests) fn check_served_data(&mut self) {
        let Some((leader, ..)) = self.leader else { return };
        let disks: Vec<String> = self.up().iter().map(|id| self.disks[id].incarnation.clone()).collect();
        let history = &mut self.restores;
        let backup = history.disks.get(&self.disks[&leader].incarnation).and_then(|data| data.backup.clone());
        for disk in disks {
            history.disks.entry(disk).or_default().backup.clone_from(&backup);
        }

        let name = backup.unwrap_or_else(|| OWN.to_owned());
        if history.served.last() != Some(&name) {
            let pause_ms = self.now_ms - history.last_served_ms;
            assert!(pause_ms >= SESSION_TIMEOUT_MS, "{name} is served after {pause_ms} ms\n{}", self.trace);
            history.served.push(name);
        }
        history.last_served_ms = self.now_ms;
    }
}
