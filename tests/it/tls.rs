//! TLS and SASL of real servers: accepted and rejected clients, and replaced credentials.
//!
//! Invariants:
//! * the test client, which has no TLS, connects through a tunnel, so that every operation is the same as
//!   without TLS.
//!
//! See also: handshakes by themselves (`security`).

mod digest_logins;
mod membership;
mod quorum_passwords;
mod tools;
mod validity;

use std::io::{Read as _, Write as _};

use quorate_security::certificate::GUEST;

use crate::testkit::client::{Client, http, query};
use crate::testkit::ensemble::{
    Ensemble, OTHER_USER, OWNER, PASSWORD, Security, authenticate, spawn_members,
};
use crate::testkit::files::Peer;
use crate::testkit::keys::{TestCertificates, within};
use crate::testkit::learners::guest_config;
use crate::testkit::process::{Dir, Server, free_port, run_until_exit};
use crate::testkit::wait::until;

/// Returns whether the server replies to `srvr`. Errors are ignored, since a rejected connection may be reset.
fn replies_to_srvr(port: u16) -> bool {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(b"srvr").unwrap();
    let mut reply = Vec::new();
    let _ = stream.read_to_end(&mut reply);
    String::from_utf8_lossy(&reply).contains("Mode: ")
}

#[test]
fn expiring_revocation_list_logs_a_warning() {
    let (dir, plain, secure) = (Dir::new(), free_port(), free_port());
    let keys = TestCertificates::new(&dir);
    keys.list_revocations(within(60));
    let config = format!(
        "dataDir={}\nclientPort={plain}\nsecureClientPort={secure}\nadmin.enableServer=false\nssl.crl=true\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let warning = "revocation list expires soon; its issuer's certificates will then be rejected";
    let mut server = Server::start(&dir, &config, &[warning]);
    server.wait_for(warning);
    assert!(server.stop().success());
}

#[test]
fn client_certificate_gives_an_identity_on_either_port() {
    let (dir, plain, secure) = (Dir::new(), free_port(), free_port());
    let keys = TestCertificates::new(&dir);
    let config = format!(
        "dataDir={}\nclientPort={plain}\nsecureClientPort={secure}\nadmin.enableServer=false\n\
         4lw.commands.whitelist=*\nX509AuthenticationProvider.superUser=CN=root\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let mut server = Server::start(&dir, &config, &["connection rejected"]);

    let tunnel = keys.tunnel(secure, Some("alice"));
    assert!(query(tunnel.port, "srvr").contains("Mode: standalone"));
    let mut alice = Client::connect(tunnel.port);
    assert_eq!(alice.create_for("/private", "x509", "CN=alice"), 0);
    assert_eq!(alice.data("/private"), Ok(b"".to_vec()));

    // Her connection counts beside that of the query.
    assert!(!query(plain, "mntr").contains("zk_num_alive_connections\t1\n"));
    assert!(query(plain, "conf").contains(&format!("secureClientPort={secure}\n")));

    // The session continues on the plain port, but without the identity of the certificate.
    let mut moved = Client::reconnect(plain, alice.session, &alice.password);
    assert_eq!((moved.session, moved.data("/private")), (alice.session, Err(-102)));

    let root = keys.tunnel(secure, Some("root"));
    assert_eq!(Client::connect(root.port).data("/private"), Ok(b"".to_vec()));

    // The log has one line each for a missing certificate, for plain bytes, and for TLS on the plain port.
    let (nobody, lost) = (keys.tunnel(secure, None), keys.tunnel(plain, Some("alice")));
    server.retry_until_logged("the client sent no certificate", || assert!(!replies_to_srvr(nobody.port)));
    server.retry_until_logged("the peer does not speak TLS", || assert!(!replies_to_srvr(secure)));
    server.retry_until_logged("the client started a TLS handshake, which this port does not accept", || {
        assert!(!replies_to_srvr(lost.port))
    });

    assert!(server.stop().success());
}

#[test]
fn unified_port_accepts_tls_and_plaintext_and_reloads_its_certificate() {
    let (dir, port) = (Dir::new(), free_port());
    let keys = TestCertificates::new(&dir);
    let config = format!(
        "dataDir={}\nclientPort={port}\nclient.portUnification=true\nadmin.enableServer=false\n\
         4lw.commands.whitelist=*\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let mut server = Server::start(&dir, &config, &["new certificate refused"]);

    let tunnel = keys.tunnel(port, Some("alice"));
    for port in [port, tunnel.port] {
        assert!(query(port, "srvr").contains("Mode: standalone"));
    }
    assert!(query(port, "mntr").contains("quorate_certificate_days_left"));

    std::fs::write(dir.path("server.pem"), "nothing").unwrap();
    server.wait_for("new certificate refused");
    assert!(query(tunnel.port, "srvr").contains("Mode: standalone"), "the old one is in use");

    keys.issue("server", within(10 * 86_400));
    server.wait_for("certificate replaced");
    assert!(query(tunnel.port, "srvr").contains("Mode: standalone"));
    assert!(server.stop().success());
}

#[test]
fn secured_ensemble_refuses_strangers_and_serves_its_owner() {
    let ensemble = Ensemble::start(3, Security::Secured, "", &[]);
    let credentials = ensemble.credentials.as_ref().unwrap();
    assert_eq!(ensemble.connect(0).create("/a", b"x"), 0);

    for (at, member) in ensemble.members.iter().enumerate() {
        let port = credentials.tunnels[at].port;
        assert!(replies_to_srvr(port));
        assert!(!replies_to_srvr(member.port), "without TLS");
        let anonymous = credentials.keys.tunnel(member.port, None);
        assert!(!replies_to_srvr(anonymous.port), "without a certificate");
        assert_eq!(Client::connect(port).data("/a"), Err(-124), "without SASL");
        assert_eq!(authenticate(&mut Client::connect(port), OWNER, "wrong"), -124);

        let mut other = Client::connect(port);
        assert_eq!(authenticate(&mut other, OTHER_USER, PASSWORD), 0);
        assert_eq!((other.data("/"), other.create("/b", b"")), (Err(-102), -102), "the root is closed");

        let mut owner = ensemble.connect(at);
        assert_eq!((owner.create(&format!("/{at}"), b""), owner.data("/a")), (0, Ok(b"x".to_vec())));
    }
}

/// Behaviour 160: a client can authenticate by SASL DIGEST-MD5 as a user of the server's JAAS file.
#[test]
fn sasl_digest_md5_authenticates_jaas_users() {
    let (dir, port) = (Dir::new(), free_port());
    let users = |password: &str| {
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        format!("Server {{ {module} required user_super=\"adm\" user_bob=\"{password}\"; }};\n")
    };
    dir.write("jaas.conf", &users("one"));
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=*\n\
         java.security.auth.login.config={}\nsessionRequireClientSASLAuth=true\nsuperUser=super\n",
        dir.data(),
        dir.path("jaas.conf").display()
    );
    let mut server = Server::start(&dir, &config, &["SASL users refused"]);

    assert_eq!(Client::connect(port).data("/"), Err(-124), "without authentication");
    let mut bob = Client::connect(port);
    assert_eq!(authenticate(&mut bob, "bob", "one"), 0);
    assert_eq!(bob.create_for("/private", "sasl", "bob"), 0);
    assert_eq!(bob.data("/private"), Ok(Vec::new()));

    let mut root = Client::connect(port);
    assert_eq!(authenticate(&mut root, "super", "adm"), 0);
    assert_eq!(root.data("/private"), Ok(Vec::new()));
    assert_eq!(authenticate(&mut Client::connect(port), "bob", "two"), -124);
    assert_eq!(authenticate(&mut Client::connect(port), "eve", ""), -124);

    dir.write("jaas.conf", "Server {");
    server.wait_for("new SASL users refused");
    assert_eq!(authenticate(&mut Client::connect(port), "bob", "one"), 0);

    dir.write("jaas.conf", &users("two"));
    server.wait_for("SASL users replaced");
    assert_eq!(authenticate(&mut Client::connect(port), "bob", "two"), 0);
    assert!(server.stop().success());
}

#[test]
fn changed_super_password_needs_no_restart() {
    let (dir, port) = (Dir::new(), free_port());
    dir.write("super", "one\n");
    let config = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\nquorate.superPasswordFile={}\n",
        dir.data(),
        dir.path("super").display()
    );
    let mut server = Server::start(&dir, &config, &[]);
    assert_eq!(Client::connect(port).create_for("/closed", "digest", "other:hash"), 0);
    let is_super = |password: &str| {
        let mut client = Client::connect(port);
        client.authenticate("digest", &format!("super:{password}")).unwrap();
        client.data("/closed").is_ok()
    };
    assert_eq!((is_super("one"), is_super("two")), (true, false));

    let [mut old, mut other] = ["super:one", "super:wrong"].map(|credential| {
        let mut client = Client::connect(port);
        client.authenticate("digest", credential).unwrap();
        client
    });
    dir.write("super", "two\n");
    server.wait_for("password of super replaced");

    // Requests keep the sessions from expiring, which would close the connections, too.
    until("the old password has lost its connection", || {
        other.data("/").is_ok() && old.try_data("/").is_err()
    });
    assert!(other.data("/").is_ok());
    assert_eq!((is_super("one"), is_super("two")), (false, true));
    assert!(server.stop().success());
}

/// Uses the settings of the test `test_auth_failed` of the crate zookeeper-client, and of
/// `testServerRequireClientSASL` of ZooKeeper's C client: no user has a password.
#[test]
fn required_sasl_without_users_starts_and_rejects_requests() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=srvr\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\nenforce.auth.enabled=true\n\
         enforce.auth.schemes=sasl\nsessionRequireClientSASLAuth=true\n",
        dir.data()
    );
    let mut server = Server::start(&dir, &config, &["every client is refused", "SASL is off"]);
    let mut client = Client::connect(port);
    assert_eq!(client.create("/a", b""), -124, "the connection is accepted, and its first write is not");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let connected = runtime.block_on(zookeeper_client::Client::connect(&format!("127.0.0.1:{port}")));
    assert_eq!(connected.err(), Some(zookeeper_client::Error::AuthFailed));
    assert!(server.stop().success());
}

