//! Reads the configuration of a stopped server for `quorate recover`.
//!
//! See also: its disk (`datadir::member_disk`), the choice of the disk (`api::recovery`), the operator's orders
//! (`identity`).

use super::exit::Failure;
use crate::config::{ConfigError, ServerMode};
use crate::startup::check::check_writable;
use crate::startup::config_pointer::ConfigSource;
use crate::startup::load::load;
use crate::startup::loaded_data::options_of;
use crate::startup::membership::{disk_of, layout_of};
use crate::startup::settings;
use crate::{ServerArgs, clock};
use quorate_datadir::member_disk::ReadFiles;
use quorate_datadir::member_disk::StoppedMember;

/// Reads the configuration of a stopped server, and its disk, which this user must be allowed to change.
pub fn read_member(source: &ConfigSource) -> Result<StoppedMember<ReadFiles>, Failure> {
    let (config, place) = match source {
        ConfigSource::File(file) => (Some(file.clone()), file.display().to_string()),
        ConfigSource::Container => {
            // Fails if the variables are not those of the server that has used the volume.
            source.read()?;
            (None, "container".to_owned())
        }
    };
    let loaded =
        load(&ServerArgs { container: config.is_none(), config: config.clone(), ..ServerArgs::default() })?;
    let file = config.as_ref().unwrap_or(&loaded.config.file);
    let (settings, options) = (settings::of_replica(&loaded, None, None), options_of(&loaded.config));
    let member = disk_of(&layout_of(&loaded)).read(&settings, &options, file, clock::now().wall_ms / 1000);

    // A standalone server needs no quorum, so it has something to recover only if its disk is damaged or a member's.
    let is_intact = member.as_ref().ok().is_none_or(|member| member.damage.is_empty());
    if matches!(loaded.config.mode, ServerMode::Standalone) && is_intact {
        // A disk that could not be read may still be damaged.
        if let Err(error @ (quorate_storage::Error::Locked { .. } | quorate_storage::Error::Io { .. })) =
            member
        {
            return Err(error.into());
        }
        let expected = "the server.N lines of an ensemble: a standalone server needs no quorum";
        return Err(ConfigError::new(place, "", None, expected).into());
    }

    let mut member = member?;

    // Checked before the recovery changes anything.
    for dir in [&loaded.config.data_dir, &loaded.config.data_log_dir] {
        check_writable(dir)?;
        check_writable(&dir.join("version-2"))?;
    }

    let has_sasl_super =
        loaded.config.security.sasl.as_ref().is_some_and(|sasl| !sasl.super_users.is_empty());
    member.lacks_super = loaded.super_user.is_none() && !has_sasl_super && !loaded.config.access.skip_acl;
    member.has_auto_reconfig = loaded.config.pods.is_some();
    Ok(member)
}
