//! `quorate deploy`: makes the machines as the administrator's folder describes them.
//!
//! Invariants:
//! * all machines are checked before one is changed;
//! * progress is read from the machines, so a run that was interrupted is finished by the next one;
//! * it never deletes data, recovers an ensemble, or installs an older folder.
//!
//! See also: the decisions (`plan`), the part on a machine (`agent`).

mod args;
mod checks;
mod fleet;
mod jobs;
pub mod pending;
mod plan;
mod probe;
mod proof;
mod restore;
mod run;
mod source;
mod ssh;
mod state;
mod step;
mod summary;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::error::ErrorKind;
use quorate_tools::status::overview::EnsembleOverview;

pub use args::DeployArgs;
use fleet::Fleet;
use pending::{FirstDay, PendingJobs};
use restore::CheckedBackup;
use run::Run;
use source::Source;
use state::{Facts, Goal};

/// Runs `quorate deploy`.
pub fn run(args: &DeployArgs) -> anyhow::Result<ExitCode> {
    let (admin, _lock) = source::find_folder(args)?;
    let source = if args.confirm.dry_run { Source::read(&admin) } else { Source::update(&admin, |_| {}) }?;
    let mut goal = goal_of(&source, args);
    let backup = args.restore.as_deref().map(CheckedBackup::read).transpose()?;
    goal.restore = backup.as_ref().map(|backup| backup.wanted.clone());

    let mut fleet = Fleet::connect(&source, args).context("nothing was changed")?;
    let failed_checks = checks::check_all(&mut fleet, &goal, args)?;
    let mut run = Run {
        args,
        endpoint: source.endpoint.clone(),
        source,
        fleet,
        backup,
        goal,
        facts: Facts { failed_checks, ..Facts::default() },
        overview: EnsembleOverview {
            rows: Vec::new(),
            ensemble: None,
            source: Vec::new(),
            old_leaders: Vec::new(),
        },
        patience: Duration::ZERO,
        taken: Default::default(),
        has_new_servers: false,
    };
    run.observe()?;

    // Standbys have the tenants of their source, and no membership of their own to change.
    if run.facts.ensemble.is_standby {
        run.goal.jobs = without_ensemble_jobs(&run.goal.jobs);
    }
    let first = plan::plan(&run.goal, &run.facts);
    let lines = run.print_plan(&first);
    if args.confirm.dry_run {
        return run.print_end(Ok(first), &lines);
    }

    if args.machines_only {
        run.leave_members_to_user()?;
    }
    let result = run.finish();
    run.observe()?;
    run.tidy_up()?;
    run.print_end(result, &lines)
}

/// Exits with a usage error if the arguments name a host that is no member.
fn goal_of(source: &Source, args: &DeployArgs) -> Goal {
    let members = source.roster.members.clone();
    let hosts = Vec::from_iter(members.iter().map(|member| member.host.as_str()));
    if let Some(host) = args.hosts.iter().chain(&args.skip).find(|host| !hosts.contains(&host.as_str())) {
        let message = format!("{host} is not among the members: {}\n", hosts.join(", "));
        clap::Error::raw(ErrorKind::InvalidValue, message).exit();
    }

    let is_chosen = |host| (args.hosts.is_empty() || args.hosts.contains(host)) && !args.skip.contains(host);
    let jobs = match args.machines_only {
        true => PendingJobs { first_day: FirstDay::Over, ..without_ensemble_jobs(&source.jobs) },
        false => source.jobs.clone(),
    };
    Goal {
        chosen: members.iter().filter(|member| is_chosen(&member.host)).map(|member| member.id).collect(),
        members: members.clone(),
        jobs,
        may_start: args.start,
        may_change_members: !args.machines_only,
        has_backup_schedule: source.roster.backup.is_some(),
        skips_backup: args.no_backup,
        is_upgrade: args.upgrade.is_some(),
        restore: None,
    }
}

fn without_ensemble_jobs(jobs: &PendingJobs) -> PendingJobs {
    let (tenants, joining, leaving) = Default::default();
    PendingJobs { tenants, joining, leaving, ..jobs.clone() }
}
