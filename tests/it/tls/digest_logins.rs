//! Clients without SASL, which give a SASL user's name and password as a `digest` credential.
//!
//! See also: real clients (`tests/system/clients`).

use quorate_core::tree::acl::digest_id;
use quorate_security::Secret;
use quorate_security::sasl::{NEXT_FILE, NextPasswords};

use crate::testkit::client::Client;
use crate::testkit::ensemble::authenticate;
use crate::testkit::keys::{TestCertificates, Tunnel};
use crate::testkit::process::{Dir, Server, free_port};
use crate::testkit::wait::until;

const ENFORCED: &str = "enforce.auth.enabled=true\nenforce.auth.schemes=sasl\n";
/// The credential of a tenant's user. Only the first colon ends the name.
const SHOP: &str = "shop:pass:word";
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const SESSION_EXPIRED: i32 = -112;
const LOGIN_REQUIRED: i32 = -124;

/// A server with both client ports, and with the users `shop`, `root` and `empty`.
struct Site {
    server: Server,
    plain: u16,
    tls: Tunnel,
    dir: Dir,
    config: String,
}

impl Site {
    fn start(more: &str) -> Site {
        let (dir, plain, secure) = (Dir::new(), free_port(), free_port());
        let keys = TestCertificates::new(&dir);
        for folder in ["users", "apps"] {
            std::fs::create_dir(dir.path(folder)).unwrap();
        }
        for (file, password) in [("apps/shop", "pass:word"), ("users/root", "r"), ("users/empty", "")] {
            dir.write(file, password);
        }
        dir.write("secret", "secret");

        let config = format!(
            "dataDir={}\nclientPort={plain}\nsecureClientPort={secure}\nadmin.enableServer=false\nssl.clientAuth=none\n{}\
             java.security.auth.login.config={path}users\nsuperUser=root\nquorate.superPasswordFile={path}secret\n\
             quorate.tenants=true\nquorate.tenantUsers={path}apps\n{more}",
            dir.data(),
            keys.lines("ssl", "server"),
            path = dir.path("").display()
        );
        let server = Server::start(&dir, &config, &[]);
        let site = Site { server, plain, tls: keys.tunnel(secure, None), dir, config };

        let mut owner = Client::connect(site.plain);
        assert_eq!(authenticate(&mut owner, "shop", "pass:word"), 0);
        assert_eq!(owner.create_for("/of-sasl", "sasl", "shop"), 0);
        assert_eq!(owner.create_for("/of-digest", "digest", &digest_id(SHOP)), 0);
        site
    }
}

/// Connects, and adds `digest` credentials, of which none may fail.
fn connect_as(port: u16, credentials: &[&str]) -> Client {
    let mut client = Client::connect(port);
    for credential in credentials {
        assert_eq!(client.authenticate("digest", credential).unwrap(), 0, "{credential}");
    }
    client
}

/// Resumes the session of `client` and logs in, as a library does after each disconnect. Returns `None` if the server closes
/// the connection instead, and otherwise the result of a read.
fn resume_as_shop(port: u16, client: &Client) -> Option<Result<Vec<u8>, i32>> {
    let mut resumed = Client::try_reconnect(port, client.session, &client.password).ok()?;
    if resumed.session != client.session {
        return Some(Err(SESSION_EXPIRED));
    }
    // A change of the users may close the connection at any step.
    assert_eq!(resumed.authenticate("digest", SHOP).ok()?, 0);
    resumed.try_data("/of-sasl").ok()
}

/// Resumes until the result is the expected one.
#[track_caller]
fn resume_until(port: u16, client: &Client, expected: Option<Result<Vec<u8>, i32>>) {
    until(&format!("a resume gives {expected:?}"), || resume_as_shop(port, client) == expected);
}

#[test]
fn digest_credential_over_tls_has_the_rights_of_the_user_and_of_the_digest() {
    let site = Site::start(ENFORCED);

    // ClickHouse's order: the credential, the feature flags, and then its own nodes.
    let mut shop = connect_as(site.tls.port, &[SHOP]);
    assert!(matches!(shop.data("/keeper/feature_flags"), Ok(_) | Err(NO_NODE)));
    assert!(shop.data("/of-sasl").is_ok() && shop.data("/of-digest").is_ok());
    assert_eq!(shop.create_for("/of-other", "sasl", "other"), 0);
    assert_eq!(shop.data("/of-other"), Err(NO_AUTH));
    assert!(connect_as(site.tls.port, &["root:r"]).data("/of-other").is_ok());

    // As with SASL, the login belongs to the connection.
    let resume = || Client::reconnect(site.tls.port, shop.session, &shop.password);
    assert_eq!(resume().data("/of-sasl"), Err(LOGIN_REQUIRED));
    let mut resumed = resume();
    assert_eq!(resumed.authenticate("digest", SHOP).unwrap(), 0);
    assert!(resumed.data("/of-sasl").is_ok());
}

