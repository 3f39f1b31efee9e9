//! The operands of `export`, `import`, `cp` and `diff`: subtrees of ensembles, exports and backups.
//!
//! Invariants:
//! * the passwords of `addauth` and `--auth-file`, and the credentials of a context, are not sent to another ensemble;
//! * where an export and a backup of the same tree would give different subtrees, the user must choose.
//!
//! See also: the commands (`transfer`).

use std::fs::File;
use std::os::fd::AsFd as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_base::path::validate;
use quorate_datadir::past::{Moment, PastTree};
use quorate_tools::admin_port::Credential;
use quorate_tools::backup::is_url;
use quorate_tools::backup::restore::Backup;

use crate::commands::data_dirs;
use crate::commands::shell::command::ParsedCommand;
use crate::commands::shell::connection::Connection;
use crate::connection::Endpoint;
use crate::terminal::output::{Terminal, printable};
use quorate_client::connect_string::ConnectString;
use quorate_tools::subtree::{Detail, Ensemble, ExportReader, InputFile, Source, is_within, join};

#[derive(Clone, Debug)]
pub enum Location {
    /// `/path`: a subtree of the shell's ensemble.
    Own(String),
    /// `NAME:/path`: a subtree of the ensemble of a context.
    Context(Box<Endpoint>, String),
    /// `zk://host:port,…/path`: a subtree of another ensemble. The servers have no chroot.
    Remote(ConnectString, String),
    /// `file:NAME[#/path]` or a URL of a store: an export or a backup, or a subtree in it.
    File { name: String, path: Option<String> },
}

impl Location {
    /// Parses an operand. For a context this reads its files, and may prompt for a password.
    pub fn parse(text: &str) -> anyhow::Result<Location> {
        quorate_base::Address::refuse_dns_srv(text).map_err(anyhow::Error::msg)?;
        if let Some(rest) = text.strip_prefix("zk://") {
            let mut servers = ConnectString::parse(rest)?;
            ensure!(rest.contains('/'), "{text} has no path; expected zk://HOST:PORT/path");
            let path = std::mem::take(&mut servers.chroot);
            return Ok(Location::Remote(servers, if path.is_empty() { "/".to_owned() } else { path }));
        }
        if text.starts_with("file:") || is_url(Path::new(text)) {
            return Location::parse_file(text);
        }
        if let Some((name, path)) = text.split_once(':')
            && !name.contains('/')
            && path.starts_with('/')
            && !path.starts_with("//")
        {
            let path = valid_path(path)?;
            return Ok(Location::Context(Box::new(Endpoint::of_context(name)?), path));
        }
        ensure!(
            text.starts_with('/'),
            "{text} is not /path, CONTEXT:/path, zk://HOST:PORT/path, file:NAME or the URL of a backup"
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
            Location::Own(path) | Location::Context(_, path) | Location::Remote(_, path) => Some(path),
            Location::File { path, .. } => path.as_deref(),
        }
    }
}

fn valid_path(text: &str) -> anyhow::Result<String> {
    validate(text).map_err(|flaw| anyhow!("invalid path {text:?}: {flaw}"))?;
    Ok(text.to_owned())
}

