//! Reads the objects with the names of an ensemble, and tells its own from foreign ones.
//!
//! See also: who owns an object (`ownership`).

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, TypeMeta};
use serde::de::DeserializeOwned;

use super::backup_run::BackupRun;
use super::observed_state::StatefulSetSummary;
use super::{application_issues, if_allowed, ownership, typed};
use crate::certificates::{CaSecret, Certificates, TlsSecret};
use crate::crd::{IssuerSpec, IssuerType};
use crate::desired_state::DesiredState;
use crate::object::{ObjectKey, ObjectKind, Objects};
use crate::plan::changes::issuer::{self, KeptIssuer, MountedIssuer};
use crate::render::{self, BACKUP_OF, EXTERNAL, MEMBER};
use crate::runtime::cache::ObjectReader;
use crate::secret::SecretContent;

/// Annotation of the Secrets that cert-manager writes.
const CERT_MANAGER: &str = "cert-manager.io/certificate-name";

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

    /// Returns the certificates that are in force, and their issuer if the spec names another one. `replaced` is the Secret that
    /// the members mount in place of the one in the spec.
    pub async fn certificates(
        &mut self,
        replaced: Option<&String>,
    ) -> Result<(Certificates, Option<KeptIssuer>), kube::Error> {
        let desired = self.desired;
        let requested = self.certificates_of(&desired.spec.tls.issuer).await?;
        let Some(name) = replaced else { return Ok((requested, None)) };

        // The user may be editing these Secrets, which no watch reports.
        for name in [name.clone(), render::tls_secret_name(desired)] {
            self.reader.forget(&desired.namespace, &ObjectKey { kind: ObjectKind::Secret, name });
        }
        let mounted = match self.issuer_of(name).await? {
            Some(spec) => Some(MountedIssuer { certificates: self.certificates_of(&spec).await?, spec }),
            None => None,
        };
        Ok(issuer::select(desired, requested, mounted, Timestamp::now().as_millisecond()))
    }

    /// Returns the issuer under which members have got this Secret; `None` for cert-manager.
    async fn issuer_of(&self, name: &str) -> Result<Option<IssuerSpec>, kube::Error> {
        let (desired, own) = (self.desired, IssuerSpec::default());
        let of_user =
            IssuerSpec { kind: Some(IssuerType::Secret), secret_name: Some(name.to_owned()), ..own.clone() };
        if name != render::secret_of(&desired.name, &own) {
            return Ok(Some(of_user));
        }

        let key = ObjectKey { kind: ObjectKind::Secret, name: name.to_owned() };
        Ok(match self.reader.get(&desired.namespace, &key).await? {
            Some(secret) if secret.annotations().contains_key(CERT_MANAGER) => None,
            Some(secret) if ownership::foreign_owner(desired, &secret.metadata).is_some() => Some(of_user),
            Some(_) | None => Some(own),
        })
    }

    /// Reads the CAs of an issuer, and the members' certificate, whose Secret may be foreign.
    async fn certificates_of(&mut self, issuer: &IssuerSpec) -> Result<Certificates, kube::Error> {
        let pair = render::secret_of(&self.desired.name, issuer);
        if issuer.kind.is_none_or(|kind| kind == IssuerType::Operator) {
            let authorities = self.read(ObjectKind::Secret, render::ca_secret_name(self.desired)).await?;
            let pair = self.read(ObjectKind::Secret, pair).await?;
            let guests = self.read(ObjectKind::Secret, render::guests_name(self.desired)).await?;
            return Ok(Certificates {
                authorities: SecretContent::read(authorities, CaSecret::parse),
                pair: SecretContent::read(pair, TlsSecret::parse),
                guests: SecretContent::read(guests, TlsSecret::parse),
            });
        }

        if issuer.cert_manager.is_some() {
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
