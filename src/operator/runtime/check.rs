//! `quorate operator --check`: checks that the cluster has an active operator and a compatible CRD.
//!
//! Invariants:
//! * it changes nothing.
//!
//! See also: the state of ensembles (`status`), the probes of a running operator (`health`).

use std::time::Duration;

use kube::Client;
use tokio::time::{Instant, sleep};

use crate::runtime::crd_update::{self, CrdMode, CrdState};
use crate::runtime::lease;

/// Time for an operator that has just started to acquire the lease.
const LEASE_WAIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the state of the operator with its lease in this namespace. Fails if no operator is active, or the
/// CRD of ensembles is incompatible.
pub async fn run(client: &Client, namespace: &str) -> Result<String, String> {
    let begun = Instant::now();
    let holder = loop {
        match lease::holder(client, namespace).await {
            Ok(holder) => break holder,
            Err(reason) if begun.elapsed() > LEASE_WAIT => {
                return Err(format!("no active operator: {reason}"));
            }
            Err(_) => sleep(PAUSE).await,
        }
    };

    let definition = match crd_update::check(client, CrdMode::CheckOnly).await {
        CrdState::UpToDate | CrdState::Updated => "up to date".to_owned(),
        CrdState::Unknown(error) => format!("not checked: {error}"),
        CrdState::Incompatible(problem) => return Err(problem),
    };
    let tenants = match crd_update::check_tenants(client, CrdMode::CheckOnly).await {
        CrdState::Incompatible(problem) => format!("tenants: {problem}\n"),
        CrdState::UpToDate | CrdState::Updated | CrdState::Unknown(_) => String::new(),
    };
    Ok(format!("operator: {holder} is active\nCustomResourceDefinition: {definition}\n{tenants}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::crd;
    use crate::tests::mock::Mock;
    use crate::tests::operator;

    #[tokio::test]
    async fn check_finds_the_active_operator_and_reports_a_missing_crd() {
        let mock = Mock::start().await;
        let operator = operator(&mock).await;
        let check = async || run(&operator.client, "quorate-system").await;
        assert!(check().await.expect_err("there is no definition").contains("is missing; install it"));
        let definition: Value = serde_yaml::from_str(&crd::yaml()).expect("it is YAML");
        let path =
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/coordinationensembles.quorate.dev";
        mock.put(path, definition);
        let text = check().await.expect("tenants are optional");
        assert!(text.contains("coordinationtenants.quorate.dev is missing"), "{text}");
        let definition: Value = serde_yaml::from_str(&crd::tenant_yaml()).expect("it is YAML");
        mock.put(&path.replace("ensembles", "tenants"), definition);
        let wanted = "operator: operator-1 is active\nCustomResourceDefinition: up to date\n";
        assert_eq!(check().await.as_deref(), Ok(wanted));
        // The holder has stopped without releasing the lease.
        let lease = "/apis/coordination.k8s.io/v1/namespaces/quorate-system/leases/quorate-operator";
        let spec = json!({"holderIdentity": "operator-1", "renewTime": "2026-01-01T00:00:00.000000Z"});
        mock.put(lease, json!({"spec": spec}));
        let reason = lease::holder(&operator.client, "quorate-system").await.expect_err("it is too old");
        assert!(reason.starts_with("operator-1 has not renewed its lease since 2026-01-01"), "{reason}");
    }
}
