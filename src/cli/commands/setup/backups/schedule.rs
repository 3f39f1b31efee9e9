//! `quorate setup backup`: records the schedule in all folders.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use quorate_api::backup_schedule::{BackupSchedule, PERIOD_MINUTES_MIN};
use quorate_tools::backup::is_url;

use super::variables::{self, Variables};
use crate::commands::data_dirs::OutputFormat;
use crate::commands::setup::args::parse_directory;
use crate::commands::setup::files;
use crate::commands::setup::folders::{EnsembleFolders, Issuance};
use crate::commands::setup::member_dirs::MemberDirs;
use crate::commands::setup::next_steps::{print_deploy_step, report};
use crate::terminal::result_output::explain;

const DAY_MINUTES: u32 = 24 * 60;
const DEFAULT_KEEP: u32 = 7;

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// The administrator's folder.
    pub folder: PathBuf,
    /// A directory on the members' machines, `s3://BUCKET/PATH`, `gs://BUCKET/PATH` or `az://CONTAINER/PATH`.
    #[arg(value_parser = parse_destination)]
    destination: Option<String>,
    /// Save one backup in each such period, of at least 15m [default: 24h].
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    every: Option<u32>,
    /// Delete all but the newest N backups of this ensemble [default: 7].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Lines of NAME=VALUE with the bucket's credentials and settings. An empty file removes them.
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// End the schedule. The backups stay.
    #[arg(long, conflicts_with_all = ["destination", "every", "keep", "env_file"])]
    off: bool,
}

/// Sets, changes or ends the schedule.
pub fn change(mut folders: EnsembleFolders, args: &BackupArgs, form: OutputFormat) -> anyhow::Result<()> {
    let (schedule, text) =
        if args.off { (None, None) } else { wanted(&folders, args).map(|(new, text)| (Some(new), text))? };
    folders.check_settings(&[])?;

    // The stored roster must never need a file that is gone.
    if text.is_some() {
        variables::write(&folders.credentials.dir, text.as_deref())?;
    }
    folders.roster.backup.clone_from(&schedule);
    folders.write(Issuance::Missing)?;
    report(&folders, &[], form)?;

    let outcome = schedule.as_ref().map_or_else(|| "the members save no backups".to_owned(), describe);
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: {outcome}")?);
    }
    explain!(form, "changed all folders: {outcome}")?;
    match schedule {
        None => explain!(form, "the existing backups stay")?,
        Some(schedule) if !is_url(Path::new(&schedule.destination)) => {
            explain!(form, "unless the machines share that directory, each keeps its own backups there")?;
        }
        Some(schedule) if !schedule.has_variables => {
            eprintln!(
                "warning: without --env-file, the machines need an identity of their cloud for this bucket"
            );
        }
        Some(_) => {}
    }
    print_deploy_step(&folders, form)
}

/// Returns the schedule with the text of its variables. What `args` leave out stays: a default could delete backups.
fn wanted(folders: &EnsembleFolders, args: &BackupArgs) -> anyhow::Result<(BackupSchedule, Option<String>)> {
    let old = folders.roster.backup.as_ref();
    let destination = args.destination.as_ref().or(old.map(|old| &old.destination));
    let destination = destination.context("there is no schedule yet; name a directory or a bucket")?.clone();

    let (path, dirs) = (Path::new(&destination), MemberDirs::of(&folders.settings, Path::new("/")));
    ensure!(
        !path.starts_with(&dirs.data) && !path.starts_with(&dirs.log),
        "{destination} is in a data directory, and would be lost with it"
    );

    // The credentials of one cloud are of no use for another, or for a directory.
    let cloud = |destination: &str| destination.split_once("://").map(|(scheme, _)| scheme.to_owned());
    let text = match &args.env_file {
        Some(file) => read_variables(file)?,
        None if old.is_some_and(|old| cloud(&old.destination) == cloud(&destination)) => {
            variables::read(&folders.roster, &folders.credentials.dir).context("pass --env-file")?
        }
        None => None,
    };
    ensure!(text.is_none() || is_url(path), "--env-file is for a bucket");

    let period_minutes = args.every.or(old.map(|old| old.period_minutes)).unwrap_or(DAY_MINUTES);
    let keep = args.keep.or(old.map(|old| old.keep)).unwrap_or(DEFAULT_KEEP);
    Ok((BackupSchedule { destination, period_minutes, keep, has_variables: text.is_some() }, text))
}

/// Returns the text of a file of variables; `None` if it sets none. The file may be a pipe from a store of secrets.
fn read_variables(file: &Path) -> anyhow::Result<Option<String>> {
    let text = files::read_given(file, quorate_base::text::decode_strict)?;
    let variables = Variables::parse(&text).with_context(|| format!("cannot use {}", file.display()))?;
    Ok((!variables.0.is_empty()).then_some(text))
}

fn describe(schedule: &BackupSchedule) -> String {
    let BackupSchedule { destination, period_minutes: minutes, keep, .. } = schedule;
    let period = if minutes % 60 == 0 { format!("{}h", minutes / 60) } else { format!("{minutes}m") };
    format!("the members save a backup to {destination} every {period}, and keep {keep}")
}

/// Checks a schedule that was read from a folder, and may have been edited.
pub fn check(schedule: &BackupSchedule) -> anyhow::Result<()> {
    let BackupSchedule { destination, period_minutes, keep, .. } = schedule;
    parse_destination(destination)
        .map_err(|error| anyhow!("invalid destination {destination:?}: {error}"))?;
    ensure!(
        u64::from(*period_minutes) >= PERIOD_MINUTES_MIN && *keep > 0,
        "the backups need a period of at least {PERIOD_MINUTES_MIN} minutes, and one to keep"
    );
    Ok(())
}

fn parse_destination(text: &str) -> Result<String, String> {
    let Some((_, place)) = text.split_once("://") else { return parse_directory(text) };
    if !is_url(Path::new(text)) || place.is_empty() || place.starts_with('/') {
        return Err("expected s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH".to_owned());
    }

    // Everybody on a machine can read the destination.
    let has_login = place.split('/').next().is_some_and(|bucket| bucket.contains('@'));
    if has_login || text.contains(|char: char| char == '?' || char.is_control()) {
        return Err("expected only a bucket and a path; put credentials into --env-file".to_owned());
    }
    Ok(text.trim_end_matches('/').to_owned())
}

/// Returns the minutes in a period.
fn parse_period(text: &str) -> Result<u32, String> {
    match quorate_api::duration::parse(text).map(|period| (period.as_secs() / 60, period.as_secs() % 60)) {
        Some((minutes @ PERIOD_MINUTES_MIN.., 0)) => {
            u32::try_from(minutes).map_err(|error| error.to_string())
        }
        Some(_) | None => {
            Err(format!("expected at least {PERIOD_MINUTES_MIN}m in whole minutes, such as 6h or 1d"))
        }
    }
}
