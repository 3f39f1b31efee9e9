//! Collects the causes of missing and crashing pods, as the API server and the servers describe them.
//!
//! Invariants:
//! * nothing is read while all pods of an ensemble exist and run;
//! * a text that cannot be read is omitted, and does not stop the reconcile;
//! * texts have a limited length, and no control characters except line ends.
//!
//! See also: the messages that quote them (`status`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{Api, ListParams, LogParams};

use crate::desired_state::{Pool, RequestedState};
use crate::observe::observed_state::{PodState, PodSummary, StatefulSetSummary};

/// Age at which events are ignored. A StatefulSet retries after at most 1,000 s, so an older error is over.
const EVENT_AGE_MS: i64 = 1_200_000;
/// Lines of a log that are quoted.
const LINES_MAX: i64 = 5;
/// Maximum length of a text, in characters.
const TEXT_CHARS_MAX: usize = 1000;
/// Bytes of a log that are read, enough for five long lines.
const LOG_BYTES_MAX: i64 = 16 * 1024;
/// Restarts after which a server that is not ready counts as crash-looping.
const RESTARTS_MIN: u32 = 2;

/// Adds to the summaries of StatefulSets why they cannot create missing pods, or their PVCs.
pub async fn attach_refusals(
    client: &Client,
    requested: &RequestedState,
    sets: &mut BTreeMap<Pool, StatefulSetSummary>,
    pods: &[PodSummary],
) {
    for (pool, set) in sets {
        let is_there = |name: &String| pods.iter().any(|pod| pod.name == *name);
        let names = (0..set.replicas).map(|ordinal| requested.pod_name(*pool, ordinal));
        let missing: Vec<String> = names.filter(|name| !is_there(name)).collect();
        if missing.is_empty() {
            continue;
        }

        // The StatefulSet controller reports a pod that it cannot create only in an event.
        let selected = format!("regarding.kind=StatefulSet,regarding.name={}", requested.pool_name(*pool));
        let api = Api::<Event>::namespaced(client.clone(), &requested.namespace);
        let now_ms = Timestamp::now().as_millisecond();
        match api.list(&ListParams::default().fields(&selected)).await {
            Ok(events) => set.refusal = missing.iter().find_map(|pod| refusal(&events.items, pod, now_ms)),
            Err(error) => {
                tracing::info!(%error, "cannot read the events of a StatefulSet; missing pods stay unexplained")
            }
        }
    }
}

/// Returns the text of the last warning about an object.
pub async fn last_warning(client: &Client, namespace: &str, kind: &str, name: &str) -> Option<String> {
    let selected = format!("regarding.kind={kind},regarding.name={name},type=Warning");
    let api = Api::<Event>::namespaced(client.clone(), namespace);
    let events = api.list(&ListParams::default().fields(&selected)).await.ok()?;
    events.iter().max_by_key(|event| last_time_ms(event))?.note.as_deref().map(first_characters)
}

/// Adds the last log lines of crash-looping servers to the summaries of their pods.
pub async fn attach_crash_logs(client: &Client, requested: &RequestedState, pods: &mut [PodSummary]) {
    let api = Api::<Pod>::namespaced(client.clone(), &requested.namespace);
    for pod in pods.iter_mut().filter(|pod| is_crash_looping(pod)) {
        let params = LogParams {
            container: Some(requested.workload.container.to_owned()),
            previous: true,
            tail_lines: Some(LINES_MAX),
            limit_bytes: Some(LOG_BYTES_MAX),
            ..LogParams::default()
        };

        let log = match api.logs(&pod.name, &params).await {
            // Right after a crash the kubelet still counts that container as the current one, and has removed the one before.
            Ok(log) if log.starts_with("unable to retrieve container logs") => {
                api.logs(&pod.name, &LogParams { previous: false, ..params }).await
            }
            log => log,
        };

        match log {
            Ok(log) => pod.last_lines = last_characters(&log),
            Err(error) => tracing::info!(pod = %pod.name, %error, "cannot read the log of a crashed server"),
        }
    }
}

