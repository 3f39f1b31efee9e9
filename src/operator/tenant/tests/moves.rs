//! A tenant that moves from `main` to `other`, which was restored from its backup.

use super::*;

const SERVED: &str = "LoginWorks|a_x|/tenants/a/x";
const KEPT: &str = "|a_x|/tenants/a/x";
const CLOSED: &str = "||(/tenants/a/x)";

/// Returns both ensembles, just after the tenant's spec has changed.
fn moving() -> (World, World) {
    let (mut main, mut other) = (World::new("{name: a}"), World::new("{name: a}"));
    assert_eq!(main.apply("a/x", "whenDeleted: Delete").settle(), SERVED);
    other.state.key.name = "other".to_owned();
    other.state.endpoints.as_mut().unwrap().plain = "other:2181".to_owned();
    other.entries = main.entries.clone();
    assert_eq!(other.settle(), CLOSED);

    main.tenant("a/x").unwrap().spec.ensemble.name = "other".to_owned();
    relist(&mut main, &mut other);
    (main, other)
}

/// Shows both ensembles the tenant and its Secret as `writer` has left them.
fn relist(writer: &mut World, reader: &mut World) {
    let tenant = writer.tenant("a/x").unwrap().clone();
    reader.state.secrets = writer.state.secrets.clone();
    for state in [&mut writer.state, &mut reader.state] {
        (state.listing.tenants, state.listing.leaving) = (Vec::new(), Vec::new());
        state.listing.add(&state.key, tenant.clone());
    }
}

#[test]
fn old_login_ends_when_the_secret_has_moved_and_the_old_data_stays() {
    let (mut main, mut other) = moving();
    let before = main.secret("a_x").clone();
    other.state.members.as_mut().unwrap().in_sync.insert("other-1".to_owned(), None);
    assert_eq!(other.settle(), "LoginPending|a_x|/tenants/a/x");
    assert!(json!(other.tenant("a/x")).to_string().contains("still leads to the ensemble platform/main"));
    relist(&mut other, &mut main);
    assert_eq!((main.settle().as_str(), &*main.secret("a_x")), (KEPT, &before));

    other.state.members = Ok(MemberReplies::default());
    assert_eq!(other.settle(), SERVED);
    assert_eq!(secrets::texts(other.secret("a_x"))["connectString"], "other:2181/tenants/a/x");
    assert_eq!(other.password("a_x"), main.password("a_x"));
    relist(&mut other, &mut main);
    assert_eq!(main.settle(), CLOSED);

    other.tenant("a/x").unwrap().spec.ensemble.name = "main".to_owned();
    relist(&mut other, &mut main);
    assert_eq!((main.settle().as_str(), &*main.secret("a_x")), (SERVED, &before));
    relist(main.delete("a/x"), &mut other);
    assert_eq!([main.settle(), other.settle()], ["||", CLOSED]);
}

#[test]
fn move_to_a_missing_ensemble_keeps_the_login_but_evades_no_revocation() {
    let (mut main, mut other) = moving();
    (other.state.ensemble, other.state.members) = (None, Err("missing".to_owned()));
    assert!(other.settle().starts_with("EnsembleNotFound"));
    assert_eq!(json!(other.tenant("a/x"))["status"]["conditions"][1]["status"], "Unknown");
    relist(&mut other, &mut main);
    assert_eq!(main.settle(), KEPT);
    main.edit_ensemble("tenants: {namespaces: []}");
    assert_eq!(main.settle(), CLOSED);
}

#[test]
fn deletion_during_a_move_revokes_the_login_and_deletes_no_data() {
    let (mut main, mut other) = moving();
    relist(other.delete("a/x"), &mut main);
    assert_eq!([main.settle(), other.settle()], [CLOSED; 2]);
}
