//! Tests of ensembles whose members are older than 0.6.0, and of the objects that earlier operators have left.

use std::fs;

use super::world::{Network, World};
use crate::desired_state::Pool;
use crate::observe::observed_state::PodSummary;
use crate::plan::effective_state;
use crate::plan::view::template_hash;
use crate::render;
use crate::status::condition;

fn running(spec: &str) -> World {
    let mut world = World::new();
    world.pace = 5;
    world.spec(spec);
    world.settle(120);
    world
}

/// Returns an ensemble whose members report 0.5.0, although neither its version nor its image says so.
fn with_old_members() -> World {
    let mut world = running("{version: 0.6.0, tls: {certificateLifetime: 10m}}");
    world.placements.values_mut().for_each(|placement| placement.version = "0.5.0".to_owned());
    world
}

/// Returns the spec and the objects that the operator of a commit wrote in its tests of `tests/golden/render`.
fn sample(name: &str) -> (String, String) {
    let path = format!("{}/../../tests/data/operator-{name}.yaml", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(path).expect("the objects are there");
    let (spec, objects) = text.split_once("---\n").expect("a spec, then its objects");
    (spec.to_owned(), objects.to_owned())
}

fn reason<'a>(world: &'a World, kind: &str) -> &'a str {
    &condition(&world.status, kind).expect("every status has it").reason
}

fn pod_uids(world: &World) -> Vec<String> {
    world.pods.iter().map(|pod| pod.uid.clone()).collect()
}

fn versions(world: &World) -> Vec<String> {
    world.observe().reports.into_values().map(|report| report.version).collect()
}

#[test]
fn ensemble_of_the_last_release_is_taken_over_without_a_restart() {
    for name in ["defaults", "everything", "tenants"] {
        let (spec, objects) = sample(&format!("b4879e59/{name}"));
        let mut world = World::new();
        world.inherit(&spec, &objects);
        let hash = template_hash(&world.sets[&Pool::Voters].template);
        world.upgrade("2.0.0");
        world.settle(60);
        world.run(60);

        let is_kept = |pod: &PodSummary| pod.pool != Pool::Voters || pod.template_hash == hash;
        assert!(world.pods.iter().all(is_kept), "{name}: {}", world.trace);
        assert!(!world.trace.contains("new template"), "{name}: {}", world.trace);
        assert!(!world.objects.contains_key(&render::policy_key(&world.desired)), "{name} keeps its reach");
    }
}

#[test]
fn ensemble_of_an_earlier_operator_keeps_its_identity_and_defaults_across_the_jump() {
    let names = ["e0d202a", "8b9ffc1", "f70b9b6f", "4e78c043", "e90fbcd6", "c343ccc7", "60b5cee3"]
        .map(|commit| ["defaults", "everything"].map(|spec| format!("{commit}/{spec}")));
    let with_tenants = ["e90fbcd6/tenants", "c343ccc7/tenants", "60b5cee3/tenants"];
    for name in names.as_flattened().iter().map(String::as_str).chain(with_tenants) {
        // The samples have invented versions.
        let as_old = |text: String| {
            text.replace("1.4.2", "0.3.0").replace("1.0.0", "0.3.0").replace("quorate:1", "quorate:0.3.0")
        };
        let (spec, objects) = sample(name);
        let mut world = World::new();
        world.spec("{version: 0.3.0}");
        world.inherit(&as_old(spec), &as_old(objects.clone()));
        let (before, old_set) = (world.objects.clone(), world.sets[&Pool::Voters].clone());
        let old_identity = world.identity.clone().expect("the sample has one");

        world.pass_time(5);
        assert_eq!(reason(&world, "Stalled"), "VersionTooOld", "{name}");
        assert!(before.iter().all(|(key, object)| world.objects[key] == *object), "{name}: {}", world.trace);

        world.spec("{replicas: 0}");
        world.quiet(30);
        world.spec(&format!("{{replicas: {}, version: 0.7.0}}", old_set.replicas));
        world.settle(120);

        let (identity, set) = (world.identity.as_ref().expect("it stays"), &world.sets[&Pool::Voters]);
        assert!(versions(&world).iter().all(|version| version == "0.7.0"), "{name}: {}", world.trace);
        assert_eq!(identity.ensemble_id, old_identity.ensemble_id, "{name}");
        assert!(identity.super_password == old_identity.super_password, "{name}");
        assert_eq!(set.claims, old_set.claims, "{name}");
        assert_eq!(
            render::has_certificates(&set.template),
            render::has_certificates(&old_set.template),
            "{name}"
        );
        let refuses_growth = effective_state(&world.desired, &world.observe()).refuses_growth;
        assert_eq!(refuses_growth, objects.contains("refuseGrowth=true"), "{name}");
    }
}

