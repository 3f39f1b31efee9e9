//! Restarts of a member: its configuration has another name each time, and other settings.
//!
//! In: a member, and the number of its process. Out: the layout of its files, and its settings.
//!
//! Invariants:
//! * the name of a configuration returns after one other name, as when a change of settings is reverted;
//! * the configuration's directory cannot be written, so that memberships are stored with the data;
//! * only settings change in which members may differ.
//!
//! See also: starts with another membership (`scenarios::memberships`).

use std::path::Path;

use quorate_base::ServerId;
use quorate_core::replica::Settings;
use quorate_storage::{EnsembleFiles, Layout};

/// Returns the layout of a member's files for this process.
pub fn layout(me: ServerId, incarnation: u32, has_log_dir: bool) -> Layout {
    // There is no such directory, so that nothing can be written there.
    let static_file = Some(format!("/conf/zoo-{}.cfg", incarnation % 2).into());
    Layout {
        log_dir: if has_log_dir { "/log" } else { "/data" }.into(),
        ensemble: EnsembleFiles { me, static_file, dynamic_file: None },
        ..Layout::in_dir(Path::new("/data"), me)
    }
}

/// Returns the settings of a member for this process.
pub fn settings(settings: Settings, incarnation: u32) -> Settings {
    let mut settings = settings;
    if incarnation.is_multiple_of(2) {
        settings.zab.commit_log_count /= 2;
        settings.snapshots.txns = (settings.snapshots.txns / 2).max(2);
        settings.diff_per_mille /= 2;
    }
    settings
}
