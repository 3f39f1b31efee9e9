//! What a server does with clients of SASL when a tenant's password is rotated or revoked, or a login fails.
//!
//! See also: clients without SASL (`tls::digest_logins`), real clients (`tests/system/manual/test_revocation.py`).

use quorate_api::inspection::Session;
use quorate_security::sasl::{self, NEXT_FILE, NextPasswords, SaslService, login_fingerprint};
use quorate_security::{Secret, hex};
use quorate_tools::admin_address::Admin;
use quorate_tools::admin_port::{Credential, Login};
use quorate_tools::discovery::Members;
use quorate_tools::status::{old_passwords::old_password_connections, table};
use serde_json::{Value, json};

use crate::testkit::client::{Client, http};
use crate::testkit::ensemble::authenticate;
use crate::testkit::process::{Dir, Server, free_port};
use crate::testkit::wait::until;

const ENFORCED: &str = "enforce.auth.enabled=true\nenforce.auth.schemes=sasl\n";
const AUTH_FAILED: i32 = -115;
const LOGIN_REQUIRED: i32 = -124;
/// The xids with which a library and a sidecar of 0.5 log in.
const LIBRARY: i32 = 1;
const SIDECAR: i32 = -33;

/// A server whose tenant's user `shop` has the password `old`.
struct Site {
    server: Server,
    port: u16,
    admin: u16,
    dir: Dir,
    config: String,
}

impl Site {
    fn start(more: &str, next_text: Option<&str>) -> Site {
        let (dir, port, admin) = (Dir::new(), free_port(), free_port());
        for folder in ["users", "apps"] {
            std::fs::create_dir(dir.path(folder)).unwrap();
        }
        dir.write("apps/shop", "old");
        dir.write("secret", "secret");
        dir.write("data/myid", "1");
        next_text.into_iter().for_each(|text| dir.write(&format!("apps/{NEXT_FILE}"), text));

        let config = format!(
            "dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\nadmin.serverAddress=127.0.0.1\n\
             java.security.auth.login.config={path}users\nquorate.superPasswordFile={path}secret\n\
             quorate.tenants=true\nquorate.tenantUsers={path}apps\n{more}",
            dir.data(),
            path = dir.path("").display()
        );
        let server = Server::start(&dir, &config, &["next passwords refused"]);
        let site = Site { server, port, admin, dir, config };
        until("the server is ready", || http(admin, "GET /readyz", "").0 == 200);
        site
    }

    fn restart(&mut self) {
        self.server.kill();
        self.server = Server::start(&self.dir, &self.config, &[]);
        until("the server is ready", || http(self.admin, "GET /readyz", "").0 == 200);
    }

    fn report(&self, path: &str) -> Value {
        let (_, text) = http(self.admin, &format!("GET {path}"), "Authorization: digest super:secret\r\n");
        serde_json::from_str(&text).unwrap()
    }

    fn connect(&self, password: &str) -> Client {
        let mut client = Client::connect(self.port);
        assert_eq!(log_in(&mut client, LIBRARY, password), Some(0));
        client
    }

    /// Resumes a session and logs in. Returns `None` if the server closes the connection without a reply.
    fn resume(&self, client: &Client, xid: i32, password: &str) -> Option<i32> {
        log_in(&mut Client::try_reconnect(self.port, client.session, &client.password).ok()?, xid, password)
    }

    fn is_barred(&self, client: &Client) -> bool {
        Client::try_reconnect(self.port, client.session, &client.password).is_err()
    }
}

/// Returns the error code of the last reply; `None` if the server closes the connection instead.
fn log_in(client: &mut Client, xid: i32, password: &str) -> Option<i32> {
    let mut exchange = sasl::Client::new(SaslService::Clients, "shop", Secret::new(password));
    let challenge = client.try_sasl(xid, b"").ok()?.1.unwrap();
    let (err, proof) = client.try_sasl(xid, &exchange.step(&challenge).unwrap().unwrap()).ok()?;
    proof.filter(|_| err == 0).inspect(|proof| assert_eq!(exchange.step(proof), Ok(None)));
    Some(err)
}

fn rotation() -> NextPasswords {
    let mut next = NextPasswords::new(Secret::new("random"));
    next.insert("shop", "old", Secret::new("new"));
    next
}

