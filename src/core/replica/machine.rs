//! `Replica`: a whole server without disk, network and clock.
//!
//! In: an [`Event`] and the time. Out: the [`Effect`]s to perform, in order.
//!
//! Invariants:
//! * the tree holds only committed txns, in order, and a snapshot only those that are durable here;
//! * clients never see a received snapshot before it is complete;
//! * a connected client sees every committed txn in order, whichever leader it comes from.
//!
//! See also: replication (`zab`), the meaning of a request (`prepare`), applying it (`deliver`), reads (`read`).

mod packets;
mod quiet;
mod start;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ServerContext;
use super::clients::Clients;
use super::event::{Effect, Event};
use super::install::ReceivedSnapshot;
use super::limits::space::OwnSpace;
use super::membership::MembershipSource;
use super::reports::namespace_stats::Namespaces;
use super::resume::session_resumes::SessionGrant;
use super::roles::lead::PendingProposal;
use super::roles::role::{ServingRole, StatusTracker};
use super::roles::transfer::Transfer;
use super::service::ClientService;
use super::service::pause::PauseCause;
use super::sessions::guests::Guests;
use super::sessions::lease::LeaseRenewer;
use super::settings::{MemorySettings, RuntimeSettings, Settings};
use super::snapshot_scheduler::{SnapshotScheduler, SnapshotTrigger};
use crate::session::LocalSessions;
use crate::session::ids::SessionIds;
use crate::tree::{Tree, TreeSnapshot};
use quorate_base::{ConnId, DiskSpace, EnsembleConfig, Epoch, LogThrottle, Millis, Now, ServerId};
use quorate_zab::effects::{self, ZabEvent};
use quorate_zab::{Input, WriteRoom, Zab};

/// One server: replication, sessions, clients, and the tree, which it shares with the connections' tasks.
#[derive(Debug)]
pub struct Replica {
    pub(super) settings: Settings,
    pub(super) zab: Zab,
    pub(super) service: Arc<ServerContext>,
    pub(super) role: ServingRole,
    pub(super) serving: ClientService,
    pub(super) status: StatusTracker,
    pub(super) clients: Clients,
    pub(super) lease: LeaseRenewer,
    pub(super) ids: SessionIds,
    /// Local sessions, which end when this server stops serving.
    pub(super) locals: LocalSessions,
    pub(super) guests: Guests,
    /// The epoch of the last leader or observer master, and the flags of ClickHouse Keeper that it offers, if any.
    pub(super) leader_keeper_flags: Option<(Epoch, u16)>,
    /// Writes by top-level node since the start.
    pub(super) written: Namespaces,
    pub(super) snapshots: SnapshotScheduler,
    pub(super) own_space: OwnSpace,
    /// Limits the warnings about digests, which a client of Apache ZooKeeper can cause with each write.
    pub(super) digest_warnings: LogThrottle,
    pub(super) effects: Vec<Effect>,
    membership_source: MembershipSource,
    pub(super) received_snapshot: Option<ReceivedSnapshot>,
    transfer: Transfer,
    has_backlog: bool,
    pub(super) needs_restart: bool,
}

/// The client of this server that waits for a txn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyTo {
    Request(ConnId),
    /// A client's connect request.
    Connect(ConnId),
    /// A create of an ephemeral node in a local session. The client gets the error for that, whatever error the leader
    /// returns.
    LocalEphemeral(ConnId),
    /// No client of this server.
    Nobody,
}

impl ReplyTo {
    pub(super) fn conn(self) -> Option<ConnId> {
        match self {
            ReplyTo::Request(conn) | ReplyTo::Connect(conn) | ReplyTo::LocalEphemeral(conn) => Some(conn),
            ReplyTo::Nobody => None,
        }
    }
}

impl Replica {
    /// Defers the vote of a server with an empty disk until the servers that its token lists have reported their disks,
    /// or without a token all members.
    pub fn defer_bootstrap_vote(&mut self, token: Option<&BTreeSet<ServerId>>) {
        self.zab.defer_bootstrap_vote(token);
    }

