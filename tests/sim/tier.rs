//! How much the simulator runs, as selected by the environment.
//!
//! | Variable | Effect |
//! | --- | --- |
//! | none | a short run for a debug build: one seed, one variant of each scenario, and a few cells of the matrix |
//! | `QUORATE_TIER=long` | the same, with more cells and crashes, and the seed twice |
//! | `QUORATE_SIM=ci` | the first seeds, the first variants, and every eleventh cell; for a release build |
//! | `QUORATE_SIM=all` | the fixed seeds with their minimum totals, every variant and every cell |
//! | `QUORATE_SIM_BATCH=N` | with `ci` or `all`: the `N`th batch of seeds. Batch 0 has the fixed ones |
//! | `QUORATE_SIM_SEEDS=A-B` | only these seeds, variants of a scenario, or cells; also a single number |

#[path = "../testkit/tier.rs"]
mod of_cargo_test;

use std::ops::RangeInclusive;

use of_cargo_test::pick;

/// The seed of a short run. It has three servers, local sessions and read-only clients.
const SHORT_SEED: u64 = 1;
/// Number of seeds in a batch.
const BATCH_SEEDS: u64 = 430;
/// Number of seeds in CI.
const CI_SEEDS: u64 = 80;
/// Maximum number of variants of a scenario in CI.
const CI_VARIANTS_MAX: u64 = 12;
/// Distance between the cells that CI runs. A prime, so that they differ in every dimension.
const CI_STRIDE: usize = 11;

/// Returns whether more than a short run is selected.
pub fn is_long() -> bool {
    is_selected("ci") || is_selected("all")
}

fn is_selected(tier: &str) -> bool {
    std::env::var("QUORATE_SIM").is_ok_and(|selected| selected == tier)
}

/// Returns the seeds of the runs with random faults.
pub fn seeds() -> RangeInclusive<u64> {
    let first = u64::from(batch()) * BATCH_SEEDS + 1;
    let count = if is_selected("ci") { CI_SEEDS } else { BATCH_SEEDS };
    let default = if is_long() { first..=first + count - 1 } else { SHORT_SEED..=SHORT_SEED };
    requested().unwrap_or(default)
}

/// Returns whether the run has the fixed seeds, for which the minimum totals are chosen.
pub fn has_fixed_seeds() -> bool {
    seeds() == (1..=BATCH_SEEDS)
}

/// Returns the variants to run of a scenario that has `count` of them.
pub fn variants(count: u64) -> RangeInclusive<u64> {
    let count = if is_selected("ci") { count.min(CI_VARIANTS_MAX) } else { count };
    let default = if is_long() { 0..=count - 1 } else { count / 2..=count / 2 };
    requested().unwrap_or(default)
}

/// Returns the cells to run of a matrix that has `count` of them. A short run has every `stride`th.
pub fn cells(count: usize, stride: usize) -> Vec<usize> {
    match requested() {
        Some(numbers) => (0..count).filter(|number| numbers.contains(&(*number as u64))).collect(),
        None if is_selected("all") => (0..count).collect(),
        None => (0..count).step_by(if is_long() { CI_STRIDE } else { short_stride(stride) }).collect(),
    }
}

/// Returns the distance between the cases of a short run, given that of `QUORATE_TIER=long`.
pub fn short_stride(stride: usize) -> usize {
    stride * pick(3, 1)
}

/// Returns whether a seed that passes runs a second time, to show that it gives the same trace.
pub fn is_repeated(seed: u64) -> bool {
    if is_long() { seed.is_multiple_of(10) } else { pick(false, true) }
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
