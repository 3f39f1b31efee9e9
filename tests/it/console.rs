//! `quorate console`, run as a program and called over HTTP as its page does.
//!
//! See also: the page itself in a browser (`tests/system/console`).

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::testkit::client::Client;
use crate::testkit::process::{Dir, Server, free_port, program, signal};

/// A standalone server with an admin port.
struct Standalone {
    server: Server,
    config: String,
    port: u16,
    admin_port: u16,
    dir: Dir,
}

/// A running console.
struct Console {
    process: Child,
    /// `127.0.0.1:PORT`.
    host: String,
    token: String,
}

impl Standalone {
    fn start() -> Standalone {
        let (dir, port, admin_port) = (Dir::new(), free_port(), free_port());
        let config = format!(
            "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n\
             admin.serverAddress=127.0.0.1\nadmin.serverPort={admin_port}\n",
            dir.data()
        );
        Standalone { server: Server::start(&dir, &config, &[]), config, port, admin_port, dir }
    }

    fn client(&self) -> Client {
        Client::connect(self.port)
    }

    fn console(&self, flags: &[&str]) -> Console {
        self.console_below("", flags)
    }

    fn console_below(&self, chroot: &str, flags: &[&str]) -> Console {
        let mut command = program();
        command.args(["console", "--server", &format!("127.0.0.1:{}{chroot}", self.port)]);
        command.args(["--admin", &self.admin_port.to_string()]).args(flags);
        let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();

        let mut url = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let ["http:", "", host, token, "\n"] = url.split('/').collect::<Vec<_>>()[..] else {
            panic!("{url:?}")
        };
        Console { process, host: host.to_owned(), token: token.to_owned() }
    }
}

