//! The task of an application's connection: passes frames to its state machine, and performs the outputs.
//!
//! Invariants:
//! * a side is read only while the other has room, so a slow reader slows the writer as it would without a relay;
//! * nothing is written before the task has checked that its connection was not cancelled;
//! * every connection ends by [`lingering_close`].
//!
//! See also: the state machine (`quorate_relay::Connection`).

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::dialer::{self, MemberLink, MemberSearch};
use super::framed::Framed;
use super::link_login::FrameUse;
use super::state::Relay;
use crate::clock;
use quorate_api::http::AnyStream;
use quorate_base::{ConnId, Millis};
use quorate_core::proto::{ConnectRequest, ConnectResponse};
use quorate_relay::{CloseReason, Connection, Input, Link, Output};

/// Time limit for a client's connect request, and for the whole of a four-letter word.
const OPENING_LIMIT: Duration = Duration::from_secs(10);
/// How long a member may take to reply to a four-letter word before the next one gets it, too.
const WORD_DELAY: Duration = Duration::from_millis(500);
/// Maximum size of a connect request. As a length, a four-letter word or the start of TLS is far greater.
const CONNECT_BYTES_MAX: u32 = 1_024;
/// Time limit for the last replies to an application whose connection is closed.
const CLOSE_LIMIT: Duration = Duration::from_millis(300);
/// Time for which a closed connection is still read.
const LINGER_LIMIT: Duration = Duration::from_secs(2);

/// Opens the next link; `None` if no member is reached.
type Dial = Pin<Box<dyn Future<Output = Option<(MemberLink, ConnectResponse)>> + Send>>;

struct ConnectionTask {
    relay: Arc<Relay>,
    id: ConnId,
    core: Connection,
    application: Framed,
    current: Option<MemberLink>,
    next: Option<MemberLink>,
    dial: Option<Dial>,
}

/// Serves an accepted connection until it ends.
pub async fn serve(relay: Arc<Relay>, mut stream: TcpStream) {
    drop(stream.set_nodelay(true)); // a closed socket fails later
    let stream = match timeout(OPENING_LIMIT, read_opening(&relay, &mut stream)).await {
        Ok(Ok(Some(request))) => serve_session(relay, stream, request).await,
        Ok(Ok(None) | Err(_)) | Err(_) => Box::new(stream),
    };
    lingering_close(stream).await;
}

/// Ends a connection, and discards the application's input until it does the same. A socket that is closed with unread input,
/// such as the line break after a four-letter word, resets its connection, and the application may lose the last reply.
async fn lingering_close(mut stream: AnyStream) {
    let drain = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER_LIMIT, drain).await); // an error means that the application has left
}

/// Passes frames on until the connection must end. Returns the application's socket, once the links are closed.
async fn serve_session(relay: Arc<Relay>, stream: TcpStream, request: ConnectRequest) -> AnyStream {
    let (id, abort, core) = {
        let mut state = relay.state();
        let (id, abort) = state.add_connection();
        state.assign_session(id, request.session, &request.password);
        (id, abort, Connection::new(request, state.bundles.in_use().members.bundle()))
    };
    let application = Framed::new(Box::new(stream));
    let mut task = ConnectionTask { relay, id, core, application, current: None, next: None, dial: None };
    tokio::select! {
        biased;
        () = abort.cancelled() => {}
        () = task.run() => {}
    }
    task.relay.state().remove_connection(id);
    task.application.into_stream()
}

/// Returns the connect request. A four-letter word gets a member's reply instead.
async fn read_opening(relay: &Arc<Relay>, stream: &mut TcpStream) -> io::Result<Option<ConnectRequest>> {
    let length = stream.read_u32().await?;
    if length <= CONNECT_BYTES_MAX {
        let mut frame = vec![0; length as usize];
        stream.read_exact(&mut frame).await?;
        return Ok(ConnectRequest::decode(frame.into()).ok());
    }

    let word = length.to_be_bytes();
    if !word.iter().all(u8::is_ascii_lowercase) {
        if let Some(suppressed) = relay.failures.record(clock::mono()) {
            warn!(
                suppressed,
                "closing client connection: no connect request; connect to the sidecar without TLS"
            );
        }
    } else {
        Box::pin(forward_word(relay, word, stream)).await?;
    }
    Ok(None)
}

