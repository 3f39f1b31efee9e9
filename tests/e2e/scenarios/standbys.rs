//! The `move-*` scenarios: an application migrates to standbys that follow a source ensemble and are then promoted.
//!
//! Invariants:
//! * the servers of the source ensemble need no setting for the migration.
//!
//! See also: the steps, with kazoo clients (`tests/e2e/moving.py`), the same without Kubernetes (`tests/system/apache`).

use std::time::Duration;

use crate::support::cluster;
use crate::support::report::Report;

const RUNNER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/run");
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/moving.py");

/// Runs a scenario of the script, which has limits of its own, and records the longest write that it prints.
pub async fn migrate(namespace: &str, scenario: &str, report: &Report) -> anyhow::Result<()> {
    for line in cluster::run(RUNNER, &["--python", SCRIPT, namespace, scenario], "").await?.lines() {
        report.log(line);
        let millis = line.strip_suffix(" ms").and_then(|text| text.rsplit(' ').next()?.parse().ok());
        let longest = Duration::from_millis(millis.unwrap_or(0));
        report.record_gaps(longest, longest);
    }
    Ok(())
}
