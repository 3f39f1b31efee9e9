//! Whether a server with an empty disk may vote in an ensemble's first election.
//!
//! An empty disk is that of a new ensemble, or one that has lost its data. If two of three disks were lost, their
//! servers could elect a leader without data. So a server with an empty disk first evaluates the notifications of its
//! peers, which even Apache ZooKeeper sends:
//!
//! | Peers report | Result |
//! | --- | --- |
//! | a txn, by any peer | the ensemble has data that this disk lost: no vote until synced from a leader |
//! | no txn, by every other voter, all looking for a leader | the server votes |
//! | a leader, or no other voter in the peer's membership | the server joins that leader as any learner does; the vote is still deferred |
//! | nothing, by some voter | the vote is deferred |
//! | a txn, by a voter that is a standby | this server lacks `quorate.follow`: no vote, even if none was deferred |
//!
//! A bootstrap token names the voters of a new ensemble. Only these have to report, and a silent one defers the vote
//! for at most [`TOKEN_WAIT`]. This limit is a compromise. Without it, one pod that cannot be scheduled would prevent
//! the first start of a new ensemble. With it, data is lost only if a majority of the disks is lost while the token is
//! still valid, and every other voter is silent for the whole time.
//!
//! A sole voter has nobody to ask. But with `reconfigEnabled=true` its ensemble may have grown since its configuration was
//! written. So unless a token says that the ensemble is new, it waits for [`ALONE_WAIT`], in which such members dial it.
//!
//! Invariants:
//! * this applies only to disks that never took part in an epoch; all others vote normally;
//! * the decision not to vote is permanent with a token: `server::identity` stores it on disk.
//!
//! See also: reading the token (`server::identity`), the votes themselves (`election`), an ensemble whose data is on
//! too few disks (`recovery`).

use std::collections::BTreeSet;

use tracing::{info, warn};

use crate::context::ZabContext;
use crate::election::vote::{Notification, PeerState};
use crate::machine::Zab;
use crate::membership::Reconfig;
use quorate_base::{Epoch, Millis, ServerId, Zxid};

/// How long a server with a token waits for silent peers: longer than the restart of a node.
const TOKEN_WAIT: Millis = Millis(120_000);
/// How long a sole voter waits for members that it does not know. They dial a lost peer every 10 to 11 s, and then need
/// a handshake.
const ALONE_WAIT: Millis = Millis(13_000);

/// Whether a server with an empty disk votes.
#[derive(Debug, Default)]
pub(crate) enum BootstrapVote {
    /// The server votes.
    #[default]
    Allowed,
    Deferred {
        /// The voters that have not reported an empty disk yet.
        awaited: BTreeSet<ServerId>,
        /// The server votes from then on, even if some voters are silent; `None` without a token.
        until: Option<Millis>,
    },
    /// The server is the only voter that it knows, and votes from this time on.
    Alone(Millis),
    /// The server is the only voter that it knows, but this peer lists it beside voters that can elect a leader without it.
    Contested(ServerId),
    /// The ensemble has data that this disk lacks, so the token does not apply.
    Revoked,
}

impl Zab {
    /// Defers the vote of a server with an empty disk until the other voters have reported theirs: those that its
    /// bootstrap token lists, or all of them without a token. Must be called before the first step.
    pub fn defer_bootstrap_vote(&mut self, token: Option<&BTreeSet<ServerId>>) {
        let ctx = &mut self.ctx;
        let is_blank = ctx.log_tail.last() == Zxid::ZERO && ctx.disk.epochs().current == Epoch(0);
        if !ctx.disk.is_complete() || !is_blank {
            return;
        }

        let mut awaited = ctx.membership.voters();
        awaited.remove(&ctx.id());
        if let Some(listed) = token {
            awaited.retain(|id| listed.contains(id));
        }

        let may_have_grown = ctx.membership.reconfig() == Reconfig::Enabled && !ctx.is_alone();
        if !awaited.is_empty() {
            if !ctx.is_following() {
                info!(?awaited, "empty disk: asking the other servers for data before voting");
            }
            let until = if token.is_some() { Some(ctx.now() + TOKEN_WAIT) } else { None };
            ctx.disk.defer_vote(BootstrapVote::Deferred { awaited, until });
        } else if token.is_none() && may_have_grown && ctx.is_sole_voter() {
            info!(wait = %ALONE_WAIT, "empty disk: waiting for members that a reconfig may have added before voting");
            ctx.disk.defer_vote(BootstrapVote::Alone(ctx.now() + ALONE_WAIT));
        }
    }

    /// Whether a peer has reported that the ensemble has data, so that the token no longer applies to this disk.
    pub fn is_bootstrap_vote_revoked(&self) -> bool {
        matches!(self.ctx.disk.bootstrap, BootstrapVote::Revoked)
    }
}

