//! Named sets of connection options, and their file.
//!
//! Invariants:
//! * the file has paths of secrets, never secrets;
//! * a reader sees the old file or the new one, and concurrent changes are all kept.
//!
//! See also: `quorate context` (`context`).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use quorate_base::Address;
use quorate_base::text::decode_strict;
use quorate_tools::admin_address::{Admin, Scheme};
use quorate_tools::admin_port::Credential;
use quorate_tools::discovery::query::AdminPortChoice;
use serde::{Deserialize, Serialize};

use super::kubernetes::{self, KubernetesTarget};
use super::options::variable;
use super::{ConnectionOptions, Endpoint};
use quorate_client::connect_string::ConnectString;

/// The name that selects no context.
pub const NO_CONTEXT: &str = "none";

/// An ensemble, and the options for it.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// An ensemble on Kubernetes, in place of the option `server`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<KubernetesTarget>,
    #[serde(flatten)]
    pub options: ConnectionOptions,
}

/// Returns whether `all` has each address of `some`, whatever their chroots.
pub fn is_among(some: &ConnectString, all: &ConnectString) -> bool {
    some.addresses.iter().all(|address| all.addresses.contains(address))
}

impl Context {
    pub(super) fn has_servers(&self, servers: &ConnectString) -> bool {
        self.options.server.as_ref().is_some_and(|own| is_among(servers, own))
    }

    /// Returns whether these admin ports are certainly the context's: in its list, or found through its servers.
    pub(super) fn has_admin(&self, admin: &Admin) -> bool {
        match admin {
            Admin::OnHosts(..) => self.options.server.is_some() || *admin == Admin::NONE,
            Admin::At(ports) => ports.iter().all(|port| self.admin_scheme(&port.address).is_some()),
        }
    }

    /// Like `has_admin`, but accepts any port on the hosts of the servers, although other ensembles may run there.
    pub(super) fn may_have_admin(&self, admin: &Admin) -> bool {
        self.has_admin(admin)
            || matches!(admin, Admin::At(ports) if ports.iter().all(|port| self.has_host(&port.address.host)))
    }

    fn has_host(&self, host: &str) -> bool {
        self.options.server.iter().flat_map(|own| &own.addresses).any(|own| own.host == host)
    }

    /// Returns the scheme of the admin port at `address`, if the context names that port.
    fn admin_scheme(&self, address: &Address) -> Option<Scheme> {
        match self.options.admin.as_ref()? {
            Admin::At(own) => own.iter().find(|own| own.address == *address).map(|own| own.scheme),
            Admin::OnHosts(choice, scheme) => (*choice == AdminPortChoice::At(address.port)
                && self.has_host(&address.host))
            .then_some(*scheme),
        }
    }

    /// Removes the digest login of anyone but `user`, whose session would have the permissions of both. A token stays.
    fn drop_other_login(&mut self, user: &str) {
        self.options.auth_file.take_if(|file| {
            Credential::in_file(file).is_ok_and(|credential| {
                credential.of_client().is_some_and(|(_, secret)| secret.split(':').next() != Some(user))
            })
        });
        if let Some(target) = &mut self.kubernetes {
            target.is_super &= user == "super";
        }
    }

    /// Returns the ensemble, with `overrides` in place of the context's own options.
    pub(super) fn open(mut self, name: &str, mut overrides: ConnectionOptions) -> anyhow::Result<Endpoint> {
        if let Some(user) = &overrides.sasl_user
            && self.options.sasl_user.as_ref() != Some(user)
        {
            self.drop_other_login(user);
        }

        // Choosing one of the context's admin ports does not change whether it has TLS.
        if let Some(Admin::At(ports)) = &mut overrides.admin {
            for port in ports.iter_mut().filter(|port| port.scheme == Scheme::AsClientPort) {
                port.scheme = self.admin_scheme(&port.address).unwrap_or(port.scheme);
            }
        }

        let open = || {
            ensure!(
                self.kubernetes.is_some() != self.options.server.is_some(),
                "it needs either `server` or `kubernetes`"
            );
            let options = overrides.or(self.options);
            options.check(self.kubernetes.as_ref())?;
            match &self.kubernetes {
                Some(target) => kubernetes::open(target, &options),
                None => options.apply(Endpoint::default()),
            }
        };
        let endpoint = open().with_context(|| format!("cannot use context {name}"))?;
        let forwarded = self.kubernetes.as_ref().map(ToString::to_string);
        Ok(Endpoint { context: Some(name.to_owned()), forwarded, ..endpoint })
    }
}

