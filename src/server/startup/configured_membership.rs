//! The membership in the configuration, which becomes effective again if a disk with a stored one is replaced.
//!
//! See also: where a membership is stored (`storage::dynamic_config`), the one at the start (`membership`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};
use tracing::warn;

use crate::config::{Config, ServerMode};
use crate::startup::load::absolute;
use quorate_base::{EnsembleConfig, ServerId};

pub struct ConfiguredMembership {
    /// Empty for a standalone server.
    pub members: EnsembleConfig,
    id: ServerId,
    /// `None` if all settings are arguments.
    file: Option<PathBuf>,
}

impl ConfiguredMembership {
    pub fn new(config: &Config) -> ConfiguredMembership {
        let members = match &config.mode {
            ServerMode::Standalone => EnsembleConfig::default(),
            ServerMode::Ensemble(mode) => mode.members.clone(),
        };
        let file = (!config.file.as_os_str().is_empty()).then(|| absolute(&config.file));
        ConfiguredMembership { members, id: config.id(), file }
    }

    /// Warns if this server would lead an empty tree beside the `effective` ensemble after the loss of its disk.
    pub fn warn_if_outgrown(&self, effective: &EnsembleConfig) {
        if self.is_outgrown(effective) {
            warn!(
                members = %effective.lines().join(" "),
                "the configuration is read-only, and makes this server a quorum by itself: with a new disk it would \
                 serve an empty tree beside the ensemble. Add the other members to the configuration"
            );
        }
    }

    pub fn is_voter(&self) -> bool {
        self.members.is_voter(self.id)
    }

    /// Returns whether a reconfig rewrites the configuration, which then no longer has these members.
    pub fn follows_reconfigs(&self) -> bool {
        self.file.as_deref().is_some_and(is_replaceable)
    }

    fn is_outgrown(&self, effective: &EnsembleConfig) -> bool {
        let alone = BTreeSet::from([self.id]);
        self.members.is_quorum(&alone) && !effective.is_quorum(&alone) && !self.follows_reconfigs()
    }
}

/// Returns whether a reconfig can rewrite `file`. Otherwise it stores the membership in `dataDir`.
fn is_replaceable(file: &Path) -> bool {
    // A file that is mounted read-only may be in a writable directory.
    file.parent().is_some_and(|dir| access(dir, AccessFlags::W_OK).is_ok())
        && access(file, AccessFlags::W_OK) != Err(nix::errno::Errno::EROFS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_single_voter_config_is_outgrown() {
        let one = EnsembleConfig::parse("server.1=a:1:2\nserver.2=b:1:2:observer").unwrap();
        let two = EnsembleConfig::parse("server.1=a:1:2\nserver.2=b:1:2").unwrap();
        let configured = |members: &EnsembleConfig, file| ConfiguredMembership {
            members: members.clone(),
            id: ServerId(1),
            file,
        };
        assert!(configured(&one, None).is_outgrown(&two));
        assert!(!configured(&one, None).is_outgrown(&one));
        assert!(!configured(&two, None).is_outgrown(&two));

        let dir = std::env::temp_dir();
        assert!(!configured(&one, Some(dir.join("zoo.cfg"))).is_outgrown(&two));
        assert!(configured(&one, Some(dir.join("no-such-directory/zoo.cfg"))).is_outgrown(&two));
    }
}
