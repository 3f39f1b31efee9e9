//! Finds out whether the cluster could spread the members over more nodes and zones.
//!
//! Invariants:
//! * no read lists all nodes, and one that fails counts as a cluster with one node and one zone.
//!
//! See also: the condition (`status::placement`).

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::desired_state::Pool;
use crate::observe::observed_state::PodSummary;
use crate::runtime::cache::ObjectReader;

/// Returns whether the cluster is known to have several nodes. Pods on two nodes show that without any right on nodes.
pub(super) async fn has_several_nodes(reader: ObjectReader<'_>, pods: &[PodSummary]) -> bool {
    let nodes: Vec<&str> = pods.iter().map(|pod| &*pod.node).filter(|node| !node.is_empty()).collect();
    nodes.iter().any(|node| *node != nodes[0]) || (nodes.len() >= 3 && reader.count_nodes("").await > 1)
}

/// Returns the zones of the voters' nodes, by node; empty unless the cluster is known to have several zones. `key` is the
/// label with the zone.
pub(super) async fn zones(
    reader: ObjectReader<'_>,
    key: &str,
    pods: &[PodSummary],
) -> BTreeMap<String, String> {
    let placed = pods.iter().filter(|pod| pod.pool == Pool::Voters && !pod.node.is_empty());
    let nodes: Vec<&str> = placed.map(|pod| &*pod.node).collect();
    if nodes.len() < 3 { BTreeMap::new() } else { zones_of(reader, key, &nodes).await }
}

async fn zones_of(reader: ObjectReader<'_>, key: &str, nodes: &[&str]) -> BTreeMap<String, String> {
    let labels = join_all(nodes.iter().map(|node| reader.node_labels(node))).await;
    let zones = nodes
        .iter()
        .zip(labels)
        .filter_map(|(node, mut labels)| Some(((*node).to_owned(), labels.remove(key)?)));
    let zones: BTreeMap<String, String> = zones.collect();

    let Some(first) = zones.values().next() else { return zones };
    let has_several = zones.values().any(|zone| zone != first)
        || reader.count_nodes(&format!("{key},{key}!={first}")).await > 0;
    if has_several { zones } else { BTreeMap::new() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::mock::Mock;

    #[tokio::test]
    async fn zones_count_only_if_some_node_is_in_another_one() {
        let mock = Mock::start().await;
        let client = mock.client();
        let add_node = |name: &str, labels| {
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"labels": labels}});
            mock.put(&format!("/api/v1/nodes/{name}"), node);
        };
        let zones = async || zones_of(ObjectReader::from(&client), "rack", &["a", "b"]).await;

        add_node("a", json!({"rack": "1"}));
        add_node("b", json!({"rack": "1"}));
        add_node("unlabelled", json!({}));
        assert_eq!(zones().await, BTreeMap::new());

        add_node("c", json!({"rack": "2"}));
        assert_eq!(json!(zones().await), json!({"a": "1", "b": "1"}));
    }
}
