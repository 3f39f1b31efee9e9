//! Moves a session without pending requests to another member, and joins the two members' events.
//!
//! The *cut* is the zxid at which the next member has set the watches. Events up to the cut come from the old member, which
//! still has the watches, and later ones from the next.
//!
//! Invariants:
//! * the application gets no event during an attempt, so its watches are those that the next member was sent;
//! * the links are switched only if both members have used up the same one-shot watches at the cut.

use std::collections::VecDeque;

use crate::frames::{self, EventFrame, MemberFrame};
use crate::messages::{CloseReason, Link, Output};
use crate::tracker::Tracker;
use quorate_base::{Millis, Zxid};
use quorate_proto::{ConnectRequest, ConnectResponse, ReplyHeader};

/// Pause between two pings of an old member that has not reached the cut.
const PING_PAUSE: Millis = Millis(2);
/// Maximum size of the events that one move receives.
const EVENT_BYTES_MAX: usize = 16 << 20;
/// Number of attempts that may fail although the application has used up no watch. Further ones would fail, too.
const FUTILE_ATTEMPTS_MAX: usize = 2;

/// The progress on the next link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Dialing,
    /// The registration has no reply yet. This many requests follow it.
    Registering(usize),
    /// This many credentials and `setWatches2` have no reply yet.
    Restoring(usize),
    /// The next member is ready, as of the cut.
    Ready {
        cut: Zxid,
        /// How many of its events came before the cut.
        early_count: usize,
    },
}

/// A move in progress.
#[derive(Debug)]
pub struct Move {
    /// The request that resumes the session. The application has all events up to its zxid, and none after it.
    resume: ConnectRequest,
    attempt: Attempt,
    old_events: Vec<EventFrame>,
    next_events: Vec<EventFrame>,
    event_bytes: usize,
    futile_attempts: usize,
    /// The zxid up to which `old_events` is complete.
    old_zxid: Zxid,
    /// When the old member may be pinged; `None` while a ping has no reply.
    ping_allowed: Option<Millis>,
}

impl Move {
    pub fn start(now: Millis, resume: ConnectRequest, outputs: &mut VecDeque<Output>) -> Move {
        outputs.push_back(Output::Dial(resume.clone()));
        Move {
            old_zxid: resume.last_zxid_seen,
            resume,
            attempt: Attempt::Dialing,
            old_events: Vec::new(),
            next_events: Vec::new(),
            event_bytes: 0,
            futile_attempts: 0,
            ping_allowed: Some(now),
        }
    }

    /// Gives up the next link, and looks for another one.
    pub fn retry(&mut self, outputs: &mut VecDeque<Output>) {
        self.attempt = Attempt::Dialing;
        self.next_events.clear();
        outputs.push_back(Output::Dial(self.resume.clone()));
    }

    /// Sets up the connection's state on the next link.
    pub fn on_opened(
        &mut self,
        response: &ConnectResponse,
        tracker: &Tracker,
        outputs: &mut VecDeque<Output>,
    ) -> Result<(), CloseReason> {
        if response.is_refusal() {
            return Err(CloseReason::SessionRefused);
        }
        // The application would go on counting with the old timeout, and could outlive its lock.
        if response.timeout_ms != self.resume.timeout_ms {
            return Err(CloseReason::OtherTimeout);
        }
        if response.read_only == Some(true) {
            return Err(CloseReason::ReadOnly);
        }

        let mut requests = tracker.credentials.clone();
        requests.extend(tracker.watches.to_requests(self.resume.last_zxid_seen));
        self.attempt = Attempt::Registering(requests.len());
        let requests = std::iter::once(frames::registration()).chain(requests);
        outputs.extend(requests.map(|request| Output::Send(Link::Next, request)));
        Ok(())
    }

