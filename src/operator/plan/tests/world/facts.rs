//! Returns the observed state of the simulation: objects, pods, PVCs, and the members' reports.
//!
//! In: a [`World`]. Out: [`ObservedState`].
//!
//! Invariants:
//! * there are no reports while the network between operator and members is cut.
//!
//! See also: changes of the simulation (`world`).

use std::collections::BTreeMap;

use super::{DataOrigin, Network, World};
use crate::api::report::ports::PlainConnections;
use crate::api::tenant::FenceReport;
use crate::base::Zxid;
use crate::certificates::Certificates;
use crate::identity::GeneratedSecrets;
use crate::object::ObjectKind;
use crate::observe::member_report::{DiskState, MemberReport, Role, ServingState};
use crate::observe::observed_state::{ApplicationIssues, ObservedState, PodState, PodSummary};
use crate::plan::tests::cluster::NO_CLASS;
use crate::secret::SecretContent;

impl World {
    /// Returns the observed state, as `observe` reads it from a real cluster.
    pub(in crate::plan::tests) fn observe(&self) -> ObservedState {
        let identity = match &self.identity {
            Some(identity) => SecretContent::Valid(Box::new(identity.clone())),
            None => SecretContent::Missing,
        };
        let mut objects = self.objects.clone();
        for (_, secret) in objects.iter_mut().filter(|(key, _)| key.kind == ObjectKind::Secret) {
            // A write of a Secret must name the version that it replaces.
            secret["metadata"]["resourceVersion"] = "1".into();
        }
        let random = std::array::from_fn(|index| (self.now_ms / 1000).to_le_bytes()[index % 3]);
        let (certificates, kept_issuer) = self.observe_certificates();
        let (reports, unreachable) = self.reports(&certificates);
        ObservedState {
            objects,
            foreign: self.foreign.clone(),
            refusals: self.sets.values().filter_map(|set| set.refusal.clone()).collect(),
            identity,
            certificates,
            kept_issuer,
            // New values in each reconcile, so that an identity that is created twice gets two ids.
            generated: GeneratedSecrets::new(&random, 0),
            sets: self.sets.clone(),
            pods: self.pods.clone(),
            listed_pods: (!self.endpoints.is_forbidden).then(|| self.endpoints.listed.clone()),
            claims: self.claims.values().cloned().collect(),
            nodes: BTreeMap::new(),
            local_volumes: BTreeMap::new(),
            has_several_nodes: false,
            zones: BTreeMap::new(),
            lost_backup_volume: None,
            missing_classes: self.missing_classes(),
            unexpandable_pvcs: Vec::new(),
            reports,
            unreachable,
            default_limits: self.default_limits.clone(),
            sidecars: Vec::new(),
            guests: self.guests.clone(),
            host_callers: Default::default(),
            application: ApplicationIssues::default(),
            backup_runs: Some(self.manifests.runs.clone()),
            status: self.status.clone(),
            orders: self.orders.clone(),
            memory: self.memory.clone(),
        }
    }

    /// Returns the only missing storage class, if the spec names it.
    fn missing_classes(&self) -> Vec<String> {
        let classes = ["data", "datalog"].map(|volume| self.desired.requested_class(volume));
        classes.into_iter().flatten().find(|class| *class == NO_CLASS).into_iter().cloned().collect()
    }

    /// Returns the reports, and the errors of the servers whose certificates do not fit the operator's.
    fn reports(
        &self,
        certificates: &Certificates,
    ) -> (BTreeMap<String, MemberReport>, BTreeMap<String, String>) {
        let running = self
            .pods
            .iter()
            .filter(|pod| pod.condition == PodState::Running && self.network == Network::Open);
        let (reachable, others): (Vec<_>, Vec<_>) =
            running.partition(|pod| self.is_reachable(pod, certificates));
        (
            reachable.into_iter().map(|pod| (pod.name.clone(), self.report(pod))).collect(),
            others.into_iter().map(|pod| (pod.name.clone(), "handshake failed".to_owned())).collect(),
        )
    }

    fn report(&self, pod: &PodSummary) -> MemberReport {
        let id = self.desired.id(pod.pool, pod.ordinal);
        let (disk, server) = (&self.disks[&id], &self.servers[&pod.uid]);
        let follows = self.leader.filter(|_| self.members.members.contains_key(&id));
        let role = match follows {
            Some((leader, _, _)) if leader == id => Role::Leader,
            Some(_) if self.members.is_voter(id) => Role::Follower,
            Some(_) => Role::Observer,
            None => Role::Looking,
        };
        let synced = self.up().into_iter().filter(|_| role == Role::Leader).map(|id| (id, 0)).collect();
        let is_standby = disk.origin == DataOrigin::Source;
        let has_data = match disk.origin {
            DataOrigin::Source => disk.has_followed,
            DataOrigin::Backup => true,
            DataOrigin::Own => disk.has_followed || disk.config.is_some(),
        };
        let peers = server.link.filter(|(_, has_tls)| !has_tls).iter().count() as u64;
        let version = &self.placements[&pod.uid].version;

        MemberReport {
            space: crate::base::DiskSpace::Enough,
            memory: self.memory_report(pod, role),
            needs_recovery: false,
            dns_failures: BTreeMap::new(),
            history: None,
            is_standby,
            recovered_history: None,
            ensemble_id: Some(self.ensemble_id.clone()).filter(|id| !id.is_empty()),
            incarnation: Some(disk.incarnation.clone()),
            id,
            role,
            start: disk.start,
            service: if pod.ready_since_ms.is_some() { ServingState::Serving } else { ServingState::Closed },
            leader: follows.map(|(leader, _, _)| leader),
            epoch: follows.map_or(0, |(_, epoch, _)| epoch),
            leader_since_seconds: follows.map(|(_, _, since)| ((self.now_ms - since) / 1000) as u64),
            last_txn_time: None,
            is_too_old: ["0.1.", "0.2.", "0.3.", "0.4.", "0.5."].iter().any(|old| version.starts_with(old)),
            restored: None,
            last_zxid: Zxid(has_data.into()),
            members: self.members.clone(),
            pending: None,
            proposed: None,
            synced,
            connections: 0,
            source: is_standby.then(|| self.source_report(id)),
            fence: server.settings.contains("quorate.tenants=true").then(FenceReport::default),
            version: version.clone(),
            certificates: crate::tests::tls::reported(&server.settings, server.pair.as_ref()),
            disk: if disk.level || !self.members.is_voter(id) {
                DiskState::Complete
            } else {
                DiskState::Incomplete {
                    condition: crate::base::DiskCondition::Incomplete,
                    missing_voters: Vec::new(),
                }
            },
            plain_port: Some(server.plain_port()),
            plain_connections: PlainConnections { clients: 0, peers },
            rejected_reload: server.rejected_reload.clone(),
            conditions: Vec::new(),
            standby_phase: is_standby.then(|| self.standby_phases.get(&id).copied().unwrap_or_default()),
        }
    }
}
