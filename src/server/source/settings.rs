//! Finds the settings of a standby that differ from those of its source, and would change something for clients.
//!
//! Invariants:
//! * a sentence names the setting, and contains no data of nodes and no id of an ACL.
//!
//! See also: when this runs (`source::monitor`), `skipACL`, which only a write can show (`tools::promote`).

use std::collections::BTreeSet;

use crate::config::{Config, ServerMode};
use quorate_base::settings::keys;
use quorate_core::replica::Settings;
use quorate_core::replica::prepare::Switch;
use quorate_core::tree::TreeSnapshot;
use quorate_core::tree::acl::{SchemeState, hashed_id};

/// Maximum length of the name of an unknown scheme in a sentence. Clients of the source have chosen it.
const SCHEME_CHARS_MAX: usize = 32;

/// Returns the differences that the data shows. `frame_bytes_max` is this server's `jute.maxbuffer`.
pub fn differences_in_tree(image: &TreeSnapshot, settings: &Settings, frame_bytes_max: u32) -> Vec<String> {
    let (features, schemes) = (image.features(), &settings.clients.schemes);
    let mut differences = Vec::new();

    // An ACL does not name its digest algorithm, but the length of the Base64 hash reveals it.
    let hash_length = |id: &str| id.rsplit(':').next().unwrap_or_default().len();
    let lengths: BTreeSet<usize> =
        features.ids.iter().filter(|id| &*id.scheme == "digest").map(|id| hash_length(&id.id)).collect();
    let own_length = hash_length(&hashed_id(schemes.digest_algorithm, "user:password"));
    if let Some(length) = lengths.first().filter(|_| !lengths.contains(&own_length)) {
        let name = match length {
            28 => "SHA-1",
            44 => "SHA-256",
            88 => "SHA-512",
            _ => "another algorithm",
        };
        let own = schemes.digest_algorithm.name();
        differences.push(format!(
            "DigestAuthenticationProvider.digestAlg is {own} here, but ACLs have hashes of {name}"
        ));
    }

    // An ACL entry whose scheme is disabled here would lock its user out after the move.
    for scheme in features.ids.iter().map(|id| &*id.scheme).collect::<BTreeSet<&str>>() {
        let state = match scheme {
            "world" | "ip" | "auth" => SchemeState::Enabled,
            // The seal of tenants' entries. `source::auth` compares that setting.
            "super" => SchemeState::Enabled,
            "digest" => schemes.digest,
            "sasl" => schemes.sasl,
            "x509" => schemes.x509,
            _ => SchemeState::Disabled,
        };
        if state == SchemeState::Disabled {
            let scheme: String = scheme.chars().take(SCHEME_CHARS_MAX).collect();
            differences.push(format!(
                "authProvider: ACLs have the scheme {scheme:?}, by which no client can authenticate here"
            ));
        }
    }

    if features.has_ttl_nodes && settings.ttl_nodes == Switch::Off {
        differences.push("extendedTypesEnabled is false here, but there are nodes with a TTL".to_owned());
    }
    if features.has_hard_quotas && settings.quotas == Switch::Off {
        differences.push("enforceQuota is false here, but there are quotas with hard limits".to_owned());
    }
    if features.data_bytes_max > frame_bytes_max as usize {
        let largest = features.data_bytes_max;
        differences.push(format!("jute.maxbuffer is {frame_bytes_max} here, but a node has {largest} bytes"));
    }

    differences
}

/// Returns the differences that the reply to `conf` shows.
pub fn differences_in_conf(conf: &str, config: &Config) -> Vec<String> {
    let mut own = vec![
        (keys::TICK_TIME.name, config.tick.0),
        (keys::MIN_SESSION_TIMEOUT.name, config.session_timeout_min.0),
        (keys::MAX_SESSION_TIMEOUT.name, config.session_timeout_max.0),
    ];
    if let ServerMode::Ensemble(mode) = &config.mode {
        own.extend([
            (keys::INIT_LIMIT.name, mode.init_limit_ticks.into()),
            (keys::SYNC_LIMIT.name, mode.sync_limit_ticks.into()),
        ]);
    }
    let difference = |(key, here): (&str, u64)| {
        let there = conf
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('=')?.trim().parse::<u64>().ok())?;
        (there != here).then(|| format!("{key} is {here} here, and {there} there"))
    };
    own.into_iter().filter_map(difference).collect()
}
