//! One connection of an application as a state machine.
//!
//! In: an [`Input`] and the time. Out: the [`Output`]s to perform, in order.
//!
//! Invariants:
//! * each request is sent once, on the current link;
//! * a move begins only after a notice, and once every request has its reply;
//! * the application's connection ends with the current link, also during a move;
//! * outside of a move, the relay sends no request unless the application has sent one, so it keeps no session alive.
//!
//! See also: the move (`moving`), the state that moves (`tracker`).

use std::collections::VecDeque;

use bytes::Bytes;

use crate::frames::{self, MemberFrame};
use crate::members::Bundle;
use crate::messages::{CloseReason, Input, Link, Output};
use crate::moving::{self, Move};
use crate::tracker::{ReplyUse, Tracker};
use quorate_base::Millis;
use quorate_base::wire::Writer;
use quorate_proto::{ConnectRequest, ConnectResponse, ReplyHeader};

/// Minimum interval between two reads of the membership.
const MEMBERSHIP_INTERVAL: Millis = Millis(5_000);
/// The share of the session timeout that a move may take. A client pings after a third, and gives up after two thirds.
const MOVE_DIVISOR: u64 = 4;
/// Size of the held requests from which on no more are read.
const HELD_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
enum Phase {
    /// No member has replied to the application's connect request.
    Dialing,
    /// The application gets this response once the member has replied to the registration.
    Registering(ConnectResponse),
    Open,
    /// The member gave notice at this time, and some requests have no reply yet.
    Draining(Millis),
    /// The member gave notice at this time, and every request has its reply.
    Moving(Millis, Box<Move>),
    Closed,
}

/// An application's connection, with its links to members.
#[derive(Debug)]
pub struct Connection {
    /// The relay's login.
    user: String,
    /// The application's connect request. Once that is granted, it has the session, its password and its timeout.
    connect: ConnectRequest,
    phase: Phase,
    tracker: Tracker,
    /// Requests that wait until the phase is `Open`.
    held: Vec<Bytes>,
    held_bytes: usize,
    /// When the application has last sent anything.
    last_request: Millis,
    /// When the membership is read next; `None` unless the server is a member that gives notice.
    membership_due: Option<Millis>,
    outputs: VecDeque<Output>,
}

impl Connection {
    /// Handles the first frame of an application.
    pub fn new(connect: ConnectRequest, bundle: &Bundle) -> Connection {
        Connection {
            user: bundle.user.clone(),
            outputs: VecDeque::from([Output::Dial(connect.clone())]),
            connect,
            phase: Phase::Dialing,
            tracker: Tracker::new(&bundle.chroot),
            held: Vec::new(),
            held_bytes: 0,
            last_request: Millis(0),
            membership_due: None,
        }
    }

    /// Handles an input. The caller performs all outputs before the next one.
    pub fn step(&mut self, now: Millis, input: Input) {
        if let Err(reason) = self.on_input(now, input) {
            self.phase = Phase::Closed;
            self.outputs.push_back(Output::Close(reason));
        }
    }

    pub fn pop_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns when [`Input::Tick`] is due; `None` if it is not needed.
    pub fn deadline(&self) -> Option<Millis> {
        let ping = if let Phase::Moving(_, moving) = &self.phase { moving.deadline() } else { None };
        self.move_deadline().into_iter().chain(ping).min()
    }

    /// Returns whether more may be read from the application. Requests that are read anyway are held without a limit.
    pub fn can_read(&self) -> bool {
        // Only a read shows that the application has left, and may have taken its session elsewhere. But a client
        // that closes its session may not wait for the reply, and its locks must still be released.
        self.held_bytes < HELD_BYTES_MAX && !self.held.last().is_some_and(frames::is_close_session)
    }

    /// Returns whether the member has given notice, and the session is not on another one yet.
    pub fn is_moving(&self) -> bool {
        self.move_deadline().is_some()
    }

    fn timeout(&self) -> Millis {
        Millis(u64::try_from(self.connect.timeout_ms).unwrap_or(0))
    }

    fn move_deadline(&self) -> Option<Millis> {
        let (Phase::Draining(noticed) | Phase::Moving(noticed, _)) = self.phase else { return None };
        Some(noticed + Millis(self.timeout().0 / MOVE_DIVISOR))
    }

    fn on_input(&mut self, now: Millis, input: Input) -> Result<(), CloseReason> {
        if self.move_deadline().is_some_and(|deadline| now >= deadline) {
            return Err(CloseReason::MoveTimeout);
        }

        match (&mut self.phase, input) {
            (Phase::Closed, _) | (_, Input::Tick) => {}
            (Phase::Open, Input::Request(frame)) => self.send(now, frame),
            (_, Input::Request(frame)) => {
                self.held_bytes += size_of::<Bytes>() + frame.len();
                self.held.push(frame);
            }
            (Phase::Dialing, Input::Opened(response)) => self.on_session(response)?,
            (Phase::Moving(_, moving), Input::Opened(response)) => {
                moving.on_opened(&response, &self.tracker, &mut self.outputs)?;
            }
            (_, Input::NoMember) => return Err(CloseReason::NoMember),
            (_, Input::Opened(_)) => return Err(CloseReason::UnexpectedFrame),
            (_, Input::Reply(link, frame)) => {
                self.on_frame(now, link, MemberFrame::decode(frame).ok_or(CloseReason::UnexpectedFrame)?)?;
            }
            (Phase::Moving(_, moving), Input::Ended(Link::Next)) => moving.retry(&mut self.outputs),
            (_, Input::Ended(_)) if self.tracker.is_closing => return Err(CloseReason::SessionClosed),
            // The member may have closed the link because its lease has lapsed, which the application must learn.
            (_, Input::Ended(_)) => return Err(CloseReason::LinkEnded),
        }
        self.advance(now)
    }

