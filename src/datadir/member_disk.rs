//! The disk of a server that does not run: its membership, what a recovery finds on it, and the changes of a recovery or a
//! restore.
//!
//! Invariants:
//! * no file is deleted;
//! * a disk that continues has no log of earlier epochs, so a member that returns gets a whole snapshot;
//! * files are reached only through [`Disk`], so that a simulator runs the same code.
//!
//! See also: the steps of a recovery (`tools::recovery`), the files (`storage::stopped`, `storage::restore`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::{
    Branch, DiskCondition, DroppedZxids, EnsembleConfig, Epoch, LineageId, Millis, Origin, Recovered,
    SourceRecord, Zxid,
};
use quorate_core::replica::Settings;
use quorate_core::replica::membership::{EffectiveMembership, MembershipSource};
use quorate_core::tree::Tree;
use quorate_storage::inspect::read_remains;
use quorate_storage::restore::{BackupInfo, Restored, preview, restore};
use quorate_storage::{Disk, Error, Layout, OnDamage, Options, lock_dirs, source_record, stopped};
use quorate_zab::{Reconfig, Standing};

use crate::snapshot::replay;
use quorate_api::date::compact;
use quorate_api::recovery::{DiskEvidence, Sessions};

/// Why a recovery must accept a disk that [would serve alone](MemberDisk::would_serve_alone).
const SERVES_ALONE: &str = "its disk is that of an ensemble's member, and the other members may have later writes. Stop them for \
    good, or keep this server away from them: once they meet, its data replaces theirs";

/// The directories of a server.
#[derive(Clone, Debug)]
pub struct MemberDisk {
    pub disk: Arc<dyn Disk>,
    pub layout: Layout,
}

/// The membership with which a server would start.
#[derive(Clone, Debug)]
pub struct StartMembership {
    pub effective: EffectiveMembership,
    /// The version of a later one, whose files are missing or damaged.
    pub lost: Option<Zxid>,
    /// Whether the server can get its data from another one.
    pub on_damage: OnDamage,
}

/// The choices of the administrator for a restore. They must be the same for every member.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// First epoch after the restore; `None` for the next multiple of 1,000.
    pub epoch: Option<Epoch>,
    /// Without `epoch`: the first epoch, unless the backup or the server has reached it.
    pub epoch_min: Epoch,
    /// End the sessions of the backup, and delete their ephemeral nodes.
    pub end_sessions: bool,
}

/// The files of a member that a recovery has read.
#[derive(Clone, Debug)]
pub struct ReadFiles {
    member: MemberDisk,
    membership: StartMembership,
    /// Whether its configuration has `quorate.follow`.
    has_source: bool,
    /// The time of the recovery, in seconds since 1970.
    now_seconds: i64,
}

/// The last txn and the digest of a backup's tree, before a restore ends its sessions.
#[derive(Clone, Copy, Debug)]
pub struct SavedTree {
    pub last: Zxid,
    pub digest: u64,
}

/// A stopped member on this machine.
pub struct StoppedMember<F> {
    pub disk: DiskEvidence,
    /// The highest epoch that it has accepted.
    pub accepted: Epoch,
    /// The last txn that a damaged disk is known to have had; otherwise 0.
    pub reached: Zxid,
    /// The longest session timeout that its configuration allows.
    pub session_timeout_max: Millis,
    /// What is damaged or missing, or may be.
    pub damage: Vec<String>,
    /// The file at whose damage the usable history ends.
    pub damaged_file: Option<PathBuf>,
    /// Empty if the variables of a container configure it.
    pub config_file: PathBuf,
    /// The lines that its configuration lacks for a membership with one voter.
    pub missing_lines: Vec<&'static str>,
    /// Whether its configuration has no user who may send a `reconfig`.
    pub lacks_super: bool,
    /// Whether it gives the other members their votes back by itself.
    pub has_auto_reconfig: bool,
    pub files: F,
}

impl<F> StoppedMember<F> {
    /// Returns where its settings are, for messages.
    pub fn settings_place(&self) -> String {
        match self.config_file.as_os_str().is_empty() {
            true => "the variable ZOO_CFG_EXTRA".to_owned(),
            false => self.config_file.display().to_string(),
        }
    }

