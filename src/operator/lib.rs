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

pub mod admin_client;
pub mod application_issues;
pub mod apply;
pub mod backup_run;
pub mod cache;
pub mod certificates;
pub mod check;
pub mod controller;
pub mod crd;
pub mod crd_update;
pub mod desired_state;
pub mod endpoint_guard;
pub mod ensemble_metrics;
pub mod event;
pub mod health;
pub mod http_server;
pub mod identity;
pub mod ignored_restart;
pub mod inject;
pub mod installation;
pub mod kube_clients;
pub mod lease;
pub mod member_report;
pub mod object;
pub mod observe;
pub mod observed_state;
pub mod ownership;
pub mod plan;
mod platform;
pub mod plugin;
pub mod pod_diagnostics;
pub mod pod_summary;
pub mod quantity;
pub mod reconcile;
pub mod reconfig_client;
pub mod render;
pub mod revalidate;
pub mod secret;
pub mod status;
pub mod validate;

pub use controller::{OperatorArgs, run};

use quorate_admin as admin;
use quorate_base as base;
use quorate_security as security;

/// Returns the CRD as YAML.
pub fn crds() -> String {
    crd::yaml()
}

#[cfg(test)]
mod tests;
