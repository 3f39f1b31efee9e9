//! Simulates what GitOps does to a resource, and the commands for promotions and restores.
//!
//! Invariants:
//! * a standby never starts without its source, as one of an earlier release would then be a second ensemble (`cluster`);
//! * retention never covers the backups of an ensemble that was deleted with its namespace;
//! * the passwords and the CA of clients stay the same as long as the namespace does.
//!
//! See also: the stories (`tests::manifests`).

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::{DataOrigin, World, desired};
use crate::certificates::Certificates;
use crate::crd::{EnsemblePhase, EnsembleStatus};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::backup_run::{BackupRun, RunState};
use crate::observe::observed_state::{ControlAnnotations, PlanState, PodSummary};
use crate::render::TEMPLATE_HASH;
use crate::status::{ALL_DISKS_LOST, condition};

/// The Secrets that clients depend on.
const CREDENTIALS: [&str; 2] = ["main-ca", "main-users"];

/// What has happened to the manifest and its namespace.
#[derive(Clone, Default)]
pub(in crate::plan::tests) struct ManifestHistory {
    /// Earlier specs, oldest first.
    specs: Vec<Value>,
    /// Number of times that the namespace was deleted.
    life: u32,
    /// The life in which a Job has first used an ensemble id, whose backups its retention covers.
    backup_owners: BTreeMap<String, u32>,
    pub(super) runs: Vec<BackupRun>,
    /// The data of the Secrets with credentials when the resource was last deleted.
    credentials: BTreeMap<ObjectKey, Value>,
    /// Whether every disk is lost, and no backup is restored yet.
    pub(in crate::plan::tests) has_lost_all: bool,
    /// The folder to restore from, if it is empty.
    pub(in crate::plan::tests) empty_folder: Option<String>,
}

impl World {
    /// Applies a spec, unless the API server rejects it.
    pub(super) fn replace_spec(&mut self, spec: Value) {
        let has = |spec: &Value, source: &str| spec.pointer(&format!("/bootstrap/{source}")).is_some();
        let stops_following = has(&self.spec, "follow") && !has(&spec, "follow");
        if stops_following && self.status.phase == EnsemblePhase::Bootstrapping
            || has(&spec, "follow") && has(&spec, "restore")
        {
            return self.say("the API server rejects the spec".to_owned());
        }
        self.manifests.specs.push(std::mem::replace(&mut self.spec, spec));
        self.desired = desired(&self.spec, &self.status, &self.defaults);
    }

    /// Replaces the value at a path of the spec. Null removes it.
    pub(in crate::plan::tests) fn set(&mut self, path: &str, value: &Value) {
        let patch = |value: &Value| path.rsplit('.').fold(value.clone(), |value, name| json!({name: value}));
        let mut spec = self.spec.clone();
        super::merge(&mut spec, patch(&Value::Null));
        super::merge(&mut spec, patch(value));
        self.replace_spec(spec);
    }

    /// Removes what an operator before 0.6 does not know from the identity, as its first write does.
    pub(in crate::plan::tests) fn forget_changes(&mut self) {
        self.identity.as_mut().expect("it was created").changes = None;
        let key = ObjectKey { kind: ObjectKind::Secret, name: "main-identity".to_owned() };
        self.objects.get_mut(&key).and_then(|secret| secret["data"].as_object_mut()?.remove("changes"));
    }

    /// Applies the spec before the last change again.
    pub(in crate::plan::tests) fn revert(&mut self) {
        if let Some(spec) = self.manifests.specs.pop() {
            self.replace_spec(spec);
        }
    }

    /// Deletes the resource with everything that it owns, and applies it again.
    pub(in crate::plan::tests) fn recreate_resource(&mut self) {
        // Without the Secret, an administrator has to confirm whose disks these are.
        if self.identity.is_none() {
            return;
        }
        let secrets = self.objects.iter().filter(|(key, _)| CREDENTIALS.contains(&key.name.as_str()));
        self.manifests.credentials =
            secrets.map(|(key, secret)| (key.clone(), secret["data"].clone())).collect();

        // Objects that have lost their owner would stay, and be adopted.
        let is_orphan = |object: &Value| object["metadata"]["ownerReferences"].get(0).is_none();
        let may_stay =
            |key: &ObjectKey| [ObjectKind::Secret, ObjectKind::PersistentVolumeClaim].contains(&key.kind);
        self.objects.retain(|key, object| may_stay(key) && is_orphan(object));
        self.edited.retain(|key| self.objects.contains_key(key));
        let Certificates { authorities, pair, guests } = std::mem::take(&mut self.certificates);
        let stays = |name: &str| self.objects.keys().any(|key| key.name == name);
        self.certificates = Certificates {
            authorities: if stays("main-ca") { authorities } else { Default::default() },
            pair: if stays("main-tls") { pair } else { Default::default() },
            guests: if stays("main-guest") { guests } else { Default::default() },
        };

        self.sets.clear();
        self.pods.clear();
        self.manifests.runs.clear();
        self.leader = None;
        self.orders =
            ControlAnnotations { copy_of: self.orders.copy_of.take(), ..ControlAnnotations::default() };
        (self.status, self.memory) = (EnsembleStatus::default(), PlanState::default());
        self.forget_past();
    }

