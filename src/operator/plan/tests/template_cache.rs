//! Reuses pod templates while their inputs are equal.
//!
//! The model reconciles once per simulated second, and would spend much of its time on rendering the same templates.

use std::cell::RefCell;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::desired_state::{EffectiveState, Pool};
use crate::render;

thread_local! {
    static LAST: RefCell<BTreeMap<Pool, (EffectiveState, PodTemplateSpec)>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns the same as [`render::template`].
pub fn template(desired: &EffectiveState, pool: Pool) -> PodTemplateSpec {
    LAST.with_borrow_mut(|last| {
        if last.get(&pool).is_none_or(|(input, _)| input != desired) {
            last.insert(pool, (desired.clone(), render::template(desired, pool)));
        }
        last[&pool].1.clone()
    })
}
