//! The validation rules of the CRD, with one invalid object for each.
//!
//! Invariants:
//! * every rule of the CRD is tested.
//!
//! See also: the rules (`operator::crd`).

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use quorate_operator::crd::RULES;

use crate::scenarios::READY_TIMEOUT;
use crate::support::cluster::{ensemble, kubectl, run, settled};

/// The id of a rule, the spec of the existing ensemble (empty for none), and the spec that breaks the rule.
const CASES: &[(&str, &str, &str)] = &[
    ("R02", "", "{membership: {myidOffset: 60}}"),
    ("R08", "{membership: {myidOffset: 1}}", "{membership: {myidOffset: 2}}"),
    ("R09", "{observers: {myidOffset: 64}}", "{observers: {myidOffset: 65}}"),
    ("R16", "", "{storage: {data: {type: Ephemeral}}}"),
    ("R17", "{storage: {dataLog: {size: 1Gi}}}", "{storage: {dataLog: null}}"),
    (
        "R18",
        "{storage: {allowEphemeralVoters: true}}",
        "{storage: {allowEphemeralVoters: true, data: {type: Ephemeral}}}",
    ),
    ("R21", "", "{config: {initLimit: 4, syncLimit: 5}}"),
    ("R22", "", "{config: {minSessionTimeout: 9000, maxSessionTimeout: 8000}}"),
    ("R23", "", "{config: {minSessionTimeout: 3000}}"),
    ("R24", "", "{config: {additional: {dataDir: /x}}}"),
    ("R25", "", "{config: {additional: {quorate.adminTokenFile: /x}}}"),
    ("R26", "", "{network: {ports: {client: 2888}}}"),
    ("R27", "{network: {ports: {client: 2181}}}", "{network: {ports: {client: 2182}}}"),
    ("R28", "", "{auth: {enforceSchemes: [sasl]}}"),
    ("R29", "", "{tls: {client: Disabled, clientAuth: Need}}"),
    ("R30", "", "{tls: {certificateLifetime: 1h, renewBefore: 90m}}"),
    ("R31", "", "{tls: {issuer: {type: CertManager}}}"),
    ("R32", "", "{tls: {issuer: {secretName: mine}}}"),
    ("R33", "{network: {ipFamilies: [IPv4]}}", "{network: {ipFamilies: [IPv6]}}"),
    ("R40", "{observers: {myidOffset: 64}}", "{deployment: {mode: Sidecar, statefulSet: shop}}"),
    ("R41", "", "{deployment: {mode: Sidecar, statefulSet: shop}, pod: {priorityClassName: high}}"),
    ("R43", "", "{backup: {schedule: '@daily', to: {}}}"),
    ("R44", "", "{bootstrap: {follow: {servers: ['zk:2888']}, restore: {from: {volume: {claimName: old}}}}}"),
    ("R45", "", "{bootstrap: {restore: {from: {}}}}"),
    (
        "R46",
        "",
        "{storage: {data: {type: Ephemeral}}, bootstrap: {restore: {from: {volume: {claimName: old}}}}}",
    ),
    ("R42", "", "{deployment: {mode: Sidecar, statefulSet: shop}, network: {policy: {enabled: true}}}"),
    ("R48", "", "{tenants: {enabled: true}, auth: {clientSasl: Disabled}}"),
    ("R70", "", "{auth: {closeRoot: true}}"),
];

/// Every rule rejects its invalid object, with its own message.
pub async fn every_rule(namespace: &str) -> anyhow::Result<()> {
    let mut tested: BTreeSet<&str> = BTreeSet::from(["R01"]);
    let name =
        "apiVersion: quorate.dev/v1alpha1\nkind: CoordinationEnsemble\nmetadata: {name: 1main}\nspec: {}\n";
    let applied =
        run("kubectl", &["--namespace", namespace, "apply", "--dry-run=server", "-f", "-"], name).await;
    ensure_rejected("R01", applied.map(drop))?;
    for (rule, before, spec) in CASES {
        if !before.is_empty() {
            // Without replicas, the existing ensemble starts no pods.
            let (inner, end) = before.split_at(before.trim_end_matches('}').len());
            ensemble(namespace, &format!("{{replicas: 0, {}{end}", &inner[1..])).await?;
        }
        ensure_rejected(rule, ensemble(namespace, spec).await)?;
        if !before.is_empty() {
            kubectl(namespace, &["delete", "ens/main"]).await?;
        }
        tested.insert(rule);
    }
    shrink(namespace).await?;
    // The scenario `move-secured` has members that follow.
    tested.extend(["R20", "R47"]);
    let missing: Vec<&str> = RULES.iter().map(|rule| rule.id).filter(|id| !tested.contains(id)).collect();
    ensure!(missing.is_empty(), "rules without a test: {missing:?}");
    ensemble(namespace, "{replicas: 0}").await?;
    let scaled = kubectl(namespace, &["scale", "ens/main", "--replicas=12"]).await;
    ensure!(scaled.is_err(), "twelve members were accepted");
    Ok(())
}

/// R20 rejects smaller volumes only for an ensemble that exists. A new ensemble may adopt volumes that are larger than its spec.
async fn shrink(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, "{replicas: 1, storage: {data: {size: 2Gi}, dataLog: {size: 2Gi}}}").await?;
    settled(namespace, READY_TIMEOUT).await?;
    for smaller in
        ["{data: {size: 1Gi}, dataLog: {size: 2Gi}}", "{data: {size: 2Gi}, dataLog: {size: 2000M}}"]
    {
        ensure_rejected("R20", ensemble(namespace, &format!("{{replicas: 1, storage: {smaller}}}")).await)?;
    }
    kubectl(namespace, &["delete", "ens/main"]).await?;
    // The volumes are kept, and are larger than in this spec.
    ensemble(namespace, "{replicas: 1, storage: {data: {size: 1Gi}, dataLog: {size: 1Gi}}}").await?;
    settled(namespace, READY_TIMEOUT).await?;
    kubectl(namespace, &["delete", "ens/main"]).await.map(drop)
}

fn ensure_rejected(id: &str, applied: anyhow::Result<()>) -> anyhow::Result<()> {
    let rule = RULES.iter().find(|rule| rule.id == id);
    let message = rule.with_context(|| format!("there is no rule {id}"))?.message;
    match applied {
        Ok(()) => bail!("{id}: the object was accepted"),
        Err(error) => {
            ensure!(error.to_string().contains(message), "{id}: expected {message:?}, got {error:#}");
            Ok(())
        }
    }
}
