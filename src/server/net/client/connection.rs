//! One client's connection: its first four bytes, its frames, its replies, its end.
//!
//! Invariants:
//! * no request is taken while replies wait to be written, or while the event loop has too many of this client's
//!   requests; new bytes still count as activity, and keep the session alive;
//! * a graceful close writes all queued replies and avoids a reset; an immediate one may lose replies.
//!
//! See also: decoding requests (`replica::conn`), limits on connections (`port`).

mod accounting;
mod audit_gate;
mod closing;
mod loop_requests;
mod read_buffer;
mod tap;

use std::io::{self, IoSlice};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout, timeout_at};
use tracing::{debug, warn};

use self::accounting::note_sizes;
use self::closing::{answer_word, delayed_close, lingering_close};
use self::loop_requests::LoopRequests;
use self::read_buffer::ReadBuffer;
use self::tap::Tap;
use super::cork::Cork;
use super::four_letter::FourLetterWord;
use super::frame_writer::FrameWriter;
use super::frames::{FrameError, FrameIter};
use super::port::{ClientPort, ConnectionGuard};
use crate::config::AcceptedTls;
use crate::limits::request_budget::Reservation;
use crate::limits::shared_parts::HeldParts;
use crate::net::stream::{AnyStream, Progress, read_up_to, writable_or_read};
use crate::net::tls::HANDSHAKE;
use quorate_base::Millis;
use quorate_core::proto::Id;
use quorate_core::proto::reply_bytes::ReplyBytes;
use quorate_core::replica::conn::{ConnectionCore, Transport};
use quorate_core::replica::event::CloseMode;
use quorate_core::tree::Tree;

/// Interval of the idle check, which frees the buffers of idle connections.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a client that does not read its replies. It restarts whenever the client reads some.
const WRITE_WAIT: Duration = Duration::from_secs(60);
/// A client that needs longer for one write is slow, and is disconnected if slow clients keep too much memory.
const SLOW_WRITE: Duration = Duration::from_secs(1);
/// How long a connection that has more to do works before it lets other tasks run.
const TURN: Duration = Duration::from_millis(1);

/// Serves a connection until it ends. `proven` are the identities in the client's certificate.
pub(super) async fn run(mut stream: AnyStream, proven: Vec<Id>, admitted: ConnectionGuard) {
    let clients = Arc::clone(&admitted.clients);
    let abort = admitted.entry.abort.clone();
    drop(stream.socket().set_nodelay(true)); // a closed socket fails at the next read

    // The first four bytes are a TLS record, a four-letter word, or the length of a connect request.
    let mut bytes = BytesMut::new();
    let sessionless_timeout = clients.context.limits.sessionless_timeout.as_duration();
    let read = tokio::select! {
        () = abort.cancelled() => return,
        read = timeout(sessionless_timeout, read_up_to(&mut stream, &mut bytes, 4)) => read,
    };
    let Ok(read) = read else {
        clients.server.stats.sessionless_expired.add(1);
        return;
    };
    let (Ok(()), Some(&first)) = (read, bytes.first_chunk()) else { return };

    if first[0] == HANDSHAKE {
        clients.server.tls.clients.log_rejection(
            "client",
            admitted.entry.from,
            &"the client started a TLS handshake, which this port does not accept",
        );
        return;
    }

    if let Some(word) = FourLetterWord::find(first) {
        // Boxed, since the task of a connection is as large as the largest future that it awaits.
        return Box::pin(answer_word(word, stream, bytes, admitted)).await;
    }

    // Four-letter words get a reply in every state. A session is refused unless this server serves, and its client then
    // tries another server.
    let is_admitted = clients.is_serving() && clients.server.admits_clients().await;
    if !is_admitted || clients.is_draining() || clients.is_reading_stopped() {
        clients.server.stats.closed_not_serving.add(1);
        return;
    }

    // The identities in the certificate count from the first request.
    let now = (clients.server.clock)();
    let mut conn =
        ConnectionCore::new(now, admitted.id, admitted.entry.from.ip(), Arc::clone(&clients.server.service))
            .with_transport(transport_of(&mut stream, &clients));
    if let Err(error) = conn.add_auth(proven) {
        clients.server.tls.clients.log_rejection("client", admitted.entry.from, &error);
        conn.on_disconnect(now);
        return;
    }

    let mut connection = Connection {
        conn,
        stream,
        admitted,
        input: ReadBuffer::new(bytes),
        output: FrameWriter::default(),
        requests: LoopRequests::default(),
        reservation: Reservation::default(),
        cork: Cork::default(),
        tap: None,
        published_count: 0,
    };

    let end = tokio::select! {
        () = abort.cancelled() => CloseMode::Immediate,
        end = connection.serve() => end,
    };

    // However the connection has ended, its watches and its share of the limits must be released.
    let now = (clients.server.clock)();
    clients.record_logins(now, &connection.conn, connection.admitted.entry.from);
    connection.reservation = Reservation::default();
    connection.requests.disconnect(&mut connection.conn, now, &connection.admitted).await;

    // Taken apart only now, since whatever is moved before an `await` makes the task of each connection larger.
    let Connection { stream, admitted, .. } = connection;
    drop(admitted); // the limits do not count a connection that is being closed
    match end {
        CloseMode::Immediate => {}
        CloseMode::Graceful => Box::pin(lingering_close(stream, &[])).await,
        CloseMode::Delayed(delay) => Box::pin(delayed_close(stream, delay)).await,
    }
}

