//! How much the simulator runs, as selected by the environment.
//!
//! | Variable | Effect |
//! | --- | --- |
//! | none | a short run for a debug build: one seed, one variant of each scenario, and some cells of the matrix |
//! | `QUORATE_SIM=ci` | the fixed seeds with their minimum totals, every variant and every cell; for a release build |
//! | `QUORATE_SIM_BATCH=N` | with `ci`: the `N`th batch of seeds. Batch 0 has the fixed ones |
//! | `QUORATE_SIM_SEEDS=A-B` | only these seeds, variants of a scenario, or cells; also a single number |

use std::ops::RangeInclusive;

/// The seed of a short run. It has three servers, local sessions and read-only clients.
const SHORT_SEED: u64 = 1;
/// Number of seeds in a batch.
const BATCH_SEEDS: u64 = 430;

/// Returns whether the full simulation is selected.
pub fn is_ci() -> bool {
    std::env::var("QUORATE_SIM").is_ok_and(|tier| tier == "ci")
}

/// Returns the seeds of the runs with random faults.
pub fn seeds() -> RangeInclusive<u64> {
    let first = u64::from(batch()) * BATCH_SEEDS + 1;
    let default = if is_ci() { first..=first + BATCH_SEEDS - 1 } else { SHORT_SEED..=SHORT_SEED };
    requested().unwrap_or(default)
}

/// Returns whether the run has the fixed seeds, for which the minimum totals are chosen.
pub fn has_fixed_seeds() -> bool {
    seeds() == (1..=BATCH_SEEDS)
}

/// Returns the variants to run of a scenario that has `count` of them.
pub fn variants(count: u64) -> RangeInclusive<u64> {
    let default = if is_ci() { 0..=count - 1 } else { count / 2..=count / 2 };
    requested().unwrap_or(default)
}

/// Returns the cells to run of a matrix that has `count` of them. A short run has every `stride`th.
pub fn cells(count: usize, stride: usize) -> Vec<usize> {
    match requested() {
        Some(numbers) => (0..count).filter(|number| numbers.contains(&(*number as u64))).collect(),
        None => (0..count).step_by(if is_ci() { 1 } else { stride }).collect(),
    }
}

fn batch() -> u32 {
    let Ok(text) = std::env::var("QUORATE_SIM_BATCH") else { return 0 };
    text.parse().unwrap_or_else(|_| panic!("QUORATE_SIM_BATCH is {text:?}, not a number below 2^32"))
}

fn requested() -> Option<RangeInclusive<u64>> {
    let text = std::env::var("QUORATE_SIM_SEEDS").ok()?;
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Some(first..=last),
        _ => panic!("QUORATE_SIM_SEEDS is {text:?}, not A-B with A <= B"),
    }
}
