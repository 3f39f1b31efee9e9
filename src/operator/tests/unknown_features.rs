//! Tests of an ensemble that a newer operator has managed.

use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::mock::Mock;
use super::{ENSEMBLE, ensemble, operator};
use crate::certificates::TlsSecret;
use crate::crd::{ConditionType, CoordinationEnsemble};
use crate::identity::GeneratedSecrets;
use crate::observe::observe;
use crate::observe::observed_state::PlanState;
use crate::plan::unknown_features::IGNORE_UNKNOWN;
use crate::plan::{self, PlanAction};
use crate::runtime::controller::ReconcileContext;
use crate::runtime::reconcile::{self, ReconcileState};
use crate::validate::validate;

const IDENTITY: &str = "/api/v1/namespaces/shop/secrets/zk-identity";

/// An ensemble whose objects exist, with its operator.
struct Fixture {
    mock: Mock,
    operator: ReconcileContext,
}

impl Fixture {
    async fn new() -> Fixture {
        let mock = Mock::start().await;
        ensemble(&mock, json!({"tls": {"extraSANs": ["zk.example.com"]}}));
        let fixture = Fixture { operator: operator(&mock).await, mock };
        assert_eq!(fixture.reconcile().await, "NotStalled");
        fixture
    }

    fn resource(&self) -> CoordinationEnsemble {
        serde_json::from_value(self.mock.object(ENSEMBLE).expect("it exists")).expect("it is an ensemble")
    }

    fn edit(&self, path: &str, change: impl FnOnce(&mut Value)) {
        let mut object = self.mock.object(path).expect("the object exists");
        change(&mut object);
        self.mock.put(path, object);
    }

    /// Reconciles from live objects until all are written. Returns the reason of `Stalled`.
    async fn reconcile(&self) -> String {
        for _ in 0..3 {
            let memo = ReconcileState { status_version: u64::MAX, ..ReconcileState::default() };
            let (_, result) = reconcile::run(&self.operator, &self.resource(), memo).await;
            result.expect("the API server takes every object");
        }
        let status = self.resource().status.expect("the status is written");
        status.condition(ConditionType::Stalled).expect("every status has it").reason.clone()
    }

    fn objects(&self) -> Vec<Value> {
        let paths =
            self.mock.paths().into_iter().filter(|path| path != ENSEMBLE && !path.contains("/events"));
        paths.filter_map(|path| self.mock.object(&path)).collect()
    }

    /// Returns the actions that would be planned just before the members' certificate expires.
    async fn actions_at_expiry(&self) -> Vec<PlanAction> {
        let resource = self.resource();
        let desired = validate(&resource, &self.operator.defaults).expect("the spec is valid");
        let (memory, generated) = (PlanState::default(), GeneratedSecrets::default());
        let observed = observe(&self.operator.client, &resource, &desired, memory, generated).await;
        let observed = observed.expect("the API server replies");

        let TlsSecret { until_ms, .. } = observed.certificates.pair().expect("TLS is on by default");
        let desired = plan::effective_state(&desired, &observed);
        plan::plan(&desired, &observed, until_ms - 1).actions
    }
}

#[tokio::test]
async fn unknown_field_stalls_every_change_until_the_annotation_names_it() {
    let fixture = Fixture::new().await;
    let before = fixture.objects();
    let spec = json!({"audit": {"enabled": true}, "replicas": 5, "config": {"tickTime": 3000}});
    fixture.edit(ENSEMBLE, |it| it["spec"] = spec);

    for (ignored, reason) in
        [("", "UnknownFeatures"), ("spec.other", "UnknownFeatures"), ("spec.other,spec.audit", "NotStalled")]
    {
        fixture.edit(ENSEMBLE, |it| it["metadata"]["annotations"] = json!({IGNORE_UNKNOWN: ignored}));
        assert_eq!(fixture.reconcile().await, reason, "{ignored}");
        assert_eq!(fixture.objects() == before, reason == "UnknownFeatures", "{ignored}");
    }
}

#[tokio::test]
async fn unknown_default_in_the_identity_stalls_but_other_keys_do_not() {
    let fixture = Fixture::new().await;
    for (value, reason) in [("a note", "NotStalled"), ("on by default", "UnknownFeatures")] {
        fixture.edit(IDENTITY, |it| it["data"]["audit"] = json!(ByteString(value.into())));
        assert_eq!(fixture.reconcile().await, reason);
    }
}

#[tokio::test]
async fn certificate_is_renewed_despite_an_unknown_value_unless_that_is_the_issuer() {
    let fixture = Fixture::new().await;
    fixture.edit(ENSEMBLE, |it| it["spec"]["rollout"] = json!({"mode": "Canary"}));
    assert_eq!(fixture.reconcile().await, "UnknownFeatures");
    let actions = fixture.actions_at_expiry().await;
    assert!(matches!(actions[..], [PlanAction::UpdateCertificates { .. }]), "{actions:?}");

    fixture.edit(ENSEMBLE, |it| it["spec"]["tls"]["issuer"] = json!({"type": "Vault"}));
    assert!(fixture.actions_at_expiry().await.is_empty());
}
