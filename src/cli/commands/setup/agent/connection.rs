//! The agent's end of the connection: standard input and output.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, Write};
use std::os::fd::AsFd as _;

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, poll};
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout};
use serde_json::Value;

use super::protocol::{MARK, Reply, Request};
use super::requests::Agent;

/// The silence after which the agent ends. Otherwise a laptop that has lost its network would keep the lock for hours.
const SILENCE_MAX_MS: u16 = 60_000;

/// Standard input, with a timeout.
struct Input(File);

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)], SILENCE_MAX_MS)? {
            0 => Err(io::ErrorKind::TimedOut.into()),
            _ => self.0.read(buffer),
        }
    }
}

/// Replies to requests until the connection ends. The first reply, which has no request, says whether the agent has its
/// lock.
pub fn serve() -> anyhow::Result<()> {
    let mut input = BufReader::new(Input(io::stdin().as_fd().try_clone_to_owned()?.into()));
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);

    let mut agent = match Agent::lock() {
        Ok(agent) => agent,
        Err(error) => return send(&mut output, String::new(), Err(error)),
    };

    // No step writes to the connection, so none fails halfway when that is lost.
    let (null, mut warnings) =
        (File::options().read(true).write(true).open("/dev/null")?, agent.scratch_file()?);
    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    dup2_stderr(&warnings)?;
    send(&mut output, String::new(), Ok(Value::Null))?;

    loop {
        let mut line = String::new();
        if input.read_line(&mut line)? == 0 {
            return Ok(());
        }
        if line.trim().is_empty() {
            continue;
        }

        let request: Request = serde_json::from_str(&line).context("cannot parse the request")?;
        let mut attachment = None;
        let result = agent.on_request(request, &mut input, &mut attachment);
        send(&mut output, take_text(&mut warnings)?, result)?;
        if let Some(mut file) = attachment {
            io::copy(&mut file, &mut output)?;
        }
    }
}

fn send(output: &mut impl Write, warnings: String, result: anyhow::Result<Value>) -> anyhow::Result<()> {
    let reply = Reply { warnings, result: result.map_err(|error| format!("{error:#}")) };
    Ok(output.write_all(format!("\n{MARK}{}\n", serde_json::to_string(&reply)?).as_bytes())?)
}

/// Returns the contents of a file, and empties it.
fn take_text(file: &mut File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    file.set_len(0)?;
    file.rewind()?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Copies the `size` bytes that follow a request. It reads them all even if `target` fails, so the next request is whole.
pub fn receive(input: &mut dyn Read, size: u64, target: io::Result<&File>) -> anyhow::Result<()> {
    let mut body = input.take(size);
    let written = target.and_then(|mut file| io::copy(&mut body, &mut file).and_then(|_| file.sync_all()));
    io::copy(&mut body, &mut io::sink())?;
    anyhow::ensure!(body.limit() == 0, "the connection has ended");
    Ok(written?)
}
