//! Three servers in memory, with their links, logs and clients.

use std::collections::BTreeSet;

use super::*;
use crate::proto::ConnectResponse;
use quorate_base::{LinkId, LogPosition, Recovered, TxnBatch};
use quorate_zab::Input;
use quorate_zab::{Packet, ServerState};

const MEMBERS: &str = "server.1=a:2888:3888:participant;2181\n\
    server.2=b:2888:3888:participant;2181\n\
    server.3=c:2888:3888:participant;2181\n\
    version=0";

/// For a server and its number of a link: the peer, and its number of the same link.
type Links = BTreeMap<(i64, LinkId), (i64, LinkId)>;
/// A client connection: the server, and the connection's number there.
pub(super) type ClientConn = (i64, ConnId);

pub(super) struct TestEnsemble {
    pub(super) replicas: BTreeMap<i64, Replica>,
    pub(super) logs: BTreeMap<i64, Vec<(Zxid, Bytes)>>,
    pub(super) down: BTreeSet<i64>,
    pub(super) now: Now,
    pub(super) links: Links,
    link_count: u64,
    pub(super) queue: VecDeque<(i64, Event)>,
    /// Every packet, with the server that sent it and its link.
    pub(super) sent: Vec<((i64, LinkId), Packet)>,
    conns: BTreeMap<ClientConn, ConnectionCore>,
    received: BTreeMap<ClientConn, BytesMut>,
    pub(super) closed: BTreeMap<ClientConn, CloseMode>,
    /// Why the event loop has closed a connection.
    pub(super) close_reasons: BTreeMap<ClientConn, CloseReason>,
    /// Senders and receivers between which packets, votes and the closes of links are lost.
    pub(super) cuts: BTreeSet<(i64, i64)>,
    conn_count: u64,
    pub(super) transferred: Option<Result<ServerId, String>>,
    /// The last status that each server has reported.
    pub(super) reported: BTreeMap<i64, ServerState>,
    /// Number of trees that leaders have sent.
    pub(super) trees_sent: usize,
    /// A server whose incoming packets are delayed, with those packets.
    lagging: Option<(i64, Vec<Event>)>,
    /// The servers whose disks stall, with the reports that they owe.
    stalled: BTreeMap<i64, Vec<Event>>,
    /// The server and the zxid of each snapshot that was written.
    pub(super) snapshots: Vec<(i64, Zxid)>,
    pub(super) change: fn(&mut Settings),
    /// Returns whether a packet does not arrive.
    pub(super) loses: fn(&Packet) -> bool,
}

fn settings_of(id: i64) -> Settings {
    let mut settings = settings();
    settings.zab.id = ServerId(id);
    settings.zab.reconfig = zab::Reconfig::Enabled;
    settings.zab.commit_log_count = 50;
    settings.ensemble = EnsembleConfig::parse(MEMBERS).expect("a membership");
    settings
}

impl TestEnsemble {
    /// Starts three servers, and waits until they have a leader.
    pub(super) fn new() -> TestEnsemble {
        TestEnsemble::with(|_| {})
    }

    /// Does the same with changed settings.
    pub(super) fn with(change: fn(&mut Settings)) -> TestEnsemble {
        let mut ensemble = TestEnsemble {
            replicas: BTreeMap::new(),
            logs: BTreeMap::new(),
            down: BTreeSet::new(),
            now: Now { mono: Millis(10_000), wall_ms: 1_700_000_000_000 },
            links: Links::new(),
            link_count: 0,
            queue: VecDeque::new(),
            sent: Vec::new(),
            conns: BTreeMap::new(),
            received: BTreeMap::new(),
            closed: BTreeMap::new(),
            close_reasons: BTreeMap::new(),
            cuts: BTreeSet::new(),
            conn_count: 0,
            transferred: None,
            reported: BTreeMap::new(),
            trees_sent: 0,
            lagging: None,
            stalled: BTreeMap::new(),
            snapshots: Vec::new(),
            change,
            loses: |_| false,
        };
        (1..=3).for_each(|id| ensemble.start(id, Recovered::default()));
        ensemble.wait_for_service();
        ensemble
    }

    pub(super) fn start(&mut self, id: i64, recovered: Recovered<Tree>) {
        let mut settings = settings_of(id);
        (self.change)(&mut settings);
        let replica =
            Replica::new(self.now, settings, recovered, id as u64, &secret(self.now)).expect("it recovers");
        self.replicas.insert(id, replica);
        self.down.remove(&id);
    }