/// Returns whether a server has crashed and does not become ready again.
fn is_crash_looping(pod: &PodSummary) -> bool {
    let is_stuck = matches!(pod.condition, PodState::Stuck(..));
    let ended = pod.last_termination.as_ref().is_some_and(|(code, _)| *code != 0);
    ended && pod.ready_since_ms.is_none() && (is_stuck || pod.restarts >= RESTARTS_MIN)
}

/// Returns why the last attempt to create a pod has failed. After a later success, the pod is only being replaced.
fn refusal(events: &[Event], pod: &str, now_ms: i64) -> Option<String> {
    let attempts = events.iter().filter_map(|event| {
        let has_failed = match event.reason.as_deref()? {
            "FailedCreate" => true,
            "SuccessfulCreate" => false,
            _ => return None,
        };
        let note = event.note.as_ref()?;
        let mut words = note.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '.'));
        words.any(|word| word == pod).then_some((last_time_ms(event)?, has_failed, note))
    });

    // Times have whole seconds. Within one, the failure counts: the pod's PVC may have been created just before.
    let (time_ms, has_failed, note) = attempts.max()?;
    (has_failed && now_ms - time_ms < EVENT_AGE_MS).then(|| first_characters(note))
}

/// Returns the time of an event's last occurrence, which is in one of three fields, depending on its API version.
fn last_time_ms(event: &Event) -> Option<i64> {
    let series = event.series.as_ref().map(|series| series.last_observed_time.0);
    let last = event.deprecated_last_timestamp.as_ref().map(|time| time.0);
    let first = event.event_time.as_ref().map(|time| time.0);
    series.or(last).or(first).map(Timestamp::as_millisecond)
}

/// Returns the start of a text, as a status may quote it.
pub fn first_characters(text: &str) -> String {
    printable(text).take(TEXT_CHARS_MAX).collect()
}

fn last_characters(text: &str) -> String {
    let text: Vec<char> = printable(text.trim_end()).collect();
    text[text.len().saturating_sub(TEXT_CHARS_MAX)..].iter().collect()
}

fn printable(text: &str) -> impl Iterator<Item = char> + '_ {
    text.chars().filter(|c| *c == '\n' || !c.is_control())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_creation_failure_counts_while_the_pod_is_missing_and_the_event_recent() {
        let event = |reason: &str, last: &str| -> Event {
            let event = json!({
                "type": "Warning", "reason": reason, "eventTime": null, "metadata": {},
                "note": "create Pod solr-1 in StatefulSet solr failed error: exceeded quota: small",
                "deprecatedLastTimestamp": last,
            });
            serde_json::from_value(event).expect("it is an event")
        };
        let now: Timestamp = "2026-01-01T00:30:00Z".parse().expect("it is a time");
        let told = |event: &Event, missing: &str| {
            refusal(std::slice::from_ref(event), missing, now.as_millisecond())
        };
        let recent = event("FailedCreate", "2026-01-01T00:29:00Z");
        assert!(told(&recent, "solr-1").is_some_and(|text| text.ends_with("exceeded quota: small")));
        assert_eq!(told(&recent, "solr-10"), None);
        assert_eq!(told(&event("FailedCreate", "2026-01-01T00:00:00Z"), "solr-1"), None);
        let created_later = [event("SuccessfulCreate", "2026-01-01T00:29:30Z"), recent];
        assert_eq!(refusal(&created_later, "solr-1", now.as_millisecond()), None);
    }

    #[test]
    fn log_tail_is_kept_without_control_characters() {
        assert_eq!(last_characters("a\n\u{1b}[31mtickTime=x\r\n"), "a\n[31mtickTime=x");
        let long = format!("{}end", "é".repeat(2000));
        assert_eq!(last_characters(&long).chars().count(), TEXT_CHARS_MAX);
        assert!(last_characters(&long).ends_with("end"));
    }
}
