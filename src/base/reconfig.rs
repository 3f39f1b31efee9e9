//! Computes the membership that results from a reconfig.
//!
//! Invariants:
//! * leaving servers are removed before joining ones are added;
//! * two members never share an address.
//!
//! See also: when a reconfig may be proposed (`zab`), permissions (`replica`).

use std::collections::BTreeSet;

use super::{Address, EnsembleConfig, Member, ServerId, Zxid};

/// The number of txns that a member may lack by default, and still be in sync.
pub const IN_SYNC_LAG: u16 = 100;

/// The strings of a reconfig request.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ReconfigChange {
    /// Comma-separated `server.N=…` entries of servers to add or change; `None` is null.
    pub joining: Option<String>,
    /// Comma-separated ids of servers to remove; `None` is null.
    pub leaving: Option<String>,
    /// The complete new membership, separated by commas or line ends; `None` for an incremental change.
    pub members: Option<String>,
}

/// Why a change cannot be computed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum ReconfigChangeError {
    /// An id is not a number. As in Apache ZooKeeper, the reply is a marshalling error.
    #[error("invalid server id {0:?}")]
    NotAnId(String),
    /// The change is invalid.
    #[error("{0}")]
    BadArguments(String),
}

impl EnsembleConfig {
    /// Computes the new membership. `version` is the zxid of the txn that commits it.
    pub fn apply_change(
        &self,
        change: &ReconfigChange,
        version: Zxid,
    ) -> Result<EnsembleConfig, ReconfigChangeError> {
        let mut next = match &change.members {
            Some(members) => EnsembleConfig::parse(&members.replace(',', "\n"))
                .map_err(|error| ReconfigChangeError::BadArguments(error.to_string()))?,
            None => self.changed_by_steps(change)?,
        };
        next.version = version;
        Ok(next)
    }

    /// Returns how many more voters may fail if these servers are in sync; `None` if they are no quorum. With groups or
    /// weights that depends on who fails, and the result is 0.
    pub fn tolerated_failures(&self, in_sync: &BTreeSet<ServerId>) -> Option<usize> {
        let usable = self.voters().filter(|voter| in_sync.contains(&voter.id)).count();
        let spare = usable.saturating_sub(self.voters().count() / 2 + 1);
        self.is_quorum(in_sync).then_some(if self.is_hierarchical() { 0 } else { spare })
    }

    /// Applies an incremental change, which ZooKeeper allows only without groups and weights.
    fn changed_by_steps(&self, change: &ReconfigChange) -> Result<EnsembleConfig, ReconfigChangeError> {
        if self.is_hierarchical() {
            let reason = "an incremental change requires majority quorums, without groups and weights";
            return Err(ReconfigChangeError::BadArguments(reason.to_owned()));
        }

        // Leaving servers go first, so that a joining one may take over the address of one of them.
        let mut next = self.clone();
        for leaving in entries(&change.leaving) {
            next.members.remove(&id(leaving)?);
        }

        for joining in entries(&change.joining) {
            let joiner = joiner(joining)?;

            // A joining server may replace its own line, so only the other members can conflict with it.
            for other in next.members.values().filter(|other| other.id != joiner.id) {
                if let Some(address) = shared_address(&joiner, other) {
                    let reason =
                        format!("server.{} has the address {address} of server.{}", joiner.id, other.id);
                    return Err(ReconfigChangeError::BadArguments(reason));
                }
            }
            next.members.insert(joiner.id, joiner);
        }
        Ok(next)
    }
}

/// The order in which a rollout restarts the members. An observer risks nothing, and the leader's restart costs an election,
/// which then happens only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestartTurn {
    Observer,
    Follower,
    Leader,
}

impl RestartTurn {
    pub fn of<Id: PartialEq>(id: Id, leader: Option<Id>, is_voter: impl FnOnce(Id) -> bool) -> RestartTurn {
        if leader.as_ref() == Some(&id) {
            RestartTurn::Leader
        } else if is_voter(id) {
            RestartTurn::Follower
        } else {
            RestartTurn::Observer
        }
    }
}

/// Returns the candidate that should lead next: the one with the smallest lag, then the lowest id.
pub fn choose_successor(lags: impl Iterator<Item = (ServerId, u64)>) -> Option<ServerId> {
    lags.min_by_key(|(id, lag)| (*lag, *id)).map(|(id, _)| id)
}

