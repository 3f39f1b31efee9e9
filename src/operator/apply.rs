//! Executes the actions of a plan: all writes of a reconcile, except the status and events.
//!
//! Invariants:
//! * objects are written by server-side apply with one field manager, and only the fields that the operator manages;
//! * the API server rejects a write if the observed object was replaced, or created in the meantime;
//! * an object is deleted only if its uid was observed, a new plan confirms the deletion, and the lease is held.
//!
//! See also: which actions (`plan`), restarts of pods (`pods`).

mod pods;
pub mod revalidate;
pub mod super_session;

use std::future::ready;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{
    Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions, PropagationPolicy,
};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use super::desired_state::EffectiveState;
use super::identity::Identity;
use super::object::{
    ACCEPTED_DIFFERENCE, CustomMetadata, INSTANCE, ManagedObject, ObjectKey, ObjectKind, has_instance,
};
use super::plan::PlanAction;
use super::render::has_certificates;
use super::secret::SecretData;
use crate::apply::super_session::SessionTarget;
use crate::base::{Member, ServerId, Zxid};
use crate::certificates::CertificateStep;
use crate::observe::admin_client::{self, AdminClient};
use crate::observe::observed_state::{ObservedState, PodSummary, StatefulSetSummary};
use crate::observe::pod_summary;
use crate::render;
use crate::runtime::lease::OperatorLease;
use pods::delete;

/// Field manager of all objects, and the source of events.
pub const MANAGER: &str = "quorate-operator";
/// A `resourceVersion` that no object has: etcd's first write is its second revision.
///
/// The API server ignores this version when an apply creates the object, and reports a conflict if the object exists by now.
const NO_VERSION: &str = "1";
/// Annotation of a pod: the `resourceVersion` of the newest ConfigMap or Secret that is mounted there.
const REFRESHED: &str = "quorate.dev/refreshed";
/// Timeout for the garbage collector to orphan the pods of a deleted owner.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of the checks while waiting for a deletion, or for clients to disconnect.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The error of an action.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server rejected a call, or did not reply.
    #[error("cannot {what}: {error}")]
    Api {
        /// The attempted call, as it follows "cannot": `delete Service main-client`.
        what: String,
        /// The error of the client.
        error: Box<kube::Error>,
    },
    /// A server rejected a command, or is unreachable.
    #[error("{0}")]
    Server(String),
    /// The leader refuses to transfer its leadership.
    #[error("cannot transfer leadership from server {0}: {1}")]
    TransferRefused(ServerId, String),
    /// The object was created after the ensemble was observed.
    #[error(
        "{0} was created in the meantime and is left unchanged; if the ensemble cannot use it, its status names the remedy"
    )]
    AlreadyExists(ObjectKey),
    /// A certificate could not be issued.
    #[error("cannot update the certificates: {0}")]
    Certificate(String),
    /// The state that the action was planned for has changed. The next plan decides again.
    #[error("postponed: {0}")]
    StaleState(String),
    /// Another operator may be active.
    #[error("the lease is held by another operator")]
    LeaseNotHeld,
}

impl Error {
    /// Reports whether the API server rejected only this action, so that others may still succeed.
    pub fn is_refusal(&self) -> bool {
        match self {
            Error::Api { error, .. } => matches!(**error, kube::Error::Api(_)),
            Error::AlreadyExists(_) => true,
            Error::Server(_)
            | Error::TransferRefused(..)
            | Error::Certificate(_)
            | Error::StaleState(_)
            | Error::LeaseNotHeld => false,
        }
    }
}

/// An executor of actions for one ensemble.
pub struct ActionExecutor<'a> {
    /// Client of the API server.
    pub client: &'a Client,
    /// The desired state of the ensemble.
    pub desired: &'a EffectiveState,
    /// The state on which the plan is based.
    pub observed: &'a ObservedState,
    /// The lease, without which no action is executed.
    pub lease: &'a OperatorLease,
}

