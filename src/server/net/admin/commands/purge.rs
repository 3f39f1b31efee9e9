//! The command `purge`: deletes old snapshots and logs now, whether or not the automatic purge is on.
//!
//! See also: access control (`authorization`), the rules (`docs/internals/space.md`).

use std::path::Path;

use hyper::StatusCode;
use quorate_api::http::decode_parameter;
use quorate_storage::offline::ExistingData;
use serde_json::json;
use tracing::info;

use super::{HttpResponse, NOT_SERVING, parameter, refused, success};
use crate::handle::ServerHandle;

const NAME: &str = "purge";

/// Replies with the deleted files. `keep` raises the number of snapshots that stay, `dry_run=true` deletes nothing, and
/// `data_dir` is the directory that the caller means.
pub(super) async fn answer(query: Option<&str>, data_dir: &Path, server: &ServerHandle) -> HttpResponse {
    let Ok(keep) = parameter(query, "keep").map_or(Ok(0), str::parse) else {
        return refused(StatusCode::BAD_REQUEST, NAME, "invalid parameter keep");
    };
    let old = match parameter(query, "dry_run") {
        None | Some("false") => ExistingData::Remove,
        Some(_) => ExistingData::Keep,
    };

    // Another server on the caller's machine may have taken the admin port.
    let own = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned());
    if parameter(query, "data_dir").is_some_and(|meant| own != Path::new(&decode_parameter(meant))) {
        let error = format!("this is the admin port of another server, whose dataDir is {}", own.display());
        return refused(StatusCode::CONFLICT, NAME, &error);
    }

    let Some(files) = server.loop_handle.files().await else {
        return refused(StatusCode::OK, NAME, NOT_SERVING);
    };
    let purged = server.tasks.spawn_blocking(move || files.purge_on_request(keep, old)).await;
    match purged.map_err(|error| error.to_string()).and_then(|files| files.map_err(|error| error.to_string()))
    {
        Ok(files) => {
            if matches!(old, ExistingData::Remove) && !files.is_empty() {
                info!(files = files.len(), "old snapshots and logs purged on request");
            }
            success(
                NAME,
                json!({"result": Vec::from_iter(files.iter().map(|path| path.display().to_string()))}),
            )
        }
        Err(error) => refused(StatusCode::INTERNAL_SERVER_ERROR, NAME, &error),
    }
}
