//! Election ports over loopback.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connections::NOTIFICATION_AGE_MAX;
use super::link::HANDSHAKES_MAX;
use super::{ElectionSettings, ElectionTransport};
use crate::net::peer_monitor::PeerMonitor;
use crate::net::resolver::Resolver;
use crate::net::resolver::tests::{FakeDns, Reply};
use crate::net::tls::{PortTls, TransportSecurity};
use crate::wait::{TIMEOUT, until_async};
use quorate_base::{Address, EnsembleConfig, Millis, ServerId, Zxid};
use quorate_core::replica::event::Event;
use quorate_zab::Input;
use quorate_zab::vote::{InitialMessage, Notification, PeerState, Vote, take_frame};

struct Server {
    id: ServerId,
    port: u16,
    election: ElectionTransport,
    presence: Arc<PeerMonitor>,
    inbox: mpsc::Receiver<Event>,
    stop: CancellationToken,
}

impl Server {
    async fn start(id: i64) -> Server {
        Server::start_with(id, |_| {}).await
    }

    async fn start_with(id: i64, change: impl FnOnce(&mut ElectionSettings)) -> Server {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, inbox) = mpsc::channel(16);
        let stop = CancellationToken::new();
        let presence = Arc::new(PeerMonitor::new(|| Millis(0)));
        let mut settings = ElectionSettings {
            id: ServerId(id),
            is_guest: false,
            connect_timeout: TIMEOUT,
            handshake_timeout: 10 * TIMEOUT, // or it could be what closes a connection
            tls: PortTls::new(TransportSecurity::plain()),
            resolver: Resolver::default(),
            presence: Arc::clone(&presence),
            tasks: TaskTracker::new(),
        };
        change(&mut settings);
        let election = ElectionTransport::start(settings, sender, stop.clone());
        election.listen(listener, stop.clone());
        Server { id: ServerId(id), port, election, presence, inbox, stop }
    }

    async fn next_event(&mut self) -> Event {
        timeout(TIMEOUT, self.inbox.recv()).await.expect("in time").expect("the port is open")
    }

    async fn next_vote(&mut self) -> (ServerId, i64) {
        loop {
            match self.next_event().await {
                Event::Zab(Input::Vote(from, notification)) => return (from, notification.vote.round),
                Event::Zab(Input::PeerConnected(_)) => {}
                other => panic!("{other:?} is no vote"),
            }
        }
    }

    /// Waits until a member is unreachable for such a reason, or with `None` until it is reachable.
    async fn expect_peer(&self, id: i64, reason: Option<&str>) {
        let is_known = || {
            let peers = self.presence.peers();
            let peer = peers.iter().find(|peer| peer.id == ServerId(id));
            match (peer.map(|peer| &peer.outage), reason) {
                (Some(None), None) => true,
                (Some(Some(absence)), Some(reason)) => absence.reason.contains(reason),
                (_, _) => false,
            }
        };
        until_async("the peer's presence is known", async || is_known()).await;
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.port)).await.unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn members(servers: &[&Server]) -> Vec<EnsembleConfig> {
    let line = |server: &&Server| format!("server.{}=127.0.0.1:1:{}\n", server.id, server.port);
    vec![EnsembleConfig::parse(&servers.iter().map(line).collect::<String>()).unwrap()]
}

fn notification(round: i64) -> Notification {
    let vote = Vote { leader: ServerId(1), zxid: Zxid(0), round, epoch: 0 };
    Notification {
        state: PeerState::Looking,
        vote,
        version: 2,
        config: Some("version=0".to_owned()),
        history: None,
        report: None,
    }
}

fn hello(id: i64) -> bytes::Bytes {
    InitialMessage::encode(ServerId(id), &[Address { host: "127.0.0.1".to_owned(), port: 9 }])
}

