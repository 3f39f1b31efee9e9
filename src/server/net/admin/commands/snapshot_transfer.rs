//! Transfers of a whole tree over HTTP: sends a newly written snapshot, or restores an uploaded one.
//!
//! Invariants:
//! * the sent snapshot has only durable txns; it comes from memory if the disk has no space for it;
//! * a transfer ends if its client reads nothing for a while, and needs the memory of two chunks until then.
//!
//! See also: authorization (`authorization`), writing the file (`effect_executor`).

use std::fs::File;
use std::io::{self, Read as _, Take};
use std::time::Duration;

use bytes::BytesMut;
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::info;

use super::{HttpBody, HttpResponse, ReadSnapshot, parameter, success};
use crate::handle::ServerHandle;
use crate::report::status_report::SnapshotContent;
use quorate_api::report::{LINEAGE_HEADER, STANDBY_RESTORE};
use quorate_base::Zxid;
use quorate_core::tree::TreeSnapshot;
use quorate_storage::encode_snapshot;
use quorate_zab::effects::ServerState;

/// Size of the chunks in which a file is read and sent.
const PIECE_BYTES: usize = 256 << 10;
/// Timeout for a client that does not read the next chunk, or does not send it.
const TAKE_WAIT: Duration = Duration::from_secs(30);

/// Maximum size of a restored snapshot, which is in memory in addition to the tree.
const RESTORED_BYTES_MAX: usize = 4 << 30;
/// The refusal of `restore` on a member of an ensemble.
const ON_A_MEMBER: &str = "a single member cannot be restored, since the ensemble would lose acknowledged writes; to \
                           restore the whole ensemble, stop every member, run `quorate snapshot restore FILE --config zoo.cfg \
                           --end-sessions --epoch N` (in a container, --container instead of --config) \
                           on each of them with one N for all, wait for the longest session timeout, and start \
                           them again; `quorate snapshot restore \
                           FILE --admin HOST:PORT` prints these steps with the members' directories and N";

/// Writes a snapshot and replies with it, or without it if the query has `streaming=false`. The error says why it could
/// not be written or read.
pub(super) async fn snapshot(server: &ServerHandle, query: Option<&str>) -> Result<HttpResponse, String> {
    let handle = &server.loop_handle;

    // The reply names the snapshot's history, so that must be the same before and after the write.
    let history = async || handle.status().await.map(|report| report.replica.zab.lineage);
    let lineage = history().await.ok_or("event loop is not responding")?;
    let written = handle.snapshot().await.ok_or("event loop is not responding")??;
    if history().await.ok_or("event loop is not responding")? != lineage {
        return Err("the data was replaced while the snapshot was written; try again".to_owned());
    }

    let is_streamed = parameter(query, "streaming").is_none_or(|value| value.eq_ignore_ascii_case("true"));
    let (mut answer, bytes) = match written.content {
        SnapshotContent::File(file) => {
            let bytes = file.metadata().map_err(|error| format!("read the snapshot: {error}"))?.len();
            (if is_streamed { stream(file, bytes, server) } else { success("snapshot", json!({})) }, bytes)
        }
        SnapshotContent::Unwritten(image, _) if is_streamed => {
            stream_image(image, server).await.map_err(|error| error.to_string())?
        }
        SnapshotContent::Unwritten(_, error) => return Err(error),
    };

    let header = |text: String| text.parse::<HeaderValue>().expect("ASCII is a valid header value");
    answer.headers_mut().insert("last_zxid", header(written.zxid.to_string()));
    answer.headers_mut().insert("snapshot_size", header(bytes.to_string()));
    if let Some(lineage) = lineage {
        answer.headers_mut().insert(LINEAGE_HEADER, header(lineage.to_string()));
    }
    Ok(answer)
}

