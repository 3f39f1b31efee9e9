//! ZooKeeper's `multiRead`, whose reply may be thousands of times as large as its request.
//!
//! Invariants:
//! * a reply that is too large is withheld, and its connection is closed. Only a configured limit gives an error code,
//!   since Pulsar repeats the reads one by one only after a lost connection;
//! * a long reply takes all of its memory while it is built, so that each measurement includes the earlier replies.
//!
//! See also: the multiRead of ClickHouse (`keeper::read`).

use std::collections::BTreeMap;

use bytes::Bytes;
use tracing::warn;

use super::{ReadContext, content_bytes, data_bytes, readable};
use crate::proto::reply_bytes::{PORTION_SHARED_BYTES_MIN, SHARED_BYTES_MIN};
use crate::proto::response::{MultiResult, Names, encode_portion};
use crate::proto::{ErrorCode, Op, ReadOp, Response};
use crate::replica::MultiReadLimits;
use crate::replica::reports::namespace_stats::NamespaceTallies;
use crate::tree::Tree;
use quorate_base::settings::{Key, keys};

/// Memory that a reply takes between two measurements. Most replies are smaller, and need none.
const PORTION_BYTES: u64 = 1 << 20;
/// Memory of a result besides its data or names, and more than its size in the frame.
const RESULT_BYTES: u64 = 256;
/// The most that the length of a frame can express, less the headers before and after the results.
const BODY_BYTES_MAX: u64 = i32::MAX as u64 - 16 - 9;

/// A reply in progress.
#[derive(Default)]
struct ReplyBuilder {
    /// The results that are encoded already.
    parts: Vec<Bytes>,
    /// The results after those.
    results: Vec<MultiResult>,
    /// The memory that `results` take once they are encoded.
    copied_bytes: u64,
    /// The size of `parts`.
    encoded_bytes: u64,
    /// The size of the encoded `results`, or more.
    pending_bytes_max: u64,
}

/// Returns the error code and the results of all reads, each with its own error. A null path fails the whole request,
/// after the results before it.
pub(super) fn execute(tree: &Tree, context: &ReadContext<'_>, reads: &[ReadOp]) -> (i32, Response) {
    let MultiReadLimits { reads_max, content_bytes_max } = context.service.settings.multi_read;
    if reads_max > 0 && reads.len() > reads_max as usize {
        return refuse(context, keys::MULTI_READ_MAX_OPS);
    }

    let (mut reply, mut err) = (ReplyBuilder::default(), 0);
    let mut size = 0;
    let (mut unencoded, mut lists) = (reads, BTreeMap::new());
    for read in reads {
        match read_one(tree, context, read, &mut lists) {
            Err(code @ ErrorCode::MarshallingError) => {
                err = code.as_wire();
                break;
            }
            result => reply.push(tree, result.map_err(ErrorCode::as_wire)),
        }

        if content_bytes_max > 0 && reply.results.last().is_some_and(Result::is_ok) {
            size += limited_bytes(tree, read);
            if size > content_bytes_max {
                return refuse(context, keys::MULTI_READ_MAX_RESPONSE_BYTES);
            }
        }

        if reply.copied_bytes >= PORTION_BYTES
            || reply.encoded_bytes + reply.pending_bytes_max > BODY_BYTES_MAX
        {
            unencoded = reply.encode(tree, context, unencoded);
            if reply.encoded_bytes > BODY_BYTES_MAX
                || !context.service.memory.has_room_for_reply(reply.encoded_bytes)
            {
                let ReadContext { now, session, service, .. } = context;
                if let Some(suppressed) = service.rejections.record(*now) {
                    let (reads, bytes) = (reads.len(), reply.encoded_bytes);
                    warn!(%session, reads, bytes, suppressed, "closing client connection: the reply to a multiRead exceeds the free memory, or 2 GiB");
                }
                return (0, Response::Withheld);
            }
        }
    }

    if reply.parts.is_empty() {
        return (err, Response::MultiRead(reply.results));
    }
    reply.encode(tree, context, unencoded);
    (err, Response::Portions(reply.parts))
}

