//! Types shared by all modules: identifiers, time, validated paths, wire primitives, memberships, the table of settings.
//!
//! Invariants:
//! * this crate uses no clock, file, socket or entropy.

mod address;
pub mod byte_chunks;
mod digest_algorithm;
mod digest_rule;
mod disk_state;
mod dropped_zxids;
pub mod durable;
pub mod ensemble_config;
pub mod id;
pub mod identity;
mod lineage;
mod log_state;
pub mod memory;
pub mod metrics;
pub mod path;
pub mod prefetch;
pub mod properties;
pub mod reconfig;
pub mod recovery;
pub mod rng;
pub mod sasl;
pub mod settings;
pub mod text;
pub mod time;
pub mod wire;

pub use byte_chunks::ByteChunks;
pub use digest_algorithm::DigestAlgorithm;
pub use digest_rule::DigestRule;
pub use disk_state::{DiskCondition, DiskState, DiskSummary, OldFiles};
pub use dropped_zxids::DroppedZxids;
pub use durable::{
    ApplyTxn, BodyStream, CheckTxn, Compression, DiskSpace, Epochs, LogPosition, Recovered,
    RecoveredSnapshot, SnapshotBody, SourceRecord, StateDecoder, TxnBatch, Write, WriteSeq,
};
pub use ensemble_config::{Address, EnsembleConfig, EnsembleConfigError, Member, MemberRole, PeerAddress};
pub use id::{ConnId, Epoch, LinkId, ServerId, SessionId, Zxid};
pub use lineage::{Ancestors, Branch, Continuity, Fingerprint, Lineage, LineageId, Origin};
pub use log_state::{AutoPurge, LogState, PurgeScope, full_disk_remedy};
pub use time::{LogThrottle, Millis, Now};

// Cargo tells checkouts apart only by the times of their files, so two that share a target directory would get each other's
// builds. This variable has the path of the checkout, and every crate of the workspace depends on this one.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");
