//! Stories of changes that need more than two values of a field: upgrades of the operator, sidecars, and pauses.

use std::collections::BTreeSet;

use crate::base::{EnsembleConfig, Zxid};
use crate::certificates::TlsSecret;
use crate::desired_state::{LOOPBACK, PeerTlsMode};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::PlainPort;
use crate::observe::observed_state::GuestSummary;
use crate::plan::tests::world::World;
use crate::plan::{effective_state, plan};
use crate::status::{condition, status};

pub(super) fn created(spec: &str) -> World {
    let mut world = World::with_secrets();
    world.spec(spec);
    world.rest();
    world
}

pub(super) fn change(world: &mut World, spec: &str) {
    world.spec(spec);
    world.rest();
}

pub(super) fn pods(world: &World) -> BTreeSet<String> {
    world.pods.iter().map(|pod| pod.uid.clone()).collect()
}

#[track_caller]
pub(super) fn assert_condition(world: &World, kind: &str, (status, reason): (&str, &str), part: &str) {
    let found = condition(&world.status, kind).unwrap();
    assert!(found.status == status && found.reason == reason && found.message.contains(part), "{found:?}");
}

#[track_caller]
fn assert_ready(world: &World) {
    assert_condition(world, "Ready", ("True", "AllMembersSynced"), "");
}

fn ports(world: &World) -> Vec<PlainPort> {
    world.observe().reports.values().filter_map(|report| report.plain_port).collect()
}

fn has_open_lines(members: &EnsembleConfig) -> bool {
    members.members.values().all(|member| member.client.as_ref().unwrap().host != LOOPBACK)
}

/// Returns an ensemble with the spec `old`, whose operator of 0.5 has seen the edit `new`, and is then upgraded.
fn inherited(old: &str, new: &str) -> World {
    let mut world = created(old);
    world.spec(new);
    world.forget_changes();
    world
}

/// Returns a Secret with the certificate of `pair`, and the PEM text `cas`.
fn trusting(pair: &TlsSecret, cas: &str) -> TlsSecret {
    let mut data = pair.to_data();
    data.extend(crate::secret::data([("ca.crt", cas.to_owned())]));
    TlsSecret::parse(&data).unwrap()
}

fn settings(world: &mut World) -> &mut serde_json::Map<String, serde_json::Value> {
    let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-config".to_owned() };
    world.objects.get_mut(&key).unwrap()["data"].as_object_mut().unwrap()
}

#[test]
fn inherited_open_port_stays_until_a_restart_is_asked_for() {
    let mut world = inherited("{}", "{tls: {client: Required}}");
    let before = pods(&world);
    world.rest();
    change(&mut world, "{logging: {level: debug}}");
    assert_eq!((pods(&world), has_open_lines(&world.members)), (before, true));
    assert_ready(&world);
    assert_condition(
        &world,
        "Degraded",
        ("True", "SpecNotApplied"),
        "`kubectl quorate rollout restart -n coord main`",
    );

    change(&mut world, "{rollout: {restartAt: now}}");
    assert_eq!(ports(&world), [PlainPort::Closed; 3]);
    assert_eq!(world.trace.matches("RollingUpdate").count(), 3, "one rollout is enough\n{}", world.trace);
    assert_ready(&world);
}

#[test]
fn inherited_ensemble_without_any_client_port_is_repaired_by_way_of_both() {
    let mut world = inherited("{tls: {client: Required}}", "{tls: {client: Disabled}}");
    world.rest();
    assert!(world.pods.iter().all(|pod| pod.secure_client.is_none()), "as the earlier operator has left it");
    assert_condition(&world, "Degraded", ("True", "SpecNotApplied"), "port 2181 is still closed");

    change(&mut world, "{rollout: {restartAt: now}}");
    assert_eq!(ports(&world), [PlainPort::Open; 3]);
    assert!(world.pods.iter().all(|pod| pod.secure_client.is_none()));
    assert_ready(&world);
}

#[test]
fn inherited_refused_setting_leaves_the_file_so_that_members_can_restart() {
    let mut world = inherited("{}", "{config: {maxSessionTimeout: 60}}");
    for text in settings(&mut world).values_mut() {
        *text = text.as_str().unwrap().replace("maxSessionTimeout=40000", "maxSessionTimeout=60").into();
    }
    let before = pods(&world);
    world.rest();
    assert_eq!(pods(&world), before);
    assert_ready(&world);
    assert_condition(&world, "Degraded", ("True", "SpecNotApplied"), "config.maxSessionTimeout");
    world.restart_each_pod();
    assert!(world.is_whole());
}

