//! The source of a server's configuration, which it leaves in the lock files of its directories.
//!
//! A tool that is given only one directory or one log file finds the other directory and the other members with it.
//! The source is only a hint: the directory may be a copy, so a reader checks that the configuration names it.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use crate::config::{ConfigError, RawConfig};
use crate::container::{Container, Survey};
use crate::exit::{Failure, in_file};
use crate::startup::load::{LoadedConfig, absolute};
use quorate_base::properties;
use quorate_base::settings::keys;
use quorate_storage::LOCK_FILE;

/// What a server that only variables configure writes instead of a path.
const CONTAINER_ALONE: &[u8] = b"container";
const CONTAINER_WITH_PEERS: &[u8] = b"container with peers";

/// Where a tool finds the settings of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    File(PathBuf),
    /// The variables and volumes of this process, as for `quorate server --container`.
    Container,
}

impl ConfigSource {
    /// Returns the settings as written, without validating them.
    pub fn read(&self) -> Result<RawConfig, Failure> {
        match self {
            ConfigSource::File(path) => {
                let text = fs::File::open(path)
                    .and_then(quorate_base::text::read)
                    .and_then(properties::decode)
                    .map_err(in_file(path))?;
                Ok(RawConfig::parse(&path.display().to_string(), &text)?)
            }
            ConfigSource::Container => {
                let container = Container::of_process()?;
                let of_file = container.file.clone().map(|file| ConfigSource::File(file).read());
                let mut raw = of_file.transpose()?.unwrap_or_default();
                container.add_to(&mut raw);
                Survey::of_process(&raw).check_volume()?;
                check_same_server(&raw)?;
                Ok(raw)
            }
        }
    }

    /// Returns the option by which tools select this source.
    pub fn to_option(&self) -> String {
        match self {
            ConfigSource::File(path) => format!("--config {}", path.display()),
            ConfigSource::Container => "--container".to_owned(),
        }
    }
}

/// Fails if a container lacks the settings of the server that has used its volume. A tool would take a member for a
/// standalone server, and ask no other member before it changes the data.
fn check_same_server(raw: &RawConfig) -> Result<(), Failure> {
    let is_bare = raw.file().is_empty() && !has_peers(raw);
    let Some(dir) = raw.value(keys::DATA_DIR).filter(|_| is_bare).map(Path::new) else { return Ok(()) };
    let text = match read(dir) {
        Some(ConfigSource::File(file)) => {
            format!("its last server has read {}: name that file instead of --container", file.display())
        }
        Some(ConfigSource::Container) if stored(dir) == CONTAINER_WITH_PEERS => {
            "its last server was in an ensemble: run this command with that server's variables, as `docker compose run` does"
                .to_owned()
        }
        Some(ConfigSource::Container) | None => return Ok(()),
    };
    Err(ConfigError::new(dir.to_string_lossy(), "", None, text).into())
}

/// Returns whether the settings name other servers.
pub(crate) fn has_peers(raw: &RawConfig) -> bool {
    raw.settings().filter(|setting| setting.key.starts_with("server.")).count() > 1
        || [keys::DYNAMIC_CONFIG_FILE, keys::FOLLOW, keys::GUEST_OF]
            .iter()
            .any(|key| raw.value(key).is_some())
}

/// Writes the source. The caller has the locks.
pub(crate) fn write(LoadedConfig { config, raw, container, .. }: &LoadedConfig) {
    let source = match container {
        _ if !config.file.as_os_str().is_empty() => absolute(&config.file).into_os_string().into_vec(),
        Some(_) if has_peers(raw) => CONTAINER_WITH_PEERS.to_vec(),
        Some(_) => CONTAINER_ALONE.to_vec(),
        None => Vec::new(),
    };
    for dir in [&config.data_dir, &config.data_log_dir].into_iter().filter(|dir| stored(dir) != source) {
        // A server with a full disk must start without it.
        drop(fs::write(dir.join(LOCK_FILE), &source));
    }
}

/// Returns the source of the last server that has used this directory; `None` if it is unknown.
pub fn read(dir: &Path) -> Option<ConfigSource> {
    match &stored(dir)[..] {
        [] => None,
        CONTAINER_ALONE | CONTAINER_WITH_PEERS => Some(ConfigSource::Container),
        path => Some(ConfigSource::File(OsString::from_vec(path.to_vec()).into())),
    }
}

fn stored(dir: &Path) -> Vec<u8> {
    fs::read(dir.join(LOCK_FILE)).unwrap_or_default()
}
