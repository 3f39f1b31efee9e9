//! Tests that the ensemble reaches the last spec after any sequence of edits.
//!
//! In: seeds. Out: a story for each seed, in the format of the scripts. A story that fails is printed in its shortest form.
//!
//! Invariants:
//! * the last spec is valid for the cluster; earlier ones may be impossible;
//! * an administrator accepts an outage only for the last spec, and only if the status asks for it.
//!
//! See also: the checks during a story (`world`).

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::base::rng::Rng;
use crate::tier;

/// Time in seconds to reach the last spec: nine members are restarted one by one, twice.
const SETTLE_SECONDS: u32 = 600;

/// Returns the lines of a story: random edits, each followed by some seconds, then a valid spec.
fn story(seed: u64) -> Vec<String> {
    let mut dice = Rng::new(seed);
    let nodes = 1 + dice.below(6);
    let mut lines = vec![format!("nodes {nodes}"), "pace 5".to_owned(), "run 10".to_owned()];
    for _ in 0..3 + dice.below(8) {
        lines.push(edit(&mut dice));
        lines.push(format!("run {}", 1 + dice.below(40)));
    }
    let spread = pick(&mut dice, &["Preferred", "None"]);
    lines.extend(["resume", "uncordon"].map(str::to_owned));
    lines.push(format!(
        "spec {{replicas: {}, observers: {{replicas: {}}}, image: {{tag: '{}'}}, rollout: {{mode: Automatic}}, \
         pod: {{spread: {{host: {spread}}}}}, resources: null, version: null, storage: {{data: {{storageClassName: fast}}}}}}",
        1 + dice.below(5),
        dice.below(2),
        1 + dice.below(2),
    ));
    lines.push(format!("settle-with-outage {SETTLE_SECONDS}"));
    lines
}

/// Returns a random element.
pub(super) fn pick<'a>(dice: &mut Rng, texts: &[&'a str]) -> &'a str {
    texts[dice.below(texts.len() as u64) as usize]
}

pub(super) fn edit(dice: &mut Rng) -> String {
    let spec = match dice.below(14) {
        0 | 1 => format!("replicas: {}", dice.below(6)),
        2 => format!("observers: {{replicas: {}}}", dice.below(3)),
        3 => format!("pod: {{spread: {{host: {}}}}}", pick(dice, &["Required", "Preferred", "None"])),
        4 | 11 => {
            format!("image: {{tag: {}}}", pick(dice, &["'1'", "'2'", "broken", "crashing", "unsigned"]))
        }
        5 => format!("resources: {{requests: {{memory: {}}}}}", pick(dice, &["1Gi", "999Gi"])),
        6 => format!("rollout: {{mode: {}}}", pick(dice, &["Automatic", "Paused"])),
        7 => format!("version: {}", pick(dice, &["1.0.0", "1.1.0", "1.2.0", "null"])),
        8 => format!("storage: {{data: {{storageClassName: {}}}}}", pick(dice, &["missing", "fast", "slow"])),
        9 => "storage: {dataLog: {storageClassName: fast}}".to_owned(),
        10 => return pick(dice, &["pause", "resume"]).to_owned(),
        12 => return pick(dice, &["drain main-0", "drain main-2", "uncordon"]).to_owned(),
        _ => format!("rollout: {{restartAt: '{}'}}", dice.below(100)),
    };
    format!("spec {{{spec}}}")
}

/// Returns the seeds in an environment variable, as `12..100` or `0..6,512..518`, or else `default`.
pub(super) fn seeds(variable: &str, default: std::ops::Range<u64>) -> impl Iterator<Item = u64> {
    let range = |text: &str| {
        let (from, to) = text.split_once("..").expect("seeds are FROM..TO, with commas between ranges");
        from.parse().expect("the first seed is a number")..to.parse().expect("the last seed is a number")
    };
    let ranges = std::env::var(variable).map_or(vec![default], |text| text.split(',').map(range).collect());
    ranges.into_iter().flatten()
}

pub(super) fn fails(lines: &[String]) -> Option<String> {
    let run = catch_unwind(AssertUnwindSafe(|| super::run(&lines.join("\n"))));
    let panic = run.err()?;
    let text = panic.downcast_ref::<String>().cloned();
    Some(text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default())
}

/// Removes every line without which the story still fails.
fn shortest(mut lines: Vec<String>) -> Vec<String> {
    let mut index = 0;
    while index + 1 < lines.len() {
        let mut shorter = lines.clone();
        shorter.remove(index);
        if fails(&shorter).is_some() {
            lines = shorter;
        } else {
            index += 1;
        }
    }
    lines
}

#[test]
fn any_order_of_edits_converges_to_the_last_spec() {
    for seed in seeds("QUORATE_EDIT_SEEDS", 0..tier::pick(1, 4)) {
        if let Some(why) = fails(&story(seed)) {
            if std::env::var_os("QUORATE_EDIT_RAW").is_some() {
                println!("seed {seed}:\n{}\n{why}", story(seed).join("\n"));
                continue;
            }
            let lines = shortest(story(seed));
            let why = fails(&lines).expect("the shortest story fails, too");
            panic!("seed {seed}:\n{}\n{why}", lines.join("\n"));
        }
    }
}
