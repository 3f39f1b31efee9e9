//! The decision to continue with one disk after an ensemble has lost its quorum for good.
//!
//! Invariants:
//! * no disk is chosen while the ensemble has a leader, or can elect one;
//! * a disk is said to have every acknowledged write only if every quorum includes a complete disk that was read.
//!
//! See also: the commands (`tools::recovery` for `quorate recover`, the operator's `plugin::recover`), the next epoch
//! (`base::recovery`).

use std::collections::BTreeSet;
use std::fmt;

use quorate_base::recovery::best_remains;
use quorate_base::{
    DiskCondition, DiskSummary, EnsembleConfig, Epoch, LineageId, MemberRole, Millis, ServerId, Zxid,
};

use crate::table;

/// What a recovery or a restore may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Show the disks and run every check, but change nothing.
    DryRun,
    Apply,
    /// Like `Apply`, but the administrator has confirmed in advance.
    Confirmed,
}

/// What a recovery does with the sessions on the disk that it keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sessions {
    /// They continue, except that a client which has seen a dropped txn is told that its session has expired.
    Keep,
    /// They end, and their ephemeral nodes are deleted.
    End,
}

/// Returns the step that precedes the start of a restored or recovered member. Locks are then free at once, whereas an
/// expiry would have left each holder its session timeout to give up.
pub fn wait_step(session_timeout_max: Millis) -> String {
    format!(
        "Unless the applications are stopped, wait for the longest session timeout, so that they give up their locks:\n\n     \
         sleep {}",
        session_timeout_max.as_duration().as_millis().div_ceil(1_000)
    )
}

/// What one disk holds.
#[derive(Clone, Debug)]
pub struct DiskEvidence {
    pub id: ServerId,
    /// Where it is: a pod, a host or a directory.
    pub place: String,
    pub condition: DiskCondition,
    /// Whether its server runs and has a leader.
    pub has_leader: bool,
    /// Whether its server follows another ensemble.
    pub is_standby: bool,
    /// The last epoch whose history it has.
    pub epoch: Epoch,
    /// The last txn in its log.
    pub last: Zxid,
    /// `None` if its history has no id.
    pub history: Option<LineageId>,
    /// Time of the last txn; `None` if it has none after its snapshot.
    pub time: Option<String>,
    /// The last membership that it knows.
    pub members: EnsembleConfig,
    /// A later membership that it knows as proposed.
    pub proposed: Option<EnsembleConfig>,
}

/// The order to continue with one disk, as a line in the file of retired disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryOrder {
    /// The ensemble whose other disks are retired.
    pub ensemble_id: String,
    /// Incarnation of the disk that is kept.
    pub kept: String,
    /// The epoch in which that disk continues.
    pub epoch: Epoch,
}

impl RecoveryOrder {
    /// Parses a line; `None` if it is no order.
    pub fn parse(line: &str) -> Option<RecoveryOrder> {
        let [ensemble, kept, epoch] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        Some(RecoveryOrder {
            ensemble_id: ensemble.strip_prefix("ensemble=")?.to_owned(),
            kept: kept.strip_prefix("keep=")?.to_owned(),
            epoch: Some(Epoch(epoch.strip_prefix("epoch=")?.parse().ok()?)).filter(|it| *it < Epoch::MAX)?,
        })
    }
}

impl fmt::Display for RecoveryOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ensemble={} keep={} epoch={}", self.ensemble_id, self.kept, self.epoch)
    }
}

impl DiskEvidence {
    fn summary(&self) -> DiskSummary {
        DiskSummary { condition: self.condition, epoch: self.epoch, last: self.last, history: self.history }
    }

    /// Returns its server, for messages.
    pub fn name(&self) -> String {
        if self.members.members.is_empty() { "this server".to_owned() } else { format!("server {}", self.id) }
    }

    /// Returns the committed membership and the proposed one. An election needs a quorum of each.
    pub fn memberships(&self) -> impl Iterator<Item = &EnsembleConfig> {
        std::iter::once(&self.members).chain(&self.proposed)
    }
}

/// Returns the condition of a disk, for tables.
pub fn condition_name(condition: DiskCondition) -> &'static str {
    match condition {
        DiskCondition::Complete => "complete",
        DiskCondition::Empty => "empty",
        DiskCondition::Restored => "being filled",
        DiskCondition::Incomplete => "incomplete",
        DiskCondition::LogLost => "log lost",
        DiskCondition::Damaged => "damaged",
        DiskCondition::WrongTree => "wrong tree",
        DiskCondition::Foreign { .. } => "other lineage",
    }
}

