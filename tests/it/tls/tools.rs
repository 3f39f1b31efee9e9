//! Tools on a server with TLS and SASL; the shell uses the client library that applications use.
//!
//! Invariants:
//! * a tool that cannot connect reports which end rejects the other, and why.
//!
//! See also: keys of `zoo.cfg` (`tls`), zkCli's client configuration (`tests/conformance/suites/zkcli`).

use std::process::Command;

use super::keys::{Keys, within};
use crate::server::process::{Dir, Said, Server, free_port};

/// Runs a tool in the directory of the keys.
fn tool(dir: &Dir, line: &str) -> Said {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    Said::of(command.current_dir(dir.path("")).args(line.split(' ')).output().unwrap())
}

#[test]
fn tools_connect_with_a_certificate_or_report_the_reason() {
    let (dir, other, port) = (Dir::new(), Dir::new(), free_port());
    let keys = Keys::new(&dir);
    let config = format!(
        "dataDir={}\nsecureClientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=*\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let mut server = Server::start(&dir, &config, &["connection rejected"]);

    keys.issue("alice", within(86_400));
    dir.write("stranger.pem", &{
        Keys::new(&other).issue("stranger", within(86_400));
        std::fs::read_to_string(other.path("stranger.pem")).unwrap()
    });
    std::fs::copy(other.path("ca.pem"), dir.path("other.pem")).unwrap();

    let on = |host: &str, flags: &str, command: &str| {
        tool(&dir, &format!("shell --server {host}:{port} --timeout 4000 {flags} {command}"))
    };
    let alice = "--tls-ca ca.pem --tls-cert alice.pem";
    assert_eq!(on("localhost", alice, "create /a one x509:CN=alice:cdrwa").err, "Created /a\n");
    assert_eq!(on("127.0.0.1", alice, "get /a").done(), "one\n");

    let (host, status) = (format!("localhost:{port}"), "--tls-ca ca.pem --tls-cert alice.pem --admin 0");
    assert!(tool(&dir, &format!("status --server {host} {status}")).done().contains("standalone"));
    let said = tool(&dir, &format!("status --server {host} --admin 0"));
    assert!(said.out.contains("accepts only TLS"), "{}", said.out);

    for (host, flags, why) in [
        ("localhost", "--tls-ca ca.pem", "requires a certificate"),
        ("localhost", "--tls-ca ca.pem --tls-cert stranger.pem", "does not trust the local certificate"),
        ("localhost", "--tls-ca other.pem --tls-cert alice.pem", "is not in the trust store"),
        ("127.0.0.2", alice, "does not name 127.0.0.2"),
    ] {
        let said = on(host, flags, "get /a");
        assert_eq!(said.status, 1, "{flags}: {}", said.err);
        assert!(said.err.contains("ConnectionLoss") && said.err.contains(why), "{flags}: {}", said.err);
    }
    assert!(server.stop().success());
}

/// The client library refuses both certificates, and other tools accept them.
#[test]
fn shell_accepts_the_certificates_that_other_tools_accept() {
    let (dir, port) = (Dir::new(), free_port());
    let keys = Keys::new(&dir);

    // The server's certificate has a common name only.
    keys.issue_for("localhost", &[], within(86_400));

    // The client's certificate has version 1 of X.509.
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/stores");
    let authorities = ["ca.pem".into(), format!("{stores}/authority.pem")]
        .map(|file| std::fs::read_to_string(dir.path("").join(file)).unwrap());
    dir.write("trusted.pem", &authorities.concat());

    let config = format!(
        "dataDir={}\nsecureClientPort={port}\nadmin.enableServer=false\nssl.keyStore.location={}\n\
         ssl.trustStore.location={}\n",
        dir.data(),
        dir.path("localhost.pem").display(),
        dir.path("trusted.pem").display()
    );

    let mut server = Server::start(&dir, &config, &[]);
    let shell =
        format!("shell --server localhost:{port} --tls-ca ca.pem --tls-cert {stores}/member.pem whoami");
    assert!(tool(&dir, &shell).done().contains("CN=member"));
    assert!(server.stop().success());
}

#[test]
fn tools_authenticate_with_a_password_file() {
    let (dir, port) = (Dir::new(), free_port());
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    dir.write("jaas.conf", &format!("Server {{ {module} required user_bob=\"one\"; }};\n"));
    for (name, text) in [("right", "one\n"), ("wrong", "two\n"), ("empty", "")] {
        dir.write(name, text);
    }

    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\njava.security.auth.login.config={}\n",
        dir.data(),
        dir.path("jaas.conf").display()
    );
    let mut server = Server::start(&dir, &config, &["client failed to authenticate"]);

    let bob = |password: &str, command: &str| {
        let user = format!("--sasl-user bob --sasl-password-file {password}");
        tool(&dir, &format!("shell --server 127.0.0.1:{port} --timeout 4000 {user} {command}"))
    };
    assert_eq!(bob("right", "create /b two sasl:bob:cdrwa").err, "Created /b\n");
    assert_eq!(bob("right", "get /b").done(), "two\n");

    let said = tool(&dir, &format!("shell --server 127.0.0.1:{port} get /b"));
    assert!(said.refused(1).contains("Insufficient permission"));
    for password in ["wrong", "empty"] {
        let refusal = bob(password, "get /b").refused(1);
        assert_eq!(refusal, "KeeperErrorCode = AuthFailed for /\nwrong user or password\n");
    }

    assert!(server.stop().success());
}
