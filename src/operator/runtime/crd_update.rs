//! Updates the installed CRDs to the operator's version. `helm upgrade` never changes or adds one, and `helm install` of Helm 4 may
//! replace it by an older one.
//!
//! Invariants:
//! * a CRD with fields that this operator does not know is a newer one, and stays unchanged, unless its annotation names an older
//!   operator;
//! * the CRD of ensembles is never created, only waited for;
//! * that of tenants is created beside it, and never affects readiness.
//!
//! See also: the content of the CRD (`crd`).

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::events::{EventType, Recorder};
use kube::{Client, Resource as _};
use serde_json::{Value, json};

use crate::apply::MANAGER;
use crate::object::difference;
use crate::runtime::health::{Health, ReadinessCheck};
use crate::{crd, event};

/// Name of the CRD of ensembles.
const NAME: &str = "coordinationensembles.quorate.dev";
/// Name of the CRD of tenants.
const TENANTS_NAME: &str = "coordinationtenants.quorate.dev";
/// Annotation: the version of the operator that applied the CRD.
const VERSION: &str = "quorate.dev/operator-version";
/// Interval of the checks while the CRD is up to date.
const REFRESH: Duration = Duration::from_secs(300);
/// Interval of the checks otherwise.
const RETRY: Duration = Duration::from_secs(10);

/// Whether the operator may change the CRD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrdMode {
    /// Updates an older CRD.
    Apply,
    /// Only compares the CRDs.
    CheckOnly,
}

/// State of the installed CRD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CrdState {
    /// The CRD has every field that the operator needs.
    UpToDate,
    /// The operator has just updated the CRD.
    Updated,
    /// The CRD is missing or lacks fields. The text has the problem and the remedy.
    Incompatible(String),
    /// The CRD could not be read, with this error.
    Unknown(String),
}

impl CrdState {
    fn is_usable(&self) -> bool {
        matches!(self, CrdState::UpToDate | CrdState::Updated)
    }
}

/// Checks, updates and reports the CRDs in a loop that never ends.
pub async fn maintain_crd(client: &Client, health: &Health, recorder: &Recorder, mode: CrdMode) {
    let (mut last_state, mut last_of_tenants) = (None, None);
    loop {
        let state = check(client, mode).await;
        if last_state.as_ref() != Some(&state) {
            report_state(&state, health, recorder).await;
        }

        // Without the CRD of ensembles, someone may be uninstalling both.
        let mut pause = RETRY;
        if state.is_usable() {
            let tenants = check_tenants(client, mode).await;
            if last_of_tenants.as_ref() != Some(&tenants) {
                log_tenants_state(&tenants);
            }
            if tenants.is_usable() || mode == CrdMode::CheckOnly {
                pause = REFRESH;
            }
            last_of_tenants = Some(tenants);
        }
        last_state = Some(state);
        tokio::time::sleep(pause).await;
    }
}

fn log_tenants_state(state: &CrdState) {
    match state {
        CrdState::UpToDate => {}
        CrdState::Updated => tracing::info!(name = TENANTS_NAME, "CustomResourceDefinition applied"),
        CrdState::Incompatible(problem) | CrdState::Unknown(problem) => {
            tracing::warn!(%problem, "cannot verify the CustomResourceDefinition of tenants; ensembles are not affected");
        }
    }
}

async fn report_state(state: &CrdState, health: &Health, recorder: &Recorder) {
    let (kind, reason, note) = match state {
        CrdState::UpToDate => {
            tracing::info!(name = NAME, "CustomResourceDefinition is up to date");
            return health.set(ReadinessCheck::Crd, None);
        }
        CrdState::Unknown(error) => {
            // Readiness stays as it was, since an API server that restarts says nothing about the CRD.
            tracing::warn!(name = NAME, %error, "cannot read the CustomResourceDefinition; retrying");
            return;
        }
        CrdState::Updated => {
            tracing::info!(name = NAME, "CustomResourceDefinition updated");
            health.set(ReadinessCheck::Crd, None);
            (EventType::Normal, "DefinitionApplied", "updated by the operator")
        }
        CrdState::Incompatible(problem) => {
            tracing::error!(name = NAME, %problem, "CustomResourceDefinition incompatible; some ensembles cannot be managed");
            health.set(ReadinessCheck::Crd, Some(problem.clone()));
            (EventType::Warning, "DefinitionUnfit", problem.as_str())
        }
    };

    let mut about = CustomResourceDefinition::default().object_ref(&());
    about.name = Some(NAME.to_owned());
    event::publish(recorder, &about, kind, reason, note).await;
}

/// Compares the installed CRD of ensembles with the operator's, and updates an older one if `mode` allows it.
pub(crate) async fn check(client: &Client, mode: CrdMode) -> CrdState {
    check_named(client, mode, NAME, bundled_crd()).await
}

