//! `quorate promote`: the admin ports and client ports that its procedure uses.
//!
//! In: the requests of the procedure. Out: the replies of the simulated servers.
//!
//! Invariants:
//! * writes and reconfigs are requests of a client, on a connection that can break.
//!
//! See also: the scenarios (`scenarios::standbys`).

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use quorate_api::report::standby::{StandbyPhase, StandbyReport};
use quorate_api::server_info::{Role, ServerInfo, ServerReply, UnavailableReason};
use quorate_base::{Address, EnsembleConfig, ServerId};
use quorate_tools::promote::network::{Network, RequestError, SourceSession, StandbyPort};
use quorate_tools::promote::{Promotion, PromotionOptions};
use quorate_zab::effects::ServerState;
use quorate_zab::{PROMOTION_PATH, PromotionError, PromotionStep};

use super::{Administrator, PlannedFault, complete};
use crate::acl::User;
use crate::model::CONFIG;
use crate::network::Slot;
use crate::oracle::code;
use crate::queue::Micros;
use crate::request::{ANY, Create, Request};
use crate::wire::{self, Reply};
use crate::world::World;

/// Time for which a request waits for its connection, or for its reply.
const TIMEOUT: Micros = Micros::of_s(3);

/// The admin port of a standby.
pub(super) struct AdminPort<'a, 'w>(&'a Administrator<'w>, Slot);

/// A session, with the index of its writer.
pub(super) struct Session<'a, 'w>(&'a Administrator<'w>, usize);

impl World {
    /// Runs `quorate promote` with the admin ports of all standbys. Returns its output.
    pub fn promote(&mut self, options: PromotionOptions, faults: &[PlannedFault]) -> anyhow::Result<String> {
        let options = PromotionOptions { id: format!("id{}", self.queue.now().0), ..options };
        let standbys = self.setup.standby_slots();
        let admin = Administrator::new(self, faults);
        let ports: Vec<AdminPort> = standbys.map(|slot| AdminPort(&admin, slot)).collect();
        complete(
            Promotion { options, ports: &ports, network: &&admin, clock: &admin, console: &admin }.run(),
        )?;
        Ok(admin.output.take())
    }

    /// Runs `quorate promote --force`, once the standbys have lost their source. It may still serve behind a partition.
    pub fn promote_by_force(&mut self, faults: &[PlannedFault]) -> anyhow::Result<String> {
        let is_connected =
            |world: &World, slot| world.standby_report(slot).is_some_and(|report| report.is_connected);
        for _ in 0..50 {
            if self.setup.standby_slots().any(|slot| is_connected(self, slot)) {
                self.run_for_ms(100);
            }
        }
        self.promote(
            PromotionOptions { force: true, abandon_clients: true, ..PromotionOptions::default() },
            faults,
        )
    }

    /// Takes a step of a promotion as the admin port does: it returns once the step is durable. `None` if the process ends.
    pub fn take_promotion_step(
        &mut self,
        slot: Slot,
        step: PromotionStep,
    ) -> Option<Result<(), PromotionError>> {
        let process = self.process(slot)?;
        let server = &mut self.servers[slot.0];
        let now = server.clock.now(self.queue.now());
        match server.running.as_mut()?.replica.promote(now, step) {
            Ok(effects) => self.perform_step(process, effects),
            Err(error) => return Some(Err(error)),
        }

        let last = self.observed.server(slot).unsynced.back().map(|(seq, _)| *seq);
        let is_durable = |world: &World| {
            world.observed.server(slot).unsynced.front().is_none_or(|(first, _)| Some(*first) > last)
        };
        self.run_within(TIMEOUT, |world| !world.is_current(process) || is_durable(world));
        (self.is_current(process) && is_durable(self)).then_some(Ok(()))
    }

