//! The requests of `quorate member`.
//!
//! Invariants:
//! * a reconfig names the version of the membership on which it was decided;
//! * each request has its own session, since a change may close any connection.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_base::{EnsembleConfig, Member, MemberRole, ServerId};
use quorate_core::proto::ErrorCode;
use quorate_tools::discovery::survey::survey_members;
use quorate_tools::membership::MembershipView;
use quorate_tools::status::overview::Row;
use tokio::time::{Instant, sleep};
use zookeeper_client::{Client, EnsembleUpdate, Error};

use crate::connection::Endpoint;

/// Interval of the checks while a command waits.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a voter that is behind may take to catch up before it counts as missing.
const STRAGGLER_WAIT: Duration = Duration::from_secs(3);
/// How long an election after a change may take.
const SETTLE_WAIT: Duration = Duration::from_secs(30);

/// One step of a reconfig.
pub enum Reconfig<'a> {
    /// Adds a member, or replaces its line.
    Put(&'a Member),
    Remove(ServerId),
}

/// An ensemble, without a chroot.
pub struct LiveEnsemble(pub Endpoint);

impl LiveEnsemble {
    pub fn new(mut endpoint: Endpoint) -> LiveEnsemble {
        endpoint.servers.chroot.clear();
        LiveEnsemble(endpoint)
    }

    /// Reads the committed membership, and queries its members.
    pub async fn view(&self) -> anyhow::Result<MembershipView> {
        self.wait_for_stragglers(async || self.sample().await).await
    }

    /// Like [`LiveEnsemble::view`], with the membership that the members report. That needs no login, but may be too old
    /// for a change.
    pub async fn reported_view(&self) -> anyhow::Result<MembershipView> {
        let sample = async || {
            let overview = self.0.members().status().await;
            let members = overview.ensemble.clone().filter(|_| overview.has_quorum());
            let members =
                members.with_context(|| format!("no quorum found at {}; see `quorate status`", self.0))?;
            Ok(MembershipView { members, overview })
        };
        self.wait_for_stragglers(sample).await
    }

