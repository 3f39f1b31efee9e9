//! Runs one server, from its configuration to its end.
//!
//! Invariants:
//! * configuration, ports, identity and data are checked in this order, and the first error ends the start;
//! * no file changes before the ports are bound;
//! * tasks end before the runtime.
//!
//! See also: the event loop (`event_loop`), stopping in order (`stop`).

mod http_ports;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio::runtime::{Handle, Runtime};
use tokio::signal::unix::Signal;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::config::ServerMode;
use crate::exit::Failure;
use crate::handle::{Findings, ListenAddresses, PendingPorts, ServerHandle, TRACE_MASK};
use crate::limits::backpressure::Backpressure;
use crate::limits::token_bucket::SessionRequest;
use crate::monitors::room_monitor;
use crate::monitors::stage_timer::StageTimer;
use crate::net::admin::health::Health;
use crate::net::admin::runtime_config::RuntimeConfig;
use crate::net::client::audit::{self, AuditResult};
use crate::net::client::ensemble_proxy::EnsembleProxy;
use crate::net::client::four_letter::config::FourLetterConfig;
use crate::net::client::port::{self, ClientPort};
use crate::net::resolver::Resolver;
use crate::net::tls::ServerTls;
use crate::net::workers::Workers;
use crate::report::stats::ServerStats;
use crate::report::status_report::{LoopHandle, QUESTIONS_MAX};
use crate::runtime::auto_reconfig::AutoReconfig;
use crate::runtime::credential_watcher::CredentialWatcher;
use crate::runtime::driver::Driver;
use crate::runtime::effect_executor::{EffectExecutor, ExecutorParts};
use crate::runtime::event_loop::EventLoop;
use crate::runtime::housekeeper::Housekeeper;
use crate::runtime::inbox::Inbox;
use crate::runtime::listeners::{BoundPorts, Listeners};
use crate::runtime::peer_transports::PeerTransports;
use crate::runtime::reload::Reload;
use crate::runtime::stop::{self, SHUTDOWN_TIMEOUT, TASK_ENDS};
use crate::runtime::{disk_thread, memory};
use crate::source;
use crate::startup::crash_loop_guard::CrashLoopGuard;
use crate::startup::crash_record::CrashRecord;
use crate::startup::credentials::Authenticator;
use crate::startup::decision::StartDecision;
use crate::startup::identity::DiskIdentity;
use crate::startup::load::LoadedConfig;
use crate::startup::loaded_data::{LoadedData, build_replica, load_stats, open};
use crate::startup::membership::{self, disk_of, layout_of};
use crate::startup::memory_limit::MemoryShares;
use crate::startup::{config_pointer, guest, initial_restore, ordered_restore, settings};
use crate::{ServerArgs, clock, logs, monitors};
use quorate_api::report::STANDALONE_MEMBER;
use quorate_base::{Millis, WriteSeq};
use quorate_core::replica::Replica;
use quorate_core::replica::event::Event;
use quorate_datadir::member_disk::StartMembership;
use quorate_security::sasl::DigestMd5;
use quorate_storage::Layout;

/// Capacity of each queue of the event loop's inbox. When it is full, connections or links wait, which gives
/// backpressure.
const INBOX_MAX: usize = 4096;

/// What a server gets from the process in which it runs.
pub struct Host {
    /// The workers of the event loop and of the first connections.
    pub runtime: Runtime,
    /// The workers for further connections.
    pub overflow: Handle,
    /// Cancelled when the server should stop.
    pub stop: CancellationToken,
    pub reload_signal: Option<Signal>,
}

