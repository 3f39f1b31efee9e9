//! Measures the memory, and applies a change of its limits, such as the resize of a pod, to all that follows them.
//!
//! Invariants:
//! * a change that cannot be applied completely is applied again.
//!
//! See also: the limits and their shares (`startup::memory_limit`), the limit of a guest (`startup::crash_loop_guard`).

use std::fs::File;
use std::io::{self, ErrorKind::NotFound, ErrorKind::PermissionDenied};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use crate::config::Config;
use crate::net::client::port::ClientPort;
use crate::report::environment::word_after;
use crate::startup::memory_limit::MemoryShares;
use crate::startup::settings;
use quorate_core::memory_gauge::Capacity;

/// The kernel's memory for a socket, which counts against the limit, but not as resident.
const SOCKET_BYTES: u64 = 5 << 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Follows the limits, starting from those in `config`. Never returns.
pub async fn run(mut config: Config, clients: Arc<ClientPort>) {
    loop {
        config.memory_limits = config.memory_limits.changed().await;
        while apply(&config, &clients).is_none() {
            sleep(RETRY_PAUSE).await;
        }

        let to_mib = |bytes: Option<u64>| bytes.map(|bytes| bytes >> 20);
        let limits = config.memory_limits;
        info!(limit_mb = to_mib(limits.hard), high_mb = to_mib(limits.high), "memory limit changed");
    }
}

/// Applies the limits in `config`. Returns `None` if the event loop's queue is full, or no descriptor is free.
fn apply(config: &Config, clients: &Arc<ClientPort>) -> Option<()> {
    clients.server.loop_handle.set_memory(settings::of_memory(config))?;
    clients.resize_buffers(MemoryShares::of(config));
    attach_gauge(clients, config.memory_limits.hard).ok()
}

/// Connects the server's gauge to the system's figures. A system without `/proc` leaves it unconnected.
pub fn attach_gauge(clients: &Arc<ClientPort>, limit_bytes: Option<u64>) -> io::Result<()> {
    // The files stay open, since a leak of sessions may use up the descriptors.
    let (process, machine) =
        match File::open("/proc/self/status").and_then(|own| Ok((own, File::open("/proc/meminfo")?))) {
            Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => return Ok(()),
            files => files?,
        };
    let of_machine = || read_bytes(&machine, "MemTotal:").map(Capacity::Machine);
    let Some(capacity) = limit_bytes.map(Capacity::Limit).or_else(of_machine) else { return Ok(()) };

    let port = Arc::downgrade(clients);
    clients.server.service.memory.attach(capacity, move |capacity| match capacity {
        Capacity::Limit(limit) => {
            let sockets = port.upgrade().map_or(0, |port| port.count() as u64);
            limit.saturating_sub(read_bytes(&process, "VmRSS:").unwrap_or(0) + sockets * SOCKET_BYTES)
        }
        Capacity::Machine(total) => read_bytes(&machine, "MemAvailable:").unwrap_or(total),
    });
    Ok(())
}

/// Reads the current value of a line in KiB, near the start of a file below `/proc`.
fn read_bytes(file: &File, name: &str) -> Option<u64> {
    let mut text = [0; 4096];
    let count = file.read_at(&mut text, 0).ok()?;
    Some(word_after(&String::from_utf8_lossy(&text[..count]), name)?.parse::<u64>().ok()? << 10)
}
