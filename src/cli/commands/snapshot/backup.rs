//! `quorate snapshot save`.
//!
//! See also: the procedures (`tools::backup`).

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use quorate_datadir::past::{Moment, PastTree};
use quorate_datadir::snapshot::nodes;
use quorate_tools::admin_port::{AdminPort, Credential, Login};
use quorate_tools::backup::name::EnsembleId;
use quorate_tools::backup::save::{AclSources, BackupSummary, NewBackup, SaveOptions};
use quorate_tools::discovery::Replies;
use quorate_tools::environment::Console as _;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::protocol_copy::{self, Counters};
use crate::commands::data_dirs::{DataDir, DataDirArgs, OutputFormat, Purpose, describe};
use crate::connection::admin_target::{AdminTarget, NamedBy};
use crate::connection::{ConnectionArgs, Endpoint};
use crate::runtime::call;
use crate::terminal::activity::during;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::output::{Terminal, say};
use crate::terminal::password::prompt_credential;

/// How long a scheduled backup waits for a server.
const SERVER_WAIT: Duration = Duration::from_secs(20);
/// Timeout for asking one server meanwhile, since a firewall may drop the packets, and the pause before the next one.
const PROBE_WAIT: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// The credential that the user has typed last. A backup may need several requests, and asks only for the first.
static TYPED: Mutex<Option<Credential>> = Mutex::new(None);

/// Arguments of `quorate snapshot save`.
#[derive(Debug, clap::Args)]
#[command(group = stopped_server_group())]
pub struct SaveArgs {
    /// Backup file to write, compressed if its name ends in .gz or .snappy. In a directory, `s3://BUCKET/PATH`,
    /// `gs://BUCKET/PATH` or `az://CONTAINER/PATH` the file is named after its time, last txn and lineage. A path that ends in a slash is created.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    directories: DataDirArgs,
    /// Save the tree as it was at a time (03:00 in UTC, 2026-11-22T03:00:00+01:00), an age (10m, 2h, 1d) or a zxid (0x1f).
    #[arg(long, value_name = "TIME|ZXID", conflicts_with = "keep")]
    at: Option<Moment>,
    /// With --server: find the sequence counters of ClickHouse Keeper by writing a temporary child below each parent.
    #[arg(long, requires = "server", conflicts_with_all = ["admin", "at", "config", "container", "data_dir"])]
    probe_counters: bool,
    /// How long to wait for a second snapshot of Apache ZooKeeper, if the first lacks ACLs that this user may not read.
    #[arg(long, value_name = "DURATION", default_value = "6m", value_parser = parse_wait)]
    acl_wait: Duration,
    /// Replace the file if it exists, without a question.
    #[arg(long)]
    force: bool,
    /// Then delete all but the newest N backups of this ensemble in the directory or bucket, as `quorate snapshot prune` does.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "force")]
    keep: Option<u32>,
    /// Id of the ensemble, which is recorded in the name of the backup: letters, digits and dashes.
    #[arg(long, value_name = "ID", env = "QUORATE_BACKUP_ENSEMBLE")]
    ensemble: Option<EnsembleId>,
    /// After a success, write a line of JSON to this file: the backup, and how many in its folder are of other ensembles.
    #[arg(long, value_name = "FILE", env = "QUORATE_BACKUP_REPORT")]
    report: Option<PathBuf>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Returns the flags for a stopped server, which exclude those for a running one.
pub(super) fn stopped_server_group() -> clap::ArgGroup {
    clap::ArgGroup::new("stopped").args(["config", "container", "data_dir"]).conflicts_with_all([
        "server",
        "admin",
        "auth_file",
    ])
}

impl SaveArgs {
    fn terminal(&self) -> Terminal {
        if self.form.json { Terminal::WarningsOnly } else { Terminal::Full }
    }
}

fn parse_wait(text: &str) -> Result<Duration, &'static str> {
    quorate_api::duration::parse(text).ok_or("expected a duration with its unit, such as 0s or 6m")
}

/// Where a backup gets its tree.
enum BackupSource {
    Files(Box<DataDir>),
    AdminPorts(AdminTarget, Vec<AdminPort>),
    /// The client protocol, which does not show everything. So only a flag selects it.
    ClientPort(Endpoint, Counters),
}

impl BackupSource {
    fn find(args: &SaveArgs) -> anyhow::Result<BackupSource> {
        if args.directories.are_given() {
            return Ok(BackupSource::Files(Box::new(args.directories.open(Purpose::Read)?)));
        }
        let (target, flags) = (AdminTarget::resolve(&args.connection)?, &args.connection.flags);
        if flags.server.is_some() && flags.admin.is_none() && args.at.is_none() {
            let counters = if args.probe_counters { Counters::Probed } else { Counters::FromStats };
            return Ok(BackupSource::ClientPort(target.endpoint, counters));
        }

        let ports = call(target.ports())?;
        if target.named_by == NamedBy::Environment {
            args.terminal().print(&format!("the source is {}", target.describe(&ports)))?;
        }
        Ok(BackupSource::AdminPorts(target, replace_prompt(ports, &Login::Prompt(prompt_and_remember))))
    }

    fn describe(&self) -> String {
        match self {
            BackupSource::Files(files) => describe(&files.server.layout),
            BackupSource::AdminPorts(target, ports) => target.describe(ports),
            BackupSource::ClientPort(endpoint, _) => endpoint.to_string(),
        }
    }