#[test]
fn inherited_domain_stays_in_the_certificate_beside_that_of_the_members() {
    let mut world = inherited("{}", "{network: {clusterDomain: other.example}}");
    world.rest();
    assert_ready(&world);
    assert_condition(&world, "Degraded", ("True", "SpecNotApplied"), "set it to cluster.local");
    for domain in ["cluster.local", "other.example"] {
        assert!(
            world.certificates.pair().unwrap().is_valid_for(&format!("main-0.main-peers.coord.svc.{domain}"))
        );
    }
}

#[test]
fn ready_is_false_from_the_change_until_every_port_is_closed() {
    let mut world = created("{}");
    world.spec("{tls: {client: Required}}");
    while ports(&world) != [PlainPort::Closed; 3] {
        assert!(world.trace.len() < 20_000, "{}", world.trace);
        world.pass_time(1);
        assert_eq!(condition(&world.status, "Ready").unwrap().status, "False", "{}", world.trace);
    }
}

#[test]
fn new_client_port_is_published_once_every_member_has_it() {
    for old in ["Disabled", "Required"] {
        let mut world = created(&format!("{{tls: {{client: {old}}}}}"));
        let before = world.status.endpoints.clone();
        world.spec("{tls: {client: Both}}");
        while ports(&world).contains(&PlainPort::Closed)
            || world.pods.iter().any(|pod| pod.secure_client.is_none())
        {
            assert_eq!(world.status.endpoints, before, "{}", world.trace);
            world.pass_time(1);
        }
        world.rest();
        assert!(
            !world.status.endpoints.client.is_empty() && !world.status.endpoints.secure_client.is_empty()
        );
    }
}

#[test]
fn published_port_stays_if_one_member_seems_to_lack_it() {
    let world = created("{}");
    let mut observed = world.observe();
    observed.reports.get_mut("main-1").unwrap().plain_port = Some(PlainPort::Closed);
    let desired = effective_state(&world.desired, &observed);
    let plan = plan(&desired, &observed, world.now_ms);
    assert_eq!(status(&desired, &observed, &plan, world.now_ms).endpoints, world.status.endpoints);
}

#[test]
fn port_with_tls_stays_while_a_scheme_needs_it() {
    let mut world = created("{auth: {enforceSchemes: [x509, digest]}}");
    let (before, endpoints) = (pods(&world), world.status.endpoints.clone());
    world.forget_changes();
    world.rest();
    change(&mut world, "{tls: {client: Disabled}}");
    assert_condition(&world, "Stalled", ("True", "ChangeRefused"), "auth.enforceSchemes with tls.client");
    assert_eq!((pods(&world), &world.status.endpoints), (before, &endpoints));

    for spec in ["{replicas: 0}", "{replicas: 3}"] {
        change(&mut world, spec);
    }
    assert_eq!(world.status.endpoints, endpoints);
}

#[test]
fn single_voter_may_name_the_class_that_its_volume_has() {
    let mut world = created("{replicas: 1, storage: {data: {storageClassName: slow}}}");
    world.claims.get_mut("data-main-0").unwrap().class = Some("fast".to_owned());
    change(&mut world, "{storage: {data: {storageClassName: fast}}}");
    assert_ready(&world);
    assert_condition(&world, "StorageHealthy", ("True", "AsRequested"), "");
}

#[test]
fn reconfig_waits_for_a_paused_rollout_a_leader_and_every_member() {
    type Step = fn(&mut World);
    let holds: [(&str, Step, Step); 3] = [
        ("Paused", |it| it.spec("{rollout: {mode: Paused}}"), |it| it.spec("{rollout: null}")),
        ("a leader", |it| change(it, "{replicas: 0}"), |it| it.spec("{replicas: 3}")),
        ("in sync", |it| it.drain("main-0"), |it| it.drained.clear()),
    ];
    for (cause, hold, release) in holds {
        let mut world = created("{}");
        hold(&mut world);
        change(&mut world, "{tls: {client: Required}}");
        assert!(has_open_lines(&world.members), "{cause}");
        let ready = condition(&world.status, "Ready").unwrap();
        assert!(ready.status == "False" && ready.message.contains("tls.client"), "{ready:?}");
        assert!(ready.message.contains(cause), "{ready:?}");

        release(&mut world);
        world.rest();
        assert_eq!(ports(&world), [PlainPort::Closed; 3], "{cause}");
    }
}