/// Runs one server until its host stops it.
pub fn serve(args: &ServerArgs, loaded: LoadedConfig, host: Host) -> Result<(), Failure> {
    let Host { runtime, overflow, stop, reload_signal } = host;
    let shutdown = CancellationToken::new();

    let live = Arc::new(RuntimeConfig::new(logs::set_level, loaded.raw.clone(), loaded.found.clone()));
    let authenticator = loaded.authenticator()?;
    let (tls, tasks) = (ServerTls::plain(), TaskTracker::new());
    let start = Startup {
        loaded,
        live,
        stop,
        shutdown: shutdown.clone(),
        tasks,
        overflow,
        tls,
        resolver: Resolver::default(),
        addresses: Arc::default(),
        pending_ports: Arc::default(),
        authenticator,
        proxy: None,
        attempts: None,
        has_left_ensemble: false,
    };

    let outcome = runtime.block_on(start.run(args, reload_signal));

    // After a failed start nothing has cancelled the tasks yet.
    shutdown.cancel();
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);

    if let Err(failure) = &outcome {
        error!(%failure, "stopping the server");
    }
    outcome
}

struct Startup {
    loaded: LoadedConfig,
    /// The effective settings, which change at runtime.
    live: Arc<RuntimeConfig>,
    /// Cancelled by a stop signal: the event loop drains and returns.
    stop: CancellationToken,
    /// Cancelled after the last replies are sent, or when the start fails. Ends every task.
    shutdown: CancellationToken,
    tasks: TaskTracker,
    /// The workers for connections that have no place beside the event loop.
    overflow: Handle,
    tls: ServerTls,
    resolver: Resolver,
    addresses: Arc<ListenAddresses>,
    pending_ports: Arc<PendingPorts>,
    /// SASL for clients; `None` if it is not configured.
    authenticator: Option<Authenticator>,
    /// The proxy on the client port of a guest; `None` for other servers.
    proxy: Option<Arc<EnsembleProxy>>,
    /// Counts the attempts of a guest to load the data; `None` for other servers.
    attempts: Option<CrashLoopGuard>,
    /// Whether this is a standalone server on the disk of a member.
    has_left_ensemble: bool,
}

impl Startup {
    async fn run(mut self, args: &ServerArgs, reload_signal: Option<Signal>) -> Result<(), Failure> {
        let health = Arc::new(Health::new(clock::mono));
        monitors::watchdog::start(Arc::clone(&health), self.shutdown.clone())?;
        self.loaded.credentials.apply(&self.tls);

        // These tasks start before the data is loaded, so that they notice a file that changes meanwhile.
        let reload = Reload {
            args: args.clone(),
            health: Arc::clone(&health),
            live: Arc::clone(&self.live),
            tls: self.tls.clone(),
            follows_file: self.loaded.config.reload_on_change,
        };
        let watcher = CredentialWatcher::new(
            self.tls.clone(),
            &self.loaded,
            self.authenticator.clone(),
            Arc::clone(&health),
        );
        self.tasks.spawn(watcher.run(self.shutdown.clone()));
        let has_own_process = reload_signal.is_some();
        self.tasks.spawn(reload.run(reload_signal, self.shutdown.clone()));
        self.tasks.spawn(memory::trim_periodically(Arc::clone(&health), self.shutdown.clone()));

        let prepared = self.prepare(&health).await;
        if matches!(prepared, Ok(Some(_))) {
            crate::logs::audit::on_start(&self.loaded.config.data_dir);
        }

        // A failed start is audited, too.
        if self.loaded.config.connections.audit {
            let outcome = if prepared.is_ok() { AuditResult::Success } else { AuditResult::Failure };
            audit::log_server_event("serverStart", outcome);
        }

        let loaded = &self.loaded;
        let event_loop = prepared.map_err(|failure| failure.with_setting(&loaded.raw, loaded.config.id()))?;
        let Some(mut event_loop) = event_loop else {
            self.attempts.iter().for_each(CrashLoopGuard::reset);
            return Ok(());
        };

        self.follow_pods(&mut event_loop, &health);
        health.on_started(Arc::clone(&event_loop.driver.executor.clients));
        let crashes = CrashRecord::in_dir(&self.loaded.config.data_dir);
        let crash_count = crashes.on_start(clock::now().wall_ms);
        monitors::start(&self.loaded, &event_loop.driver.executor, crash_count, &self.tasks, &self.shutdown);
        if has_own_process {
            let monitor = room_monitor::run(Arc::clone(&event_loop.driver.executor.clients.server));
            let monitor = self.stop.clone().run_until_cancelled_owned(monitor);
            self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(monitor));
        }