/// Copies the reply of the first member that has one. A member that is frozen, or at its limit of connections, has none.
async fn forward_word(relay: &Arc<Relay>, word: [u8; 4], application: &mut TcpStream) -> io::Result<()> {
    let route = relay.state().bundles.in_use().clone();
    let (mut search, mut replies) = (MemberSearch::new(relay, route, None), JoinSet::new());
    let mut delay = Duration::ZERO;
    loop {
        let next_member = async {
            sleep(delay).await;
            search.next().await
        };
        delay = tokio::select! {
            biased;
            Some(reply) = replies.join_next() => match reply {
                Ok(Some(mut member)) => return tokio::io::copy_buf(&mut member, application).await.map(drop),
                Ok(None) | Err(_) => Duration::ZERO,
            },
            Some((_, member)) = next_member => {
                replies.spawn(send_word(member, word));
                WORD_DELAY
            }
            else => return Ok(()),
        };
    }
}

/// Sends a four-letter word. Returns the connection once the reply has begun; `None` if it ends without one.
async fn send_word(member: AnyStream, word: [u8; 4]) -> Option<BufReader<AnyStream>> {
    let mut member = BufReader::new(member);
    member.write_all(&word).await.ok()?;
    member.flush().await.ok()?;
    let has_reply = !member.fill_buf().await.ok()?.is_empty();
    has_reply.then_some(member)
}

impl ConnectionTask {
    async fn run(&mut self) {
        let mut was_moving = false;
        let reason = loop {
            if let Some(reason) = self.perform_outputs() {
                break reason;
            }
            was_moving = self.core.is_moving();
            let Some(input) = self.next_input().await else { return };
            let now = clock::mono();
            match &input {
                Input::Reply(..) => self.relay.state().reachability.on_reply(now),
                Input::Request(_) => self.relay.state().reachability.on_request(now),
                Input::Opened(response) => {
                    let timeout = Millis(u64::try_from(response.timeout_ms).unwrap_or(0));
                    self.relay.state().reachability.on_session(timeout);
                }
                Input::NoMember | Input::Ended(_) | Input::Tick => {}
            }
            self.core.step(now, input);
        };

        // The links end first, so that their member need not wait for them.
        let member = self.current.take().map(|link| link.address.to_string());
        (self.next, self.dial) = (None, None);
        if reason == CloseReason::LinkEnded {
            self.relay.state().reachability.on_link_failure();
        }
        if was_moving {
            self.relay.stats.failed_moves.add(1);
            warn!(conn = %self.id, member, %reason, "cannot move to another member; closing client connection");
        } else if ![CloseReason::SessionClosed, CloseReason::NoMember].contains(&reason) {
            info!(conn = %self.id, member, %reason, "closing client connection");
        }
        let _ = timeout(CLOSE_LIMIT, self.application.send()).await; // the application may not be reading
    }

    /// Queues frames and replaces links. Returns the reason if the connection must be closed.
    fn perform_outputs(&mut self) -> Option<CloseReason> {
        while let Some(output) = self.core.pop_output() {
            match output {
                Output::Dial(request) => (self.next, self.dial) = (None, Some(self.dial(request))),
                Output::Send(link, frame) => self.send(link, frame),
                Output::Switch => self.current = self.next.take(),
                Output::Reply(frame) => {
                    self.relay.stats.packets_sent.add(1);
                    self.application.push(&frame);
                }
                Output::Membership(text) => self.relay.state().bundles.on_membership(&text),
                Output::Moved(took) => {
                    self.relay.stats.move_time.observe(took.0);
                    let member = self.current.as_ref().map(|link| link.address.to_string());
                    info!(conn = %self.id, member, %took, "moved to another member");
                }
                Output::Close(reason) => return Some(reason),
            }
        }
        None
    }

    /// Queues a request, after the start of a login if the link has an old password. So the relay adds requests only to
    /// those that it sends anyway, and the application's pings repeat the check.
    fn send(&mut self, link: Link, frame: Bytes) {
        let link = if link == Link::Current { &mut self.current } else { &mut self.next };
        let Some(MemberLink { address, frames, login }) = link else { return };

        let bundles = &self.relay.state().bundles;
        if let Some(password) = bundles.proven_password(address) {
            login.repeat(password);
        }
        login.on_request(frame, bundles.passwords());
        login.drain_requests().for_each(|frame| frames.push(&frame));
    }

