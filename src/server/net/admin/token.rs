//! The token of the admin port: that of `quorate.adminTokenFile`, or else a new one for each start.
//!
//! Invariants:
//! * a request reads no file, which may be on a volume that hangs;
//! * tokens are compared in constant time;
//! * a generated token is valid only once it is in a file that no other user can read, and only in this process. So a
//!   copy of the volume has no valid token.
//!
//! See also: the other credentials (`access`, `commands::authorization`), the proof (`security::local_token`).

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use tracing::warn;

use crate::net::lock;
use quorate_base::text;
use quorate_security::local_token::{self, ConnectionEnds};
use quorate_security::{backup_token, is_same_secret};

/// The token of the admin port.
#[derive(Debug)]
pub struct AdminToken {
    file: PathBuf,
    origin: TokenOrigin,
    /// The last token read from the file, or written to it. It stays valid while the file cannot be read.
    current: Mutex<Option<String>>,
}

/// Who writes the file of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenOrigin {
    Administrator,
    Server,
}

impl AdminToken {
    /// Reads the token from the first line of a file.
    pub fn load(file: &Path) -> io::Result<AdminToken> {
        let current = Mutex::new(Some(first_line(file)?));
        Ok(AdminToken { file: file.to_owned(), origin: TokenOrigin::Administrator, current })
    }

    /// Creates the token of a server that has none configured. It accepts nothing before [`generate`](Self::generate).
    pub fn in_data_dir(data_dir: &Path) -> AdminToken {
        let file = data_dir.join(local_token::FILE_NAME);
        AdminToken { file, origin: TokenOrigin::Server, current: Mutex::new(None) }
    }

    /// Creates a token without a file.
    #[cfg(test)]
    pub(super) fn of(token: &str) -> AdminToken {
        let current = Mutex::new(Some(token.to_owned()));
        AdminToken { file: PathBuf::new(), origin: TokenOrigin::Administrator, current }
    }

    /// Writes a new token, unless one is configured. The caller has the lock of the directory.
    pub fn generate(&self) {
        let Some(file) = self.generated_file() else { return };
        let token = local_token::generate();
        match write_private(file, &token) {
            Ok(()) => *lock(&self.current) = Some(token),
            // A server with a full disk must start.
            Err(error) => warn!(
                file = %file.display(), %error,
                "cannot write the admin token; tools need the password of super until a restart, or set quorate.adminTokenFile"
            ),
        }
    }

    /// Returns the file of the token, if the server writes it itself.
    pub fn generated_file(&self) -> Option<&Path> {
        (self.origin == TokenOrigin::Server).then_some(&self.file)
    }

    /// Returns whether an administrator writes the file, and not the server.
    pub fn is_configured(&self) -> bool {
        self.origin == TokenOrigin::Administrator
    }

    /// Reads a configured file again, so that the token can be replaced without a restart. Returns whether it has changed.
    pub fn reload(&self) -> bool {
        if !self.is_configured() {
            return false;
        }
        let Ok(token) = first_line(&self.file) else { return false };
        lock(&self.current).replace(token.clone()) != Some(token)
    }

    /// Returns whether a request on this connection has the token, or the proof of a generated one.
    pub(super) fn permits_all(&self, headers: &HeaderMap, ends: ConnectionEnds) -> bool {
        // A configured token outlives the process, so a proof that another listener has collected would count later.
        self.is_in(headers, |token| format!("Bearer {token}"))
            || self.origin == TokenOrigin::Server
                && self.is_in(headers, |token| local_token::proof(token, ends))
    }

    /// Returns whether a request has the token for backups.
    pub(super) fn permits_backup(&self, headers: &HeaderMap) -> bool {
        self.is_in(headers, |token| format!("Bearer {}", backup_token(token)))
    }

    /// Returns whether the header `Authorization` is what `to_header` makes of the token.
    fn is_in(&self, headers: &HeaderMap, to_header: impl FnOnce(&str) -> String) -> bool {
        let Some(presented) = headers.get(AUTHORIZATION) else { return false };
        let expected = lock(&self.current).as_deref().map(to_header);
        expected.is_some_and(|expected| is_same_secret(presented.as_bytes(), expected.as_bytes()))
    }
}

/// Replaces `path` by a file with this token, which only its owner can read.
fn write_private(path: &Path, token: &str) -> io::Result<()> {
    // The old file may be a link, have another mode, or be open in another process. If it stays, the next call fails.
    drop(fs::remove_file(path));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    if file.metadata()?.mode() & 0o077 != 0 {
        return Err(io::Error::other("the file system lets other users read it"));
    }
    file.write_all(format!("{token}\n").as_bytes())
}

fn first_line(file: &Path) -> io::Result<String> {
    let token =
        fs::File::open(file).and_then(text::read).and_then(text::decode_first_line)?.trim().to_owned();
    if token.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the first line is empty, expected a token"));
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(value: &str) -> HeaderMap {
        HeaderMap::from_iter([(AUTHORIZATION, value.parse().expect("a valid header value"))])
    }

    fn ends(client: u16, server: u16) -> ConnectionEnds {
        ConnectionEnds { client: ([127, 0, 0, 1], client).into(), server: ([127, 0, 0, 1], server).into() }
    }

    #[test]
    fn proof_counts_only_on_its_connection_and_for_a_generated_token() {
        let dir = tempfile::tempdir().expect("a directory");
        let token = AdminToken::in_data_dir(dir.path());
        token.generate();
        let file = token.generated_file().expect("the server writes it");
        let proof = headers(&local_token::proof(&first_line(file).expect("written"), ends(1, 2)));

        assert!(token.permits_all(&proof, ends(1, 2)));
        assert!(!token.permits_all(&proof, ends(3, 2)) && !token.permits_all(&proof, ends(1, 3)));
        assert!(!AdminToken::load(file).expect("a token").permits_all(&proof, ends(1, 2)));
    }

    #[test]
    fn token_that_cannot_be_written_accepts_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let token = AdminToken::in_data_dir(&dir.path().join("missing"));
        token.generate();
        assert!(!token.permits_all(&headers("Bearer "), ends(1, 2)));
        assert!(!token.permits_all(&headers(&local_token::proof("", ends(1, 2))), ends(1, 2)));
        assert!(!token.permits_backup(&headers(&format!("Bearer {}", backup_token("")))));
    }

    #[test]
    fn admin_token_must_match_exactly_and_is_reloaded_from_its_file() {
        let file = std::env::temp_dir().join(format!("quorate-token-{}", std::process::id()));
        fs::write(&file, "first\n").expect("written");
        let token = AdminToken::load(&file).expect("a token");
        let accepts = |text: &str| token.permits_all(&headers(&format!("Bearer {text}")), ends(1, 2));
        assert!(accepts("first") && !accepts("second"));
        assert!(!["firsu", "firs", "firsts"].into_iter().any(accepts), "a similar token is accepted");
        fs::write(&file, "second\n").expect("written");
        assert!(token.reload() && !token.reload());
        assert!(!accepts("first") && accepts("second"));
        fs::remove_file(&file).expect("removed");
        assert!(!token.reload());
        assert!(accepts("second") && !accepts(""), "the last token counts while there is no file");
    }
}
