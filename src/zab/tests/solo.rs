//! One server whose peers are simulated by the test: it gets packets and votes, and its effects are recorded.
//!
//! In: inputs. Out: packets, votes, txns and dropped links, in order.
//!
//! Invariants:
//! * every write is durable at once, unless the test lets the disk hang.
//!
//! See also: the packets that it gets (`dialogue`, `observers`).

use super::*;
use crate::Vote;
use crate::codec::packet::QuorateExtension;
use quorate_base::{DiskState, OldFiles, SessionId, Write, WriteSeq};

/// The link under test.
pub(super) const LINK: LinkId = LinkId(1);

/// A server and its recorded effects.
pub(super) struct Solo {
    pub(super) zab: Zab,
    pub(super) now: u64,
    pub(super) sent: Vec<Packet>,
    /// The link of each sent packet.
    pub(super) sent_on: Vec<LinkId>,
    pub(super) votes: Vec<(ServerId, Notification)>,
    pub(super) dropped: Vec<LinkId>,
    /// Txns applied to an incomplete snapshot, and the zxids of installed snapshots.
    pub(super) completed: Vec<Zxid>,
    pub(super) installed: Vec<Zxid>,
    /// Servers that were dialed for their observer master port.
    pub(super) masters: Vec<ServerId>,
    pub(super) delivered: Vec<Zxid>,
    /// Sessions whose revalidation the leader has replied to.
    pub(super) revalidated: Vec<SessionId>,
    pub(super) synced: usize,
    /// The start of each completed renewal of the lease.
    pub(super) renewed: Vec<Millis>,
    pub(super) is_disk_hanging: bool,
    pub(super) last_write: WriteSeq,
    pub(super) log: Vec<(Zxid, Bytes)>,
    /// The stored state of the disk.
    pub(super) state: DiskState,
    /// What has happened to the files at each snapshot.
    pub(super) old_files: Vec<OldFiles>,
    /// The positions from which the log was read.
    pub(super) log_reads: Vec<Zxid>,
    /// The size of the tree in a snapshot.
    pub(super) tree_bytes: u64,
}

impl Solo {
    /// Server 1 of a membership, with an empty disk.
    pub(super) fn new(current: EnsembleConfig) -> Solo {
        Solo::on_disk(current, Disk::default())
    }

    /// Server 1 of a membership, with a disk of epoch 1 that holds one txn.
    pub(super) fn holding(current: EnsembleConfig, proposal: Proposal) -> Solo {
        let mut disk = Disk::default();
        (disk.epochs.accepted, disk.epochs.current) = (Epoch(1), Epoch(1));
        disk.log.push_back((proposal.zxid, proposal.txn));
        Solo::on_disk(current, disk)
    }

    pub(super) fn on_disk(current: EnsembleConfig, disk: Disk) -> Solo {
        Solo::with(settings(), current, disk)
    }

    pub(super) fn with(settings: Settings, current: EnsembleConfig, mut disk: Disk) -> Solo {
        let now = Now { mono: Millis(1_000), wall_ms: 0 };
        let zab = Zab::new(now, settings, current, None, disk.recovered(), 1);
        let mut solo = Solo {
            zab,
            now: 1_000,
            sent: Vec::new(),
            sent_on: Vec::new(),
            votes: Vec::new(),
            dropped: Vec::new(),
            completed: Vec::new(),
            installed: Vec::new(),
            masters: Vec::new(),
            delivered: Vec::new(),
            revalidated: Vec::new(),
            synced: 0,
            renewed: Vec::new(),
            is_disk_hanging: false,
            last_write: WriteSeq(0),
            log: Vec::new(),
            state: disk.state,
            old_files: Vec::new(),
            log_reads: Vec::new(),
            tree_bytes: 0,
        };
        solo.tell(Input::Tick);
        solo
    }

    pub(super) fn tell(&mut self, input: Input) {
        let now = Now { mono: Millis(self.now), wall_ms: 0 };
        self.zab.step(now, input);
        self.zab.finish_step(now);
        let earlier_write = self.last_write;
        while let Some(effect) = self.zab.pop_effect() {
            match effect {
                Effect::Send(link, packet) => {
                    self.sent.push(packet);
                    self.sent_on.push(link);
                }
                Effect::SendAll(links, packets) => {
                    for link in links {
                        self.sent.extend(packets.iter().cloned());
                        self.sent_on.extend(packets.iter().map(|_| link));
                    }
                }
                Effect::Write(seq, write) => {
                    self.last_write = seq;
                    match write {
                        Write::Append { zxid, txn } => self.log.push((zxid, txn)),
                        Write::State(state) => self.state = *state,
                        Write::Replace { old, .. } => self.old_files.push(old),
                        _ => {}
                    }
                }
                Effect::CloseLink(link) => self.dropped.push(link),
                Effect::SendVote(to, notification) => self.votes.push((to, notification)),
                Effect::Event(ZabEvent::ApplyToSnapshot(proposal)) => self.completed.push(proposal.zxid),
                Effect::Event(ZabEvent::InstallSnapshot(zxid)) => {
                    self.installed.push(zxid);
                    let now = Now { mono: Millis(self.now), wall_ms: 0 };
                    self.zab.on_installed(now, Bytes::new().into(), 0);
                }
                Effect::DialObserverMaster(server) => self.masters.push(server),
                Effect::Event(ZabEvent::Deliver(due)) => {
                    self.delivered.extend(due.iter().map(|proposal| proposal.zxid));
                }
                Effect::Event(ZabEvent::SessionRevalidated(session, ..)) => self.revalidated.push(session),
                Effect::Event(ZabEvent::LearnerSync(link)) => {
                    self.zab.sync_learner(link);
                    self.zab.finish_step(now);
                }
                Effect::Event(ZabEvent::SyncCompleted) => self.synced += 1,
                Effect::Event(ZabEvent::LeaseRenewed(started, _)) => self.renewed.push(started),
                Effect::ReadLog(_, place) => self.log_reads.push(place.after),
                Effect::Event(ZabEvent::SendSnapshot(link)) => {
                    let zxid = self.zab.inspect().last_delivered;
                    self.zab.on_snapshot_sent(link, zxid, self.tree_bytes);
                }
                Effect::Dial(_) | Effect::Event(_) => {}
            }
        }
        if self.last_write != earlier_write && !self.is_disk_hanging {
            self.tell(Input::Synced(self.last_write));
        }
    }

