//! Reads the objects with the names of an ensemble, and tells its own from foreign ones.
//!
//! See also: who owns an object (`ownership`).

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, TypeMeta};
use serde::de::DeserializeOwned;

use super::backup_run::BackupRun;
use super::observed_state::StatefulSetSummary;
use super::{application_issues, if_allowed, ownership, typed};
use crate::certificates::{CaSecret, Certificates, TlsSecret};
use crate::crd::IssuerType;
use crate::desired_state::DesiredState;
use crate::object::{ObjectKey, ObjectKind, Objects};
use crate::render::{self, BACKUP_OF, EXTERNAL, MEMBER};
use crate::runtime::cache::ObjectReader;
use crate::secret::SecretContent;

/// The objects with names of the ensemble, divided into managed and foreign ones.
pub(super) struct ObjectCollector<'a> {
    pub reader: ObjectReader<'a>,
    pub desired: &'a DesiredState,
    pub objects: Objects,
    pub foreign: BTreeMap<ObjectKey, String>,
}

impl ObjectCollector<'_> {
    /// Reads and records an object. Returns `None` if it does not exist or is foreign.
    pub async fn read<K: DeserializeOwned>(
        &mut self,
        kind: ObjectKind,
        name: String,
    ) -> Result<Option<K>, kube::Error> {
        let key = ObjectKey { kind, name };
        let Some(mut object) = self.reader.get(&self.desired.namespace, &key).await? else { return Ok(None) };

        if let Some(owner) = ownership::foreign_owner(self.desired, &object.metadata) {
            // The ensemble may be waiting for its deletion, which no watch reports.
            self.reader.forget(&self.desired.namespace, &key);
            self.foreign.insert(key, owner);
            return Ok(None);
        }

        // Objects that come from a list have no `apiVersion` and `kind`.
        let ApiResource { api_version, kind, .. } = kind.resource();
        object.types = Some(TypeMeta { api_version, kind });
        let read = typed(&object)?;
        self.objects.insert(key, serde_json::to_value(&object).expect("objects serialize to JSON"));
        Ok(Some(read))
    }

    /// Reads the objects of which only the JSON is needed.
    pub async fn read_supporting_objects(&mut self) -> Result<(), kube::Error> {
        let (reader, desired) = (self.reader, self.desired);
        let (namespace, name) = (&desired.namespace, &desired.name);
        for (kind, name) in [
            (ObjectKind::ServiceAccount, render::account_name(desired)),
            (ObjectKind::ConfigMap, render::config_name(desired)),
            (ObjectKind::ConfigMap, render::discovery_name(desired)),
            (ObjectKind::Service, render::peers_name(desired)),
            (ObjectKind::Service, render::client_name(desired)),
            (ObjectKind::PodDisruptionBudget, render::budget_name(desired)),
            (ObjectKind::NetworkPolicy, render::budget_name(desired)),
        ] {
            self.read::<DynamicObject>(kind, name).await?;
        }

        let job = match self.read::<DynamicObject>(ObjectKind::CronJob, render::backup_name(desired)).await {
            // Roles of an earlier chart do not allow it, which must not affect ensembles without backups.
            Err(kube::Error::Api(status)) if status.is_forbidden() && desired.spec.backup.is_none() => None,
            job => job?,
        };
        if job.is_some() {
            self.read::<Secret>(ObjectKind::Secret, render::backup_name(desired)).await?;
        }

        for service in reader.labelled(ObjectKind::Service, namespace, name).await? {
            let mut labels = service.metadata.labels.iter().flatten();
            if labels.any(|(label, _)| [EXTERNAL, MEMBER].contains(&label.as_str())) {
                self.read::<DynamicObject>(ObjectKind::Service, service.name_any()).await?;
            }
        }

        // Whatever version the spec names: the plan may refuse it, and keep the tenants.
        let has_users = render::has_sasl(&desired.spec.auth) || desired.spec.has_tenants();
        if has_users && desired.spec.auth.credentials_secret.is_none() {
            self.read::<Secret>(ObjectKind::Secret, render::users_name(desired)).await?;
        }
        Ok(())
    }

    /// Returns the Jobs of the CronJob, oldest first; `None` without a CronJob, or without the right to list Jobs.
    pub async fn backup_runs(&self) -> Result<Option<Vec<BackupRun>>, kube::Error> {
        let (reader, namespace, name) = (self.reader, &self.desired.namespace, &self.desired.name);
        let key = ObjectKey { kind: ObjectKind::CronJob, name: render::backup_name(self.desired) };
        let Some(schedule) = self.objects.get(&key) else { return Ok(None) };
        let Some(jobs) = if_allowed(reader.labelled(ObjectKind::Job, namespace, name).await)? else {
            return Ok(None);
        };

        let pods = reader.pods(namespace, BACKUP_OF, name).await?;
        let pods: Vec<&Pod> = pods.iter().map(|pod| &**pod).collect();

        // A Job of a user may have the label, too.
        let is_own = |job: &DynamicObject| {
            job.owner_references().iter().any(|owner| schedule["metadata"]["uid"] == owner.uid)
        };
        let mut runs = Vec::new();
        for job in jobs.iter().filter(|job| is_own(job)) {
            runs.push(BackupRun::read(reader.client(), &typed(job)?, &pods).await);
        }
        runs.sort_by_key(|run| run.created_ms);
        Ok(Some(runs))
    }

    /// Reads the StatefulSet of an application, without recording it.
    pub async fn application(&self, name: &str) -> Result<Option<StatefulSet>, kube::Error> {
        let key = ObjectKey { kind: ObjectKind::StatefulSet, name: name.to_owned() };
        let set = self.reader.get(&self.desired.namespace, &key).await?;
        set.map(|set| typed(&set)).transpose()
    }

    /// Summarizes the members in the pods of an application. Their template is in the ConfigMap.
    pub fn members_of(&self, set: &StatefulSet) -> StatefulSetSummary {
        let config = ObjectKey { kind: ObjectKind::ConfigMap, name: render::config_name(self.desired) };
        application_issues::stateful_set_summary(
            set,
            self.objects.get(&config).and_then(render::member_template),
        )
    }

    /// Reads the CAs, and the members' certificate, whose Secret may be foreign.
    pub async fn certificates(&mut self) -> Result<Certificates, kube::Error> {
        let pair = render::tls_secret_name(self.desired);
        if render::issuer(self.desired) == IssuerType::Operator {
            let authorities = self.read(ObjectKind::Secret, render::ca_secret_name(self.desired)).await?;
            let pair = self.read(ObjectKind::Secret, pair).await?;
            let guests = self.read(ObjectKind::Secret, render::guests_name(self.desired)).await?;
            return Ok(Certificates {
                authorities: SecretContent::read(authorities, CaSecret::parse),
                pair: SecretContent::read(pair, TlsSecret::parse),
                guests: SecretContent::read(guests, TlsSecret::parse),
            });
        }

        if self.desired.spec.tls.issuer.cert_manager.is_some() {
            self.read::<DynamicObject>(ObjectKind::Certificate, pair.clone()).await?;
        }
        let key = ObjectKey { kind: ObjectKind::Secret, name: pair };
        let secret = self.reader.get(&self.desired.namespace, &key).await?;
        if secret.is_none() {
            // No watch reports the Secret when the other issuer creates it, so read it again next time.
            self.reader.forget(&self.desired.namespace, &key);
        }
        let pair = secret.map(|secret| typed(&secret)).transpose()?;
        Ok(Certificates { pair: SecretContent::read(pair, TlsSecret::parse), ..Certificates::default() })
    }
}
