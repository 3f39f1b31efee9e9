//! `quorate promote`: makes the standbys of an ensemble, their source, an ensemble of their own.
//!
//! In: the standbys' admin ports. Out: the evidence, the promotion, an exit code.
//!
//! Invariants:
//! * no standby is promoted unless every check succeeds;
//! * one txn in the history of the source decides, so this command may fail at any time: either all standbys go on serving the
//!   source's data, or all of them become members of the new ensemble.
//!
//! See also: what a standby does with this txn (`zab::standby`), the commands of its admin port (`net::admin::commands`).

mod evidence;
mod exchange;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use hyper::Method;
use serde_json::Value;
use tokio::time::sleep;
use zookeeper_client::{Acls, Client, CreateMode, Error};

use self::evidence::{Evidence, Standby, StandbyPhase};
use super::admin_client::{AdminPort, AdminPorts, Credential, parse_ports};
use super::output::say;
use super::status::block_on;
use super::transport::{Transport, TransportArgs, close, is_without_reply};
use quorate_base::Zxid;
use quorate_server::random_id;
use quorate_zab::PROMOTION_PATH;

const NOTES: &str = "\
If the followed ensemble allows a reconfig, its members are exchanged, and clients that still use it go on. Otherwise all clients
must have moved to the standbys, where their connections stay open. The command lists the sessions that have not moved.

Examples:
  quorate promote --admin new1:8080,new2:8080,new3:8080 --dry-run      only show the evidence
  quorate promote --admin new1:8080,new2:8080,new3:8080
  quorate promote --admin new1:8080,new2:8080,new3:8080 --force        the followed ensemble is lost";

/// How long the standbys may take to receive the same txns, and after the promotion to elect a leader.
const WAIT: Duration = Duration::from_secs(60);
/// Interval of the queries meanwhile.
const INTERVAL: Duration = Duration::from_millis(50);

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
    let read = |file: &Option<PathBuf>| file.as_deref().map(Credential::in_file).transpose();
    let (credential, source_credential) = (read(&args.auth_file)?, read(&args.source_auth_file)?);
    ensure!(
        source_credential.as_ref().is_none_or(|credential| credential.of_client().is_some()),
        "--source-auth-file: expected digest USER:PASSWORD, since a reconfig needs a user"
    );
    let transport = args.transport.read()?;
    let ports = args.admin.iter().map(|port| port.clone().with(transport.clone())).collect();
    let command = Promotion { args, ports, credential, source_credential, transport };
    block_on(command.run())??;
    Ok(ExitCode::SUCCESS)
}

struct Promotion<'a> {
    args: &'a PromoteArgs,
    ports: Vec<AdminPort>,
    credential: Option<Credential>,
    source_credential: Option<Credential>,
    transport: Transport,
}

