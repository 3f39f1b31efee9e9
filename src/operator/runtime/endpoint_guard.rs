//! Excludes members on lost nodes from the client Services.
//!
//! Kubernetes detects the loss of a node after 40 s. Until then a Service sends new connections to its pods, and a client that
//! waits for one of them as long as its session timeout loses its session.
//!
//! Invariants:
//! * every replica of the operator runs this, with and without the lease: the active one may be lost with the node, and the
//!   writes of two replicas have the same result as those of one;
//! * without a running operator every ready pod stays in its Service, except those that were excluded last.
//!
//! See also: which members are excluded (`plan::endpoints`), all other changes of members (`controller`).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::select_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::reflector::Store;
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Client, ResourceExt as _};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::observe::admin_client::{self, AdminClient};
use crate::observe::member_report::{MemberReport, ServingState};
use crate::observe::pod_summary;
use crate::plan::endpoints::{self, Endpoint, EndpointChange, EndpointState, LEADER_KNOWS, Reachability};
use crate::render::{ENSEMBLE, LISTED_MEMBER, MEMBER, POOL, SERVICE_LABEL};
use crate::runtime::kube_clients::{self, KubeClients};

/// Interval of the check of one member per node. Followers disconnect their clients 2 s after the loss of the leader: by then the
/// Service must have excluded the leader.
const LOOK: Duration = Duration::from_millis(250);
/// Timeout of a connection, after which the node counts as unreachable. Even busy nodes accept within 1 ms.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(400);
/// Timeout of a write, which also succeeds on a slow API server.
pub const WRITE_LIMIT: Duration = Duration::from_secs(5);
/// The same after the loss of a node. The API server may have been on that node, too.
const URGENT_WRITE_LIMIT: Duration = Duration::from_secs(2);

/// Checks the nodes of all members, and updates the client Services, until the future is dropped.
pub async fn run(clients: KubeClients) {
    let owned = kube_clients::watches().labels(&format!("{ENSEMBLE},{POOL}"));
    let watch = |(_, pods)| {
        let (store, writer) = reflector::store::<Pod>();
        (store, reflector(writer, watcher(pods, owned.clone())).default_backoff().boxed())
    };
    let (stores, watches): (Vec<_>, Vec<_>) =
        clients.watched(Api::all, Api::namespaced).into_iter().map(watch).unzip();

    // The stores are updated only while their watches are polled. A watcher retries by itself, so errors are dropped.
    let watch = select_all(watches).for_each(|_| std::future::ready(()));

    let look = async {
        let mut guard = EndpointGuard { client: clients.calls, turn: 0, silences: HashMap::new() };
        let mut looks = interval(LOOK);
        // A round with timeouts takes longer than the interval. The missed rounds must not follow in a burst.
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            let pods: Vec<Arc<Pod>> = stores.iter().flat_map(Store::state).collect();
            guard.check_nodes(&pods).await;
        }
    };

    tokio::select! {
        () = watch => {}
        () = look => {}
    }
}

struct EndpointGuard {
    client: Client,
    /// Number of the current round, which selects the member to check on each node.
    turn: usize,
    /// Outages of members, by the uid of the pod.
    silences: HashMap<String, NodeOutage>,
}

#[derive(Clone, Copy)]
struct NodeOutage {
    since: Instant,
    was_withdrawn: bool,
}

/// The pod of a member.
struct MemberPod {
    pod: Arc<Pod>,
    node: String,
    /// Address of the admin port; `None` while the pod is not ready.
    address: Option<String>,
    listing: EndpointState,
}

