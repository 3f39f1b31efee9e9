//! The checks of all machines before the first change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::UNIX_EPOCH;

use anyhow::ensure;
use quorate_base::Address;

use super::args::DeployArgs;
use super::fleet::{Fleet, Reports};
use super::state::Goal;
use crate::commands::setup::agent::protocol::{ClosedPort, Request};
use crate::commands::setup::roster::{ELECTION_PORT, QUORUM_PORT};
use crate::terminal::activity::during;

/// The largest difference between a machine's clock and this one's.
const CLOCK_SECONDS_MAX: u64 = 60;
const PORTS: [u16; 2] = [QUORUM_PORT, ELECTION_PORT];

/// Checks the chosen machines, and offers each the program that it needs. Returns the first failure of each.
pub fn check_all(fleet: &mut Fleet, goal: &Goal, args: &DeployArgs) -> anyhow::Result<BTreeMap<u8, String>> {
    let asked = UNIX_EPOCH.elapsed()?.as_secs();
    let reports = fleet.reports();
    let own_time = asked..=UNIX_EPOCH.elapsed()?.as_secs();

    let mut failures = BTreeMap::new();
    for &id in &goal.chosen {
        let Some(Ok(report)) = reports.get(&id) else { continue };
        let mut check = || {
            check_clock(report.time, &own_time)?;
            if goal.is_upgrade || report.program.installed.is_none() {
                during("copying the program", || fleet.offer(id, &reports, args))?;
            }
            fleet.call::<()>(id, &Request::Check)
        };
        failures.extend(check().err().map(|error| (id, format!("{error:#}"))));
    }
    if failures.is_empty() {
        failures = check_ports(fleet, goal, &reports);
    }
    Ok(failures)
}

/// Compares a machine's `time` with this machine's before the request and after the reply.
fn check_clock(time: u64, own: &RangeInclusive<u64>) -> anyhow::Result<()> {
    let (ahead, behind) = (time.saturating_sub(*own.end()), own.start().saturating_sub(time));
    let direction = if ahead > 0 { "ahead of" } else { "behind" };
    let difference = ahead.max(behind);
    ensure!(
        difference <= CLOCK_SECONDS_MAX,
        "its clock is {difference} s {direction} this machine's; correct the wrong one"
    );
    Ok(())
}

/// Checks that each new machine and the others reach each other's quorum and election ports.
fn check_ports(fleet: &mut Fleet, goal: &Goal, reports: &Reports) -> BTreeMap<u8, String> {
    let is_new = |id: &u8| matches!(reports.get(id), Some(Ok(report)) if !report.is_installed);
    let new = BTreeSet::from_iter(goal.chosen.iter().copied().filter(is_new));
    let mut failures = BTreeMap::new();
    for &id in &new {
        let listening = fleet.call::<()>(id, &Request::Listen { ports: PORTS.into() });
        failures.extend(listening.err().map(|error| (id, format!("{error:#}"))));
    }

    let usable = Vec::from_iter(reports.iter().filter(|(_, report)| report.is_ok()).map(|(id, _)| *id));
    let pairs = usable.iter().flat_map(|from| usable.iter().map(move |to| (*from, *to)));
    for (from, to) in pairs.filter(|(from, to)| from != to && (new.contains(from) || new.contains(to))) {
        let addresses = PORTS.map(|port| Address { host: goal.host(to).to_owned(), port }.to_string()).into();
        let closed: Vec<ClosedPort> = fleet.call(from, &Request::Dial { addresses }).unwrap_or_default();

        // Only a new machine is known to listen.
        if let Some(ClosedPort { address, error, .. }) =
            closed.iter().find(|it| !it.is_refused || new.contains(&to))
        {
            let failure = format!(
                "{} cannot connect to {address}: {error}; open that port for the members",
                goal.host(from)
            );
            failures.entry(if new.contains(&to) { to } else { from }).or_insert(failure);
        }
    }

    for &id in &new {
        drop(fleet.call::<()>(id, &Request::Listen { ports: Vec::new() }));
    }
    failures
}
