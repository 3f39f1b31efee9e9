//! The evidence for a promotion: the servers of the source, the standbys, and the sessions that have not moved.
//!
//! Invariants:
//! * collecting changes nothing, and a source that does not reply is no error.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{bail, ensure};
use quorate_base::{Address, SessionId, Zxid};

use super::network::Network;
use quorate_api::report::STANDALONE_SOURCE;
use quorate_api::report::standby::{StandbyPhase, StandbyReport};
use quorate_api::server_info::{Role, ServerReply};
use quorate_api::table;

/// Maximum number of listed sessions.
const LISTED_MAX: usize = 20;

pub struct Evidence {
    /// At least one.
    pub standbys: Vec<StandbyReport>,
    source: Vec<ServerReply>,
    /// The sessions without a connection to a standby, each with the address of its client if the source shows it.
    elsewhere: BTreeMap<SessionId, Option<String>>,
}

impl Evidence {
    /// Queries the source of these standbys.
    pub async fn collect(standbys: Vec<StandbyReport>, network: &impl Network) -> Evidence {
        // One that has left may no longer know the source.
        let known =
            standbys.iter().map(|standby| &standby.source_clients).find(|clients| !clients.is_empty());
        let addresses = known.into_iter().flatten().filter_map(|text| Address::parse(text).ok());
        let source = network.query(addresses.collect()).await;

        let mut connections = Vec::new();
        for server in source.iter().filter(|server| server.fault.is_none()) {
            connections.extend(sessions_in(&network.connections(server).await.unwrap_or_default()));
        }
        Evidence::new(standbys, source, connections)
    }

    fn new(
        standbys: Vec<StandbyReport>,
        source: Vec<ServerReply>,
        connections: Vec<(SessionId, String)>,
    ) -> Evidence {
        // A standby that lags may still have a session that has ended.
        let following: Vec<_> =
            standbys.iter().filter(|standby| standby.phase != StandbyPhase::Promoted).collect();
        let is_known =
            |session: &&i64| following.iter().all(|standby| standby.sessions_elsewhere.contains(session));
        let global =
            following.iter().take(1).flat_map(|standby| &standby.sessions_elsewhere).filter(is_known);
        let mut elsewhere: BTreeMap<_, _> = global.map(|session| (SessionId(*session), None)).collect();

        // These include local sessions, which only their server knows.
        let has_moved =
            |session: SessionId| standbys.iter().any(|standby| standby.sessions_here.contains(&session.0));
        let connections = connections.into_iter().filter(|(session, _)| !has_moved(*session));
        elsewhere.extend(connections.map(|(session, address)| (session, Some(address))));
        Evidence { standbys, source, elsewhere }
    }

    /// Returns the standbys that have left the source.
    pub fn promoted(&self) -> impl Iterator<Item = &StandbyReport> {
        self.standbys.iter().filter(|standby| standby.phase == StandbyPhase::Promoted)
    }

    /// Returns whether a promotion has taken place, as opposed to a single standby that has left by mistake.
    pub fn is_decided(&self) -> bool {
        // A joined standby that serves would have seen the commit of a reconfig.
        let may_miss_reconfig =
            self.standbys.iter().any(|standby| standby.phase == StandbyPhase::Joined && !standby.is_serving);
        let is_majority = self.promoted().count() > self.standbys[0].future_voters.len() / 2;
        is_majority
            || self.promoted().any(|standby| may_miss_reconfig && !standby.has_left || standby.is_serving)
    }

    /// Returns the last txn that any standby, or any server of the source, has.
    pub fn last_zxid(&self) -> Zxid {
        // The start of an epoch is not a txn.
        let of_source =
            self.source.iter().filter_map(|server| server.info.zxid).filter(|zxid| zxid.counter() > 0);
        let following = self.standbys.iter().filter(|standby| standby.phase != StandbyPhase::Promoted);
        of_source.chain(following.map(|standby| Zxid(standby.last_zxid))).max().unwrap_or_default()
    }