impl MemberPod {
    fn of(pod: &Arc<Pod>) -> MemberPod {
        let status = pod.status.as_ref();
        let is_ready = pod.metadata.deletion_timestamp.is_none()
            && pod_summary::condition(pod, "Ready", "True").is_some();
        let port = pod_summary::port(pod, "admin");
        let host = status.and_then(|status| status.pod_ip.as_ref()).filter(|_| is_ready);
        let (key, value) = label(pod);
        let is_listed = pod.labels().get(key).is_some_and(|found| found == value);
        MemberPod {
            pod: pod.clone(),
            node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
            address: host.zip(port).map(|(host, port)| pod_summary::address(host, port)),
            listing: if is_listed { EndpointState::Included } else { EndpointState::Excluded },
        }
    }

    /// Returns the first part of the member's host name in the ensemble config.
    fn host(&self) -> String {
        self.pod.annotations().get(MEMBER).cloned().unwrap_or_else(|| self.pod.name_any())
    }

    fn uid(&self) -> String {
        self.pod.uid().unwrap_or_default()
    }
}

impl EndpointGuard {
    /// Checks one member on every node. If a node is unreachable or a member is excluded, checks all members of those ensembles.
    async fn check_nodes(&mut self, pods: &[Arc<Pod>]) {
        self.turn = self.turn.wrapping_add(1);

        let mut ensembles = BTreeMap::<_, Vec<MemberPod>>::new();
        for pod in pods {
            let ensemble = (pod.namespace(), pod.labels().get(ENSEMBLE).cloned());
            ensembles.entry(ensemble).or_default().push(MemberPod::of(pod));
        }

        // In the normal case this costs one connection per node, however many members run there.
        let silent = self.unreachable_nodes(ensembles.values().flatten()).await;
        let is_concerned = |member: &MemberPod| {
            member.address.is_some()
                && (silent.contains(&member.node) || member.listing == EndpointState::Excluded)
        };
        let concerned = ensembles.into_values().filter(|members| members.iter().any(is_concerned));
        let concerned: Vec<Vec<MemberPod>> = concerned.collect();
        if concerned.is_empty() {
            self.silences.clear();
            return;
        }

        // A second probe, of every member: the decision needs to know how much of each ensemble is reachable.
        let answers =
            join_all(concerned.iter().map(|members| join_all(members.iter().map(is_reachable)))).await;
        let draining =
            join_all(concerned.iter().map(|members| join_all(members.iter().map(is_draining)))).await;
        for ((members, answers), draining) in concerned.iter().zip(answers).zip(draining) {
            self.update_endpoints(members, &answers, &draining).await;
        }
    }

