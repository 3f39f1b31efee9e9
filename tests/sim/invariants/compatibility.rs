//! Compatibility: a learner sends claims only to a source that accepts them. ZooKeeper does not know that packet.
//!
//! See also: the phases of a link (`messages`), the types of txns that ZooKeeper knows (`wire`).

use std::collections::BTreeSet;

use quorate_base::LinkId;
use quorate_zab::packet::Packet;

use super::ServerEvent;
use crate::network::Slot;

/// The links on which LEADERINFO has said that claims are accepted.
#[derive(Default)]
pub struct Compatibility(BTreeSet<(Slot, LinkId)>);

impl Compatibility {
    pub fn check(&mut self, slot: Slot, event: &ServerEvent<'_>) {
        match event {
            ServerEvent::Stopped => self.0.retain(|(of, _)| *of != slot),
            ServerEvent::Received(link, Packet::LeaderInfo { mark: Some(mark), .. })
                if mark.accepts_claims =>
            {
                self.0.insert((slot, *link));
            }
            ServerEvent::Sent(link, packet @ Packet::Claim(..)) => assert!(
                self.0.contains(&(slot, *link)),
                "compatibility: {slot:?} sends {packet:?} to a source that accepts no claims"
            ),
            _ => {}
        }
    }
}
