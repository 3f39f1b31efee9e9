//! The operands of `export`, `import`, `cp` and `diff`: subtrees of ensembles, exports and backups.
//!
//! Invariants:
//! * the passwords of `addauth` and `--auth-file` are not sent to another ensemble.
//!
//! See also: the commands (`transfer`).

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_admin::admin_port::Credential;
use quorate_admin::backup::is_url;
use quorate_admin::backup::restore::Backup;
use quorate_admin::inspection::{LocalHistory, Moment, PastTree};
use quorate_base::path::validate;

use super::command::ParsedCommand;
use super::connection::Connection;
use crate::connect_string::ConnectString;
use crate::output::Terminal;
use crate::subtree::{Detail, Ensemble, ExportReader, Source, is_export, is_within, join};

#[derive(Clone, Debug)]
pub enum Location {
    /// `/path`: a subtree of the shell's ensemble.
    Own(String),
    /// `zk://host:port,…/path`: a subtree of another ensemble. The servers have no chroot.
    Remote(ConnectString, String),
    /// `file:NAME[#/path]` or a URL of a store: an export or a backup, or a subtree in it.
    File { name: String, path: Option<String> },
}

impl Location {
    pub fn parse(text: &str) -> anyhow::Result<Location> {
        if let Some(rest) = text.strip_prefix("zk://") {
            let mut servers = ConnectString::parse(rest)?;
            ensure!(rest.contains('/'), "{text} has no path; expected zk://HOST:PORT/path");
            let path = std::mem::take(&mut servers.chroot);
            return Ok(Location::Remote(servers, if path.is_empty() { "/".to_owned() } else { path }));
        }
        if text.starts_with("file:") || is_url(Path::new(text)) {
            return Location::parse_file(text);
        }
        ensure!(
            text.starts_with('/'),
            "{text} is not /path, zk://HOST:PORT/path, file:NAME or the URL of a backup"
        );
        Ok(Location::Own(valid_path(text)?))
    }

    /// Parses an operand that is always a file, so that `file:` is optional.
    pub fn parse_file(text: &str) -> anyhow::Result<Location> {
        let text = text.strip_prefix("file://").or_else(|| text.strip_prefix("file:")).unwrap_or(text);
        let (name, path) = match text.find("#/") {
            Some(at) => (&text[..at], Some(valid_path(&text[at + 1..])?)),
            None => (text, None),
        };
        Ok(Location::File { name: name.to_owned(), path })
    }

    /// Returns the path of the subtree; `None` for a whole file.
    pub fn path(&self) -> Option<&str> {
        match self {
            Location::Own(path) | Location::Remote(_, path) => Some(path),
            Location::File { path, .. } => path.as_deref(),
        }
    }
}

fn valid_path(text: &str) -> anyhow::Result<String> {
    validate(text).map_err(|flaw| anyhow!("invalid path {text:?}: {flaw}"))?;
    Ok(text.to_owned())
}

/// Opens the operands of one command.
pub struct Locations<'a> {
    pub command: &'a ParsedCommand,
    pub connection: &'a Connection,
}

impl Locations<'_> {
    /// Returns the ensemble of a location; `None` for a file.
    pub fn ensemble(&self, location: &Location) -> anyhow::Result<Option<Ensemble>> {
        let servers = match location {
            Location::Own(_) => return Ok(Some(self.connection.ensemble())),
            Location::Remote(servers, _) => servers.clone(),
            Location::File { .. } => return Ok(None),
        };

        let mut auths = Vec::new();
        if let Some(file) = self.command.value("-remote-auth") {
            let credential = Credential::in_file(Path::new(file))?;
            let (scheme, secret) =
                credential.of_client().with_context(|| format!("{file} has no USER:PASSWORD"))?;
            auths.push((scheme.to_owned(), secret.into()));
        }
        Ok(Some(Ensemble { servers, transport: self.connection.transport.clone(), auths }))
    }

    /// Returns the path of a location as a backup has it: with the chroot.
    pub fn server_path(&self, location: &Location) -> Option<String> {
        let chroot =
            if let Location::Own(_) = location { self.connection.servers.chroot.as_str() } else { "" };
        location.path().map(|path| join(chroot, path))
    }

    /// Fails if one subtree contains the other: the copy would change its own source, and could not be repeated.
    pub fn require_disjoint(&self, source: &Location, target: &Location) -> anyhow::Result<()> {
        let (Some(from), Some(to)) = (self.ensemble(source)?, self.ensemble(target)?) else { return Ok(()) };
        let is_same = from.servers.addresses.iter().any(|address| to.servers.addresses.contains(address));
        let [from, to] = [(from, source), (to, target)]
            .map(|(ensemble, at)| ensemble.server_path(at.path().unwrap_or("/")));
        let overlap = is_within(&from, &to) || is_within(&to, &from);
        ensure!(
            !is_same || !overlap || self.command.has("-at"),
            "cannot copy {from} to {to}: one contains the other"
        );
        Ok(())
    }

    /// Opens the first operand, as it was at the time of `--at`. See [`Locations::open`] for `other`.
    pub async fn open_first(&self, location: &Location, other: Option<&str>) -> anyhow::Result<Source> {
        let Some(moment) = self.command.value("-at") else { return self.open(location, other).await };
        let moment: Moment = moment.parse().map_err(|error| anyhow!("--at: {error}"))?;

        let (past, chroot) = match location {
            Location::Own(_) => {
                (self.connection.members()?.tree_at(moment).await?, self.connection.servers.chroot.as_str())
            }
            Location::File { name, .. } if Path::new(name).is_dir() => {
                let log_dir = self.command.value("-log-dir").unwrap_or(name).into();
                (LocalHistory { data_dir: name.into(), log_dir }.tree_at(moment)?, "")
            }
            Location::Remote(..) | Location::File { .. } => {
                bail!("--at needs a path of the shell's own ensemble, or a data directory as file:DIR#/path")
            }
        };
        let PastTree { tree, zxid, reach } = past;
        self.connection.screen.note(&format!("as of zxid {zxid}; {reach}"));
        Source::tree(tree, chroot, location.path().or(other).unwrap_or("/"))
    }

    /// Opens a location. A backup has the whole tree, so its default subtree is `other`: that of the other operand.
    pub async fn open(&self, location: &Location, other: Option<&str>) -> anyhow::Result<Source> {
        let Location::File { name, path } = location else {
            let ensemble = self.ensemble(location)?.context("expected an ensemble")?;
            return Source::server(&ensemble, location.path().unwrap_or("/"), Detail::All).await;
        };

        let (file, top) = (Path::new(name), path.as_deref());
        if name == "-" {
            let input = Box::new(BufReader::new(self.connection.stdin()?));
            return Ok(Source::export(ExportReader::open(input, "standard input", top)?));
        }
        if !is_url(file) && !file.is_dir() {
            let mut input = BufReader::new(File::open(file).with_context(|| format!("cannot open {name}"))?);
            if is_export(input.fill_buf().with_context(|| format!("cannot read {name}"))?) {
                return Ok(Source::export(ExportReader::open(Box::new(input), name, top)?));
            }
        }

        let backup = Backup::fetch(file, &Terminal::WarningsOnly).await?;
        let loaded = backup.load(&Terminal::WarningsOnly);
        let loaded = loaded.with_context(|| format!("{name} is neither an export nor a valid backup"))?;
        Source::tree(loaded.tree, "", top.or(other).unwrap_or("/"))
    }
}
