//! Disks, directories and files that are lost or damaged at random moments.
//!
//! In: a world with one history. Out: a stopped server with a bad disk, and the event that starts it.
//!
//! Invariants:
//! * every txn that is committed, or may still be, stays on a complete disk of a voter. So the ensemble recovers by itself, and
//!   the oracle stays exact.
//!
//! See also: damage that costs txns (`matrix`, `scenarios::recoveries`).

use std::path::PathBuf;

use quorate_base::{DiskCondition, EnsembleConfig, MemberRole, Zxid};

use crate::damage;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::observations::{History, ServerRecord};
use crate::queue::Micros;
use crate::world::{Repair, SimEvent, World};

impl World {
    /// Records what a start has found. Only a disk that is not complete may have less than was durable.
    pub fn on_disk_judged(&mut self, slot: Slot, condition: DiskCondition) {
        let server = &mut self.servers[slot.0];
        if condition.is_complete()
            || condition == DiskCondition::Empty && !server.lacks_data && server.flipped.is_empty()
        {
            return;
        }
        assert!(
            self.setup.has_histories
                || server.lacks_data
                || !server.flipped.is_empty()
                || self.invariants.digests.has_wrong_tree(),
            "durability: {slot:?} finds its disk {condition}, and no fault has damaged it"
        );
        self.incomplete_starts += u64::from(!server.lacks_data);
        server.lacks_data = true;
        server.flipped.clear();
        self.invariants.on_disk_replaced(&mut self.observed, slot);
    }

    /// Records that a server has started with complete data, but without its latest membership.
    pub fn on_membership_judged(&mut self, slot: Slot) {
        let condition = self.replica(slot).expect("it was started").inspect().zab.disk.condition;
        let found = self.observed.server(slot).durable.clone();
        if condition == DiskCondition::Damaged && !found.is_incomplete {
            self.on_disk_judged(slot, condition);
            let (record, found) =
                (&mut self.observed.servers[slot.0], History { is_incomplete: true, ..found });
            (record.written, record.durable) = (found.clone(), found);
        }
    }

    /// Ends a server, and replaces its disk by an empty one.
    pub fn lose_disk(&mut self, span: Micros) -> bool {
        let slot = self.some_slot();
        if self.process(slot).is_none() || !self.may_lose_disk(slot) {
            return false;
        }
        self.servers[slot.0].empty_disk = self.setup.lost_disk;
        self.empty_disk(slot);
        self.queue.after(span, SimEvent::Repair(Repair::Start(slot)));
        true
    }

    /// Cuts the power of a server, and damages its disk. `damage` returns the path.
    pub fn damage_disk(&mut self, damage: fn(&mut World, Slot) -> Option<PathBuf>, span: Micros) -> bool {
        // Damage that no start has found yet may cost the disk its data at any later time. So only one disk has such damage.
        let damaged = self.servers.iter().position(|server| !server.flipped.is_empty()).map(Slot);
        let slot = damaged.unwrap_or_else(|| self.some_slot());
        if self.process(slot).is_none() || !self.may_lose_disk(slot) {
            return false;
        }

        self.crash(slot, Crash::Power);
        self.queue.after(span, SimEvent::Repair(Repair::Start(slot)));
        self.servers[slot.0].set_faults();
        let Some(path) = damage(self, slot) else { return false };
        self.trace.line(|| format!("   {} of {slot:?} is damaged", path.display()));
        self.servers[slot.0].flipped.push(path);
        self.observed.servers[slot.0].is_damaged = true;
        true
    }

    /// Flips a bit in any log or snapshot.
    pub fn flip_bit(&mut self, slot: Slot) -> Option<PathBuf> {
        let is_data =
            |path: &std::path::Path| path.file_stem().is_some_and(|stem| stem == "log" || stem == "snapshot");
        self.servers[slot.0].disk.flip_any_bit(is_data).map(|(path, _)| path)
    }

    /// Removes any file, or all files of its directory.
    pub fn lose_file(&mut self, slot: Slot) -> Option<PathBuf> {
        let server = &mut self.servers[slot.0];
        let files: Vec<PathBuf> = server.disk.files().into_iter().map(|(path, _)| path).collect();
        let file = files.get(self.rng.below(files.len() as u64) as usize)?;
        let lost =
            file.parent().filter(|dir| dir.ends_with("version-2") && self.rng.below(4) == 0).unwrap_or(file);
        files
            .iter()
            .filter(|path| path.starts_with(lost))
            .for_each(|path| damage::remove(&server.disk, path));

        // Nothing may be left that tells this disk from a new one. Without only its logs, it is complete if a snapshot has
        // every txn.
        if lost != file && !lost.starts_with("/log") {
            (server.empty_disk, server.lacks_data) = (self.setup.lost_disk, true);
            self.invariants.on_disk_replaced(&mut self.observed, slot);
        }
        Some(lost.to_owned())
    }

    /// Returns whether the ensemble keeps every committed txn without this disk.
    fn may_lose_disk(&self, slot: Slot) -> bool {
        let last = self.observed.last_committed();
        let proposed = |server: &ServerRecord| -> Vec<EnsembleConfig> {
            server
                .written
                .between(last, Zxid(i64::MAX))
                .iter()
                .filter_map(|logged| logged.ensemble())
                .collect()
        };
        let mut memberships: Vec<EnsembleConfig> = self.observed.servers.iter().flat_map(proposed).collect();
        let others = || (0..self.servers.len()).map(Slot).filter(|other| *other != slot);

        // The other voters are a quorum, and every quorum has what is committed. Damage that no start has found yet is a
        // loss, too.
        let is_only_loss = others()
            .map(|other| &self.servers[other.0])
            .all(|other| !other.lacks_data && other.flipped.is_empty());
        if is_only_loss
            && memberships.is_empty()
            && !self.has_reconfig()
            && self.observed.ensemble().voters().count() >= 3
        {
            return true;
        }

        // A leader that has lost its quorum goes on proposing, also to servers without a vote. After a power cut, only
        // those would have its last txns, and the ensemble would rightly wait for an administrator.
        let has_non_voter = others().any(|other| {
            let id = self.servers[other.0].id;
            self.observed.ensemble().role(id) == Some(MemberRole::Observer)
        });
        if has_non_voter && self.leader().is_some_and(|leader| leader != slot) {
            return false;
        }

        // Otherwise one disk must have everything. Several new disks could recover from any member with an earlier
        // membership, unless that one makes them wait for this disk, too.
        let skipped = if is_only_loss { self.observed.ensembles.len() - 1 } else { 0 };
        memberships.extend(self.observed.ensembles.iter().skip(skipped).map(|(_, members)| members.clone()));
        others().any(|other| {
            let (server, own) = (&self.servers[other.0], &self.observed.server(other).durable);
            let is_covered = |record: &ServerRecord| {
                record.written.last().max(record.lost.last()) <= own.last()
                    && record.written.epochs.current <= own.epochs.current
            };
            !server.lacks_data
                && server.flipped.is_empty()
                && memberships.iter().all(|members| members.is_voter(server.id))
                && self.observed.servers.iter().all(is_covered)
        })
    }
}
