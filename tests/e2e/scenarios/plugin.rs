//! The scenario of the kubectl plugin, with an ensemble of three members.
//!
//! Invariants:
//! * the plugin finds the cluster as kubectl does, with $KUBECONFIG.
//!
//! See also: the layout of the plugin's tables (`operator::plugin`).

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_local::temp_dir::TempDir;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::cluster::{self, ensemble, json, settled, wait};

/// Runs a command of the plugin, and returns its output.
pub async fn plugin(namespace: &str, line: &str) -> anyhow::Result<String> {
    let arguments =
        [&["kubectl", "--namespace", namespace][..], &line.split(' ').collect::<Vec<_>>()].concat();
    cluster::run(env!("CARGO_BIN_EXE_quorate"), &arguments, "").await
}

/// Every command of the plugin prints or changes what it should.
pub async fn every_command(namespace: &str) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let text = plugin(namespace, "status main").await?;
    ensure!(text.contains("Healthy") && text.contains("main-2"), "status: {text}");
    ensure!(
        plugin(namespace, "status").await?.lines().count() == 2,
        "`status` does not list exactly one ensemble"
    );

    plugin(namespace, "shell main create /a value").await?;
    ensure!(
        plugin(namespace, "shell main get /a").await? == "value\n",
        "the shell did not read what it wrote"
    );

    inspection(namespace).await?;
    console(namespace).await?;
    proxy(namespace).await?;

    let all = plugin("default", "status -A").await?;
    ensure!(all.lines().any(|line| line.split_whitespace().take(2).eq([namespace, "main"])), "{all}");
    plugin("default", &format!("history main /a -n {namespace}")).await?;
    ensure!(plugin(namespace, "lock main /lock -- echo -n held").await? == "held");

    let members: Value = serde_json::from_str(&plugin(namespace, "members main -o json").await?)?;
    let follower = members.as_array().into_iter().flatten().find(|member| member["role"] == "Follower");
    let follower = follower.and_then(|member| member["pod"].as_str()).context("no member is a follower")?;
    plugin(namespace, &format!("transfer main --to {follower}")).await?;
    let leads = format!("jsonpath={{.status.quorum.leaderPod}}={follower}");
    wait(namespace, "ens/main", &leads, CHANGE_TIMEOUT).await?;

    let token = json(namespace, &["secret/main-identity"]).await?["data"]["adminToken"].to_string();
    let report = plugin(namespace, "report main").await?;
    for part in ["kind: CoordinationEnsemble", "\nkind: StatefulSet", "kind: Member", "kind: Log", "lastZxid"]
    {
        ensure!(report.contains(part), "the report lacks {part}");
    }
    ensure!(!report.contains(token.trim_matches('"')), "the report contains the admin token");
    ensure!(plugin(namespace, "events main").await?.contains("main"), "`events` does not show the ensemble");

    let before = json(namespace, &["pod/main-0"]).await?["metadata"]["uid"].clone();
    plugin(namespace, "rollout restart main").await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    ensure!(json(namespace, &["pod/main-0"]).await?["metadata"]["uid"] != before, "no member was restarted");
    let rollout = plugin(namespace, "rollout status main").await?;
    ensure!(rollout.starts_with("Done: 3 of 3"), "rollout: {rollout}");
    promotion(namespace).await
}

/// The plugin connects through `HTTPS_PROXY`, unless `NO_PROXY` names the API server.
async fn proxy(namespace: &str) -> anyhow::Result<()> {
    let query = ["config", "view", "--minify", "-o", "jsonpath={.clusters[0].cluster.server}"];
    let server = cluster::kubectl(namespace, &query).await?.replace("https://", "");
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let variable = format!("HTTPS_PROXY=http://{}", listener.local_addr()?);

    for (no_proxy, is_proxied) in [("127.0.0.1", true), (&server, false)] {
        // With an empty entry, which kubectl ignores.
        let no_proxy = format!("NO_PROXY=,{no_proxy}");
        let words =
            [&variable, &no_proxy, env!("CARGO_BIN_EXE_quorate"), "kubectl", "-n", namespace, "status"];
        let mut status = std::pin::pin!(cluster::run("env", &words, ""));
        let mut tunnels = tokio::task::JoinSet::new();
        let text = loop {
            let (client, _) = tokio::select! {
                text = &mut status => break text?,
                accepted = listener.accept() => accepted?,
            };
            tunnels.spawn(tunnel(client, server.clone()));
        };
        ensure!(text.contains("main") && tunnels.is_empty() != is_proxied, "{no_proxy}: {text}");
    }
    Ok(())
}

/// Serves a CONNECT request for `server`.
async fn tunnel(mut client: TcpStream, server: String) -> anyhow::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    ensure!(head.starts_with(format!("CONNECT {server} ").as_bytes()));
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await?;
    Ok(())
}

