//! Reads and changes the ensembles of a cluster.
//!
//! Invariants:
//! * the error for an unknown name contains the name and the namespace.
//!
//! See also: flags (`plugin`), the layout of tables (`tables`).

use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use futures_util::future::{Either, select};
use hyper::Request;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, Secret};
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::config::Kubeconfig;
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::forward::Forward;
use super::freshness::CheckedEnsemble;
use super::recover;
use crate::crd::CoordinationEnsemble;
use crate::inject::member::container_of;
use crate::observe::admin_client::{self, AdminClient};
use crate::render::ENSEMBLE;
use crate::runtime::kube_clients;

/// How long a member may take to report, with the start of kubectl. The API server waits much longer for a pod on a lost node.
const REPORT_WAIT: Duration = Duration::from_secs(10);

/// A client of a cluster, with the configuration and the rights of kubectl's user.
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) namespace: String,
    /// The context of the kubeconfig; `None` in a pod without one.
    pub(super) context: Option<String>,
    pub(super) api_server: String,
}

impl Cluster {
    pub(super) async fn find(namespace: Option<String>, context: Option<String>) -> anyhow::Result<Cluster> {
        let config = kube_clients::find_config(context.as_deref()).await?;
        let namespace = namespace.unwrap_or_else(|| config.default_namespace.clone());

        // A kubectl that starts later must reach the same cluster, even after `kubectl config use-context`.
        let context =
            context.or_else(|| Kubeconfig::read().ok()?.current_context.filter(|name| !name.is_empty()));
        let api_server = config.cluster_url.to_string();
        let client = Client::try_from(config).context("cannot prepare the connection to the API server")?;
        Ok(Cluster { client, namespace, context, api_server })
    }

    /// Names an ensemble in questions and errors.
    pub(super) fn describe(&self, name: &str) -> String {
        format!(
            "{}/{name} in the cluster {}",
            self.namespace,
            self.context.as_ref().unwrap_or(&self.api_server)
        )
    }

    /// Returns the advice to read the status of an ensemble.
    pub(super) fn status_hint(&self, name: &str) -> String {
        format!("see `kubectl quorate status {name} -n {}`", self.namespace)
    }

    pub(super) fn ensembles(&self) -> Api<CoordinationEnsemble> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    pub(super) async fn ensemble(&self, name: &str) -> anyhow::Result<CoordinationEnsemble> {
        let found = self.ensembles().get_opt(name).await.context("cannot read the ensemble")?;
        found.with_context(|| format!("no ensemble {name} in the namespace {}", self.namespace))
    }

    pub(super) async fn change(&self, name: &str, patch: Value) -> anyhow::Result<()> {
        self.ensemble(name).await?;
        let changed = self.ensembles().patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
        changed.map(drop).with_context(|| format!("cannot change the ensemble {name}"))
    }

    /// Transfers leadership, and returns the pod of the previous leader.
    pub(super) async fn transfer(&self, name: &str, to: Option<&str>) -> anyhow::Result<String> {
        let CheckedEnsemble { resource: ensemble, staleness } = self.checked_ensemble(name).await?;
        let status = ensemble.status.clone().unwrap_or_default();

        // A transfer needs no operator: the members know their leader.
        let leader = if staleness.is_some() {
            let (reports, _) = recover::reports(self, &ensemble, &status).await;
            let leaders = reports.into_iter().filter(|(_, report)| report.leader == Some(report.id));
            leaders.max_by_key(|(_, report)| report.epoch).map(|(pod, _)| pod).unwrap_or_default()
        } else {
            status.quorum.leader_pod.clone()
        };
        if leader.is_empty() {
            bail!("no leader of {name} is known; {}", self.status_hint(name));
        }

        let id = match to {
            None => None,
            Some(pod) => {
                let member = status.members.iter().find(|member| member.pod == pod);
                Some(member.with_context(|| format!("{name} has no member with the pod {pod}"))?.id)
            }
        };

        let token = self.identity(name, "adminToken").await?;
        let port = ensemble.spec.network.ports.admin;
        let (_forward, admin) = self.forward_admin_port(&leader, port, &token).await?;
        admin_client::command(admin, "/v1/transfer", json!({"to": id}))
            .await
            .with_context(|| format!("cannot transfer leadership from {leader}"))?;
        Ok(leader)
    }

    /// Reads a member's report by a forwarded port or by the proxy of the API server, whichever works first. A NetworkPolicy
    /// shuts the proxy out, and a user may have the right to only one of the two.
    pub(super) async fn member_report(&self, pod: &str, port: i32) -> anyhow::Result<Value> {
        let forwarded = pin!(self.forwarded_report(pod, port));
        let proxied = pin!(self.proxied_report(pod, port));
        let either = async {
            let (first, other) = match select(forwarded, proxied).await {
                Either::Left((first, other)) => (first, Either::Left(other)),
                Either::Right((first, other)) => (first, Either::Right(other)),
            };
            match first {
                Ok(report) => Ok(report),
                Err(first) => other.await.map_err(|second| anyhow!("{first:#}; {second:#}")),
            }
        };
        timeout(REPORT_WAIT, either).await.with_context(|| format!("pod {pod} does not respond"))?
    }

