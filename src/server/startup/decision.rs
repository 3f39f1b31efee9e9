//! Decides whether a server may start on its disk, and what must happen to the disk first.
//!
//! Invariants:
//! * the decision only reads small files, so `--check` reaches the same one, even beside a running server;
//! * a disk of another ensemble or of another server is rejected before any of its files changes;
//! * the data of a retired disk is never used again: its files are moved into another directory;
//! * the disk of an ensemble's member serves alone only after a recovery, a restore or a `reconfig`;
//! * an empty disk votes only if the token names this server, this disk was never in sync with an ensemble, and no peer
//!   has shown that the ensemble has data.
//!
//! See also: the file of the identity (`identity`), a log on another volume (`log_volume`).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::clock;
use crate::config::{Config, ConfigError, IdentityFiles, ServerMode};
use crate::exit::{Failure, if_exists, in_file, in_written_file};
use crate::startup::identity::{self, DataContent, DiskIdentity, FILE, StartMode, content, read_optional};
use crate::startup::load::LoadedConfig;
use crate::startup::log_volume::{self, LogChange};
use crate::startup::membership::{disk_of, layout_of};
use crate::startup::{ordered_restore, settings};
use quorate_api::exit_message::FOREIGN_DISK;
use quorate_api::recovery::{RecoveryOrder, Sessions};
use quorate_api::restore::{DiskOrder, RestoreAction};
use quorate_base::text;
use quorate_base::{EnsembleConfig, Epoch, ServerId, SourceRecord};
use quorate_storage::undo_restore::refuse_unfinished;
use quorate_storage::{FileSystem, Layout, source_record, stopped};

/// Why the data of a disk that the operator has retired is set aside.
const RETIRED: &str = "this disk was retired";
/// Maximum length of an ensemble id, in bytes.
const ENSEMBLE_ID_BYTES_MAX: usize = 128;

/// What a start does before it opens the data.
pub struct StartDecision {
    /// `None` if the configuration names no identity files.
    disk: Option<DiskPlan>,
    /// Whether this server was a standby, and is promoted.
    has_left_source: bool,
}

struct DiskPlan {
    /// The identity with which the server starts.
    identity: DiskIdentity,
    /// The identity on the log's own volume.
    log_identity: Option<DiskIdentity>,
    change: DiskChange,
}

enum DiskChange {
    /// The disk gets its first identity.
    Create,
    /// Its data must not be used, for this reason. It gets a new identity.
    Retire(&'static str),
    Keep {
        /// The ensemble from which it was copied, or under whose id it is recovered or restored.
        former_id: Option<String>,
        /// The epoch in which a recovery lets it continue.
        recovery: Option<Epoch>,
        log: LogChange,
    },
}

impl StartDecision {
    /// Reads the disk. An error is the reason for which the server must not start.
    pub fn reach(loaded: &LoadedConfig) -> Result<StartDecision, Failure> {
        let (config, layout) = (&loaded.config, &layout_of(loaded));
        let disk = config.identity.as_ref().map(|files| DiskPlan::new(config, files)).transpose()?;

        // The files of a retired disk are moved away, so they refuse nothing.
        let is_retired = matches!(disk, Some(DiskPlan { change: DiskChange::Retire(_), .. }));
        let mut ensemble = EnsembleConfig::default();
        if !is_retired {
            refuse_unfinished(&FileSystem, layout)?;
            ensemble =
                disk_of(layout).membership(&settings::of_replica(loaded, None, None)).effective.ensemble;
        }

        // A disk that has ever followed a source has a record of it, and an unreadable one keeps its files as damaged. So
        // data without a record has another origin.
        let record = config.source.as_ref().map(|_| source_record(&FileSystem, layout));
        match &record {
            Some(Ok(None)) => check_new_standby(config, disk.as_ref())?,
            Some(Err(error)) if !error.is_damage() => return Err(error.clone().into()),
            Some(_) | None => {}
        }

        check_named(config, &ensemble)?;

        // A disk that the operator has copied or recovered begins another ensemble.
        let change = disk.as_ref().map(|plan| &plan.change);
        if !is_retired && !matches!(change, Some(DiskChange::Keep { former_id: Some(_), .. })) {
            check_not_alone(loaded, layout)?;
        }
        Ok(StartDecision { disk, has_left_source: matches!(record, Some(Ok(Some(SourceRecord::Left(_))))) })
    }

