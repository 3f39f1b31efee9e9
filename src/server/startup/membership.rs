//! The layout of this server's files, and the membership at its start.
//!
//! Invariants:
//! * the log names the effective membership and its file before any port opens;
//! * once the configuration of an ensemble overrides a stored membership, that one never becomes effective again by
//!   itself: a quorum of it may lack txns that were committed meanwhile.
//!
//! See also: the choice between memberships (`replica::membership`), reading and writing them (`storage`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::{info, warn};

use crate::config::ServerMode;
use crate::exit::Failure;
use crate::runtime::effect_executor::memberships_when_joined;
use crate::startup::load::{LoadedConfig, absolute};
use quorate_base::settings::keys;
use quorate_base::{EnsembleConfig, Recovered, SourceRecord};
use quorate_core::replica::Settings;
use quorate_core::replica::membership::{EffectiveMembership, MembershipSource};
use quorate_core::tree::Tree;
use quorate_datadir::member_disk::{MemberDisk, StartMembership};
use quorate_storage::stopped::is_member_disk;
use quorate_storage::{EnsembleFiles, FileSystem, Layout, Store};

/// Returns the layout of a server's files.
pub fn layout_of(LoadedConfig { config, raw, .. }: &LoadedConfig) -> Layout {
    let has_file = !config.file.as_os_str().is_empty();
    let is_ensemble = matches!(config.mode, ServerMode::Ensemble(_));
    Layout {
        data_dir: config.data_dir.clone(),
        log_dir: config.data_log_dir.clone(),
        ensemble: EnsembleFiles {
            me: config.id(),
            static_file: (has_file && is_ensemble).then(|| absolute(&config.file)),
            dynamic_file: raw.value(keys::DYNAMIC_CONFIG_FILE).map(absolute),
        },
    }
}

/// Returns the directories of this layout on this machine.
pub fn disk_of(layout: &Layout) -> MemberDisk {
    MemberDisk { disk: Arc::new(FileSystem), layout: layout.clone() }
}

/// Returns whether a server's disk has been a member's. An error of the disk is ignored here: the start reports it.
pub fn was_member(loaded: &LoadedConfig) -> bool {
    is_member_disk(&FileSystem, &layout_of(loaded)).unwrap_or(false)
}

/// Returns whether a server is configured as standalone, although its disk has been a member's.
pub fn has_left_ensemble(loaded: &LoadedConfig) -> bool {
    matches!(loaded.config.mode, ServerMode::Standalone) && was_member(loaded)
}

/// Determines and logs the effective membership at the start, and updates its files.
pub fn establish(
    layout: &Layout,
    settings: &Settings,
    store: &mut Store,
    recovered: &Recovered<Tree>,
) -> Result<EnsembleConfig, Failure> {
    let stored = store.membership_file().map(Path::to_owned);
    let name_of = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());

    let effective = EffectiveMembership::new(settings, recovered);
    let EffectiveMembership { ensemble, source, .. } = effective.map_err(|error| {
        let file = name_of(&stored).unwrap_or_default();
        Failure::InvalidData(format!("{file}: cannot read the stored membership: {error}"))
    })?;

    let files = &layout.ensemble;
    let configured = files.dynamic_file.clone().or(files.static_file.clone());
    let file = match source {
        MembershipSource::Alone => {
            info!(unused = name_of(&stored), "standalone by configuration");

            // The administrator may remove the file, to begin a new ensemble with this data.
            store.release_membership()?;
            return Ok(ensemble);
        }
        MembershipSource::Configuration => configured,
        MembershipSource::Stored => stored,
    };

    let members = ensemble.lines().join(" ");
    info!(file = name_of(&file), version = %ensemble.version, members, "effective membership");

    // The files are the only trace of a later membership, until a leader has sent it again.
    if StartMembership::new(settings, recovered).lost.is_some() {
        return Ok(ensemble);
    }

    // Bring the files in line with the effective membership.
    if source == MembershipSource::Stored && file != files.dynamic_file {
        // The file may have the name of an earlier configuration, and would then remain as an outdated copy.
        store.rewrite_membership()?;
    } else if let Some(unused) = store.mark_membership_unused()?.last() {
        // Renamed, so that it does not become effective when the configuration changes again.
        warn!(kept = %unused.display(), "stored membership set aside: the configuration takes precedence");
    }
    Ok(ensemble)
}

/// Returns the memberships on the disk, oldest first.
pub fn stored(recovered: &Recovered<Tree>, ensemble: &EnsembleConfig) -> Vec<EnsembleConfig> {
    let proposed = recovered.ensemble_proposed.as_deref().and_then(|text| EnsembleConfig::parse(text).ok());
    let joined = match &recovered.source {
        Some(SourceRecord::Joined { current, proposed }) => {
            memberships_when_joined(current, proposed.as_ref(), ensemble)
        }
        None | Some(SourceRecord::Following { .. } | SourceRecord::Left(_)) => Vec::new(),
    };
    joined.into_iter().chain([ensemble.clone()]).chain(proposed).collect()
}
