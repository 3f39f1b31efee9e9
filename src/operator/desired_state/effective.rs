//! The part of a requested state that the existing pods, volumes and certificates allow.
//!
//! See also: deriving it from the observed state (`plan::effective_state`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use super::{LOOPBACK, Pool, RequestedState, SpecField, TlsModes, UnappliedChange};
use crate::base::{Address, Member, MemberRole, PeerAddress, ServerId};
use crate::crd::{BootstrapSpec, ClientTls, IpFamilyPolicy, IssuerSpec, PinnedStatus, VolumeSpec};
use crate::identity::Identity;
use crate::object::CustomMetadata;

/// The state that the next plan works towards.
///
/// Its fields are the values that can differ from the request. It dereferences to the request for all others, so `size` is the
/// size in effect, and `requested.size` the one in the spec.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveState {
    pub requested: Arc<RequestedState>,
    /// The part of `spec.bootstrap` that still applies.
    pub bootstrap: BootstrapSpec,
    /// Version of the servers; that of the stable template if the requested one is refused.
    pub version: String,
    /// Full reference of the image with that version.
    pub image: String,
    /// Version and image for a spec that sets none; the status stores them.
    pub pinned: PinnedStatus,
    /// Size of the voters' pool.
    pub size: u32,
    /// Number of voters in that pool.
    pub voters: u32,
    /// Size of the observers' pool.
    pub observers: u32,
    /// The data volume, with the size and class of the existing PVC template.
    pub data: VolumeSpec,
    /// The volume of the transaction log, likewise; `None` also while a new one is deferred.
    pub data_log: Option<VolumeSpec>,
    /// Labels and annotations of PVCs.
    pub pvc_metadata: CustomMetadata,
    /// The storage requests that cannot be met; empty if there are none.
    pub storage_problem: String,
    /// Restarts every member whenever its value changes.
    pub restart_at: Option<String>,
    /// DNS domain in the members' addresses.
    pub cluster_domain: String,
    /// `ipFamilyPolicy` of the Services.
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// Issuer of the certificate that the members mount.
    pub issuer: IssuerSpec,
    /// TLS of the next pod template; `None` without certificates.
    pub tls: Option<TlsModes>,
    /// Whether the servers get `quorate.refuseGrowth`.
    pub refuses_growth: bool,
    /// Hashes of the fields that have not changed since an operator before 0.6, by their paths.
    pub inherited: BTreeMap<String, String>,
    /// The parts of the spec in whose place the last accepted values are in force.
    pub held_changes: Vec<UnappliedChange>,
    /// Values of `zoo.cfg` that replace refused ones; `None` leaves the key out.
    pub kept_settings: BTreeMap<String, Option<String>>,
}

impl Deref for EffectiveState {
    type Target = RequestedState;

    fn deref(&self) -> &RequestedState {
        &self.requested
    }
}

impl EffectiveState {
    /// Returns the state before anything observed has been applied to it, and so without certificates.
    pub fn unadapted(requested: &RequestedState) -> EffectiveState {
        let spec = &requested.spec;
        EffectiveState {
            requested: Arc::new(requested.clone()),
            bootstrap: spec.bootstrap.clone(),
            version: requested.version.clone(),
            image: requested.image.clone(),
            pinned: requested.pinned.clone(),
            size: requested.size,
            voters: requested.voters,
            observers: requested.observers,
            data: requested.data.clone(),
            data_log: requested.data_log.clone(),
            pvc_metadata: CustomMetadata::for_pvcs(spec),
            storage_problem: String::new(),
            restart_at: spec.rollout.restart_at.clone(),
            cluster_domain: spec.network.domain().to_owned(),
            ip_family_policy: spec.network.ip_family_policy,
            issuer: spec.tls.issuer.clone(),
            tls: None,
            refuses_growth: false,
            inherited: BTreeMap::new(),
            held_changes: Vec::new(),
            kept_settings: BTreeMap::new(),
        }
    }

    /// Returns the servers that should vote.
    pub fn voter_ids(&self) -> BTreeSet<ServerId> {
        (0..self.voters).map(|ordinal| self.id(Pool::Voters, ordinal)).collect()
    }

    /// Returns the servers that should observe.
    pub fn observer_ids(&self) -> BTreeSet<ServerId> {
        let held = (self.voters..self.size).map(|ordinal| self.id(Pool::Voters, ordinal));
        held.chain((0..self.observers).map(|ordinal| self.id(Pool::Observers, ordinal))).collect()
    }

    /// Returns the volumes of a member with their names in its pod.
    pub fn volumes(&self) -> impl Iterator<Item = (&'static str, &VolumeSpec)> {
        std::iter::once(("data", &self.data)).chain(self.data_log.iter().map(|volume| ("datalog", volume)))
    }

    /// The same as [`EffectiveState::volumes`], for changes.
    pub fn volumes_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut VolumeSpec)> {
        let log = self.data_log.iter_mut().map(|volume| ("datalog", volume));
        std::iter::once(("data", &mut self.data)).chain(log)
    }

    /// Returns the server's entry in the ensemble config; `None` for an id outside the ranges of both pools.
    pub fn member_of(&self, id: ServerId, role: MemberRole) -> Option<Member> {
        self.locate(id).map(|(pool, ordinal)| self.member(pool, ordinal, role))
    }

    /// Returns the entry in the ensemble config for a pod's server.
    pub fn member(&self, pool: Pool, ordinal: u32, role: MemberRole) -> Member {
        let ports = &self.spec.network.ports;
        let port = |number: i32| u16::try_from(number).expect("the schema keeps ports in range");
        // If clients need TLS, the port without TLS is bound to loopback only.
        let takes_plain_clients = self.tls.is_none_or(|tls| tls.clients != ClientTls::Required);
        Member {
            id: self.id(pool, ordinal),
            addresses: vec![PeerAddress {
                host: self.host(pool, ordinal),
                quorum_port: port(ports.peer),
                election_port: port(ports.election),
            }],
            role,
            client: Some(Address {
                host: if takes_plain_clients { "0.0.0.0" } else { LOOPBACK }.to_owned(),
                port: port(ports.client),
            }),
            secure_client: None,
        }
    }

    /// Returns the DNS name of a pod's server.
    pub fn host(&self, pool: Pool, ordinal: u32) -> String {
        self.host_in(pool, ordinal, &self.cluster_domain)
    }

    /// Returns whether a field has not changed since an operator before 0.6 managed the ensemble.
    pub fn is_inherited(&self, field: SpecField) -> bool {
        self.inherited.contains_key(field.path())
    }

    /// Returns the client ports that the members open.
    pub fn client_tls(&self) -> ClientTls {
        self.tls.map_or(ClientTls::Disabled, |tls| tls.clients)
    }

    /// Returns the client ports that any Service exposes outside of the cluster; `None` if no Service does.
    pub fn exposed_tls(&self, identity: &Identity) -> Option<ClientTls> {
        if self.is_client_service_exposed() {
            return Some(self.client_tls());
        }
        self.external_mode().map(|_| self.external_tls(identity))
    }

    /// Returns the client ports that the external Services have.
    pub fn external_tls(&self, identity: &Identity) -> ClientTls {
        let has_plaintext = self.spec.network.external.plaintext.unwrap_or(identity.has_external_plaintext);
        match self.client_tls() {
            ClientTls::Both if !has_plaintext => ClientTls::Required,
            open => open,
        }
    }
}