    /// Changes the disk. Returns its identity, if the configuration names identity files.
    pub fn execute(self, loaded: &LoadedConfig) -> Result<Option<DiskIdentity>, Failure> {
        if self.has_left_source {
            tracing::info!(
                "not following the ensemble in quorate.follow: this server is promoted. To follow one again, name an empty dataDir and dataLogDir, and keep {}",
                loaded.config.data_dir.display()
            );
        }
        self.disk.map(|plan| plan.execute(&loaded.config, &layout_of(loaded))).transpose()
    }
}

impl DiskPlan {
    /// The content of the disk decides how the server starts. An empty disk must not vote unless the bootstrap token allows
    /// it: the server may have acknowledged txns on a disk that was lost, and a quorum with its vote could elect a leader
    /// without them.
    fn new(config: &Config, files: &IdentityFiles) -> Result<DiskPlan, Failure> {
        let (ensemble_id, former_ids) = read_ensemble_ids(&files.ensemble_id)?;
        let mut content = content(&config.data_dir)?.max(content(&config.data_log_dir)?);
        let log_identity = log_volume::identity(config)?;

        let mut stored = identity::read(&config.data_dir.join(FILE))?;
        let change = match (&mut stored, &log_identity) {
            (Some(stored), log) => {
                judge_stored(stored, log.as_ref(), (&ensemble_id, &former_ids), (config, files))?
            }
            (None, Some(log)) if identity::content(&config.data_dir)? == DataContent::None => {
                check(log, &ensemble_id, config)?;

                // The log without its snapshots is not a complete history.
                DiskChange::Retire("the data volume is new, but the log volume is not")
            }
            // Data of unknown origin is neither used nor moved: someone must decide what it is.
            (None, _) if content != DataContent::None => {
                return Err(Failure::WrongEnsemble(format!(
                    "{} holds data but no identity, so it is not known to belong to the ensemble {ensemble_id:?}: \
                     name another dataDir, or write {} if it does",
                    config.data_dir.display(),
                    config.data_dir.join(FILE).display()
                )));
            }
            (None, _) => DiskChange::Create,
        };

        let bootstrap_voters = bootstrap_voters(files)?;
        let has_token = bootstrap_voters.contains(&config.id());
        let kept = stored.filter(|_| matches!(change, DiskChange::Keep { .. }));
        let mut identity = kept.unwrap_or_else(|| DiskIdentity::new(ensemble_id, config));

        // A retired disk records that it is no new one. But the operator orders a restore by retiring empty disks and
        // issuing a new token, which must then count.
        if let DiskChange::Retire(reason) = change {
            identity.initialised = !(reason == RETIRED && content == DataContent::None && has_token);
            content = DataContent::None;
        }

        // The token counts only for a disk that has never seen the ensemble's data.
        let is_new = !identity.initialised && !identity.is_behind;
        identity.mode = match content {
            DataContent::Data => StartMode::Resume,
            // A standalone server has the empty tree until its first txn.
            DataContent::EmptyTree if identity.initialised && !identity.is_behind => StartMode::Resume,
            DataContent::EmptyTree | DataContent::None if is_new && has_token => StartMode::Bootstrap,
            DataContent::EmptyTree | DataContent::None => StartMode::Join,
        };
        if identity.mode == StartMode::Bootstrap {
            identity.electorate = bootstrap_voters;
        }
        Ok(DiskPlan { identity, log_identity, change })
    }