impl ZabContext {
    /// Handles the notification of a server without data while this server is the only voter that it knows. Returns whether
    /// it did. The sender gets no reply, which it would take for consent to begin an ensemble with a second leader.
    pub(crate) fn on_new_disk_while_alone(&mut self, from: ServerId, notification: &Notification) -> bool {
        let is_alone = matches!(self.disk.bootstrap, BootstrapVote::Alone(_) | BootstrapVote::Contested(_));
        if !is_alone || notification.state != PeerState::Looking || notification.last_txn() > Zxid::ZERO {
            return false;
        }

        // A sender that votes already needs no such consent, as with ZooKeeper or `db.autocreate=true`.
        if notification.vote.zxid >= Zxid::ZERO
            && let Some(theirs) = notification.membership()
        {
            let others = theirs.voters().map(|voter| voter.id).filter(|id| *id != self.id()).collect();
            if theirs.is_voter(self.id()) && theirs.is_quorum(&others) {
                self.disk.bootstrap = BootstrapVote::Contested(from);
            }
        }
        true
    }

    /// Evaluates a peer's notification. Returns whether this server votes from now on.
    pub(crate) fn on_bootstrap_notification(&mut self, from: ServerId, notification: &Notification) -> bool {
        let is_undecided = matches!(
            self.disk.bootstrap,
            BootstrapVote::Deferred { .. } | BootstrapVote::Alone(_) | BootstrapVote::Contested(_)
        );
        let last = notification.last_txn();
        if is_undecided && last > Zxid::ZERO {
            warn!(
                %from, zxid = %last,
                "the ensemble has data and this disk is empty: not voting until synced from a leader"
            );
            self.disk.bootstrap = BootstrapVote::Revoked;
            return false;
        }

        let is_from_sole_voter = is_from_sole_voter(from, notification);
        let BootstrapVote::Deferred { awaited, until } = &mut self.disk.bootstrap else { return false };
        if notification.state != PeerState::Looking || is_from_sole_voter {
            // The peer has a leader or elects itself, so this server must not begin an ensemble. The time limit starts again.
            if let Some(until) = until {
                *until = self.clock.now() + TOKEN_WAIT;
            }
            return false;
        }

        if !awaited.contains(&from) {
            return false;
        }
        awaited.remove(&from);
        let is_last = awaited.is_empty();
        if is_last {
            self.disk.allow_vote();
        } else {
            // The peer may have started after this server's last notification, and needs one.
            self.notify(from, PeerState::Looking, self.own_vote());
        }
        is_last
    }

    /// Evaluates the notification of a standby. Returns whether this server has lost its vote, with which it could
    /// begin an empty ensemble in the place of the standbys.
    pub(crate) fn on_bootstrap_standby(&mut self, from: ServerId, notification: &Notification) -> bool {
        let is_blank = self.log_tail.last() == Zxid::ZERO && self.disk.epochs().accepted == Epoch(0);
        let Some(report) = &notification.report else { return false };
        let has_data = report.disk.last > Zxid::ZERO;
        let is_revoked = matches!(self.disk.bootstrap, BootstrapVote::Revoked);

        // Only a voter's empty disk is a danger. If this server is a standby itself, it takes part in no election.
        if !is_blank || !has_data || is_revoked || self.standby.is_some() || !self.membership.is_voter(from) {
            return false;
        }

        warn!(%from, "not voting with an empty disk: another voter is a standby with data. Add its quorate.follow here");
        self.disk.bootstrap = BootstrapVote::Revoked;
        true
    }

    /// Whether the time limit for silent servers has passed, so that this server votes from now on.
    pub(crate) fn on_bootstrap_tick(&mut self) -> bool {
        let now = self.now();
        match &self.disk.bootstrap {
            BootstrapVote::Deferred { awaited, until: Some(until) } if now >= *until => {
                warn!(silent = ?awaited, "voting with an empty disk although some servers listed in the bootstrap token are silent");
            }
            // The voters that it has learned of are proof of a reconfig, even if none of them reports again.
            BootstrapVote::Alone(_) | BootstrapVote::Contested(_) if !self.is_sole_voter() => {
                self.disk.bootstrap = BootstrapVote::Revoked;
                return false;
            }
            BootstrapVote::Alone(until) if now >= *until => {
                info!("no other member has reported: beginning a new ensemble")
            }
            BootstrapVote::Allowed
            | BootstrapVote::Deferred { .. }
            | BootstrapVote::Alone(_)
            | BootstrapVote::Contested(_)
            | BootstrapVote::Revoked => {
                return false;
            }
        }
        self.disk.allow_vote();
        true
    }
}

/// Whether the sender's own membership has no other voter.
fn is_from_sole_voter(from: ServerId, notification: &Notification) -> bool {
    let Some(config) = notification.membership() else { return false };
    config.voters().all(|voter| voter.id == from)
}
