//! Passes events and requests to the replica, and performs its effects.
//!
//! Invariants:
//! * the replica learns of each sync at most once, and in order, whichever thread brings the report.
//!
//! See also: waiting for events (`event_loop`), performing effects (`effect_executor`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tracing::{error, info, warn};

use crate::clock;
use crate::monitors::beat;
use crate::monitors::stage_timer::StageTimer;
use crate::report::collect;
use crate::report::stats::ServerStats;
use crate::report::status_report::{LoopRequest, SavedSnapshot, SettingsUpdate, StatusReport};
use crate::runtime::disk_thread::DiskProgress;
use crate::runtime::effect_executor::EffectExecutor;
use crate::runtime::housekeeper::{Housekeeper, PurgePolicy};
use crate::startup::identity::DiskIdentity;
use quorate_base::{DiskSpace, Millis, ServerId, WriteSeq, Zxid};
use quorate_core::replica::Replica;
use quorate_core::replica::event::{Effect, Event};
use quorate_zab::Input;
use quorate_zab::effects::ServerState;

/// The replica, and the executor of its effects.
pub struct Driver {
    pub id: ServerId,
    pub replica: Replica,
    pub executor: EffectExecutor,
    /// The last write that the replica knows to be durable.
    pub synced: WriteSeq,
    pub disk_progress: DiskProgress,
    pub stages: StageTimer,
    /// Replies to the admin port that wait for the disk, oldest first.
    pub pending_replies: VecDeque<PendingReply>,
    /// Requests for a snapshot that wait for the one being written, oldest first.
    pub snapshot_requests: VecDeque<oneshot::Sender<Result<SavedSnapshot, String>>>,
    pub housekeeper: Housekeeper,
    pub stats: Arc<ServerStats>,
    /// Whether this is a standalone server on the disk of a member, until a restore replaces the data.
    pub has_left_ensemble: bool,
}

/// The reply to a restore, or to a step of a promotion, that is not durable yet.
pub struct PendingReply {
    /// The write that makes it durable.
    written: WriteSeq,
    /// The zxid of the tree after it.
    zxid: Zxid,
    reply: oneshot::Sender<Result<Zxid, String>>,
}

impl Driver {
    /// Handles and removes a batch of events, behind which `waiting` more are queued.
    pub fn on_events(&mut self, batch: &mut Vec<Event>, waiting: usize) {
        let waited = self.executor.clients.take_queue_mark();
        self.stages.on_events(batch, waiting, waited, self.executor.status.0);

        // Without events, only the deferred writes are left to flush.
        if !batch.is_empty() {
            self.step_timed(batch.drain(..));
        } else if self.executor.writes.has_pending() {
            self.executor.flush();
        }
    }

    /// Handles the report that every write up to `seq` is durable.
    pub fn on_durable(&mut self, seq: WriteSeq) {
        if seq > self.synced {
            self.synced = seq;
            self.stages.on_durable(seq);
            self.step_timed(std::iter::once(Event::Zab(Input::Synced(seq))));
            self.send_replies(); // after the step, so that the replica already serves a restored tree
        }
    }

    /// Returns whether there is work that needs no further event.
    pub fn has_work(&self) -> bool {
        self.executor.writes.has_pending() || self.replica.has_backlog()
    }

    fn step_timed(&mut self, events: impl Iterator<Item = Event>) {
        let started = Instant::now();
        let waited = self.step_all(events);
        self.stages.on_batch_done(started, waited, self.executor.written);
        self.stages.on_committed(self.executor.status.0, self.executor.logged, self.replica.committed());
    }

    /// Passes the time to the replica. Records on disk if peers have data that this empty disk lacks.
    pub fn tick(&mut self, space: DiskSpace) {
        self.executor.health.on_loop_tick();
        let history_needed_until = Millis(self.executor.clients.server.history_needed_until.load(Relaxed));
        self.housekeeper.on_tick(clock::mono(), &mut self.replica, space, history_needed_until);
        self.replica.set_disk_reserve(self.stats.disk_reserve.value());

        // The monitor's own ticks rest, and it would take that gap for a pause of the process.
        if beat::is_resting()
            && let Some(peers) = &self.executor.peers
        {
            peers.election.presence().on_tick();
        }

        // The progress comes before the tick, which checks the time limits.
        if self.disk_progress.take() > 0 {
            self.executor.health.on_disk_progress();
            self.step(Event::Zab(Input::DiskProgress));
        }
        self.step(Event::Tick);

        if self.replica.is_bootstrap_vote_revoked() {
            self.executor.update_identity(DiskIdentity::mark_data_missing);
        }
    }

    pub fn on_request(&mut self, request: LoopRequest) {
        match request {
            LoopRequest::Status(reply) => {
                let age = clock::mono().since(self.executor.status.1);
                let peers = self.executor.peers.as_ref();
                let clients = &self.executor.clients;
                let report = collect::collect(self.id, &self.replica, age, peers, &clients.server);
                let (has_left_ensemble, auto_purge) = (self.has_left_ensemble, self.housekeeper.auto_purge());
                drop(reply.send(StatusReport { has_left_ensemble, auto_purge, ..report })); // the requester may have timed out
            }
            LoopRequest::Snapshot(reply) => {
                self.snapshot_requests.push_back(reply);
                self.start_requested_snapshot();
            }
            LoopRequest::Restore(last, body, reply) => {
                let restored = self.replica.restore(clock::now(), last, body).inspect(|_| {
                    info!(zxid = %self.replica.summary().zxid, "snapshot restored; clients disconnected until it is durable");
                });
                self.has_left_ensemble &= restored.is_err();
                self.reply_when_durable(restored, reply);
            }
            LoopRequest::UpdateSettings(change, reply) => {
                self.update_settings(change);
                let _ = reply.send(()); // the requester may have timed out
            }
            LoopRequest::SetMemory(memory) => self.replica.set_memory(memory),
            LoopRequest::Files(reply) => drop(reply.send(self.executor.snapshots.clone())),
            LoopRequest::Expiries(reply) => drop(reply.send(self.replica.expiries())),
            LoopRequest::Transfer(to, reply) => {
                self.executor.transfers.push(reply);
                self.step(Event::TransferLeadership(to));
            }
            LoopRequest::Promote(step, reply) => {
                let taken = self.replica.promote(clock::now(), step);
                self.reply_when_durable(taken, reply);
            }
        }
    }

