//! Finds nodes that approach the end of their sequence counter, or `jute.maxbuffer`.
//!
//! Invariants:
//! * requests pay nothing for it: the tree is scanned in the background, in a small share of the time.
//!
//! See also: the scan (`tree::near_limits`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_api::condition::{Condition, ConditionCode};
use tracing::info;

use crate::handle::ServerHandle;
use crate::monitors::beat;
use quorate_core::tree::Tree;
use quorate_core::tree::near_limits::{NearLimit, NodeLimit};

const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a scan is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 500;

/// Scans the tree whenever it has changed. Never returns.
pub async fn run(server: Arc<ServerHandle>, frame_bytes_max: u32) {
    let (mut scanned, mut pause) = (None, Duration::ZERO);
    loop {
        beat::after(pause, INTERVAL).await;
        let tree = &server.service.tree;

        // The digest also shows a tree that was replaced by another one with the same zxid.
        let state = Some(tree.read(|tree| (tree.zxid(), tree.digest())));
        if std::mem::replace(&mut scanned, state) == state {
            pause = Duration::ZERO;
            continue;
        }

        // Scan an image on another thread, so that the tree is not locked meanwhile.
        let (started, image) = (Instant::now(), tree.read(Tree::image));
        let Ok(found) = tokio::task::spawn_blocking(move || image.near_limits(frame_bytes_max)).await else {
            return;
        };
        pause = started.elapsed() * PAUSE_FACTOR;

        // The condition lacks fenced paths, so the new findings are logged here.
        let known = server.findings.near_limits.send_replace(found.clone());
        let is_new =
            |near: &&NearLimit| !known.iter().any(|old| (old.limit, &old.path) == (near.limit, &near.path));
        found.iter().filter(is_new).for_each(|near| info!("{}", describe(near)));
    }
}

/// Returns the warning about a node, with its remedy.
pub fn describe(near: &NearLimit) -> String {
    condition(near).to_string()
}

pub fn condition(NearLimit { limit, path, percent }: &NearLimit) -> Condition {
    let (cause, remedy) = match limit {
        NodeLimit::SequenceCounter => (
            format!("{path} has used {percent} % of its sequence numbers"),
            "recreate it before they run out",
        ),
        NodeLimit::Data => (
            format!("the data of {path} is {percent} % of jute.maxbuffer"),
            "raise that on servers and clients",
        ),
        NodeLimit::Children => (
            format!("the list of the children of {path} is {percent} % of jute.maxbuffer"),
            "delete some, or raise that on clients",
        ),
    };
    Condition::new(ConditionCode::NodeNearLimit, cause, remedy)
}