/// The same for the CRD of tenants, which is also created if `mode` allows it.
pub(crate) async fn check_tenants(client: &Client, mode: CrdMode) -> CrdState {
    let own = serde_yaml::from_str(&crd::tenant_yaml()).expect("the bundled CRD is YAML");
    check_named(client, mode, TENANTS_NAME, own).await
}

async fn check_named(client: &Client, mode: CrdMode, name: &str, own: Value) -> CrdState {
    let failure = |error: kube::Error| format!(" (the operator's own attempt failed: {error})");
    let kind = ApiResource::erase::<CustomResourceDefinition>(&());
    let api = Api::<DynamicObject>::all_with(client.clone(), &kind);
    let installed = match api.get_opt(name).await {
        Ok(Some(installed)) => serde_json::to_value(installed).expect("objects serialize to JSON"),
        Ok(None) => {
            let mut refusal = String::new();
            if name == TENANTS_NAME && mode == CrdMode::Apply {
                // An apply has the name in its URL, unlike a POST, so the right to create is limited to this CRD.
                match apply(&api, name, &Value::Null, own).await {
                    Ok(_) => return CrdState::Updated,
                    Err(error) => refusal = failure(error),
                }
            }
            return CrdState::Incompatible(format!(
                "the CustomResourceDefinition {name} is missing; install it: quorate crds | kubectl apply --server-side -f -{refusal}"
            ));
        }
        Err(error) => return CrdState::Unknown(error.to_string()),
    };

    let refusal = match (compare(&installed, &own), mode) {
        (Ordering::Equal, _) => return CrdState::UpToDate,
        (Ordering::Less, CrdMode::Apply) => match apply(&api, name, &installed, own.clone()).await {
            // The version stays the same if the apply has changed nothing.
            Ok(version) if installed["metadata"]["resourceVersion"] == version => return CrdState::UpToDate,
            Ok(_) => return CrdState::Updated,
            Err(error) => failure(error),
        },
        (Ordering::Less, CrdMode::CheckOnly) | (Ordering::Greater, _) => String::new(),
    };

    // A CRD that was not updated is still usable if it has every field. The API server would drop the missing ones silently.
    let lacks: Vec<String> = fields(&own).difference(&fields(&installed)).cloned().collect();
    if lacks.is_empty() {
        return CrdState::UpToDate;
    }

    let fields = lacks.iter().take(5).cloned().collect::<Vec<_>>().join(", ");
    CrdState::Incompatible(format!(
        "the CustomResourceDefinition {name} belongs to another version and lacks {} fields, among them {fields}; install the one of this operator: quorate crds | kubectl apply --server-side --force-conflicts -f -{refusal}",
        lacks.len()
    ))
}

/// Applies the operator's CRD, unless the installed one has changed since it was compared. Returns the new `resourceVersion`.
async fn apply(
    api: &Api<DynamicObject>,
    name: &str,
    installed: &Value,
    mut own: Value,
) -> Result<Value, kube::Error> {
    if !installed.is_null() {
        own["metadata"]["uid"] = installed["metadata"]["uid"].clone();
        own["metadata"]["resourceVersion"] = installed["metadata"]["resourceVersion"].clone();
    }
    own["metadata"]["annotations"][VERSION] = json!(env!("CARGO_PKG_VERSION"));
    let applied = api.patch(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&own)).await?;
    Ok(json!(applied.metadata.resource_version))
}

fn bundled_crd() -> Value {
    serde_yaml::from_str(&crd::yaml()).expect("the bundled CRD is YAML")
}

/// Compares the age of the installed CRD with the operator's: by the annotation [`VERSION`], and by their fields if the versions
/// are equal or unknown.
fn compare(installed: &Value, own: &Value) -> Ordering {
    let installed_version = installed["metadata"]["annotations"][VERSION].as_str().map(version);
    match installed_version.map(|installed| installed.cmp(&version(env!("CARGO_PKG_VERSION")))) {
        Some(age @ (Ordering::Greater | Ordering::Less)) => age,
        // A CRD with unknown fields belongs to a newer operator.
        Some(Ordering::Equal) | None if !fields(installed).is_subset(&fields(own)) => Ordering::Greater,
        Some(Ordering::Equal) | None if difference(&installed["spec"], &own["spec"]).is_none() => {
            Ordering::Equal
        }
        Some(Ordering::Equal) | None => Ordering::Less,
    }
}

/// Returns the paths of all fields in the schemas of all versions, such as `v1alpha1.spec.replicas`.
fn fields(definition: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for version in definition["spec"]["versions"].as_array().into_iter().flatten() {
        let name = version["name"].as_str().unwrap_or_default();
        collect(&version["schema"]["openAPIV3Schema"], name, &mut found);
    }
    found
}

fn collect(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        collect(property, &path, found);
        found.insert(path);
    }
    for below in ["items", "additionalProperties"].iter().filter_map(|field| schema.get(field)) {
        collect(below, path, found);
    }
}

/// Parses the numbers of a version x.y.z.
fn version(text: &str) -> Vec<u32> {
    let numbers = text.split(['-', '+']).next().unwrap_or_default().split('.');
    numbers.map(|number| number.parse().unwrap_or(0)).collect()
}

