//! A server with tenants: who administers, what reports hide, planted entries, and the tenants' logins.
//!
//! See also: the routes through the commands (`tenants`).

use serde_json::{Value, json};

use crate::testkit::client::{Client, http, query};
use crate::testkit::ensemble::authenticate;
use crate::testkit::keys::TestCertificates;
use crate::testkit::process::{Dir, Server, free_port, program, run_until_exit};
use crate::testkit::wait::until;

const ON: &str = "quorate.tenants=true\n";
const LIMITS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\n";
const ALL_WORDS: &str = "4lw.commands.whitelist=*\n";
/// The four-letter words without an argument.
const WORDS: &str =
    "conf cons crst dirs dump envi gtmk hash isro memb mntr ruok srst srvr stat wchc wchp wchs";
const TOKEN: &str = "Bearer secret";
const SUPER: &str = "digest super:secret";
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;

/// The files and ports of one server.
struct Site {
    dir: Dir,
    port: u16,
    admin: u16,
}

impl Site {
    fn new() -> Site {
        let dir = Dir::new();
        dir.write("secret", "secret");
        std::fs::create_dir(dir.path("users")).unwrap();
        dir.write("users/alice", "a");
        Site { dir, port: free_port(), admin: free_port() }
    }

    fn bare_config(&self) -> String {
        format!(
            "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.serverPort={}\nadmin.serverAddress=127.0.0.1\n",
            self.dir.data(),
            self.port,
            self.admin
        )
    }

    fn spawn(&self, more: &str) -> Server {
        let files = [
            ("quorate.adminTokenFile", "secret"),
            ("quorate.superPasswordFile", "secret"),
            ("java.security.auth.login.config", "users"),
        ];
        let files = files.map(|(key, name)| format!("{key}={}\n", self.dir.path(name).display())).concat();
        Server::spawn(&self.dir, &(self.bare_config() + &files + more), &[])
    }

    fn start(&self, more: &str) -> Server {
        let mut server = self.spawn(more);
        server.wait_until_serving();
        until("the server is ready", || self.get("/readyz", "ip").0 == 200);
        server
    }

    /// Starts an ensemble of one. Returns its member, and the settings with which a standby follows it.
    fn start_alone(&self, more: &str) -> (Server, String) {
        let quorum = free_port();
        self.dir.write("data/myid", "1");
        let member = format!("standaloneEnabled=false\nserver.1=127.0.0.1:{quorum}:{}\n", free_port());
        let follow =
            format!("quorate.follow=127.0.0.1:{quorum}\nquorate.follow.clients=127.0.0.1:{}\n", self.port);
        (self.start(&format!("{LIMITS}{member}{more}")), format!("{LIMITS}{follow}"))
    }

    /// Returns each request that needs no administrator, with its reply. Those that take a session get `session`.
    fn open_replies(&self, session: i64) -> Vec<(String, String)> {
        // The server lists its commands, so that a new one is checked, too.
        let list = self.get("/commands", "ip").1;
        let commands = list.split('"').filter(|part| part.starts_with("/commands/"));
        let commands = commands.map(|path| format!("{path}?path=/lock-0&ms=1&ids={session:#x}"));
        let routes = ["/v1/member", "/v1/config", "/v1/tenants", "/readyz"].map(str::to_owned);
        let paths = Vec::from_iter(commands.chain(routes));

        let mut replies =
            Vec::from_iter(WORDS.split(' ').map(|word| (word.to_owned(), query(self.port, word))));
        for credential in ["ip", "digest bob:b"] {
            replies.extend(paths.iter().map(|path| (path.clone(), self.get(path, credential).1)));
        }
        replies
    }

