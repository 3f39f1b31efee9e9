//! Parses addresses of client ports as users write them.
//!
//! Invariants:
//! * an address without a port has ZooKeeper's, 2181.
//!
//! See also: the addresses in a `server.N` line (`ensemble_config`), lists of them (`cli::connect_string`).

use std::net::Ipv6Addr;

use super::Address;

const CLIENT_PORT: u16 = 2181;

impl Address {
    /// Parses the address of one server. IPv6 addresses need brackets.
    pub fn parse(text: &str) -> Result<Address, String> {
        Address::refuse_dns_srv(text)?;

        // An IPv6 address has colons of its own, so its port is found by the closing bracket.
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) =
                    rest.split_once(']').ok_or_else(|| format!("{text:?} lacks a closing bracket"))?;
                if !port.is_empty() && !port.starts_with(':') {
                    return Err(format!("{text:?}: expected :port after ]"));
                }
                (host, port.trim_start_matches(':'))
            }
            None => text.rsplit_once(':').unwrap_or((text, "")),
        };

        if host.is_empty() {
            return Err(format!("{text:?} has no host"));
        }
        if host.contains(':') && host.parse::<Ipv6Addr>().is_err() {
            return Err(format!("{text:?}: IPv6 addresses need brackets, as in [::1]:{CLIENT_PORT}"));
        }

        let port = match port {
            "" => CLIENT_PORT,
            port => match port.parse() {
                Ok(port) if port > 0 => port,
                _ => return Err(format!("{text:?}: the port {port:?} is not a number from 1 to 65535")),
            },
        };
        Ok(Address { host: host.to_owned(), port })
    }

    /// Fails for the connect strings with which ZooKeeper's Java client looks up SRV records.
    pub fn refuse_dns_srv(text: &str) -> Result<(), &'static str> {
        if text.to_ascii_lowercase().contains("dns-srv://") {
            return Err("dns-srv:// is not supported; list the servers as host:port,…");
        }
        Ok(())
    }
}
