//! Tests of the requested size of a PVC whose volume the driver cannot expand.
//!
//! In: a settled ensemble of three, with one failed expansion. Out: the size that the PVC requests next.
//!
//! Invariants:
//! * the capacity is the size from the previous spec.
//!
//! See also: successful expansions (`tests/golden/plan/growth_of_volumes.txt`).

use super::world::World;
use crate::observe::observed_state::ObservedState;
use crate::plan::{EnsembleView, volume_expansion};

/// Returns an ensemble with volumes of 10Gi, of which one failed to expand to 20Gi, and with `size` in its current spec.
fn failed_expansion(size: &str) -> (World, ObservedState) {
    let mut world = World::new();
    world.spec("{replicas: 3}");
    world.settle(120);
    world.spec(&format!("{{storage: {{data: {{size: {size}}}}}}}"));
    let mut observed = world.observe();
    observed.claims[0].requested = "20Gi".to_owned();
    observed.claims[0].resize_error = "the pool is full".to_owned();
    (world, observed)
}

fn request(world: &World, observed: &ObservedState) -> String {
    let view = EnsembleView::new(&world.desired, observed, world.now_ms).expect("the identity can be used");
    volume_expansion::request(&view, &observed.claims[0])
}

#[test]
fn failed_expansion_is_reverted_to_just_above_the_capacity() {
    let (world, mut observed) = failed_expansion("10Gi");
    assert_eq!(volume_expansion::error(&world.desired, &observed), None, "each volume has its size");
    assert_eq!(request(&world, &observed), "10241Mi");
    observed.claims[0].requested = "10241Mi".to_owned();
    assert_eq!(request(&world, &observed), "10241Mi", "once");
    let (world, observed) = failed_expansion("15Gi");
    assert_eq!(request(&world, &observed), "15Gi");
    assert!(volume_expansion::error(&world.desired, &observed).is_some());
}

#[test]
fn pvc_request_is_not_reduced_if_the_cluster_forbids_it() {
    for size in ["10Gi", "15Gi"] {
        let (world, mut observed) = failed_expansion(size);
        observed.claims[0].is_recoverable = false;
        assert_eq!(request(&world, &observed), "20Gi", "{size}");
    }
}

#[test]
fn external_volume_expansion_is_not_reverted() {
    let (world, mut observed) = failed_expansion("10Gi");
    observed.claims[0].resize_error.clear();
    assert_eq!(request(&world, &observed), "20Gi");
    observed.claims[0].capacity = "20Gi".to_owned();
    assert_eq!(request(&world, &observed), "20Gi");
}
