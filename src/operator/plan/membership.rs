//! Plans the membership: new members join as observers and are promoted together, leaving members are removed in one reconfig.
//!
//! Invariants:
//! * a new member gets its vote only once it is in sync, and all new members get theirs in one reconfig;
//! * a member is removed from the committed config before its pod is deleted;
//! * the disk of a removed member is retired before its pod is deleted, so that old disks can never form a quorum.
//!
//! See also: templates and restarts (`rollout`).

use std::collections::BTreeSet;

use super::action::{PlanAction, Reason};
use super::changes::plain_port;
use super::restarts::stranded::{self, PLACING_MS};
use super::server_list::Servers;
use super::view::EnsembleView;
use super::volume_migration;
use crate::base::reconfig::choose_successor;
use crate::base::{EnsembleConfig, MemberRole, ServerId};
use crate::crd::{ConditionReason, OperationKind, OperationStatus, OperationStep, VolumeType};
use crate::desired_state::{Pool, voters_of};
use crate::identity::any_disk_of;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::MemberReport;

/// The next step of the membership, and its progress for the status.
#[derive(Default)]
pub struct MembershipPlan {
    /// Actions of at most one step.
    pub actions: Vec<PlanAction>,
    /// The current operation, if any.
    pub operation: Option<OperationStatus>,
    /// Why the number of members cannot be changed now; `None` if it can.
    pub scale_blocker: Option<Reason>,
    /// Why the membership differs from the spec; `None` if it matches.
    pub difference: Option<Reason>,
    /// Whether pods must not be restarted. A change that waits for something that may never happen allows restarts.
    pub blocks_restarts: bool,
}

impl MembershipPlan {
    /// Returns the plan during an operation, which blocks all other changes.
    fn in_progress(operation: OperationStatus, text: impl Into<String>) -> MembershipPlan {
        let text = text.into();
        MembershipPlan {
            actions: Vec::new(),
            operation: Some(operation),
            scale_blocker: Some(Reason::new("OperationInFlight", text.clone())),
            difference: Some(Reason::new("ChangeInFlight", text)),
            blocks_restarts: true,
        }
    }
}

/// Returns the number of pods that a pool needs during the current step.
pub fn pods(view: &EnsembleView<'_>, pool: Pool) -> u32 {
    if view.desired.size == 0 || (view.is_bootstrapping() && pool == Pool::Observers) {
        return 0;
    }
    // Pods of removed members stay until their disks are retired, so that old disks can never form a quorum.
    let needed = in_configuration(view, pool);
    let existing = view.observed.sets.get(&pool).map_or(0, |set| set.replicas);
    if existing > needed && !disks_to_retire(view, pool).is_empty() { existing } else { needed }
}

/// Returns the number of pods that contains all members of the pool: the highest ordinal plus one.
pub fn in_configuration(view: &EnsembleView<'_>, pool: Pool) -> u32 {
    view.ordinals(pool).max().map_or(0, |ordinal| ordinal + 1)
}

/// Returns the disks that must be added to the list of retired disks before the pods of removed members are deleted.
pub fn disks_to_retire(view: &EnsembleView<'_>, pool: Pool) -> Vec<String> {
    let has_disks = pool == Pool::Voters && view.desired.data.kind == VolumeType::Persistent;
    if !has_disks || view.is_bootstrapping() || view.desired.size == 0 {
        return Vec::new();
    }

    // Without a known incarnation, any disk of that server is retired.
    let ids = view.steps.leaving_ordinals(view).into_iter().map(|ordinal| view.desired.id(pool, ordinal));
    let entries = ids.map(|id| view.incarnation(id).unwrap_or_else(|| any_disk_of(id)));
    entries.filter(|entry| !view.identity.retired.contains(entry)).collect()
}

