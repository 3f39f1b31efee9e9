//! The grammar of `--admin`: where the admin ports of an ensemble are, and whether they have TLS.
//!
//! See also: requests to them (`admin_port`), finding them (`discovery`).

use std::fmt;
use std::str::FromStr;

use quorate_base::Address;
use quorate_client::transport::Transport;

use crate::admin_port::{AdminPort, Login};
use crate::discovery::query::AdminPortChoice;

/// The default of `admin.commandURL`.
const COMMAND_URL: &str = "/commands";

/// Where to find the admin ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    /// On the hosts of the servers: `8080`, `http://:8080`, or `http://` for the ports that they report.
    OnHosts(AdminPortChoice, Scheme),
    /// At these addresses; at least one.
    At(Vec<AdminAddress>),
}

/// Whether an admin port has TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// It has TLS if the connections to client ports have.
    AsClientPort,
    Http,
    Https,
}

/// One admin port: `[http[s]://]host:port[/commands]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminAddress {
    pub address: Address,
    pub scheme: Scheme,
    /// The path prefix of the commands, `admin.commandURL`.
    url: String,
}

impl Admin {
    /// No admin port is queried.
    pub const NONE: Admin = Admin::OnHosts(AdminPortChoice::Skip, Scheme::AsClientPort);

    pub fn at(addresses: impl IntoIterator<Item = Address>, scheme: Scheme) -> Admin {
        Admin::At(addresses.into_iter().map(|address| AdminAddress::new(address, scheme)).collect())
    }
}

impl Default for Admin {
    fn default() -> Admin {
        Admin::OnHosts(AdminPortChoice::Default, Scheme::AsClientPort)
    }
}

impl FromStr for Admin {
    type Err = String;

    fn from_str(text: &str) -> Result<Admin, String> {
        let (scheme, rest) = Scheme::split(text.trim());
        let choice = match rest.strip_prefix(':').unwrap_or(rest).parse() {
            Ok(0) => AdminPortChoice::Skip,
            Ok(port) => AdminPortChoice::At(port),
            Err(_) if rest == "auto" || rest.is_empty() && scheme != Scheme::AsClientPort => {
                AdminPortChoice::Default
            }
            Err(_) => {
                let parts = text.split(',').filter(|part| !part.trim().is_empty());
                let addresses = parts.map(str::parse).collect::<Result<Vec<_>, _>>()?;
                if addresses.is_empty() {
                    return Err("no admin port given; expected host:port,…".to_owned());
                }
                return Ok(Admin::At(addresses));
            }
        };
        Ok(Admin::OnHosts(choice, scheme))
    }
}

impl fmt::Display for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Admin::OnHosts(AdminPortChoice::Skip, _) => f.write_str("0"),
            Admin::OnHosts(AdminPortChoice::Default, Scheme::AsClientPort) => f.write_str("auto"),
            Admin::OnHosts(AdminPortChoice::Default, scheme) => f.write_str(scheme.prefix()),
            Admin::OnHosts(AdminPortChoice::At(port), Scheme::AsClientPort) => write!(f, "{port}"),
            Admin::OnHosts(AdminPortChoice::At(port), scheme) => write!(f, "{}:{port}", scheme.prefix()),
            Admin::At(addresses) => {
                f.write_str(&addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
            }
        }
    }
}

impl Scheme {
    fn prefix(self) -> &'static str {
        match self {
            Scheme::AsClientPort => "",
            Scheme::Http => "http://",
            Scheme::Https => "https://",
        }
    }

    /// Returns the scheme with which `text` begins, and the rest.
    fn split(text: &str) -> (Scheme, &str) {
        let strip = |scheme: Scheme| Some((scheme, text.strip_prefix(scheme.prefix())?));
        strip(Scheme::Http).or(strip(Scheme::Https)).unwrap_or((Scheme::AsClientPort, text))
    }

    /// Returns the transport to an admin port, given that to the client ports.
    pub(crate) fn transport(self, of_clients: &Transport) -> Transport {
        match self {
            Scheme::Http => Transport::default(),
            Scheme::AsClientPort | Scheme::Https => of_clients.for_admin(),
        }
    }
}

impl AdminAddress {
    pub fn new(address: Address, scheme: Scheme) -> AdminAddress {
        AdminAddress { address, scheme, url: COMMAND_URL.to_owned() }
    }

    /// Returns a client of this port. `transport` is that to the client ports.
    pub fn port(&self, transport: &Transport, login: &Login) -> AdminPort {
        AdminPort {
            host: self.address.to_string(),
            loopback: None,
            url: self.url.clone(),
            scheme: self.scheme,
            transport: transport.clone(),
            login: login.clone(),
        }
    }
}

impl FromStr for AdminAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<AdminAddress, String> {
        let (scheme, rest) = Scheme::split(text.trim());
        let rest = rest.trim_end_matches('/');
        let (host, url) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if host.contains('@') {
            return Err("a credential belongs in the file of --auth-file, not in the address".to_owned());
        }

        // `Address` would assume the client port.
        if host.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            return Err("expected host:port, optionally after http:// or https://, and followed by \
                        admin.commandURL if that is not /commands"
                .to_owned());
        }
        let url = if url.is_empty() { COMMAND_URL } else { url };
        Ok(AdminAddress { address: Address::parse(host)?, scheme, url: url.to_owned() })
    }
}

impl fmt::Display for AdminAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = if self.url == COMMAND_URL { "" } else { &self.url };
        write!(f, "{}{}{url}", self.scheme.prefix(), self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_is_a_port_a_scheme_or_a_list() {
        let read = |text: &str| text.parse::<Admin>().map(|admin| admin.to_string());
        for text in
            ["0", "auto", "8080", "http://", "https://:8443", "a:1,http://[::1]:2,https://c:3/zk/admin"]
        {
            assert_eq!(read(text).as_deref(), Ok(text));
        }
        assert_eq!(read(" a:1/ , b:2/commands,").as_deref(), Ok("a:1,b:2"));
        assert_eq!("http://:7".parse(), Ok(Admin::OnHosts(AdminPortChoice::At(7), Scheme::Http)));
        for text in
            ["", ",", "a", "99999", "a:0", "a:99999", "ftp://a:1", "http://a", "1,2", "http://u:p@a:1"]
        {
            assert!(read(text).is_err(), "{text:?}");
        }
    }
}