    pub(super) fn hear(&mut self, packet: Packet) {
        self.tell(Input::Packet(LINK, packet));
    }

    /// Follows server 3 in epoch 1, up to the reply to LEADERINFO.
    pub(super) fn follow(&mut self, mark: Option<Box<QuorateExtension>>) {
        self.elect();
        self.tell(Input::LinkUp { link: LINK, dialed: Some(id(3)) });
        self.hear(Packet::LeaderInfo { epoch: Epoch(1), mark });
        assert!(matches!(self.sent.last(), Some(Packet::AckEpoch { .. })), "{:?}", self.sent);
    }

    /// Receives votes that show server 3 as the established leader.
    pub(super) fn elect(&mut self) {
        for (from, state) in [(2, PeerState::Following), (3, PeerState::Leading)] {
            let vote = Vote { leader: id(3), zxid: Zxid::ZERO, round: 1, epoch: 1 };
            self.tell(Input::Vote(
                id(from),
                Notification { state, vote, version: 2, config: None, history: None, report: None },
            ));
        }
    }

    pub(super) fn version(&self) -> Zxid {
        self.zab.ensemble().version
    }

    /// Receives the vote of a voter that looks for a leader in round 1.
    pub(super) fn hear_vote(&mut self, from: i64, leader: i64, zxid: Zxid) {
        let vote = Vote { leader: id(leader), zxid, round: 1, epoch: zxid.epoch().0.into() };
        let notification = Notification {
            state: PeerState::Looking,
            vote,
            version: 2,
            config: None,
            history: None,
            report: None,
        };
        self.tell(Input::Vote(id(from), notification));
    }

    /// Receives votes for this server from each of `by`.
    pub(super) fn be_elected(&mut self, by: &[i64]) {
        let last = self.zab.inspect().last_logged;
        for from in by {
            self.hear_vote(*from, 1, last);
        }
        assert_eq!(self.zab.status(), ServerState::Discovering);
    }

    /// Accepts the link of voter `n`, which has the same number, and its FOLLOWERINFO.
    pub(super) fn greeted_by(&mut self, n: i64) {
        let link = LinkId(n as u64);
        self.tell(Input::LinkUp { link, dialed: None });
        let (accepted, config_version) = (Epoch(1), Some(Zxid::ZERO));
        let mark = Some(Box::default());
        let info = Packet::LearnerInfo { observer: false, accepted, id: Some(id(n)), config_version, mark };
        self.tell(Input::Packet(link, info));
    }

    /// Receives ACKEPOCH from voter `n` with its last txn.
    pub(super) fn accepted_by(&mut self, n: i64, last: Zxid) {
        let packet = Packet::AckEpoch { current: Some(last.epoch()), last };
        self.tell(Input::Packet(LinkId(n as u64), packet));
    }

    pub(super) fn has_sent(&self, what: impl Fn(&Packet) -> bool) -> bool {
        self.sent.iter().any(what)
    }
}

/// Server 1 as the leader of 2 and 3, of which 2 is in sync.
pub(super) fn leading_two() -> Solo {
    let mut solo = Solo::new(ensemble(&[1, 2, 3], &[]));
    solo.be_elected(&[2, 3]);
    solo.greeted_by(2);
    solo.accepted_by(2, Zxid::ZERO);
    solo.tell(Input::Packet(LinkId(2), Packet::Ack(Zxid::new(Epoch(2), 0))));
    assert_eq!(solo.zab.status(), ServerState::Leading(Epoch(2)));
    solo
}

/// Server 1 as a follower of server 3, in sync.
pub(super) fn following(settings: Settings, mark: Option<Box<QuorateExtension>>) -> Solo {
    let initial = EnsembleConfig { version: zxid(0), ..ensemble(&[1, 2, 3], &[]) };
    let mut solo = Solo::with(settings, ensemble(&[1, 2, 3], &[]), Disk::default());
    solo.follow(mark);
    for packet in [Packet::Diff(Zxid::ZERO, None), new_leader(&initial), Packet::UpToDate] {
        solo.hear(packet);
    }
    // The first ping of a Quorate leader completes the synchronization.
    solo.hear(Packet::Ping(zxid(0)));
    assert_eq!(solo.zab.status(), ServerState::Following(id(3), Epoch(1)));
    solo
}

pub(super) fn zxid(counter: u32) -> Zxid {
    Zxid::new(Epoch(1), counter)
}

/// The membership of a reconfig with this zxid, and its proposal.
pub(super) fn reconfig(zxid: Zxid) -> (EnsembleConfig, Proposal) {
    let ensemble = EnsembleConfig { version: zxid, ..ensemble(&[1, 2, 3, 4], &[]) };
    let mut body = Writer::new();
    body.string("/zookeeper/config").string(&ensemble.to_string()).i32(-1);
    let txn = txn(zxid, 16, &body.finish());
    (ensemble, Proposal { zxid, txn })
}

pub(super) fn new_leader(ensemble: &EnsembleConfig) -> Packet {
    Packet::NewLeader { zxid: zxid(0), config: Some(ensemble.to_string()) }
}
