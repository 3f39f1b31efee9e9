//! Decides on changes of the membership that an administrator asks for.
//!
//! Invariants:
//! * after a change of the voters, those that are in sync, and not known to lack a complete disk, are a quorum;
//! * a server counts only under its own id;
//! * a change that has been made already is no error, so that it can be repeated.
//!
//! See also: the same rules for pods (the operator's `plan::membership`), the requests (the command `member`).

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use quorate_base::reconfig::{IN_SYNC_LAG, choose_successor};
use quorate_base::{Address, EnsembleConfig, Member, MemberRole, PeerAddress, ServerId};

use crate::status::overview::{EnsembleOverview, Row};

/// The committed membership, and what its members have just replied.
pub struct MembershipView {
    pub members: EnsembleConfig,
    pub overview: EnsembleOverview,
}

/// The ports of a new member that differ from those of the others.
#[derive(Clone, Debug, Default)]
pub struct OwnPorts {
    pub quorum: Option<u16>,
    pub election: Option<u16>,
    pub client: Option<ClientPort>,
    pub secure_client: Option<ClientPort>,
}

/// A port for clients, with the address at which it listens, if that is not as on the other members.
pub type ClientPort = (Option<String>, u16);

/// The next step of a promotion.
#[derive(Debug, PartialEq, Eq)]
pub enum Promotion {
    Done,
    /// The member is not in sync, for this reason.
    Wait(String),
    /// Commit this line.
    Commit(Member),
}

impl MembershipView {
    pub fn row(&self, id: ServerId) -> Option<&Row> {
        self.overview.rows.iter().find(|row| row.id == Some(id))
    }

    pub fn leader(&self) -> Option<ServerId> {
        self.overview.leader()?.id
    }

    /// Returns the lag of a member that is in sync, or else why it is not.
    pub fn sync_state(&self, id: ServerId) -> Result<u64, String> {
        let row = self.row(id).ok_or("no reply")?;
        if let Some(flaw) = self.overview.misfit(row).or(row.answer.fault.as_ref().map(ToString::to_string)) {
            return Err(flaw);
        }
        match row.answer.info.report.as_ref().map(|report| &report.disk) {
            Some(disk) if disk.complete == Some(false) => return Err("its disk is not complete".to_owned()),
            Some(disk) if disk.digest_mismatch.is_some() => return Err("digest mismatch".to_owned()),
            Some(_) | None => {}
        }

        // A Quorate leader knows its learners by their ids, and their lags at one moment.
        let leader = self.overview.leader().ok_or("the leader does not reply")?;
        let lag = match &leader.answer.info.report {
            Some(report) => {
                // An observer behind a follower is unknown to the leader, and shows its id itself.
                let is_relayed = !self.members.is_voter(id) && row.answer.info.report.is_some();
                let known = report.synced.iter().find(|synced| synced.id == id.0).map(|synced| synced.lag);
                known.or_else(|| self.overview.lag(row).filter(|_| is_relayed))
            }
            None => self.overview.lag(row),
        };
        match lag.ok_or("the leader has no server with this id in sync")? {
            lag if lag > u64::from(IN_SYNC_LAG) => Err(format!("{lag} txns behind")),
            lag => Ok(lag),
        }
    }

    /// Returns how many more voters of `members` may fail; `None` if too few are in sync.
    pub fn tolerated_failures(&self, members: &EnsembleConfig) -> Option<usize> {
        let in_sync = members.members.keys().copied().filter(|id| self.sync_state(*id).is_ok());
        members.tolerated_failures(&BTreeSet::from_iter(in_sync))
    }

    /// Returns whether a voter runs, but is not in sync. After an election or under load, that lasts only a moment.
    pub fn has_straggler(&self) -> bool {
        let is_behind =
            |id| self.row(id).is_some_and(|row| row.answer.has_replied()) && self.sync_state(id).is_err();
        self.members.voters().any(|voter| is_behind(voter.id))
    }