/// The path of the other operand, which selects the part of a backup.
#[derive(Clone, Copy)]
pub struct OtherPath<'a> {
    pub chroot: &'a str,
    pub path: &'a str,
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
            Location::Context(endpoint, _) => return Ok(Some(endpoint.ensemble())),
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
        let transport = self.connection.endpoint_at(servers.clone())?.transport;
        Ok(Some(Ensemble { servers, transport, auths }))
    }

    /// Returns the name of a location's ensemble or file.
    pub fn name(&self, location: &Location) -> String {
        match location {
            Location::Own(_) => self.connection.endpoint.to_string(),
            Location::Context(endpoint, _) => endpoint.to_string(),
            Location::Remote(servers, _) => servers.to_string(),
            Location::File { name, .. } => name.clone(),
        }
    }

    fn servers<'a>(&'a self, location: &'a Location) -> Option<&'a ConnectString> {
        match location {
            Location::Own(_) => Some(&self.connection.endpoint.servers),
            Location::Context(endpoint, _) => Some(&endpoint.servers),
            Location::Remote(servers, _) => Some(servers),
            Location::File { .. } => None,
        }
    }

    fn chroot<'a>(&'a self, location: &'a Location) -> &'a str {
        self.servers(location).map_or("", |servers| &servers.chroot)
    }

    /// Fails if one subtree contains the other: the copy would change its own source, and could not be repeated.
    pub fn require_disjoint(&self, source: &Location, target: &Location) -> anyhow::Result<()> {
        let (Some(from), Some(to)) = (self.servers(source), self.servers(target)) else { return Ok(()) };
        let is_same = from.addresses.iter().any(|address| to.addresses.contains(address))
// Each end on Kubernetes has forwarded ports of its own.
|| self.name(source) == self.name(target);
        let [from, to] = [(from, source), (to, target)]
            .map(|(servers, at)| join(&servers.chroot, at.path().unwrap_or("/")));
        let overlap = is_within(&from, &to) || is_within(&to, &from);
        ensure!(
            !is_same || !overlap || self.command.has("-at"),
            "cannot copy {from} to {to}: one contains the other"
        );
        Ok(())
    }

    /// Opens the first operand, as it was at the time of `--at`.
    pub async fn open_first(&self, location: &Location, second: Option<&Location>) -> anyhow::Result<Source> {
        ensure!(
            !self.command.has("-part") || !self.command.has("-whole"),
            "--part and --whole exclude each other"
        );
        let other =
            second.and_then(|second| Some(OtherPath { chroot: self.chroot(second), path: second.path()? }));
        let Some(moment) = self.command.value("-at") else { return self.open(location, other).await };
        let moment: Moment = moment.parse().map_err(|error| anyhow!("--at: {error}"))?;

        let top = self.top_in_tree(location, other);
        let on_server = join(self.chroot(location), &top);
        let PastTree { tree, zxid, reach } = match location {
            Location::Own(_) => self.connection.endpoint.members().subtree_at(moment, &on_server).await?,
            Location::Context(endpoint, _) => endpoint.members().subtree_at(moment, &on_server).await?,
            Location::File { name, .. } if Path::new(name).is_dir() => {
                data_dirs::open(Path::new(name), self.log_dir())?.history().subtree_at(moment, &on_server)?
            }
            Location::Remote(..) | Location::File { .. } => {
                bail!("--at needs /path, CONTEXT:/path, or a data directory as file:DIR#/path")
            }
        };
        self.connection.screen.note(&format!("as of zxid {zxid}, for {}; {reach}", moment.describe()));
        Source::tree(tree, self.chroot(location), &top)
    }

    pub async fn open(&self, location: &Location, other: Option<OtherPath<'_>>) -> anyhow::Result<Source> {
        let Location::File { name, path } = location else {
            let ensemble = self.ensemble(location)?.context("expected an ensemble")?;
            return Source::server(&ensemble, location.path().unwrap_or("/"), Detail::All).await;
        };

        let (file, top) = (Path::new(name), path.as_deref());
        if name == "-" {
            let input = self.connection.stdin()?.as_fd().try_clone_to_owned()?;
            let input = InputFile::new(input.into()).context("cannot read standard input")?;
            ensure!(input.is_export(), "standard input is not an export");
            return self.select(ExportReader::open(input, "standard input")?, top, other);
        }
        if !is_url(file) && !file.is_dir() {
            let input = File::open(file).with_context(|| format!("cannot open {name}"))?;
            let input =
                InputFile::new(input).with_context(|| format!("{name} is truncated, or cannot be read"))?;
            if input.is_export() {
                return self.select(ExportReader::open(input, name)?, top, other);
            }
        }

        // Any other directory is searched for backups and for data directories below it.
        let tree = if file.is_dir() && (self.log_dir().is_some() || file.join("version-2").is_dir()) {
            data_dirs::open(file, self.log_dir())?.tree()?
        } else {
            let loaded = Backup::fetch(file, &Terminal::WarningsOnly).await?.load(&Terminal::WarningsOnly);
            loaded.with_context(|| format!("{name} is neither an export nor a valid backup"))?.tree
        };
        Source::tree(tree, "", &self.top_in_tree(location, other))
    }

    fn log_dir(&self) -> Option<&Path> {
        self.command.value("-data-log-dir").map(Path::new)
    }

    /// Returns the subtree to take from a whole tree: by default that of the other operand.
    fn top_in_tree(&self, location: &Location, other: Option<OtherPath<'_>>) -> String {
        match (location.path(), other) {
            (None, Some(OtherPath { chroot, path })) if !self.command.has("-whole") => join(chroot, path),
            (path, _) => path.unwrap_or("/").to_owned(),
        }
    }

    /// Returns the subtree to take from an export: by default all of it, unless it contains the other operand's path.
    fn select(
        &self,
        mut export: ExportReader,
        top: Option<&str>,
        other: Option<OtherPath<'_>>,
    ) -> anyhow::Result<Source> {
        let screen = &self.connection.screen;
        if let Some(remark) = export.edit_remark() {
            screen.note(&remark);
        }

        if let Some(top) = top {
            export.select(top)?;
        } else if let Some(OtherPath { chroot, path }) = other.filter(|_| !self.command.has("-whole")) {
            let (whole, target, wants_part) =
                (printable(export.top()), printable(path), self.command.has("-part"));
            match export.find(chroot, path)? {
                Some(part) if wants_part || part == export.top() => export.select(&part)?,
                Some(part) => bail!(
                    "the export of {whole} contains {part}; choose:\n  --part   takes only its {part}, as from a backup\n  \
                     --whole  takes its {whole} as {target}, with everything below it",
                    part = printable(&part)
                ),
                None if wants_part => bail!("the export of {whole} does not contain {target}"),
                None if is_within(path, export.top()) && self.command.has("-delete") => bail!(
                    "the export of {whole} does not contain {target}; pass --whole to replace {target} by its {whole}"
                ),
                None if is_within(path, export.top()) => {
                    screen.note(&format!(
                        "the export does not contain {target}; taking its {whole} as {target}"
                    ));
                }
                None => {}
            }
        }
        Ok(Source::export(export))
    }
}
