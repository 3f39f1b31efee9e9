//! The tasks of one link of the quorum port: one reads packets, the other writes them.
//!
//! Invariants:
//! * a link that closes in one direction also closes in the other;
//! * bytes queued for a link are counted until they are written or the link is closed.
//!
//! See also: opening and closing links (`port`).

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::link_stats::LinkStats;
use super::outbox::{EncodedPackets, PacketSummary};
use super::port::PortState;
use crate::limits::backpressure::{Backpressure, CHECK_INTERVAL};
use crate::net::stream::{ReadHalf, WriteHalf};
use quorate_base::LinkId;
use quorate_base::wire::DecodeError;
use quorate_core::replica::event::Event;
use quorate_core::tree::TreeSnapshot;
use quorate_security::HandshakeError;
use quorate_zab::Input;
use quorate_zab::codec::encoder::{encode_snapshot_end, encode_snapshot_head};
use quorate_zab::codec::{Decoder, Side};
use quorate_zab::packet::Packet;

/// The encoded packets are written once they have this size.
const BATCH_BYTES: usize = 256 << 10;
/// Size of a read buffer. Packets that arrive one by one share it, and a stored txn keeps the whole buffer alive.
const READ_BYTES: usize = 64 << 10;
/// A buffer with less free space than this is replaced before the next read.
const READ_BYTES_MIN: usize = 8 << 10;
/// Maximum number of packets that are taken from the queue at once.
const BATCH_PACKETS: usize = 1024;
/// Maximum number of queued chunks of a snapshot. The thread that produces them waits while the queue is full.
const SNAPSHOT_PIECES_MAX: usize = 4;
/// While more events than this wait for the event loop, no further part of a snapshot is read.
const QUEUED_EVENTS_MAX: usize = 32;
/// The interval of `Input::Progress` while a long packet arrives.
const PROGRESS_EVERY: Duration = Duration::from_millis(100);
/// Timeout for writing the last packets of a closed link.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of bytes that are queued for one link, and for all links.
pub(super) struct QueuedBytes {
    link: AtomicUsize,
    /// The sum of all links.
    all: Arc<AtomicUsize>,
    /// Set if writes slow down for this link.
    backpressure: OnceLock<Arc<Backpressure>>,
}

impl QueuedBytes {
    /// Creates an empty count, which also adds to `all`.
    pub(super) fn new(all: Arc<AtomicUsize>) -> QueuedBytes {
        QueuedBytes { link: AtomicUsize::new(0), all, backpressure: OnceLock::new() }
    }

    /// Makes writes slow down while this queue is long. Nothing must have been queued yet.
    pub(super) fn report_to(&self, backpressure: &Arc<Backpressure>) {
        self.backpressure.get_or_init(|| Arc::clone(backpressure));
    }

