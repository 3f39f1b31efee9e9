//! The role of a standalone server: without elections and peers, every durable txn is committed.
//!
//! Invariants:
//! * zxids continue after the last one on disk, or after a promotion in its epoch; the epoch files are not changed.
//!
//! See also: an ensemble with a single member, which runs the normal protocol (`leader`).

use super::context::ZabContext;
use super::effects::ServerState;
use crate::codec::packet::Proposal;
use quorate_base::{Epoch, Zxid};

#[derive(Debug)]
pub(super) struct Standalone;

impl Standalone {
    /// Starts the role, and commits the whole recovered history.
    pub(super) fn start(ctx: &mut ZabContext) -> Standalone {
        ctx.drop_as_standalone();
        ctx.log_tail.commit(ctx.log_tail.last());
        Standalone::finish_step(ctx);
        Standalone
    }

    /// Delivers the txns that are durable. Serving starts once the tree has the whole recovered history.
    pub(super) fn finish_step(ctx: &mut ZabContext) {
        ctx.deliver();
        if ctx.has_delivered_all() {
            ctx.set_status(ServerState::Standalone);
        }
    }

    /// The zxid of the next proposal; `None` once all epochs are used.
    pub(super) fn next_zxid(ctx: &ZabContext) -> Option<Zxid> {
        let last = ctx.log_tail.last().max(Zxid::new(ctx.disk.epoch_min(), 0));
        if last.counter() < Zxid::LAST_COUNTER {
            return Some(last.next());
        }
        (last.epoch() < Epoch::MAX).then(|| Zxid::new(last.epoch().next(), 1))
    }

    /// Logs a txn, which is committed as soon as it is durable.
    pub(super) fn propose(ctx: &mut ZabContext, proposal: Proposal) {
        let zxid = proposal.zxid;
        ctx.log_tail.append(&mut ctx.effects, proposal);
        ctx.log_tail.commit(zxid);
    }
}
