//! Executes a plan for tenants, and writes their statuses.
//!
//! Invariants:
//! * every write needs the lease, and the version of the object or entry that was observed;
//! * a failure for one tenant stops no other;
//! * while the logins cannot be written, no password is handed out and no finalizer is removed.
//!
//! See also: the order of the writes (`plan`).

use hyper::{Method, StatusCode};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::admission::grant_advice;
use super::observe::MemberAccess;
use super::plan::{TenancyPlan, TenantAction, TenantPlan};
use super::secrets::SecretWrite;
use super::state::{FINALIZER, TenancyState};
use super::status::{Readiness, ReadyReason, status};
use crate::api::refusal::KnownRefusal;
use crate::apply::MANAGER;
use crate::crd::{ConditionStatus, ConditionType, CoordinationTenant, TenantStatus};
use crate::event;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::admin_client;
use crate::runtime::controller::ReconcileContext;
use crate::security::bundle::{TRUST_STORE, TRUST_STORE_PASSWORD};
use crate::security::trust_store;

/// Annotation of a member's pod: when its kubelet was last prompted to update the mounted logins.
const REFRESHED: &str = "quorate.dev/tenant-users";

/// The executor of one plan.
pub struct TenantExecutor<'a> {
    pub context: &'a ReconcileContext,
    pub state: &'a TenancyState,
    pub access: &'a MemberAccess,
}

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("the lease is lost")]
    Lease,
    #[error("cannot write {0}: {1}")]
    Kubernetes(String, Box<kube::Error>),
    #[error("cannot change the entry: {0}")]
    Member(admin_client::Error),
    #[error("cannot build the trust store: {0}")]
    TrustStore(String),
}