    /// Returns the reply to the command `standby`; `None` if the server is down.
    fn standby_report(&self, slot: Slot) -> Option<StandbyReport> {
        let running = self.servers[slot.0].running.as_ref()?;
        let writers =
            running.clients.values().map(|served| &self.writers[served.client.0 - self.clients.len()]);
        let sessions_here: BTreeSet<i64> = writers.filter_map(|writer| Some(writer.session()?.0)).collect();
        let sessions =
            running.replica.service().tree.read(|tree| tree.sessions().keys().map(|id| id.0).collect());

        let (zab, own) = (running.replica.inspect().zab, self.setup.standby_ensemble());
        let standby = zab.standby.as_ref();
        Some(StandbyReport {
            id: self.servers[slot.0].id.0,
            phase: match standby {
                Some(standby) if standby.has_joined => StandbyPhase::Joined,
                Some(_) => StandbyPhase::Following,
                None => StandbyPhase::Promoted,
            },
            has_left: zab.has_left_source,
            is_connected: standby.is_some_and(|standby| standby.is_connected),
            is_serving: zab.status.is_serving(),
            last_zxid: zab.last_logged.0,
            last_proposed: standby.map_or(0, |standby| standby.last_proposed.0),
            age_ms: standby.and_then(|standby| standby.age).map(|age| age.0),
            is_complete: zab.disk.condition.is_complete(),
            future_members: own.lines(),
            future_voters: own.voters().map(|member| member.id.0).collect(),
            source_clients: self.setup.ids().map(|id| format!("s{id}:2181")).collect(),
            sessions_elsewhere: &sessions - &sessions_here,
            sessions_here,
            ..StandbyReport::default()
        })
    }

    /// Returns the role of a server that serves.
    fn role(&self, slot: Slot) -> Option<Role> {
        match self.replica(slot)?.summary().status {
            ServerState::Leading(_) => Some(Role::Leader),
            ServerState::Following(..) => Some(Role::Follower),
            ServerState::Observing(..) => Some(Role::Observer),
            ServerState::Standalone => Some(Role::Standalone),
            ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => None,
        }
    }

    /// Returns the server with this address, `sN:2181`.
    fn slot_at(&self, address: &str) -> Slot {
        let id = address.trim_start_matches('s').split(':').next().and_then(|id| id.parse().ok());
        self.slot_of(ServerId(id.expect("a host is named after its id"))).expect("the server exists")
    }
}

impl StandbyPort for AdminPort<'_, '_> {
    fn host(&self) -> &str {
        "a standby"
    }

    async fn report(&self) -> anyhow::Result<StandbyReport> {
        let mut world = self.0.world.borrow_mut();
        world.run_for_ms(1);
        world.standby_report(self.1).context("connection refused")
    }

    async fn send(&self, step: &PromotionStep) -> anyhow::Result<()> {
        self.0.on_request();
        let reply = self.0.world.borrow_mut().take_promotion_step(self.1, step.clone());
        reply.context("no reply")?.map_err(|error| anyhow!("{error}"))
    }

    /// The admin port has these checks, and not the replica.
    async fn check(&self, _: &PromotionStep) -> anyhow::Result<()> {
        self.report().await.map(drop)
    }

    async fn role(&self) -> Option<Role> {
        self.0.world.borrow().role(self.1)
    }
}

impl<'a, 'w> Network for &'a Administrator<'w> {
    type Port = AdminPort<'a, 'w>;
    type Session = Session<'a, 'w>;

    async fn query(&self, servers: Vec<Address>) -> Vec<ServerReply> {
        let world = self.world.borrow();
        let reply = |address: Address| {
            let slot = world.slot_at(&address.host);
            let role = world.role(slot);
            let zxid = role.map(|_| world.observed.server(slot).delivered());
            let (info, fault) =
                (ServerInfo { role, zxid, ..ServerInfo::default() }, UnavailableReason::NoQuorum);
            ServerReply { address, sockets: Vec::new(), info, fault: role.is_none().then_some(fault) }
        };
        servers.into_iter().map(reply).collect()
    }

    /// As if the source did not allow `cons`. Only local sessions need it, and these runs have none.
    async fn connections(&self, _: &ServerReply) -> Option<String> {
        None
    }

    /// No ACL restricts /zookeeper in these runs.
    async fn check_promotion(&self, _: &Self::Port, _: &StandbyReport) -> anyhow::Result<()> {
        Ok(())
    }

