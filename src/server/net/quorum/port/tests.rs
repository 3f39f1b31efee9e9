//! Links over loopback, many with peers that read nothing.

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::net::peer_monitor::PeerPort;
use crate::net::quorum::Outbox;
use crate::net::stream::tests::{Scrambled, pair};
use crate::net::tls::TransportSecurity;
use crate::wait::until_async;
use quorate_base::{Epoch, MemberRole, Millis, SessionId, Zxid};
use quorate_zab::Input;
use quorate_zab::codec::Decoder;
use quorate_zab::codec::encoder::encode;
use quorate_zab::packet::ForwardedRequest;
use quorate_zab::packet::Packet;

/// A listening port, and the events for the event loop.
struct Port {
    quorum: QuorumTransport,
    events: mpsc::Receiver<Event>,
    tasks: TaskTracker,
    presence: Arc<PeerMonitor>,
    listening: CancellationToken,
    address: std::net::SocketAddr,
}

impl Port {
    async fn open(waiting: SendQueueLimits) -> Port {
        let (inbox, events) = mpsc::channel(1024);
        let tasks = TaskTracker::new();
        let long = Duration::from_secs(3600);
        let presence = Arc::new(PeerMonitor::new(|| Millis(0)));
        let settings = QuorumSettings {
            init_silence: long,
            sync_silence: long,
            connect_limit: long,
            limits: Limits { buffer_bytes_max: 4 << 20 },
            tick: Duration::ZERO,
            waiting,
            backpressure: Arc::default(),
            source: None,
            observer_master: Some(ObserverMaster { port: 1, bytes_max: 8 << 20 }),
            tls: PortTls::new(TransportSecurity::plain()),
            resolver: Default::default(),
            presence: Arc::clone(&presence),
            tasks: tasks.clone(),
        };
        let stop = CancellationToken::new();
        let quorum = QuorumTransport::new(settings, inbox, stop.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("the port is bound");
        let listening = stop.child_token();
        quorum.listen(listener, listening.clone());
        Port { quorum, events, tasks, presence, listening, address }
    }

    /// Connects a peer that reads nothing. Returns it and its link.
    async fn connect(&mut self) -> (TcpStream, LinkId) {
        let peer = TcpStream::connect(self.address).await.expect("the port is open");
        let Some(Event::Zab(Input::LinkUp { link, dialed: None })) = self.events.recv().await else {
            panic!("no link was opened")
        };
        (peer, link)
    }

    /// Like `connect`, over a layer.
    async fn connect_wrapped(&mut self) -> (Scrambled, LinkId) {
        let (near, far) = pair().await;
        near.writable().await.expect("the connection is open");
        let (stream, state) = (Box::new(Scrambled::new(near)), Arc::clone(&self.quorum.state));
        super::open(stream, BytesMut::new(), LinkOrigin::Learner, None, state).await;
        let Some(Event::Zab(Input::LinkUp { link, dialed: None })) = self.events.recv().await else {
            panic!("no link was opened")
        };
        (Scrambled::new(far), link)
    }

    fn send_mib(&self, link: LinkId, count: usize) {
        let config = Some("x".repeat(1 << 20));
        for _ in 0..count {
            self.send(link, &[Packet::NewLeader { zxid: Zxid(0), config: config.clone() }]);
        }
    }

    fn send(&self, link: LinkId, packets: &[Packet]) {
        let mut outbox = Outbox::default();
        outbox.push(&[link], packets);
        self.quorum.send(&mut outbox);
    }
}

/// A follower may serve many observers, so each of them has a lower limit than a learner of a leader.
#[tokio::test]
async fn full_send_queue_closes_an_observer_but_not_a_learner() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (_learner, learner) = port.connect().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the port is bound");
    port.quorum.listen_for_observers(listener, port.listening.clone());
    let _observer = TcpStream::connect(address).await.expect("the port is open");
    let Some(Event::Zab(Input::ObserverUp(observer))) = port.events.recv().await else {
        panic!("no link was opened")
    };
    port.send_mib(learner, 30);
    port.send_mib(observer, 30);
    assert_eq!(port.events.recv().await, Some(Event::Zab(Input::LinkDown(observer))));
    assert!(port.quorum.traffic(learner).is_some(), "the limit of a learner is higher");
}

/// A peer that reads nothing and continues to send must not keep a link open that the event loop has closed.
#[tokio::test]
async fn closed_link_ends_even_if_its_peer_does_not_read() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (peer, link) = port.connect().await;
    port.send_mib(link, 64);
    peer.readable().await.expect("the port writes until the socket is full");
    port.quorum.close(link);
    port.listening.cancel();
    port.tasks.close();
    port.tasks.wait().await;
    assert_eq!(port.quorum.writing_count(), 0);
}