impl Console {
    /// Sends a request with these headers. Returns the status, and the whole reply.
    fn send(&self, line: &str, headers: &str, body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.host).unwrap();
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        (reply[9..12].parse().unwrap(), reply)
    }

    fn own_headers(&self) -> String {
        format!("Host: {0}\r\nOrigin: http://{0}\r\n", self.host)
    }

    fn call(&self, name: &str, parameters: Value) -> (u16, Value) {
        let line = format!("POST /{}/api/{name}", self.token);
        let (status, reply) = self.send(&line, &self.own_headers(), &parameters.to_string());
        assert!(reply.contains("content-type: application/json\r\n"), "{reply}");
        (status, serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap())
    }

    /// Returns the reply to a call that must succeed.
    fn ask(&self, name: &str, parameters: Value) -> Value {
        let (status, reply) = self.call(name, parameters);
        assert_eq!(status, 200, "{name}: {reply}");
        reply
    }

    fn mzxid(&self, path: &str) -> Value {
        self.ask("node", json!({"path": path}))["stat"]["mzxid"].take()
    }

    fn edit(&self, path: &str, mzxid: &Value, data: &[u8]) -> u16 {
        self.call("edit", json!({"path": path, "data": STANDARD.encode(data), "mzxid": mzxid})).0
    }

    /// Returns the data on one side of a change in the history of a node, or the error.
    fn past_data(&self, path: &str, index: usize, side: &str) -> Result<Vec<u8>, String> {
        let change = &self.ask("history", json!({"path": path, "isRecursive": false}))["changes"][index];
        let query = json!({"path": change["path"], "zxid": change["zxid"], "timeMs": change["time_ms"], "side": side});
        let (_, reply) = self.call("past-data", query);
        reply["data"].as_str().map(|data| STANDARD.decode(data).unwrap()).ok_or_else(|| reply.to_string())
    }

    fn apply(&self, preview: &Value) -> u16 {
        self.call("apply", json!({"plan": preview["plan"]})).0
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn every_request_needs_the_token() {
    let server = Standalone::start();
    let (console, other) = (server.console(&[]), server.console(&[]));
    let (token, headers) = (&console.token, console.own_headers());
    assert!(token.len() == 32 && *token != other.token && console.host.starts_with("127.0.0.1:"));

    for prefix in
        ["", "/", &format!("/{}", other.token), &format!("/{}", &token[..31]), &format!("/{token}0")]
    {
        for line in
            [format!("GET {prefix}/"), format!("GET {prefix}/app.js"), format!("POST {prefix}/api/about")]
        {
            let (status, reply) = console.send(&line, &headers, "");
            assert!(status == 403 && !reply.contains(token), "{line}: {reply}");
        }
    }

    let (status, page) = console.send(&format!("GET /{token}/"), &headers, "");
    assert!(status == 200 && page.contains("content-security-policy: default-src 'none';"), "{page}");
    assert_eq!(console.send(&format!("GET /{token}/../Cargo.toml"), &headers, "").0, 404);
    assert_eq!(console.send(&format!("GET /{token}/api/about"), &headers, "").0, 405);
}

#[test]
fn foreign_host_or_origin_is_refused_despite_the_token() {
    let server = Standalone::start();
    let console = server.console(&[]);
    let (own, line) = (console.host.as_str(), format!("POST /{}/api/about", console.token));
    let status = |host: &str, origin: &str| {
        console.send(&line, &format!("Host: {host}\r\nOrigin: {origin}\r\n"), "").0
    };

    for host in ["example.test", "127.0.0.1.example.test:80", "localhost:80@example.test", ""] {
        assert_eq!(status(host, &format!("http://{host}")), 403, "{host}");
    }
    for origin in ["null", "http://example.test", "http://127.0.0.1:1", &format!("https://{own}")] {
        assert_eq!(status(own, origin), 403, "{origin}");
    }
    assert_eq!(console.send(&line, &format!("Host: {own}\r\n"), "").0, 403);

    // The second is the end of a tunnel.
    assert_eq!(
        (status(own, &format!("http://{own}")), status("localhost:1", "http://localhost:1")),
        (200, 200)
    );
}

#[test]
fn console_without_write_refuses_every_change() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&[]), server.client());
    client.create("/a", b"kept");

    assert_eq!(console.edit("/a", &console.mzxid("/a"), b"lost"), 403);
    for name in ["plan-delete", "plan-undo", "apply"] {
        let (status, reply) = console.call(name, json!({"path": "/a", "to": "0x1", "plan": 1}));
        assert!(status == 403 && reply["error"].as_str().unwrap().contains("--write"), "{name}: {reply}");
    }
    assert_eq!(client.data("/a").unwrap(), b"kept");
}

#[test]
fn edit_conflicts_with_a_change_and_with_a_recreated_node() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&["--write"]), server.client());
    client.create("/a", b"first");
    let first = console.mzxid("/a");

    // The new node has the same version as the old one.
    assert_eq!(console.apply(&console.ask("plan-delete", json!({"path": "/a"}))), 200);
    client.create("/a", b"second");
    assert_eq!(console.edit("/a", &first, b"lost"), 409);

    let second = console.mzxid("/a");
    assert_eq!(console.edit("/a", &second, &[0, 255]), 200);
    assert_eq!(console.edit("/a", &second, b"lost"), 409);
    assert_eq!(client.data("/a").unwrap(), [0, 255]);
}

#[test]
fn deletion_removes_only_what_its_preview_has_shown() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&["--write"]), server.client());
    client.create("/a", b"");
    client.create("/a/old", b"");

    let preview = console.ask("plan-delete", json!({"path": "/a"}));
    assert_eq!(preview["steps"].as_array().unwrap().len(), 2, "{preview}");
    client.create("/a/new", b"unseen");
    let (_, refusal) = console.call("apply", json!({"plan": preview["plan"]}));
    assert!(refusal["error"].as_str().unwrap().contains("nothing was written"), "{refusal}");
    assert!(client.data("/a/old").is_ok() && client.data("/a/new").is_ok());

    let (outdated, preview) = (preview, console.ask("plan-delete", json!({"path": "/a"})));
    assert_eq!([console.apply(&outdated), console.apply(&preview), console.apply(&preview)], [409, 200, 409]);
    assert!(client.data("/a").is_err());
    for path in ["/", "/zookeeper", "/zookeeper/config"] {
        assert_eq!(console.call("plan-delete", json!({"path": path})).0, 400, "{path}");
    }
}