    /// Deletes the namespace, and applies the manifest again. Only the backups stay.
    pub(in crate::plan::tests) fn recreate_namespace(&mut self) {
        let old = std::mem::replace(self, World::new());
        (self.now_ms, self.made, self.nodes) = (old.now_ms + 1_000, old.made, old.nodes);
        (self.hostility, self.trace, self.spec, self.desired) =
            (old.hostility, old.trace, old.spec, old.desired);
        let ManifestHistory { specs, life, backup_owners, .. } = old.manifests;
        self.manifests =
            ManifestHistory { specs, life: life + 1, backup_owners, ..ManifestHistory::default() };
        self.forget_past();
    }

    /// Promotes the standbys, if every member is one.
    pub(in crate::plan::tests) fn promote(&mut self) {
        let is_standby = |id| self.disks.get(id).is_some_and(|disk| disk.origin == DataOrigin::Source);
        if !self.members.members.is_empty() && self.members.members.keys().all(is_standby) {
            self.disks.values_mut().for_each(|disk| disk.origin = DataOrigin::Own);
            self.say("the standbys are promoted".to_owned());
        }
    }

    /// Empties every disk of an ensemble that has elected its first leader.
    pub(in crate::plan::tests) fn lose_all_disks(&mut self) {
        self.disks.clear();
        self.pods.clear();
        (self.leader, self.manifests.has_lost_all) = (None, true);
    }

    /// Returns whether the ensemble has its data, or may begin without any.
    pub(super) fn has_data(&self) -> bool {
        !self.manifests.has_lost_all || self.leader.is_some()
    }

    /// Runs `kubectl quorate restore`, which the status must have recommended.
    pub(in crate::plan::tests) fn restore(&mut self) {
        let disks = condition(&self.status, "DisksComplete").expect("every status has it");
        assert_eq!(disks.reason, ALL_DISKS_LOST, "{}", self.trace);
        assert!(disks.message.contains("`kubectl quorate restore -n coord main`"), "{}", disks.message);
        self.orders.restore =
            Some((self.status.members[0].incarnation.clone(), "s3://backups/main".to_owned()));
        self.spec("{bootstrap: {follow: null, restore: {from: {s3: {url: 's3://backups/main', credentialsSecret: aws}}}}}");
    }

    /// Returns the source of data that the settings of a pod name.
    pub(in crate::plan::tests) fn origin_in_settings(&self, pod: &PodSummary) -> DataOrigin {
        match self.file_of(pod) {
            text if text.contains("\nquorate.follow=") => DataOrigin::Source,
            text if text.contains("\nquorate.restore=") => DataOrigin::Backup,
            _ => DataOrigin::Own,
        }
    }

    /// Runs a Job, whose retention deletes backups with its ensemble id.
    pub(super) fn take_backup(&mut self, job: &Value) {
        let variables = job["spec"]["template"]["spec"]["containers"][0]["env"].as_array().expect("a list");
        let id = variables.iter().find(|variable| variable["name"] == "QUORATE_BACKUP_ENSEMBLE");
        let id = id.expect("without an id, retention covers every backup")["value"].to_string();
        let life = self.manifests.life;
        assert_eq!(
            *self.manifests.backup_owners.entry(id).or_insert(life),
            life,
            "deletes another's backups"
        );

        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        self.manifests.runs.push(BackupRun {
            name: text(&job["metadata"]["name"]),
            uid: String::new(),
            created_ms: self.now_ms,
            template_hash: text(&job["metadata"]["annotations"][TEMPLATE_HASH]),
            is_active: false,
            state: RunState::Succeeded(Timestamp::from_millisecond(self.now_ms).expect("a time"), None),
        });
        self.say("a backup is taken".to_owned());
    }

    pub(super) fn check_credentials(&self) {
        for (key, data) in &self.manifests.credentials {
            let current = self.objects.get(key).map(|secret| &secret["data"]);
            assert!(current == Some(data), "clients are locked out: {key} has changed\n{}", self.trace);
        }
    }
}
