//! The exchange of members: the standbys join their source without a vote, and one reconfig gives them the votes of its members.
//!
//! In: the evidence, a user of the source. Out: the exchange, or the reason why there is none.
//!
//! Invariants:
//! * the reconfig goes to the source's own client port, which checks the user. A standby would vouch for its own `super`;
//! * if the source refuses the reconfig, the standbys follow it as before.
//!
//! See also: a standby that joins (`zab::standby`), the promotion without a reconfig (`promote`).

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;
use zookeeper_client::{Client, EnsembleUpdate, Error, Permission};

use super::evidence::{Evidence, StandbyPhase};
use super::{INTERVAL, Promotion, WAIT};
use crate::admin_client::{AdminPort, Credential};
use crate::output::say;
use crate::session_tunnel::SessionTunnel;
use crate::transport::{close, is_without_reply};
use quorate_base::{EnsembleConfig, ServerId};
use quorate_core::proto::ErrorCode;

const CONFIG_PATH: &str = "/zookeeper/config";
/// A version that no membership has. With it a reconfig changes nothing, and its error shows whether one would be allowed.
const NO_VERSION: i64 = 1;
/// Timeout for a session at the source.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a standby may take to join the source: an election round and a short synchronization.
const JOIN_WAIT: Duration = Duration::from_secs(10);
/// Pause before a reconfig is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Why the members are not exchanged.
type NoExchange = String;