    /// Returns the command that starts it, for messages.
    pub fn start_command(&self) -> String {
        match self.config_file.as_os_str().is_empty() {
            true => "docker compose up -d SERVICE  # or however you start its container".to_owned(),
            false => format!("quorate server {}", self.config_file.display()),
        }
    }
}

/// The changes that a recovery makes to the files of a stopped member. None of them deletes a file.
pub trait MemberFiles {
    type Error: std::error::Error + Send + Sync + 'static;

    /// Replaces the history with one snapshot of all that is usable of it, in this epoch or a later one.
    fn begin_epoch(&self, epoch: Epoch, sessions: Sessions) -> Result<(), Self::Error>;

    fn store_membership(&self, members: &EnsembleConfig) -> Result<(), Self::Error>;

    /// Repairs the files of the effective membership, if a later one is lost.
    fn keep_membership(&self) -> Result<(), Self::Error>;

    /// Sets the data aside, so that the member starts with an empty disk, in an ensemble that continues in this epoch.
    fn retire(&self, epoch: Epoch) -> Result<(), Self::Error>;
}

impl RestoreOptions {
    /// Ends the sessions of a backup's tree if that is wanted, and describes the result. Doing so twice changes nothing.
    fn apply(self, tree: &mut Tree, SavedTree { last, digest: saved_digest }: SavedTree) -> BackupInfo {
        let RestoreOptions { epoch, epoch_min, end_sessions } = self;
        if end_sessions {
            tree.end_sessions(last);
        }
        BackupInfo {
            digest: tree.image().digest(),
            saved_digest,
            last,
            epoch,
            epoch_min,
            origin: Origin::Restore,
        }
    }
}

impl StartMembership {
    /// Chooses between the configured membership and the stored one, as a start does.
    pub fn new<T>(settings: &Settings, recovered: &Recovered<T>) -> StartMembership {
        let effective =
            EffectiveMembership::new(settings, recovered).unwrap_or_else(|_| EffectiveMembership {
                ensemble: settings.ensemble.clone(),
                proposed: None,
                source: MembershipSource::Configuration,
            });

        let zab = &settings.zab;
        let uses_stored = effective.source != MembershipSource::Alone && zab.reconfig == Reconfig::Enabled;
        let lost = recovered.ensemble_lost.filter(|lost| uses_stored && *lost > effective.ensemble.version);

        // A server can start with a damaged disk only if another one can supply the data. A lost membership may have
        // named such servers.
        let has_peers = effective.ensemble.voters().any(|voter| voter.id != zab.id)
            || zab.source.is_some()
            || zab.standing == Standing::Guest
            || lost.is_some();
        StartMembership {
            effective,
            lost,
            on_damage: if has_peers { OnDamage::Report } else { OnDamage::Refuse },
        }
    }
}

impl MemberDisk {
    /// Returns the membership of the next start. An error of the disk is ignored here: the start reports it.
    pub fn membership(&self, settings: &Settings) -> StartMembership {
        let stored = stopped::stored_membership(&*self.disk, &self.layout).unwrap_or_default();
        let recovered = Recovered::<()> {
            ensemble_current: stored.current.map(|(text, _)| text),
            ensemble_proposed: stored.proposed,
            ensemble_lost: stored.lost,
            ..Recovered::default()
        };
        StartMembership::new(settings, &recovered)
    }

    /// Returns whether these settings let the disk of an ensemble's member serve without the other members: standalone,
    /// or as a quorum by itself. A damaged record shows nothing.
    pub fn would_serve_alone(&self, settings: &Settings) -> Result<bool, Error> {
        let StartMembership { effective, lost, .. } = self.membership(settings);
        let (disk, layout, zab) = (&*self.disk, &self.layout, &settings.zab);
        let is_sole_voter = effective.ensemble.is_quorum(&BTreeSet::from([zab.id]));
        let found = match effective.source {
            // A guest never votes, and a disk that has lost its membership has no vote.
            _ if zab.standing == Standing::Guest || lost.is_some() => Ok(false),
            MembershipSource::Alone => stopped::is_member_disk(disk, layout),
            // Without recorded peers, the disk may always have been that of the only voter.
            MembershipSource::Configuration | MembershipSource::Stored if is_sole_voter => {
                stopped::has_recorded_peers(disk, layout, effective.ensemble.version)
            }
            MembershipSource::Configuration | MembershipSource::Stored => Ok(false),
        };
        found.or_else(|error| if error.is_damage() { Ok(false) } else { Err(error) })
    }

