//! Tests that an ensemble that was changed from A to B equals one that was created with B, or is not `Ready` and names the
//! field.
//!
//! In: the values of each field in `tests/golden/changes.yaml`. Out: every pair of values, in every [`Situation`], that ends
//! otherwise. `QUORATE_CHANGES=all` tries all of them, and `QUORATE_CHANGES=tls.client` those of one field.
//!
//! Invariants:
//! * one field changes at a time, since a rollout for one field would hide that another does not arrive;
//! * the comparison is made twice: as the operator leaves the ensemble, and after a restart of each pod.
//!
//! See also: single stories (`stories`), what is compared (`world::snapshot`).

mod fields;
mod situation;
mod standbys;
mod stories;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use super::world::{Snapshot, World};
use crate::status::condition;
use fields::Field;
use situation::Situation;

/// Returns the problems of all changes between the values of a field.
fn judge(field: &Field, situation: Situation) -> Vec<String> {
    let before: Vec<World> = field.values.iter().map(|value| situation.begin(field, value)).collect();
    let finish = |world: &World| {
        let mut world = world.clone();
        situation.end(&mut world);
        world
    };
    let fresh: Vec<World> = before.iter().map(finish).collect();

    let (mut problems, mut has_restarted) = (Vec::new(), false);
    for (a, b) in field.pairs() {
        let mut changed = before[a].clone();
        let pods: BTreeSet<String> = changed.pods.iter().map(|pod| pod.uid.clone()).collect();
        changed.set(field.place(), &field.values[b]);
        changed.rest();
        has_restarted |= !pods.is_empty() && changed.pods.iter().all(|pod| !pods.contains(&pod.uid));
        situation.end(&mut changed);

        let change = format!("from {} to {}", field.values[a], field.values[b]);
        let had_leader = fresh[a].leader.is_some();
        let problem = problem(field, situation, &changed, &fresh[b]).or_else(|| {
            changed.restart_each_pod();
            let problem = problem(field, situation, &changed, &fresh[b]);
            let is_down = had_leader && situation != Situation::BeforeFirstLeader && !changed.is_whole();
            let problem = problem.or(is_down.then(|| "a member does not return".to_owned()));
            problem.map(|problem| format!("after restarts, {problem}"))
        });
        problems.extend(problem.map(|problem| format!("{change}: {problem}")));
    }

    if situation == Situation::ThreeVoters
        && field.restarts_by_manual().is_some_and(|said| said != has_restarted)
    {
        problems.push(format!("the manual's table of changes is wrong: restarts are {has_restarted}"));
    }
    problems
}

/// Returns what is wrong with a changed ensemble, beside one that was created with the same spec.
fn problem(field: &Field, situation: Situation, changed: &World, fresh: &World) -> Option<String> {
    let ready = |world: &World| condition(&world.status, "Ready").expect("every status has it").clone();
    let (is_ready, message) = (ready(changed).status == "True", ready(changed).message);
    let Some(difference) = difference(&changed.snapshot(), &fresh.snapshot()) else {
        return (ready(changed).status != ready(fresh).status)
            .then(|| format!("equal, but Ready says {message:?}"));
    };

    let stalled = &condition(&changed.status, "Stalled").expect("every status has it").message;
    if is_ready {
        Some(format!("Ready, but {difference}"))
    } else if !field.is_named_in(&message) && !field.is_named_in(stalled) {
        Some(format!("{difference}, and Ready says only {message:?}"))
    } else {
        // Refusing every change would pass otherwise.
        (!field.may_wait.contains(&situation)).then(|| format!("{difference}, since {message:?}"))
    }
}

fn difference(changed: &Snapshot, fresh: &Snapshot) -> Option<String> {
    let path = changed.keys().chain(fresh.keys()).find(|path| changed.get(*path) != fresh.get(*path))?;
    Some(format!("{path} is {:?} instead of {:?}", changed.get(path), fresh.get(path)))
}

#[test]
fn changed_ensemble_equals_a_new_one() {
    let fields = fields::read();
    let cases = fields.iter().flat_map(|field| Situation::ALL.map(|situation| (field, situation)));
    let cases: Vec<(&Field, Situation)> = cases.filter(|(field, it)| field.can_change_in(*it)).collect();

    // The strides share no factor with the number of situations, so that a sample has all of them.
    let chosen = std::env::var("QUORATE_CHANGES").unwrap_or_default();
    let is_chosen = |(at, (field, situation)): &(usize, (&Field, Situation))| match chosen.as_str() {
        "" => crate::tier::pick(at % 97 == 0, at % 31 == 0 || field.in_ci.contains(situation)),
        "all" => true,
        paths => paths.split(',').any(|path| field.path == path),
    };
    let cases: Vec<_> = cases.into_iter().enumerate().filter(is_chosen).map(|(_, case)| case).collect();
    assert!(!cases.is_empty(), "no field is called {chosen}");

    let (queue, problems) = (Mutex::new(cases.into_iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().unwrap().next();
    let work = || {
        while let Some((field, situation)) = next() {
            let found = catch_unwind(AssertUnwindSafe(|| judge(field, situation)));
            let found =
                found.unwrap_or_else(|_| vec!["a check of the model failed, as printed above".to_owned()]);
            let found =
                found.into_iter().map(|problem| format!("{} in {situation:?}, {problem}", field.path));
            problems.lock().unwrap().extend(found);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));

    let problems = problems.into_inner().unwrap();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
