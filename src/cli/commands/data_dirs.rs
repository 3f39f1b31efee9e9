//! `quorate init`, and what all commands on data files share: directories, the output format,
//! checks.
//!
//! In: a `zoo.cfg`, a container or directories. Out: changed directories of a stopped server, an exit status.
//!
//! Invariants:
//! * only a stopped server's directories are changed;
//! * every tool opens them by [`DataDirArgs::open`], and none reads a tree without its log unnoticed.
//!
//! See also: logs (`log`), snapshots (`snapshot`), the work itself (`storage`), exit codes for errors (`output`).

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail, ensure};
use serde_json::json;

use super::stopped_server::{StoppedServer, is_same_dir, only_settings};
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::output::{StdoutError, Terminal, report_failure, say};
use crate::terminal::result_output::{explain, print_result};
use quorate_base::ServerId;
use quorate_base::settings::keys;
use quorate_core::tree::Tree;
use quorate_datadir::past::LocalHistory;
use quorate_datadir::snapshot::replay;
use quorate_server::Failure;
use quorate_server::check::check_writable;
use quorate_server::config::ConfigError;
use quorate_server::config_pointer::ConfigSource;
use quorate_storage::inspect::preview_recovery;
use quorate_storage::offline::{ExistingData, initialize};
use quorate_storage::{Error, FileSystem, LOCK_FILE, Layout, Options, lock_dirs};
use quorate_tools::backup::stopped_server::{DataDirs, find, find_below};

/// Returns the given directory; by default the one with this name in the user's data directory, which is `quorate` in
/// `$XDG_DATA_HOME`, else in `~/.local/share`.
pub fn given_or_default(given: Option<&Path>, name: &str) -> anyhow::Result<PathBuf> {
    if let Some(given) = given {
        return Ok(given.to_owned());
    }
    let home = std::env::var_os("XDG_DATA_HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
    let home = home.or_else(|| std::env::home_dir().map(|home| home.join(".local/share")));
    let home = home.context("neither $XDG_DATA_HOME nor a home directory is set; give a data directory")?;
    Ok(home.join("quorate").join(name))
}

/// The data directories of a server.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct DataDirArgs {
    /// Configuration file of the server (zoo.cfg), which sets the directories.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data_dir", "data_log_dir"])]
    config: Option<PathBuf>,
    /// Take the directories from the variables and volumes of this container, as the server does.
    #[arg(long, conflicts_with_all = ["config", "data_dir", "data_log_dir"])]
    container: bool,
    /// Data directory of the server (dataDir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Transaction log directory (dataLogDir), if it is separate.
    #[arg(long, visible_alias = "log-dir", value_name = "DIR", requires = "data_dir")]
    data_log_dir: Option<PathBuf>,
}

/// Why a tool opens data directories. The more it destroys, the less is inferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To read the tree or its history. The data may be below the named directory, and must have its log.
    Read,
    /// To check the files. A wrong directory shows in the result, so none is refused.
    Check,
    /// To set the data aside, in both directories of the server.
    Replace,
    /// To create or delete files, in exactly the named directories.
    Change,
}

/// The opened directories of a server.
pub struct DataDir {
    pub(crate) server: StoppedServer,
    pub(crate) options: Options,
}

impl DataDir {
    /// Returns the files of the server, which may be running.
    pub fn history(&self) -> LocalHistory {
        let Layout { data_dir, log_dir, .. } = self.server.layout.clone();
        LocalHistory::new(data_dir, log_dir)
    }

    /// Returns the newest tree of the server, which must be stopped.
    pub fn tree(&self) -> anyhow::Result<Tree> {
        let found = preview_recovery(&FileSystem, &self.server.layout, &self.options, &Tree::contents());
        Ok(replay(found.map_err(|error| self.server.with_remedy_for_reading(error))?))
    }
}

/// Opens a directory that an operand names, to read it.
pub fn open(dir: &Path, log_dir: Option<&Path>) -> anyhow::Result<DataDir> {
    DataDirArgs {
        data_dir: Some(dir.to_owned()),
        data_log_dir: log_dir.map(Path::to_owned),
        ..DataDirArgs::default()
    }
    .open(Purpose::Read)
}