#[test]
fn old_members_stay_untouched_but_their_certificate_is_renewed() {
    let mut world = with_old_members();
    let state = |world: &World| (pod_uids(world), world.sets.clone(), world.members.clone());
    let pair = |world: &World| world.certificates.pair().cloned().expect("TLS is on by default");
    let (before, old_pair) = (state(&world), pair(&world));

    world.spec("{version: 0.7.0, replicas: 5, config: {tickTime: 3000}, tls: {extraSANs: [zk.example.com]}}");
    world.pass_time(450);
    assert!(state(&world) == before, "{}", world.trace);
    assert!(pair(&world).until_ms > old_pair.until_ms && pair(&world).names == old_pair.names);
    for kind in ["Ready", "Stalled", "SpecAccepted", "Degraded"] {
        assert_eq!(reason(&world, kind), "VersionTooOld", "{kind}");
    }
    assert_eq!(world.status.quorum.state, crate::crd::QuorumHealth::Unknown);
}

#[test]
fn old_members_are_upgraded_by_the_steps_in_the_status() {
    let mut world = with_old_members();
    world.pass_time(5);
    let advice = &condition(&world.status, "Stalled").expect("every status has it").message;
    assert!(advice.contains("`kubectl scale -n coord ens/main --replicas=0`"), "{advice}");

    world.spec("{replicas: 0}");
    world.quiet(30);
    world.spec("{replicas: 3, version: 0.7.0}");
    world.settle(120);
    assert_eq!(versions(&world), ["0.7.0"; 3]);
}

#[test]
fn stop_is_not_advised_for_ephemeral_volumes() {
    let mut world = running("{storage: {allowEphemeralVoters: true, data: {type: Ephemeral}}}");
    world.placements.values_mut().for_each(|placement| placement.version = "0.5.0".to_owned());
    world.pass_time(5);
    let advice = &condition(&world.status, "Stalled").expect("every status has it").message;
    assert!(advice.contains("operator of 0.6.0") && !advice.contains("scale"), "{advice}");
}

#[test]
fn no_member_starts_with_an_old_version() {
    for old in ["{version: 0.5.0}", "{image: {tag: v0.5.1-shell}}"] {
        let mut world = World::new();
        world.spec(old);
        world.pass_time(10);
        assert!(world.sets.is_empty() && reason(&world, "Stalled") == "VersionTooOld", "{old}");

        world.spec("{version: 0.6.0, image: null}");
        world.settle(120);
    }
}

#[test]
fn rollback_below_the_floor_reaches_no_pod() {
    for old in ["{version: 0.5.0}", "{image: {tag: 0.5.0}}"] {
        let mut world = running("{version: 0.6.0}");
        let before = (pod_uids(&world), world.sets.clone());
        world.spec(old);
        world.pass_time(60);
        assert!((pod_uids(&world), world.sets.clone()) == before, "{}", world.trace);
        assert_eq!(reason(&world, "Stalled"), "DowngradeRefused");
    }
}

#[test]
fn rollout_of_a_disguised_old_program_stalls_at_one_member_and_can_be_reverted() {
    let mut world = running("{version: 0.6.0}");
    world.spec("{image: {tag: disguised}}");
    for _ in 0..30 {
        world.pass_time(3);
        let disguised = world.placements.values_mut().filter(|placement| placement.version == "disguised");
        disguised.for_each(|placement| placement.version = "0.5.0".to_owned());
    }
    assert_eq!(versions(&world), ["0.6.0", "0.5.0", "0.6.0"]);
    assert_eq!(reason(&world, "Stalled"), "RolloutStalled");

    world.spec("{image: null}");
    world.settle(120);
    assert_eq!(versions(&world), ["0.6.0"; 3]);
}

#[test]
fn names_that_are_no_old_release_raise_no_alarm_even_without_reports() {
    let digest = format!("{{image: {{tag: 0.5.0, digest: 'sha256:{}'}}}}", "0".repeat(64));
    for spec in [
        "{image: {tag: 0.0.0-dev}}",
        "{image: {tag: latest}}",
        "{version: 0.5.0, image: {tag: 0.6.0}}",
        &digest,
    ] {
        let mut world = World::new();
        world.network = Network::Cut;
        world.spec(spec);
        world.pass_time(10);
        assert_eq!((world.pods.len(), reason(&world, "SpecAccepted")), (3, "Accepted"), "{spec}");
    }
}

#[test]
fn old_name_that_the_members_have_disproved_raises_no_alarm_in_an_outage() {
    let (spec, objects) = sample("b4879e59/defaults");
    let mut world = World::new();
    let as_private = objects.replace(r#""image":"quorate:1","#, r#""image":"quorate:0.3.1-corp","#);
    world.inherit(&spec, &as_private.replace("image: quorate:1\n", "image: quorate:0.3.1-corp\n"));
    world.spec("{image: {tag: 0.3.1-corp}}");

    // The samples have no pods yet. The operator that has started them did not record the image.
    "quorate:0.3.1-corp".clone_into(&mut world.status.version.supported_image);
    for _ in 0..20 {
        world.placements.values_mut().for_each(|placement| placement.version = "0.6.0".to_owned());
        world.pass_time(3);
    }
    world.status.version.supported_image.clear();
    world.pass_time(5);
    assert_eq!(reason(&world, "SpecAccepted"), "Accepted", "{}", world.trace);

    world.network = Network::Cut;
    world.pass_time(60);
    assert_eq!(reason(&world, "SpecAccepted"), "Accepted");
    world.status.version.supported_image.clear();
    world.pass_time(5);
    assert_eq!(reason(&world, "SpecAccepted"), "VersionTooOld");
}
