//! The desired state of an ensemble, in two stages: what its spec requests, and what is in effect for the existing objects.
//!
//! Invariants:
//! * no value is missing, negative or out of range;
//! * nothing changes a [`RequestedState`], so its `spec` is always what the user wrote;
//! * objects are rendered only from an [`EffectiveState`].
//!
//! See also: the observed state (`observed_state`).

mod effective;
mod requested;

pub use effective::EffectiveState;
pub use requested::{
    CatchUp, CertificateTimes, Disruption, FsGroup, LOOPBACK, MEMBERS_MAX, OperatorPod, PeerTlsMode, Pool,
    RequestedState, RolloutPolicy, SpecField, TlsModes, UnappliedChange, UpgradePolicy, voters_of,
};
