//! Commands that reach an ensemble by a context of `quorate`.
//!
//! See also: the same with a mock of the cluster (`tests/it/kubernetes_contexts.rs`).

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use quorate_local::temp_dir::TempDir;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::scenarios::plugin::plugin;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::cluster::{ensemble, settled};

/// The commands work with TLS and required SASL, and a lock outlasts the restart of every pod.
pub async fn commands_and_lock(namespace: &str) -> anyhow::Result<()> {
    let security = "tls: {client: Required}, auth: {clientSasl: Required}";
    ensemble(namespace, &format!("{{replicas: 3, {security}, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let contexts = Contexts::add(namespace).await?;
    contexts.check_commands(namespace).await?;

    let holder = contexts.hold_lock().await?;
    plugin(namespace, "rollout restart main").await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    holder.release().await
}

/// A file with the contexts `main`, which is in use, and `root`, whose user is `super`.
struct Contexts(TempDir);

/// A `quorate lock` whose command waits for a line.
struct LockHolder(Child);

impl Contexts {
    async fn add(namespace: &str) -> anyhow::Result<Contexts> {
        let contexts = Contexts(TempDir::create()?);
        contexts.run(&format!("context add main --kubernetes main -n {namespace}")).await?;
        contexts.run(&format!("context add root --kubernetes main -n {namespace} --super")).await?;
        contexts.run("context use main").await?;
        Ok(contexts)
    }

    /// Commands reach all three members, and `cp` has a context at each end.
    async fn check_commands(&self, namespace: &str) -> anyhow::Result<()> {
        let status = self.run("status").await?;
        ensure!(status.contains("3 of 3 voters up"), "status: {status}");
        let top: Value = serde_json::from_str(&self.run("top --once --json").await?)?;
        ensure!(top["silent"].as_array().is_some_and(Vec::is_empty), "top: {top}");

        self.run("create /original value").await?;
        self.run("cp main:/original root:/copy").await?;
        self.run("delete /copy").await?;
        let history: Value = serde_json::from_str(&self.run("history /copy --json").await?)?;
        let created =
            history["changes"][0]["zxid"].as_str().with_context(|| format!("history: {history}"))?;
        self.run(&format!("undo /copy --to {created} --yes")).await?;
        ensure!(
            plugin(namespace, "shell main get /copy").await? == "value\n",
            "undo did not bring /copy back"
        );

        let file = self.0.path().join("tree.gz").display().to_string();
        self.run(&format!("snapshot save {file}")).await?;
        let dump = self.run(&format!("snapshot dump {file}")).await?;
        ensure!(dump.lines().any(|line| line == "/copy"), "the backup lacks /copy");
        Ok(())
    }

    async fn hold_lock(&self) -> anyhow::Result<LockHolder> {
        let mut command = self.command("lock /held --session-timeout 40s -- sh -c");
        let mut process = command.arg("echo held; read -r line").stdin(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(process.stdout.as_mut().context("stdout is not a pipe")?).lines();
        let line = timeout(CHANGE_TIMEOUT, output.next_line()).await??;
        ensure!(line.is_some(), "lock: {:?}", process.wait_with_output().await?);
        Ok(LockHolder(process))
    }

    async fn run(&self, line: &str) -> anyhow::Result<String> {
        let output =
            timeout(CHANGE_TIMEOUT, self.command(line).output()).await.context(line.to_owned())??;
        ensure!(output.status.success(), "quorate {line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).env("QUORATE_CONTEXTS_FILE", self.0.path().join("contexts.json"));
        command.env_remove("QUORATE_CONTEXT").env_remove("QUORATE_SERVER");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }
}

impl LockHolder {
    /// Ends the command. Fails if the lock was lost.
    async fn release(mut self) -> anyhow::Result<()> {
        // If the command was stopped, the output below has the reason.
        let _ = self.0.stdin.take().context("stdin is not a pipe")?.write_all(b"\n").await;
        let output = timeout(CHANGE_TIMEOUT, self.0.wait_with_output()).await??;
        ensure!(output.status.success(), "lock: {output:?}");
        Ok(())
    }
}
