//! The manual's steps for Velero, on a secured ensemble with a tenant. `tests/e2e/velero` stands in for that program.
//!
//! Invariants:
//! * the first write after a restore has a higher zxid than the last one before it.
//!
//! See also: volumes in another namespace (`restores`), the steps on machines (`tests/system/manual`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use serde_json::json;
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, CreateMode, Error, SaslOptions, TlsOptions};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::checker::take_lock;
use crate::support::cluster::{
    apply, delete_namespace, ensemble, json, patch, service_ip, settled, until, wait,
};
use crate::support::guide::Guide;
use crate::support::report::Report;

const SECURED: &str = "tls: {client: Required}, auth: {clientSasl: Required}";
/// Clients outlive the time without an ensemble.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1_200);
/// The session timeout of the application with the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The same backup is restored twice, each time after further writes in a later epoch.
pub async fn restored_twice(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let tenant = Tenant::with_new_ensemble(namespace).await?;
    let guide = Guide::open("docs/kubernetes/platforms.md", namespace).await?;
    guide.add_program("tests/e2e/velero")?;

    let mut application = tenant.connect(LOCK_TIMEOUT).await?;
    create(&application, "/kept").await?;
    take_lock(&application, LOCK_TIMEOUT).await?;
    guide.shell("velero backup create nightly").await?;

    for _ in 0..2 {
        plugin(namespace, "transfer main").await?;
        settled(namespace, CHANGE_TIMEOUT).await?;
        let old = tenant.connect(SESSION_TIMEOUT).await?;
        let before = create(&old, "/lost").await?;

        // The application restarts. `old` holds no lock, and shows what a client learns that keeps running.
        drop(application);
        let deleted = Instant::now();
        delete_namespace(namespace, CHANGE_TIMEOUT).await?;
        guide.follow("Velero").await?;
        let status = json(namespace, &["ens/main"]).await?["status"].take();
        ensure!(status["votingMembers"] == 3, "ready with {} voters", status["votingMembers"]);

        application = tenant.connect(LOCK_TIMEOUT).await?;
        let after = create(&application, "/new").await?;
        report.log(format!("zxid {before:#x}, and {after:#x} after {} s", deleted.elapsed().as_secs()));
        ensure!(after > before, "the zxids went back from {before:#x} to {after:#x}");

        // The session in the backup has the lock until it expires.
        take_lock(&application, 3 * LOCK_TIMEOUT).await.context("the restarted application")?;
        let mut children = application.list_children("/").await?;
        children.sort();
        ensure!(children == ["kept", "lock", "new"], "the restored ensemble has {children:?}");

        let refusal = reply(&old).await?;
        ensure!(refusal == Err(Error::SessionExpired), "the session after the backup gets {refusal:?}");
        // The client would end its session by itself only after the timeout.
        ensure!(deleted.elapsed() < SESSION_TIMEOUT, "no server has replied to the old client");

        settled(namespace, ROLLOUT_TIMEOUT).await?;
        wait(namespace, "coordinationtenant/app", "condition=Ready", CHANGE_TIMEOUT).await?;
    }
    Ok(())
}

/// The settings of an application, as they were before any restore.
struct Tenant {
    address: String,
    ca: String,
    user: String,
    password: String,
}

impl Tenant {
    /// Creates the ensemble `main` and its tenant `app`.
    async fn with_new_ensemble(namespace: &str) -> anyhow::Result<Tenant> {
        let config = format!("config: {{maxSessionTimeout: {}}}", SESSION_TIMEOUT.as_millis());
        let spec = format!("{{{DEFAULT_STORAGE}, {SECURED}, {config}, tenants: {{enabled: true}}}}");
        ensemble(namespace, &spec).await?;
        settled(namespace, ROLLOUT_TIMEOUT).await?;

        // This machine does not use the cluster's DNS, so the certificate needs the Service's IP address.
        let host = service_ip(namespace, "main-client").await?;
        patch(namespace, &json!({"tls": {"extraSANs": [host]}}).to_string()).await?;
        settled(namespace, CHANGE_TIMEOUT).await?;

        wait(namespace, "crd/coordinationtenants.quorate.dev", "condition=Established", READY_TIMEOUT)
            .await?;
        let manifest = json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {"name": "app"},
            "spec": {"ensemble": {"name": "main"}},
        });
        apply(namespace, &manifest.to_string()).await?;
        wait(namespace, "coordinationtenant/app", "condition=Ready", CHANGE_TIMEOUT).await?;

        let secret = json(namespace, &["secret/app-zookeeper"]).await?;
        let text = |key: &str| {
            let value = secret["data"][key].as_str().with_context(|| format!("the Secret has no {key}"))?;
            anyhow::Ok(String::from_utf8(base64::prelude::BASE64_STANDARD.decode(value)?)?)
        };
        let address = format!("{host}:2281/tenants/{namespace}/app");
        Ok(Tenant { address, ca: text("ca.crt")?, user: text("username")?, password: text("password")? })
    }

    /// Opens a new session. Retries, since a member may still have the certificate without the address.
    async fn connect(&self, session_timeout: Duration) -> anyhow::Result<Client> {
        until("the tenant logs in", CHANGE_TIMEOUT, || async {
            let connector = Client::connector()
                .with_session_timeout(session_timeout)
                .with_connection_timeout(CONNECT_TIMEOUT)
                .with_tls(TlsOptions::new().with_pem_ca(&self.ca)?)
                .with_sasl(SaslOptions::digest_md5(self.user.clone(), self.password.clone()));
            let connected = timeout(CONNECT_TIMEOUT, connector.secure_connect(&self.address)).await;
            Ok(connected.ok().and_then(Result::ok))
        })
        .await
    }
}

/// Creates a node unless it exists, and returns the zxid of its creation. Retries after a lost connection.
async fn create(client: &Client, path: &str) -> anyhow::Result<i64> {
    until(&format!("{path} is created"), CHANGE_TIMEOUT, || async {
        let stat = match client.create(path, b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await
        {
            Ok((stat, _)) => Some(stat),
            Err(Error::NodeExists) => client.check_stat(path).await?,
            Err(Error::ConnectionLoss) => None,
            Err(error) => return Err(error.into()),
        };
        Ok(stat.map(|stat| stat.czxid))
    })
    .await
}

/// Returns the result of a read, once a server has accepted the client or expired its session.
async fn reply(client: &Client) -> anyhow::Result<Result<(), Error>> {
    until("a server replies", CHANGE_TIMEOUT, || async {
        let result =
            timeout(CHANGE_TIMEOUT, client.get_data("/kept")).await.context("the client is refused")?;
        Ok(Some(result.map(drop)).filter(|result| *result != Err(Error::ConnectionLoss)))
    })
    .await
}
