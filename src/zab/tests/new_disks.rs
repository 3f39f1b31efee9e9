//! Which ensemble a new disk joins, and when it begins one.
//!
//! In: one server, and the notifications of ensembles that list its address. Out: its membership and its vote.
//!
//! See also: disks with data (`strangers`), whole ensembles (`tests/sim/scenarios/recoveries.rs`).

use super::lineages::{disk_of_lineage_1, lineage, report};
use super::solo::{Solo, zxid};
use super::*;
use crate::election::vote::PeerReport;
use crate::{Vote, ZabRecovered};
use quorate_base::DiskCondition;

/// Server 1 with an empty disk.
fn new_disk(members: EnsembleConfig, ensemble_id: Option<&str>, reconfig: Reconfig) -> Solo {
    Solo::started(
        Settings { ensemble_id: ensemble_id.map(str::to_owned), reconfig, ..settings() },
        members,
        None,
    )
}

/// The report of leader 3, which has txns and a newer membership.
fn from_leader(members: EnsembleConfig, ensemble_id: Option<&str>) -> Input {
    let mut report = report(DiskCondition::Complete, Epoch(1), Some(lineage(1, Origin::Empty)));
    report.disk.last = zxid(9);
    let report = PeerReport { ensemble_id: ensemble_id.map(str::to_owned), ..report };
    let notification = Notification {
        state: PeerState::Leading,
        vote: Vote { leader: id(3), zxid: zxid(9), round: 1, epoch: 1 },
        version: 2,
        config: Some(EnsembleConfig { version: zxid(5), ..members }.to_string()),
        history: None,
        report: Some(Box::new(report)),
    };
    Input::Vote(id(3), notification)
}

/// Servers 1 to 3, of which 2 and 3 have these hosts.
fn members_on(hosts: [&str; 2]) -> EnsembleConfig {
    let mut members = ensemble(&[1, 2, 3], &[]);
    for (server, host) in [2, 3].into_iter().zip(hosts) {
        members.members.get_mut(&id(server)).unwrap().addresses[0].host = host.to_owned();
    }
    members
}

impl Solo {
    /// Server 1 with an empty disk, as a process starts it.
    fn started(settings: Settings, members: EnsembleConfig, token: Option<&BTreeSet<ServerId>>) -> Solo {
        let now = Now { mono: Millis(1_000), wall_ms: 0 };
        let mut solo = Solo::with(settings.clone(), members.clone(), Disk::default());
        solo.zab = Zab::new(now, settings, members, None, Disk::default().recovered(), 1);
        solo.zab.defer_bootstrap_vote(token);
        solo.last_write = Default::default();
        solo.tell(Input::Tick);
        solo
    }

    fn has_adopted(&self) -> bool {
        self.zab.ensemble().version == zxid(5)
    }
}

#[test]
fn new_disk_adopts_only_a_membership_with_its_ensemble_id_or_another_of_its_members() {
    let (a, b) = (Some("a"), Some("b"));
    for (hosts, ours, theirs, is_adopted) in [
        (["far2", "far3"], None, None, false),
        (["far2", "far3"], a, None, false),
        (["far2", "far3"], None, a, false),
        (["far2", "far3"], a, a, true),
        (["far2", "0.0.0.0"], None, None, false),
        (["0.0.0.0", "0.0.0.0"], None, None, true),
        (["h2", "far3"], None, None, true),
        (["h2", "far3"], a, None, true),
        (["h2", "far3"], None, a, true),
        (["h2", "h3"], a, b, false),
    ] {
        let mut solo = new_disk(ensemble(&[1, 2, 3], &[]), ours, Reconfig::Enabled);
        solo.tell(from_leader(members_on(hosts), theirs));
        assert_eq!(solo.has_adopted(), is_adopted, "{hosts:?} {ours:?} {theirs:?}");
        assert!(is_adopted || !solo.zab.is_bootstrap_vote_revoked(), "{hosts:?} {ours:?} {theirs:?}");
    }
}

