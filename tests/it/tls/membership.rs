//! What a TLS client that tracks the members reads in `/zookeeper/config`.
//!
//! See also: the same for sidecars (`guests`), Curator itself (`tests/system/clients`).

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use crate::testkit::client::Client;
use crate::testkit::files::Peer;
use crate::testkit::keys::TestCertificates;
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};

const NODE: &str = "/zookeeper/config";

/// The only voter of an ensemble, with a plain port in its line, and a secure port.
struct Site {
    _server: Server,
    keys: TestCertificates,
    published: u16,
    secure: u16,
    dir: Dir,
}

impl Site {
    fn start(more: &str) -> Site {
        let (dir, peer, secure) = (Dir::new(), Peer::new(1), free_port());
        let keys = TestCertificates::new(&dir);
        dir.write("data/myid", "1");
        let config = format!(
            "dataDir={}\ninitLimit=10\nsyncLimit=5\nstandaloneEnabled=false\nadmin.enableServer=false\n{peer}\n\
             secureClientPort={secure}\nssl.clientAuth=none\n{}{more}",
            dir.data(),
            keys.lines("ssl", "server")
        );
        Site { _server: Server::start(&dir, &config, &[]), keys, published: peer.client, secure, dir }
    }

    /// Returns whether a read with a watch over TLS is masked. No other read may be.
    fn is_masked_on(&self, port: u16) -> bool {
        let real = Client::connect(self.published).watch_data(NODE);
        assert!(real.starts_with(b"server.1="));

        let tunnel = self.keys.tunnel(port, None);
        let mut client = Client::connect(tunnel.port);
        assert_eq!(client.data(NODE).as_ref(), Ok(&real));
        let watched = String::from_utf8(client.watch_data(NODE)).unwrap();
        assert_eq!(watched.len(), real.len());
        watched.as_bytes() != real && watched.lines().all(|line| line.starts_with('#'))
    }
}

#[test]
fn membership_with_a_plain_port_is_masked_for_tls_clients() {
    let site = Site::start("");
    assert!(site.is_masked_on(site.secure));
}

#[test]
fn membership_whose_ports_take_tls_is_not_masked_until_a_line_is_unusable() {
    let unified = "client.portUnification=true\n";
    let site = Site::start(unified);
    assert!(!site.is_masked_on(site.secure) && !site.is_masked_on(site.published));
    drop(site);

    let (quorum, election) = (free_port(), free_port());
    let site = Site::start(&format!("{unified}server.2=127.0.0.1:{quorum}:{election}:observer;;2281\n"));
    assert!(site.is_masked_on(site.secure) && site.is_masked_on(site.published));
}

#[test]
fn tools_show_the_real_membership_when_they_watch_it() {
    let site = Site::start("");
    let tool = |line: &str, chroot: &str| {
        let server = format!("localhost:{}{chroot}", site.secure);
        let mut command = program();
        command.current_dir(site.dir.path("")).env("QUORATE_SERVER", server).env("QUORATE_TLS_CA", "ca.pem");
        command.args(line.split(' '));
        command
    };

    for (line, chroot) in [
        ("shell config -w", ""),
        ("shell get -w /zookeeper/config", ""),
        ("shell get -w /config", "/zookeeper"),
    ] {
        let output = ProgramOutput::new(tool(line, chroot).output().unwrap()).expect_success();
        assert!(output.starts_with("server.1="), "{line}: {output}");
    }

    let mut watch = tool("config watch /zookeeper/config", "").stdout(Stdio::piped()).spawn().unwrap();
    let first = BufReader::new(watch.stdout.take().unwrap()).lines().next();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert!(first.unwrap().unwrap().starts_with("server.1="));
}