    fn request(&self, line: &str, credential: &str, body: &str) -> (u16, String) {
        let head = format!("Host: x\r\nAuthorization: {credential}\r\nContent-Length: {}", body.len());
        let reply = query(self.admin, format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}"));
        (reply[9..12].parse().unwrap(), reply.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    fn get(&self, path: &str, credential: &str) -> (u16, String) {
        self.request(&format!("GET {path}"), credential, "")
    }

    fn report(&self) -> Value {
        serde_json::from_str(&self.get("/v1/tenants", SUPER).1).unwrap()
    }

    /// Adds or changes a tenant of alice, and returns the status.
    fn put(&self, name: &str, path: &str, version: Option<i32>) -> u16 {
        let change = json!({"spec": {"path": path, "writers": ["sasl:alice"], "quota": {"nodes": 5000}}, "version": version});
        let (status, text) = self.request(&format!("PUT /v1/tenants/{name}"), TOKEN, &change.to_string());
        println!("{name} at {path}: {text}");
        status
    }

    fn login(&self, user: &str, password: &str) -> Client {
        let mut client = Client::connect(self.port);
        assert_eq!(authenticate(&mut client, user, password), 0, "{user}");
        client
    }
}

#[test]
fn incomplete_tenant_settings_stop_the_start() {
    let site = Site::new();
    let without_sasl =
        format!("{ON}quorate.tenantUsers=u\nDigestAuthenticationProvider.superDigest=super:x\n");
    for (more, expected) in [
        (ON, "nobody could administer"),
        ("quorate.tenantUsers=u\n", "quorate.tenants to be true"),
        (&without_sasl, "DIGEST-MD5"),
    ] {
        let (status, text) = run_until_exit(&site.dir, &(site.bare_config() + more));
        assert!(status != Some(0) && text.contains(expected), "{text}");
    }
}

#[test]
fn only_administrators_see_behind_a_fence() {
    let site = Site::new();
    let _server = site
        .start(&format!("{ON}4lw.commands.whitelist=dump,wchc,wchp,cons,mntr,memb\njute.maxbuffer=10000\n"));
    assert_eq!(site.put("a", "/apps/a", None), 200);
    let mut alice = site.login("alice", "a");
    assert_eq!(alice.create("/apps/b", b""), NO_AUTH);
    assert_eq!(alice.create("/apps/a/hidden-large", &[0; 9000]), 0);
    for path in ["/apps/a/hidden", "/public"] {
        assert_eq!(alice.create_ephemeral(path), 0);
        alice.watch(path);
    }

    for word in ["dump", "wchc", "wchp"] {
        let command = format!("/commands/{word}");
        for text in [query(site.port, word), site.get(&command, "ip").1] {
            assert!(text.contains("/public") && !text.contains("hidden"), "{text}");
        }
        assert!(site.get(&command, SUPER).1.contains("/apps/a/hidden"));
    }

    // Neither this machine counts, nor the owner of `/`.
    let mut owner = Client::connect(site.port);
    assert_eq!(owner.data("/apps/a/hidden"), Err(NO_AUTH));
    let commands = ["snapshot?streaming=false", "history?path=/", "traffic?ms=1", "watchers?path=/a", "srst"];
    let paths = Vec::from_iter(
        commands.map(|name| format!("/commands/{name}")).into_iter().chain(["/v1/tenants".to_owned()]),
    );
    paths.iter().for_each(|path| assert_eq!(site.get(path, "ip").0, 403, "{path}"));
    assert_eq!(owner.restrict("/", "digest", "bob:LcrmCNs/wfVD+i5a5yaz89GyjIM="), 0);
    for path in &paths {
        assert_eq!(["digest bob:b", SUPER, TOKEN].map(|it| site.get(path, it).0), [403, 200, 200], "{path}");
    }
    let backup = "Bearer f1fe1c60cce2a19d9fa136f0c441efd8e50a13719d2e1f0840c64ce140d307d2";
    assert_eq!((site.get(&paths[0], backup).0, site.get("/v1/tenants", backup).0), (200, 401));

    until("the large node is reported", || site.get("/v1/member", TOKEN).1.contains("hidden-large"));
    let metrics = query(site.port, "mntr");
    for text in [&site.get("/v1/member", "ip").1, &query(site.port, "memb"), &metrics] {
        assert!(text.contains("tenant:a") && !text.contains("hidden"), "{text}");
    }
    for line in ["bytes\t9000", "nodes_limit\t5000", "refusals\t1"] {
        assert!(metrics.contains(&format!("zk_a_quorate_tenant_{line}\n")), "{line}: {metrics}");
    }
}

#[test]
fn quorum_port_that_others_could_join_is_reported() {
    let dirs = [Dir::new(), Dir::new()];
    let [own, other] = dirs.each_ref().map(TestCertificates::new);
    let tls =
        format!("sslQuorum=true\nsecureClientPortAddress=127.0.0.1\n{}", own.lines("ssl.quorum", "member"));
    let [shared, separate] = [own, other]
        .map(|keys| format!("{tls}secureClientPort={}\n{}", free_port(), keys.lines("ssl", "server")));
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let servers =
        ["Server", "QuorumServer"].map(|name| format!("{name} {{ {module} user_a=\"a\"; }};\n")).concat();
    let jaas = format!("{servers}QuorumLearner {{ {module} username=\"a\" password=\"a\"; }};\n");
    let sasl = "quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\n";

    for (more, remedy) in [
        (String::new(), Some("set sslQuorum=true, or")),
        (format!("{separate}portUnification=true\n"), Some("portUnification=false")),
        (format!("{separate}ssl.quorum.clientAuth=want\n"), Some("clientAuth=need")),
        (format!("{shared}ssl.clientAuth=none\n"), None),
        (shared, Some("an authority of their own")),
        (separate, None),
        (sasl.to_owned(), Some("serverRequireSasl=true")),
        (format!("{sasl}quorum.auth.serverRequireSasl=true\n"), None),
    ] {
        let site = Site::new();
        site.dir.write("data/myid", "1");
        site.dir.remove("users");
        site.dir.write("users", &jaas);
        let member = format!("standaloneEnabled=false\nserver.1=127.0.0.1:{}:{}\n", free_port(), free_port());
        let _server = site.start(&format!("{ON}tickTime=2000\ninitLimit=10\nsyncLimit=5\n{member}{more}"));
        let report = site.get("/v1/member", TOKEN).1;
        assert_eq!(report.contains(remedy.unwrap_or("quorum port")), remedy.is_some(), "{more}{report}");
    }
}

#[test]
fn planted_entries_neither_count_nor_block() {
    let plants: [fn(&mut Client); 2] = [
        |client| assert_eq!(client.create_ephemeral("/zookeeper/tenants"), 0),
        |client| {
            for path in ["", "/a", "/a/x", "/a/x/y", "/other"] {
                assert_eq!(client.create(&format!("/zookeeper/tenants{path}"), br#"{"path":"/a"}"#), 0);
            }
            assert_eq!(client.create_ephemeral("/zookeeper/tenants/b"), 0);
        },
    ];
    for plant in plants {
        let site = Site::new();
        let mut server = site.start("");
        assert_eq!(site.get("/v1/tenants", TOKEN).0, 409);
        plant(&mut Client::connect(site.port));
        server.kill();

        let mut server = site.start(ON);
        assert_eq!(site.report()["tenants"], json!([]));
        assert_eq!((site.put("a", "/a", None), site.put("b", "/b", None)), (200, 200));
        assert_eq!(site.report()["tenants"].as_array().unwrap().len(), 2);
        server.kill();

        site.spawn("").wait_for("tenants are not enforced");
    }
}

#[test]
fn concurrent_tenants_never_overlap_and_data_is_deleted_in_batches() {
    let site = &Site::new();
    let _server = site
        .start(&format!("{ON}jute.maxbuffer=2000\nsessionRequireClientSASLAuth=true\nmaxClientCnxns=1\n"));
    let mut alice = site.login("alice", "a");
    let mut statuses = std::thread::scope(|scope| {
        let add = |depth| scope.spawn(move || site.put(&format!("n{depth}"), &"/n".repeat(depth), None));
        [1, 2, 3, 4].map(add).map(|thread| thread.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409, 409]);

    assert_eq!(alice.create_ephemeral("/e"), 0);
    let statuses = ["/", "/zookeeper/a", "/e", "/e/a", "/a"].map(|path| site.put("a", path, None));
    assert_eq!(statuses, [400, 400, 409, 409, 200]);
    assert_eq!((site.put("a", "/a", Some(7)), site.put("a", "/b", Some(0))), (409, 400));

    assert_eq!(alice.create("/a/x", b""), 0);
    assert_eq!(alice.create(&format!("/a/{}", "l".repeat(1945)), b""), 0);
    alice.begin_creates("/a/x/n", 300);
    assert_eq!(alice.wait_for_replies(300), [0; 300]);
    let remove = |version: i32| {
        let removal = json!({"version": version, "deletesData": true});
        site.request("DELETE /v1/tenants/a", TOKEN, &removal.to_string()).0
    };
    assert_eq!([7, 0, 0].map(remove), [409, 200, 404]);
    assert_eq!(alice.data("/a"), Err(NO_NODE));
}

#[test]
fn removal_keeps_the_fence_around_data_until_it_is_opened() {
    let site = Site::new();
    let _server = site.start(ON);
    let (mut alice, mut stranger) = (site.login("alice", "a"), Client::connect(site.port));
    let remove = |name: &str, removal: Value| {
        site.request(&format!("DELETE /v1/tenants/{name}"), TOKEN, &removal.to_string()).0
    };
    assert_eq!(["a", "empty"].map(|name| site.put(name, &format!("/{name}"), None)), [200; 2]);
    let trial = json!({"spec": {"path": "/trial", "mode": "report"}}).to_string();
    assert_eq!(site.request("PUT /v1/tenants/trial", TOKEN, &trial).0, 200);
    assert_eq!(["/a/x", "/trial/x"].map(|path| alice.create(path, b"")), [0; 2]);

    let statuses =
        ["a", "a", "empty", "empty", "trial", "trial"].map(|name| remove(name, json!({"version": 0})));
    assert_eq!(statuses, [200, 200, 200, 200, 200, 404]);
    assert_eq!(stranger.create("/empty/x", b""), NO_AUTH);
    assert_eq!((alice.data("/a/x"), stranger.data("/a/x")), (Err(NO_AUTH), Err(NO_AUTH)));
    assert!(stranger.data("/trial/x").is_ok());

    assert_eq!(remove("a", json!({"version": 1, "opensData": true, "deletesData": true})), 400);
    assert_eq!(remove("a", json!({"version": 1, "opensData": true})), 200);
    assert!(stranger.data("/a/x").is_ok());
}

#[test]
fn removed_tenant_user_is_disconnected_and_no_other() {
    let site = Site::new();
    let logins = site.dir.path("logins");
    let _server = site.start(&format!("{ON}superUser=root\nquorate.tenantUsers={}\n", logins.display()));
    std::fs::create_dir(site.dir.path("new")).unwrap();
    for user in ["solr", "alice", "super", "root"] {
        site.dir.write(&format!("new/{user}"), "t\n");
    }
    std::fs::rename(site.dir.path("new"), &logins).unwrap();
    let fingerprint = "fb62f97ed10f0f8973d1d24026f953a381c3352863661d4c56a096a8cf016d7f";
    until("the login is loaded", || site.report()["logins"] == json!({"solr": fingerprint}));
    let is_refused = |user| authenticate(&mut Client::connect(site.port), user, "t") != 0;
    assert!(["alice", "super", "root"].into_iter().all(is_refused));

    // More identities than a report of sessions shows.
    let (mut solr, mut alice) = (site.login("solr", "t"), site.login("alice", "a"));
    (0..50).for_each(|user| assert_eq!(solr.authenticate("digest", &format!("{user}:x")).unwrap(), 0));
    site.dir.remove("logins");

    // Requests keep the sessions from expiring, which would close the connections, too.
    until("solr is disconnected", || {
        alice.sync("/");
        solr.try_create("/a", b"").is_err()
    });
    assert!(is_refused("solr") && alice.data("/").is_ok());
}

#[test]
fn session_id_cannot_be_derived_from_a_neighbour_or_a_restart() {
    let site = Site::new();
    let mut ids = Vec::new();
    for _ in 0..2 {
        let _server = site.start(ON);
        ids.extend((0..4).map(|_| Client::connect(site.port).session));
    }

    // Ids that follow a counter or the clock differ only in their low bits.
    ids.sort_unstable();
    assert!(ids.windows(2).all(|pair| pair[1] - pair[0] > 1 << 30), "{ids:x?}");
}

#[test]
fn reports_show_a_session_id_only_to_administrators() {
    let (source, metrics) = (Site::new(), free_port());
    source.dir.write("users/bob", "b");
    let (_source, follow) = source.start_alone(&format!(
        "{ON}{ALL_WORDS}metricsProvider.httpPort={metrics}\n\
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n"
    ));
    assert_eq!(source.put("a", "/a", None), 200);
    let standby = Site::new();
    standby.dir.write("data/myid", "100");
    let _standby = standby.start(&format!("{ON}{ALL_WORDS}{follow}"));

    // The sidecar lacks the setting, and knows of tenants only from its tree.
    let sidecar = Site::new();
    let guest = format!("{LIMITS}{ALL_WORDS}quorate.guestOf=127.0.0.1:{}\n", source.port);
    let _sidecar = Server::start(&sidecar.dir, &(sidecar.bare_config() + &guest), &["tenants"]);
    until("the sidecar has a copy", || query(sidecar.port, "srvr").contains("Mode: observer"));

    let sites = [&source, &source, &standby, &sidecar];
    let mut clients = sites.map(|site| Client::connect(site.port));
    for (number, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.create_ephemeral(&format!("/lock-{number}")), 0);
        client.watch(&format!("/lock-{number}"));
    }
    clients.iter_mut().for_each(|client| client.sync("/"));
    let ids = clients.each_ref().map(|client| client.session);

    for site in &sites[1..] {
        for (request, reply) in site.open_replies(ids[0]) {
            assert!(!ids.iter().any(|id| shows_id(&reply, *id)), "{request}: {reply}");
        }
        assert!(query(site.port, "cons").contains(",sid=0x0,lop="));
        assert!(query(site.port, "dump").contains("0x0:\n\t/lock-3\n"));
    }
    let (status, text) = http(metrics, "GET /metrics", "");
    assert!(status == 200 && !ids.iter().any(|id| shows_id(&text, *id)));

    // No entry is lost with its id.
    assert_eq!(query(source.port, "wchc").matches("0x0\n\t/lock-").count(), 2);
    let count = |site: &Site, command: &str, pointer: &str| {
        let reply: Value = serde_json::from_str(&site.get(&format!("/commands/{command}"), "ip").1).unwrap();
        reply.pointer(pointer).and_then(Value::as_array).map(Vec::len)
    };
    assert_eq!(count(&source, "dump", "/session_id_to_ephemeral_paths/0"), Some(4));
    assert_eq!(count(&source, "wchc", "/session_id_to_watched_paths/0"), Some(2));
    assert!(count(&standby, "standby", "/sessions_elsewhere") >= Some(3));

    for (command, credential) in
        ["cons", "dump", "wchc", "wchp", "sessions"].into_iter().zip([TOKEN, SUPER].repeat(3))
    {
        assert!(shows_id(&source.get(&format!("/commands/{command}"), credential).1, ids[0]), "{command}");
    }
    assert!(shows_id(&standby.get("/commands/standby", TOKEN).1, ids[2]));

    let (_, text) = run_tool(&["promote", "--dry-run", "--admin", &format!("127.0.0.1:{}", standby.admin)]);
    assert!(text.contains("only an administrator sees the ids"), "{text}");

    let admin = format!("127.0.0.1:{}", source.admin);
    let sessions = |more: &[&str]| run_tool(&[&["sessions", "--admin", &admin], more].concat());
    let (status, text) = sessions(&[]);
    assert!(status == Some(1) && text.contains("only an administrator sees the ids"), "{text}");
    source.dir.write("auth", TOKEN);
    let (_, text) = sessions(&["--auth-file", &source.dir.path("auth").display().to_string()]);
    assert!(ids.iter().all(|id| shows_id(&text, *id)), "{text}");
}

/// Returns the exit status and all output of a command.
fn run_tool(arguments: &[&str]) -> (Option<i32>, String) {
    let output = program().args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn shows_id(text: &str, session: i64) -> bool {
    text.contains(&format!("{session:x}")) || text.contains(&session.to_string())
}

#[test]
fn server_outside_the_membership_is_reported_without_tenants() {
    let (source, standby, outsider) = (Site::new(), Site::new(), Site::new());
    let joinable = "reconfigEnabled=true\n";
    let (_source, follow) = source.start_alone(joinable);
    standby.dir.write("data/myid", "100");
    let _standby = standby.start(&follow);
    let status = || run_tool(&["status", &format!("127.0.0.1:{}", source.port), "--strict"]);
    assert!(!status().1.contains("NonMemberFollows"));

    let report: Value = serde_json::from_str(&source.get("/v1/member", "ip").1).unwrap();
    let member = report["config"]["content"].as_str().unwrap();
    outsider.dir.write("data/myid", "2");
    let own = format!("server.2=127.0.0.1:{}:{}", free_port(), free_port());
    let config = format!("{}{LIMITS}{joinable}{member}\n{own}\n", outsider.bare_config());
    let _outsider = Server::start(&outsider.dir, &config, &["2 participants tolerate", "this disk is empty"]);

    // It may be about to be added, so it is no warning yet.
    let (code, text) = status();
    let line = text.lines().find(|line| line.starts_with("note NonMemberFollows")).expect(&text);
    assert!(
        line.contains("server 2 at 127.0.0.1")
            && line.contains("firewall or new authorities, and then")
            && code == Some(0),
        "{text}"
    );
}

#[test]
fn standby_without_tenants_refuses_the_clients_of_a_source_with_them() {
    let (source, standby) = (Site::new(), Site::new());
    let (_source, follow) = source.start_alone(ON);
    assert_eq!(source.put("a", "/a", None), 200);

    standby.dir.write("data/myid", "100");
    let mut server = standby.spawn(&follow);
    server.wait_for("the followed ensemble has tenants");
    assert_eq!(standby.get("/readyz", "ip").0, 503);
    server.kill();

    let _standby = standby.start(&format!("{ON}{follow}"));
    assert_eq!(Client::connect(standby.port).data("/a"), Err(NO_AUTH));
    let report = source.get("/v1/member", "ip").1;
    assert!(report.contains("standby 100 at 127.0.0.1"), "{report}");
}