    /// Returns the nodes on which the selected member does not accept a connection.
    async fn unreachable_nodes(&self, members: impl Iterator<Item = &MemberPod>) -> HashSet<String> {
        let mut nodes = BTreeMap::<&str, Vec<&MemberPod>>::new();
        for member in members.filter(|member| member.address.is_some()) {
            nodes.entry(&member.node).or_default().push(member);
        }
        let probes = nodes.into_iter().map(|(node, members)| async move {
            let answers = is_reachable(members[self.turn % members.len()]).await;
            (!answers).then(|| node.to_owned())
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Excludes and includes members of one ensemble.
    async fn update_endpoints(&mut self, members: &[MemberPod], answers: &[bool], draining: &[bool]) {
        let now = Instant::now();
        for (member, answers) in members.iter().zip(answers) {
            if *answers {
                self.silences.remove(&member.uid());
            } else if member.address.is_some() {
                // Two connections have failed by now: one to a member of the node, and one to this member.
                let silence = NodeOutage { since: now, was_withdrawn: false };
                self.silences.entry(member.uid()).or_insert(silence);
            }
        }

        // By now the leader has noticed a real outage itself. A member that it still counts as in sync is unreachable only from
        // here, and is included again.
        let is_old = |member: &MemberPod| {
            let silence = self.silences.get(&member.uid());
            silence.is_some_and(|silence| now - silence.since >= LEADER_KNOWS)
        };
        let level =
            if members.iter().any(is_old) { in_sync_hosts(members, answers).await } else { HashSet::new() };

        let endpoint = |(member, draining): (&MemberPod, &bool)| Endpoint {
            listing: member.listing,
            answer: match (&member.address, self.silences.get(&member.uid())) {
                (None, _) => Reachability::NotReady,
                (Some(_), None) if *draining => Reachability::NotReady,
                (Some(_), None) => Reachability::Reachable,
                (Some(_), Some(silence)) => Reachability::Unreachable {
                    span: now - silence.since,
                    was_withdrawn: silence.was_withdrawn,
                    is_level: level.contains(&member.host()),
                },
            },
        };
        let endpoints: Vec<Endpoint> = members.iter().zip(draining).map(endpoint).collect();

        for (member, change) in members.iter().zip(endpoints::changes(&endpoints)) {
            let Some(change) = change else { continue };
            if let (EndpointChange::Exclude, Some(silence)) = (change, self.silences.get_mut(&member.uid())) {
                silence.was_withdrawn = true;
            }
            let limit = if change == EndpointChange::Exclude { URGENT_WRITE_LIMIT } else { WRITE_LIMIT };
            update_service(&self.client, &member.pod, change, limit).await;
        }
    }
}

/// Excludes a pod from the client Service, or includes it again.
pub async fn update_service(client: &Client, pod: &Pod, change: EndpointChange, limit: Duration) {
    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
    let (key, value) = label(pod);
    let value = match change {
        EndpointChange::Exclude => None,
        EndpointChange::Include => Some(value),
    };

    // With the uid, so that the write fails for a new pod of the same name.
    let patch = json!({"metadata": {"uid": pod.uid(), "labels": {key: value}}});
    let api = Api::<Pod>::namespaced(client.clone(), &namespace);
    let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
    match timeout(limit, api.patch_metadata(&name, &params, &patch)).await {
        Ok(Ok(_)) => tracing::info!(%namespace, pod = %name, ?change, "client Service updated"),
        Ok(Err(error)) => {
            tracing::warn!(%namespace, pod = %name, ?change, %error, "cannot update the client Service");
        }
        Err(_) => {
            tracing::warn!(%namespace, pod = %name, ?change, "cannot update the client Service: no reply");
        }
    }
}

/// Returns the label by which the client Service selects the pod.
fn label(pod: &Pod) -> (&'static str, &'static str) {
    if pod.annotations().contains_key(MEMBER) { LISTED_MEMBER } else { SERVICE_LABEL }
}

/// Reports whether the node of a member replies. A refused connection counts as a reply, since it does not delay a client.
async fn is_reachable(member: &MemberPod) -> bool {
    let Some(address) = &member.address else { return false };
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}

/// Reports whether an excluded member drains its clients. It is included again if its restart or removal is cancelled.
async fn is_draining(member: &MemberPod) -> bool {
    let address = member.address.as_ref().filter(|_| member.listing == EndpointState::Excluded);
    let Some(address) = address else { return false };
    let report = admin_client::report(AdminClient::plain(address, "")).await;
    report.is_ok_and(|report| report.service == ServingState::Draining)
}

/// Returns the first parts of the host names of members in sync, including the leader, as the reachable members report them.
async fn in_sync_hosts(members: &[MemberPod], answers: &[bool]) -> HashSet<String> {
    let prompt = members.iter().zip(answers).filter(|(_, answers)| **answers);
    let addresses = prompt.filter_map(|(member, _)| member.address.as_ref());
    let reports =
        join_all(addresses.map(|address| admin_client::report(AdminClient::plain(address, "")))).await;
    let serves = |report: &MemberReport| report.service == ServingState::Serving;

    let mut level = HashSet::new();
    for report in reports.into_iter().flatten().filter(serves) {
        for id in report.synced.keys().chain(&report.leader) {
            let member = report.members.members.get(id);
            let host = member.and_then(|member| member.addresses.first()).map(|address| &address.host);
            level.extend(host.and_then(|host| host.split('.').next()).map(str::to_owned));
        }
    }
    level
}