    /// Returns whether a peer has shown that the ensemble has data, so that no token may let this empty disk vote.
    pub fn is_bootstrap_vote_revoked(&self) -> bool {
        self.zab.is_bootstrap_vote_revoked()
    }

    /// Returns the tree, the watches and the settings, which the connections' tasks share.
    pub fn service(&self) -> Arc<ServerContext> {
        Arc::clone(&self.service)
    }

    /// Applies changed settings.
    pub fn set(&mut self, settings: RuntimeSettings) {
        self.settings.timeouts = settings.timeouts;
        self.snapshots.set_policy(settings.snapshots);
    }

    /// Applies a changed memory limit. A leader's limit for the tree follows at its next tick.
    pub fn set_memory(&mut self, memory: MemorySettings) {
        self.settings.memory = memory.policy;
        self.zab.set_memory_limit(memory.policy.limit_bytes);
        self.zab.resize_log_tail(memory.pinned_bytes_max, memory.tail_bytes_max);
    }

    /// Returns the current tree for a snapshot that was requested. `None` while another one is being written, or the
    /// tree is wrong or not yet durable. The caller must then repeat the call after each step.
    pub fn snapshot_now(&mut self) -> Option<TreeSnapshot> {
        if !self.has_wrong_tree() && self.snapshots.begin() {
            let image = self.committed_tree(Tree::image);
            self.snapshots.defer(SnapshotTrigger::Request, self.zab.delivered(), image);
        }
        self.snapshots.take_durable(SnapshotTrigger::Request, self.zab.durable())
    }

    /// Handles one event and returns the effects to perform. Never waits.
    pub fn step(&mut self, now: Now, event: Event) -> impl Iterator<Item = Effect> + '_ {
        // Before the event touches or expires sessions, so that a pause of this process does not count against them.
        self.locals.on_step(now.mono);
        if let ServingRole::Leading(leading) = &mut self.role {
            leading.tracker.on_step(now.mono);
        }

        self.on_event(now, event);
        self.process_zab_effects(now);

        // `finish_step` may end a leadership transfer, so the proposals that the transfer has deferred come after it.
        self.zab.finish_step(now);
        self.process_zab_effects(now);

