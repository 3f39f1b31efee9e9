//! The digest of the user `super`, from a setting or from a file with the password.
//!
//! Invariants:
//! * a request reads no file, which may be on a volume that hangs;
//! * the last password stays valid while its file is unreadable or empty.
//!
//! See also: the check for changed files (`credential_watcher`).

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::config::AuthSettings;
use crate::exit::Failure;
use crate::net::lock;
use crate::startup::load::read_secret;
use quorate_base::DigestAlgorithm;
use quorate_core::tree::acl::{SuperDigest, hashed_id};

/// The user `super` of the scheme `digest`.
#[derive(Debug)]
pub struct SuperUser {
    /// `quorate.superPasswordFile`; `None` if a setting has the digest.
    file: Option<PathBuf>,
    algorithm: DigestAlgorithm,
    digest: Mutex<String>,
}

impl SuperUser {
    /// Reads the password. Returns `None` if the settings have neither a file nor a digest.
    pub fn load(access: &AuthSettings) -> Result<Option<SuperUser>, Failure> {
        let (file, algorithm) = (access.super_password_file.clone(), access.digest_algorithm);
        let digest = match &file {
            Some(file) => Some(read_digest(file, algorithm)?),
            None => access.super_digest.clone(),
        };
        Ok(digest.map(|digest| SuperUser { file, algorithm, digest: Mutex::new(digest) }))
    }

    /// Reads the file again. Returns whether the password has changed.
    pub fn reload(&self) -> bool {
        let digest = self.file.as_ref().and_then(|file| read_digest(file, self.algorithm).ok());
        digest.is_some_and(|digest| std::mem::replace(&mut *lock(&self.digest), digest.clone()) != digest)
    }
}

impl SuperDigest for SuperUser {
    fn current(&self) -> String {
        lock(&self.digest).clone()
    }
}

fn read_digest(file: &Path, algorithm: DigestAlgorithm) -> Result<String, Failure> {
    Ok(hashed_id(algorithm, &format!("super:{}", read_secret(file)?)))
}