#[tokio::test]
async fn total_queue_limit_closes_the_link_with_the_longest_queue() {
    let mut port = Port::open(SendQueueLimits { link_bytes_min: 0, all_bytes_max: 100 << 20 }).await;
    let (_slow, slow) = port.connect().await;
    let (_other, other) = port.connect().await;
    let (_third, third) = port.connect().await;
    port.send_mib(slow, 50);
    for _ in 0..45 {
        port.send_mib(other, 1);
        port.send_mib(third, 1);
    }
    let down = port.events.recv().await;
    assert_eq!(down, Some(Event::Zab(Input::LinkDown(slow))), "only the slowest link is closed");
    port.send_mib(other, 1);
    let (_more, more) = port.connect().await;
    assert!(more > third, "no other link was closed meanwhile");
}

#[tokio::test]
async fn send_queue_of_one_link_is_limited_by_the_current_share() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (_slow, slow) = port.connect().await;
    port.quorum.state.settings.backpressure.shares.send_queue.store(20 << 20, Ordering::Relaxed);
    port.send_mib(slow, 40);
    assert_eq!(port.events.recv().await, Some(Event::Zab(Input::LinkDown(slow))));
}

/// The server waits for the first byte, to see whether a TLS handshake begins.
#[tokio::test]
async fn link_counts_from_the_end_of_its_handshake() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let state = Arc::clone(&port.quorum.state);
    let (peer, _) = port.connect().await;
    assert_eq!(state.accepted.available_permits(), ACCEPTED_MAX - 1);
    drop(peer);
    until_async("the link is gone", async || state.accepted.available_permits() == ACCEPTED_MAX).await;
    let accepts = crate::config::AcceptedTls::Both;
    let first_byte = Duration::from_secs(3600);
    state.settings.tls.set(TransportSecurity { accepts, first_byte, ..TransportSecurity::plain() });
    let _idle = TcpStream::connect(port.address).await.expect("the port is open");
    until_async("the handshake begins", async || state.handshakes.count() == 1).await;
    assert_eq!(state.accepted.available_permits(), ACCEPTED_MAX);
}

/// Txns are kept for long, so a small one must not keep a whole read buffer in memory.
#[tokio::test]
async fn small_packets_share_a_read_buffer() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (mut peer, link) = port.connect().await;
    let body = Bytes::from_static(&[7; 100]);
    let request =
        ForwardedRequest { session: SessionId(1), cxid: 1, op: 5, body, identities: Default::default() };
    let mut bytes = BytesMut::new();
    encode(&Packet::Request(request), &mut bytes);
    let mut bodies = Vec::new();
    for _ in 0..1_000 {
        peer.write_all(&bytes).await.expect("the server reads");
        match port.events.recv().await {
            Some(Event::Packets(from, packets)) if from == link => {
                let [Packet::Request(request)] = &packets[..] else { panic!("{packets:?}") };
                bodies.push(request.body.clone());
            }
            other => panic!("{other:?}"),
        }
    }
    let are_apart = |pair: &&[Bytes]| pair[0].as_ptr().addr().abs_diff(pair[1].as_ptr().addr()) > 1 << 10;
    let pieces = 1 + bodies.windows(2).filter(are_apart).count();
    assert!(pieces < 10, "{pieces} pieces of memory for {} bytes", 1_000 * bytes.len());
}

/// A follower that is not in sync, or has no observer master port, is still reachable.
#[tokio::test]
async fn member_without_observer_master_port_is_not_unreachable() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let members = EnsembleConfig::parse("server.5=127.0.0.1:1:2:participant").expect("a valid membership");
    port.presence.watch(&BTreeMap::from([(ServerId(5), MemberRole::Participant)]));
    port.presence.on_reachable(ServerId(5), PeerPort::Election);
    port.quorum.set_members(vec![members]);
    port.quorum.dial_master(ServerId(5));
    assert_eq!(port.events.recv().await, Some(Event::Zab(Input::DialFailed(ServerId(5)))));
    let [peer] = &port.presence.peers()[..] else { panic!("one member") };
    assert_eq!(peer.outage, None);
}

#[tokio::test]
async fn only_the_latest_dial_is_reported() {
    let mut port = Port::open(SendQueueLimits::default()).await;

    // These servers have no address, so each dial fails after the same pauses.
    [5, 5, 6].into_iter().for_each(|id| port.quorum.dial(ServerId(id)));
    let mut failed = [port.events.recv().await, port.events.recv().await];
    failed.sort_by_key(|event| format!("{event:?}"));
    assert_eq!(failed, [5, 6].map(|id| Some(Event::Zab(Input::DialFailed(ServerId(id))))));
    assert!(tokio::time::timeout(Duration::from_millis(200), port.events.recv()).await.is_err());
}

#[tokio::test]
async fn idle_learner_is_reported_by_id() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    port.presence.watch(&BTreeMap::from([(ServerId(5), MemberRole::Participant)]));
    port.presence.on_reachable(ServerId(5), PeerPort::Election);
    let (mut peer, link) = port.connect().await;
    let traffic = port.quorum.traffic(link).expect("the connection is open");
    assert_eq!(traffic.peer_name(), peer.local_addr().unwrap().to_string(), "the peer has not sent its id");
    let hello = Packet::LearnerInfo {
        observer: false,
        accepted: Epoch(0),
        id: Some(ServerId(5)),
        config_version: None,
        mark: None,
    };
    let mut bytes = BytesMut::new();
    encode(&hello, &mut bytes);
    peer.write_all(&bytes).await.expect("the server reads");
    assert_eq!(port.events.recv().await, Some(Event::Packets(link, vec![hello])));
    assert_eq!(traffic.peer_name(), "5");
    port.quorum.close(link);
    let [peer] = &port.presence.peers()[..] else { panic!("one member") };
    let reason = peer.outage.as_ref().map(|absence| absence.reason.as_str());
    assert!(reason.is_some_and(|reason| reason.starts_with("no reply for ")), "{reason:?}");
}