impl TenantExecutor<'_> {
    /// Executes a plan. The next plan repeats what fails.
    pub async fn apply(&self, plan: &TenancyPlan<'_>) {
        let ensemble = &self.state.key;
        let logins = match &plan.users {
            Some(write) => self.write_secret(write).await,
            None => Ok(()),
        };
        match &logins {
            Ok(()) if plan.users.is_some() => self.refresh(&self.access.pods).await,
            // A kubelet may have seen the annotation before the Secret.
            Ok(()) => self.refresh(&plan.stale_pods).await,
            Err(error) => tracing::warn!(%ensemble, %error, "cannot change the tenants' logins; retrying"),
        }

        for (entry, change) in &plan.closures {
            match self.change_entry(Method::PUT, entry, json!(change)).await {
                Ok(()) => tracing::info!(%ensemble, entry, "identities of a tenant removed; its data stays"),
                Err(error) => tracing::warn!(%ensemble, entry, %error, "cannot shut out a tenant; retrying"),
            }
        }

        for plan in &plan.tenants {
            if let Err(error) = self.apply_tenant(plan, logins.as_ref().err()).await
                && !error.is_outdated()
            {
                tracing::warn!(tenant = %plan.tenant.owner(), %error, "cannot update a tenant; retrying");
            }
        }
    }

    /// Executes a tenant's actions up to the first failure, which its status then shows.
    async fn apply_tenant(
        &self,
        plan: &TenantPlan<'_>,
        logins: Option<&WriteError>,
    ) -> Result<(), WriteError> {
        let mut tenant = plan.tenant.clone();
        for action in &plan.actions {
            if let (Some(error), TenantAction::WriteSecret(_) | TenantAction::RemoveFinalizer) =
                (logins, action)
            {
                return self.write_status(&tenant, &error.to_readiness(&tenant), plan).await;
            }
            match self.execute(&mut tenant, action).await {
                Ok(()) if *action == TenantAction::RemoveFinalizer => return Ok(()),
                Ok(()) => {}
                Err(error) if error.is_outdated() => return Err(error),
                Err(error) => {
                    return self.write_status(&tenant, &error.to_readiness(&tenant), plan).await;
                }
            }
        }
        self.write_status(&tenant, &plan.readiness, plan).await
    }

    async fn execute(
        &self,
        tenant: &mut CoordinationTenant,
        action: &TenantAction,
    ) -> Result<(), WriteError> {
        match action {
            TenantAction::AddFinalizer => {
                tenant.finalizers_mut().push(FINALIZER.to_owned());
                self.write_finalizers(tenant).await
            }
            TenantAction::RemoveFinalizer => {
                tenant.finalizers_mut().retain(|finalizer| finalizer != FINALIZER);
                self.write_finalizers(tenant).await
            }
            TenantAction::PutEntry(name, change) => self.change_entry(Method::PUT, name, json!(change)).await,
            TenantAction::DeleteData(name, removal) => {
                tracing::info!(tenant = %tenant.owner(), path = %tenant.path(), "deleting the data of a tenant");
                self.change_entry(Method::DELETE, name, json!(removal)).await
            }
            TenantAction::WriteSecret(write) => self.write_secret(write).await,
        }
    }

    async fn write_finalizers(&self, tenant: &mut CoordinationTenant) -> Result<(), WriteError> {
        self.check_lease()?;
        let patch = json!({"metadata": {"resourceVersion": tenant.resource_version(), "finalizers": tenant.finalizers()}});
        let written = self.api(tenant).patch(&tenant.name_any(), &params(), &Patch::Merge(patch)).await;
        tenant.metadata = written.map_err(cannot_write("the finalizer"))?.metadata;
        Ok(())
    }

    async fn write_status(
        &self,
        tenant: &CoordinationTenant,
        readiness: &Readiness,
        plan: &TenantPlan<'_>,
    ) -> Result<(), WriteError> {
        let status = status(self.state, plan, readiness, Timestamp::now().as_millisecond());
        if tenant.status.as_ref() == Some(&status) {
            return Ok(());
        }

        self.check_lease()?;
        let mut patch = json!({"metadata": {"resourceVersion": tenant.resource_version()}, "status": status});
        // A merge patch keeps a field that it omits.
        if status.warnings.is_empty() {
            patch["status"]["warnings"] = Value::Null;
        }
        match &status.usage {
            Some(usage) => patch["status"]["usage"]["lastRefusalTime"] = json!(usage.last_refusal_time),
            None => patch["status"]["usage"] = Value::Null,
        }
        patch["status"]["pendingMove"] = json!(status.pending_move.as_ref().map(|pending| {
            json!({"to": pending.to, "waitUntil": pending.wait_until, "switching": pending.switching.then_some(true)})
        }));
        if let Some(rotation) = &status.rotation {
            patch["status"]["rotation"]["oldPasswordConnections"] = json!(rotation.old_password_connections);
            patch["status"]["rotation"]["secretChangeTime"] = json!(rotation.secret_change_time);
        }
        let written =
            self.api(tenant).patch_status(&tenant.name_any(), &params(), &Patch::Merge(patch)).await;
        written.map_err(cannot_write("the status"))?;

        let old = tenant.status.clone().unwrap_or_default();
        if old.conditions != status.conditions {
            tracing::info!(tenant = %tenant.owner(), reason = ?readiness.reason, detail = %readiness.message, "tenant status changed");
        }

        let (recorder, object) = (&self.context.recorder, tenant.object_ref(&()));
        if !old.ensemble.is_empty() && old.ensemble != status.ensemble {
            let message = format!(
                "the Secret now leads to the ensemble {} instead of {}; no data was copied",
                status.ensemble, old.ensemble
            );
            event::publish(recorder, &object, EventType::Normal, "Moved", &message).await;
        }
        if let (None, Some(Condition { reason, message, .. })) = (at_quota(&old), at_quota(&status)) {
            event::publish(recorder, &object, EventType::Warning, reason, message).await;
        }
        Ok(())
    }

    async fn write_secret(&self, write: &SecretWrite) -> Result<(), WriteError> {
        let SecretWrite { namespace, name, mut patch, trusted } = write.clone();
        if let Some(trusted) = trusted {
            let store =
                trust_store::pkcs12(&trusted, TRUST_STORE_PASSWORD).map_err(WriteError::TrustStore)?;
            patch["data"][TRUST_STORE] = json!(ByteString(store));
        }

        self.check_lease()?;
        let api = Api::<Secret>::namespaced(self.context.client.clone(), &namespace);
        let written = if patch["metadata"]["resourceVersion"].is_null() {
            patch["metadata"]["name"] = json!(name);
            let secret = serde_json::from_value(patch).expect("the fields are those of a Secret");
            api.create(
                &PostParams { field_manager: params().field_manager, ..PostParams::default() },
                &secret,
            )
            .await
        } else {
            api.patch(&name, &params(), &Patch::Merge(patch)).await
        };
        let key = ObjectKey { kind: ObjectKind::Secret, name };
        self.context.cache.reader().forget(&namespace, &key);
        written.map(drop).map_err(cannot_write(&format!("the {key}")))
    }

    async fn change_entry(&self, method: Method, name: &str, body: Value) -> Result<(), WriteError> {
        self.check_lease()?;
        let leader = self.access.leader.clone().expect("entries are planned only from the leader's reply");
        admin_client::change_tenant(leader, method, name, body).await.map_err(WriteError::Member)
    }

    /// Annotates pods, so that their kubelets update the mounted logins at once instead of about once a minute.
    async fn refresh(&self, pods: &[String]) {
        let api = Api::<Pod>::namespaced(self.context.client.clone(), &self.state.key.namespace);
        let patch =
            Patch::Merge(json!({"metadata": {"annotations": {REFRESHED: Timestamp::now().to_string()}}}));
        for pod in pods {
            if self.context.lease.holds()
                && let Err(error) = api.patch(pod, &params(), &patch).await
            {
                tracing::debug!(pod, %error, "cannot annotate a pod; its logins are updated within a minute or two");
            }
        }
    }

    fn check_lease(&self) -> Result<(), WriteError> {
        if self.context.lease.holds() { Ok(()) } else { Err(WriteError::Lease) }
    }

    fn api(&self, tenant: &CoordinationTenant) -> Api<CoordinationTenant> {
        Api::namespaced(self.context.client.clone(), tenant.own_namespace())
    }
}