/// All contexts of a user.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ContextFile {
    /// The choice of `quorate context use`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Context>,
}

impl ContextFile {
    /// Returns the absolute path of the file; `None` without a home directory.
    fn path() -> Option<PathBuf> {
        let directory = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let path = variable("QUORATE_CONTEXTS_FILE").map(PathBuf::from).or_else(|| {
            let settings =
                directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
            Some(settings.join("quorate/contexts.json"))
        })?;
        // A change replaces the target of a link, not the link.
        fs::canonicalize(&path).or_else(|_| std::path::absolute(&path)).ok()
    }

    /// Reads the file. There are no contexts if it is missing, or in the closed home of another user, as after `su`.
    pub fn read() -> anyhow::Result<ContextFile> {
        let Some(path) = Self::path().filter(|path| path.exists()) else { return Ok(ContextFile::default()) };
        let read = || match decode_strict(fs::read(&path)?)?.trim_end() {
            "" => anyhow::Ok(ContextFile::default()),
            text => Ok(serde_json::from_str(text)?),
        };
        let mut file = read().with_context(|| format!("cannot read {}", path.display()))?;

        // A relative path, written by hand, must not depend on where a command runs.
        for secret in file.contexts.values_mut().flat_map(|context| context.options.files_mut()) {
            *secret = path.with_file_name(&*secret);
        }
        Ok(file)
    }

    /// Fails if `QUORATE_CONTEXTS_FILE` names a file that is missing or empty. `/dev/null` asks for no contexts.
    pub(super) fn check_named() -> anyhow::Result<()> {
        let Some(path) = variable("QUORATE_CONTEXTS_FILE").filter(|path| path != "/dev/null") else {
            return Ok(());
        };
        let flaw = match fs::File::open(&path).and_then(quorate_base::text::read).and_then(decode_strict) {
            Ok(text) if text.trim().is_empty() => "is empty".to_owned(),
            Ok(_) => return Ok(()),
            Err(error) => format!("cannot be read: {error}"),
        };
        bail!("QUORATE_CONTEXTS_FILE names {}, which {flaw}; correct it, or pass --server", path.display())
    }

    /// Changes the file, unless `change` fails. Returns whether the file has changed.
    pub fn update(change: impl FnOnce(&mut ContextFile) -> anyhow::Result<()>) -> anyhow::Result<bool> {
        let path = Self::path().context("no place for contexts; set HOME or QUORATE_CONTEXTS_FILE")?;
        let failure = || format!("cannot write {}", path.display());
        ensure!(path.is_file() || !path.exists(), "{}: not a regular file", failure());

        // The lock has a file of its own, since the other one is replaced.
        let directory = path.parent().with_context(failure)?;
        fs::create_dir_all(directory).with_context(failure)?;
        let mut lock = path.clone().into_os_string();
        lock.push(".lock");
        let lock = File::options().create(true).append(true).open(lock).with_context(failure)?;
        lock.lock().with_context(failure)?;

        let mut file = Self::read()?;
        let before = serde_json::to_value(&file)?;
        change(&mut file)?;
        let has_changed = serde_json::to_value(&file)? != before;
        if has_changed {
            file.write(directory, &path).with_context(failure)?;
        }
        Ok(has_changed)
    }

    fn write(&self, directory: &Path, path: &Path) -> anyhow::Result<()> {
        let mut new = tempfile::NamedTempFile::new_in(directory)?;
        writeln!(new, "{}", serde_json::to_string_pretty(self)?)?;
        if let Ok(old) = fs::metadata(path) {
            new.as_file().set_permissions(old.permissions())?;
        }
        new.as_file().sync_all()?;
        new.persist(path)?;
        Ok(File::open(directory)?.sync_all()?)
    }

    /// Returns the name of the context for commands without `--context`.
    pub fn selected(&self) -> Option<String> {
        let exported = variable("QUORATE_CONTEXT").map(|name| name.to_string_lossy().into_owned());
        exported.or_else(|| self.current.clone()).filter(|name| name != NO_CONTEXT)
    }

    pub fn find(&self, name: &str) -> anyhow::Result<Context> {
        let names: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
        match self.contexts.get(name) {
            Some(context) => Ok(context.clone()),
            None if names.is_empty() => bail!("no context named {name:?}; see `quorate context add --help`"),
            None => bail!("no context named {name:?}; there are: {}", names.join(", ")),
        }
    }
}