#[test]
fn case_of_a_name_and_zeros_of_an_ipv6_address_make_no_other_member() {
    for (ours, theirs) in [("zk2", "ZK2"), ("fd00::2", "fd00:0:0:0:0:0:0:2")] {
        let mut solo = new_disk(members_on([ours, "h3"]), None, Reconfig::Enabled);
        solo.tell(from_leader(members_on([theirs, "far3"]), None));
        assert!(solo.has_adopted(), "{theirs}");
    }
}

#[test]
fn new_disk_with_fixed_members_believes_peers_whose_lines_are_spelled_differently() {
    let mut solo = new_disk(ensemble(&[1, 2, 3], &[]), None, Reconfig::Disabled);
    solo.tell(from_leader(members_on(["far2", "far3"]), None));
    assert!(solo.zab.is_bootstrap_vote_revoked());
}

#[test]
fn sole_voter_with_an_ensemble_id_adopts_only_a_membership_with_that_id() {
    for (ours, theirs, is_adopted) in
        [(None, None, true), (Some("a"), Some("a"), true), (Some("a"), None, false)]
    {
        let mut solo = new_disk(ensemble(&[1], &[]), ours, Reconfig::Enabled);
        solo.tell(from_leader(ensemble(&[1, 2, 3], &[]), theirs));
        assert_eq!(solo.has_adopted(), is_adopted, "{ours:?} {theirs:?}");
    }
}

#[test]
fn disk_with_data_adopts_a_membership_without_its_peers_only_from_its_own_lineage() {
    for has_lineage in [true, false] {
        let mut disk = disk_of_lineage_1(DiskCondition::Complete);
        disk.state.lineage = disk.state.lineage.filter(|_| has_lineage);
        let mut solo = Solo::on_disk(ensemble(&[1, 2, 3], &[]), disk);
        solo.tell(from_leader(members_on(["far2", "far3"]), None));
        assert_eq!(solo.has_adopted(), has_lineage);
    }
}

fn pass(solo: &mut Solo, span_ms: u64) {
    for _ in 0..span_ms / STEP {
        solo.now += STEP;
        solo.tell(Input::Tick);
    }
}

#[test]
fn sole_voter_with_an_empty_disk_begins_an_ensemble_only_after_the_longest_pause_between_dials() {
    let mut solo = new_disk(ensemble(&[1], &[]), None, Reconfig::Enabled);
    pass(&mut solo, 12_000);
    assert_eq!(solo.zab.inspect().waiting, Some(crate::waiting::Waiting::UnknownMembers));
    pass(&mut solo, 2_000);
    assert!(solo.zab.status().is_serving());
}

#[test]
fn sole_voter_that_has_heard_of_other_voters_once_never_votes_with_its_empty_disk() {
    let mut solo = new_disk(ensemble(&[1], &[]), None, Reconfig::Enabled);
    solo.tell(from_leader(ensemble(&[1, 2, 3], &[]), None));
    pass(&mut solo, 20_000);
    assert!(solo.has_adopted() && !solo.zab.inspect().has_vote);
}

#[test]
fn sole_voter_does_not_wait_with_a_token_or_fixed_members_or_when_standalone() {
    let token = BTreeSet::from([id(1)]);
    for (reconfig, standalone_enabled, token) in [
        (Reconfig::Enabled, false, Some(&token)),
        (Reconfig::Disabled, false, None),
        (Reconfig::Enabled, true, None),
    ] {
        let settings = Settings { reconfig, standalone_enabled, ..settings() };
        let mut solo = Solo::started(settings, ensemble(&[1], &[]), token);
        pass(&mut solo, 2 * STEP);
        assert!(solo.zab.status().is_serving(), "{reconfig:?} {standalone_enabled} {token:?}");
    }
}

/// The notification of a server with an empty disk and this membership.
fn from_new_disk(from: i64, members: EnsembleConfig) -> Input {
    let notification = Notification {
        state: PeerState::Looking,
        vote: Vote { leader: id(from), zxid: Zxid::ZERO, round: 1, epoch: 0 },
        version: 2,
        config: Some(members.to_string()),
        history: None,
        report: Some(Box::new(report(DiskCondition::Complete, Epoch(0), None))),
    };
    Input::Vote(id(from), notification)
}

