//! The membership of an ensemble, as text and as a value: servers, roles, addresses, groups, weights, version.
//!
//! Invariants:
//! * Apache ZooKeeper 3.8 and 3.9 can parse the formatted text, unless a line has a client address with TLS, which only
//!   3.10 supports;
//! * memberships are compared by members, roles and addresses, regardless of the order of the lines.
//!
//! See also: which membership is current (`zab`), resolving names (`net`), changing a membership (`reconfig`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::properties::{self, Property, PropertyError};
use super::{ServerId, Zxid};

/// A host name or address literal, and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// As configured; an IPv6 literal without its brackets.
    pub host: String,
    /// 1 to 65535.
    pub port: u16,
}

/// The role of a server in the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberRole {
    /// A server that votes, and may become leader.
    Participant,
    /// A server that replicates without a vote.
    Observer,
}

/// One host with a server's ports for its peers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress {
    /// As configured; an IPv6 literal without its brackets.
    pub host: String,
    /// The port on which the leader accepts learners.
    pub quorum_port: u16,
    pub election_port: u16,
}

/// One `server.N` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The server id N.
    pub id: ServerId,
    /// The addresses for peers, separated by `|` in the text, without duplicates.
    pub addresses: Vec<PeerAddress>,
    pub role: MemberRole,
    /// The client address; `None` if the line has none.
    pub client: Option<Address>,
    /// The client address with TLS; `None` if the line has none.
    pub secure_client: Option<Address>,
}

/// A membership, including the groups and weights for its quorums.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct EnsembleConfig {
    /// Every member by its id.
    pub members: BTreeMap<ServerId, Member>,
    /// `group.G=…`: ids of the group's members; empty means a plain majority.
    pub groups: BTreeMap<i64, BTreeSet<ServerId>>,
    /// `weight.N=…`: the weights of participants. The default is 1.
    pub weights: BTreeMap<ServerId, u64>,
    /// The zxid of the reconfig that created it; 0 if it is from a file.
    pub version: Zxid,
}

/// Why a membership cannot be parsed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum EnsembleConfigError {
    /// The text is not a valid properties file.
    #[error(transparent)]
    Text(#[from] PropertyError),
    /// A key that is not part of a membership.
    #[error("line {line}: unexpected key {key:?}; expected server.N, group.N, weight.N or version")]
    Key {
        /// The line, from 1.
        line: u32,
        key: String,
    },
    #[error("line {line}: {key}={value}: {reason}")]
    Value {
        /// The line, from 1.
        line: u32,
        key: String,
        value: String,
        /// The expected form.
        reason: String,
    },
    /// The lines contradict each other.
    #[error("{0}")]
    Contradiction(String),
}

impl EnsembleConfig {
    /// Parses a membership. Without a `version` line its version is 0.
    pub fn parse(text: &str) -> Result<EnsembleConfig, EnsembleConfigError> {
        let mut ensemble = EnsembleConfig::default();
        for Property { key, value, line } in properties::parse(text)? {
            match ensemble.set(&key, &value) {
                Ok(true) => {}
                Ok(false) => return Err(EnsembleConfigError::Key { line, key }),
                Err(reason) => return Err(EnsembleConfigError::Value { line, key, value, reason }),
            }
        }
        ensemble.check()?;
        Ok(ensemble)
    }

    /// Adds one line. Returns `Ok(false)` if the key is not part of a membership. An error describes the expected form.
    pub fn set(&mut self, key: &str, value: &str) -> Result<bool, String> {
        let number = |text: &str, what: &str| -> Result<i64, String> {
            text.trim().parse().map_err(|_| format!("{what} {text:?} is not a number"))
        };

        if let Some(id) = key.strip_prefix("server.") {
            let id = ServerId(number(id, "the server id")?);
            self.members.insert(id, Member::parse(id, value)?);
        } else if let Some(group) = key.strip_prefix("group.") {
            let ids = value.split(':').map(|id| Ok(ServerId(number(id, "the server id")?)));
            self.groups.insert(number(group, "the group")?, ids.collect::<Result<_, String>>()?);
        } else if let Some(id) = key.strip_prefix("weight.") {
            let weight =
                value.trim().parse().map_err(|_| format!("{value:?} is not a non-negative integer"))?;
            self.weights.insert(ServerId(number(id, "the server id")?), weight);
        } else if key == "version" {
            let version = i64::from_str_radix(value.trim(), 16);
            self.version = Zxid(version.map_err(|_| format!("{value:?} is not a hexadecimal number"))?);
        } else {
            return Ok(false);
        }

        Ok(true)
    }