async fn next_round(stream: &mut TcpStream) -> i64 {
    let mut bytes = BytesMut::new();
    loop {
        if let Some(payload) = take_frame(&mut bytes).unwrap() {
            return Notification::decode(payload).unwrap().vote.round;
        }
        let count = timeout(TIMEOUT, stream.read_buf(&mut bytes)).await.expect("in time").unwrap();
        assert!(count > 0, "the port closed the connection");
    }
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    // The connection may also end with a reset, if bytes that were sent are not read.
    let read = timeout(TIMEOUT, stream.read(&mut [0; 16])).await.expect("in time");
    matches!(read, Ok(0) | Err(_))
}

#[tokio::test]
async fn guest_dials_no_member() {
    let guest = Server::start_with(-5, |settings| settings.is_guest = true).await;
    let member = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let port = member.local_addr().unwrap().port();
    let line = format!("server.1=127.0.0.1:1:{port}\n");
    guest.election.set_members(vec![EnsembleConfig::parse(&line).unwrap()]);
    guest.expect_peer(1, None).await;
    // A member dials its peers after a second.
    assert!(timeout(Duration::from_millis(1_500), member.accept()).await.is_err());
}

#[tokio::test]
async fn member_without_dns_finds_a_peer_that_has_dialed_it() {
    for (own_id, peer_id) in [(1, 2), (2, 1)] {
        let (_dns, resolver) = FakeDns::start(Reply::Failure);
        let mut server = Server::start_with(own_id, |settings| settings.resolver = resolver.clone()).await;
        let peer = Server::start(peer_id).await;
        let lines =
            format!("server.{own_id}=127.0.0.1:1:{}\nserver.{peer_id}=peer:1:{}", server.port, peer.port);
        server.election.set_members(vec![EnsembleConfig::parse(&lines).unwrap()]);
        peer.election.set_members(members(&[&server, &peer]));
        peer.election.send(server.id, &notification(7));
        server.expect_peer(peer_id, None).await;
        peer.election.send(server.id, &notification(7));
        assert_eq!(server.next_vote().await, (peer.id, 7));

        let quorum_port = resolver.resolve(&Address { host: "peer".to_owned(), port: 2888 }).await;
        assert_eq!(quorum_port.unwrap().preferred, ["127.0.0.1:2888".parse().unwrap()]);
    }
}

#[tokio::test]
async fn smaller_id_dials_and_larger_id_dials_back() {
    let (mut one, mut two) = (Server::start(1).await, Server::start(2).await);
    one.election.set_members(members(&[&one, &two]));
    two.election.set_members(members(&[&one, &two]));
    one.election.send(ServerId(2), &notification(7));
    assert_eq!(two.next_vote().await, (ServerId(1), 7));
    two.election.send(ServerId(1), &notification(8));
    assert_eq!(one.next_vote().await, (ServerId(2), 8));
}

#[tokio::test]
async fn every_new_connection_is_reported_to_the_event_loop() {
    let connected = |id| Event::Zab(Input::PeerConnected(ServerId(id)));
    let (mut one, mut two) = (Server::start(1).await, Server::start(2).await);
    one.election.set_members(members(&[&one, &two]));
    two.election.set_members(members(&[&one, &two]));
    two.election.send(ServerId(1), &notification(7));
    assert_eq!((one.next_event().await, two.next_event().await), (connected(2), connected(1)));
    assert_eq!(one.next_vote().await, (ServerId(2), 7));

    // A server outside the membership, and a connection that replaces its first one.
    for _ in 0..2 {
        let mut stream = one.connect().await;
        stream.write_all(&hello(5)).await.unwrap();
        assert_eq!(one.next_event().await, connected(5));
    }
}

#[tokio::test]
async fn last_notification_is_sent_again_on_a_new_connection() {
    let one = Server::start(1).await;
    one.election.set_members(vec![EnsembleConfig::parse("server.5=127.0.0.1:1:9").unwrap()]);
    for round in [1, 2] {
        one.election.send(ServerId(5), &notification(round));
    }
    for _ in 0..2 {
        let mut stream = one.connect().await;
        stream.write_all(&hello(5)).await.unwrap();
        assert_eq!(next_round(&mut stream).await, 2);
    }
}

