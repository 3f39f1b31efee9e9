//! Starts Apache ZooKeeper or a Quorate program on this machine, measures it, and compares the results.

pub mod chart;
mod cpu_time;
mod delays;
pub mod loads;
mod lock_client;
pub mod measurements;
mod product;
mod rows;
mod security;
pub mod slices;
pub mod storms;
mod warm_up;

pub use delays::DelayArgs;
pub use product::{ConnectionFactory, EnsembleSetup, Product};
pub use rows::{Group, LEGEND, Rounds, Row, Value};
pub(crate) use security::Login;
pub use security::Security;

/// The message without `--zookeeper`: the source of the jars.
pub const JARS: &str = "--zookeeper DIR: the directory with Apache ZooKeeper's jars is missing. Use the folder lib of \
apache-zookeeper-3.10.0-bin.tar.gz from https://zookeeper.apache.org/releases.html, \
or org.apache.zookeeper:zookeeper:3.10.0 and its runtime dependencies from Maven Central; \
or use --baseline FILE to compare with another Quorate, or --only GROUP or --storm NAME to measure Quorate alone";
