//! Converts pods to summaries.
//!
//! Invariants:
//! * a pod that does not belong to the ensemble has no summary.
//!
//! See also: the decisions that use summaries (`plan`).

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::desired_state::{Pool, RequestedState};
use crate::inject::member;
use crate::observe::observed_state::{OomKill, PodState, PodSummary};
use crate::render::{
    POOL, SECURE_CLIENT, TEMPLATE_HASH, certificate_secret, has_certificates, has_log_claim, has_tenants,
    has_users, settings_of,
};

/// Reasons of waiting containers that will not start by themselves, or not soon.
const STUCK: &[&str] = &[
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImageInspectError",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

/// Returns the summary of a pod; `None` if the pod does not belong to the ensemble.
pub fn summary(requested: &RequestedState, pod: &Pod) -> Option<PodSummary> {
    let meta = &pod.metadata;
    let name = meta.name.clone()?;
    let label = meta.labels.as_ref()?.get(POOL)?;
    let pool = Pool::ALL.into_iter().find(|pool| pool.label() == label)?;
    let set = requested.pool_name(pool);
    let ordinal = name.strip_prefix(&set)?.strip_prefix('-')?.parse().ok()?;

    let mut controllers =
        meta.owner_references.iter().flatten().filter(|owner| owner.controller == Some(true));
    // A pod without a controller is an orphan, which the StatefulSet will adopt.
    if !controllers.all(|owner| owner.kind == "StatefulSet" && owner.name == set) {
        return None;
    }

    let status = pod.status.clone().unwrap_or_default();
    let beside = status.init_container_statuses.iter().flatten().find(|it| it.name == member::NAME);
    let container =
        beside.or_else(|| status.container_statuses.iter().flatten().find(|it| it.name == "server"));
    let template = member::template_of(pod);
    let annotation =
        |key| meta.annotations.as_ref().and_then(|all| all.get(key)).cloned().unwrap_or_default();

    // A member in an application's pod is ready independently of the pod's other containers.
    let ready_since = match beside {
        Some(member) => member
            .state
            .as_ref()
            .and_then(|state| state.running.as_ref()?.started_at.as_ref())
            .filter(|_| member.ready),
        None => condition(pod, "Ready", "True").and_then(|ready| ready.last_transition_time.as_ref()),
    };

    Some(PodSummary {
        uid: meta.uid.clone().unwrap_or_default(),
        pool,
        ordinal,
        template_hash: annotation(TEMPLATE_HASH),
        settings: settings_of(&template),
        created_ms: meta.creation_timestamp.as_ref().map_or(0, |time| time.0.as_millisecond()),
        condition: state(pod, container),
        ready_since_ms: ready_since.map(|time| ready_since_ms(meta, time.0.as_millisecond())),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        address: status.pod_ip.clone().unwrap_or_default(),
        node_address: status.host_ip.clone().unwrap_or_default(),
        has_certificates: has_certificates(&template),
        certificate_secret: certificate_secret(&template).cloned(),
        has_sasl: has_users(&template),
        has_tenants: has_tenants(&template),
        has_log_claim: has_log_claim(&template),
        secure_client: port(pod, SECURE_CLIENT),
        restarts: container.map_or(0, |container| u32::try_from(container.restart_count).unwrap_or(0)),
        last_termination: container
            .and_then(last_end)
            .map(|end| (end.exit_code, end.reason.unwrap_or_default())),
        oom_kill: container.and_then(|container| oom_kill(pod, container)),
        resized_ms: last_write_ms(meta, "resize"),
        last_lines: String::new(),
        name,
    })
}

/// Returns the time at which a pod became ready, given the time `reported_ms` from its kubelet.
///
/// The kubelet uses the clock of its node. If that time is before the creation of the pod or after the last write of its status,
/// the clock is wrong, and the result is the time of that write, by the clock of the API server.
fn ready_since_ms(meta: &ObjectMeta, reported_ms: i64) -> i64 {
    let written_ms = last_write_ms(meta, "status");
    let created_ms = meta.creation_timestamp.as_ref().map_or(i64::MIN, |time| time.0.as_millisecond());
    written_ms.filter(|written_ms| !(created_ms..=*written_ms).contains(&reported_ms)).unwrap_or(reported_ms)
}

/// Returns when a subresource of an object was last written, by the clock of the API server.
fn last_write_ms(meta: &ObjectMeta, subresource: &str) -> Option<i64> {
    let writes = meta.managed_fields.iter().flatten();
    let writes = writes.filter(|write| write.subresource.as_deref() == Some(subresource));
    writes.filter_map(|write| Some(write.time.as_ref()?.0.as_millisecond())).max()
}

/// Returns an error for each container of an application that cannot start.
pub fn container_errors(pod: &Pod) -> Vec<String> {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let why = |container: &ContainerStatus| {
        let waiting = container.state.as_ref()?.waiting.clone()?;
        let reason = waiting.reason.filter(|reason| STUCK.contains(&reason.as_str()))?;
        let (pod, name) = (pod.metadata.name.as_deref()?, &container.name);
        Some(format!("pod {pod}: container {name}: {reason}: {}", waiting.message.unwrap_or_default()))
    };
    containers.filter_map(why).collect()
}

/// Returns the number of a named container port.
pub fn port(pod: &Pod, name: &str) -> Option<i32> {
    let spec = member::template_of(pod).spec?;
    let mut ports = spec.containers.iter().flat_map(|container| container.ports.iter().flatten());
    ports.find(|port| port.name.as_deref() == Some(name)).map(|port| port.container_port)
}

/// Joins a host and a port. IPv6 addresses get brackets.
pub fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns a condition of a pod if it has this status.
pub fn condition<'a>(pod: &'a Pod, kind: &str, status: &str) -> Option<&'a PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind && condition.status == status)
}