/// Returns the one or two directories of a server in words.
pub(crate) fn describe(Layout { data_dir, log_dir, .. }: &Layout) -> String {
    match data_dir == log_dir {
        true => data_dir.display().to_string(),
        false => format!("{} and {}", data_dir.display(), log_dir.display()),
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct OutputFormat {
    /// Print JSON, one object per line.
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `quorate init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Creates version-2, myid, and the file `initialize` in dataLogDir. With db.autocreate=false a server with an empty disk
votes only if this file exists. Use this command only before the first start of an ensemble, never to replace a lost disk.

Examples:
  quorate init --config /etc/zookeeper/zoo.cfg --myid 1
  quorate init --data-dir /var/lib/zookeeper --myid 3")]
pub struct InitArgs {
    #[command(flatten)]
    directories: DataDirArgs,
    /// The server's id.
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(0..))]
    myid: i64,
    /// Remove existing logs, snapshots, epochs and myid.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

impl DataDirArgs {
    /// Returns whether the command line has any of these arguments.
    pub fn are_given(&self) -> bool {
        self.source().is_some() || self.data_dir.is_some()
    }

    fn source(&self) -> Option<ConfigSource> {
        self.config.clone().map(ConfigSource::File).or(self.container.then_some(ConfigSource::Container))
    }

    /// Finds the directories of the server, and its configuration if they record it.
    pub fn open(&self, purpose: Purpose) -> anyhow::Result<DataDir> {
        let args = match purpose {
            Purpose::Read => self.clone().search()?.with_config()?,
            Purpose::Check => self.with_config().unwrap_or_else(|_| self.clone()),
            Purpose::Replace => self.with_config()?,
            Purpose::Change => self.clone(),
        };
        let (dirs, options) = args.read()?;

        // A server has no log before its first write, but only its configuration or the user can tell that.
        if purpose == Purpose::Read && args.source().is_none() {
            dirs.require_log(
                "name the dataLogDir with --data-log-dir, or this directory again if there is none",
            )?;
        }
        if matches!(purpose, Purpose::Read | Purpose::Check) && dirs.lacks_log() {
            let log_dir = dirs.log.as_ref().unwrap_or(&dirs.data).display();
            eprintln!("quorate: {log_dir} has no log, so only snapshots are read");
        }
        Ok(DataDir {
            server: StoppedServer::new(dirs.layout(&Terminal::Full), args.source().as_ref()),
            options,
        })
    }

    /// Replaces a `--data-dir` that has no `version-2` by the directories of the only server below it.
    fn search(mut self) -> anyhow::Result<DataDirArgs> {
        let is_above = |data: &&PathBuf| !data.join("version-2").is_dir() && !data.ends_with("version-2");
        if let Some(data) = self.data_dir.as_ref().filter(is_above) {
            // Standard output may carry JSON or an export.
            let found = find(data, &Terminal::WarningsOnly)?;
            let found = DataDirs { log: self.data_log_dir.or(found.log), ..found };
            eprintln!("quorate: {}", found.origin());
            (self.data_dir, self.data_log_dir) = (Some(found.data), found.log);
        }
        Ok(self)
    }

    /// Replaces `--data-dir` by `--config` or `--container`, if the directory records its server's source. Refuses a
    /// directory that is only near a `dataDir`, such as its `version-2` or its parent.
    fn with_config(&self) -> anyhow::Result<DataDirArgs> {
        let Some(data) = &self.data_dir else { return Ok(self.clone()) };
        let named = data.display();

        // Prefer the configuration, since it also has the `dataLogDir` and the peers.
        if let Some((server, source)) = StoppedServer::of_dir(data) {
            let Layout { data_dir, log_dir, .. } = &server.layout;
            ensure!(is_same_dir(data, data_dir), "{named} is a dataLogDir: use {}", source.to_option());
            if self.data_log_dir.as_ref().is_none_or(|log| is_same_dir(log, log_dir)) {
                return Ok(match source {
                    ConfigSource::File(file) => DataDirArgs { config: Some(file), ..DataDirArgs::default() },
                    ConfigSource::Container => DataDirArgs { container: true, ..DataDirArgs::default() },
                });
            }
        }

        // `version-2` itself is a mistake, unless a server really uses a directory of that name. The lock file is then
        // in it, and not in its parent.
        for dir in [data].into_iter().chain(&self.data_log_dir) {
            let is_inner = dir.canonicalize().is_ok_and(|dir| dir.ends_with("version-2"));
            let is_used = dir.join(LOCK_FILE).exists() && !dir.join("../").join(LOCK_FILE).exists();
            ensure!(
                !is_inner || is_used,
                "{} is inside a server's directory: name the one above it",
                dir.display()
            );
        }

        match find_below(data) {
            Some(below) => bail!("{named} has no data of a server, but {} has: name that", below.display()),
            None => Ok(self.clone()),
        }
    }

    /// Returns the data directories, and the options for reading them, from the configuration or by default.
    fn read(&self) -> Result<(DataDirs, Options), Failure> {
        let mut options = Options::default();
        let (data, log) = match (self.source(), &self.data_dir) {
            (Some(source), _) => {
                let raw = source.read()?;
                quorate_server::misread_dirs::check(&raw)?;

                options.trust_empty =
                    only_settings(&raw, |key| key == keys::SNAPSHOT_TRUST_EMPTY.name)?.storage.trust_empty;

                let data = raw.value(keys::DATA_DIR).map(PathBuf::from);
                let data = data.ok_or_else(|| missing(raw.file(), keys::DATA_DIR.name, "a directory"))?;
                (data, raw.value(keys::DATA_LOG_DIR).map(PathBuf::from))
            }
            (None, Some(data)) => (data.clone(), self.data_log_dir.clone()),
            (None, None) => {
                return Err(missing(
                    "command line",
                    "--data-dir",
                    "a directory, or --config with a zoo.cfg, or --container",
                ));
            }
        };

        // Storage compares paths, and would take two spellings for two directories.
        let log = log.map(|log| if is_same_dir(&log, &data) { data.clone() } else { log });
        Ok((DataDirs { data, log }, options))
    }
}

fn missing(place: &str, key: &str, expected: &str) -> Failure {
    let (place, key, expected) = (place.to_owned(), key.to_owned(), expected.to_owned());
    Failure::Config(vec![ConfigError { location: place, key, found: None, expected }])
}

/// Checks files one by one, and prints the result for each. The exit code is that of the last invalid file.
pub fn check_files<T>(
    files: &[PathBuf],
    form: OutputFormat,
    check: impl Fn(&Path) -> Result<T, Error>,
    print: impl Fn(&Path, &T, OutputFormat) -> Result<(), StdoutError>,
) -> anyhow::Result<ExitCode> {
    let mut status = ExitCode::SUCCESS;
    for path in files {
        match check(path) {
            Ok(found) => print(path, &found, form)?,
            Err(error) => {
                if form.json {
                    say!("{}", json!({"file": path, "whole": false, "fault": error.to_string()}))?;
                }
                status = report_failure(error);
            }
        }
    }
    Ok(status)
}

/// Runs `quorate init`.
pub fn run_init(args: &InitArgs) -> anyhow::Result<ExitCode> {
    let layout = args.directories.open(Purpose::Change)?.server.layout;
    let dirs = [&layout.data_dir, &layout.log_dir].map(|dir| dir.join("version-2"));
    let has_data = dirs.iter().any(|dir| dir.is_dir());
    let result = json!({
        "dataDir": layout.data_dir.to_string_lossy(),
        "dataLogDir": layout.log_dir.to_string_lossy(),
        "myid": args.myid,
        "hadData": has_data,
        "dryRun": args.confirm.dry_run,
    });

    if args.confirm.dry_run {
        dirs.iter().try_for_each(|dir| check_writable(dir))?;
        if [&layout.data_dir, &layout.log_dir].iter().all(|dir| dir.join(LOCK_FILE).exists()) {
            lock_dirs(&FileSystem, &layout)?;
        }
        ensure!(
            args.force || !has_data,
            "{} has the data of a server; use --force to remove it",
            describe(&layout)
        );
        let removal = if has_data { "remove all data, and " } else { "" };
        print_result(args.form, &result)?;
        explain!(args.form, "would {removal}prepare {} for server {}", describe(&layout), args.myid)?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.force && has_data {
        args.confirm.confirm(&format!("Remove all logs and snapshots in {}?", describe(&layout)))?;
    }

    let existing = if args.force { ExistingData::Remove } else { ExistingData::Keep };
    let initialized = initialize(&FileSystem, &layout, ServerId(args.myid), existing);
    if let Err(Error::Refused { .. }) = initialized {
        eprintln!("quorate: use --force to remove existing data");
    }
    initialized?;
    print_result(args.form, &result)?;
    explain!(args.form, "{} is ready for server {}", layout.data_dir.display(), args.myid)?;
    Ok(ExitCode::SUCCESS)
}