    /// Returns the voter that should lead after the present leader.
    pub fn successor(&self) -> Option<ServerId> {
        let others = self.members.voters().map(|voter| voter.id).filter(|id| Some(*id) != self.leader());
        choose_successor(others.filter_map(|id| Some((id, self.sync_state(id).ok()?))))
    }

    /// Returns whether the members are pods of Quorate, whose membership the operator or the chart maintains.
    pub fn is_on_kubernetes(&self) -> bool {
        self.members.voters().all(is_pod) && !self.overview.rows.iter().any(is_zookeeper)
    }

    /// Returns the line of a new observer, in the form of the last voter's; `None` if it is a member already.
    pub fn plan_add(&self, id: ServerId, host: &str, ports: &OwnPorts) -> anyhow::Result<Option<Member>> {
        if let Some(member) = self.members.members.get(&id) {
            ensure!(
                member.hosts().contains(&host),
                "server {id} is {}; {}choose another id",
                member.hosts().join(", "),
                self.typo_advice(member)
            );
            return Ok(None);
        }

        // A removed server stays connected, and would pass for the new one.
        let has_id = |row: &&Row| row.answer.info.id == Some(id) && row.answer.address.host != host;
        if let Some(row) = self.overview.rows.iter().find(has_id) {
            bail!(
                "a server with the id {id} still runs at {}; stop it, or choose another id",
                row.answer.address
            );
        }

        let model = self.members.voters().last().context("the ensemble has no voter")?;
        let client = |of_model: &Option<Address>, own: &Option<ClientPort>| {
            let (own_host, own_port) = own.clone().unzip();
            let usual = of_model.as_ref().map_or("0.0.0.0", |address| &address.host);
            let usual = if of_model.is_some() && model.hosts().contains(&usual) { host } else { usual };
            let port = own_port.or(of_model.as_ref().map(|address| address.port))?;
            Some(Address { host: own_host.flatten().unwrap_or_else(|| usual.to_owned()), port })
        };
        let member = Member {
            id,
            addresses: vec![PeerAddress {
                host: host.to_owned(),
                quorum_port: ports.quorum.unwrap_or(model.addresses[0].quorum_port),
                election_port: ports.election.unwrap_or(model.addresses[0].election_port),
            }],
            role: MemberRole::Observer,
            client: client(&model.client, &ports.client),
            secure_client: client(&model.secure_client, &ports.secure_client),
        };

        // A guess could open a port without TLS, or on more addresses than the server's settings do.
        ensure!(
            member.client.is_some() || member.secure_client.is_some(),
            "a new line needs a client port, and the other lines have none; pass --client-port or --secure-client-port, \
             with the address at which the server listens if that is not every one"
        );

        for other in self.members.members.values().filter(|other| other.hosts().contains(&host)) {
            if let Some(port) = ports_of(other).intersection(&ports_of(&member)).next() {
                bail!(
                    "server {} has port {port} on {host}; {}for a second member there, name all its ports",
                    other.id,
                    self.typo_advice(other)
                );
            }
        }
        Ok(Some(member))
    }

    /// Returns the first half of an advice, if `member` may stem from a mistyped `member add`: an observer that is not in sync.
    fn typo_advice(&self, member: &Member) -> String {
        if member.role == MemberRole::Participant || self.sync_state(member.id).is_ok() {
            return String::new();
        }
        format!("if that is a mistake, first run `quorate member remove {}`. Otherwise, ", member.id)
    }

    pub fn plan_promotion(&self, id: ServerId) -> anyhow::Result<Promotion> {
        let member = self.members.members.get(&id);
        let member =
            member.with_context(|| format!("server {id} is not a member; see `quorate member list`"))?;
        if member.role == MemberRole::Participant {
            return Ok(Promotion::Done);
        }
        if let Some(other) = self.row(id).and_then(Row::other_id) {
            bail!(wrong_id(id, other));
        }
        if let Err(reason) = self.sync_state(id) {
            return Ok(Promotion::Wait(reason));
        }

        let voter = Member { role: MemberRole::Participant, ..member.clone() };
        let mut next = self.members.clone();
        next.members.insert(id, voter.clone());
        self.check_quorum(&next).map(|()| Promotion::Commit(voter))
    }