    /// Checks the lines for contradictions: if there are groups, every voter must be in exactly one of them.
    pub fn check(&self) -> Result<(), EnsembleConfigError> {
        let contradiction = |text| Err(EnsembleConfigError::Contradiction(text));

        let mut grouped = BTreeSet::new();
        for id in self.groups.values().flatten() {
            if !self.members.contains_key(id) {
                return contradiction(format!("server {id} is in a group, but has no server.{id} line"));
            }
            if !grouped.insert(*id) {
                return contradiction(format!("server {id} is in more than one group"));
            }
        }

        if !self.is_hierarchical() {
            return Ok(());
        }

        // ZooKeeper cannot parse a group with an observer that has no explicit weight.
        let weighed = |id: &ServerId| self.weights.contains_key(id);
        let is_observer = |id: &&ServerId| self.role(**id) == Some(MemberRole::Observer);
        if let Some(id) = grouped.iter().filter(is_observer).find(|id| !weighed(id)) {
            return contradiction(format!("observer {id} is in a group, so it needs a weight"));
        }

        match self.voters().find(|member| !grouped.contains(&member.id)) {
            Some(Member { id, .. }) => contradiction(format!("participant {id} is in no group")),
            None => Ok(()),
        }
    }

    /// Returns the members that vote, by id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.role == MemberRole::Participant)
    }

    /// Returns the role of a server, or `None` if it is not a member.
    pub fn role(&self, id: ServerId) -> Option<MemberRole> {
        self.members.get(&id).map(|member| member.role)
    }

    /// Returns whether a server is a member with a vote.
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.role(id) == Some(MemberRole::Participant)
    }

    /// Returns whether quorums depend on groups and weights.
    pub fn is_hierarchical(&self) -> bool {
        !self.groups.is_empty() || !self.weights.is_empty()
    }

    /// Returns the weight of a server's vote; a server of weight 0 can never be elected.
    pub fn weight(&self, id: ServerId) -> u64 {
        if self.is_hierarchical() { self.weights.get(&id).copied().unwrap_or(1) } else { 1 }
    }

    /// Returns whether these servers form a quorum. Servers without a vote in this membership are ignored.
    ///
    /// With groups, a quorum needs more than half of the weight in more than half of the groups. As in ZooKeeper, a
    /// group whose total weight is 0 does not count.
    pub fn is_quorum(&self, present: &BTreeSet<ServerId>) -> bool {
        if !self.is_hierarchical() {
            let voters = self.voters().count();
            return self.voters().filter(|member| present.contains(&member.id)).count() > voters / 2;
        }

        let mut groups = 0;
        let mut won = 0;
        for ids in self.groups.values() {
            let total = ids.iter().fold(0u64, |sum, id| sum.saturating_add(self.weight(*id)));
            let here = ids.iter().filter(|id| present.contains(id) && self.is_voter(**id));
            let here = here.fold(0u64, |sum, id| sum.saturating_add(self.weight(*id)));
            groups += usize::from(total > 0);
            won += usize::from(here > total / 2);
        }
        won > groups / 2
    }

    /// Returns whether two memberships are the same: by version, else by members, roles, addresses, groups and weights.
    pub fn is_same(&self, other: &EnsembleConfig) -> bool {
        self.version == other.version || EnsembleConfig { version: other.version, ..self.clone() } == *other
    }

    /// Returns the lines for members, groups and weights, without line ends and without the version.
    pub fn lines(&self) -> Vec<String> {
        let members = self.members.values().map(|member| format!("server.{}={member}", member.id));
        let groups = self.groups.iter().map(|(group, ids)| {
            let ids: Vec<String> = ids.iter().map(ServerId::to_string).collect();
            format!("group.{group}={}", ids.join(":"))
        });
        let weights = self.weights.iter().map(|(id, weight)| format!("weight.{id}={weight}"));
        members.chain(groups).chain(weights).collect()
    }
}