    fn on_session(&mut self, response: ConnectResponse) -> Result<(), CloseReason> {
        if response.is_refusal() {
            self.respond(&response);
            return Err(CloseReason::SessionRefused);
        }

        self.connect.session = response.session;
        self.connect.password = Bytes::copy_from_slice(&response.password);
        self.connect.timeout_ms = response.timeout_ms;
        self.outputs.extend([Output::Switch, Output::Send(Link::Current, frames::registration())]);
        self.phase = Phase::Registering(response);
        Ok(())
    }

    fn respond(&mut self, response: &ConnectResponse) {
        let mut writer = Writer::new();
        response.encode(&mut writer);
        self.outputs.push_back(Output::Reply(writer.finish().slice(4..)));
    }

    fn on_frame(&mut self, now: Millis, link: Link, frame: MemberFrame) -> Result<(), CloseReason> {
        match (&mut self.phase, frame) {
            (Phase::Moving(_, moving), frame) => return moving.on_frame(now, link, frame, &mut self.outputs),
            (Phase::Registering(response), MemberFrame::Reply(header, _)) => {
                // Another server may be a standby, whose membership is that of the ensemble that it replaces.
                self.membership_due = frames::is_registered(header).then_some(now);
                let response = response.clone();
                self.respond(&response);
                self.last_request = now;
                self.open(now);
            }
            // The link ends with the session, so there is nothing to move.
            (Phase::Open, MemberFrame::Notice) if self.tracker.is_closing => {}
            (Phase::Dialing | Phase::Registering(_) | Phase::Closed, _) => {
                return Err(CloseReason::MemberStopping);
            }
            (Phase::Open, MemberFrame::Notice) => {
                // Each move extends the session, so a frozen application would keep its locks through a whole rollout.
                if now.since(self.last_request).0 > self.timeout().0 * 2 / 3 {
                    return Err(CloseReason::ApplicationSilent);
                }

                // This is the last reply on the link, so its zxid covers all events so far.
                self.read_membership(now);
                self.phase = Phase::Draining(now);
            }
            (Phase::Draining(_), MemberFrame::Notice) => {}
            (Phase::Open | Phase::Draining(_), MemberFrame::Reply(header, frame)) => {
                self.on_reply(header, frame)
            }
            (Phase::Open | Phase::Draining(_), MemberFrame::Event(event)) => {
                moving::forward(event, &mut self.tracker, &mut self.outputs);
            }
        }
        Ok(())
    }

    fn on_reply(&mut self, header: ReplyHeader, frame: Bytes) {
        let text = |data: &[u8]| Output::Membership(String::from_utf8_lossy(data).into_owned());
        self.outputs.extend(match self.tracker.on_reply(header) {
            ReplyUse::Forward => Some(Output::Reply(frame)),
            ReplyUse::Mask => Some(Output::Reply(frames::mask(&frame))),
            ReplyUse::Restore(seen) => Some(Output::Reply(frames::with_zxid(&frame, seen))),
            ReplyUse::Challenge => {
                self.tracker.is_logging_in = frames::data(&frame).is_some_and(|token| !token.is_empty());
                Some(Output::Reply(frame))
            }
            ReplyUse::Membership => frames::data(&frame).map(text),
        });
    }

    /// Begins or ends a move, if its turn has come.
    fn advance(&mut self, now: Millis) -> Result<(), CloseReason> {
        if let Phase::Draining(noticed) = self.phase
            && self.tracker.is_idle()
        {
            self.tracker.obstacle().map_or(Ok(()), Err)?;
            let resume = ConnectRequest {
                last_zxid_seen: self.tracker.zxid,
                read_only: Some(false),
                ..self.connect.clone()
            };
            self.phase = Phase::Moving(noticed, Box::new(Move::start(now, resume, &mut self.outputs)));
        }

        if let Phase::Moving(noticed, moving) = &mut self.phase
            && moving.advance(now, &mut self.tracker, &mut self.outputs)?
        {
            self.outputs.push_back(Output::Moved(now.since(*noticed)));
            self.open(now);
        }
        Ok(())
    }

    fn open(&mut self, now: Millis) {
        (self.phase, self.held_bytes) = (Phase::Open, 0);
        std::mem::take(&mut self.held).into_iter().for_each(|frame| self.send(now, frame));
    }

    fn send(&mut self, now: Millis, frame: Bytes) {
        self.last_request = now;
        self.tracker.on_request(&frame, &self.user);
        self.outputs.push_back(Output::Send(Link::Current, frame));
        if self.membership_due.is_some_and(|due| now >= due) {
            self.read_membership(now);
        }
    }

    fn read_membership(&mut self, now: Millis) {
        self.membership_due = Some(now + MEMBERSHIP_INTERVAL);
        self.tracker.on_membership_read();
        self.outputs.push_back(Output::Send(Link::Current, frames::read_membership()));
    }
}
