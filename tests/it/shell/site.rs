//! A server with an admin port, and a directory in which the shell runs.

use std::process::Command;

use quorate_core::tree::acl::digest_id;
use serde_json::Value;

use crate::testkit::client::Client;
use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};

/// The id of `bob:secret` in an ACL.
pub const BOB: &str = "digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=";

pub struct Site {
    pub port: u16,
    pub admin: u16,
    _server: Server,
    /// Has the files `super` and `bob` for `--auth-file`.
    pub dir: Dir,
}

impl Site {
    pub fn start() -> Site {
        let (dir, port, admin) = (Dir::new(), free_port(), free_port());
        let config = format!(
            "dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\nadmin.rateLimiterIntervalInMS=0\n\
             extendedTypesEnabled=true\nforceSync=no\nDigestAuthenticationProvider.superDigest={}\n",
            dir.data(),
            digest_id("super:secret")
        );
        dir.write("super", "super:secret\n");
        dir.write("bob", "bob:secret\n");
        Site { port, admin, _server: Server::start(&dir, &config, &[]), dir }
    }

    pub fn client(&self) -> Client {
        Client::connect(self.port)
    }

    /// Returns the operand for a subtree of this server.
    pub fn url(&self, path: &str) -> String {
        format!("zk://127.0.0.1:{}{path}", self.port)
    }

    /// Returns the program with a subcommand for this server, below a chroot that may be empty.
    pub fn program(&self, subcommand: &str, chroot: &str) -> Command {
        let mut command = program();
        command.current_dir(self.dir.path("")).env("TMPDIR", self.dir.path("")).env_remove("VISUAL");
        command.args([subcommand, "--server", &format!("127.0.0.1:{}{chroot}", self.port)]);
        command.args(["--admin", &self.admin.to_string()]);
        command
    }

    /// Runs the shell with these arguments, which are separated by spaces.
    pub fn shell(&self, arguments: &str) -> ProgramOutput {
        self.shell_with_input(arguments, "")
    }

    pub fn shell_with_input(&self, arguments: &str, input: &str) -> ProgramOutput {
        let mut command = self.program("shell", "");
        command.args(arguments.split(' '));
        super::run(command, input)
    }

    /// Returns the standard output of a shell that must succeed.
    pub fn ok(&self, arguments: &str) -> String {
        self.shell(arguments).expect_success()
    }

    pub fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("--json {arguments}"))).unwrap()
    }

    /// Runs commands that must all succeed, with all permissions.
    pub fn prepare(&self, commands: &[&str]) {
        let mut command = self.program("shell", "");
        command.args(["--auth-file", "super"]).args(commands.iter().flat_map(|command| ["-e", command]));
        super::run(command, "").expect_success();
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path(name)).unwrap()
    }
}

#[track_caller]
pub fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in\n{text}");
}