impl fmt::Display for EnsembleConfig {
    /// Formats the membership as Apache ZooKeeper does. The last line is the version, without a line end.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.lines() {
            writeln!(f, "{line}")?;
        }
        write!(f, "version={:x}", self.version.0)
    }
}

impl Member {
    /// Parses `host:quorumPort:electionPort[:role][|host:quorumPort:electionPort[:role]…]`, followed by
    /// `[;[[clientHost]:]clientPort][;[[clientHost]:]secureClientPort]`, of which the first may be empty. An error
    /// describes the expected form.
    pub fn parse(id: ServerId, value: &str) -> Result<Member, String> {
        // The client addresses are split off first. Their errors are reported after those of the server's own address.
        let mut parts = value.split(';').map(str::trim);
        let server = parts.next().unwrap_or_default();
        let mut client =
            |what| parts.next().filter(|text| !text.is_empty()).map(|text| parse_client(text, what));
        let (client, secure_client) = (client("the client port"), client("the secure client port"));
        if parts.next().is_some() {
            return Err("expected at most two parts after the server's address".to_owned());
        }

        // Each address may repeat the role, but they must agree.
        let mut addresses = BTreeSet::new();
        let mut role = None;
        for address in server.split('|') {
            let (address, of_address) = parse_peer(address.trim())?;
            if role.is_some() && of_address.is_some() && role != of_address {
                return Err("every address of a server must have the same role".to_owned());
            }
            role = role.or(of_address);
            addresses.insert(address);
        }

        let (client, secure_client) = (client.transpose()?, secure_client.transpose()?);
        let role = role.unwrap_or(MemberRole::Participant);
        Ok(Member { id, addresses: addresses.into_iter().collect(), role, client, secure_client })
    }

    /// Returns the addresses of the member's quorum port.
    pub fn quorum(&self) -> Vec<Address> {
        self.addresses_at(|address| address.quorum_port)
    }

    /// Returns the addresses of the member's election port.
    pub fn election(&self) -> Vec<Address> {
        self.addresses_at(|address| address.election_port)
    }

    /// Returns the member's hosts, combined with this port.
    pub fn at_port(&self, port: u16) -> Vec<Address> {
        self.hosts().into_iter().map(|host| Address { host: host.to_owned(), port }).collect()
    }

    /// Returns the member's hosts, without duplicates.
    pub fn hosts(&self) -> Vec<&str> {
        let mut hosts: Vec<&str> = self.addresses.iter().map(|address| address.host.as_str()).collect();
        hosts.dedup();
        hosts
    }

    fn addresses_at(&self, port: fn(&PeerAddress) -> u16) -> Vec<Address> {
        let at = |address: &PeerAddress| Address { host: address.host.clone(), port: port(address) };
        let all: BTreeSet<Address> = self.addresses.iter().map(at).collect();
        all.into_iter().collect()
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, PeerAddress { host, quorum_port, election_port }) in self.addresses.iter().enumerate() {
            let separator = if at == 0 { "" } else { "|" };
            write!(f, "{separator}{}:{quorum_port}:{election_port}", Bracketed(host))?;
        }
        f.write_str(match self.role {
            MemberRole::Participant => ":participant",
            MemberRole::Observer => ":observer",
        })?;
        match (&self.client, &self.secure_client) {
            (None, None) => Ok(()),
            (Some(client), None) => write!(f, ";{client}"),
            (None, Some(secure)) => write!(f, ";;{secure}"),
            (Some(client), Some(secure)) => write!(f, ";{client};{secure}"),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", Bracketed(&self.host), self.port)
    }
}

/// Formats a host for use before a port, with an IPv6 literal in brackets.
struct Bracketed<'a>(&'a str);

impl fmt::Display for Bracketed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') { write!(f, "[{}]", self.0) } else { f.write_str(self.0) }
    }
}

/// The expected form of a server line.
const FORM: &str =
    "expected host:quorumPort:electionPort[:role][|host:…][;[host:]clientPort][;[host:]secureClientPort]";

