//! Reads what the members of an ensemble run, from which a sidecar is built.
//!
//! Invariants:
//! * the spec is used only while the members have no template yet. Later it may be invalid, refused, or stalled in a rollout.
//!
//! See also: when a template becomes the stable one (`plan::restarts::rollout`, `plan::injected_members`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};

use crate::base::EnsembleConfig;
use crate::base::properties::{self, Property};
use crate::base::settings::keys;
use crate::crd::{CoordinationEnsemble, PinnedStatus};
use crate::desired_state::{LOOPBACK, PeerTlsMode, Pool, RequestedState};
use crate::identity::GeneratedSecrets;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::PlanState;
use crate::observe::{observe, ownership};
use crate::plan::{self, EnsembleView};
use crate::render;
use crate::runtime::cache::ObjectReader;

/// The stable template of the members, with their settings file and their client Service.
pub struct MemberSetup {
    pub template: PodTemplateSpec,
    pub members: EnsembleConfig,
    pub peer_tls: PeerTlsMode,
    settings: Vec<Property>,
    service_ports: Vec<i64>,
}

impl MemberSetup {
    /// Reads the objects of an ensemble; `None` if one is missing. Only the names in `requested` are used.
    pub async fn read(
        client: &Client,
        requested: &RequestedState,
    ) -> Result<Option<MemberSetup>, kube::Error> {
        let (config, set, service) = tokio::try_join!(
            managed_object(client, requested, ObjectKind::ConfigMap, render::config_name(requested)),
            managed_object(client, requested, ObjectKind::StatefulSet, requested.pool_name(Pool::Voters)),
            managed_object(client, requested, ObjectKind::Service, render::client_name(requested)),
        )?;
        // Only one of the two has the template: the StatefulSet if the operator manages it, else the ConfigMap.
        let template = [&config, &set].into_iter().find_map(render::member_template);
        Ok(template.and_then(|template| MemberSetup::parse(template, &config, &service)))
    }

    /// Returns what the first members will run; `None` if only a reconcile can tell. `requested` must be the whole, valid spec.
    pub async fn predict(
        client: &Client,
        resource: &CoordinationEnsemble,
        requested: &RequestedState,
    ) -> Result<Option<MemberSetup>, kube::Error> {
        let observed =
            observe(client, resource, requested, PlanState::default(), GeneratedSecrets::default()).await?;

        // A recreated resource continues with the version in its Secret. Pods without a StatefulSet may have any template.
        let identity = ObjectKey { kind: ObjectKind::Secret, name: render::identity_name(requested) };
        let pinned = observed.objects.get(&identity).and_then(|secret| {
            serde_json::from_str::<PinnedStatus>(secret["metadata"]["annotations"][render::PINNED].as_str()?)
                .ok()
        });
        let has_orphans = !observed.pods.is_empty() && !observed.sets.contains_key(&Pool::Voters);
        if has_orphans || pinned.is_some_and(|pinned| pinned != requested.pinned) {
            return Ok(None);
        }

        let desired = plan::effective_state(requested, &observed);
        Ok(EnsembleView::new(&desired, &observed, Timestamp::now().as_millisecond()).and_then(|view| {
            let files = BTreeMap::new();
            let config =
                render::config_map(&desired, &view.members, &desired.bootstrap, &files, |_| false, None);
            let template = view.templates(Pool::Voters).stable.clone();
            MemberSetup::parse(template, &config.json, &render::client(&desired).json)
        }))
    }

    /// Returns the value of a setting; empty if it is not set.
    pub fn setting(&self, key: &str) -> &str {
        let is_key = |name: &str| name.strip_prefix("zookeeper.").unwrap_or(name) == key;
        self.settings.iter().rfind(|setting| is_key(&setting.key)).map_or("", |setting| &setting.value)
    }

    /// Returns the address of the client Service at `host`, in the form of `quorate sidecar --ensemble`.
    pub fn client_address(&self, host: &str) -> String {
        let (plain, secure) =
            (self.setting(keys::CLIENT_PORT.name), self.setting(keys::SECURE_CLIENT_PORT.name));

        // No setting requires TLS. The Service lacks the plain port then, and new members bind it to loopback.
        let is_served = plain.parse().is_ok_and(|port| self.service_ports.contains(&port));
        let mut listeners = self.members.voters().flat_map(|member| &member.client);
        let is_open = is_served && listeners.all(|address| address.host != LOOPBACK);
        if is_open || secure.is_empty() {
            format!("{host}:{plain}")
        } else {
            format!("tls://{host}:{secure}")
        }
    }

    fn parse(template: PodTemplateSpec, config: &Value, service: &Value) -> Option<MemberSetup> {
        let text = config["data"][render::settings_of(&template)].as_str()?;
        let settings = properties::parse(text).ok()?;
        let mut members = EnsembleConfig::default();
        for setting in settings.iter().filter(|setting| setting.key.starts_with("server.")) {
            members.set(&setting.key, &setting.value).ok()?;
        }

        let ports = service["spec"]["ports"].as_array()?;
        let service_ports = ports.iter().filter_map(|port| port["port"].as_i64()).collect();
        let peer_tls = render::peer_tls_mode(text).unwrap_or(PeerTlsMode::Disabled);
        Some(MemberSetup { template, members, peer_tls, settings, service_ports })
    }
}

/// Reads an object of the ensemble; null if it is missing or foreign.
async fn managed_object(
    client: &Client,
    requested: &RequestedState,
    kind: ObjectKind,
    name: String,
) -> Result<Value, kube::Error> {
    let object = ObjectReader::from(client).get(&requested.namespace, &ObjectKey { kind, name }).await?;
    Ok(json!(object.filter(|object| ownership::foreign_owner(requested, &object.metadata).is_none())))
}
