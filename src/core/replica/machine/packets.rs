//! What the replica adds to the protocol's packets, and what it checks before the protocol sees one.

use super::Replica;
use crate::replica::event::Effect;
use crate::replica::prepare::Switch;
use crate::replica::roles::role::ServingRole;
use crate::tree::Txn;
use quorate_base::{LinkId, Now};
use quorate_zab::Input;
use quorate_zab::packet::Packet;

impl Replica {
    /// Adds to an outgoing packet what `zab` does not know, such as Keeper's flags and the policy for a guest's clients.
    pub(super) fn complete_packet(&mut self, now: Now, link: LinkId, packet: &mut Packet) {
        if let Packet::LeaderInfo { mark: Some(mark), .. } = packet {
            mark.keeper_flags = self.keeper_flags();
            mark.accepts_claims &= self.settings.keeps_connections == Switch::On;
        } else if let Packet::Claimed(session, ticket, _) = packet
            && let (ServingRole::Learning(learning), ctx) = &mut self.split_role(now)
        {
            learning.resumes.on_observer_claimed(ctx, link, *session, ticket);
        }
        self.guests.on_sent(link, packet, &mut self.ids, &self.settings);
    }

    /// Applies the rules on sessions to a learner's packet.
    fn admit_packet(&mut self, now: Now, link: LinkId, packet: &mut Packet) {
        // Requests that the sender may not make are rewritten, not dropped, since it waits for a txn for each.
        self.guests.restrict(link, packet);
        let Packet::Request(request) = packet else { return };
        match &mut self.split_role(now) {
            (ServingRole::Learning(learning), _) => learning.resumes.reject_if_moved(link, request),
            (ServingRole::Leading(leading), ctx) => leading.log_move(ctx, request.session),
            (ServingRole::Idle, _) => {}
        }
    }

    /// Handles a packet. Txns and trees are validated here, since `zab` reads only a few fields of them: an invalid one
    /// closes the link.
    pub(super) fn on_packet(&mut self, now: Now, link: LinkId, mut packet: Packet) {
        self.admit_packet(now, link, &mut packet);

        // Decoding comes before logging: a txn that cannot be applied must not get into the log, where it would stop
        // every start.
        let invalid = match &packet {
            Packet::Proposal(proposal)
            | Packet::Inform(proposal)
            | Packet::InformAndActivate { proposal, .. } => {
                let decoded = Txn::decode_as(proposal.zxid, proposal.txn.clone());

                // A standby must not log a txn that contradicts its tree.
                if decoded.as_ref().is_ok_and(|txn| self.is_txn_foreign(txn)) {
                    return self.zab.on_source_diverged(now);
                }

                // A learner keeps the decoded txn for its commit.
                match (decoded, &mut self.role) {
                    (Ok(txn), ServingRole::Learning(learning)) => {
                        learning.on_received(txn);
                        None
                    }
                    (decoded, _) => decoded.err(),
                }
            }
            // Only an expected snapshot is decoded. Any other violates the protocol or is left over from an earlier
            // link, and `zab` handles it.
            Packet::SnapPart(part) if self.zab.accepts_snapshot(link) => {
                match self.on_snapshot_part(link, part.clone()) {
                    Ok(()) => return self.zab.step(now, Input::Progress(link)),
                    Err(error) => Some(error.to_string()),
                }
            }
            Packet::Snap { zxid, body } if self.zab.accepts_snapshot(link) => {
                self.on_snapshot_end(link, *zxid, body.clone()).err().map(|error| error.to_string())
            }
            Packet::LeaderInfo { epoch, mark } => {
                self.leader_keeper_flags = mark.as_ref().and_then(|mark| Some((*epoch, mark.keeper_flags?)));
                self.guests.adopt_policy(mark.as_deref(), &self.settings).err().map(|error| error.to_string())
            }
            _ => None,
        };

        // `zab` never sees an invalid packet, only the loss of its link.
        match invalid {
            None => self.zab.step(now, Input::Packet(link, packet)),
            Some(reason) => self.on_invalid_packet(now, link, &reason),
        }
    }

    fn on_invalid_packet(&mut self, now: Now, link: LinkId, reason: &str) {
        tracing::warn!(?link, reason, "invalid packet from a server: closing the link");
        self.effects.push(Effect::DropLink(link));
        self.guests.on_link_closed(link);
        self.zab.step(now, Input::LinkDown(link));
    }
}
