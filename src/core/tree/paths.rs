//! Conversion between paths and nodes.
//!
//! Invariants:
//! * a node has exactly one path: for children of the root, the parent's path is empty, not `/`.
//!
//! See also: which paths are valid (`base::path`), finding a node (`data_tree`).

use super::data_tree::ROOT;
use super::node::Node;
use quorate_base::path::last_slash;

/// Splits a path into parent path and name; `None` for the root and for invalid paths.
pub(super) fn split(path: &str) -> Option<(&str, &str)> {
    // For a child of the root the parent's path is empty. Accepting "/", too, would give the node a second path.
    let (parent, name) = path.split_at(last_slash(path)?);
    let name = &name[1..];
    (!name.is_empty() && parent != "/").then_some((parent, name))
}

/// Returns the path of a node; `/` for the root.
pub(super) fn path_by<'a>(number: u32, node_at: impl Fn(u32) -> &'a Node) -> String {
    let mut names = Vec::new();
    let mut number = number;
    while number != ROOT {
        let node = node_at(number);
        names.push(node.name());
        number = node.parent();
    }
    if names.is_empty() {
        return "/".to_owned();
    }

    let mut path = String::with_capacity(names.iter().map(|name| name.len() + 1).sum());
    for name in names.iter().rev() {
        path.push('/');
        path.push_str(name);
    }
    path
}