impl WriteError {
    /// Returns whether the object has changed or gone since it was read.
    fn is_outdated(&self) -> bool {
        let WriteError::Kubernetes(_, error) = self else { return false };
        matches!(&**error, kube::Error::Api(status) if [404, 409].contains(&status.code))
    }

    fn to_readiness(&self, tenant: &CoordinationTenant) -> Readiness {
        if let WriteError::Member(admin_client::Error::Refused(code, body)) = self {
            let reply: Value = serde_json::from_str(body).unwrap_or_default();
            let text = reply["error"].as_str().unwrap_or(body);
            // Only the members know whether a path exists.
            if *code == StatusCode::CONFLICT
                && KnownRefusal::parse(text) == Some(KnownRefusal::PathExists(tenant.path()))
            {
                let advice = grant_advice(tenant);
                return ReadyReason::PathHasData
                    .because(format!("the path exists, and was not this tenant's; to adopt it, {advice}"));
            }
            if *code == StatusCode::BAD_REQUEST {
                return ReadyReason::Invalid.because(text);
            }
        }
        ReadyReason::WriteFailed.because(self.to_string())
    }
}

/// Returns the condition `AtQuota` if it is true.
fn at_quota(status: &TenantStatus) -> Option<&Condition> {
    let condition = status.conditions.iter().find(|condition| condition.type_ == ConditionType::AtQuota);
    condition.filter(|condition| condition.status == ConditionStatus::True)
}

fn cannot_write(what: &str) -> impl FnOnce(kube::Error) -> WriteError {
    move |error| WriteError::Kubernetes(what.to_owned(), Box::new(error))
}

fn params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}
