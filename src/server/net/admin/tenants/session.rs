//! A session of this server with itself, as `super`. Its writes reach the leader like those of any client.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;

use super::plan::Write;
use super::{Refusal, invalid, unavailable};
use crate::net::client::port::ClientPort;
use quorate_base::wire::{DecodeError, Reader};
use quorate_client::connection::{Connection, SESSION_TIMEOUT, name_of};
use quorate_core::proto::request::ANY_VERSION;
use quorate_core::proto::{CreateMode, CreateRequest, MultiOp, Request};
use quorate_core::tree::tenant::{TENANTS_PATH, seal};

const REPLY_BYTES_MAX: u32 = 4 << 20;
/// Size of a request's xid and operation.
const HEADER_BYTES: usize = 8;
/// The operation in the last header of a multi, and in each result of a failed one.
const NO_OP: i32 = -1;

/// The reply to a write, with ZooKeeper's error code.
type WriteResult = Result<(), i32>;

pub(super) struct SuperSession {
    connection: Connection,
    frame_bytes_max: usize,
}

impl SuperSession {
    pub(super) async fn open(clients: &Arc<ClientPort>) -> Result<SuperSession, Refusal> {
        let refuse =
            |error: &dyn Display| unavailable(format!("cannot open a session: {error}; try another member"));
        let stream = clients.connect_as_super().await.map_err(|error| refuse(&error))?;
        let connection = Connection::over(Box::new(stream), SESSION_TIMEOUT, REPLY_BYTES_MAX).await;
        Ok(SuperSession {
            connection: connection.map_err(|error| refuse(&error))?,
            frame_bytes_max: clients.context.limits.frame_bytes_max as usize,
        })
    }

    /// Waits until this server's tree has every committed txn.
    pub(super) async fn sync(&mut self) -> Result<(), Refusal> {
        let reply = self.connection.call(&Request::sync("/")).await.map_err(interrupted)?;
        reply.map(drop).map_err(|error| interrupted(name_of(error)))
    }

    pub(super) async fn seal_parent(&mut self) -> Result<WriteResult, Refusal> {
        let request =
            Request::SetAcl { path: Some(TENANTS_PATH.to_owned()), acl: Some(seal()), version: ANY_VERSION };
        Ok(self.connection.call(&request).await.map_err(interrupted)?.map(drop))
    }

    pub(super) async fn multi(&mut self, writes: &[Write]) -> Result<WriteResult, Refusal> {
        let request = Request::Multi(writes.iter().map(to_multi_op).collect());
        let bytes = request.to_frame(0).len() - HEADER_BYTES;
        if HEADER_BYTES + bytes > self.frame_bytes_max {
            return Err(invalid(format!("the change has {bytes} bytes, too many for jute.maxbuffer")));
        }
        match self.connection.call(&request).await.map_err(interrupted)? {
            Ok(results) => decode_results(results).map_err(interrupted),
            Err(error) => Ok(Err(error)),
        }
    }

    pub(super) async fn close(self) {
        drop(self.connection.close().await); // without a reply the session expires
    }
}

fn interrupted(error: impl Display) -> Refusal {
    unavailable(format!("the change was interrupted, and may have taken effect: {error}"))
}

fn to_multi_op(write: &Write) -> MultiOp {
    match write {
        Write::Create { path, data, acl } => {
            MultiOp::Create(CreateRequest::new(path, data.clone(), acl.clone(), CreateMode::Persistent))
        }
        Write::SetData { path, data, version } => {
            MultiOp::SetData { path: Some(path.clone()), data: Some(data.clone().into()), version: *version }
        }
        Write::Check { path, version } => MultiOp::Check { path: Some(path.clone()), version: *version },
        Write::Delete { path } => MultiOp::Delete { path: Some(path.clone()), version: ANY_VERSION },
    }
}

/// Returns the first error of a multi. The operations before the failed one have the code 0.
fn decode_results(results: Bytes) -> Result<WriteResult, DecodeError> {
    let mut reader = Reader::new(results);
    while reader.i32("multi type")? == NO_OP && !reader.bool("multi done")? {
        reader.i32("multi err")?;
        match reader.i32("err")? {
            0 => {}
            error => return Ok(Err(error)),
        }
    }
    Ok(Ok(()))
}
