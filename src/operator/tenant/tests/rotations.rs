//! Rotations of passwords, on three members that load the logins only when the plan prompts their kubelets.

use kube::ResourceExt as _;

use super::*;
use crate::crd::ConditionType;
use crate::tenant::rotation::{FINISH, START};
use crate::tenant::secrets::OLD_PASSWORD;
use crate::tenant::state::Absence;

const OWNERS: [&str; 2] = ["a/x", "a/y"];

type Event = fn(&mut Scene);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Health {
    #[default]
    InSync,
    /// In sync, but its admin port does not reply.
    Silent,
    Down,
    Restarting,
    /// In sync, but its clients have not had the time to return.
    Restarted,
}

#[derive(Clone, Default)]
struct Member {
    health: Health,
    loaded: Option<Secret>,
    /// Connections with the old password, of each user that has a next one.
    old_connections: u64,
}

/// The ready tenants `a/x` and `a/y`. Methods without an owner are about the first.
struct Scene {
    world: World,
    members: [Member; 3],
    /// The passwords that each tenant's Secret has had, by user.
    history: BTreeMap<String, Vec<String>>,
    /// The time between two reconciles. By default, every mount of a Secret is updated meanwhile.
    pause_ms: i64,
}

impl Member {
    fn report(&self, entries: &[TenantReport]) -> TenantsReport {
        let mut report = member_report(entries, self.loaded.as_ref());
        for rotation in report.rotations.values_mut() {
            rotation.old_password_connections = self.old_connections;
            rotation.awaits_clients = self.health == Health::Restarted;
        }
        report
    }

    fn accepts(&self, user: &str, password: &str) -> bool {
        let (report, login) = (self.report(&[]), secrets::fingerprint(user, password));
        let next = report.rotations.get(user).cloned();
        report.logins.get(user) == Some(&login) || next.is_some_and(|next| next.next_login == login)
    }
}

impl Scene {
    fn new() -> Scene {
        let mut scene = Scene {
            world: World::new("{name: a}"),
            members: Default::default(),
            history: BTreeMap::new(),
            pause_ms: 120_000,
        };
        scene.world.apply("a/x", "").apply("a/y", "");
        assert_eq!(scene.settle(), "");
        scene
    }

    /// Returns a scene in which the Secret of `a/x` has the next password, with the old and the next one.
    fn rotating() -> (Scene, [String; 2]) {
        let mut scene = Scene::new();
        assert_eq!(scene.annotate("a/x", START, "first").settle(), "WaitingForFinish");
        let passwords = scene.history["a_x"].clone().try_into().unwrap();
        (scene, passwords)
    }

    fn annotate(&mut self, owner: &str, name: &str, value: &str) -> &mut Scene {
        self.world.tenant(owner).unwrap().annotations_mut().insert(name.to_owned(), value.to_owned());
        self
    }

    fn finish(&mut self, owner: &str) -> &mut Scene {
        let id = self.status(owner)["rotation"]["id"].clone();
        self.annotate(owner, FINISH, id.as_str().unwrap())
    }

    fn status(&mut self, owner: &str) -> Value {
        json!(self.world.tenant(owner).unwrap().status)
    }

    /// Returns reason and message of the condition `Rotating`; empty without it.
    fn rotating_condition(&mut self, owner: &str) -> (String, String) {
        let condition = self.world.tenant(owner).and_then(|tenant| tenant.condition(ConditionType::Rotating));
        condition.map(|it| (it.reason.clone(), it.message.clone())).unwrap_or_default()
    }

    fn assert_says(&mut self, text: &str) {
        let (_, message) = self.rotating_condition("a/x");
        assert!(message.contains(text), "{message}");
    }

    /// Returns how many members accept a password.
    fn accepting(&self, password: &str) -> usize {
        self.members.iter().filter(|member| member.accepts("a_x", password)).count()
    }

    fn users(&mut self) -> &mut BTreeMap<String, ByteString> {
        self.world.state.users.as_mut().unwrap().data.as_mut().unwrap()
    }

    /// Reconciles until nothing happens, and returns the reason of `Rotating`.
    fn settle(&mut self) -> String {
        assert!((0..10).any(|_| !self.step(|| true)), "the plans keep writing");
        self.rotating_condition("a/x").0
    }

