//! The usage in a tenant's status, and the condition `AtQuota`.

use super::*;

fn limited() -> World {
    let mut world = World::new("");
    world.apply("platform/x", "quota: {nodes: 10, bytes: 1000}").settle();
    world
}

/// Lets a minute pass with these nodes, bytes and refusals. Returns the status and the reason of `AtQuota`.
fn after_a_minute(world: &mut World, figures: [u64; 3]) -> String {
    let entry = &mut world.entries[0];
    [entry.nodes, entry.bytes, entry.quota_refusals] = figures;
    world.clock += 60_000;
    world.settle();

    let status = world.state.listing.tenants[0].status.clone().unwrap();
    let (usage, condition) = (status.usage.unwrap(), &status.conditions[2]);
    assert_eq!([usage.nodes, usage.bytes, usage.quota_refusals], figures);
    format!("{} {}", condition.status, condition.reason)
}

#[test]
fn tenant_is_at_its_quota_by_its_usage_or_by_refused_writes() {
    let mut world = limited();
    for (figures, expected) in [
        ([9, 999, 0], "False BelowQuota"),
        ([10, 0, 0], "True QuotaReached"),
        ([2, 1000, 0], "True QuotaReached"),
        ([2, 600, 1], "True WritesRefused"),
        ([2, 600, 1], "True WritesRefused"),
        ([2, 100, 1], "False BelowQuota"),
        ([2, 600, 2], "True WritesRefused"),
    ] {
        assert_eq!(after_a_minute(&mut world, figures), expected, "{figures:?}");
    }
    world.clock += 240_000;
    assert_eq!(after_a_minute(&mut world, [2, 600, 2]), "False BelowQuota");
    assert_eq!(after_a_minute(world.apply("platform/x", ""), [2, 600, 2]), "False NoQuota");
    world.state.members = Err("down".to_owned());
    assert_eq!(after_a_minute(&mut world, [2, 600, 2]), "Unknown EnsembleUnavailable");
}

#[test]
fn refusals_of_another_leader_or_an_earlier_quota_do_not_count() {
    let mut world = limited();
    world.state.members.as_mut().unwrap().leader = "main-1".to_owned();
    assert_eq!(after_a_minute(&mut world, [2, 600, 7]), "False BelowQuota");
    world.apply("platform/x", "quota: {bytes: 2000}");
    assert_eq!(after_a_minute(&mut world, [2, 600, 9]), "False BelowQuota");
}

#[test]
fn busy_tenant_causes_two_writes_a_minute_and_an_idle_one_none() {
    let mut world = limited();
    assert!((0..60).all(|_| !world.step()));
    world.entries[0].bytes += 1;
    assert!(world.step());

    let writes = (0..60).filter(|_| {
        world.entries[0].bytes += 1;
        world.step()
    });
    assert_eq!(writes.count(), 2);
}
