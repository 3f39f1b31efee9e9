//! What the plans make of manifests, grants and faults. A result is `REASONS|LOGINS|PATHS`.

use super::*;

type Event = fn(&mut World);

const GRANTS: &str = "{name: a, paths: [/app]}, {name: b, paths: [/app]}";
const BOUNDED: &str = "{name: a, quota: {nodes: 10}}, {name: b}";
const SERVED: &str = "LoginWorks|a_x|/app";

/// Returns a world with the ready tenant `a/x` at `/app`.
fn served(fields: &str) -> World {
    let mut world = World::new(GRANTS);
    assert_eq!(world.apply("a/x", &format!("path: /app, {fields}")).settle(), SERVED);
    world
}

fn stop_members(world: &mut World) {
    world.state.members = Err("down".to_owned());
}

fn withdraw_grant(world: &mut World) {
    world.edit_ensemble("tenants: {namespaces: [{name: a}]}");
}

#[test]
fn admission_checks_namespace_path_and_quota() {
    for (namespaces, owner, fields, expected) in [
        ("", "platform/x", "", "LoginWorks|platform_x|/tenants/platform/x"),
        ("", "a/x", "", "NamespaceNotAllowed||"),
        ("", "platform/x", "secretName: main-backup", "ForeignSecret||"),
        (GRANTS, "c/x", "", "NamespaceNotAllowed||"),
        (GRANTS, "platform/x", "", "LoginWorks|platform_x|/tenants/platform/x"),
        (GRANTS, "platform/x", "path: /app", "PathNotGranted||"),
        ("{name: platform, quota: {nodes: 10}}", "platform/x", "quota: {nodes: 11}", "QuotaExceeded||"),
        (GRANTS, "a/x", "path: /app/x", "LoginWorks|a_x|/app/x"),
        (GRANTS, "a/x", "path: /apple", "PathNotGranted||"),
        (GRANTS, "a/taken", "", "UserExists||"),
        ("{name: a, paths: [/tenants]}", "a/x", "path: /tenants", "Invalid||"),
        ("{name: a, paths: [/tenants]}", "a/x", "path: /tenants/b/y", "PathNotGranted||"),
        (GRANTS, "a/x", "quota: {bytes: 256m}", "Invalid||"),
        (BOUNDED, "a/x", "", "QuotaRequired||"),
        (BOUNDED, "a/x", "quota: {nodes: 1}, mode: Report", "QuotaRequired||"),
        (BOUNDED, "a/x", "quota: {nodes: 10}", "LoginWorks|a_x|/tenants/a/x"),
        (BOUNDED, "a/x", "quota: {nodes: 11}", "QuotaExceeded||"),
        ("{name: a, quota: {bytes: 1Ki}}", "a/x", "quota: {bytes: 1025}", "QuotaExceeded||"),
    ] {
        let mut world = World::new(namespaces);
        world.state.ordinary_users.insert("a_taken".to_owned());
        assert_eq!(world.apply(owner, fields).settle(), expected, "{namespaces}: {owner} {fields}");
    }
}

#[test]
fn overlapping_tenant_is_refused_and_its_deletion_touches_nothing() {
    for path in ["/app", "/app/x", "/app/x/y"] {
        let mut world = World::new(GRANTS);
        world.apply("b/x", "path: /app/x").apply("a/x", &format!("path: {path}, whenDeleted: Delete"));
        assert_eq!(world.settle(), "LoginWorks PathOverlaps|b_x|/app/x");

        // The admitted tenant also wins against an older one in an ensemble that has lost its entries.
        world.tenant("a/x").unwrap().metadata.creation_timestamp = None;
        world.entries.clear();
        assert_eq!(world.settle(), "LoginWorks PathOverlaps|b_x|/app/x");

        world.execute("a/x", &TenantAction::AddFinalizer);
        assert_eq!(world.delete("a/x").settle(), "LoginWorks|b_x|/app/x");
    }
}