fn entries(list: &Option<String>) -> impl Iterator<Item = &str> {
    let list = list.as_deref().unwrap_or_default();
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn id(text: &str) -> Result<ServerId, ReconfigChangeError> {
    text.parse().map(ServerId).map_err(|_| ReconfigChangeError::NotAnId(text.to_owned()))
}

/// Parses the `server.N=…` entry of a joining server, which needs a client address.
fn joiner(text: &str) -> Result<Member, ReconfigChangeError> {
    let bad = |reason: String| ReconfigChangeError::BadArguments(format!("{text}: {reason}"));
    let (key, value) =
        text.split_once('=').ok_or_else(|| bad("expected server.N=… for a joining server".to_owned()))?;
    let digits = key.trim().rsplit('.').next().unwrap_or_default();
    let member = Member::parse(id(digits)?, value.trim()).map_err(bad)?;
    if member.client.is_none() && member.secure_client.is_none() {
        return Err(bad("a joining server needs a client address".to_owned()));
    }
    Ok(member)
}

/// Returns an address that both servers use, ignoring loopback and wildcard addresses.
fn shared_address(one: &Member, other: &Member) -> Option<Address> {
    let of = |member: &Member| {
        let servers = member.quorum().into_iter().chain(member.election());
        servers.chain(member.client.clone()).chain(member.secure_client.clone()).collect::<Vec<Address>>()
    };
    let others = of(other);
    of(one).into_iter().find(|address| !is_local(&address.host) && others.contains(address))
}

fn is_local(host: &str) -> bool {
    host == "localhost" || host == "0.0.0.0" || host == "::" || host == "::1" || host.starts_with("127.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one() -> EnsembleConfig {
        EnsembleConfig::parse("server.1=a:1:2:participant;a:3\nserver.2=b:1:2:observer;b:3\nversion=5")
            .expect("good")
    }

    fn change(joining: &str, leaving: &str) -> ReconfigChange {
        let joining = Some(joining.to_owned());
        ReconfigChange { joining, leaving: Some(leaving.to_owned()), members: None }
    }

    #[test]
    fn leaving_servers_are_removed_before_joining_ones_are_added() {
        let next =
            one().apply_change(&change("server.3=b:1:2;3, server.1=a:1:2:observer;4", "2, 9"), Zxid(7));
        assert_eq!(
            next.expect("good").to_string(),
            "server.1=a:1:2:observer;0.0.0.0:4\nserver.3=b:1:2:participant;0.0.0.0:3\nversion=7"
        );
        assert_eq!(
            one().apply_change(&ReconfigChange::default(), Zxid(7)),
            Ok(EnsembleConfig { version: Zxid(7), ..one() })
        );
    }

    #[test]
    fn non_incremental_reconfig_replaces_the_membership() {
        let members = Some("server.4=d:1:2:participant;3,server.5=e:1:2;3\nversion=99".to_owned());
        let next = one()
            .apply_change(&ReconfigChange { members, ..ReconfigChange::default() }, Zxid(8))
            .expect("good");
        assert_eq!(next.version, Zxid(8));
        assert_eq!(next.voters().map(|voter| voter.id).collect::<Vec<_>>(), vec![ServerId(4), ServerId(5)]);
    }

    #[test]
    fn invalid_reconfig_is_rejected() {
        for (joining, leaving, error) in [
            ("", "x", "invalid server id \"x\""),
            ("server.x=c:1:2;3", "", "invalid server id \"x\""),
            ("server.3", "", "server.3: expected server.N=… for a joining server"),
            ("server.3=c:1:2", "", "server.3=c:1:2: a joining server needs a client address"),
            ("server.3=b:1:9;8", "", "server.3 has the address b:1 of server.2"),
            ("server.3=c:1:2|b:1:9;8", "", "server.3 has the address b:1 of server.2"),
            ("server.3=c:1:2;;b:3", "", "server.3 has the address b:3 of server.2"),
        ] {
            let found = one().apply_change(&change(joining, leaving), Zxid(7)).expect_err(error);
            assert_eq!(found.to_string(), error);
        }
        let members = Some("nonsense".to_owned());
        assert!(
            one().apply_change(&ReconfigChange { members, ..ReconfigChange::default() }, Zxid(7)).is_err()
        );
    }
}
