//! Adds the parts of a server to the pod of an application.
//!
//! Invariants:
//! * lists of the pod are extended, never replaced.
//!
//! See also: the server's container (`sidecar`, `member`).

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::desired_state::FsGroup;
use crate::render::EVICTABLE_VOLUMES;

/// User of the image, for pods that run as root.
const IMAGE_USER: i64 = 65532;
/// Proxies of Istio and Linkerd. As native sidecars they carry the traffic of the containers that start after them.
const PROXIES: [&str; 2] = ["istio-proxy", "linkerd-proxy"];
/// Istio's container that redirects the pod's traffic to the proxy, and its flag with the excluded ports.
const ISTIO_INIT: (&str, &str) = ("istio-init", "-d");
/// Annotation with the excluded ports, which Istio's CNI plugin reads.
const SPARED_PORTS: &str = "traffic.sidecar.istio.io/excludeInboundPorts";

/// Returns the pod of a request. Fails if its fields do not have the types of a pod's.
pub fn of_request(request: &Value) -> Result<Value, String> {
    let pod = &request["object"];
    serde_json::from_value::<Pod>(pod.clone()).map_err(|error| format!("expected a pod: {error}"))?;
    if pod["spec"].is_object() { Ok(pod.clone()) } else { Err("the pod has no spec".to_owned()) }
}

/// Adds an init container before those of the application, and after the proxy of a mesh.
pub fn add_container(pod: &mut Value, mut container: Value, volume_group: FsGroup) {
    // OpenShift's `anyuid` refuses any profile, and its `restricted-v2` fills this one in.
    if volume_group != FsGroup::Platform {
        container["securityContext"]["seccompProfile"] = json!({"type": "RuntimeDefault"});
    }

    // The kubelet does not start a container with `runAsNonRoot` that inherits root from its pod.
    if pod["spec"]["securityContext"]["runAsUser"] == 0 && container["securityContext"]["runAsUser"].is_null()
    {
        container["securityContext"]["runAsUser"] = json!(IMAGE_USER);
    }

    let mut containers = pod["spec"]["initContainers"].as_array().cloned().unwrap_or_default();
    let is_proxy = |container: &Value| PROXIES.iter().any(|proxy| container["name"] == *proxy);
    let place = containers.iter().rposition(is_proxy).map_or(0, |proxy| proxy + 1);
    containers.insert(place, container);
    pod["spec"]["initContainers"] = json!(containers);
}

/// Adds volumes. Ephemeral ones do not prevent the cluster autoscaler from removing the node, since a server gets its
/// data from other members.
pub fn add_volumes(pod: &mut Value, volumes: impl IntoIterator<Item = Value>) {
    for volume in volumes {
        if !volume["emptyDir"].is_null() {
            add_to_annotation(pod, EVICTABLE_VOLUMES, volume["name"].as_str().unwrap_or_default());
        }
        add_to_list(pod, "volumes", volume);
    }
}

/// Adds Secrets with credentials for the server's image.
pub fn add_pull_secrets<'a>(pod: &mut Value, names: impl IntoIterator<Item = &'a str>) {
    for name in names {
        add_to_list(pod, "imagePullSecrets", json!({"name": name}));
    }
}

/// Excludes a port from Istio's proxy, which may reject the kubelet's probes, since they come without mutual TLS. Istio itself
/// adapts only the probes that the pod has when the proxy is added, which happens earlier.
pub fn spare_probe_port(pod: &mut Value, port: i32) {
    let has_proxy = |list: &str| {
        let containers = pod["spec"][list].as_array();
        containers.into_iter().flatten().any(|container| container["name"] == PROXIES[0])
    };
    if !has_proxy("initContainers") && !has_proxy("containers") {
        return;
    }

    let port = port.to_string();
    add_to_annotation(pod, SPARED_PORTS, &port);

    // `istio-init` was added before this webhook ran, and already has the excluded ports in its arguments.
    let (name, flag) = ISTIO_INIT;
    let containers = pod["spec"]["initContainers"].as_array_mut().into_iter().flatten();
    for container in containers.filter(|container| container["name"] == name) {
        let arguments = container["args"].as_array_mut().into_iter().flatten();
        if let Some(ports) = arguments.skip_while(|argument| *argument != flag).nth(1) {
            *ports = with_item(ports, &port);
        }
    }
}