/// Plans the next step of the membership.
pub fn decide(view: &EnsembleView<'_>) -> MembershipPlan {
    // Hibernation removes the pods but keeps the config, so that the same members resume.
    if view.desired.size == 0 {
        return MembershipPlan::default();
    }

    // The first members are those of the bootstrap token. A change of the spec waits for their leader.
    if view.is_bootstrapping() {
        let text = "waiting for the first members to elect a leader";
        let operation = OperationStatus {
            kind: OperationKind::Bootstrap.into(),
            step: OperationStep::WaitingForFirstLeader.into(),
            member_ids: view.members.members.keys().map(|id| id.0).collect(),
            ..OperationStatus::default()
        };
        let scale_blocker = Some(Reason::new("NoQuorum", text));
        return MembershipPlan { scale_blocker, ..MembershipPlan::in_progress(operation, text) };
    }

    let change = MembershipDiff::of(view);
    if change.is_nothing() {
        return match volume_migration::member(view) {
            Some(id) => migrating_storage(view, id),
            None => MembershipPlan {
                actions: Vec::from_iter(plain_port::reconfigure(view)),
                difference: drift(view),
                blocks_restarts: plain_port::is_rollout_near(view),
                ..MembershipPlan::default()
            },
        };
    }

    // Every step below needs a leader, and a config that is not about to change: ZooKeeper runs one reconfig at a time.
    let Some(leader) = view.leader else {
        return change.wait(view, "NoQuorum", "no leader with a quorum is known");
    };
    if leader.pending.is_some() {
        let text = "waiting for the pending reconfig to be committed";
        return MembershipPlan { blocks_restarts: true, ..change.wait(view, "OperationInFlight", text) };
    }

    if change.is_leave() {
        // A rollout does not delay this: it may be waiting for one of the members that leave.
        return leave(view, leader, &change);
    }

    // A rollout delays only a change that has not begun: candidates have joined already, and wait for their votes.
    if change.candidates.is_empty() && rollout_is_half_done(view) {
        return change.wait(view, "RolloutInProgress", "waiting for the rollout to finish");
    }

    // All new servers join before any is promoted, so that one reconfig takes the voters from 3 to 5, and never to 4.
    if change.new.is_empty() { promote(view, &change) } else { join(view, &change) }
}

/// Difference between the committed config and the desired membership.
struct MembershipDiff {
    /// Members to remove.
    leaving: Vec<ServerId>,
    /// Voters that become observers.
    demoted: Vec<ServerId>,
    /// Servers to add.
    new: Vec<ServerId>,
    /// Observers that become voters.
    candidates: Vec<ServerId>,
}

impl MembershipDiff {
    fn of(view: &EnsembleView<'_>) -> MembershipDiff {
        let (mut voters, mut observers) = (view.desired.voter_ids(), view.desired.observer_ids());
        // A member gives up its vote while its volumes are migrated.
        if let Some(id) = volume_migration::member(view) {
            voters.remove(&id);
            observers.insert(id);
        }

        // Servers outside the id ranges of both pools were added by someone else, and stay in the config.
        let is_ours = |id: &ServerId| view.desired.locate(*id).is_some();
        let current: Vec<ServerId> = view.members.members.keys().copied().filter(is_ours).collect();
        let votes = |id: &ServerId| view.members.is_voter(*id);
        let pick =
            |wanted: &dyn Fn(&ServerId) -> bool| current.iter().copied().filter(|id| wanted(id)).collect();

        MembershipDiff {
            leaving: pick(&|id| !voters.contains(id) && !observers.contains(id)),
            demoted: pick(&|id| votes(id) && observers.contains(id)),
            candidates: pick(&|id| !votes(id) && voters.contains(id)),
            new: voters
                .union(&observers)
                .copied()
                .filter(|id| !current.contains(id) && has_set(view, *id))
                .collect(),
        }
    }

    fn is_nothing(&self) -> bool {
        !self.is_leave() && self.new.is_empty() && self.candidates.is_empty()
    }

    /// Returns whether members leave the ensemble or lose their votes.
    fn is_leave(&self) -> bool {
        !self.leaving.is_empty() || !self.demoted.is_empty()
    }

    fn operation(&self, view: &EnsembleView<'_>, step: OperationStep) -> OperationStatus {
        let (kind, ids) = if self.is_leave() {
            (OperationKind::RemoveMembers, [&self.leaving[..], &self.demoted[..]].concat())
        } else {
            (OperationKind::AddMembers, [&self.new[..], &self.candidates[..]].concat())
        };
        OperationStatus {
            kind: kind.into(),
            step: step.into(),
            member_ids: ids.iter().map(|id| id.0).collect(),
            from_config_version: view.members.version.to_string(),
            message: String::new(),
        }
    }

    /// Returns a plan without actions, whose status explains what the change waits for.
    fn wait(&self, view: &EnsembleView<'_>, code: &'static str, text: impl Into<String>) -> MembershipPlan {
        let text = text.into();
        MembershipPlan {
            operation: Some(OperationStatus {
                message: text.clone(),
                ..self.operation(view, OperationStep::Waiting)
            }),
            scale_blocker: Some(Reason::new(code, text.clone())),
            difference: Some(Reason::new("ChangePending", text)),
            ..MembershipPlan::default()
        }
    }

    /// Returns a plan that executes a step of the change.
    fn act(&self, view: &EnsembleView<'_>, step: OperationStep, actions: Vec<PlanAction>) -> MembershipPlan {
        let text =
            actions.last().and_then(PlanAction::reason).map(|reason| reason.text.clone()).unwrap_or_default();
        MembershipPlan { actions, ..MembershipPlan::in_progress(self.operation(view, step), text) }
    }
}

