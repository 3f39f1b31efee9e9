//! Puts the protocol's reasons for not serving into words.

use super::{Reason, absence_advice, names};
use crate::report::explanation::Explanation;
use quorate_api::condition::ConditionCode;
use quorate_api::reason::ReasonCode;
use quorate_base::recovery::describe;
use quorate_base::{ServerId, Zxid};
use quorate_zab::LeaderEpoch;
use quorate_zab::waiting::{Awaited, Divergence, ElectionObstacle, OwnDisk, Waiting};

/// Explains why a standby whose setting was removed serves nobody.
pub fn no_source() -> Explanation {
    Explanation::new(
        "quorate.follow is missing, but this is the disk of a standby: it serves nobody until its ensemble is promoted",
        ". ",
        "Put the line back, and use `quorate promote`",
    )
}

/// Explains why the server `id` waits. `network_remedy` applies instead of any advice that gives up missing voters.
pub(super) fn explain(waiting: &Waiting, id: ServerId, network_remedy: Option<&str>) -> Reason {
    match waiting {
        Waiting::NoSource => blocked(ConditionCode::SourceLost, no_source()),
        Waiting::Diverged { divergence, last } => explain_divergence(*divergence, *last),
        Waiting::IdConflict(id) => {
            let cause = "this standby has the same id as a member of the followed ensemble";
            let remedy = format!("replace {id} in `myid` and in the server.N lines, for example by 100");
            blocked(ConditionCode::StandbysBlocked, Explanation::new(cause, ": ", remedy))
        }
        Waiting::TooFewStandbys => {
            let remedy =
                "start a majority of them, and let them reach the source and each other's election ports";
            let explanation = Explanation::new("too few standbys follow", ": ", remedy);
            Reason { kind: ReasonCode::AwaitingPeers, code: ConditionCode::StandbysBlocked, explanation }
        }
        Waiting::OnlyCopyDamaged => {
            let (cause, remedy) = (
                "this disk is damaged, and has the only copy",
                "stop this server, and run `quorate recover`",
            );
            blocked(ConditionCode::DisksIncomplete, Explanation::new(cause, ": ", remedy))
        }
        Waiting::UnknownMembers => Reason::joining(
            ConditionCode::NoLeader,
            "not serving: this disk is empty, so it waits some seconds for members that a reconfig may have added",
        ),
        Waiting::OtherVoters(peer) => {
            let cause = format!(
                "not beginning an ensemble: this server is the only voter in its server lines, but server {peer} lists others"
            );
            let remedy = "Give all members the same server.N lines, and restart this one";
            blocked(ConditionCode::NoLeader, Explanation::new(cause, ". ", remedy))
        }
        Waiting::UnrelatedMembership(voter) => {
            let cause = format!(
                "not joining server {voter}: apart from this server, their server lines have no id and address in common"
            );
            let remedy = "If that is this server's ensemble, stop this server, move version-2 and any *.dynamic.* aside, \
                          and put the lines of `quorate member list` into zoo.cfg";
            blocked(ConditionCode::CannotFollow, Explanation::new(cause, ". ", remedy))
        }
        Waiting::Refused { by: LeaderEpoch { leader, epoch }, current, last } => {
            let cause = format!(
                "this member stays out: the ensemble serves epoch {epoch} under leader {leader} without the data on this disk \
                 (epoch {current}, last zxid {last})"
            );
            let remedy = "To join with the ensemble's data, stop this server, move the directory version-2 out of dataDir and \
                          dataLogDir, and start it";
            blocked(ConditionCode::LineageRefused, Explanation::new(cause, ". ", remedy))
        }
        Waiting::NoElection { obstacle, needs_reconfig: false } => explain_obstacle(obstacle, network_remedy),
        Waiting::NoElection { obstacle, needs_reconfig: true } => {
            let reason = explain_obstacle(obstacle, network_remedy);
            let hint = "If the ensemble was recovered already, add reconfigEnabled=true here";
            Reason { explanation: reason.explanation.and(hint), ..reason }
        }
        Waiting::LinksClosed(leader) => {
            let cause = format!(
                "leader {leader} closes this server's connections: another server may have the id {id}"
            );
            let remedy = "See the leader's log for the reason, and check myid and the server lines";
            blocked(ConditionCode::CannotFollow, Explanation::new(cause, ". ", remedy))
        }
    }
}

fn blocked(code: ConditionCode, explanation: Explanation) -> Reason {
    Reason { kind: ReasonCode::Blocked, code, explanation }
}

fn explain_divergence(divergence: Divergence, last: Zxid) -> Reason {
    let how = describe_divergence(divergence);
    let cause = format!(
        "not following: the followed ensemble {how}, so this standby keeps its data (last zxid {last})"
    );
    let remedy = "If that ensemble has lost its data, stop it and the applications, and run `quorate promote \
                  --force`. If quorate.follow or its disks were wrong, correct that, and restart this server. To \
                  follow it as it is, name an empty dataDir and dataLogDir, and keep these";
    blocked(ConditionCode::SourceLost, Explanation::new(cause, ". ", remedy))
}

fn describe_divergence(divergence: Divergence) -> &'static str {
    match divergence {
        Divergence::Behind => "is behind this standby",
        Divergence::OtherLineage => "has another lineage",
        Divergence::Branched => "was recovered or promoted without txns that this standby has",
        Divergence::OtherTxns => "has other txns with the same zxids",
        Divergence::LacksTxns => "lacks txns that this standby has",
        Divergence::OtherTree => "has a tree that contradicts the one of this standby",
    }
}