impl Promotion<'_> {
    async fn run(&self) -> anyhow::Result<()> {
        if self.args.force {
            return self.force().await;
        }
        let evidence = Evidence::collect(self.standbys().await?, &self.transport).await;
        say!("{evidence}")?;
        if evidence.standbys.iter().any(|standby| standby.phase == StandbyPhase::Promoted) {
            say!("the standbys are promoted already")?;
            return self.finish(Instant::now(), &evidence).await;
        }
        evidence.check_standbys()?;
        if self.args.stops_source && !self.args.abandon_clients {
            evidence.check_clients()?;
        }
        self.wait_for(evidence.last_zxid()).await?;
        if let Err(reason) = self.exchange(&evidence).await? {
            say!("no exchange of members: {reason}")?;
            self.leave(&evidence).await?;
        }
        Ok(())
    }

    /// Promotes the standbys by a txn in the history of the source, after which they elect a leader of their own.
    async fn leave(&self, evidence: &Evidence) -> anyhow::Result<()> {
        if !self.args.abandon_clients {
            evidence.check_clients()?;
        }
        if self.args.dry_run {
            return Ok(say!(
                "ready: the standbys would leave the followed ensemble, and keep their connections"
            )?);
        }
        // An earlier attempt at an exchange may have been interrupted.
        self.order_all("join=false").await?;
        self.wait_for(evidence.last_zxid()).await?;
        let id = random_id();
        self.order_all(&format!("id={id}")).await?;
        let started = Instant::now();
        self.write(&evidence.standbys[0], &id).await?;
        self.finish(started, evidence).await
    }

    /// Promotes the reachable standbys, which must be a majority, without their source.
    async fn force(&self) -> anyhow::Result<()> {
        let mut reachable = Vec::new();
        for port in &self.ports {
            match self.standby(port).await {
                Ok(standby) => reachable.push((standby, port)),
                Err(error) => eprintln!("quorate: {error:#}"),
            }
        }
        ensure!(!reachable.is_empty(), "no standby is reachable");
        let standbys = reachable.iter().map(|(standby, _)| standby.clone()).collect();
        let evidence = Evidence::collect(standbys, &self.transport).await;
        say!("{evidence}")?;
        evidence.check_force()?;
        say!("{}", evidence.losses())?;
        if self.args.dry_run {
            return Ok(());
        }
        // The standby with the most txns is first, so that every quorum of the first election includes it.
        reachable.retain(|(standby, _)| standby.phase != StandbyPhase::Promoted && standby.has_data());
        reachable.sort_by_key(|(standby, _)| std::cmp::Reverse(standby.last_zxid));
        let started = Instant::now();
        for (_, port) in reachable {
            // A standby promotes itself as soon as it finds that the others have a leader.
            if let Err(error) = self.order(port, "force=true").await
                && self.standby(port).await?.phase != StandbyPhase::Promoted
            {
                return Err(error);
            }
        }
        self.finish(started, &evidence).await
    }

    async fn standby(&self, port: &AdminPort) -> anyhow::Result<Standby> {
        let reply = port.order(self.credential.clone(), Method::GET, "standby").await?;
        serde_json::from_value(reply).with_context(|| format!("{} sent an unexpected reply", port.host))
    }

    async fn standbys(&self) -> anyhow::Result<Vec<Standby>> {
        let mut standbys = Vec::new();
        for port in &self.ports {
            standbys.push(self.standby(port).await?);
        }
        Ok(standbys)
    }

    /// Sends a step of the promotion to a standby.
    async fn order(&self, port: &AdminPort, step: &str) -> anyhow::Result<()> {
        port.order(self.credential.clone(), Method::POST, &format!("promote?{step}")).await.map(drop)
    }

    async fn order_all(&self, step: &str) -> anyhow::Result<()> {
        for port in &self.ports {
            self.order(port, step).await?;
        }
        Ok(())
    }

    /// Waits until every standby serves, and has the txns up to this one.
    async fn wait_for(&self, last: Zxid) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let standbys = self.standbys().await?;
            let is_behind = |standby: &&Standby| !standby.is_serving || standby.last_zxid < last.0;
            let Some(behind) = standbys.iter().find(is_behind) else { return Ok(()) };
            let (id, zxid) = (behind.id, Zxid(behind.last_zxid));
            ensure!(
                started.elapsed() < WAIT,
                "standby {id} is behind: it has txns up to {zxid}, others up to {last}"
            );
            sleep(INTERVAL).await;
        }
    }

    /// Writes the txn that promotes the standbys, through one of them.
    async fn write(&self, standby: &Standby, id: &str) -> anyhow::Result<()> {
        let port = if self.transport.has_tls() { standby.secure_client_port } else { standby.client_port };
        let port =
            port.with_context(|| format!("standby {} has no client port for this connection", standby.id))?;
        let host = self.ports[0].host.rsplit_once(':').map_or("", |(host, _)| host);
        // ZooKeeper 3.4 does not know the newer request for creating a node.
        let connector = Client::connector().with_server_version(3, 4, 0);
        let (client, _tunnel) = self.transport.open(connector, &format!("{host}:{port}")).await?;
        if let Some((scheme, secret)) = self.credential.as_ref().and_then(Credential::of_client) {
            client.auth(scheme, secret.as_bytes()).await?;
        }
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let written = match client.create(PROMOTION_PATH, id.as_bytes(), &options).await {
            Err(Error::NodeExists) => client.set_data(PROMOTION_PATH, id.as_bytes(), None).await.map(drop),
            created => created.map(drop),
        };
        close(client).await;
        // Without a reply the txn may be committed all the same.
        let written = written.or_else(|error| if is_without_reply(&error) { Ok(()) } else { Err(error) });
        written.with_context(|| format!("write {PROMOTION_PATH} to the followed ensemble"))
    }

    /// Waits until a majority serves the new ensemble, and prints how to stop the source.
    async fn finish(&self, started: Instant, evidence: &Evidence) -> anyhow::Result<()> {
        while !self.has_leader(evidence).await {
            if started.elapsed() > WAIT {
                bail!(
                    "the new ensemble has no leader yet; see the logs of its servers. If they still follow, run this command again"
                );
            }
            sleep(INTERVAL).await;
        }
        say!("promoted: the new ensemble serves after {:.1} s", started.elapsed().as_secs_f64())?;
        if !self.args.stops_source {
            let command = self.args.stop_command.clone().unwrap_or_else(|| evidence.stop_command());
            say!("once no client uses the followed ensemble, stop it, and keep it stopped:\n\n  {command}")?;
        }
        Ok(())
    }

    /// Returns whether one of the servers leads, and a majority of them serves.
    async fn has_leader(&self, evidence: &Evidence) -> bool {
        let mut roles = Vec::new();
        for port in &self.ports {
            let stats = port.ask("server_stats").await.unwrap_or(Value::Null);
            roles.push(stats["server_stats"]["server_state"].as_str().unwrap_or_default().to_owned());
        }
        let leaders = roles.iter().filter(|role| *role == "leader" || *role == "standalone").count();
        let followers = roles.iter().filter(|role| *role == "follower").count();
        leaders > 0 && leaders + followers > evidence.standbys[0].future_voters.len() / 2
    }
}
