//! What the commands of `quorate setup` have left for `quorate deploy`, as far as no machine can tell.
//!
//! Invariants:
//! * a job is recorded before its cause is written, and forgotten only after it is done;
//! * a folder without the file has been deployed, and has no job.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_security::hex;
use quorate_security::sasl::login_fingerprint;
use serde::{Deserialize, Serialize};

use crate::commands::setup::files;

/// The file in the administrator's folder.
const PENDING: &str = "pending.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PendingJobs {
    pub first_day: FirstDay,
    /// The new applications, which get a tenant.
    pub tenants: BTreeSet<String>,
    /// The new members by id, and the role that each ends with.
    pub joining: BTreeMap<u8, JoiningRole>,
    /// The hosts of the removed members, by id.
    pub leaving: BTreeMap<u8, String>,
    /// The applications whose rotation is finished, each with the fingerprint of its new login. A later password is a
    /// revocation, which must not wait.
    pub(super) finishing: BTreeMap<String, String>,
    /// The hosts that a deployment has left out.
    pub behind: BTreeMap<String, MissedChange>,
}

/// How far the first deployment has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum FirstDay {
    /// No deployment has used this copy of the folder. Another copy may have, if this one is from a backup.
    Ahead,
    /// A deployment has found no member on the machines, and has not started all of them yet.
    Begun,
    #[default]
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum JoiningRole {
    Voter,
    Observer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum MissedChange {
    Other,
    Revocation,
}

impl PendingJobs {
    pub fn read(admin: &Path) -> anyhow::Result<PendingJobs> {
        let path = admin.join(PENDING);
        if path.exists() { files::read_json(&path) } else { Ok(PendingJobs::default()) }
    }

    /// Changes the jobs of a folder whose lock the caller has. Returns the new ones.
    pub fn change(admin: &Path, change: impl FnOnce(&mut PendingJobs)) -> anyhow::Result<PendingJobs> {
        let (mut jobs, path) = (PendingJobs::read(admin)?, admin.join(PENDING));
        change(&mut jobs);
        if jobs == PendingJobs::default() { files::remove(&path) } else { files::write_json(&path, &jobs) }?;
        Ok(jobs)
    }

    pub fn finish_rotation(&mut self, app: &str, password: &str) {
        self.finishing.insert(app.to_owned(), hex(&login_fingerprint(app, password)));
    }

    /// Returns whether `app` has this password from the finish of a rotation.
    pub fn is_finishing(&self, app: &str, password: &str) -> bool {
        self.finishing.get(app) == Some(&hex(&login_fingerprint(app, password)))
    }

    pub fn forget_rotation(&mut self, app: &str, password: &str) {
        if self.is_finishing(app, password) {
            self.finishing.remove(app);
        }
    }
}
