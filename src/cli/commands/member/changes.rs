//! `quorate member add`, `promote`, `remove` and `transfer`. Each returns what it has done, and the view after that.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use quorate_base::ServerId;
use quorate_tools::membership::{MembershipView, OwnPorts, Promotion, wrong_id};
use tokio::time::{Instant, sleep};

use super::ensemble::{LiveEnsemble, POLL_INTERVAL, Reconfig};
use super::listing::tolerance;
use crate::terminal::confirm::ConfirmArgs;

pub struct Outcome {
    pub text: String,
    pub is_changed: bool,
    pub view: MembershipView,
}

fn unchanged(text: String, view: MembershipView) -> anyhow::Result<Outcome> {
    Ok(Outcome { text, is_changed: false, view })
}

fn changed(text: String, view: MembershipView) -> anyhow::Result<Outcome> {
    Ok(Outcome { text, is_changed: true, view })
}

pub async fn add(
    ensemble: &LiveEnsemble,
    id: ServerId,
    host: &str,
    ports: &OwnPorts,
) -> anyhow::Result<Outcome> {
    let view = ensemble.view_for_change().await?;
    let Some(member) = view.plan_add(id, host, ports)? else {
        return unchanged(format!("server {id} is a member already"), view);
    };

    let view = ensemble.commit(&view.members, Reconfig::Put(&member)).await?;
    let text = format!(
        "added server.{id}={member}\n\
         if you write its zoo.cfg yourself, give it that line and those of the others\n\
         start it, and give it a vote with `quorate member promote {id}`"
    );
    changed(text, view)
}

pub async fn promote(ensemble: &LiveEnsemble, id: ServerId, timeout: Duration) -> anyhow::Result<Outcome> {
    let (start, mut is_told) = (Instant::now(), false);
    loop {
        let view = ensemble.view_for_change().await?;
        match view.plan_promotion(id).context("nothing was changed")? {
            Promotion::Done => return unchanged(format!("server {id} is a voter already"), view),
            Promotion::Commit(voter) => {
                check_id(ensemble, &view, id).await.context("nothing was changed")?;
                let view = ensemble.commit(&view.members, Reconfig::Put(&voter)).await?;
                return changed(format!("server {id} is a voter"), view);
            }
            Promotion::Wait(reason) if start.elapsed() >= timeout => {
                bail!("nothing was changed: server {id} is not in sync: {reason}")
            }
            Promotion::Wait(reason) if !std::mem::replace(&mut is_told, true) => {
                eprintln!("waiting for server {id}: {reason}");
            }
            Promotion::Wait(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Asks a server for its id, if neither it nor the leader has reported that.
async fn check_id(ensemble: &LiveEnsemble, view: &MembershipView, id: ServerId) -> anyhow::Result<()> {
    let is_reported = view.overview.leader().is_some_and(|leader| leader.answer.info.report.is_some());
    if let Some(row) = view.row(id).filter(|row| !is_reported && row.answer.info.ensemble.is_none()) {
        let found = ensemble.id_of(row).await?;
        ensure!(found == id, wrong_id(id, found));
    }
    Ok(())
}

pub async fn remove(ensemble: &LiveEnsemble, id: ServerId, confirm: ConfirmArgs) -> anyhow::Result<Outcome> {
    let mut view = ensemble.view_for_change().await?;
    let Some(next) = view.plan_removal(id).context("nothing was changed")? else {
        return unchanged(format!("server {id} is not a member"), view);
    };
    let (version, hosts) = (view.members.version, view.members.members[&id].hosts().join(", "));
    let effect =
        format!("server {id} ({hosts}) from {}, which leaves {}", ensemble.0, tolerance(&view, &next));
    if confirm.dry_run {
        return unchanged(format!("would remove {effect}"), view);
    }
    confirm.confirm_async(&format!("Remove {effect}?")).await?;

    // Removing the leader would force an election.
    if let Some(successor) = view.successor().filter(|_| view.leader() == Some(id))
        && let Err(error) = ensemble.transfer(&view, successor).await
    {
        eprintln!("note: the others will elect a leader: {error:#}");
    }

    // The question or the transfer may have taken a while.
    view = ensemble.view().await?;
    ensure!(view.members.version == version, "nothing was changed: the membership has changed meanwhile");
    view.plan_removal(id).context("nothing was changed")?;
    let view = ensemble.commit(&view.members, Reconfig::Remove(id)).await?;
    let text = format!(
        "removed server {id}; stop it on {hosts}, and keep it from starting again. Unless you wipe that machine, shut it \
         out with a firewall or new authorities, and then change all passwords"
    );
    changed(text, view)
}

pub async fn transfer(ensemble: &LiveEnsemble, to: Option<ServerId>) -> anyhow::Result<Outcome> {
    let view = ensemble.view_for_change().await?;
    let to = to.or(view.successor()).context("no other voter is in sync")?;
    ensure!(view.members.is_voter(to), "server {to} is not a voter; see `quorate member list`");
    if view.leader() == Some(to) {
        return unchanged(format!("server {to} leads already"), view);
    }
    if let Err(reason) = view.sync_state(to) {
        bail!("nothing was changed: server {to} is not in sync: {reason}");
    }

    let view = ensemble.transfer(&view, to).await?;
    ensure!(view.leader() == Some(to), "server {to} has not become the leader; see `quorate status`");
    changed(format!("server {to} leads"), view)
}
