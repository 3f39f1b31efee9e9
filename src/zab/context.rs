//! State shared by all roles: settings, clock, epochs, history, membership, links, and the collected effects.
//!
//! Invariants:
//! * a txn is delivered to the tree only once it is committed;
//! * the vote that is sent matches the history on disk.

use super::clock::Clock;
use super::disk::OwnDisk;
use super::effects::{Effects, SendOrder, ServerState, ZabEvent};
use super::guests::GuestAdmission;
use super::links::Links;
use super::membership::{Membership, membership_of};
use super::settings::{Settings, Standing};
use super::standby::{ID_OFFSET, Standby};
use crate::codec::packet::{Packet, QuorateExtension};
use crate::election::peer_disks::PeerDisks;
use crate::election::search::LeaderSearch;
use crate::election::vote::{Vote, raw_epoch};
use crate::replication::delivery::Delivery;
use crate::replication::log_tail::LogTail;
use crate::replication::rest::RestTimer;
use crate::resources::Resources;
use quorate_base::rng::Rng;
use quorate_base::{
    EnsembleConfig, Epoch, LinkId, LogThrottle, MemberRole, Millis, Now, ServerId, SessionId, WriteSeq, Zxid,
};

/// State shared by all roles.
#[derive(Debug)]
pub(super) struct ZabContext {
    pub(super) settings: Settings,
    pub(super) clock: Clock,
    pub(super) rng: Rng,
    pub(super) effects: Effects,
    /// `None` unless this server follows another ensemble, or has joined it without a vote.
    pub(super) standby: Option<Standby>,
    pub(super) disk: OwnDisk,
    pub(super) log_tail: LogTail,
    pub(super) rest: RestTimer,
    pub(super) membership: Membership,
    pub(super) links: Links,
    pub(super) guests: GuestAdmission,
    pub(super) resources: Resources,
    pub(super) delivery: Delivery,
    pub(super) search: LeaderSearch,
    pub(super) peers: PeerDisks,
    /// Limits the log lines that any connection can cause.
    pub(super) rejections: LogThrottle,
}

impl ZabContext {
    pub(super) fn new(
        settings: Settings,
        now: Now,
        disk: OwnDisk,
        log_tail: LogTail,
        membership: Membership,
        seed: u64,
    ) -> ZabContext {
        let vote = Vote {
            leader: settings.id,
            zxid: log_tail.last(),
            round: 0,
            epoch: raw_epoch(disk.epochs().current),
        };

        ZabContext {
            delivery: Delivery::new(settings.portion_txns),
            settings,
            clock: Clock::new(now),
            rng: Rng::new(seed),
            effects: Effects::default(),
            standby: None,
            disk,
            log_tail,
            rest: RestTimer::default(),
            membership,
            links: Links::default(),
            guests: GuestAdmission::default(),
            resources: Resources::new(),
            search: LeaderSearch::new(vote),
            peers: PeerDisks::default(),
            rejections: LogThrottle::default(),
        }
    }

    pub(super) fn id(&self) -> ServerId {
        self.settings.id
    }

    pub(super) fn now(&self) -> Millis {
        self.clock.now()
    }

    /// The time since `last_received`, without the longest pause of this process.
    pub(super) fn idle_time(&self, last_received: Millis) -> Millis {
        self.clock.idle_time(last_received)
    }

    pub(super) fn ticks(&self, ticks: u64) -> Millis {
        Millis(self.settings.tick.0.saturating_mul(ticks))
    }

    /// The maximum silence of a peer, `syncLimit`.
    pub(super) fn sync_limit(&self) -> Millis {
        self.ticks(self.settings.sync_limit_ticks)
    }

    /// The maximum time for connecting, accepting an epoch and synchronizing, `initLimit`.
    pub(super) fn init_limit(&self) -> Millis {
        self.ticks(self.settings.init_limit_ticks)
    }

    /// This server's extension of the first packets of a link.
    pub(super) fn extension(&self) -> QuorateExtension {
        let sessions = (self.settings.standing == Standing::Guest).then_some(SessionId::NONE);
        QuorateExtension {
            ensemble_id: self.link_ensemble_id().cloned(),
            sessions,
            lineage: self.disk.lineage(),
            ancestors: self.disk.ancestors().clone(),
            standalone_after: self.disk.standalone_after(),
            ..QuorateExtension::default()
        }
    }

