//! The effective value of each key, for the rules that the server and the operator share.

use std::collections::BTreeMap;

use super::{Key, keys};
use crate::{Address, Member, Millis};

/// ZooKeeper's class for the scheme `sasl`.
pub const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// The settings that take effect, by their keys without the prefix `zookeeper.`.
#[derive(Clone, Default)]
pub struct Values<'a> {
    settings: BTreeMap<&'a str, &'a str>,
    /// Whether the server's own `server.N` line has a TLS client port.
    has_tls_in_line: bool,
}

impl<'a> FromIterator<(&'a str, &'a str)> for Values<'a> {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(settings: I) -> Values<'a> {
        Values { settings: settings.into_iter().collect(), has_tls_in_line: false }
    }
}

impl<'a> Values<'a> {
    /// Adds a line of a file, as a server reads it.
    pub(super) fn add_line(&mut self, key: &'a str, value: &'a str) {
        match key.strip_prefix("zookeeper.").filter(|plain| super::is_known(plain)) {
            Some(plain)
                if super::is_ignored_with_prefix(plain, value, |key| self.settings.contains_key(key)) =>
            {
                None
            }
            plain => self.settings.insert(plain.unwrap_or(key), value),
        };
    }

    /// Adds the server's own `server.N` line. Its client ports count like their keys, which a server deletes from its file.
    pub fn set_own_line(&mut self, own: &Member) {
        self.has_tls_in_line = own.secure_client.is_some();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.settings.iter().map(|(key, value)| (*key, *value))
    }

    pub(super) fn value(&self, key: impl AsRef<str>) -> Option<&'a str> {
        self.settings.get(key.as_ref()).copied()
    }

    pub(super) fn non_empty(&self, key: &Key) -> Option<&'a str> {
        self.value(key).filter(|value| !value.is_empty())
    }

    /// Returns whether a switch is on. A refused value counts as the default.
    pub(super) fn is_on(&self, key: &Key) -> bool {
        let written = self.value(key).and_then(|value| key.parser.flag(value));
        written.unwrap_or(key.default == "true")
    }

    /// Returns an integer whose row has its range. A refused value counts as the default.
    fn integer(&self, key: &Key) -> i128 {
        let written = key.domain.zip(self.value(key));
        let written = written.and_then(|(domain, value)| domain.integer(key.parser, value));
        written.unwrap_or_else(|| key.default_value())
    }

    /// Returns the shortest and the longest session timeout.
    pub fn session_timeouts(&self) -> (Millis, Millis) {
        // -1 selects ZooKeeper's default, which is a number of ticks.
        let tick = u64::try_from(self.integer(keys::TICK_TIME)).expect("its range is positive");
        let read = |key, ticks| Millis(u64::try_from(self.integer(key)).unwrap_or(tick * ticks));
        (read(keys::MIN_SESSION_TIMEOUT, 2), read(keys::MAX_SESSION_TIMEOUT, 20))
    }

    /// Returns the schemes of which a client needs one. ZooKeeper ignores the list unless authentication is enforced.
    pub fn required_schemes(&self) -> Vec<&'a str> {
        // This older switch means the same as enforcing the scheme `sasl`.
        if self.is_on(keys::SESSION_REQUIRE_SASL) {
            return vec!["sasl"];
        }
        let list = self.value(keys::ENFORCE_AUTH_SCHEMES).filter(|_| self.is_on(keys::ENFORCE_AUTH_ENABLED));
        list.into_iter().flat_map(|list| list.trim_end_matches(',').split(',').map(str::trim)).collect()
    }

    /// Returns whether a client port accepts TLS.
    pub(super) fn has_client_tls(&self) -> bool {
        self.has_tls_in_line
            || self.value(keys::SECURE_CLIENT_PORT).is_some()
            || self.is_on(keys::CLIENT_PORT_UNIFICATION)
    }

    pub(super) fn has_sasl_provider(&self) -> bool {
        self.iter().any(|(key, value)| key.starts_with("authProvider.") && value == SASL_PROVIDER)
    }

    /// Returns the addresses of a standby's source, none if the key is not set. The error is the expected value.
    pub fn source_addresses(&self, ports: SourcePort) -> Result<Vec<Address>, String> {
        let Some(list) = self.non_empty(ports.key()) else { return Ok(Vec::new()) };
        let default_port = ports.default_port();

        // `Address::parse` may supply a port of its own, so the text shows whether one was given.
        let parse = |text: &str| {
            let address = Address::parse(text)?;
            let has_port = text.ends_with(&format!(":{}", address.port));
            Ok(if has_port { address } else { Address { port: default_port, ..address } })
        };

        let kind = match ports {
            SourcePort::Quorum => "quorum",
            SourcePort::Client => "client",
        };
        let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
        let expected = format!("{kind} ports of an ensemble, as HOST:{default_port},…");
        match parts.map(parse).collect::<Result<Vec<Address>, String>>() {
            Ok(addresses) if !addresses.is_empty() => Ok(addresses),
            Ok(_) => Err(expected),
            Err(reason) => Err(format!("{expected}, but {reason}")),
        }
    }
}

/// A kind of port of the ensemble that a standby follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourcePort {
    Quorum,
    Client,
}

impl SourcePort {
    /// Returns ZooKeeper's usual port.
    pub fn default_port(self) -> u16 {
        match self {
            SourcePort::Quorum => 2888,
            SourcePort::Client => 2181,
        }
    }

    pub(super) fn key(self) -> &'static Key {
        match self {
            SourcePort::Quorum => keys::FOLLOW,
            SourcePort::Client => keys::FOLLOW_CLIENTS,
        }
    }
}
