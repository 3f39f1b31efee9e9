//! What the scenarios share: access to the cluster, clients, and reports.

pub mod checker;
pub mod cluster;
pub mod guide;
pub mod interposer;
pub mod report;
pub mod sessions;
pub mod transport;