    /// The ensemble id that this server sends and expects. An exchange of members leads from one id to another, so those
    /// who are between the two ensembles have none: a standby that has joined its source, and the members that it replaces.
    pub(super) fn ensemble_id(&self) -> Option<&String> {
        let has_joined = self.standby.is_some() && !self.is_following();
        let is_between = has_joined || self.membership.is_replaced_in_exchange(self.id());
        self.settings.ensemble_id.as_ref().filter(|_| !is_between)
    }

    /// The id of the ensemble that this server replicates from. That of a standby's source is unknown.
    fn link_ensemble_id(&self) -> Option<&String> {
        self.ensemble_id().filter(|_| !self.is_following())
    }

    /// This server's relationship to the ensemble that it replicates from.
    pub(super) fn standing(&self) -> Standing {
        if self.is_following() { Standing::Standby } else { self.settings.standing }
    }

    /// Whether this server observes another ensemble, which does not know it.
    pub(super) fn is_following(&self) -> bool {
        self.standby.as_ref().is_some_and(Standby::is_following)
    }

    /// The id under which this server introduces itself to a leader.
    pub(super) fn learner_id(&self) -> ServerId {
        if self.is_following() { ServerId(self.id().0 + ID_OFFSET) } else { self.id() }
    }

    /// Whether followers serve observers. The port of a standby's own ensemble is not that of its source.
    pub(super) fn has_observer_masters(&self) -> bool {
        self.settings.observer_bytes_max.is_some() && self.standby.is_none()
    }

    /// Whether a peer belongs to another ensemble: both servers have an ensemble id, and they differ.
    pub(super) fn is_other_ensemble(&self, mark: Option<&QuorateExtension>) -> bool {
        match (mark.and_then(|mark| mark.ensemble_id.as_ref()), self.link_ensemble_id()) {
            (Some(theirs), Some(ours)) => theirs != ours,
            (None, _) | (_, None) => false,
        }
    }

    /// Whether this server runs without a quorum protocol.
    pub(super) fn is_alone(&self) -> bool {
        self.standby.is_none() && self.settings.is_alone(self.membership.current())
    }

    /// Whether this server has a vote.
    pub(super) fn is_voter(&self) -> bool {
        self.membership.is_voter(self.id())
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.membership.is_quorum(&[self.id()].into())
    }

    /// The role of this server in the committed membership. A server without a line in it is an observer.
    pub(super) fn member_role(&self) -> MemberRole {
        self.membership.current().role(self.id()).unwrap_or(MemberRole::Observer)
    }

    /// Reports the status if it changed.
    pub(super) fn set_status(&mut self, status: ServerState) {
        if self.delivery.set_status(status) {
            self.effects.emit(ZabEvent::Status(status));
        }
    }

    pub(super) fn status(&self) -> ServerState {
        self.delivery.status()
    }

    /// Delivers committed txns, as far as the disk and the portion of this step allow, then reports the syncs that
    /// waited for them.
    pub(super) fn deliver(&mut self) {
        Standby::commit_up_to_promotion(self);
        let (last, ahead_bytes_max) = (Standby::delivery_limit(self), self.ahead_bytes_max());
        let due = self.log_tail.deliver(last, ahead_bytes_max, self.delivery.portion_mut());
        if !due.is_empty() {
            self.effects.emit(ZabEvent::Deliver(due));
        }

        // A standby completes a sync only while a quorum of standbys reports. Otherwise the others may have been
        // promoted without it, and have later writes.
        let delivered = self.log_tail.delivered();
        while Standby::has_quorum(self)
            && let Some(completion) = self.delivery.pop_completion(delivered)
        {
            self.effects.emit(completion);
        }
    }

    /// Whether the tree has every txn that is known to be committed.
    pub(super) fn has_delivered_all(&self) -> bool {
        self.log_tail.delivered() >= self.log_tail.committed()
    }

    /// Reports the end of a sync or a renewal of this server once everything up to `after` is delivered.
    pub(super) fn complete_sync(&mut self, after: Zxid, completion: ZabEvent) {
        self.delivery.push_completion(after, completion);
        self.deliver();
    }

    /// Drops pending syncs, which only a serving role can complete.
    pub(super) fn stop_serving(&mut self) {
        self.delivery.drop_completions();
        self.log_tail.pin(None);
        self.standby.iter_mut().for_each(Standby::on_serving_stopped);
    }

