//! A tenant that moves from `main` to `other`, which was restored from its backup, or on to `third`.

use super::*;
use crate::observe::admin_client::Ephemerals;
use crate::render::max_session_timeout;
use crate::tenant::moves::OLD_ENSEMBLE_DOWN;
use crate::tenant::state::Absence;

const NAMES: [&str; 3] = ["main", "other", "third"];
const MAIN: usize = 0;
const OTHER: usize = 1;
const THIRD: usize = 2;
/// The longest session timeout of `main`, in seconds. The others have the default of 40.
const TIMEOUT: i64 = 70;

/// Three ensembles, and the tenant `a/x` with its Secret.
struct Scene {
    worlds: [World; 3],
    tenant: Option<CoordinationTenant>,
    secret: Secret,
    /// What the operator finds in `main`; `None` for members that reply.
    main_members: Option<OldMembers>,
    ephemerals: Ephemerals,
    seconds: i64,
}

impl Scene {
    /// Returns the scene just after the tenant's spec has changed to `other`.
    fn moving() -> Scene {
        let mut worlds = NAMES.map(|name| {
            let mut world = World::new("{name: a}");
            world.state.key.name = name.to_owned();
            world.state.endpoints.as_mut().unwrap().plain = format!("{name}:2181");
            world
        });
        let [main, other, _] = &mut worlds;
        main.edit_ensemble(&format!("config: {{maxSessionTimeout: {TIMEOUT}000}}"));
        assert_eq!(main.apply("a/x", "whenDeleted: Delete").settle(), "LoginWorks|a_x|/tenants/a/x");
        other.entries = main.entries.clone();

        let (tenant, secret) = (main.tenant("a/x").cloned(), main.secret("a_x").clone());
        let mut scene =
            Scene { worlds, tenant, secret, main_members: None, ephemerals: Ephemerals::new(), seconds: 100 };
        scene.move_to(OTHER);
        scene
    }

    fn tenant(&mut self) -> &mut CoordinationTenant {
        self.tenant.as_mut().unwrap()
    }

    fn move_to(&mut self, index: usize) {
        self.tenant().spec.ensemble.name = NAMES[index].to_owned();
        *self.tenant().metadata.generation.get_or_insert(1) += 1;
    }

    fn observe_as_old(&self, index: usize) -> (EnsembleKey, OldEnsemble) {
        let World { state, entries, .. } = &self.worlds[index];
        let mut replies = state.members.clone().unwrap_or_default();
        replies.in_sync.insert("main-0".to_owned(), Some(member_report(entries, state.users.as_ref())));
        let serving = OldMembers::Serving { replies, ephemerals: Ok(self.ephemerals.clone()) };
        let old = OldEnsemble {
            users: fingerprints(state.users.as_ref()).into_keys().collect(),
            max_session_timeout: state.ensemble.as_ref().map(|it| max_session_timeout(&it.spec.config)),
            members: self.main_members.clone().filter(|_| index == MAIN).unwrap_or(serving),
            now_ms: self.seconds * 1000,
        };
        (state.key.clone(), old)
    }

    /// Reconciles one ensemble. Nothing is kept in memory, as if the operator restarted each time.
    fn reconcile(&mut self, index: usize) {
        let old_ensembles = [MAIN, OTHER, THIRD].map(|index| self.observe_as_old(index)).into();
        let world = &mut self.worlds[index];
        let state = &mut world.state;
        (state.listing.tenants, state.listing.leaving) = (Vec::new(), Vec::new());
        if let Some(tenant) = &self.tenant {
            state.listing.add(&state.key, tenant);
        }
        state.old_ensembles = old_ensembles;
        state.secrets = [("a_x".to_owned(), Ok(self.secret.clone()))].into();

        let is_listed = !state.listing.tenants.is_empty();
        world.step();
        if is_listed {
            self.tenant = world.tenant("a/x").cloned();
        }
        if self.tenant.is_some() {
            self.secret = world.secret("a_x").clone();
        }
    }

    /// Reconciles all ensembles once a second.
    fn run(&mut self, seconds: i64) -> &mut Scene {
        for _ in 0..seconds {
            self.seconds += 1;
            (0..NAMES.len()).for_each(|index| self.reconcile(index));
        }
        self
    }

