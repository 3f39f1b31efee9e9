//! Passes committed txns on to the observers in sync.
//!
//! A packet costs this server much more than the txn in it. With many guests the txns for them are therefore batched:
//! [`GUESTS_PER_MS`] limits the packets, and with them the number of batches.
//!
//! Invariants:
//! * an observer gets every committed txn once and in order;
//! * a guest gets the txns of its own clients at once, and everything committed before the reply to a sync.
//!
//! See also: synchronization of observers (`observers`), the packets (`learner_feed`).

use std::collections::BTreeMap;

use super::Follower;
use super::observers::{Observer, Observers};
use crate::context::ZabContext;
use crate::membership::is_reconfig;
use crate::replication::learner_feed::{FeedPosition, feed};
use quorate_base::{LinkId, Millis, ServerId, SessionId, Zxid};

/// With fewer guests, each gets a txn at once.
const GUESTS_MIN: usize = 4;
/// Packets that all guests together get in a millisecond, on average.
const GUESTS_PER_MS: u64 = 2;
/// The time between two ticks of a server.
const TICK: Millis = Millis(25);

/// The event after which a batch of txns may be due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FeedTrigger {
    Tick,
    Commit,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GuestBatch {
    /// Whether a guest in sync may lack a committed txn.
    is_on: bool,
    /// When the guests last got all of them.
    last_flush: Millis,
}

/// The txns that were committed since the observers were last fed.
#[derive(Debug, Default)]
struct NewCommits {
    /// The sessions whose requests led to them.
    sessions: Vec<SessionId>,
    bytes: usize,
    has_reconfig: bool,
}

impl GuestBatch {
    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether the guests get everything now: with a tick, or after a pause with the first commit.
    fn is_due(&self, now: Millis, links: usize, trigger: FeedTrigger) -> bool {
        // The interval grows with the number of links, which keeps the rate of packets constant. A commit waits one
        // tick longer, so that under steady load the ticks send the batches.
        let interval = Millis(links as u64 / GUESTS_PER_MS);
        now >= self.last_flush + interval + if trigger == FeedTrigger::Commit { TICK } else { Millis(0) }
    }
}

impl NewCommits {
    fn after(ctx: &ZabContext, fed: Zxid) -> NewCommits {
        let mut commits = NewCommits::default();
        let committed = ctx.log_tail.committed();
        for proposal in ctx.log_tail.after(fed).take_while(|proposal| proposal.zxid <= committed) {
            commits.sessions.extend(proposal.session());
            commits.bytes += proposal.txn.len();
            commits.has_reconfig |= is_reconfig(proposal);
        }
        commits
    }
}

impl Observers {
    /// Whether there are enough guests to batch txns for them.
    fn batches_for_guests(&self) -> bool {
        let guests = self.links.values().filter(|observer| observer.is_guest && observer.is_live());
        guests.count() >= GUESTS_MIN
    }
}

impl Observer {
    /// Sends this observer the committed txns that it lacks, if it is in sync.
    pub(super) fn catch_up(&mut self, ctx: &mut ZabContext, link: LinkId, leader: ServerId) {
        let committed = ctx.log_tail.committed();
        if self.is_live() && self.sent < committed {
            feed(ctx, BTreeMap::from([(FeedPosition::of_observer(self.sent), vec![link])]), leader);
            self.sent = committed;
        }
    }

    /// Matches txns with the pending requests. Returns whether this guest forwarded one of the requests, so that a
    /// client waits for the txn.
    fn match_forwarded_requests(&mut self, sessions: &[SessionId]) -> bool {
        let mut has_match = false;
        for session in sessions {
            // The leader proposes the requests of a link in their order.
            if let Some(index) = self.requested.iter().position(|requested| requested == session) {
                self.requested.drain(..=index);
                has_match = true;
            }
        }
        has_match
    }
}

impl Follower {
    /// Sends the observers in sync what was committed since the last call. The others get it later from the history.
    /// Must be called before these txns are delivered, after which they may no longer be in memory.
    pub(super) fn feed_observers(&mut self, ctx: &mut ZabContext, trigger: FeedTrigger) {
        let committed = ctx.log_tail.committed();
        let previous = std::mem::replace(&mut self.observers.fed, committed);
        let is_batch_left = trigger == FeedTrigger::Tick && self.observers.guest_batch.is_on;
        if !self.has_observers() || previous == committed && !is_batch_left {
            return;
        }

        // A reconfig is never batched: it is sent with the leader after it, which is known only until it is delivered.
        let commits = NewCommits::after(ctx, previous);
        let is_due = self.observers.guest_batch.is_due(ctx.now(), self.observers.links.len(), trigger);
        let is_batched = !is_due && !commits.has_reconfig && self.observers.batches_for_guests();
        let limit = ctx.observer_bytes_max();

        // Observers at the same position are grouped, so that their packets are encoded only once.
        let mut lacking: BTreeMap<FeedPosition, Vec<LinkId>> = BTreeMap::new();
        let (mut slow, mut is_guest_behind) = (Vec::new(), false);
        for (link, observer) in &mut self.observers.links {
            if observer.is_joining() {
                observer.missed_bytes += commits.bytes;

                // The other half of the limit is for the link's send queue.
                if observer.missed_bytes > limit / 2 {
                    slow.push(*link);
                }
            }

            // A client of the requester waits for its txn, so that guest gets it at once.
            let is_requester = observer.match_forwarded_requests(&commits.sessions);
            if !observer.is_live() || observer.sent >= committed {
                continue;
            }
            if is_batched && observer.is_guest && !is_requester {
                is_guest_behind = true;
                continue;
            }
            lacking.entry(FeedPosition::of_observer(observer.sent)).or_default().push(*link);
            observer.sent = committed;
        }

        if !is_batched && !lacking.is_empty() {
            self.observers.guest_batch.last_flush = ctx.now();
        }

        // If a reconfig is among these txns, its packet names the leader after it.
        let leader = self.activations.back().map_or(self.leader, |(_, leader)| *leader);
        feed(ctx, lacking, leader);

        // Txns that are withheld from guests must stay in memory until the next batch.
        if self.observers.guest_batch.is_on != is_guest_behind {
            self.observers.guest_batch.is_on = is_guest_behind;
            self.pin(ctx);
        }

        for link in slow {
            self.drop_observer(ctx, link, "it is too slow to catch up");
        }
    }
}
