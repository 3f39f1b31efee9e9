//! Access to the admin port: what a caller may do, by its credentials.
//!
//! Invariants:
//! * the port of a sidecar serves only the probes;
//! * an address is no credential: any account on this machine, and any container of a pod, can use its loopback.
//!
//! See also: the token (`token`), users and the ACL of `/` (`commands::authorization`), TLS (`net::tls`).

use std::net::IpAddr;

use hyper::HeaderMap;

use super::token::AdminToken;
use quorate_security::local_token::ConnectionEnds;

/// The requests that an admin port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminScope {
    /// All requests.
    Server,
    /// Only the probes: a sidecar has the whole tree, but neither users nor a token to protect it.
    Sidecar,
}

impl AdminScope {
    /// Returns whether requests for this path are served.
    pub(super) fn serves(self, path: &str) -> bool {
        match self {
            AdminScope::Server => true,
            AdminScope::Sidecar => ["/livez", "/startupz", "/readyz"].contains(&path),
        }
    }
}

/// The client of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// The caller's address. An IPv4 address that is mapped to IPv6 is an IPv4 address here.
    pub(super) address: IpAddr,
    pub(super) ends: ConnectionEnds,
    /// Whether the caller showed a certificate that replaces the token.
    pub(super) is_member: bool,
}

/// The rights of a caller that has not authenticated as a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everything: the caller has the admin token, or a member's certificate.
    Full,
    /// Snapshots, as many as wanted, and otherwise only reports: the caller has the token for backups.
    Backup,
    /// Only reports: anyone may be the caller.
    Public,
}

impl Access {
    /// Returns the access of a caller that sent these headers.
    pub(super) fn for_caller(caller: Caller, headers: &HeaderMap, token: &AdminToken) -> Access {
        if caller.is_member || token.permits_all(headers, caller.ends) {
            Access::Full
        } else if token.permits_backup(headers) {
            Access::Backup
        } else {
            Access::Public
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use hyper::header::AUTHORIZATION;

    use super::*;
    use quorate_security::backup_token;

    #[test]
    fn access_depends_on_the_credential_and_not_on_the_address() {
        let token = AdminToken::of("secret");
        for address in ["127.0.0.1:1", "[::1]:1", "10.0.0.1:1"] {
            let client: SocketAddr = address.parse().expect("an address");
            let ends = ConnectionEnds { client, server: client };
            let caller = Caller { address: client.ip(), ends, is_member: false };
            let access = |value: &str| {
                let header = (AUTHORIZATION, value.parse().expect("a valid header value"));
                Access::for_caller(caller, &HeaderMap::from_iter([header]), &token)
            };
            assert_eq!([access("ip"), access("Bearer wrong")], [Access::Public; 2]);
            assert_eq!(access("Bearer secret"), Access::Full);
            assert_eq!(access(&format!("Bearer {}", backup_token("secret"))), Access::Backup);

            let member = Caller { is_member: true, ..caller };
            assert_eq!(Access::for_caller(member, &HeaderMap::new(), &token), Access::Full);
        }
    }

    #[test]
    fn sidecar_admin_port_serves_only_probes() {
        let served = |path| AdminScope::Sidecar.serves(path);
        assert!(["/livez", "/startupz", "/readyz"].into_iter().all(served));
        for path in
            ["/commands/snapshot", "/commands", "/v1/member", "/v1/config", "/v1/drain", "/", "/readyz/"]
        {
            assert!(!served(path) && AdminScope::Server.serves(path), "{path}");
        }
    }
}
