//! Connections over plain TCP and over a layer. The tests act as the event loop.

use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::config::{self, ConnectionSettings, HostInputs, RawConfig, X509};
use crate::handle::{Findings, ServerHandle};
use crate::limits::token_bucket::SessionRequest;
use crate::net::client::ensemble_proxy::EnsembleProxy;
use crate::net::client::four_letter::config::FourLetterConfig;
use crate::net::client::port::{ClientPortContext, Delivery};
use crate::net::stream::tests::pairs;
use crate::net::tls::ServerTls;
use crate::net::workers::Workers;
use crate::report::stats::ServerStats;
use crate::report::status_report::LoopHandle;
use quorate_base::wire::Writer;
use quorate_base::{LogThrottle, Now, SessionId};
use quorate_client::connection::SessionState;
use quorate_core::proto::{ConnectResponse, Op};
use quorate_core::replica::ServerLease;
use quorate_core::replica::event::{ConnectionMessage, Event};
use quorate_core::replica::reports::meters::Meters;
use quorate_core::replica::{ClientSettings, ServerContext};
use quorate_core::tree::{AclCheck, Schemes, SharedTree, Tree};
use quorate_core::watch::Watches;

const SESSION: SessionId = SessionId(7);

/// Creates a port that serves clients. Returns it and the inbox of the event loop.
fn port() -> (Arc<ClientPort>, mpsc::Receiver<Event>) {
    port_with(Now::default)
}

fn port_with(now: fn() -> Now) -> (Arc<ClientPort>, mpsc::Receiver<Event>) {
    let raw = RawConfig::parse("zoo.cfg", "dataDir=/d\n").expect("a valid properties file");
    let (config, _) = config::check(&raw, &HostInputs::default()).expect("the settings are valid");
    let settings = ClientSettings {
        multi_read: Default::default(),
        touch_every: Millis(1_000),
        session_wait: Millis(10_000),
        pending_max: 1_000,
        pending_high_watermark: 8 << 20,
        schemes: Schemes::default(),
        sasl: None,
        acl_check: AclCheck::Enforced,
        tenants: quorate_core::replica::prepare::Switch::Off,
    };
    let service = ServerContext {
        id: config.id(),
        tree: SharedTree::new(Tree::new()),
        watches: Watches::new(AclCheck::Enforced, usize::MAX),
        settings,
        lease: ServerLease::default(),
        relays: Default::default(),
        unsent: Default::default(),
        memory: Arc::default(),
        is_leading: AtomicBool::new(true),
        is_audited: AtomicBool::new(false),
        is_guest: false,
        meters: Meters::default(),
        rejections: LogThrottle::default(),
    };
    let ((inbox, events), (questions, _)) = (mpsc::channel(64), mpsc::channel(1));
    let server = ServerHandle {
        service: Arc::new(service),
        loop_handle: LoopHandle::new(questions),
        stats: Arc::new(ServerStats::default()),
        findings: Findings::default(),
        tls: ServerTls::plain(),
        resolver: Default::default(),
        four_letter: FourLetterConfig::new(&config),
        slow_sync: Arc::new(AtomicU64::new(0)),
        trace_mask: 0.into(),
        history_needed_until: 0.into(),
        clock: || Millis(0),
        now,
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    };
    let context = ClientPortContext {
        sasl_users: None,
        limits: config.connections.clone(),
        new_sessions: SessionRequest::Global,
        x509: X509::default(),
        inbox,
        backpressure: Arc::default(),
        workers: Workers::new(tokio::runtime::Handle::current()),
    };
    let clients = ClientPort::new(Arc::new(server), context);
    clients.serve();
    (clients, events)
}

/// Serves one end of a connection.
fn accept(clients: &Arc<ClientPort>, stream: AnyStream) {
    let from = stream.socket().peer_addr().expect("the connection is open");
    let Ok(admitted) = clients.admit(from) else { panic!("there is no limit") };
    clients.server.tasks.spawn(run(stream, Vec::new(), admitted));
}

async fn send(client: &mut AnyStream, frame: &Bytes) {
    let mut bytes = Writer::new();
    bytes.i32(i32::try_from(frame.len()).expect("the length fits")).raw(frame);
    client.write_all(&bytes.finish()).await.expect("the server reads");
    client.flush().await.expect("the server reads");
}

