//! The metrics of nodes that approach a limit.

use super::{Metric, MetricKind, Value};
use quorate_core::tree::near_limits::{NearLimit, NodeLimit};

/// Returns a metric for each limit that a node approaches, with the paths as keys.
pub(super) fn metrics(found: &[NearLimit]) -> impl Iterator<Item = Metric> {
    NodeLimit::ALL.into_iter().filter(|limit| found.iter().any(|near| near.limit == *limit)).map(|limit| {
        let name = match limit {
            NodeLimit::SequenceCounter => "quorate_sequence_counter_percent",
            NodeLimit::Data => "quorate_node_data_percent",
            NodeLimit::Children => "quorate_children_list_percent",
        };
        let nodes = found.iter().filter(|near| near.limit == limit);
        Metric::of_keys(
            name,
            MetricKind::Gauge,
            nodes.map(|near| (near.path.clone(), Value::Whole(near.percent.cast_signed()))),
        )
    })
}