fn transport_of(stream: &mut AnyStream, clients: &ClientPort) -> Transport {
    if stream.as_tls().is_none() {
        return Transport::Plain;
    }
    Transport::Tls {
        has_tls_client_port: clients.server.tls.clients.security().accepts != AcceptedTls::Plain,
    }
}

/// A connection that speaks the client protocol.
struct Connection {
    conn: ConnectionCore,
    stream: AnyStream,
    admitted: ConnectionGuard,
    input: ReadBuffer,
    output: FrameWriter,
    requests: LoopRequests,
    reservation: Reservation,
    /// Delays replies until the next message of the event loop.
    cork: Cork,
    /// `None` unless the traffic is being sampled.
    tap: Option<Box<Tap>>,
    /// The number of identities and logins that the client had when it was last published.
    published_count: usize,
}

impl Connection {
    /// Runs the connection until it closes. Each iteration decodes frames, sends events and replies, and waits only if
    /// neither a frame nor a read is left to handle. While a limit is reached, the socket is not read: TCP slows the
    /// client down.
    async fn serve(&mut self) -> CloseMode {
        let clients = Arc::clone(&self.admitted.clients);
        let entry = Arc::clone(&self.admitted.entry);
        let mut batch = Vec::new();
        let mut idle_check = pin!(sleep(IDLE_CHECK_INTERVAL));

        let mut turn_started = None;

        loop {
            // Decode what has arrived. After invalid bytes the framing is lost, so the connection ends.
            if self.input.may_have_frames
                && self.wants_frames(&clients)
                && let Err(error) = self.take_frames(&clients)
            {
                clients.log_invalid_request(entry.from, &error);
                return CloseMode::Immediate;
            }

            // Flush before a close takes effect, so that the last replies are sent.
            if let Err(end) = self.flush(&clients).await {
                return end;
            }
            if let Some(closing) = self.conn.closing() {
                return closing;
            }

            self.update_reservation(&clients);
            if self.requests.audit_gate.is_some() && !self.wait_for_audit(&clients) {
                return CloseMode::Immediate;
            }

            // With work left, pick up the messages of the event loop without waiting.
            let wants_frames = self.wants_frames(&clients);
            if (self.input.may_have_frames && wants_frames) || self.conn.has_ready_reads() {
                if turn_started.get_or_insert_with(Instant::now).elapsed() >= TURN {
                    // The client's pings may be behind a long read.
                    self.conn.on_activity((clients.server.clock)());
                    yield_now().await;
                    turn_started = None;
                }
                entry.mailbox.try_recv_all(&mut batch);
                self.on_loop_messages(&mut batch, &clients);
                continue;
            }
            turn_started = None;

            // Nothing is left to do: wait for the event loop, the client or a timer.
            let pause = self.next_tick(&clients);
            let is_shrunk = self.input.is_shrunk();

            // After a wake-up, other messages and bytes that are ready are taken too, so that one write sends all
            // replies.
            tokio::select! {
                biased;
                () = entry.mailbox.recv_all(&mut batch) => {
                    if wants_frames && !is_shrunk {
                        let count = self.input.try_read(&mut self.stream).await;
                        clients.server.stats.bytes_received.add(count as u64);
                    }
                    self.input.on_loop_message();
                }
                read = self.input.read(&mut self.stream), if wants_frames => {
                    let Ok(count @ 1..) = read else { return CloseMode::Immediate };
                    clients.server.stats.bytes_received.add(count as u64);
                    entry.mailbox.try_recv_all(&mut batch);
                }
                () = self.reservation.acquire(), if self.reservation.is_queued() => self.input.enlarge(),
                // Inside a block, so that the timer is made only when it is needed.
                () = async { sleep(pause.unwrap_or_default()).await }, if pause.is_some() => {
                    self.on_tick((clients.server.clock)());
                }
                () = &mut idle_check, if !is_shrunk => {
                    idle_check.as_mut().reset(tokio::time::Instant::now() + IDLE_CHECK_INTERVAL);
                    if self.input.release_if_idle() {
                        batch.shrink_to_fit();
                        entry.mailbox.shrink();
                        self.requests.shrink();
                        self.conn.shrink_buffers();
                    }
                }
            }
            self.on_loop_messages(&mut batch, &clients);
        }
    }

