//! The token of the admin port, for requests that change something.
//!
//! Invariants:
//! * a request reads no file, which may be on a volume that hangs;
//! * tokens are compared in constant time.
//!
//! See also: the other credentials (`access`, `commands::authorization`).

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, StatusCode};

use crate::net::lock;
use quorate_base::text;
use quorate_security::{backup_token, is_same_secret};

/// The token of the admin port.
#[derive(Debug)]
pub struct AdminToken {
    file: PathBuf,
    /// The last token read from the file. It stays valid while the file cannot be read.
    current: Mutex<String>,
}

impl AdminToken {
    /// Reads the token from the first line of a file.
    pub fn load(file: &Path) -> io::Result<AdminToken> {
        Ok(AdminToken { file: file.to_owned(), current: Mutex::new(first_line(file)?) })
    }

    /// Creates a token without a file.
    #[cfg(test)]
    pub(super) fn of(token: &str) -> AdminToken {
        AdminToken { file: PathBuf::new(), current: Mutex::new(token.to_owned()) }
    }

    /// Checks the token of a request. The error is the status and the text of the reply.
    pub(super) fn check(
        token: Option<&AdminToken>,
        headers: &HeaderMap,
    ) -> Result<(), (StatusCode, &'static str)> {
        let Some(token) = token else {
            return Err((StatusCode::FORBIDDEN, "changes are disabled: quorate.adminTokenFile is not set"));
        };
        let presented = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        match presented.and_then(|value| value.strip_prefix(b"Bearer ")) {
            Some(presented) if token.accepts(presented) => Ok(()),
            Some(_) => Err((StatusCode::UNAUTHORIZED, "invalid token")),
            None => Err((StatusCode::UNAUTHORIZED, "missing header Authorization: Bearer TOKEN")),
        }
    }

    /// Reads the file again, so that the token can be replaced without a restart. Returns whether it has changed.
    pub fn reload(&self) -> bool {
        let Ok(token) = first_line(&self.file) else { return false };
        let mut current = lock(&self.current);
        let is_changed = *current != token;
        *current = token;
        is_changed
    }

    /// Returns whether a request has the token for backups.
    pub(super) fn permits_backup(&self, headers: &HeaderMap) -> bool {
        let expected = format!("Bearer {}", backup_token(&lock(&self.current)));
        headers.get(AUTHORIZATION).is_some_and(|value| is_same_secret(value.as_bytes(), expected.as_bytes()))
    }

    fn accepts(&self, presented: &[u8]) -> bool {
        is_same_secret(presented, lock(&self.current).as_bytes())
    }
}

fn first_line(file: &Path) -> io::Result<String> {
    let token = fs::read(file).and_then(text::decode_first_line)?.trim().to_owned();
    if token.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the first line is empty, expected a token"));
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_token_must_match_exactly_and_is_reloaded_from_its_file() {
        let file = std::env::temp_dir().join(format!("quorate-token-{}", std::process::id()));
        fs::write(&file, "first\n").expect("written");
        let token = AdminToken::load(&file).expect("a token");
        let accepts = |text: &str| {
            let header = (AUTHORIZATION, format!("Bearer {text}").parse().expect("a valid header value"));
            AdminToken::check(Some(&token), &HeaderMap::from_iter([header])).is_ok()
        };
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
