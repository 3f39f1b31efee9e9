//! Execution of the shell's commands.
//!
//! Invariants:
//! * a command prints the same text as zkCli 3.10;
//! * an invalid path is reported before anything is sent.
//!
//! See also: parsing (`command`), subtrees (`subtree`, `subtrees`), quotas (`quota`), the membership (`reconfig`), the shell's own
//! commands (`session`).

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use zookeeper_client::{Acl, Acls, Client, CreateMode, Error, Permission, Stat};

use super::acl_text::parse_acl;
use super::command::ParsedCommand;
use super::command_table::Verb;
use super::connection::Connection;
use super::null_data::NullNode;
use super::output::{Base64, CommandError, CommandOutput, FailureCode, acl_json, data_json};
use super::subtrees::interrupt::cancellable;
use super::watches::{WatchKind, Watcher};
use super::zkcli_format::{self, error_on};
use quorate_client::transport::watch_data;
use quorate_core::proto::{ErrorCode, Op};

/// Timeout of `sync`, as in zkCli.
const SYNC_WAIT: Duration = Duration::from_secs(30);
/// Maximum time to live, in ms: servers store 40 bits.
const TTL_MS_MAX: i64 = (1 << 40) - 1;
/// The ACL of a node that is created without one.
const OPEN: Acl = Acl::new_const(Permission::ALL, "world", "anyone");

/// The context of one command.
pub struct CommandRunner<'a> {
    pub command: &'a ParsedCommand,
    pub client: Client,
    pub connection: &'a mut Connection,
}

