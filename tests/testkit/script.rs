//! Shell scripts that call `quorate`.

use std::process::Stdio;

use quorate::testing::Ensemble;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::process::{PROGRAM, isolated};
use super::slots::take_slot;
use super::wait::soon;

/// A command that prints a line, and ends with its input. Its child keeps the output open until it is killed.
pub const HOLD: &str = "-- sh -c 'tail -f /dev/null & echo holding $QUORATE_TOKEN; cat; kill $!'";

/// A shell script in which `quorate` uses the given servers.
pub struct Script {
    pub child: Child,
    pub lines: Lines<BufReader<ChildStdout>>,
}

impl Script {
    pub fn start(servers: &str, script: &str) -> Script {
        let program = std::path::Path::new(PROGRAM);
        let path = format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
        // A folder that this user may not search would turn "not found" into "permission denied".
        let folders = std::env::split_paths(&path).filter(|folder| folder.join(".").is_dir());
        let path = std::env::join_paths(folders).unwrap();

        let mut command = Command::from(isolated("sh"));
        command.args(["-c", script]).env("PATH", path).env("QUORATE_SERVER", servers);
        // In the foreground of a terminal, a command under a lock would share the process group of the tests.
        command.process_group(0);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        Script { lines: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// Starts `quorate` in place of the shell, and waits for its first line.
    pub async fn hold(servers: &str, arguments: &str) -> Script {
        let mut script = Script::start(servers, &format!("exec quorate {arguments}"));
        script.line().await;
        script
    }

    pub async fn line(&mut self) -> String {
        soon(self.lines.next_line()).await.unwrap().expect("the output has ended")
    }

    /// Waits until no process has the output open. Returns the rest of it, and the exit status.
    pub async fn end(mut self) -> (String, Option<i32>) {
        let mut output = String::new();
        while let Some(line) = soon(self.lines.next_line()).await.unwrap() {
            output += &(line + "\n");
        }
        (output, soon(self.child.wait()).await.unwrap().code())
    }

    pub async fn finish(mut self) -> (String, Option<i32>) {
        drop(self.child.stdin.take());
        self.end().await
    }
}

pub async fn output_of(servers: &str, script: &str) -> String {
    Script::start(servers, script).finish().await.0
}

pub fn start(members: usize) -> (Ensemble, String) {
    take_slot();
    let ensemble = Ensemble::start(members).unwrap();
    let servers = ensemble.connect_string();
    (ensemble, servers)
}
