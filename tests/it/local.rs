//! `quorate local`: an ensemble in one command.
//!
//! Invariants:
//! * the members end with the process that started them.
//!
//! See also: one server (`server`).

use std::io::{BufRead as _, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use nix::sys::signal::Signal;

use crate::testkit::client::Client;
use crate::testkit::process::{Dir, PROGRAM, isolated, signal};
use crate::testkit::wait::until;

/// Returns a first port whose followers no other test uses: they are above those of `free_port`, and below the system's range
/// for outgoing connections.
fn next_base_port() -> u16 {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let slot = (std::process::id() + COUNT.fetch_add(1, Ordering::Relaxed)) % 90;
    (28_000 + slot / 10 * 500 + slot % 10 * 10) as u16
}

struct Local {
    child: Child,
    base_port: u16,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Local {
    /// Starts an ensemble and waits until every member serves. If a port is in use, tries others.
    fn start(dir: &Dir, members: u16) -> Local {
        Local::start_with(dir, members, &[])
    }

    fn start_with(dir: &Dir, members: u16, more: &[&str]) -> Local {
        until("the ports are free", || {
            let base_port = next_base_port();
            let mut command = command(dir, members, base_port);
            let mut child = command.args(more).stdout(Stdio::piped()).spawn().unwrap();
            let lines = BufReader::new(child.stdout.take().unwrap()).lines();
            let mut local = Local { child, base_port, lines };
            let output = local.wait_for("Ctrl-C");
            if output.last().is_some_and(|line| line.contains("Ctrl-C")) {
                return Some(local);
            }
            // Its output has ended, so the process is about to exit.
            assert_eq!(local.child.wait().unwrap().code(), Some(20), "{output:?}");
            None
        })
    }

    /// Returns the output up to a line that contains `part`, or up to its end.
    fn wait_for(&mut self, part: &str) -> Vec<String> {
        let mut output = Vec::new();
        for line in self.lines.by_ref().map(Result::unwrap) {
            output.push(line);
            if output.last().is_some_and(|line| line.contains(part)) {
                break;
            }
        }
        output
    }

    /// Ends one member with SIGKILL.
    fn kill(&self, member: u16) {
        let parent = self.child.id();
        let children = || std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
        let is_member = |id: &&str| {
            let line = std::fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default();
            line.contains(&format!("/member-{member}/"))
        };
        // A process that was just started may not have its arguments yet.
        let id =
            until("the member runs", || children().split_whitespace().find(is_member).map(str::to_owned));
        signal(id.parse().unwrap(), Signal::SIGKILL);
    }

    fn client(&self, member: u16) -> Client {
        Client::connect(self.base_port + member - 1)
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn command(dir: &Dir, members: u16, base_port: u16) -> Command {
    let mut command = isolated(PROGRAM);
    command.args([
        "local",
        "--members",
        &members.to_string(),
        "--base-port",
        &base_port.to_string(),
        "--data",
    ]);
    command.arg(dir.path("local")).stderr(Stdio::null());
    command
}

#[test]
fn three_local_members_share_a_tree_and_stop_together() {
    let dir = Dir::new();
    let mut local = Local::start(&dir, 3);
    let [first, others @ ..] = [1, 2, 3]
        .map(|id| std::fs::read(dir.path(&format!("local/member-{id}/data/quorate-ensemble"))).unwrap());
    assert!(!first.is_empty() && others.iter().all(|id| *id == first), "the members have one ensemble id");

    for member in 1..=3 {
        assert_eq!(local.client(member).create(&format!("/of-{member}"), b"x"), 0);
    }
    let mut client = local.client(1);
    client.sync("/");
    for member in 1..=3 {
        assert_eq!(client.data(&format!("/of-{member}")), Ok(b"x".to_vec()));
    }

    signal(local.child.id(), Signal::SIGTERM);
    assert!(local.child.wait().unwrap().success());

    // Another test may use the ports by now, so this searches for the processes.
    let directory = dir.path("local").display().to_string();
    let is_left = |process: std::fs::DirEntry| {
        let line = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(&directory)
    };
    assert!(!std::fs::read_dir("/proc").unwrap().any(|process| process.is_ok_and(is_left)));
}

#[test]
fn data_of_a_different_member_count_is_untouched() {
    let dir = Dir::new();
    drop(Local::start(&dir, 1));
    let output = command(&dir, 3, 20_000).stderr(Stdio::piped()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && text.contains("holds an ensemble of 1 members"), "{text}");
}

#[test]
fn printed_command_restarts_an_exited_member() {
    let dir = Dir::new();
    let mut local = Local::start(&dir, 3);
    assert_eq!(local.client(1).create("/before", b"x"), 0);
    let starts = log_of(&dir, 2).matches("to=Following").count();
    local.kill(2);
    let output = local.wait_for("restart it with: ");
    assert!(output[0].starts_with("member 2 exited (signal: 9 (SIGKILL)); its log is "), "{output:?}");
    let (_, command) = output.last().unwrap().split_once("with: ").unwrap();
    assert!(isolated("sh").args(["-c", command]).status().unwrap().success());
    assert_eq!(local.wait_for("restarted").last().unwrap(), "member 2 restarted");

    // Waits for the log instead of the port: a connection to a port on which nobody listens yet may occupy that port.
    until("the member follows", || log_of(&dir, 2).matches("to=Following").count() > starts);
    let mut client = local.client(2);
    client.sync("/");
    assert_eq!(client.data("/before"), Ok(b"x".to_vec()));
}

fn log_of(dir: &Dir, member: u16) -> String {
    std::fs::read_to_string(dir.path(&format!("local/member-{member}/log"))).unwrap()
}

#[test]
fn restart_flag_restarts_a_killed_member() {
    let dir = Dir::new();
    let mut local = Local::start_with(&dir, 1, &["--restart"]);
    for _ in 0..2 {
        local.kill(1);
        let output = local.wait_for("restarted");
        assert!(output[0].starts_with("member 1 exited (signal: 9 (SIGKILL))"), "{output:?}");
        assert_eq!(output.last().unwrap(), "member 1 restarted");
    }
}

#[test]
fn directory_in_use_is_untouched() {
    let dir = Dir::new();
    let _local = Local::start(&dir, 1);
    let config = dir.path("local/member-1/zoo.cfg");
    let written = std::fs::read(&config).unwrap();
    let output = command(&dir, 1, 20_000).stderr(Stdio::piped()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(21), "{text}");
    let reason = "member-1/data/quorate.lock is locked: another process uses this directory; stop it, or choose another --data";
    assert!(text.contains(reason), "{text}");
    assert_eq!(std::fs::read(&config).unwrap(), written);
}
