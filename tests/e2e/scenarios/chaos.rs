//! Fault injection from outside of Kubernetes: killed or frozen processes, nodes without power, network partitions.
//!
//! Invariants:
//! * a killed process gets SIGKILL and nothing else;
//! * no packet leaves a node that loses its power, not even the kernel's resets of its connections.
//!
//! See also: the scenarios that use this (`losses`, `outages`, `operator_faults`).

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::support::cluster::{json, kube, run};

/// The address range of all pods.
const PODS: &str = "10.214.0.0/16";

/// The bridge in the control plane's network namespace that connects all nodes.
const BRIDGE: &str = "nodes";

/// Sends SIGKILL to the server of a pod; the kubelet starts it again in place.
pub async fn kill_server(namespace: &str, pod: &str) -> anyhow::Result<()> {
    let object = json(namespace, &[&format!("pod/{pod}")]).await?;
    kill(&servers(&[object])?).await
}

/// Sends SIGKILL to the process of a pod that has `word` as an argument of its command.
pub async fn kill_command(namespace: &str, pod: &str, word: &str) -> anyhow::Result<()> {
    let object = json(namespace, &[&format!("pod/{pod}")]).await?;
    let group = format!("/pod{}/", object["metadata"]["uid"].as_str().context("the pod has no uid")?);
    let is_target = |process: &Path| is_server(process, &group) && has_word(process, word);
    let processes = fs::read_dir("/proc").context("cannot read /proc")?.flatten();
    let process = processes.map(|entry| entry.path()).find(|process| is_target(process));
    let process = process.with_context(|| format!("no {word} of {pod} runs on this machine"))?;
    kill(&[process.file_name().context("the process has no id")?.to_string_lossy().into_owned()]).await
}

/// Sends SIGKILL to the servers of all `pods` at once.
pub async fn kill_servers(pods: &[Value]) -> anyhow::Result<()> {
    kill(&servers(pods)?).await
}

/// Stops a server's process, or lets it continue. A frozen member keeps its connections, but does not reply.
pub async fn freeze(namespace: &str, pod: &str, frozen: Frozen) -> anyhow::Result<()> {
    let processes = servers(&[json(namespace, &[&format!("pod/{pod}")]).await?])?;
    let signal = match frozen {
        Frozen::Yes => "STOP",
        Frozen::No => "CONT",
    };
    run("sh", &["-c", &format!("kill -{signal} {}", processes.join(" "))], "").await.map(drop)
}

/// Whether a process is to be frozen.
#[derive(Clone, Copy)]
pub enum Frozen {
    Yes,
    No,
}

async fn kill(processes: &[String]) -> anyhow::Result<()> {
    run("sh", &["-c", &format!("kill -KILL {}", processes.join(" "))], "").await.map(drop)
}

/// Runs a command of this machine in the network namespace of a pod, and returns its output.
pub async fn run_in_network(pod: &Value, command: &[&str]) -> anyhow::Result<String> {
    let processes = servers(std::slice::from_ref(pod))?;
    run("nsenter", &[&["--target", &processes[0], "--net"], command].concat(), "").await
}

/// Returns the process ids of the pods' servers on this machine, which sees them because the nodes are process trees.
fn servers(pods: &[Value]) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for pod in pods {
        let (name, uid) = (&pod["metadata"]["name"], pod["metadata"]["uid"].as_str());
        let group = format!("/pod{}/", uid.context("the pod has no uid")?);
        let processes = fs::read_dir("/proc").context("cannot read /proc")?.flatten();
        let processes = processes.map(|entry| entry.path()).filter(|process| is_server(process, &group));
        // The pod of an application also has processes that are not a server.
        let server = processes.min_by_key(|process| !has_word(process, "server"));
        let server = server.with_context(|| format!("no server of {name} runs on this machine"))?;
        found.push(server.file_name().context("the process has no id")?.to_string_lossy().into_owned());
    }
    Ok(found)
}

/// Whether `word` is an argument of the process's command.
fn has_word(process: &Path, word: &str) -> bool {
    let command = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
    command.split('\0').any(|part| part == word)
}

fn is_server(process: &Path, group: &str) -> bool {
    // A process that has just ended has no files, and is no server. The pause process holds the pod's namespaces.
    let read = |file: &str| fs::read_to_string(process.join(file)).unwrap_or_default();
    read("cgroup").contains(group) && read("comm").trim() != "pause"
}

/// Cuts the power of a node: removes its network link from the outside, then kills all its processes. In the other order the
/// kernel would reset the node's connections, and peers would notice the outage at once.
pub async fn cut_power(node: &str) -> anyhow::Result<()> {
    let control = first_process("control")?;
    let ip = async |words: &[&str]| {
        run("nsenter", &[&["--target", &control, "--net", "ip"], words].concat(), "").await
    };
    // A bridge has the lowest hardware address of its ports. If that were the node's, the control plane would change its own
    // address with the cut, and all other nodes would lose the API server and DNS for 5 s. An address that was set stays.
    let bridge =
        ip(&["-json", "link", "show", BRIDGE]).await.context("cannot read the address of the bridge")?;
    let bridge: Value = serde_json::from_str(&bridge)?;
    let address = bridge[0]["address"].as_str().context("the bridge has no address")?;
    ip(&["link", "set", BRIDGE, "address", address])
        .await
        .context("cannot keep the address of the bridge")?;
    // The peer of the node's only interface is in the control plane's network namespace. Deleting it deletes both.
    ip(&["link", "delete", node]).await.context("cannot cut the node's link")?;
    kube(&["kill", node]).await.map(drop)
}

/// Whether a pod is to be isolated.
#[derive(Clone, Copy)]
pub enum Isolation {
    /// Packets to other pods are dropped, as by a network policy.
    On,
    Off,
}

/// Isolates a pod from all other pods, or ends the isolation. The pod can still reach the API server and DNS.
pub async fn isolate_pod(pod: &Value, isolation: Isolation) -> anyhow::Result<()> {
    let node = pod["spec"]["nodeName"].as_str().context("the pod runs on no node")?;
    let address = pod["status"]["podIP"].as_str().context("the pod has no address")?;
    let change = match isolation {
        Isolation::On => "--insert",
        Isolation::Off => "--delete",
    };
    let rule = ["iptables", change, "FORWARD", "--source", address, "--destination", PODS, "--jump", "DROP"];
    let machine = first_process(node)?;
    let enter = [&["--target", &machine, "--net"][..], &rule].concat();
    run("nsenter", &enter, "").await.with_context(|| format!("iptables {change} on {node}")).map(drop)
}

/// Returns the first process inside a machine of the cluster: the only child of the process in its `pid` file.
fn first_process(machine: &str) -> anyhow::Result<String> {
    let state =
        std::env::var("QUORATE_KUBE_STATE").context("QUORATE_KUBE_STATE is not set; use tests/e2e/run")?;
    let file = format!("{state}/{machine}/pid");
    let parent = fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?;
    let parent = parent.trim();
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))?;
    let child = children.trim();
    ensure!(
        !child.is_empty() && !child.contains(' '),
        "process {parent} has not exactly one child: {child:?}"
    );
    Ok(child.to_owned())
}
