//! The promotion, which makes the standbys of an ensemble, their source, an ensemble of their own.
//!
//! Invariants:
//! * no standby is promoted unless every check succeeds, and a dry run has all of them;
//! * the way is chosen once: a failed exchange never becomes a promotion by leaving, which cannot be undone;
//! * one txn in the history of the source decides, so the procedure may fail at any time: either all standbys go on serving the
//!   source's data, or all of them become members of the new ensemble.
//!
//! See also: what a standby does with this txn (`zab::standby`), the commands of its admin port (the server's `net::admin`).

mod evidence;
mod exchange;
pub mod network;
#[cfg(feature = "network")]
pub mod remote;

use anyhow::ensure;
use futures_util::future::try_join_all;
use quorate_base::{Millis, Zxid};
use quorate_zab::PromotionStep;

use self::evidence::Evidence;
use self::exchange::no_exchange;
use self::network::{Network, StandbyPort};
use crate::environment::{Clock, Console};
use quorate_api::report::standby::{StandbyPhase, StandbyReport};
use quorate_api::server_info::Role;

/// How long the standbys may take to receive the same txns, and after the promotion to elect a leader.
const WAIT: Millis = Millis(60_000);
/// Interval of the queries meanwhile.
const INTERVAL: Millis = Millis(50);
/// How long the other standbys may take to receive the txn that has promoted one of them.
const PROMOTION_SPREAD: Millis = Millis(5_000);
/// How long a session may take to reconnect or to end before it counts as left at the source, and the interval of that check.
const SESSION_WAIT: Millis = Millis(2_000);
const SESSION_INTERVAL: Millis = Millis(250);

const STOP_SOURCE: &str = "once no client uses the followed ensemble, stop it for good";

/// The choices of the administrator. `quorate promote` has a flag for each but `id`.
#[derive(Clone, Debug, Default)]
pub struct PromotionOptions {
    /// Letters and digits that no client can guess: a txn with them promotes the standbys.
    pub id: String,
    /// Show the evidence and run every check, but promote nothing.
    pub dry_run: bool,
    /// Leave the source without a reconfig, even if it allows one.
    pub no_reconfig: bool,
    /// Promote the standbys although clients use the source.
    pub abandon_clients: bool,
    /// Promote a majority of the standbys without the source, which is lost.
    pub force: bool,
    /// The command that stops the source, instead of that for servers on plain hosts.
    pub stop_command: Option<String>,
    /// The caller stops the source at once, so no client may still use it.
    pub stops_source: bool,
}

/// One run of the procedure.
pub struct Promotion<'a, N: Network, C> {
    pub options: PromotionOptions,
    /// The admin ports of the standbys; at least one.
    pub ports: &'a [N::Port],
    pub network: &'a N,
    pub clock: &'a C,
    pub console: &'a dyn Console,
}

