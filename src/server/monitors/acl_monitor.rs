//! Finds nodes whose ACL is lost: at the start, and when a restore or a leader brings such nodes.
//!
//! See also: the scan (`tree::repair`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::info;

use crate::handle::ServerHandle;
use crate::monitors::beat;
use crate::report::fence::Audience;
use quorate_core::tree::{LostAclWarning, Tree};

const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a scan is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 100;

/// Scans the tree at once, and then whenever it has changed. Never returns.
pub async fn run(server: Arc<ServerHandle>) {
    let (tree, mut scanned) = (&server.service.tree, None);
    loop {
        let started = Instant::now();
        let state = Some(tree.read(|tree| (tree.zxid(), tree.digest())));

        // An image makes writes copy nodes, so a sound tree gets none.
        if !tree.read(Tree::has_lost_acls) {
            scanned = None;
            server.findings.lost_acls.send_replace(None);
        } else if std::mem::replace(&mut scanned, state) != state {
            let image = tree.read(Tree::image);
            let scan = move || LostAclWarning::of(&image.lost_acl_paths());
            let Ok(found) = tokio::task::spawn_blocking(scan).await else { return };

            // The condition lacks fenced paths, so they are logged here, but not again during their repair.
            let known = server.findings.lost_acls.send_replace(found.clone()).map_or(0, |known| known.count);
            found.iter().filter(|found| found.count > known).for_each(|found| info!("{found}"));
        }
        beat::after(started.elapsed() * PAUSE_FACTOR, INTERVAL).await;
    }
}

/// Returns the warning of the last scan, without the paths that a fence hides from its reader.
pub fn warning(server: &ServerHandle, audience: Audience) -> Option<String> {
    let mut warning = server.findings.lost_acls.borrow().clone()?;
    warning.named.retain(|path| audience.can_see(path, &server.service));
    Some(warning.to_string())
}