/// Returns a table of the disks.
pub fn describe(disks: &[DiskEvidence]) -> String {
    let head = ["SERVER", "DISK", "STATE", "EPOCH", "LAST ZXID", "WRITTEN"].map(str::to_owned);
    let row = |disk: &DiskEvidence| {
        let time = disk.time.clone().unwrap_or("unknown".to_owned());
        [
            disk.id.to_string(),
            disk.place.clone(),
            condition_name(disk.condition).to_owned(),
            disk.epoch.to_string(),
            disk.last.to_string(),
            time,
        ]
    };
    table(&std::iter::once(head).chain(disks.iter().map(row)).collect::<Vec<_>>())
}

/// Returns the disk with the latest history, or why none may continue alone.
pub fn choose(disks: &[DiskEvidence]) -> Result<&DiskEvidence, String> {
    let mut ids = BTreeSet::new();
    if let Some(disk) = disks.iter().find(|disk| !ids.insert(disk.id)) {
        return Err(format!("two disks belong to server {}: name one of them", disk.id));
    }
    if let Some(disk) = disks.iter().find(|disk| disk.has_leader) {
        return Err(format!("server {} has a leader, so the quorum is not lost", disk.id));
    }

    let best = best_remains(&disks.iter().map(|disk| (disk.id, disk.summary())).collect());
    let best = disks.iter().find(|disk| Some(disk.id) == best);
    let best = best.ok_or(
        "none of these disks has data: start the other members, or restore a backup. Only if the ensemble is new, a majority \
         can begin alone: start its members with db.autocreate=true, and remove that once they serve",
    )?;

    // A recovery is needless if these disks can elect a leader, which loses nothing.
    let complete = disks.iter().filter(|disk| disk.condition.is_complete()).map(|disk| disk.id).collect();
    if !best.members.members.is_empty() && best.memberships().all(|members| members.is_quorum(&complete)) {
        let reason = match best.is_standby {
            true => {
                "these disks are a majority of the standbys: start them, and run `quorate promote --force`"
            }
            false if disks.iter().any(|disk| disk.summary().has_other_lineage(&best.summary())) => {
                "these disks are a quorum, but have different lineages: if their servers elect no leader, stop those whose \
                 data you do not want, and run this command without them"
            }
            false => {
                "these disks are a quorum: their servers elect a leader once they run and reach each other"
            }
        };
        return Err(reason.to_owned());
    }
    Ok(best)
}

/// Returns what the kept disk lacks, as a sentence. `seen` is the highest zxid that any member is known to have had.
pub fn possible_loss(disks: &[DiskEvidence], kept: &DiskEvidence, seen: Zxid) -> String {
    let is_read = |id: &ServerId| disks.iter().any(|disk| disk.id == *id && disk.condition.is_complete());
    let voters = kept.memberships().flat_map(EnsembleConfig::voters).map(|voter| voter.id);
    let unread: BTreeSet<ServerId> = voters.filter(|id| !is_read(id)).collect();
    let DiskEvidence { id, last, .. } = kept;

    if !kept.condition.is_complete() && kept.members.voters().all(|voter| voter.id == *id) {
        let had = if seen > *last { format!(" The disk had txns up to {seen}.") } else { String::new() };
        return format!("Writes after {last} may be missing.{had}");
    }

    // A write needs a quorum. If the other voters cannot form one, a disk here has every write.
    if !kept.memberships().any(|members| members.is_quorum(&unread)) {
        return format!(
            "Server {id} has every acknowledged write: every quorum includes one of these disks."
        );
    }

    let unseen = unread.iter().filter(|id| disks.iter().all(|disk| disk.id != **id));
    let unseen: Vec<String> = unseen.map(ServerId::to_string).collect();
    if !kept.condition.is_complete() && !unseen.is_empty() {
        return format!(
            "Server {id} can read only the writes up to {last}. Servers {} may have more: compare their disks first, unless \
             they are lost.",
            unseen.join(", ")
        );
    }

    let unread: Vec<String> = unread.iter().map(ServerId::to_string).collect();
    let mut text = format!(
        "Server {id} has the latest data that is left. Writes after {last} may be missing: servers {} could acknowledge them alone.",
        unread.join(", ")
    );
    if seen > *last {
        text += &format!(" One of them had txns up to {seen}.");
    }
    text
}

