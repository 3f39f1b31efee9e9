//! Stores objects in memory, with the API server's rules for writes.
//!
//! In: a [`Target`] and a write. Out: the stored object, or an [`ApiStatus`].
//!
//! Invariants:
//! * uid and `resourceVersion` in a write are preconditions, and a write that does not meet them changes nothing;
//! * a status is written only by its subresource.
//!
//! See also: HTTP (the module above).

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::merge;
use super::target::{Target, selects};

/// Objects by their paths.
#[derive(Default)]
pub struct Store {
    objects: BTreeMap<String, Value>,
    /// The last apply of each field manager, by path with subresource and manager.
    applied: BTreeMap<(String, String), Value>,
    version: u64,
    changes: Vec<Change>,
}

struct Change {
    version: u64,
    kind: &'static str,
    path: String,
    object: Value,
}

/// The type of a patch.
pub enum Write {
    /// A JSON merge patch.
    Merge,
    /// Server-side apply.
    Apply { manager: String },
}

/// A Kubernetes Status that reports an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiStatus {
    /// The HTTP status.
    pub code: u16,
    /// Reason such as `Forbidden`.
    pub reason: String,
    /// Message for users.
    pub message: String,
}

impl ApiStatus {
    pub fn new(code: u16, reason: &str, message: impl Into<String>) -> ApiStatus {
        ApiStatus { code, reason: reason.to_owned(), message: message.into() }
    }

    /// Returns the Status as the API server sends it.
    pub fn to_json(&self) -> Value {
        json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "code": self.code, "reason": self.reason, "message": self.message,
        })
    }

    fn not_found(target: &Target) -> ApiStatus {
        ApiStatus::new(404, "NotFound", format!("{} {:?} not found", target.resource, target.name))
    }

    fn conflict(target: &Target, cause: &str) -> ApiStatus {
        let message =
            format!("Operation cannot be fulfilled on {} {:?}: {cause}", target.resource, target.name);
        ApiStatus::new(409, "Conflict", message)
    }
}

impl Store {
    /// The newest resource version.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the paths of all objects.
    pub fn paths(&self) -> Vec<String> {
        self.objects.keys().cloned().collect()
    }

    pub fn get(&self, target: &Target) -> Option<&Value> {
        self.objects.get(&target.path)
    }

    /// Returns an object, or the Status for a missing one.
    pub fn read(&self, target: &Target) -> Result<&Value, ApiStatus> {
        self.get(target).ok_or_else(|| ApiStatus::not_found(target))
    }

    /// Stores an object, and adds the metadata that the server sets.
    pub fn put(&mut self, target: &Target, object: Value) -> Value {
        let old = self.objects.get(&target.path).cloned();
        self.store(target, old, object)
    }

    /// Removes an object, regardless of finalizers.
    pub fn remove(&mut self, target: &Target) {
        if let Some(object) = self.objects.remove(&target.path) {
            self.applied
                .retain(|(path, _), _| *path != target.path && *path != format!("{}/status", target.path));
            self.record("DELETED", target, object);
        }
    }

    /// Lists the objects of a target that match the selector.
    pub fn list(&self, target: &Target, selector: &str, shape: impl Fn(&Value) -> Value) -> Value {
        let items = self
            .objects
            .iter()
            .filter(|(path, object)| target.covers(&Target::parse(path)) && selects(selector, object));
        let items: Vec<Value> = items.map(|(_, object)| shape(object)).collect();
        json!({
            "kind": "List", "apiVersion": "v1",
            "metadata": {"resourceVersion": self.version.to_string()}, "items": items,
        })
    }

    /// Returns the watch events after the version `from`.
    pub fn events(
        &self,
        target: &Target,
        selector: &str,
        from: u64,
        shape: impl Fn(&Value) -> Value,
    ) -> Vec<Value> {
        let changes = self.changes.iter().filter(|change| {
            change.version > from
                && target.covers(&Target::parse(&change.path))
                && selects(selector, &change.object)
        });
        changes.map(|change| json!({"type": change.kind, "object": shape(&change.object)})).collect()
    }

    /// POST.
    pub fn create(&mut self, target: &Target, mut object: Value) -> Result<Value, ApiStatus> {
        let given = object["metadata"]["name"].as_str().map(str::to_owned);
        let prefix = object["metadata"]["generateName"].as_str().unwrap_or_default();
        let name = given.unwrap_or_else(|| format!("{prefix}{}", self.version + 1));
        object["metadata"]["name"] = json!(name);
        let target = Target::parse(&format!("{}/{name}", target.path));
        if self.objects.contains_key(&target.path) {
            let message = format!("{} {name:?} already exists", target.resource);
            return Err(ApiStatus::new(409, "AlreadyExists", message));
        }
        merge::remove(&mut object, "/status");
        Ok(self.store(&target, None, object))
    }

    /// POST of a pod's eviction, without disruption budgets.
    pub fn evict(
        &mut self,
        target: &Target,
        eviction: &Value,
        dry_run: Option<&str>,
    ) -> Result<Value, ApiStatus> {
        match dry_run {
            Some(_) => self.read(target).cloned(),
            None => self.delete(target, &eviction["deleteOptions"]),
        }
    }

