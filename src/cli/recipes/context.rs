//! What the commands share: their options, the session, the time limit, signals, output and exit statuses.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::Signal;
use quorate_recipes::{Changes, Session, StreamExt as _};
use serde_json::Value;
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout_at};

use crate::connect_string::ConnectString;
use crate::output::{self, StdoutError, say};
use crate::stop_signals::StopSignals;
use crate::transport::TransportArgs;
use quorate_client::transport::Transport;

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
    /// Servers as `host:port,…[/chroot]`.
    #[arg(long, env = "QUORATE_SERVER", default_value = "localhost:2181", value_name = "HOSTS", value_parser = ConnectString::parse)]
    server: ConnectString,
    /// Requested session timeout: how long others wait for a process that has died.
    #[arg(long, default_value = "15s", value_name = "DURATION", value_parser = parse_duration)]
    session_timeout: Duration,
    /// Print JSON, one object in a line.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub transport: TransportArgs,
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
    #[error("{0}; stopped the command")]
    Lost(quorate_recipes::Error),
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
    pub signals: StopSignals,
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
        let transport = self.server.transport.read()?;
        // A timeout of 0 leaves time for requests that need no waiting.
        let limit =
            self.timeout.map(|limit| if limit.is_zero() { self.server.session_timeout } else { limit });
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));

        let run = async {
            let opened = before(deadline, open_session(&self.server, transport)).await;
            let session =
                opened.with_context(|| format!("{}: no session within --timeout", self.server.server))??;
            let signals = StopSignals::listen().context("cannot listen for signals")?;
            let mut context =
                Context { session, path: self.path.clone(), is_json: self.server.json, signals, deadline };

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

/// Opens a session, for which it tries until the session's timeout has passed.
pub async fn open_session(args: &ServerArgs, transport: Transport) -> anyhow::Result<Session> {
    let (servers, connector) = (args.server.to_string(), Session::connector(args.session_timeout));
    // With TLS, a session lasts only as long as its tunnel.
    let shared = Arc::new((transport, args.server.clone(), Mutex::new(None)));

    let connect = move || {
        let (shared, connector) = (Arc::clone(&shared), connector.clone());
        async move {
            let (transport, servers, kept) = &*shared;
            let (client, tunnel) = transport.open(connector, &servers.hosts().join(",")).await?;
            *kept.lock().expect("no holder panics") = tunnel;
            match servers.chroot.as_str() {
                "" => Ok(client),
                chroot => client
                    .chroot(chroot)
                    .map_err(|_| zookeeper_client::Error::BadArguments(&"invalid chroot")),
            }
        }
    };
    let session = Session::connect_with(connect).await.with_context(|| servers)?;
    Ok(session.with_throttle_listener(warn_of_throttling))
}

/// Prints once why the command makes no progress.
fn warn_of_throttling(path: &str) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        eprintln!("quorate: request for {path} refused ({}); retrying", output::THROTTLE_CAUSES)
    });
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

    /// Lifts the time limit, once the command has what it waited for.
    pub fn clear_timeout(&mut self) {
        self.deadline = None;
    }

    /// Prints each item of a stream, until the timeout or a signal.
    pub async fn follow<T>(
        &mut self,
        mut changes: Changes<T>,
        line: impl Fn(T) -> (String, Value),
    ) -> anyhow::Result<u8> {
        while let Some(change) = self.wait(async { changes.next().await.transpose() }).await? {
            self.print(line(change))?;
        }
        Ok(0)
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
        Some(Stop::Lost(_)) => LOST,
        Some(Stop::TimedOut(_)) => TIMED_OUT,
        Some(Stop::CannotRun { reason, .. }) if reason.kind() == std::io::ErrorKind::NotFound => 127,
        Some(Stop::CannotRun { .. }) => 126,
        None if error.downcast_ref().is_some_and(StdoutError::is_broken_pipe) => return FAILED,
        None => FAILED,
    };
    eprintln!("quorate: {error:#}");
    status
}

/// Returns data as one line, with control characters escaped.
pub(super) fn printable(data: &[u8]) -> String {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    String::from_utf8_lossy(data).chars().map(escape).collect()
}

/// Adds data to a JSON object: as `data` if it is UTF-8, or else as `dataBase64`.
pub(super) fn with_data(mut object: Value, data: &[u8]) -> Value {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    match str::from_utf8(data) {
        Ok(text) => object["data"] = text.into(),
        Err(_) => object["dataBase64"] = BASE64_STANDARD.encode(data).into(),
    }
    object
}

/// Like [`CommonArgs::run`], with an argument, or else the standard input. That is read first, since it may take long.
pub(super) fn run_with_data(
    args: &CommonArgs,
    argument: Option<&OsString>,
    work: impl AsyncFnOnce(&mut Context, Vec<u8>) -> anyhow::Result<u8>,
) -> ExitCode {
    let mut data = argument.cloned().unwrap_or_default().into_vec();
    if argument.is_none()
        && let Err(error) = std::io::stdin().read_to_end(&mut data).context("cannot read standard input")
    {
        return ExitCode::from(report(&error));
    }
    args.run(async |context| work(context, data).await)
}

/// Returns the name of this process for other clients.
pub(super) fn own_name() -> String {
    let host = nix::unistd::gethostname().unwrap_or_default();
    format!("{}:{}", host.to_string_lossy(), std::process::id())
}

fn parse_path(text: &str) -> Result<String, String> {
    quorate_base::path::validate(text).map(|()| text.to_owned()).map_err(|flaw| flaw.to_string())
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let units = [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0), ("", 1.0)];
    let seconds =
        units.iter().find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor));
    let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    duration.ok_or_else(|| "expected a number with the unit ms, s, m or h, such as 30s".to_owned())
}
