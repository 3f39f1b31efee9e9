//! `quorate purge`: deletes old snapshots and logs.
//!
//! Invariants:
//! * beside a running server, only that server deletes, since it knows which files it still needs;
//! * variables and the current context do not apply: the directories name the server.
//!
//! See also: the directories (`data_dirs`), the rules (`docs/internals/space.md`).

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use quorate_api::http::encode_parameter;
use quorate_base::settings::keys;
use quorate_client::transport::Transport;
use quorate_storage::offline::{ExistingData, purge};
use quorate_storage::{Error, FileSystem};
use quorate_tools::admin_port::{AdminPort, Credential, Login};
use quorate_tools::environment::Console as _;
use serde_json::json;

use super::data_dirs::{DataDirArgs, OutputFormat, Purpose, describe};
use super::stopped_server::StoppedServer;
use crate::connection::ConnectionArgs;
use crate::connection::admin_target::{AdminTarget, peer_transport};
use crate::runtime::call;
use crate::terminal::activity::during;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::transcript::Transcript;

const AUTOMATIC_PURGE: &str =
    "set autopurge.purgeInterval=1 and reload the server, which then purges by itself";

/// Arguments of `quorate purge`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Keeps the newest valid snapshots, and every log needed to replay from the oldest of them.
Also keeps what the server's autopurge.snapRetainCount and quorate.historyTime ask for, if its configuration is known.
A running server does the deleting itself. That needs its admin port and its token, which the server's user and root can read.

Examples:
  quorate purge --config /etc/zookeeper/zoo.cfg --dry-run
  quorate purge --data-dir /var/lib/zookeeper --data-log-dir /var/log/zookeeper --keep 5")]
pub struct PurgeArgs {
    #[command(flatten)]
    directories: DataDirArgs,
    /// Number of snapshots to keep, at least 3.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..))]
    keep: u32,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub fn run(args: &PurgeArgs) -> anyhow::Result<ExitCode> {
    let (server, confirm) = (args.directories.open(Purpose::Change)?.server, args.confirm);
    let out = Transcript::new(args.form);

    // A cron job may meet a server that is down, and must not delete more then.
    let recorded = StoppedServer::of_dir(&server.layout.data_dir).map(|(server, _)| server);
    let configured = recorded.as_ref().filter(|_| !server.has_config()).unwrap_or(&server);
    let (snapshots_kept, history) = configured.retention()?;
    let keep = args.keep.max(snapshots_kept) as usize;

    let run = |old, word: &str| -> anyhow::Result<Vec<String>> {
        let work = || purge(Arc::new(FileSystem), &server.layout, keep, history, old);
        let files = match during("checking the snapshots", work) {
            Err(Error::Locked { .. }) => args.ask_server(configured, old)?,
            files => files?.iter().map(|path| path.display().to_string()).collect(),
        };
        files.iter().try_for_each(|path| out.print(&format!("{word} {path}")))?;
        Ok(files)
    };

    if confirm.is_interactive() && !run(ExistingData::Keep, "would remove")?.is_empty() {
        confirm.confirm(&format!("Remove these files from {}?", describe(&server.layout)))?;
    }
    let files = match confirm.dry_run {
        true => run(ExistingData::Keep, "would remove")?,
        false => run(ExistingData::Remove, "removed")?,
    };
    out.print(&format!("{} files", files.len()))?;
    out.finish(json!({"dryRun": confirm.dry_run, "files": files}))?;
    Ok(ExitCode::SUCCESS)
}

impl PurgeArgs {
    /// Has the server that runs on these directories purge them, and returns the files.
    fn ask_server(&self, server: &StoppedServer, old: ExistingData) -> anyhow::Result<Vec<String>> {
        let data_dir = &server.layout.data_dir.canonicalize()?;
        let port = self.admin_port(server).map_err(|error| {
            anyhow!("another process uses {}, and {error:#}; {AUTOMATIC_PURGE}", data_dir.display())
        })?;

        let (dir, is_dry) =
            (encode_parameter(&data_dir.to_string_lossy()), matches!(old, ExistingData::Keep));
        let command = format!("purge?keep={}&dry_run={is_dry}&data_dir={dir}", self.keep);
        let mut reply = call(port.order(hyper::Method::POST, &command)).with_context(|| {
            format!("the running server has purged nothing (to do without this command, {AUTOMATIC_PURGE})")
        })?;
        serde_json::from_value(reply["result"].take()).context("unexpected reply of the server")
    }

    /// Returns the admin port that the flags name, or else the one in the server's configuration.
    fn admin_port(&self, server: &StoppedServer) -> anyhow::Result<AdminPort> {
        let flags = &self.connection.flags;
        if flags.admin.is_some() || self.connection.context.is_some() {
            let mut ports = call(AdminTarget::resolve(&self.connection)?.ports())?;
            ensure!(ports.len() == 1, "there are several admin ports; name that of this server with --admin");
            return Ok(ports.remove(0));
        }

        ensure!(server.has_config(), "its configuration is unknown without --config");
        let address = server.admin_address().context("that server has no admin port")?;

        let token = flags.auth_file.as_deref().or(server.value(keys::ADMIN_TOKEN_FILE).map(Path::new));
        let login = token.map(Credential::in_file).transpose()?.map_or(Login::ByAddress, Login::Given);
        let trusted = flags.admin_tls_ca.as_deref().map(|file| Transport::of_pem(file, None));
        let transport = server.with_admin_trust(trusted.unwrap_or_else(|| peer_transport(&self.connection))?);
        Ok(address.parse::<AdminPort>().map_err(anyhow::Error::msg)?.with(&transport, &login))
    }
}
