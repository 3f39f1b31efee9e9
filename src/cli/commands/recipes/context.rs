//! What the commands share: their options, the session, the time limit, signals, output and exit statuses.

use std::ffi::OsString;
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use quorate_recipes::{Changes, Session, StreamExt as _};
use serde_json::Value;
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout_at};
use zookeeper_client::Acl;

use super::session::open_session;
use crate::arguments::time::parse_duration;
use crate::commands::shell::{acl_text, hints};
use crate::connection::{ConnectionArgs, Endpoint};
use crate::stop_signals::StopSignals;
use crate::terminal::output::{self, StdoutError, say};
use quorate_client::connect_string::ConnectString;

/// The exit status if there is no such value, version, holder or leader.
const NO: u8 = 1;
const LOST: u8 = 123;
const TIMED_OUT: u8 = 124;
const FAILED: u8 = 125;
/// The exit status after a signal is its number plus this.
pub(super) const SIGNALLED: u8 = 128;

/// The end of the help of each command.
const STATUSES: &str = "\
Exit status: that of COMMAND, or 1 no such value or version, 123 lost while COMMAND ran, 124 timeout, 125 another failure,
126 or 127 cannot run COMMAND.";

/// Returns the end of a command's help, with those of the examples that contain `command`.
pub(super) fn help(examples: &str, command: &str) -> String {
    let lines =
        examples.lines().filter(|line| line.contains(command)).map(|line| format!("  {}\n", line.trim()));
    format!("Examples:\n{}\n{STATUSES}", lines.collect::<String>())
}

/// The ensemble, and how to reach it.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "ensemble")]
pub struct ServerArgs {
    /// Requested session timeout: how long others wait for a process that has died.
    #[arg(long, default_value = "15s", value_name = "DURATION", value_parser = parse_duration)]
    pub session_timeout: Duration,
    /// ACL of the nodes that are created, as `scheme:id:permissions,…`; `auth::cdrwa` is your user [default: open to all].
    #[arg(long, value_parser = parse_acl)]
    acl: Option<Arc<[Acl]>>,
    /// Print JSON, one object in a line.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl ServerArgs {
    /// Opens a session below a chroot that exists.
    pub async fn open_session(&self, endpoint: &Endpoint) -> anyhow::Result<Session> {
        let session = open_session(endpoint, self.session_timeout).await?;
        if let Err(error) = session.check_chroot().await {
            session.close().await;
            return Err(error.into());
        }
        Ok(match &self.acl {
            Some(acl) => session.with_acl(acl),
            None => session,
        })
    }
}

/// The arguments that every command has.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct CommonArgs {
    /// Path of the node.
    #[arg(value_parser = parse_path)]
    pub path: String,
    /// Give up after this time, such as 30s or 5m; the time of COMMAND does not count [default: never].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    #[command(flatten)]
    pub server: ServerArgs,
}

/// A reason to end that has its own exit status.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stop {
    #[error("{0}")]
    No(String),
    /// The reason, and what has become of the command.
    #[error("{0}; {1}")]
    Lost(quorate_recipes::Error, String),
    #[error("timeout while waiting for {0}")]
    TimedOut(String),
    #[error("ended by {0}")]
    Signalled(Signal),
    #[error("cannot run {program}: {reason}")]
    CannotRun { program: String, reason: std::io::Error },
}

/// A running command of this program.
pub(super) struct Context {
    pub session: Session,
    pub path: String,
    pub is_json: bool,
    /// The named context of the session, which the user's command inherits.
    pub connection_context: Option<String>,
    pub signals: StopSignals,
    /// Whether the user's command was asked to end by a signal.
    pub is_interrupted: bool,
    servers: ConnectString,
    /// When `--timeout` ends.
    deadline: Option<Instant>,
}