/// Returns whether the StatefulSet of a server can be created. A foreign object may have the name of the observers' one.
fn has_set(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let (pool, _) = view.desired.locate(id).expect("desired ids belong to a pool");
    let key = ObjectKey { kind: ObjectKind::StatefulSet, name: view.desired.pool_name(pool) };
    !view.observed.foreign.contains_key(&key) && !view.is_new_set_held(pool)
}

/// Returns the status while the volumes of a member without a vote are replaced.
fn migrating_storage(view: &EnsembleView<'_>, id: ServerId) -> MembershipPlan {
    let text = format!("migrating the volumes of server {id} to another storage class");
    let operation = OperationStatus {
        kind: OperationKind::MigrateStorage.into(),
        step: OperationStep::ReplacingVolumes.into(),
        member_ids: vec![id.0],
        from_config_version: view.members.version.to_string(),
        message: text.clone(),
    };
    MembershipPlan::in_progress(operation, text)
}

/// Returns the members of the committed config that do not belong to this resource; `None` if there are none.
fn drift(view: &EnsembleView<'_>) -> Option<Reason> {
    let foreign = view.members.members.keys().copied().filter(|id| view.desired.locate(*id).is_none());
    let ids = Vec::from_iter(foreign);
    let text =
        format!("the config contains {}, which the operator did not add and leaves alone", Servers(&ids));
    (!ids.is_empty()).then(|| Reason::new(ConditionReason::ExternalDrift.name(), text))
}

fn rollout_is_half_done(view: &EnsembleView<'_>) -> bool {
    let outdated = view.outdated().count();
    outdated > 0 && outdated < view.observed.pods.len()
}

/// Removes and demotes members in one reconfig, after a leader among them has transferred its leadership.
fn leave(view: &EnsembleView<'_>, leader: &MemberReport, change: &MembershipDiff) -> MembershipPlan {
    let gone = |id: &ServerId| change.leaving.contains(id) || change.demoted.contains(id);
    let staying: BTreeSet<ServerId> = view.responsive_voters().into_iter().filter(|id| !gone(id)).collect();

    // A reconfig is committed only with a quorum of the new config, too.
    let mut rest: EnsembleConfig = view.members.clone();
    rest.members.retain(|id, _| !gone(id));
    if rest.tolerated_failures(&staying).is_none() {
        if !change.candidates.is_empty() {
            // Members that stay have given up their votes for a while, as for other volumes, and get them back first.
            return promote(view, change);
        }
        let text = "the remaining members would have no quorum: too few of them are in sync";
        return change.wait(view, "RemainingWithoutQuorum", text);
    }

    // Removing the leader would force an election. The reconfig follows in a later plan, under the new leader.
    if gone(&leader.id) {
        let Some(to) = successor(view, &staying) else {
            let text = "waiting for a healthy member that can take over leadership";
            return change.wait(view, "MemberNotReady", text);
        };
        let from = leader.id;
        let text = format!("transferring leadership from server {from}, which is leaving, to server {to}");
        let reason = Reason::new("LeaderLeaves", text);
        let action = PlanAction::TransferLeadership { from, epoch: leader.epoch, to, reason };
        return change.act(view, OperationStep::HandOver, vec![action]);
    }

    // Clients move while their server still serves. An unreachable member is removed without a drain.
    let mut actions = Vec::new();
    let is_reachable = |id: &ServerId| view.reports.contains_key(id);
    let reachable: Vec<ServerId> = change.leaving.iter().copied().filter(is_reachable).collect();
    if !reachable.is_empty() {
        let text = format!("draining the clients of {} before the removal", Servers(&reachable));
        actions.push(PlanAction::Drain { servers: reachable, reason: Reason::new("Draining", text) });
    }

    // One reconfig for all: removing members one by one would pass through an even number of voters.
    let text = match &change.leaving[..] {
        [] => format!("taking the vote from {}", Servers(&change.demoted)),
        leaving => format!("removing {} from the ensemble", Servers(leaving)),
    };
    let reason = Reason::new("RemovingMembers", text);
    actions.push(reconfigure(view, &change.demoted, MemberRole::Observer, &change.leaving, reason));
    change.act(view, OperationStep::Reconfigure, actions)
}