/// Parses `host:quorumPort:electionPort[:role]`. The role is `None` if it is missing.
fn parse_peer(text: &str) -> Result<(PeerAddress, Option<MemberRole>), String> {
    let (host, rest) = split_host(text)?;
    let mut fields = rest.split(':');
    let quorum_port = parse_port(fields.next(), "the quorum port")?;
    let election_port = parse_port(fields.next(), "the election port")?;

    let role = match fields.next().map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("participant") => Some(MemberRole::Participant),
        Some("observer") => Some(MemberRole::Observer),
        Some(other) => return Err(format!("the role {other:?} is neither participant nor observer")),
    };

    if fields.next().is_some() {
        return Err(FORM.to_owned());
    }
    if quorum_port == election_port {
        return Err(format!("the quorum and the election port must differ, both are {quorum_port}"));
    }
    Ok((PeerAddress { host, quorum_port, election_port }, role))
}

/// Splits a text at the first colon outside of brackets.
fn split_host(text: &str) -> Result<(String, &str), String> {
    let split = match text.strip_prefix('[') {
        Some(rest) => rest.split_once("]:"),
        None => text.split_once(':'),
    };
    match split {
        Some((host, rest)) if !host.is_empty() => Ok((host.to_owned(), rest)),
        _ => Err(FORM.to_owned()),
    }
}

fn parse_client(text: &str, what: &str) -> Result<Address, String> {
    // As in ZooKeeper, a port alone means every address, but an empty host before the colon means loopback.
    let (host, port) = text.rsplit_once(':').unwrap_or(("0.0.0.0", text));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host = if host.is_empty() { "127.0.0.1" } else { host };
    Ok(Address { host: host.to_owned(), port: parse_port(Some(port), what)? })
}

