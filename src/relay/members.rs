//! The addresses at which the relay looks for a member: those of the membership, and those of its bundle.

use std::net::IpAddr;

use quorate_base::rng::Rng;
use quorate_base::{Address, EnsembleConfig, Member};

/// The parts of a bundle that tell one ensemble, or one tenant, from another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bundle {
    pub user: String,
    pub chroot: String,
    /// At least one.
    pub addresses: Vec<Address>,
}

/// The known addresses of an ensemble.
#[derive(Debug)]
pub struct Members {
    bundle: Bundle,
    /// The addresses in the membership that was read last.
    learned: Vec<Address>,
}

impl Members {
    pub fn new(bundle: Bundle) -> Members {
        Members { bundle, learned: Vec::new() }
    }

    pub fn bundle(&self) -> &Bundle {
        &self.bundle
    }

    /// Applies a renewed bundle. Returns whether it is for the same ensemble. If not, the caller closes all connections: a
    /// restored copy has the same sessions, and would accept a move.
    #[must_use]
    pub fn renew(&mut self, bundle: Bundle) -> bool {
        let is_known = |address| self.bundle.addresses.contains(address) || self.learned.contains(address);
        let is_same = (&bundle.user, &bundle.chroot) == (&self.bundle.user, &self.bundle.chroot)
            && bundle.addresses.iter().any(is_known);
        self.bundle = bundle;
        if !is_same {
            self.learned.clear();
        }
        is_same
    }

    /// Learns the members from the text of `/zookeeper/config`.
    pub fn on_membership(&mut self, text: &str) {
        let Ok(ensemble) = EnsembleConfig::parse(text) else { return };
        let ports: Vec<u16> = self.bundle.addresses.iter().map(|address| address.port).collect();

        // The bundle shows which port of a line is meant. On Kubernetes, the lines do not have the one with TLS.
        let columns: [fn(&Member) -> Option<&Address>; 2] =
            [|it| it.secure_client.as_ref(), |it| it.client.as_ref()];
        let members = || ensemble.members.values();
        let column = columns
            .into_iter()
            .find(|column| members().filter_map(column).any(|it| ports.contains(&it.port)));
        let common_port = Some(ports[0]).filter(|first| ports.iter().all(|port| port == first));

        let address = |member: &Member| {
            let client = column.and_then(|column| column(member));
            let host = client.map(|client| &client.host).filter(|host| is_remote(host));
            let host = host.or(member.addresses.first().map(|peer| &peer.host))?.clone();
            Some(Address { host, port: client.map(|client| client.port).or(common_port)? })
        };
        self.learned = members().filter_map(address).collect();
    }

    /// Returns the addresses in the order in which to try them. `leaving` is the member that a move leaves, which comes last.
    pub fn candidates(&self, rng: &mut Rng, leaving: Option<&Address>) -> Vec<Address> {
        // A new connection goes where it would without a relay, so it follows an alias that now leads to another ensemble. A
        // move must stay in its ensemble, and behind a Service it might get the same member again.
        let (given, learned) = (&self.bundle.addresses, &self.learned);
        let [first, second] = if leaving.is_some() { [learned, given] } else { [given, learned] };
        let rank = |address| (Some(address) == leaving, !first.contains(address), !second.contains(address));

        let all = first.iter().chain(second.iter().filter(|address| !first.contains(address)));
        let mut ranked: Vec<_> = all.map(|address| (rank(address), rng.next_u64(), address)).collect();
        ranked.sort();
        ranked.into_iter().map(|(.., address)| address.clone()).collect()
    }
}

/// Returns whether a host of a client address means the same on another machine.
fn is_remote(host: &str) -> bool {
    let is_local = |address: IpAddr| address.is_unspecified() || address.is_loopback();
    !host.eq_ignore_ascii_case("localhost") && !host.parse().is_ok_and(is_local)
}