    /// Reads the disk for a recovery, also a damaged one. `config_file` is named in its instructions.
    pub fn read(
        &self,
        settings: &Settings,
        options: &Options,
        config_file: &Path,
        now_seconds: i64,
    ) -> Result<StoppedMember<ReadFiles>, Error> {
        let membership = self.membership(settings);
        let options = Options { damage: membership.on_damage, ..options.clone() };
        let (found, damage) = read_remains(&*self.disk, &self.layout, &options, &Tree::contents())?;
        let (epochs, stored, reached) = (found.epochs, found.state.condition, found.reached);
        let history = found.state.lineage.map(|lineage| lineage.id);
        let tree = replay(found);

        let is_alone = self.would_serve_alone(settings)?;
        let condition = match stored {
            _ if membership.lost.is_some() => DiskCondition::Damaged,
            // It may lack txns that the other members have committed, or even all of them.
            DiskCondition::Complete if is_alone && tree.zxid() > Zxid::ZERO => DiskCondition::Incomplete,
            DiskCondition::Complete if is_alone => DiskCondition::Damaged,
            DiskCondition::Complete if tree.zxid() <= Zxid::ZERO => DiskCondition::Empty,
            stored => stored,
        };
        let lost = membership.lost.map(|version| format!("its membership of version {version} is lost"));
        let findings = lost.into_iter().chain(is_alone.then(|| SERVES_ALONE.to_owned()));
        let disk = DiskEvidence {
            id: settings.zab.id,
            place: self.layout.data_dir.display().to_string(),
            condition,
            has_leader: false,
            is_standby: self.is_standby(),
            epoch: epochs.current,
            last: tree.zxid(),
            history,
            time: tree.last_txn_ms().map(compact),
            members: membership.effective.ensemble.clone(),
            proposed: membership.effective.proposed.clone(),
        };

        // A single voter must not start as a standalone server, and only a reconfig gives the others their votes back.
        let lines = [
            (settings.zab.reconfig == Reconfig::Enabled, "reconfigEnabled=true"),
            (!settings.zab.standalone_enabled, "standaloneEnabled=false"),
        ];
        Ok(StoppedMember {
            disk,
            accepted: epochs.accepted.max(membership.lost.unwrap_or_default().epoch()),
            reached,
            session_timeout_max: settings.timeouts.max,
            damaged_file: match damage.as_ref().map(Error::cause) {
                Some(Error::Damaged { path, .. }) => Some(path.clone()),
                _ => None,
            },
            damage: damage.map(|damage| damage.to_string()).into_iter().chain(findings).collect(),
            config_file: config_file.to_owned(),
            missing_lines: lines.into_iter().filter(|(is_set, _)| !is_set).map(|(_, line)| line).collect(),
            lacks_super: false,
            has_auto_reconfig: false,
            files: ReadFiles {
                member: self.clone(),
                membership,
                has_source: settings.zab.source.is_some(),
                now_seconds,
            },
        })
    }