/// Adds all new members as observers in one reconfig.
fn join(view: &EnsembleView<'_>, change: &MembershipDiff) -> MembershipPlan {
    if !view.members.is_quorum(&view.in_sync_voters()) {
        return change.wait(view, "NoQuorum", "too few voters are in sync");
    }

    // Observers do not count for the quorum, so this is harmless even if their pods never start. The pods follow the config.
    let text = format!("adding {}, at first without a vote", Servers(&change.new));
    let reason = Reason::new("AddingMembers", text);
    change.act(
        view,
        OperationStep::Join,
        vec![reconfigure(view, &change.new, MemberRole::Observer, &[], reason)],
    )
}

/// Promotes all new members that are in sync in one reconfig, once the others have caught up or are too late.
fn promote(view: &EnsembleView<'_>, change: &MembershipDiff) -> MembershipPlan {
    // A voter that lacks the data would raise the quorum without helping to reach it.
    let is_ready = |id: &ServerId| view.is_healthy_for(*id, view.desired.catch_up.settle);
    let is_late = |id: &ServerId| {
        let age = view.pod_of(*id).map(|pod| pod.age_ms(view.now_ms));
        let timeout = view.desired.catch_up.timeout.0;
        let limit = if stranded::reason(view, *id).is_some() { timeout.min(PLACING_MS) } else { timeout };
        age.is_some_and(|age| age > limit)
    };

    // Candidates are promoted together, so those that are ready wait for the others, up to the catch-up timeout.
    let (ready, waiting): (Vec<ServerId>, Vec<ServerId>) =
        change.candidates.iter().copied().partition(is_ready);
    let awaited: Vec<ServerId> = waiting.iter().copied().filter(|id| !is_late(id)).collect();
    if !awaited.is_empty() {
        let text = format!("waiting for {} to catch up{}", Servers(&awaited), lack_of_room(view, &awaited));
        // Stranded members may need a rollout: pods on the old template may be in their way.
        let is_stranded = awaited.iter().all(|id| stranded::reason(view, *id).is_some());
        let waiting = change.wait(view, "WaitingForCatchUp", text);
        return MembershipPlan { blocks_restarts: !is_stranded, ..waiting };
    }

    // Late candidates are left out. Of the rest, only as many are promoted as keep the number of voters odd, if the spec
    // asks for that.
    let votes = u32::try_from(view.members.voters().count()).expect("at most 255 servers");
    let sum = votes + u32::try_from(ready.len()).expect("at most nine");
    let voters = voters_of(sum, view.desired.even_replicas);
    let chosen: Vec<ServerId> = ready.into_iter().take(voters.saturating_sub(votes) as usize).collect();
    if chosen.is_empty() && waiting.is_empty() {
        let held = Servers(&change.candidates).with_verb("stays an observer", "stay observers");
        let text = format!("{held} to keep the number of voters odd");
        return change.wait(view, "HeldForOddCount", text);
    }
    if chosen.is_empty() {
        let text = format!(
            "continuing without {}, which did not catch up in time{}",
            Servers(&waiting),
            lack_of_room(view, &waiting)
        );
        return change.wait(view, ConditionReason::CatchUpStalled.name(), text);
    }

    let text = format!("giving a vote to {}, now in sync", Servers(&chosen));
    let reason = Reason::new("Promoting", text);
    change.act(
        view,
        OperationStep::Promote,
        vec![reconfigure(view, &chosen, MemberRole::Participant, &[], reason)],
    )
}

/// Returns the end of a message about new members: why the first one cannot start, and the remedy. Empty if all have a place.
fn lack_of_room(view: &EnsembleView<'_>, ids: &[ServerId]) -> String {
    let explain = |id: &ServerId| {
        let why = stranded::reason(view, *id)?;
        Some(format!(
            "; the cluster has no room for server {id}: add nodes or quota, or lower replicas ({why})"
        ))
    };
    ids.iter().find_map(explain).unwrap_or_default()
}

/// Returns the reconfig that gives the servers `join` this role, and removes the servers `leave`.
fn reconfigure(
    view: &EnsembleView<'_>,
    join: &[ServerId],
    role: MemberRole,
    leave: &[ServerId],
    reason: Reason,
) -> PlanAction {
    PlanAction::Reconfigure {
        from: view.members.version,
        join: join.iter().filter_map(|id| view.desired.member_of(*id, role)).collect(),
        leave: leave.to_vec(),
        reason,
    }
}

/// Returns the healthy member that should lead next: the one with the smallest lag, then the lowest id.
pub fn successor(view: &EnsembleView<'_>, among: &BTreeSet<ServerId>) -> Option<ServerId> {
    let leader = view.leader.map(|leader| leader.id);
    let fit = among.iter().copied().filter(|id| Some(*id) != leader && view.is_healthy(*id));
    choose_successor(fit.filter_map(|id| Some((id, view.lag(id)?))))
}
