//! Scenarios of clients that authenticate, and of clients outside of the cluster.
//!
//! Invariants:
//! * the operator can change the membership in spite of these settings.
//!
//! See also: certificates (`tls`).

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use serde_json::{Value, json};
use zookeeper_client::{Client, SaslOptions, TlsOptions};

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::connect;
use crate::support::cluster::{condition, ensemble, json, kubectl, patch, pods, settled, until, wait};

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
    plugin(namespace, "lock main /lock -- true").await?;

    // The PVCs of the new members get these from their template, and the existing one from the operator.
    let labels = json!({"team": "a", "quorate.dev/ensemble": "other"});
    change_metadata(namespace, json!({"labels": labels, "annotations": {"note": "a {b}"}})).await?;

    // The operator has to authenticate, too, before it can change the membership.
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;

    kubectl(namespace, &["label", "pvc,secrets", "--all", "foreign=kept"]).await?;
    change_metadata(namespace, json!({"labels": {"team": "b"}, "annotations": null})).await?;
    change_metadata(namespace, json!({"labels": null})).await
}

/// Changes the label `team` and the annotation `note` of PVCs and Secrets, and checks that nothing else changes.
async fn change_metadata(namespace: &str, metadata: Value) -> anyhow::Result<()> {
    let objects = async || -> anyhow::Result<Vec<Value>> {
        Ok(serde_json::from_value(json(namespace, &["pvc,secrets"]).await?["items"].take())?)
    };
    let rest = async || {
        let others = |mut object: Value| {
            object["metadata"]["labels"]["team"] = Value::Null;
            [object["metadata"]["labels"].take(), object["data"].take()]
        };
        anyhow::Ok((
            objects().await?.into_iter().map(others).collect::<Vec<_>>(),
            processes(namespace).await?,
        ))
    };
    let is_changed = |object: &Value| {
        ["/labels/team", "/annotations/note"]
            .iter()
            .all(|at| object["metadata"].pointer(at) == metadata.pointer(at))
    };

    let before = rest().await?;
    patch(namespace, &json!({"storage": metadata, "secrets": metadata}).to_string()).await?;
    until("PVCs, their template and Secrets have the metadata", CHANGE_TIMEOUT, || async {
        let sets = json(namespace, &["statefulsets"]).await?;
        let template = sets.pointer("/items/0/spec/volumeClaimTemplates/0");
        Ok((template.is_some_and(is_changed) && objects().await?.iter().all(is_changed)).then_some(()))
    })
    .await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    ensure!(rest().await? == before, "other labels, the data of a Secret, or a process has changed");
    Ok(())
}

async fn read(address: &str, user: &str, password: &str) -> anyhow::Result<()> {
    let sasl = SaslOptions::digest_md5(user.to_owned(), password.to_owned());
    let client = Client::connector().with_sasl(sasl).connect(address).await?;
    Ok(client.get_data("/zookeeper").await.map(drop)?)
}

/// Every member has an external address that passes the check of the certificate, and is removed with its pod.
pub async fn external_addresses(namespace: &str) -> anyhow::Result<()> {
    let network = "network: {external: {mode: NodePort, trafficPolicy: Local}, policy: {enabled: true}}";
    ensemble(namespace, &format!("{{replicas: 3, {network}, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let before = processes(namespace).await?;
    for (address, pod) in external(namespace, 3).await?.iter().zip(pods(namespace).await?) {
        ensure!(address.split(':').next() == pod["status"]["hostIP"].as_str(), "{address} is another node");
        read_with_tls(namespace, address).await?;
    }

    let ports =
        async || anyhow::Ok(json(namespace, &["service/main-external-0"]).await?["spec"]["ports"].take());
    ensure!(ports().await?.get(1).is_none(), "the plain port is exposed");
    ensure!(condition(namespace, "ExternalAccessSafe").await?.1 == "Unauthenticated");
    patch(namespace, r#"{"network": {"external": {"plaintext": true}}}"#).await?;
    let plain = until("the plain port is exposed", CHANGE_TIMEOUT, || async {
        let ports = ports().await?;
        Ok(ports[0]["nodePort"].as_u64().filter(|_| ports[0]["port"] == 2181))
    })
    .await?;
    let secure = external(namespace, 3).await?.remove(0);
    read_with_tls(namespace, &secure).await?;
    connect(&format!("{}:{plain}", secure.split(':').next().unwrap_or_default())).await?;
    ensure!(condition(namespace, "ExternalAccessSafe").await?.1 == "Plaintext");

    load_balancers(namespace).await?;
    ensure!(processes(namespace).await? == before, "a member was restarted");

    kubectl(namespace, &["scale", "ens/main", "--replicas=1"]).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    wait(namespace, "service/main-external-2", "delete", CHANGE_TIMEOUT).await?;
    external(namespace, 1).await.map(drop)
}

/// The cluster has no load balancers, so each Service gets its cluster IP as the address of one.
async fn load_balancers(namespace: &str) -> anyhow::Result<()> {
    let spec = json!({
        "mode": "LoadBalancer", "plaintext": null, "trafficPolicy": null,
        "loadBalancerSourceRanges": ["10.0.0.0/8"], "annotations": {"dns": "zk-{member}"},
    });
    patch(namespace, &json!({"network": {"external": spec}}).to_string()).await?;
    external(namespace, 0).await?;

    for ordinal in 0..3 {
        let name = format!("service/main-external-{ordinal}");
        wait(namespace, &name, "jsonpath={.spec.type}=LoadBalancer", CHANGE_TIMEOUT).await?;
        let service = json(namespace, &[&name]).await?;
        ensure!(service["metadata"]["annotations"]["dns"] == format!("zk-{ordinal}"), "{service}");
        ensure!(service["spec"]["loadBalancerSourceRanges"] == spec["loadBalancerSourceRanges"], "{service}");
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": service["spec"]["clusterIP"]}]}}});
        kubectl(namespace, &["patch", &name, "--subresource=status", "-p", &status.to_string()]).await?;
    }
    for address in external(namespace, 3).await? {
        read_with_tls(namespace, &address).await?;
    }
    Ok(())
}

async fn read_with_tls(namespace: &str, address: &str) -> anyhow::Result<()> {
    let map = json(namespace, &["configmap/main-discovery"]).await?;
    let ca = map["data"]["caCertificate"].as_str().context("the ConfigMap has no CA certificate")?;
    let client =
        Client::connector().with_tls(TlsOptions::new().with_pem_ca(ca)?).secure_connect(address).await;
    client.with_context(|| format!("cannot connect to {address}"))?.get_data("/zookeeper").await?;
    Ok(())
}

/// Returns the ids of the members' containers, which change with every restart.
async fn processes(namespace: &str) -> anyhow::Result<Vec<Value>> {
    let pods = pods(namespace).await?;
    Ok(pods.iter().map(|pod| pod["status"]["containerStatuses"][0]["containerID"].clone()).collect())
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