    /// Reconciles once, and returns whether anything was due.
    fn step(&mut self, arrives: impl FnMut() -> bool) -> bool {
        let names = ["main-0", "main-1", "main-2"].map(str::to_owned);
        if let Ok(replies) = &mut self.world.state.members {
            *replies = MemberReplies { entries: self.world.entries.clone(), ..MemberReplies::default() };
            for (name, member) in names.iter().cloned().zip(&self.members) {
                let report = (member.health != Health::Silent).then(|| member.report(&self.world.entries));
                if member.health == Health::Down {
                    replies.absent.insert(name, Absence::Fault);
                } else if member.health == Health::Restarting {
                    replies.absent.insert(name, Absence::Planned);
                } else {
                    replies.in_sync.insert(name, report);
                }
            }
        }

        self.world.clock += self.pause_ms;
        self.world.state.now_ms = self.world.clock;
        let stale = plan(&self.world.state).stale_pods;
        let has_written = self.world.write(arrives);
        self.check_secrets_and_statuses();

        // One kubelet at a time, so that the members differ for a while.
        let first = names.iter().position(|name| stale.contains(name));
        if let Some(index) = first {
            self.members[index].loaded = self.world.state.users.clone();
        }
        has_written || first.is_some()
    }

    /// Checks what must hold after each write.
    fn check_secrets_and_statuses(&mut self) {
        for (user, secret) in self.world.state.secrets.clone() {
            let password = secrets::texts(&secret.unwrap()).remove("password").unwrap_or_default();
            let history = self.history.entry(user.clone()).or_default();
            if !history.contains(&password) {
                let is_accepted = self.members.iter().all(|member| member.accepts(&user, &password));
                assert!(is_accepted, "{user} gets a password that a member refuses");
                history.push(password);
            }

            let (history, owner) = (history.clone(), user.replace('_', "/"));
            let status = self.status(&owner).to_string();
            assert!(!history.iter().any(|password| status.contains(password)), "{status}");
        }
    }
}

/// Rotates both tenants twice, and never removes an annotation. A write takes effect if `arrives` says so, given the
/// numbers of its reconcile and of the write in it. Returns how many writes each reconcile had.
fn play_two_rotations(arrives: impl Fn(usize, usize) -> bool) -> Vec<usize> {
    let (mut scene, mut counts) = (Scene::new(), Vec::new());
    let mut settle = |scene: &mut Scene, expected: &str| loop {
        let mut count = 0;
        let was_due = scene.step(|| {
            count += 1;
            arrives(counts.len(), count - 1)
        });
        counts.push(count);
        assert!(counts.len() < 100, "the plans keep writing");

        for owner in OWNERS {
            let (user, reason) = (owner.replace('/', "_"), scene.rotating_condition(owner).0);
            let [.., old, _] = &scene.history[&user][..] else { continue };
            let accepting = scene.members.iter().filter(|member| member.accepts(&user, old)).count();
            assert_eq!(scene.status(owner)["conditions"][0]["reason"], "LoginWorks");
            match reason.as_str() {
                "WaitingForFinish" | "FinishHeldBack" if expected != "Finished" => assert_eq!(accepting, 3),
                "Finished" if expected == "Finished" => assert_eq!(accepting, 0),
                _ => {}
            }
        }
        if !was_due {
            return assert_eq!(OWNERS.map(|owner| scene.rotating_condition(owner).0), [expected; 2]);
        }
    };

    for (passwords, request) in [(2, "first"), (3, "second")] {
        scene.annotate("a/x", START, request).annotate("a/y", START, request);
        settle(&mut scene, "WaitingForFinish");
        scene.members[1].old_connections = 1;
        settle(scene.finish("a/x").finish("a/y"), "FinishHeldBack");
        scene.members[1].old_connections = 0;
        settle(&mut scene, "Finished");

        assert_eq!(Vec::from_iter(scene.history.values().map(Vec::len)), [passwords; 2]);
        assert_eq!(Vec::from_iter(scene.users().keys()), ["a_x", "a_y"]);
        assert!(!secrets::texts(scene.world.secret("a_x")).contains_key(OLD_PASSWORD));
    }
    counts
}

