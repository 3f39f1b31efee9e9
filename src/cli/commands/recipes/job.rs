//! A running command with all its descendants, as `quorate` controls it through a reaper.

use std::cell::{RefCell, RefMut};
use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, PipeWriter};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp, getsid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::descendants::{Descendants, Process, adopt_orphans, can_find_orphans};
use super::reaper::{self, Exit, Launch, POLL_INTERVAL, Report, send};
use super::terminal::{InterruptKey, is_hangup_of_group, own_foreground_group, pass_terminal};
use crate::stop_signals::is_heeded;

/// The time after which a process counts as having survived SIGKILL.
const KILL_WAIT: Duration = Duration::from_secs(3);

/// A command and its descendants. Dropping it kills only those in the command's process group, so that daemons live on.
pub(super) struct Job {
    /// It is waited for only in `drop`, so until then its id cannot be reused.
    reaper: Child,
    orders: PipeWriter,
    /// All reports so far. The channel closes when the reaper ends.
    reports: watch::Receiver<Vec<Report>>,
    descendants: RefCell<Descendants>,
    /// Present while the command runs in the group of this process.
    interrupt_key: RefCell<Option<InterruptKey>>,
}

/// Processes that SIGKILL has not ended, such as those of another user.
#[derive(Debug, thiserror::Error)]
#[error("cannot stop the command: it is still running{}", .0.iter().map(|id| format!(", process {id}")).collect::<String>())]
pub(super) struct Survivors(Vec<Pid>);

impl Job {
    /// Starts the reaper. The command will have these variables, and this input in place of the standard input.
    pub fn prepare(variables: Vec<(&str, String)>, input: Option<Vec<u8>>) -> io::Result<Job> {
        // If SIGCHLD stayed ignored, as a caller may leave it, the system would discard exit statuses.
        drop(signal(SignalKind::child())?);
        adopt_orphans();

        let ((its_orders, orders), (reports, its_reports)) = (io::pipe()?, io::pipe()?);
        fcntl(&its_orders, FcntlArg::F_SETFD(FdFlag::empty()))?;
        fcntl(&its_reports, FcntlArg::F_SETFD(FdFlag::empty()))?;

        // The file of the program may have been replaced during a long wait.
        let program =
            if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut reaper = Command::new(program)
            .arg0(reaper::NAME)
            .process_group(0)
            .envs(variables)
            .env(reaper::PIPES_VARIABLE, format!("{},{}", its_orders.as_raw_fd(), its_reports.as_raw_fd()))
            .stdin(if input.is_some() { Stdio::piped() } else { Stdio::inherit() })
            .spawn()?;

        // A command need not read its input.
        if let Some((mut stdin, input)) = reaper.stdin.take().zip(input) {
            std::thread::spawn(move || io::Write::write_all(&mut stdin, &input));
        }
        let (sender, received) = watch::channel(Vec::<Report>::new());
        std::thread::spawn(move || {
            for report in
                BufReader::new(reports).lines().map_while(|line| serde_json::from_str(&line.ok()?).ok())
            {
                sender.send_modify(|reports| reports.push(report));
            }
        });

        let descendants = RefCell::new(Descendants::of(Pid::from_raw(reaper.id().cast_signed())));
        Ok(Job { reaper, orders, reports: received, descendants, interrupt_key: RefCell::new(None) })
    }

    /// Starts the command, with its first time limit.
    pub async fn launch(&self, words: &[OsString], limit: Duration) -> io::Result<()> {
        // A process in the background that changes the terminal or writes to it would be stopped by this signal.
        SigSet::from(Signal::SIGTTOU).thread_block()?;

        let shared_group = own_foreground_group().filter(|_| can_find_orphans());
        self.descendants().shared_group = shared_group;
        if shared_group.is_none() && io::stdin().is_terminal() && io::stdout().is_terminal() {
            let _ = pass_terminal(|group| Some(group) == own_foreground_group(), self.group());
        }

        send(&self.orders, &Launch { words: words.to_vec(), limit, group: self.command_group().as_raw() });
        // Without a report, the command may have started and killed the reaper.
        if let Some(Report::CannotRun { errno }) = self.first_report(Some).await {
            return Err(io::Error::from_raw_os_error(errno));
        }

        // An earlier Ctrl-C may have missed the command, and is passed on.
        let is_interruptible = shared_group.is_some() && is_heeded(Signal::SIGINT);
        self.interrupt_key.replace(is_interruptible.then(InterruptKey::listen).and_then(Result::ok));
        Ok(())
    }

