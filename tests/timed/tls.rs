//! TLS under a flood of handshakes, and the time that a command needs to explain a failed one.
//!
//! See also: handshakes that fail (`tests/it/tls.rs`).

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};

use crate::testkit::client::Client;
use crate::testkit::keys::TestCertificates;
use crate::testkit::mistakes::check_connection_mistakes;
use crate::testkit::needs::skip;
use crate::testkit::process::{Dir, Server, free_port};

const SOCKETS: usize = 6_000;
/// The sockets, and the usual limit for the other tests of this process.
const OPEN_FILES: u64 = SOCKETS as u64 + 1_024;
const MEMORY_MIB_MAX: u64 = 128;
/// Timeout for a request during the flood.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the ClientHello of a client.
fn client_hello(keys: &TestCertificates) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let tunnel = keys.tunnel(listener.local_addr().unwrap().port(), None);
    let _client = TcpStream::connect(("127.0.0.1", tunnel.port)).unwrap();
    let mut hello = vec![0; 16_384];
    let length = listener.accept().unwrap().0.read(&mut hello).unwrap();
    hello.truncate(length);
    hello
}

/// The server's memory stays bounded, and existing and new sessions get replies meanwhile.
#[test]
fn unfinished_tls_handshakes_do_not_affect_other_clients() {
    quorate_server::raise_open_files();
    if getrlimit(Resource::RLIMIT_NOFILE).unwrap().0 < OPEN_FILES {
        return skip(&format!("a hard limit of {OPEN_FILES} open files"));
    }

    let (dir, port) = (Dir::new(), free_port());
    let keys = TestCertificates::new(&dir);
    let config = format!(
        "dataDir={}\nsecureClientPort={port}\nadmin.enableServer=false\nmaxClientCnxns=0\nforceSync=no\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let mut server = Server::start(&dir, &config, &["connection rejected", "forceSync=no"]);
    let tunnel = keys.tunnel(port, Some("alice"));
    let mut old = Client::connect(tunnel.port);
    assert_eq!(old.create("/a", b""), 0);

    let hello = client_hello(&keys);
    // Each socket stops at another point of the handshake.
    let stages = [0, 3, hello.len() / 2, hello.len()];
    let mut sockets = Vec::new();
    for at in 0..SOCKETS {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();

        // The server may have closed it already.
        let _ = socket.write_all(&hello[..stages[at % stages.len()]]);
        sockets.push(socket);
        if at % (SOCKETS / 10) == 0 {
            let started = Instant::now();
            assert_eq!(old.set("/a", b"old"), 0);
            assert_eq!(Client::connect(tunnel.port).set("/a", b"new"), 0);
            assert!(started.elapsed() < TIMEOUT, "after {at} sockets: {:?}", started.elapsed());
        }
    }

    let memory = server.memory_mib();
    assert!(memory < MEMORY_MIB_MAX, "{memory} MiB");
    drop(sockets);
    assert!(server.stop().success());
}

#[test]
fn diagnosis_does_not_wait_for_the_session_timeout() {
    check_connection_mistakes(|check| {
        let began = Instant::now();
        check();
        assert!(began.elapsed() < Duration::from_secs(20), "it took {:?}", began.elapsed());
    });
}