    pub(super) fn stop(&mut self, id: i64) {
        self.down.insert(id);
        self.queue.retain(|(at, _)| *at != id);
        self.replicas.remove(&id);
        self.conns.retain(|(at, _), _| *at != id);
        let gone: Vec<_> = self
            .links
            .iter()
            .filter(|((a, _), (b, _))| *a == id || *b == id)
            .map(|(a, b)| (*a, *b))
            .collect();
        for (near, far) in gone {
            self.links.remove(&near);
            if far.0 == id {
                self.queue.push_back((near.0, Event::Zab(Input::LinkDown(near.1))));
            }
        }
        self.run();
    }

    /// Breaks the links of a server, which both of their ends notice.
    pub(super) fn drop_links_of(&mut self, id: i64) {
        let ends = self.links.extract_if(.., |near, far| near.0 == id || far.0 == id);
        self.queue.extend(ends.map(|((at, link), _)| (at, Event::Zab(Input::LinkDown(link)))));
        self.run();
    }

    pub(super) fn status(&self, id: i64) -> ServerState {
        self.replicas[&id].inspect().zab.status
    }

    pub(super) fn leader(&self) -> i64 {
        let leads = |id: &&i64| matches!(self.status(**id), ServerState::Leading(_));
        *self.replicas.keys().find(leads).expect("a leader")
    }

    /// Returns the followers and observers.
    pub(super) fn learners(&self) -> Vec<i64> {
        let leader = self.leader();
        self.replicas.keys().copied().filter(|id| *id != leader).collect()
    }

    pub(super) fn wait_for_service(&mut self) {
        for _ in 0..1_000 {
            self.wait(50);
            let serves = |id: &i64| {
                matches!(
                    self.status(*id),
                    ServerState::Leading(_) | ServerState::Following(..) | ServerState::Observing(..)
                )
            };
            if self.replicas.keys().all(serves) {
                return;
            }
        }
        panic!(
            "some servers do not serve: {:?}",
            self.replicas.keys().map(|id| self.status(*id)).collect::<Vec<_>>()
        );
    }

    pub(super) fn wait(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(50) {
            self.now.mono = self.now.mono + Millis(50);
            self.now.wall_ms += 50;
            let now = self.now.mono;
            let due = |conn: &ConnectionCore| conn.deadline().is_some_and(|deadline| deadline <= now);
            let ids: Vec<ClientConn> =
                self.conns.iter().filter(|(_, conn)| due(conn)).map(|(at, _)| *at).collect();
            for at in ids {
                self.conn(at).on_tick(now);
                self.collect(at);
            }
            let ids: Vec<i64> = self.replicas.keys().copied().collect();
            ids.into_iter().for_each(|id| self.queue.push_back((id, Event::Tick)));
            self.run();
        }
    }

    pub(super) fn run(&mut self) {
        while self.run_one() {}
    }

    /// Processes the next event. Returns `false` if there is none.
    pub(super) fn run_one(&mut self) -> bool {
        let Some((id, event)) = self.queue.pop_front() else { return false };
        let Some(replica) = self.replicas.get_mut(&id) else { return true };
        let effects: Vec<Effect> = replica.step(self.now, event).collect();
        if replica.has_backlog() {
            self.queue.push_back((id, Event::Tick));
        }
        effects.into_iter().for_each(|effect| self.perform(id, effect));
        true
    }

