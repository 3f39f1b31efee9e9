//! Decides which ensemble may be upgraded to the operator's version, for ensembles that follow it.
//!
//! Invariants:
//! * at most one ensemble is upgraded at a time, even after a restart of the operator, which forgets the slot;
//! * an ensemble whose upgrade fails blocks all others, since the version may be the cause.
//!
//! See also: the rollout (`rollout`).

use std::collections::BTreeMap;

use super::floor::names_old_release;
use crate::crd::{
    ConditionReason, ConditionStatus, ConditionType, CoordinationEnsemble, EnsemblePhase, PinnedStatus,
    RolloutMode,
};
use crate::desired_state::UpgradePolicy;
use crate::validate::{Defaults, pinned};

/// State of an ensemble's upgrade to the operator's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeState {
    /// The ensemble has that version already, or its spec sets the version.
    NotNeeded,
    /// The ensemble has an older version, but is not ready, its rollouts are paused, or its members are too old.
    Blocked,
    /// The ensemble has an older version and can be upgraded.
    Pending,
    InProgress,
}

/// The slot of the one ensemble that may be upgraded.
#[derive(Clone, Debug, Default)]
pub struct UpgradeSlot {
    /// UID of the ensemble that has the slot.
    holder: Option<String>,
}

impl UpgradeSlot {
    /// Returns whether the ensemble `uid` may be upgraded, and gives it the slot if that is free. `all` contains every
    /// ensemble of the cluster by its UID.
    pub fn try_acquire(&mut self, uid: &str, all: &BTreeMap<String, UpgradeState>) -> bool {
        let is_under_way = |holder: &String| {
            matches!(all.get(holder), Some(UpgradeState::Pending | UpgradeState::InProgress))
        };
        // After a restart of the operator the slot is empty, and goes to the ensemble whose upgrade is in progress.
        let moving = || all.iter().find(|(_, standing)| **standing == UpgradeState::InProgress);
        let next = || (all.get(uid) == Some(&UpgradeState::Pending)).then(|| uid.to_owned());
        let holder = self.holder.take().filter(is_under_way);
        self.holder = holder.or_else(|| moving().map(|(uid, _)| uid.clone())).or_else(next);
        self.holder.as_deref() == Some(uid)
    }
}

impl UpgradeState {
    /// Returns the upgrade state of a resource.
    pub fn of(resource: &CoordinationEnsemble, defaults: &Defaults) -> UpgradeState {
        if defaults.upgrades == UpgradePolicy::Pinned || resource.spec.version.is_some() {
            return UpgradeState::NotNeeded;
        }

        let status = resource.status.clone().unwrap_or_default();
        // A full disk or memory clears `Ready`, but hinders no rollout.
        let is_whole = status.members.iter().all(|member| member.ready && member.synced);
        let is_ready = status.condition(ConditionType::Ready).is_some_and(|ready| {
            let is_full =
                ready.reason == ConditionReason::DiskFull || ready.reason == ConditionReason::MemoryFull;
            ready.status == ConditionStatus::True || (is_full && is_whole)
        });
        let is_paused =
            resource.spec.rollout.mode == Some(RolloutMode::Paused) || status.phase == EnsemblePhase::Paused;
        // Only its owner restarts an application, which must not hold the slot until then.
        let is_rolling =
            resource.spec.deployment.is_none() && status.rollout.target_hash != status.rollout.stable_hash;

        // The status may be that of the previous operator, for which such members were ready.
        let is_too_old =
            names_old_release(&status.version.current, None) && status.version.supported_image.is_empty();

        // A resource needs an upgrade if it would be validated with another version once its status pins none.
        let mut forgetful = resource.clone();
        unpin_version(&mut forgetful);
        match pinned(resource, defaults) == pinned(&forgetful, defaults) {
            true if is_rolling && !is_paused => UpgradeState::InProgress,
            true => UpgradeState::NotNeeded,
            false if is_ready && !is_rolling && !is_paused && !is_too_old => UpgradeState::Pending,
            false => UpgradeState::Blocked,
        }
    }
}

/// Removes the pinned version from the status, so that the resource is validated with the operator's version.
pub fn unpin_version(resource: &mut CoordinationEnsemble) {
    if let Some(status) = &mut resource.status {
        status.effective.pinned = PinnedStatus::default();
        status.effective.version.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::{EnsembleSpec, EnsembleStatus};

    fn all(standings: &[(&str, UpgradeState)]) -> BTreeMap<String, UpgradeState> {
        standings.iter().map(|(uid, standing)| ((*uid).to_owned(), *standing)).collect()
    }

    #[test]
    fn ensembles_upgrade_one_at_a_time() {
        use UpgradeState::{Blocked, InProgress, NotNeeded, Pending};
        let mut turn = UpgradeSlot::default();
        assert!(!turn.try_acquire("a", &all(&[("a", Blocked), ("b", Pending)])));
        assert!(turn.try_acquire("b", &all(&[("a", Pending), ("b", Pending)])));
        assert!(
            !turn.try_acquire("a", &all(&[("a", Pending), ("b", Pending)])),
            "b has the turn, though no status shows it"
        );
        assert!(!turn.try_acquire("a", &all(&[("a", Pending), ("b", InProgress)])));
        assert!(
            !UpgradeSlot::default().try_acquire("a", &all(&[("a", Pending), ("b", InProgress)])),
            "after a restart of the operator"
        );
        assert!(turn.try_acquire("a", &all(&[("a", Pending), ("b", NotNeeded)])));
        assert!(turn.try_acquire("c", &all(&[("c", Pending)])), "a is deleted");
    }

    #[test]
    fn resource_is_outdated_until_pinned_to_the_operator_version() {
        let defaults = Defaults {
            version: "0.2.0".to_owned(),
            upgrades: UpgradePolicy::InTurn,
            ..Defaults::of_image("quorate:2").expect("it has a tag")
        };
        let mut resource = CoordinationEnsemble::new("main", EnsembleSpec::default());
        let mut status = EnsembleStatus::default();
        status.effective.pinned = PinnedStatus::new("0.1.0", "quorate:1");
        resource.status = Some(status);
        assert_eq!(UpgradeState::of(&resource, &defaults), UpgradeState::Blocked, "not ready");
        let full = serde_json::json!([{"type": "Ready", "status": "False", "reason": "DiskFull",
                                       "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        resource.status.as_mut().expect("set above").conditions = crate::object::typed(full);
        assert_eq!(UpgradeState::of(&resource, &defaults), UpgradeState::Pending, "only a disk is full");
        resource.status.as_mut().expect("set above").conditions[0].reason = "MemoryFull".to_owned();
        assert_eq!(UpgradeState::of(&resource, &defaults), UpgradeState::Pending, "only the memory is full");
        resource.status.as_mut().expect("set above").version.current = "0.5.0".to_owned();
        assert_eq!(UpgradeState::of(&resource, &defaults), UpgradeState::Blocked, "the members are too old");
        unpin_version(&mut resource);
        assert_eq!(pinned(&resource, &defaults).version, "0.2.0");
        assert_eq!(UpgradeState::of(&resource, &defaults), UpgradeState::NotNeeded);
        resource.status.as_mut().expect("set above").rollout.target_hash = "new".to_owned();
        assert_eq!(UpgradeState::of(&resource, &defaults), UpgradeState::InProgress);
    }
}