#[test]
fn admitted_quotas_hold_against_later_changes() {
    let mut world = World::new(BOUNDED);
    world.apply("a/x", "quota: {nodes: 6}").apply("a/y", "quota: {nodes: 5}");
    assert_eq!(world.settle(), "LoginWorks QuotaExceeded|a_x|/tenants/a/x");
    let both = |reasons: &str| format!("{reasons}|a_x a_y|/tenants/a/x /tenants/a/y");
    assert_eq!(world.apply("a/y", "quota: {nodes: 4}").settle(), both("LoginWorks LoginWorks"));

    assert_eq!(world.apply("a/x", "quota: {nodes: 7}").settle(), both("QuotaExceeded LoginWorks"));
    assert_eq!(world.entries[0].spec.quota.nodes, Some(6));
    world.edit_ensemble("tenants: {namespaces: [{name: a, quota: {nodes: 2}}]}");
    assert_eq!(world.apply("a/x", "quota: {nodes: 5}").settle(), both("LoginWorks LoginWorks"));
}

#[test]
fn retained_data_counts_against_the_bound() {
    let mut world = World::new(BOUNDED);
    world.apply("a/x", "quota: {nodes: 10}").settle();
    world.entries[0].nodes = 4;
    assert_eq!(
        world.delete("a/x").apply("a/y", "quota: {nodes: 8}").settle(),
        "QuotaExceeded||(/tenants/a/x)"
    );
    assert!(world.apply("a/y", "quota: {nodes: 7}").settle().starts_with("LoginWorks"));
}

#[test]
fn deletion_revokes_the_login_and_deletes_data_only_with_order_and_grant() {
    let cases: [(&str, Event, &str); 8] = [
        ("Retain", |_| {}, "||(/app)"),
        ("Retain", stop_members, "||/app"),
        ("Delete", |_| {}, "||"),
        ("Delete", stop_members, "Deleting||/app"),
        ("Delete", withdraw_grant, "||(/app)"),
        ("Delete", |world| world.entries[0].spec.owner = None, "||/app"),
        (
            "Delete",
            |world| {
                stop_members(world);
                world.edit_ensemble("tenants: {enabled: false}");
            },
            "||/app",
        ),
        (
            "Delete",
            |world| {
                stop_members(world);
                (world.state.ensemble, world.state.users) = (None, None);
            },
            "||/app",
        ),
    ];
    for (index, (retention, event, expected)) in cases.into_iter().enumerate() {
        let mut world = served(&format!("whenDeleted: {retention}"));
        event(&mut world);
        assert_eq!(world.delete("a/x").settle(), expected, "case {index}");
    }
}

#[test]
fn only_a_tenant_that_has_lost_its_login_is_locked_out() {
    let is_locked_out = |world: &mut World| {
        world.settle();
        !crate::tenant::metrics::gather(world.state.listing.tenants.iter()).is_empty()
    };
    assert!(!is_locked_out(World::new("").apply("a/x", "")), "it was never admitted");

    let mut world = served("");
    assert!(!is_locked_out(&mut world));
    world.edit_ensemble("tenants: {namespaces: []}");
    assert!(is_locked_out(&mut world));

    let mut world = served("");
    stop_members(&mut world);
    assert!(!is_locked_out(&mut world), "the ensemble has its own alerts");
}

#[test]
fn faults_change_neither_data_nor_password() {
    let cases: [(Event, &str); 9] = [
        (withdraw_grant, "PathNotGranted||(/app)"),
        (|world| world.edit_ensemble("tenants: {namespaces: []}"), "NamespaceNotAllowed||(/app)"),
        (stop_members, "EnsembleUnavailable|a_x|/app"),
        (|world| world.state.listing.tenants.clear(), "||(/app)"),
        (|world| world.state.listing = TenantListing::default(), "|a_x|/app"),
        (
            |world| {
                world.state.listing.tenants.clear();
                world.state.listing.unreadable.insert("a/x".to_owned());
            },
            "|a_x|/app",
        ),
        (|world| world.state.secrets.clear(), SERVED),
        (|world| world.secret("a_x").metadata.owner_references = None, SERVED),
        // An ensemble that was recreated without its volumes.
        (|world| (world.state.users, world.entries) = (None, Vec::new()), SERVED),
    ];
    for (index, (event, expected)) in cases.into_iter().enumerate() {
        let mut world = served("whenDeleted: Delete");
        let before = world.secret("a_x").clone();
        event(&mut world);
        assert_eq!(world.settle(), expected, "case {index}");
        assert_eq!(*world.secret("a_x"), before, "case {index}");
    }
}

