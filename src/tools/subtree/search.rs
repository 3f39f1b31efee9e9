//! Finds the nodes of a subtree by name, data, age, size and owner.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_core::proto::Stat;

use super::OnProgress;
use super::encoding::unpack_gzip;
use super::node::{Node, join};
use super::session::Ensemble;
use super::walk::{Detail, Walk};

/// Conditions that a node must all meet. The default matches every node.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// A pattern for the whole name, in which `*` is any text and `?` any character.
    pub name: Option<String>,
    /// Bytes that the data contains, as it is or after unpacking gzip.
    pub data: Option<Vec<u8>>,
    /// Limits of the time of the last change of the data, in ms since 1970.
    pub modified_before: Option<i64>,
    pub modified_after: Option<i64>,
    /// Exclusive limits of the bytes of data.
    pub larger: Option<u64>,
    pub smaller: Option<u64>,
    pub owners: Option<Owners>,
}

/// The sessions whose ephemeral nodes match.
#[derive(Clone, Debug)]
pub enum Owners {
    Any,
    Sessions(BTreeSet<i64>),
}

/// Calls `visit` with the path and the stat of each match, until it breaks. Returns the nodes that could not be
/// searched for lack of permission.
pub async fn find(
    ensemble: &Ensemble,
    path: &str,
    filter: &Filter,
    visit: &mut (dyn FnMut(String, &Stat) -> ControlFlow<()> + Send),
    progress: OnProgress<'_>,
) -> anyhow::Result<Vec<String>> {
    let detail = if filter.data.is_some() { Detail::Data } else { Detail::Stat };
    let mut walk = Walk::open(ensemble, path, detail).await?;
    let (mut next, mut unreadable, mut count) = (Some(walk.top().await?), Vec::new(), 0);

    while let Some(node) = next {
        let path = join(path, &node.path);
        if node.is_unreadable {
            unreadable.push(path);
        } else if filter.matches(&path, &node) && visit(path, &node.stat).is_break() {
            // Closing empties the walk, which ends the loop.
            walk.close().await;
        }
        count += 1;
        progress(count);
        next = walk.next().await?;
    }
    Ok(unreadable)
}

impl Filter {
    fn matches(&self, path: &str, node: &Node) -> bool {
        let Stat { mtime, data_length, ephemeral_owner, .. } = node.stat;
        let (bytes, data) = (u64::from(data_length.unsigned_abs()), node.data.as_deref().unwrap_or_default());
        let name = path.rsplit('/').next().unwrap_or_default();
        let is_owner = |owners: &Owners| match owners {
            Owners::Any => node.is_ephemeral(),
            Owners::Sessions(sessions) => sessions.contains(&ephemeral_owner),
        };

        self.modified_before.is_none_or(|time| mtime < time)
            && self.modified_after.is_none_or(|time| mtime > time)
            && self.larger.is_none_or(|limit| bytes > limit)
            && self.smaller.is_none_or(|limit| bytes < limit)
            && self.owners.as_ref().is_none_or(is_owner)
            && self.name.as_ref().is_none_or(|pattern| matches_pattern(pattern, name))
            && self.data.as_ref().is_none_or(|part| contains(data, part))
    }
}

fn contains(data: &[u8], part: &[u8]) -> bool {
    let has_part = |data: &[u8]| memchr::memmem::find(data, part).is_some();
    has_part(data) || unpack_gzip(data).is_some_and(|unpacked| has_part(&unpacked.data))
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    let (mut pattern, mut name) = (pattern.chars(), name.chars());

    // After a mismatch the last `*` takes one more character. Earlier ones need no retry.
    let mut retry = None;
    loop {
        match pattern.next() {
            Some('*') => retry = Some((pattern.clone(), name.clone())),
            expected => match (expected, name.next()) {
                (None, None) => return true,
                (Some(expected), Some(found)) if expected == '?' || expected == found => {}
                _ => {
                    let Some((after_star, rest)) = &mut retry else { return false };
                    if rest.next().is_none() {
                        return false;
                    }
                    (pattern, name) = (after_star.clone(), rest.clone());
                }
            },
        }
    }
}
