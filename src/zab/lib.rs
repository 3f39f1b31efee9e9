//! Zab, ZooKeeper's atomic broadcast protocol: servers agree on one order of transactions.
//!
//! In: proposals of the replica, packets and votes of other servers, reports of durable writes. Out: packets, votes,
//! writes, and the committed txns in order.
//!
//! The protocol:
//! 1. *Election*: servers without a leader exchange votes, which are ordered by (epoch, zxid, id), until a quorum
//!    agrees.
//! 2. *Discovery*: learners connect to the leader and send the epoch that they accepted last (FOLLOWERINFO). The leader
//!    chooses a higher one, accepts it itself and sends it (LEADERINFO). A learner accepts it durably, and replies with
//!    its current epoch and last zxid (ACKEPOCH). Once a quorum has accepted the epoch, older leaders cannot commit any
//!    more. No member of that quorum may have more txns than the leader.
//! 3. *Synchronization*: the leader sends DIFF, TRUNC or SNAP, the txns that the learner lacks, and NEWLEADER. The
//!    learner makes the history durable, then its current epoch, and acknowledges. Acknowledgements of a quorum
//!    establish the epoch: the leader's whole history is committed (UPTODATE).
//! 4. *Broadcast*: PROPOSAL, fsync, ACK, COMMIT, in order.
//!
//! Invariants:
//! * at most one leader is established in an epoch;
//! * a committed txn is in the history of every later leader;
//! * a txn is delivered to the tree only once it is committed.
//!
//! Quorate servers recognise each other by an extension of the packets that Apache ZooKeeper ignores. Among themselves
//! they detect silence earlier, keep a link alive during a synchronization, transfer leadership without an election,
//! acknowledge and commit several txns with one packet, and refuse members of another ensemble. A server without a vote
//! syncs from the leader like a follower, or from a follower if an observer master port is configured.
//!
//! A standby observes the leader of another ensemble, its source (`standby`).
//!
//! Txns are mostly opaque bytes here. The protocol reads the zxid and the session in a txn's header, the membership in
//! a reconfig (`membership`), and the path and data of the txn that promotes standbys (`standby`). Everything else is
//! decoded by `quorate-core`. ZooKeeper's oracle quorums are not supported.

mod clock;
pub mod codec;
mod context;
mod disk;
pub mod effects;
mod election;
mod follower;
mod guests;
pub mod inspect;
pub mod invariants;
mod leader;
mod lease;
mod links;
pub mod machine;
mod membership;
mod replication;
mod resources;
mod settings;
mod standalone;
mod standby;
pub mod waiting;

pub use codec::packet;
pub use codec::packet::{Claim, ForwardedRequest, Packet, Proposal, ResumeInfo, Ticket, WriteRoom};
pub use disk::LeaderEpoch;
pub use effects::{Effect, SendOrder, ServerState, ZabEvent};
pub use election::dispute::TreeDigest;
pub use election::vote;
pub use election::vote::{Notification, PeerState, Vote};
pub use guests::GUEST_SCHEMES;
pub use inspect::{LearnerProgress, RefusedMember, ZabStatus};
pub use leader::moves::ReplyTime;
pub use leader::transfer::{ReconfigError, TransferError};
pub use lease::LeaseKind;
pub use machine::{DialPhase, Input, Zab};
pub use membership::Reconfig;
pub use settings::{PING_INTERVAL_MAX, PINNED_BYTES_MAX, PORTION_TXNS, Settings, Standing, ZabRecovered};
pub use standby::{
    ID_OFFSET as STANDBY_ID_OFFSET, PROMOTION_PATH, PromotionError, PromotionStep, StandbyStatus,
};

#[cfg(test)]
mod tests;
#[cfg(test)]
#[path = "../../tests/testkit/tier.rs"]
mod tier;
