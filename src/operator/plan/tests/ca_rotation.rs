//! Tests when members switch to a new CA.
//!
//! See also: the checks of every rotation, for members and for clients (`world::tls`).

use std::sync::Arc;

use super::world::{Network, World};
use crate::certificates::{CaSecret, TlsSecret};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

fn settled() -> World {
    let mut world = World::new();
    world.spec("{replicas: 3}");
    world.quiet(60);
    world.pace = 5;
    world
}

/// Returns an ensemble whose next CA is published.
fn rotating() -> World {
    let mut world = settled();
    world.spec("{tls: {renewCAAt: today}}");
    world.quiet(10);
    world
}

fn pair(world: &World) -> TlsSecret {
    world.observe().certificates.pair().expect("it was issued").clone()
}

fn authorities(world: &World) -> CaSecret {
    world.observe().certificates.authorities.present().expect("it was created").clone()
}

fn message(world: &World) -> String {
    let mut conditions = world.observe().status.conditions.into_iter();
    conditions.find(|one| one.type_ == "CertificatesReady").expect("every status has it").message
}

/// Checks that the status announces the switch for about `expected_ms`, and that members switch then and no earlier.
fn assert_switch_at(world: &mut World, expected_ms: i64) {
    let time = world.observe().status.tls.ca_switch_at.expect("the status has the time").0;
    assert!((time.as_millisecond() - expected_ms).abs() < 10_000, "{time}\n{}", world.trace);
    assert!(message(world).contains(&format!("switch to it at {time}")), "{}", message(world));

    let old = pair(world).issuer;
    world.now_ms = time.as_millisecond() - 20_000;
    world.pass_time(20);
    assert_eq!(pair(world).issuer, old, "{}", world.trace);
    world.quiet(10);
    assert_ne!(pair(world).issuer, old, "{}", world.trace);
    assert_eq!(world.observe().status.tls.ca_switch_at, None);
}

#[test]
fn ca_overlap_holds_up_no_rollout_scaling_or_certificate() {
    let mut world = rotating();
    let expected_ms = world.now_ms + DAY_MS;
    world.spec("{replicas: 5, rollout: {restartAt: now}, tls: {extraSANs: [zk.example.com]}}");
    world.settle(600);
    world.quiet(60);
    assert!(pair(&world).is_valid_for("zk.example.com"));
    assert_switch_at(&mut world, expected_ms);
}

#[test]
fn ca_overlap_starts_only_when_the_ca_is_published() {
    let mut world = settled();
    world.spec("{tls: {renewCAAt: today}}");
    world.pass_time(1);
    // The operator is down before it updates the ConfigMap. The Secret is now as an operator of 0.3 leaves it.
    assert!(authorities(&world).next.is_some() && authorities(&world).published_ms.is_none());
    world.now_ms += 2 * DAY_MS;
    world.quiet(10);
    let expected_ms = world.now_ms + DAY_MS;
    assert_switch_at(&mut world, expected_ms);
}

#[test]
fn new_ca_is_published_despite_unknown_features() {
    let mut world = settled();
    world.spec("{tls: {renewCAAt: today}}");
    Arc::make_mut(&mut world.desired.requested).spec.unknown_fields.insert("spec.audit".to_owned());
    world.quiet(10);
    let expected_ms = world.now_ms + DAY_MS;
    assert_switch_at(&mut world, expected_ms);
}

#[test]
fn ca_overlap_ends_before_the_old_ca_expires() {
    // The days that the old CA has left at the start of the rotation, and at the switch.
    for (overlap, at_start, at_switch) in [("9000h", 364, 30), ("9000h", 10, 5), ("24h", 10, 9)] {
        let mut world = settled();
        world.spec(&format!("{{tls: {{caOverlap: {overlap}}}}}"));
        let expiry_ms = authorities(&world).current.until_ms;
        world.now_ms = expiry_ms - at_start * DAY_MS;
        world.quiet(10);
        assert_switch_at(&mut world, expiry_ms - at_switch * DAY_MS);
    }
}

#[test]
fn zero_ca_overlap_ends_trust_in_leaked_cas_at_any_stage() {
    let mut switched = rotating();
    switched.now_ms += DAY_MS;
    switched.quiet(30);
    for mut world in [settled(), rotating(), switched] {
        let leaked = pair(&world).trusted_fingerprints;
        world.spec("{tls: {renewCAAt: leak, caOverlap: 0s}}");
        world.pass_time(60);
        let pair = pair(&world);
        assert!(!leaked.contains(&pair.issuer), "{}", world.trace);
        assert_eq!(pair.trusted_fingerprints, [pair.issuer]);
    }
}

#[test]
fn zero_ca_overlap_still_waits_for_every_member() {
    let mut world = rotating();
    let old = pair(&world).issuer;
    world.network = Network::Cut;
    world.spec("{tls: {caOverlap: 0s}}");
    world.pass_time(30);
    assert_eq!(pair(&world).issuer, old);
    assert!(message(&world).contains("as soon as every member trusts it"), "{}", message(&world));
    world.network = Network::Open;
    world.quiet(30);
    assert_ne!(pair(&world).issuer, old);
}

#[test]
fn due_ca_switch_names_the_member_that_is_down() {
    let mut world = rotating();
    world.drain("main-1");
    world.pass_time(30);
    world.spec("{tls: {caOverlap: 0s}}");
    world.pass_time(30);
    assert!(message(&world).ends_with("; waiting for pod main-1"), "{}", message(&world));
}

#[test]
fn replacement_of_a_lost_ca_waits_while_the_certificate_is_usable() {
    let lost = |spec: &str| {
        let mut world = settled();
        world.spec(spec);
        world.delete_ca();
        world.quiet(10);
        world
    };
    let mut world = lost("{}");
    let expected_ms = world.now_ms + DAY_MS;
    assert_switch_at(&mut world, expected_ms);

    let mut world = lost("{tls: {caOverlap: 9000h}}");
    let expected_ms = pair(&world).until_ms - 30 * DAY_MS;
    assert_switch_at(&mut world, expected_ms);

    let mut world = lost("{}");
    world.spec("{tls: {extraSANs: [zk.example.com]}}");
    world.quiet(30);
    assert!(pair(&world).is_valid_for("zk.example.com"));
}
