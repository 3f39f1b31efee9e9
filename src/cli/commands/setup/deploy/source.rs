//! The administrator's folder, as a deployment reads and changes it.
//!
//! Invariants:
//! * only the machines' own folders are sent, so no authority's key leaves this machine;
//! * the folder is locked only while it is read or changed, so `quorate setup` never waits for a deployment.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_base::Address;

use super::args::DeployArgs;
use super::pending::PendingJobs;
use crate::commands::setup::agent::protocol::Request;
use crate::commands::setup::context::{folder_of_context, read_context};
use crate::commands::setup::files;
use crate::commands::setup::folders::{EnsembleFolders, Issuance};
use crate::commands::setup::roster::{Machine, Roster};
use crate::commands::setup::rotations::next_bundle;
use crate::commands::setup::settings::admin_port;
use crate::connection::Endpoint;

pub struct Source {
    pub admin: PathBuf,
    pub roster: Roster,
    pub jobs: PendingJobs,
    /// The ensemble, with the administrator's login.
    pub endpoint: Endpoint,
    /// The ensemble with the login of one application, if there is any.
    pub application: Option<Endpoint>,
    pub admin_port: Option<u16>,
    /// The new passwords of the rotations that end.
    pub finishing: BTreeMap<String, String>,
    /// The files of each member's folder in Base64, or why they cannot be read.
    folders: BTreeMap<u8, Result<BTreeMap<String, String>, String>>,
}

/// Returns the administrator's folder, and a lock that keeps other deployments of it out, also the script of 0.6.0.
pub fn find_folder(args: &DeployArgs) -> anyhow::Result<(PathBuf, File)> {
    let admin = match &args.folder {
        Some(folder) => folder.clone(),
        None => folder_of_context(args.context.as_deref())?.context(
            "no ensemble of `quorate setup` is selected; create one with `quorate setup new`, select one with \
             `quorate setup install prod/admin`, or pass --folder",
        )?,
    };
    let admin = admin.canonicalize().with_context(|| format!("cannot find {}", admin.display()))?;
    let lock = File::open(&admin).with_context(|| format!("cannot open {}", admin.display()))?;
    let is_taken = matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock));
    ensure!(!is_taken, "another `quorate deploy` of {} has not ended", admin.display());
    Ok((admin, lock))
}

impl Source {
    /// Reads the folder as it is.
    pub fn read(admin: &Path) -> anyhow::Result<Source> {
        Source::of(&EnsembleFolders::open(admin)?)
    }

    /// Makes a `change` of the members, and reads the folder. Any such call completes an interrupted command of
    /// `quorate setup`.
    pub fn update(admin: &Path, change: impl FnOnce(&mut [Machine])) -> anyhow::Result<Source> {
        let mut folders = EnsembleFolders::open(admin)?;
        change(&mut folders.roster.members);
        folders.write(Issuance::Missing)?;
        Source::of(&folders)
    }

    fn of(folders: &EnsembleFolders) -> anyhow::Result<Source> {
        let (credentials, roster) = (&folders.credentials, folders.roster.clone());
        let (apps, mut jobs) = (credentials.apps()?, PendingJobs::read(&credentials.dir)?);
        keep_current(&mut jobs, &roster, &apps);

        // With its old password, the probe would count as a client that the rotation must wait for.
        let bundle = apps.first().map(|(app, _)| {
            Some(next_bundle(credentials, app))
                .filter(|next| next.exists())
                .unwrap_or_else(|| credentials.bundle(app))
        });
        let endpoint = |folder: &Path| read_context(folder)?.1.apply(Endpoint::default());
        let read = |member: &Machine| {
            let folder = folders.folder(member);
            let failure =
                |error| format!("cannot read {}: {error}; `quorate setup renew` writes it", folder.display());
            (member.id, read_files(&folder, Path::new("")).map_err(failure))
        };
        Ok(Source {
            admin: credentials.dir.clone(),
            endpoint: endpoint(&credentials.dir)?,
            application: bundle.map(|bundle| endpoint(&bundle)).transpose()?,
            admin_port: admin_port(&folders.settings).parse().ok(),
            finishing: apps.into_iter().filter(|(app, password)| jobs.is_finishing(app, password)).collect(),
            folders: roster.members.iter().map(read).collect(),
            roster,
            jobs,
        })
    }

    /// Returns the request that stages the folder of member `id`.
    pub fn stage_request(&self, id: u8) -> anyhow::Result<Request> {
        let files = self.folders[&id].clone().map_err(anyhow::Error::msg)?;
        Ok(Request::Stage { files, finishing: self.finishing.keys().cloned().collect() })
    }

    /// Returns the client port of a member.
    pub fn address(&self, host: &str) -> Address {
        Address { host: host.to_owned(), port: self.endpoint.servers.addresses[0].port }
    }

    /// Changes the stored jobs. Those that `quorate setup` has added meanwhile stay there, for the next deployment.
    pub fn change_jobs(&mut self, change: impl Fn(&mut PendingJobs)) -> anyhow::Result<()> {
        let _lock = files::lock(&self.admin)?;
        change(&mut self.jobs);
        PendingJobs::change(&self.admin, change).map(drop)
    }
}

/// Drops the jobs whose cause is gone, or was never written.
fn keep_current(jobs: &mut PendingJobs, roster: &Roster, apps: &[(String, String)]) {
    let is_member = |id: &u8| roster.members.iter().any(|member| member.id == *id);
    jobs.tenants.retain(|tenant| apps.iter().any(|(app, _)| app == tenant));
    jobs.joining.retain(|id, _| is_member(id));
    jobs.leaving.retain(|id, _| !is_member(id));
}

/// Returns the files below `root`, as far as they are in its folder `inside`, in Base64.
fn read_files(root: &Path, inside: &Path) -> std::io::Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(root.join(inside))? {
        let name = inside.join(entry?.file_name());
        match root.join(&name) {
            path if path.is_dir() => files.append(&mut read_files(root, &name)?),
            path => drop(files.insert(name.to_string_lossy().into_owned(), STANDARD.encode(fs::read(path)?))),
        }
    }
    Ok(files)
}