    /// Returns the client ports of the source that serve.
    pub fn serving_addresses(&self) -> Vec<String> {
        self.source
            .iter()
            .filter(|server| server.fault.is_none())
            .map(|server| server.address.to_string())
            .collect()
    }

    /// Queries the source again, and returns whether one of its servers serves.
    pub async fn source_serves_now(&self, network: &impl Network) -> bool {
        let addresses = self.source.iter().map(|server| server.address.clone()).collect();
        network.query(addresses).await.iter().any(|server| server.fault.is_none())
    }

    /// Returns the steps that stop the servers of the source, and keep them from starting again.
    /// `None` if no standby knows them any more.
    pub fn stop_steps(&self) -> Option<String> {
        // The old host names may have been given to the promoted servers.
        let is_promoted = |server: &&ServerReply| {
            server.info.report.as_ref().is_some_and(|report| {
                report.members().is_ok_and(|members| members.lines() == self.standbys[0].future_members)
                    && self.standbys.iter().any(|standby| standby.id == report.id)
            })
        };
        let old: Vec<&ServerReply> = self.source.iter().filter(|server| !is_promoted(server)).collect();
        old.first()?;

        let stop = match old.iter().find(|server| server.info.version.is_some()) {
            Some(server) if server.info.is_quorate() => "systemctl disable --now quorate",
            Some(_) => "systemctl disable --now zookeeper || zkServer.sh stop",
            None => {
                "systemctl disable --now zookeeper || systemctl disable --now quorate || zkServer.sh stop"
            }
        };
        let hosts: BTreeSet<&str> = old.iter().map(|server| server.address.host.as_str()).collect();
        Some(format!(
            "On {}:\n\n  {stop}\n  mv myid myid.retired    # in its dataDir; without this file it cannot start\n\n\
             A container creates that file again and forgets the promotion: remove it from whatever starts it.",
            Vec::from_iter(hosts).join(", ")
        ))
    }

    /// Checks that the standbys can be promoted together with their source.
    pub fn check_standbys(&self) -> anyhow::Result<()> {
        self.check_members()?;
        let queried: BTreeSet<i64> = self.standbys.iter().map(|standby| standby.id).collect();
        if let Some(missing) = self.standbys[0].future_voters.difference(&queried).next() {
            bail!(
                "server {missing} of the new ensemble is missing: start it, or add its admin port to --admin"
            );
        }

        // Causes are checked before their effects, so that the error has the remedy: a standby without a source does
        // not serve either.
        let following = || self.standbys.iter().filter(|standby| standby.phase != StandbyPhase::Promoted);
        if let Some(lost) = following().find(|standby| !standby.is_connected) {
            self.check_source_has_quorum_port()?;
            if self.serving_addresses().is_empty() {
                bail!(
                    "standby {} is not connected to the followed ensemble. If that ensemble is lost for good, use --force",
                    lost.id
                );
            }
            let reason = lost.reason.as_deref().unwrap_or("see its log");
            bail!(
                "standby {} is not connected to the followed ensemble, although that serves: {reason}",
                lost.id
            );
        }

        if let Some(partial) = following().find(|standby| !standby.is_complete) {
            bail!(
                "the disk of standby {} is not complete: wait until the followed ensemble has filled it",
                partial.id
            );
        }

        if let Some(idle) = following().find(|standby| !standby.is_serving) {
            let reason =
                idle.reason.as_deref().unwrap_or("it must reach the election ports of the other standbys");
            bail!("standby {} does not serve: {reason}", idle.id);
        }
        Ok(())
    }

    fn check_source_has_quorum_port(&self) -> anyhow::Result<()> {
        match self.source.iter().find(|server| server.info.role == Some(Role::Standalone)) {
            Some(server) => bail!("{}: {STANDALONE_SOURCE}", server.address),
            None => Ok(()),
        }
    }

