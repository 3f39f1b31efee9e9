//! Tests of the condition `Isolated`.

use super::{StatusFixture, condition, invalid_status, pair};
use crate::api::tenant::FenceReport;
use crate::base::ServerId;
use crate::observe::member_report::MemberReport;
use crate::plan::{PlanAction, plan};

fn enforcing() -> StatusFixture {
    let mut scene = StatusFixture::settled();
    assert_eq!(condition(&scene.tell(), "Isolated"), None);
    scene.apply("{tenants: {enabled: true}}");
    scene.observed.reports.values_mut().for_each(|report| report.fence = Some(FenceReport::default()));
    assert_eq!(scene.says("Isolated"), pair("True", "Enforced"));
    scene
}

fn report(scene: &mut StatusFixture) -> &mut MemberReport {
    scene.observed.reports.get_mut("main-1").expect("its server reports")
}

fn assert_hole(text: &str, change: impl Fn(&mut StatusFixture)) {
    let mut scene = enforcing();
    change(&mut scene);
    let isolated = scene.condition("Isolated");
    assert!(isolated.status == "False" && isolated.message.contains(text), "{isolated:?}");
}

#[test]
fn every_hole_is_named() {
    assert_hole("pod main-1 does not enforce", |scene| report(scene).fence = None);
    assert_hole("pod main-1 was started without tenants", |scene| scene.cut_off("main-1"));
    assert_hole("members follow", |scene| report(scene).is_standby = true);
    assert_hole("pod web has a sidecar", |scene| {
        scene.observed.sidecars.push(("web".into(), "0.3.0".into()))
    });
    assert_hole("sidecar at 10.0.0.7", |scene| {
        report(scene).fence.get_or_insert_default().outsiders.push("sidecar at 10.0.0.7".to_owned());
    });
    assert_hole("server 1 is external", |scene| {
        let member = report(scene).members.members.get_mut(&ServerId(1)).expect("it is a member");
        member.addresses[0].host = "apache".to_owned();
    });
}

#[test]
fn open_root_is_reported_and_closed_only_on_request() {
    let mut scene = enforcing();
    let is_closing = |scene: &StatusFixture| {
        let actions = plan(&scene.desired(), &scene.observed, scene.now_ms).actions;
        actions.iter().any(|action| matches!(action, PlanAction::CloseRoot { .. }))
    };
    let set_warning = |scene: &mut StatusFixture, warning: &str| {
        let fence = FenceReport { warnings: vec![warning.to_owned()], ..FenceReport::default() };
        scene.observed.reports.values_mut().for_each(|report| report.fence = Some(fence.clone()));
    };

    // The words of 0.6.0.
    let open = "/ is open, so any client can write outside the fences and quotas";
    set_warning(&mut scene, open);
    assert_eq!(scene.says("Isolated"), pair("False", "OpenRoot"));
    assert!(scene.condition("Isolated").message.contains("set auth.closeRoot") && !is_closing(&scene));

    scene.apply("{tenants: {enabled: true}, auth: {closeRoot: true}}");
    assert!(is_closing(&scene));
    set_warning(&mut scene, "anybody can join on the quorum port");
    assert_eq!((scene.says("Isolated"), is_closing(&scene)), (pair("True", "Enforced"), false));

    set_warning(&mut scene, open);
    scene.observed.reports.values_mut().for_each(|report| report.is_standby = true);
    assert!(!is_closing(&scene), "the tree is that of the followed ensemble");
}

#[test]
fn invalid_spec_ends_the_claim_of_isolation() {
    let status = invalid_status(&enforcing().tell(), 3, "InvalidSpec", "a typo", 0);
    assert!(condition(&status, "Isolated").is_none_or(|isolated| isolated.status != "True"));
}

#[test]
fn unreachable_member_that_was_started_with_tenants_is_no_hole() {
    let mut scene = enforcing();
    scene.observed.pods.iter_mut().for_each(|pod| pod.has_tenants = true);
    scene.cut_off("main-1");
    assert_eq!(scene.says("Isolated"), pair("True", "Enforced"));
    scene.observed.reports.clear();
    assert_eq!(scene.says("Isolated"), pair("Unknown", "NoReports"));
}