    /// Returns the membership without a server; `None` if that is no member.
    pub fn plan_removal(&self, id: ServerId) -> anyhow::Result<Option<EnsembleConfig>> {
        let mut next = self.members.clone();
        match next.members.remove(&id) {
            Some(_) => self.check_quorum(&next).map(|()| Some(next)),
            None => Ok(None),
        }
    }

    fn check_quorum(&self, next: &EnsembleConfig) -> anyhow::Result<()> {
        ensure!(next.voters().next().is_some(), "an ensemble needs a voter");
        let flaw =
            |voter: &Member| Some(format!("server {}: {}", voter.id, self.sync_state(voter.id).err()?));
        ensure!(
            self.tolerated_failures(next).is_some(),
            "the voters in sync would be no quorum of {}; {}",
            next.voters().count(),
            Vec::from_iter(next.voters().filter_map(flaw)).join("; ")
        );
        Ok(())
    }
}

/// Returns the error for a member at whose address the server `other` runs.
pub fn wrong_id(id: ServerId, other: ServerId) -> String {
    format!("the server at the address of {id} has the id {other}; remove {id}, and add it as {other}")
}

/// Returns whether a member has the name of a pod.
pub(crate) fn is_pod(member: &Member) -> bool {
    member.hosts().iter().all(|host| host.split('.').nth(3) == Some("svc"))
}

fn is_zookeeper(row: &Row) -> bool {
    row.answer.info.version.is_some() && !row.answer.info.is_quorate()
}

