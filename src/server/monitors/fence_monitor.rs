//! Warns of tenants in the tree of a server that does not enforce them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;

use crate::handle::ServerHandle;
use crate::report::fence;

/// Interval of the check. Tenants may arrive at any time, from a leader or by a restore.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Repeats the warning for as long as it applies. Never returns.
pub async fn run(server: Arc<ServerHandle>) {
    loop {
        if fence::is_missing(&server.service) {
            warn!(
                "tenants are not enforced: their data is open to other clients of this server; set quorate.tenants=true"
            );
            sleep(WARNING_INTERVAL).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}
