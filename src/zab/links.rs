//! The open links of the quorum port and the observer master port, also those that no role has yet, or has any more.

use std::collections::BTreeMap;

use crate::codec::packet::Packet;
use quorate_base::{LinkId, Millis};

/// How long an accepted link may wait until this server has a role.
const UNDECIDED_MS: Millis = Millis(3_000);
/// How long a link may wait that is accepted while this server is a follower, since its leader may be about to transfer
/// leadership.
const UNEXPECTED_MS: Millis = Millis(300);
/// How long links stay open after the end of a leadership, so that sent packets arrive.
const RETIRED_MS: Millis = Millis(2_000);
/// How long the link of a dismissed learner stays open, so that its last packets arrive.
const DISMISSED_MS: Millis = Millis(250);
/// Maximum number of accepted links that wait for a role, except new ones: many guests may open links before the first
/// packet of any is read.
const UNDECIDED_MAX: usize = 64;
const NEW_MS: Millis = Millis(100);

/// The origin of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkKind {
    /// Opened by this server.
    Dialed,
    /// Opened by a learner on the quorum port. It waits until this server has a role.
    Accepted,
    /// Opened by an observer on the observer master port. It is closed when this server's role ends.
    Observer,
}

#[derive(Debug)]
struct Link {
    kind: LinkKind,
    since: Millis,
    /// The first packet of a learner, received before this server had a role.
    first_packet: Option<Packet>,
    /// When it closes, if no role has it any more and it only stays open until everything is sent.
    lingers_until: Option<Millis>,
}

/// Whether accepted links should wait for a role of this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingLinkTimeout {
    /// They wait: this server is looking for a leader.
    Normal,
    /// They wait briefly: this server is a follower, and its leader may transfer leadership to it.
    Short,
    /// They do not wait: the role is known.
    None,
}

#[derive(Debug, Default)]
pub(super) struct Links {
    links: BTreeMap<LinkId, Link>,
}

impl Links {
    pub(super) fn add(&mut self, now: Millis, link: LinkId, kind: LinkKind) {
        self.links.insert(link, Link { kind, since: now, first_packet: None, lingers_until: None });
    }

    /// Returns whether the link was open.
    pub(super) fn remove(&mut self, link: LinkId) -> bool {
        self.links.remove(&link).is_some()
    }

    /// Turns a link that a learner has opened on the quorum port into an observer's. Returns `false` for any other link.
    pub(super) fn assign_to_observer(&mut self, link: LinkId) -> bool {
        let accepted = self.links.get_mut(&link).filter(|link| link.kind == LinkKind::Accepted);
        accepted.map(|link| link.kind = LinkKind::Observer).is_some()
    }

    /// Returns the links whose packets are processed.
    pub(super) fn live(&self) -> Vec<LinkId> {
        self.ids_where(|link| link.lingers_until.is_none())
    }

    /// Returns the links that a new leader has no use for.
    pub(super) fn not_accepted(&self) -> Vec<LinkId> {
        self.ids_where(|link| link.kind != LinkKind::Accepted && link.lingers_until.is_none())
    }

    /// Stores a learner's first packet until this server has a role. Returns `false` if the link must close: a learner sends
    /// nothing more until it gets LEADERINFO.
    pub(super) fn store_first_packet(&mut self, link: LinkId, packet: Packet) -> bool {
        let is_new = |link: &&mut Link| link.kind == LinkKind::Accepted && link.first_packet.is_none();
        self.links.get_mut(&link).filter(is_new).map(|link| link.first_packet = Some(packet)).is_some()
    }

    /// Whether packets of this link are processed.
    pub(super) fn is_live(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.lingers_until.is_none())
    }

    /// Removes and returns the links that waited for a role, with their first packets.
    pub(super) fn take_pending(&mut self) -> Vec<(LinkId, Option<Packet>)> {
        let accepted = self
            .links
            .iter_mut()
            .filter(|(_, link)| link.kind == LinkKind::Accepted && link.lingers_until.is_none());
        accepted.map(|(id, link)| (*id, link.first_packet.take())).collect()
    }

    /// Keeps the links of a past leadership open for a while, so that the other servers can close them.
    pub(super) fn linger(&mut self, now: Millis) {
        for link in self.links.values_mut() {
            link.lingers_until.get_or_insert(now + RETIRED_MS);
        }
    }

    /// Keeps the link of a dismissed learner open until that learner has closed it.
    pub(super) fn linger_briefly(&mut self, now: Millis, link: LinkId) {
        if let Some(link) = self.links.get_mut(&link) {
            link.lingers_until = Some(now + DISMISSED_MS);
        }
    }

    /// Whether a link lingers no longer than that of a dismissed learner.
    pub(super) fn has_dismissed(&self, now: Millis) -> bool {
        self.links.values().filter_map(|link| link.lingers_until).any(|until| until <= now + DISMISSED_MS)
    }

    /// Returns the links that waited too long for a role, and expired ones of a past leadership.
    pub(super) fn expired(&self, now: Millis, undecided: PendingLinkTimeout) -> Vec<LinkId> {
        let timeout = match undecided {
            PendingLinkTimeout::Normal => Some(UNDECIDED_MS),
            PendingLinkTimeout::Short => Some(UNEXPECTED_MS),
            PendingLinkTimeout::None => None,
        };

        // Above the limit, a link that has just been accepted still gets time for its first packet.
        let mut waiting = 0;
        let mut expired = Vec::new();
        for (id, link) in &self.links {
            let age = now.since(link.since);
            if let Some(until) = link.lingers_until {
                if now > until {
                    expired.push(*id);
                }
            } else if let Some(timeout) = timeout.filter(|_| link.kind == LinkKind::Accepted) {
                waiting += 1;
                if age > timeout || waiting > UNDECIDED_MAX && age > NEW_MS {
                    expired.push(*id);
                }
            }
        }

        expired
    }

    pub(super) fn has_lingering(&self) -> bool {
        self.links.values().any(|link| link.lingers_until.is_some())
    }

    pub(super) fn has_undecided(&self) -> bool {
        self.links.values().any(|link| link.kind == LinkKind::Accepted)
    }

    fn ids_where(&self, matches: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        self.links.iter().filter(|(_, link)| matches(link)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_link_keeps_one_packet_until_its_timeout() {
        let (mut links, accepted, dialed) = (Links::default(), LinkId(1), LinkId(2));
        links.add(Millis(0), accepted, LinkKind::Accepted);
        links.add(Millis(0), dialed, LinkKind::Dialed);
        assert!(links.store_first_packet(accepted, Packet::Sync));
        assert!(
            !links.store_first_packet(accepted, Packet::Renew)
                && !links.store_first_packet(dialed, Packet::Sync)
        );
        assert_eq!(links.take_pending(), [(accepted, Some(Packet::Sync))]);
        assert_eq!(links.expired(Millis(301), PendingLinkTimeout::Normal), []);
        assert_eq!(links.expired(Millis(301), PendingLinkTimeout::Short), [accepted]);
    }

    #[test]
    fn lingering_link_belongs_to_no_role_and_expires() {
        let (mut links, link) = (Links::default(), LinkId(1));
        links.add(Millis(0), link, LinkKind::Accepted);
        links.linger(Millis(5_000));
        assert!(!links.is_live(link) && links.take_pending().is_empty());
        assert_eq!(links.expired(Millis(7_000), PendingLinkTimeout::Short), []);
        assert_eq!(links.expired(Millis(7_001), PendingLinkTimeout::None), [link]);
    }
}
