//! Stores the hashes of the logins that this server has loaded, so that it recognizes revoked ones after a restart.
//!
//! Invariants:
//! * a login is stored when it is loaded, since its password may be replaced while the server is down;
//! * a file that is damaged, or cannot be written, stops nothing: the server only forgets logins;
//! * it has a task of its own, so that a disk that hangs delays no revocation.
//!
//! See also: the text (`security::sasl::login_history`), its use (`net::client::revoked_sessions`).

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tracing::warn;

use quorate_security::sasl::DigestMd5;

/// How much of the file is read: enough for 250,000 users.
const READ_BYTES_MAX: u64 = 16 << 20;

pub struct LoginFile {
    path: PathBuf,
    users: Arc<DigestMd5>,
    /// The text of the file; empty if it must be written in any case.
    written: String,
    has_warned: bool,
}

impl LoginFile {
    /// Adds the logins in the file to the history of `users`.
    pub fn load(data_dir: &Path, users: Arc<DigestMd5>) -> LoginFile {
        let (path, mut bytes) = (data_dir.join("quorate-logins"), Vec::new());
        drop(File::open(&path).and_then(|file| file.take(READ_BYTES_MAX).read_to_end(&mut bytes)));
        let text = String::from_utf8_lossy(&bytes).into_owned();
        users.restore_history(&text);

        // Kubernetes opens the files of a volume to its `fsGroup` at each mount.
        let is_private = fs::metadata(&path).is_ok_and(|file| file.mode() & 0o077 == 0);
        LoginFile { path, users, written: if is_private { text } else { String::new() }, has_warned: false }
    }

    /// Updates the file now, and after each check of the users' files.
    pub async fn run(mut self, checked: Arc<Notify>) {
        loop {
            let updated = spawn_blocking(move || {
                self.update();
                self
            });
            let Ok(file) = updated.await else { return };
            self = file;
            checked.notified().await;
        }
    }

    fn update(&mut self) {
        let text = self.users.accepted().history_text();
        if text == self.written {
            return;
        }

        match replace_privately(&self.path, &text) {
            Ok(()) => (self.written, self.has_warned) = (text, false),
            Err(_) if self.has_warned => {}
            Err(error) => {
                warn!(file = %self.path.display(), %error, "cannot store the hashes of logins; retrying every second");
                self.has_warned = true;
            }
        }
    }
}

/// Replaces a file in one step by one that only its owner can read.
fn replace_privately(path: &Path, text: &str) -> io::Result<()> {
    // An existing file would keep its mode.
    let temporary = path.with_extension("tmp");
    drop(fs::remove_file(&temporary));

    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use quorate_security::Secret;
    use quorate_security::sasl::{CredentialState, Mechanism as _, SaslService, Users};

    /// Starts with this password for the user `shop`.
    fn start(dir: &Path, password: &str) -> LoginFile {
        let mut users = Users::default();
        users.add("shop", Secret::new(password));
        let mut file = LoginFile::load(dir, Arc::new(DigestMd5::new(SaslService::Clients, users)));
        file.update();
        file
    }

    fn is_revoked(file: &LoginFile, credential: &str) -> bool {
        file.users.check_credential(credential) == CredentialState::Revoked
    }

    #[test]
    fn damaged_or_readable_file_is_replaced_by_a_private_one() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["quorate-logins", "quorate-logins.tmp"] {
            fs::write(dir.path().join(name), b"\xff\0\n").unwrap();
        }

        let path = start(dir.path(), "old").path;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
        start(dir.path(), "old");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert!(is_revoked(&start(dir.path(), "new"), "shop:old"));
    }

    #[test]
    fn failed_write_keeps_the_file_and_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let first = start(dir.path(), "first");
        let obstacle = first.path.with_extension("tmp");
        fs::create_dir(&obstacle).unwrap();

        let mut second = start(dir.path(), "second");
        assert!(second.has_warned && is_revoked(&second, "shop:first"));
        assert_eq!(fs::read_to_string(&first.path).unwrap(), first.written);

        fs::remove_dir(&obstacle).unwrap();
        second.update();
        assert!(is_revoked(&start(dir.path(), "third"), "shop:second"));
    }
}