#[test]
fn rollout_waits_until_every_member_has_the_new_lines() {
    let mut world = created("{}");
    world.spec("{tls: {client: Required}}");
    while has_open_lines(&world.members) {
        world.pass_time(1);
    }

    let asks_for_restart = |version: Zxid| {
        let mut observed = world.observe();
        observed.reports.get_mut("main-0").unwrap().members.version = version;
        let desired = effective_state(&world.desired, &observed);
        format!("{:?}", plan(&desired, &observed, world.now_ms).actions).contains("rebuilt")
    };
    assert!(asks_for_restart(world.members.version));
    assert!(!asks_for_restart(Zxid(world.members.version.0 - 1)));
}

#[test]
fn unknown_port_of_a_starting_member_holds_nothing_back_but_a_rejected_reload_does() {
    let world = created("{tls: {client: Required}}");
    let ready = |port: Option<PlainPort>, rejected: Option<&str>| {
        let mut observed = world.observe();
        let report = observed.reports.get_mut("main-1").unwrap();
        (report.plain_port, report.rejected_reload) = (port, rejected.map(str::to_owned));
        let desired = effective_state(&world.desired, &observed);
        let status = status(&desired, &observed, &plan(&desired, &observed, world.now_ms), world.now_ms);
        condition(&status, "Ready").filter(|ready| ready.status != "True").map(|ready| ready.message.clone())
    };
    assert_eq!(ready(None, None), None);
    assert!(ready(Some(PlainPort::Open), None).unwrap().contains("open on main-1; to close it, run"));
    assert!(ready(None, Some("no such file")).unwrap().contains("server 2 has rejected its settings"));
}

#[test]
fn last_step_of_quorum_tls_waits_for_sidecars_in_both_directions() {
    let mut world = created("{tls: {quorum: Disabled}}");
    let steps = [("Required", false, PeerTlsMode::Connecting), ("Disabled", true, PeerTlsMode::Accepting)];
    for (goal, has_certificate, last_but_one) in steps {
        world.guests = vec![GuestSummary { pod: "app-7".to_owned(), has_certificate, client_port: 2181 }];
        change(&mut world, &format!("{{tls: {{quorum: {goal}}}}}"));
        assert_eq!(world.status.tls.phase, last_but_one);
        assert_condition(&world, "Ready", ("False", "TransitionInProgress"), "could not connect then: app-7");

        world.guests[0].has_certificate = !has_certificate;
        world.rest();
        assert_ready(&world);
    }
}

#[test]
fn sidecar_that_names_a_closed_port_is_reported() {
    let mut world = created("{}");
    world.guests = vec![GuestSummary { pod: "app-7".to_owned(), has_certificate: true, client_port: 2181 }];
    change(&mut world, "{tls: {client: Required}}");
    assert_ready(&world);
    assert_condition(&world, "Degraded", ("True", "SidecarsOutdated"), "app-7");
}

#[test]
fn refused_changes_stop_no_other_change_renewal_or_backup() {
    let mut world = created("{config: {maxSessionTimeout: 60000}}");
    let certificate = world.certificates.pair().unwrap().fingerprint.clone();
    change(
        &mut world,
        "{config: {maxSessionTimeout: 60}, network: {clusterDomain: other.example}, replicas: 5, logging: {format: text}, \
         tls: {issuer: {type: Secret, secretName: stranger}}, backup: {schedule: '0 * * * *', to: {s3: {url: 's3://a/b'}}}}",
    );
    for field in ["config.maxSessionTimeout", "network.clusterDomain", "tls.issuer"] {
        assert_condition(&world, "Stalled", ("True", "ChangeRefused"), field);
    }
    assert!(world.is_whole() && world.members.voters().count() == 5);
    assert!(world.trace.contains("a backup is taken"));
    let files = Vec::from_iter(settings(&mut world).values().map(|text| text.as_str().unwrap().to_owned()));
    assert!(
        matches!(&files[..], [file] if file.contains("maxSessionTimeout=60000\n") && file.contains("format=text"))
    );

    world.now_ms += 70 * 86_400_000;
    world.rest();
    assert_ne!(world.certificates.pair().unwrap().fingerprint, certificate);
}