    async fn write_promotion(&self, port: &Self::Port, _: &StandbyReport, id: &str) -> anyhow::Result<()> {
        let session = Session::open(self, &[port.1])?;
        self.on_request();
        let (path, data) = (PROMOTION_PATH.to_owned(), Bytes::from(id.to_owned()));
        let mut reply = session.request(&Request::Create(Create::open(&path, data.clone(), 0)));
        if reply.as_ref().is_ok_and(|reply| reply.err == code::NODE_EXISTS) {
            reply = session.request(&Request::Set { path, data, expected: ANY });
        }
        session.close().await;
        ensure!(!reply.is_ok_and(|reply| reply.err != 0), "cannot write {PROMOTION_PATH}");
        Ok(())
    }

    async fn open(&self, servers: &str, _: &StandbyReport) -> Result<Self::Session, RequestError> {
        let slots: Vec<Slot> =
            servers.split(',').map(|address| self.world.borrow().slot_at(address)).collect();
        Session::open(self, &slots)
    }

    fn has_source_user(&self) -> bool {
        true
    }
}

impl<'a, 'w> Session<'a, 'w> {
    fn open(admin: &'a Administrator<'w>, servers: &[Slot]) -> Result<Session<'a, 'w>, RequestError> {
        let mut world = admin.world.borrow_mut();
        let index = world.add_writer(servers, 0);
        if world.run_within(TIMEOUT, |world| world.writers[index].is_connected()) {
            return Ok(Session(admin, index));
        }
        world.end_writer(index);
        Err(RequestError::NoReply("no session".to_owned()))
    }

    fn request(&self, request: &Request) -> Result<Reply, RequestError> {
        self.send(|xid| vec![request.encode(xid)])
    }

    /// Sends the frames for the next xid, and waits for the reply.
    fn send(&self, frames: impl FnOnce(i32) -> Vec<Bytes>) -> Result<Reply, RequestError> {
        let (mut world, index) = (self.0.world.borrow_mut(), self.1);
        let writer = &mut world.writers[index];
        writer.frames = frames(writer.next_xid()).into();
        world.run_writer(index);
        if !world.run_within(TIMEOUT, |world| world.writers[index].is_idle()) {
            world.end_writer(index);
        }
        world.writers[index].reply.take().ok_or_else(|| RequestError::NoReply("no reply".to_owned()))
    }
}

impl Drop for Session<'_, '_> {
    fn drop(&mut self) {
        self.0.world.borrow_mut().end_writer(self.1);
    }
}

impl SourceSession for Session<'_, '_> {
    async fn membership(&self) -> Result<EnsembleConfig, RequestError> {
        let mut reply = self.request(&Request::Get { path: CONFIG.to_owned(), watch: false })?;
        let text = wire::string(&mut reply.body).expect("the membership can be read");
        Ok(EnsembleConfig::parse(&text).expect("the membership is valid"))
    }

    async fn reconfigure(&self, members: &[String], version: i64) -> Result<(), RequestError> {
        self.0.on_request();
        let auth = Request::Auth(User::Super).encode(-4);
        match self.send(|xid| vec![auth, wire::replace_members(xid, &members.join(","), version)])?.err {
            0 => Ok(()),
            err @ (code::BAD_VERSION | code::NEW_CONFIG_NO_QUORUM | code::RECONFIG_IN_PROGRESS) => {
                Err(RequestError::Temporary(format!("error {err}")))
            }
            err => Err(RequestError::Refused(format!("error {err}"))),
        }
    }

    async fn is_config_read_only(&self) -> bool {
        !self.may_write_config().await
    }

    async fn may_write_config(&self) -> bool {
        let set = Request::Set { path: CONFIG.to_owned(), data: Bytes::new(), expected: i32::MAX };
        self.request(&set).is_ok_and(|reply| reply.err == code::BAD_VERSION)
    }

    async fn close(self) {
        drop(self.request(&Request::Close)); // without a reply the session expires
    }
}
