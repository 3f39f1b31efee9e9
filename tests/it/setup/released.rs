//! The folders of each release: they are installed and extended, and start an ensemble.

use std::process::Stdio;

use super::{RELEASES, ROTATING_RELEASE, Workspace};
use crate::data_dirs::copy_all;
use crate::members::COMING_AND_GOING;
use crate::testkit::process::{Server, free_port};

#[test]
fn released_folders_are_installed_and_extended() {
    RELEASES.into_iter().for_each(install_and_extend);
}

fn install_and_extend(release: &str) {
    let work = Workspace::with_released_ensemble(release);
    let before = work.files("prod/admin");
    for line in [
        "install prod/admin",
        "install prod/admin/apps/shop",
        "install prod/127.0.0.1 --root m1",
        "install prod/127.0.0.2 --root m2",
        "add-app prod/admin billing",
        "add-member prod/admin 127.0.0.4",
        "add-member prod/admin 127.0.0.4 --joined",
        "renew prod/admin",
        "install prod/127.0.0.4 --root m4",
        "install prod/127.0.0.1 --root m1",
    ] {
        let output = work.run(&format!("setup {line}"));
        let mut warnings = output.lines().filter(|it| it.contains("warning"));
        assert!(warnings.all(|it| it.contains("4 participants tolerate")), "{release}: {line}: {output}");
    }

    // The machine that the release installed has all changes, and the running applications need none.
    for name in ["zoo.cfg", "member.pem", "server.pem", "apps/billing"] {
        assert_eq!(
            work.read(&format!("m1/etc/quorate/{name}")),
            work.read(&format!("prod/127.0.0.1/{name}"))
        );
    }
    assert!(work.read("m1/etc/quorate/zoo.cfg").contains("server.4=127.0.0.4:2888:3888:participant;;2281"));
    for name in
        ["ca.crt", "members-ca.crt", "super-password", "token", "apps/shop/password", "apps/shop/jaas.conf"]
    {
        let name = format!("prod/admin/{name}");
        assert_eq!(work.read(&name), before[&work.0.path(&name)], "{name}");
    }
}

/// Installs the folder of the member at `127.0.0.ID`, and starts its server. Only paths and listeners are changed: all
/// members share this machine, so each listens on its own address.
fn start_member(work: &Workspace, id: u8, ports: [u16; 3], expected_warnings: &[&str]) -> Server {
    let [quorum, election, client] = ports;
    work.run(&format!("setup install prod/127.0.0.{id} --root m{id}"));
    let mut config = work
        .read(&format!("m{id}/etc/quorate/zoo.cfg"))
        .replace("=/", &format!("=m{id}/"))
        .replace("quorumListenOnAllIPs=true", &format!("admin.serverPort={}", free_port()))
        .replace("httpsPort=7000", &format!("httpsPort={}", free_port()));
    for host in ["127.0.0.1", "127.0.0.2", "127.0.0.3"] {
        let moved = format!("{host}:{quorum}:{election}:participant;;{host}:{client}");
        config = config.replace(&format!("{host}:2888:3888:participant;;2281"), &moved);
    }
    work.write(&format!("m{id}.cfg"), &config);

    let mut command = work.command(&format!("server --stop-with-stdin --config m{id}.cfg"));
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    Server::run(&mut command, expected_warnings)
}

#[test]
fn released_folders_start_an_ensemble_that_accepts_the_released_bundle() {
    RELEASES.into_iter().chain([ROTATING_RELEASE]).for_each(start_and_log_in);
}

fn start_and_log_in(release: &str) {
    let work = Workspace::with_released_ensemble(release);
    copy_all(&work.0.path("prod/admin/apps/shop"), &work.0.path("bundle"));
    let ports: [u16; 3] = std::array::from_fn(|_| free_port());
    let client = ports[2];

    let mut alone = start_member(&work, 1, ports, &["code=CertificateExpired", "waiting for server"]);
    alone.wait_for("code=CertificateExpired");
    assert!(alone.stop().success());

    // rustls ignores the dates of a trusted authority, so this also works after the authorities expire in 2039.
    work.run("setup renew prod/admin");

    // A member that cannot reach a peer yet sends a plain `srvr` to its client port.
    let warnings = [&COMING_AND_GOING[..], &["the peer does not speak TLS"]].concat();
    let mut servers = [1, 2, 3].map(|id| start_member(&work, id, ports, &warnings));
    servers.iter_mut().for_each(Server::wait_until_serving);

    let login = |folder: &str, user: &str, password: &str| {
        format!(
            "--context none --tls-ca {folder}/ca.crt --sasl-user {user} --sasl-password-file {folder}/{password}"
        )
    };
    let (admin, app) = (login("prod/admin", "super", "super-password"), login("bundle", "shop", "password"));
    work.run(&format!("create /shop --server 127.0.0.1:{client} {admin}"));
    let server = work.read("bundle/connectString").replace(":2281", &format!(":{client}"));
    work.run(&format!("create /hello world --server {server} {app}"));
    let error = work.output(&format!("create /outside --server 127.0.0.1:{client} {app}")).unwrap_err();
    assert!(error.contains("Insufficient permission"), "{error}");
    assert!(servers.iter_mut().all(|server| server.stop().success()));
}
