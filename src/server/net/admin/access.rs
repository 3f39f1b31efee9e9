//! Access to the admin port: what a caller may do, by the server's environment and the caller's credentials.
//!
//! Invariants:
//! * the port of a sidecar serves only the probes;
//! * an address counts as a credential only if it is this machine's, and outside pods: then the caller has an account
//!   here.
//!
//! See also: the token (`token`), users and the ACL of `/` (`commands::authorization`), TLS (`net::tls`).

use std::net::IpAddr;

use hyper::HeaderMap;

use super::token::AdminToken;

/// The requests that an admin port serves, and to whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminScope {
    /// All requests. Callers on loopback are processes of this machine.
    Machine,
    /// All requests. Callers on loopback are containers of other images, or users that may forward ports to the pod.
    Pod,
    /// Only the probes: a sidecar has the whole tree, but neither users nor a token to protect it.
    Sidecar,
}

impl AdminScope {
    /// Returns whether requests for this path are served.
    pub(super) fn serves(self, path: &str) -> bool {
        match self {
            AdminScope::Machine | AdminScope::Pod => true,
            AdminScope::Sidecar => ["/livez", "/startupz", "/readyz"].contains(&path),
        }
    }
}

/// The client of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// The caller's address. An IPv4 address that is mapped to IPv6 is an IPv4 address here.
    pub(super) address: IpAddr,
    /// Whether that is a loopback address, or the one that the caller has connected to.
    pub(super) is_local: bool,
    /// Whether the caller showed a certificate that replaces the token.
    pub(super) is_member: bool,
}

/// The rights of a caller that has not authenticated as a user with permissions on `/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everything: the caller has the admin token, or a member's certificate.
    Full,
    /// Snapshots, as many as wanted, and otherwise only reports: the caller has the token for backups.
    Backup,
    /// The permissions that the ACL of `/` grants to everyone: the caller runs on this machine.
    Local,
    /// Only reports: anyone may be the caller.
    Remote,
}

impl Access {
    /// Returns the access of a caller that sent these headers.
    pub(super) fn for_caller(
        caller: Caller,
        scope: AdminScope,
        headers: &HeaderMap,
        token: Option<&AdminToken>,
    ) -> Access {
        if caller.is_member || AdminToken::check(token, headers).is_ok() {
            Access::Full
        } else if token.is_some_and(|token| token.permits_backup(headers)) {
            Access::Backup
        } else if scope == AdminScope::Machine && caller.is_local {
            Access::Local
        } else {
            Access::Remote
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::AUTHORIZATION;

    use super::*;
    use quorate_security::backup_token;

    #[test]
    fn loopback_caller_is_trusted_only_outside_pods() {
        let token = AdminToken::of("secret");
        let access = |scope, address: &str, header: Option<&str>| {
            let mut headers = HeaderMap::new();
            if let Some(value) = header {
                headers.insert(AUTHORIZATION, value.parse().expect("a valid header value"));
            }
            let address: IpAddr = address.parse().expect("an address");
            let caller = Caller { address, is_local: address.is_loopback(), is_member: false };
            Access::for_caller(caller, scope, &headers, Some(&token))
        };
        for own in ["127.0.0.1", "127.8.8.8", "::1"] {
            assert_eq!(access(AdminScope::Machine, own, None), Access::Local);
            assert_eq!(access(AdminScope::Pod, own, Some("ip")), Access::Remote);
        }
        for other in ["10.0.0.1", "192.168.1.1", "fe80::1"] {
            assert_eq!(access(AdminScope::Machine, other, Some("Bearer wrong")), Access::Remote);
            assert_eq!(access(AdminScope::Pod, other, Some("Bearer secret")), Access::Full);
            let backup = format!("Bearer {}", backup_token("secret"));
            assert_eq!(access(AdminScope::Pod, other, Some(&backup)), Access::Backup);
            let member =
                Caller { address: other.parse().expect("an address"), is_local: false, is_member: true };
            assert_eq!(Access::for_caller(member, AdminScope::Pod, &HeaderMap::new(), None), Access::Full);
        }
    }

    #[test]
    fn sidecar_admin_port_serves_only_probes() {
        let served = |path| AdminScope::Sidecar.serves(path);
        assert!(["/livez", "/startupz", "/readyz"].into_iter().all(served));
        for path in
            ["/commands/snapshot", "/commands", "/v1/member", "/v1/config", "/v1/drain", "/", "/readyz/"]
        {
            assert!(!served(path) && AdminScope::Pod.serves(path), "{path}");
        }
    }
}