#[test]
fn each_request_rotates_once_whichever_writes_of_a_plan_are_lost() {
    // A mask has a bit for each write that arrives. A crash leaves a prefix of them, and lost calls any other subset.
    let is_tried = |mask: &u32| crate::tier::pick((mask + 1).is_power_of_two(), true);
    for (faulty, count) in play_two_rotations(|_, _| true).into_iter().enumerate() {
        for mask in (0..(1 << count) - 1).filter(is_tried) {
            play_two_rotations(|reconcile, write| reconcile != faulty || (mask >> write) & 1 == 1);
        }
    }
}

#[test]
fn secret_waits_for_a_member_that_is_down_or_silent() {
    for (health, text) in [
        (Health::Down, "main-2 is down"),
        (Health::Restarting, "by the operator (wait for it)"),
        (Health::Silent, "main-2 does not reply"),
    ] {
        let mut scene = Scene::new();
        let before = scene.world.secret("a_x").clone();
        scene.members[2].health = health;
        assert_eq!(scene.annotate("a/x", START, "first").settle(), "Starting");
        scene.assert_says(text);

        // Nor does the repair of the Secret hand the next password out.
        scene.world.state.secrets.remove("a_x");
        scene.settle();
        scene.members[2].health = Health::InSync;
        scene.world.state.members = Err("no leader".to_owned());
        assert_eq!((scene.settle().as_str(), &*scene.world.secret("a_x")), ("Starting", &before));

        scene.world.state.members = Ok(MemberReplies::default());
        assert_eq!(scene.settle(), "WaitingForFinish");
        assert_eq!(scene.history["a_x"].len(), 2);
        assert_eq!((scene.history["a_y"].len(), scene.rotating_condition("a/y").0.as_str()), (1, ""));
    }
}

#[test]
fn finish_waits_for_connections_and_for_members_that_cannot_say() {
    let cases: [(Event, Value, &str); 4] = [
        (|scene| scene.members[0].old_connections = 2, json!(3), "password: 3; restart the applications"),
        (|scene| scene.members[1].health = Health::Down, Value::Null, "at least 0; main-1 is down"),
        (|scene| scene.members[1].health = Health::Silent, Value::Null, "main-1 does not reply"),
        (|scene| scene.world.state.members = Err("no leader".to_owned()), Value::Null, "no leader"),
    ];
    for (event, count, text) in cases {
        let (mut scene, [old, next]) = Scene::rotating();
        scene.members[1].old_connections = 1;
        event(&mut scene);
        assert_eq!(scene.finish("a/x").settle(), "FinishHeldBack");
        scene.assert_says(text);
        assert_eq!(scene.status("a/x")["rotation"]["oldPasswordConnections"], count);
        assert_eq!((scene.accepting(&old), scene.world.password("a_x")), (3, next.clone()));

        scene.world.state.members = Ok(MemberReplies::default());
        scene.members.iter_mut().for_each(|it| (it.health, it.old_connections) = (Health::InSync, 0));
        assert_eq!(scene.settle(), "Finished");
        assert_eq!([scene.accepting(&old), scene.accepting(&next)], [0, 3]);
    }
}

#[test]
fn restart_of_the_members_delays_the_finish_but_not_the_start() {
    let mut scene = Scene::new();
    scene.members.iter_mut().for_each(|member| member.health = Health::Restarted);
    assert_eq!(scene.annotate("a/x", START, "first").settle(), "WaitingForFinish");
    assert_eq!(scene.finish("a/x").settle(), "FinishHeldBack");
    scene.assert_says("main-0 waits for clients that may still reconnect");
    assert_eq!(scene.status("a/x")["rotation"]["oldPasswordConnections"], Value::Null);

    scene.members.iter_mut().for_each(|member| member.health = Health::InSync);
    assert_eq!(scene.settle(), "Finished");
}

