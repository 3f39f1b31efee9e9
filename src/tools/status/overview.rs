//! The state of an ensemble: a row for each member, and the leader and lags.
//!
//! Invariants:
//! * a server serves or leads only if its client port says so, since the checks before a change rely on that.
//!
//! See also: the quorum (`presence`), what is wrong and what to do (`conditions`), printing (`table`).

use quorate_base::{Address, EnsembleConfig, ServerId};

use quorate_api::server_info::{Role, ServerReply, UnavailableReason};

/// The state of one server.
#[derive(Clone, Debug)]
pub struct Row {
    /// Its server id; `None` for a standalone server, or if the membership does not contain its address.
    pub id: Option<ServerId>,
    pub answer: ServerReply,
    pub address_is: AddressSource,
}

/// The origin of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressSource {
    /// From the membership or the command line.
    Known,
    /// The membership contains no client port: that of another server is assumed.
    Assumed,
}

/// The state of an ensemble.
#[derive(Clone, Debug)]
pub struct EnsembleOverview {
    /// Members by id, then given servers that are not members.
    pub rows: Vec<Row>,
    /// The membership; `None` if no server reported it, or for a standalone server.
    pub ensemble: Option<EnsembleConfig>,
    /// The servers that the members follow, if they are standbys.
    pub source: Vec<Row>,
    /// The servers that the members have followed before their promotion, and that lead an ensemble of their own.
    pub old_leaders: Vec<Address>,
}

impl Row {
    /// Creates the row of a given server that is not a known member.
    pub fn of_other(answer: ServerReply) -> Row {
        Row { id: None, answer, address_is: AddressSource::Known }
    }

    /// Returns whether the server serves reads and writes.
    pub fn serves(&self) -> bool {
        self.answer.fault.is_none()
    }

    /// Returns whether nothing listens at the client port.
    pub(super) fn is_refused(&self) -> bool {
        self.answer.fault == Some(UnavailableReason::Refused)
    }

    pub fn is_standby(&self) -> bool {
        self.answer.info.role == Some(Role::Standby)
    }

    pub fn leads(&self) -> bool {
        self.serves() && self.answer.info.role == Some(Role::Leader)
    }

    /// Returns the id of the server that replies, if that is not the member at this address.
    pub fn other_id(&self) -> Option<ServerId> {
        self.answer.info.id.filter(|id| self.id.is_some_and(|own| own != *id) && !self.is_standby())
    }

    /// Returns whether the server may be serving: it is, or this machine cannot reach it.
    pub(crate) fn may_serve(&self) -> bool {
        match &self.answer.fault {
            None
            | Some(
                UnavailableReason::UnknownHost
                | UnavailableReason::Unreachable(_)
                | UnavailableReason::Silent
                | UnavailableReason::Closes
                | UnavailableReason::Tls(_)
                | UnavailableReason::TlsOnly
                | UnavailableReason::PortUnknown
                | UnavailableReason::Suspended,
            ) => true,
            Some(UnavailableReason::Refused | UnavailableReason::Foreign) => {
                self.address_is == AddressSource::Assumed
            }
            Some(UnavailableReason::NoQuorum | UnavailableReason::ReadsOnly) => false,
        }
    }
}

impl EnsembleOverview {
    /// Returns the row of the member with this id.
    pub(super) fn row(&self, id: Option<i64>) -> Option<&Row> {
        self.rows.iter().find(|row| row.id.is_some_and(|own| Some(own.0) == id))
    }

    /// Returns why the server that replies is not the member that the membership lists at its address.
    pub fn misfit(&self, row: &Row) -> Option<String> {
        let (info, id) = (&row.answer.info, row.id?);
        if let Some(other) = row.other_id() {
            return Some(format!("replies as server {other}"));
        }

        // A standby without its report looks like an observer. ZooKeeper tells its id only with its membership.
        let is_identified = info.is_quorate() || info.ensemble.is_some();
        let observes =
            info.role == Some(Role::Observer) && is_identified && !self.rows.iter().any(Row::is_standby);
        (observes && self.ensemble.as_ref()?.is_voter(id)).then(|| "replies as an observer".to_owned())
    }

