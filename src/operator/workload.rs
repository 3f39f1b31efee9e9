//! Where the members run, and the names and labels that follow from it.
//!
//! Invariants:
//! * [`Workload::new`] derives all names and labels that depend on the mode, and `plan::workload_steps` chooses all steps.
//!
//! See also: the steps of each mode (`plan::own_pods`, `plan::injected_members`).

use crate::desired_state::{MEMBERS_MAX, Pool};
use crate::inject::member;
use crate::render::{LISTED_MEMBER, SERVICE_LABEL};

/// The owner of the pods in the voters' pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadMode {
    /// The members have their own pods, which the operator creates and restarts.
    Own,
    /// The members run in the pods of an application, which only its owner restarts.
    Injected,
}

/// Names and labels of the pods in the voters' pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    pub mode: WorkloadMode,
    /// Name of the pods' StatefulSet.
    pub stateful_set: String,
    /// Pools whose StatefulSet the operator writes.
    pub managed_pools: &'static [Pool],
    /// Name of the server's container.
    pub container: &'static str,
    /// Label and value of the pods in the client Service.
    pub service_label: (&'static str, &'static str),
    /// The part of a PVC's name between the volume's name and the pod's ordinal.
    pub pvc_base_name: String,
    /// Number of ordinals whose host the certificate must list, since its wildcard for the peers does not match them.
    pub hosts_outside_wildcard: u32,
    /// The parts of a member's host name before and after its ordinal.
    host_affixes: (String, String),
}

impl Workload {
    /// Derives the workload of an ensemble. `application` is the StatefulSet in `spec.deployment`.
    pub fn new(ensemble: &str, application: Option<&str>) -> Workload {
        match application {
            None => Workload {
                mode: WorkloadMode::Own,
                stateful_set: ensemble.to_owned(),
                managed_pools: &Pool::ALL,
                container: "server",
                service_label: SERVICE_LABEL,
                pvc_base_name: ensemble.to_owned(),
                hosts_outside_wildcard: 0,
                host_affixes: (format!("{ensemble}-"), format!(".{ensemble}-peers")),
            },
            Some(application) => Workload {
                mode: WorkloadMode::Injected,
                stateful_set: application.to_owned(),
                managed_pools: &[Pool::Observers],
                container: member::NAME,
                service_label: LISTED_MEMBER,
                // The application may have PVCs of its own under the names of its pods.
                pvc_base_name: format!("{ensemble}-member"),
                // All possible members, so that scaling needs no new certificate.
                hosts_outside_wildcard: MEMBERS_MAX,
                // The application's own Service names its pods, so every member has another Service.
                host_affixes: (format!("{ensemble}-member-"), String::new()),
            },
        }
    }

    /// Returns the host name of a member within its namespace. For an injected member, that is the name of its Service.
    pub fn host(&self, ordinal: u32) -> String {
        let (prefix, suffix) = &self.host_affixes;
        format!("{prefix}{ordinal}{suffix}")
    }

    /// Returns the name of the pods' StatefulSet, if it is an application's.
    pub fn application(&self) -> Option<&str> {
        (!self.managed_pools.contains(&Pool::Voters)).then_some(&self.stateful_set)
    }
}