/// Replaces the tree of a standalone server by an uploaded snapshot. Replies with the last txn in it once it is
/// durable. The error says why the snapshot is refused.
pub(super) async fn restore(
    body: Incoming,
    server: &ServerHandle,
    read: ReadSnapshot,
) -> Result<Zxid, String> {
    // Refuse before the upload, which may be large.
    let report = server.loop_handle.status().await.ok_or("event loop is not responding")?;
    if report.replica.zab.standby.is_some() {
        return Err(STANDBY_RESTORE.to_owned());
    }
    if report.status() != ServerState::Standalone {
        return Err(ON_A_MEMBER.to_owned());
    }

    let content = receive(body).await?;
    let read = tokio::task::spawn_blocking(move || read(&content)).await;
    let (last, body) = read.map_err(|error| error.to_string())??;
    let zxid = server.loop_handle.restore(last, body).await.ok_or("event loop is not responding")??;
    info!(%last, %zxid, "snapshot restored by command");
    Ok(last)
}

async fn receive(mut body: Incoming) -> Result<Bytes, String> {
    let mut content = BytesMut::new();
    loop {
        let frame = timeout(TAKE_WAIT, body.frame()).await.map_err(|_| "timeout reading the request body")?;
        let Some(frame) = frame else { return Ok(content.freeze()) };
        let Ok(chunk) = frame.map_err(|error| error.to_string())?.into_data() else { continue };
        if content.len() + chunk.len() > RESTORED_BYTES_MAX {
            return Err(format!("the snapshot is longer than {RESTORED_BYTES_MAX} bytes"));
        }
        content.extend_from_slice(&chunk);
    }
}

/// Returns a reply whose body is the first `bytes` of a file.
pub(super) fn stream(file: File, bytes: u64, server: &ServerHandle) -> HttpResponse {
    let (chunks, payload) = HttpBody::streamed(bytes);
    server.tasks.spawn(send(file.take(bytes), chunks));
    binary_response(payload)
}

/// Returns a reply whose body is the snapshot of `image`, and its size. The size comes first, so the tree is encoded twice.
async fn stream_image(image: TreeSnapshot, server: &ServerHandle) -> io::Result<(HttpResponse, u64)> {
    let encode = move |chunks| {
        let out = ChunkWriter { chunks, bytes: 0 };
        encode_snapshot(out, image.zxid(), image.digest(), |out| image.write_body(out)).map(|out| out.bytes)
    };
    let count = encode.clone();
    let bytes = tokio::task::spawn_blocking(move || count(None)).await??;
    info!(bytes, "no disk space for the requested snapshot; sending it from memory");

    // The thread has no timer. It ends when the task that forwards its chunks does.
    let ((chunks, payload), (sender, mut encoded)) = (HttpBody::streamed(bytes), mpsc::channel(1));
    tokio::task::spawn_blocking(move || encode(Some(sender)));
    server.tasks.spawn(async move {
        while let Some(chunk) = encoded.recv().await {
            let Ok(Ok(())) = timeout(TAKE_WAIT, chunks.send(chunk)).await else { return };
        }
    });
    Ok((binary_response(payload), bytes))
}

/// Counts what is written to it, and sends it if it has a channel.
struct ChunkWriter {
    chunks: Option<mpsc::Sender<Bytes>>,
    bytes: u64,
}

impl io::Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(PIECE_BYTES)];
        if let Some(chunks) = &self.chunks {
            chunks.blocking_send(Bytes::copy_from_slice(chunk)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        self.bytes += chunk.len() as u64;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn binary_response(payload: HttpBody) -> HttpResponse {
    let mut reply = Response::new(payload);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    reply
}

/// Sends a file in chunks. If the file becomes unreadable or the client stops reading, the body ends too early, which
/// the client notices by the length.
async fn send(file: Take<File>, chunks: mpsc::Sender<Bytes>) {
    let mut file = Some(file);
    while let Some(mut source) = file.take() {
        // Reading blocks, so the file moves to another thread for each chunk, and back.
        let read = tokio::task::spawn_blocking(move || {
            let mut chunk = Vec::with_capacity(PIECE_BYTES);
            let read = (&mut source).take(PIECE_BYTES as u64).read_to_end(&mut chunk);
            read.map(|_| (source, Bytes::from(chunk)))
        });
        let Ok(Ok((source, chunk))) = read.await else { return };
        if chunk.is_empty() {
            return;
        }
        let Ok(Ok(())) = timeout(TAKE_WAIT, chunks.send(chunk)).await else { return };
        file = Some(source);
    }
}