#[test]
fn retained_data_returns_to_the_same_manifest_or_by_an_exact_grant() {
    for (grant, owner, fields, expected) in [
        ("/other", "a/x", "", "LoginWorks|a_x|/tenants/a/x"),
        ("/other", "a/x", "path: /other", "LoginWorks|a_x|(/tenants/a/x) /other"),
        ("/tenants/a", "a/y", "path: /tenants/a/x", "PathNotGranted||(/tenants/a/x)"),
        ("/tenants/a/x", "a/y", "path: /tenants/a/x", "LoginWorks|a_y|/tenants/a/x"),
    ] {
        let mut world = World::new(&format!("{{name: a, paths: [{grant}]}}"));
        world.apply("a/x", "").settle();
        let revoked = world.password("a_x");
        world.delete("a/x").settle();
        assert_eq!(world.apply(owner, fields).settle(), expected);
        assert!(secrets::users_texts(&world.state).unwrap().values().all(|password| *password != revoked));
    }
}

#[test]
fn foreign_secrets_are_neither_changed_nor_read() {
    let events: [fn(&mut Secret); 2] = [
        |secret| secret.metadata.annotations = None,
        |secret| secret.metadata.owner_references = yaml("[{uid: other, controller: true}]"),
    ];
    for disown in events {
        let mut world = served("");
        disown(world.secret("a_x"));
        world.state.users = None;
        let before = world.secret("a_x").clone();
        assert_eq!(world.settle(), "ForeignSecret||/app");
        assert_eq!(*world.secret("a_x"), before);

        let mut world = served("");
        disown(world.state.users.as_mut().unwrap());
        world.state.secrets.clear();
        assert_eq!(world.apply("b/y", "").settle(), "ForeignSecret ForeignSecret|a_x|/app");
        assert!(world.state.secrets.is_empty());
        assert_eq!(world.delete("a/x").settle(), "ForeignSecret|a_x|(/app)");
    }
}

#[test]
fn secret_has_the_golden_texts_and_follows_the_ca() {
    let mut world = World::new("{name: search}");
    world.apply("search/solr", "").settle();
    let (tenant, endpoints) =
        (world.state.listing.tenants[0].clone(), world.state.endpoints.clone().unwrap());
    let texts = secrets::client_texts(&tenant, &endpoints, "PASSWORD");
    assert_eq!(texts, yaml::<Texts>(include_str!("../../../../tests/golden/tenant/secret.json")));
    let write = secrets::tenant_write(&tenant, Some(world.secret("search_solr")), &texts).unwrap();
    assert_eq!(write.trusted, None, "another password needs no new trust store");

    world.state.endpoints = Some(ClientEndpoints { trusted: "CA NEXT".to_owned(), ..endpoints.clone() });
    world.settle();
    let texts = secrets::texts(world.secret("search_solr"));
    assert_eq!([&texts["ca.crt"], &texts[TRUST_STORE]], ["CA NEXT"; 2]);

    world.state.endpoints = Some(ClientEndpoints { secure: String::new(), ..endpoints });
    world.settle();
    let keys: Vec<_> = secrets::texts(world.secret("search_solr")).into_keys().collect();
    assert_eq!(keys, ["connectString", "jaas.conf", "password", "username"]);
}

#[test]
fn ready_needs_the_login_on_every_member_in_sync() {
    let mut world = served("");
    let outdated = TenantsReport {
        tenants: world.entries.clone(),
        logins: yaml("a_x: other"),
        rotations: Default::default(),
    };
    for (report, refreshed) in [(None, 0), (Some(outdated), 1)] {
        world.state.members.as_mut().unwrap().in_sync.insert("main-1".to_owned(), report);
        assert_eq!(world.settle(), "LoginPending|a_x|/app");
        assert_eq!(plan(&world.state).stale_pods.len(), refreshed);
    }
}

