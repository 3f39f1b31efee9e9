//! The program on a pseudoterminal.
//!
//! Invariants:
//! * dropping the handle ends the program, and removes its history.
//!
//! See also: the commands (`shell`).

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::Child;
use std::sync::mpsc::{Receiver, channel};

use nix::pty::{Winsize, openpty};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::testkit::process::{Dir, program};
use crate::testkit::wait::TIMEOUT;

pub struct Terminal {
    child: Child,
    keys: File,
    screen: Receiver<String>,
    /// Output after the last part that was waited for.
    rest: String,
    /// Number of typed lines, which the prompt shows.
    lines: usize,
    dir: Dir,
}

impl Terminal {
    /// Starts the program with standard input, output and error on a terminal.
    pub fn open(arguments: &[&str]) -> Terminal {
        let size = Winsize { ws_row: 50, ws_col: 200, ws_xpixel: 0, ws_ypixel: 0 };
        let ends = openpty(&size, None).unwrap();
        let dir = Dir::new();

        let mut command = program();
        command
            .args(arguments)
            .env("TERM", "xterm")
            .env("NO_COLOR", "1")
            .env("XDG_STATE_HOME", dir.path("state"));
        command.stdin(ends.slave.try_clone().unwrap()).stdout(ends.slave.try_clone().unwrap());
        let child = command.stderr(ends.slave).spawn().unwrap();

        // `command` holds the program's end of the terminal, which must close when the program ends.
        drop(command);

        let mut reader = File::from(ends.master);
        let keys = reader.try_clone().unwrap();
        let (chunks, screen) = channel();
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];

            // Reading fails once the program's end is closed.
            while let Ok(length) = reader.read(&mut bytes) {
                if length == 0 || chunks.send(String::from_utf8_lossy(&bytes[..length]).into_owned()).is_err()
                {
                    return;
                }
            }
        });
        Terminal { child, keys, screen, rest: String::new(), lines: 0, dir }
    }

    /// Types a line after its prompt has appeared.
    pub fn line(&mut self, line: &str) {
        self.wait_for(&format!(") {}] ", self.lines));
        self.lines += 1;
        self.keys.write_all(format!("{line}\r").as_bytes()).unwrap();
    }

    /// Types the reply to a question.
    pub fn reply(&mut self, reply: &str) {
        self.wait_for("[y/N] ");
        self.keys.write_all(format!("{reply}\r").as_bytes()).unwrap();
    }

    /// Sends the signal of Ctrl-C. The key would not, since this is not the program's controlling terminal.
    pub fn interrupt(&self) {
        kill(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGINT).unwrap();
    }

    /// Waits until `part` appears on the screen, after the text that was awaited last. Returns the text between them.
    pub fn wait_for(&mut self, part: &str) -> String {
        loop {
            if let Some((before, after)) = self.rest.split_once(part) {
                let (before, after) = (before.to_owned(), after.to_owned());
                self.rest = after;
                return before;
            }
            match self.screen.recv_timeout(TIMEOUT) {
                Ok(chunk) => self.rest.push_str(&chunk),
                Err(_) => panic!("{part:?} is not on the screen, but\n{}", self.rest),
            }
        }
    }

    /// Waits for the program's end. Returns the rest of the screen, with plain line ends, and the exit status.
    pub fn end(mut self) -> (String, i32) {
        let status = self.child.wait().unwrap().code().unwrap();
        self.rest.extend(self.screen.iter());
        (self.rest.replace('\r', ""), status)
    }

    /// Returns the lines in the stored history.
    pub fn history(&self) -> String {
        std::fs::read_to_string(self.dir.path("state/quorate/shell_history")).unwrap()
    }

    /// Waits for the program's end, and returns its exit status.
    pub fn wait(&mut self) -> i32 {
        self.child.wait().unwrap().code().unwrap()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Errors are ignored: the process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
