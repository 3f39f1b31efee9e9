//! The operations inside multi and multiRead.
//!
//! Invariants:
//! * an invalid element, or one that is not allowed here, fails the whole request;
//! * a field that is null on the wire is `None`, which differs from an empty value.
//!
//! See also: the results (`response`), whether the operations make sense (`replica::prepare`).

use bytes::Bytes;

use super::op::Op;
use super::request::{CreateMode, CreateRequest, create, read, set_data};
use quorate_base::wire::{DecodeError, Reader};

/// One write of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MultiOp {
    /// Create a node. Here the flags determine the operation.
    Create(CreateRequest),
    Delete {
        path: Option<String>,
        /// The expected version; -1 for any.
        version: i32,
    },
    SetData {
        path: Option<String>,
        data: Option<Bytes>,
        /// The expected version; -1 for any.
        version: i32,
    },
    Check {
        path: Option<String>,
        /// The expected version; -1 for any.
        version: i32,
    },
}

/// One read of a multiRead, which never sets a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOp {
    /// Data and stat.
    GetData(Option<String>),
    /// Names of the children.
    GetChildren(Option<String>),
}

/// Decodes the operations of a multi.
pub(super) fn decode(reader: &mut Reader) -> Result<Vec<MultiOp>, DecodeError> {
    decode_elements(reader, |op, reader| {
        Ok(Some(match op {
            Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => create_op(op, reader)?,
            Op::Delete => MultiOp::Delete { path: reader.string("path")?, version: reader.i32("version")? },
            Op::SetData => {
                let (path, data, version) = set_data(reader)?;
                MultiOp::SetData { path, data, version }
            }
            Op::Check => MultiOp::Check { path: reader.string("path")?, version: reader.i32("version")? },
            _ => return Ok(None),
        }))
    })
}

/// Decodes the operations of a multiRead. Requests for watches are ignored.
pub(super) fn decode_reads(reader: &mut Reader) -> Result<Vec<ReadOp>, DecodeError> {
    decode_elements(reader, |op, reader| {
        Ok(match op {
            Op::GetData => Some(ReadOp::GetData(read(reader)?.path)),
            Op::GetChildren => Some(ReadOp::GetChildren(read(reader)?.path)),
            _ => None,
        })
    })
}

/// Decodes the elements of a multi up to its final header. `decode` returns `None` for an operation that is not allowed.
fn decode_elements<T>(
    reader: &mut Reader,
    decode: impl Fn(Op, &mut Reader) -> Result<Option<T>, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut elements = Vec::new();
    loop {
        let code = reader.i32("multi type")?;
        let is_end = reader.bool("multi done")?;
        reader.i32("multi err")?;

        if is_end {
            return Ok(elements);
        }
        let element = Op::from_wire(code).map_or(Ok(None), |op| decode(op, reader))?;
        elements.push(element.ok_or(DecodeError::Unknown { field: "multi type", value: i64::from(code) })?);
    }
}

/// Decodes a create. In a multi its flags determine the kind, since Apache ZooKeeper's classes derive it while
/// decoding.
fn create_op(op: Op, reader: &mut Reader) -> Result<MultiOp, DecodeError> {
    let request = create(op, reader)?;

    // Only ZooKeeper's class for op 21 accepts a null list, which then fails as an invalid ACL, whatever the flags are.
    if request.acl.is_none() && op != Op::CreateTtl {
        return Err(DecodeError::Null { field: "acl" });
    }

    let unknown = DecodeError::Unknown { field: "create flags", value: i64::from(request.flags) };
    let mode = CreateMode::from_wire(request.flags).ok_or(unknown.clone())?;
    let op = match op {
        _ if mode == CreateMode::Container => Op::CreateContainer,
        Op::CreateTtl if !mode.is_ttl() => Op::Create,
        Op::Create | Op::Create2 | Op::CreateContainer if mode.is_ttl() => return Err(unknown),
        op => op,
    };
    let ttl = if op == Op::CreateTtl { request.ttl } else { -1 };
    Ok(MultiOp::Create(CreateRequest { op, ttl, ..request }))
}