impl CommandRunner<'_> {
    pub async fn perform(&mut self) -> Result<CommandOutput, CommandError> {
        if let Some(flaw) = self.command.path_error() {
            return Err(flaw.into());
        }
        if self.command.form.changes_node() {
            self.connection.note_chroot(&self.connection.endpoint.servers);
        }

        match self.command.form.verb {
            Verb::AddAuth => self.add_auth().await,
            Verb::AddWatch => self.add_watch().await,
            Verb::Config => self.config().await,
            Verb::Create => self.create().await,
            Verb::Delete => self.delete().await,
            Verb::DeleteAll => self.delete_all().await,
            Verb::DelQuota => self.del_quota().await,
            Verb::Du => Ok(cancellable(self.connection.stdin_use, self.disk_usage()).await?),
            Verb::Edit => self.edit().await,
            Verb::Find => Ok(cancellable(self.connection.stdin_use, self.find()).await?),
            Verb::Get => self.get().await,
            Verb::GetAcl => self.acl().await,
            Verb::GetAllChildrenNumber => self.descendants().await,
            Verb::GetEphemerals => self.ephemerals().await,
            Verb::ListQuota => self.list_quota().await,
            Verb::Ls if self.command.has("l") || self.command.has("o") => Ok(self.list_long().await?),
            Verb::Ls => self.list().await,
            Verb::Reconfig => self.reconfigure().await,
            Verb::RemoveWatches => self.remove_watches().await,
            Verb::Set => self.set().await,
            Verb::SetAcl => self.set_acl().await,
            Verb::SetQuota => self.set_quota().await,
            Verb::Stat => self.stat().await,
            Verb::Sync => self.sync().await,
            Verb::Tree => Ok(cancellable(self.connection.stdin_use, self.tree()).await?),
            Verb::Version => Ok(version()),
            Verb::WhoAmI => self.users().await,
            Verb::Close
            | Verb::Connect
            | Verb::Copy
            | Verb::Diff
            | Verb::Digest
            | Verb::Export
            | Verb::Import
            | Verb::Help
            | Verb::History
            | Verb::PrintWatches
            | Verb::Quit
            | Verb::Redo => unreachable!("the session runs these commands"),
        }
    }

    pub(super) fn path(&self) -> &str {
        self.command.word(0)
    }

    /// Adds a stat to an output: as text only if the command requests it.
    pub(super) fn with_stat(&self, output: CommandOutput, stat: &Stat) -> CommandOutput {
        if self.command.has("s") { output.and_stat(stat) } else { output.stat_field(stat) }
    }

    pub(super) fn watch(&self, kind: WatchKind, path: &str, watcher: Watcher) {
        if let Some(watches) = &self.connection.watches {
            watches.add(kind, path, watcher);
        }
    }

    async fn add_auth(&mut self) -> Result<CommandOutput, CommandError> {
        let (scheme, auth) = (self.command.word(0), self.command.word(1).as_bytes());
        self.client.auth(scheme, auth).await.map_err(error_on(self.path()))?;
        self.connection.auths.push((scheme.to_owned(), auth.to_vec()));
        Ok(CommandOutput::none())
    }

    async fn add_watch(&mut self) -> Result<CommandOutput, CommandError> {
        use zookeeper_client::AddWatchMode;
        let mode = self.command.watch_mode().expect("the mode was checked with the command");
        let watcher = self.client.watch(self.path(), mode).await.map_err(error_on(self.path()))?;
        let kind = match mode {
            AddWatchMode::Persistent => WatchKind::Persistent,
            AddWatchMode::PersistentRecursive => WatchKind::Recursive,
        };
        self.watch(kind, self.path(), Watcher::Always(watcher));
        Ok(CommandOutput::none())
    }

    async fn create(&mut self) -> Result<CommandOutput, CommandError> {
        let command = self.command;
        let (has_container, has_ephemeral, has_sequence) =
            (command.has("c"), command.has("e"), command.has("s"));

        // These checks come before any request, and have zkCli's texts.
        if has_container && (has_sequence || has_ephemeral) {
            return Err(
                "-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.".into()
            );
        }

        let ttl: Option<i64> = command.number("t")?;
        if ttl.is_some() && (has_ephemeral || has_container) {
            let kind = if has_ephemeral { "Ephemeral" } else { "Container" };
            return Err(format!("TTLs cannot be used with {kind} znodes").into());
        }
        if ttl.is_some_and(|ttl| !(1..=TTL_MS_MAX).contains(&ttl)) {
            return Err(format!("ttl must be positive and cannot be larger than: {TTL_MS_MAX}").into());
        }

        let acl = if command.words.len() > 2 { parse_acl(command.word(2))? } else { vec![OPEN] };
        let mode = match (has_container, has_ephemeral, has_sequence) {
            (true, ..) => CreateMode::Container,
            (_, true, true) => CreateMode::EphemeralSequential,
            (_, true, false) => CreateMode::Ephemeral,
            (_, false, true) => CreateMode::PersistentSequential,
            (_, false, false) => CreateMode::Persistent,
        };

        // Read the data first, so that an unreadable `--file` leaves no new parents behind.
        let data = self.data()?;
        if command.has("p") {
            self.create_parents().await?;
        }

        // Without an argument for the data, zkCli creates a node with null data, not with empty data.
        let made = match command.words.len() {
            1 => self.create_null(mode, ttl, &acl).await,
            _ => self.create_with(&data, mode, ttl, &acl).await,
        };
        let path = made.map_err(|failure| in_create(failure, self.path()))?;
        Ok(CommandOutput::err(format!("Created {path}")).field("created", path))
    }

    /// Creates the missing ancestors of the command's node: persistent, empty and open to all, as Curator does.
    async fn create_parents(&self) -> Result<(), CommandError> {
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        for (end, _) in self.path().match_indices('/').skip(1) {
            // Check first: without the permission to create it, a node that exists gives NoAuth instead of NodeExists.
            let parent = &self.path()[..end];
            if self.client.check_stat(parent).await == Ok(None) {
                match self.client.create(parent, &[], &options).await {
                    Ok(_) | Err(Error::NodeExists) => {}
                    Err(error) => return Err(zkcli_format::error(&error, parent)),
                }
            }
        }
        Ok(())
    }

    async fn create_with(
        &self,
        data: &[u8],
        mode: CreateMode,
        ttl: Option<i64>,
        acl: &[Acl],
    ) -> Result<String, CommandError> {
        let options = mode.with_acls(Acls::new(acl));
        let options = match ttl.and_then(|ttl| u64::try_from(ttl).ok()) {
            Some(ttl) => options.with_ttl(Duration::from_millis(ttl)),
            None => options,
        };
        let path = self.path();
        let made = self.client.create(path, data, &options).await;
        let (_, sequence) = made.map_err(|error| self.write_error(&error, data))?;
        Ok(if self.command.has("s") { format!("{path}{sequence}") } else { path.to_owned() })
    }

    /// Creates a node with null data, or with empty data if that is impossible.
    async fn create_null(
        &self,
        mode: CreateMode,
        ttl: Option<i64>,
        acl: &[Acl],
    ) -> Result<String, CommandError> {
        let (op, flags) = match (mode, ttl) {
            // An ephemeral node belongs to the session that creates it, so a short session cannot create it.
            (CreateMode::Ephemeral | CreateMode::EphemeralSequential, _) => {
                return self.create_with(&[], mode, ttl, acl).await;
            }
            (CreateMode::Persistent, None) => (Op::Create2, 0),
            (CreateMode::PersistentSequential, None) => (Op::Create2, 2),
            (CreateMode::Container, _) => (Op::CreateContainer, 4),
            (CreateMode::Persistent, Some(_)) => (Op::CreateTtl, 5),
            (CreateMode::PersistentSequential, Some(_)) => (Op::CreateTtl, 6),
        };

        // The client library cannot send null data, so a separate session creates the node.
        let Ok(session) = self.connection.open_short_session().await else {
            return self.create_with(&[], mode, ttl, acl).await;
        };

        let node = NullNode { op, path: self.path(), acl, flags, ttl };
        match self.connection.create_null(session, &node).await {
            Ok(Ok(path)) => {
                // Another server than that of this session may have created the node.
                let _ = self.client.sync(&path).await;
                Ok(path)
            }
            Ok(Err(code)) => Err(match ErrorCode::from_wire(code) {
                Some(code) => zkcli_format::failure(code, self.path()),
                None => zkcli_format::error(&Error::UnexpectedErrorCode(code), self.path()),
            }),
            // No reply arrived, so the node may have been created.
            Err(error) => Err(format!("{error:#}: {}", self.path()).into()),
        }
    }

    async fn delete(&self) -> Result<CommandOutput, CommandError> {
        let (path, version) = (self.path(), self.command.number("v")?);
        self.client.delete(path, version).await.map_err(error_on(path))?;
        Ok(CommandOutput::none())
    }

    async fn get(&self) -> Result<CommandOutput, CommandError> {
        let path = self.path();
        let read = match self.command.has("w") {
            true => watch_data(&self.client, path).await.map(|(data, stat, watcher)| {
                self.watch(WatchKind::Data, path, Watcher::once(watcher));
                (data, stat)
            }),
            false => self.client.get_data(path).await,
        };
        let (data, stat) = read.map_err(error_on(self.path()))?;

        let mut data = Some(data);
        // The client library returns null data as empty, but zkCli prints `null`.
        if stat.data_length == 0 {
            // If this fails, the data is shown as empty.
            let is_null = self.connection.is_null(path, stat.mzxid).await.unwrap_or(false);
            data = data.filter(|_| !is_null);
        }

        let has_base64 = self.command.has("b");
        let shown = data.as_deref().unwrap_or(b"null");
        let text = match (self.command.has("x"), has_base64) {
            (true, _) => zkcli_format::hex(shown),
            (false, true) => BASE64.encode(shown),
            (false, false) => String::from_utf8_lossy(shown).into_owned(),
        };

        let base64 = if has_base64 { Base64::Always } else { Base64::IfNeeded };
        let (name, value) = data_json(data.as_deref(), base64);
        let mut answer = CommandOutput::out(text).field(name, value.clone());
        if name == "base64" {
            // The recipes use this spelling.
            answer = answer.field("dataBase64", value);
        }
        Ok(self.with_stat(answer, &stat))
    }

    async fn acl(&self) -> Result<CommandOutput, CommandError> {
        let (acl, stat) = self.client.get_acl(self.path()).await.map_err(error_on(self.path()))?;
        let answer = CommandOutput::out(zkcli_format::acl(&acl)).field("acl", acl_json(&acl));
        Ok(self.with_stat(answer, &stat))
    }

    async fn descendants(&self) -> Result<CommandOutput, CommandError> {
        let number = self.client.count_descendants_number(self.path()).await;
        let number = number.map_err(error_on(self.path()))?;
        Ok(CommandOutput::out(number.to_string()).field("number", number))
    }

    async fn ephemerals(&self) -> Result<CommandOutput, CommandError> {
        let path = if self.path().is_empty() { "/" } else { self.path() };
        let mut paths = self.client.list_ephemerals(path).await.map_err(error_on(self.path()))?;
        paths.sort();
        Ok(CommandOutput::out(zkcli_format::names(&paths)).field("ephemerals", paths))
    }

    async fn list(&self) -> Result<CommandOutput, CommandError> {
        if self.command.has("R") {
            return self.list_all().await;
        }
        let path = self.path();
        let read = match self.command.has("w") {
            true => self.client.get_and_watch_children(path).await.map(|(children, stat, watcher)| {
                self.watch(WatchKind::Child, path, Watcher::once(watcher));
                (children, stat)
            }),
            false => self.client.get_children(path).await,
        };
        let (mut children, stat) = read.map_err(error_on(self.path()))?;
        children.sort();
        let answer = CommandOutput::out(zkcli_format::names(&children)).field("children", children);
        Ok(self.with_stat(answer, &stat))
    }

    async fn remove_watches(&self) -> Result<CommandOutput, CommandError> {
        let kinds: &[WatchKind] = match () {
            () if self.command.has("c") => &[WatchKind::Child],
            () if self.command.has("d") => &[WatchKind::Data],
            () if self.command.has("p") => &[WatchKind::Persistent],
            () if self.command.has("r") => &[WatchKind::Recursive],
            () => &[WatchKind::Data, WatchKind::Child, WatchKind::Persistent, WatchKind::Recursive],
        };

        let path = self.path();
        let removed =
            self.connection.watches.as_ref().map_or(Vec::new(), |watches| watches.remove(path, kinds));
        if removed.is_empty() {
            return Err(zkcli_format::error(&Error::NoWatcher, path));
        }

        // The library removes the watches from the server before its next request, which this is.
        match self.client.check_stat("/").await {
            Err(Error::ConnectionLoss) if self.command.has("l") => {}
            Err(error @ (Error::ConnectionLoss | Error::SessionExpired)) => {
                return Err(zkcli_format::error(&error, path));
            }
            // Failing to read the root does not matter.
            Ok(_) | Err(_) => {}
        }

        let mut names: Vec<&str> = removed
            .iter()
            .map(|kind| match kind {
                WatchKind::Data => "DataWatchRemoved",
                WatchKind::Child => "ChildWatchRemoved",
                WatchKind::Persistent | WatchKind::Recursive => "PersistentWatchRemoved",
            })
            .collect();
        names.dedup();
        for name in names {
            self.connection.screen.print_event(&zkcli_format::Event::removed(name, path));
        }
        Ok(CommandOutput::none())
    }

    async fn set(&self) -> Result<CommandOutput, CommandError> {
        let data = self.data()?;
        let data = match self.command.has("b") {
            true => {
                // Files with base64 have line breaks.
                let is_file = self.command.has("-file");
                let data: Vec<u8> =
                    data.into_iter().filter(|byte| !(is_file && byte.is_ascii_whitespace())).collect();
                BASE64.decode(data).map_err(|error| format!("data is not base64: {error}"))?
            }
            false => data,
        };
        let stat = self.client.set_data(self.path(), &data, self.command.number("v")?).await;
        let stat = stat.map_err(|error| self.write_error(&error, &data))?;
        Ok(self.with_stat(CommandOutput::none(), &stat))
    }

    async fn set_acl(&self) -> Result<CommandOutput, CommandError> {
        let acl = parse_acl(self.command.word(1))?;
        let version = self.command.number("v")?;
        if self.command.has("R") {
            return self.set_acl_of_all(&acl, version).await;
        }
        let stat = self.client.set_acl(self.path(), &acl, version).await.map_err(error_on(self.path()))?;
        Ok(self.with_stat(CommandOutput::none(), &stat))
    }

    async fn stat(&self) -> Result<CommandOutput, CommandError> {
        let path = self.path();
        let read = match self.command.has("w") {
            true => self.client.check_and_watch_stat(path).await.map(|(stat, watcher)| {
                self.watch(WatchKind::Data, path, Watcher::once(watcher));
                stat
            }),
            false => self.client.check_stat(path).await,
        };
        let stat = read.and_then(|stat| stat.ok_or(Error::NoNode)).map_err(error_on(self.path()))?;
        let output = CommandOutput::none().and_stat(&stat);
        if !self.command.has("o") || stat.ephemeral_owner == 0 {
            return Ok(output);
        }

        Ok(match self.connection.read_owners().await {
            Ok(owners) => owners.append_to(output, stat.ephemeral_owner),
            Err(error) => CommandOutput { ended: Some(error.into()), ..output },
        })
    }

    async fn sync(&self) -> Result<CommandOutput, CommandError> {
        let done = tokio::time::timeout(SYNC_WAIT, self.client.sync(self.path())).await;
        match done {
            Ok(Ok(())) => Ok(CommandOutput::out("Sync is OK").field("synced", true)),
            Ok(Err(error)) => {
                let failure = zkcli_format::error(&error, self.path());
                Err(CommandError { message: format!("Sync has failed. {}", failure.message), ..failure })
            }
            Err(_) => Err(format!("Sync has failed. no answer within {} s", SYNC_WAIT.as_secs()).into()),
        }
    }

    async fn users(&self) -> Result<CommandOutput, CommandError> {
        let users = self.client.list_auth_users().await.map_err(error_on(self.path()))?;
        let lines = users.iter().map(|user| format!("\n{}: {}", user.scheme(), user.user()));
        let listed: Vec<Value> =
            users.iter().map(|user| json!({"scheme": user.scheme(), "id": user.user()})).collect();
        Ok(CommandOutput::out(format!("Auth scheme: User{}", lines.collect::<String>()))
            .field("users", listed))
    }
}

fn version() -> CommandOutput {
    let version = concat!("quorate ", env!("CARGO_PKG_VERSION"));
    CommandOutput::out(format!("ZooKeeper CLI version: {version}")).field("version", version)
}

/// Adds the details that zkCli prints for two errors of `create`.
fn in_create(failure: CommandError, path: &str) -> CommandError {
    let more = match failure.code {
        Some(FailureCode::Server(ErrorCode::InvalidAcl)) => {
            format!("KeeperErrorCode = InvalidACL for {path}")
        }
        Some(FailureCode::Server(ErrorCode::EphemeralOnLocalSession)) => {
            "Unable to create ephemeral node on a local session".to_owned()
        }
        _ => return failure,
    };
    CommandError { message: format!("{more}\n{}", failure.message), ..failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_acl_on_create_prints_both_zkcli_messages() {
        let failure = in_create(zkcli_format::failure(ErrorCode::InvalidAcl, "/a"), "/a");
        assert_eq!(failure.message, "KeeperErrorCode = InvalidACL for /a\nAcl is not valid : /a");
        let other = zkcli_format::failure(ErrorCode::NoNode, "/a");
        assert_eq!(in_create(other.clone(), "/a"), other);
    }
}
