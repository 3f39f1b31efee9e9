//! Rules about settings that the server checks at its start, and the operator before it writes them.
//!
//! A rule belongs here if the spec of an ensemble can break it. Rules about single values are in the rows of `keys`.
//!
//! See also: all of them applied to a file (`refusal`), the server's other rules (`server::config`).

use super::tls_keys::TlsKeys;
use super::{Key, SourcePort, Values, keys};
use crate::DigestAlgorithm;

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The key that the message names. It may be unset.
    pub key: &'static Key,
    pub expected: String,
    /// The other keys that take part in the contradiction.
    pub related: Vec<&'static Key>,
}

impl Violation {
    pub(super) fn new(key: &'static Key, expected: impl Into<String>, related: &[&'static Key]) -> Violation {
        Violation { key, expected: expected.into(), related: related.to_vec() }
    }
}

pub fn session_timeouts(values: &Values<'_>) -> Option<Violation> {
    let (min, max) = values.session_timeouts();
    let (key, other) = match values.value(keys::MIN_SESSION_TIMEOUT) {
        Some(_) => (keys::MIN_SESSION_TIMEOUT, keys::MAX_SESSION_TIMEOUT),
        None => (keys::MAX_SESSION_TIMEOUT, keys::MIN_SESSION_TIMEOUT),
    };
    (min > max).then(|| {
        let expected = format!("minSessionTimeout <= maxSessionTimeout, but they are {min} and {max}");
        Violation::new(key, expected, &[other])
    })
}

pub fn digest_algorithm(values: &Values<'_>) -> Option<Violation> {
    let is_unknown = DigestAlgorithm::parse(values.value(keys::DIGEST_ALG)?).is_none();
    is_unknown.then(|| Violation::new(keys::DIGEST_ALG, "a hash algorithm of Java, such as SHA-256", &[]))
}

/// Refuses to enforce a scheme that is not enabled, as ZooKeeper does.
pub fn required_schemes(values: &Values<'_>) -> Option<Violation> {
    if values.is_on(keys::SESSION_REQUIRE_SASL) || !values.is_on(keys::ENFORCE_AUTH_ENABLED) {
        return None;
    }
    let mut related = vec![keys::ENFORCE_AUTH_ENABLED];
    if values.value(keys::ENFORCE_AUTH_SCHEMES).is_none() {
        let expected = "a list of schemes, since enforce.auth.enabled is true";
        return Some(Violation::new(keys::ENFORCE_AUTH_SCHEMES, expected, &related));
    }

    // `ip` is always enabled; the other schemes depend on further settings.
    let mut is_broken = false;
    for scheme in values.required_schemes() {
        let (is_enabled, switch) = match scheme {
            "ip" => (true, None),
            "digest" => (values.is_on(keys::DIGEST_ENABLED), Some(keys::DIGEST_ENABLED)),
            "sasl" => (
                values.non_empty(keys::JAAS_FILE).is_some() || values.has_sasl_provider(),
                Some(keys::JAAS_FILE),
            ),
            "x509" => (values.has_client_tls(), Some(keys::SECURE_CLIENT_PORT)),
            _ => (false, None),
        };
        is_broken |= !is_enabled;
        related.extend(switch.filter(|switch| !is_enabled && !related.contains(switch)));
    }
    is_broken.then(|| Violation::new(keys::ENFORCE_AUTH_SCHEMES, "enabled schemes, such as digest", &related))
}

/// Refuses rules that map Kerberos principals to users. They are read only with a JAAS file.
pub fn principal_mapping(values: &Values<'_>) -> Option<Violation> {
    values.non_empty(keys::JAAS_FILE)?;
    (values.value(keys::SECURITY_AUTH_TO_LOCAL)? != "DEFAULT").then(|| {
        Violation::new(keys::SECURITY_AUTH_TO_LOCAL, "DEFAULT, the only supported rule", &[keys::JAAS_FILE])
    })
}

/// Checks the switches of SASL between servers.
pub fn member_sasl(values: &Values<'_>) -> Vec<Violation> {
    let (enable, server, learner) = (
        keys::QUORUM_AUTH_ENABLE_SASL,
        keys::QUORUM_AUTH_SERVER_REQUIRE_SASL,
        keys::QUORUM_AUTH_LEARNER_REQUIRE_SASL,
    );

    // Requiring SASL without enabling it would leave the ports unprotected.
    if !values.is_on(enable) {
        let required = [server, learner].into_iter().filter(|key| values.is_on(key));
        let violation = |key| Violation::new(key, "quorum.auth.enableSasl to be true too", &[enable]);
        return required.map(violation).collect();
    }

    // A server that demands SASL but never authenticates itself would be rejected by peers with the same settings.
    let mut violations = Vec::new();
    if values.is_on(server) && !values.is_on(learner) {
        violations.push(Violation::new(server, "quorum.auth.learnerRequireSasl to be true too", &[learner]));
    }
    if values.non_empty(keys::JAAS_FILE).is_none() {
        let expected = "a JAAS file, since quorum.auth.enableSasl is true";
        violations.push(Violation::new(keys::JAAS_FILE, expected, &[enable]));
    }
    violations
}

/// Requires the key store of a kind of port on which TLS is switched on.
pub fn key_store(values: &Values<'_>, port: &TlsKeys) -> Option<Violation> {
    let is_missing = values.non_empty(port.key_store).is_none();
    is_missing.then(|| Violation::new(port.key_store, "a key store, since TLS is switched on", &[]))
}

/// Checks the addresses of the ensemble that a standby follows.
pub fn source(values: &Values<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let [quorum, clients] = [SourcePort::Quorum, SourcePort::Client].map(|ports| {
        values.source_addresses(ports).unwrap_or_else(|expected| {
            violations.push(Violation::new(ports.key(), expected, &[]));
            Vec::new()
        })
    });

    // A client port in `quorate.follow` is an easy mistake, and could never be followed.
    let usual = SourcePort::Client.default_port();
    if let Some(address) = quorum.iter().rfind(|address| address.port == usual || clients.contains(address)) {
        let port = SourcePort::Quorum.default_port();
        let expected = format!("quorum ports, as HOST:{port},…, but {address} is a client port");
        let related: &[&Key] = if address.port == usual { &[] } else { &[keys::FOLLOW_CLIENTS] };
        violations.push(Violation::new(keys::FOLLOW, expected, related));
    }
    violations
}