fn ports_of(member: &Member) -> BTreeSet<u16> {
    let clients = member.client.iter().chain(&member.secure_client).cloned();
    member.quorum().into_iter().chain(member.election()).chain(clients).map(|address| address.port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::conditions::tests::current;
    use crate::status::overview::tests::survey;
    use quorate_api::report::SyncedServer;
    use quorate_api::server_info::UnavailableReason::{self, Refused};

    /// Returns three members of which the last that serves leads, with server 1 in this role.
    fn view(replies: [Result<i64, UnavailableReason>; 3], role: MemberRole) -> MembershipView {
        let mut overview = survey(replies);
        let members = overview.ensemble.as_mut().unwrap();
        members.members.get_mut(&ServerId(1)).unwrap().role = role;
        MembershipView { members: members.clone(), overview }
    }

    #[test]
    fn removal_needs_a_quorum_in_sync_with_complete_disks() {
        let refusal =
            |view: &MembershipView, id| view.plan_removal(ServerId(id)).err().map(|error| error.to_string());
        let down = view([Err(Refused), Ok(500), Ok(500)], MemberRole::Participant);
        assert_eq!(refusal(&down, 1), None);
        assert_eq!(
            refusal(&down, 2).unwrap(),
            "the voters in sync would be no quorum of 2; server 1: connection refused"
        );
        assert_eq!(down.plan_removal(ServerId(7)).unwrap(), None);

        let behind = view([Ok(1), Ok(500), Ok(500)], MemberRole::Participant);
        assert!(refusal(&behind, 2).unwrap().ends_with("499 txns behind"));
        let mut emptied = view([Ok(500), Ok(500), Ok(500)], MemberRole::Participant);
        assert_eq!(emptied.tolerated_failures(&emptied.members), Some(1));
        emptied.overview.rows[0].answer.info.report.get_or_insert_default().disk.complete = Some(false);
        assert!(refusal(&emptied, 2).unwrap().ends_with("its disk is not complete"));

        let disk = &mut emptied.overview.rows[0].answer.info.report.get_or_insert_default().disk;
        (disk.complete, disk.digest_mismatch) = (Some(true), Some("0x1".to_owned()));
        assert!(refusal(&emptied, 2).unwrap().ends_with("digest mismatch"));
    }

    #[test]
    fn voter_counts_only_if_its_client_port_replies_whatever_status_believes() {
        let mut view = view([Ok(1), Ok(1), Ok(1)], MemberRole::Participant);
        view.overview = current([Ok(1), Ok(1), Ok(1)]);
        assert!(view.plan_removal(ServerId(2)).is_ok());

        view.overview.rows[0].answer.fault = Some(UnavailableReason::Closes);
        assert!(view.overview.is_healthy() && view.plan_removal(ServerId(2)).is_err());
        view.overview.rows[2].answer.fault = Some(UnavailableReason::Silent);
        assert!(
            view.overview.is_healthy() && view.leader().is_none() && view.plan_removal(ServerId(1)).is_err()
        );
    }

    #[test]
    fn promotion_waits_for_that_very_id() {
        let mut view = view([Ok(1), Ok(1), Ok(1)], MemberRole::Observer);
        let set_synced = |view: &mut MembershipView, ids: [i64; 3]| {
            let synced = ids.map(|id| SyncedServer { id, ..SyncedServer::default() });
            view.overview.rows[2].answer.info.report.get_or_insert_default().synced = synced.into();
        };
        set_synced(&mut view, [6, 2, 3]);
        assert!(matches!(view.plan_promotion(ServerId(1)).unwrap(), Promotion::Wait(_)));
        view.overview.rows[0].answer.info.report.get_or_insert_default();
        assert!(
            matches!(view.plan_promotion(ServerId(1)).unwrap(), Promotion::Commit(_)),
            "behind a follower"
        );
        view.overview.rows[0].answer.info.report = None;
        set_synced(&mut view, [1, 2, 3]);
        assert!(matches!(view.plan_promotion(ServerId(1)).unwrap(), Promotion::Commit(_)));
        assert_eq!(view.plan_promotion(ServerId(2)).unwrap(), Promotion::Done);

        view.overview.rows[0].answer.info.id = Some(ServerId(6));
        assert!(view.plan_promotion(ServerId(1)).unwrap_err().to_string().contains("has the id 6"));
    }

    #[test]
    fn id_of_a_removed_server_that_still_runs_is_refused_elsewhere() {
        let mut view = view([Ok(1), Ok(1), Ok(1)], MemberRole::Participant);
        view.members.members.remove(&ServerId(1));
        view.overview.rows[0].answer.info.id = Some(ServerId(1));
        let add = |host| view.plan_add(ServerId(1), host, &OwnPorts::default());
        assert!(add("d").unwrap_err().to_string().contains("still runs at a:2181"));
        assert!(add("a").unwrap().is_some());
    }

    #[test]
    fn pods_of_quorate_are_left_to_kubernetes_but_not_those_of_zookeeper() {
        let mut view = view([Ok(1), Ok(1), Ok(1)], MemberRole::Participant);
        assert!(!view.is_on_kubernetes());
        view.members = EnsembleConfig::parse("server.1=main-0.main-peers.zk.svc.cluster.local:1:2").unwrap();
        assert!(view.is_on_kubernetes());
        view.overview.rows[0].answer.info.version = Some("zookeeper 3.9.5".to_owned());
        assert!(!view.is_on_kubernetes());
    }

    #[test]
    fn new_line_has_the_form_of_the_others() {
        for (model, expected) in [
            ("a:1:2;;2281", Some("d:1:2:observer;;0.0.0.0:2281")),
            ("a:1:2;a:2181;127.0.0.1:2281", Some("d:1:2:observer;d:2181;127.0.0.1:2281")),
            ("a:1:2", None),
            ("d:1:2;2181", None),
        ] {
            let members = EnsembleConfig::parse(&format!("server.1={model}")).unwrap();
            let view = MembershipView { members, overview: survey([Ok(1), Ok(1), Ok(1)]) };
            let line = view.plan_add(ServerId(4), "d", &OwnPorts::default()).ok().flatten();
            assert_eq!(line.map(|line| line.to_string()).as_deref(), expected, "{model}");
        }
    }
}
