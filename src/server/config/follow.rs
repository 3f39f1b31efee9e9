//! The settings of a standby: a server that follows another ensemble, its source.
//!
//! Invariants:
//! * the ids given to the source's members are negative, so that no server has one of them.
//!
//! See also: what a standby does (`zab`), the ensemble that it belongs to afterwards (`members`).

use super::settings::{MemberSettings, ServerMode};
use super::validate::ConfigValidator;
use quorate_base::settings::{SourcePort, keys, rules};
use quorate_base::{Address, EnsembleConfig, Member, MemberRole, Millis, PeerAddress, ServerId};

/// The id of the source's first member; -1 has a meaning in ZooKeeper's protocol.
const FIRST_ID: i64 = -2;

impl ConfigValidator<'_> {
    /// Returns the members of the ensemble that this server follows, or `None` if it follows none.
    pub(super) fn source(&mut self) -> Option<EnsembleConfig> {
        self.refuse(rules::source(&self.values));
        let addresses = self.addresses(SourcePort::Quorum)?;
        if let Some(guest) = self.raw.non_empty(keys::GUEST_OF) {
            self.problems.push(guest.problem("no value, since quorate.follow is set"));
        }

        let member = |(index, Address { host, port }): (i64, Address)| {
            let id = ServerId(FIRST_ID - index);

            // The election port is not used, but a membership in which it is also the quorum port is invalid.
            let addresses = vec![PeerAddress { host, quorum_port: port, election_port: port ^ 1 }];
            let role = MemberRole::Participant;
            (id, Member { id, addresses, role, client: None, secure_client: None })
        };
        Some(EnsembleConfig {
            members: (0..).zip(addresses).map(member).collect(),
            ..EnsembleConfig::default()
        })
    }

    /// Returns the client ports of the source: by default the usual one on each of its hosts.
    pub(super) fn source_clients(&self, source: Option<&EnsembleConfig>) -> Vec<Address> {
        self.addresses(SourcePort::Client).unwrap_or_else(|| {
            let members = source.into_iter().flat_map(|source| source.members.values().rev());
            let port = SourcePort::Client.default_port();
            let mut addresses: Vec<Address> = members.flat_map(|member| member.at_port(port)).collect();
            addresses.dedup();
            addresses
        })
    }

    /// Returns the mode of a standby, or `None` after a problem. One that will be standalone needs the limits of a
    /// learner, too.
    pub(super) fn standby_mode(
        &mut self,
        members: Option<EnsembleConfig>,
        id: Option<ServerId>,
        tick: Millis,
    ) -> Option<ServerMode> {
        let Some(id) = id else {
            let expected =
                "the file myid in dataDir with an id that no member of the source ensemble has, such as 100";
            self.missing("myid", expected);
            return None;
        };
        match members
            .map_or(Some(ServerMode::Standalone), |members| self.mode(Some(members), Some(id), tick))?
        {
            ServerMode::Standalone => {
                Some(ServerMode::Ensemble(Box::new(MemberSettings { id, ..self.outsider(tick) })))
            }
            ServerMode::Ensemble(mode) => Some(ServerMode::Ensemble(mode)),
        }
    }

    /// Returns a list of addresses, or `None` if its key is not set, or refused.
    fn addresses(&self, ports: SourcePort) -> Option<Vec<Address>> {
        self.values.source_addresses(ports).ok().filter(|addresses| !addresses.is_empty())
    }
}