    pub(super) fn add(&self, bytes: usize) {
        self.link.fetch_add(bytes, Ordering::Relaxed);
        self.all.fetch_add(bytes, Ordering::Relaxed);
        if let Some(backpressure) = self.backpressure.get() {
            backpressure.link_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn take(&self, bytes: usize) {
        self.link.fetch_sub(bytes, Ordering::Relaxed);
        self.all.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(backpressure) = self.backpressure.get() {
            backpressure.link_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn link_bytes(&self) -> usize {
        self.link.load(Ordering::Relaxed)
    }
}

impl Drop for QueuedBytes {
    fn drop(&mut self) {
        self.take(self.link_bytes());
    }
}

/// An entry of a link's send queue.
pub(super) enum Outgoing {
    /// Packets whose bytes several links may share.
    Encoded(EncodedPackets),
    Snapshot(TreeSnapshot),
}

impl Outgoing {
    /// Returns the rest of packets that are partly written, and already counted.
    pub(super) fn rest(bytes: Bytes) -> Outgoing {
        Outgoing::Encoded(EncodedPackets { bytes, packets: PacketSummary::default() })
    }
}

/// The writing half of a link's socket. The link's task writes queued packets. While none is queued, the event loop may
/// write directly, which saves waking the task.
pub(super) struct LinkWriter {
    half: WriteHalf,
    /// Queued packets that are not completely written.
    unwritten: AtomicUsize,
}

impl LinkWriter {
    pub(super) fn new(half: WriteHalf) -> LinkWriter {
        LinkWriter { half, unwritten: AtomicUsize::new(0) }
    }

    /// Counts a packet before it is queued. Only the event loop queues packets.
    pub(super) fn on_queue(&self) {
        self.unwritten.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether everything that was queued is written.
    pub(super) fn is_idle(&self) -> bool {
        self.unwritten.load(Ordering::Acquire) == 0
    }

    /// Writes without waiting, and returns whether that is complete. If not, the rest must be queued, even if it is
    /// empty. There must be no other pending write.
    pub(super) fn try_write(&self, bytes: &mut impl Buf) -> io::Result<bool> {
        self.half.try_write(bytes)
    }
}

/// Why this server has closed a link.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("invalid packet: {0}")]
    InvalidPacket(DecodeError),
    #[error("this server's disk is too slow for the txns that arrive")]
    SlowDisk,
    #[error("a member cannot connect with a guest certificate")]
    GuestCertificate,
}

/// The context of a link's tasks.
pub(super) struct LinkContext {
    pub(super) id: LinkId,
    pub(super) state: Arc<PortState>,
    /// Ends both tasks at once.
    pub(super) stop: CancellationToken,
    /// Cancelled once nothing more is queued. It starts the timeout for the remaining packets.
    pub(super) closing: CancellationToken,
    /// Whether the peer has a guest's certificate, with which it cannot join as a member.
    pub(super) is_guest: bool,
    pub(super) fault: OnceLock<LinkFault>,
    pub(super) traffic: Arc<LinkStats>,
}

impl LinkContext {
    /// Records why this server closes the link, and logs it unless other rejections were logged shortly before. Any
    /// client of the port can cause them, so that is a warning only once the peer has an id.
    fn on_fault(&self, fault: LinkFault) {
        let fault = self.fault.get_or_init(|| fault);
        let Some(suppressed) = self.state.settings.tls.record_rejection() else { return };
        match self.traffic.peer() {
            Some(peer) => warn!(%peer, suppressed, "closing link: {fault}"),
            None => info!(peer = %self.traffic.peer_name(), suppressed, "closing link: {fault}"),
        }
    }

    /// Logs that no packet arrived in time.
    fn on_silence(&self, idle_time: Duration) {
        if let Some(suppressed) = self.state.settings.tls.record_rejection() {
            info!(peer = %self.traffic.peer_name(), silence = ?idle_time, suppressed, "closing link: no packet in time");
        }
        self.state.report_silence(&self.traffic);
    }
}

/// Moves all complete packets from `bytes` to `packets`, up to an invalid one.
fn decode_all(
    decoder: &mut Decoder,
    bytes: &mut BytesMut,
    packets: &mut Vec<Packet>,
) -> Result<(), DecodeError> {
    while let Some(packet) = decoder.feed(bytes)? {
        packets.push(packet);
    }
    Ok(())
}

/// Sends every packet to the event loop until the link closes. `bytes` was already read.
pub(super) async fn read((mut half, mut bytes): (ReadHalf, BytesMut), link: &LinkContext, side: Side) {
    let settings = &link.state.settings;
    let mut decoder = Decoder::new(side, settings.limits);
    let mut reported_at = Instant::now();
    let (mut expected_count, mut read_bytes, mut is_first) = (0, 0, true);

    loop {
        // The packets before an invalid one are still delivered.
        let mut packets = Vec::with_capacity(expected_count);
        let decoded = decode_all(&mut decoder, &mut bytes, &mut packets);

        // The next read probably brings as many, and a list that grows in steps is copied each time.
        expected_count = packets.len();

        let is_complete = !packets.is_empty();
        if is_complete {
            packets.iter().for_each(|packet| link.traffic.on_received(packet));

            // A guest's certificate must not be enough to become a member, and so to vote.
            let is_member =
                |packet: &Packet| matches!(packet, Packet::LearnerInfo { .. }) && !packet.is_from_guest();
            if link.is_guest && packets.iter().any(is_member) {
                link.on_fault(LinkFault::GuestCertificate);
                return;
            }

            // Writes slow down for a follower, but not for an observer or a guest.
            if std::mem::take(&mut is_first)
                && matches!(packets[0], Packet::LearnerInfo { observer: false, .. })
            {
                link.traffic.waiting.report_to(&settings.backpressure);
            }
            wait_for_capacity(link, &packets, std::mem::take(&mut read_bytes)).await;

            // The packets of one read are one event, so that they share a step of the event loop.
            if link.state.inbox.send(Event::Packets(link.id, packets)).await.is_err() {
                return;
            }
        }

        if let Err(error) = decoded {
            link.on_fault(LinkFault::InvalidPacket(error));
            return;
        }

        // A large packet may take long, so its progress is reported to the event loop.
        let is_long = !is_complete && !bytes.is_empty() && reported_at.elapsed() >= PROGRESS_EVERY;
        if is_complete || is_long {
            reported_at = Instant::now();
        }
        if is_long && link.state.inbox.send(Event::Zab(Input::Progress(link.id))).await.is_err() {
            return;
        }

        // As in ZooKeeper, `initLimit` applies during the synchronization, and `syncLimit` after it.
        let idle_limit = match link.traffic.is_in_sync.load(Ordering::Relaxed) {
            true => settings.sync_silence,
            false => settings.init_silence,
        };

        if matches!(side, Side::Learner) && !wait_for_disk(link, idle_limit).await {
            return;
        }

        reserve(&mut bytes, &decoder);
        let arrived = tokio::select! {
            () = link.stop.cancelled() => return,
            arrived = timeout(idle_limit, half.read_buf(&mut bytes)) => arrived,
        };
        match arrived {
            Ok(Ok(0)) => {
                debug!(peer = %link.traffic.peer_name(), "link closed by the peer");
                link.state.on_link_error(&link.traffic, &"closed the connection");
                return;
            }
            Ok(Ok(count)) => {
                read_bytes += count;
                link.traffic.on_bytes();
            }
            Ok(Err(error)) => {
                debug!(peer = %link.traffic.peer_name(), %error, "link failed");

                // With TLS 1.3, the peer refuses a certificate only after the handshake has ended here.
                link.state.on_link_error(&link.traffic, &HandshakeError::from(error));
                return;
            }
            Err(_) => return link.on_silence(idle_limit),
        }
    }
}

/// Makes space for the next read. A large packet gets a buffer of its size, since its txn keeps all of the buffer alive.
fn reserve(bytes: &mut BytesMut, decoder: &Decoder) {
    match decoder.next_data_len(bytes).filter(|length| *length > bytes.len().max(READ_BYTES / 2)) {
        Some(length) if bytes.capacity() < length + READ_BYTES_MIN / 2 => {
            let start = std::mem::replace(bytes, BytesMut::with_capacity(length + READ_BYTES_MIN / 2));
            bytes.extend_from_slice(&start);
        }
        None if bytes.capacity() - bytes.len() < READ_BYTES_MIN => bytes.reserve(READ_BYTES),
        Some(_) | None => {}
    }
}

/// Waits until the event loop may get `packets`, which have about `bytes` bytes.
async fn wait_for_capacity(link: &LinkContext, packets: &[Packet], bytes: usize) {
    let (inbox, backpressure) = (&link.state.inbox, &link.state.settings.backpressure);
    if backpressure.is_congested() && packets.iter().any(|packet| matches!(packet, Packet::Request(_))) {
        backpressure.throttle(bytes).await;
    }

    // The larger the events are, the fewer may be queued. A network is also faster than the decoding of a snapshot,
    // whose parts would delay the votes behind them.
    let mut events_max = backpressure.shares.inbox.load(Ordering::Relaxed) / bytes.max(1);
    if matches!(packets.last(), Some(Packet::SnapPart(_))) {
        events_max = events_max.min(QUEUED_EVENTS_MAX);
    }
    while inbox.max_capacity() - inbox.capacity() > events_max && !inbox.is_closed() {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Waits, for at most `limit`, until the disk's queue has space for more txns. Returns whether the link stays open.
async fn wait_for_disk(link: &LinkContext, limit: Duration) -> bool {
    let backpressure = &link.state.settings.backpressure;
    if !backpressure.is_disk_queue_full() {
        return true;
    }

    let (started, mut reported_at) = (Instant::now(), Instant::now());
    while backpressure.is_disk_queue_full() && !link.stop.is_cancelled() {
        if started.elapsed() > limit {
            link.on_fault(LinkFault::SlowDisk);
            return false;
        }

        // The leader's pings are not read meanwhile, which must not count as its silence.
        if reported_at.elapsed() >= PROGRESS_EVERY {
            reported_at = Instant::now();
            link.traffic.on_bytes();
            drop(link.state.inbox.send(Event::Zab(Input::Progress(link.id))).await); // the event loop may have ended
        }
        sleep(CHECK_INTERVAL).await;
    }
    !link.stop.is_cancelled()
}

/// Writes queued packets until the queue or the link is closed.
pub(super) async fn write(writer: Arc<LinkWriter>, link: &LinkContext, mut queue: mpsc::Receiver<Outgoing>) {
    let mut batch = Vec::new();
    let mut bytes = BytesMut::new();

    loop {
        tokio::select! {
            () = link.stop.cancelled() => return,
            count = queue.recv_many(&mut batch, BATCH_PACKETS) => if count == 0 { break },
        }

        link.traffic.on_dequeued(&batch, queue.len());
        let count = batch.len();

        // Small packets are gathered in `bytes`, and share one write.
        let written = async {
            for outgoing in batch.drain(..) {
                write_one(&writer, &mut bytes, outgoing, link).await?;
            }
            writer.half.write_all(&mut bytes).await
        };

        // After the event loop has closed the link, a peer that reads nothing must not keep this task alive.
        let flush_timeout = async {
            link.closing.cancelled().await;
            sleep(FLUSH_TIMEOUT).await;
        };

        let written: io::Result<()> = tokio::select! {
            () = link.stop.cancelled() => return,
            () = flush_timeout => Err(io::ErrorKind::TimedOut.into()),
            written = written => written,
        };
        if let Err(error) = written {
            debug!(peer = %link.traffic.peer_name(), %error, "link failed");
            break;
        }

        // Only now may the event loop write again (`is_idle`), behind everything that this task has written.
        writer.unwritten.fetch_sub(count, Ordering::Release);
    }

    link.stop.cancel();
}

async fn write_one(
    writer: &LinkWriter,
    bytes: &mut BytesMut,
    outgoing: Outgoing,
    link: &LinkContext,
) -> io::Result<()> {
    match outgoing {
        Outgoing::Encoded(EncodedPackets { bytes: mut encoded, packets }) => {
            link.traffic.waiting.take(encoded.len());
            link.traffic.is_in_sync.fetch_or(packets.has_up_to_date, Ordering::Relaxed);
            if encoded.len() < BATCH_BYTES {
                bytes.extend_from_slice(&encoded);
            } else {
                // Not copied, or every link would keep a buffer of this size.
                writer.half.write_all(bytes).await?;
                writer.half.write_all(&mut encoded).await?;
            }
        }
        Outgoing::Snapshot(image) => {
            // The body is streamed, so the buffered packets and the head must be written first.
            encode_snapshot_head(image.zxid(), bytes);
            writer.half.write_all(bytes).await?;
            write_snapshot(writer, image, &link.traffic).await?;
            encode_snapshot_end(bytes);
        }
    }

    if bytes.len() >= BATCH_BYTES {
        writer.half.write_all(bytes).await?;
    }
    Ok(())
}

/// Streams a tree, whose chunks are encoded by a separate thread.
async fn write_snapshot(writer: &LinkWriter, image: TreeSnapshot, stats: &LinkStats) -> io::Result<()> {
    let (sender, mut chunks) = mpsc::channel::<Bytes>(SNAPSHOT_PIECES_MAX);
    let producer = tokio::task::spawn_blocking(move || image.write_body(&mut ChannelWriter(sender)));
    let mut sent_bytes = 0;
    // If the link fails, `chunks` is dropped, so that the thread's next write fails and the thread ends.
    while let Some(mut chunk) = chunks.recv().await {
        sent_bytes += chunk.len();
        writer.half.write_all(&mut chunk).await?;
    }

    producer.await.map_err(io::Error::other)??;
    info!(peer = %stats.peer_name(), sent_bytes, "snapshot sent");
    Ok(())
}

/// Sends everything that is written to it in chunks. Blocks while the channel is full.
struct ChannelWriter(mpsc::Sender<Bytes>);

impl io::Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let closed = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(closed)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