#[tokio::test]
async fn restarted_server_gets_no_vote_of_an_old_election() {
    let one = Server::start(1).await;
    one.election.set_members(vec![EnsembleConfig::parse("server.5=127.0.0.1:1:9").unwrap()]);
    for (round, idle) in [(1, NOTIFICATION_AGE_MAX), (2, Duration::ZERO)] {
        let mut stream = one.connect().await;
        stream.write_all(&hello(5)).await.unwrap();
        assert!(
            timeout(Duration::from_millis(500), stream.read_u8()).await.is_err(),
            "an old vote has arrived"
        );
        one.election.send(ServerId(5), &notification(round));
        assert_eq!(next_round(&mut stream).await, round);
        assert!(timeout(idle, stream.read_u8()).await.is_err());
    }
}

#[tokio::test]
async fn newer_connection_from_a_larger_id_replaces_the_older() {
    let mut one = Server::start(1).await;
    let mut old = one.connect().await;
    old.write_all(&hello(5)).await.unwrap();
    let mut frame = BytesMut::new();
    notification(1).encode(&mut frame);
    old.write_all(&frame).await.unwrap();
    assert_eq!(one.next_vote().await, (ServerId(5), 1));
    let mut new = one.connect().await;
    new.write_all(&hello(5)).await.unwrap();
    assert!(is_closed(&mut old).await);
    new.write_all(&frame).await.unwrap();
    assert_eq!(one.next_vote().await, (ServerId(5), 1));
}

#[tokio::test]
async fn idle_connection_blocks_no_other_and_garbage_closes_it() {
    let mut one = Server::start(1).await;
    let _silent = one.connect().await;
    for garbage in [&[0x80; 64][..], &hello(1), b"GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = one.connect().await;
        stream.write_all(garbage).await.unwrap();
        stream.shutdown().await.unwrap();
        assert!(is_closed(&mut stream).await);
    }
    let mut stream = one.connect().await;
    stream.write_all(&hello(3)).await.unwrap();
    let mut frame = BytesMut::new();
    frame.extend_from_slice(&[0, 0, 0, 4, 9, 9, 9, 9]); // a message that cannot be read is skipped
    notification(4).encode(&mut frame);
    stream.write_all(&frame).await.unwrap();
    assert_eq!(one.next_vote().await, (ServerId(3), 4));
    stream.write_all(&[0xff; 8]).await.unwrap();
    assert!(is_closed(&mut stream).await);
}

#[tokio::test]
async fn member_connects_despite_many_idle_connections() {
    let mut one = Server::start(1).await;
    let mut idle = Vec::new();
    for _ in 0..=HANDSHAKES_MAX {
        idle.push(one.connect().await);
    }
    let mut stream = one.connect().await;
    stream.write_all(&hello(3)).await.unwrap();
    let mut frame = BytesMut::new();
    notification(4).encode(&mut frame);
    stream.write_all(&frame).await.unwrap();
    assert_eq!(one.next_vote().await, (ServerId(3), 4));
    assert!(is_closed(&mut idle[0]).await, "the oldest gave way");
}

