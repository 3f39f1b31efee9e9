//! The Kubernetes operator: runs the servers of each `CoordinationEnsemble`.
//!
//! In: resources, their objects, and the servers' reports. Out: objects, reconfigs, leadership transfers, restarts.
//!
//! Invariants:
//! * observe → validate → plan → apply → status; only observe, apply and the status use the network;
//! * a plan has at most one disruptive action, and only while the other members keep a quorum;
//! * a server is in sync before it gets a vote, loses its vote before its pod is deleted, and the leader restarts last.
//!
//! See also: the servers (`server`), the client protocol (the crate `zookeeper-client`).

pub mod apply;
pub mod certificates;
pub mod crd;
pub mod desired_state;
pub mod event;
pub mod identity;
pub mod ignored_restart;
pub mod inject;
pub mod object;
pub mod observe;
pub mod plan;
pub mod plugin;
pub mod quantity;
pub mod render;
mod runtime;
pub mod secret;
pub mod status;
mod tenant;
pub mod validate;
pub mod workload;

pub use apply::{revalidate, super_session};
pub use observe::{
    admin_client, application_issues, backup_run, member_report, observed_state, ownership, pod_diagnostics,
    pod_summary,
};
pub use runtime::controller::{OperatorArgs, run};
pub use runtime::{
    cache, check, controller, crd_update, endpoint_guard, ensemble_metrics, health, http_server,
    installation, kube_clients, lease, reconcile,
};

use quorate_api as api;
use quorate_base as base;
use quorate_security as security;

/// Returns the CRDs as YAML documents.
pub fn crds() -> String {
    crd::files().map(|(_, text)| text).join("---\n")
}

#[cfg(test)]
mod tests;
#[cfg(test)]
#[path = "../../tests/testkit/tier.rs"]
mod tier;
#[cfg(test)]
#[allow(dead_code)] // each crate uses a part
#[path = "../../tests/testkit/wait.rs"]
mod wait;