    pub fn on_frame(
        &mut self,
        now: Millis,
        link: Link,
        frame: MemberFrame,
        outputs: &mut VecDeque<Output>,
    ) -> Result<(), CloseReason> {
        match (link, frame) {
            (Link::Current, MemberFrame::Notice) => {}
            (Link::Current, MemberFrame::Reply(pong, _)) => {
                (self.old_zxid, self.ping_allowed) = (self.old_zxid.max(pong.zxid), Some(now + PING_PAUSE));
            }
            (Link::Next, MemberFrame::Notice) => self.retry(outputs),
            (Link::Next, MemberFrame::Reply(header, _)) => self.attempt = self.after_reply(header)?,
            (_, MemberFrame::Event(event)) => {
                self.event_bytes += event.frame.len();
                if link == Link::Current { &mut self.old_events } else { &mut self.next_events }.push(event);
            }
        }
        if self.event_bytes > EVENT_BYTES_MAX { Err(CloseReason::TooManyEvents) } else { Ok(()) }
    }

    /// Takes the next step, if one is due. Returns whether the links are switched, which ends the move.
    pub fn advance(
        &mut self,
        now: Millis,
        tracker: &mut Tracker,
        outputs: &mut VecDeque<Output>,
    ) -> Result<bool, CloseReason> {
        let Attempt::Ready { cut, early_count } = self.attempt else { return Ok(false) };
        if self.old_zxid < cut {
            if self.ping_allowed.take_if(|allowed| now >= *allowed).is_some() {
                outputs.push_back(Output::Send(Link::Current, frames::ping()));
            }
            return Ok(false);
        }

        // The next member judges by the state at the cut. So it keeps a watch for the creation of a node that has come and
        // gone, and would fire it a second time.
        let old_count = self.old_events.partition_point(|old| old.event.zxid <= cut);
        let fired = [&self.old_events[..old_count], &self.next_events[..early_count]];
        let [by_old, by_next] = fired.map(|events| tracker.watches.fired_by(events));
        let is_agreed = by_old == by_next;

        // An ACL can hide an event, and the old member then uses up the watch without one.
        self.futile_attempts += usize::from(!is_agreed && by_old.is_empty());
        if self.futile_attempts > FUTILE_ATTEMPTS_MAX {
            return Err(CloseReason::UnknownWatches);
        }

        self.old_events.drain(..old_count).for_each(|event| forward(event, tracker, outputs));
        if !is_agreed {
            self.resume.last_zxid_seen = cut;
            self.retry(outputs);
            return Ok(false);
        }

        outputs.push_back(Output::Switch);
        self.next_events.drain(early_count..).for_each(|event| forward(event, tracker, outputs));
        Ok(true)
    }

    /// Returns when [`Move::advance`] has something to do without another input.
    pub fn deadline(&self) -> Option<Millis> {
        self.ping_allowed.filter(|_| matches!(self.attempt, Attempt::Ready { .. }))
    }

    fn after_reply(&self, reply: ReplyHeader) -> Result<Attempt, CloseReason> {
        match self.attempt {
            // Other servers do not keep the order that the cut relies on.
            Attempt::Registering(_) if !frames::is_registered(reply) => Err(CloseReason::OlderMember),
            Attempt::Registering(count) => Ok(Attempt::Restoring(count)),
            Attempt::Restoring(_) if reply.err != 0 => Err(CloseReason::RestoreRefused),
            Attempt::Restoring(1) => {
                Ok(Attempt::Ready { cut: reply.zxid, early_count: self.next_events.len() })
            }
            Attempt::Restoring(count) => Ok(Attempt::Restoring(count - 1)),
            Attempt::Dialing | Attempt::Ready { .. } => Err(CloseReason::UnexpectedFrame),
        }
    }
}

/// Passes an event to the application.
pub fn forward(
    EventFrame { event, frame }: EventFrame,
    tracker: &mut Tracker,
    outputs: &mut VecDeque<Output>,
) {
    tracker.watches.on_event(&event);

    // The masked text has no use, and Java clients before 3.8 drop their connection at an event outside of their chroot.
    let is_masked = event.path == frames::CONFIG_PATH && std::mem::take(&mut tracker.has_masked);
    if !is_masked || tracker.watches.covers(&event.path) {
        outputs.push_back(Output::Reply(frame));
    }
}
