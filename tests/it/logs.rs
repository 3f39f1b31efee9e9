//! The ordinary log and the audit log of a real process, with a reader that stalls and a file that fails.
//!
//! See also: the fields of an audit record (`settings`).

use std::io::{BufRead as _, BufReader, PipeReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, ExitStatus};
use std::thread::{self, JoinHandle};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::testkit::client::{Client, http, try_query};
use crate::testkit::process::{Dir, Server, command, free_port, run_until_exit, run_with, signal};
use crate::testkit::wait::until;

const AUDIT_QUEUE_BYTES: u64 = 4 << 20;
const NO_NODE: i32 = -101;

/// The client port and the admin port of a server.
#[derive(Clone, Copy)]
struct Ports(u16, u16);

impl Ports {
    fn new() -> Ports {
        Ports(free_port(), free_port())
    }

    fn config(self, dir: &Dir, more: &str) -> String {
        let (Ports(client, admin), data) = (self, dir.data());
        format!(
            "dataDir={data}\nclientPort={client}\nadmin.serverPort={admin}\n4lw.commands.whitelist=*\n{more}"
        )
    }

    fn metric(self, name: &str) -> u64 {
        until(&format!("mntr has {name}"), || {
            let text = try_query(self.0, "mntr").ok()?;
            text.lines().find_map(|line| line.strip_prefix(&format!("zk_{name}\t"))?.parse().ok())
        })
    }

    fn condition(self, code: &str) -> Option<Value> {
        let member: Value = serde_json::from_str(&http(self.1, "GET /v1/member", "").1).unwrap();
        member["conditions"].as_array().unwrap().iter().find(|it| it["code"] == code).cloned()
    }

    /// Fills the audit queue with failed creates of long paths, and returns their number.
    fn fill_audit_queue(self) -> usize {
        let mut count = 0;
        while self.metric("quorate_audit_queue_bytes") < AUDIT_QUEUE_BYTES {
            assert_eq!(Client::connect(self.0).create(&format!("/no/{}", "x".repeat(500_000)), b""), NO_NODE);
            count += 1;
            assert!(count < 20, "the queue does not fill");
        }
        count
    }
}

/// A server whose standard error is a pipe that is full from the start.
struct StalledServer {
    child: Child,
    pipe: PipeReader,
}