    /// Checks that no server of the source serves clients.
    pub fn check_source_is_lost(&self) -> anyhow::Result<()> {
        let serving = self.serving_addresses();
        ensure!(
            serving.is_empty(),
            "the followed ensemble still serves at {}: stop it, or add --abandon-clients and lose the writes made there",
            serving.join(", ")
        );
        Ok(())
    }

    /// Checks that every session is connected to a standby.
    pub fn check_clients(&self) -> anyhow::Result<()> {
        let Some(first) = self.elsewhere.keys().next() else { return Ok(()) };
        bail!(
            "{} of the sessions, such as {first}, have no connection to a standby. Give their clients the addresses of the \
             standbys, and wait until the sessions of stopped clients have timed out. Or use --abandon-clients",
            self.elsewhere.len()
        );
    }

    /// Checks that a majority of the standbys has complete disks, and that none of them reaches the source.
    pub fn check_force(&self) -> anyhow::Result<()> {
        self.check_members()?;

        // Standbys that never got any data may be trying to follow a standalone server. That explains more than the
        // count below.
        if !self.standbys.iter().any(StandbyReport::has_data) {
            self.check_source_has_quorum_port()?;
        }

        // A standby acknowledges a write only once a majority has stored it, so every majority of complete disks has all
        // such writes.
        let voters = &self.standbys[0].future_voters;
        let counts = |standby: &&StandbyReport| {
            standby.has_complete_disk() && (voters.is_empty() || voters.contains(&standby.id))
        };
        let (found, needed) = (self.standbys.iter().filter(counts).count(), voters.len() / 2 + 1);
        ensure!(
            found >= needed,
            "only {found} of {} standbys are reachable and have complete data, and {needed} are needed. If the others are \
             lost for good, stop the standbys, and run `quorate recover` with their zoo.cfg or --container",
            voters.len().max(1)
        );

        if let Some(standby) = self.standbys.iter().find(|standby| standby.is_connected) {
            bail!(
                "standby {} is still connected to the followed ensemble: promote without --force",
                standby.id
            );
        }
        Ok(())
    }

    /// Checks that the standbys will belong to the same ensemble.
    fn check_members(&self) -> anyhow::Result<()> {
        let [first, others @ ..] = &self.standbys[..] else { return Ok(()) };
        if let Some(other) = others.iter().find(|other| other.future_members != first.future_members) {
            bail!("the server.N lines in the zoo.cfg of standbys {} and {} differ", first.id, other.id);
        }
        ensure!(
            others.is_empty() || !first.future_members.is_empty(),
            "the standbys have no server.N lines in zoo.cfg, so they would not form an ensemble"
        );
        Ok(())
    }

