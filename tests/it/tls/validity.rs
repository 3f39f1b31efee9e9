//! Certificates that are not yet valid: on a running server, at its start, and in the messages of the tools.

use super::replies_to_srvr;
use crate::testkit::client::query;
use crate::testkit::keys::{TestCertificates, within};
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program, run_with};
use crate::testkit::wait::{REPLY_LIMIT, retry_if_slow, until};

fn config(dir: &Dir, keys: &TestCertificates, [plain, secure]: [u16; 2]) -> String {
    format!(
        "dataDir={}\nclientPort={plain}\nsecureClientPort={secure}\nadmin.enableServer=false\n\
         4lw.commands.whitelist=*\n{}",
        dir.data(),
        keys.lines("ssl", "server")
    )
}

#[test]
fn running_server_keeps_its_certificate_until_the_new_one_is_valid() {
    let (dir, ports) = (Dir::new(), [free_port(), free_port()]);
    let keys = TestCertificates::new(&dir);
    let config = config(&dir, &keys, ports);
    let mut server = Server::start(&dir, &config, &["code=CertificatePending"]);
    let tunnel = keys.tunnel(ports[1], Some("alice"));
    let is_pending = || query(ports[0], "memb").contains("CertificatePending");

    keys.issue_early("server.pem", within(3600));
    until("the new certificate is pending", is_pending);
    assert!(replies_to_srvr(tunnel.port));
    server.reload(&dir, &config);
    assert!(replies_to_srvr(tunnel.port) && is_pending(), "after SIGHUP");

    keys.issue_early("server.pem", within(3));
    server.wait_for("certificate replaced");
    assert!(replies_to_srvr(tunnel.port) && !is_pending());
    assert!(server.stop().success());
}

#[test]
fn successor_is_taken_at_its_start_even_without_reloads() {
    let (dir, ports) = (Dir::new(), [free_port(), free_port()]);
    let keys = TestCertificates::new(&dir);
    let config = config(&dir, &keys, ports) + "client.certReload=false\n";
    dir.write("zoo.cfg", &config);
    keys.issue_early("server.successor.pem", within(3600));
    let (status, text) = run_with(&dir, &["--check", "zoo.cfg"]);
    assert!(status == Some(0) && text.contains("is not yet valid, so the old one stays in use"), "{text}");

    keys.issue_early("server.successor.pem", within(3));
    let mut server = Server::start(&dir, &config, &[]);
    let tunnel = keys.tunnel(ports[1], Some("alice"));
    until("the successor is in use", || {
        assert!(replies_to_srvr(tunnel.port));
        query(ports[0], "mntr")
            .lines()
            .any(|line| line.contains("certificate_days_left") && line.ends_with("\t9"))
    });
    assert!(server.stop().success());
}

#[test]
fn certificate_in_use_that_is_not_yet_valid_is_named_by_server_and_tools() {
    let (dir, ports) = (Dir::new(), [free_port(), free_port()]);
    let keys = TestCertificates::new(&dir);
    let config = config(&dir, &keys, ports);
    keys.issue_early("server.pem", within(3600));
    let mut server = Server::start(&dir, &config, &["not yet valid"]);
    until("the server reports it", || query(ports[0], "memb").contains("CertificateNotYetValid"));
    let (_, text) = run_with(&dir, &["--check", "zoo.cfg"]);
    assert!(text.contains("is not yet valid, so new connections fail"), "{text}");

    let run = |command: &[&str]| {
        let mut tool = program();
        tool.args(command).args(["--server", &format!("127.0.0.1:{}", ports[1]), "--admin", "0", "--tls-ca"]);
        let output = ProgramOutput::new(tool.arg(dir.path("ca.pem")).output().unwrap());
        output.stdout + &output.stderr
    };
    for command in [&["status"][..], &["shell"]] {
        retry_if_slow(REPLY_LIMIT, || {
            let text = run(command);
            assert!(
                text.contains("not yet valid") && text.contains("clock") && !text.contains("--tls-ca"),
                "{text}"
            );
        });
    }
    server.kill();
}
