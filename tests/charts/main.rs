//! Tests of the Helm charts that need no cluster. `tests/charts/run` builds Helm and runs them.

mod helm;
mod openshift;
mod operator;
mod pod;
mod tables;
mod zookeeper;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