/// Counts the nodes that the first reads have returned.
pub(super) fn count(tree: &Tree, reads: &[ReadOp], results: &[MultiResult], tallies: &mut NamespaceTallies) {
    for (ReadOp::GetData(path) | ReadOp::GetChildren(path), result) in reads.iter().zip(results) {
        if let (Some(path), Ok((_, response))) = (path, result) {
            tallies.add_read(path, content_bytes(tree, path, response));
        }
    }
}

/// Returns the reply to a request above a configured limit, and logs the limit, which the error code does not name.
fn refuse(context: &ReadContext<'_>, limit: &Key) -> (i32, Response) {
    if let Some(suppressed) = context.service.rejections.record(context.now) {
        warn!(session = %context.session, %limit, suppressed, "multiRead refused: it exceeds a limit");
    }
    (ErrorCode::BadArguments.as_wire(), Response::Empty)
}

/// Returns the size of a successful read as ZooKeeper counts it for `multiRead.maxResponseBytes`.
fn limited_bytes(tree: &Tree, read: &ReadOp) -> u64 {
    let (ReadOp::GetData(path) | ReadOp::GetChildren(path)) = read;
    let Some(node) = path.as_deref().and_then(|path| tree.node(path)) else { return 0 };
    match read {
        ReadOp::GetData(_) => data_bytes(&node) as u64,
        ReadOp::GetChildren(_) => node.children().map(|name| 4 + name.encode_utf16().count() as u64).sum(),
    }
}

/// Executes one read. `lists` has the lists of the earlier ones, so that a repeated list is not copied again.
fn read_one<'a>(
    tree: &Tree,
    context: &ReadContext<'_>,
    read: &'a ReadOp,
    lists: &mut BTreeMap<Option<&'a str>, Names>,
) -> Result<(Op, Response), ErrorCode> {
    let (ReadOp::GetData(path) | ReadOp::GetChildren(path)) = read;
    let node = readable(tree, context, path.as_deref(), None)?;
    Ok(match read {
        ReadOp::GetData(_) => {
            let data = node.data_shared_from(PORTION_SHARED_BYTES_MIN);
            (Op::GetData, Response::Data { data, stat: node.stat() })
        }
        ReadOp::GetChildren(_) => {
            let names = lists.entry(path.as_deref()).or_insert_with(|| node.children_for_reply());
            (Op::GetChildren, Response::Names(names.clone()))
        }
    })
}

impl ReplyBuilder {
    fn push(&mut self, tree: &Tree, result: MultiResult) {
        let (copied, encoded_max) = match &result {
            Ok((_, Response::Data { data: Some(data), .. })) => {
                (if data.len() < SHARED_BYTES_MIN { data.len() } else { 0 }, data.len() as u64)
            }
            // The list of a few children is a copy, however long their names are.
            Ok((_, Response::Names(Names::Encoded(names)))) => (names.len(), names.len() as u64),
            // Such a list is shared, and its size is not known yet. It keeps a view of the tree.
            Ok((_, Response::Names(Names::Deferred(_)))) => {
                (SHARED_BYTES_MIN, tree.size_bytes() + 4 * tree.node_count() as u64)
            }
            Ok(_) | Err(_) => (0, 0),
        };
        self.copied_bytes += RESULT_BYTES + copied as u64;
        self.pending_bytes_max += RESULT_BYTES + encoded_max;
        self.results.push(result);
    }

    /// Encodes and counts the results, which are those of the first `reads`. Returns the other reads.
    fn encode<'a>(&mut self, tree: &Tree, context: &ReadContext<'_>, reads: &'a [ReadOp]) -> &'a [ReadOp] {
        let results = std::mem::take(&mut self.results);
        let parts = encode_portion(&results);
        self.encoded_bytes += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.parts.extend(parts);
        (self.copied_bytes, self.pending_bytes_max) = (0, 0);

        count(tree, reads, &results, &mut context.service.meters.reads());
        &reads[results.len()..]
    }
}
