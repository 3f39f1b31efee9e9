//! Performs the effects of a step, in place of a server's network, disk and replica.

use super::*;

impl World {
    /// Performs the effects of a server, and checks its promises.
    pub(super) fn perform(&mut self, node: ServerId) {
        while let Some(effect) =
            self.nodes.get_mut(&node).and_then(|n| n.zab.as_mut()).and_then(Zab::pop_effect)
        {
            match effect {
                Effect::Write(seq, write) => {
                    let n = self.nodes.get_mut(&node).expect("a node");
                    if n.writes.is_empty() {
                        let (life, when) = (n.life, self.now + 1 + self.rng.below(n.sync_max));
                        self.at(when, Event::Synced { node, life });
                    }
                    self.nodes.get_mut(&node).expect("a node").writes.push_back((seq, write));
                }
                Effect::Send(link, packet) => self.send(node, link, packet),
                Effect::SendAll(links, packets) => {
                    for link in links {
                        packets.iter().for_each(|packet| self.send(node, link, packet.clone()));
                    }
                }
                Effect::SendVote(to, notification) => self.vote(node, to, notification),
                Effect::Dial(to) => self.dial(node, to, Port::Quorum),
                Effect::DialObserverMaster(to) => self.dial(node, to, Port::ObserverMaster),
                Effect::CloseLink(link) => {
                    if let Some(end) = self.links.remove(&link) {
                        let when = end.busy_until.max(self.now) + self.delay();
                        self.at(when, Event::LinkDown { node: end.peer_owner, link: end.peer });
                    }
                }
                Effect::ReadLog(link, place) => {
                    let (part, when) = (self.nodes[&node].disk.read_log(place), self.now + self.delay());
                    self.at(when, Event::LogRead { node, link, part });
                    self.log_reads += 1;
                }
                Effect::Event(news) => self.news(node, news),
            }
        }
    }

    fn news(&mut self, node: ServerId, news: ZabEvent) {
        match news {
            ZabEvent::Status(status) => self.on_status(node, status),
            ZabEvent::Ensemble(ensemble) => {
                self.trace.push(format!("s{node} membership {}", short(&ensemble)));
            }
            ZabEvent::Deliver(due) => due.into_iter().for_each(|proposal| self.deliver(node, proposal)),
            ZabEvent::ApplyToSnapshot(_) => unreachable!("every server here is Quorate"),
            ZabEvent::Promoted => unreachable!("no promotion is announced here"),
            ZabEvent::InstallSnapshot(zxid) => {
                let n = self.nodes.get_mut(&node).expect("a node");
                let body = std::mem::take(&mut n.received);
                n.tree = disk::tree_of(&body);
                n.busy_until = self.now + n.install_ms;
                assert_eq!(n.tree.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid), zxid);
                self.trace.push(format!("s{node} installs {zxid}"));
                self.check_prefix(node);
                let now = self.clock();
                self.zab(node).on_installed(now, body.into(), 0);
            }
            ZabEvent::SendSnapshot(link) => {
                let tree = &self.nodes[&node].tree;
                let zxid = tree.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
                let body = body_of(tree);
                let body_bytes = body.len() as u64;
                self.send(node, link, Packet::Snap { zxid, body });
                self.zab(node).on_snapshot_sent(link, zxid, body_bytes);
            }
            ZabEvent::Request(_, request) => {
                let body = request.body.clone();
                self.propose_at(node, 5, &body);
            }
            ZabEvent::LearnerSync(link) => self.zab(node).sync_learner(link),
            ZabEvent::LeaseRenewed(..) => {}
            ZabEvent::SyncCompleted => self.nodes.get_mut(&node).expect("a node").synced += 1,
            ZabEvent::RevalidateSession(link, _, session, _) => {
                let reply = Packet::Revalidated { session, valid: true, info: None };
                self.zab(node).reply_on_session(link, reply, crate::ReplyTime::Now)
            }
            ZabEvent::ClaimSession(..)
            | ZabEvent::SessionClaimed(..)
            | ZabEvent::Dismissed
            | ZabEvent::SessionsTouched(_)
            | ZabEvent::SessionRevalidated(..)
            | ZabEvent::SessionIdRange(_) => {}
        }
    }
}
