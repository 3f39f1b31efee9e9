//! Judges a disk: reads all of its files, and decides whether it is damaged.
//!
//! Invariants:
//! * nothing is changed on disk, so a start and the administrator's tools reach the same verdict;
//! * damage is a result, and only what prevents a verdict is an error.
//!
//! See also: the records (`proof`), snapshots and log (`history`), acting on the verdict (`recover`).

use crate::disk::{Disk, exists};
use crate::error::Error;
use crate::layout::Layout;
use crate::startup::history::{History, find_history};
use crate::startup::log_window::ApplyLimits;
use crate::startup::replay::{ReplayRules, last_valid_txn};
use crate::state::dynamic_config::{self, StoredMembership};
use crate::state::proof::Evidence;
use crate::state::record::{StateRecord, state_path};
use crate::state::source_record::source_record;
use crate::state::{committed_mark, standalone_mark};
use crate::store::{OnDamage, Options};
use quorate_base::{DigestRule, DiskCondition, DiskState, Epoch, Epochs, SourceRecord, StateDecoder, Zxid};

/// What a disk holds, and whether that is all that it had.
pub(crate) struct Verdict<T> {
    pub evidence: Evidence,
    pub history: History<T>,
    /// The stored state, with the condition that `damage` causes.
    pub state: DiskState,
    /// Why the disk is damaged, or has a wrong tree.
    pub damage: Option<Error>,
    /// With damage, the last txn that the disk is known to have had; otherwise 0.
    pub reached: Zxid,
    pub epochs: Epochs,
    pub membership: StoredMembership,
    pub source: Option<SourceRecord>,
}

impl<T> Verdict<T> {
    /// Reads the disk. `interrupted` is why a truncation or replacement of the history cannot be completed.
    pub(crate) fn reach(
        disk: &dyn Disk,
        layout: &Layout,
        options: &Options,
        contents: &StateDecoder<T>,
        interrupted: Option<Error>,
    ) -> Result<Verdict<T>, Error> {
        let (source, source_damage) = match source_record(disk, layout) {
            Ok(source) => (source, None),
            Err(error) => (None, Some(error)),
        };

        // An I/O error says nothing about the data, so it must not count as damage.
        if let Some(error) = interrupted.iter().chain(&source_damage).find(|error| !error.is_damage()) {
            return Err(error.clone());
        }

        let evidence = Evidence::read(disk, layout)?;

        // Only a record shows how far the log was synced, so only then can a hole be known to be harmless.
        let links = evidence.record.as_ref().map_or(&[][..], |record| &record.links);
        let rules = ReplayRules { check: contents.check, links, allows_hole: evidence.record.is_some() };
        let membership = dynamic_config::load(disk, layout, evidence.membership())?;

        // Without peers, every logged txn counts as committed.
        let committed = match options.damage {
            OnDamage::Refuse => Zxid(i64::MAX),
            OnDamage::Report => committed_mark::load(disk, &layout.snapshots()),
        };
        let limits = ApplyLimits::new(
            committed,
            source.as_ref(),
            &membership,
            digest_rule(disk, layout, options, &evidence),
        );
        let files = (&evidence.snapshots[..], &evidence.logs[..]);
        let history = find_history(disk, layout, files, (rules, limits), contents)?;

        // The first damage is reported. The tree is checked only if the files are intact.
        let checked = evidence.check_log_dir(disk, layout);
        let checked = checked.and_then(|()| check_files(layout, options, &evidence, &history));
        let damage = interrupted.or(checked.err()).or(source_damage);
        let found = match damage {
            Some(damage) => Some((DiskCondition::Damaged, damage)),
            None => check_tree(layout, &evidence, || history.verify(contents, limits.digests)),
        };
        let (condition, damage) = found.unzip();

        // Txns behind the damage still show which epochs this server has accepted.
        let mut epochs = evidence.epochs(history.end());
        let reached = if damage.is_some() { reached(disk, &evidence, &history) } else { Zxid::ZERO };
        epochs.accepted = epochs.accepted.max(reached.epoch().min(Epoch::MAX));

        // A quorum may confirm a wrong tree that has a `quorate_after`, which makes its disk complete.
        let may_lack_txns = condition == Some(DiskCondition::WrongTree)
            && !matches!(evidence.state.condition, DiskCondition::Complete | DiskCondition::WrongTree);
        let state = DiskState {
            condition: condition.unwrap_or(evidence.state.condition),
            quorate_after: if may_lack_txns {
                None
            } else {
                quorate_after(options, &evidence, history.end())
            },
            standalone_after: standalone_mark::load(disk, layout, history.end())?
                .or(evidence.state.standalone_after),
            ..evidence.state.clone()
        };
        Ok(Verdict { evidence, history, state, damage, reached, epochs, membership, source })
    }

    /// Returns the record with which a server continues.
    pub(crate) fn to_record(&self, options: &Options) -> StateRecord {
        let (known, end) = (self.evidence.record.as_ref(), self.history.end());
        let mut record = StateRecord::new(self.state.clone(), self.epochs, end);
        record.is_synced = options.force_sync;
        record.membership = self.membership.seal;
        record.peers = known.and_then(|known| known.peers.clone());
        record.links = known.map(|known| known.links.clone()).unwrap_or_default();

        if self.damage.is_some() {
            // The damage must show again at the next start, until the history is replaced.
            record.end = self.evidence.named_zxids().chain([end, self.reached]).max().unwrap_or(end);
            record.open_log = known.and_then(|known| known.open_log);
        } else {
            // Links beyond the end belong to files that a repair or a truncation has removed.
            record.links.retain(|link| link.first <= end);
            self.history.replay.links.iter().for_each(|link| record.link(*link));
        }
        record
    }
}