    /// Ends the current role: closes its links, and reports that this server has no leader.
    pub(super) fn leave_role(&mut self) {
        self.drop_links(self.links.live());
        self.stop_serving();
        self.peers.set_mandate(None);
        self.set_status(ServerState::Looking);
    }

    /// Promises to follow no leader before `epoch`. Returns the write that makes the promise durable.
    pub(super) fn accept_epoch(&mut self, epoch: Epoch) -> WriteSeq {
        self.effects.write(self.disk.accept_epoch(epoch))
    }

    /// Records that the log has the initial history of `epoch`.
    pub(super) fn adopt_epoch(&mut self, epoch: Epoch) {
        self.effects.write(self.disk.adopt_epoch(epoch));
    }

    /// Replaces the committed membership if the new one is newer.
    pub(super) fn activate(&mut self, ensemble: EnsembleConfig) {
        if self.membership.activate(ensemble) {
            self.write_ensemble();
            self.effects.emit(ZabEvent::Ensemble(self.membership.current().clone()));
        }
    }

    /// Stores the committed and the proposed membership.
    pub(super) fn write_ensemble(&mut self) {
        if self.standby.is_some() {
            Standby::write_joined(self);
        } else {
            self.effects.write(self.membership.write());
        }
    }

    pub(super) fn set_proposed_membership(&mut self, ensemble: EnsembleConfig) {
        if self.membership.propose(ensemble) {
            self.write_ensemble();
        }
    }

    /// Records memberships proposed by txns in the log that are newer than the committed one. Returns whether there is
    /// one.
    pub(super) fn load_proposed_from_log(&mut self) -> bool {
        let version = self.membership.last_seen().version;
        let logged: Vec<EnsembleConfig> =
            self.log_tail.reconfigs_after(version).filter_map(membership_of).collect();
        let mut is_any = false;
        for ensemble in logged {
            is_any |= self.membership.propose(ensemble);
        }
        is_any
    }

    /// Removes the proposed membership if its txn is above `zxid`, which will be truncated.
    pub(super) fn withdraw_above(&mut self, zxid: Zxid) {
        let is_cut = self.membership.proposed().is_some_and(|proposed| proposed.version > zxid);
        if is_cut && self.membership.withdraw() {
            self.write_ensemble();
        }
    }

    /// Removes a closed link.
    pub(super) fn remove_link(&mut self, link: LinkId) {
        self.links.remove(link);
        self.effects.forget(link);
    }

    pub(super) fn drop_link(&mut self, link: LinkId) {
        if self.links.remove(link) {
            self.effects.drop_link(link);
        }
    }

    /// Closes a link that was dialed for an earlier role.
    pub(super) fn drop_late_link(&mut self, link: LinkId) {
        self.on_late_connection();
        self.drop_link(link);
    }

    /// Ends the link of a Quorate learner with [`Packet::Dismiss`].
    pub(super) fn dismiss(&mut self, link: LinkId) {
        self.effects.send(link, Packet::Dismiss, SendOrder::InOrder);
        self.links.linger_briefly(self.now(), link);
    }

    pub(super) fn drop_links(&mut self, links: Vec<LinkId>) {
        links.into_iter().for_each(|link| self.drop_link(link));
    }

    /// Stores a learner's first packet until this server has a role. Guests do not wait: there may be hundreds, a
    /// leader synchronizes none before it serves, and few links may wait.
    pub(super) fn store_first_packet(&mut self, link: LinkId, packet: Packet) {
        if packet.is_from_guest() || !self.links.store_first_packet(link, packet) {
            self.drop_link(link);
        }
    }
}

#[cfg(test)]
impl ZabContext {
    /// Returns the context of server 1 of `voters`, whose log ends with txn 1.
    pub(crate) fn with_voters(voters: u8) -> ZabContext {
        let lines: String = (1..=voters).map(|id| format!("server.{id}=h{id}:1:2\n")).collect();
        let members = EnsembleConfig::parse(&lines).expect("the lines are valid");
        let membership = Membership::new(members, None, crate::Reconfig::Enabled);
        let (settings, now) = (crate::tests::settings(), crate::tests::at(1_000));
        ZabContext::new(
            settings,
            now,
            OwnDisk::default(),
            LogTail::new(Zxid(1), Vec::new(), 1),
            membership,
            1,
        )
    }
}