impl CommonArgs {
    /// Runs `work` with a session, and closes that. `work` returns the exit status.
    pub fn run(&self, work: impl AsyncFnOnce(&mut Context) -> anyhow::Result<u8>) -> ExitCode {
        let status = self.run_in_session(work).unwrap_or_else(|error| report(&error));
        // After Ctrl-C, a shell aborts its script only if the program was terminated by SIGINT.
        if status == SIGNALLED + Signal::SIGINT as u8 {
            let _ = signal_hook::low_level::emulate_default_handler(Signal::SIGINT as i32);
        }
        ExitCode::from(status)
    }

    fn run_in_session(
        &self,
        work: impl AsyncFnOnce(&mut Context) -> anyhow::Result<u8>,
    ) -> anyhow::Result<u8> {
        let endpoint = self.server.connection.resolve()?;
        // A timeout of 0 leaves time for requests that need no waiting.
        let limit =
            self.timeout.map(|limit| if limit.is_zero() { self.server.session_timeout } else { limit });
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));

        let run = async {
            let opened = before(deadline, self.server.open_session(&endpoint)).await;
            let session = opened.with_context(|| format!("{endpoint}: no session within --timeout"))??;
            let signals = StopSignals::listen_unless_ignored().context("cannot listen for signals")?;
            let mut context = Context {
                session,
                path: self.path.clone(),
                is_json: self.server.json,
                connection_context: self.server.connection.context.clone().or(endpoint.context.clone()),
                signals,
                is_interrupted: false,
                servers: endpoint.servers.clone(),
                deadline,
            };

            let status = work(&mut context).await;
            context.session.close().await;
            status
        };

        // The worker keeps the session alive while this thread waits for a reader of its output.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .context("cannot start tasks")?;
        let status = runtime.block_on(run);
        runtime.shutdown_background();
        status
    }

    /// Returns whether the command must not wait for other clients.
    pub fn is_immediate(&self) -> bool {
        self.timeout.is_some_and(|limit| limit.is_zero())
    }
}

impl Context {
    /// Waits for a request, until the timeout or a signal.
    pub async fn wait<T>(
        &mut self,
        request: impl Future<Output = quorate_recipes::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            done = before(self.deadline, request) => Ok(done.ok_or_else(|| Stop::TimedOut(self.path.clone()))??),
            signal = self.signals.next() => Err(Stop::Signalled(signal).into()),
        }
    }

    /// Names the chroot before a change of data.
    pub fn note_chroot(&self) {
        crate::connection::note_chroot(&self.servers);
    }

    /// Names the chroot of a lock, which changes no data, only on a terminal: cron would mail the line after every job.
    pub fn hint_chroot(&self) {
        if crate::terminal::confirm::has_terminal() {
            self.note_chroot();
        }
    }

    /// Lifts the time limit, once the command has what it waited for.
    pub fn clear_timeout(&mut self) {
        self.deadline = None;
    }

    /// Prints each item of a stream, until the timeout, a signal, or the end of the reader.
    pub async fn follow<T>(
        &mut self,
        mut changes: Changes<T>,
        line: impl Fn(T) -> (String, Value),
    ) -> anyhow::Result<u8> {
        let mut closed = tokio::task::spawn_blocking(wait_until_output_is_closed);
        let print_all = async {
            while let Some(change) = self.wait(async { changes.next().await.transpose() }).await? {
                self.print(line(change))?;
            }
            Ok(0)
        };
        tokio::select! {
            status = print_all => status,
            Ok(true) = &mut closed => Err(StdoutError(ErrorKind::BrokenPipe.into()).into()),
        }
    }

    /// Prints a line as text or as JSON.
    pub fn print(&self, (text, json): (String, Value)) -> Result<(), StdoutError> {
        if self.is_json { say!("{json}") } else { say!("{text}") }
    }

    /// Prints data as it is, with a line break if it ends up on a terminal. As JSON, it joins these keys.
    pub fn print_data(&self, data: &[u8], keys: Value) -> Result<(), StdoutError> {
        if self.is_json {
            say!("{}", with_data(keys, data))
        } else if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            String::from_utf8_lossy(data).lines().try_for_each(|line| say!("{}", printable(line.as_bytes())))
        } else {
            output::print(data)
        }
    }
}