#[test]
fn each_finish_waits_for_the_mounts_of_idle_sidecars() {
    let mut scene = Scene { pause_ms: 0, ..Scene::new() };
    for request in ["first", "second"] {
        assert_eq!(scene.annotate("a/x", START, request).settle(), "WaitingForFinish");
        scene.world.clock += 90_000;
        assert_eq!(scene.finish("a/x").settle(), "FinishHeldBack");
        scene.assert_says("for two minutes");

        scene.world.clock += 30_000;
        assert_eq!(scene.settle(), "Finished");
    }
}

#[test]
fn rotation_is_finished_only_once_no_member_has_the_old_password() {
    let (mut scene, _) = Scene::rotating();
    scene.finish("a/x").step(|| true);
    scene.members[2].health = Health::Down;
    assert_eq!(scene.settle(), "Finishing");
    scene.assert_says("main-2 is down");

    for health in [Health::InSync, Health::Down] {
        scene.members[2].health = health;
        assert_eq!(scene.settle(), "Finished");
    }
}

#[test]
fn finish_that_was_given_in_advance_or_for_an_earlier_rotation_is_ignored() {
    let mut scene = Scene::new();
    assert_eq!(
        scene.annotate("a/x", FINISH, "first").annotate("a/x", START, "first").settle(),
        "WaitingForFinish"
    );
    assert_eq!(scene.finish("a/x").settle(), "Finished");
    for request in ["second", "first"] {
        assert_eq!(scene.annotate("a/x", START, request).settle(), "WaitingForFinish");
        assert_eq!(scene.finish("a/x").settle(), "Finished");
    }
}

#[test]
fn request_that_is_repeated_changed_or_removed_starts_no_further_rotation() {
    let (mut scene, passwords) = Scene::rotating();
    assert_eq!(scene.annotate("a/x", START, "second").finish("a/x").settle(), "Finished");
    for request in ["", "second"] {
        assert_eq!(scene.annotate("a/x", START, request).settle(), "Finished");
    }

    // A restore of the namespace drops the status.
    scene.world.tenant("a/x").unwrap().status = None;
    assert_eq!(scene.settle(), "");
    assert_eq!(scene.history["a_x"], passwords);
}

#[test]
fn deletion_revokes_both_passwords_and_the_same_manifest_starts_no_rotation() {
    let (mut scene, passwords) = Scene::rotating();
    scene.members[1].old_connections = 1;
    assert_eq!(scene.annotate("a/y", START, "first").finish("a/x").settle(), "FinishHeldBack");
    let annotations = scene.world.tenant("a/x").unwrap().metadata.annotations.clone();

    scene.world.delete("a/x");
    scene.step(|| true);
    let users = secrets::users_texts(&scene.world.state).unwrap();
    assert!(passwords.iter().all(|password| !format!("{users:?}").contains(password)));

    scene.world.apply("a/x", "").tenant("a/x").unwrap().metadata.annotations = annotations;
    assert_eq!(scene.settle(), "");
    assert_eq!(passwords.map(|password| scene.accepting(&password)), [0, 0]);
    assert_eq!(scene.rotating_condition("a/y").0, "WaitingForFinish");
    assert_eq!(scene.history["a_y"].len(), 2);
}

#[test]
fn deleted_or_edited_secret_is_restored_with_both_passwords() {
    let events: [Event; 8] = [
        |scene| scene.world.state.secrets.retain(|user, _| user != "a_x"),
        |scene| {
            scene.members[2].health = Health::Down;
            scene.world.state.secrets.remove("a_x");
        },
        |scene| scene.world.secret("a_x").data.as_mut().unwrap().retain(|key, _| !key.ends_with("assword")),
        |scene| scene.world.state.users = None,
        |scene| drop(scene.users().remove("a_x")),
        |scene| drop(scene.users().remove(NEXT_FILE)),
        |scene| scene.users().get_mut(NEXT_FILE).unwrap().0.truncate(50),
        |scene| scene.world.tenant("a/x").unwrap().status = None,
    ];
    for (index, event) in events.into_iter().enumerate() {
        let (mut scene, passwords) = Scene::rotating();
        let before = secrets::texts(scene.world.secret("a_x"));
        event(&mut scene);
        scene.members[0].loaded = scene.world.state.users.clone();
        assert_eq!(scene.settle(), "WaitingForFinish", "case {index}");
        assert_eq!(secrets::texts(scene.world.secret("a_x")), before, "case {index}");
        assert_eq!(passwords.map(|password| scene.accepting(&password)), [3, 3], "case {index}");
    }
}