    /// Replaces the history with one snapshot of all that is usable of it, as a new and complete history in this epoch or a later
    /// one. A standby leaves its source.
    pub fn begin_epoch(&self, epoch: Epoch, sessions: Sessions) -> Result<Restored, Error> {
        let (disk, layout) = (&*self.disk, &self.layout);
        let (found, _) = read_remains(disk, layout, &Options::default(), &Tree::contents())?;
        let is_standby = self.is_standby();
        let is_faithful = found.state.condition != DiskCondition::WrongTree && found.snapshot.is_some();
        let (lineage, dropped, epoch_min) = (found.state.lineage, found.state.dropped.clone(), epoch);
        let mut tree = replay(found);

        // A tree that may be wrong continues no other disk, whose files must therefore be kept.
        let is_faithful = is_faithful && !tree.may_be_wrong();
        let predecessor = lineage.filter(|_| is_faithful).map(|lineage| lineage.id);
        let origin = Origin::Recovery(Branch { predecessor, zxid: tree.zxid() });

        // No txn records this. The other members get it with the snapshot, also those that have the same last txn.
        if sessions == Sessions::End {
            tree.repair_sessions();
            tree.end_sessions(tree.zxid());
        }

        let image = tree.image();
        let digest = image.digest();
        let copy =
            BackupInfo { digest, saved_digest: digest, last: tree.zxid(), epoch: None, epoch_min, origin };
        stopped::create_missing_dirs(disk, layout)?;
        let restored = restore(Arc::clone(&self.disk), layout, copy, &dropped, |out| image.write_body(out))?;
        if is_standby {
            stopped::leave_source(disk, layout, restored.zxid.epoch())?;
        }
        Ok(restored)
    }

    /// Replaces the history with the tree of a backup, whose last txn is `last`.
    pub fn restore(
        &self,
        tree: &mut Tree,
        saved: SavedTree,
        options: RestoreOptions,
    ) -> Result<Restored, Error> {
        let copy = options.apply(tree, saved);

        // After the sessions have ended, so that every version of this command gives a member the same digest.
        tree.repair_sessions();
        let image = tree.image();
        restore(Arc::clone(&self.disk), &self.layout, copy, &DroppedZxids::default(), |out| {
            image.write_body(out)
        })
    }

    /// Returns the first zxid and the history that [`MemberDisk::restore`] would begin. Changes no file.
    pub fn preview_restore(
        &self,
        tree: &mut Tree,
        saved: SavedTree,
        options: RestoreOptions,
    ) -> Result<(Zxid, LineageId), Error> {
        preview(&*self.disk, &self.layout, options.apply(tree, saved))
    }

    /// Returns whether the server has followed a source, and is not known to have left it.
    pub fn is_standby(&self) -> bool {
        !matches!(source_record(&*self.disk, &self.layout), Ok(None | Some(SourceRecord::Left(_))))
    }
}

impl ReadFiles {
    /// Records that a standby has left its source. Its record may be lost, and then only its configuration shows what it is.
    fn leave_source(&self, epoch: Epoch) -> Result<(), Error> {
        let MemberDisk { disk, layout } = &self.member;
        let has_no_record = matches!(source_record(&**disk, layout), Ok(None));
        if self.member.is_standby() || self.has_source && has_no_record {
            stopped::leave_source(&**disk, layout, epoch)?;
        }
        Ok(())
    }
}

impl MemberFiles for ReadFiles {
    type Error = Error;

    fn begin_epoch(&self, epoch: Epoch, sessions: Sessions) -> Result<(), Error> {
        let restored = self.member.begin_epoch(epoch, sessions)?;
        self.leave_source(restored.zxid.epoch())
    }

    fn store_membership(&self, members: &EnsembleConfig) -> Result<(), Error> {
        stopped::store_membership(&*self.member.disk, &self.member.layout, members)
    }

    fn keep_membership(&self) -> Result<(), Error> {
        let StartMembership { effective, lost, .. } = &self.membership;
        match (lost, effective.source) {
            (None, _) => Ok(()),
            (Some(_), MembershipSource::Stored) => self.store_membership(&effective.ensemble),
            (Some(_), MembershipSource::Configuration | MembershipSource::Alone) => {
                stopped::forget_membership(&*self.member.disk, &self.member.layout)
            }
        }
    }

    fn retire(&self, epoch: Epoch) -> Result<(), Error> {
        let MemberDisk { disk, layout } = &self.member;
        stopped::create_missing_dirs(&**disk, layout)?;
        let _locks = lock_dirs(&**disk, layout)?;
        stopped::retire(&**disk, layout, self.now_seconds, "another disk was recovered")?;
        self.leave_source(epoch)
    }
}
