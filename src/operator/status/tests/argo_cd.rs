//! Records statuses in a golden file, on which `tests/charts/monitoring/argo-cd.lua` runs the manual's health check for Argo CD.

use std::io::Write as _;

use super::newborn;
use super::scene::StatusFixture;
use crate::api::report::standby::SourceReport;
use crate::observe::member_report::ServingState;

#[test]
fn statuses_for_the_argo_cd_health_check_are_current() {
    let paused_outage = |scene: &mut StatusFixture| {
        scene.observed.orders.pause = Some(());
        scene.lose_leader();
    };
    let cases = [
        ("Healthy", "settled", StatusFixture::settled()),
        ("Healthy", "majority on one node", changed(|scene| scene.observed.has_several_nodes = true)),
        ("Healthy", "standbys in sync", standbys(3, 1)),
        ("Progressing", "lagging standbys", standbys(3, 60)),
        ("Progressing", "missing standby", standbys(2, 1)),
        ("Progressing", "first start", newborn()),
        ("Progressing", "rollout", changed(|scene| scene.apply("{image: {tag: next}}"))),
        ("Suspended", "paused", changed(|scene| scene.observed.orders.pause = Some(()))),
        ("Degraded", "lost quorum", changed(StatusFixture::lose_leader)),
        ("Degraded", "lost quorum while paused", changed(paused_outage)),
        ("Degraded", "full disk", changed(|scene| scene.fill_disks(&["main-2"]))),
        ("Degraded", "full memory", changed(fill_memory)),
        ("Degraded", "refused version", changed(|scene| scene.apply("{version: 9.9.0}"))),
    ];

    let mut mint =
        goldenfile::Mint::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/charts/monitoring"));
    let mut file = mint.new_goldenfile("statuses.txt").unwrap();
    for (health, name, mut scene) in cases {
        let status = scene.tell();
        writeln!(file, "{name}, {} of {} ready: {health}", status.ready_replicas, scene.desired().size)
            .unwrap();
        for condition in status.conditions {
            writeln!(file, "  {} {} {}", condition.type_, condition.status, condition.reason).unwrap();
        }
    }
}

fn fill_memory(scene: &mut StatusFixture) {
    scene.observed.reports.get_mut("main-2").expect("it leads").memory.growth_refused = true;
}

fn changed(change: fn(&mut StatusFixture)) -> StatusFixture {
    let mut scene = StatusFixture::settled();
    change(&mut scene);
    scene
}

/// Returns an ensemble of three standbys, of which `serving` have a pod, and data of this age.
fn standbys(serving: u32, age_seconds: u64) -> StatusFixture {
    let mut scene = StatusFixture::new("{replicas: 3, bootstrap: {follow: {servers: ['zk:2888']}}}");
    scene.write_objects();
    (0..serving).for_each(|ordinal| scene.make_pod(ordinal));
    scene.observed.pods.iter_mut().for_each(|pod| pod.ready_since_ms = Some(scene.now_ms));

    let source =
        SourceReport { is_connected: true, age_seconds: Some(age_seconds), ..SourceReport::default() };
    for report in scene.observed.reports.values_mut() {
        (report.is_standby, report.service, report.source) =
            (true, ServingState::Serving, Some(source.clone()));
    }
    scene
}
