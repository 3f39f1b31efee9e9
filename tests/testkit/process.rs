//! Server processes in directories of their own.
//!
//! Invariants:
//! * a process ends when its handle is dropped, and when this process ends;
//! * a log line at `warn` or `error` fails the test unless the test expects it, or a slow machine causes it.
//!
//! See also: requests to a server (`client`), several servers (`ensemble`).

use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::slots::take_slot;
use super::wait::{TIMEOUT, until};

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

static DIRS: AtomicU32 = AtomicU32::new(0);

/// Part of the warning about a large node, which a server logs if the test lasts until its next scan.
pub const LARGE_NODE: &str = "% of jute.maxbuffer";

/// The parts of each warning that depends on the speed of the machine.
const TIMING_WARNINGS: &[&[&str]] = &[
    &["slow log sync"],
    // Members start and stop one after the other, and a peer has not run for some seconds.
    &["member unreachable", "connection refused"],
    &["code=NoQuorum"],
    &["code=NoLeader"],
];

/// Returns a free port that no other call has returned, also in another process. It is outside of the system's range for
/// outgoing connections, so that a server can be restarted on its ports.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap();
    loop {
        match unused.next() {
            Some(port) if TcpListener::bind(("127.0.0.1", port)).is_ok() => return port,
            Some(_) => {}
            None => *unused = reserve_ports(),
        }
    }
}

/// Reserves a block of ports until this process ends, by a UDP socket on the first one.
fn reserve_ports() -> Range<u16> {
    const BLOCK: u16 = 100;
    let mut firsts = Vec::from_iter((10_000..28_000).step_by(BLOCK.into()));
    // The servers of a process that has just ended may still dial their peers, so each process begins elsewhere.
    let begin = std::process::id() as usize % firsts.len();
    firsts.rotate_left(begin);

    let reserve = |first: &u16| UdpSocket::bind(("127.0.0.1", *first)).map(std::mem::forget).is_ok();
    let first = firsts.into_iter().find(reserve).expect("a block of ports is free");
    first..first + BLOCK
}

/// The variable that Kubernetes sets in every container.
const IN_POD: &str = "KUBERNETES_SERVICE_HOST";

/// A directory with a subdirectory `data`.
pub struct Dir {
    root: PathBuf,
    is_temporary: bool,
}

impl Dir {
    /// Creates a directory that is removed when its handle is dropped.
    pub fn new() -> Dir {
        take_slot();
        let name = format!("it-{}-{}", std::process::id(), DIRS.fetch_add(1, Ordering::Relaxed));
        let mut dir = Dir::persistent(PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name));
        dir.is_temporary = true;
        dir
    }

    /// Creates a directory that outlives its handle, so that its logs can be read after a failure.
    pub fn persistent(root: PathBuf) -> Dir {
        std::fs::create_dir_all(root.join("data")).unwrap();
        Dir { root, is_temporary: false }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub fn data(&self) -> String {
        self.path("data").display().to_string()
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    pub fn remove(&self, name: &str) {
        let path = self.path(name);
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.unwrap();
    }

    pub fn names(&self, name: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.path(name)).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = std::fs::remove_dir_all(&self.root);
        }
    }
}

/// A running server.
pub struct Server {
    child: Child,
    log: Receiver<String>,
    seen: Vec<String>,
    pub(super) expected_warnings: Vec<String>,
}

impl Server {
    /// Starts a server and waits until it serves. `expected_warnings` has parts of the expected warnings.
    pub fn start(dir: &Dir, config: &str, expected_warnings: &[&str]) -> Server {
        let mut server = Server::spawn(dir, config, expected_warnings);
        server.wait_until_serving();
        server
    }

    pub fn wait_until_serving(&mut self) {
        self.wait_for_any(&["to=Standalone", "to=Leading", "to=Following", "to=Observing"]);
    }

    /// Starts a server without waiting for it.
    pub fn spawn(dir: &Dir, config: &str, expected_warnings: &[&str]) -> Server {
        Server::run(&mut command(dir, config), expected_warnings)
    }

