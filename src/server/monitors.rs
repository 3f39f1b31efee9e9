//! Measurements of a running server, and warnings about it.

pub(crate) mod acl_monitor;
pub(crate) mod backup_monitor;
pub(crate) mod beat;
pub(crate) mod condition_monitor;
pub(crate) mod dns_monitor;
pub(crate) mod leak_monitor;
pub(crate) mod limit_monitor;
pub(crate) mod memory_monitor;
pub(crate) mod reach_monitor;
pub(crate) mod reachability;
pub(crate) mod replication_timer;
pub(crate) mod room_monitor;
pub(crate) mod session_recorder;
pub(crate) mod set_aside_monitor;
pub(crate) mod stage_timer;
pub(crate) mod watchdog;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::runtime::effect_executor::EffectExecutor;
use crate::startup::load::LoadedConfig;
use crate::startup::membership::layout_of;
use quorate_datadir::past::LocalHistory;
use quorate_datadir::session_log::SessionLog;

/// Starts the tasks that watch the conditions, the disk, the memory, the tree, the sessions, the backups, DNS and the
/// election port.
pub(crate) fn start(
    loaded: &LoadedConfig,
    executor: &EffectExecutor,
    crash_count: u64,
    tasks: &TaskTracker,
    shutdown: &CancellationToken,
) {
    let (config, clients) = (&loaded.config, &executor.clients);
    let monitor = limit_monitor::run(Arc::clone(&clients.server), config.connections.frame_bytes_max);
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    let monitor = acl_monitor::run(Arc::clone(&clients.server));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    let (health, snapshots) = (Arc::clone(&executor.health), executor.snapshots.clone());
    let monitor = condition_monitor::run(Arc::clone(clients), health, snapshots, crash_count);
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    drop(memory_monitor::attach_gauge(clients, config.memory_limits.hard)); // without it, memory is never short
    let monitor = memory_monitor::run(config.clone(), Arc::clone(clients));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    let monitor = leak_monitor::run(Arc::clone(clients));
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    let log = SessionLog::in_dir(&config.data_dir);
    tasks.spawn(session_recorder::run(log, Arc::clone(clients)));

    // A guest stores no data, and has no backups.
    if config.guest.is_none() {
        let monitor = set_aside_monitor::run(layout_of(loaded), Arc::clone(&clients.server));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
        let layout = layout_of(loaded);
        let history = LocalHistory::new(layout.data_dir, layout.log_dir);
        let monitor = reach_monitor::run(history, Arc::clone(&clients.server));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
        let monitor =
            backup_monitor::run(config.file.clone(), config.data_dir.clone(), Arc::clone(&clients.server));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    }
    if executor.peers.is_some() {
        let monitor = dns_monitor::run(config, Arc::clone(&clients.server));
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    }
    if let (Some(peers), None) = (&executor.peers, &config.guest) {
        let ports = reachability::AssumedPorts {
            plain: config.client.as_ref().map(|listen| listen.port),
            secure: config.security.secure_client.as_ref().map(|listen| listen.port),
        };
        let monitor = Arc::clone(&peers.reachability).run(Arc::clone(clients), ports);
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(monitor));
    }
}