    /// Returns what a forced promotion may lose, and what cannot be known.
    pub fn losses(&self) -> String {
        // The new ensemble continues with the latest complete disk. The proposals that the source has announced show how
        // much further it had got.
        let complete = self.standbys.iter().filter(|standby| standby.has_complete_disk());
        let last = Zxid(complete.map(|standby| standby.last_zxid).max().unwrap_or(0));
        let of_pings = self.standbys.iter().map(|standby| Zxid(standby.last_proposed));
        let known = of_pings.chain([self.last_zxid()]).max().unwrap_or(last);

        let mut text =
            format!("the new ensemble continues with the txns up to {last}. Later ones are missing");
        match self.standbys.iter().filter_map(|standby| standby.age_ms).min() {
            Some(age_ms) => text += &format!(": at most the writes of the last {} s", age_ms.div_ceil(1000)),
            None => text += ". Their age is unknown, since no standby has been connected since its start",
        }
        if known > last {
            text += &format!("\nthe followed ensemble had txns up to {known} at least");
        }

        text += "\nevery write that a standby has acknowledged is kept, since a majority of the standbys has complete disks";
        text += match self.serving_addresses().is_empty() {
            true => {
                "\nit cannot be known whether the followed ensemble still acknowledges writes, nor which sessions are alive there"
            }
            false => "\nthe followed ensemble still serves clients, and their writes will be lost too",
        };
        text
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let mut rows = vec![["SOURCE", "ROLE", "VERSION", "LAST ZXID", "CLIENTS"].map(str::to_owned)];
        rows.extend(self.source.iter().map(|ServerReply { address, info, fault, .. }| {
            let role =
                fault.as_ref().map(ToString::to_string).or(info.role.map(|role| role.name().to_owned()));
            let (zxid, clients) =
                (info.zxid.map(|zxid| zxid.to_string()), info.connections.map(|count| count.to_string()));
            [Some(address.to_string()), role, info.version.clone(), zxid, clients].map(or_dash)
        }));
        writeln!(f, "{}", table(&rows))?;

        let mut rows = vec![["STANDBY", "SOURCE", "LAST ZXID", "CLIENTS"].map(str::to_owned)];
        rows.extend(self.standbys.iter().map(|standby| {
            let source = match (standby.phase, standby.is_connected) {
                (StandbyPhase::Promoted, _) => "left",
                (StandbyPhase::Following | StandbyPhase::Joined, false) => "lost",
                (StandbyPhase::Following, true) => "connected",
                (StandbyPhase::Joined, true) => "joined",
            };
            let (zxid, clients) = (Zxid(standby.last_zxid), standby.sessions_here.len());
            [standby.id.to_string(), source.to_owned(), zxid.to_string(), clients.to_string()]
        }));
        write!(f, "{}", table(&rows))?;

        if !self.elsewhere.is_empty() {
            let mut rows = vec![["SESSION ELSEWHERE", "CLIENT"].map(str::to_owned)];
            let listed = self.elsewhere.iter().take(LISTED_MAX);
            rows.extend(listed.map(|(session, address)| [session.to_string(), or_dash(address.clone())]));
            write!(f, "\n{}", table(&rows))?;
        }
        if self.elsewhere.len() > LISTED_MAX {
            writeln!(f, "and {} more", self.elsewhere.len() - LISTED_MAX)?;
        }

        let differences: BTreeSet<&String> =
            self.standbys.iter().flat_map(|standby| &standby.differences).collect();
        differences.into_iter().try_for_each(|difference| write!(f, "\nsetting: {difference}"))
    }
}