    /// Starts a server with the environment of a Kubernetes pod.
    pub fn spawn_in_pod(dir: &Dir, config: &str, expected_warnings: &[&str]) -> Server {
        Server::run(command(dir, config).env(IN_POD, "10.96.0.1"), expected_warnings)
    }

    /// Starts a command that runs a server and writes its log to standard error.
    pub fn run(command: &mut Command, expected_warnings: &[&str]) -> Server {
        let mut child = command.spawn().unwrap();
        let errors = BufReader::new(child.stderr.take().unwrap());
        let (lines, log) = channel();
        std::thread::spawn(move || {
            for line in errors.lines() {
                let Ok(line) = line else { return };
                if lines.send(line).is_err() {
                    return;
                }
            }
        });
        let expected_warnings = expected_warnings.iter().map(|&part| part.to_owned()).collect();
        Server { child, log, seen: Vec::new(), expected_warnings }
    }

    /// Waits for a log line with this part.
    pub fn wait_for(&mut self, part: &str) {
        self.wait_for_any(&[part]);
    }

    fn wait_for_any(&mut self, parts: &[&str]) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.checked_duration_since(Instant::now());
            let Some(line) = left.and_then(|left| self.log.recv_timeout(left).ok()) else {
                panic!("the server never logged {parts:?}, but\n{}", self.seen.join("\n"));
            };
            self.seen.push(line);
            let line = self.seen.last().unwrap();
            if parts.iter().any(|part| line.contains(part)) {
                return;
            }
        }
    }

    /// Stops the server with SIGTERM. Fails if its log has an unexpected warning or error.
    pub fn stop(&mut self) -> ExitStatus {
        signal(self.child.id(), Signal::SIGTERM);
        let status = self.child.wait().unwrap();
        self.seen.extend(self.log.iter());
        let is_odd = |line: &&String| line.contains(" WARN ") || line.contains(" ERROR ");
        let is_timing =
            |line: &str| TIMING_WARNINGS.iter().any(|parts| parts.iter().all(|part| line.contains(part)));

        for line in self.seen.iter().filter(is_odd).filter(|line| !is_timing(line)) {
            assert!(
                self.expected_warnings.iter().any(|part| line.contains(part)),
                "unexpected log line: {line}"
            );
        }
        status
    }

    /// Replaces the configuration, and makes the server reload it.
    pub fn reload(&mut self, dir: &Dir, config: &str) {
        dir.write("zoo.cfg", &with_leader_silence(config));
        signal(self.child.id(), Signal::SIGHUP);
        self.wait_for("configuration reload");
    }

    /// Repeats `attempt` until a log line contains `part`, since some lines are logged at most once a second.
    pub fn retry_until_logged(&mut self, part: &str, mut attempt: impl FnMut()) {
        until(&format!("the server logs {part:?}"), || {
            if !self.has_logged(part) {
                attempt();
                self.seen.extend(self.log.try_iter());
            }
            if self.has_logged(part) { Ok(()) } else { Err(self.seen.join("\n")) }
        });
    }

    /// Returns whether a log line contains `part`, among those up to the last one that was waited for.
    pub fn has_logged(&self, part: &str) -> bool {
        self.seen.iter().any(|line| line.contains(part))
    }

    /// Like [`Server::has_logged`], for the lines at `error`.
    pub fn has_error(&self, part: &str) -> bool {
        self.seen.iter().any(|line| line.contains(" ERROR ") && line.contains(part))
    }

    /// Returns the largest resident memory so far.
    pub fn memory_mib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().strip_suffix(" kB").unwrap().parse::<u64>().unwrap() / 1_024
    }

    /// Suspends the process until `resume`.
    pub fn pause(&self) {
        signal(self.child.id(), Signal::SIGSTOP);
        // The threads stop one after the other.
        let threads = format!("/proc/{}/task", self.child.id());
        let runs = |thread: PathBuf| {
            let status = std::fs::read_to_string(thread.join("status")).unwrap_or_default();
            status.contains("State:") && !status.contains("State:\tT")
        };
        until("all threads have stopped", || {
            !std::fs::read_dir(&threads).unwrap().any(|thread| runs(thread.unwrap().path()))
        });
    }

    /// Resumes the process.
    pub fn resume(&self) {
        signal(self.child.id(), Signal::SIGCONT);
    }

    /// Waits until the server has ended by itself.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        until("the server exits", || self.child.try_wait().unwrap())
    }

    /// Ends the server with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Errors are ignored: the process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Exit status and output of a program that has ended.