#[test]
fn undo_writes_back_a_deleted_subtree() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&["--write"]), server.client());
    client.create("/a", b"");
    client.create("/a/b", &[0, 255]);
    let before = console.mzxid("/a/b");
    assert_eq!(console.apply(&console.ask("plan-delete", json!({"path": "/a"}))), 200);

    // The last change is the parent's deletion, but the child's belongs to it.
    let history = console.ask("history", json!({"path": "/a", "isRecursive": true}));
    let point = console.ask("undo-point", json!({"path": "/a", "zxid": history["changes"][3]["zxid"]}));
    let preview = console.ask("plan-undo", json!({"path": "/a", "to": point["to"]}));
    assert!(client.data("/a").is_err());
    assert_eq!(console.apply(&preview), 200);
    assert_eq!(client.data("/a/b").unwrap(), [0, 255]);
    assert_eq!(console.ask("plan-undo", json!({"path": "/a", "to": before}))["plan"], Value::Null);
}

#[test]
fn undo_advances_a_sequence_counter() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&["--write"]), server.client());
    let delete = |path: &str| console.apply(&console.ask("plan-delete", json!({"path": path})));
    client.create("/q", b"");
    client.create("/q/job-0000000000", b"");
    delete("/q/job-0000000000");
    client.create("/q/job-0000000001", b"");
    let undo = json!({"path": "/q", "to": console.mzxid("/q/job-0000000001")});
    delete("/q");

    let preview = console.ask("plan-undo", undo);
    assert_eq!(preview["summary"], "create 2 nodes, advance 1 sequence counter");
    assert!(preview["risks"] == json!([]) && console.apply(&preview) == 200, "{preview}");
    assert!(client.data("/q/job-0000000001").is_ok());
}

#[test]
fn hostile_names_and_large_ids_arrive_unchanged() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&[]), server.client());
    let name = "<img src=x onerror=\"alert(1)\"> %2F\\ \u{202e}";
    let path = format!("/{name}");
    assert_eq!(client.create_ephemeral(&path), 0);

    let page = console.ask("children", json!({"path": "/", "filter": "onerror"}));
    assert_eq!((&page["total"], &page["children"][0]["name"]), (&json!(2), &json!(name)));
    let owner = console.ask("node", json!({"path": path}))["stat"]["ephemeralOwner"].take();
    let sessions = console.ask("sessions", json!({}));
    assert!(
        owner.is_string() && sessions["items"].as_array().unwrap().iter().any(|one| one["id"] == owner),
        "{sessions}"
    );

    for parameters in [json!({"path": "a"}), json!({"path": "/a/../b"}), json!({"path": 1}), json!([])] {
        assert_eq!(console.call("node", parameters.clone()).0, 400, "{parameters}");
    }
}

#[test]
fn large_parent_is_paged_and_reloaded() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&[]), server.client());
    client.create("/q", b"");
    for batch in 0..21 {
        client.begin_creates(&format!("/q/{batch:02}-"), 500);
        client.wait_for_replies(500);
    }

    let page = console.ask("children", json!({"path": "/q", "offset": 1_000_000}));
    assert_eq!((&page["total"], &page["offset"]), (&json!(10_500), &json!(10_400)));
    assert_eq!(page["children"].as_array().unwrap().len(), 100);

    // A kept listing hides no new child from a link to it, or from a reload.
    client.create("/q/x", b"");
    assert_eq!(console.ask("children", json!({"path": "/q", "around": "x"}))["children"][0]["name"], "x");
    client.create("/q/y", b"");
    assert_eq!(
        console.ask("children", json!({"path": "/q", "filter": "y", "isReload": true}))["matching"],
        1
    );
}

