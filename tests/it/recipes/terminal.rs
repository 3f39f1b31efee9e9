//! Commands under a lock in the foreground of a controlling terminal, which util-linux's `script` provides.

#![cfg(target_os = "linux")]

use nix::sys::signal::Signal;
use tokio::io::AsyncWriteExt as _;

use crate::testkit::needs::lacks_tools;
use crate::testkit::process::signal;
use crate::testkit::script::{HOLD, Script, output_of, start};
use crate::testkit::wait::until;

const TOOLS: &[&str] = &["bash", "perl", "script"];

/// A script of bash on a terminal.
struct Terminal(Script);

impl Terminal {
    /// Starts `script`, in which `job` runs the given script under a lock.
    fn open(servers: &str, script: &str, job: &str) -> Terminal {
        let script =
            format!(r#"job() {{ quorate lock /a --session-timeout 8s -- bash -c "$JOB"; }}; {script}"#);
        let [script, job] = [script.as_str(), job].map(|text| text.replace('\'', r"'\''"));
        // Tests in the background inherit an ignored SIGINT, which a shell cannot trap.
        Terminal(Script::start(
            servers,
            &format!(
                "export JOB='{job}' SHELL=$(command -v bash); exec env --default-signal script -qc '{script}' /dev/null"
            ),
        ))
    }

    async fn press(&mut self, keys: &str) {
        self.0.child.stdin.as_mut().unwrap().write_all(keys.as_bytes()).await.unwrap();
    }

    /// Returns the rest of the next line that contains `label`.
    async fn text_after(&mut self, label: &str) -> String {
        loop {
            if let Some((_, rest)) = self.0.line().await.split_once(label) {
                return rest.trim().to_owned();
            }
        }
    }
}

fn is_running(id: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test]
async fn command_and_its_pipeline_have_the_terminal_from_the_start() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    // With SIGTTIN ignored, a read in the background fails at once, as the prompt of `sudo` does.
    let prompt = "trap '' TTIN; read word </dev/tty; echo got=$word";
    let pager = format!("job | {{ read; {prompt}; }}");
    for (script, job) in [("job", prompt), ("echo | job | cat", prompt), (&pager, "yes")] {
        let mut terminal = Terminal::open(&servers, script, job);
        terminal.press("secret\n").await;
        assert_eq!(terminal.text_after("got=").await, "secret", "{script}");
        terminal.0.end().await;
    }
}

#[tokio::test]
async fn ctrl_c_and_sigint_each_reach_the_command_once() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    // Bash cannot count them: it loses a SIGINT that arrives just after its trap has run.
    let job = r#"read _ _ _ id _ </proc/$PPID/stat; exec perl -le '
        $SIG{INT} = sub { print "count=", ++$n }; $SIG{TERM} = sub { print "total=$n"; exit };
        sleep 1; print "quorate=@ARGV"; sleep 1 while 1' $id"#;
    let mut terminal = Terminal::open(&servers, "trap 'echo caller=interrupted' INT; job; :", job);
    let quorate = terminal.text_after("quorate=").await.parse().unwrap();

    signal(quorate, Signal::SIGINT);
    assert_eq!(terminal.text_after("count=").await, "1");
    terminal.press("\x03").await;
    assert_eq!(terminal.text_after("count=").await, "2");
    signal(quorate, Signal::SIGTERM);
    assert_eq!(terminal.text_after("total=").await, "2");
    assert_eq!(terminal.text_after("caller=").await, "interrupted");
}

#[tokio::test]
async fn ctrl_c_spares_a_job_in_the_background_of_a_script() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let script = r#"trap : INT; quorate lock /a -- bash -c "$JOB" & wait $!; wait $!; echo status=$?"#;
    let mut terminal = Terminal::open(&servers, script, "sleep 1; echo ready; sleep 3; exit 7");
    terminal.text_after("ready").await;
    terminal.press("\x03").await;
    assert_eq!(terminal.text_after("status=").await, "7");
}

#[tokio::test]
async fn closed_terminal_sends_the_command_one_sighup() {
    if lacks_tools(TOOLS) {
        return;
    }
    let ((_ensemble, servers), dir) = (start(1), crate::testkit::process::Dir::new());
    let file = dir.path("count");
    // The handler runs at once, so two signals that follow each other closely both count.
    let job = format!(
        r#"PERL_SIGNALS=unsafe exec perl -le '$SIG{{HUP}} = sub {{ ++$n }}; sleep 1; print "ready"; sleep 1 until $n;
        select undef, undef, undef, 0.1 for 1..10; open F, ">", @ARGV; print F $n' {}"#,
        file.display()
    );
    let mut terminal = Terminal::open(&servers, "job; :", &job);
    terminal.text_after("ready").await;
    terminal.0.child.kill().await.unwrap();

    let count =
        until("the count is written", || std::fs::read_to_string(&file).ok().filter(|text| !text.is_empty()));
    assert_eq!(count, "1\n");
}

#[tokio::test]
async fn command_that_handles_sigquit_survives_the_quit_key() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let job = r#"exec perl -le '$SIG{QUIT} = sub { sleep 1; exit 7 }; print "ready"; sleep 1 while 1'"#;
    let mut terminal = Terminal::open(&servers, "set -m; job; echo status=$?", job);
    terminal.text_after("ready").await;
    terminal.press("\x1c").await;
    assert_eq!(terminal.text_after("status=").await, "7");
}

#[tokio::test]
async fn deleteall_asks_for_the_root_although_stderr_is_redirected() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let script =
        "quorate create /kept x; quorate deleteall / 2>/dev/null </dev/tty; echo; echo left=$(quorate ls /)";
    let mut terminal = Terminal::open(&servers, script, "");
    terminal.press("n\n").await;
    terminal.text_after("[y/N]").await;
    assert_eq!(terminal.text_after("left=").await, "[kept, zookeeper]");
}

#[tokio::test]
async fn ctrl_z_does_not_leave_the_command_stopped() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let mut terminal =
        Terminal::open(&servers, "set -m; job; echo status=$?", "echo ready; read code; exit $code");
    terminal.text_after("ready").await;
    terminal.press("\x1a7\n").await;
    assert_eq!(terminal.text_after("status=").await, "7");
}

#[tokio::test]
async fn only_descendants_are_killed_in_a_shared_group() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let script = "sleep 300 & job; echo status=$?; read; kill $!; wait $!; echo bystander=$?";
    for (end, status) in
        [("exit", "0"), ("kill -9 $PPID; wait", "137"), ("quorate deleteall /a; wait", "123")]
    {
        let mut terminal = Terminal::open(&servers, script, &format!("sleep 300 & echo child=$!; {end}"));
        let child = terminal.text_after("child=").await;
        assert_eq!(terminal.text_after("status=").await, status);
        assert!(!is_running(&child), "{end}");
        terminal.press("\n").await;
        assert_eq!(terminal.text_after("bystander=").await, "143");
    }
}

#[tokio::test]
async fn waiter_names_the_holder_only_on_a_terminal() {
    if lacks_tools(TOOLS) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let holder = Script::hold(&servers, &format!("lock /a --name alice {HOLD}")).await;
    let mut terminal = Terminal::open(&servers, "job", "echo acquired");
    assert!(terminal.text_after("waiting for /a, held by").await.starts_with("alice (session 0x"));
    assert!(!output_of(&servers, "quorate lock /a --timeout 2s -- true 2>&1").await.contains("alice"));

    holder.finish().await;
    terminal.text_after("acquired").await;
}