#[test]
fn unusable_key_store_or_jaas_file_fails_the_start() {
    let dir = Dir::new();
    let keys = TestCertificates::new(&dir);
    dir.write("jaas.conf", "Server { com.sun.security.auth.module.Krb5LoginModule required principal=a; };");
    let (data, jaas) = (dir.data(), dir.path("jaas.conf"));
    let lines = keys.lines("ssl", "server");
    for (more, expected) in [
        ("ssl.keyStore.type=JKS\n".to_owned(), "a valid store; key store "),
        ("ssl.trustStore.location=/none.pem\n".to_owned(), "trust store /none.pem (PEM): No such file"),
        (format!("java.security.auth.login.config={}\n", jaas.display()), "section Server requires Kerberos"),
    ] {
        let config = format!("dataDir={data}\nsecureClientPort=1\n{lines}{more}");
        let (status, output) = run_until_exit(&dir, &config);
        assert_eq!(status, Some(2), "{output}");
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn members_migrate_from_plaintext_to_tls_by_reload() {
    let dir = Dir::new();
    let keys = TestCertificates::new(&dir);
    let stores = keys.lines("ssl.quorum", "member");
    let expected_warnings =
        ["member unreachable", "connection rejected", "closing connection on the election port", "no voter"];
    let mut members = Ensemble::start(3, Security::Open, &stores, &expected_warnings).members;

    let mut client = Client::connect(members[0].port);
    assert_eq!(client.create("/a", b""), 0);

    for step in ["portUnification=true\n", "portUnification=true\nsslQuorum=true\n", "sslQuorum=true\n"] {
        for member in &mut members {
            member.reload(&format!("{stores}{step}"));
            assert_eq!(client.set("/a", step.as_bytes()), 0);
        }
    }

    // A restarted member connects with TLS. The others elect a new leader when the old one stops.
    members[1].restart(&format!("{stores}sslQuorum=true\n"));
    assert_eq!(client.set("/a", b"once"), 0);
    members[2].restart(&format!("{stores}sslQuorum=true\n"));
    members[0].server.wait_until_serving();
    assert_eq!(Client::connect(members[0].port).set("/a", b"twice"), 0);

    assert!(members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn guest_certificate_is_valid_only_for_guests() {
    let (dir, place, port) = (Dir::new(), Dir::new(), free_port());
    let keys = TestCertificates::new(&dir);
    let tls = |name: &str| format!("{}sslQuorum=true\n", keys.lines("ssl.quorum", name));
    let expected_warnings = [
        "member unreachable",
        "connection on the election port",
        "connection rejected",
        "no voter",
        "observer",
    ];

    let mut members = spawn_members(3, &tls("member"), &expected_warnings);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());

    let tls = tls("guest");
    keys.issue_for("guest", &[GUEST], within(86_400));
    let mut guest = Server::start(&place, &(guest_config(&place, &members, port) + &tls), &[]);
    let mut client = Client::connect(port);
    assert_eq!(client.create("/a", b""), 0);

    // An observer with this certificate takes no part in elections, and finds no leader.
    let lines =
        String::from_utf8(client.data("/zookeeper/config").expect("it can be read")).expect("it is text");
    let lines: String =
        lines.lines().filter(|line| line.starts_with("server.")).map(|line| format!("{line}\n")).collect();
    let (other, observer) = (Dir::new(), Peer::new(4).with_role("observer"));
    other.write("data/myid", "4\n");
    let config = format!(
        "dataDir={}\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\n{lines}{observer}\n{tls}",
        other.data()
    );

    let mut stranger = Server::spawn(&other, &config, &["member unreachable"]);
    members[0].server.wait_for("a guest certificate cannot be used for elections");
    stranger.kill();

    assert!(guest.stop().success() && members.iter_mut().all(|member| member.server.stop().success()));
}

#[test]
fn member_certificate_replaces_the_admin_token() {
    let dir = Dir::new();
    let keys = TestCertificates::new(&dir);
    let (peer, admin) = (Peer::new(1), free_port());
    dir.write("data/myid", "1\n");
    let config = format!(
        "dataDir={}\nstandaloneEnabled=false\ninitLimit=10\nsyncLimit=5\n{peer}\nadmin.serverPort={admin}\n\
         admin.portUnification=true\nquorate.adminTrustsMembers=true\n{}",
        dir.data(),
        keys.lines("ssl.quorum", "member")
    );

    let mut server = Server::start(&dir, &config, &[]);
    keys.issue_for("stranger", &["elsewhere"], within(86_400));

    let drain = |port: u16| http(port, "POST /v1/drain", "").0;
    assert_eq!(drain(admin), 401, "without TLS");
    assert_eq!(drain(keys.tunnel(admin, None).port), 401, "without a certificate");
    assert_eq!(drain(keys.tunnel(admin, Some("stranger")).port), 401, "with another host's");

    let member = keys.tunnel(admin, Some("member"));
    let (_, report) = http(member.port, "GET /v1/member", "");
    assert!(report.contains(r#""ports":"admin""#) && report.contains(r#""accepts":"Both""#), "{report}");
    assert_eq!(drain(member.port), 202);
    assert!(server.stop().success());
}

#[test]
fn watched_file_is_reloaded_on_change() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=conf\n\
         quorate.reloadOnChange=true\n",
        dir.data()
    );
    let mut server = Server::start(&dir, &config, &["configuration reload rejected"]);
    dir.write("zoo.cfg", &format!("{config}maxClientCnxns=nine\n"));
    server.wait_for("configuration reload rejected");
    dir.write("zoo.cfg", &format!("{config}maxClientCnxns=9\n"));
    server.wait_for("configuration reloaded");
    assert!(server.has_logged("setting changed"), "{}", query(port, "conf"));
    assert!(server.stop().success());
}