    /// Each change of the data precedes that of the identity, so that an interrupted start decides the same again.
    fn execute(self, config: &Config, layout: &Layout) -> Result<DiskIdentity, Failure> {
        let DiskPlan { mut identity, log_identity, change } = self;
        let store = |identity: &DiskIdentity| {
            quorate_storage::create_data_dir(&config.data_dir)
                .and_then(|()| identity.store())
                .map_err(in_written_file(&identity.path))
        };

        match change {
            DiskChange::Create => store(&identity)?,
            DiskChange::Retire(reason) => {
                stopped::retire(&FileSystem, layout, clock::now().wall_ms / 1000, reason)?;
                store(&identity)?;
            }
            DiskChange::Keep { former_id, recovery, log } => {
                if let Some(epoch) = recovery {
                    let first = disk_of(layout).begin_epoch(epoch, Sessions::End)?.zxid;
                    tracing::warn!(%first, "recovery: this disk continues in a new epoch");
                } else if let Some(from) = &former_id {
                    tracing::info!(from, to = identity.ensemble_id, "ensemble id replaced");
                }
                if former_id.is_some() {
                    store(&identity)?;
                    ordered_restore::remove_staged(&config.data_dir);
                }
                log.apply(&identity, log_identity.as_ref(), config, layout)?;
            }
        }
        log_volume::record_volume(&mut identity, log_identity.as_ref(), config)?;

        if identity.mode != StartMode::Bootstrap {
            ignore_initialize(config)?;
        }
        Ok(identity)
    }
}

/// Decides about a disk that has an identity. A copied, recovered or restored one gets the current ensemble id in `stored`.
fn judge_stored(
    stored: &mut DiskIdentity,
    log: Option<&DiskIdentity>,
    (ensemble_id, former_ids): (&str, &[String]),
    (config, files): (&Config, &IdentityFiles),
) -> Result<DiskChange, Failure> {
    // `ordered_restore` has changed the data already, so the disk only lacks the new id, as a copy does.
    let is_copy = match disk_order(files, stored)? {
        Some(DiskOrder::Retire) => {
            return Ok(DiskChange::Retire("the ensemble was restored without this disk"));
        }
        Some(DiskOrder::Apply(order)) => {
            if matches!(order.action, RestoreAction::Restore { .. }) {
                (stored.initialised, stored.is_behind) = (true, false);
            }
            true
        }
        None => former_ids.contains(&stored.ensemble_id),
    };

    // An order applies only to a disk that still has the id from before the recovery.
    let text = read_optional(files.retired.as_deref())?;
    let is_for_disk =
        |order: &RecoveryOrder| order.ensemble_id == stored.ensemble_id && order.ensemble_id != ensemble_id;
    let recovery = match text.lines().filter_map(RecoveryOrder::parse).find(is_for_disk).filter(|_| !is_copy)
    {
        Some(order) if order.kept != stored.incarnation => {
            return Ok(DiskChange::Retire("the ensemble was recovered from another disk"));
        }
        order => order.map(|order| order.epoch),
    };
    if recovery.is_some() {
        (stored.initialised, stored.is_behind) = (true, false);
    }
    let former_id = (is_copy || recovery.is_some())
        .then(|| std::mem::replace(&mut stored.ensemble_id, ensemble_id.to_owned()));

    // Checked first, since the data of another ensemble must stay where it is.
    check(stored, ensemble_id, config)?;
    if is_retired(files, stored)? {
        return Ok(DiskChange::Retire(RETIRED));
    }

    Ok(match LogChange::of(stored, log, config)? {
        // A recovery accepts the data without its log.
        LogChange::Missing | LogChange::Lost if recovery.is_some() => {
            DiskChange::Keep { former_id, recovery, log: LogChange::None }
        }
        LogChange::Missing => DiskChange::Retire("the log volume is new"),
        LogChange::Foreign => DiskChange::Retire("the log volume belongs to another data volume"),
        log @ (LogChange::None | LogChange::Lost | LogChange::Move(_) | LogChange::RemoveCopies(_)) => {
            DiskChange::Keep { former_id, recovery, log }
        }
    })
}

/// Refuses to follow another ensemble with a disk whose data is not from one, since following would replace it.
fn check_new_standby(config: &Config, plan: Option<&DiskPlan>) -> Result<(), Failure> {
    let has_backup = config.identity.as_ref().is_some_and(|files| files.restore.is_some());
    if has_backup && plan.is_some_and(|plan| plan.identity.mode == StartMode::Bootstrap) {
        return Err(Failure::WrongEnsemble(
            "following another ensemble would replace the backup in quorate.restore; remove that key or quorate.follow"
                .to_owned(),
        ));
    }
    if plan.is_some_and(|plan| matches!(plan.change, DiskChange::Retire(_))) {
        return Ok(());
    }

    for dir in [&config.data_dir, &config.data_log_dir] {
        if content(dir)? == DataContent::Data {
            return Err(Failure::WrongEnsemble(format!(
                "{} has data, which following another ensemble would replace. To serve this data, for example after a restore, \
                 remove quorate.follow. To follow, name an empty dataDir and dataLogDir",
                dir.display()
            )));
        }
    }
    Ok(())
}

/// Rejects an id that no membership contains: the disk, or `myid`, belongs to another server.
fn check_named(config: &Config, ensemble: &EnsembleConfig) -> Result<(), Failure> {
    let ServerMode::Ensemble(mode) = &config.mode else { return Ok(()) };
    let is_named = [ensemble, &mode.members].iter().any(|ensemble| ensemble.members.contains_key(&mode.id));
    // A standby without members will be standalone.
    if is_named || config.guest.is_some() || mode.members.members.is_empty() {
        return Ok(());
    }
    let location = config.data_dir.join("myid").display().to_string();
    let expected = "the id of a server that has a server.N line";
    Err(ConfigError::new(location, "myid", Some(&mode.id.to_string()), expected).into())
}

/// Refuses to serve the disk of an ensemble's member without the other members. It may lack their writes, and they would
/// lack its own, so one side would lose acknowledged writes when they meet again.
fn check_not_alone(loaded: &LoadedConfig, layout: &Layout) -> Result<(), Failure> {
    if !disk_of(layout).would_serve_alone(&settings::of_replica(loaded, None, None))? {
        return Ok(());
    }

    let config = &loaded.config;
    let role = match config.mode {
        // Its history has left that of the ensemble already, and it may be the only one that is in use.
        ServerMode::Standalone if stopped::has_run_standalone(&FileSystem, layout)? => return Ok(()),
        ServerMode::Standalone => "a standalone server",
        ServerMode::Ensemble(_) => "a quorum by itself",
    };
    let command = recover_command(loaded);
    Err(Failure::WrongEnsemble(format!(
        "{} has the data of an ensemble's member, but the configuration makes this server {role}, so writes could be \
         lost. If the ensemble still exists, put its server.N lines back. To continue with this disk alone, stop all \
         members, and run {command}",
        config.data_dir.display()
    )))
}

/// Returns the recovery after which a member's disk serves alone. That command reads no settings from its command line.
fn recover_command(LoadedConfig { raw, container, .. }: &LoadedConfig) -> String {
    let has_file = !raw.file().is_empty();
    if raw.has_arguments() || (!has_file && container.is_none()) {
        return "`quorate recover FILE`, with these settings in FILE".to_owned();
    }
    match container {
        // Without a file and without peers, the tool refuses the volume of a member (`check_same_server`).
        Some(_) if !has_file => {
            "`quorate recover --container` with this container's former variables, and with \
             ZOO_CFG_EXTRA='reconfigEnabled=true standaloneEnabled=false'"
                .to_owned()
        }
        Some(_) => "`quorate recover --container`".to_owned(),
        None => format!("`quorate recover {}`", raw.file()),
    }
}

/// Removes ZooKeeper's file `initialize`, which lets an empty disk vote. On a disk with an identity only the token
/// does.
fn ignore_initialize(config: &Config) -> Result<(), Failure> {
    let path = config.data_log_dir.join("initialize");
    if if_exists(&path, std::fs::remove_file(&path))?.is_some() {
        tracing::warn!(file = %path.display(), "ignoring the file: only the bootstrap token lets an empty disk vote");
    }
    Ok(())
}

/// Returns an error if the disk belongs to another ensemble or another server.
fn check(stored: &DiskIdentity, ensemble_id: &str, config: &Config) -> Result<(), Failure> {
    let path = stored.path.display();
    if stored.ensemble_id != ensemble_id {
        let found = &stored.ensemble_id;
        return Err(Failure::WrongEnsemble(format!(
            "{path}: {FOREIGN_DISK}{found:?}, expected {ensemble_id:?}"
        )));
    }
    if stored.id != config.id() {
        return Err(Failure::WrongEnsemble(format!(
            "{path}: this disk belongs to server {}, expected {}",
            stored.id,
            config.id()
        )));
    }
    Ok(())
}

/// Reads the ensemble's id from the first line, and from the others the ids of ensembles whose copied disks it accepts.
fn read_ensemble_ids(path: &Path) -> Result<(String, Vec<String>), Failure> {
    let text = std::fs::File::open(path)
        .and_then(text::read)
        .and_then(text::decode_strict)
        .map_err(in_file(path))?;
    let id = text.lines().next().unwrap_or_default().trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if id.is_empty() || id.len() > ENSEMBLE_ID_BYTES_MAX || !id.chars().all(is_allowed) {
        let source = io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "found {id:?}, expected an id of at most {ENSEMBLE_ID_BYTES_MAX} letters, digits, -, _ and ."
            ),
        );
        return Err(in_file(path)(source));
    }

    let former_ids = text.lines().skip(1).map(|id| id.trim().to_owned()).filter(|id| !id.is_empty());
    Ok((id.to_owned(), former_ids.collect()))
}