/// Returns the state of a pod with its main container.
pub fn state(pod: &Pod, container: Option<&ContainerStatus>) -> PodState {
    if pod.metadata.deletion_timestamp.is_some() {
        return PodState::Terminating;
    }

    let unscheduled = condition(pod, "PodScheduled", "False");
    let unscheduled = unscheduled.filter(|condition| condition.reason.as_deref() == Some("Unschedulable"));
    if let Some(unscheduled) = unscheduled {
        return PodState::Unschedulable(unscheduled.message.clone().unwrap_or_default());
    }

    let Some(state) = container.and_then(|container| container.state.as_ref()) else {
        return PodState::Starting;
    };
    if let Some(waiting) = &state.waiting {
        let reason = waiting.reason.clone().unwrap_or_default();
        return if STUCK.contains(&reason.as_str()) {
            PodState::Stuck(reason, waiting.message.clone().unwrap_or_default())
        } else {
            PodState::Starting
        };
    }
    if state.running.is_some() { PodState::Running } else { PodState::Starting }
}

/// Returns the last exit of a container if it was an OOM kill, with the limit of the container, or else of the whole pod.
fn oom_kill(pod: &Pod, status: &ContainerStatus) -> Option<OomKill> {
    let end = last_end(status).filter(|end| end.reason.as_deref() == Some("OOMKilled"))?;

    let spec = pod.spec.as_ref()?;
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let container = containers.find(|container| container.name == status.name)?;

    // While a resize is pending, only the status has the limit that is in effect.
    let mut resources = [&status.resources, &container.resources, &spec.resources].into_iter().flatten();
    Some(OomKill {
        time_ms: end.finished_at.map_or(0, |time| time.0.as_millisecond()),
        limit: resources.find_map(|resources| Some(resources.limits.as_ref()?.get("memory")?.0.clone())),
    })
}

fn last_end(container: &ContainerStatus) -> Option<ContainerStateTerminated> {
    let states = [&container.state, &container.last_state];
    states.into_iter().flatten().find_map(|state| state.terminated.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn oom_kill_has_the_limit_of_the_killed_container() {
        let limited = |memory: &str| json!({"limits": {"memory": memory}});
        let pod: Pod = crate::object::typed(json!({"spec": {
            "resources": limited("4Gi"),
            "containers": [{"name": "unlimited"}, {"name": "server", "resources": limited("256Mi")}],
            "initContainers": [{"name": member::NAME, "resources": limited("1Gi")}],
        }}));
        let kill = |name: &str, reason: &str| {
            let end = json!({"exitCode": 137, "reason": reason, "finishedAt": "1970-01-01T00:00:07Z"});
            let status = json!({"name": name, "state": {"running": {}}, "lastState": {"terminated": end}});
            oom_kill(&pod, &crate::object::typed(status))
        };

        for (name, limit) in [("server", "256Mi"), (member::NAME, "1Gi"), ("unlimited", "4Gi")] {
            assert_eq!(
                kill(name, "OOMKilled"),
                Some(OomKill { time_ms: 7_000, limit: Some(limit.to_owned()) })
            );
        }
        assert_eq!(kill("server", "Error"), None);
    }

    #[test]
    fn oom_kill_has_the_limit_in_effect_while_a_resize_is_pending() {
        let limited = |memory: &str| json!({"limits": {"memory": memory}});
        let pod = json!({"spec": {"containers": [{"name": "server", "resources": limited("8Gi")}]}});
        let end = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        let status = json!({"name": "server", "resources": limited("256Mi"), "lastState": end});
        let kill = oom_kill(&crate::object::typed(pod), &crate::object::typed(status));
        assert_eq!(kill.unwrap().limit.unwrap(), "256Mi");
    }

    #[test]
    fn ready_since_does_not_depend_on_the_node_clock() {
        let meta = |writes: serde_json::Value| -> ObjectMeta {
            serde_json::from_value(json!({
                "creationTimestamp": "2026-01-01T00:00:10Z", "managedFields": writes,
            }))
            .expect("it is metadata")
        };
        let written = json!([
            {"subresource": "status", "time": "2026-01-01T00:00:40Z"}, {"time": "2026-01-01T05:00:00Z"},
        ]);
        let second = |text: &str| {
            let time: k8s_openapi::jiff::Timestamp = text.parse().expect("a time");
            time.as_millisecond()
        };
        let (ready, written_at) = (second("2026-01-01T00:00:30Z"), second("2026-01-01T00:00:40Z"));
        assert_eq!(ready_since_ms(&meta(written.clone()), ready), ready);
        for wrong in ["2026-01-01T01:00:30Z", "2025-12-31T23:00:30Z"] {
            assert_eq!(ready_since_ms(&meta(written.clone()), second(wrong)), written_at, "{wrong}");
        }
        assert_eq!(ready_since_ms(&meta(json!([])), ready), ready);
    }
}
