//! Finds the settings that a server would refuse, without a server.
//!
//! Invariants:
//! * nothing is refused that a server accepts;
//! * whatever the spec of an ensemble can cause is found, except faults in files that the user has mounted. A test of
//!   `server::config` compares the two checks.

use super::rules::{self, Violation};
use super::{Key, KeySupport, Values, ZooCfg, ignored, keys, tls_keys};
use crate::{EnsembleConfig, properties};

/// The directory in which pods mount their SASL users, a file for each.
pub const MOUNTED_USERS: &str = "/etc/quorate/users";

/// A setting with which a server does not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The canonical names of all keys that are involved. The first is the one that `problem` names.
    pub keys: Vec<String>,
    /// The key, its value, and what is expected.
    pub problem: String,
}

impl Refusal {
    fn new(name: &str, value: Option<&str>, expected: &str) -> Refusal {
        let problem = match value {
            Some(value) => format!("{name}={value}: expected {expected}"),
            None => format!("{name} is not set: expected {expected}"),
        };
        Refusal { keys: vec![super::canonical_key(name).to_owned()], problem }
    }
}

/// Returns the settings of `file` that a server refuses.
pub fn refusals(file: &ZooCfg) -> Vec<Refusal> {
    // `ZooCfg::values` would not do: it merges the names of a key, which a server treats differently.
    let text = file.to_string();
    let lines = match properties::parse(&text) {
        Ok(lines) => lines,
        Err(error) => {
            let line = properties::lines(&text).nth(error.line as usize - 1).unwrap_or_default();
            let name = line.split('=').next().unwrap_or_default().trim();
            return vec![Refusal::new(name, Some("…"), "four hexadecimal digits after \\u")];
        }
    };
    let mut values = Values::default();
    lines.iter().for_each(|line| values.add_line(&line.key, &line.value));

    // The file may be that of any member. A TLS port in one line enables `x509` for that member, and needs its stores.
    let mut ensemble = EnsembleConfig::default();
    for line in lines.iter().filter(|line| keys::SERVER.matches(&line.key)) {
        drop(ensemble.set(&line.key, &line.value));
    }
    if let Some(member) = ensemble.members.values().find(|member| member.secure_client.is_some()) {
        values.set_own_line(member);
    }

    let mut refusals = refused_values(&values);
    for Violation { key, expected, related } in violations(&values) {
        let mut refusal = Refusal::new(key.name, values.value(key), &expected);
        refusal.keys.extend(related.iter().map(ToString::to_string));
        refusals.push(refusal);
    }
    refusals
}

/// Returns the values that are wrong by themselves.
fn refused_values(values: &Values<'_>) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    for key in keys::ALL {
        let Some(domain) = key.domain.filter(|_| is_read(key, values)) else { continue };
        for name in key.names() {
            if let Some(value) = values.value(name).filter(|value| !domain.contains(key.parser, value)) {
                refusals.push(Refusal::new(name, Some(value), &key.with_unit(&domain.expected())));
            }
        }
    }

    for (name, support) in ignored::all() {
        if let KeySupport::Refused { expected } = support
            && let Some(value) = values.value(name).filter(|value| !value.is_empty())
        {
            refusals.push(Refusal::new(name, Some(value), expected));
        }
    }

    let version = values.value(keys::VERSION);
    if version.is_some_and(|version| EnsembleConfig::default().set(keys::VERSION.name, version).is_err()) {
        refusals.push(Refusal::new(keys::VERSION.name, version, "a hexadecimal number"));
    }
    refusals
}

/// Returns whether a server reads a key. It skips those of features that are off.
fn is_read(key: &Key, values: &Values<'_>) -> bool {
    let of_sasl = [
        keys::ALLOW_SASL_FAILED_CLIENTS,
        keys::KERBEROS_REMOVE_HOST_FROM_PRINCIPAL,
        keys::KERBEROS_REMOVE_REALM_FROM_PRINCIPAL,
    ];
    if of_sasl.contains(&key) {
        values.non_empty(keys::JAAS_FILE).is_some()
    } else if key == keys::CLIENT_CERT_RELOAD {
        values.has_client_tls()
    } else if key == keys::SSL_QUORUM_RELOAD_CERT_FILES {
        let switches = [keys::SSL_QUORUM, keys::PORT_UNIFICATION, keys::ADMIN_PORT_UNIFICATION];
        switches.into_iter().any(|switch| values.is_on(switch))
    } else if key == keys::ENFORCE_AUTH_ENABLED {
        !values.is_on(keys::SESSION_REQUIRE_SASL)
    } else {
        true
    }
}

fn violations(values: &Values<'_>) -> impl Iterator<Item = Violation> {
    let key_store = rules::key_store(values, tls_keys::CLIENTS).filter(|_| values.has_client_tls());
    let single = [
        rules::session_timeouts(values),
        rules::digest_algorithm(values),
        rules::required_schemes(values),
        rules::principal_mapping(values),
        key_store.map(|violation| Violation { related: vec![keys::CLIENT_PORT_UNIFICATION], ..violation }),
    ];
    let several = [rules::member_sasl(values), rules::source(values), unusable_users(values)];
    single.into_iter().flatten().chain(several.into_iter().flatten())
}

/// Predicts what a server refuses when it reads its SASL users, as far as the settings show it.
fn unusable_users(values: &Values<'_>) -> Vec<Violation> {
    let jaas = values.non_empty(keys::JAAS_FILE);
    let is_mounted = jaas == Some(MOUNTED_USERS);
    let has_tenants = values.non_empty(keys::TENANT_USERS).is_some();
    let has_member_sasl = values.is_on(keys::QUORUM_AUTH_ENABLE_SASL);

    let mut violations = Vec::new();
    if has_tenants && jaas.is_none() {
        let expected = "users for DIGEST-MD5, since there are tenants";
        violations.push(Violation::new(keys::JAAS_FILE, expected, &[keys::TENANT_USERS]));
    }
    if has_member_sasl && is_mounted {
        let expected = format!("false, unless {} names a JAAS file instead of a directory", keys::JAAS_FILE);
        violations.push(Violation::new(keys::QUORUM_AUTH_ENABLE_SASL, expected, &[keys::JAAS_FILE]));
    }

    // Each of the three works only with DIGEST-MD5.
    if values.is_on(keys::FIPS_MODE) && (is_mounted || has_tenants || has_member_sasl) {
        let expected = "false, since the SASL users need DIGEST-MD5";
        let mut violation = Violation::new(keys::FIPS_MODE, expected, &[keys::JAAS_FILE]);
        violation.related.extend(has_tenants.then_some(keys::TENANT_USERS));
        violation.related.extend(has_member_sasl.then_some(keys::QUORUM_AUTH_ENABLE_SASL));
        violations.push(violation);
    }
    violations
}