/// A standby whose pod shares its process namespace is promoted, with advice that fits a source of this operator.
async fn promotion(namespace: &str) -> anyhow::Result<()> {
    let manifest = |name: &str, spec: &str| {
        let head = "apiVersion: quorate.dev/v1alpha1\nkind: CoordinationEnsemble";
        format!("{head}\nmetadata: {{name: {name}}}\nspec: {{replicas: 1, {DEFAULT_STORAGE}, {spec}}}\n")
    };
    cluster::apply(namespace, &manifest("old", "tls: {quorum: Disabled}")).await?;
    wait(namespace, "ens/old", "condition=Ready", READY_TIMEOUT).await?;
    let standby = "bootstrap: {follow: {servers: ['old-0.old-peers:2888']}}, membership: {myidOffset: 11}, \
                   pod: {overrides: {spec: {shareProcessNamespace: true}}}";
    cluster::apply(namespace, &manifest("new", standby)).await?;
    wait(namespace, "ens/new", "condition=SourceConnected", READY_TIMEOUT).await?;

    let text = plugin(namespace, "promote new --no-reconfig").await?;
    ensure!(text.contains("kubectl scale ens/old ") && !text.contains("kubectl patch"), "promote: {text}");
    Ok(())
}

/// The commands that ask all members need no flag, and a deleted node comes back.
async fn inspection(namespace: &str) -> anyhow::Result<()> {
    let top: Value = serde_json::from_str(&plugin(namespace, "top main --once --json").await?)?;
    ensure!(top["silent"].as_array().is_some_and(Vec::is_empty), "top: {top}");
    let sessions = plugin(namespace, "sessions main").await?;
    ensure!(sessions.starts_with("SESSION"), "sessions: {sessions}");

    plugin(namespace, "shell main --super delete /a").await?;
    let history: Value = serde_json::from_str(&plugin(namespace, "history main /a --json").await?)?;
    let created = history["changes"][0]["zxid"].as_str().with_context(|| format!("history: {history}"))?;

    let dir = TempDir::create()?;
    let file = dir.path().join("tree.gz").display().to_string();
    plugin(namespace, &format!("snapshot save main {file} --at {created}")).await?;
    let dump = cluster::run(env!("CARGO_BIN_EXE_quorate"), &["snapshot", "dump", &file], "").await?;
    ensure!(dump.lines().any(|line| line == "/a"), "the backup of the past lacks /a: {dump}");

    plugin(namespace, &format!("undo main /a --to {created} --yes")).await?;
    ensure!(plugin(namespace, "shell main get /a").await? == "value\n", "undo did not bring /a back");
    Ok(())
}

/// The console reaches every member as `super`, and leaves no credential behind.
async fn console(namespace: &str) -> anyhow::Result<()> {
    let dir = TempDir::create()?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command
        .args(["kubectl", "--namespace", namespace, "console", "main", "--super"])
        .env("TMPDIR", dir.path());
    let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let mut url = String::new();
    BufReader::new(process.stdout.take().context("stdout is not a pipe")?).read_line(&mut url).await?;

    // The plugin is stopped before any check, since killing it would leave its child running.
    let replies = async {
        anyhow::Ok([
            call(&url, "members", "{}").await?,
            call(&url, "node", r#"{"path": "/a"}"#).await?,
            call(&url, "sessions", r#"{"filter": "super"}"#).await?,
        ])
    };
    let replies = replies.await;
    kill(Pid::from_raw(process.id().context("the console has exited")?.cast_signed()), Signal::SIGTERM)?;
    let status = process.wait().await?;

    let [members, node, sessions] = replies?;
    let serving =
        members["members"].as_array().into_iter().flatten().filter(|member| member["serves"] == true);
    let counted = members["counters"].as_object().map(|counters| counters.len());
    ensure!(serving.count() == 3 && counted == Some(3), "members: {members}");
    ensure!(node["stat"].is_object(), "node: {node}");
    ensure!(sessions["matching"].as_u64() >= Some(1), "sessions: {sessions}");
    ensure!(status.success(), "the console ended with {status}");
    ensure!(dir.path().read_dir()?.next().is_none(), "the plugin has left its credentials behind");
    Ok(())
}

/// Calls the console at `url`, as its page does.
async fn call(url: &str, name: &str, body: &str) -> anyhow::Result<Value> {
    let parts = url.trim().strip_prefix("http://").and_then(|rest| rest.split_once('/'));
    let (host, token) = parts.context("the console has printed no address")?;
    let headers = format!(
        "Host: {host}\r\nOrigin: http://{host}\r\nConnection: close\r\nContent-Length: {}",
        body.len()
    );

    let (mut stream, mut reply) = (TcpStream::connect(host).await?, String::new());
    stream
        .write_all(format!("POST /{token}api/{name} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())
        .await?;
    stream.read_to_string(&mut reply).await?;
    Ok(serde_json::from_str(reply.split_once("\r\n\r\n").context("the reply has no body")?.1)?)
}
