//! `quorate bench`: its output, its exit status, and the removal of its nodes.
//!
//! See also: a short load and bad arguments (`tests/it/bench.rs`), computing the figures (`bench`).

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;

use crate::testkit::client::{Client, query};
use crate::testkit::ensemble::{Member, spawn_members};
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{
    Dir, PROGRAM, ProgramOutput, Server, assert_no_nodes, free_port, isolated, signal,
};
use crate::testkit::wait::until;

#[test]
fn single_writer_benchmark_runs_without_zookeeper() {
    let dir = Dir::new();
    let output = compare_writer(&dir, "--members 3").output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let rows = found["rows"].as_array().unwrap();
    let names: Vec<_> = rows.iter().map(|row| row["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["sets, 1×1", "sets, 1×1, p50", "sets, 1×1, p99", "CPU of all members per set, 1×1"]);

    let number = |row: usize| rows[row]["quorate"][0].as_f64().unwrap();
    let (rate, p50_ms, p99_ms, cpu_us) = (number(0), number(1), number(2), number(3));
    assert!(rate > 0.0 && p50_ms > 0.0 && p99_ms >= p50_ms && cpu_us > 0.0, "{found}");

    // With one request at a time, the median cannot be far above the mean time per request.
    assert!(p50_ms <= 2_000.0 / rate, "{found}");
    assert_eq!(dir.names("bench"), [""; 0], "its data is gone");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn baseline_runs_its_own_servers_and_lock_client() {
    let dir = Dir::new();
    let (baseline, calls) = (dir.path("baseline"), dir.path("calls"));
    let script = format!("#!/bin/sh\necho \"$1\" >>\"$CALLS\"\nexec '{PROGRAM}' \"$@\"\n");
    std::fs::write(&baseline, script).unwrap();
    std::fs::set_permissions(&baseline, std::fs::Permissions::from_mode(0o755)).unwrap();

    let mut command = isolated(PROGRAM);
    command.args("bench compare --loads pipelined,lock --rounds 1 --slices 5 --json --baseline".split(' '));
    command.arg(baseline).arg("--data").arg(dir.path("bench"));
    command.env("CALLS", &calls).env("QUORATE_AUTH_FILE", dir.path("of-other-servers"));
    let output = ProgramOutput::new(command.output().unwrap()).expect_success();

    let found: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!(found["rows"].as_array().unwrap().len(), 4, "{found}");
    for row in found["rows"].as_array().unwrap() {
        let [old, new] = ["baseline", "quorate"].map(|product| row[product][0].as_f64().unwrap());
        assert!(new > 0.0 && (row["relative"].as_f64().unwrap() - new / old).abs() < 1e-6, "{row}");
    }
    assert_eq!(std::fs::read_to_string(calls).unwrap(), "--version\nserver\nserver\nbench\n");
    assert_eq!(dir.names("bench"), [""; 0], "its data is gone");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn secure_comparison_loads_a_tenant_over_tls() {
    let dir = Dir::new();
    let mut command = isolated(PROGRAM);
    command
        .args("bench compare --secure --loads lock --rounds 1 --slices 8 --baseline".split(' '))
        .arg(PROGRAM);
    let running = command.arg("--data").arg(dir.path("bench")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = running.spawn().unwrap();

    // The second ensemble starts when the first is under load.
    until("the second ensemble starts", || {
        assert_eq!(running.try_wait().unwrap(), None, "the comparison has ended");
        dir.path("bench/round-1.1").exists()
    });
    let first = dir.path("bench/round-1.0");
    let config = std::fs::read_to_string(first.join("zoo-1.cfg")).unwrap();
    let port = config.lines().find_map(|line| line.strip_prefix("clientPort=")).unwrap();
    let shell = |user: &[&str], line: &str| {
        let mut command = isolated(PROGRAM);
        command.current_dir(&first).args([
            "shell",
            "--tls-ca",
            "tls/ca.pem",
            "--server",
            &format!("127.0.0.1:{port}"),
        ]);
        ProgramOutput::new(command.args(user).args(line.split(' ')).output().unwrap())
    };
    let login = |user| ["--sasl-user", user, "--sasl-password-file", "password"];
    assert!(shell(&login("app"), "ls /app").expect_success().contains("quorate-bench-lock-"));
    assert!(shell(&login("super"), "get /zookeeper/tenants/app").expect_success().contains("sasl:app"));
    shell(&login("app"), "get /zookeeper/tenants/app").expect_failure(1);
    shell(&[], "ls /").expect_failure(1);

    let table = ProgramOutput::new(running.wait_with_output().unwrap()).expect_success();
    assert!(table.contains("| lock with one waiter, hand-overs |"), "{table}");
}

fn compare_writer(dir: &Dir, more: &str) -> Command {
    let mut command = isolated(PROGRAM);
    command.args("bench compare --only writer --rounds 1 --json".split(' ')).args(more.split(' '));
    command.arg("--data").arg(dir.path("bench"));
    command
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "needs LD_PRELOAD")]
fn delayed_write_over_tls_takes_a_sync_and_a_round_trip() {
    if lacks_tools(&["cc"]) {
        return;
    }
    let dir = Dir::new();
    let output = compare_writer(&dir, "--members 3 --tls --sync-ms 40 --round-trip-ms 20").output().unwrap();
    let found: serde_json::Value =
        serde_json::from_str(&ProgramOutput::new(output).expect_success()).unwrap();
    assert_eq!(found["rows"][1]["name"], "sets, 1×1, p50");
    assert!(found["rows"][1]["quorate"][0].as_f64().unwrap() >= 60.0, "{found}");
    assert_eq!(dir.names("bench"), [""; 0], "its data is gone");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn comparison_refuses_conditions_that_it_cannot_create() {
    if lacks_tools(&["cc"]) {
        return;
    }
    let dir = Dir::new();
    let refuses = |command: &mut Command, reason: &str| {
        let stderr = ProgramOutput::new(command.output().unwrap()).expect_failure(1);
        assert!(stderr.contains(reason), "{stderr}");
    };
    refuses(&mut compare_writer(&dir, "--tls"), "add --members 3");
    refuses(&mut compare_writer(&dir, "--round-trip-ms 1"), "add --members 3");
    refuses(compare_writer(&dir, "--sync-ms 2").env("PATH", dir.path("none")), "need a C compiler");

    // The loader splits the path at the space, so the server runs without the library, as a static one does.
    let mut command = isolated(PROGRAM);
    command.args("bench compare --only writer --sync-ms 2 --data".split(' ')).arg(dir.path("a b"));
    refuses(&mut command, "has not loaded the library");
}

fn bench(server: &str, more: &str) -> Command {
    let mut command = isolated(PROGRAM);
    command.args([
        "bench",
        "--server",
        server,
        "--connections",
        "6",
        "--pipeline",
        "2",
        "--keys",
        "10",
        "--json",
    ]);
    command.args(more.split(' ')).stdout(Stdio::piped()).stderr(Stdio::null());
    command
}

/// Waits until the last client of the load has created ten nodes.
fn wait_for_load(load: &mut Child, port: u16) {
    let mut client = Client::connect(port);
    until("the load runs", || {
        assert_eq!(load.try_wait().unwrap(), None, "the load has ended");
        client.data("/quorate-bench-0000000000/0000000005/0000000009").is_ok()
    });
}

#[test]
fn load_survives_a_member_crash_and_cleans_up() {
    let mut members = spawn_members(3, "4lw.commands.whitelist=srvr\n", &[]);
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let hosts: Vec<String> = members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect();
    let mut running =
        bench(&hosts.join(","), "--mix read=2,set,create --warm-up 0 --duration 5").spawn().unwrap();
    wait_for_load(&mut running, members[0].port);

    let leads = |member: &&mut Member| query(member.port, "srvr").contains("Mode: leader");
    members.iter_mut().find(leads).unwrap().server.kill();

    let output = running.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "requests were lost");
    let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(found["errors"]["-4"].as_u64().unwrap() > 0, "{found}");

    let operations = found["byOperation"].as_object().unwrap();
    assert_eq!(operations.keys().collect::<Vec<_>>(), ["create", "read", "set"]);
    let gap = |name: &str| operations[name]["longestGapMs"].as_f64().unwrap();
    let total = found["seconds"].as_f64().unwrap() * 1e3;
    assert!(gap("set") > 0.0 && gap("set") < total, "there were sets before and after the failure: {found}");

    // The two gaps are measured with separate clock readings.
    assert!(found["longestGapMs"].as_f64().unwrap() <= gap("read") + 1.0, "{found}");
    assert!(operations["set"]["latencyMs"]["p99"].as_f64().unwrap() > 0.0, "{found}");

    let rest = members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect::<Vec<_>>();
    assert_no_nodes(&rest.join(","));
}

#[test]
fn interrupted_load_prints_results_and_removes_its_nodes() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let mut server = Server::start(&dir, &config, &[]);
    let host = format!("127.0.0.1:{port}");
    let mut running = bench(&host, "--mix create --warm-up 0 --duration 600").spawn().unwrap();
    wait_for_load(&mut running, port);
    signal(running.id(), Signal::SIGINT);
    let output = running.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    let found: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        found["operations"].as_u64().unwrap() > 0 && found["seconds"].as_f64().unwrap() < 600.0,
        "{found}"
    );
    assert_no_nodes(&host);
    assert!(server.stop().success());
}
