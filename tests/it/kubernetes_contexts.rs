//! Contexts for Kubernetes and the kubectl plugin, with real members behind mocks of the API server and of kubectl.
//!
//! See also: the same in a real cluster (`tests/e2e/scenarios/contexts.rs`).

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::secured_commands::{ADMIN_TOKEN, SUPER_PASSWORD, Site};
use crate::testkit::needs::lacks_tools;

/// Announces the real ports of a member as forwarded ones. Each process holds a shared lock on `forwards`.
const KUBECTL: &str = r#"#!/bin/sh
exec 9>>forwards && flock -s 9
echo "$$ $*" >>calls
cat "$8"
exec sleep 300
"#;

/// Scripts with their output, as in `secured_commands`.
const TABLE: &[(&str, &str)] = &[
    ("chmod +x bin/kubectl; quorate context add prod --kubernetes main; quorate context use prod", "…"),
    ("! quorate context add typo --kubernetes mian 2>&1", "…no ensemble mian in the namespace shop"),
    // The context stays with the cluster and the namespace that it was added with.
    ("sed -i 's/current-context: east/current-context: west/; s/shop/other/' .kube/config", ""),
    ("quorate create /app one; quorate get /app", "one"),
    ("cut -d' ' -f5-8,10- calls | sort -u", "--namespace shop --context east :2281 :8080"),
    (
        "sed s/127.0.0.1/localhost/ .kube/config >moved; ! KUBECONFIG=moved quorate ls / 2>&1",
        "…check KUBECONFIG…",
    ),
    ("quorate status", "…3 of 3 voters up…"),
    ("quorate history /app", "…create…"),
    ("quorate snapshot save tree.gz; quorate snapshot dump tree.gz", "…\n/app\n…"),
    ("rm calls; quorate cp prod:/app prod:/copy >&2; wc -l <calls; quorate get /copy", "3\none"),
    ("quorate whoami --sasl-user bob --sasl-password-file password", "…bob…"),
    ("quorate whoami --tls-cert client.pem --sasl-user bob --sasl-password-file password", "…CN=client…"),
    (
        "echo two | HTTPS_PROXY=http://127.0.0.1:1 NO_PROXY=,127.0.0.1 quorate config set /app -; quorate get /app",
        "…two",
    ),
    // No secret is on disk, even while a command runs.
    ("quorate lock /lock -- grep -rlF -f super -f token tmp .config || echo $?", "1"),
    // A kubectl that has exited is started again, with the same local ports.
    (
        "rm calls; quorate lock /lock -- sh -c 'read -r id _ <calls; kill $id; until grep [0-9]:2281 calls; do sleep 0.1; done'",
        "…--context east pod/main-…",
    ),
    // No kubectl outlives its command, not even a killed one.
    ("exec 3< <(exec quorate config watch /app); read -r <&3; kill -KILL $!; flock forwards true", ""),
    // The plugin's `--context` is that of kubectl. It ignores the variables, but the user's program gets them.
    (
        "export QUORATE_CONTEXT=gone QUORATE_TLS_CERT=gone QUORATE_SERVER=127.0.0.1:1
         quorate kubectl --context east -n shop shell main get /copy
         quorate kubectl snapshot save main plugin.gz --context east -n shop >&2
         quorate kubectl lock main /lock --context east -n shop -- printenv QUORATE_CONTEXT",
        "one\ngone",
    ),
    (
        "quorate kubectl undo main /app --to $(quorate stat /app | sed -n 's/cZxid = //p') -n shop <<<y 2>&1 || true",
        "…shop/main in the cluster west…",
    ),
    (
        "quorate kubectl tenant add main solr --writer sasl:bob -n shop >&2
         quorate kubectl tenant set main solr --nodes 77 -n shop >&2
         quorate kubectl tenant list main --json -n shop
         quorate kubectl tenant remove main solr --delete-data --yes -n shop >&2",
        r#"{…"nodes":77…}"#,
    ),
    // The mock refuses changes, except in a dry run.
    ("quorate kubectl restore main -n shop --dry-run", "would restore shop/main in the cluster west from …"),
    ("quorate kubectl restore main -n shop --dry-run --json", r#"{…"dryRun":true…}"#),
    ("quorate kubectl restore main -n shop --to new --json", r#"{…"kind":"CoordinationEnsemble"…}"#),
    ("quorate kubectl shell main --json get /copy -n shop", r#"{…"one"…}"#),
    (
        "! script -qec 'quorate kubectl restore main -n shop' /dev/null <<<n",
        "…Restore shop/main…[y/N]…nothing was changed…",
    ),
    (
        "! script -qec 'quorate kubectl restore main -n shop --yes' /dev/null",
        "…cannot change the ensemble main…",
    ),
];

/// Serves the objects of the ensemble `shop/main`. Returns the port.
fn serve_objects(issuers: &str) -> u16 {
    let backup = json!({"schedule": "@daily", "to": {"volume": {"claimName": "backups"}}});
    let spec = json!({"tls": {"client": "Required"}, "auth": {"clientSasl": "Required"}, "backup": backup});
    let lost = json!({
        // Later members get their backup from a Job, which this mock cannot run.
        "version": {"current": "0.6.0"},
        "members": [{"voting": true, "incarnation": "disk"}],
        "conditions": [{
            "type": "DisksComplete", "status": "False", "reason": "AllDisksLost", "message": "",
            "lastTransitionTime": "2025-01-01T00:00:00Z",
        }],
    });
    let status = json!({"containerStatuses": [{"name": "server", "state": {"running": {}}}]});
    let pods = [0, 1, 2].map(|at| json!({"metadata": {"name": format!("main-{at}")}, "status": status}));
    let [token, password] = [ADMIN_TOKEN, SUPER_PASSWORD].map(|secret| BASE64_STANDARD.encode(secret));
    let objects: [(&str, Value); 4] = [
        ("coordinationensembles/main", json!({"metadata": {"name": "main"}, "spec": spec, "status": lost})),
        ("pods", json!({"metadata": {}, "items": pods})),
        ("configmaps/main-discovery", json!({"data": {"caCertificate": issuers}})),
        ("secrets/main-identity", json!({"data": {"adminToken": token, "superPassword": password}})),
    ];
    let missing = json!({"status": "Failure", "message": "not found", "reason": "NotFound", "code": 404});

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let found = objects.iter().find(|(path, _)| head.contains(&format!("/namespaces/shop/{path}")));
            let found = found.filter(|_| head.starts_with("GET") || head.contains("dryRun"));
            let (status, body) = found.map_or(("404 Not Found", &missing), |(_, object)| ("200 OK", object));
            let _ =
                stream.write_all(format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}").as_bytes());

            // Closing with an unread body would reset the connection.
            let _ = stream.shutdown(Shutdown::Write).and_then(|()| io::copy(&mut stream, &mut io::sink()));
        }
    });
    port
}

