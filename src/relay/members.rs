//! The addresses at which the relay looks for a member: those of the membership, and those of its bundle.

use std::collections::BTreeSet;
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

/// Whether a renewed bundle has turned TLS on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsChange {
    Unchanged,
    Switched,
}

/// The two client addresses of a `server.N` line.
type Column = fn(&Member) -> Option<&Address>;
const COLUMNS: [Column; 2] = [|it| it.secure_client.as_ref(), |it| it.client.as_ref()];

/// The known addresses of an ensemble.
#[derive(Clone, Debug)]
pub struct Members {
    bundle: Bundle,
    /// The membership that was read last.
    membership: EnsembleConfig,
}

impl Members {
    pub fn new(bundle: Bundle) -> Members {
        Members { bundle, membership: EnsembleConfig::default() }
    }

    pub fn bundle(&self) -> &Bundle {
        &self.bundle
    }

    /// Applies a renewed bundle. Returns whether it is for the same ensemble. If not, the caller closes all connections: a
    /// restored copy has the same sessions, and would accept a move.
    #[must_use]
    pub fn renew(&mut self, bundle: Bundle, tls: TlsChange) -> bool {
        // The host alone says too little, since a copy may run beside its original. But TLS needs another port, which the
        // membership may not show.
        let listed = COLUMNS.into_iter().flat_map(|column| self.addresses_in(Some(column), None));
        let known: Vec<Address> = listed.chain(self.addresses()).collect();
        let is_known = |address: &Address| {
            known
                .iter()
                .any(|it| it.host == address.host && (it.port == address.port || tls == TlsChange::Switched))
        };

        let is_same = (&bundle.user, &bundle.chroot) == (&self.bundle.user, &self.bundle.chroot)
            && bundle.addresses.iter().any(is_known);
        self.bundle = bundle;
        if !is_same {
            self.membership = EnsembleConfig::default();
        }
        is_same
    }

    /// Learns the members from the text of `/zookeeper/config`.
    pub fn on_membership(&mut self, text: &str) {
        if let Ok(membership) = EnsembleConfig::parse(text) {
            self.membership = membership;
        }
    }

    /// Returns every address that the relay may dial.
    pub fn addresses(&self) -> BTreeSet<Address> {
        self.learned().into_iter().chain(self.bundle.addresses.iter().cloned()).collect()
    }

    /// Returns the addresses in the order in which to try them. `leaving` is the member that a move leaves, which comes last.
    pub fn candidates(&self, rng: &mut Rng, leaving: Option<&Address>) -> Vec<Address> {
        // A new connection goes where it would without a relay, so it follows an alias that now leads to another ensemble. A
        // move must stay in its ensemble, and behind a Service it might get the same member again.
        let (given, learned) = (&self.bundle.addresses, &self.learned());
        let [first, second] = if leaving.is_some() { [learned, given] } else { [given, learned] };
        let rank = |address| (Some(address) == leaving, !first.contains(address), !second.contains(address));

        let all = first.iter().chain(second.iter().filter(|address| !first.contains(address)));
        let mut ranked: Vec<_> = all.map(|address| (rank(address), rng.next_u64(), address)).collect();
        ranked.sort();
        ranked.into_iter().map(|(.., address)| address.clone()).collect()
    }

    /// Returns the members' addresses at the port that the bundle means.
    pub(crate) fn learned(&self) -> Vec<Address> {
        let ports: Vec<u16> = self.bundle.addresses.iter().map(|address| address.port).collect();

        // The bundle shows which port of a line is meant. On Kubernetes, the lines do not have the one with TLS.
        let members = || self.membership.members.values();
        let column = COLUMNS
            .into_iter()
            .find(|column| members().filter_map(column).any(|it| ports.contains(&it.port)));
        let common_port = Some(ports[0]).filter(|first| ports.iter().all(|port| port == first));
        self.addresses_in(column, common_port)
    }

    /// Returns each member's address in a column, or else its host with `other_port`.
    fn addresses_in(&self, column: Option<Column>, other_port: Option<u16>) -> Vec<Address> {
        let address = |member: &Member| {
            let client = column.and_then(|column| column(member));
            let host = client.map(|client| &client.host).filter(|host| is_remote(host));
            let host = host.or(member.addresses.first().map(|peer| &peer.host))?.clone();
            Some(Address { host, port: client.map(|client| client.port).or(other_port)? })
        };
        self.membership.members.values().filter_map(address).collect()
    }
}

/// Returns whether a host of a client address means the same on another machine.
fn is_remote(host: &str) -> bool {
    let is_local = |address: IpAddr| address.is_unspecified() || address.is_loopback();
    !host.eq_ignore_ascii_case("localhost") && !host.parse().is_ok_and(is_local)
}