impl StalledServer {
    fn spawn(dir: &Dir, config: &str) -> StalledServer {
        let (pipe, mut writer) = std::io::pipe().unwrap();
        fcntl(&writer, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
        writer.write_all(&vec![b'\n'; 2 << 20]).expect_err("no pipe takes that much");
        fcntl(&writer, FcntlArg::F_SETFL(OFlag::empty())).unwrap();

        // The server takes this pipe for the journal.
        let stat = nix::sys::stat::fstat(&writer).unwrap();
        let mut command = command(dir, config);
        command.env("JOURNAL_STREAM", format!("{}:{}", stat.st_dev, stat.st_ino));
        StalledServer { child: command.stderr(writer).spawn().unwrap(), pipe }
    }

    /// Reads the pipe from now on. The thread returns the lines once the server has ended.
    fn resume(&self) -> JoinHandle<Vec<String>> {
        let lines = BufReader::new(self.pipe.try_clone().unwrap()).lines();
        thread::spawn(|| lines.map(Result::unwrap).filter(|line| !line.is_empty()).collect())
    }

    fn wait_for_exit(&mut self) -> ExitStatus {
        until("the server exits", || self.child.try_wait().unwrap())
    }

    fn stop(&mut self) -> ExitStatus {
        signal(self.child.id(), Signal::SIGTERM);
        self.wait_for_exit()
    }
}

impl Drop for StalledServer {
    fn drop(&mut self) {
        // Errors are ignored: the process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn stalled_reader_costs_log_lines_but_no_request() {
    const KEYS: usize = 2_000;
    let (dir, ports) = (Dir::new(), Ports::new());
    let unknown = String::from_iter((0..KEYS).map(|key| format!("odd{key:04}={}\n", "x".repeat(1_500))));
    let mut server = StalledServer::spawn(&dir, &ports.config(&dir, &unknown));

    assert!(ports.metric("quorate_log_lines_dropped") > 0);
    assert_eq!(Client::connect(ports.0).create("/a", b""), 0);
    until("the drops are a condition", || ports.condition("LogLinesDropped"));
    assert_eq!(ports.condition("AuditInJournal"), None);

    let reader = server.resume();
    assert!(server.stop().success());
    let lines = reader.join().unwrap();
    let kept = Vec::from_iter(lines.iter().filter(|line| line.contains("=xxx")));
    assert!((100..KEYS).contains(&kept.len()), "{} warnings", kept.len());
    for (key, line) in kept.iter().enumerate() {
        assert!(line.starts_with("<4>") && line.contains(&format!("odd{key:04}=")), "{line:.200}");
    }
    assert!(lines.iter().any(|line| line.contains("log lines dropped")));
}

#[test]
fn stalled_reader_prevents_no_exit() {
    let (dir, other, ports) = (Dir::new(), Dir::new(), Ports::new());
    let mut refused = StalledServer::spawn(&other, "quorate.odd=1\n");

    let mut server = StalledServer::spawn(&dir, &ports.config(&dir, "audit.enable=true\n"));
    ports.fill_audit_queue();
    assert!(server.stop().success());
    assert_eq!(refused.wait_for_exit().code(), Some(2));
}

#[test]
fn next_start_reports_lost_audit_records() {
    let (dir, ports) = (Dir::new(), Ports::new());
    let config = ports.config(&dir, "audit.enable=true\n");
    let mut stalled = StalledServer::spawn(&dir, &config);
    until("the server serves", || try_query(ports.0, "srvr").is_ok_and(|text| text.contains("Mode:")));
    let mut client = Client::connect(ports.0);
    (0..7).for_each(|number| assert_eq!(client.create(&format!("/n{number}"), b""), 0));
    assert!(stalled.stop().success());

    // The records of the start and of the stop are lost, too.
    let expected = ["the last run has", "auditRecordsLost"];
    let mut server = Server::start(&dir, &config, &expected);
    server.retry_until_logged("operation=auditRecordsLost\tcount=9\tsince=20", || ());
    server.kill();

    let mut server = Server::start(&dir, &config, &expected);
    server.retry_until_logged("operation=auditRecordsLost\tcount=unknown", || ());
    assert!(server.has_logged("audit records may be missing") && !server.has_logged("count=9"));
    assert!(server.stop().success());

    dir.write("data/quorate-audit-lost", "");
    let mut server = Server::start(&dir, &config, &expected);
    server.retry_until_logged("operation=auditRecordsLost\tcount=unknown", || ());
    assert!(server.has_logged("no space to note their number") && server.stop().success());
    assert!(!Server::start(&dir, &config, &[]).has_logged("audit records"));
}

#[test]
fn full_audit_queue_delays_only_writes_and_expires_no_session() {
    let (dir, ports) = (Dir::new(), Ports::new());
    let more = "audit.enable=true\ntickTime=100\nmaxSessionTimeout=3000\n";
    let mut server = StalledServer::spawn(&dir, &ports.config(&dir, more));
    ports.metric("uptime");
    let mut owner = Client::connect(ports.0);
    assert_eq!(owner.create_ephemeral("/ephemeral"), 0);
    let long_paths = ports.fill_audit_queue();

    // One writer pings. The other has so many requests that it is no longer read, so its pings would not count.
    let (mut pinging, mut unread) = (Client::connect(ports.0), Client::connect(ports.0));
    pinging.begin_creates("/waited", 1);
    unread.begin_creates("/never", 1_100);
    let mut idle = Client::connect(ports.0);
    let unread = thread::spawn(move || {
        assert!(unread.is_closed());
        assert!(idle.is_closed(), "a later session without activity expires");
        let again = Client::reconnect(ports.0, unread.session, &unread.password);
        assert_eq!(again.session, unread.session, "the session has expired");
    });

    // Sessions begin and end meanwhile. The deletion of an ephemeral node is no request, so its record is dropped.
    owner.close();
    until("a record is dropped", || ports.metric("quorate_audit_records_dropped") == 1);
    let condition = until("the queue is a condition", || ports.condition("AuditQueueFull"));
    assert!(condition["cause"].as_str().unwrap().contains("reader of standard error"), "{condition}");
    assert!(ports.condition("AuditInJournal").is_some());
    assert_eq!(http(ports.1, "GET /readyz", "").0, 200);
    let mut reading = Client::connect(ports.0);
    until("a session timeout has passed", || {
        pinging.begin_ping();
        assert_eq!(reading.data("/waited0"), Err(NO_NODE));
        unread.is_finished()
    });
    unread.join().unwrap();

    let reader = server.resume();
    assert_eq!(pinging.wait_for_replies(1), [0]);
    assert_eq!(reading.data("/never0"), Err(NO_NODE));
    assert!(server.stop().success());

    let lines = reader.join().unwrap();
    let count = |part| lines.iter().filter(|line| line.starts_with("<6>") && line.contains(part)).count();
    assert_eq!(count("x\tznode_type=persistent\tresult=failure"), long_paths);
    assert_eq!((count("znode=/waited0\t"), count("znode=/never")), (1, 0));
}

#[test]
fn audit_file_has_every_write_even_of_a_client_that_leaves() {
    let (dir, ports) = (Dir::new(), Ports::new());
    let more = "audit.enable=true\naudit.file=audit.log\nquorate.log.level=error\nquorate.log.format=json\n";
    let mut server = Server::spawn(&dir, &ports.config(&dir, more), &[]);
    ports.metric("uptime");
    for client in 0..5 {
        Client::connect(ports.0).begin_creates(&format!("/\"{client}-"), 100);
    }
    until("the clients have left", || ports.metric("num_alive_connections") == 1);

    // The write follows all earlier ones.
    let mut client = Client::connect(ports.0);
    assert_eq!(client.create("/last", b""), 0);
    let paths = (0..500).map(|number| format!("/\"{}-{}", number / 100, number % 100));
    let created = Vec::from_iter(paths.filter(|path| client.data(path).is_ok()));
    assert!(server.stop().success());
    assert!(!server.has_logged("operation="));

    let file = dir.path("data/audit.log");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o007, 0);
    let mut messages = String::new();
    for line in std::fs::read_to_string(file).unwrap().lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        assert!(record["target"] == "audit" && record["level"] == "INFO" && record["timestamp"].is_string());
        messages += record["message"].as_str().unwrap();
    }
    assert!(!created.is_empty() && messages.ends_with("operation=serverStop\tresult=invoked"));
    for path in created {
        assert_eq!(messages.matches(&format!("\tznode={path}\t")).count(), 1, "{path}");
    }
}