fn parse_port(text: Option<&str>, what: &str) -> Result<u16, String> {
    let Some(text) = text.map(str::trim) else { return Err(format!("{what} is missing")) };
    match text.parse() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(format!("{what} {text:?} is not a number from 1 to 65535")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_address_without_host_binds_as_in_zookeeper() {
        let client =
            |value: &str| Member::parse(ServerId(1), value).map(|member| member.client.unwrap().to_string());
        assert_eq!(client("h:1:2;2181").as_deref(), Ok("0.0.0.0:2181"));
        assert_eq!(client("h:1:2;:2181").as_deref(), Ok("127.0.0.1:2181"));
    }

    #[test]
    fn membership_is_formatted_as_in_zookeeper() {
        let text = "server.1=zk-0.zk:2888:3888:participant;0.0.0.0:2181\n\
                    server.2=[::1]:2888:3888:observer\nversion=100000000";
        let ensemble = EnsembleConfig::parse(text).expect("a good text");
        assert_eq!(ensemble.to_string(), text);
        assert_eq!(ensemble.version, Zxid(0x1_0000_0000));
        assert_eq!(ensemble.members[&ServerId(2)].hosts(), ["::1"]);
        assert_eq!(ensemble.voters().count(), 1);
    }

    #[test]
    fn short_server_lines_get_defaults() {
        let text = "server.3=h:1:2;2181\nserver.4=h:3:4:OBSERVER;[::]:9;\nserver.5=h:5:6;;2281\nserver.6=h:7:8;1;a:2";
        let ensemble = EnsembleConfig::parse(text).expect("a good text");
        let expected = "server.3=h:1:2:participant;0.0.0.0:2181\nserver.4=h:3:4:observer;[::]:9\n\
                    server.5=h:5:6:participant;;0.0.0.0:2281\nserver.6=h:7:8:participant;0.0.0.0:1;a:2\nversion=0";
        assert_eq!(ensemble.to_string(), expected);
    }

    #[test]
    fn multiple_addresses_are_a_set_formatted_as_in_zookeeper() {
        let text = "server.1=b:2888:3888|[::1]:2888:3888|a:2888:3889|a:2888:3889:OBSERVER;2181";
        let ensemble = EnsembleConfig::parse(text).expect("a good text");
        let expected = "server.1=[::1]:2888:3888|a:2888:3889|b:2888:3888:observer;0.0.0.0:2181\nversion=0";
        assert_eq!(ensemble.to_string(), expected);
        assert_eq!(EnsembleConfig::parse(expected), Ok(ensemble.clone()));
        let texts = |addresses: Vec<Address>| addresses.iter().map(Address::to_string).collect::<Vec<_>>();
        let member = &ensemble.members[&ServerId(1)];
        assert_eq!(texts(member.quorum()), ["[::1]:2888", "a:2888", "b:2888"]);
        assert_eq!(texts(member.election()), ["[::1]:3888", "a:3889", "b:3888"]);
    }

    #[test]
    fn groups_contain_every_voter_once() {
        let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";
        let good = format!("{members}group.1=1:2\ngroup.2=3\nweight.3=2");
        let ensemble = EnsembleConfig::parse(&good).expect("good groups");
        assert_eq!(EnsembleConfig::parse(&ensemble.to_string()), Ok(ensemble));
        for groups in ["group.1=1:2", "group.1=1:2\ngroup.2=2:3", "group.1=1:2:3:4", "weight.1=1"] {
            assert!(EnsembleConfig::parse(&format!("{members}{groups}")).is_err(), "{groups}");
        }
    }

    fn set(ids: &[i64]) -> BTreeSet<ServerId> {
        ids.iter().map(|id| ServerId(*id)).collect()
    }

    #[test]
    fn majority_is_more_than_half_of_the_voters() {
        let ensemble =
            EnsembleConfig::parse("server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2:observer").expect("good");
        assert!(!ensemble.is_quorum(&set(&[1])));
        assert!(!ensemble.is_quorum(&set(&[1, 3, 4])));
        assert!(ensemble.is_quorum(&set(&[1, 2])));
        assert!(!EnsembleConfig::default().is_quorum(&set(&[1])));
    }

    #[test]
    fn hierarchical_quorum_is_a_majority_in_a_majority_of_groups() {
        let mut text = String::new();
        for id in 1..=6 {
            text += &format!("server.{id}=h{id}:1:2\n");
        }
        text += "group.1=1:2:3\ngroup.2=4:5\ngroup.3=6\nweight.6=0\nweight.4=2";
        let ensemble = EnsembleConfig::parse(&text).expect("good");
        assert_eq!(ensemble.weight(ServerId(6)), 0);
        assert!(ensemble.is_quorum(&set(&[1, 2, 4])));
        assert!(!ensemble.is_quorum(&set(&[1, 2, 5])));
        assert!(!ensemble.is_quorum(&set(&[1, 2, 3])));
        assert!(!ensemble.is_quorum(&set(&[])));
    }

    #[test]
    fn memberships_are_equal_by_version_or_by_members() {
        let one = EnsembleConfig::parse("server.1=a:1:2\nversion=5").expect("good");
        let renewed = EnsembleConfig { version: Zxid(9), ..one.clone() };
        let other = EnsembleConfig { version: Zxid(9), ..EnsembleConfig::default() };
        assert!(one.is_same(&renewed) && renewed.is_same(&other) && !one.is_same(&other));
    }

    #[test]
    fn parse_error_names_the_invalid_part() {
        for (line, expected) in [
            ("server.x=a:1:2", "the server id"),
            ("server.1=a:1", "the election port is missing"),
            ("server.1=a:1:1", "must differ"),
            ("server.1=a:1:2:king", "neither participant nor observer"),
            ("server.1=a:1:70000", "not a number from 1 to 65535"),
            ("server.1=a:1:2|b:1", "the election port is missing"),
            ("server.1=a:1:2|", "expected host:quorumPort"),
            ("server.1=a:1:2:observer|b:1:2:participant", "the same role"),
            ("server.1=a:1:2;x", "the client port"),
            ("server.1=a:1:2;1;x", "the secure client port"),
            ("server.1=a:1:2;1;2;3", "at most two parts"),
            ("clientPort=1", "unexpected key"),
            ("version=x", "hexadecimal"),
        ] {
            let error = EnsembleConfig::parse(line).expect_err(line).to_string();
            assert!(error.contains(expected) && error.contains("line 1"), "{line}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_is_rejected_or_round_trips(text in "((server|group|weight|version)[.]?[0-9]{0,2}=[ -~]{0,30}\n){0,4}") {
            if let Ok(ensemble) = EnsembleConfig::parse(&text) {
                proptest::prop_assert_eq!(EnsembleConfig::parse(&ensemble.to_string()), Ok(ensemble));
            }
        }
    }
}
