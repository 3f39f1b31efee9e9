//! The writes of ClickHouse Keeper, which one client of some seeds sends instead of ZooKeeper's.
//!
//! See also: their expected results (`oracle::expect`).

use quorate_base::rng::Rng;
use quorate_base::wire::Writer;

use crate::oracle::code;
use crate::request::{Create, Request};
use crate::wire::op;

/// The operation codes.
pub const OPS: [i32; 3] = [502, 503, 505];
pub const FLAGS_PATH: &str = "/keeper/feature_flags";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeeperWrite {
    CreateIfNotExists(Create),
    RemoveRecursive { path: String, limit: usize },
    TryRemove { path: String, expected: i32 },
}

/// How a client speaks on its current connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// It is no ClickHouse.
    ZooKeeper,
    FlagsUnread,
    FlagsRequested,
    Keeper,
}

impl Dialect {
    /// Returns whether a server reports the error `cause` to this client as `err`.
    pub fn is_code_for(self, cause: i32, err: i32) -> bool {
        let known_to_clickhouse = match cause {
            code::THROTTLED | code::QUOTA_EXCEEDED => code::SYSTEM_ERROR,
            code::EPHEMERAL_ON_LOCAL | code::NEW_CONFIG_NO_QUORUM | code::RECONFIG_IN_PROGRESS => {
                code::BAD_ARGUMENTS
            }
            other => other,
        };
        match self {
            Dialect::ZooKeeper | Dialect::FlagsUnread => err == cause,
            // The server may have read that request before it replies to an earlier one.
            Dialect::FlagsRequested => err == cause || err == known_to_clickhouse,
            Dialect::Keeper => err == known_to_clickhouse,
        }
    }

    /// Returns the request that the client sends instead.
    pub fn translate(&mut self, request: Request, rng: &mut Rng) -> Request {
        let write = match (*self, request) {
            (Dialect::ZooKeeper, request) => return request,
            (Dialect::FlagsUnread, Request::Get { .. }) => {
                *self = Dialect::FlagsRequested;
                return Request::KeeperFlags;
            }
            (Dialect::Keeper, Request::Create(create))
                if [op::CREATE, op::CREATE2].contains(&create.op) && matches!(create.flags, 0 | 1) =>
            {
                KeeperWrite::CreateIfNotExists(Create { op: op::CREATE, ..create })
            }
            (Dialect::Keeper, Request::Delete { path, expected }) => {
                KeeperWrite::TryRemove { path, expected }
            }
            // The other clients keep creating and deleting children of these containers.
            (Dialect::Keeper, Request::MultiRead(_) | Request::Check { .. }) => {
                KeeperWrite::RemoveRecursive {
                    path: format!("/c/n{}", rng.below(3)),
                    limit: 1 + rng.below(3) as usize,
                }
            }
            // Their replies depend on whether the server has seen the read of the flags.
            (_, Request::MultiRead(_) | Request::Check { .. }) => return Request::Sync,
            (_, request) => return request,
        };
        Request::Keeper(write)
    }
}

impl KeeperWrite {
    pub fn op(&self) -> i32 {
        match self {
            KeeperWrite::CreateIfNotExists(_) => OPS[0],
            KeeperWrite::RemoveRecursive { .. } => OPS[1],
            KeeperWrite::TryRemove { .. } => OPS[2],
        }
    }

    pub fn put(&self, body: &mut Writer) {
        match self {
            KeeperWrite::CreateIfNotExists(create) => Request::Create(create.clone()).put(body),
            KeeperWrite::RemoveRecursive { path, limit } => {
                body.string(path).count(*limit);
            }
            KeeperWrite::TryRemove { path, expected } => {
                body.string(path).i32(*expected);
            }
        }
    }
}