#[test]
fn finish_of_a_rotation_closes_only_the_reported_connections() {
    let site = Site::start(ENFORCED, Some(&rotation().to_text()));
    let [mut old, mut renewed, mut new] = ["old", "old", "new"].map(|password| site.connect(password));
    let open = |count: u64| {
        json!({"count": 1, "hash": rotation().public_hash(), "oldPasswordConnections": count,
        "awaitsClients": true})
    };
    assert_eq!(site.report("/v1/member")["rotations"], open(2));

    assert_eq!(log_in(&mut renewed, SIDECAR, "new"), Some(0));
    assert_eq!(site.report("/v1/member")["rotations"], open(1));
    let (tenants, [present, next]) =
        (site.report("/v1/tenants"), ["old", "new"].map(|it| hex(&login_fingerprint("shop", it))));
    assert_eq!(tenants["logins"], json!({"shop": present}));
    let just_started = json!({"nextLogin": next, "oldPasswordConnections": 1, "awaitsClients": true});
    assert_eq!(tenants["rotations"], json!({"shop": just_started}));
    let sessions: Vec<Session> =
        serde_json::from_value(site.report("/commands/sessions")["result"].take()).unwrap();
    assert_eq!(Vec::from_iter(sessions.iter().filter(|it| it.old_password).map(|it| it.id)), [old.session]);

    site.dir.write("apps/shop", "new");
    assert!(old.is_closed() && renewed.data("/").is_ok() && new.data("/").is_ok());
    assert_eq!(
        site.report("/v1/member")["rotations"],
        json!({"count": 0, "hash": "", "oldPasswordConnections": 0})
    );
    assert_eq!(site.report("/v1/tenants")["rotations"], json!({}));
    assert_eq!(site.resume(&old, LIBRARY, "old"), None);
}

#[test]
fn member_awaits_a_client_that_has_left_with_the_old_password() {
    let site = Site::start(&format!("{ENFORCED}tickTime=100\n"), Some(&rotation().to_text()));
    let shop = || site.report("/v1/tenants")["rotations"]["shop"].take();
    until("the clients of an earlier process have had their time", || shop()["awaitsClients"] == false);

    // On a busy machine, the session may expire between two reports.
    until("a client that has left is awaited", || {
        drop(site.connect("old"));
        let report = shop();
        report["oldPasswordConnections"] == 0 && report["awaitsClients"] == true
    });
    until("its session has expired", || shop()["awaitsClients"] == false);
}

#[test]
fn status_and_deploy_count_old_passwords_only_once_no_client_is_awaited() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let counts = |site: &Site, credential: &str, password: &str| {
        let members = Members {
            servers: vec![quorate_base::Address { host: "127.0.0.1".to_owned(), port: site.port }],
            admin: Admin::At(vec![format!("127.0.0.1:{}", site.admin).parse().unwrap()]),
            transport: quorate_client::transport::Transport::default(),
            login: Login::Given(Credential::parse(credential).unwrap()),
        };
        let overview = runtime.block_on(members.overview());
        let of_status = table::json(&overview)["rotation"]["oldPasswordConnections"].as_u64();
        (of_status, runtime.block_on(old_password_connections(&members, &overview, "shop", password)))
    };

    // The clients of an earlier process have ten minutes to return.
    let site = Site::start("maxSessionTimeout=600000\n", Some(&rotation().to_text()));
    let (of_status, of_deploy) = counts(&site, "super:secret", "new");
    assert_eq!(of_status, None);
    assert!(of_deploy.unwrap_err().contains("waits for clients"));

    let _old = site.connect("old");
    assert_eq!(counts(&site, "super:secret", "new"), (Some(1), Ok(1)));
    assert!(
        counts(&site, "super:secret", "other").1.unwrap_err().contains("does not accept the new password")
    );
    assert!(counts(&site, "Bearer wrong", "new").1.unwrap_err().contains("does not list its logins"));

    site.dir.write("apps/shop", "new");
    until("a finished rotation has no old password", || counts(&site, "super:secret", "new").1 == Ok(0));

    let site = Site::start("tickTime=100\n", Some(&rotation().to_text()));
    until("no client is awaited", || counts(&site, "super:secret", "new") == (Some(0), Ok(0)));
}

#[test]
fn revoked_password_on_a_local_session_gets_a_reply() {
    // A standalone server has no local sessions.
    let member = format!("standaloneEnabled=false\nserver.1=127.0.0.1:{}:{}\n", free_port(), free_port());
    let limits = "initLimit=10\nsyncLimit=5\n";
    let site = Site::start(&format!("{ENFORCED}{member}{limits}localSessionsEnabled=true\n"), None);
    let mut shop = site.connect("old");
    site.dir.write("apps/shop", "new");
    assert!(shop.is_closed());
    assert_eq!(site.resume(&shop, LIBRARY, "old"), Some(LOGIN_REQUIRED));
}

#[test]
fn malformed_next_passwords_stop_neither_a_start_nor_a_revocation() {
    let mut site = Site::start(ENFORCED, Some("random\nshop"));
    site.server.wait_for("next passwords refused");
    let mut shop = site.connect("old");
    site.dir.remove("apps/shop");
    assert!(shop.is_closed());
}

#[test]
fn revoked_password_bars_its_resumed_session_without_a_reply() {
    // The Java client also stops at the empty reply that a failed client gets here.
    for settings in [ENFORCED, "allowSaslFailedClients=true\n"] {
        let site = Site::start(settings, None);
        let mut shop = site.connect("old");
        site.dir.write("apps/shop", "new");
        assert!(shop.is_closed());

        until("the session is barred", || {
            assert_eq!(site.resume(&shop, LIBRARY, "old"), None);
            site.is_barred(&shop)
        });
        site.dir.write("apps/shop", "old");
        until("the password is back", || site.resume(&shop, LIBRARY, "old") == Some(0));
    }
}

