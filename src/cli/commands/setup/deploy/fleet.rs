//! The machines of a deployment: their connections, their programs, and their reports.
//!
//! Invariants:
//! * machines are locked in the order of their ids, so of two runs that begin together, one gets all locks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use serde::de::DeserializeOwned;

use super::args::DeployArgs;
use super::source::Source;
use super::ssh::{Connection, SudoPassword};
use crate::commands::setup::agent::protocol::{BUSY, MachineReport, Request};
use crate::terminal::output::Interrupted;

pub type Reports = BTreeMap<u8, Result<MachineReport, String>>;

pub struct Fleet {
    connections: BTreeMap<u8, Connection>,
    /// Why a machine has no connection, or no staged folder.
    faults: BTreeMap<u8, String>,
    /// The programs that may be the agent, this one last.
    builds: Vec<PathBuf>,
    password: SudoPassword,
}

impl Fleet {
    /// Connects to the machines, and stages their folders.
    pub fn connect(source: &Source, args: &DeployArgs) -> anyhow::Result<Fleet> {
        let mut builds = Vec::from_iter(args.upgrade.iter().flatten().chain(&args.program).cloned());
        if let Some(missing) = builds.iter().find(|build| !build.is_file()) {
            anyhow::bail!(
                "cannot find the program {}; if you meant a host, name it before --upgrade",
                missing.display()
            );
        }
        builds.push(std::env::current_exe().context("cannot find this program")?);

        let (connections, faults, password) = Default::default();
        let mut fleet = Fleet { connections, faults, builds, password };
        let mut members = source.roster.members.clone();
        members.sort_by_key(|member| member.id);
        for member in members {
            if args.skip.contains(&member.host) {
                fleet.faults.insert(member.id, "skipped".to_owned());
                continue;
            }
            match fleet.open(&member.host) {
                Ok(connection) => drop(fleet.connections.insert(member.id, connection)),
                Err(error) if error.is::<Interrupted>() => return Err(error),
                Err(error) if error.to_string() == BUSY => return Err(error.context(member.host)),
                Err(error) => drop(fleet.faults.insert(member.id, format!("{error:#}"))),
            }
        }
        fleet.stage(source);
        Ok(fleet)
    }

    pub fn open(&mut self, host: &str) -> anyhow::Result<Connection> {
        Connection::open(host, &self.builds, &mut self.password)
    }

    pub fn stage(&mut self, source: &Source) {
        for (id, connection) in &mut self.connections {
            if let Err(error) = source.stage_request(*id).and_then(|request| connection.call::<()>(&request))
            {
                self.faults.insert(*id, format!("{error:#}"));
            }
        }
    }

    pub fn is_connected(&self, id: u8) -> bool {
        self.connections.contains_key(&id)
    }

    /// Offers machine `id` the first program that runs there, and that has the version which it needs.
    pub fn offer(&mut self, id: u8, reports: &Reports, args: &DeployArgs) -> anyhow::Result<()> {
        let installed = reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?)));
        let peer =
            installed.filter(|(_, it)| it.program.installed.is_some()).min_by_key(|(_, it)| !it.is_installed);
        let peer = peer.filter(|_| args.upgrade.is_none());
        let wanted = peer.and_then(|(_, report)| report.program.installed.as_deref());

        // A program that is named for an upgrade must not be replaced by this one.
        let is_named = matches!(args.upgrade, Some(Some(_)));
        let mut failure = anyhow!("no program");
        let mut builds = self.builds.clone();
        if is_named {
            builds.pop();
        }
        for build in builds {
            match self.offer_build(id, &build, wanted) {
                Ok(()) => return Ok(()),
                Err(error) => failure = error.context(format!("cannot use {}", build.display())),
            }
        }

        let Some((peer, _)) = peer else { return Err(failure) };
        let copy = tempfile::NamedTempFile::new()?;
        self.connection(peer)?.download_program(copy.as_file())?;
        let offered = self.offer_build(id, copy.path(), wanted);
        offered.context(
            "cannot use the others' program; pass --program with a build of their version for this machine",
        )
    }

    fn offer_build(&mut self, id: u8, build: &Path, wanted: Option<&str>) -> anyhow::Result<()> {
        let connection = self.connection(id)?;
        if connection.agent.as_deref() == Some(build) {
            connection.call::<()>(&Request::Offer { size: None })?;
        } else {
            connection.upload(build, |size| Request::Offer { size: Some(size) })?;
        }
        let version = connection.call::<MachineReport>(&Request::Report)?.program.offered.unwrap_or_default();
        ensure!(wanted.is_none_or(|wanted| wanted == version), "it has the version {version}");
        Ok(())
    }

    pub fn reports(&mut self) -> Reports {
        let mut reports = Reports::from_iter(self.faults.iter().map(|(id, fault)| (*id, Err(fault.clone()))));
        let usable = self.connections.iter_mut().filter(|(id, _)| !self.faults.contains_key(id));
        let asked =
            Vec::from_iter(usable.map(|(id, it)| (*id, it.send(&Request::Report, None).map(|()| it))));
        for (id, connection) in asked {
            reports
                .insert(id, connection.and_then(Connection::receive).map_err(|error| format!("{error:#}")));
        }
        reports
    }

    pub fn connection(&mut self, id: u8) -> anyhow::Result<&mut Connection> {
        self.connections.get_mut(&id).context("the machine is not connected")
    }

    pub fn call<T: DeserializeOwned>(&mut self, id: u8, request: &Request) -> anyhow::Result<T> {
        self.connection(id)?.call(request)
    }
}
