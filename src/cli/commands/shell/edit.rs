//! Data that is not typed on the command line: `edit`, and `--file` of `create` and `set`.
//!
//! Invariants:
//! * `edit` writes only if the node is unchanged since it was read; otherwise the edited text stays in a file.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use zookeeper_client::{Error, Stat};

use super::connection::StdinUse;
use super::execute::CommandRunner;
use super::output::{CommandError, CommandOutput, FailureCode};
use super::zkcli_format::{self, error_on};
use quorate_base::text::{DATA_BYTES_MAX, read_at_most};
use quorate_core::proto::frame::FRAME_BYTES_MAX;

/// Bytes of a request that are not its data, for a usual path and ACL.
const REQUEST_BYTES: usize = 1_024;

impl CommandRunner<'_> {
    /// Returns the data of `create` or `set`: the content of `--file`, or else the argument.
    pub(super) fn data(&self) -> anyhow::Result<Vec<u8>> {
        match self.command.value("-file") {
            None => Ok(self.command.word(1).into()),
            Some("-") => {
                read_at_most(self.connection.stdin()?, DATA_BYTES_MAX).context("cannot read standard input")
            }
            Some(file) => File::open(file)
                .and_then(|file| read_at_most(file, DATA_BYTES_MAX))
                .with_context(|| format!("cannot read {file}")),
        }
    }

    /// Returns zkCli's message for a failed write. A server closes the connection after a request that is too large, so
    /// for data from a file the message names that reason.
    pub(super) fn write_error(&self, error: &Error, data: &[u8]) -> CommandError {
        let mut failure = zkcli_format::error(error, self.path());
        let is_large = data.len() + REQUEST_BYTES > FRAME_BYTES_MAX as usize;
        if is_large && self.command.has("-file") && failure.code == Some(FailureCode::ConnectionLoss) {
            failure.message +=
                &format!("\n{} bytes of data may exceed the servers' jute.maxbuffer", data.len());
        }
        failure
    }

    pub(super) async fn edit(&self) -> Result<CommandOutput, CommandError> {
        let (old, stat) = self.client.get_data(self.path()).await.map_err(error_on(self.path()))?;

        // The extension selects the editor's syntax. Only the user can read the file.
        let extension = Path::new(self.path()).extension().and_then(|extension| extension.to_str());
        let extension =
            extension.filter(|text| text.len() < 16 && text.chars().all(|c| c.is_ascii_alphanumeric()));
        let suffix = format!(".{}", extension.unwrap_or("txt"));
        let file = tempfile::Builder::new().prefix("quorate-edit-").suffix(&suffix).tempfile();
        let file = file.and_then(|mut file| file.write_all(&old).map(|()| file.into_temp_path()));
        let file = file.context("cannot create a file for the editor; TMPDIR names its directory")?;

        let edited = self.run_editor(&file);
        let mut new = std::fs::read(&file).context("cannot read the edited file")?;
        // Editors end the last line, which would change a value such as a number or an address.
        if !old.ends_with(b"\n") && new.ends_with(b"\n") {
            new.pop();
        }
        if new == old {
            edited?;
            return Ok(CommandOutput::err("Not changed").field("changed", false));
        }

        // From here on the file is the only copy of the user's work, even if this command is cancelled.
        let file = file.keep().context("cannot keep the edited file")?;
        let written = match edited {
            Ok(()) => self.write_if_unchanged(&new, &stat).await,
            Err(error) => Err(error.into()),
        };
        if let Err(failure) = written {
            let message =
                format!("{}\nyour text is in {}; `set --file` stores it", failure.message, file.display());
            return Err(CommandError { message, ..failure });
        }
        let _ = std::fs::remove_file(file);
        Ok(CommandOutput::err(format!("Changed {} on {}", self.path(), self.connection.endpoint))
            .field("changed", true))
    }

    fn run_editor(&self, file: &Path) -> anyhow::Result<()> {
        let named = ["VISUAL", "EDITOR"]
            .iter()
            .filter_map(|name| std::env::var(name).ok())
            .find(|editor| !editor.is_empty());
        let editor = named.unwrap_or_else(|| "vi".to_owned());

        // As in git, the variable is a command line, such as `code --wait`.
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(file);
        if self.connection.stdin_use == StdinUse::Script {
            command.stdin(Stdio::null());
        }
        let status = command.status().with_context(|| format!("cannot run the editor {editor}"))?;
        ensure!(status.success(), "the editor {editor} ended with {status}; the node is not changed");
        Ok(())
    }

    async fn write_if_unchanged(&self, data: &[u8], old: &Stat) -> Result<(), CommandError> {
        // A node that was deleted and recreated may have the same version.
        let now = self.client.check_stat(self.path()).await.map_err(error_on(self.path()))?;
        let written = match now.is_some_and(|now| now.czxid == old.czxid) {
            true => self.client.set_data(self.path(), data, Some(old.version)).await,
            false => Err(Error::BadVersion),
        };
        written.map(drop).map_err(|error| match zkcli_format::error(&error, self.path()) {
            failure if error == Error::BadVersion => CommandError {
                message: format!("{} has changed while you edited it", self.path()),
                ..failure
            },
            failure => failure,
        })
    }
}

impl super::connection::Connection {
    /// Returns standard input for data, unless the commands come from there.
    pub fn stdin(&self) -> anyhow::Result<io::Stdin> {
        match self.stdin_use {
            StdinUse::Data => Ok(io::stdin()),
            StdinUse::Script | StdinUse::Terminal => {
                bail!("the commands come from standard input; name a file, or give the command as arguments")
            }
        }
    }
}
