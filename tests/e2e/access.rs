//! Scenarios of clients that authenticate, and of clients outside of the cluster.
//!
//! Invariants:
//! * the operator can change the membership in spite of these settings.
//!
//! See also: certificates (`tls`).

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use serde_json::Value;
use zookeeper_client::{Client, SaslOptions};

use crate::checker::connect;
use crate::cluster::{ensemble, json, kubectl, settled, until, wait};
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};

/// Only clients with a user name and password are served, and a new user works without a restart.
pub async fn users(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 1, auth: {{clientSasl: Required}}, {DEFAULT_STORAGE}}}"))
        .await?;
    settled(namespace, READY_TIMEOUT).await?;
    let address = address(namespace).await?;
    let anonymous = match connect(&address).await {
        Ok(client) => client.get_data("/zookeeper").await.map(drop).map_err(anyhow::Error::from),
        Err(error) => Err(error),
    };
    ensure!(anonymous.is_err(), "a client without a user was served");
    let secret = json(namespace, &["secret/main-users"]).await?;
    let password = secret["data"]["client"].as_str().context("the Secret has no user for applications")?;
    let password = String::from_utf8(base64::prelude::BASE64_STANDARD.decode(password)?)?;
    read(&address, "client", &password).await.context("cannot read as the user that the operator created")?;
    let bob = r#"{"stringData": {"bob": "builder"}}"#;
    kubectl(namespace, &["patch", "secret/main-users", "--type=merge", "-p", bob]).await?;
    until("the new user is served", CHANGE_TIMEOUT, || async {
        Ok(read(&address, "bob", "builder").await.ok())
    })
    .await?;
    // The operator has to authenticate, too, before it can change the membership.
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

async fn read(address: &str, user: &str, password: &str) -> anyhow::Result<()> {
    let sasl = SaslOptions::digest_md5(user.to_owned(), password.to_owned());
    let client = Client::connector().with_sasl(sasl).connect(address).await?;
    Ok(client.get_data("/zookeeper").await.map(drop)?)
}

/// E-28: every member has an external address, which is removed with its pod.
pub async fn external_addresses(namespace: &str) -> anyhow::Result<()> {
    let network = "network: {external: {mode: NodePort}, policy: {enabled: true}}";
    ensemble(namespace, &format!("{{replicas: 3, tls: {{client: Disabled}}, {network}, {DEFAULT_STORAGE}}}"))
        .await?;
    settled(namespace, READY_TIMEOUT).await?;
    let addresses = external(namespace, 3).await?;
    for address in &addresses {
        connect(address)
            .await?
            .get_data("/zookeeper")
            .await
            .with_context(|| format!("cannot read at {address}"))?;
    }
    kubectl(namespace, &["scale", "ens/main", "--replicas=1"]).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    external(namespace, 1).await.map(drop)
}

/// Waits until the status has `count` external addresses, and returns them.
async fn external(namespace: &str, count: usize) -> anyhow::Result<Vec<String>> {
    until("the status has an address for each member", CHANGE_TIMEOUT, || async {
        let main = json(namespace, &["ens/main"]).await?;
        let all = main["status"]["endpoints"]["external"].as_array().cloned().unwrap_or_default();
        let all: Vec<String> = all.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        Ok((all.len() == count).then_some(all))
    })
    .await
}
