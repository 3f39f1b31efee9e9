//! Reads and edits single nodes.
//!
//! Invariants:
//! * zxids and ids are hexadecimal strings, since the numbers of JavaScript have only 53 bits;
//! * an edit is refused unless the node is still as the page has shown it.
//!
//! See also: changes of subtrees (`changes`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use zookeeper_client::{Acl, Client, Error, Stat};

use super::api::{CallError, NodePath};
use crate::commands::shell::zkcli_format::letters;
use crate::terminal::output::with_commas;
use quorate_client::transport::is_without_reply;
use quorate_core::proto::frame::FRAME_BYTES_MAX;
use quorate_tools::subtree::{SET_BYTES, unpack_gzip};

/// New data for a node.
#[derive(Deserialize)]
pub struct Edit {
    path: NodePath,
    /// In Base64.
    data: String,
    /// The txn that wrote the data which the user has seen.
    mzxid: String,
}

/// Returns whether a session owns the node. Servers report no owner for containers and nodes with a TTL.
pub fn is_ephemeral(stat: &Stat) -> bool {
    stat.ephemeral_owner != 0
}

fn hex(id: i64) -> String {
    format!("{id:#x}")
}

/// Returns the data, stat and ACL of a node. Each is null if the user may not read it.
pub async fn read(client: &Client, path: &str) -> Result<Value, CallError> {
    let (data, acl) = tokio::join!(client.get_data(path), client.get_acl(path));
    let (data, acl) = (if_permitted(data)?, if_permitted(acl)?);

    // An edit depends on the stat, so it must be the one that came with the data.
    let stat = data.as_ref().map(|(_, stat)| stat).or(acl.as_ref().map(|(_, stat)| stat));
    let entry = |entry: &Acl| json!({"scheme": entry.scheme(), "id": entry.id(), "permissions": letters(entry.permission())});
    let mut reply = data_json(data.as_ref().map(|(data, _)| data.as_slice()));
    reply["stat"] = stat.map(stat_json).into();
    reply["acl"] = acl.as_ref().map(|(acl, _)| acl.iter().map(entry).collect::<Value>()).into();
    Ok(reply)
}

/// Returns `data` in Base64, and also `unpacked` if it is gzip. A part is of no use: the editor would save it as the whole.
pub fn data_json(data: Option<&[u8]>) -> Value {
    let unpacked = data.and_then(unpack_gzip).filter(|unpacked| unpacked.is_complete);
    json!({
        "data": data.map(|data| STANDARD.encode(data)),
        "unpacked": unpacked.map(|unpacked| STANDARD.encode(unpacked.data)),
    })
}

fn if_permitted<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NoAuth) => Ok(None),
        other => other.map(Some),
    }
}

fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": hex(stat.czxid),
        "mzxid": hex(stat.mzxid),
        "pzxid": hex(stat.pzxid),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": is_ephemeral(stat).then(|| hex(stat.ephemeral_owner)),
        "numChildren": stat.num_children,
    })
}

/// Sets the data of a node, and returns its new stat.
pub async fn edit(client: &Client, edit: &Edit) -> Result<Value, CallError> {
    let data = STANDARD.decode(&edit.data).map_err(|error| CallError::Invalid(format!("data: {error}")))?;
    let conflict =
        || CallError::Conflict("the node has changed since it was read, so nothing was written".to_owned());

    // The version alone would not show that the node was deleted and created again.
    let stat = client.check_stat(&edit.path).await?;
    let stat = stat.filter(|stat| hex(stat.mzxid) == edit.mzxid).ok_or_else(conflict)?;
    match client.set_data(&edit.path, &data, Some(stat.version)).await {
        Err(Error::BadVersion | Error::NoNode) => Err(conflict()),
        // A server closes the connection after a request that is too large.
        Err(error)
            if is_without_reply(&error)
                && data.len() + edit.path.len() > FRAME_BYTES_MAX as usize - SET_BYTES =>
        {
            let [bytes, limit] = [data.len() as u64, FRAME_BYTES_MAX.into()].map(with_commas);
            Err(CallError::Invalid(format!(
                "the server has closed the connection: {bytes} bytes are too many for a request, by default at most {limit} \
                 (jute.maxbuffer)"
            )))
        }
        written => Ok(stat_json(&written?)),
    }
}
