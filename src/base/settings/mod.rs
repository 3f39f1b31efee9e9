//! The table of the server's settings, and lookups in it.
//!
//! The server's readers, containers, the admin port and the operator use its rows. `UPDATE_GOLDENFILES=1 cargo test`
//! writes the tables of the ZooKeeper chart and of `docs/reference/configuration.md` from them.
//!
//! Invariants:
//! * every key of Apache ZooKeeper 3.8 to 3.10 is known, so that only a mistake is reported as unknown;
//! * a name that ends in a dot stands for all keys that begin with it.

mod domain;
pub mod ignored;
mod java_parsing;
mod key;
pub mod keys;
mod refusal;
pub mod rules;
pub mod tls_keys;
mod values;
mod zoo_cfg;

pub use domain::Domain;
pub use java_parsing::JavaParser;
pub use key::{Key, Reload, Variable};
pub use refusal::{MOUNTED_USERS, Refusal, refusals};
pub use values::{SASL_PROVIDER, SourcePort, Values};
pub use zoo_cfg::{ZooCfg, canonical_key, escape};

/// The treatment of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySupport {
    /// The setting takes effect.
    Used,
    /// The key configures Kerberos or names a Java class: a warning is logged, unless the class is built in.
    Unsupported,
    /// Accepted and ignored, with a warning that gives this reason.
    NoEffect { reason: &'static str },
    /// Refused unless it is empty, since ignoring it would be unsafe.
    Refused { expected: &'static str },
}

/// Returns the keys that take effect.
pub fn all() -> impl Iterator<Item = &'static Key> {
    keys::ALL.iter().copied().chain(tls_keys::all())
}

/// Returns the row of a key that takes effect, given under either of its names.
pub fn find(name: &str) -> Option<&'static Key> {
    all().find(|key| key.matches(name))
}

/// Returns the treatment of a key, or `None` if it is unknown.
pub fn support(name: &str) -> Option<KeySupport> {
    let ignored = || ignored::all().find(|(pattern, _)| matches(pattern, name)).map(|(_, support)| support);
    is_supported(name).then_some(KeySupport::Used).or_else(ignored)
}

pub fn is_supported(name: &str) -> bool {
    find(name).is_some()
}

pub fn is_known(name: &str) -> bool {
    support(name).is_some()
}

/// Returns whether a key is unknown although it has a prefix of TLS. It may be meant to narrow whom a port trusts.
pub fn is_unknown_tls_key(name: &str) -> bool {
    let name = name.strip_prefix("zookeeper.").unwrap_or(name);
    ["ssl.", "metricsProvider.ssl."].iter().any(|prefix| name.starts_with(prefix)) && !is_known(name)
}

/// Translates a key from its name in ZooKeeper's guide to its name in configuration files; returns any other key
/// unchanged.
pub fn plain_name(name: &str) -> &str {
    all().find(|key| key.guide_name == Some(name)).map_or(name, |key| key.name)
}

/// Returns what is expected instead of a value that seems to be meant in a larger unit, such as `tickTime=2`.
pub fn implausibility(name: &str, value: &str) -> Option<String> {
    find(canonical_key(name))?.implausibility(value)
}

/// Returns whether a setting loosens security.
pub fn loosens_security(name: &str, value: &str) -> bool {
    let loosens = |loose: &&str| *loose == "*" || loose.eq_ignore_ascii_case(value);
    find(name).is_some_and(|key| key.loosening.iter().any(loosens))
}

/// Returns whether a file's line has no effect if its key has the prefix `zookeeper.` before `name`. ZooKeeper ignores
/// such lines, so they must not loosen security. `is_set` tells the keys of the earlier lines.
pub fn is_ignored_with_prefix(name: &str, value: &str, is_set: impl FnOnce(&str) -> bool) -> bool {
    // A later list of schemes may add a weaker one.
    loosens_security(name, value) || name == keys::ENFORCE_AUTH_SCHEMES.name && is_set(name)
}

/// Returns whether a key changes the encryption of new connections on open ports.
pub fn is_of_connections(name: &str) -> bool {
    find(name).is_some_and(|key| key.reload == Reload::NewConnections)
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern == name || pattern.ends_with('.') && name.starts_with(pattern)
}
