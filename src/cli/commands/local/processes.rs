//! Starts, restarts and stops the processes of a local ensemble.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::Member;
use crate::terminal::output::print_line;

/// Time after which a member that does not stop is killed. A server stops within 2 s, after at most 5 s for sidecars.
const STOP_WAIT: Duration = Duration::from_secs(10);
/// How much of a member's log is printed when it fails, in lines and in bytes.
const LAST_LINES: usize = 3;
const LAST_BYTES: u64 = 4096;
/// Pause before a member is restarted. It doubles with each exit, up to the maximum.
const RESTART_PAUSE: Duration = Duration::from_millis(200);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this running time an exit does not count as a failed start, and the pause is reset.
const STEADY_AFTER: Duration = Duration::from_secs(10);

/// The exit of a member's process.
pub(super) struct MemberExit {
    id: u16,
    status: std::io::Result<ExitStatus>,
    /// How long it had been running.
    ran: Duration,
}

/// The pause before the next restart of a member.
#[derive(Clone, Copy, Debug)]
struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff(RESTART_PAUSE)
    }
}

impl Backoff {
    /// Returns the pause after an exit of a member that had been running for `ran`.
    fn after(&mut self, ran: Duration) -> Duration {
        if ran >= STEADY_AFTER {
            *self = Backoff::default();
        }
        let pause = self.0;
        self.0 = (pause * 2).min(RESTART_PAUSE_MAX);
        pause
    }
}

/// The members' processes.
#[derive(Default)]
pub(super) struct MemberProcesses<'a> {
    members: &'a [Member],
    /// Whether standard output belongs to a program, so that reports go to standard error.
    pub is_json: bool,
    /// One task for each running member, which ends when the member exits.
    pub running: JoinSet<MemberExit>,
    /// Standard input of each running member. The member stops when it is dropped, or when this process exits.
    inputs: BTreeMap<u16, tokio::process::ChildStdin>,
    /// When each member that is down will be restarted.
    pub due: BTreeMap<u16, Instant>,
    /// The pause before the next restart of each member.
    pauses: BTreeMap<u16, Backoff>,
}

impl MemberProcesses<'_> {
    pub fn new(members: &[Member]) -> MemberProcesses<'_> {
        MemberProcesses { members, ..MemberProcesses::default() }
    }

    pub fn start(&mut self, member: &Member) -> anyhow::Result<()> {
        let log = fs::File::options().create(true).append(true).open(&member.log);
        let log = log.with_context(|| format!("cannot open {}", member.log.display()))?;
        let program = std::env::current_exe().context("cannot find this program")?;

        let mut child = Command::new(program)
            .args(["server", "--stop-with-stdin", "--config"])
            .arg(&member.config)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().context("cannot share the log")?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start member {}", member.id))?;

        // The member stops when its standard input closes, so it cannot outlive this process, even after SIGKILL.
        let id = member.id;
        let input = child.stdin.take().context("a member's input is piped")?;
        self.inputs.insert(id, input);
        self.due.remove(&id);
        let begun = Instant::now();
        self.running
            .spawn(async move { MemberExit { id, status: child.wait().await, ran: begun.elapsed() } });
        Ok(())
    }

    /// Restarts each member that is down, if `is_wanted` accepts the time at which its restart is due.
    pub fn start_again(&mut self, is_wanted: impl Fn(Option<Instant>) -> bool) -> anyhow::Result<()> {
        let members = self.members;
        for member in members {
            if !self.inputs.contains_key(&member.id) && is_wanted(self.due.get(&member.id).copied()) {
                self.start(member)?;
                self.report(format_args!("member {} restarted", member.id));
            }
        }
        Ok(())
    }

    /// Reports an exit, with the end of the member's log after a failure.
    pub fn report_exit(&mut self, ended: &MemberExit) {
        self.inputs.remove(&ended.id);
        let member = &self.members[usize::from(ended.id) - 1];
        let how = match &ended.status {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        self.report(format_args!("member {} exited ({how}); its log is {}", ended.id, member.log.display()));
        if !matches!(&ended.status, Ok(status) if status.success()) {
            for line in last_lines(&member.log) {
                self.report(format_args!("    {line}"));
            }
        }
    }

    /// Prints a line. Errors are ignored: the members run without a reader, too.
    pub fn report(&self, line: Arguments<'_>) {
        if self.is_json {
            drop(writeln!(std::io::stderr(), "{line}"));
        } else {
            drop(print_line(line));
        }
    }

    pub fn schedule_restart(&mut self, ended: &MemberExit) {
        let pause = self.pauses.entry(ended.id).or_default().after(ended.ran);
        self.due.insert(ended.id, Instant::now() + pause);
    }

    pub async fn stop(mut self) {
        self.inputs.clear();
        let all_ended = async { while self.running.join_next().await.is_some() {} };
        if timeout(STOP_WAIT, all_ended).await.is_err() {
            eprintln!("quorate local: {} members did not stop in time; killing them", self.running.len());
        }
        self.running.shutdown().await;
    }
}

/// Returns the last lines of a log, which tell why a server exited.
fn last_lines(log: &Path) -> Vec<String> {
    let Ok(mut file) = fs::File::open(log) else { return Vec::new() };
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let mut text = Vec::new();
    let start = SeekFrom::Start(length.saturating_sub(LAST_BYTES));
    if file.seek(start).and_then(|_| file.read_to_end(&mut text)).is_err() {
        return Vec::new();
    }
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].iter().map(|line| (*line).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_backoff_grows_only_on_startup_failures() {
        let mut pause = Backoff::default();
        let mut after = |ran_ms| pause.after(Duration::from_millis(ran_ms)).as_millis();
        assert_eq!([0, 300, 9_999].map(&mut after), [200, 400, 800]);
        assert_eq!([10_000, 0].map(&mut after), [200, 400], "it ran for a while");
        assert_eq!((0..9).map(|_| after(0)).max(), Some(10_000));
    }
}
