//! Tests that no data is lost and the last valid spec is reached, whatever fails between operator, API server and members.
//!
//! In: seeds. Out: a story for each seed, in the format of the scripts.
//!
//! Invariants:
//! * every seed has edits, lost and repeated calls, crashes of the operator and of pods, and lost disks and Secrets.
//!
//! See also: the faults (`world::hostile`), the invariants (`world::checks`, `cluster`).

use super::edits::{edit, fails, pick, seeds};
use crate::base::rng::Rng;
use crate::tier;

/// Returns the lines of a story.
fn story(seed: u64) -> Vec<String> {
    let mut dice = Rng::new(seed);
    let size = 1 + 2 * dice.below(3);
    let retention = pick(&mut dice, &["Retain", "Delete"]);
    let mut lines = vec![
        "nodes 9".to_owned(),
        format!("spec {{replicas: {size}, storage: {{retention: {{whenScaled: {retention}}}}}}}"),
        "run 30".to_owned(),
        format!("hostile {seed}"),
    ];

    for _ in 0..4 + dice.below(6) {
        lines.push(if dice.below(4) == 0 { tls(&mut dice) } else { edit(&mut dice) });
        lines.push(format!("pass {}", 10 + dice.below(90)));
    }

    lines.push("calm".to_owned());
    lines.extend(["resume", "uncordon"].map(str::to_owned));
    lines.push(format!(
        "spec {{replicas: {}, observers: {{replicas: 0}}, image: {{tag: '1'}}, rollout: {{mode: Automatic}}, \
         pod: {{spread: {{host: Preferred}}}}, resources: null, version: null, storage: {{data: {{storageClassName: fast}}}}, \
         tls: {{quorum: Required}}}}",
        1 + 2 * dice.below(3),
    ));
    lines.push("settle 900".to_owned());
    lines.push("quiet 300".to_owned());
    lines
}

/// Returns a change of TLS between running members.
fn tls(dice: &mut Rng) -> String {
    match dice.below(5) {
        0 => "spec {tls: {quorum: Disabled}}".to_owned(),
        1 => "spec {tls: {quorum: Required}}".to_owned(),
        2 => "delete-ca".to_owned(),
        _ => {
            let overlap = pick(dice, &["0s", "20s", "1m", "24h"]);
            format!("spec {{tls: {{renewCAAt: '{}', caOverlap: {overlap}}}}}", dice.below(100))
        }
    }
}

#[test]
fn random_faults_lose_no_data_and_a_valid_spec_converges() {
    for seed in seeds("QUORATE_HOSTILE_SEEDS", 0..tier::pick(1, 2)) {
        if let Some(why) = fails(&story(seed)) {
            panic!("seed {seed}:\n{}\n{why}", story(seed).join("\n"));
        }
    }
}
