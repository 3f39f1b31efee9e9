//! Tests of `endpoint_guard` with a mocked API server, and sockets of this machine as members.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::runtime::wait::await_condition;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::mock::Mock;
use crate::observe::member_report::tests::SAMPLE;
use crate::plan::endpoints::EndpointState;
use crate::render::SERVICE_LABEL;
use crate::runtime::endpoint_guard;
use crate::runtime::kube_clients::KubeClients;

/// Test timeout, far longer than the guard takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

/// Returns a socket whose accept queue is full after one connection: the kernel drops further ones, as if the node were dead.
fn narrow() -> TcpListener {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    socket.listen(0).expect("a bound socket listens")
}

/// Returns a ready pod on its own node.
fn pod(number: usize, member: &TcpListener) -> Value {
    let port = member.local_addr().expect("a bound socket has an address").port();
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"labels": {"quorate.dev/ensemble": "zk", "quorate.dev/pool": "voters", SERVICE_LABEL.0: SERVICE_LABEL.1}},
        "spec": {
            "nodeName": format!("node-{number}"),
            "containers": [{"name": "server", "ports": [{"name": "admin", "containerPort": port}]}],
        },
        "status": {"podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

fn path(number: usize) -> String {
    format!("/api/v1/namespaces/shop/pods/zk-{number}")
}

/// Returns a condition that the last member has this state. The mock's watch also returns the other members.
fn is(listing: EndpointState) -> impl Fn(Option<&Pod>) -> bool {
    move |pod| {
        let last = pod.filter(|pod| pod.name_any() == "zk-2");
        last.is_some_and(|pod| {
            pod.labels().contains_key(SERVICE_LABEL.0) == (listing == EndpointState::Included)
        })
    }
}

#[tokio::test]
async fn member_on_an_unreachable_node_leaves_the_service_until_it_responds() {
    let mock = Mock::start().await;
    let members = [narrow(), narrow(), narrow()];
    for (number, member) in members.iter().enumerate() {
        mock.put(&path(number), pod(number, member));
    }
    let [first, second, silent] = members;
    for member in [first, second] {
        tokio::spawn(async move { while member.accept().await.is_ok() {} });
    }
    let _queued =
        TcpStream::connect(silent.local_addr().expect("an address")).await.expect("a first connection");
    let clients = KubeClients::new(&mock.config()).expect("the configuration is complete");
    tokio::spawn(endpoint_guard::run(clients));

    let pods = Api::<Pod>::namespaced(mock.client(), "shop");
    let withdrawn = await_condition(pods.clone(), "zk-2", is(EndpointState::Excluded));
    timeout(LIMIT, withdrawn).await.expect("it is withdrawn").expect("the pod can be watched");

    tokio::spawn(async move { while silent.accept().await.is_ok() {} });
    let restored = await_condition(pods, "zk-2", is(EndpointState::Included));
    timeout(LIMIT, restored).await.expect("it is restored").expect("the pod can be watched");

    let requests = mock.take_requests();
    let patched =
        |number| requests.iter().filter(|seen| seen.verb == "patch" && seen.path == path(number)).count();
    assert_eq!([patched(0), patched(1), patched(2)], [0, 0, 2]);
}

#[tokio::test]
async fn drained_member_returns_to_the_service_after_its_drain() {
    let mock = Mock::start().await;
    let member = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let mut drained = pod(2, &member);
    drained["metadata"]["labels"].as_object_mut().expect("it has labels").remove(SERVICE_LABEL.0);
    mock.put(&path(2), drained);
    let (reports, is_draining) = watch::channel(true);
    let (reported, mut count) = watch::channel(0);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = member.accept().await {
            // The guard first connects without a request, to find out whether the node replies.
            if stream.read(&mut [0; 4096]).await.is_ok_and(|length| length > 0) {
                let mut report: Value = serde_json::from_str(SAMPLE).expect("a document");
                report["draining"] = json!(*is_draining.borrow());
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", report.to_string().len());
                drop(stream.write_all((head + &report.to_string()).as_bytes()).await);
                reported.send_modify(|count| *count += 1);
            }
        }
    });
    let clients = KubeClients::new(&mock.config()).expect("the configuration is complete");
    tokio::spawn(endpoint_guard::run(clients));
    timeout(LIMIT, count.wait_for(|count| *count == 3))
        .await
        .expect("it stays excluded, and is asked again")
        .expect("it runs");
    assert!(mock.take_requests().iter().all(|seen| seen.verb != "patch"), "it returned during its drain");

    reports.send_replace(false);
    let pods = Api::<Pod>::namespaced(mock.client(), "shop");
    let included = await_condition(pods, "zk-2", is(EndpointState::Included));
    timeout(LIMIT, included).await.expect("it returns").expect("the pod can be watched");
}