    /// Runs until the Secret leads to `to`. Asserts that `from` has refused the login for just `timeout` seconds by then,
    /// counted from now at the earliest.
    fn assert_switch(&mut self, from: usize, to: usize, timeout: i64) {
        let (start, mut last_login) = (self.seconds, self.seconds);
        while self.address() != NAMES[to] {
            assert!(self.seconds < start + 300, "the move is stuck: {}", self.ready());
            if self.has_login(from) {
                last_login = self.seconds;
            }
            self.run(1);
        }
        let waited = self.seconds - last_login;
        assert!((timeout..timeout + 7).contains(&waited), "the Secret has changed after {waited} s");

        let status = self.run(1).tenant().status.clone().unwrap();
        assert_eq!((status.ensemble, status.pending_move), (format!("platform/{}", NAMES[to]), None));
        assert!(self.ready().starts_with("LoginWorks"));
        assert_eq!(
            [MAIN, OTHER, THIRD].map(|index| self.has_login(index)),
            [MAIN, OTHER, THIRD].map(|it| it == to)
        );
    }

    fn has_login(&self, index: usize) -> bool {
        fingerprints(self.worlds[index].state.users.as_ref()).contains_key("a_x")
    }

    fn address(&self) -> String {
        secrets::texts(&self.secret)["connectString"].split(':').next().unwrap().to_owned()
    }

    /// Returns the reason and the message of `Ready`.
    fn ready(&mut self) -> String {
        let ready = &self.tenant().status.as_ref().unwrap().conditions[0];
        format!("{}: {}", ready.reason, ready.message)
    }

    fn assert_waits(&mut self, reason: &str, text: &str) {
        let ready = self.run(2 * TIMEOUT).ready();
        assert!(ready.starts_with(reason) && ready.contains(text), "{ready}");
        assert_eq!(self.address(), "main");
    }

    fn delete_ensemble(&mut self, index: usize) {
        let state = &mut self.worlds[index].state;
        (state.ensemble, state.members) = (None, Err("missing".to_owned()));
    }

    fn is_locked_out(&self) -> bool {
        !crate::tenant::metrics::gather(self.tenant.iter()).is_empty()
    }
}

#[test]
fn secret_changes_a_session_timeout_after_the_revocation_and_the_old_data_stays() {
    let mut scene = Scene::moving();
    let before = scene.secret.clone();
    scene.worlds[OTHER].state.members.as_mut().unwrap().in_sync.insert("other-1".to_owned(), None);
    scene.assert_waits("LoginPending", "still leads to the ensemble platform/main");
    assert!(scene.has_login(MAIN));

    scene.worlds[OTHER].state.members = Ok(MemberReplies::default());
    scene.assert_switch(MAIN, OTHER, TIMEOUT);
    assert_eq!(secrets::texts(&scene.secret)["password"], secrets::texts(&before)["password"]);
    assert_eq!(scene.worlds[MAIN].settle(), "||(/tenants/a/x)");

    // Pods that still have the first Secret must stay locked out.
    scene.move_to(MAIN);
    scene.assert_switch(OTHER, MAIN, 40);
    let [now, before] = [&scene.secret, &before].map(secrets::texts);
    assert_eq!(now["connectString"], before["connectString"]);
    assert_ne!(now["password"], before["password"]);
}

#[test]
fn wait_begins_once_every_member_in_sync_confirms_the_revocation() {
    let mut scene = Scene::moving();
    let outdated = TenantsReport { logins: yaml("a_x: any"), ..TenantsReport::default() };
    let open = TenantsReport { tenants: scene.worlds[MAIN].entries.clone(), ..TenantsReport::default() };
    for report in [None, Some(outdated), Some(open)] {
        scene.worlds[MAIN].state.members.as_mut().unwrap().in_sync.insert("main-1".to_owned(), report);
        scene.assert_waits("Moving", "not confirmed yet by main-1");
    }

    // A member that is down has no say.
    let members =
        MemberReplies { absent: [("main-1".to_owned(), Absence::Fault)].into(), ..MemberReplies::default() };
    scene.worlds[MAIN].state.members = Ok(members);
    scene.assert_switch(MAIN, OTHER, TIMEOUT);
}

#[test]
fn restored_old_login_is_revoked_again_and_restarts_the_wait() {
    let mut scene = Scene::moving();
    let backup = (scene.worlds[MAIN].state.users.clone(), scene.worlds[MAIN].entries.clone());
    scene.run(TIMEOUT - 10);
    (scene.worlds[MAIN].state.users, scene.worlds[MAIN].entries) = backup;
    scene.reconcile(OTHER);
    scene.assert_switch(MAIN, OTHER, TIMEOUT);
}

#[test]
fn deleted_or_stopped_old_ensemble_needs_only_the_wait() {
    let mut scene = Scene::moving();
    scene.delete_ensemble(MAIN);
    scene.main_members = Some(OldMembers::NoPods);
    scene.assert_switch(MAIN, OTHER, TIMEOUT);

    for (members, wait) in [(OldMembers::NoPods, TIMEOUT), (OldMembers::NotServing, 120)] {
        let mut scene = Scene::moving();
        scene.worlds[MAIN].state.members = Err("no leader".to_owned());
        scene.main_members = Some(members);
        scene.assert_switch(MAIN, OTHER, wait);
    }
}