#[test]
fn new_sessions_and_sidecars_get_a_reply_and_bar_nothing() {
    let site = Site::start(ENFORCED, None);
    let mut lagging = site.connect("old");
    site.dir.write("apps/shop", "new");
    assert!(lagging.is_closed());
    assert_eq!(log_in(&mut Client::connect(site.port), LIBRARY, "old"), Some(LOGIN_REQUIRED));

    for _ in 0..3 {
        assert_eq!(site.resume(&lagging, SIDECAR, "old"), Some(LOGIN_REQUIRED));
    }
    assert_eq!(site.resume(&lagging, SIDECAR, "new"), Some(0));
}

#[test]
fn old_password_does_not_bar_a_session_that_has_the_new_one() {
    let site = Site::start(ENFORCED, Some(&rotation().to_text()));
    let [mut old, mut renewed, new] = ["old", "old", "new"].map(|password| site.connect(password));
    assert_eq!(log_in(&mut renewed, SIDECAR, "new"), Some(0));
    site.dir.write("apps/shop", "new");
    assert!(old.is_closed());

    for client in [renewed, new] {
        assert_eq!([(); 3].map(|()| site.resume(&client, LIBRARY, "old")), [None; 3]);
        until("the client is back", || site.resume(&client, LIBRARY, "new") == Some(0));
    }
}

#[test]
fn password_that_was_replaced_during_a_restart_gets_no_reply_and_leaves_no_file() {
    let mut site = Site::start(ENFORCED, None);
    let shop = site.connect("old");
    site.server.kill();
    site.dir.write("apps/shop", "new");
    site.dir.write("data/quorate-logins", "of 0.6.0");
    site.restart();
    assert!(!site.dir.path("data/quorate-logins").exists());

    assert_eq!(site.resume(&shop, LIBRARY, "old"), None);
    assert!(site.is_barred(&shop));
    site.server.wait_for("give its client a valid login, or add its user here");
    site.connect("new");
    site.dir.write("apps/shop", "old");
    until("the bar is lifted", || site.resume(&shop, LIBRARY, "old") == Some(0));
}

#[test]
fn restart_without_a_scheme_bars_its_sessions_without_a_reply() {
    let mut site = Site::start("", None);
    let (shop, digest) = (site.connect("old"), Client::connect(site.port));
    let plain = site.config.split("java.security").next().unwrap();
    site.config = format!("{plain}DigestAuthenticationProvider.enabled=false\n");
    site.restart();

    assert_eq!(site.resume(&shop, LIBRARY, "old"), None);
    site.server.wait_for("this server has no JAAS file");
    let resume = || Client::reconnect(site.port, digest.session, &digest.password);

    // A credential that the application adds later is no part of the reconnect.
    let mut working = resume();
    assert!(working.data("/").is_ok());
    assert_eq!(working.authenticate("digest", "bob:b").unwrap(), AUTH_FAILED);
    assert!(resume().authenticate("digest", "bob:b").is_err());
    assert!(site.is_barred(&shop) && site.is_barred(&digest));
}

#[test]
fn stranger_at_the_address_of_the_owner_bars_nothing() {
    let site = Site::start(ENFORCED, None);
    let mut owner = site.connect("old");
    for _ in 0..3 {
        assert_eq!(site.resume(&owner, LIBRARY, "guess"), None);
        assert!(owner.is_closed());
        owner = Client::reconnect(site.port, owner.session, &owner.password);
        assert_eq!(log_in(&mut owner, LIBRARY, "old"), Some(0));
    }
}

#[test]
fn login_of_a_sidecar_does_not_keep_the_session_of_an_application_whose_own_login_fails() {
    let site = Site::start(ENFORCED, None);
    let mut link = site.connect("old");
    until("the session is barred", || {
        let Ok(mut next) = Client::try_reconnect(site.port, link.session, &link.password) else {
            return true;
        };
        assert!(link.is_closed());
        assert_eq!(log_in(&mut next, SIDECAR, "old"), Some(0));
        assert_eq!(log_in(&mut next, LIBRARY, "earlier"), None);
        link = next;
        false
    });
}

#[test]
fn new_password_closes_the_connections_of_superusers_but_not_of_ordinary_users() {
    let site = Site::start(&format!("{ENFORCED}superUser=root\n"), None);
    let log_in = |user, password| {
        let mut client = Client::connect(site.port);
        (authenticate(&mut client, user, password) == 0).then_some(client)
    };
    let write = |password| ["users/bob", "users/root", "secret"].map(|file| site.dir.write(file, password));
    write("secret");
    until("the users are loaded", || log_in("bob", "secret").and(log_in("root", "secret")).is_some());
    let mut clients = ["bob", "root", "super"].map(|user| log_in(user, "secret").unwrap());

    // Requests keep the sessions from expiring, which would close the connections, too.
    write("new");
    until("only bob is connected", || {
        clients.each_mut().map(|it| it.try_data("/").is_ok()) == [true, false, false]
    });
    assert!(log_in("bob", "new").is_some() && clients[0].data("/").is_ok());
}