    /// Orders the reaper to kill all processes after `limit`. The next call replaces the order.
    pub fn kill_after(&self, limit: Duration) {
        send(&self.orders, &limit);
    }

    /// Returns whether such a limit has passed.
    pub fn is_overdue(&self) -> bool {
        self.reports.borrow().contains(&Report::Killing)
    }

    /// Waits for the end of the command itself; `None` if the reaper was killed first.
    pub async fn exit(&self) -> Option<Exit> {
        self.first_report(|report| if let Report::Ended(exit) = report { Some(exit) } else { None }).await
    }

    /// Sends a signal to all processes.
    pub fn signal(&self, signal: Signal) {
        // The terminal's signals reach the shared group by themselves, and many programs abort their cleanup at a second.
        let is_shared = self.descendants().shared_group.is_some();
        let has_reached_group = signal == Signal::SIGINT && self.take_ctrl_c()
            || signal == Signal::SIGHUP && is_shared && is_hangup_of_group();
        self.descendants().signal(signal, has_reached_group.then(getpgrp));
    }

    /// Returns whether Ctrl-C has reached both this process and the command since the last call.
    pub fn take_ctrl_c(&self) -> bool {
        self.interrupt_key.borrow_mut().as_mut().is_some_and(InterruptKey::take_press)
    }

    /// Waits until no process is left.
    pub async fn emptied(&self) {
        self.first_report(|report| (report == Report::Childless).then_some(())).await;
        while !self.running().is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until only daemons are left: processes in other sessions.
    pub async fn drained(&self) {
        // One search can miss a process that forks and exits.
        let mut empty_searches = 0;
        while empty_searches < 2 && timeout(POLL_INTERVAL, self.emptied()).await.is_err() {
            let is_daemon =
                |process: &Process| getsid(Some(process.id)).is_ok_and(|id| Ok(id) != getsid(None));
            empty_searches = if self.running().iter().all(is_daemon) { empty_searches + 1 } else { 0 };
        }
    }

    /// Returns whether dropping the job would kill a process.
    pub fn has_group_members(&self) -> bool {
        !self.group_members().is_empty()
    }

    /// Kills all processes, and waits until they are gone.
    pub async fn kill(&self) -> Result<(), Survivors> {
        // A reaper that was stopped with its group could not report.
        let _ = kill(self.group(), Signal::SIGCONT);

        let deadline = Instant::now() + KILL_WAIT;
        loop {
            let running = self.descendants().kill();
            if timeout(POLL_INTERVAL, self.emptied()).await.is_ok() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Survivors(running));
            }
        }
    }

    /// Takes the terminal back. Returns whether the job had it.
    pub fn reclaim_terminal(&self) -> bool {
        // An interactive shell that is killed leaves the terminal to a group without processes.
        let is_ours = |group: Pid| group == self.group() || killpg(group, None) == Err(Errno::ESRCH);
        pass_terminal(is_ours, getpgrp()) == Ok(true)
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.reaper.id().cast_signed())
    }

    fn command_group(&self) -> Pid {
        self.descendants().shared_group.unwrap_or(self.group())
    }

    fn group_members(&self) -> Vec<Pid> {
        let group = self.command_group();
        self.running().iter().filter(|process| process.group == group).map(|process| process.id).collect()
    }

    /// Kills the descendants in a shared group one by one, and then those that they have forked meanwhile.
    fn kill_group_members(&self) {
        let deadline = Instant::now() + KILL_WAIT;
        while self.group_members().into_iter().filter(|id| kill(*id, Signal::SIGKILL).is_ok()).count() > 0
            && Instant::now() < deadline
        {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn descendants(&self) -> RefMut<'_, Descendants> {
        let mut descendants = self.descendants.borrow_mut();
        descendants.is_reaper_dead = self.reports.has_changed().is_err();
        descendants
    }

    fn running(&self) -> Vec<Process> {
        self.descendants().running()
    }

    /// Waits for a report that `select` accepts; `None` if the reaper has ended without one.
    async fn first_report<T>(&self, select: impl Fn(Report) -> Option<T>) -> Option<T> {
        let find = |reports: &[Report]| reports.iter().copied().find_map(&select);
        find(&self.reports.clone().wait_for(|reports| find(reports).is_some()).await.ok()?)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.reclaim_terminal();
        if self.command_group() != self.group() {
            self.kill_group_members();
        }
        let _ = killpg(self.group(), Signal::SIGKILL);
        let _ = self.reaper.wait();
    }
}
