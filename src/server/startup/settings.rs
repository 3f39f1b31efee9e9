//! Converts the configuration into the settings of a replica.

use std::sync::Arc;

use crate::config::{Config, Ratio, ServerMode};
use crate::net::admin::runtime_config;
use crate::startup::credentials::Authenticator;
use crate::startup::identity::DiskIdentity;
use crate::startup::load::LoadedConfig;
use crate::startup::memory_limit::MemoryShares;
use quorate_base::settings::tls_keys;
use quorate_base::{EnsembleConfig, Millis, Zxid};
use quorate_core::replica::keeper::KeeperSettings;
use quorate_core::replica::prepare::Switch;
use quorate_core::replica::{ClientSettings, MemoryPolicy, MemorySettings, Reaping, Sasl, Settings};
use quorate_core::session::SessionMode;
use quorate_core::tree::acl::{SchemeState, SuperDigest};
use quorate_core::tree::{AclCheck, Schemes};
use quorate_zab::{self as zab, Reconfig, Standing};

/// A guest has no learners, so it keeps few txns, even without a memory limit.
const GUEST_TAIL_BYTES: usize = 1 << 20;

/// Returns the settings of a replica, from the configuration, the identity of the disk and the SASL mechanism.
pub fn of_replica(
    loaded: &LoadedConfig,
    identity: Option<&DiskIdentity>,
    authenticator: Option<&Authenticator>,
) -> Settings {
    let config = &loaded.config;
    let (changes, runtime) = (&config.changes, runtime_config::of_replica(config));
    let memory = of_memory(config);
    let reconfig = if changes.reconfig_enabled { Reconfig::Enabled } else { Reconfig::Disabled };

    // A standalone server has no learners, so it needs no members and keeps no txns for a DIFF.
    let (zab, ensemble, size_factor) = match &config.mode {
        ServerMode::Standalone => {
            (zab::Settings::standalone(config.tick, reconfig), EnsembleConfig::default(), Ratio(0))
        }
        ServerMode::Ensemble(mode) => {
            let zab = zab::Settings {
                id: mode.id,
                tick: config.tick,
                init_limit_ticks: u64::from(mode.init_limit_ticks),
                sync_limit_ticks: u64::from(mode.sync_limit_ticks),
                leader_silence_max: mode.leader_silence_max,
                reconfig,
                standalone_enabled: mode.standalone_enabled,
                observer: mode.observer,
                standing: if config.guest.is_some() { Standing::Guest } else { Standing::Member },
                source: config.source.clone(),
                commit_log_count: mode.commit_log_count as usize,
                observer_bytes_max: config.observer_master().map(|master| master.bytes_max as usize),
                pinned_bytes_max: memory.pinned_bytes_max,
                tail_bytes_max: memory.tail_bytes_max,
                epoch_txns_max: Zxid::LAST_COUNTER,
                portion_txns: zab::PORTION_TXNS,
                ensemble_id: identity.map(|it| &it.ensemble_id).or(loaded.ensemble_id.as_ref()).cloned(),
            };
            (zab, mode.members.clone(), mode.snapshot_size_factor)
        }
    };

    Settings {
        zab,
        ensemble,
        timeouts: runtime.timeouts,
        local_sessions: match (config.serving.local_sessions, config.serving.upgrade_local_sessions) {
            (false, _) => SessionMode::Global,
            (true, false) => SessionMode::Local,
            (true, true) => SessionMode::LocalUpgrading,
        },
        read_only: if config.serving.read_only { Switch::On } else { Switch::Off },
        leader_serves: if config.connections.leader_serves { Switch::On } else { Switch::Off },
        keeps_connections: if config.connections.keeps_connections { Switch::On } else { Switch::Off },
        closes_root: if config.access.closes_root { Switch::On } else { Switch::Off },
        clients: of_clients(loaded, authenticator),
        ttl_nodes: if changes.ttl_nodes { Switch::On } else { Switch::Off },
        quotas: if changes.enforce_quota { Switch::On } else { Switch::Off },
        // A guest offers what its ensemble offers.
        keeper: (changes.clickhouse || config.guest.is_some())
            .then_some(KeeperSettings { request_bytes_max: config.connections.frame_bytes_max }),
        memory: memory.policy,
        snapshots: runtime.snapshots,
        reaping: Reaping {
            every: changes.reap_every,
            per_minute_max: changes.reap_per_minute_max,
            unused_after: changes.reap_unused_after,
        },
        txn_bytes_max: config.storage.txn_bytes_max,
        diff_per_mille: u64::from(size_factor.0 / 1_000),
    }
}

/// Returns the settings of a replica that follow the memory limits.
pub fn of_memory(config: &Config) -> MemorySettings {
    let (limits, shares) = (config.memory_limits, MemoryShares::of(config));
    MemorySettings {
        policy: MemoryPolicy {
            limit_bytes: limits.hard,
            high_bytes: limits.high,
            refuses_growth: config.refuses_growth,
        },
        pinned_bytes_max: shares.pinned,
        tail_bytes_max: if config.guest.is_some() { GUEST_TAIL_BYTES } else { shares.log_tail },
    }
}

fn of_clients(loaded: &LoadedConfig, authenticator: Option<&Authenticator>) -> ClientSettings {
    let config = &loaded.config;
    ClientSettings {
        touch_every: Millis(config.tick.0 / 2),
        multi_read: config.connections.multi_read,
        session_wait: config.connections.sessionless_timeout,
        pending_max: config.connections.client_requests_max as usize,
        pending_high_watermark: config.connections.client_bytes_enough as usize,
        schemes: schemes(loaded, authenticator),
        sasl: authenticator.and_then(|authenticator| sasl(config, authenticator)),
        tenants: if config.access.tenants { Switch::On } else { Switch::Off },
        acl_check: if config.access.skip_acl { AclCheck::Skipped } else { AclCheck::Enforced },
    }
}

/// Returns the schemes by which clients may authenticate.
fn schemes(loaded: &LoadedConfig, authenticator: Option<&Authenticator>) -> Schemes {
    let access = &loaded.config.access;
    let state = |is_enabled| if is_enabled { SchemeState::Enabled } else { SchemeState::Disabled };
    Schemes {
        digest: state(access.digest_enabled),
        digest_algorithm: access.digest_algorithm,
        sasl: state(authenticator.is_some()),
        x509: state(loaded.raw.value(tls_keys::CLIENTS.key_store).is_some()),
        super_digest: loaded.super_user.clone().map(|user| user as Arc<dyn SuperDigest>),
        ensemble_names: access.ensemble_names.clone(),
        required: access.required_schemes.clone(),
    }
}

/// Returns the SASL settings for clients, or `None` if SASL is not configured.
fn sasl(config: &Config, authenticator: &Authenticator) -> Option<Sasl> {
    let settings = config.security.sasl.as_ref()?;
    let (super_users, keeps_failed) = (settings.super_users.clone(), settings.allow_failed_clients);
    Some(Sasl { mechanism: Arc::clone(&authenticator.mechanism), super_users, keeps_failed })
}
