//! What the fences of tenants leave open on this server: the quorum port, the root, and the memory.

use super::environment::word_after;
use crate::config::AcceptedTls;
use crate::net::tls::ServerTls;
use quorate_api::tenant::FenceReport;
use quorate_core::proto::perms;
use quorate_core::replica::{ServerContext, tree_limit_bytes};
use quorate_core::tree::{AclCheck, acl};
use quorate_security::ClientAuth;

/// Returns a warning if others than servers could join on the quorum port.
pub(crate) fn quorum_port_warning(tls: &ServerTls) -> Option<String> {
    let (members, clients) = (tls.members.security(), tls.clients.security());
    if members.sasl.is_some_and(|sasl| sasl.is_required) {
        return None;
    }

    // Checks of names do not help: a certificate may name the address from which its holder connects.
    let of_clients = clients.tls.filter(|tls| tls.settings().client_auth != ClientAuth::None);
    let (who, remedy) = match (members.accepts, members.tls) {
        (AcceptedTls::Plain, _) | (_, None) => {
            ("anybody", "set sslQuorum=true, or quorum.auth.serverRequireSasl=true")
        }
        (AcceptedTls::Both, _) => {
            ("anybody", "set sslQuorum=true on all members, then portUnification=false")
        }
        (AcceptedTls::Tls, Some(tls)) if tls.settings().client_auth != ClientAuth::Need => {
            ("anybody", "set ssl.quorum.clientAuth=need")
        }
        (AcceptedTls::Tls, Some(tls)) if of_clients.is_some_and(|other| tls.trusts_clients_of(&other)) => (
            "a client with a certificate",
            "give the members an authority of their own in ssl.quorum.trustStore.location",
        ),
        (AcceptedTls::Tls, Some(_)) => return None,
    };
    Some(format!(
        "{who} can join on the quorum port and read all data, unless a firewall closes it; {remedy}"
    ))
}

/// Returns a warning if every client may change `/` or its children.
pub(crate) fn root_warning(service: &ServerContext) -> Option<String> {
    let check = service.settings.acl_check;
    let is_open = service.tree.read(|tree| {
        tree.node("/").is_some_and(|root| acl::allows(check, root.acl(), perms::ALL & !perms::READ, &[]))
    });
    let remedy = match check {
        AclCheck::Enforced => "run `quorate setAcl / world:anyone:r` as super",
        AclCheck::Skipped => "remove skipACL from zoo.cfg",
    };
    is_open.then(|| {
        format!("{}, so any client can write outside the fences and quotas; {remedy}", FenceReport::OPEN_ROOT)
    })
}

/// Returns the largest tree for the memory of this machine; `None` if that is unknown.
pub(crate) fn machine_capacity_bytes() -> Option<u64> {
    let memory = std::fs::read_to_string("/proc/meminfo").ok()?;
    Some(tree_limit_bytes(word_after(&memory, "MemTotal:")?.parse::<u64>().ok()? << 10))
}