    fn on_tick(&mut self, now: Millis) {
        // The client's pings are behind a request that waits for memory, which must not cost it the session.
        if self.reservation.is_queued() {
            self.conn.on_activity(now);
        }
        self.requests.window.on_tick(Instant::now());
        self.conn.on_tick(now);
    }

    /// Keeps the session of a client whose write waits for the audit queue. Returns whether to keep the connection.
    ///
    /// The connection is read as long as possible, so that real pings count, and a dead client loses its locks as usual.
    /// Their replies follow that of the write. So most clients reconnect after a while, to a member that may take it.
    #[cold]
    fn wait_for_audit(&mut self, clients: &ClientPort) -> bool {
        // Large reads of other clients must not wait for this one.
        self.reservation = Reservation::default();

        let is_read = self.wants_frames(clients);
        let (Some(gate), Some(granted)) = (&mut self.requests.audit_gate, self.conn.granted()) else {
            return true;
        };
        if is_read {
            gate.on_read();
            return true;
        }

        // The pings are now behind requests that are not read, and so is a disconnect. The client counts as alive until
        // it must have given up this connection, and then has a whole timeout to reconnect.
        self.conn.on_activity((clients.server.clock)());
        gate.on_unread() < granted.timeout.as_duration()
    }

    /// Returns the memory of completed requests, and queues for that of the next one.
    fn update_reservation(&mut self, clients: &ClientPort) {
        self.reservation.shrink_to(self.conn.pending_bytes());
        if let Some(bytes) = self.input.large_frame_bytes()
            && self.conn.granted().is_some()
            && self.wants_frames(clients)
        {
            self.reservation.request(&clients.request_budget, bytes);
            if self.reservation.is_queued() {
                self.input.shrink();
            }
        }
    }

