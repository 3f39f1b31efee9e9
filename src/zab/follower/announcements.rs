//! What a learner has been told by the server at the other end of its link.

use crate::codec::packet::WriteRoom;
use crate::disk::LeaderProduct;
use quorate_base::Millis;

/// What the leader or observer master has said about itself so far.
#[derive(Debug)]
pub(super) struct Announcements {
    /// The silence after which this server leaves it in the broadcast phase.
    pub(super) silence_max: Millis,
    /// Whether the source has said that it waits for a new epoch.
    pub(super) is_source_waiting: bool,
    /// Whether the leader has recorded every move of a session so far.
    pub(super) are_moves_recorded: bool,
    /// The last room that the leader has announced.
    pub(super) room: Option<WriteRoom>,
    pub(super) leader_product: LeaderProduct,
}

/// The optional packets that a leader or observer master has announced in LEADERINFO.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AcceptedPackets {
    pub(super) renewals: bool,
    pub(super) claims: bool,
    pub(super) ranges: bool,
    pub(super) resume_info: bool,
}
