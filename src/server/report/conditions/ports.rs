//! The conditions of the ports that a server keeps trying to open.

use std::collections::BTreeSet;
use std::net::IpAddr;

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_base::{EnsembleConfig, Member};

use crate::exit::PortKind;
use crate::handle::PendingPort;

const FREE_PORT: &str = "stop the process that has this port, or configure another one. If the error is about the address, \
                         check that this machine has it. The server tries again every second";

pub(super) fn conditions(pending: &[PendingPort], ensemble: &EnsembleConfig) -> Vec<Condition> {
    let condition = |PendingPort { kind, at, error }: &PendingPort| {
        let cause = format!("cannot listen yet on the {kind} port {at}: {error}");
        let condition = Condition::new(ConditionCode::CannotListen, cause, FREE_PORT);

        // Members on one machine often keep the default of the admin port, which only the first one gets.
        if *kind == PortKind::Admin && has_shared_machine(ensemble) {
            return condition.with_level(ConditionLevel::Note);
        }
        condition
    };
    pending.iter().map(condition).collect()
}

/// Returns whether two members have the same host, or are both on loopback.
fn has_shared_machine(ensemble: &EnsembleConfig) -> bool {
    let machine = |member: &Member| {
        let host = member.addresses.first()?.host.to_ascii_lowercase();
        let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        Some(if is_loopback { "localhost".to_owned() } else { host })
    };
    BTreeSet::from_iter(ensemble.members.values().map(machine)).len() < ensemble.members.len()
}

#[cfg(test)]
mod tests {
    use quorate_base::Address;

    use super::*;

    #[test]
    fn taken_admin_port_is_only_a_note_where_members_share_a_machine() {
        for (kind, hosts, level) in [
            (PortKind::Admin, ["a", "b"], ConditionLevel::Warning),
            (PortKind::Admin, ["a", "A"], ConditionLevel::Note),
            (PortKind::Admin, ["localhost", "127.0.0.2"], ConditionLevel::Note),
            (PortKind::Metrics, ["a", "a"], ConditionLevel::Warning),
        ] {
            let lines = format!("server.1={}:1:2\nserver.2={}:3:4", hosts[0], hosts[1]);
            let ensemble = EnsembleConfig::parse(&lines).expect("a membership");
            let at = Address { host: "::".to_owned(), port: 8080 };
            let found = conditions(&[PendingPort { kind, at, error: "in use".to_owned() }], &ensemble);
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.level)), [level], "{kind} {hosts:?}");
        }
    }
}