/// Returns the servers that may vote with an empty disk: the ids after the bootstrap token.
fn bootstrap_voters(files: &IdentityFiles) -> Result<BTreeSet<ServerId>, Failure> {
    // The first word is the token itself.
    let text = read_optional(files.bootstrap_token.as_deref())?;
    let words = text.split([' ', ',', '\n', '\t', '\r']).filter(|word| !word.is_empty());
    Ok(words.skip(1).filter_map(|word| word.parse().ok().map(ServerId)).collect())
}

/// Returns what the operator's restores mean for this disk; `None` if it has missed none.
pub(super) fn disk_order(files: &IdentityFiles, stored: &DiskIdentity) -> Result<Option<DiskOrder>, Failure> {
    let text = read_optional(files.retired.as_deref())?;
    let Some(order) = DiskOrder::find(&text, &stored.ensemble_id, &stored.incarnation) else {
        return Ok(None);
    };
    Ok(Some(if is_retired(files, stored)? { DiskOrder::Retire } else { order }))
}

/// Returns whether the operator retired this disk.
fn is_retired(files: &IdentityFiles, stored: &DiskIdentity) -> Result<bool, Failure> {
    let text = read_optional(files.retired.as_deref())?;
    let any_of_server = format!("id={}", stored.id);
    Ok(text.lines().map(str::trim).any(|line| line == stored.incarnation || line == any_of_server))
}
