//! `quorate sidecar --bundle` while its bundle is renewed.
//!
//! See also: ensembles, real clients and faults (`tests/system/clients/test_sidecar_passwords.py`).

use std::process::Stdio;

use quorate_security::Secret;
use quorate_security::sasl::{NEXT_FILE, NextPasswords};

use crate::testkit::client::{Client, http};
use crate::testkit::ensemble::authenticate;
use crate::testkit::process::{Dir, Server, free_port, program};
use crate::testkit::wait::until;

const OWN_LOGIN: &str = "the application also logs in itself";
const WARNING: &str = "the renewed bundle does not work";
const UNREADABLE: &str = "cannot read the changed bundle";

/// Starts a server that requires SASL, where `shop` has the password `old`.
fn start_server(dir: &Dir, port: u16) -> Server {
    for folder in ["users", "apps"] {
        std::fs::create_dir(dir.path(folder)).unwrap();
    }
    for (file, password) in [("apps/shop", "old"), ("users/root", "r"), ("secret", "secret")] {
        dir.write(file, password);
    }
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\nenforce.auth.enabled=true\nenforce.auth.schemes=sasl\n\
         java.security.auth.login.config={path}users\nsuperUser=root\nquorate.superPasswordFile={path}secret\n\
         quorate.tenants=true\nquorate.tenantUsers={path}apps\n",
        dir.data(),
        path = dir.path("").display()
    );
    Server::start(dir, &config, &[])
}

fn start_sidecar(dir: &Dir, member: u16, port: u16, probes: u16) -> Server {
    std::fs::create_dir(dir.path("bundle")).unwrap();
    dir.write("bundle/connectString", &format!("127.0.0.1:{member}"));
    dir.write("bundle/username", "shop");
    dir.write("bundle/password", "old");

    let mut command = program();
    command.args(["sidecar", "--bundle"]).arg(dir.path("bundle"));
    command.args([format!("--listen=127.0.0.1:{port}"), format!("--probe-port={probes}")]);
    let mut sidecar =
        Server::run(command.stdout(Stdio::null()).stderr(Stdio::piped()), &[WARNING, OWN_LOGIN, UNREADABLE]);
    sidecar.wait_for("connect the application to");
    sidecar
}

#[test]
fn rotation_with_a_premature_bundle_closes_no_connection() {
    let (dir, [member, port, probes]) = (Dir::new(), [(); 3].map(|()| free_port()));
    let mut server = start_server(&dir, member);
    let mut sidecar = start_sidecar(&dir, member, port, probes);
    let is_reported = || http(probes, "GET /metrics", "").1.contains("\nquorate_sidecar_bundle_refused 1");
    let mut before = Client::connect(port);
    assert_eq!(before.create("/node", b""), 0);

    // The bundle is reported, and both open and new connections keep the old password.
    dir.write("bundle/password", "new");
    sidecar.wait_for(WARNING);
    let mut meanwhile = Client::connect(port);
    assert_eq!([before.set("/node", b""), meanwhile.set("/node", b"")], [0, 0]);
    let (status, text) = http(probes, "GET /readyz", "");
    assert!(status == 200 && text.contains(WARNING) && is_reported(), "{status} {text}");

    let mut next = NextPasswords::new(Secret::new("random"));
    next.insert("shop", "old", Secret::new("new"));
    dir.write(&format!("apps/{NEXT_FILE}"), &next.to_text());
    sidecar.wait_for("the renewed bundle works");
    assert!(!is_reported());
    for client in [&mut before, &mut meanwhile] {
        client.begin_creates(&format!("/{}-", client.session), 100);
        assert_eq!(client.wait_for_replies(100), [0; 100]);
    }

    // The finish closes a connection that has only the old password, and no link.
    let mut direct = Client::connect(member);
    assert_eq!(authenticate(&mut direct, "shop", "old"), 0);
    dir.write("apps/shop", "new");
    until("the old password is revoked", || direct.try_data("/node").is_err());
    assert_eq!([before.set("/node", b""), meanwhile.set("/node", b"")], [0, 0]);

    // An application with its own SASL still has the old password when it reconnects.
    let mut resumed = Client::reconnect(port, before.session, &before.password);
    assert_eq!(authenticate(&mut resumed, "shop", "old"), 0);
    assert_eq!(resumed.set("/node", b""), 0);
    sidecar.wait_for(OWN_LOGIN);
    assert!(sidecar.stop().success() && server.stop().success());
}

#[test]
fn unreadable_bundle_is_reported_until_it_is_replaced() {
    let (dir, [member, port, probes]) = (Dir::new(), [(); 3].map(|()| free_port()));
    let mut server = start_server(&dir, member);
    let mut sidecar = start_sidecar(&dir, member, port, probes);
    let readiness = || http(probes, "GET /readyz", "").1;

    dir.remove("bundle/password");
    until("the file is named", || readiness().contains("password is missing or empty"));
    assert_eq!(Client::connect(port).create("/node", b""), 0);
    dir.write("bundle/password", "old");
    until("the report ends", || !readiness().contains(WARNING));
    assert!(sidecar.stop().success() && server.stop().success());
}
