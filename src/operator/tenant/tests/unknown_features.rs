//! Tenants that a newer operator has admitted.

use super::*;

fn served() -> World {
    let mut world = World::new("{name: a}");
    assert_eq!(world.apply("a/x", "whenDeleted: Delete").settle(), "LoginWorks|a_x|/tenants/a/x");
    world
}

fn assert_only_the_ca_changes(world: &mut World) {
    let (entries, mut texts) = (world.entries.clone(), secrets::texts(world.secret("a_x")));
    let [plain, secure, trusted] = ["other:2181", "", "new CA"].map(str::to_owned);
    texts.extend(["ca.crt", TRUST_STORE].map(|key| (key.to_owned(), trusted.clone())));
    world.state.endpoints = Some(ClientEndpoints { plain, secure, trusted });

    assert_eq!(world.settle(), "UnknownFeatures|a_x|/tenants/a/x");
    assert_eq!(secrets::texts(world.secret("a_x")), texts);
    assert_eq!(world.entries, entries);
}

#[test]
fn unknown_feature_of_the_ensemble_revokes_only_deleted_tenants() {
    let mut world = served();
    world.edit_ensemble("tenants: {namespaces: []}");
    (world.state.has_unknown_features, world.state.members) = (true, Err("stalled".to_owned()));
    assert_only_the_ca_changes(&mut world);
    assert_eq!(world.delete("a/x").settle(), "Deleting||/tenants/a/x");
}

#[test]
fn unknown_field_of_a_tenant_keeps_its_entry_but_evades_no_revocation() {
    for field in ["readers: [b]", "quota: {watches: 5}", "mode: ReadOnly"] {
        let mut world = served();
        world.entries[0].spec.readers.push("sasl:b".to_owned());
        assert_only_the_ca_changes(world.apply("a/x", field));
        world.edit_ensemble("tenants: {namespaces: []}");
        assert_eq!(world.settle(), "NamespaceNotAllowed||(/tenants/a/x)");
    }
}

#[test]
fn unknown_field_of_a_deleted_tenant_keeps_its_data_until_the_field_is_removed() {
    let mut world = served();
    world.apply("a/x", "whenDeleted: Delete, keepDays: 7").delete("a/x");
    assert_eq!(world.settle(), "UnknownFeatures||(/tenants/a/x)");
    assert_eq!(world.apply("a/x", "whenDeleted: Delete").settle(), "||");
}