impl ActionExecutor<'_> {
    pub async fn execute(&self, action: &PlanAction) -> Result<(), Error> {
        // Checked for every action: the lease may run out in the middle of a plan.
        self.check_lease()?;

        match action {
            PlanAction::Create(object) | PlanAction::Apply(object) => self.write(object).await,
            PlanAction::Delete { object, uid, .. } => {
                let (observed, ()) = revalidate::revalidate(self, action, ready(())).await?;
                // A PVC may have been bound since it was read.
                let is_claim = object.kind == ObjectKind::PersistentVolumeClaim;
                let resource_version = observed.metadata(object, "resourceVersion").filter(|_| is_claim);
                let preconditions = Preconditions { uid: Some(uid.clone()), resource_version };
                delete(&self.api(object.kind), &object.name, preconditions).await
            }
            PlanAction::Recreate { object, uid, .. } => {
                revalidate::revalidate(self, action, ready(())).await?;
                self.recreate(object, uid).await
            }
            PlanAction::UpdateCertificates { step, .. } => self.update_certificates(*step).await,
            PlanAction::Reconfigure { from, join, leave, .. } => self.reconfigure(*from, join, leave).await,
            PlanAction::TransferLeadership { from, to, .. } => self.transfer(*from, *to).await,
            PlanAction::Drain { servers, .. } => {
                for server in servers {
                    // An unreachable member has no clients to drain.
                    self.drain(*server)
                        .await
                        .unwrap_or_else(|error| tracing::info!(%server, %error, "cannot drain clients"));
                }
                Ok(())
            }
            PlanAction::ShedConnections { server, percentage, .. } => {
                let order = json!({"percentage": percentage});
                if let Err(error) = self.command(*server, "/commands/shed_connections", order).await {
                    tracing::info!(%server, %error, "cannot shed connections");
                }
                Ok(())
            }
            PlanAction::CloseRoot { .. } => {
                super_session::close_root(&self.leader_target()?).await.map_err(Error::Server)
            }
            PlanAction::RestartPod { server, pod, uid, removal, .. } => {
                self.restart_pod(action, *server, pod, uid, *removal).await
            }
        }
    }

    /// Fails unless this operator still holds the lease, by its own clock.
    fn check_lease(&self) -> Result<(), Error> {
        if self.lease.holds() { Ok(()) } else { Err(Error::LeaseNotHeld) }
    }

    /// Applies a step to the certificates and writes their Secrets.
    async fn update_certificates(&self, step: CertificateStep) -> Result<(), Error> {
        let objects =
            update_certificates(self.desired, self.observed, step, Timestamp::now().as_millisecond());
        for object in objects.map_err(Error::Certificate)? {
            self.write(&object).await?;
        }
        Ok(())
    }

    /// Deletes and creates an object with immutable fields. Its pods are orphaned and keep running, and the
    /// new object adopts them.
    async fn recreate(&self, object: &ManagedObject, uid: &str) -> Result<(), Error> {
        let key = object.key();
        let api = self.api(key.kind);
        let params = DeleteParams {
            preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
            propagation_policy: Some(PropagationPolicy::Orphan),
            ..DeleteParams::default()
        };
        api.delete(&key.name, &params).await.map_err(api_error(&format!("delete {key}")))?;

        // The name is free only after the garbage collector has removed the owner from every pod.
        let end = tokio::time::Instant::now() + ORPHAN_TIMEOUT;
        while api.get_opt(&key.name).await.map_err(api_error(&format!("read {key}")))?.is_some() {
            if tokio::time::Instant::now() > end {
                return Err(Error::StaleState(format!("{key} is still being deleted")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        self.apply_object(object, None).await
    }

    /// Updates the observed object, or creates a missing one.
    async fn write(&self, object: &ManagedObject) -> Result<(), Error> {
        self.apply_object(object, self.observed.metadata(&object.key(), "uid")).await
    }

    /// Updates the object with the uid `observed`, or creates a new one without it. Fails if the object was replaced or
    /// created in the meantime.
    async fn apply_object(&self, object: &ManagedObject, observed: Option<String>) -> Result<(), Error> {
        let key = object.key();
        // An apply would otherwise overwrite whatever has this name by now. Either field makes the API server refuse that.
        let mut json = object.json.clone();
        match &observed {
            Some(uid) => json["metadata"]["uid"] = json!(uid),
            None => json["metadata"]["resourceVersion"] = json!(NO_VERSION),
        }

        tracing::debug!(%key, "apply");
        let api = self.api(key.kind);
        if matches!(key.kind, ObjectKind::PersistentVolumeClaim | ObjectKind::Job) && observed.is_none() {
            // A Job never changes. Later applies of a PVC contain only a few fields, and would remove the others if an apply had
            // created it.
            return self.create(object).await;
        }
        if key.kind == ObjectKind::PersistentVolumeClaim {
            // Before the apply, whose size the API server may refuse: the owner decides whether the volume outlives the ensemble.
            let owners = json["metadata"].get("ownerReferences").cloned().unwrap_or_default();
            let patch = json!({"metadata": {"uid": observed, "ownerReferences": owners}});
            let written = api.patch(&key.name, &PatchParams::default(), &Patch::Merge(&patch)).await;
            written.map_err(api_error(&format!("set the owners of {key}")))?;
        }

        self.remove_custom_metadata(&key, &mut json).await?;

        // An older API server rejects the whole object for one field that it does not know.
        let params = PatchParams::apply(MANAGER).force();
        let mut reply = api.patch(&key.name, &params, &Patch::Apply(&json)).await;
        if let Err(kube::Error::Api(status)) = &reply
            && remove_undeclared_fields(&mut json, &status.message)
        {
            tracing::info!(%key, refusal = %status.message, "the API server does not know some fields; applying the object without them");
            reply = api.patch(&key.name, &params, &Patch::Apply(&json)).await;
        }
        let reply = match reply {
            Err(kube::Error::Api(status)) if status.is_conflict() && observed.is_none() => {
                return Err(Error::AlreadyExists(key));
            }
            reply => reply.map_err(api_error(&format!("apply {key}")))?,
        };

        let version = reply.metadata.resource_version.clone().unwrap_or_default();
        let owners = json["metadata"].get("ownerReferences").cloned().unwrap_or_default();
        let has_other_owners = json!(reply.metadata.owner_references) != owners;
        if !has_instance(&json) && (has_other_owners || reply.labels().contains_key(INSTANCE)) {
            // An apply removes only fields of earlier applies: neither the label of a new PVC or a restored object, nor the owner
            // that the StatefulSet controller wrote.
            let metadata =
                json!({"uid": reply.metadata.uid, "labels": {INSTANCE: null}, "ownerReferences": owners});
            let patch = Patch::Merge(json!({"metadata": metadata}));
            let written = api.patch(&key.name, &PatchParams::default(), &patch).await;
            written.map_err(api_error(&format!("apply {key}")))?;
        }

        record_server_diff(&api, object, reply).await;

        // A new identity beside running pods is a rebuilt one, with other passwords.
        let is_identity = key.name == render::identity_name(self.desired);
        let is_reloaded = if observed.is_some() { self.is_mounted(&key) } else { is_identity };
        if is_reloaded {
            self.refresh_pods(&version).await;
        }
        Ok(())
    }

    /// Removes the labels and annotations of an earlier spec, and moves the precondition of `wanted` past that write. An apply
    /// would keep those that the object has from a PVC template or from a backup.
    async fn remove_custom_metadata(&self, key: &ObjectKey, wanted: &mut Value) -> Result<(), Error> {
        let Some(existing) = self.observed.objects.get(key) else { return Ok(()) };
        let Some(mut metadata) = CustomMetadata::removal_patch(existing, wanted) else { return Ok(()) };
        for precondition in ["uid", "resourceVersion"] {
            if let Some(value) = wanted["metadata"].get(precondition) {
                metadata[precondition] = value.clone();
            }
        }

        let patch = Patch::Merge(json!({"metadata": metadata}));
        let reply = self.api(key.kind).patch(&key.name, &PatchParams::default(), &patch).await;
        let reply = reply.map_err(api_error(&format!("remove labels and annotations of {key}")))?;
        if let Some(version) = wanted["metadata"].get_mut("resourceVersion") {
            *version = json!(reply.metadata.resource_version);
        }
        Ok(())
    }

    async fn create(&self, object: &ManagedObject) -> Result<(), Error> {
        let key = object.key();
        let new = serde_json::from_value(object.json.clone()).expect("objects serialize to JSON");
        let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        match self.api(key.kind).create(&params, &new).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.is_already_exists() => Err(Error::AlreadyExists(key)),
            Err(error) => Err(api_error(&format!("create {key}"))(error)),
        }
    }

    /// Reports whether running servers reload the files of this object.
    fn is_mounted(&self, key: &ObjectKey) -> bool {
        let mounted = [
            (ObjectKind::ConfigMap, render::config_name(self.desired)),
            (ObjectKind::Secret, render::tls_secret_name(self.desired)),
        ];
        mounted.into_iter().any(|(kind, name)| *key == ObjectKey { kind, name })
    }

    /// Annotates the pods, so that the kubelets update mounted files at once instead of about once a minute.
    async fn refresh_pods(&self, version: &str) {
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.desired.namespace);
        let patch = json!({"metadata": {"annotations": {REFRESHED: version}}});
        for pod in &self.observed.pods {
            if let Err(error) = api.patch(&pod.name, &PatchParams::default(), &Patch::Merge(&patch)).await {
                tracing::debug!(pod = %pod.name, %error, "cannot annotate a pod; its files are updated within a minute or two");
            }
        }
    }

    fn api(&self, kind: ObjectKind) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.desired.namespace, &kind.resource())
    }

    fn identity(&self) -> Result<&Identity, Error> {
        let identity = self.observed.identity.present();
        identity.ok_or_else(|| Error::Server("the ensemble has no identity yet".to_owned()))
    }

    /// Returns the pod of a server, if it has an address.
    fn pod(&self, server: ServerId) -> Result<&PodSummary, Error> {
        let pod = self.desired.locate(server).and_then(|(pool, ordinal)| self.observed.pod(pool, ordinal));
        let pod = pod.filter(|pod| !pod.address.is_empty());
        pod.ok_or_else(|| Error::Server(format!("server {server} has no address")))
    }

    /// Returns a client of the server's admin port.
    fn access(&self, server: ServerId) -> Result<AdminClient, admin_client::Error> {
        let unreachable = |error: Error| admin_client::Error::Connection(error.to_string());
        let (pod, identity) = (self.pod(server).map_err(unreachable)?, self.identity().map_err(unreachable)?);

        // Such a pod is not from the templates, and would get the token in plain text.
        let set = self.observed.sets.get(&pod.pool);
        let has_tls = |set: &StatefulSetSummary| {
            has_certificates(&set.template) && set.stable.as_ref().is_some_and(has_certificates)
        };
        if !pod.has_certificates && set.is_some_and(has_tls) {
            return Err(admin_client::Error::Certificate(format!(
                "pod {} has none, although the members use TLS",
                pod.name
            )));
        }
        AdminClient::to_pod(self.desired, pod, &identity.admin_token, &self.observed.certificates)
    }

    async fn command(
        &self,
        server: ServerId,
        path: &str,
        body: serde_json::Value,
    ) -> Result<(), admin_client::Error> {
        admin_client::command(self.access(server)?, path, body).await
    }

    async fn transfer(&self, from: ServerId, to: ServerId) -> Result<(), Error> {
        let answer = self.command(from, "/v1/transfer", json!({"to": to.0})).await;
        answer.map_err(|error| Error::TransferRefused(from, error.to_string()))
    }

    /// Changes the membership by a ZooKeeper reconfig at the leader, if the config still has the version `from`.
    async fn reconfigure(&self, from: Zxid, join: &[Member], leave: &[ServerId]) -> Result<(), Error> {
        // The servers do not check the lease, so read it again immediately before the change.
        self.lease.verify(self.client).await.map_err(|_| Error::LeaseNotHeld)?;
        super_session::reconfigure(&self.leader_target()?, from, join, leave).await.map_err(Error::Server)
    }

    /// Returns the leader's client port, with the credentials of `super`.
    fn leader_target(&self) -> Result<SessionTarget<'_>, Error> {
        let leader = self.observed.reports.values().find(|report| report.leader == Some(report.id));
        let leader = leader.ok_or_else(|| Error::Server("no leader is known".to_owned()))?.id;

        // The spec may differ from the leader, which restarts last.
        let pod = self.pod(leader)?;
        let (address, pair) = match (pod.secure_client, self.observed.certificates.pair()) {
            // The certificate has no IP addresses, so connect by host name.
            (Some(port), Some(pair)) => {
                (format!("{}:{port}", self.desired.host(pod.pool, pod.ordinal)), Some(pair))
            }
            (Some(_) | None, _) => {
                (pod_summary::address(&pod.address, self.desired.spec.network.ports.client), None)
            }
        };
        Ok(SessionTarget {
            address,
            pair,
            has_sasl: pod.has_sasl,
            password: &self.identity()?.super_password,
        })
    }
}

