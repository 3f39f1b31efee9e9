//! The number of nodes and the bytes of data in a subtree, and in its largest parts.

use std::cmp::Reverse;

use super::OnProgress;
use super::node::join;
use super::session::Ensemble;
use super::walk::{Detail, Walk};

/// The size of a node with all of its descendants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Size {
    pub path: String,
    pub nodes: u64,
    /// Bytes of data, without names.
    pub bytes: u64,
    /// Whether the node or a descendant is unreadable, so that the numbers are too low.
    pub is_incomplete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeOrder {
    Bytes,
    Nodes,
}

/// The parts of a subtree to report.
#[derive(Clone, Copy, Debug)]
pub struct SizeQuery {
    /// Levels below the top; 1 for its children.
    pub depth: usize,
    pub order: SizeOrder,
    /// Maximum number of parts.
    pub limit: usize,
}

#[derive(Clone, Debug)]
pub struct Sizes {
    pub total: Size,
    /// The largest parts, the largest one first.
    pub largest: Vec<Size>,
    /// Number of parts beyond the limit.
    pub omitted: usize,
    /// Nodes whose descendants are not counted, for lack of permission.
    pub unreadable: Vec<String>,
}

/// Measures the subtree at `path`. It reads stats and names, but no data.
pub async fn sizes(
    ensemble: &Ensemble,
    path: &str,
    query: SizeQuery,
    progress: OnProgress<'_>,
) -> anyhow::Result<Sizes> {
    let mut walk = Walk::open(ensemble, path, Detail::Stat).await?;
    let bytes = walk.top().await?.stat.data_length.unsigned_abs().into();
    let total = Size { path: path.to_owned(), nodes: 1, bytes, is_incomplete: false };
    let mut sizes = Sizes { total, largest: Vec::new(), omitted: 0, unreadable: Vec::new() };

    // The parts that contain the current node, one for each level.
    let mut parts: Vec<Size> = Vec::new();
    while let Some(node) = walk.next().await? {
        let depth = node.depth();
        if depth <= query.depth {
            sizes.largest.extend(parts.drain(depth - 1..));
            parts.push(Size { path: join(path, &node.path), nodes: 0, bytes: 0, is_incomplete: false });
        }
        for size in parts.iter_mut().chain([&mut sizes.total]) {
            size.nodes += 1;
            size.is_incomplete |= node.is_unreadable;
            size.bytes += u64::from(node.stat.data_length.unsigned_abs());
        }

        if node.is_unreadable {
            sizes.unreadable.push(join(path, &node.path));
        }

        // Drop the smaller parts regularly, so that memory depends on the limit and not on the size of the tree.
        if sizes.largest.len() > query.limit.saturating_mul(2) {
            sizes.keep_largest(query);
        }
        progress(usize::try_from(sizes.total.nodes).unwrap_or(usize::MAX));
    }

    sizes.largest.append(&mut parts);
    sizes.keep_largest(query);
    Ok(sizes)
}

impl Sizes {
    fn keep_largest(&mut self, query: SizeQuery) {
        let key = |size: &Size| match query.order {
            SizeOrder::Bytes => Reverse((size.bytes, size.nodes)),
            SizeOrder::Nodes => Reverse((size.nodes, size.bytes)),
        };
        self.largest.sort_by(|left, right| (key(left), &left.path).cmp(&(key(right), &right.path)));
        self.omitted += self.largest.len().saturating_sub(query.limit);
        self.largest.truncate(query.limit);
    }
}