impl<N: Network, C: Clock> Promotion<'_, N, C> {
    /// Promotes the standbys: by an exchange of members if the source allows a reconfig, and otherwise by leaving the source.
    pub async fn run(&self) -> anyhow::Result<()> {
        if self.options.force {
            return self.force().await;
        }

        let evidence = self.settled_evidence().await?;
        self.console.print(&evidence.to_string())?;
        if evidence.is_decided() {
            // An earlier run was interrupted after the deciding txn.
            self.console.print("the standbys are promoted already")?;
            return if self.options.dry_run { Ok(()) } else { self.finish(None, &evidence).await };
        }

        // Any quorum of the first election has one of the others, which have later txns.
        for left in evidence.promoted() {
            self.console.print(&format!(
                "standby {} has left the followed ensemble alone, and serves nobody until the others are promoted",
                left.id
            ))?;
        }

        evidence.check_standbys()?;
        if self.options.stops_source && !self.options.abandon_clients {
            evidence.check_clients()?;
        }
        self.wait_for(evidence.last_zxid()).await?;

        // Leaving cannot be undone, so it is no fallback if the administrator has named a user for an exchange.
        match self.check_exchange(&evidence).await? {
            Ok(()) => self.exchange(&evidence).await,
            Err(reason) if self.wants_exchange() => Err(no_exchange(&reason)),
            Err(reason) => {
                self.console.print(&format!("no exchange of members: {reason}"))?;
                self.leave(&evidence).await
            }
        }
    }

    fn wants_exchange(&self) -> bool {
        self.network.has_source_user() && !self.options.no_reconfig
    }

    /// Collects the evidence once it is no longer about to change: after the txn of an earlier run has reached all standbys, and
    /// after short-lived sessions have ended.
    async fn settled_evidence(&self) -> anyhow::Result<Evidence> {
        let needs_clients =
            !self.options.abandon_clients && (self.options.stops_source || !self.wants_exchange());
        let started = self.clock.now();
        loop {
            let evidence = Evidence::collect(self.standbys().await?, self.network).await;
            let wait = match evidence.promoted().next() {
                _ if evidence.is_decided() => Millis(0),
                Some(_) => PROMOTION_SPREAD,
                None if needs_clients && evidence.check_clients().is_err() => SESSION_WAIT,
                None => Millis(0),
            };
            if self.elapsed(started) >= wait {
                return Ok(evidence);
            }
            self.clock.wait(SESSION_INTERVAL).await;
        }
    }

    /// Promotes the standbys by a txn in the history of the source, after which they elect a leader of their own.
    async fn leave(&self, evidence: &Evidence) -> anyhow::Result<()> {
        if !self.options.abandon_clients {
            evidence.check_clients()?;
        }

        let id = &self.options.id;
        let (port, standby) = self.following(evidence).next().expect("a majority still follows");
        self.check_all(evidence, &PromotionStep::Announce(id.clone())).await?;
        self.network.check_promotion(port, standby).await?;

        if self.options.dry_run {
            let ready = "ready: the standbys would leave the followed ensemble, and keep their connections";
            return self.console.print(ready);
        }

        // An earlier attempt at an exchange may have been interrupted.
        self.send_to_all(evidence, &PromotionStep::Follow).await?;
        self.wait_for(evidence.last_zxid()).await?;

        // Every standby must know the id before the txn exists, or it would pass over that txn and stay behind.
        self.send_to_all(evidence, &PromotionStep::Announce(id.clone())).await?;
        let started = self.clock.now();
        self.network.write_promotion(port, standby, id).await?;
        self.finish(Some(started), evidence).await
    }

    /// Promotes the reachable standbys, which must be a majority, without their source.
    async fn force(&self) -> anyhow::Result<()> {
        let mut reachable = Vec::new();
        for port in self.ports {
            match port.report().await {
                Ok(standby) => reachable.push((standby, port)),
                Err(error) => self.console.warn(&format!("{error:#}")),
            }
        }
        ensure!(!reachable.is_empty(), "no standby is reachable");

        let standbys = reachable.iter().map(|(standby, _)| standby.clone()).collect();
        let evidence = Evidence::collect(standbys, self.network).await;
        self.console.print(&evidence.to_string())?;
        if evidence.promoted().count() == reachable.len() && evidence.is_decided() {
            self.console.print("the standbys are promoted already")?;
            return if self.options.dry_run { Ok(()) } else { self.finish(None, &evidence).await };
        }

        evidence.check_force()?;
        if !self.options.abandon_clients {
            evidence.check_source_is_lost()?;
        }

        // The standby with the most txns is first, so that every quorum of the first election includes it. Those
        // without a complete disk have no vote, and join once the others report the promotion.
        reachable
            .retain(|(standby, _)| standby.phase != StandbyPhase::Promoted && standby.has_complete_disk());
        reachable.sort_by_key(|(standby, _)| std::cmp::Reverse(standby.last_zxid));

        // In parallel, since each standby waits for the lost source until a timeout, while no client can write.
        let check =
            async |port| unless_promoted(port, StandbyPort::check(port, &PromotionStep::Force).await).await;
        try_join_all(reachable.iter().map(|(_, port)| check(*port))).await?;
        self.console.print(&evidence.losses())?;
        if self.options.dry_run {
            return self.console.print("ready: the standbys would be promoted without the followed ensemble");
        }

        let started = self.clock.now();
        for (_, port) in reachable {
            unless_promoted(port, port.send(&PromotionStep::Force).await).await?;
        }
        self.finish(Some(started), &evidence).await
    }

    async fn standbys(&self) -> anyhow::Result<Vec<StandbyReport>> {
        let mut standbys = Vec::new();
        for port in self.ports {
            standbys.push(port.report().await?);
        }
        Ok(standbys)
    }

    /// Returns the standbys that have not left the source. The evidence has a report for each port.
    fn following<'e>(
        &'e self,
        evidence: &'e Evidence,
    ) -> impl Iterator<Item = (&'e N::Port, &'e StandbyReport)> {
        self.ports
            .iter()
            .zip(&evidence.standbys)
            .filter(|(_, standby)| standby.phase != StandbyPhase::Promoted)
    }

    async fn check_all(&self, evidence: &Evidence, step: &PromotionStep) -> anyhow::Result<()> {
        for (port, _) in self.following(evidence) {
            port.check(step).await?;
        }
        Ok(())
    }

    async fn send_to_all(&self, evidence: &Evidence, step: &PromotionStep) -> anyhow::Result<()> {
        for (port, _) in self.following(evidence) {
            port.send(step).await?;
        }
        Ok(())
    }

    /// Waits until every standby that has not left serves, and has the txns up to this one.
    async fn wait_for(&self, last: Zxid) -> anyhow::Result<()> {
        let started = self.clock.now();
        loop {
            let standbys = self.standbys().await?;
            let is_behind = |standby: &&StandbyReport| {
                standby.phase != StandbyPhase::Promoted && (!standby.is_serving || standby.last_zxid < last.0)
            };
            let Some(behind) = standbys.iter().find(is_behind) else { return Ok(()) };

            let (id, zxid) = (behind.id, Zxid(behind.last_zxid));
            ensure!(
                self.elapsed(started) < WAIT,
                "standby {id} is behind: it has txns up to {zxid}, others up to {last}"
            );
            self.clock.wait(INTERVAL).await;
        }
    }

    /// Waits until a majority serves the new ensemble, and prints how to stop the source. `decided` is the time of the deciding
    /// step; `None` if an earlier run has taken it.
    async fn finish(&self, decided: Option<Millis>, evidence: &Evidence) -> anyhow::Result<()> {
        let started = decided.unwrap_or(self.clock.now());
        while !self.has_leader(evidence).await {
            ensure!(
                self.elapsed(started) <= WAIT,
                "the new ensemble has no leader yet; see `quorate status`. If its servers still follow, run this command again"
            );
            self.clock.wait(INTERVAL).await;
        }

        let seconds = self.elapsed(started).as_duration().as_secs_f64();
        let after = decided.map(|_| format!(" after {seconds:.1} s")).unwrap_or_default();
        self.console.print(&format!("promoted: the new ensemble serves{after}"))?;

        match (&self.options.stop_command, evidence.stop_steps()) {
            _ if self.options.stops_source => Ok(()),
            (Some(command), _) => self.console.print(&format!("{STOP_SOURCE}:\n\n  {command}")),
            (None, Some(steps)) => self.console.print(&format!("{STOP_SOURCE}. {steps}")),
            (None, None) => Ok(()),
        }
    }

    /// Returns whether one of the servers leads, and a majority of them serves.
    async fn has_leader(&self, evidence: &Evidence) -> bool {
        let (mut leaders, mut followers) = (0, 0);
        for port in self.ports {
            match port.role().await {
                Some(Role::Leader | Role::Standalone) => leaders += 1,
                Some(Role::Follower) => followers += 1,
                Some(Role::Observer | Role::Standby | Role::ReadOnly | Role::Looking) | None => {}
            }
        }
        leaders > 0 && leaders + followers > evidence.standbys[0].future_voters.len() / 2
    }

    fn elapsed(&self, started: Millis) -> Millis {
        self.clock.now().since(started)
    }
}

/// Ignores the refusal of a standby that has promoted itself, as it does once the others have a leader.
async fn unless_promoted(port: &impl StandbyPort, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
    match outcome {
        Err(error) if port.report().await?.phase != StandbyPhase::Promoted => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