#[tokio::test]
async fn member_is_dialed_at_any_address_and_redialed_after_a_disconnect() {
    let seven = Server::start(7).await;
    let [first, second] = [1, 2].map(|at| TcpListener::bind(format!("127.0.0.{at}:0")));
    let (first, second) = (first.await.unwrap(), second.await.unwrap());
    let ports = [&first, &second].map(|listener| listener.local_addr().unwrap().port());
    let line = format!("server.5=127.0.0.1:1:{}|127.0.0.2:1:{}\nserver.7=a:1:2", ports[0], ports[1]);
    seven.election.set_members(vec![EnsembleConfig::parse(&line).unwrap()]);
    seven.election.send(ServerId(5), &notification(1));
    let (mut stream, _) = timeout(TIMEOUT, first.accept()).await.expect("in time").unwrap();
    assert_eq!(read_hello(&mut stream).await.id, ServerId(7));
    seven.expect_peer(5, None).await;
    drop((first, stream));
    let (mut stream, _) = timeout(TIMEOUT, second.accept()).await.expect("in time").unwrap();
    assert_eq!(read_hello(&mut stream).await.id, ServerId(7));
    seven.expect_peer(5, None).await;
    drop((second, stream));
    seven.expect_peer(5, Some(&format!("127.0.0.1:{}: connection refused; 127.0.0.2", ports[0]))).await;
}

#[tokio::test]
async fn peer_that_connected_before_joining_counts_as_reachable() {
    let mut one = Server::start(1).await;
    let mut stream = one.connect().await;
    let mut bytes = BytesMut::from(&hello(5)[..]);
    notification(1).encode(&mut bytes);
    stream.write_all(&bytes).await.unwrap();
    assert_eq!(one.next_vote().await, (ServerId(5), 1));
    one.election.set_members(vec![EnsembleConfig::parse("server.5=127.0.0.1:1:9").unwrap()]);
    one.expect_peer(5, None).await;
}

async fn read_hello(stream: &mut TcpStream) -> InitialMessage {
    let mut bytes = BytesMut::new();
    loop {
        if let Some(hello) = InitialMessage::decode(&mut bytes).unwrap() {
            return hello;
        }
        let count = timeout(TIMEOUT, stream.read_buf(&mut bytes)).await.expect("in time").unwrap();
        assert!(count > 0, "the port closed the connection");
    }
}

#[tokio::test]
async fn larger_id_that_does_not_dial_back_is_reported() {
    let one = Server::start(1).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = silent.local_addr().unwrap().port();
    let lines = format!("server.1=127.0.0.1:1:{}\nserver.5=127.0.0.1:1:{port}", one.port);
    one.election.set_members(vec![EnsembleConfig::parse(&lines).unwrap()]);
    one.election.send(ServerId(5), &notification(1));
    one.expect_peer(5, Some(&format!("does not connect back to 127.0.0.1:{}", one.port))).await;
}

#[tokio::test]
async fn member_whose_address_leads_to_this_server_is_reported() {
    // Of a smaller and a larger id, only one connection is kept.
    for owner in [2, 4] {
        let (three, one) = (Server::start(3).await, Server::start(1).await);
        let lines = format!(
            "server.{owner}=127.0.0.1:1:{}\nserver.3=127.0.0.1:2:9\nserver.1=127.0.0.1:4:{}",
            three.port, one.port
        );
        three.election.set_members(vec![EnsembleConfig::parse(&lines).unwrap()]);
        let leading_here =
            || Vec::from_iter(three.presence.peers().iter().filter(|it| it.leads_here).map(|it| it.id.0));
        until_async("the address is recognized", async || !leading_here().is_empty()).await;
        three.expect_peer(1, None).await;
        assert_eq!(leading_here(), [owner]);
    }
}

#[tokio::test]
async fn observer_does_not_monitor_other_observers() {
    let two = Server::start(2).await;
    let lines = "server.1=127.0.0.1:1:9\nserver.2=a:1:2:observer\nserver.3=127.0.0.1:1:9:observer\nversion=5";
    let old = "server.4=127.0.0.1:1:9";
    two.election.set_members([lines, old].map(|text| EnsembleConfig::parse(text).unwrap()).to_vec());
    let mut peers: Vec<i64> = Vec::new();
    until_async("a peer is watched", async || {
        peers = two.presence.peers().iter().map(|peer| peer.id.0).collect();
        !peers.is_empty()
    })
    .await;
    assert_eq!(peers, [1]);
}