pub struct ProgramOutput {
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
}

impl ProgramOutput {
    pub fn new(output: Output) -> ProgramOutput {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        ProgramOutput {
            status: output.status.code().unwrap(),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// Returns standard output. Fails unless the program succeeded.
    pub fn expect_success(self) -> String {
        assert_eq!(self.status, 0, "{}{}", self.stdout, self.stderr);
        self.stdout
    }

    /// Returns standard error. Fails unless the program ended with this status.
    pub fn expect_failure(self, status: i32) -> String {
        assert_eq!(self.status, status, "{}{}", self.stdout, self.stderr);
        self.stderr
    }
}

/// Returns the exit status and the output of a server that cannot start.
pub fn run_until_exit(dir: &Dir, config: &str) -> (Option<i32>, String) {
    let output = command(dir, config).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Returns the exit status and the output of `server` with these arguments and this home directory.
pub fn run_with(dir: &Dir, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = program();
    command.arg("server").args(arguments).current_dir(dir.path("")).env_remove("XDG_DATA_HOME");
    let output = command.env("HOME", dir.path("home")).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

/// Returns the command that runs a server with the `zoo.cfg` in `dir`.
pub fn server_command(dir: &Dir) -> Command {
    let mut command = program();
    command.args(["server", "--config"]).arg(dir.path("zoo.cfg"));
    command
}

/// Writes this configuration, and returns the command for [`Server::run`].
pub fn command(dir: &Dir, config: &str) -> Command {
    dir.write("zoo.cfg", &with_leader_silence(config));
    let mut command = server_command(dir);
    command.arg("--stop-with-stdin");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    // The tests themselves may run in a pod.
    command.env_remove(IN_POD);
    command
}

/// Returns `config` with a line that makes a learner wait all of `syncLimit` for a silent leader, if the machine may be busy.
/// By default, a leader that gets no processor for 2 s causes an election.
pub fn with_leader_silence(config: &str) -> String {
    const KEY: &str = "quorate.leaderSilenceInMs";
    const DEFAULT_TICK_MS: u64 = 3_000;
    let value = |key: &str| config.lines().rev().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let number = |key: &str| value(key)?.parse::<u64>().ok();

    match number("syncLimit").filter(|_| super::MAY_BE_BUSY && value(KEY).is_none()) {
        Some(ticks) => format!("{config}\n{KEY}={}\n", ticks * number("tickTime").unwrap_or(DEFAULT_TICK_MS)),
        None => config.to_owned(),
    }
}

/// Fails unless the shell lists nothing but `/zookeeper` below the root of these servers.
pub fn assert_no_nodes(hosts: &str) {
    let output = program().args(["shell", "--server", hosts, "ls", "/"]).output().unwrap();
    assert_eq!(ProgramOutput::new(output).expect_success(), "[zookeeper]\n");
}

pub fn signal(process: u32, signal: Signal) {
    kill(Pid::from_raw(process.try_into().unwrap()), signal).unwrap();
}

/// Returns a command for the program, without the developer's contexts and variables.
pub fn program() -> Command {
    isolated(PROGRAM)
}

/// The same for another executable, such as a shell that starts the program.
pub fn isolated(executable: impl AsRef<std::ffi::OsStr>) -> Command {
    take_slot();
    let mut command = Command::new(executable);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"QUORATE_"))
    {
        command.env_remove(name);
    }
    command.env("QUORATE_CONTEXTS_FILE", "/dev/null");
    command
}