#[test]
fn unreachable_old_ensemble_needs_a_confirmation_of_this_move() {
    let mut scene = Scene::moving();
    let unknown = OldMembers::Unknown("main-0 may still serve".to_owned());
    scene.run(TIMEOUT - 10).main_members = Some(unknown);
    scene.assert_waits("MoveBlocked", "main-0 may still serve");
    assert!(scene.is_locked_out());

    let ready = scene.ready();
    let value = ready.split_once(&format!("{OLD_ENSEMBLE_DOWN}=")).unwrap().1.split('`').next().unwrap();
    scene.tenant().metadata.annotations = Some([(OLD_ENSEMBLE_DOWN.to_owned(), value.to_owned())].into());
    scene.assert_switch(MAIN, OTHER, TIMEOUT);

    scene.move_to(MAIN);
    scene.assert_switch(OTHER, MAIN, 40);
    scene.move_to(OTHER);
    scene.assert_waits("MoveBlocked", OLD_ENSEMBLE_DOWN);
}

#[test]
fn session_that_outlives_the_wait_with_an_ephemeral_node_blocks_the_move() {
    let mut scene = Scene::moving();
    let nodes = |path: &str| vec![path.to_owned()];
    scene.ephemerals = [(0x1a, nodes("/tenants/a/x/lock")), (0x1b, nodes("/tenants/a/xy/lock"))].into();
    scene.assert_waits("MoveBlocked", ": 0x1a; stop their clients");
    scene.ephemerals.remove(&0x1a);
    scene.assert_switch(MAIN, OTHER, 0);
}

#[test]
fn move_back_during_the_wait_restores_the_login_and_the_next_move_waits_in_full() {
    let mut scene = Scene::moving();
    let before = scene.secret.clone();
    assert!(!scene.run(TIMEOUT - 10).has_login(MAIN));
    scene.move_to(MAIN);
    assert!(scene.run(4).ready().starts_with("LoginWorks"));
    assert_eq!((scene.has_login(MAIN), scene.has_login(OTHER), &scene.secret), (true, false, &before));
    scene.move_to(OTHER);
    scene.assert_switch(MAIN, OTHER, TIMEOUT);
}

#[test]
fn move_onward_during_the_wait_starts_it_again() {
    let mut scene = Scene::moving();
    scene.run(TIMEOUT - 10).move_to(THIRD);
    scene.assert_switch(MAIN, THIRD, TIMEOUT);
}

#[test]
fn move_onward_at_the_switch_waits_for_the_ensemble_that_the_secret_may_have() {
    for to in [MAIN, THIRD] {
        let mut scene = Scene::moving();
        while !scene.run(1).ready().contains("about to change") {
            assert!(scene.seconds < 300, "the move is stuck");
        }

        // The Secret is written, but the status is not, since the spec has changed.
        let status = scene.tenant().status.clone();
        assert_eq!(scene.run(1).address(), "other");
        scene.tenant().status = status;
        scene.move_to(to);
        scene.assert_switch(OTHER, to, 40);
    }
}

#[test]
fn secret_stays_while_the_new_login_has_stopped_working() {
    let mut scene = Scene::moving();
    scene.run(10).delete_ensemble(OTHER);
    scene.assert_waits("EnsembleNotFound", "which ends the login");
    assert!(scene.is_locked_out());
}

#[test]
fn move_to_a_missing_ensemble_keeps_the_login_but_evades_no_revocation() {
    let mut scene = Scene::moving();
    scene.delete_ensemble(OTHER);
    scene.assert_waits("EnsembleNotFound", "still leads to");
    assert_eq!(json!(scene.tenant())["status"]["conditions"][1]["status"], "Unknown");
    assert!(scene.has_login(MAIN) && !scene.is_locked_out());
    scene.worlds[MAIN].edit_ensemble("tenants: {namespaces: []}");
    assert!(!scene.run(1).has_login(MAIN));
}

#[test]
fn deletion_during_a_move_revokes_the_login_and_deletes_no_data() {
    for seconds in [0, 10] {
        let mut scene = Scene::moving();
        scene.run(seconds).tenant().metadata.deletion_timestamp = Some(crate::status::now(0));
        assert!(scene.run(2).tenant.is_none());
        assert_eq!([MAIN, OTHER].map(|index| scene.worlds[index].settle()), ["||(/tenants/a/x)"; 2]);
    }
}
