//! `quorate recover`: continues with one disk after an ensemble has lost its quorum for good.
//!
//! Invariants:
//! * nothing changes unless every named disk was read, and every member that they know of was asked.
//!
//! See also: the procedure (`api::recovery`), the files (`datadir::member_disk`).

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{bail, ensure};
use quorate_api::recovery::Sessions;
use quorate_server::config_pointer::ConfigSource;
use quorate_server::recovery::read_member;
use quorate_tools::admin_address::Admin;
use quorate_tools::admin_port::Login;
use quorate_tools::discovery::query::AdminPortChoice;
use quorate_tools::environment::Console;
use quorate_tools::peers::KnownPeers;
use quorate_tools::recovery::recover;
use serde_json::json;

use super::data_dirs::OutputFormat;
use super::log_repair::fixed_copy;
use super::stopped_server::StoppedServer;
use crate::connection::ConnectionArgs;
use crate::connection::admin_target::peer_transport;
use crate::runtime::block_on;
use crate::terminal::activity::{Activity, during};
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::transcript::Transcript;

/// Arguments of `quorate recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Asks the other members, and refuses if one of them has a leader. Shows what each disk holds and which writes may be missing,
and asks for a confirmation. Then the member with the latest data is the only voter, and the others start with empty disks.
No file is deleted.

All sessions end, so that clients take their locks again.

If that disk is damaged or has a wrong tree, what is usable of it is accepted as a new lineage. This also works for a
standalone server, and without reconfigEnabled=true: the membership then stays as it is.

It also lets the disk of a former member serve with a configuration that is standalone, or has no other voter.

--admin names running members that the command does not find by itself. Variables and the current context are ignored;
--context supplies only TLS.

Examples:
  quorate recover /etc/zookeeper/zoo.cfg --dry-run
  quorate recover /etc/zookeeper/zoo.cfg
  quorate recover --container    with the variables and volumes of the stopped container")]
pub struct RecoverArgs {
    /// Configuration files of the stopped members whose disks are on this machine.
    #[arg(value_name = "FILE", required_unless_present = "container")]
    files: Vec<PathBuf>,
    /// Take the member from the variables and volumes of this container, as the server does.
    #[arg(long, conflicts_with = "files")]
    container: bool,
    #[command(flatten)]
    sessions: SessionArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// What a recovery or a restore does with the sessions.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct SessionArgs {
    /// End all sessions, and delete their ephemeral nodes. This is the default.
    #[arg(long)]
    end_sessions: bool,
    /// Keep the sessions of a stopped server. One whose client has seen a lost write still expires, unless a server runs
    /// Apache ZooKeeper or 0.6.0.
    #[arg(long, conflicts_with = "end_sessions")]
    keep_sessions: bool,
}

impl SessionArgs {
    pub fn choice(self) -> Sessions {
        if self.keep_sessions { Sessions::Keep } else { Sessions::End }
    }
}

/// Runs `quorate recover`.
pub fn run(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let flags = &args.connection.flags;
    ensure!(
        flags.server.is_none(),
        "the files name the members, not --server; name further ones with --admin"
    );
    let files = args.files.iter().cloned().map(ConfigSource::File);
    let sources = Vec::from_iter(files.chain(args.container.then_some(ConfigSource::Container)));
    let read = || sources.iter().map(read_member).collect::<Result<Vec<_>, _>>();
    let (stopped, out) = (during("reading the data", read)?, &Transcript::new(args.form));
    let servers: Vec<_> = sources.iter().filter_map(StoppedServer::of_config).collect();
    let given = peer_transport(&args.connection)?;
    let transport = servers.iter().fold(given, |given, server| server.with_own_trust(given));

    let (mut running, mut known) = (Vec::new(), KnownPeers::default());
    match flags.admin.clone().unwrap_or_default() {
        Admin::At(addresses) => {
            for address in addresses {
                running.push(block_on(address.port(&transport, &Login::ByAddress).running_member())??);
            }
        }
        Admin::OnHosts(AdminPortChoice::At(port), _) => known.admin_port = Some(port),
        Admin::OnHosts(AdminPortChoice::Default | AdminPortChoice::Skip, _) => {}
    }

    // Collect the peers from the configurations and from the disks. A member that a reconfig has added may be named
    // only on a disk, and the others may have committed a membership that is only proposed there.
    servers.iter().for_each(|server| server.add_peers(&mut known));
    for disk in stopped.iter().map(|member| &member.disk) {
        known.own.push(disk.id);
        known.memberships.extend(disk.memberships().filter(|it| !it.members.is_empty()).cloned());
    }
    let peers = block_on(known.ask(&transport, out))??;

    // A recovery can lose writes, so it is refused while a source or a member can still supply the data.
    if let Some(address) = peers.serving_source() {
        bail!(
            "not recovered: this is a standby, and the followed ensemble serves at {address}. Start the standby, which gets its \
             data from there. If you want the data of the standby instead, stop that ensemble first"
        );
    }
    if let Some((id, address)) = peers.serving_member() {
        bail!(
            "not recovered: server {id} has a leader, so the quorum is not lost. Start this member: it gets the data from the \
             others. See `quorate status --server {address}`"
        );
    }

    // Apache ZooKeeper does not lock its directories, so only a reply from its address shows that it still runs.
    if let Some((id, address)) = peers.unlocked_server() {
        bail!("not recovered: server {id} still runs at {address}; stop it first");
    }

    // Add the running members that were found, unless `--admin` has named them already.
    for (_, member) in peers.running() {
        if running.iter().all(|named| named.id() != member.id()) {
            running.push(member);
        }
    }

    for log in stopped.iter().filter_map(|member| member.damaged_file.as_deref()) {
        warn_of_unused_copy(log, out);
    }

    let activity = Cell::new(args.confirm.yes.then(|| Activity::start("recovering")));
    let sessions = args.sessions.choice();
    recover(&stopped, &running, sessions, args.confirm.mode(), &RecoveryConsole { out, activity })?;

    let disks = stopped.iter().map(|member| &member.disk).map(|disk| {
        json!({"id": disk.id.0, "condition": disk.condition.to_string(), "lastZxid": disk.last.to_string()})
    });
    let dry_run = args.confirm.dry_run;
    out.finish(json!({"recovered": !dry_run, "dryRun": dry_run, "disks": Vec::from_iter(disks)}))?;
    Ok(ExitCode::SUCCESS)
}

/// Warns if `log fix` has written a copy of a damaged log, and the administrator has not put it in place.
fn warn_of_unused_copy(log: &Path, console: &dyn Console) {
    let copy = fixed_copy(log);
    if copy.is_file() {
        console.warn(&format!(
            "a recovery does not read {}, and drops the txns from the damage on; to keep them, first move that copy to {}",
            copy.display(),
            log.display()
        ));
    }
}

/// A console that shows progress once the recovery is confirmed.
struct RecoveryConsole<'a> {
    out: &'a Transcript,
    activity: Cell<Option<Activity>>,
}

impl Console for RecoveryConsole<'_> {
    fn print(&self, line: &str) -> anyhow::Result<()> {
        self.out.print(line)
    }

    fn warn(&self, line: &str) {
        self.out.warn(line);
    }

    fn read_line(&self) -> io::Result<String> {
        self.out.read_line().inspect(|_| self.activity.set(Some(Activity::start("recovering"))))
    }
}