    /// Starts the snapshot for the oldest request, unless another snapshot is being written.
    fn start_requested_snapshot(&mut self) {
        // The oldest request stays: the replica may keep a tree for it, which would be too old for a later one.
        let mut is_oldest = true;
        self.snapshot_requests.retain(|reply| std::mem::take(&mut is_oldest) || !reply.is_closed());
        if self.replica.has_wrong_tree() {
            for reply in self.snapshot_requests.drain(..) {
                let reason = "this server's tree is known to be wrong; ask another member";
                drop(reply.send(Err(reason.to_owned()))); // the requester may have timed out
            }
        }
        if !self.snapshot_requests.is_empty()
            && let Some(image) = self.replica.snapshot_now()
        {
            self.executor.take_snapshot(image, self.snapshot_requests.pop_front());
        }
    }

    fn step(&mut self, event: Event) {
        self.step_all(std::iter::once(event));
    }

    /// Passes events to the replica, and performs the effects. One flush serves all events, so that their txns share a
    /// sync. Returns how long the event loop has waited for the disk.
    pub fn step_all(&mut self, events: impl Iterator<Item = Event>) -> Duration {
        let (now, started) = (clock::now(), Instant::now());
        for event in events {
            for effect in self.replica.step(now, event) {
                self.executor.perform(effect);
            }
            if self.replica.needs_restart() {
                error!(
                    "the tree is corrupt in memory; restarting to rebuild it from this server's files. Test this \
                     machine's memory"
                );
                crate::exit::re_exec();
            }

            // After each event, since the next one may start a periodic snapshot.
            if !self.snapshot_requests.is_empty() {
                self.start_requested_snapshot();
            }
        }
        self.stats.longest_step.raise(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX));
        self.executor.flush()
    }

    /// Performs the effects of a request of the admin port, and replies once their writes are durable.
    fn reply_when_durable(
        &mut self,
        outcome: Result<Vec<Effect>, impl ToString>,
        reply: oneshot::Sender<Result<Zxid, String>>,
    ) {
        match outcome {
            Ok(effects) => {
                effects.into_iter().for_each(|effect| self.executor.perform(effect));
                self.executor.flush();
                let (written, zxid) = (self.executor.written, self.replica.summary().zxid);
                self.pending_replies.push_back(PendingReply { written, zxid, reply });

                // A request without a write of its own gets no further report of the disk.
                self.send_replies();
            }
            Err(error) => drop(reply.send(Err(error.to_string()))), // the requester may have timed out
        }
    }

    fn send_replies(&mut self) {
        while let Some(pending) = self.pending_replies.pop_front_if(|pending| pending.written <= self.synced)
        {
            drop(pending.reply.send(Ok(pending.zxid))); // the requester may have timed out
        }
    }

    fn update_settings(&mut self, change: SettingsUpdate) {
        let SettingsUpdate { replica, purge_every, snapshots_kept, history } = change;
        self.replica.set(replica);
        self.housekeeper
            .set_policy(clock::mono(), PurgePolicy { interval: purge_every, snapshots_kept, history });
    }

    /// Handles the stop signal: accepts no more clients. If there are relays, the others are served until those have left.
    pub fn on_stop_signal(&mut self) {
        info!("stop requested");
        self.executor.ports.close_clients();
        if self.dismiss_relays() {
            self.hand_over();
        }
    }

    /// Schedules the notice for all relays, and returns whether there are any.
    pub fn dismiss_relays(&self) -> bool {
        let relays = &self.executor.clients.server.service.relays;
        relays.dismiss_all();
        relays.count() > 0
    }

    /// Stops reading requests of clients, and sends observers and guests away.
    pub fn stop_serving(&mut self) {
        self.executor.clients.stop_reading();
        self.step(Event::PrepareStop);
        self.hand_over();
    }

    /// Transfers the leadership, if this server has it, so that the ensemble needs no election.
    fn hand_over(&mut self) {
        let inspect = self.replica.inspect();
        let has_successor = inspect.ensemble.voters().count() > 1 && inspect.zab.transferring.is_none();
        if matches!(self.executor.status.0, ServerState::Leading(_)) && has_successor {
            self.step(Event::TransferLeadership(None));
        }
    }

    /// Returns whether every request has its reply, and neither a leadership transfer nor a dismissal is pending.
    pub fn is_drained(&self) -> bool {
        let inspect = self.replica.inspect();
        if inspect.zab.transferring.is_some() || self.replica.is_dismissing() {
            return false;
        }
        // A server that no longer serves cannot complete its requests, so it stops without their replies.
        if inspect.request_count > 0 && (inspect.zab.status.is_serving() || inspect.is_paused) {
            return false;
        }
        if inspect.request_count > 0 {
            warn!(requests = inspect.request_count, "stopping with unanswered requests");
        }
        true
    }
}