    pub(super) fn perform(&mut self, id: i64, effect: Effect) {
        match effect {
            Effect::Write(seq, write) => {
                let log = self.logs.entry(id).or_default();
                match write {
                    Write::Append { zxid, txn } => log.push((zxid, txn)),
                    Write::Truncate(to) => log.retain(|(zxid, _)| *zxid <= to),
                    Write::Epochs(_)
                    | Write::Replace { .. }
                    | Write::Ensemble { .. }
                    | Write::State(_)
                    | Write::Source(_) => {}
                }
                match self.stalled.get_mut(&id) {
                    Some(reports) => reports.push(Event::Zab(Input::Synced(seq))),
                    None => self.queue.push_back((id, Event::Zab(Input::Synced(seq)))),
                }
            }
            Effect::Send(link, packet) => self.send((id, link), packet),
            Effect::SendAll(links, packets) => {
                for link in links {
                    packets.iter().for_each(|packet| self.send((id, link), packet.clone()));
                }
            }
            Effect::SendSnapshot(link, image) => {
                self.trees_sent += 1;
                self.send((id, link), Packet::Snap { zxid: image.zxid(), body: image.to_body() });
            }
            Effect::ReadLog(link, place) => {
                let behind = self.logs[&id].iter().filter(|(zxid, _)| *zxid > place.after);
                let txns: Vec<_> = behind.take(10).cloned().collect();
                let after = txns.last().map_or(place.after, |(zxid, _)| *zxid);
                let part = TxnBatch { txns, next: LogPosition { after, at: None } };
                self.queue.push_back((id, Event::Zab(Input::LogRead(link, Ok(part)))));
            }
            Effect::Vote(to, _) if self.cuts.contains(&(id, to.0)) => {}
            Effect::Vote(to, vote) => {
                self.queue.push_back((to.0, Event::Zab(Input::Vote(ServerId(id), vote))))
            }
            Effect::Dial(to) => self.dial(id, to, |link, dialed| Event::Zab(Input::LinkUp { link, dialed })),
            Effect::DialMaster(to) => self.dial(id, to, |link, _| Event::Zab(Input::ObserverUp(link))),
            Effect::DropLink(link) => {
                if let Some(far) =
                    self.links.remove(&(id, link)).filter(|far| !self.cuts.contains(&(id, far.0)))
                {
                    self.links.remove(&far);
                    self.queue.push_back((far.0, Event::Zab(Input::LinkDown(far.1))));
                }
            }
            Effect::SendToClient(conn, message) => self.send_to_client((id, conn), message),
            Effect::Notify(zxid, conns) => {
                conns
                    .into_iter()
                    .for_each(|conn| self.send_to_client((id, conn), ConnectionMessage::Notify(zxid)));
            }
            Effect::TakeSnapshot(image) => {
                self.snapshots.push((id, image.zxid()));
                self.queue.push_back((id, Event::SnapshotEnded));
            }
            Effect::TransferFinished(done) => self.transferred = Some(done),
            Effect::Status(status) => drop(self.reported.insert(id, status)),
            Effect::MarkCommitted(_) | Effect::Release(_) | Effect::Admission(_) | Effect::Ensemble(_) => {}
            Effect::Pause(_) | Effect::QuotaExceeded(_) | Effect::EphemeralsDeleted(_) => {}
        }
    }

    pub(super) fn dial(&mut self, from: i64, to: ServerId, arrives: fn(LinkId, Option<ServerId>) -> Event) {
        if self.down.contains(&to.0) {
            return self.queue.push_back((from, Event::Zab(Input::DialFailed(to))));
        }
        self.link_count += 2;
        let near = (from, LinkId(self.link_count));
        let far = (to.0, LinkId(self.link_count + 1));
        self.links.insert(near, far);
        self.links.insert(far, near);
        self.queue.push_back((near.0, Event::Zab(Input::LinkUp { link: near.1, dialed: Some(to) })));
        self.queue.push_back((far.0, arrives(far.1, None)));
    }

    pub(super) fn send(&mut self, near: (i64, LinkId), packet: Packet) {
        self.sent.push((near, packet.clone()));
        if let Some((id, link)) = self
            .links
            .get(&near)
            .filter(|far| !(self.loses)(&packet) && !self.cuts.contains(&(near.0, far.0)))
        {
            let event = Event::Packets(*link, vec![packet]);
            match &mut self.lagging {
                Some((lagging, delayed)) if lagging == id => delayed.push(event),
                Some(_) | None => self.queue.push_back((*id, event)),
            }
        }
    }

    /// Delays all packets to a server, until `deliver_delayed`.
    pub(super) fn delay_packets_to(&mut self, id: i64) {
        self.lagging = Some((id, Vec::new()));
    }

    pub(super) fn deliver_delayed(&mut self) {
        let (id, delayed) = self.lagging.take().expect("a server lags");
        self.queue.extend(delayed.into_iter().map(|event| (id, event)));
        self.run();
    }

    /// Lets no write of a server become durable, until `resume_disks`.
    pub(super) fn stall_disk(&mut self, id: i64) {
        self.stalled.insert(id, Vec::new());
    }

    pub(super) fn resume_disks(&mut self) {
        for (id, reports) in std::mem::take(&mut self.stalled) {
            self.queue.extend(reports.into_iter().map(|report| (id, report)));
        }
        self.run();
    }