    /// Takes the next frame of a link that is for the state machine, or the link's end.
    fn pop_input(&mut self, link: Link) -> Option<Input> {
        let member = if link == Link::Current { &mut self.current } else { &mut self.next };
        let MemberLink { address, frames, login } = member.as_mut()?;
        loop {
            let Ok(frame) = frames.pop().transpose()? else { return Some(Input::Ended(link)) };
            let bundles = &mut self.relay.state().bundles;
            match login.on_frame(frame, bundles.passwords()) {
                FrameUse::Forward(frame) => return Some(Input::Reply(link, frame)),
                FrameUse::Consumed => login.drain_requests().for_each(|frame| frames.push(&frame)),
                FrameUse::LoginFailed => {
                    warn!(conn = %self.id, member = %address, "the member refuses the new password; closing the link");
                    bundles.trial.restart(clock::mono());
                    return Some(Input::Ended(link));
                }
            }
        }
    }

    fn link(&mut self, link: Link) -> Option<&mut Framed> {
        let link = if link == Link::Current { &mut self.current } else { &mut self.next };
        link.as_mut().map(|link| &mut link.frames)
    }

    fn dial(&self, request: ConnectRequest) -> Dial {
        let (relay, avoided) =
            (Arc::clone(&self.relay), self.current.as_ref().map(|link| link.address.clone()));
        Box::pin(async move {
            if let Some(avoided) = avoided {
                return dialer::open_another(relay, request, avoided).await;
            }
            if relay.state().sessions.is_barred(clock::mono(), request.session) {
                return None;
            }
            // The application tries again by itself, and then knows that it is not connected.
            let opened = dialer::open(&relay, &request, None).await;
            opened.inspect_err(|error| relay.on_dial_failure(error)).ok()
        })
    }

    /// Waits for an input; `None` if the application has left.
    async fn next_input(&mut self) -> Option<Input> {
        let deadline = self.core.deadline();
        let tick = async {
            match deadline {
                Some(deadline) => sleep(deadline.since(clock::mono()).as_duration()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            input = poll_fn(|context| self.poll_input(context)) => input,
            () = tick => Some(Input::Tick),
        }
    }

    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<Option<Input>> {
        loop {
            // All frames that have arrived are handled first, so that their outputs share a write.
            if let Some(input) = self.pop_input(Link::Current).or_else(|| self.pop_input(Link::Next)) {
                return Poll::Ready(Some(input));
            }
            if let Some(frame) = self.application.pop().transpose() {
                self.relay.stats.packets_received.add(1);
                return Poll::Ready(frame.ok().map(Input::Request));
            }

            let links =
                [&mut self.current, &mut self.next].into_iter().flatten().map(|link| &mut link.frames);
            links.chain([&mut self.application]).for_each(|frames| _ = frames.poll_send(context));

            // Each side gets one read, so that none starves the others.
            let mut has_received = false;
            for link in [Link::Current, Link::Next] {
                let has_room = self.application.has_room();
                match self.link(link).filter(|_| has_room).map(|frames| frames.poll_receive(context)) {
                    Some(Poll::Ready(Ok(()))) => has_received = true,
                    Some(Poll::Ready(Err(_))) => return Poll::Ready(Some(Input::Ended(link))),
                    Some(Poll::Pending) | None => {}
                }
            }
            let has_room = |link: &MemberLink| link.frames.has_room() && !link.login.is_holding();
            if self.core.can_read() && self.current.as_ref().is_none_or(has_room) {
                match self.application.poll_receive(context) {
                    Poll::Ready(Ok(())) => has_received = true,
                    Poll::Ready(Err(_)) => return Poll::Ready(None),
                    Poll::Pending => {}
                }
            }
            if !has_received {
                return self.poll_dial(context).map(Some);
            }
        }
    }

    fn poll_dial(&mut self, context: &mut Context<'_>) -> Poll<Input> {
        let Some(Poll::Ready(opened)) = self.dial.as_mut().map(|dial| dial.as_mut().poll(context)) else {
            return Poll::Pending;
        };
        self.dial = None;
        Poll::Ready(opened.map_or(Input::NoMember, |(link, response)| {
            self.relay.state().assign_session(self.id, response.session, &response.password);
            self.next = Some(link);
            Input::Opened(response)
        }))
    }
}
