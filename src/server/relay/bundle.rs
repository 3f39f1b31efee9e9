//! Reads an application's bundle, and follows its changes.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::renewal;
use super::state::Relay;
use quorate_base::text;
use quorate_client::connect_string::ConnectString;
use quorate_client::transport::Transport;
use quorate_relay::Bundle;
use quorate_security::Secret;

const READ_INTERVAL: Duration = Duration::from_secs(1);
const SECURE_SERVERS: &str = "secureConnectString";
const TRUSTED: &str = "ca.crt";

/// The contents of the files that a relay needs.
#[derive(Clone, PartialEq, Eq)]
pub struct BundleFiles {
    connect_string: String,
    user: String,
    password: String,
    /// `None` if the ensemble has no TLS.
    trusted: Option<Vec<u8>>,
}

impl BundleFiles {
    pub fn read(directory: &Path) -> Result<BundleFiles, String> {
        let unreadable = |name: &str, error: &dyn Display| {
            format!("cannot read {}: {error}", directory.join(name).display())
        };
        let missing = |name: &str| {
            format!(
                "{} is missing or empty; expected the directory of an application from quorate setup, or the Secret of a \
                 CoordinationTenant",
                directory.join(name).display()
            )
        };
        let read_optional = |name: &str| match std::fs::read(directory.join(name)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unreadable(name, &error)),
        };
        let read =
            |name: &str| read_optional(name)?.filter(|bytes| !bytes.is_empty()).ok_or_else(|| missing(name));
        let read_value = |name: &str, decode: fn(Vec<u8>) -> io::Result<String>| {
            let value = decode(read(name)?).map_err(|error| unreadable(name, &error))?;
            if value.is_empty() { Err(missing(name)) } else { Ok(value) }
        };

        // A connect string may have a line for each address.
        let has_tls = read_optional(SECURE_SERVERS)?.is_some();
        let servers = if has_tls { SECURE_SERVERS } else { "connectString" };
        Ok(BundleFiles {
            trusted: has_tls.then(|| read(TRUSTED)).transpose()?,
            connect_string: read_value(servers, |bytes| Ok(text::decode_strict(bytes)?.trim().to_owned()))?,
            user: read_value("username", text::decode_first_line)?,
            password: read_value("password", text::decode_first_line)?,
        })
    }

    /// Returns what the files in `directory` say.
    pub fn parse(&self, directory: &Path) -> Result<(Bundle, Transport), String> {
        let ConnectString { addresses, chroot } =
            ConnectString::parse(&self.connect_string).map_err(|error| error.to_string())?;
        let transport = match self.trusted {
            Some(_) => {
                Transport::of_pem(&directory.join(TRUSTED), None).map_err(|error| format!("{error:#}"))?
            }
            None => Transport::default(),
        };
        let login = (self.user.clone(), Secret::new(self.password.clone()));
        Ok((Bundle { user: self.user.clone(), chroot, addresses }, transport.with_user(Some(login))))
    }
}

/// Applies each change of the bundle that has lasted for two reads, since its files may be replaced one by one.
pub async fn follow(relay: Arc<Relay>, directory: PathBuf, files: BundleFiles) {
    let (mut handled, mut previous) = (Ok(files.clone()), Ok(files));
    let mut trial = JoinSet::new();
    loop {
        sleep(READ_INTERVAL).await;

        // On another thread, since a network file system may hang.
        let path = directory.clone();
        let Ok(read) = tokio::task::spawn_blocking(move || BundleFiles::read(&path)).await else { return };
        if std::mem::replace(&mut previous, read.clone()) != read || read == handled {
            continue;
        }

        handled = read.clone();
        match read.and_then(|files| files.parse(&directory)) {
            Ok((bundle, transport)) => {
                // This ends the probes with the last bundle, whose verdicts must not count for this one.
                trial.shutdown().await;
                relay.state().renew(bundle, transport);
                trial.spawn(renewal::try_bundle(Arc::clone(&relay)));
            }
            Err(error) => {
                warn!(error, "cannot read the changed bundle; keeping the previous one");
                relay.state().read_failure = Some(error);
            }
        }
    }
}
