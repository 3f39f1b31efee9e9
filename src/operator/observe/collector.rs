//! Reads the objects with the names of an ensemble, and tells its own from foreign ones.
//!
//! See also: who owns an object (`ownership`).

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, TypeMeta};
use serde::de::DeserializeOwned;
use tokio::try_join;

use super::backup_run::BackupRun;
use super::observed_state::StatefulSetSummary;
use super::{application_issues, if_allowed, ownership, typed};
use crate::certificates::{CaSecret, Certificates, TlsSecret};
use crate::crd::{IssuerSpec, IssuerType};
use crate::desired_state::RequestedState;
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
    pub requested: &'a RequestedState,
    /// Behind a lock, since reads run in parallel.
    found: Mutex<(Objects, ForeignOwners)>,
}

/// The owners of foreign objects.
type ForeignOwners = BTreeMap<ObjectKey, String>;

impl<'a> ObjectCollector<'a> {
    pub fn new(reader: ObjectReader<'a>, requested: &'a RequestedState) -> ObjectCollector<'a> {
        ObjectCollector { reader, requested, found: Mutex::default() }
    }

    /// Returns the ensemble's objects and the foreign ones.
    pub fn into_objects(self) -> (Objects, ForeignOwners) {
        std::mem::take(&mut *self.found())
    }

    /// Reads and records an object. Returns `None` if it does not exist or is foreign.
    pub async fn read<K: DeserializeOwned>(
        &self,
        kind: ObjectKind,
        name: String,
    ) -> Result<Option<K>, kube::Error> {
        let key = ObjectKey { kind, name };
        let object = self.reader.get(&self.requested.namespace, &key).await?;
        object.and_then(|object| self.classify(key, object)).map(|object| typed(&object)).transpose()
    }

    /// Records an object of the ensemble.
    pub fn record(&self, key: ObjectKey, object: &DynamicObject) {
        self.found().0.insert(key, serde_json::to_value(object).expect("objects serialize to JSON"));
    }

    /// Reads the objects of which only the JSON is needed.
    pub async fn read_supporting_objects(&self) -> Result<(), kube::Error> {
        let requested = self.requested;
        let mut named = vec![
            (ObjectKind::ServiceAccount, render::account_name(requested)),
            (ObjectKind::ConfigMap, render::config_name(requested)),
            (ObjectKind::ConfigMap, render::discovery_name(requested)),
            (ObjectKind::Service, render::peers_name(requested)),
            (ObjectKind::Service, render::client_name(requested)),
            (ObjectKind::PodDisruptionBudget, render::budget_name(requested)),
            (ObjectKind::NetworkPolicy, render::budget_name(requested)),
            (ObjectKind::CronJob, render::backup_name(requested)),
        ];
        if render::needs_users(requested) && requested.spec.auth.credentials_secret.is_none() {
            named.push((ObjectKind::Secret, render::users_name(requested)));
        }

        let named = named.into_iter().map(|(kind, name)| self.read::<DynamicObject>(kind, name));
        let services = self.reader.labelled(ObjectKind::Service, &requested.namespace, &requested.name);
        let (_, services) = try_join!(try_join_all(named), services)?;

        for service in services {
            if [EXTERNAL, MEMBER].iter().any(|label| service.labels().contains_key(*label)) {
                let key = ObjectKey { kind: ObjectKind::Service, name: service.name_any() };
                self.classify(key, DynamicObject::clone(&service));
            }
        }
        Ok(())
    }

    /// Reads the Secret of the CronJob, and returns its Jobs, oldest first; `None` without a CronJob, or without the right to
    /// list Jobs.
    pub async fn backup_runs(&self) -> Result<Option<Vec<BackupRun>>, kube::Error> {
        let (reader, namespace, name) = (self.reader, &self.requested.namespace, &self.requested.name);
        let key = ObjectKey { kind: ObjectKind::CronJob, name: render::backup_name(self.requested) };
        let Some(schedule) = self.found().0.get(&key).cloned() else { return Ok(None) };
        let (_, jobs, pods) = try_join!(
            self.read::<Secret>(ObjectKind::Secret, key.name),
            reader.labelled(ObjectKind::Job, namespace, name).map(if_allowed),
            reader.pods(namespace, BACKUP_OF, name),
        )?;
        let Some(jobs) = jobs else { return Ok(None) };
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

    /// Reads the StatefulSet of the application in whose pods the members run, without recording it.
    pub async fn application(&self) -> Result<Option<StatefulSet>, kube::Error> {
        let Some(name) = self.requested.workload.application() else { return Ok(None) };
        let key = ObjectKey { kind: ObjectKind::StatefulSet, name: name.to_owned() };
        let set = self.reader.get(&self.requested.namespace, &key).await?;
        set.map(|set| typed(&set)).transpose()
    }

    /// Summarizes the members in the pods of an application. Their template is in the ConfigMap.
    pub fn members_of(&self, set: &StatefulSet) -> StatefulSetSummary {
        let config = ObjectKey { kind: ObjectKind::ConfigMap, name: render::config_name(self.requested) };
        let template = self.found().0.get(&config).and_then(render::member_template);
        application_issues::stateful_set_summary(set, template)
    }

    /// Returns the certificates that are in force, and their issuer if the spec names another one. `replaced` is the Secret that
    /// the members mount in place of the one in the spec.
    pub async fn certificates(
        &self,
        replaced: Option<&String>,
    ) -> Result<(Certificates, Option<KeptIssuer>), kube::Error> {
        let requested = self.requested;
        let of_spec = self.certificates_of(&requested.spec.tls.issuer).await?;
        let Some(name) = replaced else { return Ok((of_spec, None)) };

        // The user may be editing these Secrets, which no watch reports.
        for name in [name.clone(), render::secret_of(&requested.name, &requested.spec.tls.issuer)] {
            self.reader.forget(&requested.namespace, &ObjectKey { kind: ObjectKind::Secret, name });
        }
        let mounted = match self.issuer_of(name).await? {
            Some(spec) => Some(MountedIssuer { certificates: self.certificates_of(&spec).await?, spec }),
            None => None,
        };
        Ok(issuer::select(requested, of_spec, mounted, Timestamp::now().as_millisecond()))
    }

    /// Records an object as the ensemble's or as a foreign one. Returns it unless it is foreign.
    fn classify(&self, key: ObjectKey, mut object: DynamicObject) -> Option<DynamicObject> {
        if let Some(owner) = ownership::foreign_owner(self.requested, &object.metadata) {
            // The ensemble may be waiting for its deletion, which no watch reports.
            self.reader.forget(&self.requested.namespace, &key);
            self.found().1.insert(key, owner);
            return None;
        }

        // Objects that come from a list have no `apiVersion` and `kind`.
        let ApiResource { api_version, kind, .. } = key.kind.resource();
        object.types = Some(TypeMeta { api_version, kind });
        self.record(key, &object);
        Some(object)
    }

    fn found(&self) -> MutexGuard<'_, (Objects, ForeignOwners)> {
        self.found.lock().expect("no read panics while it holds the lock")
    }

    /// Returns the issuer under which members have got this Secret; `None` for cert-manager.
    async fn issuer_of(&self, name: &str) -> Result<Option<IssuerSpec>, kube::Error> {
        let (requested, own) = (self.requested, IssuerSpec::default());
        let of_user =
            IssuerSpec { kind: Some(IssuerType::Secret), secret_name: Some(name.to_owned()), ..own.clone() };
        if name != render::secret_of(&requested.name, &own) {
            return Ok(Some(of_user));
        }

        let key = ObjectKey { kind: ObjectKind::Secret, name: name.to_owned() };
        Ok(match self.reader.get(&requested.namespace, &key).await? {
            Some(secret) if secret.annotations().contains_key(CERT_MANAGER) => None,
            Some(secret) if ownership::foreign_owner(requested, &secret.metadata).is_some() => Some(of_user),
            Some(_) | None => Some(own),
        })
    }

    /// Reads the CAs of an issuer, and the members' certificate, whose Secret may be foreign.
    async fn certificates_of(&self, issuer: &IssuerSpec) -> Result<Certificates, kube::Error> {
        let pair = render::secret_of(&self.requested.name, issuer);
        if issuer.kind.is_none_or(|kind| kind == IssuerType::Operator) {
            let (authorities, pair, guests) = try_join!(
                self.read(ObjectKind::Secret, render::ca_secret_name(self.requested)),
                self.read(ObjectKind::Secret, pair),
                self.read(ObjectKind::Secret, render::guests_name(self.requested)),
            )?;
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
        let secret = self.reader.get(&self.requested.namespace, &key).await?;
        if secret.is_none() {
            // No watch reports the Secret when the other issuer creates it, so read it again next time.
            self.reader.forget(&self.requested.namespace, &key);
        }
        let pair = secret.map(|secret| typed(&secret)).transpose()?;
        Ok(Certificates { pair: SecretContent::read(pair, TlsSecret::parse), ..Certificates::default() })
    }
}
