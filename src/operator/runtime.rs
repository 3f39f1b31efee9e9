//! The operator's process: its watches, its lease, its ports and its clients.

pub mod cache;
pub mod check;
pub mod controller;
pub mod crd_update;
pub mod endpoint_guard;
pub mod ensemble_metrics;
pub mod health;
pub mod http_server;
pub mod installation;
pub mod kube_clients;
pub mod lease;
mod memo;
pub(crate) mod platform;
pub mod reconcile;
mod status_writer;
