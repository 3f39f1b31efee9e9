//! A server's own conditions, as its report, its metrics, `/readyz` and its log show them.

use std::net::TcpStream;
use std::process::Stdio;

use quorate_api::condition::Condition;
use quorate_api::report::MemberDocument;

use crate::testkit::client::{Client, http, is_closed};
use crate::testkit::process::{Dir, Server, command, free_port, isolated};
use crate::testkit::wait::until;

/// The directory and the ports of a standalone server.
struct Site {
    dir: Dir,
    client: u16,
    admin: u16,
    metrics: u16,
}

impl Site {
    fn new() -> Site {
        Site { dir: Dir::new(), client: free_port(), admin: free_port(), metrics: free_port() }
    }

    fn config(&self, more: &str) -> String {
        let Site { dir, client, admin, metrics } = self;
        format!(
            "dataDir={}\nclientPort={client}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n\
             metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={metrics}\n\
             metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n{more}",
            dir.data()
        )
    }

    /// Returns the conditions in the report, once the monitor has taken a sample.
    fn conditions(&self) -> Vec<Condition> {
        until("the report has conditions", || {
            let (_, body) = http(self.admin, "GET /v1/member", "");
            let report: MemberDocument = serde_json::from_str(&body).unwrap();
            report.conditions.filter(|list| !list.is_empty()).ok_or(body)
        })
    }

    fn codes(&self) -> Vec<String> {
        self.conditions().iter().map(|condition| condition.code.to_string()).collect()
    }

    /// Waits for a sample that begins after this call. Each sample adds a second to the age of `JustStarted`.
    fn wait_for_sample(&self) {
        let age = || self.conditions().iter().map(|condition| condition.seconds).max().unwrap();
        let before = age();
        until("two samples end", || Some(age()).filter(|age| *age >= before + 2).ok_or(before));
    }

    fn has_warning(&self, code: &str) -> bool {
        let series = format!("quorate_condition{{code=\"{code}\",level=\"Warning\"}} 1\n");
        let (status, ready) = http(self.admin, "GET /readyz", "");
        assert_eq!((status, ready.lines().next()), (200, Some("ok")), "a condition decides no probe");

        let shown = [
            self.codes().iter().any(|known| known == code),
            http(self.metrics, "GET /metrics", "").1.contains(&series),
            ready.contains(&format!("\n{code}: ")),
        ];
        assert_eq!(shown, [shown[0]; 3], "report, metric and /readyz agree");
        shown[0]
    }
}

#[test]
fn third_crash_is_a_crash_loop_until_an_orderly_restart() {
    let site = Site::new();
    let start = || Server::start(&site.dir, &site.config(""), &["code=CrashLoop"]);
    for _ in 0..3 {
        let mut server = start();
        assert!(!site.has_warning("CrashLoop"));
        server.kill();
    }

    let mut server = start();
    server.wait_for("ended 3 times");
    assert!(site.has_warning("CrashLoop"));
    assert!(server.stop().success());

    let _server = start();
    assert_eq!(site.codes(), ["JustStarted"]);
}

#[test]
fn connection_limit_is_a_warning_only_for_an_address_with_a_session() {
    let site = Site::new();
    let mut server =
        Server::start(&site.dir, &site.config("maxClientCnxns=2\n"), &["maxClientCnxns=2 reached"]);
    let connect = || TcpStream::connect(("127.0.0.1", site.client)).unwrap();

    let silent = [connect(), connect()];
    assert!(is_closed(&mut connect()));
    site.wait_for_sample();
    assert!(!site.has_warning("ClientsRejected"));

    drop(silent);
    let session = || until("a place is free", || Client::try_reconnect(site.client, 0, &[0; 16]));
    let _sessions = [session(), session()];
    assert!(is_closed(&mut connect()));
    server.wait_for("code=ClientsRejected");
    assert!(site.has_warning("ClientsRejected"));
    assert!(server.stop().success());
}

#[test]
fn lack_of_open_files_is_reported_from_its_beginning_to_its_end() {
    let site = Site::new();
    let unlimited = command(&site.dir, &site.config("maxClientCnxns=0\n"));
    let mut limited = isolated("sh");
    limited.args(["-c", "ulimit -n 200 && exec \"$@\"", "sh"]).arg(unlimited.get_program());
    limited.args(unlimited.get_args()).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut server = Server::run(&mut limited, &["code=FewDescriptors"]);
    server.wait_until_serving();

    let clients: Vec<Client> = (0..95).map(|_| Client::connect(site.client)).collect();
    server.wait_for("near its limit of 200 open files");
    assert!(site.has_warning("FewDescriptors"));

    drop(clients);
    server.wait_for("condition ended code=FewDescriptors");
    assert!(!site.has_warning("FewDescriptors"));
    assert!(server.stop().success());
}
