//! The members of an ensemble, as the folders of `quorate setup` record them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::backup_schedule::BackupSchedule;
use quorate_base::Address;
use quorate_base::settings::{ZooCfg, keys};
use serde::{Deserialize, Serialize};

use super::args::{parse_app, parse_host, parse_memory};
use super::backups::schedule;
use super::credentials::random_text;

/// The file of an [`AdminRecord`], in the administrator's folder.
pub const ROSTER: &str = "ensemble.json";
/// The file of a [`MemberLabel`], in a machine's folder.
pub const LABEL: &str = "member.json";
pub const QUORUM_PORT: u16 = 2888;
pub const ELECTION_PORT: u16 = 3888;
/// Begins the stamp of a [`Change::Certain`].
const CERTAIN: &str = "change-";

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Roster {
    pub name: String,
    /// A random text, which tells ensembles of the same name apart. The members compare it, too.
    pub id: String,
    pub secure: bool,
    /// The highest id so far. That of a removed member is not reused, since its disk may come back.
    pub last_member_id: u8,
    pub members: Vec<Machine>,
    /// Rises with every change, which tells an old copy of a folder from the current one. 0 in folders of 0.4.
    #[serde(default)]
    pub counter: u64,
    /// A random text for each change. An old copy that is changed again reaches the same counter, but not these.
    #[serde(default)]
    pub stamps: Vec<String>,
    /// The logins that `install` removes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed_apps: BTreeSet<String>,
    /// The value of systemd's `MemoryMax`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    /// The further names and addresses in the certificates that clients see.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub names: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSchedule>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Machine {
    pub id: u8,
    pub host: String,
    /// Until then only its own `zoo.cfg` lists it, as an observer, so that no restart changes the quorum.
    pub joined: bool,
}

/// The member and the ensemble that a machine's folder belongs to.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberLabel {
    pub member: Machine,
    pub ensemble: Roster,
    /// On a machine: the last stamps of other folders in which `install` has found the same contents.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub same_as: BTreeSet<String>,
}

/// The roster, and what only the administrator's folder records. Folders of 0.4 and 0.5 lack the latter.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AdminRecord {
    #[serde(flatten)]
    pub roster: Roster,
    /// The digest of the contents at the last stamp.
    pub digest: Option<String>,
    /// The id that each removed host had last.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_members: BTreeMap<String, u8>,
}

/// What a stamp stands for.
#[derive(Clone, Copy)]
pub enum Change {
    /// A command has made it.
    Certain,
    /// An edit by hand, which another copy may have, too, or no change at all. All stamps of 0.5 are such.
    Possible,
}

impl Roster {
    pub fn connect_string(&self) -> String {
        let port = if self.secure { 2281 } else { 2181 };
        let voters = self.members.iter().filter(|member| member.joined);
        Vec::from_iter(voters.map(|member| Address { host: member.host.clone(), port }.to_string())).join(",")
    }

    /// Returns the `zoo.cfg` of the member `own`: the ensemble's `settings`, and the server lines.
    pub fn config_of(&self, own: &Machine, settings: &ZooCfg) -> ZooCfg {
        let (mut file, client) = (settings.clone(), if self.secure { ";2281" } else { "2181" });
        for member in self.members.iter().filter(|member| member.joined || member.id == own.id) {
            let quorum = Address { host: member.host.clone(), port: QUORUM_PORT };
            let role = if member.joined { "participant" } else { "observer" };
            file.add(
                format!("{}{}", keys::SERVER, member.id),
                format!("{quorum}:{ELECTION_PORT}:{role};{client}"),
            );
        }
        file
    }

    /// Checks the texts that become paths, names in certificates, and lines of a unit.
    pub fn check_texts(&self) -> anyhow::Result<()> {
        let apps = self.removed_apps.iter().map(|app| (app, parse_app(app)));
        let names = self.names.iter().map(|name| (name, parse_host(name)));
        for (text, parsed) in
            apps.chain(names).chain(self.memory.iter().map(|limit| (limit, parse_memory(limit))))
        {
            parsed.map_err(|error| anyhow::anyhow!("invalid value {text:?}: {error}"))?;
        }
        self.backup.iter().try_for_each(schedule::check)
    }

    pub fn count(&mut self, change: Change) {
        let mark = match change {
            Change::Certain => CERTAIN,
            Change::Possible => "",
        };
        self.counter += 1;
        self.stamps.push(format!("{mark}{}", &random_text()[..8]));
    }

    /// Returns whether this roster has all changes of `other`.
    pub fn continues(&self, other: &Roster) -> bool {
        self.counter >= other.counter && other.stamps.last().is_none_or(|last| self.stamps.contains(last))
    }

    /// Returns whether the two rosters have the same certain changes.
    pub fn may_equal(&self, other: &Roster) -> bool {
        let [own, other] = [self, other].map(|roster| {
            BTreeSet::from_iter(roster.stamps.iter().filter(|stamp| stamp.starts_with(CERTAIN)))
        });
        own == other
    }

    /// Returns whether this roster has changes after `stamp`, and `other` has none of those.
    pub fn branches_at(&self, stamp: &str, other: &Roster) -> bool {
        let mut later = self.stamps.iter().skip_while(|own| *own != stamp).skip(1).peekable();
        later.peek().is_some() && later.all(|own| !other.stamps.contains(own))
    }

    /// Adds the history of a roster whose folder has the same contents.
    pub fn absorb(&mut self, other: &Roster) {
        self.counter = self.counter.max(other.counter);
        let missing =
            Vec::from_iter(other.stamps.iter().filter(|stamp| !self.stamps.contains(stamp)).cloned());
        self.stamps.extend(missing);
    }
}

impl MemberLabel {
    pub fn is_same_member(&self, other: &MemberLabel) -> bool {
        self.ensemble.id == other.ensemble.id && self.member.id == other.member.id
    }
}