impl Promotion<'_> {
    /// Exchanges the members if the source and the standbys allow it.
    pub(super) async fn exchange(&self, evidence: &Evidence) -> anyhow::Result<Result<(), NoExchange>> {
        let (client, _tunnel) = match self.connect(evidence).await {
            Ok(session) => session,
            Err(reason) => return Ok(Err(reason)),
        };
        if skips_acls(&client).await && !evidence.standbys[0].skips_acls {
            say!(
                "setting: skipACL is no here, and yes there, so ACLs may refuse clients after the promotion"
            )?;
        }
        let allowed = self.check_reconfig(&client, evidence).await;
        close(client).await;
        if allowed.is_err() {
            return Ok(allowed);
        }
        if self.args.dry_run {
            say!(
                "ready: one reconfig would exchange the members, and clients of the followed ensemble would go on"
            )?;
            return Ok(Ok(()));
        }
        let exchanged = self.join_and_reconfigure(evidence).await?;
        match &exchanged {
            Ok(started) => self.finish(*started, evidence).await?,
            Err(_) => self.order_all("join=false").await?,
        }
        Ok(exchanged.map(drop))
    }

    /// Opens a session at the source, without a user.
    async fn connect(&self, evidence: &Evidence) -> Result<(Client, Option<SessionTunnel>), NoExchange> {
        let servers = evidence.serving_addresses();
        if servers.is_empty() {
            return Err(
                "no client port of the followed ensemble replies; see quorate.follow.clients".to_owned()
            );
        }
        let connector = Client::connector().with_connection_timeout(CONNECT_TIMEOUT).with_fail_eagerly();
        let opened = self.transport.open(connector, &servers.join(",")).await;
        opened.map_err(|error| format!("cannot open a session at the followed ensemble: {error}"))
    }

    async fn check_reconfig(&self, client: &Client, evidence: &Evidence) -> Result<(), NoExchange> {
        if self.args.no_reconfig {
            return Err("--no-reconfig is given".to_owned());
        }
        match self.reconfigure(client, evidence, NO_VERSION).await {
            Ok(()) => {}
            Err(error) if is_temporary(&error) => {}
            Err(Error::ReconfigDisabled | Error::Unimplemented) => {
                return Err("the followed ensemble has no reconfigEnabled=true".to_owned());
            }
            Err(error) => return Err(format!("the followed ensemble refuses a reconfig: {error}")),
        }
        if let Some(reason) = evidence.standbys.iter().find_map(|standby| standby.no_exchange.clone()) {
            return Err(reason);
        }
        // A reconfig checks the version before the ACL.
        match (may_write_config(client).await, &self.source_credential) {
            (true, _) => Ok(()),
            (false, Some(_)) => {
                Err("the user in --source-auth-file may not reconfigure the followed ensemble".to_owned())
            }
            (false, None) => {
                Err("the followed ensemble allows a reconfig, but needs a user in --source-auth-file"
                    .to_owned())
            }
        }
    }

    async fn reconfigure(&self, client: &Client, evidence: &Evidence, version: i64) -> Result<(), Error> {
        if let Some((scheme, secret)) = self.source_credential.as_ref().and_then(Credential::of_client) {
            client.auth(scheme, secret.as_bytes()).await?;
        }
        let ensemble = evidence.standbys[0].future_members.iter().map(String::as_str);
        client.update_ensemble(EnsembleUpdate::New { ensemble }, Some(version)).await.map(drop)
    }

    /// Returns when the reconfig was sent that has promoted the standbys.
    async fn join_and_reconfigure(&self, evidence: &Evidence) -> anyhow::Result<Result<Instant, NoExchange>> {
        // One at a time: a standby closes its connections when it joins, and its clients need another one.
        for port in &self.ports {
            if let Err(reason) = self.join(port).await? {
                return Ok(Err(reason));
            }
        }
        let started = Instant::now();
        loop {
            // The source may have lost its leader before or after the commit, so only the standbys show the result.
            let error = self.try_reconfig(evidence).await.err();
            let refusal = error.filter(|error| !is_without_reply(error) && !is_temporary(error));
            let sent = Instant::now();
            while sent.elapsed() < RETRY_PAUSE {
                if self.standbys().await?.iter().any(|standby| standby.phase == StandbyPhase::Promoted) {
                    say!(
                        "one reconfig has exchanged the members. The old ones have no vote, and still serve their clients"
                    )?;
                    return Ok(Ok(started));
                }
                sleep(INTERVAL).await;
            }
            if let Some(error) = refusal {
                return Ok(Err(format!("the followed ensemble refuses the reconfig: {error}")));
            }
            ensure!(
                started.elapsed() < WAIT,
                "the followed ensemble has not committed the reconfig; see the logs of its servers, and run this command again"
            );
        }
    }

    async fn join(&self, port: &AdminPort) -> anyhow::Result<Result<(), NoExchange>> {
        if let Err(error) = self.order(port, "join=true").await {
            return Ok(Err(format!("{error:#}")));
        }
        let started = Instant::now();
        while !self.standby(port).await?.is_serving {
            if started.elapsed() > JOIN_WAIT {
                return Ok(Err(format!(
                    "{} cannot join the followed ensemble. It must reach the quorum and election ports in its server.N lines",
                    port.host
                )));
            }
            sleep(INTERVAL).await;
        }
        Ok(Ok(()))
    }

    /// Sends the reconfig, unless the membership of the source shows that an earlier one was committed.
    async fn try_reconfig(&self, evidence: &Evidence) -> Result<(), Error> {
        let (client, _tunnel) = self.connect(evidence).await.map_err(|_| Error::NoHosts)?;
        let (text, _) = client.get_config().await?;
        let members = EnsembleConfig::parse(&String::from_utf8_lossy(&text));
        let members = members.map_err(|error| Error::UnexpectedError(error.to_string()))?;
        if members.members.contains_key(&ServerId(evidence.standbys[0].id)) {
            return Ok(());
        }
        self.reconfigure(&client, evidence, members.version.0).await
    }
}

/// Returns whether a reconfig that is allowed has failed because of the current membership or its servers.
fn is_temporary(error: &Error) -> bool {
    let codes = [ErrorCode::NewConfigNoQuorum, ErrorCode::ReconfigInProgress].map(ErrorCode::as_wire);
    *error == Error::BadVersion || matches!(error, Error::UnexpectedErrorCode(code) if codes.contains(code))
}

/// Returns whether the source lets a client without a user past the ACL of its membership.
async fn skips_acls(client: &Client) -> bool {
    let Ok((acl, _)) = client.get_acl(CONFIG_PATH).await else { return false };
    !acl.iter().any(|entry| entry.permission().has(Permission::WRITE)) && may_write_config(client).await
}

/// Returns whether this client passes the ACL of the membership. The write has a wrong version, so it changes nothing.
async fn may_write_config(client: &Client) -> bool {
    matches!(client.set_data(CONFIG_PATH, b"", Some(i32::MAX)).await, Err(Error::BadVersion))
}