/// Returns the Secrets that change in a step of the certificates.
pub fn update_certificates(
    desired: &EffectiveState,
    observed: &ObservedState,
    step: CertificateStep,
    now_ms: i64,
) -> Result<Vec<ManagedObject>, String> {
    let changed =
        observed.certificates.apply_step(step, &render::certificate_spec(desired, observed), now_ms)?;
    let secrets = [
        (render::ca_secret_name(desired), changed.authorities.map(|authorities| authorities.to_data())),
        (render::tls_secret_name(desired), changed.pair.map(|pair| pair.to_data())),
        (render::guests_name(desired), changed.guests.map(|pair| pair.to_data())),
    ];
    let secret = |(name, data): (String, Option<SecretData>)| {
        // With the version of the observed Secret, so that the write fails if the Secret has changed since.
        let key = ObjectKey { kind: ObjectKind::Secret, name };
        let version = observed.metadata(&key, "resourceVersion");
        Some(render::tls_secret(desired, key.name, data?, version))
    };
    Ok(secrets.into_iter().filter_map(secret).collect())
}

/// Records how the API server changed an object on a write, so that the difference does not cause another write.
async fn record_server_diff(api: &Api<DynamicObject>, object: &ManagedObject, reply: DynamicObject) {
    let key = object.key();
    let (uid, version) = (reply.metadata.uid.clone(), reply.metadata.resource_version.clone());
    let reply = serde_json::to_value(reply).expect("objects serialize to JSON");

    let is_stamped = !matches!(key.kind, ObjectKind::Secret | ObjectKind::PersistentVolumeClaim);
    let Some(difference) = object.difference_from(&reply).filter(|_| is_stamped && !object.is_met_by(&reply))
    else {
        return;
    };

    // Only for the version of the reply, so that a later change by another client is not accepted with it.
    let annotations = json!({ACCEPTED_DIFFERENCE: difference});
    let patch = json!({"metadata": {"uid": uid, "resourceVersion": version, "annotations": annotations}});
    if let Err(error) = api.patch(&key.name, &PatchParams::default(), &Patch::Merge(&patch)).await {
        tracing::info!(%key, %error, "cannot record the difference; writing the object again");
    }
}

/// Removes the fields that the API server rejects as unknown to its version. Returns whether there were any.
fn remove_undeclared_fields(json: &mut Value, refusal: &str) -> bool {
    let mut parts: Vec<&str> = refusal.split(": field not declared in schema").collect();
    // The text after the last match names no field.
    parts.pop();
    let paths = parts.iter().filter_map(|part| part.split_whitespace().last()?.strip_prefix('.'));
    paths.fold(false, |is_changed, path| {
        let (parent, field) = path.rsplit_once('.').unwrap_or(("", path));
        let parent = parent
            .split('.')
            .filter(|part| !part.is_empty())
            .fold(String::new(), |all, part| all + "/" + part);
        let fields = json.pointer_mut(&parent).and_then(Value::as_object_mut);
        fields.is_some_and(|fields| fields.remove(field).is_some()) || is_changed
    })
}

fn api_error(what: &str) -> impl FnOnce(kube::Error) -> Error {
    let what = what.to_owned();
    move |error| Error::Api { what, error: Box::new(error) }
}

#[cfg(test)]
mod tests;
