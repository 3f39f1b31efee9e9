//! The reply to a write of ClickHouse Keeper, from the multi that it has become.
//!
//! Invariants:
//! * each operation of the request becomes one operation of the txn: a check if it changes nothing. Only a recursive
//!   removal may become several deletes, the last of which has its path;
//! * a failed txn has exactly one operation for each operation of the request.

use crate::proto::keeper::{KeeperOp, KeeperResult};
use crate::proto::{MultiOp, MultiResult, Request, Response};
use crate::tree::TxnBody;

/// The details of a request that its reply needs, and that its txn does not have.
#[derive(Debug)]
pub(crate) struct ReplyShape {
    /// The operation and the path of each part; `None` for those of ZooKeeper.
    parts: Vec<Option<(KeeperOp, String)>>,
    is_alone: bool,
}

impl ReplyShape {
    /// Returns `None` for a request without operations of Keeper.
    pub fn of(request: &Request) -> Option<Box<ReplyShape>> {
        let Request::Multi(ops) = request else { return None };
        let writes = ops.iter().map(|op| if let MultiOp::Keeper(write) = op { Some(write) } else { None });
        let is_alone = writes.clone().flatten().next()?.is_alone;
        let parts = writes.map(|write| {
            write.map(|write| (write.action.op(), write.action.path().unwrap_or_default().to_owned()))
        });
        Some(Box::new(ReplyShape { parts: parts.collect(), is_alone }))
    }

    /// Converts ZooKeeper's reply to the txn, which is an error code and a body.
    pub fn convert(&self, txn: &TxnBody, reply: (i32, Response)) -> (i32, Response) {
        let (TxnBody::Multi(ops), (_, Response::Multi(results))) = (txn, &reply) else { return reply };

        // In a failed multi the results before the failure are 0, so the first other code is the cause. A write that
        // was sent alone gets a plain reply.
        match results.iter().find_map(|result| result.as_ref().err().filter(|err| **err != 0)) {
            Some(err) if self.is_alone => (*err, Response::Empty),
            Some(_) => reply,
            None => {
                let mut results = self.results(ops, results);
                match results.pop_if(|_| self.is_alone) {
                    Some((_, result)) => (0, result.unwrap_or(Response::Empty)),
                    None => (0, Response::KeeperMulti(results)),
                }
            }
        }
    }

    fn results(&self, ops: &[TxnBody], results: &[MultiResult]) -> Vec<KeeperResult> {
        let mut applied = ops.iter().zip(results.iter().flatten());
        let result = |part: &Option<(KeeperOp, String)>| {
            let Some((op, path)) = part else {
                return applied.next().map(|(_, (op, response))| (op.as_wire(), Ok(response.clone())));
            };

            // Skips the deletes of descendants, which a recursive removal has put before that of its own path.
            applied.find(|(body, _)| body.path() == Some(path))?;
            let has_path = *op == KeeperOp::CreateIfNotExists;
            Some((
                op.as_wire(),
                Ok(if has_path { Response::Path(Some(path.clone())) } else { Response::Empty }),
            ))
        };
        self.parts.iter().map_while(result).collect()
    }
}