#[cfg(test)]
mod tests {
    use kube::runtime::events::Reporter;

    use super::*;
    use crate::tests::assert_allowed;
    use crate::tests::mock::{ApiStatus, Fault, Mock};

    const PATH: &str =
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/coordinationensembles.quorate.dev";
    const PHASE: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";

    /// The operator's CRD without the phase in the status.
    fn older() -> Value {
        let mut definition = bundled_crd();
        let fields = definition.pointer_mut(PHASE).and_then(Value::as_object_mut).unwrap();
        fields.remove("phase").unwrap();
        definition
    }

    /// The operator's CRD with an unknown field.
    fn newer() -> Value {
        let mut definition = bundled_crd();
        definition.pointer_mut(PHASE).unwrap()["mood"] = json!({"type": "string"});
        definition
    }

    #[tokio::test]
    async fn older_crd_is_updated_once() {
        let mock = Mock::start().await;
        mock.put(PATH, older());
        assert_eq!(check(&mock.client(), CrdMode::Apply).await, CrdState::Updated);
        assert_eq!(compare(&mock.object(PATH).unwrap(), &bundled_crd()), Ordering::Equal);
        assert_allowed(&mock);
        assert_eq!(check(&mock.client(), CrdMode::Apply).await, CrdState::UpToDate);
        assert_eq!(mock.take_requests().len(), 1);
    }

    #[tokio::test]
    async fn missing_crd_of_tenants_is_created_if_allowed() {
        let mock = Mock::start().await;
        assert!(!check_tenants(&mock.client(), CrdMode::CheckOnly).await.is_usable());
        assert_eq!(check_tenants(&mock.client(), CrdMode::Apply).await, CrdState::Updated);
        assert_eq!(check_tenants(&mock.client(), CrdMode::Apply).await, CrdState::UpToDate);
        assert_allowed(&mock);

        let mock = Mock::start().await;
        mock.plant(
            "patch",
            "customresourcedefinitions",
            Fault::Refuse(ApiStatus::new(403, "Forbidden", "no")),
        );
        let state = check_tenants(&mock.client(), CrdMode::Apply).await;
        assert!(matches!(&state, CrdState::Incompatible(text) if text.contains("own attempt")), "{state:?}");
    }

    #[tokio::test]
    async fn newer_crd_is_kept() {
        let mock = Mock::start().await;
        let installed = mock.put(PATH, newer());
        assert_eq!(check(&mock.client(), CrdMode::Apply).await, CrdState::UpToDate);
        assert_eq!(mock.object(PATH), Some(installed));
        let mut marked = older();
        marked["metadata"]["annotations"][VERSION] = json!("999.0.0");
        let installed = mock.put(PATH, marked);
        let state = check(&mock.client(), CrdMode::Apply).await;
        assert!(
            matches!(&state, CrdState::Incompatible(text) if text.contains("v1alpha1.status.phase")),
            "{state:?}"
        );
        assert_eq!(mock.object(PATH), Some(installed));
    }

    #[tokio::test]
    async fn crd_marked_as_older_is_replaced_regardless_of_content() {
        let mock = Mock::start().await;
        let mut marked = newer();
        marked["metadata"]["annotations"][VERSION] = json!("0.0.1");
        mock.put(PATH, marked);
        assert_eq!(check(&mock.client(), CrdMode::Apply).await, CrdState::Updated);
    }

    #[tokio::test]
    async fn forbidden_crd_update_is_reported_with_a_remedy() {
        let mock = Mock::start().await;
        mock.put(PATH, older());
        let state = check(&mock.client(), CrdMode::CheckOnly).await;
        assert!(
            matches!(&state, CrdState::Incompatible(text) if text.contains("quorate crds |")),
            "{state:?}"
        );
        mock.plant(
            "patch",
            "customresourcedefinitions",
            Fault::Refuse(ApiStatus::new(403, "Forbidden", "no")),
        );
        let state = check(&mock.client(), CrdMode::Apply).await;
        assert!(matches!(&state, CrdState::Incompatible(text) if text.contains("own attempt")), "{state:?}");
    }

    #[tokio::test]
    async fn missing_crd_is_reported_in_readiness_and_an_event() {
        let mock = Mock::start().await;
        let (client, health) = (mock.client(), Health::new());
        let recorder = Recorder::new(client.clone(), Reporter { controller: "o".to_owned(), instance: None });
        let state = check(&client, CrdMode::Apply).await;
        report_state(&state, &health, &recorder).await;
        assert!(health.problems().concat().contains("is missing"), "{:?}", health.problems());
        assert!(mock.paths().iter().any(|path| path.contains("/events/")), "{:?}", mock.paths());
        mock.put(PATH, bundled_crd());
        report_state(&check(&client, CrdMode::Apply).await, &health, &recorder).await;
        assert!(health.problems().is_empty(), "{:?}", health.problems());
    }
}