    /// PUT.
    pub fn replace(&mut self, target: &Target, mut object: Value) -> Result<Value, ApiStatus> {
        let old = self.read(target)?.clone();
        check(target, &old, &object["metadata"])?;
        if target.subresource.is_some() {
            let status = object["status"].take();
            object = old.clone();
            object["status"] = status;
        } else {
            restore_status(&old, &mut object);
        }
        Ok(self.store(target, Some(old), object))
    }

    /// PATCH.
    pub fn patch(&mut self, target: &Target, patch: &Value, write: &Write) -> Result<Value, ApiStatus> {
        let old = self.objects.get(&target.path).cloned();
        match &old {
            Some(old) => check(target, old, &patch["metadata"])?,
            None => match write {
                Write::Apply { .. } if target.subresource.is_none() => {
                    if let Some(uid) = patch["metadata"]["uid"].as_str() {
                        let cause = format!(
                            "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
                        );
                        return Err(ApiStatus::conflict(target, &cause));
                    }
                }
                Write::Apply { .. } | Write::Merge => return Err(ApiStatus::not_found(target)),
            },
        }

        let mut patch = patch.clone();
        let subresource = target.subresource.as_ref().map(|name| format!("/{name}")).unwrap_or_default();
        if subresource.is_empty() {
            merge::remove(&mut patch, "/status");
        } else {
            patch = json!({"status": patch["status"]});
        }

        let mut object = old.clone().unwrap_or_else(|| json!({}));
        match write {
            Write::Merge => merge::merge(&mut object, &patch),
            Write::Apply { manager } => {
                let place = (format!("{}{subresource}", target.path), manager.clone());
                let before = self.applied.insert(place, patch.clone()).unwrap_or_default();
                merge::apply(&mut object, &before, &patch);
            }
        }
        Ok(self.store(target, old, object))
    }

    /// DELETE. An object with finalizers only gets a deletion timestamp.
    pub fn delete(&mut self, target: &Target, options: &Value) -> Result<Value, ApiStatus> {
        let mut object = self.read(target)?.clone();
        check(target, &object, &options["preconditions"])?;
        let finalizers = object["metadata"]["finalizers"].as_array().map_or(0, Vec::len);
        if finalizers == 0 {
            self.remove(target);
        } else {
            let old = object.clone();
            object["metadata"]["deletionTimestamp"] = json!(now());
            object = self.store(target, Some(old), object);
        }
        Ok(object)
    }

    /// Sets the metadata of the server, stores the object and records the change.
    fn store(&mut self, target: &Target, old: Option<Value>, mut object: Value) -> Value {
        let meta = old.as_ref().map(|old| old["metadata"].clone()).unwrap_or_default();
        object["metadata"]["name"] = json!(target.name);
        if let Some(namespace) = &target.namespace {
            object["metadata"]["namespace"] = json!(namespace);
        }
        for (field, first) in [
            ("uid", json!(format!("uid-{}", self.version + 1))),
            ("creationTimestamp", json!(now())),
            ("generation", json!(1)),
            ("resourceVersion", json!("0")),
        ] {
            let given = object["metadata"][field].take();
            object["metadata"][field] = match (&meta[field], given) {
                // A test may choose the uid and the time of an object.
                (Value::Null, Value::Null) => first,
                (Value::Null, given) => given,
                (known, _) => known.clone(),
            };
        }

        if old.as_ref() == Some(&object) {
            return object;
        }
        if old.as_ref().is_some_and(|old| content(old) != content(&object)) {
            let generation = meta["generation"].as_i64().unwrap_or(0);
            object["metadata"]["generation"] = json!(generation + 1);
        }

        object["metadata"]["resourceVersion"] = json!((self.version + 1).to_string());
        self.objects.insert(target.path.clone(), object.clone());
        self.record(if old.is_some() { "MODIFIED" } else { "ADDED" }, target, object.clone());
        object
    }

    fn record(&mut self, kind: &'static str, target: &Target, mut object: Value) {
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.changes.push(Change { version: self.version, kind, path: target.path.clone(), object });
    }
}

/// Checks the preconditions uid and `resourceVersion`, if present, against the stored object.
fn check(target: &Target, object: &Value, wanted: &Value) -> Result<(), ApiStatus> {
    for (field, title) in [("uid", "UID"), ("resourceVersion", "ResourceVersion")] {
        let (wanted, found) = (wanted[field].as_str(), object["metadata"][field].as_str());
        if let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty() && Some(*wanted) != found) {
            let found = found.unwrap_or_default();
            let cause = format!(
                "Precondition failed: {title} in precondition: {wanted}, {title} in object meta: {found}"
            );
            return Err(ApiStatus::conflict(target, &cause));
        }
    }
    Ok(())
}

/// Returns the part of an object whose changes increase the generation.
fn content(object: &Value) -> Value {
    let mut object = object.clone();
    merge::remove(&mut object, "/metadata");
    merge::remove(&mut object, "/status");
    object
}

fn restore_status(old: &Value, object: &mut Value) {
    merge::remove(object, "/status");
    if let Some(status) = old.get("status") {
        object["status"] = status.clone();
    }
}

fn now() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