/// Returns the sessions in the reply to `cons`, with the addresses of their clients.
fn sessions_in(cons: &str) -> Vec<(SessionId, String)> {
    let session = |line: &str| {
        let (address, fields) = line.trim().trim_start_matches('/').split_once("](")?;
        let id = fields.split([',', ')']).find_map(|field| field.strip_prefix("sid=0x"))?;
        let id = u64::from_str_radix(id, 16).ok().filter(|id| *id != 0)?;
        Some((SessionId(id.cast_signed()), address.rsplit_once('[')?.0.to_owned()))
    };
    cons.lines().filter_map(session).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standbys() -> Vec<StandbyReport> {
        let lines = (100..103).map(|id| format!("server.{id}=new{id}:2888:3888;2181")).collect::<Vec<_>>();
        let standby = |id: i64| StandbyReport {
            is_complete: true,
            id,
            is_connected: true,
            is_serving: true,
            last_zxid: 0x1_0000_0005,
            future_members: lines.clone(),
            future_voters: (100..103).collect(),
            sessions_here: [id].into(),
            sessions_elsewhere: (100..103).filter(|session| *session != id).collect(),
            ..StandbyReport::default()
        };
        (100..103).map(standby).collect()
    }

    fn evidence(standbys: &[StandbyReport]) -> Evidence {
        Evidence::new(standbys.to_vec(), Vec::new(), Vec::new())
    }

    fn refusal(standbys: &[StandbyReport]) -> Option<String> {
        let evidence = evidence(standbys);
        evidence.check_standbys().and_then(|()| evidence.check_clients()).err().map(|error| error.to_string())
    }

    #[test]
    fn only_a_whole_ensemble_with_all_clients_is_promoted() {
        let is_refused =
            |standbys: &[StandbyReport], text| refusal(standbys).is_some_and(|error| error.contains(text));
        let complete = standbys();
        assert_eq!(refusal(&complete), None);
        assert!(is_refused(&complete[..2], "server 102 of the new ensemble is missing"));
        let mut lost = complete.clone();
        lost[1].is_serving = false;
        assert!(is_refused(&lost, "standby 101 does not serve"));
        lost[1].is_connected = false;
        assert!(is_refused(&lost, "standby 101 is not connected"));
        let mut different = complete.clone();
        different[2].future_members.pop();
        assert!(is_refused(&different, "100 and 102 differ"));
        let mut busy = complete;
        busy.iter_mut().for_each(|standby| standby.sessions_elsewhere.extend([7]));
        assert!(is_refused(&busy, "1 of the sessions, such as 0x7,"));
        let alone =
            StandbyReport { is_connected: true, is_serving: true, is_complete: true, ..Default::default() };
        assert_eq!(refusal(&[alone]), None, "a standalone server");
    }

    #[test]
    fn single_standby_that_has_left_decides_no_promotion() {
        let mut split = standbys();
        (split[0].phase, split[0].is_connected, split[0].is_serving) = (StandbyPhase::Promoted, false, false);
        split.iter_mut().for_each(|standby| standby.sessions_elsewhere.retain(|session| *session != 100));
        assert!(!evidence(&split).is_decided());
        assert_eq!(refusal(&split), None, "the others can be promoted");

        // A joined standby may have missed the reconfig of an exchange, but only if there was one.
        (split[1].phase, split[1].is_serving) = (StandbyPhase::Joined, false);
        assert!(evidence(&split).is_decided());
        split[0].has_left = true;
        assert!(!evidence(&split).is_decided());

        split[1].phase = StandbyPhase::Promoted;
        assert!(evidence(&split).is_decided());
    }

    #[test]
    fn local_sessions_of_the_source_are_listed_with_their_addresses() {
        let cons = " /10.1.2.3:40100[1](queued=0,recved=1,sent=1,sid=0x1000000aa,lop=SESS)\n \
                    /[0:0:0:0:0:0:0:1]:40101[1](queued=0,recved=1,sent=1,sid=0x64,lop=PING)\n \
                    /10.1.2.4:40102[0](queued=0,recved=1,sent=0)\n";
        let evidence = Evidence::new(standbys(), Vec::new(), sessions_in(cons));
        let listed = (SessionId(0x1_0000_00aa), Some("10.1.2.3:40100".to_owned()));
        assert_eq!(evidence.elsewhere, [listed].into(), "session 100 has moved to a standby");
    }

    #[test]
    fn forced_promotion_needs_a_majority_with_data_and_reports_losses() {
        let mut lost = standbys();
        assert!(
            evidence(&lost).check_force().is_err_and(|error| error.to_string().contains("still connected"))
        );
        lost.iter_mut().for_each(|standby| standby.is_connected = false);
        (lost[1].last_proposed, lost[1].age_ms) = (0x1_0000_0009, Some(6_500));
        evidence(&lost[..2]).check_force().expect("a majority");
        let losses = evidence(&lost[..2]).losses();
        for part in [
            "up to 0x100000005",
            "last 7 s",
            "0x100000009 at least",
            "acknowledged is kept",
            "cannot be known",
        ] {
            assert!(losses.contains(part), "{losses}");
        }
        lost[0].is_complete = false;
        assert!(evidence(&lost[..2]).check_force().is_err() && evidence(&lost).check_force().is_ok());
        (lost[0].is_complete, lost[0].last_zxid) = (true, 0);
        assert!(
            evidence(&lost[..2]).check_force().is_err_and(|error| error.to_string().contains("only 1 of 3"))
        );
    }
}
