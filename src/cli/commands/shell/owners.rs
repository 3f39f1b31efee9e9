//! The clients that own ephemeral nodes, from the admin ports of all members.
//!
//! See also: `ls -l` (`long_list`), `find --owner` (`browse`).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use quorate_api::inspection::Session;
use quorate_tools::discovery::Replies;
use serde_json::{Value, json};

use super::connection::Connection;
use super::output::CommandOutput;
use crate::terminal::output::printable;
use quorate_tools::subtree::Owners;

/// The sessions of an ensemble.
pub struct OwnerTable {
    sessions: BTreeMap<i64, Session>,
    /// The reason for each member that did not reply.
    silent: Vec<String>,
}

impl Connection {
    pub async fn read_owners(&self) -> anyhow::Result<OwnerTable> {
        let replies = self.members()?.sessions().await;
        let Replies { items, silent } = replies.context("cannot list the sessions of the members")?;
        Ok(OwnerTable { sessions: items.into_iter().map(|session| (session.id, session)).collect(), silent })
    }

    /// Returns the sessions for `any`, a session id, a user, or the address of a client with or without its port.
    pub async fn resolve_owner(&self, owner: &str) -> anyhow::Result<Owners> {
        if owner == "any" {
            return Ok(Owners::Any);
        }
        if let Some(digits) = owner.strip_prefix("0x") {
            let id = u64::from_str_radix(digits, 16)
                .ok()
                .with_context(|| format!("invalid session id {owner}"))?;
            return Ok(Owners::Sessions(BTreeSet::from([id.cast_signed()])));
        }

        let OwnerTable { sessions, silent } = self.read_owners().await?;
        ensure!(silent.is_empty(), "cannot list the sessions of all members: {}", silent.join("; "));
        let is_match = |session: &Session| {
            let host = session.address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
            let is_user =
                |user: &String| user == owner || user.split_once(':').is_some_and(|(_, name)| name == owner);
            session.address == owner || host == Some(owner) || session.users.iter().any(is_user)
        };
        Ok(Owners::Sessions(sessions.into_values().filter(is_match).map(|session| session.id).collect()))
    }
}

impl OwnerTable {
    /// Describes the client of a session in one printable line.
    pub fn describe(&self, id: i64) -> String {
        let [address, users, member] = self.fields(id);
        printable(&format!("address {address}, user {users}, member {member}"))
    }

    /// Returns the client of a session; null if no member knows the session.
    pub fn json(&self, id: i64) -> Value {
        let json = |session: &Session| json!({"address": session.address, "users": session.users, "member": session.member});
        self.sessions.get(&id).map_or(Value::Null, json)
    }

    /// Appends the client of a session to the output of `stat`.
    pub fn append_to(&self, output: CommandOutput, id: i64) -> CommandOutput {
        let [address, users, member] = self.fields(id).map(|field| printable(&field));
        output
            .and_out(format!("ownerAddress = {address}\nownerUser = {users}\nownerMember = {member}"))
            .field("owner", self.json(id))
    }

    /// Returns the address, the users and the member of a session.
    fn fields(&self, id: i64) -> [String; 3] {
        let session = self.sessions.get(&id);
        let address = session.map(|session| session.address.as_str()).filter(|address| !address.is_empty());
        let users = session.map(|session| session.users.join(",")).filter(|users| !users.is_empty());

        // A session and its nodes stay until its timeout after the client has gone.
        let (member, no_user) = match session.filter(|session| session.member != Session::NO_MEMBER) {
            Some(session) => (session.member.as_str(), "none"),
            None if self.silent.is_empty() => ("none (disconnected)", "none"),
            None => ("unknown (a member is left out; see `quorate sessions`)", "unknown"),
        };
        [address.unwrap_or("unknown"), users.as_deref().unwrap_or(no_user), member].map(str::to_owned)
    }
}