/// Returns how the digests in the log are judged.
fn digest_rule(disk: &dyn Disk, layout: &Layout, options: &Options, evidence: &Evidence) -> DigestRule {
    // Only the digests show whether `log fix` has given a new checksum to damaged data.
    if exists(disk, &layout.fix_marker()).unwrap_or(true) {
        return DigestRule::STRICT;
    }
    DigestRule { gap: options.digest_gap, strict: evidence.quorate_txns() }
}

/// Returns the [`DiskState::quorate_after`] with which a server continues a history that ends with `end`.
fn quorate_after(options: &Options, evidence: &Evidence, end: Zxid) -> Option<Zxid> {
    let recorded = evidence.quorate_txns().filter(|(_, last)| end <= *last).map(|(after, _)| after);

    // A server without peers computes all further digests itself.
    recorded.or((options.damage == OnDamage::Refuse).then(|| end.max(Zxid::ZERO)))
}

/// Checks that no file is damaged or missing.
fn check_files<T>(
    layout: &Layout,
    options: &Options,
    evidence: &Evidence,
    history: &History<T>,
) -> Result<(), Error> {
    if history.snapshot.is_none() && history.skipped.is_empty() {
        check_without_snapshot(layout, options, evidence, history)?;
    }
    history.damage.clone().map_or(Ok(()), Err)?;
    evidence.check_open_log(layout)?;

    // Without a record, the epoch files are the only trace of what this server has promised.
    let epoch_damage = evidence.epoch_files.damage.as_ref().filter(|_| evidence.record.is_none());
    let record_damage = evidence.record_damage.as_ref().or(epoch_damage);

    // A server without peers has promised nothing to others, and has no better copy to wait for.
    if options.damage == OnDamage::Refuse {
        if let Some(error) = record_damage {
            tracing::warn!(%error, "ignoring a damaged file: judging the data from snapshots and log");
        }
        return if evidence.lacks_only_torn_txn(history) {
            Ok(())
        } else {
            evidence.check_end(layout, history)
        };
    }

    // A member can get its data from a leader, so every sign of a loss costs its vote.
    evidence.check_end(layout, history)?;
    record_damage.cloned().map_or(Ok(()), Err)?;
    if let Some(ahead) = history.skipped.iter().find(|skipped| skipped.is_ahead_of_log) {
        return Err(Error::lost(&ahead.path, ahead.reason.clone()));
    }
    match &history.snapshot {
        Some(snapshot) if history.lacks_log && evidence.record.is_none() => {
            Err(Error::lost(&layout.logs(), format!("the log ends before the snapshot {}", snapshot.zxid)))
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that a disk without a snapshot file is new, or is declared to be of a server that never wrote one.
fn check_without_snapshot<T>(
    layout: &Layout,
    options: &Options,
    evidence: &Evidence,
    history: &History<T>,
) -> Result<(), Error> {
    let is_complete = evidence.state.condition.is_complete();
    if options.trust_empty && is_complete {
        return Ok(());
    }

    // Txns without a snapshot may mean that the snapshot was lost, and then an empty tree is the wrong base for them.
    if history.replay.last_read.is_some() {
        return Err(Error::LogWithoutSnapshot { data: layout.snapshots(), log: layout.logs() });
    }

    // A server adopts an epoch only after it has that epoch's history, so this disk was not always empty.
    let current = evidence.epochs(Zxid::NONE).current;
    if current > Epoch(0) {
        let what =
            format!("there is neither a snapshot nor a txn, but this disk had the data of epoch {current}");
        return Err(Error::lost(&layout.snapshots(), what));
    }
    if is_complete { Ok(()) } else { Err(Error::lost(&layout.snapshots(), "there is no snapshot")) }
}

/// Returns the condition and its cause if an earlier run has stored damage, or if the tree contradicts a digest.
fn check_tree(
    layout: &Layout,
    evidence: &Evidence,
    verify: impl FnOnce() -> Result<(), String>,
) -> Option<(DiskCondition, Error)> {
    let (stored, dir) = (evidence.state.condition, layout.snapshots());
    if stored == DiskCondition::Damaged {
        return Some((stored, Error::lost(&state_path(&dir), "an earlier start has found damage")));
    }

    let mismatch = if stored == DiskCondition::WrongTree {
        Some("an earlier run has found a digest mismatch".to_owned())
    } else {
        verify().err()
    };
    mismatch.map(|what| (DiskCondition::WrongTree, Error::WrongTree { dir, what }))
}

/// Returns the last txn of which a damaged disk has any trace.
fn reached<T>(disk: &dyn Disk, evidence: &Evidence, history: &History<T>) -> Zxid {
    let recorded = evidence.record.as_ref().map(|record| record.end.max(evidence.synced));
    let logged = evidence.logs.last().and_then(|log| last_valid_txn(disk, log));
    let traces = evidence.named_zxids().chain(recorded).chain(logged).chain(history.replay.last_read);

    // A zxid with the counter 0 only begins an epoch.
    traces.chain([history.end()]).filter(|zxid| zxid.counter() != 0).fold(Zxid::ZERO, Zxid::max)
}
