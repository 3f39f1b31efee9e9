//! The connection to the agent on a machine, over the user's own `ssh` and `sudo`.
//!
//! Invariants:
//! * no argument has a secret, and no option changes how `ssh` checks a host's key;
//! * the agent, and with it the machine's lock, lasts as long as the connection.
//!
//! See also: the other end (`agent`).

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, PipeReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_base::text::printable;
use quorate_security::Secret;
use serde::de::DeserializeOwned;

use crate::commands::setup::agent::protocol::{HEARTBEAT, MARK, Reply, Request, VERSION};
use crate::terminal::confirm::has_terminal;
use crate::terminal::password::prompt_password;

/// Gets root's shell, which then reads [`START_AGENT`]. The login shell may be of any kind, so this has no special character.
const BECOME_ROOT: &str = "sudo -S -p @quorate:password sh -c 'exec 2>&1; echo; echo @quorate:root; read -r script && eval \"$script\"'";
/// Starts the installed program as the agent, or else an upload. It is one line, after the variable `version`.
const START_AGENT: &str = "\
    copy=; trap 'rm -f $copy' EXIT; trap exit HUP INT PIPE TERM; program=/usr/bin/quorate; \
    until [ \"$($program setup service protocol <&- 2>&-)\" = $version ]; do \
      echo @quorate:program; read -r size || exit; \
      copy=${copy:-/usr/bin/.quorate-agent-$$} && head -c $size >$copy && chmod 755 $copy || exit; \
      program=$copy; \
    done; \
    echo @quorate:agent; $program setup service serve";
/// The most lines of `ssh` and `sudo` that an error quotes.
const QUOTED_LINES_MAX: usize = 3;

/// The password of `sudo`, once the user has typed it.
#[derive(Default)]
pub struct SudoPassword(Option<Secret>);

pub struct Connection {
    pub host: String,
    /// The build that was uploaded as the agent.
    pub agent: Option<PathBuf>,
    ssh: Child,
    /// The output of `ssh`, with its own errors.
    output: BufReader<PipeReader>,
    /// The thread that writes to `ssh`, and its queue. If that is full, the caller waits.
    writer: Option<(SyncSender<Message>, JoinHandle<()>)>,
    /// The latest lines that are not the agent's, for an error.
    noise: Vec<String>,
    /// The agent's warnings so far. Each report would repeat some.
    warnings: BTreeSet<String>,
}

/// A line for the agent, and the file whose bytes follow it.
struct Message(String, Option<File>);

impl Drop for Connection {
    /// Waits for the agent's end, so that the machine is unlocked, and has no copy left.
    fn drop(&mut self) {
        match self.writer.take() {
            Some((queue, thread)) => {
                drop(queue);
                drop(thread.join());
            }
            None => drop(self.ssh.stdin.take()),
        }
        drop(self.ssh.wait());
    }
}

impl Connection {
    /// Starts the agent on `host`, which locks that machine. The first of the `builds` that can be the agent is uploaded,
    /// unless the installed program can.
    pub fn open(host: &str, builds: &[PathBuf], password: &mut SudoPassword) -> anyhow::Result<Connection> {
        let (output, sink) = io::pipe()?;
        let mut command = Command::new("ssh");
        command.args([
            "-T",
            "-o",
            "ConnectTimeout=10",
            "-o",
            "ServerAliveInterval=5",
            "-o",
            "LogLevel=ERROR",
        ]);
        command.args(["--", host, BECOME_ROOT]).stdin(Stdio::piped()).stdout(sink.try_clone()?).stderr(sink);
        let ssh = command.spawn().context("cannot run ssh")?;
        drop(command);

        let (host, output, (noise, warnings)) = (host.to_owned(), BufReader::new(output), Default::default());
        let mut connection = Connection { host, agent: None, ssh, output, writer: None, noise, warnings };
        connection.start_agent(builds, password)?;

        let (queue, messages) = mpsc::sync_channel(1);
        let input = connection.ssh.stdin.take().expect("it is piped");
        connection.writer = Some((queue, std::thread::spawn(move || drop(write_messages(input, &messages)))));
        connection.receive::<()>()?;
        Ok(connection)
    }

    fn start_agent(&mut self, builds: &[PathBuf], password: &mut SudoPassword) -> anyhow::Result<()> {
        let (mut builds, mut has_tried_password) = (builds.iter(), false);
        loop {
            let (line, file) = match self.read_prompt()?.as_str() {
                "password" => {
                    let line =
                        password.for_host(&self.host, has_tried_password.then_some("wrong password"))?;
                    has_tried_password = true;
                    (line, None)
                }
                "root" => (format!("version={VERSION}; {START_AGENT}"), None),
                "program" => {
                    let build = builds.next().with_context(|| {
                        let version = env!("CARGO_PKG_VERSION");
                        format!("this program does not run there; pass --program with a build of {version} for that machine")
                    })?;
                    let file =
                        File::open(build).with_context(|| format!("cannot read {}", build.display()))?;
                    self.agent = Some(build.clone());
                    (file.metadata()?.len().to_string(), Some(file))
                }
                _ => return Ok(()),
            };

            // If the other end is gone, its last words say more than this error.
            drop(write_message(self.ssh.stdin.as_mut().expect("it is piped"), Message(line, file)));
        }
    }

