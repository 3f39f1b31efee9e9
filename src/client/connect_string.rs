//! Connect strings: the addresses of an ensemble, as clients of ZooKeeper write them.
//!
//! In: `host:port,…[/chroot]`. Out: [`ConnectString`], or a parse error.
//!
//! Invariants:
//! * blanks, empty parts and a `/` at the end are ignored, as by ZooKeeper's Java client;
//! * there is at least one address.
//!
//! See also: resolving names (`tools::discovery::query`), connecting (`transport`).

use std::fmt;

use quorate_base::{Address, path};

/// The servers of an ensemble, and the chroot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectString {
    /// The servers' addresses, in the order given; at least one.
    pub addresses: Vec<Address>,
    /// The node that is `/` to the client; empty for no chroot.
    pub chroot: String,
}

/// Why a connect string is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("connect string {text:?}: {reason}")]
pub struct ConnectStringError {
    pub text: String,
    pub reason: String,
}

impl ConnectString {
    /// Parses a connect string.
    pub fn parse(text: &str) -> Result<ConnectString, ConnectStringError> {
        let error = |reason| ConnectStringError { text: text.to_owned(), reason };
        Address::refuse_dns_srv(text).map_err(|reason| error(reason.to_owned()))?;

        // The client library accepts `tcp://` before each host.
        let plain = text.replace("tcp://", "");
        let plain = plain.trim();
        let (hosts, chroot) = plain.split_at(plain.find('/').unwrap_or(plain.len()));
        let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty());
        let addresses = hosts.map(Address::parse).collect::<Result<Vec<_>, _>>().map_err(error)?;
        if addresses.is_empty() {
            return Err(error("no server given; expected host:port,…[/chroot]".to_owned()));
        }
        let chroot = chroot.trim_end_matches('/').to_owned();
        if !chroot.is_empty() {
            path::validate(&chroot).map_err(|flaw| error(flaw.to_string()))?;
        }
        Ok(ConnectString { addresses, chroot })
    }

    /// Returns the addresses as `host:port`.
    pub fn hosts(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }
}

impl std::str::FromStr for ConnectString {
    type Err = ConnectStringError;

    fn from_str(text: &str) -> Result<ConnectString, ConnectStringError> {
        ConnectString::parse(text)
    }
}

impl fmt::Display for ConnectString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.hosts().join(","), self.chroot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        ConnectString::parse(text).map_or_else(|error| error.reason, |servers| servers.to_string())
    }

    #[test]
    fn blanks_and_empty_parts_are_ignored() {
        for text in ["a:1,b:2", " a:1 , b:2 ", ",a:1,,b:2,", "a:1,b:2/", "a:1,b:2, /", "tcp://a:1,tcp://b:2"]
        {
            assert_eq!(read(text), "a:1,b:2", "{text:?}");
        }
        assert_eq!(read("a, b:,[::1]:3,[::2],::3:4"), "a:2181,b:2181,[::1]:3,[::2]:2181,[::3]:4");
    }

    #[test]
    fn chroot_begins_at_the_first_slash() {
        for text in ["a:1/app/of,me", "a:1/app/of,me/", "a:1, /app/of,me "] {
            let servers = ConnectString::parse(text).expect("it is a connect string");
            assert_eq!((servers.hosts(), servers.chroot.as_str()), (vec!["a:1".to_owned()], "/app/of,me"));
        }
    }

    #[test]
    fn connect_string_error_names_the_invalid_part() {
        for (text, reason) in [
            ("", "no server given; expected host:port,…[/chroot]"),
            (" , ,/app", "no server given; expected host:port,…[/chroot]"),
            ("a,:2181", "\":2181\" has no host"),
            ("a:b", "\"a:b\": the port \"b\" is not a number from 1 to 65535"),
            ("a:0", "\"a:0\": the port \"0\" is not a number from 1 to 65535"),
            ("::1", "\"::1\": IPv6 addresses need brackets, as in [::1]:2181"),
            ("[::1", "\"[::1\" lacks a closing bracket"),
            ("[::1]2181", "\"[::1]2181\": expected :port after ]"),
            ("dns-srv://zk.test/app", "dns-srv:// is not supported; list the servers as host:port,…"),
            ("a//b", "\"//b\" is not a path: it has an empty component"),
        ] {
            assert_eq!(read(text), reason, "{text:?}");
        }
    }
}