/// Blocks until standard output has no reader, as after `| head -1`. Returns false if the system cannot tell.
fn wait_until_output_is_closed() -> bool {
    let (stdout, closed) = (std::io::stdout(), PollFlags::POLLERR | PollFlags::POLLHUP);
    let mut polled = [PollFd::new(stdout.as_fd(), closed)];
    while poll(&mut polled, PollTimeout::NONE) == Err(Errno::EINTR) {}
    polled[0].revents().is_some_and(|events| events.intersects(closed))
}

/// Prints a warning. `eprintln!` would panic on a closed pipe, while a command may be running.
pub(super) fn warn(message: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "quorate: {message}");
}

/// Returns `None` if the deadline comes first.
async fn before<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}

/// Prints why a command has failed, and returns its exit status.
fn report(error: &anyhow::Error) -> u8 {
    let status = match error.downcast_ref() {
        Some(Stop::Signalled(signal)) => return SIGNALLED + *signal as u8,
        Some(Stop::No(_)) => NO,
        Some(Stop::Lost(..)) => LOST,
        Some(Stop::TimedOut(_)) => TIMED_OUT,
        Some(Stop::CannotRun { reason, .. }) if reason.kind() == ErrorKind::NotFound => 127,
        Some(Stop::CannotRun { .. }) => 126,
        None if error.downcast_ref().is_some_and(StdoutError::is_broken_pipe) => return FAILED,
        None => FAILED,
    };
    warn(format_args!("{error:#}"));
    status
}

/// Returns data as one line, with control characters escaped.
pub(super) fn printable(data: &[u8]) -> String {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    String::from_utf8_lossy(data).chars().map(escape).collect()
}

/// Adds data to a JSON object: as `data` if it is UTF-8, or else as `dataBase64` and the shell's `base64`.
pub(super) fn with_data(mut object: Value, data: &[u8]) -> Value {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    match str::from_utf8(data) {
        Ok(text) => object["data"] = text.into(),
        Err(_) => {
            object["base64"] = BASE64_STANDARD.encode(data).into();
            object["dataBase64"] = object["base64"].clone();
        }
    }
    object
}

/// Like [`CommonArgs::run`], with an argument, or for none and for `-` the standard input. That is read first, since
/// it may take long. `work` writes the data.
pub(super) fn run_with_data(
    args: &CommonArgs,
    argument: Option<&OsString>,
    work: impl AsyncFnOnce(&mut Context, Vec<u8>) -> anyhow::Result<u8>,
) -> ExitCode {
    // After `--`, a dash is data. clap does not tell on which side an argument was.
    let mut options = std::env::args_os().take_while(|word| word != "--");
    let is_dash_input = options.any(|word| word == "-" || word == "--data=-");
    let argument = argument.filter(|argument| !(is_dash_input && *argument == "-"));
    let mut data = argument.cloned().unwrap_or_default().into_vec();
    if argument.is_none()
        && let Err(error) = std::io::stdin().read_to_end(&mut data).context("cannot read standard input")
    {
        return ExitCode::from(report(&error));
    }
    args.run(async |context| {
        context.note_chroot();
        work(context, data).await
    })
}

/// Returns the name of this process for other clients.
pub(super) fn own_name() -> String {
    let host = nix::unistd::gethostname().unwrap_or_default();
    format!("{}:{}", host.to_string_lossy(), std::process::id())
}

pub(super) fn parse_path(text: &str) -> Result<String, String> {
    quorate_base::path::validate(text).map(|()| text.to_owned()).map_err(|flaw| flaw.to_string())
}

fn parse_acl(text: &str) -> Result<Arc<[Acl]>, String> {
    let acl = acl_text::parse_acl(text).map_err(
        |_| "expected scheme:id:permissions with letters of cdrwa, such as auth::cdrwa,world:anyone:r",
    )?;
    hints::plain_password(text).map_or(Ok(acl.into()), Err)
}