        // A task beside the first connections: on a separate thread every batch would cost two more wake-ups.
        let ended = self.tasks.spawn(event_loop.run()).await.expect(TASK_ENDS);
        if ended.executor.clients.is_audited() {
            audit::log_server_event("serverStop", AuditResult::Invoked);
        }

        stop::finish(ended, &self.loaded.config, &self.shutdown, &self.tasks).await?;
        self.attempts.iter().for_each(CrashLoopGuard::reset);
        crashes.on_stop();
        info!("stopped");
        Ok(())
    }

    /// Prepares the event loop. Returns `None` if a guest should stop before it has found its ensemble.
    async fn prepare(&mut self, health: &Arc<Health>) -> Result<Option<EventLoop>, Failure> {
        // Before the admin port opens, or an early probe would let an application start.
        health.wait_as_member(self.loaded.config.startup_wait);
        self.loaded.config.guest.iter().for_each(|guest| health.wait_as_guest(guest.wait));
        let disk = Arc::default();
        self.open_admin(health, &disk).await?;

        // Bound before any file changes: if another server runs with the same files, it has these ports, and the start
        // fails.
        let tokens = (&self.stop, &self.shutdown);
        let dialing = (&self.tls.members, &self.resolver);
        let proxy = guest::open(&self.loaded.config, dialing, &self.addresses, &self.tasks, tokens).await?;
        let settings = settings::of_replica(&self.loaded, None, self.authenticator.as_ref());
        let ensemble = disk_of(&self.layout()).membership(&settings).effective.ensemble;
        let ports = BoundPorts::bind(&self.loaded.config, &ensemble).await?;

        // The order matters: the identity decides whether the disk counts as empty, and only an empty disk is restored.
        let replaced = ordered_restore::apply(&self.loaded).await?;
        let identity = StartDecision::reach(&self.loaded)?.execute(&self.loaded)?;
        let (identity, restored) = initial_restore::restore(&self.loaded, identity).await?;
        if let Some(identity) = &identity {
            disk.get_or_init(|| identity.as_disk_info(restored.or(replaced)));
        }

        // A guest may be unable to load the data, or not yet know its ensemble.
        if let (Some(guest), Some(proxy)) = (&self.loaded.config.guest, proxy) {
            let attempts =
                CrashLoopGuard::new(guest, &self.loaded.config.data_dir, self.loaded.config.memory_limits);
            if !attempts.start_attempt() {
                health.wait_as_guest(Millis(0));

                // The proxy, which is already open, serves the clients meanwhile.
                attempts.back_off(&self.stop).await;
                return Ok(None);
            }

            self.tasks.spawn(attempts.clone().watch(Arc::clone(health), self.shutdown.clone()));
            self.attempts = Some(attempts);
            if !guest::find_members(&mut self.loaded.config, &proxy, &self.stop).await {
                return Ok(None);
            }
            self.proxy = Some(proxy);
        }

        // Before the first write, which hides that Apache ZooKeeper has written the epoch files.
        let was_member = membership::was_member(&self.loaded);
        let is_standalone = matches!(self.loaded.config.mode, ServerMode::Standalone);
        self.has_left_ensemble = was_member && is_standalone;
        if self.has_left_ensemble {
            warn!("{STANDALONE_MEMBER}");
        }

        let mut opened = self.open(identity.as_ref()).await?;
        if !is_standalone {
            let settings = settings::of_replica(&self.loaded, None, None);
            opened
                .store
                .begin_member(&StartMembership::new(&settings, &opened.recovered).effective.ensemble)?;
        }
        match (is_standalone, was_member) {
            (true, false) => opened.store.begin_standalone(),
            (false, true) => opened.store.confirm_member()?,
            (true, true) | (false, false) => {}
        }
        config_pointer::write(&self.loaded);
        if self.loaded.config.admin.is_some() && self.loaded.config.guest.is_none() {
            self.loaded.admin_token.generate();
        }

        // 0.6.0 has stored hashes of passwords, which nothing reads. It writes them again after a rollback.
        for name in ["quorate-logins", "quorate-logins.tmp"] {
            drop(std::fs::remove_file(self.loaded.config.data_dir.join(name)));
        }
        self.build(opened, identity, health, ports).await.map(Some)
    }

    fn sasl_users(&self) -> Option<Arc<DigestMd5>> {
        self.authenticator.as_ref()?.users.clone()
    }

    fn layout(&self) -> Layout {
        layout_of(&self.loaded)
    }

    /// Opens the data on a blocking thread, so that the runtime can serve the admin port meanwhile.
    async fn open(&self, identity: Option<&DiskIdentity>) -> Result<LoadedData, Failure> {
        let (config, layout) = (self.loaded.config.clone(), self.layout());
        let mode = identity.map(|identity| identity.mode);
        let damage =
            disk_of(&layout).membership(&settings::of_replica(&self.loaded, identity, None)).on_damage;
        let opening = tokio::task::spawn_blocking(move || open(&config, layout, mode, damage));
        opening.await.expect(TASK_ENDS)
    }

    /// Creates the parts of the server around the loaded data, and opens its ports last.
    async fn build(
        &self,
        opened: LoadedData,
        identity: Option<DiskIdentity>,
        health: &Arc<Health>,
        bound: BoundPorts,
    ) -> Result<EventLoop, Failure> {
        let config = &self.loaded.config;
        let stats = Arc::new(load_stats(&opened));
        let LoadedData { mut store, recovered, empty_disk_vote, .. } = opened;

        let settings = settings::of_replica(&self.loaded, identity.as_ref(), self.authenticator.as_ref());
        let ensemble = membership::establish(&self.layout(), &settings, &mut store, &recovered)?;

        // The transports need every membership that may become effective. Collected here, since the replica consumes
        // `recovered`.
        let mut memberships = membership::stored(&recovered, &ensemble);
        let replica = build_replica(settings.clone(), recovered, identity.as_ref(), empty_disk_vote)?;

        // Peers and clients have a queue each, so that replication does not wait for clients.
        let (inbox, events) = mpsc::channel(INBOX_MAX);
        let (client_inbox, client_events) = mpsc::channel(INBOX_MAX);
        let (requests, pending_requests) = mpsc::channel(QUESTIONS_MAX);

        let snapshots = store.snapshots();
        let mut housekeeper = Housekeeper::new(snapshots.clone(), self.tasks.clone(), &config.storage);
        housekeeper.make_room(replica.log_state()).await;
        health.watch_refills(snapshots.replacement_bytes());
        let backpressure = Arc::new(Backpressure::new(MemoryShares::of(config)));
        let slow_sync = Arc::new(AtomicU64::new(config.storage.sync_warning.0));
        let disk_progress = disk_thread::DiskProgress::of(&store);
        let idle_driver = Arc::default();
        let (writer, durable, disk_space) = disk_thread::start(
            store,
            (config, &backpressure),
            Arc::clone(&stats),
            Arc::clone(health),
            Arc::clone(&slow_sync),
            Arc::clone(&idle_driver),
        )?;

        let (loop_handle, to_loop) = (LoopHandle::new(requests), (client_inbox, Arc::clone(&stats)));
        let clients = self.client_port(&replica, loop_handle, slow_sync, &backpressure, to_loop);
        self.proxy.iter().for_each(|proxy| proxy.serve(&clients));

        let peers = match &config.mode {
            ServerMode::Standalone => None,
            ServerMode::Ensemble(mode) => {
                memberships.push(mode.members.clone());
                let (dialing, stop, queues) =
                    ((&self.tls, &self.resolver), &self.shutdown, (&inbox, backpressure));
                Some(PeerTransports::start((config, mode), memberships, dialing, queues, (&self.tasks, stop)))
            }
        };

        // Before the ports open, so that a standby admits no client until its source is checked.
        source::start(&self.loaded.config, settings, &replica, &clients);

        // The ports open last: every part that a connection needs exists by now.
        let mut ports = Listeners::new(config, &clients, peers.clone(), &self.tasks, &self.shutdown);
        ports.open(&ensemble, bound).await?;

        let (health, tasks, loop_stats) = (Arc::clone(health), self.tasks.clone(), Arc::clone(&stats));
        let parts = ExecutorParts { clients, peers, ports, health, stats, inbox, tasks };
        let mut executor = EffectExecutor::new(writer, snapshots, parts, identity, config);
        executor.is_outsider |= replica.inspect().zab.standby.is_some();

        let driver = Box::new(Driver {
            id: config.id(),
            replica,
            executor,
            synced: WriteSeq(0),
            disk_progress,
            stages: StageTimer::new(Arc::clone(&loop_stats)),
            pending_replies: VecDeque::new(),
            snapshot_requests: VecDeque::new(),
            housekeeper,
            stats: loop_stats,
            has_left_ensemble: self.has_left_ensemble,
        });
        let (inbox, stop) = (Inbox::new(events, client_events), self.stop.clone());
        Ok(EventLoop { driver, idle_driver, inbox, durable, disk_space, requests: pending_requests, stop })
    }

    /// Starts `quorate.autoReconfig`, which then decides when the event loop stops.
    fn follow_pods(&self, event_loop: &mut EventLoop, health: &Arc<Health>) {
        let config = &self.loaded.config;
        let (Some(pods), Some(admin)) = (&config.pods, &config.admin) else { return };
        health.require_vote(pods.clone());

        let task = AutoReconfig {
            pods: pods.clone(),
            file: config.file.clone(),
            admin_port: admin.listen.port,
            clients: Arc::clone(&event_loop.driver.executor.clients),
            health: Arc::clone(health),
        };

        // The task takes over the stop signal. The event loop gets a new token, which the task cancels.
        let signal = std::mem::take(&mut event_loop.stop);
        self.tasks.spawn(task.run(signal, event_loop.stop.clone()));
    }

    /// Creates the client port, which does not listen yet.
    fn client_port(
        &self,
        replica: &Replica,
        loop_handle: LoopHandle,
        slow_sync: Arc<AtomicU64>,
        backpressure: &Arc<Backpressure>,
        (inbox, stats): (mpsc::Sender<Event>, Arc<ServerStats>),
    ) -> Arc<ClientPort> {
        let config = &self.loaded.config;
        let new_sessions =
            if config.serving.local_sessions { SessionRequest::Local } else { SessionRequest::Global };
        let server = ServerHandle {
            service: replica.service(),
            loop_handle,
            resolver: self.resolver.clone(),
            stats,
            findings: Findings {
                listeners: Arc::clone(&self.addresses),
                pending_ports: Arc::clone(&self.pending_ports),
                ..Findings::default()
            },
            tls: self.tls.clone(),
            four_letter: FourLetterConfig::new(config),
            slow_sync,
            trace_mask: TRACE_MASK.into(),
            history_needed_until: 0.into(),
            clock: clock::mono,
            now: clock::now,
            tasks: self.tasks.clone(),
            stop: self.shutdown.clone(),
        };
        let context = port::ClientPortContext {
            limits: config.connections.clone(),
            new_sessions,
            x509: config.security.x509.clone(),
            sasl_users: self.sasl_users(),
            inbox,
            backpressure: Arc::clone(backpressure),
            workers: Workers::new(self.overflow.clone()),
        };
        ClientPort::new(Arc::new(server), context)
    }
}