#[test]
fn context_and_plugin_reach_a_secured_ensemble() {
    if lacks_tools(&["bash", "flock", "timeout"]) {
        return;
    }
    let site = Site::start("admin.portUnification=true\nssl.clientAuth=want\nquorate.tenants=true\n");
    let port = serve_objects(&std::fs::read_to_string(site.home.path("ca.pem")).unwrap());
    let kubeconfig = format!(
        "current-context: east\n\
         clusters: [{{name: mock, cluster: {{server: 'http://127.0.0.1:{port}'}}}}]\n\
         contexts: [{{name: east, context: {{cluster: mock, namespace: shop}}}}, {{name: west, context: {{cluster: mock}}}}]\n"
    );
    for folder in [".kube", "pod"] {
        std::fs::create_dir(site.home.path(folder)).unwrap();
    }
    site.home.write(".kube/config", &kubeconfig);
    site.home.write("bin/kubectl", KUBECTL);
    for (at, (peer, admin)) in site.files.peers.iter().zip(&site.files.admin_ports).enumerate() {
        let lines = [(peer.client, 2281), (*admin, 8080)];
        let lines = lines.map(|(local, remote)| format!("Forwarding from 127.0.0.1:{local} -> {remote}\n"));
        site.home.write(&format!("pod/main-{at}"), &lines.concat());
    }
    site.check(TABLE);
}