    /// Returns the members; every server if the membership is unknown.
    pub(super) fn members(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| row.id.is_some() || self.ensemble.is_none())
    }

    /// Returns whether the membership is unknown, and the servers are not standalone.
    pub(super) fn may_have_other_members(&self) -> bool {
        self.ensemble.is_none() && self.rows.iter().any(|row| row.answer.info.role != Some(Role::Standalone))
    }

    /// Returns the leader; `None` if it is unknown, or if several members lead.
    pub fn leader(&self) -> Option<&Row> {
        let mut leaders = self.members().filter(|row| row.leads());
        leaders.next().filter(|first| leaders.all(|other| other.id == first.id))
    }

    /// Returns the number of txns that a server lacks of its leader's, which for a standby is that of the source. `None` if it
    /// is unknown, or if the server has another lineage.
    pub fn lag(&self, row: &Row) -> Option<u64> {
        let leader = match row.is_standby() {
            true => self.source.iter().find(|server| server.leads()).filter(|_| row.serves()),
            false => self.leader(),
        };
        let Some(leader) = leader else {
            let source = row.answer.info.report.as_ref()?.source.as_ref();
            return source.filter(|source| source.is_connected).map(|source| source.lag);
        };

        let (own, of_leader) = (&row.answer.info, &leader.answer.info);
        let (own_zxid, last) = (own.zxid?, of_leader.zxid?);
        let is_member = row.id.is_some() || row.is_standby() || self.ensemble.is_none();
        let is_foreign = own.lineage().zip(of_leader.lineage()).is_some_and(|(own, other)| own != other);
        let behind = match own_zxid.epoch() == last.epoch() {
            _ if is_foreign && !row.serves() || row.leads() && !std::ptr::eq(row, leader) => return None,
            true => last.0.saturating_sub(own_zxid.0),
            // A follower has every txn from before its leader's epoch.
            false if is_member && row.serves() && own_zxid < last => i64::from(last.counter()),
            false => return None,
        };
        Some(u64::try_from(behind).unwrap_or(0))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use quorate_api::server_info::ServerInfo;
    use quorate_base::Zxid;

    /// Returns the overview of three members with these answers: a zxid if the member serves, else the reason. The last
    /// member that serves leads.
    pub fn survey(answers: [Result<i64, UnavailableReason>; 3]) -> EnsembleOverview {
        let text = "server.1=a:1:2;2181\nserver.2=b:1:2;2181\nserver.3=c:1:2;2181";
        let ensemble = EnsembleConfig::parse(text).expect("it is a membership");
        let leads = answers.iter().rposition(Result::is_ok);
        let row = |(at, answer): (usize, Result<i64, UnavailableReason>)| {
            let role = if Some(at) == leads { Role::Leader } else { Role::Follower };
            let (info, fault) = match answer {
                Ok(zxid) => {
                    (ServerInfo { role: Some(role), zxid: Some(Zxid(zxid)), ..ServerInfo::default() }, None)
                }
                Err(fault) => (ServerInfo::default(), Some(fault)),
            };
            let id = ServerId(i64::try_from(at + 1).expect("it is small"));
            let address = Address { host: ensemble.members[&id].hosts()[0].to_owned(), port: 2181 };
            let answer = ServerReply { address, sockets: Vec::new(), info, fault };
            Row { id: Some(id), answer, address_is: AddressSource::Known }
        };
        EnsembleOverview {
            rows: answers.into_iter().enumerate().map(row).collect(),
            ensemble: Some(ensemble),
            source: Vec::new(),
            old_leaders: Vec::new(),
        }
    }

    #[test]
    fn quorum_is_assumed_while_a_majority_may_be_alive() {
        assert!(survey([Ok(1), Ok(1), Ok(1)]).has_quorum());
        assert!(survey([Ok(1), Ok(1), Err(UnavailableReason::Refused)]).has_quorum());
        assert!(
            !survey([Err(UnavailableReason::Refused), Err(UnavailableReason::Refused), Ok(1)]).has_quorum()
        );
        assert!(
            !survey([Err(UnavailableReason::NoQuorum), Err(UnavailableReason::Refused), Ok(1)]).has_quorum()
        );
        // Perhaps only this machine cannot reach them.
        assert!(
            survey([Err(UnavailableReason::Silent), Err(UnavailableReason::UnknownHost), Ok(1)]).has_quorum()
        );
        assert!(
            !survey([
                Err(UnavailableReason::Silent),
                Err(UnavailableReason::Silent),
                Err(UnavailableReason::NoQuorum)
            ])
            .has_quorum()
        );
    }

    #[test]
    fn refusal_on_an_assumed_port_is_not_quorum_loss() {
        let mut survey = survey([Err(UnavailableReason::Refused), Err(UnavailableReason::Refused), Ok(1)]);
        survey.rows[0].address_is = AddressSource::Assumed;
        assert!(survey.has_quorum());
    }

    #[test]
    fn lag_is_relative_to_the_leaders_last_zxid() {
        let lags = |answers| {
            let survey = survey(answers);
            survey.rows.iter().map(|row| survey.lag(row)).collect::<Vec<_>>()
        };
        assert_eq!(
            lags([Ok(0x2_0000_0003), Ok(0x2_0000_0009), Ok(0x2_0000_0007)]),
            [Some(4), Some(0), Some(0)]
        );
        assert_eq!(
            lags([Ok(0x1_0000_0063), Err(UnavailableReason::Refused), Ok(0x2_0000_0000)]),
            [Some(0), None, Some(0)]
        );
        assert_eq!(
            lags([
                Err(UnavailableReason::NoQuorum),
                Err(UnavailableReason::NoQuorum),
                Err(UnavailableReason::NoQuorum)
            ]),
            [None, None, None]
        );
    }
}
