//! `quorate promote`: makes the standbys of an ensemble, their source, an ensemble of their own.
//!
//! See also: the procedure (`admin::promote`).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::ensure;
use quorate_admin::environment::Clock;
use quorate_admin::promote::remote::RemoteNetwork;
use quorate_admin::promote::{Promotion, PromotionOptions};
use quorate_base::Millis;
use quorate_server::random_id;

use super::output::Terminal;
use super::status::block_on;
use super::transport::{AdminPorts, TransportArgs, admin_ports, parse_ports, read_credential};

const NOTES: &str = "\
If the followed ensemble allows a reconfig, its members are exchanged, and clients that still use it go on. Otherwise all clients
must have moved to the standbys, where their connections stay open. The command lists the sessions that have not moved.

Examples:
  quorate promote --admin new1:8080,new2:8080,new3:8080 --dry-run      only show the evidence
  quorate promote --admin new1:8080,new2:8080,new3:8080
  quorate promote --admin new1:8080,new2:8080,new3:8080 --force        the followed ensemble is lost";

/// Arguments of `quorate promote`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct PromoteArgs {
    /// Admin ports of all standbys.
    #[arg(long, value_name = "HOST:PORT,…", value_parser = parse_ports)]
    admin: AdminPorts,
    /// File with the line `digest USER:PASSWORD` of a user with all permissions on /, or `Bearer TOKEN` with the admin token.
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// File with the line `digest USER:PASSWORD` of a user of the followed ensemble who may reconfigure it, such as `super`.
    #[arg(long, value_name = "FILE", conflicts_with = "force")]
    source_auth_file: Option<PathBuf>,
    /// Show the evidence and the way of the promotion, and promote nothing.
    #[arg(long)]
    dry_run: bool,
    /// Leave the followed ensemble without a reconfig, even if it allows one.
    #[arg(long, conflicts_with_all = ["source_auth_file", "force"])]
    no_reconfig: bool,
    /// Promote the standbys although clients use the followed ensemble. What these write from now on is missing in the new one.
    #[arg(long)]
    abandon_clients: bool,
    /// Promote a majority of the standbys without the followed ensemble, which is lost. Its last writes may be missing.
    #[arg(long, conflicts_with = "abandon_clients")]
    force: bool,
    /// For `kubectl quorate promote`: the command that stops the followed ensemble.
    #[arg(long, hide = true)]
    stop_command: Option<String>,
    /// For `kubectl quorate promote --stop`: the followed ensemble is stopped at once, so no client may still use it.
    #[arg(long, hide = true)]
    stops_source: bool,
    #[command(flatten)]
    transport: TransportArgs,
}

/// Runs `quorate promote`.
pub fn run(args: &PromoteArgs) -> anyhow::Result<ExitCode> {
    let (credential, source_credential) =
        (read_credential(&args.auth_file)?, read_credential(&args.source_auth_file)?);
    ensure!(
        source_credential.as_ref().is_none_or(|credential| credential.of_client().is_some()),
        "--source-auth-file: expected digest USER:PASSWORD, since a reconfig needs a user"
    );
    let transport = args.transport.read()?;

    let promotion = Promotion {
        options: PromotionOptions {
            id: random_id(),
            dry_run: args.dry_run,
            no_reconfig: args.no_reconfig,
            abandon_clients: args.abandon_clients,
            force: args.force,
            stop_command: args.stop_command.clone(),
            stops_source: args.stops_source,
        },
        ports: &admin_ports(&args.admin, &transport, credential.clone()),
        network: &RemoteNetwork { transport, credential, source_credential },
        clock: &SystemClock(Instant::now()),
        console: &Terminal::Full,
    };
    block_on(promotion.run())??;
    Ok(ExitCode::SUCCESS)
}

/// The time since an instant.
struct SystemClock(Instant);

impl Clock for SystemClock {
    fn now(&self) -> Millis {
        self.0.elapsed().into()
    }

    async fn wait(&self, span: Millis) {
        tokio::time::sleep(span.as_duration()).await;
    }
}