#[test]
fn status_names_holes_and_what_may_keep_clients_out() {
    let cases: [(Event, &str, &str); 7] = [
        (|_| {}, "True", "Enforced"),
        (|world| world.state.members.as_mut().unwrap().has_open_root = true, "False", "set auth.closeRoot"),
        (|world| _ = world.apply("a/x", "path: /app, mode: Report"), "False", "ReportOnly"),
        (
            |world| world.state.members.as_mut().unwrap().holes.push("a sidecar".to_owned()),
            "False",
            "a sidecar",
        ),
        (stop_members, "Unknown", "down"),
        (|world| world.edit_ensemble("tls: {clientAuth: Need}"), "True", "clientAuth: Need"),
        (
            |world| {
                world.edit_ensemble("network: {policy: {enabled: true, allowClientsFrom: [{podSelector: {matchLabels: {app: a}}}]}}")
            },
            "True",
            "NetworkPolicy main",
        ),
    ];
    for (event, isolated, text) in cases {
        let mut world = served("");
        event(&mut world);
        world.settle();
        let status = json!(world.state.listing.tenants[0].status);
        assert!(
            status["conditions"][1]["status"] == isolated && status.to_string().contains(text),
            "{status}"
        );
    }
}

#[test]
fn retained_data_at_a_default_path_is_fenced_after_the_mode_report() {
    let mut world = World::new(GRANTS);
    world.apply("a/x", "mode: Report").settle();
    world.delete("a/x").settle();
    assert_eq!(world.entries[0].spec.mode, crate::api::tenant::TenantMode::Enforce);
}

#[test]
fn secret_appears_only_once_every_member_in_sync_has_the_login() {
    let mut world = World::new(GRANTS);
    world.state.members.as_mut().unwrap().in_sync.insert("main-1".to_owned(), None);
    assert_eq!(world.apply("a/x", "path: /app").settle(), "LoginPending|a_x|/app");
    stop_members(&mut world);
    world.settle();
    assert!(world.state.secrets.is_empty());

    world.state.members = Ok(MemberReplies::default());
    world.step();
    assert_eq!(world.password("a_x"), secrets::users_texts(&world.state).unwrap()["a_x"]);
}

#[test]
fn new_ca_and_repair_of_the_secret_wait_for_no_member() {
    let mut world = served("");
    world.state.members.as_mut().unwrap().in_sync.insert("main-1".to_owned(), None);
    world.state.endpoints.as_mut().unwrap().trusted = "CA NEXT".to_owned();
    world.settle();
    let before = secrets::texts(world.secret("a_x"));
    assert_eq!(before["ca.crt"], "CA NEXT");

    stop_members(&mut world);
    world.state.secrets.clear();
    world.settle();
    assert_eq!(secrets::texts(world.secret("a_x")), before);
}

#[test]
fn logins_live_as_long_as_the_volumes() {
    let mut world = served("");
    world.apply("b/y", "").settle();
    // The operator of 0.3 always set the owner.
    for (retention, is_owned) in [("Retain", false), ("Delete", true), ("null", false)] {
        world.edit_ensemble(&format!("storage: {{retention: {{whenDeleted: {retention}}}}}"));
        world.settle();
        assert_eq!(world.state.users.as_ref().unwrap().metadata.owner_references.is_some(), is_owned);
    }

    // A tenant that is deleted meanwhile must not get its login back.
    let mut ensemble = world.state.ensemble.take().unwrap();
    stop_members(&mut world);
    assert!(world.delete("b/y").settle().starts_with("EnsembleNotFound|a_x|"));
    ensemble.metadata.uid = Some("recreated".to_owned());
    world.state.ensemble = Some(ensemble);
    assert!(world.settle().starts_with("EnsembleUnavailable|a_x|"));
    assert_eq!(world.password("a_x"), secrets::users_texts(&world.state).unwrap()["a_x"]);
}