    /// Returns whether more may be read from the socket.
    fn wants_frames(&self, clients: &ClientPort) -> bool {
        self.conn.can_read()
            && !self.reservation.is_queued()
            && !clients.is_reading_stopped()
            && !self.requests.are_throttled()
            && (self.requests.audit_gate.is_none() || self.input.large_frame_bytes().is_none())
            && self.requests.window.room() > 0
            && !clients.gate.is_full_for(self.requests.in_flight_count())
    }

    /// Returns how long the connection may wait for the client and for the event loop, or `None` without a limit.
    fn next_tick(&self, clients: &ClientPort) -> Option<Duration> {
        // Rounded up to the clock's next millisecond.
        let until = |at: Millis| (at.since((clients.server.clock)()) + Millis(1)).as_duration();
        let deadline = self.conn.deadline().map(until);
        let is_throttled = self.requests.are_throttled() || self.reservation.is_queued();
        let capacity_check = is_throttled.then(|| clients.gate.stall());
        let corked = self.cork.remaining(Instant::now()).filter(|_| self.conn.may_delay_write());
        let stall = self.requests.window.deadline().map(|at| at - Instant::now());
        let audit_check = self.requests.audit_gate.as_ref().map(|_| audit_gate::CHECK_INTERVAL);
        let pauses = [deadline, capacity_check, corked, stall, audit_check, self.reservation.remaining()];
        pauses.into_iter().flatten().min()
    }

    /// Decodes frames and handles their requests.
    fn take_frames(&mut self, clients: &ClientPort) -> Result<(), FrameError> {
        let now = (clients.server.clock)();
        self.update_tap(now, clients);
        let bytes_max = self.conn.frame_bytes_max().unwrap_or(clients.context.limits.frame_bytes_max);
        let mut frames = FrameIter::new(&mut self.input.bytes, clients, bytes_max, &mut self.requests.share);
        let mut tap = self.tap.as_deref_mut().map(|tap| (tap, Instant::now()));
        let mut tapped = frames.by_ref().take(self.requests.window.room()).inspect(|frame| {
            if let Some((tap, arrived)) = &mut tap {
                tap.on_request(frame, *arrived);
            }
        });
        self.conn.on_frames(now, &mut tapped);

        // The iterator may have stopped before the end of the buffer. The rest is then decoded without another read.
        let (count, end) = (frames.count as u64, frames.end);
        self.input.may_have_frames = end.is_none();
        end.unwrap_or(Ok(()))?;
        if count > 0 {
            self.reservation.on_frame();
            self.input.on_frame();
            clients.server.stats.packets_received.add(count);
            self.admitted.entry.received.fetch_add(count, Relaxed);
        }
        Ok(())
    }

    /// Sends events to the event loop, and replies to the client.
    async fn flush(&mut self, clients: &ClientPort) -> Result<(), CloseMode> {
        let now = Instant::now();
        self.publish_client();
        self.requests.send(&mut self.conn, self.stream.socket(), now, &self.admitted).await?;

        // While every worker is busy, replies wait for the next message of the event loop, and share its write.
        if self.cork.allows(now) && self.conn.may_delay_write() && clients.context.workers.are_busy() {
            self.cork.start_delay(now);

            self.publish_queue_length();
            return Ok(());
        }

        let bytes = self.conn.take_bytes();

        // The lease is checked last: after the reads, and after the wait for the event loop's inbox, which may have
        // been long. Otherwise a paused server could send data that is out of date.
        let answered_at = (clients.server.clock)();
        if !self.conn.check_lease(answered_at) {
            return Err(CloseMode::Immediate);
        }

        self.record_reads(answered_at, clients);
        self.publish_queue_length();
        if bytes.is_empty() {
            return Ok(());
        }

        clients.server.stats.response_bytes.add(bytes.len() as u64);
        note_sizes(bytes.frames().map(|(size, _)| size), &clients.server.stats.response_sizes);

        let started = Instant::now();
        self.update_tap(answered_at, clients);
        if let Some(tap) = &mut self.tap
            && let Some(client) = self.admitted.entry.client()
        {
            tap.on_replies(&bytes, started, |exchanges| clients.traffic.record(&client, exchanges));
        }

        // Usually this writes everything. The slow path is boxed, since a task is as large as the largest future that
        // it awaits.
        let mut own = [IoSlice::new(&bytes.own.bytes)];
        let mut remaining = &mut own[..];
        let written = if bytes.is_contiguous() {
            match self.output.try_write(&mut self.stream, &mut remaining).await {
                Ok(false) => Box::pin(self.write(&bytes, remaining.to_vec(), clients)).await,
                written => written.map(drop),
            }
        } else {
            Box::pin(self.write(&bytes, bytes.parts().map(IoSlice::new).collect(), clients)).await
        };

        clients.server.stats.stage_reply.observe(started.elapsed());
        written.map_err(|_| {
            debug!(from = %self.admitted.entry.from, "closing client connection: write failed");
            CloseMode::Immediate
        })
    }