        // These may propose, forward or sync, so the protocol finishes its step a second time.
        if let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now) {
            leading.propose_deferred(ctx);
        }
        self.start_closes(now);
        self.renew_lease_if_due(now);
        self.zab.finish_step(now);
        self.process_zab_effects(now);

        let due = self.snapshots.take_durable(SnapshotTrigger::Policy, self.zab.durable());
        self.effects.extend(due.map(Effect::TakeSnapshot));

        self.drop_rejected_snapshot();
        self.end_restore(now);
        if let Some(result) = self.transfer.take_result(&self.zab) {
            self.effects.push(Effect::TransferFinished(result));
        }

        // Each step may apply one portion of committed txns, so that pings and votes are handled in between.
        self.has_backlog = self.zab.renew_portion();

        // Last, so that each client gets all replies of this step in one message.
        self.clients.flush_all(&self.service.tree, &mut self.effects);
        self.effects.drain(..)
    }

    /// Returns whether the last step has left committed txns to apply. Each step applies a portion of them, so
    /// `Event::Tick` should follow at once if there is no other event.
    pub fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Returns the time at which a tick would let this server delete containers or TTL nodes, which may have passed.
    pub fn next_reap(&self) -> Option<Millis> {
        let ServingRole::Leading(leading) = &self.role else { return None };
        (self.disk_room() == WriteRoom::All).then(|| leading.next_reap())
    }

    /// Returns whether observers or guests have yet to leave after `Event::PrepareStop`.
    pub fn is_dismissing(&self) -> bool {
        self.zab.is_dismissing()
    }

    /// Returns the source of the effective membership.
    pub(super) fn membership_source(&self) -> MembershipSource {
        self.membership_source
    }

    /// Returns the free space of this server's own disk.
    pub(super) fn disk_space(&self) -> DiskSpace {
        self.zab.disk_space()
    }

    fn on_event(&mut self, now: Now, event: Event) {
        match event {
            Event::Tick | Event::Zab(Input::Tick) => self.on_tick(now),
            Event::Packets(link, packets) => {
                // The effects of a packet may change the role, which the next packet must see.
                for packet in packets {
                    self.on_packet(now, link, packet);
                    self.process_zab_effects(now);
                }

                // A follower's report may end a refusal, which then must not last until the next tick.
                if self.disk_room() != WriteRoom::All
                    && let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now)
                {
                    leading.update_quorum_space(ctx);
                }
            }
            Event::Zab(input) => {
                if let Input::LinkDown(link) = input {
                    self.guests.on_link_closed(link);
                }
                self.zab.step(now, input);
            }
            Event::SnapshotEnded => self.snapshots.on_ended(),
            Event::ClientConnected(conn, request) => self.on_client_up(now, conn, request),
            Event::Requests(conn, requests) => self.on_requests(now, conn, requests),
            Event::SessionTouched(conn, at) => self.on_touched(conn, at),
            Event::ClientDisconnected(conn) => self.clients.on_disconnected(conn),
            Event::DiskSpace(space) => {
                self.zab.set_disk_space(space);
                self.check_space(now);
            }
            Event::PrepareStop => self.zab.prepare_stop(),
            Event::RenewLease => self.lease.renew_now(now.mono),
            Event::Reconfig(request) => {
                if let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now) {
                    leading.on_reconfig(ctx, &request);
                }
            }
            Event::TransferLeadership(to) => self.transfer.start(now, to, &mut self.zab, &mut self.effects),
        }
    }

    fn on_tick(&mut self, now: Now) {
        // Copies of the tree are verified in other threads.
        self.needs_restart |= self.committed_tree(Tree::is_corrupt);
        if self.zab.take_doubt() {
            self.verify_tree();
        }

        let was_at_rest = self.zab.is_at_rest();
        self.zab.step(now, Input::Tick);
        if self.zab.is_at_rest() && !was_at_rest {
            self.shrink_queues();
        }

        // The other standbys may be promoted already. Then this one cannot serve until it is promoted, too, so
        // the check in `on_status` would never run.
        if self.zab.standby_status().is_some_and(|standby| standby.is_connected)
            && !self.status.current().is_serving()
        {
            self.promote_if_in_tree(now);
        }

        // The protocol's tick may have changed the role, on which the timers below depend.
        self.process_zab_effects(now);
        self.check_space(now);
        if let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now) {
            leading.on_tick(ctx);
        }
        self.expire_locals(now);
        self.check_pause(now);
        self.serve_read_only(now);
        self.admit_deferred_clients(now);
        self.give_notices();

        // A guest is assigned session ids only when it joins.
        if self.ids.is_range_low() && matches!(self.role, ServingRole::Learning(_)) {
            self.zab.rejoin(now);
        }
    }

    /// Performs the effects of the protocol until there are none left.
    pub(super) fn process_zab_effects(&mut self, now: Now) {
        while let Some(effect) = self.zab.pop_effect() {
            match effect {
                effects::Effect::Write(seq, write) => self.effects.push(Effect::Write(seq, write)),
                effects::Effect::Send(link, mut packet) => {
                    self.complete_packet(now, link, &mut packet);
                    self.effects.push(Effect::Send(link, packet));
                }
                effects::Effect::SendAll(links, packets) => {
                    self.effects.push(Effect::SendAll(links, packets))
                }
                effects::Effect::SendVote(server, vote) => self.effects.push(Effect::Vote(server, vote)),
                effects::Effect::Dial(server) => self.effects.push(Effect::Dial(server)),
                effects::Effect::DialObserverMaster(server) => self.effects.push(Effect::DialMaster(server)),
                effects::Effect::CloseLink(link) => {
                    self.guests.on_link_closed(link);
                    self.effects.push(Effect::DropLink(link));
                }
                effects::Effect::ReadLog(link, place) => self.effects.push(Effect::ReadLog(link, place)),
                effects::Effect::Event(news) => self.on_zab_event(now, news),
            }
        }
    }

    fn on_zab_event(&mut self, now: Now, event: ZabEvent) {
        match event {
            ZabEvent::Status(status) => self.on_status(now, status),
            ZabEvent::Ensemble(ensemble) => self.on_ensemble(now, ensemble),
            ZabEvent::Deliver(due) => self.on_deliver(now, due),
            ZabEvent::ApplyToSnapshot(proposal) => self.apply_to_snapshot(proposal),
            ZabEvent::InstallSnapshot(zxid) => self.on_install(now, zxid),
            ZabEvent::SendSnapshot(link) => {
                let image = self.committed_tree(Tree::image);
                let zxid = image.zxid();
                self.effects.push(Effect::SendSnapshot(link, image));
                let bytes = self.committed_tree(Tree::image_bytes);
                self.zab.on_snapshot_sent(link, zxid, bytes);
            }
            ZabEvent::Request(server, forwarded) => {
                self.on_learner_request(now, PendingProposal::Forwarded(server, forwarded))
            }
            ZabEvent::LearnerSync(link) => self.on_learner_request(now, PendingProposal::LearnerSync(link)),
            ZabEvent::SessionsTouched(sessions) => {
                if let ServingRole::Leading(leading) = &mut self.role {
                    leading.on_learner_touched(now.mono, &sessions);
                }
            }
            ZabEvent::RevalidateSession(link, server, session, timeout_ms) => {
                self.on_learner_revalidate(now, (link, server), session, timeout_ms)
            }
            ZabEvent::ClaimSession(link, server, session, claim) => {
                self.on_learner_claim(now, (link, server), session, claim)
            }
            ZabEvent::SessionRevalidated(session, is_valid, info) => {
                self.on_revalidated(now, session, is_valid.then_some(SessionGrant { ticket: None, info }))
            }
            ZabEvent::SessionClaimed(session, ticket, info) => {
                self.on_revalidated(now, session, ticket.map(|_| SessionGrant { ticket, info }));
                self.resume_service(now);
            }
            ZabEvent::Dismissed => self.begin_pause(now, PauseCause::Dismissal),
            ZabEvent::Promoted => self.begin_pause(now, PauseCause::Promotion),
            ZabEvent::SyncCompleted => self.on_synced(now),
            ZabEvent::LeaseRenewed(started, closing) => self.on_lease_renewed(now, started, &closing),
            ZabEvent::SessionIdRange(first) => self.ids.assign_range(first),
        }
    }

    fn on_ensemble(&mut self, now: Now, ensemble: EnsembleConfig) {
        self.membership_source = MembershipSource::Stored;

        // A read-only server may have two trees, and the committed one replaces the other later.
        let (text, version) = (ensemble.to_string(), ensemble.version);
        let set = |tree: &mut Tree| tree.set_config(&text, version, now.wall_ms);

        // Kept clients must learn of a reconfig from its txn, which fires their watches.
        if !self.is_paused() || version.counter() == 0 || version <= self.service.tree.read(Tree::zxid) {
            self.service.tree.write(set);
        }
        if let Some(committed) = self.serving.hidden_tree_mut() {
            set(committed);
        }
        self.written.on_config(&text);

        self.effects.push(Effect::Ensemble(ensemble));
        self.limit_lease();
    }

    /// Orders a learner's write or sync. One that arrives after the end of the leadership is lost with its link.
    fn on_learner_request(&mut self, now: Now, request: PendingProposal) {
        if let (ServingRole::Leading(leading), ctx) = &mut self.split_role(now) {
            leading.submit(ctx, request);
        }
    }
}

/// Converts a duration to the type of requests and responses.
pub(super) fn in_ms(span: Millis) -> i32 {
    i32::try_from(span.0).unwrap_or(i32::MAX)
}