#[test]
fn session_has_the_rights_of_the_credential() {
    let server = Standalone::start();
    // The digest of `super:test`, which is an ordinary user on this server.
    assert_eq!(server.client().create_for("/secret", "digest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU="), 0);
    server.dir.write("auth", "digest super:test\n");

    let data = |flags: &[&str]| server.console(flags).ask("node", json!({"path": "/secret"}))["data"].take();
    assert!(data(&[]).is_null());
    assert!(data(&["--auth-file", server.dir.path("auth").to_str().unwrap()]).is_string());
}

#[test]
fn console_starts_without_a_server_and_ends_with_sigterm() {
    let mut server = Standalone::start();
    server.server.stop();
    let mut console = server.console(&[]);
    assert_eq!(console.ask("members", json!({}))["healthy"], false);
    assert_eq!(console.call("node", json!({"path": "/"})).0, 502);

    server.server = Server::start(&server.dir, &server.config, &[]);
    console.ask("node", json!({"path": "/"}));
    signal(console.process.id(), Signal::SIGTERM);
    assert!(console.process.wait().unwrap().success());
}

#[test]
fn chroot_applies_to_the_tree_and_its_history() {
    let server = Standalone::start();
    let (console, mut client) = (server.console_below("/app", &["--write"]), server.client());
    for path in ["/a", "/app", "/app/a"] {
        client.create(path, path.as_bytes());
    }
    client.watch("/app/a");
    assert_eq!(console.ask("watchers", json!({"path": "/a"}))["total"], 1);
    assert_eq!(console.ask("children", json!({"path": "/"}))["total"], 1);

    assert_eq!(console.apply(&console.ask("plan-delete", json!({"path": "/a"}))), 200);
    let mut client = server.client();
    assert!(client.data("/a").is_ok() && client.data("/app/a").is_err());
    assert_eq!(console.past_data("/a", 1, "before").unwrap(), b"/app/a");

    let changes = &console.ask("history", json!({"path": "/", "isRecursive": true}))["changes"];
    assert_eq!([&changes[0]["path"], &changes[2]["path"]], ["/", "/a"]);
    let point = console.ask("undo-point", json!({"path": "/a", "zxid": changes[2]["zxid"]}));
    assert_eq!(console.apply(&console.ask("plan-undo", json!({"path": "/a", "to": point["to"]}))), 200);
    assert_eq!(client.data("/app/a").unwrap(), b"/app/a");
}

#[test]
fn past_data_needs_the_acl_of_then_and_of_now() {
    let server = Standalone::start();
    let (mut client, owner) = (server.client(), "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
    client.authenticate("digest", "super:test").unwrap();
    client.create("/closed", b"old");
    client.set("/closed", b"new");
    client.restrict("/closed", "digest", owner);
    client.create_for("/opened", "digest", owner);
    client.set("/opened", b"secret");
    client.set("/opened", b"public");
    client.restrict("/opened", "world", "anyone");

    let console_of = |credential: &str| {
        server.dir.write("auth", credential);
        server.console(&["--auth-file", server.dir.path("auth").to_str().unwrap()])
    };
    let console = console_of("digest super:test");
    assert_eq!(console.past_data("/closed", 1, "before").unwrap(), b"old");
    assert_eq!(console.past_data("/closed", 1, "after").unwrap(), b"new");
    assert_eq!(console.past_data("/opened", 2, "before").unwrap(), b"secret");

    // Both get the history, since the root is open.
    for stranger in [server.console(&[]), console_of("digest super:wrong")] {
        assert!(stranger.past_data("/closed", 1, "before").unwrap_err().contains("ACL"));
        assert!(stranger.past_data("/opened", 2, "before").unwrap_err().contains("ACL of that time"));
    }
}

#[test]
fn lock_state_counts_contenders_that_a_filter_hides() {
    let server = Standalone::start();
    let (console, mut client) = (server.console(&[]), server.client());
    client.create("/job", b"");
    client.create_ephemeral("/job/z-lock-0000000000");
    client.create_ephemeral("/job/a-lock-0000000001");

    let first = |filter: &str| {
        console.ask("children", json!({"path": "/job", "filter": filter}))["children"][0].take()
    };
    assert_eq!([&first("")["lock"], &first("a-")["lock"]], ["holds", "waits"]);
}
