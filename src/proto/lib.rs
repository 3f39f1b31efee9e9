//! Encodes and decodes the client protocol.
//!
//! Invariants:
//! * decoding any bytes returns a value or an error, without a panic or an allocation larger than the bytes themselves;
//! * null and empty stay distinct wherever a client can see the difference;
//! * this crate uses no clock, entropy, thread, file, socket or `async`.
//!
//! See also: executing requests (`core::replica`), sockets and four-letter words (`server::net`).

pub mod error_code;
pub mod frame;
pub mod handshake;
pub mod keeper;
pub mod membership_mask;
pub mod multi;
pub mod notice;
pub mod op;
pub mod record;
pub mod reply_bytes;
pub mod request;
pub mod response;
mod wire_enum;

pub use error_code::ErrorCode;
pub use handshake::{ConnectRequest, ConnectResponse};
pub use multi::{MultiOp, ReadOp};
pub use op::Op;
pub use quorate_base::identity::Id;
pub use record::{Acl, ClientInfo, EventKind, Stat, StatPersisted, WatchedEvent, perms};
pub use request::{CreateMode, CreateRequest, Request, RequestError};
pub use response::{MultiResult, ReplyHeader, Response};
