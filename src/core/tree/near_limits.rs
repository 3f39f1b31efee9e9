//! Finds the nodes that approach a limit at which their clients fail.
//!
//! Invariants:
//! * the scan takes no lock of the tree.
//!
//! See also: when it runs, and the warnings (`server::limit_monitor`).

use std::cmp::Reverse;

use super::data_tree::ROOT;
use super::listed_bytes;
use super::snapshot::TreeSnapshot;

/// The share of a limit from which a node is reported.
const NEAR_PERCENT: u64 = 80;
/// Number of nodes that are reported for each limit.
const REPORTED_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeLimit {
    /// The counter for the names of sequential children, which ends at 2^31-1.
    SequenceCounter,
    /// `jute.maxbuffer` for the data.
    Data,
    /// `jute.maxbuffer` for the list of the children.
    Children,
}

/// A node that has used most of a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NearLimit {
    pub limit: NodeLimit,
    pub path: String,
    pub percent: u64,
}

impl NodeLimit {
    pub const ALL: [NodeLimit; 3] = [NodeLimit::SequenceCounter, NodeLimit::Data, NodeLimit::Children];
}

impl TreeSnapshot {
    /// Returns the nodes that are closest to each limit. `frame_bytes_max` is `jute.maxbuffer`.
    pub fn near_limits(&self, frame_bytes_max: u32) -> Vec<NearLimit> {
        let nodes = &self.view.nodes;

        // A view has no lists of children, so their sizes are summed up from each node's parent.
        let mut list_bytes = vec![0u32; nodes.end() as usize];
        for (_, node) in nodes.iter().filter(|(number, _)| *number != ROOT) {
            let sum = &mut list_bytes[node.parent() as usize];
            *sum = sum.saturating_add(listed_bytes(node.name()) as u32);
        }

        // For each limit, the highest shares so far. A counter that has wrapped is above its limit.
        let mut highest: [Vec<(Reverse<u64>, u32)>; 3] = Default::default();
        let maxima = [i32::MAX.cast_unsigned(), frame_bytes_max, frame_bytes_max].map(u64::from);
        for (number, node) in nodes.iter() {
            let (fields, stat) = node.unpack();
            let data_bytes = fields.data.map_or(0, <[u8]>::len) as u64;
            let used = [stat.cversion.cast_unsigned().into(), data_bytes, list_bytes[number as usize].into()];
            for ((used, max), highest) in used.into_iter().zip(maxima).zip(&mut highest) {
                if used * 100 >= max * NEAR_PERCENT {
                    highest.push((Reverse(used * 100 / max), number));
                    highest.sort_unstable();
                    highest.truncate(REPORTED_MAX);
                }
            }
        }

        let found = NodeLimit::ALL
            .into_iter()
            .zip(highest)
            .flat_map(|(limit, nodes)| nodes.into_iter().map(move |node| (limit, node)));
        found
            .map(|(limit, (Reverse(percent), number))| NearLimit { limit, path: self.path(number), percent })
            .collect()
    }

    fn path(&self, number: u32) -> String {
        let ancestors = std::iter::successors(Some(number), |number| Some(self.node(*number).parent()));
        let mut names = Vec::from_iter(
            ancestors.take_while(|number| *number != ROOT).map(|number| self.node(number).name()),
        );
        names.reverse();
        format!("/{}", names.join("/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::StatPersisted;
    use crate::tree::Tree;
    use crate::tree::tables::acl_table::OPEN;

    #[test]
    fn counters_data_and_lists_are_reported_from_80_percent() {
        let mut tree = Tree::new();
        let mut add = |path: &str, data: &[u8], cversion| {
            tree.insert_at(path, OPEN, Some(data), &StatPersisted { cversion, ..StatPersisted::default() });
        };
        add("/below", &[0; 799], i32::MAX / 5 * 4);
        add("/below/queue", b"", i32::MAX / 10 * 9 + 9);
        add("/large", &[0; 800], 0);
        add("/wide", b"", 0);
        (100..220).for_each(|name| add(&format!("/wide/n{name}"), b"", 0));

        let found = tree.image().near_limits(1_000);
        assert_eq!(
            Vec::from_iter(found.iter().map(|near| (near.limit, near.path.as_str(), near.percent))),
            [
                (NodeLimit::SequenceCounter, "/below/queue", 90),
                (NodeLimit::Data, "/large", 80),
                (NodeLimit::Children, "/wide", 96)
            ]
        );
    }
}
