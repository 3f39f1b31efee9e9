//! `quorate lock` and the other commands for scripts.

use std::process::Stdio;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate::recipes::{Lock, Session};
use quorate::testing::Ensemble;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::proxy::Proxy;
use super::{assert_pending, soon, until};
use crate::testkit::process::{PROGRAM, signal};

/// A command that prints a line, and ends with its input. Its child keeps the output open until it is killed.
const HOLD: &str = "-- sh -c 'tail -f /dev/null & echo holding $QUORATE_TOKEN; cat'";

/// A shell script in which `quorate` uses the given servers.
struct Script {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Script {
    fn start(servers: &str, script: &str) -> Script {
        let program = std::path::Path::new(PROGRAM);
        let path = format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.args(["-c", script]).env("PATH", path).env("QUORATE_SERVER", servers);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        Script { lines: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// Starts `quorate` in place of the shell, and waits for its first line.
    async fn hold(servers: &str, arguments: &str) -> Script {
        let mut script = Script::start(servers, &format!("exec quorate {arguments}"));
        script.line().await;
        script
    }

    async fn line(&mut self) -> String {
        soon(self.lines.next_line()).await.unwrap().expect("the output has ended")
    }

    /// Waits until no process has the output open. Returns the rest of it, and the exit status.
    async fn end(mut self) -> (String, Option<i32>) {
        let mut output = String::new();
        while let Some(line) = soon(self.lines.next_line()).await.unwrap() {
            output += &(line + "\n");
        }
        (output, self.child.wait().await.unwrap().code())
    }

    async fn finish(mut self) -> (String, Option<i32>) {
        drop(self.child.stdin.take());
        self.end().await
    }
}

async fn output_of(servers: &str, script: &str) -> String {
    Script::start(servers, script).finish().await.0
}

fn start(members: usize) -> (Ensemble, String) {
    let ensemble = Ensemble::start(members).unwrap();
    let servers = ensemble.connect_string();
    (ensemble, servers)
}

#[tokio::test]
async fn lock_passes_the_status_on_and_has_statuses_of_its_own() {
    let (_ensemble, servers) = start(1);
    let holder = Script::hold(&servers, &format!("lock /held --shared {HOLD}")).await;
    let script = "for words in '/a -- false' '/a -- no-such-program' '/a -- /' '/held --timeout 0 -- true' \
                  '/held --timeout 200ms -- true' '/held --shared --timeout 0 -- true' '/held --permits 2 -- true' '/a --show' \
                  'a -- true' '/a --timeout soon -- true' /a; do quorate lock $words; printf '%s ' $?; done
                  quorate lock /a -- sh -c 'kill -9 $$'; echo $?";
    assert_eq!(output_of(&servers, script).await, "1 127 126 124 124 0 125 1 2 2 2 137\n");
    assert_eq!(holder.finish().await.1, Some(0));
}

#[tokio::test]
async fn show_prints_holder_and_waiters_and_a_signal_withdraws_a_waiter() {
    let (_ensemble, servers) = start(1);
    let mut holder = Script::start(&servers, &format!("exec quorate lock /a --name one {HOLD}"));
    let token = holder.line().await.replace("holding ", "");
    let waiter =
        Script::start(&servers, "exec quorate lock /a --name \"$(printf 'two\\033')\" -- echo never");
    let show = async || output_of(&servers, "quorate lock /a --show | cut -d ' ' -f 1,2").await;
    until("the second one waits", async || show().await == "holder one\nwaiter two\\u{1b}\n").await;

    signal(waiter.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(waiter.end().await, (String::new(), Some(143)));
    let json: serde_json::Value =
        serde_json::from_str(&output_of(&servers, "quorate lock /a --show --json").await).unwrap();
    assert_eq!(json["token"], token);
}

#[tokio::test]
async fn command_and_its_children_die_with_quorate() {
    let (_ensemble, servers) = start(1);
    for (sent, status) in [(Signal::SIGTERM, Some(143)), (Signal::SIGKILL, None)] {
        let holder = Script::hold(&servers, &format!("lock /a {HOLD}")).await;
        signal(holder.child.id().unwrap(), sent);
        assert_eq!(holder.end().await.1, status);
    }
}

#[tokio::test]
async fn election_in_the_ensemble_does_not_disturb_the_command() {
    let (mut ensemble, servers) = start(3);
    let holder = Script::hold(&servers, &format!("lock /a {HOLD}")).await;
    for _ in 0..3 {
        ensemble.restart(ensemble.leader().unwrap()).unwrap();
    }
    assert_eq!(output_of(&servers, "quorate lock /a --timeout 1s -- true; echo $?").await, "124\n");
    assert_eq!(holder.finish().await.1, Some(0));
}

#[tokio::test]
async fn command_without_contact_is_killed_before_the_next_holder_begins() {
    let (_ensemble, servers) = start(1);
    let proxy = Proxy::start(&servers, None).await;
    let stubborn =
        "-- sh -c 'trap \"echo terminated $$\" TERM; echo holding; while :; do tail -f /dev/null; done'";
    let mut holder = Script::hold(&proxy.address, &format!("lock /a --session-timeout 6s {stubborn}")).await;
    let session = Session::connect(&servers).await.unwrap();
    let lock = Lock::new(&session, "/a");

    proxy.state.is_silent.store(true, SeqCst);
    let cut = Instant::now();
    let command = Pid::from_raw(holder.line().await.strip_prefix("terminated ").unwrap().parse().unwrap());
    assert!(cut.elapsed() > Duration::from_secs(2), "{:?}", cut.elapsed());
    until("the command is killed", async || kill(command, None).is_err()).await;
    assert!(
        lock.try_acquire().await.unwrap().is_none(),
        "the session has expired before the command was killed"
    );

    assert_eq!(holder.end().await.1, Some(123));
    drop(soon(lock.acquire()).await.unwrap());
}

#[tokio::test]
async fn command_of_a_stopped_quorate_is_killed() {
    let (_ensemble, servers) = start(1);
    let mut holder =
        Script::start(&servers, "exec quorate lock /a --session-timeout 4s -- sh -c 'echo $$; exec cat'");
    let stat = format!("/proc/{}/stat", holder.line().await);
    signal(holder.child.id().unwrap(), Signal::SIGSTOP);

    let next = format!("quorate lock /a -- cut -d ' ' -f 3 {stat}");
    assert_eq!(output_of(&servers, &next).await, "Z\n");
    signal(holder.child.id().unwrap(), Signal::SIGCONT);
    assert_eq!(holder.end().await.1, Some(123));
}

#[tokio::test]
async fn child_of_a_shell_may_clean_up_after_a_signal() {
    let (_ensemble, servers) = start(1);
    // `cat` itself prints the first line: a signal that arrives while the shell starts it would not end it.
    let job = r#"trap \"timeout 0.3 tail -f /dev/null; echo clean\" TERM; cat /proc/sys/kernel/ostype -"#;
    let holder = Script::hold(&servers, &format!(r#"lock /a -- sh -c 'sh -c "{job}"; true'"#)).await;
    signal(holder.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(holder.end().await, ("clean\n".to_owned(), Some(143)));
}

#[tokio::test]
async fn silent_server_does_not_disturb_the_commands() {
    let (_ensemble, servers) = start(1);
    let (first, second) = (Proxy::start(&servers, None).await, Proxy::start(&servers, None).await);
    let (both, mut holders) = (format!("{},{}", first.address, second.address), Vec::new());
    for number in 0..12 {
        holders.push(Script::hold(&both, &format!("lock /{number} {HOLD}")).await);
    }

    first.state.is_silent.store(true, SeqCst);
    let outputs =
        futures_util::future::select_all(holders.iter_mut().map(|holder| Box::pin(holder.lines.next_line())));
    assert!(tokio::time::timeout(Duration::from_secs(9), outputs).await.is_err(), "a holder has given up");
}

#[tokio::test]
async fn standby_takes_over_and_observers_follow() {
    let (_ensemble, servers) = start(1);
    let mut observer = Script::hold(&servers, "elect /e --watch").await;
    let first = Script::hold(&servers, &format!("elect /e --name one {HOLD}")).await;
    assert!(observer.line().await.starts_with("leader one "));

    let mut second = Script::start(&servers, &format!("exec quorate elect /e --name two {HOLD}"));
    until("it waits", async || output_of(&servers, "quorate elect /e --show").await.contains("waiter two"))
        .await;
    first.finish().await;
    second.line().await;
    assert!(observer.line().await.starts_with("leader two "));
}

#[tokio::test]
async fn scripts_meet_at_barriers() {
    let (_ensemble, servers) = start(1);
    assert_eq!(
        output_of(&servers, "quorate barrier close /b; quorate barrier wait /b --timeout 0; echo $?").await,
        "124\n"
    );
    let mut waiter = Script::start(&servers, "quorate barrier wait /b && echo open");
    assert_pending(waiter.line()).await;
    output_of(&servers, "quorate barrier open /b").await;
    assert_eq!(waiter.line().await, "open");

    let team = |command: &str| {
        format!(
            "for i in 1 2 3; do (quorate barrier enter /t --members 3 -- sh -c '{command}'; echo $?) & done | sort | xargs"
        )
    };
    assert_eq!(output_of(&servers, &team("echo r$QUORATE_RANK")).await, "0 0 0 r0 r1 r2\n");
    assert_eq!(output_of(&servers, &team("test $QUORATE_RANK != 1")).await, "1 125 125\n");
}

#[tokio::test]
async fn element_stays_in_the_queue_until_a_command_succeeds() {
    let (_ensemble, servers) = start(1);
    let script = "echo one | quorate queue push /q; printf '\\377' | quorate queue push /q
                  quorate queue take /q -- sh -c 'cat; exit 3'; echo $?; quorate queue count /q
                  quorate queue take /q -- cat; quorate queue take /q --json; quorate queue take /q --timeout 0; echo $?";
    assert_eq!(output_of(&servers, script).await, "one\n3\n2\none\n{\"dataBase64\":\"/w==\"}\n124\n");
}

#[tokio::test]
async fn deleting_a_group_stops_its_members() {
    let (_ensemble, servers) = start(1);
    let member = Script::hold(&servers, &format!("group join /g --name a --data here {HOLD}")).await;
    let mut observer = Script::start(&servers, "exec quorate group watch /g");
    assert_eq!(observer.line().await, "joined\ta\there");

    assert_eq!(output_of(&servers, "quorate group list /g; quorate group delete /g").await, "a\there\n");
    assert_eq!(member.end().await.1, Some(123));
    assert_eq!(observer.line().await, "left\ta");
}

#[tokio::test]
async fn config_compares_versions_below_a_chroot() {
    let (_ensemble, servers) = start(1);
    let script = "quorate config set /app '' --server ${QUORATE_SERVER%/*}; quorate config get /c; echo $?
                  quorate config set /c one --if-missing; quorate config set /c two --if-missing; echo $?
                  quorate config set /c two --if-version 0; quorate config set /c three --if-version 0; echo $?
                  quorate config get /c --json";
    assert_eq!(
        output_of(&format!("{servers}/app"), script).await,
        "1\n1\n1\n{\"data\":\"two\",\"version\":1}\n"
    );

    let mut observer = Script::start(&servers, "exec quorate config watch /app/c");
    assert_eq!(observer.line().await, "two");
    output_of(&servers, "printf 'a\\nb' | quorate config set /app/c").await;
    assert_eq!(observer.line().await, "a\\nb");
}

#[tokio::test]
async fn cron_job_of_the_manual_runs_on_one_of_three_machines() {
    let (_ensemble, servers) = start(1);
    let entry = include_str!("../../../docs/develop/recipes.md")
        .lines()
        .find_map(|line| line.strip_prefix("0 3 * * * "))
        .unwrap();
    let job = entry.replace("./report.sh", "echo ran").replace("sleep 60", "cat");
    let mut first = Script::start(&servers, &job);
    assert_eq!(first.line().await, "ran");
    assert_eq!(output_of(&servers, &format!("{job}\n{job}")).await, "");
    assert_eq!(first.finish().await.1, Some(0));
}

#[tokio::test]
async fn local_prints_json_and_ends_with_its_parent() {
    let mut parent = Script::start("", "quorate local --members 1 --json --stop-with-parent & cat");
    let ready: serde_json::Value = serde_json::from_str(&parent.line().await).unwrap();
    assert_eq!(
        output_of(ready["connectString"].as_str().unwrap(), "quorate lock /a -- echo held").await,
        "held\n"
    );

    let log = std::path::Path::new(ready["members"][0]["log"].as_str().unwrap());
    assert!(log.exists());
    assert_eq!(parent.finish().await.0, "");
    assert!(!log.ancestors().nth(2).unwrap().exists());
}
