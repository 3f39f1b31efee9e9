//! Tests that applying a manifest is safe, whichever field is added, removed or reverted, and whatever was deleted before.
//!
//! See also: the steps and their checks (`world::manifests`).

use super::edits::{fails, pick, seeds};
use crate::base::rng::Rng;
use crate::tier;

/// Fields of the spec, each with a value.
const FIELDS: [(&str, &str); 9] = [
    ("bootstrap", "{follow: {servers: ['zk:2888'], sasl: {user: zk, passwordSecret: {name: zk, key: zk}}}}"),
    ("bootstrap", "{restore: {from: {s3: {url: 's3://backups/old', credentialsSecret: aws}}}}"),
    ("bootstrap", "{restore: {from: {volume: {claimName: old}}}}"),
    ("backup", "{schedule: '@daily', to: {gcs: {url: 'gs://backups/main'}}}"),
    ("auth", "{clientSasl: Required}"),
    ("replicas", "5"),
    ("observers", "{replicas: 1}"),
    ("pod", "{labels: {team: a}}"),
    ("config", "{tickTime: 1000}"),
];

/// Returns the lines of a story.
fn story(seed: u64) -> Vec<String> {
    let mut dice = Rng::new(seed);
    let set = |(field, value): (&str, &str)| format!("spec {{{field}: {value}}}");
    let mut lines = vec![set(FIELDS[dice.below(4) as usize]), set(FIELDS[3]), set(FIELDS[4])];
    lines.extend([format!("pass {}", 1 + dice.below(15)), format!("hostile {seed}")]);

    for _ in 0..6 + dice.below(6) {
        let (field, value) = FIELDS[dice.below(FIELDS.len() as u64) as usize];
        match dice.below(3) {
            // A manifest replaces the whole field.
            0 => lines.extend([set((field, "null")), set((field, value))]),
            1 => lines.push(set((field, "null"))),
            _ => {
                let steps = [
                    "revert",
                    "revert",
                    "recreate-resource",
                    "recreate-resource",
                    "recreate-namespace",
                    "promote",
                ];
                lines.push(pick(&mut dice, &steps).to_owned());
            }
        }
        lines.push(format!("pass {}", 1 + dice.below(40)));
    }

    let end = ["calm", "pass 90", "promote", "settle 900", "quiet 300"];
    lines.extend(end.map(str::to_owned));
    lines
}

#[test]
fn ordered_restore_is_not_reverted_to_an_older_backup() {
    let mut world = super::World::new();
    world.run(60);
    world.lose_all_disks();
    world.pass_time(20);
    world.restore();
    world.pass_time(2);
    world.spec("{bootstrap: {restore: {from: {s3: {url: 's3://backups/first'}}}}}");
    let desired = super::effective_state(&world.desired, &world.observe());
    let restore = desired.bootstrap.restore.expect("the members have not restored it yet");
    assert_eq!(crate::render::restore_location(&restore), "s3://backups/main");
}

#[test]
fn random_manifests_make_no_second_ensemble_and_keep_credentials_and_backups() {
    for seed in seeds("QUORATE_HOSTILE_SEEDS", 0..tier::pick(1, 2)) {
        if let Some(why) = fails(&story(seed)) {
            panic!("seed {seed}:\n{}\n{why}", story(seed).join("\n"));
        }
    }
}