#[test]
fn new_ensemble_does_not_start_without_a_refused_protection() {
    let world = created("{config: {additional: {enforce.auth.enabled: maybe}}}");
    assert!(world.pods.is_empty() && world.objects.is_empty());
    assert_condition(&world, "Stalled", ("True", "ChangeRefused"), "no member starts");
}

#[test]
fn members_move_to_another_ca_by_a_secret_that_trusts_both() {
    let mut world = created("{}");
    let (own, stranger) = (world.certificates.pair().unwrap().clone(), world.secrets["stranger"].clone());
    let both = format!("{}{}", own.trusted, stranger.trusted);
    for (name, pair) in [("bridge", own), ("new", stranger)] {
        world.secrets.insert(name.to_owned(), trusting(&pair, &both));
    }

    change(&mut world, "{tls: {issuer: {type: Secret, secretName: new}}}");
    assert_condition(&world, "Ready", ("False", "ChangeRefused"), "Secret main-tls does not accept");
    change(&mut world, "{tls: {issuer: {secretName: later}}}");
    assert_condition(&world, "Ready", ("False", "ChangePending"), "Secret later does not exist yet");
    for name in ["bridge", "new"] {
        change(&mut world, &format!("{{tls: {{issuer: {{secretName: {name}}}}}}}"));
        assert_ready(&world);
        assert!(world.pods.iter().all(|pod| world.mounted_pair(pod) == Some(&world.secrets[name])));
    }
}

#[test]
fn old_ca_may_leave_the_new_secret_once_the_members_have_it() {
    let mut world = created("{tls: {issuer: {type: Secret, secretName: company-a}}}");
    let (old, stranger) = (world.secrets["company-a"].clone(), world.secrets["stranger"].clone());
    let both = format!("{}{}", old.trusted, stranger.trusted);
    world.secrets.extend([
        ("company-a".to_owned(), trusting(&old, &both)),
        ("new".to_owned(), trusting(&stranger, &both)),
    ]);
    world.rest();

    world.spec("{tls: {issuer: {secretName: new}}}");
    while world.pods.iter().filter(|pod| pod.certificate_secret.as_deref() == Some("new")).count() < 3 {
        world.pass_time(1);
    }
    world.secrets.insert("new".to_owned(), stranger);
    world.rest();
    assert_ready(&world);
}

#[test]
fn retained_volume_of_the_old_class_is_migrated_when_its_member_returns() {
    let mut world = created("{replicas: 5, storage: {data: {storageClassName: slow}}}");
    for spec in ["{replicas: 3}", "{storage: {data: {storageClassName: fast}}}", "{replicas: 5}"] {
        change(&mut world, spec);
    }
    assert_ready(&world);
    assert!(world.claims.values().all(|claim| claim.class.as_deref() == Some("fast")), "{}", world.trace);

    // A volume that the operator has not seen with the old class may have been created by hand.
    world.claims.get_mut("data-main-1").unwrap().class = Some("local".to_owned());
    world.rest();
    assert_ready(&world);
    assert_condition(&world, "StorageHealthy", ("True", "OtherClass"), "data-main-1");
}

#[test]
fn changes_of_tls_arrive_despite_faults() {
    for seed in 0..crate::tier::pick(1, 4) {
        let mut world = created("{tls: {client: Disabled, quorum: Disabled}}");
        world.turn(Some(seed));
        world.spec("{tls: {client: Required, quorum: Required}}");
        world.pass_time(150);
        world.turn(None);
        world.freeze_endpoints(0);
        world.rest();

        // A lost identity takes the record with it, and leaves the last step to the administrator.
        if condition(&world.status, "Degraded").unwrap().reason == "SpecNotApplied" {
            assert!(world.trace.contains("the identity's Secret is deleted"), "{}", world.trace);
            change(&mut world, "{rollout: {restartAt: now}}");
        }
        assert_ready(&world);
        assert_eq!(ports(&world), [PlainPort::Closed; 3], "seed {seed}");
        assert!(!world.snapshot().contains_key("/links/plain"), "seed {seed}");
    }
}