#[test]
fn failing_audit_file_delays_writes_until_it_is_repaired() {
    let (dir, ports) = (Dir::new(), Ports::new());
    let more = format!("audit.enable=true\naudit.file={}\n", dir.path("volume/audit.log").display());
    let config = ports.config(&dir, &(more + "audit.fileLimitInKb=1024\n"));

    let started = run_until_exit(&dir, &config);
    for (status, output) in [started, run_with(&dir, &["--check", "zoo.cfg"])] {
        assert_eq!(status, Some(2), "{output}");
        assert!(output.contains("audit.file=") && output.contains("volume: No such file"), "{output}");
    }

    std::fs::create_dir(dir.path("volume")).unwrap();
    let mut server = Server::start(&dir, &config, &["code=AuditQueueFull"]);
    until("the start is recorded", || dir.path("volume/audit.log").exists());
    std::fs::rename(dir.path("volume"), dir.path("away")).unwrap();
    ports.fill_audit_queue();
    until("the condition names the error", || {
        let cause = ports.condition("AuditQueueFull").map(|it| it["cause"].to_string());
        cause.is_some_and(|cause| cause.contains("writes wait") && cause.contains("audit.log: No such file"))
    });

    // The records of these writes take more than the limit.
    let (mut client, prefix) = (Client::connect(ports.0), format!("/{}", "y".repeat(3_000)));
    client.begin_creates("/waited", 1);
    std::fs::rename(dir.path("away"), dir.path("volume")).unwrap();
    assert_eq!(client.wait_for_replies(1), [0]);
    client.begin_creates(&prefix, 500);
    assert_eq!(client.wait_for_replies(500), [0; 500]);
    assert!(server.stop().success());

    let read = |name| std::fs::read_to_string(dir.path("volume").join(name)).unwrap();
    let texts = Vec::from_iter(dir.names("volume").into_iter().map(read));
    assert_eq!(texts.len(), 10);
    assert!(texts.concat().len() <= 1 << 20 && texts.concat().contains("yyy499\t"));
}