    /// Takes a sample, and some more while a voter is behind.
    async fn wait_for_stragglers(
        &self,
        sample: impl AsyncFn() -> anyhow::Result<MembershipView>,
    ) -> anyhow::Result<MembershipView> {
        let mut deadline = None;
        loop {
            let view = sample().await?;
            ensure!(
                !view.overview.rows.iter().any(Row::is_standby),
                "{} is a standby; name the ensemble that it follows",
                self.0
            );
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + STRAGGLER_WAIT);
            if !view.has_straggler() || Instant::now() >= deadline {
                return Ok(view);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`LiveEnsemble::view`], without a wait for voters that are behind.
    pub async fn sample(&self) -> anyhow::Result<MembershipView> {
        let read = async |client: &Client| {
            // A follower may lack the last change.
            client.sync("/zookeeper/config").await?;
            client.get_config().await
        };
        let (text, _) = in_session(&self.0, read).await?.context("cannot read the membership")?;
        let members = EnsembleConfig::parse(&String::from_utf8_lossy(&text)).ok();
        let members = members.filter(|members| !members.members.is_empty()).with_context(|| {
            format!("{} has no membership: it is a standalone server, or a sidecar", self.0)
        })?;

        let known = self.0.members();
        let overview = survey_members(&known.servers, Some(&members), &known.admin, &known.transport).await;
        Ok(MembershipView { members, overview })
    }

    /// Like [`LiveEnsemble::view`], but fails if something else maintains the membership.
    pub async fn view_for_change(&self) -> anyhow::Result<MembershipView> {
        let view = self.view().await?;
        ensure!(
            self.0.forwarded.is_none() && !view.is_on_kubernetes(),
            "Kubernetes maintains these members: change spec.replicas of the CoordinationEnsemble, or replicaCount of the \
             chart. `kubectl quorate transfer` moves the leadership"
        );
        Ok(view)
    }

    /// Commits a change to the membership `from`. Returns the view after it.
    pub async fn commit(
        &self,
        from: &EnsembleConfig,
        change: Reconfig<'_>,
    ) -> anyhow::Result<MembershipView> {
        ensure!(
            !from.is_hierarchical(),
            "with groups or weights, give the whole membership to `quorate shell reconfig -file`"
        );
        let (id, joining, leaving) = match change {
            Reconfig::Put(member) => (member.id, Some(format!("server.{}={member}", member.id)), None),
            Reconfig::Remove(id) => (id, None, Some(id.to_string())),
        };
        let role = if let Reconfig::Put(member) = change { Some(member.role) } else { None };

        let send = async |client: &Client| {
            let (joinings, leavings) = (joining.as_deref().into_iter(), leaving.as_deref().into_iter());
            client
                .update_ensemble(EnsembleUpdate::Incremental { joinings, leavings }, Some(from.version.0))
                .await
        };
        // After a lost connection, the membership shows whether the change took effect.
        match in_session(&self.0, send).await? {
            Ok(_) | Err(Error::ConnectionLoss | Error::Timeout | Error::SessionExpired) => {}
            Err(error) => return Err(explain(error).context("nothing was changed")),
        }

        // ZooKeeper joins the leader again in its new role, and counts for no quorum meanwhile.
        let is_promotion = from.role(id).is_some() && role == Some(MemberRole::Participant);
        let is_done = |view: &MembershipView| {
            view.members.role(id) == role && (!is_promotion || view.sync_state(id).is_ok())
        };
        let view = self.settled(is_done).await;
        let view = view.ok().filter(|view| view.members.role(id) == role);
        view.context(
            "the change was sent, but is not confirmed; check `quorate status`, and repeat this command",
        )
    }

    /// Transfers the leadership, and returns the view after that.
    pub async fn transfer(&self, view: &MembershipView, to: ServerId) -> anyhow::Result<MembershipView> {
        let leader = view.overview.leader().context("the leader does not reply")?;
        ensure!(
            leader.answer.info.is_quorate(),
            "the leader is Apache ZooKeeper, which cannot transfer its leadership"
        );
        for port in self.0.members().serving_ports(&view.overview).await {
            if port.member().await.is_some_and(|member| Some(ServerId(member.id)) == leader.id) {
                let failure = || format!("the leader at {} did not transfer its leadership", port.host);
                port.transfer(to).await.with_context(failure)?;
                return self.settled(|view| view.leader() == Some(to)).await;
            }
        }
        bail!("the admin port of the leader does not reply; name it with --admin")
    }

    /// Returns the id in the sessions of a server, which is the only place where ZooKeeper always shows it.
    pub async fn id_of(&self, row: &Row) -> anyhow::Result<ServerId> {
        let mut endpoint = self.0.clone();
        endpoint.servers.addresses = vec![row.answer.address.clone()];
        in_session(&endpoint, async |client| ServerId(client.session_id().0 >> 56 & 0xff)).await
    }

    /// Returns a view that `is_done` accepts, and that has a leader; the last one after [`SETTLE_WAIT`].
    async fn settled(&self, is_done: impl Fn(&MembershipView) -> bool) -> anyhow::Result<MembershipView> {
        let deadline = Instant::now() + SETTLE_WAIT;
        loop {
            let view = self.view().await;
            let is_settled = |view: &MembershipView| is_done(view) && view.leader().is_some();
            if view.as_ref().is_ok_and(is_settled) || Instant::now() > deadline {
                return view;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Runs `work` in a new session, and closes that.
pub async fn in_session<T>(endpoint: &Endpoint, work: impl AsyncFnOnce(&Client) -> T) -> anyhow::Result<T> {
    let (client, _tunnel) = endpoint.connect(Client::connector().with_fail_eagerly()).await?;
    let result = work(&client).await;

    let mut watcher = client.state_watcher();
    drop(client);
    let closed = async { while !watcher.changed().await.is_terminated() {} };
    let _ = tokio::time::timeout(POLL_INTERVAL, closed).await;
    Ok(result)
}

fn explain(error: Error) -> anyhow::Error {
    anyhow!(match error {
        Error::BadVersion =>
            "the membership has changed meanwhile; check `quorate member list`, and repeat this command",
        Error::ReconfigDisabled => "reconfig is off; set reconfigEnabled=true on every member",
        Error::NoAuth =>
            "a change needs the user super; use its context, or --auth-file with digest super:PASSWORD",
        Error::BadArguments(_) =>
            "the leader refuses the new membership; with a single voter, it needs standaloneEnabled=false",
        Error::UnexpectedErrorCode(code)
            if ErrorCode::from_wire(code) == Some(ErrorCode::ReconfigInProgress) =>
        {
            "another change is under way; repeat this command"
        }
        Error::UnexpectedErrorCode(code)
            if ErrorCode::from_wire(code) == Some(ErrorCode::NewConfigNoQuorum) =>
        {
            "the leader lacks a quorum of the new voters, and ZooKeeper counts no observer for it. Start the voters that \
             are down. If none is, remove the observer, restart it as a participant in its own zoo.cfg, and add that line \
             with `quorate shell reconfig -add`"
        }
        error => return error.into(),
    })
}