async fn receive(client: &mut AnyStream) -> Vec<u8> {
    let len = client.read_u32().await.expect("a frame arrives");
    let mut frame = vec![0; len as usize];
    client.read_exact(&mut frame).await.expect("the whole frame arrives");
    frame
}

#[tokio::test]
async fn client_of_a_guest_that_has_served_waits_before_it_is_proxied() {
    let bind = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let (member, listener) = (bind().await, bind().await);
    let (address, (clients, mut events)) = (listener.local_addr().unwrap(), port());
    let ensemble = vec![quorate_base::Address::parse(&member.local_addr().unwrap().to_string()).unwrap()];
    let guest = config::GuestSettings { ensemble, has_tls: false, memory_bytes: None, wait: Millis(0) };
    let ServerHandle { tls, resolver, tasks, stop, .. } = &*clients.server;
    let proxy = EnsembleProxy::new(&guest, (&tls.members, resolver), tasks, stop);
    proxy.serve(&clients);
    proxy.listen(listener, stop.clone());
    clients.close_all();

    let connect = async |timeout_ms| {
        let request = SessionState::new(Duration::from_millis(timeout_ms)).request(None);
        let mut client = tokio::net::TcpStream::connect(address).await.expect("the port is open");
        client.write_all(&request).await.expect("the port reads");
        client
    };

    // The short session cannot wait, so it overtakes the long one.
    let _connections = (connect(30_000).await, connect(1_200).await);
    let (mut proxied, mut head) = (member.accept().await.unwrap().0, [0; 20]);
    proxied.read_exact(&mut head).await.expect("the connect request arrives");
    assert_eq!(head[16..], 1_200_i32.to_be_bytes());

    clients.serve();
    let served = tokio::time::timeout(Duration::from_secs(20), events.recv()).await;
    assert!(served.expect("the long session is served here").is_some());
}

#[tokio::test]
async fn four_letter_word_works_over_every_transport() {
    for (server, mut client) in pairs().await {
        let (clients, _events) = port();
        accept(&clients, server);
        client.write_all(b"srvr").await.expect("the server reads");
        client.flush().await.expect("the server reads");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("an end without a reset");
        assert_eq!(
            answer, "This ZooKeeper instance is not currently serving requests\n",
            "the event loop does not reply"
        );
    }
}

#[tokio::test]
async fn session_works_over_every_transport() {
    for (server, mut client) in pairs().await {
        let (clients, mut events) = port();
        accept(&clients, server);
        let mut connect = Writer::new();
        connect.i32(0).i64(0).i32(10_000).i64(0).buffer(Some(&[0; 16]));
        send(&mut client, &connect.finish()).await;
        let Some(Event::ClientConnected(conn, _)) = events.recv().await else { panic!("it wants a session") };
        let granted =
            ConnectResponse { timeout_ms: 10_000, session: SESSION, password: [1; 16], read_only: None };
        clients.deliver([Delivery::One(conn, ConnectionMessage::Connected(granted))]);
        assert_eq!(receive(&mut client).await[8..16], SESSION.0.to_be_bytes());

        let mut ping = Writer::new();
        ping.i32(-2).i32(Op::Ping.as_wire());
        send(&mut client, &ping.finish()).await;
        let reply = receive(&mut client).await;
        assert_eq!((&reply[..4], reply.len()), (&(-2_i32).to_be_bytes()[..], 16));
        drop(client);
        while events.recv().await != Some(Event::ClientDisconnected(conn)) {}
    }
}

#[tokio::test]
async fn listeners_share_the_connection_limit() {
    // The clock is read between the check of the limits and the end of the admission, so a slow one shows the race.
    let slow_clock = || {
        std::thread::sleep(Duration::from_millis(2));
        Now::default()
    };
    let (clients, _events) = port_with(slow_clock);
    clients.update(&ConnectionSettings { total_max: 1, ..clients.context.limits.clone() });
    for round in 0..20 {
        let start = std::sync::Barrier::new(2);
        let admit = |host: u8| {
            start.wait();
            clients.admit(std::net::SocketAddr::from(([127, 0, 0, host], 1))).ok()
        };
        let admitted = std::thread::scope(|scope| {
            let other = scope.spawn(|| admit(1));
            [admit(2), other.join().expect("no panic")]
        });
        assert_eq!(admitted.iter().flatten().count(), 1, "round {round}");
    }
}