#[tokio::test]
async fn direct_writes_keep_their_order_with_queued_packets() {
    const COUNT: i64 = 4_000;
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (mut peer, link) = port.connect().await;
    let proposal = |zxid| {
        let mut txn = vec![7; if zxid % 7 == 0 { 100_000 } else { 4_000 }];
        txn[12..20].copy_from_slice(&i64::to_be_bytes(zxid));
        Packet::Proposal(quorate_zab::Proposal { zxid: Zxid(zxid), txn: txn.into() })
    };
    let reading = async {
        let (mut decoder, mut bytes) = (Decoder::new(Side::Learner, Limits::default()), BytesMut::new());
        let mut next = 1;
        while next <= COUNT {
            peer.read_buf(&mut bytes).await.expect("more packets arrive");
            while let Some(packet) = decoder.feed(&mut bytes).expect("packets are valid") {
                assert_eq!(packet, proposal(next));
                next += 1;
            }
        }
    };
    let writing = async {
        for zxid in 1..=COUNT {
            port.send(link, &[proposal(zxid)]);
            if zxid % 64 == 0 {
                tokio::task::yield_now().await;
            }
        }
    };
    tokio::join!(reading, writing);
}

/// TLS accepts a packet although the socket is full. No later packet may be needed to flush it.
#[tokio::test]
async fn direct_write_that_a_layer_buffers_is_flushed_by_the_task() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (mut far, link) = port.connect_wrapped().await;
    let writer = Arc::clone(&lock(&port.quorum.state.links)[&link].writer);
    let packet = [Packet::NewLeader { zxid: Zxid(0), config: Some("x".repeat(4_000)) }];
    let mut encoded = BytesMut::new();
    encode(&packet[0], &mut encoded);

    let mut count = 0;
    while writer.is_idle() {
        port.send(link, &packet);
        count += 1;
    }
    assert!(count > 1, "packets are written directly until the socket is full");
    assert_eq!(port.quorum.state.waiting_bytes.load(Ordering::Relaxed), 0, "only the flush is queued");

    let mut received = vec![0; count * encoded.len()];
    let read = tokio::time::timeout(Duration::from_secs(60), far.read_exact(&mut received)).await;
    read.expect("the last packet is flushed").expect("the link is open");
    assert!(received == encoded.repeat(count));
}

#[tokio::test]
async fn packets_pass_both_ways_over_a_wrapped_stream() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let (mut far, link) = port.connect_wrapped().await;
    let mut bytes = BytesMut::new();
    encode(&Packet::Ack(Zxid(1)), &mut bytes);
    far.write_all(&bytes).await.expect("the server reads");
    far.flush().await.expect("the server reads");
    assert_eq!(port.events.recv().await, Some(Event::Packets(link, vec![Packet::Ack(Zxid(1))])));
    port.send(link, &[Packet::Commit(Zxid(2)), Packet::Commit(Zxid(3))]);
    port.send(link, &[Packet::Commit(Zxid(4)), Packet::Commit(Zxid(5))]);
    let (mut decoder, mut bytes) = (Decoder::new(Side::Learner, Limits::default()), BytesMut::new());
    for zxid in 2..=5 {
        let packet = loop {
            match decoder.feed(&mut bytes).expect("packets are valid") {
                Some(packet) => break packet,
                None => assert_ne!(far.read_buf(&mut bytes).await.expect("more packets arrive"), 0),
            }
        };
        assert_eq!(packet, Packet::Commit(Zxid(zxid)));
    }
}

#[tokio::test]
async fn learner_reads_nothing_while_its_disk_queue_is_full() {
    let mut port = Port::open(SendQueueLimits::default()).await;
    let ((near, mut leader), state) = (pair().await, Arc::clone(&port.quorum.state));
    let mut ping = BytesMut::new();
    encode(&Packet::Ping(Zxid(1)), &mut ping);
    leader.write_all(&ping).await.expect("the connection is open");

    let queued = &state.settings.backpressure.disk_bytes;
    queued.store(usize::MAX, Ordering::Relaxed);
    super::open(Box::new(near), BytesMut::new(), LinkOrigin::Dialed(ServerId(1)), None, Arc::clone(&state))
        .await;
    assert!(matches!(port.events.recv().await, Some(Event::Zab(Input::LinkUp { .. }))));
    assert!(matches!(port.events.recv().await, Some(Event::Zab(Input::Progress(_)))));

    queued.store(0, Ordering::Relaxed);
    assert!(matches!(port.events.recv().await, Some(Event::Packets(..))));
}
