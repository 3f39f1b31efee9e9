//! Decides from the tree what an order for a tenant writes next.
//!
//! Invariants:
//! * each write of an entry raises the version of their parent, so a step fails if any tenant has changed since it was
//!   planned;
//! * a node that was planted in the place of an entry is deleted, and never sealed;
//! * a tenant's data is deleted only while everybody is shut out, and its entry last;
//! * a fence is lifted only by an order to open or to delete its data.

use hyper::StatusCode;
use serde_json::json;

use super::{Refusal, conflict, invalid};
use quorate_api::refusal::KnownRefusal;
use quorate_api::tenant::{TenantChange, TenantMode, TenantRemoval, TenantSpec};
use quorate_base::Zxid;
use quorate_core::proto::{Acl, Stat};
use quorate_core::tree::tenant::{TENANTS_PATH, is_sealed, is_within, seal, validate_name, validate_spec};
use quorate_core::tree::{NodeKind, Tree};

/// Size of a batch of deletes, which delays the writes of other clients.
const BATCH_BYTES: usize = 32 << 10;
/// Size of a delete in a multi, without its path.
const DELETE_BYTES: usize = 17;
/// Size of a batch without its deletes: the headers, and the check of the parent.
const BATCH_OVERHEAD_BYTES: usize = 34 + TENANTS_PATH.len();

pub(super) enum Order {
    Change(TenantChange),
    Remove(TenantRemoval),
}

/// One operation of a multi.
pub(super) enum Write {
    Create { path: String, data: String, acl: Vec<Acl> },
    SetData { path: String, data: String, version: i32 },
    Check { path: String, version: i32 },
    Delete { path: String },
}

pub(super) enum Step {
    /// Replaces the ACL of the entries' parent, which a multi cannot do.
    SealParent,
    /// A multi after which more steps follow.
    Prepare(Vec<Write>),
    Finish(Vec<Write>),
}

/// An order in progress.
pub(super) struct Planner {
    name: String,
    entry_path: String,
    order: Order,
    frame_bytes_max: usize,
    /// The txn that created the entry. A tenant that is removed and added again meanwhile may have the same version.
    created: Option<Zxid>,
}

/// A tenant in the tree.
struct Entry<'a> {
    spec: &'a TenantSpec,
    stat: Stat,
}

impl Planner {
    /// Validates an order as far as that needs no tree.
    pub(super) fn new(name: &str, order: Order, frame_bytes_max: usize) -> Result<Planner, Refusal> {
        validate_name(name).map_err(invalid)?;
        if let Order::Change(change) = &order {
            validate_spec(&change.spec).map_err(invalid)?;
        }
        if let Order::Remove(TenantRemoval { deletes_data: true, opens_data: true, .. }) = order {
            return Err(invalid("a removal either deletes the data or opens it"));
        }
        let entry_path = format!("{TENANTS_PATH}/{name}");
        Ok(Planner { name: name.to_owned(), entry_path, order, frame_bytes_max, created: None })
    }

    pub(super) fn next_step(&mut self, tree: &Tree) -> Result<Step, Refusal> {
        let tenant = tree.tenants().specs().find(|(name, _)| *name == self.name);
        let entry = tenant
            .zip(tree.node(&self.entry_path))
            .map(|((_, spec), node)| Entry { spec, stat: node.stat() });
        if let Some(Entry { stat, .. }) = &entry
            && *self.created.get_or_insert(stat.czxid) != stat.czxid
        {
            return Err(self.outdated());
        }

        match (&self.order, entry) {
            (Order::Change(change), None) if change.version.is_none() => self.add(tree, change),
            (Order::Change(_), None) => Err(conflict(format!("there is no tenant {}", self.name))),
            (Order::Change(change), Some(entry)) => self.change(tree, change, &entry),
            (Order::Remove(removal), Some(entry)) => self.remove(tree, *removal, &entry),
            (Order::Remove(_), None) => {
                Err((StatusCode::NOT_FOUND, format!("there is no tenant {}", self.name)))
            }
        }
    }

    fn add(&self, tree: &Tree, change: &TenantChange) -> Result<Step, Refusal> {
        let path = &change.spec.path;
        let overlaps = |other: &str| is_within(path, other) || is_within(other, path);
        if let Some((name, other)) = tree.tenants().specs().find(|(_, other)| overlaps(&other.path)) {
            return Err(conflict(format!("{path} overlaps {}, the path of the tenant {name}", other.path)));
        }

        let mut writes = vec![raise_parent_version(tree)];
        writes.extend(create_path(tree, path)?);
        if !change.adopts_data && tree.node(path).is_some() {
            return Err(conflict(KnownRefusal::PathExists(path.clone()).to_string()));
        }

        // While tenants were off, any client could create these nodes.
        if let Some(step) = self.prepare_parent(tree) {
            return Ok(step);
        }
        if tree.node(&self.entry_path).is_some() {
            return Ok(self.delete_batch(tree, &self.entry_path));
        }

        writes.push(Write::Create {
            path: self.entry_path.clone(),
            data: json!(change.spec).to_string(),
            acl: seal(),
        });
        Ok(Step::Finish(writes))
    }

    fn change(&self, tree: &Tree, change: &TenantChange, entry: &Entry<'_>) -> Result<Step, Refusal> {
        match change.version {
            None => return Err(conflict(format!("the name {} is taken by a tenant", self.name))),
            Some(version) if version != entry.stat.version => return Err(self.outdated()),
            Some(_) => {}
        }
        if change.spec.path != entry.spec.path {
            return Err(invalid(format!("the path of a tenant cannot change; it is {}", entry.spec.path)));
        }

        let mut writes = vec![raise_parent_version(tree)];
        writes.extend(create_path(tree, &entry.spec.path)?);
        writes.push(self.set_entry(entry, &change.spec));
        Ok(self.prepare_parent(tree).unwrap_or(Step::Finish(writes)))
    }