    /// Returns the word after the next mark. The prompt of `sudo` ends no line.
    fn read_prompt(&mut self) -> anyhow::Result<String> {
        let (mut line, mut byte) = (Vec::new(), [0]);
        while self.output.read(&mut byte)? == 1 {
            line.push(byte[0]);
            if line.ends_with(b"@quorate:password") {
                return Ok("password".to_owned());
            }
            if byte[0] == b'\n' {
                let text = String::from_utf8_lossy(&std::mem::take(&mut line)).trim().to_owned();
                match text.strip_prefix(MARK) {
                    Some(word) => return Ok(word.to_owned()),
                    None => self.noise.push(text),
                }
            }
        }
        Err(self.ended())
    }

    pub fn call<T: DeserializeOwned>(&mut self, request: &Request) -> anyhow::Result<T> {
        self.send(request, None)?;
        self.receive()
    }

    /// Sends the file at `path`, after the request that `request` makes from its size.
    pub fn upload(&mut self, path: &Path, request: impl FnOnce(u64) -> Request) -> anyhow::Result<()> {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        self.send(&request(file.metadata()?.len()), Some(file))?;
        self.receive()
    }

    /// Copies the machine's program into `target`.
    pub fn download_program(&mut self, mut target: &File) -> anyhow::Result<()> {
        let size: u64 = self.call(&Request::SendProgram)?;
        ensure!(io::copy(&mut self.output.by_ref().take(size), &mut target)? == size, self.ended());
        Ok(())
    }

    /// Sends a request without waiting for its reply, so that several machines can work at once.
    pub fn send(&mut self, request: &Request, file: Option<File>) -> anyhow::Result<()> {
        // If the thread has ended, `receive` finds out why.
        let (queue, _) = self.writer.as_ref().expect("the connection is open");
        drop(queue.send(Message(serde_json::to_string(request)?, file)));
        Ok(())
    }

    pub fn receive<T: DeserializeOwned>(&mut self) -> anyhow::Result<T> {
        let reply: Reply = loop {
            let mut line = Vec::new();
            if self.output.read_until(b'\n', &mut line)? == 0 {
                return Err(self.ended());
            }
            match line.strip_prefix(MARK.as_bytes()) {
                Some(json) => {
                    break serde_json::from_slice(json).context("cannot read the machine's reply")?;
                }
                None => self.noise.push(String::from_utf8_lossy(&line).trim().to_owned()),
            }
        };

        self.noise.clear();
        for line in reply.warnings.lines() {
            if self.warnings.insert(line.to_owned()) {
                eprintln!("{}: {}", self.host, printable(line));
            }
        }
        Ok(serde_json::from_value(reply.result.map_err(|error| anyhow!(printable(&error)))?)?)
    }

    fn ended(&mut self) -> anyhow::Error {
        self.noise.retain(|line| !line.is_empty());
        match &self.noise[self.noise.len().saturating_sub(QUOTED_LINES_MAX)..] {
            [] => anyhow!("the connection has ended"),
            lines => anyhow!(printable(&lines.join("; "))),
        }
    }
}

impl SudoPassword {
    /// Returns the password for `host`. It asks the user the first time, and after a `failure`.
    fn for_host(&mut self, host: &str, failure: Option<&str>) -> anyhow::Result<String> {
        if let (Some(known), None) = (&self.0, failure) {
            return Ok(known.reveal().to_owned());
        }
        if !has_terminal() {
            bail!("sudo needs a password, and there is no terminal to ask on");
        }
        failure.iter().for_each(|failure| eprintln!("{host}: {failure}"));
        let typed = prompt_password(&format!("[sudo] password for {host}: "));
        eprintln!();
        if typed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
            return Err(crate::terminal::output::Interrupted.into());
        }
        Ok(self.0.insert(Secret::new(typed.context("cannot read a password")?)).reveal().to_owned())
    }
}

/// Writes the messages, and an empty line whenever there has been none for a while.
fn write_messages(mut input: ChildStdin, messages: &mpsc::Receiver<Message>) -> io::Result<()> {
    loop {
        match messages.recv_timeout(HEARTBEAT) {
            Ok(message) => write_message(&mut input, message)?,
            Err(RecvTimeoutError::Timeout) => input.write_all(b"\n")?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

fn write_message(input: &mut ChildStdin, Message(line, file): Message) -> io::Result<()> {
    input.write_all(format!("{line}\n").as_bytes())?;
    file.map_or(Ok(()), |mut file| io::copy(&mut file, input).map(drop))
}
