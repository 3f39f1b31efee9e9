//! Tools on a server with TLS and SASL; the shell uses the client library that applications use.
//!
//! Invariants:
//! * a tool that cannot connect reports which end rejects the other, and why.
//!
//! See also: keys of `zoo.cfg` (`tls`), zkCli's client configuration (`tests/system/conformance/zkcli`).

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use crate::testkit::keys::{TestCertificates, within};
use crate::testkit::mistakes::check_connection_mistakes;
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};
use crate::testkit::wait::{REPLY_LIMIT, retry_if_slow};

/// Runs a tool in the directory of the keys.
fn tool(dir: &Dir, line: &str) -> ProgramOutput {
    ProgramOutput::new(program().current_dir(dir.path("")).args(line.split(' ')).output().unwrap())
}

#[test]
fn tools_connect_with_a_certificate_or_report_the_reason() {
    let (dir, other, port) = (Dir::new(), Dir::new(), free_port());
    let keys = TestCertificates::new(&dir);
    let config = format!(
        "dataDir={}\nsecureClientPort={port}\nadmin.enableServer=false\n4lw.commands.whitelist=*\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    );
    let mut server = Server::start(&dir, &config, &["connection rejected"]);

    keys.issue("alice", within(86_400));
    dir.write("stranger.pem", &{
        TestCertificates::new(&other).issue("stranger", within(86_400));
        std::fs::read_to_string(other.path("stranger.pem")).unwrap()
    });
    std::fs::copy(other.path("ca.pem"), dir.path("other.pem")).unwrap();

    let on = |host: &str, flags: &str, command: &str| {
        tool(&dir, &format!("shell --server {host}:{port} {flags} {command}"))
    };
    let alice = "--tls-ca ca.pem --tls-cert alice.pem";
    assert_eq!(on("localhost", alice, "create /a one x509:CN=alice:cdrwa").stderr, "Created /a\n");
    assert_eq!(on("127.0.0.1", alice, "get /a").expect_success(), "one\n");

    let (host, status) = (format!("localhost:{port}"), "--tls-ca ca.pem --tls-cert alice.pem --admin 0");
    retry_if_slow(REPLY_LIMIT, || {
        assert!(
            tool(&dir, &format!("status --server {host} {status}")).expect_success().contains("standalone")
        );
        let output = tool(&dir, &format!("status --server {host} --admin 0"));
        assert!(output.stdout.contains("accepts only TLS"), "{}", output.stdout);
    });

    let mistakes = [
        ("localhost", "--tls-ca ca.pem", "requires a certificate"),
        ("localhost", "--tls-ca ca.pem --tls-cert stranger.pem", "does not trust the local certificate"),
        ("localhost", "--tls-ca other.pem --tls-cert alice.pem", "is not in the trust store"),
        ("127.0.0.2", alice, "does not name 127.0.0.2"),
    ];
    let check = |(host, flags, reason): (&str, &str, &str)| {
        let stderr = on(host, &format!("--timeout 4000 {flags}"), "get /a").expect_failure(1);
        assert!(stderr.contains("ConnectionLoss") && stderr.contains(reason), "{flags}: {stderr}");
    };
    std::thread::scope(|scope| {
        for mistake in mistakes {
            // Even an idle machine needs the whole `--timeout` for these.
            scope.spawn(move || retry_if_slow(REPLY_LIMIT * 5 / 2, || check(mistake)));
        }
    });
    assert!(server.stop().success());
}

/// The client library refuses both certificates, and other tools accept them.
#[test]
fn shell_accepts_the_certificates_that_other_tools_accept() {
    let (dir, port) = (Dir::new(), free_port());
    let keys = TestCertificates::new(&dir);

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
    assert!(tool(&dir, &shell).expect_success().contains("CN=member"));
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
    let mut server = Server::start(&dir, &config, &[]);

    let bob = |password: &str, command: &str| {
        let user = format!("--sasl-user bob --sasl-password-file {password}");
        tool(&dir, &format!("shell --server 127.0.0.1:{port} {user} {command}"))
    };
    assert_eq!(bob("right", "create /b two sasl:bob:cdrwa").stderr, "Created /b\n");
    assert_eq!(bob("right", "get /b").expect_success(), "two\n");

    let output = tool(&dir, &format!("shell --server 127.0.0.1:{port} get /b"));
    assert!(output.expect_failure(1).contains("Insufficient permission"));
    for password in ["wrong", "empty"] {
        let stderr = bob(password, "get /b").expect_failure(1);
        assert_eq!(stderr, "KeeperErrorCode = AuthFailed for /\nwrong user or password\n");
    }

    assert!(server.stop().success());
}

#[test]
fn diagnosis_tells_mistakes_apart() {
    check_connection_mistakes(|check| retry_if_slow(REPLY_LIMIT, check));
}

/// A closed port may be a restart.
#[test]
fn command_names_a_closed_port_and_waits() {
    let (dir, port) = (Dir::new(), free_port());
    let words = format!("config set /a b --session-timeout 40s --server localhost:{port}");
    let mut waiting = program().args(words.split(' ')).stderr(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(waiting.stderr.as_mut().unwrap()).lines().next().unwrap().unwrap();

    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let _late = Server::start(&dir, &config, &[]);
    assert!(waiting.wait().unwrap().success() && line.contains("no server listens"), "{line}");
}
