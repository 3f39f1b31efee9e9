//! The promotion, which makes the standbys of an ensemble, their source, an ensemble of their own.
//!
//! Invariants:
//! * no standby is promoted unless every check succeeds;
//! * one txn in the history of the source decides, so the procedure may fail at any time: either all standbys go on serving the
//!   source's data, or all of them become members of the new ensemble.
//!
//! See also: what a standby does with this txn (`zab::standby`), the commands of its admin port (the server's `net::admin`).

mod evidence;
mod exchange;
pub mod network;
#[cfg(feature = "tools")]
pub mod remote;

use anyhow::ensure;
use quorate_base::{Millis, Zxid};
use quorate_zab::PromotionStep;

use self::evidence::Evidence;
use self::network::{Network, StandbyPort};
use crate::environment::{Clock, Console};
use crate::report::{StandbyPhase, StandbyReport};
use crate::status::server_info::Role;

/// How long the standbys may take to receive the same txns, and after the promotion to elect a leader.
const WAIT: Millis = Millis(60_000);
/// Interval of the queries meanwhile.
const INTERVAL: Millis = Millis(50);

/// The choices of the administrator. `quorate promote` has a flag for each but `id`.
#[derive(Clone, Debug, Default)]
pub struct PromotionOptions {
    /// Letters and digits that no client can guess: a txn with them promotes the standbys.
    pub id: String,
    /// Show the evidence and the way of the promotion, and promote nothing.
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

        let evidence = self.show_evidence(self.standbys().await?).await?;
        if evidence.standbys.iter().any(|standby| standby.phase == StandbyPhase::Promoted) {
            // An earlier run was interrupted after the deciding txn.
            self.console.print("the standbys are promoted already")?;
            return self.finish(self.clock.now(), &evidence).await;
        }

        evidence.check_standbys()?;
        if self.options.stops_source && !self.options.abandon_clients {
            evidence.check_clients()?;
        }
        self.wait_for(evidence.last_zxid()).await?;

        if let Err(reason) = self.exchange(&evidence).await? {
            self.console.print(&format!("no exchange of members: {reason}"))?;
            self.leave(&evidence).await?;
        }
        Ok(())
    }

    /// Promotes the standbys by a txn in the history of the source, after which they elect a leader of their own.
    async fn leave(&self, evidence: &Evidence) -> anyhow::Result<()> {
        if !self.options.abandon_clients {
            evidence.check_clients()?;
        }
        if self.options.dry_run {
            let ready = "ready: the standbys would leave the followed ensemble, and keep their connections";
            return self.console.print(ready);
        }

        // An earlier attempt at an exchange may have been interrupted.
        self.send_to_all(&PromotionStep::Follow).await?;
        self.wait_for(evidence.last_zxid()).await?;

        // Every standby must know the id before the txn exists, or it would pass over that txn and stay behind.
        let id = &self.options.id;
        self.send_to_all(&PromotionStep::Announce(id.clone())).await?;
        let started = self.clock.now();
        self.network.write_promotion(&self.ports[0], &evidence.standbys[0], id).await?;
        self.finish(started, evidence).await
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
        let evidence = self.show_evidence(standbys).await?;
        evidence.check_force()?;
        self.console.print(&evidence.losses())?;
        if self.options.dry_run {
            return Ok(());
        }

        // The standby with the most txns is first, so that every quorum of the first election includes it. Those
        // without a whole disk have no vote, and join once they hear of the promotion.
        reachable.retain(|(standby, _)| standby.phase != StandbyPhase::Promoted && standby.has_whole_disk());
        reachable.sort_by_key(|(standby, _)| std::cmp::Reverse(standby.last_zxid));
        let started = self.clock.now();
        for (_, port) in reachable {
            // A standby promotes itself as soon as it finds that the others have a leader.
            if let Err(error) = port.send(&PromotionStep::Force).await
                && port.report().await?.phase != StandbyPhase::Promoted
            {
                return Err(error);
            }
        }
        self.finish(started, &evidence).await
    }

    /// Queries the source of these standbys, and prints the state of both sides.
    async fn show_evidence(&self, standbys: Vec<StandbyReport>) -> anyhow::Result<Evidence> {
        let evidence = Evidence::collect(standbys, self.network).await;
        self.console.print(&evidence.to_string())?;
        Ok(evidence)
    }

    async fn standbys(&self) -> anyhow::Result<Vec<StandbyReport>> {
        let mut standbys = Vec::new();
        for port in self.ports {
            standbys.push(port.report().await?);
        }
        Ok(standbys)
    }

    async fn send_to_all(&self, step: &PromotionStep) -> anyhow::Result<()> {
        for port in self.ports {
            port.send(step).await?;
        }
        Ok(())
    }

    /// Waits until every standby serves, and has the txns up to this one.
    async fn wait_for(&self, last: Zxid) -> anyhow::Result<()> {
        let started = self.clock.now();
        loop {
            let standbys = self.standbys().await?;
            let is_behind = |standby: &&StandbyReport| !standby.is_serving || standby.last_zxid < last.0;
            let Some(behind) = standbys.iter().find(is_behind) else { return Ok(()) };

            let (id, zxid) = (behind.id, Zxid(behind.last_zxid));
            ensure!(
                self.elapsed(started) < WAIT,
                "standby {id} is behind: it has txns up to {zxid}, others up to {last}"
            );
            self.clock.wait(INTERVAL).await;
        }
    }

    /// Waits until a majority serves the new ensemble, and prints how to stop the source.
    async fn finish(&self, started: Millis, evidence: &Evidence) -> anyhow::Result<()> {
        while !self.has_leader(evidence).await {
            ensure!(
                self.elapsed(started) <= WAIT,
                "the new ensemble has no leader yet; see the logs of its servers. If they still follow, run this command again"
            );
            self.clock.wait(INTERVAL).await;
        }
        let seconds = self.elapsed(started).as_duration().as_secs_f64();
        self.console.print(&format!("promoted: the new ensemble serves after {seconds:.1} s"))?;

        if self.options.stops_source {
            return Ok(());
        }
        let command = self.options.stop_command.clone().unwrap_or_else(|| evidence.stop_command());
        self.console.print(&format!(
            "once no client uses the followed ensemble, stop it, and keep it stopped:\n\n  {command}"
        ))
    }

    /// Returns whether one of the servers leads, and a majority of them serves.
    async fn has_leader(&self, evidence: &Evidence) -> bool {
        let (mut leaders, mut followers) = (0, 0);
        for port in self.ports {
            match port.role().await {
                Some(Role::Leader | Role::Standalone) => leaders += 1,
                Some(Role::Follower) => followers += 1,
                Some(Role::Observer | Role::ReadOnly | Role::Looking) | None => {}
            }
        }
        leaders > 0 && leaders + followers > evidence.standbys[0].future_voters.len() / 2
    }

    fn elapsed(&self, started: Millis) -> Millis {
        self.clock.now().since(started)
    }
}

#[cfg(test)]
mod tests;