/// Returns the membership in which only the kept disk votes. The others observe until their new disks are filled.
///
/// Its version is above those of earlier epochs, and below that of the next `reconfig`.
pub fn next_members(members: &EnsembleConfig, kept: ServerId, epoch: Epoch) -> EnsembleConfig {
    let mut members = members.members.clone();
    for member in members.values_mut() {
        member.role = if member.id == kept { MemberRole::Participant } else { MemberRole::Observer };
    }
    EnsembleConfig { members, version: Zxid::new(epoch, u32::MAX), ..EnsembleConfig::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a complete disk of an ensemble with this many voters.
    fn disk(voters: i64, id: i64, epoch: u32, last: i64) -> DiskEvidence {
        let lines: String = (1..=voters).map(|id| format!("server.{id}=zk{id}:2888:3888\n")).collect();
        DiskEvidence {
            id: ServerId(id),
            place: format!("zk{id}"),
            condition: DiskCondition::Complete,
            has_leader: false,
            is_standby: false,
            epoch: Epoch(epoch),
            last: Zxid(last),
            history: None,
            time: None,
            members: EnsembleConfig::parse(&lines).expect("valid lines"),
            proposed: None,
        }
    }

    #[test]
    fn recovery_chooses_the_disk_with_the_latest_history() {
        let kept = |disks: &[DiskEvidence]| choose(disks).expect("there is no quorum").id.0;
        assert_eq!(kept(&[disk(5, 1, 2, 0x2_0000_0009), disk(5, 2, 2, 0x2_0000_0008)]), 1);
        // The leader of epoch 3 has discarded 0x200000009.
        assert_eq!(kept(&[disk(5, 1, 2, 0x2_0000_0009), disk(5, 2, 3, 0x2_0000_0008)]), 2);
        let filling = DiskEvidence { condition: DiskCondition::Incomplete, ..disk(3, 2, 3, 0x1_0000_0001) };
        assert_eq!(kept(&[disk(3, 1, 2, 0x2_0000_0009), filling]), 1);
    }

    #[test]
    fn recovery_is_refused_if_unneeded_or_without_data() {
        let follower = DiskEvidence { has_leader: true, ..disk(3, 1, 1, 5) };
        for (disks, reason) in [
            (vec![follower], "has a leader"),
            (vec![disk(3, 1, 1, 5), disk(3, 2, 1, 4)], "are a quorum"),
            (
                vec![DiskEvidence { is_standby: true, ..disk(3, 1, 1, 5) }, disk(3, 2, 1, 4)],
                "promote --force",
            ),
            (vec![disk(3, 1, 1, 5), disk(3, 1, 1, 4)], "two disks"),
            (vec![disk(3, 1, 0, 0)], "restore a backup"),
            (vec![], "restore a backup"),
        ] {
            let error = choose(&disks).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn disks_are_a_quorum_only_if_they_are_one_of_the_proposed_membership_too() {
        let growing = DiskEvidence { proposed: Some(disk(2, 1, 1, 5).members), ..disk(1, 1, 1, 5) };
        assert!(choose(&[disk(1, 1, 1, 5)]).is_err());
        assert!(choose(&[growing.clone(), disk(2, 2, 1, 4)]).is_err());
        assert_eq!(choose(&[growing]).map(|disk| disk.id), Ok(ServerId(1)));
    }

    #[test]
    fn no_loss_is_promised_only_if_the_other_voters_are_no_quorum() {
        let loss = |disks: &[DiskEvidence], seen| possible_loss(disks, &disks[0], Zxid(seen));
        assert!(loss(&[disk(4, 1, 1, 5), disk(4, 2, 1, 4)], 0).contains("has every acknowledged write"));
        let filling = DiskEvidence { condition: DiskCondition::Incomplete, ..disk(4, 2, 1, 4) };
        assert!(
            loss(&[disk(4, 1, 1, 5), filling], 5).ends_with("servers 2, 3, 4 could acknowledge them alone.")
        );
        assert!(loss(&[disk(3, 1, 1, 5)], 9).ends_with("One of them had txns up to 0x9."));
    }

    #[test]
    fn recovery_order_round_trips_as_text() {
        let order = RecoveryOrder { ensemble_id: "e".to_owned(), kept: "d".to_owned(), epoch: Epoch(1003) };
        assert_eq!(RecoveryOrder::parse(&order.to_string()), Some(order));
        for other in ["id=3", "", "ensemble=e keep=d epoch=x", "ensemble=e keep=d epoch=4000000000"] {
            assert_eq!(RecoveryOrder::parse(other), None, "{other}");
        }
    }
}