    fn remove(&self, tree: &Tree, removal: TenantRemoval, entry: &Entry<'_>) -> Result<Step, Refusal> {
        // A fence in the mode `report` has refused nobody, and closing it would lock out live clients.
        let keeps_fence = !removal.opens_data && entry.spec.mode == TenantMode::Enforce;
        let (must_close, is_closed) = (removal.deletes_data || keeps_fence, entry.spec.is_closed());

        // The step that closes the entry raises the version itself.
        let has_begun = must_close && is_closed && entry.stat.version == removal.version.wrapping_add(1);
        if entry.stat.version != removal.version && !has_begun {
            return Err(self.outdated());
        }

        // Even an empty path stays closed: without the fence, anybody could write there.
        let node = tree.node(&entry.spec.path);
        let child = tree.node(&self.entry_path).and_then(|node| node.children().next());
        Ok(if must_close && !is_closed {
            let writes = vec![raise_parent_version(tree), self.set_entry(entry, &entry.spec.to_closed())];
            self.prepare_parent(tree).unwrap_or(Step::Prepare(writes))
        } else if removal.deletes_data && node.is_some() {
            self.delete_batch(tree, &entry.spec.path)
        } else if keeps_fence && node.is_some() {
            Step::Finish(vec![Write::Check { path: self.entry_path.clone(), version: entry.stat.version }])
        } else if let Some(child) = child {
            self.delete_batch(tree, &format!("{}/{child}", self.entry_path))
        } else {
            Step::Finish(vec![raise_parent_version(tree), Write::Delete { path: self.entry_path.clone() }])
        })
    }

    /// Returns the next step towards a persistent and sealed parent of the entries; `None` if there is one.
    fn prepare_parent(&self, tree: &Tree) -> Option<Step> {
        match tree.node(TENANTS_PATH) {
            None => Some(Step::Prepare(vec![create_empty(TENANTS_PATH, seal())])),
            Some(parent) if parent.kind() != NodeKind::Persistent => {
                Some(self.delete_batch(tree, TENANTS_PATH))
            }
            Some(parent) => (!is_sealed(parent.acl())).then_some(Step::SealParent),
        }
    }

    /// Deletes the first nodes at and below `root`, children before their parents.
    fn delete_batch(&self, tree: &Tree, root: &str) -> Step {
        let children = |path: &str| tree.node(path).map(|node| (path.len(), node.children()));
        let (mut path, mut stack) = (root.to_owned(), Vec::from_iter(children(root)));
        let (mut writes, mut bytes) = (Vec::new(), BATCH_OVERHEAD_BYTES);

        while let Some((length, names)) = stack.last_mut() {
            path.truncate(*length);
            if let Some(name) = names.next() {
                path.extend(["/", name]);
                stack.extend(children(&path));
                continue;
            }

            let with_delete = bytes + DELETE_BYTES + path.len();
            if !writes.is_empty() && with_delete > BATCH_BYTES.min(self.frame_bytes_max) {
                break;
            }
            bytes = with_delete;
            writes.push(Write::Delete { path: path.clone() });
            stack.pop();
        }

        // A path that fills a whole request leaves no room for the check, and must not block the removal.
        if bytes <= self.frame_bytes_max {
            writes.insert(0, Write::Check { path: TENANTS_PATH.to_owned(), version: parent_version(tree) });
        }
        Step::Prepare(writes)
    }

    fn set_entry(&self, entry: &Entry<'_>, spec: &TenantSpec) -> Write {
        Write::SetData {
            path: self.entry_path.clone(),
            data: json!(spec).to_string(),
            version: entry.stat.version,
        }
    }

    fn outdated(&self) -> Refusal {
        conflict(format!("the tenant {} has changed meanwhile; try again", self.name))
    }
}

fn parent_version(tree: &Tree) -> i32 {
    tree.node(TENANTS_PATH).map_or(0, |parent| parent.stat().version)
}

fn raise_parent_version(tree: &Tree) -> Write {
    Write::SetData { path: TENANTS_PATH.to_owned(), data: String::new(), version: parent_version(tree) }
}

fn create_empty(path: &str, acl: Vec<Acl>) -> Write {
    Write::Create { path: path.to_owned(), data: String::new(), acl }
}

/// Creates what is missing of a tenant's path. The fence protects the node itself, but not its ancestors.
fn create_path(tree: &Tree, path: &str) -> Result<Vec<Write>, Refusal> {
    let mut writes = Vec::new();
    for ancestor in path.match_indices('/').skip(1).map(|(at, _)| &path[..at]) {
        match tree.node(ancestor).map(|node| node.kind()) {
            None => writes.push(create_empty(ancestor, Acl::read_only())),
            Some(NodeKind::Ephemeral(_)) => return Err(conflict(format!("{ancestor} is ephemeral"))),
            Some(NodeKind::Persistent | NodeKind::Container | NodeKind::Ttl(_)) => {}
        }
    }

    match tree.node(path).map(|node| node.kind()) {
        None => writes.push(create_empty(path, Acl::open())),
        Some(NodeKind::Persistent) => {}
        Some(NodeKind::Ephemeral(_) | NodeKind::Container | NodeKind::Ttl(_)) => {
            return Err(conflict(format!(
                "{path} is ephemeral, a container or has a TTL; a tenant needs a persistent node"
            )));
        }
    }
    Ok(writes)
}
