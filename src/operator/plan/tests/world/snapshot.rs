//! Describes an ensemble as its users meet it, so that two worlds can be compared.
//!
//! The description lacks what depends on the past by design: ids, keys, versions and hashes, the mark of a restart, and the
//! Secrets, ServiceAccount and retained PVCs that nothing uses any more.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::World;
use crate::base::settings::ZooCfg;
use crate::certificates::TlsSecret;
use crate::object::{APPLIED_HASH, ObjectKind};
use crate::observe::observed_state::PvcUsage;
use crate::render::{self, MOVING_VOLUMES, RESTART_AT, STABLE_TEMPLATE, TEMPLATE_HASH};

/// Values by their paths.
pub(in crate::plan::tests) type Snapshot = BTreeMap<String, String>;

impl World {
    pub(in crate::plan::tests) fn snapshot(&self) -> Snapshot {
        let mut all = json!({"members": self.members.lines(), "hasLeader": self.leader.is_some()});
        let claims = || self.claims.values().filter(|claim| claim.attachment == PvcUsage::InUse);
        for claim in claims() {
            all["volumes"][&claim.name] = json!({"class": claim.class, "size": claim.capacity});
        }

        for (key, object) in &self.objects {
            let mut object = object.clone();
            match key.kind {
                ObjectKind::Secret if !self.is_in_use(&key.name) => continue,
                ObjectKind::ServiceAccount if !self.needs_account() => continue,
                ObjectKind::PersistentVolumeClaim if claims().all(|claim| claim.name != key.name) => continue,
                ObjectKind::Secret => object["data"] = Value::Null,
                _ => {}
            }
            // Each file and the CAs are compared where they are used.
            for data in object["data"].as_object_mut().into_iter() {
                data.retain(|name, _| !name.ends_with(".cfg") && name != "caCertificate");
            }
            object["metadata"]["resourceVersion"] = Value::Null;
            all["objects"][key.to_string()] = object;
        }

        for pod in &self.pods {
            let server = self.servers.get(&pod.uid).map(|server| {
                let settings = ZooCfg::parse(&server.settings).expect("a plan writes what can be read");
                json!({
                    "settings": settings.values(),
                    "plainPort": format!("{:?}", server.plain_port()),
                    "certificate": server.pair.as_ref().map(|pair| self.describe(pair)),
                })
            });
            let template = json!(self.placements[&pod.uid].template);
            all["pods"][&pod.name] =
                json!({"template": template, "server": server, "isReady": pod.ready_since_ms.is_some()});
        }
        for (_, has_tls) in self.servers.values().filter_map(|server| server.link) {
            all["links"][if has_tls { "tls" } else { "plain" }] = json!(true);
        }

        let mut snapshot = Snapshot::new();
        flatten(String::new(), &all, &mut snapshot);
        snapshot.values_mut().for_each(|value| *value = value.replace(&self.ensemble_id, "ID"));
        snapshot
    }

    /// Returns whether pods use the ServiceAccount, which the operator has no right to delete.
    fn needs_account(&self) -> bool {
        self.desired.workload.application().is_none() || self.desired.spec.backup.is_some()
    }

    /// Returns whether pods or the operator use a Secret, which the operator has no right to delete.
    fn is_in_use(&self, secret: &str) -> bool {
        let mounts = |name: &str| {
            let templates = self.pods.iter().map(|pod| json!(self.placements[&pod.uid].template).to_string());
            templates.into_iter().any(|template| template.contains(&format!("\"{name}\"")))
        };
        match secret {
            "main-ca" => mounts("main-tls"),
            "main-guest" => mounts("main-tls") && self.status.tls.phase.to_string() != "Disabled",
            _ => mounts(secret) || secret == render::backup_name(&self.desired),
        }
    }

    fn describe(&self, pair: &TlsSecret) -> Value {
        json!({
            "names": pair.names,
            "daysLeft": (pair.until_ms - self.now_ms) / 86_400_000,
            "isPublished": self.client_trust.is_empty() || self.client_trust.contains_key(&pair.issuer),
        })
    }
}

fn flatten(path: String, value: &Value, snapshot: &mut Snapshot) {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            for (name, value) in fields {
                if [APPLIED_HASH, TEMPLATE_HASH, RESTART_AT, MOVING_VOLUMES].contains(&name.as_str()) {
                    continue;
                }
                let text = value.as_str().filter(|_| name == STABLE_TEMPLATE);
                let template: Option<Value> =
                    text.map(|text| serde_json::from_str(text).expect("a template is JSON"));
                flatten(format!("{path}/{name}"), template.as_ref().unwrap_or(value), snapshot);
            }
        }
        Value::Array(values) => {
            values
                .iter()
                .enumerate()
                .for_each(|(at, value)| flatten(format!("{path}/{at}"), value, snapshot));
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            drop(snapshot.insert(path, value.to_string()))
        }
    }
}
