//! `ls -l`: a line for each child, with its size, its last change and its owner.
//!
//! Invariants:
//! * sequential children are sorted by their number and not by their random prefix, so a lock's holder comes first.
//!
//! See also: the clients behind session ids (`owners`).

use anyhow::ensure;
use quorate_api::date;
use quorate_api::table;
use quorate_recipes::{LockState, lock_states_at};
use quorate_tools::names::escaped;
use serde_json::{Value, json};

use super::execute::CommandRunner;
use super::output::{CommandOutput, hex};
use super::owners::OwnerTable;
use quorate_tools::subtree::{Detail, Node, Walk, sequence_number};

impl CommandRunner<'_> {
    pub(super) async fn list_long(&self) -> anyhow::Result<CommandOutput> {
        let has_others = ["R", "s", "w"].iter().any(|option| self.command.has(option));
        ensure!(!has_others, "-l and -o cannot be combined with -R, -s or -w");

        let mut walk =
            Walk::open(&self.connection.ensemble(), self.path(), Detail::Stat).await?.with_depth(1);
        walk.top().await?;
        let mut children = Vec::new();
        while let Some(child) = walk.next().await? {
            children.push(child);
        }

        // The sort is stable: names without a sequence number come first, and stay in alphabetical order.
        children.sort_by_key(|child| sequence_number(child.name()));

        // Owners need the admin ports and often a credential, so fetch them only if a child has one.
        let (mut owners, mut ended) = (None, None);
        if self.command.has("o") && children.iter().any(Node::is_ephemeral) {
            // An application may read its nodes, but not who owns them. It gets the list, and then the refusal.
            match self.connection.read_owners().await {
                Ok(table) => owners = Some(table),
                Err(error) => ended = Some(error.into()),
            }
        }

        let session = |child: &Node| if child.is_ephemeral() { child.stat.ephemeral_owner } else { 0 };
        let contenders = Vec::from_iter(children.iter().map(|child| (child.name(), session(child))));
        let states = lock_states_at(&self.client, self.path(), &contenders).await;
        let rows = children.iter().zip(states.into_iter().map(|state| state.map(LockState::as_str)));
        if self.connection.screen.is_json() {
            let rows = rows.map(|(child, lock)| to_json(child, lock, owners.as_ref()));
            return Ok(CommandOutput {
                ended,
                ..CommandOutput::none().field("children", rows.collect::<Value>())
            });
        }

        let mut lines =
            vec![["CHILDREN", "BYTES", "VERSION", "MODIFIED", "NAME", "OWNER"].map(str::to_owned)];
        lines.extend(rows.map(|(child, lock)| to_cells(child, lock, owners.as_ref())));
        Ok(CommandOutput { ended, ..CommandOutput::out(table(&lines).trim_end()) })
    }
}

fn to_cells(child: &Node, lock: Option<&str>, owners: Option<&OwnerTable>) -> [String; 6] {
    let (stat, name) = (&child.stat, escaped(child.name()));
    if child.is_unreadable {
        return ["?", "?", "?", "no permission", &name, ""].map(str::to_owned);
    }

    let mut owner: Vec<String> = lock.into_iter().map(|state| format!("{state}:")).collect();
    if child.is_ephemeral() {
        owner.push(hex(stat.ephemeral_owner));
        owner.extend(owners.map(|owners| owners.describe(stat.ephemeral_owner)));
    }
    let [children, bytes, version] =
        [stat.num_children, stat.data_length, stat.version].map(|number| number.to_string());
    [children, bytes, version, date::precise(stat.mtime), name, owner.join(" ")]
}

fn to_json(child: &Node, lock: Option<&str>, owners: Option<&OwnerTable>) -> Value {
    let stat = &child.stat;
    if child.is_unreadable {
        return json!({"name": child.name(), "unreadable": true});
    }
    json!({
        "name": child.name(), "numChildren": stat.num_children, "dataLength": stat.data_length,
        "version": stat.version, "mtime": stat.mtime, "ephemeralOwner": hex(stat.ephemeral_owner),
        "lock": lock, "owner": owners.map(|owners| owners.json(stat.ephemeral_owner)),
    })
}