fn explain_obstacle(obstacle: &ElectionObstacle, network_remedy: Option<&str>) -> Reason {
    match obstacle {
        ElectionObstacle::DiskStalled(delay) => {
            let cause = format!("a write to this server's disk has not finished for {delay}");
            blocked(ConditionCode::NoLeader, Explanation::new(cause, "; ", "check its volume"))
        }
        ElectionObstacle::RivalLineages { lineages, of_other_ensembles } => {
            let named = lineages.iter().map(|(id, lineage)| format!("server {id} has lineage {lineage}"));
            let others =
                of_other_ensembles.iter().map(|id| format!("server {id} has reported another ensemble id"));
            let cause =
                format!("no quorum with one lineage: {}", named.chain(others).collect::<Vec<_>>().join(", "));
            let explanation =
                Explanation::new(cause, ". ", "Check the server lines, and start the missing voters");
            let otherwise = network_remedy.unwrap_or(absence_advice::CHOOSE_LINEAGE);
            blocked(ConditionCode::DisksIncomplete, explanation.and(otherwise))
        }
        ElectionObstacle::StrangeLeader { leader, lineage, own } => {
            let cause = format!("server {leader} leads lineage {lineage}, and this disk has lineage {own}");
            let remedy = "If that is this server's ensemble, as after a restore, give all members identical server lines, or \
                          stop this one and move version-2 aside";
            blocked(ConditionCode::LineageRefused, Explanation::new(cause, ". ", remedy))
        }
        ElectionObstacle::TooFewDisks { own, awaited } => explain_recovery(*own, awaited, network_remedy),
    }
}

fn explain_recovery(own: OwnDisk, awaited: &Awaited, network_remedy: Option<&str>) -> Reason {
    let own = match own {
        OwnDisk::Complete => "too few disks are complete for a quorum",
        OwnDisk::Unusable => "this disk is damaged or lacks a snapshot, so it has no vote",
        OwnDisk::Incomplete => "this disk is empty or incomplete, so it has no vote",
    };
    let (rest, remedy) = match awaited {
        Awaited::Voters { ids, has_data } => {
            // A recovery needs a disk with data.
            let usual = if *has_data { absence_advice::RECOVER } else { absence_advice::START_OR_RESTORE };
            let rest = format!("waiting for {}, which may have the data", names(ids.iter().copied()));
            (rest, network_remedy.unwrap_or(usual).to_owned())
        }
        Awaited::Observers => {
            let cause = format!("{own}: waiting for the observers, which may have later txns");
            return Reason {
                kind: ReasonCode::AwaitingPeers,
                ..Reason::joining(ConditionCode::NoLeader, cause)
            };
        }
        Awaited::Command { best, disks } => (
            format!("no voter has a complete disk with the latest txns ({})", describe(disks)),
            format!(
                "Correct the cause in the logs, or accept the data that is left: stop server {best}, and run \
                 `quorate recover` with its zoo.cfg or --container, and with the others in --admin"
            ),
        ),
        Awaited::Data => (
            "no disk has data".to_owned(),
            "Correct dataDir and dataLogDir, or run `quorate snapshot restore`".to_owned(),
        ),
    };
    blocked(ConditionCode::DisksIncomplete, Explanation::new(format!("{own}: {rest}"), ". ", remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn awaiting(awaited: Awaited) -> Waiting {
        let obstacle = ElectionObstacle::TooFewDisks { own: OwnDisk::Complete, awaited };
        Waiting::NoElection { obstacle, needs_reconfig: false }
    }

    #[test]
    fn running_voter_replaces_the_advice_to_recover_or_restore() {
        let ids = vec![ServerId(2)];
        let rivals =
            ElectionObstacle::RivalLineages { lineages: Vec::new(), of_other_ensembles: ids.clone() };
        for waiting in [
            awaiting(Awaited::Voters { ids: ids.clone(), has_data: true }),
            awaiting(Awaited::Voters { ids: ids.clone(), has_data: false }),
            Waiting::NoElection { obstacle: rivals, needs_reconfig: true },
        ] {
            let text = |remedy: Option<&str>| explain(&waiting, ServerId(1), remedy).explanation.to_string();
            let corrected = text(absence_advice::keep_data(&ids).as_deref());
            assert!(
                corrected.contains(". Keep all data: the client port of server 2 replies"),
                "{corrected}"
            );
            let is_drastic =
                |text: &str| text.contains("quorate recover") || text.contains("restore a backup");
            assert!(is_drastic(&text(None)) && !is_drastic(&corrected), "{corrected}");
        }
    }

    #[test]
    fn condition_has_the_two_parts_of_the_text() {
        let Reason { kind, code, explanation } = explain(&awaiting(Awaited::Data), ServerId(1), None);
        let (cause, remedy) = (
            "too few disks are complete for a quorum: no disk has data",
            "orrect dataDir and dataLogDir, or run `quorate snapshot restore`",
        );
        assert_eq!((kind, explanation.to_string()), (ReasonCode::Blocked, format!("{cause}. C{remedy}")));
        assert_eq!(explanation.to_condition(code).to_string(), format!("{cause}; c{remedy}"));
    }

    #[test]
    fn waits_for_other_servers_are_no_blockade() {
        for waiting in [awaiting(Awaited::Observers), Waiting::TooFewStandbys] {
            assert_eq!(explain(&waiting, ServerId(1), None).kind, ReasonCode::AwaitingPeers);
        }
    }
}
