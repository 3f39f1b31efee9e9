//! Tests of `Degraded` for the conditions that members report.

use super::absences::rolling;
use super::pair;
use super::scene::{DAY_MS, StatusFixture};
use crate::api::condition::{Condition, ConditionCode, ConditionLevel};
use crate::base::ServerId;
use crate::crd::ConditionType;
use crate::plan::plan;
use crate::status::is_same;
use crate::status::restarts::is_effect_of_restart;

fn report(scene: &mut StatusFixture, pod: &str, conditions: &[Condition]) {
    scene.observed.reports.get_mut(pod).expect("its server reports").conditions = conditions.to_vec();
}

fn condition(code: ConditionCode) -> Condition {
    Condition::new(code, "why", "edit zoo.cfg")
}

#[test]
fn first_cause_is_the_reason_and_gets_the_remedy_for_kubernetes() {
    let mut scene = StatusFixture::settled();
    report(&mut scene, "main-0", &[condition(ConditionCode::LoginsFail)]);
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"), "a note");

    report(&mut scene, "main-0", &[condition(ConditionCode::DiskSlow)]);
    report(&mut scene, "main-2", &[condition(ConditionCode::ClientsRejected)]);
    assert_eq!(scene.says("Degraded"), pair("True", "ClientsRejected"));
    assert_eq!(
        scene.condition("Degraded").message,
        "pod main-2 reports ClientsRejected; pod main-0 reports DiskSlow; first cause: why; raise \
         config.maxClientConnections or config.maxTotalConnections"
    );
}

#[test]
fn unknown_code_is_shown_as_it_comes_unless_it_is_no_valid_reason() {
    let mut scene = StatusFixture::settled();
    for (code, reason) in [("ZoneLost", "ZoneLost"), ("zone lost", "MemberCondition")] {
        report(
            &mut scene,
            "main-1",
            &[condition(ConditionCode::Unknown(code.to_owned())).about(ServerId(3))],
        );
        assert_eq!(scene.says("Degraded"), pair("True", reason));
        let expected = format!("pod main-1 reports {reason} about server 3; first cause: why; edit zoo.cfg");
        assert_eq!(scene.condition("Degraded").message, expected);
    }
}

#[test]
fn own_reason_comes_first_and_hides_no_condition() {
    let mut scene = StatusFixture::settled();
    scene.observed.has_several_nodes = true;
    report(&mut scene, "main-0", &[condition(ConditionCode::DiskSlow)]);
    assert_eq!(scene.says("Degraded"), pair("True", "MajorityOnOneNode"));
    assert!(scene.condition("Degraded").message.contains("; pod main-0 reports DiskSlow; "));
}

#[test]
fn unreachable_peer_counts_only_if_it_has_been_healthy_for_a_minute() {
    let mut scene = StatusFixture::settled();
    let unreachable = |peer| [condition(ConditionCode::PeerUnreachable).about(ServerId(peer))];
    report(&mut scene, "main-0", &unreachable(4));
    assert_eq!(scene.says("Degraded").0, "False", "it is added or removed");

    report(&mut scene, "main-0", &unreachable(2));
    scene.pod(1).ready_since_ms = Some(scene.now_ms);
    assert_eq!(scene.says("Degraded").0, "False", "it has just restarted");
    scene.now_ms += 60_000;
    assert_eq!(scene.says("Degraded"), pair("True", "PeerUnreachable"));
    assert!(scene.condition("Degraded").message.contains("ports 2888 and 3888"));
}

#[test]
fn planned_restart_raises_nothing() {
    let mut scene = rolling();
    let effects = [
        condition(ConditionCode::PeerUnreachable).about(ServerId(2)),
        condition(ConditionCode::LeaderChanges),
    ];
    report(&mut scene, "main-2", &effects);
    report(&mut scene, "main-1", &[condition(ConditionCode::CannotFollow)]);
    scene.pod(1).ready_since_ms = None;
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));

    // A lasting condition does not turn the restart's effects into warnings.
    report(&mut scene, "main-0", &[condition(ConditionCode::DiskSlow)]);
    assert_eq!(scene.says("Degraded"), pair("True", "DiskSlow"));
    let mut filling = scene.condition("DisksComplete");
    filling.reason = "FillingDisks".to_owned();
    assert!(is_effect_of_restart(&scene.tell(), &filling));

    scene.now_ms += DAY_MS;
    assert!(scene.condition("Degraded").message.contains("reports CannotFollow"), "it is late");
}

#[test]
fn changing_figures_cause_no_write_but_another_member_does() {
    let mut scene = StatusFixture::settled();
    let slow = |seconds| {
        [Condition {
            seconds,
            ..Condition::new(ConditionCode::DiskSlow, format!("{seconds} slow syncs"), "")
        }]
    };
    report(&mut scene, "main-0", &slow(1));
    let first = scene.tell();
    report(&mut scene, "main-0", &slow(2));
    let second = scene.tell();
    assert!(first != second && is_same(&first, &second));

    report(&mut scene, "main-1", &slow(2));
    assert!(!is_same(&second, &scene.tell()));
}

#[test]
fn conditions_change_no_plan_and_nothing_in_the_status_but_degraded() {
    let outage = |code: &ConditionCode| condition(code.clone()).with_level(ConditionLevel::Outage);
    let all: Vec<Condition> = ConditionCode::ALL.iter().map(outage).collect();
    let mut growing = StatusFixture::settled();
    growing.apply("{replicas: 5}");
    let mut restarting = rolling();
    restarting.observed.memory.gate = Some((ServerId(2), 0));

    for (mut scene, has_actions) in [(StatusFixture::settled(), false), (growing, true), (restarting, true)] {
        let mut outcome = |conditions: &[Condition]| {
            for pod in ["main-0", "main-1", "main-2"] {
                report(&mut scene, pod, conditions);
            }

            // The plan comes last, so that it also sees the status with these conditions.
            assert_eq!(scene.says("Degraded").0 == "True", !conditions.is_empty());
            let mut status = scene.tell();
            status.conditions.retain(|it| it.type_ != ConditionType::Degraded);
            (plan(&scene.desired(), &scene.observed, scene.now_ms), status)
        };
        let without = outcome(&[]);
        assert_eq!(!without.0.actions.is_empty(), has_actions);
        assert_eq!(outcome(&all).0, without.0);

        // The leader's word on refused writes also decides `Available`.
        let others = Vec::from_iter(all.iter().filter(|it| it.code != ConditionCode::WritesRefused).cloned());
        assert_eq!(outcome(&others), without);
    }
}

#[test]
fn default_renewal_comes_before_members_announce_the_expiry() {
    for lifetime in ["1h", "2160h", "87600h"] {
        let times = StatusFixture::new(&format!("{{tls: {{certificateLifetime: {lifetime}}}}}"))
            .desired()
            .certificates;
        // A certificate is valid from five minutes before it is issued, and takes up to two to reach a pod.
        let announced_ms = ((times.lifetime.0 + 300_000) / 6).min(30 * DAY_MS.cast_unsigned());
        assert!(times.renew_before.0 > announced_ms + 120_000, "{lifetime}");
    }
}
