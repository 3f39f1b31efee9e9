//! `quorate recover` and `quorate snapshot restore`, on the disks of stopped servers.
//!
//! In: the servers whose disks the administrator names. Out: the same disks, changed by the real procedures.
//!
//! Invariants:
//! * an ensemble that waits gets only the command that one of its members names.
//!
//! See also: the scenarios (`scenarios::recoveries`), every kind of damage (`matrix`).

use std::path::Path;

use quorate_api::recovery::{Mode, Sessions};
use quorate_base::{Epoch, ServerId};
use quorate_core::tree::Tree;
use quorate_datadir::member_disk::{RestoreOptions, SavedTree};
use quorate_storage::Options;
use quorate_tools::recovery::recover;
use quorate_zab::waiting::{Awaited, ElectionObstacle, Waiting};

use super::Administrator;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::world::World;

/// The disks that an administrator passes to `quorate recover`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryScope {
    /// Only that of the server that the members name, if they name one. The other members keep running.
    NamedDisk,
    AllDisks,
}

impl World {
    /// Stops these servers, and runs `quorate recover` with their configurations.
    pub fn recover_from(&mut self, slots: &[Slot]) -> anyhow::Result<()> {
        self.crash_each(slots, Crash::Kill);
        let read = |slot: &Slot| {
            let server = &self.servers[slot.0];
            let now_seconds = server.clock.now(self.queue.now()).wall_ms / 1_000;
            let settings = self.setup.settings(server.id);
            server.member_disk().read(&settings, &Options::default(), Path::new("zoo.cfg"), now_seconds)
        };
        let stopped = slots.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        recover(&stopped, &[], Sessions::Keep, Mode::Apply, &Administrator::new(self, &[]))
    }

    /// Stops a server, and runs `quorate snapshot restore` with this backup.
    pub fn restore_backup(&mut self, slot: Slot, backup: &Tree) {
        self.crash(slot, Crash::Kill);
        let options = RestoreOptions { epoch: None, epoch_min: Epoch(0), end_sessions: true };
        let saved = SavedTree { last: backup.zxid(), digest: backup.digest() };
        let restored = self.servers[slot.0].member_disk().restore(&mut backup.clone(), saved, options);
        restored.unwrap_or_else(|error| panic!("{slot:?} cannot restore the backup: {error}"));
    }

    /// Returns whether a server waits for a reason whose remedy is `quorate recover`.
    pub fn advises_recovery(&self, slot: Slot) -> bool {
        match self.waiting(slot) {
            Some(Waiting::NoElection { obstacle: ElectionObstacle::TooFewDisks { awaited, .. }, .. }) => {
                matches!(awaited, Awaited::Voters { has_data: true, .. } | Awaited::Command { .. })
            }
            Some(Waiting::NoElection { obstacle, .. }) => {
                matches!(obstacle, ElectionObstacle::RivalLineages { .. })
            }
            waiting => waiting == Some(Waiting::OnlyCopyDamaged),
        }
    }

    fn best_disk_named_by(&self, slot: Slot) -> Option<ServerId> {
        let Waiting::NoElection { obstacle, .. } = self.waiting(slot)? else { return None };
        let ElectionObstacle::TooFewDisks { awaited: Awaited::Command { best, .. }, .. } = obstacle else {
            return None;
        };
        Some(best)
    }

    /// Runs the command that one of these servers names, or the refusal of an earlier command. Then starts them.
    pub fn run_named_command(&mut self, slots: &[Slot], refusal: &str, scope: RecoveryScope) {
        let reasons =
            slots.iter().fold(refusal.to_owned(), |text, slot| text + "\n" + &self.waiting_reason(*slot));
        assert!(
            reasons.contains("quorate recover") || slots.iter().any(|slot| self.advises_recovery(*slot)),
            "liveness: no command is named: {refusal} {}",
            self.statuses()
        );

        let named =
            reasons.split_once("stop server ").and_then(|(_, rest)| rest.split(',').next()?.parse().ok());
        let named =
            named.map(ServerId).or_else(|| slots.iter().find_map(|slot| self.best_disk_named_by(*slot)));
        let named = named.and_then(|id| self.slot_of(id)).filter(|_| scope == RecoveryScope::NamedDisk);
        let outcome = self.recover_from(&named.map_or(slots.to_vec(), |slot| vec![slot]));
        outcome.unwrap_or_else(|error| panic!("liveness: the named command fails: {error:#}: {reasons}"));
        self.restart(slots);
    }
}
