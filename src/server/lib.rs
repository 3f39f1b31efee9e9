//! Starts and stops a server: a replica with its disk, ports and clock.
//!
//! Invariants:
//! * clients are accepted only once the data is loaded, and nothing is acknowledged after a disk failure;
//! * SIGTERM ends the process within 2 s, with status 0 and with everything that was acknowledged on disk. With a
//!   temporary log, a snapshot adds to that time, and so does the wait for relays.
//!
//! See also: handling events (`replica`), sockets (`net`), files (`storage`).

mod clock;
pub mod config;
mod container;
mod exit;
pub mod handle;
pub mod limits;
mod logs;
mod monitors;
pub mod net;
mod probe;
pub mod recovery;
pub mod relay;
pub mod report;
mod runtime;
mod source;
mod startup;
mod systemd;
pub mod testing;

use std::path::PathBuf;
use std::process::ExitCode;

pub use clock::random_id;
pub use exit::{Failure, PortKind};
pub use runtime::memory::set_trim_hook;
pub use startup::limits::raise_open_files;
pub use startup::{check, config_pointer, memory_limit, misread_dirs};

use crate::config::ConfigError;

/// What a server and the load generator say about a build without optimization; `None` for other builds.
pub const UNOPTIMIZED_NOTICE: Option<&str> = if cfg!(debug_assertions) {
    Some(
        "this program is not optimized, and several times slower; for production and benchmarks, use cargo build --release",
    )
} else {
    None
};

/// Arguments of `quorate server`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ServerArgs {
    /// The configuration file, a zoo.cfg; the same as FILE.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The configuration file, a zoo.cfg.
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Settings that override those of the file.
    #[arg(value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// Number of members: the size of the StatefulSet that this pod belongs to.
    #[arg(
        long,
        value_name = "NUMBER",
        requires = "service",
        value_parser = clap::value_parser!(u8).range(1..=9),
        help_heading = "Kubernetes"
    )]
    pub members: Option<u8>,
    /// The headless service of that StatefulSet.
    #[arg(long, value_name = "NAME", requires = "members", help_heading = "Kubernetes")]
    pub service: Option<String>,
    /// Quorum ports of an ensemble to follow, as HOST:2888,…; the same as quorate.follow=….
    #[arg(long, value_name = "ADDRESSES")]
    pub follow: Option<String>,
    /// Validate the configuration and exit. Warnings of a start, such as unknown keys, are errors.
    #[arg(long, group = "query")]
    pub check: bool,
    /// Treat warnings about settings as errors: unknown keys, values that cannot be read.
    #[arg(long)]
    pub strict: bool,
    /// Print the mode of the running server with this configuration, and exit with 1 unless it serves.
    #[arg(long, group = "query")]
    pub status: bool,
    /// Print the result of --check or --status as JSON.
    #[arg(long, requires = "query")]
    pub json: bool,
    /// Without FILE: take the configuration from the variables and volumes of ZooKeeper's common images.
    #[arg(long)]
    pub container: bool,
    /// Stop when standard input is closed.
    #[arg(long, hide = true)]
    pub stop_with_stdin: bool,
}

impl ServerArgs {
    /// Returns the arguments with the file in `config` and all settings in `settings`, in whichever order they were
    /// given.
    fn normalized(&self) -> Result<ServerArgs, Failure> {
        // No key has a slash, but the path of a file may have an equals sign.
        let is_setting = |argument: &&str| {
            argument.split_once('=').is_some_and(|(key, _)| !key.is_empty() && !key.contains('/'))
        };
        let mut normalized = ServerArgs { file: None, settings: Vec::new(), ..self.clone() };
        for argument in self.file.iter().cloned().chain(self.settings.iter().map(PathBuf::from)) {
            if let Some(setting) = argument.to_str().filter(is_setting) {
                normalized.settings.push(setting.to_owned());
            } else if let Some(file) = normalized.config.replace(argument.clone()) {
                let found = format!("{} and {}", file.display(), argument.display());
                let expected = format!("expected one configuration file and KEY=VALUE, but found {found}");
                return Err(ConfigError::new("command line", "", None, expected).into());
            }
        }
        Ok(normalized)
    }
}

/// Runs one server until a stop signal.
pub fn run(args: &ServerArgs) -> ExitCode {
    raise_open_files();
    let outcome = args.normalized().and_then(|args| match (args.check, args.status) {
        (true, _) => startup::check::run(&args),
        (false, true) => probe::run(&args),
        (false, false) => startup::process::serve(&args),
    });
    exit::report("quorate server", outcome)
}

#[cfg(test)]
#[allow(dead_code)] // each crate uses a part
#[path = "../../tests/testkit/wait.rs"]
mod wait;
