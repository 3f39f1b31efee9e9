//! `quorate bench`: one short load, and the arguments that it refuses.
//!
//! See also: longer loads, comparisons and storms (`tests/timed`).

use std::net::TcpListener;

use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, assert_no_nodes, free_port, isolated};

#[test]
fn default_load_fits_default_limits_and_larger_load_names_the_limit() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let mut server = Server::start(&dir, &config, &["maxClientCnxns=60 reached"]);
    let host = format!("127.0.0.1:{port}");
    let run = |more: &[&str]| {
        let mut command = isolated(PROGRAM);
        command.args(["bench", "--server", &host, "--warm-up", "0", "--duration", "1"]).args(more);
        ProgramOutput::new(command.output().unwrap())
    };
    let figures = run(&[]).expect_success();
    assert!(figures.contains(" requests/s, p50 "), "{figures}");
    let stderr = run(&["--connections", "100"]).expect_failure(1);
    assert!(stderr.contains("connected 60 of 100 clients; raise maxClientCnxns on the servers"), "{stderr}");

    let notice = "this program is not optimized";
    assert_eq!(stderr.contains(notice), cfg!(debug_assertions), "{stderr}");
    assert_eq!(server.has_logged(notice), cfg!(debug_assertions));
    assert_no_nodes(&host);
    assert!(server.stop().success());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn unusable_comparison_is_refused() {
    let dir = Dir::new();
    for (arguments, status, reason) in [
        ("--baseline ./missing", 1, "cannot run --baseline ./missing"),
        ("--baseline true", 1, "true is not a Quorate program"),
        ("--baseline true --only writer", 1, "choose loads by --loads"),
        ("--loads writer", 2, "--baseline"),
        ("--loads writer --zookeeper lib", 2, "cannot be used with"),
        ("--only writer --factory netty", 2, "--zookeeper"),
        ("--zookeeper lib --secure --factory nio", 1, "only with Netty"),
    ] {
        let mut command = isolated(PROGRAM);
        command.args(["bench", "compare", "--data"]).arg(dir.path("bench")).args(arguments.split(' '));
        let stderr = ProgramOutput::new(command.output().unwrap()).expect_failure(status);
        assert!(stderr.contains(reason), "{arguments}: {stderr}");
    }
}

#[test]
fn bad_storm_arguments_are_refused_before_any_connection() {
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), Dir::new());
    let storm = format!("storm --server {}", listener.local_addr().unwrap());
    let compare = "compare --data bench";

    for (command, arguments, message) in [
        (&*storm, "failover", "kills a server; use quorate bench compare --storm failover"),
        (&storm, "restart", "kills a server; use quorate bench compare --storm restart"),
        (&storm, "reconnect", "kills a server; use quorate bench compare --storm reconnect"),
        (&storm, "expiry", "20000 sessions needs 20150 open files, but the limit is 256"),
        (&storm, "watches --nodes 10", "cannot watch 400 of 10 nodes"),
        (&storm, "close --size 10", "--size applies only to the storms: large-node"),
        (&storm, "close --sessions 1 --pids 0", "--pids: 0 is not a process"),
        (compare, "--storm failover", "add --members 3"),
        (compare, "--storm failover --members 3 --sessions 300", "needs 300 open files"),
        (compare, "--storm reconnect", "add --members 3"),
        (compare, "--storm close", "but the limit is 256"),
        (compare, "--only writer --sessions 5", "--sessions applies only to the storms"),
    ] {
        let script = format!("ulimit -n 256 && exec \"$0\" bench {command} {arguments}");
        let mut shell = isolated("sh");
        shell.args(["-c", &script, PROGRAM]).current_dir(dir.path(""));
        let stderr = ProgramOutput::new(shell.output().unwrap()).expect_failure(1);
        assert!(stderr.contains(message), "{arguments}: {stderr}");
    }

    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "a command has connected");
    assert!(!dir.path("bench").exists(), "a server was started");
}
