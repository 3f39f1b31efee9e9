//! Checks the ensemble that this server follows or has followed, its source, at its client ports.
//!
//! Invariants:
//! * the source gets only four-letter words that change nothing, and never a connection to its quorum port.
//!
//! See also: the comparison of settings (`source_settings`), following (`zab`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::source_settings::{differences_in_conf, differences_in_tree};
use crate::config::Config;
use crate::net::client::port::ClientPort;
use crate::net::status_report::SourceFindings;
use quorate_base::Address;
use quorate_core::replica::Settings;
use quorate_core::tree::Tree;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval while a standby is not in sync, so that it reports the differences soon after it is.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);
/// When a standby logs that it cannot connect: after more time than an election of the source takes, and then at this interval.
const FIRST_WARNING: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a scan of the tree is at least this multiple of its duration.
const SCAN_PAUSE_FACTOR: u32 = 100;
/// Timeout for a four-letter word.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of its reply, far above that of `srvr` and `conf`.
const REPLY_BYTES_MAX: u64 = 64 << 10;

/// The task that checks the source.
pub struct SourceMonitor {
    pub config: Config,
    pub settings: Settings,
    pub clients: Arc<ClientPort>,
    pub findings: watch::Sender<SourceFindings>,
}

impl SourceMonitor {
    /// Compares the settings while this server is a standby, and counts the clients of the source afterwards.
    pub async fn run(self) {
        let mut next_warning = Instant::now() + FIRST_WARNING;

        loop {
            let report = self.clients.context.loop_handle.status().await;
            let pause = match report {
                Some(report) if report.replica.zab.standby.is_none() => self.count_clients().await,
                Some(report) if report.status().is_serving() => {
                    let pause = self.compare_settings().await;
                    // The source was reachable just now, so the time until a warning starts over.
                    next_warning = Instant::now() + pause + FIRST_WARNING;
                    pause
                }
                // Only a lasting failure is logged: the source may just be electing a leader.
                Some(report) if Instant::now() >= next_warning && !report.source_errors.is_empty() => {
                    warn!(
                        errors = report.source_errors.join("; "),
                        "cannot follow the source; retrying. Only its leader accepts connections: check firewalls, TLS and SASL \
                         of the quorum port, and set quorumListenOnAllIPs=true there if its host name is a loopback address"
                    );
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    WAITING_INTERVAL
                }
                Some(_) | None => WAITING_INTERVAL,
            };
            sleep(pause).await;
        }
    }

    /// Returns the pause before the next check.
    async fn compare_settings(&self) -> Duration {
        let (image, started) = (self.clients.context.service.tree.read(Tree::image), Instant::now());
        let (settings, frame_bytes_max) = (self.settings.clone(), self.config.connections.frame_bytes_max);
        let scan = spawn_blocking(move || differences_in_tree(&image, &settings, frame_bytes_max));
        let mut differences = scan.await.unwrap_or_default();
        let pause = CHECK_INTERVAL.max(started.elapsed() * SCAN_PAUSE_FACTOR);
        for address in &self.config.source_clients {
            if let Some(conf) = send_word(address, "conf").await.filter(|reply| reply.contains("tickTime=")) {
                differences.extend(differences_in_conf(&conf, &self.config));
                break;
            }
        }

        let known =
            self.findings.send_replace(SourceFindings { differences: differences.clone(), clients: None });
        for difference in differences.iter().filter(|difference| !known.differences.contains(difference)) {
            info!(difference, "a setting differs from that of the source ensemble");
        }
        pause
    }

    /// Returns the pause before the next check.
    async fn count_clients(&self) -> Duration {
        let mut clients = 0;
        for address in &self.config.source_clients {
            clients += send_word(address, "srvr").await.as_deref().and_then(other_connections).unwrap_or(0);
        }
        self.findings.send_replace(SourceFindings { differences: Vec::new(), clients: Some(clients) });
        CHECK_INTERVAL
    }
}

/// Returns the reply to a four-letter word; `None` if the server is unreachable.
async fn send_word(address: &Address, word: &str) -> Option<String> {
    let exchange = async {
        let mut stream = TcpStream::connect((address.host.as_str(), address.port)).await.ok()?;
        stream.write_all(word.as_bytes()).await.ok()?;
        let mut reply = Vec::new();
        // The reply may arrive before a reset.
        let _ = stream.take(REPLY_BYTES_MAX).read_to_end(&mut reply).await;
        String::from_utf8(reply).ok()
    };
    timeout(REPLY_TIMEOUT, exchange).await.ok()?
}

/// Returns the number of connections in the reply to `srvr`, without the one that sent it.
fn other_connections(srvr: &str) -> Option<u64> {
    let count = srvr.lines().find_map(|line| line.strip_prefix("Connections: "))?;
    Some(count.trim().parse::<u64>().ok()?.saturating_sub(1))
}
