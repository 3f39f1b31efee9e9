//! The members of an ensemble, as the folders of `quorate setup` record them.

use quorate_base::Address;
use serde::{Deserialize, Serialize};

/// The file of a [`Roster`], in the administrator's folder.
pub const ROSTER: &str = "ensemble.json";
/// The file of a [`MemberLabel`], in a machine's folder.
pub const LABEL: &str = "member.json";

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Roster {
    pub name: String,
    /// A random text, which tells ensembles of the same name apart.
    pub id: String,
    pub secure: bool,
    /// The highest id so far. That of a removed member is not reused, since its disk may come back.
    pub last_member_id: u8,
    pub members: Vec<Machine>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Machine {
    pub id: u8,
    pub host: String,
    /// Until then only its own `zoo.cfg` lists it, as an observer, so that no restart changes the quorum.
    pub joined: bool,
}

/// The member and the ensemble that a machine's folder belongs to.
#[derive(Debug, Deserialize, Serialize)]
pub struct MemberLabel {
    pub member: Machine,
    pub ensemble: Roster,
}

impl Roster {
    pub fn connect_string(&self) -> String {
        let port = if self.secure { 2281 } else { 2181 };
        let voters = self.members.iter().filter(|member| member.joined);
        Vec::from_iter(voters.map(|member| Address { host: member.host.clone(), port }.to_string())).join(",")
    }

    pub fn server_line(&self, member: &Machine) -> String {
        let quorum = Address { host: member.host.clone(), port: 2888 };
        let role = if member.joined { "participant" } else { "observer" };
        format!("server.{}={quorum}:3888:{role};{}", member.id, if self.secure { ";2281" } else { "2181" })
    }

    /// Returns `settings` with the server lines for `own` in place of any others.
    pub fn with_server_lines(&self, settings: &str, own: &Machine) -> String {
        let kept = settings.lines().filter(|line| !line.starts_with("server.")).map(str::to_owned);
        let listed = self.members.iter().filter(|member| member.joined || member.id == own.id);
        kept.chain(listed.map(|member| self.server_line(member))).map(|line| line + "\n").collect()
    }
}

impl MemberLabel {
    pub fn is_same_member(&self, other: &MemberLabel) -> bool {
        self.ensemble.id == other.ensemble.id && self.member.id == other.member.id
    }
}