    pub(super) fn send_to_client(&mut self, at: ClientConn, message: ConnectionMessage) {
        let now = self.now.mono;
        if let ConnectionMessage::Disconnect(reason) = message {
            self.close_reasons.entry(at).or_insert(reason);
        }
        if let Some(conn) = self.conns.get_mut(&at) {
            conn.on_message(now, message);
            self.collect(at);
        }
    }

    pub(super) fn collect(&mut self, at: ClientConn) {
        let now = self.now.mono;
        let conn = self.conns.get_mut(&at).expect("a connection");
        self.received.entry(at).or_default().put(conn.take_bytes().finish());
        if let Some(closing) = conn.closing()
            && !self.closed.contains_key(&at)
        {
            self.closed.insert(at, closing);
            conn.on_disconnect(now);
        }
        self.queue.extend(conn.take_events().into_iter().map(|event| (at.0, event)));
    }

    pub(super) fn conn(&mut self, at: ClientConn) -> &mut ConnectionCore {
        self.conns.get_mut(&at).expect("a connection")
    }

    /// Opens a connection to a server and sends its first frame.
    pub(super) fn connect(&mut self, server: i64, first: Bytes) -> ClientConn {
        self.conn_count += 1;
        let at = (server, ConnId(self.conn_count));
        let service = self.replicas[&server].service();
        let conn = ConnectionCore::new(self.now.mono, at.1, IpAddr::V4(Ipv4Addr::LOCALHOST), service);
        self.conns.insert(at, conn);
        self.frames(at, [first]);
        at
    }

    /// Opens a session on a server.
    pub(super) fn client(&mut self, server: i64) -> ClientConn {
        let at = self.connect(server, connect(10_000, SessionId::NONE, &[]));
        assert_eq!(self.take(at).len(), 41, "the session is granted");
        at
    }

    /// Presents a session to another server. Returns whether it was granted.
    pub(super) fn resume_session(&mut self, server: i64, session: SessionId) -> (ClientConn, bool) {
        let at = self.connect(server, reconnect(session));
        let mut refusal = Writer::new();
        ConnectResponse::refused(Some(false)).encode(&mut refusal);
        let response = self.take(at);
        assert_eq!(response.len(), 41);
        (at, response != refusal.finish())
    }

    pub(super) fn session(&self, at: ClientConn) -> SessionId {
        self.conns[&at].granted().expect("a session").session
    }

    pub(super) fn frames(&mut self, at: ClientConn, frames: impl IntoIterator<Item = Bytes>) {
        let now = self.now.mono;
        let mut frames = frames.into_iter().peekable();
        while frames.peek().is_some() {
            self.conn(at).on_frames(now, &mut frames);
        }
        self.collect(at);
        self.run();
    }

    pub(super) fn take(&mut self, at: ClientConn) -> Bytes {
        self.received.entry(at).or_default().split().freeze()
    }

    pub(super) fn replies(&mut self, at: ClientConn) -> Vec<Frame> {
        let mut bytes = Reader::new(self.take(at));
        let mut frames = Vec::new();
        while bytes.remaining() > 0 {
            frames.push(Frame::decode(bytes.buffer("frame").expect("whole").expect("a frame")));
        }
        frames
    }

    pub(super) fn request(&mut self, at: ClientConn, request: Bytes) -> Vec<Frame> {
        self.frames(at, [request]);
        self.replies(at)
    }

    pub(super) fn err(&mut self, at: ClientConn, request: Bytes) -> i32 {
        self.request(at, request).last().expect("a reply").err
    }

    /// Checks that the event loop has closed a connection for this reason.
    #[track_caller]
    pub(super) fn assert_closed(&self, at: ClientConn, reason: CloseReason) {
        assert_eq!(self.close_reasons.get(&at), Some(&reason));
        assert!(self.closed.contains_key(&at), "the connection is still open");
    }

    /// Checks that every server has the same tree.
    #[track_caller]
    pub(super) fn assert_in_sync(&self) {
        let states: BTreeSet<_> = self
            .replicas
            .values()
            .map(|replica| {
                let inspect = replica.inspect();
                assert_eq!(inspect.digest_mismatch_count, 0);
                (inspect.zxid, inspect.digest, inspect.session_count)
            })
            .collect();
        assert_eq!(states.len(), 1, "{states:?}");
    }
}

pub(super) fn sync(xid: i32) -> Bytes {
    request(xid, Op::Sync, |writer| {
        writer.string("/");
    })
}