#[test]
fn next_password_that_is_lost_before_its_handout_is_replaced() {
    let mut scene = Scene::new();
    scene.members[2].health = Health::Down;
    assert_eq!(scene.annotate("a/x", START, "first").settle(), "Starting");
    (scene.world.state.users, scene.members[2].health) = (None, Health::InSync);
    assert_eq!(scene.settle(), "WaitingForFinish");
    assert_eq!(scene.history["a_x"].len(), 2);
}

#[test]
fn password_that_is_replaced_by_hand_cancels_the_rotation() {
    let (mut scene, passwords) = Scene::rotating();
    scene.users().insert("a_x".to_owned(), ByteString(b"by hand".to_vec()));
    assert_eq!(scene.finish("a/x").settle(), "Cancelled");
    assert_eq!(passwords.map(|password| scene.accepting(&password)), [0, 0]);
    assert_eq!(scene.world.password("a_x"), "by hand");
}

#[test]
fn rotation_that_is_missing_in_the_stored_logins_does_not_start_again() {
    // The file is gone, and the tenant's Secret has the present password again, while the status still has the rotation.
    let (mut scene, [old, next]) = Scene::rotating();
    let copy = scene.world.secret("a_x").clone();
    scene.users().remove(NEXT_FILE);
    let present = scene.users()["a_x"].clone();
    scene.world.secret("a_x").data.as_mut().unwrap().insert("password".to_owned(), present);

    assert_eq!(scene.finish("a/x").settle(), "Cancelled");

    // Nor does a copy of the Secret from that rotation resume it.
    *scene.world.secret("a_x") = copy;
    assert_eq!(scene.settle(), "Cancelled");
    assert_eq!([scene.accepting(&old), scene.accepting(&next)], [3, 0]);
    assert_eq!(scene.annotate("a/x", START, "second").settle(), "WaitingForFinish");
}

#[test]
fn tenant_that_is_shut_out_or_frozen_keeps_its_rotation() {
    let cases: [(Event, usize); 2] = [
        (|scene| scene.world.edit_ensemble("tenants: {namespaces: []}"), 0),
        (|scene| _ = scene.world.apply("a/x", "keepDays: 7"), 3),
    ];
    for (event, accepting) in cases {
        let (mut scene, passwords) = Scene::rotating();
        event(&mut scene);
        assert_eq!(scene.settle(), "Suspended");
        assert_eq!(passwords.clone().map(|password| scene.accepting(&password)), [accepting; 2]);

        scene.world.apply("a/x", "").edit_ensemble("tenants: {namespaces: [{name: a}]}");
        assert_eq!(scene.settle(), "WaitingForFinish");
        assert_eq!(passwords.map(|password| scene.accepting(&password)), [3, 3]);
    }
}

#[test]
fn move_takes_both_passwords_along_and_holds_the_finish_back() {
    let (mut scene, passwords) = Scene::rotating();
    scene.world.tenant("a/x").unwrap().spec.ensemble.name = "other".to_owned();
    scene.world.state.key.name = "other".to_owned();
    scene.world.state.endpoints.as_mut().unwrap().plain = "other:2181".to_owned();
    (scene.world.state.users, scene.members) = Default::default();

    scene.finish("a/x");
    while !scene.status("a/x")["pendingMove"]["switching"].is_boolean() {
        let (users, now_ms) = (BTreeSet::new(), scene.world.clock);
        let old = OldEnsemble { users, max_session_timeout: None, members: OldMembers::NoPods, now_ms };
        let key = scene.world.tenant("a/x").unwrap().old_ensemble().unwrap();
        scene.world.state.old_ensembles.insert(key, old);
        scene.step(|| true);
        assert!(scene.world.clock < 100_000_000, "the move is stuck");
        scene.assert_says("still moving from platform/main");
    }
    assert_eq!(passwords.clone().map(|password| scene.accepting(&password)), [3, 3]);
    assert_eq!((scene.settle().as_str(), &scene.history["a_x"][..]), ("Finished", &passwords[..]));
}
