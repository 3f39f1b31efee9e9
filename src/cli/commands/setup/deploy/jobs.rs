//! The steps that ask the running ensemble instead of a machine: backups, tenants, rotations and members.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_api::refusal::KnownRefusal;
use quorate_api::tenant::{TenantChange, TenantSpec};
use quorate_base::ServerId;
use quorate_core::tree::tenant::is_within;
use quorate_tools::discovery::query::{AdminPortChoice, ask};
use quorate_tools::membership::OwnPorts;
use quorate_tools::status::old_passwords::old_password_connections;
use quorate_tools::status::rotation::standbys;
use quorate_tools::tenants::TenantList;

use super::pending::JoiningRole;
use super::run::{Run, START_WAIT};
use super::source::Source;
use crate::commands::member::{LiveEnsemble, changes};
use crate::commands::setup::agent::protocol::Request;
use crate::commands::setup::context::CONTEXTS;
use crate::runtime::block_on;
use crate::terminal::confirm::ConfirmArgs;

/// The folder of the backups before upgrades, in the administrator's.
const BACKUPS: &str = "backups/";
/// How long a new member may take to get the data.
const SYNC_WAIT: Duration = Duration::from_mins(30);

impl Run<'_> {
    pub(super) fn save_backup(&mut self) -> anyhow::Result<()> {
        // No variable of the user may lead to another ensemble.
        let mut command = Command::new(std::env::current_exe()?);
        command.env_clear().env("QUORATE_CONTEXTS_FILE", self.source.admin.join(CONTEXTS));
        command.args(["snapshot", "save", "--json"]).arg(self.source.admin.join(BACKUPS));
        command.args(self.endpoint.admin.iter().map(|admin| format!("--admin={admin}")));
        let output = command.stdin(Stdio::null()).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());

        let result: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        self.say(&format!("saved {}", result["file"].as_str().unwrap_or_default()));
        self.facts.progress.has_saved_backup = true;
        Ok(())
    }

    /// Creates the tenants of the new applications.
    pub(super) fn add_tenants(&mut self) -> anyhow::Result<()> {
        let apps = self.goal.jobs.tenants.clone();
        let mut reports = self.overview.rows.iter().filter_map(|row| row.answer.info.report.as_ref());
        if reports.any(|it| it.fence.is_none()) {
            for app in &apps {
                eprintln!("warning: {app} gets no tenant, since quorate.tenants is off");
            }
            return self.change_jobs(|jobs| jobs.tenants.retain(|app| !apps.contains(app)));
        }

        block_on(async {
            let mut list = TenantList::fetch(&self.endpoint.members()).await?;
            for app in &apps {
                if let Some(advice) = put_tenant(&mut list, app).await.with_context(|| app.clone())? {
                    eprintln!("warning: created no tenant for {app}: {advice}");
                }
                // Recorded at once, so that a repetition does not recreate a tenant that was removed meanwhile.
                self.change_jobs(|jobs| _ = jobs.tenants.remove(app))?;
            }
            Ok(())
        })?
    }

    pub(super) fn await_clients(&mut self, app: &str) -> anyhow::Result<()> {
        let password = self.source.finishing.get(app).context("the rotation is not finished")?.clone();
        self.patience = START_WAIT;
        self.wait_for(|run| match block_on(run.count_old_clients(app, &password)) {
            Ok(Ok(0)) => None,
            Ok(Ok(count)) => {
                Some(format!("connections with the old password: {count}; `quorate sessions` names them"))
            }
            Ok(Err(gap)) => {
                Some(format!("the number of connections with the old password is unknown: {gap}"))
            }
            Err(error) => Some(error.to_string()),
        })?;
        self.facts.progress.rotated.insert(app.to_owned());
        Ok(())
    }

    /// Counts the connections of the members, and of their standbys, whose clients may move to the members.
    async fn count_old_clients(&self, app: &str, password: &str) -> Result<u64, String> {
        let mut count =
            old_password_connections(&self.endpoint.members(), &self.overview, app, password).await?;
        let standbys = standbys(&self.overview);
        if standbys.is_empty() {
            return Ok(count);
        }

        let mut members = self.source.endpoint.members();
        members.servers =
            standbys.iter().filter_map(|it| Some(self.source.address(it.rsplit(' ').next()?))).collect();
        let of_standbys = old_password_connections(&members, &members.status().await, app, password).await;
        count += of_standbys.map_err(|gap| format!("among the standbys, {gap}"))?;
        Ok(count)
    }

    pub(super) fn admit(&self, id: u8) -> anyhow::Result<()> {
        let (ensemble, host) = (self.live_ensemble(), self.goal.host(id));
        block_on(changes::add(&ensemble, ServerId(id.into()), host, &OwnPorts::default()))?.map(drop)
    }

    pub(super) fn promote(&self, id: u8) -> anyhow::Result<()> {
        block_on(changes::promote(&self.live_ensemble(), ServerId(id.into()), SYNC_WAIT))?.map(drop)
    }

    /// Lists a new voter in all folders, so that a member that loses its disk still knows it.
    pub(super) fn record_join(&mut self, id: u8) -> anyhow::Result<()> {
        if self.goal.jobs.joining.get(&id) == Some(&JoiningRole::Voter) {
            let source = Source::update(&self.source.admin, |members| {
                members.iter_mut().filter(|member| member.id == id).for_each(|member| member.joined = true);
            })?;
            let ids = |source: &Source| Vec::from_iter(source.roster.members.iter().map(|member| member.id));
            ensure!(ids(&source) == ids(&self.source), "`quorate setup` has changed the members meanwhile");
            self.source = source;
            self.goal.members = self.source.roster.members.clone();
            self.fleet.stage(&self.source);
            self.has_new_servers = true;
        }
        self.change_jobs(|jobs| _ = jobs.joining.remove(&id))
    }

    pub(super) fn remove(&mut self, id: u8) -> anyhow::Result<()> {
        let confirm = ConfirmArgs { yes: true, dry_run: false };
        self.has_new_servers = true;
        block_on(changes::remove(&self.live_ensemble(), ServerId(id.into()), confirm))?.map(drop)
    }

    /// Stops the server of a removed member. Its machine may well be dead.
    pub(super) fn retire(&mut self, id: u8) -> anyhow::Result<()> {
        let host = self.goal.host(id).to_owned();
        let request = Request::Retire { ensemble: self.source.roster.id.clone(), id };
        let is_reused = self.goal.members.iter().any(|member| member.host == host);
        if !is_reused && let Err(error) = self.fleet.open(&host).and_then(|mut it| it.call::<()>(&request)) {
            let reply = block_on(ask(
                self.source.address(&host),
                AdminPortChoice::Skip,
                self.endpoint.transport.clone(),
            ))?;
            ensure!(
                !reply.has_replied(),
                "the server on {host} still runs, and cannot be stopped from here: {error:#}"
            );
            eprintln!(
                "warning: cannot stop the server on {host}: {error:#}. Make sure that it never starts again"
            );
        }

        self.facts.progress.retired.insert(id);

        // Before a restore, the membership still has it.
        let ensemble = &self.facts.ensemble;
        if ensemble.is_member(id) || !ensemble.has_quorum || ensemble.voters.is_empty() {
            return Ok(());
        }
        self.change_jobs(|jobs| _ = jobs.leaving.remove(&id))
    }

    /// Adapts the jobs to a user who changes the members by hand, and may want a new one to stay an observer.
    pub(super) fn leave_members_to_user(&mut self) -> anyhow::Result<()> {
        let ensemble = &self.facts.ensemble;
        let is_known = ensemble.has_quorum && !ensemble.voters.is_empty();
        self.source.change_jobs(|jobs| {
            jobs.joining.values_mut().for_each(|role| *role = JoiningRole::Observer);
            jobs.joining.retain(|id, _| !ensemble.is_member(*id));
            jobs.leaving.retain(|id, _| !is_known || ensemble.is_member(*id));
        })
    }

    pub(super) fn live_ensemble(&self) -> LiveEnsemble {
        LiveEnsemble::new(self.endpoint.clone())
    }
}

/// Creates the tenant of `app`, unless that would change a tenant, or fence existing data. Returns advice if the application
/// may have no path to write to.
async fn put_tenant(list: &mut TenantList, app: &str) -> anyhow::Result<Option<String>> {
    let (path, writer) = (format!("/{app}"), format!("sasl:{app}"));
    let overlaps = |other: &&_| {
        let quorate_api::tenant::TenantReport { name, spec, .. } = *other;
        name == app || is_within(&spec.path, &path)
    };
    if let Some(other) = list.tenants.values().find(overlaps) {
        let advice = format!(
            "the tenant {} at {} stays as it is; see `quorate tenant list`",
            other.name, other.spec.path
        );
        return Ok((!other.spec.writers.contains(&writer)).then_some(advice));
    }

    let spec = TenantSpec { path, writers: vec![writer.clone()], ..TenantSpec::default() };
    match list.put(app, &TenantChange { spec, version: None, adopts_data: false }).await {
        Err(error) if matches!(error.downcast_ref(), Some(KnownRefusal::PathExists(_))) => {
            Ok(Some(format!("{error}; `quorate tenant add {app} --writer {writer} --adopt` fences it")))
        }
        put => put.map(|()| None),
    }
}