    /// Fills the backup with the tree of a moment, by default the newest.
    fn read(self, backup: &NewBackup, args: &SaveArgs) -> anyhow::Result<BackupSummary> {
        let read_past = |PastTree { tree, zxid, reach }, moment: Moment| {
            args.terminal().print(&format!("as of zxid {zxid}, for {}; {reach}", moment.describe()))?;
            backup.read_tree(tree)
        };
        match (self, args.at) {
            (BackupSource::Files(files), None) => backup
                .read_stopped(&files.server.layout, &files.options)
                .map_err(|error| match error.downcast() {
                    Ok(damage) => files.server.with_remedy_for_reading(damage).into(),
                    Err(other) => other,
                }),
            (BackupSource::Files(files), Some(moment)) => read_past(files.history().tree_at(moment)?, moment),
            (BackupSource::AdminPorts(AdminTarget { endpoint, .. }, ports), None) => {
                // The operator's Jobs ask for a report. A NetworkPolicy admits their pods only some time after the start.
                if args.report.is_some() {
                    call(wait_for_server(&ports))?;
                }
                let download = call(backup.download(ports.clone(), &args.terminal()))?;

                let typed = TYPED.lock().unwrap_or_else(PoisonError::into_inner).take();
                let ports = replace_prompt(ports, &typed.map_or(Login::ByAddress, Login::Given));
                // Beside --admin, the servers of a variable may be those of another ensemble.
                let flags = &args.connection.flags;
                let is_named = flags.server.is_some()
                    || flags.admin.is_none() && endpoint.servers != Endpoint::default().servers;
                let sources =
                    AclSources { ports, servers: is_named.then_some(endpoint.servers), wait: args.acl_wait };
                call(backup.read_downloaded(download, &sources, &args.terminal()))
            }
            (BackupSource::AdminPorts(_, items), Some(moment)) => {
                read_past(call(Replies { items, silent: Vec::new() }.tree_at(moment))?, moment)
            }
            (BackupSource::ClientPort(endpoint, counters), _) => {
                let tree = call(protocol_copy::read(&endpoint.ensemble(), counters))?;
                let largest = nodes(&tree).map(|node| node.data().map_or(0, <[u8]>::len)).max().unwrap_or(0);
                args.terminal().print(&format!(
                    "the largest node has {largest} bytes of data; jute.maxbuffer must be above that"
                ))?;
                backup.read_tree(tree)
            }
        }
    }
}

/// Waits until one of these servers serves, for [`SERVER_WAIT`] at most. The download reports why none does.
async fn wait_for_server(ports: &[AdminPort]) -> anyhow::Result<()> {
    let wait = async {
        for port in ports.iter().cycle() {
            if let Ok(Some(_)) = timeout(PROBE_WAIT, port.server_state()).await {
                return;
            }
            sleep(PROBE_PAUSE).await;
        }
    };
    let _ = timeout(SERVER_WAIT, wait).await;
    Ok(())
}

/// Gives this login to the ports that would prompt for a credential.
fn replace_prompt(mut ports: Vec<AdminPort>, login: &Login) -> Vec<AdminPort> {
    for port in ports.iter_mut().filter(|port| matches!(port.login, Login::Prompt(_))) {
        port.login = login.clone();
    }
    ports
}

fn prompt_and_remember(host: &str, advice: Option<&str>) -> anyhow::Result<Credential> {
    // The lock keeps the progress out of the prompt.
    let _screen = std::io::stderr().lock();
    let credential = prompt_credential(host, advice)?;
    *TYPED.lock().unwrap_or_else(PoisonError::into_inner) = Some(credential.clone());
    Ok(credential)
}

/// Runs `quorate snapshot save`.
pub fn save(args: &SaveArgs) -> anyhow::Result<ExitCode> {
    let (confirm, file) = (args.confirm, args.file.display());
    let exists = args.file.is_file();
    let force = args.force || exists && (confirm.yes || confirm.is_interactive());
    let options = SaveOptions { force, keep: args.keep, ensemble: args.ensemble.clone() };
    let backup = NewBackup::begin(&args.file, options, confirm.mode())?;

    // In a folder of backups, a past tree would pass for the newest, which a restore takes.
    ensure!(
        args.at.is_none() || !backup.is_in_folder(),
        "--at needs the name of a file, not a directory or a bucket"
    );
    let source = BackupSource::find(args)?;
    let from = source.describe();

    let loss = args.keep.map(|keep| format!(", and delete all but its newest {keep} backups there"));
    let loss = loss.or(exists.then(|| ", and replace that file".to_owned()));
    let plan = format!("{from} to {file}{}", loss.as_deref().unwrap_or_default());
    if confirm.dry_run {
        // A download would count against the server's rate limit, and so block the real run.
        match args.form.json {
            true => say!("{}", json!({"file": file.to_string(), "source": from, "dryRun": true}))?,
            false => say!("would save {plan}; the source was not read")?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    if loss.is_some() && !args.force {
        confirm.confirm(&format!("Save {plan}?"))?;
    }

    let summary = during("reading and checking the tree", || source.read(&backup, args))?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let wall_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    let (report, deleted) =
        during("storing the backup", || call(backup.publish(&summary, wall_ms, &args.terminal())))?;
    if args.form.json {
        let result = json!({
            "file": report.file, "source": from, "dryRun": false, "zxid": summary.last.to_string(),
            "nodes": summary.node_count, "lostAcls": summary.lost_acls, "deleted": deleted,
            "foreign": report.foreign, "newestForeign": report.newest_foreign,
        });
        say!("{result}")?;
    }

    // The file is written in place, since it may be mounted, as the termination log of a pod is.
    if let Some(file) = &args.report {
        std::fs::write(file, serde_json::to_string(&report)? + "\n")
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}
