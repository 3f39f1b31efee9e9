//! The scenario of an operator that is installed with Kustomize, and whose image has a digest.
//!
//! See also: the other ways to install it (`charts`), the choice of an image (the operator's `validate::image`).

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::scenarios::charts::delete_plain_operator;
use crate::scenarios::injection::{check_sidecar, pod, without_operator};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT};
use crate::support::cluster::{apply, ensemble, json, kube, kubectl, patch, pods, settled, wait};
use crate::support::report::Report;

/// No registry listens there: the nodes get the image under this name.
const REPOSITORY: &str = "localhost:5000/team/quorate";
const TESTED_IMAGE: &str = "docker.io/library/quorate:dev";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// One entry of `images:` in an overlay reaches the operator, members, backups and both kinds of sidecar. After a rollback of the
/// operator to `release`, the members keep their version and their digest.
pub async fn kustomized(namespace: &str, report: &Report, release: &str) -> anyhow::Result<()> {
    without_operator(async {
        let outcome = play(namespace, report, release).await;
        delete_plain_operator().await?;
        outcome
    })
    .await
}

async fn play(namespace: &str, report: &Report, release: &str) -> anyhow::Result<()> {
    let digest = tested_digest().await?;
    add_name(&format!("{REPOSITORY}@{digest}")).await?;
    install(json!({"name": "quorate", "newName": REPOSITORY, "digest": digest})).await?;
    let operator = json("quorate-system", &["deployment/quorate-operator"]).await?;
    let image = &operator["spec"]["template"]["spec"]["containers"][0]["image"];
    ensure!(*image == format!("{REPOSITORY}@{digest}"), "the operator has the image {image}");

    let by_digest = format!("{REPOSITORY}:{VERSION}@{digest}");
    for (user, container) in start_containers(namespace).await? {
        let image = &container["image"];
        ensure!(*image == by_digest, "the {user} has the image {image}");
    }
    report.log("a member, a backup and both sidecars run by the digest");

    patch(namespace, r#"{"version": "0.20.0"}"#).await?;
    wait(namespace, "ens/main", "condition=Stalled", CHANGE_TIMEOUT).await?;
    let image = json(namespace, &["ens/main"]).await?["status"]["effective"]["image"].take();
    ensure!(image == by_digest, "a refused version has changed the image to {image}");

    // Only the pin has the version now.
    patch(namespace, r#"{"version": null}"#).await?;
    settled(namespace, READY_TIMEOUT).await?;
    install(json!({"name": "quorate", "newTag": release})).await?;
    // That operator does not know the default policy of a new ensemble, and changes nothing until it may drop the policy.
    wait(namespace, "ens/main", "condition=Stalled", CHANGE_TIMEOUT).await?;
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/ignore-unknown=default.networkPolicy"]).await?;
    patch(namespace, r#"{"rollout": {"settleSeconds": 5}}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    let image = member(namespace).await?["image"].take();
    ensure!(image == by_digest, "the operator of the last release has changed the image to {image}");
    Ok(())
}

/// Starts an ensemble, and everything that gets an image with it. Returns those containers, once each has run.
async fn start_containers(namespace: &str) -> anyhow::Result<[(&'static str, Value); 4]> {
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: backups}, \
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    apply(namespace, claim).await?;
    let backup = "backup: {schedule: '@every 24h', to: {volume: {claimName: backups}}}";
    let tenants = format!("tenants: {{enabled: true, namespaces: [{{name: {namespace}}}]}}");
    let spec = format!("{{replicas: 1, version: {VERSION}, {DEFAULT_STORAGE}, {backup}, {tenants}}}");
    ensemble(namespace, &spec).await?;
    settled(namespace, READY_TIMEOUT).await?;

    let tenant = "{apiVersion: quorate.dev/v1alpha1, kind: CoordinationTenant, metadata: {name: app}, \
                  spec: {ensemble: {name: main}}}";
    apply(namespace, tenant).await?;
    kubectl(namespace, &["create", "job", "backup", "--from=cronjob/main-backup"]).await?;
    apply(namespace, &pod("copy").to_string()).await?;
    let mut login = pod("login");
    login["metadata"]["labels"] = json!({"quorate.dev/inject-tenant": "app"});
    apply(namespace, &login.to_string()).await?;

    wait(namespace, "job/backup", "condition=Complete", CHANGE_TIMEOUT).await?;
    wait(namespace, "pod/login", "condition=Ready", CHANGE_TIMEOUT).await?;
    let (mut job, mut login) =
        (json(namespace, &["job/backup"]).await?, json(namespace, &["pod/login"]).await?);
    kubectl(namespace, &["delete", "pod/login", "coordinationtenant/app", "--timeout=120s"]).await?;
    Ok([
        ("member", member(namespace).await?),
        ("backup", job["spec"]["template"]["spec"]["containers"][0].take()),
        ("sidecar with a copy", check_sidecar(namespace, "copy").await?),
        ("sidecar with a login", login["spec"]["initContainers"][0].take()),
    ])
}

/// Returns the container of the only member; null while it has no pod.
async fn member(namespace: &str) -> anyhow::Result<Value> {
    Ok(pods(namespace).await?.first().map(|pod| pod["spec"]["containers"][0].clone()).unwrap_or_default())
}

/// Applies an overlay of `manifests` with this entry of `images:`, and waits for its operator.
async fn install(image: Value) -> anyhow::Result<()> {
    // Kustomize refuses an absolute path to a base.
    let overlay = tempfile::tempdir()?;
    std::os::unix::fs::symlink(
        concat!(env!("CARGO_MANIFEST_DIR"), "/manifests"),
        overlay.path().join("base"),
    )?;
    let kustomization = json!({"resources": ["base"], "images": [image]});
    std::fs::write(overlay.path().join("kustomization.yaml"), kustomization.to_string())?;

    kubectl("quorate-system", &["apply", "-k", &overlay.path().to_string_lossy()]).await?;
    let rollout = ["rollout", "status", "deployment/quorate-operator", "--timeout=120s"];
    kubectl("quorate-system", &rollout).await.map(drop)
}

/// Returns the digest of the tested image.
async fn tested_digest() -> anyhow::Result<String> {
    let listed = kube(&["ctr", "node-1", "images", "list", &format!("name=={TESTED_IMAGE}")]).await?;
    let digest = listed.split_whitespace().find(|word| word.starts_with("sha256:"));
    digest.map(str::to_owned).with_context(|| format!("no digest in {listed}"))
}

/// Gives the tested image a further name on every node, as a pull by that name would.
async fn add_name(name: &str) -> anyhow::Result<()> {
    for node in ["node-1", "node-2", "node-3"] {
        kube(&["ctr", node, "images", "tag", "--force", TESTED_IMAGE, name]).await?;
    }
    Ok(())
}