fn add_to_list(pod: &mut Value, list: &str, item: Value) {
    let mut items = pod["spec"][list].as_array().cloned().unwrap_or_default();
    if !items.contains(&item) {
        items.push(item);
    }
    pod["spec"][list] = json!(items);
}

fn add_to_annotation(pod: &mut Value, key: &str, item: &str) {
    let annotation = &mut pod["metadata"]["annotations"][key];
    *annotation = with_item(annotation, item);
}

/// Appends an item to a comma-separated list, unless the list has it.
fn with_item(list: &Value, item: &str) -> Value {
    match list.as_str() {
        None | Some("") => json!(item),
        Some(items) if items.split(',').any(|known| known.trim() == item) => json!(items),
        Some(items) => json!(format!("{items},{item}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(pod: &Value) -> Vec<&str> {
        let containers = pod["spec"]["initContainers"].as_array().expect("one was added");
        containers.iter().filter_map(|container| container["name"].as_str()).collect()
    }

    #[test]
    fn server_starts_after_a_native_mesh_proxy_and_before_the_application() {
        let init = |names: &[&str]| names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>();
        for (before, after) in [
            (vec![], vec!["server"]),
            (vec!["istio-init", "istio-proxy", "own"], vec!["istio-init", "istio-proxy", "server", "own"]),
            (vec!["linkerd-init", "linkerd-proxy"], vec!["linkerd-init", "linkerd-proxy", "server"]),
            // The classic proxy starts with the application, too late for a server that has to be in sync before.
            (vec!["istio-init", "own"], vec!["server", "istio-init", "own"]),
        ] {
            let mut pod = json!({"spec": {"initContainers": init(&before)}});
            add_container(&mut pod, json!({"name": "server"}), FsGroup::FromImage);
            assert_eq!(names(&pod), after);
        }
    }

    #[test]
    fn probes_bypass_the_istio_proxy() {
        let init = json!({"name": "istio-init", "args": ["istio-iptables", "-b", "*", "-d", "15090,15021", "-x", ""]});
        let native = json!({"spec": {"initContainers": [init, {"name": "istio-proxy"}], "containers": []}});
        let classic = json!({"spec": {"initContainers": [init], "containers": [{"name": "istio-proxy"}]}});
        for mut pod in [native, classic] {
            pod["metadata"]["annotations"][SPARED_PORTS] = json!("9000");
            spare_probe_port(&mut pod, 2180);
            assert_eq!(pod["metadata"]["annotations"][SPARED_PORTS], "9000,2180");
            let arguments = &pod["spec"]["initContainers"][0]["args"];
            assert_eq!(*arguments, json!(["istio-iptables", "-b", "*", "-d", "15090,15021,2180", "-x", ""]));
        }
        let mut without = json!({"spec": {"containers": [{"name": "own"}]}});
        spare_probe_port(&mut without, 2180);
        assert_eq!(without, json!({"spec": {"containers": [{"name": "own"}]}}));
    }

    #[test]
    fn server_runs_as_the_images_user_where_the_pod_runs_as_root() {
        let user = |security: Value, container: Value| {
            let mut pod = json!({"spec": {"securityContext": security}});
            add_container(&mut pod, container, FsGroup::FromImage);
            pod["spec"]["initContainers"][0]["securityContext"]["runAsUser"].clone()
        };
        assert_eq!(user(json!({"runAsUser": 0}), json!({})), IMAGE_USER);
        assert_eq!(user(json!({"runAsUser": 0}), json!({"securityContext": {"runAsUser": 7}})), 7);
        // Platforms that assign users to each namespace reject other ones.
        assert_eq!(user(json!({"runAsUser": 1000}), json!({})), Value::Null);
        assert_eq!(user(Value::Null, json!({})), Value::Null);
    }

    #[test]
    fn pull_secrets_and_volumes_are_appended_to_the_pod() {
        let mut pod = json!({
            "metadata": {"annotations": {EVICTABLE_VOLUMES: "cache"}},
            "spec": {"imagePullSecrets": [{"name": "own"}], "volumes": [{"name": "cache", "emptyDir": {}}]},
        });
        add_pull_secrets(&mut pod, ["own", "registry"]);
        add_volumes(&mut pod, [json!({"name": "a", "emptyDir": {}}), json!({"name": "b", "secret": {}})]);
        assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "own"}, {"name": "registry"}]));
        assert_eq!(pod["spec"]["volumes"].as_array().map(Vec::len), Some(3));
        assert_eq!(pod["metadata"]["annotations"][EVICTABLE_VOLUMES], "cache,a");
    }
}