    async fn forwarded_report(&self, pod: &str, port: i32) -> anyhow::Result<Value> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let found = pods.get(pod).await.with_context(|| format!("cannot read pod {pod}"))?;
        anyhow::ensure!(is_server_running(&found), "the server of pod {pod} does not run");

        let (_forward, admin) = self.forward_admin_port(pod, port, "").await?;
        let report = admin_client::raw_report(admin, REPORT_WAIT).await?;
        serde_json::from_slice(&report).context("cannot parse the report")
    }

    async fn proxied_report(&self, pod: &str, port: i32) -> anyhow::Result<Value> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}:{port}/proxy/v1/member", self.namespace);
        let report = self.client.request(Request::get(path).body(Vec::new())?).await;
        report.context("cannot use the proxy of the API server")
    }

    /// Returns a client of a member's admin port, which works until the [`Forward`] is dropped. That port accepts connections
    /// without TLS even if the members use it, so the token is enough.
    async fn forward_admin_port(
        &self,
        pod: &str,
        port: i32,
        token: &str,
    ) -> anyhow::Result<(Forward<1>, AdminClient)> {
        let forward = Forward::open(self, &format!("pod/{pod}"), [port]).await?;
        let admin = AdminClient::plain(&format!("127.0.0.1:{}", forward.local_ports[0]), token);
        Ok((forward, admin))
    }

    /// Checks that this user may change the ensemble. Changes nothing.
    pub(super) async fn check_change(&self, name: &str) -> anyhow::Result<()> {
        let checked =
            self.ensembles().patch(name, &PatchParams::default().dry_run(), &Patch::Merge(json!({}))).await;
        checked.map(drop).with_context(|| format!("cannot change the ensemble {name}"))
    }

    /// Returns the pods of the members whose servers run, at least one. The first is the least likely to be on a lost node.
    pub(super) async fn running_members(&self, name: &str) -> anyhow::Result<Vec<Pod>> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let own = ListParams::default().labels(&format!("{ENSEMBLE}={name}"));
        let mut pods = pods.list(&own).await.context("cannot list the pods of the ensemble")?.items;
        pods.retain(is_server_running);

        // The status of a pod on a lost node is outdated. Such a pod is being evicted after a while.
        pods.sort_by_key(|pod| {
            let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
            pod.metadata.deletion_timestamp.is_some() || conditions.any(|one| one.type_ == "DisruptionTarget")
        });
        anyhow::ensure!(!pods.is_empty(), "no member of {name} runs");
        Ok(pods)
    }

    /// Returns the `kubectl exec` that runs a command of `quorate` in a member's pod.
    pub(super) fn exec(&self, pod: &Pod, command: &str) -> tokio::process::Command {
        self.exec_in(pod, container_of(pod), command)
    }

    /// The same for any container whose process is `quorate`.
    pub(super) fn exec_in(&self, pod: &Pod, container: &str, command: &str) -> tokio::process::Command {
        let mut kubectl = self.kubectl(["exec", "--stdin"]);
        kubectl.args([&pod.name_any(), "--container", container, "--", program(pod), command]);
        kubectl
    }

    /// Returns a command of kubectl for this context and namespace.
    pub(super) fn kubectl<const N: usize>(&self, words: [&str; N]) -> tokio::process::Command {
        let mut kubectl = tokio::process::Command::new("kubectl");
        kubectl.args(words).args(["--namespace", &self.namespace]);
        if let Some(context) = &self.context {
            kubectl.args(["--context", context]);
        }
        kubectl
    }

    /// Returns a value of the Secret with the ensemble's identity.
    pub(super) async fn identity(&self, name: &str, key: &str) -> anyhow::Result<String> {
        let secrets = Api::<Secret>::namespaced(self.client.clone(), &self.namespace);
        let secret = secrets.get(&format!("{name}-identity")).await;
        let secret = secret.with_context(|| format!("cannot read the Secret {name}-identity"))?;
        let value = secret.data.and_then(|mut data| String::from_utf8(data.remove(key)?.0).ok());
        value.with_context(|| format!("the Secret {name}-identity has no {key}"))
    }
}

/// Returns the status of the member's container.
pub(super) fn server_status(pod: &Pod) -> Option<&ContainerStatus> {
    let status = pod.status.as_ref()?;
    let lists = [&status.container_statuses, &status.init_container_statuses];
    lists.into_iter().flatten().flatten().find(|container| container.name == container_of(pod))
}

fn is_server_running(pod: &Pod) -> bool {
    server_status(pod).and_then(|server| server.state.as_ref()?.running.as_ref()).is_some()
}

/// Returns the exit code of a program that has ended, as a shell reports it.
pub(super) fn exit_code(status: ExitStatus) -> ExitCode {
    let code =
        status.code().or(status.signal().map(|signal| 128 + signal)).and_then(|code| u8::try_from(code).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Returns the program in a member's container. Process 1 is the server, wherever the image has it, unless the container
/// shares its process namespace. The images of all releases also have the program on their `PATH`.
fn program(pod: &Pod) -> &'static str {
    let is_shared =
        pod.spec.iter().any(|spec| [spec.share_process_namespace, spec.host_pid].contains(&Some(true)));
    if is_shared { "quorate" } else { "/proc/1/exe" }
}