#[test]
fn waiting_sole_voter_does_not_reply_to_a_new_disk() {
    let mut solo = new_disk(ensemble(&[1], &[]), None, Reconfig::Enabled);
    solo.tell(from_new_disk(2, ensemble(&[1, 2, 3], &[])));
    assert!(solo.votes.is_empty(), "{:?}", solo.votes);
}

#[test]
fn sole_voter_never_begins_beside_new_disks_that_are_a_quorum_without_it() {
    let contested = Some(crate::waiting::Waiting::OtherVoters(id(2)));
    for (voters_of_2, waiting) in [(&[1, 2][..], None), (&[1, 2, 3], contested)] {
        let mut solo = new_disk(ensemble(&[1], &[]), None, Reconfig::Enabled);
        solo.tell(from_new_disk(2, ensemble(voters_of_2, &[])));
        pass(&mut solo, 20_000);
        assert_eq!(solo.zab.status().is_serving(), waiting.is_none());
        assert_eq!(solo.zab.inspect().waiting, waiting);
    }
}

#[test]
fn new_disk_without_a_vote_does_not_keep_a_sole_voter_from_beginning() {
    // A voter that waits for consent, and an observer.
    for zxid in [Zxid::NONE, Zxid(i64::MIN)] {
        let mut solo = new_disk(ensemble(&[1], &[]), None, Reconfig::Enabled);
        let Input::Vote(from, mut notification) = from_new_disk(4, ensemble(&[1, 2, 3], &[4])) else {
            unreachable!("it is a vote");
        };
        notification.vote.zxid = zxid;
        solo.tell(Input::Vote(from, notification));
        pass(&mut solo, 20_000);
        assert!(solo.zab.status().is_serving(), "{zxid}");
    }
}

#[test]
fn lost_membership_from_a_peer_returns_the_vote_only_to_a_disk_with_data() {
    for (mut disk, has_vote) in [(disk_of_lineage_1(DiskCondition::Complete), true), (Disk::default(), false)]
    {
        let (settings, members) =
            (Settings { reconfig: Reconfig::Enabled, ..settings() }, ensemble(&[1, 2, 3], &[]));
        let recovered = ZabRecovered { lost_membership: Some(zxid(5)), ..disk.recovered() };
        let mut solo = Solo::with(settings.clone(), members.clone(), disk);
        let now = Now { mono: Millis(solo.now), wall_ms: 0 };
        solo.zab = Zab::new(now, settings, members.clone(), None, recovered, 1);
        solo.zab.defer_bootstrap_vote(None);
        solo.last_write = Default::default();
        solo.tell(Input::Tick);
        assert!(!solo.zab.inspect().has_vote);

        solo.tell(from_leader(members, None));
        assert!(solo.has_adopted());
        assert_eq!(solo.zab.inspect().has_vote, has_vote);
    }
}

#[test]
fn empty_disk_of_a_sole_voter_is_no_consent_to_begin_an_ensemble() {
    for (voters_of_3, has_vote) in [(&[1, 2, 3][..], true), (&[3], false)] {
        let mut solo = new_disk(ensemble(&[1, 2, 3], &[]), None, Reconfig::Enabled);
        solo.tell(from_new_disk(2, ensemble(&[1, 2, 3], &[])));
        solo.tell(from_new_disk(3, ensemble(voters_of_3, &[])));
        assert_eq!(solo.zab.inspect().has_vote, has_vote, "{voters_of_3:?}");
    }
}

#[test]
fn voter_with_an_unrelated_membership_is_named_as_the_reason() {
    let mut solo = new_disk(ensemble(&[1, 2, 3], &[]), None, Reconfig::Enabled);
    solo.tell(from_leader(members_on(["far2", "far3"]), None));
    assert_eq!(solo.zab.inspect().waiting, Some(crate::waiting::Waiting::UnrelatedMembership(id(3))));
}
