//! `quorate promote`: makes the standbys of an ensemble, their source, an ensemble of their own.
//!
//! See also: the procedure (`tools::promote`).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::ensure;
use quorate_base::Millis;
use quorate_client::transport::Transport;
use quorate_server::random_id;
use quorate_tools::admin_port::Credential;
use quorate_tools::environment::Clock;
use quorate_tools::promote::remote::{RemoteNetwork, RemoteStandby, with_other_standbys};
use quorate_tools::promote::{Promotion, PromotionOptions};
use serde_json::json;

use super::data_dirs::OutputFormat;
use crate::connection::admin_target::{AdminTarget, NamedBy};
use crate::connection::{ConnectionArgs, ConnectionOptions};
use crate::runtime::call;
use crate::terminal::activity::during;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::password::first_line;
use crate::terminal::transcript::Transcript;

const NOTES: &str = "\
With --source-auth-file the members are exchanged, and clients that still use the followed ensemble go on. If that is not
possible, nothing changes. Without it, the standbys leave that ensemble, unless it allows a reconfig to everybody. Then all
clients must have moved to the standbys, where their connections stay open. The command lists the sessions that have not moved.

--admin or a context names the standbys. The command looks for those that are not named.
Below, `token` is a copy of the file in quorate.adminTokenFile.

Examples:
  quorate promote --admin new1:8080 --auth-file token --dry-run                  only check
  quorate promote --admin new1:8080 --auth-file token
  quorate promote --admin new1:8080 --auth-file token --source-auth-file super   exchange the members
  quorate promote --admin new1:8080 --auth-file token --force                    the followed ensemble is lost";

/// Arguments of `quorate promote`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct PromoteArgs {
    /// File with the line `digest USER:PASSWORD` of a user of the followed ensemble who may reconfigure it, such as `super`. With
    /// --no-reconfig, of one who may create nodes in /zookeeper.
    #[arg(long, value_name = "FILE", conflicts_with = "force")]
    source_auth_file: Option<PathBuf>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// Leave the followed ensemble without a reconfig, even if it allows one.
    #[arg(long, conflicts_with = "force")]
    no_reconfig: bool,
    /// Promote the standbys although clients use the followed ensemble. What these write from now on is missing in the new one.
    #[arg(long)]
    abandon_clients: bool,
    /// Promote a majority of the standbys without the followed ensemble, which is lost. Its last writes may be missing.
    /// The session of a client that has seen one of those expires.
    #[arg(long)]
    force: bool,
    /// Use TLS on the standbys' client ports, with ca.crt, tls.crt and tls.key of this directory.
    #[arg(long, value_name = "DIR")]
    standby_tls_dir: Option<PathBuf>,
    /// Authenticate to the standbys as `super` by SASL, with the password in this file.
    #[arg(long, value_name = "FILE")]
    standby_super_file: Option<PathBuf>,
    /// For `kubectl quorate promote`: the command that stops the followed ensemble.
    #[arg(long, hide = true)]
    stop_command: Option<String>,
    /// For `kubectl quorate promote --stop`: the followed ensemble is stopped at once, so no client may still use it.
    #[arg(long, hide = true)]
    stops_source: bool,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate promote`.
pub fn run(args: &PromoteArgs) -> anyhow::Result<ExitCode> {
    let target = AdminTarget::resolve(&args.connection)?;
    if target.named_by == NamedBy::Default {
        eprintln!("quorate: name the standbys with --admin HOST:PORT or --context NAME");
        return Ok(ExitCode::from(2));
    }
    let source_credential = args.source_auth_file.as_deref().map(Credential::in_file).transpose()?;
    ensure!(
        source_credential.as_ref().is_none_or(|credential| credential.of_client().is_some()),
        "--source-auth-file: expected digest USER:PASSWORD, since a reconfig needs a user"
    );

    // The source's client ports, the standbys' client ports and the admin ports may each need other TLS settings.
    let (transport, credential) = (target.endpoint.transport.clone(), target.endpoint.credential.clone());
    let standby_transport = standby_transport(args, &transport)?;

    // `--admin` need not name every standby: the others are found through those that it names.
    let mut named = call(target.ports())?;
    named.iter_mut().for_each(|port| port.transport = transport.for_admin());
    target.check_intended(&named, args.confirm)?;
    let out = &Transcript::new(args.form);
    let ports = call(async { Ok(with_other_standbys(named, &standby_transport, out).await) })?;
    let question = format!("Promote the standbys at {}?", target.describe(&ports));
    let hosts: Vec<String> = ports.iter().map(|port| port.host.clone()).collect();
    let standby = |port| RemoteStandby { port, abandons_clients: args.abandon_clients };

    let mut promotion = Promotion {
        options: PromotionOptions {
            id: random_id(),
            dry_run: args.confirm.dry_run,
            no_reconfig: args.no_reconfig,
            abandon_clients: args.abandon_clients,
            force: args.force,
            stop_command: args.stop_command.clone(),
            stops_source: args.stops_source,
        },
        ports: &ports.into_iter().map(standby).collect::<Vec<_>>(),
        network: &RemoteNetwork { transport, standby_transport, credential, source_credential },
        clock: &SystemClock(Instant::now()),
        console: out,
    };

    // The question follows a dry run. The real run repeats every check, since the evidence ages while the user reads it.
    if args.confirm.is_interactive() {
        promotion.options.dry_run = true;
        call(promotion.run())?;
        args.confirm.confirm(&question)?;
        promotion.options.dry_run = false;
    }
    during("waiting for the standbys", || call(promotion.run()))?;
    let dry_run = args.confirm.dry_run;
    out.finish(json!({"promoted": !dry_run, "dryRun": dry_run, "standbys": hosts}))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the transport to the standbys' client ports: the source's, overridden by the `--standby-*` flags.
fn standby_transport(args: &PromoteArgs, source: &Transport) -> anyhow::Result<Transport> {
    let mut transport = source.clone();
    if let Some(dir) = &args.standby_tls_dir {
        let file = |name| Some(dir.join(name));
        let tls = ConnectionOptions {
            tls_ca: file("ca.crt"),
            tls_cert: file("tls.crt"),
            tls_key: file("tls.key"),
            ..ConnectionOptions::default()
        };
        transport = tls.read_tls()?.with_user(source.user());
    }
    if let Some(file) = &args.standby_super_file {
        transport = transport.with_user(Some(("super".to_owned(), first_line(file)?)));
    }
    Ok(transport)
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
