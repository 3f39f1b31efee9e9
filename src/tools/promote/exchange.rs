//! The exchange of members: the standbys join their source without a vote, and one reconfig gives them the votes of its members.
//!
//! Invariants:
//! * the reconfig goes to the source's own client port, which checks the user. A standby would vouch for its own `super`;
//! * if the source refuses the reconfig, the standbys follow it as before.
//!
//! See also: a standby that joins (`zab::standby`), the promotion without a reconfig (`promote`).

use anyhow::{anyhow, ensure};
use quorate_base::{Millis, ServerId};
use quorate_zab::PromotionStep;

use super::evidence::Evidence;
use super::network::{Network, RequestError, SourceSession, StandbyPort};
use super::{INTERVAL, Promotion, WAIT};
use crate::environment::Clock;
use quorate_api::report::standby::StandbyPhase;

/// A version that no membership has. With it a reconfig changes nothing, and its error shows whether one would be allowed.
const NO_VERSION: i64 = 1;
/// How long a standby may take to join the source: an election round and a short synchronization.
const JOIN_WAIT: Millis = Millis(10_000);
/// Pause before a reconfig is sent again.
const RETRY_PAUSE: Millis = Millis(500);

/// Why the members are not exchanged.
type NoExchange = String;

impl<N: Network, C: Clock> Promotion<'_, N, C> {
    /// Checks whether the administrator, the source and the standbys allow an exchange. Changes nothing.
    pub(super) async fn check_exchange(&self, evidence: &Evidence) -> anyhow::Result<Result<(), NoExchange>> {
        let session = match self.connect(evidence).await {
            Ok(session) => session,
            Err(reason) => return Ok(Err(reason)),
        };

        // The source has no command that shows `skipACL`, but then a session without a user passes any ACL. So
        // does `super`, whose session therefore shows nothing.
        let skips_acls = !self.network.logs_in_as_super()
            && session.is_config_read_only().await
            && session.may_write_config().await;
        let allowed = self.check_reconfig(&session, evidence).await;
        session.close().await;

        if skips_acls && !evidence.standbys[0].skips_acls {
            self.console.print(
                "setting: skipACL is no here, and yes there, so ACLs may refuse clients after the promotion",
            )?;
        }
        Ok(allowed)
    }

    /// Exchanges the members. If that fails, the standbys follow as before.
    pub(super) async fn exchange(&self, evidence: &Evidence) -> anyhow::Result<()> {
        self.check_all(evidence, &PromotionStep::Join).await?;
        if self.options.dry_run {
            if evidence.standbys[0].future_voters.len() == 1 {
                self.console.warn(
                    "the source needs standaloneEnabled=false for a single voter, which cannot be checked",
                );
            }
            return self.console.print(
                "ready: one reconfig would exchange the members, and the old ones would serve their clients if they reach the standbys",
            );
        }

        match self.join_and_reconfigure(evidence).await? {
            Ok(started) => {
                self.finish(Some(started), evidence).await?;
                self.check_old_members(evidence).await;
                Ok(())
            }
            Err(reason) => {
                self.send_to_all(evidence, &PromotionStep::Follow).await?;
                Err(no_exchange(&reason))
            }
        }
    }

    /// Warns if no old member follows the new leader, since their clients are then without a server.
    async fn check_old_members(&self, evidence: &Evidence) {
        let started = self.clock.now();
        while !self.options.stops_source && !evidence.source_serves_now(self.network).await {
            if self.elapsed(started) > JOIN_WAIT {
                return self.console.warn(
                    "the old servers do not serve: they must resolve the new ones, and reach their quorum and election \
                     ports. Move their clients now",
                );
            }
            self.clock.wait(RETRY_PAUSE).await;
        }
    }

    /// Opens a session at the source, without a user.
    async fn connect(&self, evidence: &Evidence) -> Result<N::Session, NoExchange> {
        let servers = evidence.serving_addresses();
        if servers.is_empty() {
            return Err(
                "no client port of the followed ensemble replies; see quorate.follow.clients".to_owned()
            );
        }
        let opened = self.network.open(&servers.join(","), &evidence.standbys[0]).await;
        opened.map_err(|error| format!("cannot open a session at the followed ensemble: {error}"))
    }

    /// Checks that the administrator, the source and the standbys allow the reconfig. Changes nothing.
    async fn check_reconfig(&self, session: &N::Session, evidence: &Evidence) -> Result<(), NoExchange> {
        if self.options.no_reconfig {
            return Err("--no-reconfig is given".to_owned());
        }

        if let Some(left) = evidence.promoted().next() {
            return Err(format!(
                "standby {} has left already. To follow again, it needs quorate.follow and an empty dataDir",
                left.id
            ));
        }

        // No membership has this version, so the reconfig changes nothing. A wrong version is a `Temporary` error, and
        // shows that reconfigs are enabled.
        match session.reconfigure(&evidence.standbys[0].future_members, NO_VERSION).await {
            Ok(()) | Err(RequestError::Temporary(_)) => {}
            Err(RequestError::ReconfigDisabled(_)) => {
                return Err("the followed ensemble has no reconfigEnabled=true".to_owned());
            }
            Err(RequestError::NoReply(error) | RequestError::Refused(error)) => {
                return Err(format!("the followed ensemble refuses a reconfig: {error}"));
            }
        }

        if let Some(reason) = evidence.standbys.iter().find_map(|standby| standby.no_exchange.clone()) {
            return Err(reason);
        }

        // A reconfig checks the version before the ACL, so the attempt above says nothing about the user.
        let reason = match (session.may_write_config().await, self.network.has_source_user()) {
            (true, _) => return Ok(()),
            (false, true) => "the user in --source-auth-file may not reconfigure the followed ensemble",
            (false, false) => {
                "the followed ensemble allows a reconfig, but needs a user in --source-auth-file"
            }
        };
        Err(reason.to_owned())
    }

    /// Lets the standbys join, and sends the reconfig until it has promoted them. Returns when it was first sent.
    async fn join_and_reconfigure(&self, evidence: &Evidence) -> anyhow::Result<Result<Millis, NoExchange>> {
        // One at a time: a standby closes its connections when it joins, and its clients need another one.
        for port in self.ports {
            if let Err(reason) = self.join(port).await? {
                return Ok(Err(reason));
            }
        }

        let started = self.clock.now();
        loop {
            // The source may have lost its leader before or after the commit, so only the standbys show the result.
            let outcome = self.try_reconfig(evidence).await;
            let sent = self.clock.now();
            while self.elapsed(sent) < RETRY_PAUSE {
                if self.standbys().await?.iter().any(|standby| standby.phase == StandbyPhase::Promoted) {
                    self.console
                        .print("one reconfig has exchanged the members. The old ones have no vote")?;
                    return Ok(Ok(started));
                }
                self.clock.wait(INTERVAL).await;
            }

            // Only a refusal is final. After any other outcome the next round sends the reconfig again, unless it was
            // committed.
            if let Err(RequestError::ReconfigDisabled(error) | RequestError::Refused(error)) = outcome {
                return Ok(Err(format!("the followed ensemble refuses the reconfig: {error}")));
            }
            ensure!(
                self.elapsed(started) < WAIT,
                "the followed ensemble has not committed the reconfig; see the logs of its servers, and run this command again"
            );
        }
    }

    /// Lets a standby join the source, and waits until it serves again.
    async fn join(&self, port: &N::Port) -> anyhow::Result<Result<(), NoExchange>> {
        if let Err(error) = port.send(&PromotionStep::Join).await {
            return Ok(Err(format!("{error:#}")));
        }

        let started = self.clock.now();
        while !port.report().await?.is_serving {
            if self.elapsed(started) > JOIN_WAIT {
                return Ok(Err(format!(
                    "{} cannot join the followed ensemble. It must reach the quorum and election ports in its server.N lines",
                    port.host()
                )));
            }
            self.clock.wait(INTERVAL).await;
        }
        Ok(Ok(()))
    }

    /// Sends the reconfig, unless the membership of the source shows that an earlier one was committed.
    async fn try_reconfig(&self, evidence: &Evidence) -> Result<(), RequestError> {
        let session = self.connect(evidence).await.map_err(RequestError::NoReply)?;
        let standby = &evidence.standbys[0];
        let outcome = match session.membership().await {
            Ok(members) if members.members.contains_key(&ServerId(standby.id)) => Ok(()),
            Ok(members) => session.reconfigure(&standby.future_members, members.version.0).await,
            Err(error) => Err(error),
        };
        session.close().await;
        outcome
    }
}

/// Returns the error of a run that was meant to exchange the members.
pub(super) fn no_exchange(reason: &str) -> anyhow::Error {
    anyhow!(
        "not promoted: {reason}. Correct that, or leave the followed ensemble without an exchange: --no-reconfig"
    )
}