    /// Writes the remaining `parts` of large replies in turns, and reads meanwhile: a client may read slowly, and its
    /// pings must keep the session alive.
    async fn write(
        &mut self,
        replies: &ReplyBytes,
        mut parts: Vec<IoSlice<'_>>,
        clients: &ClientPort,
    ) -> io::Result<()> {
        // The replies to pending requests will wait, too.
        let service = &clients.server.service;
        let _unsent = service.unsent.hold(replies.own.bytes.capacity() + self.conn.pending_bytes());
        let outdated_bytes = clients.context.backpressure.shares.outdated_replies.load(Relaxed) as u64;
        let mut shared = HeldParts::new(&clients.shared_parts);
        replies.shared_parts().for_each(|part| shared.add(part));

        let (mut parts, mut can_read) = (&mut parts[..], true);
        let mut deadline = tokio::time::Instant::now() + WRITE_WAIT;
        let mut turn = pin!(clients.context.workers.take_turn());
        let mut slow_check = pin!(sleep(SLOW_WRITE));

        loop {
            // Reading stops at a full buffer, so that a client that only sends costs bounded memory.
            can_read &= !self.input.is_full();
            let into = can_read.then_some(&mut self.input.bytes);
            let progress = tokio::select! {
                progress = timeout_at(deadline, writable_or_read(&mut self.stream, turn.as_mut(), into)) => progress??,
                () = &mut slow_check => {
                    // Other clients must not wait for this one.
                    self.reservation = Reservation::default();

                    // The event loop may have answered more reads meanwhile. Those replies stay queued until this write ends.
                    self.admitted.entry.mailbox.visit_shared(|part| shared.add(part));

                    // Only the end of a connection frees the version that it is reading. The session survives that.
                    if shared.is_over_budget(service.tree.read(Tree::image_bytes) + outdated_bytes) {
                        warn!(from = %self.admitted.entry.from, "closing a slow client's connection: replies keep too many outdated versions of large nodes");
                        return Err(io::ErrorKind::OutOfMemory.into());
                    }
                    slow_check.set(sleep(SLOW_WRITE));
                    continue;
                }
            };

            match progress {
                Progress::Writable(_turn) => {
                    if self.output.try_write(&mut self.stream, &mut parts).await? {
                        return Ok(());
                    }
                    turn.set(clients.context.workers.take_turn());
                    deadline = tokio::time::Instant::now() + WRITE_WAIT;
                }
                // The client has closed its half, and may still read the replies.
                Progress::Read(0) => can_read = false,
                Progress::Read(count) => self.on_early_read(count, clients).await?,
            }
        }
    }

    /// Records bytes that arrived during a write: they keep the session alive, although their requests are handled
    /// later.
    async fn on_early_read(&mut self, count: usize, clients: &ClientPort) -> io::Result<()> {
        self.input.on_read(count);
        clients.server.stats.bytes_received.add(count as u64);
        self.conn.on_activity((clients.server.clock)());
        for event in self.conn.take_events() {
            clients.context.inbox.send(event).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