#[test]
fn wrong_password_gives_only_a_digest_identity() {
    let mut site = Site::start(ENFORCED);
    for wrong in ["shop:pass", "shop:", "shop", "empty:", "nobody:pass:word", "nobody:", "root:pass:word"] {
        assert_eq!(connect_as(site.tls.port, &[wrong]).data("/"), Err(LOGIN_REQUIRED), "{wrong}");
    }
    site.server.wait_for("unknown user or wrong password");

    // Somebody who knows only a session's id cannot shut its client out.
    let mut shop = connect_as(site.tls.port, &[SHOP]);
    for _ in 0..3 {
        let mut stranger = Client::reconnect(site.tls.port, shop.session, &shop.password);
        assert!(shop.is_closed());
        assert_eq!(stranger.authenticate("digest", "shop:guess").unwrap(), 0);
        assert!(stranger.data("/") == Err(LOGIN_REQUIRED) && stranger.is_closed());
    }
    assert_eq!(resume_as_shop(site.tls.port, &shop), Some(Ok(Vec::new())));

    // Other credentials may come before and after the login, but one connection cannot try many passwords.
    assert!(connect_as(site.tls.port, &["other:a", SHOP, "other:b"]).data("/of-sasl").is_ok());
    let guesses = Vec::from_iter((0..16).map(|guess| format!("shop:{guess}")));
    let guesses = Vec::from_iter(guesses.iter().map(String::as_str).chain([SHOP]));
    assert_eq!(connect_as(site.tls.port, &guesses).data("/"), Err(LOGIN_REQUIRED));
}

#[test]
fn digest_credential_is_no_login_without_tls_or_where_sasl_is_optional() {
    let mut enforced = Site::start(ENFORCED);
    assert_eq!(connect_as(enforced.plain, &[SHOP]).data("/of-digest"), Err(LOGIN_REQUIRED));
    enforced.server.wait_for("a digest credential is a login only over TLS");
    drop(enforced);

    let optional = Site::start("");
    let mut shop = connect_as(optional.tls.port, &[SHOP]);
    assert_eq!((shop.data("/of-sasl"), shop.data("/of-digest")), (Err(NO_AUTH), Ok(Vec::new())));
}

#[test]
fn removed_login_ends_the_connection_of_its_digest_client() {
    let site = Site::start(ENFORCED);
    let [mut shop, mut root] = [SHOP, "root:r"].map(|credential| connect_as(site.tls.port, &[credential]));
    site.dir.remove("apps");

    // An idle session would expire only after the time that this waits.
    assert!(shop.is_closed());
    assert!(root.data("/").is_ok());
    assert_eq!(connect_as(site.tls.port, &[SHOP]).data("/of-digest"), Err(LOGIN_REQUIRED));
}

#[test]
fn session_of_a_removed_login_expires_although_its_client_reconnects() {
    let site = Site::start(&format!("{ENFORCED}tickTime=300\n"));
    let mut shop = connect_as(site.tls.port, &[SHOP]);
    assert_eq!(shop.create_ephemeral("/lock"), 0);
    site.dir.remove("apps");

    resume_until(site.tls.port, &shop, Some(Err(LOGIN_REQUIRED)));
    resume_until(site.tls.port, &shop, Some(Err(SESSION_EXPIRED)));
    assert_eq!(connect_as(site.tls.port, &["root:r"]).data("/lock"), Err(NO_NODE));
}

#[test]
fn refused_session_resumes_once_its_login_is_back() {
    let site = Site::start(ENFORCED);
    let shop = connect_as(site.tls.port, &[SHOP]);
    std::fs::rename(site.dir.path("apps"), site.dir.path("away")).unwrap();
    resume_until(site.tls.port, &shop, Some(Err(LOGIN_REQUIRED)));
    resume_until(site.tls.port, &shop, None);

    std::fs::rename(site.dir.path("away"), site.dir.path("apps")).unwrap();
    resume_until(site.tls.port, &shop, Some(Ok(Vec::new())));
}

#[test]
fn password_that_was_replaced_during_a_restart_bars_its_session() {
    let mut site = Site::start(ENFORCED);
    let shop = connect_as(site.tls.port, &[SHOP]);
    site.server.kill();
    site.dir.write("apps/shop", "new");
    site.server = Server::start(&site.dir, &site.config, &[]);

    assert_eq!(resume_as_shop(site.tls.port, &shop), Some(Err(LOGIN_REQUIRED)));
    resume_until(site.tls.port, &shop, None);
}

#[test]
fn old_digest_credential_beside_the_next_password_costs_no_session() {
    let mut site = Site::start(ENFORCED);
    let mut next = NextPasswords::new(Secret::new("random"));
    next.insert("shop", "pass:word", Secret::new("new"));
    site.dir.write(&format!("apps/{NEXT_FILE}"), &next.to_text());
    site.server.wait_for("tenant users replaced");
    let [mut old, mut new] = [SHOP, "shop:new"].map(|credential| connect_as(site.tls.port, &[credential]));
    assert!(old.data("/of-sasl").is_ok() && new.data("/of-sasl").is_ok());
    assert_eq!(new.data("/of-digest"), Err(NO_AUTH));

    site.dir.write("apps/shop", "new");
    assert!(old.is_closed() && new.data("/of-sasl").is_ok());

    // A sidecar logs in by SASL, and then repeats the credentials of its application.
    for _ in 0..3 {
        let mut moved = Client::reconnect(site.tls.port, old.session, &old.password);
        assert_eq!(authenticate(&mut moved, "shop", "new"), 0);
        assert_eq!(moved.authenticate("digest", SHOP).unwrap(), 0);
        assert!(moved.data("/of-digest").is_ok());
    }
}
