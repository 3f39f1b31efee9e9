//! The parts of a plan.
//!
//! Invariants:
//! * every action can be interrupted at any point and planned again;
//! * every action except plain writes of objects carries its reason, which is published as an event.
//!
//! See also: choosing the actions (`plan`), executing them (`apply`).

use std::time::Duration;

use crate::base::{Member, ServerId, Zxid};
use crate::certificates::CertificateStep;
use crate::crd::OperationStatus;
use crate::object::{ManagedObject, ObjectKey};
use crate::observe::observed_state::PlanState;

/// The next actions for an ensemble, and their progress for its status.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// Actions in the order of their execution. After one that fails, the rest is left to the next plan.
    pub actions: Vec<PlanAction>,
    /// Time until the next reconcile if no event triggers one before.
    pub requeue_after: Duration,
    pub progress: Progress,
    /// State for the next plan.
    pub memory: PlanState,
}

/// One step on the cluster or the ensemble.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanAction {
    /// Creates an object. Fails if the object exists.
    Create(Box<ManagedObject>),
    /// Creates or updates an object.
    Apply(Box<ManagedObject>),
    /// Deletes an object if its UID is still this one.
    Delete { object: ObjectKey, uid: String, reason: Reason },
    /// Deletes an object if its UID is still this one, and creates it again. Its pods keep running.
    Recreate {
        /// The new object.
        object: Box<ManagedObject>,
        /// UID of the old object.
        uid: String,
        reason: Reason,
    },
    /// Executes a step of the operator's own certificates.
    UpdateCertificates { step: CertificateStep, reason: Reason },
    /// Changes the membership in one reconfig, which fails unless the current config has the version `from`.
    Reconfigure {
        from: Zxid,
        /// Servers that are added, or whose role changes.
        join: Vec<Member>,
        /// Servers that are removed.
        leave: Vec<ServerId>,
        reason: Reason,
    },
    /// Transfers leadership to another member.
    TransferLeadership {
        /// The current leader.
        from: ServerId,
        /// Epoch of the current leader.
        epoch: u32,
        /// The next leader.
        to: ServerId,
        reason: Reason,
    },
    /// Drains servers, so that their clients connect to other members.
    Drain { servers: Vec<ServerId>, reason: Reason },
    /// Makes a server close some of its client connections, so that these clients connect to other members.
    ShedConnections {
        server: ServerId,
        /// Share of the connections, in percent.
        percentage: u64,
        reason: Reason,
    },
    /// Gives `/` to the user `super`, unless its ACL is closed by now.
    CloseRoot { reason: Reason },
    /// Removes a pod, so that its StatefulSet creates it from the current template.
    RestartPod { server: ServerId, pod: String, uid: String, removal: PodRemoval, reason: Reason },
}

/// How a pod is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodRemoval {
    /// Drains its clients, then evicts it as soon as the disruption budget allows.
    Evict,
    /// Drains its clients, then deletes it, since the disruption budget would not allow an eviction in the foreseeable future.
    Delete,
    /// Deletes it at once, since it serves no clients and no budget counts it as available.
    DeleteNow,
}

/// The reason for an action or a state: a code for programs, and a text for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// Reason of an event or a condition, which stays the same across versions.
    pub code: &'static str,
    /// A sentence without its full stop.
    pub text: String,
}

/// Progress towards the spec, as the status shows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// The current membership operation, if any.
    pub operation: Option<OperationStatus>,
    /// Why the number of members cannot be changed now; `None` if it can.
    pub scale_blocker: Option<Reason>,
    /// Why the membership differs from the spec; `None` if it matches.
    pub membership_difference: Option<Reason>,
    /// Progress of the rollout.
    pub rollout: RolloutProgress,
}

/// Progress of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RolloutProgress {
    pub stage: RolloutStage,
    /// The member that is restarted or awaited.
    pub member: Option<ServerId>,
    /// What is done or awaited.
    pub message: String,
}

/// The stage of a rollout. The status shows the name of the variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RolloutStage {
    /// Every member is healthy on the target template.
    #[default]
    Done,
    /// Failed pods are replaced.
    Repair,
    /// Observers are restarted.
    Observers,
    /// Followers are restarted.
    Followers,
    /// The leader transfers its leadership.
    HandOver,
    /// The leader is restarted.
    Leader,
    /// All members have the target template and must stay healthy for a while.
    Soak,
    /// A member does not return.
    Stalled,
    /// `rollout.mode` is `Paused`.
    Paused,
    /// An administrator has to approve the next step.
    WaitingForApproval,
    /// The owner of the application has to restart its pods, which run the members.
    WaitingForRestart,
    /// The version in the spec is more than one minor version ahead.
    VersionSkipRefused,
    /// The version in the spec is too old, or lacks something that the ensemble uses.
    DowngradeRefused,
}

impl Reason {
    pub fn new(code: &'static str, text: impl Into<String>) -> Reason {
        Reason { code, text: text.into() }
    }
}

impl PlanAction {
    /// Returns the object that the action writes or deletes; `None` if it does something else.
    pub fn object(&self) -> Option<ObjectKey> {
        match self {
            PlanAction::Create(object) | PlanAction::Apply(object) | PlanAction::Recreate { object, .. } => {
                Some(object.key())
            }
            PlanAction::Delete { object, .. } => Some(object.clone()),
            PlanAction::UpdateCertificates { .. }
            | PlanAction::Reconfigure { .. }
            | PlanAction::TransferLeadership { .. }
            | PlanAction::Drain { .. }
            | PlanAction::CloseRoot { .. }
            | PlanAction::ShedConnections { .. }
            | PlanAction::RestartPod { .. } => None,
        }
    }

    /// Returns the reason for the event; `None` for plain writes of objects, which publish none.
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            PlanAction::Create(_) | PlanAction::Apply(_) => None,
            PlanAction::Delete { reason, .. }
            | PlanAction::UpdateCertificates { reason, .. }
            | PlanAction::Recreate { reason, .. }
            | PlanAction::Reconfigure { reason, .. }
            | PlanAction::TransferLeadership { reason, .. }
            | PlanAction::Drain { reason, .. }
            | PlanAction::ShedConnections { reason, .. }
            | PlanAction::CloseRoot { reason }
            | PlanAction::RestartPod { reason, .. } => Some(reason),
        }
    }
}
