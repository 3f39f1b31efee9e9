//! The features that the nodes of a tree use, and that depend on settings of a server.
//!
//! Invariants:
//! * the scan takes no lock of the tree.
//!
//! See also: the view (`snapshot`), the comparison with the settings (`server::source_settings`).

use super::node::NodeKind;
use super::quota::{LIMITS, StatsTrack};
use super::snapshot::TreeSnapshot;
use crate::proto::Id;

#[derive(Clone, Debug, Default)]
pub struct TreeFeatures {
    /// The ids in all ACLs. One may occur several times.
    pub ids: Vec<Id>,
    pub has_ttl_nodes: bool,
    pub has_hard_quotas: bool,
    /// Size of the largest node's data.
    pub data_bytes_max: usize,
}

impl TreeSnapshot {
    /// Scans all nodes and ACLs.
    pub fn features(&self) -> TreeFeatures {
        let lists = self.view.acls.iter().filter_map(|(_, entry)| entry.list.as_deref());
        let ids = lists.flatten().map(|acl| acl.id.clone()).collect();
        let mut features = TreeFeatures { ids, ..TreeFeatures::default() };
        for (_, node) in self.view.nodes.iter() {
            let (fields, stat) = node.unpack();
            let data = fields.data.unwrap_or_default();
            features.data_bytes_max = features.data_bytes_max.max(data.len());
            features.has_ttl_nodes |= matches!(NodeKind::of_owner(stat.ephemeral_owner), NodeKind::Ttl(_));
            features.has_hard_quotas |=
                node.name() == LIMITS && StatsTrack::parse_leniently(data).has_hard_limit();
        }
        features
    }
}
