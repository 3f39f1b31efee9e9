//! The one way in which commands wait.
//!
//! Invariants:
//! * a wait prints its state to standard error when that changes, and at least every [`REPEAT_INTERVAL`];
//! * a stale status never ends a wait;
//! * a wait outlasts an API server that is away for a moment, and its timeout names the last state.
//!
//! See also: when a status is stale (`freshness`).

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::Cluster;
use super::output::print_stderr;
use crate::crd::{ConditionStatus, ConditionType, CoordinationEnsemble};

/// Interval at which the state is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a single call counts as slow.
const SLOW_CALL: Duration = Duration::from_secs(5);
/// Interval at which a wait shows that it goes on.
const REPEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Calls `poll` until it breaks with a result. Otherwise it continues with the state: what is stalled, and the remedy.
///
/// `goal` completes "waiting for", such as "the Job main-backup-1". A `limit` of [`Duration::MAX`] never ends.
pub(super) async fn until<T>(
    goal: &str,
    limit: Duration,
    poll: impl AsyncFnMut() -> anyhow::Result<ControlFlow<T, String>>,
) -> anyhow::Result<T> {
    report_until(&print_stderr, goal, limit, poll).await
}

/// Waits for a single call, and shows `state` if the call is slow.
pub(super) async fn on<T>(
    goal: &str,
    limit: Duration,
    state: &str,
    call: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut call = std::pin::pin!(call);
    // The call's error is a result, since a call that has ended cannot be polled again.
    let poll = async || {
        let ended = timeout(SLOW_CALL, &mut call).await;
        Ok(ended.map_or_else(|_| ControlFlow::Continue(state.to_owned()), ControlFlow::Break))
    };
    until(goal, limit, poll).await?
}

/// Waits until `outcome` returns a result for a fresh status of the current spec.
pub(super) async fn for_status<T>(
    cluster: &Cluster,
    name: &str,
    goal: &str,
    limit: Duration,
    outcome: impl Fn(&CoordinationEnsemble) -> Option<T>,
) -> anyhow::Result<T> {
    let poll = async || {
        let checked = cluster.checked_ensemble(name).await?;
        if let Some(warning) = checked.warning() {
            return Ok(ControlFlow::Continue(warning.trim_end().to_owned()));
        }

        let ensemble = &checked.resource;
        let observed = ensemble.status.as_ref().and_then(|status| status.observed_generation);
        if observed.is_some() && observed < ensemble.metadata.generation {
            return Ok(ControlFlow::Continue("the operator has not seen the change yet".to_owned()));
        }
        Ok(outcome(ensemble).map_or_else(|| ControlFlow::Continue(state(ensemble)), ControlFlow::Break))
    };
    until(goal, limit, poll).await
}

/// Returns what keeps an ensemble from being ready. The messages of the conditions have the remedies.
pub(super) fn state(ensemble: &CoordinationEnsemble) -> String {
    let Some(status) = &ensemble.status else {
        return "the ensemble has no status; check that an operator runs and watches this namespace"
            .to_owned();
    };

    let mut state = String::new();
    for (kind, good, label) in [
        (ConditionType::Stalled, ConditionStatus::False, "stalled: "),
        (ConditionType::Ready, ConditionStatus::True, ""),
        (ConditionType::Degraded, ConditionStatus::False, ""),
    ] {
        let Some(problem) = status.condition(kind).filter(|condition| condition.status != good) else {
            continue;
        };
        if !state.contains(&problem.message) {
            state += &format!("{}{label}{}", if state.is_empty() { "" } else { "\n  " }, problem.message);
        }
    }
    if state.is_empty() { format!("its phase is {}", status.phase) } else { state }
}

async fn report_until<T>(
    print: &dyn Fn(&str),
    goal: &str,
    limit: Duration,
    mut poll: impl AsyncFnMut() -> anyhow::Result<ControlFlow<T, String>>,
) -> anyhow::Result<T> {
    let start = Instant::now();
    let show =
        |state: &str| print(&format!("waiting for {goal} ({} s): {state}\n", start.elapsed().as_secs()));
    let last = RefCell::new("the API server has not replied".to_owned());

    let polls = async {
        loop {
            let state = match poll().await {
                Ok(ControlFlow::Break(result)) => return Ok(result),
                Ok(ControlFlow::Continue(state)) => state,
                Err(error) if is_transient(&error) => format!("{error:#}; retrying"),
                Err(error) => return Err(error),
            };
            if last.replace(state.clone()) != state {
                show(&state);
            }
            sleep(POLL_INTERVAL).await;
        }
    };

    // These lines also appear while a call hangs. They do not repeat the state, which may be as long as a paragraph.
    let repeats = async {
        while let Some(left) = limit.checked_sub(start.elapsed()).filter(|left| !left.is_zero()) {
            sleep(left.min(REPEAT_INTERVAL)).await;
            if left > REPEAT_INTERVAL {
                print(&format!("still waiting for {goal} ({} s)\n", start.elapsed().as_secs()));
            }
        }
    };

    tokio::select! {
        biased;
        result = polls => result,
        () = repeats => bail!("stopped waiting for {goal} after {} s: {}", limit.as_secs(), last.borrow()),
    }
}

/// Returns whether the same call may succeed later, as after the loss of a zone with one of the API servers.
fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<kube::Error>() {
        Some(kube::Error::Api(status)) => status.code == 429 || status.code >= 500,
        Some(kube::Error::HyperError(_) | kube::Error::Service(_)) => true,
        Some(_) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;
    use serde_json::json;

    use super::*;
    use crate::tests::mock::Mock;
    use crate::tests::{ENSEMBLE, ensemble};

    #[tokio::test]
    async fn wait_prints_each_new_state_and_outlasts_a_failed_call() {
        let printed = RefCell::new(Vec::new());
        let mut calls = 0;
        let poll = async || {
            calls += 1;
            match calls {
                1 | 2 => Ok(ControlFlow::Continue("starting".to_owned())),
                3 => Err(kube::Error::Service("refused".into())).context("cannot read"),
                _ => Ok(ControlFlow::Break(calls)),
            }
        };
        let print = |line: &str| printed.borrow_mut().push(line.to_owned());
        assert_eq!(report_until(&print, "zk", Duration::MAX, poll).await.unwrap(), 4);

        let printed = printed.into_inner();
        let states: Vec<&str> = printed.iter().filter_map(|line| line.split(": ").nth(1)).collect();
        assert_eq!(states, ["starting\n", "cannot read"]);
    }

    #[tokio::test]
    async fn timeout_names_the_last_state() {
        let poll = async || Ok(ControlFlow::<(), _>::Continue("stalled: add a node".to_owned()));
        let error = report_until(&|_| {}, "zk", Duration::ZERO, poll).await.unwrap_err();
        assert_eq!(error.to_string(), "stopped waiting for zk after 0 s: stalled: add a node");
    }

    #[tokio::test]
    async fn stale_status_ends_no_wait() {
        let mock = Mock::start().await;
        let mut resource = json!(ensemble(&mock, json!({})));
        let namespace = "shop".to_owned();
        let cluster = Cluster { client: mock.client(), namespace, context: None, api_server: String::new() };
        let wait = async |limit| for_status(&cluster, "zk", "zk", limit, |_| Some(())).await;
        wait(Duration::MAX).await.unwrap();

        resource["status"] = json!({"operator": {"namespace": "without-lease"}});
        mock.put(ENSEMBLE, resource);
        wait(Duration::from_secs(1)).await.unwrap_err();
    }

    #[test]
    fn state_begins_with_what_is_stalled_and_has_each_message_once() {
        let conditions =
            [("Ready", "False", "no node"), ("Stalled", "True", "no node"), ("Degraded", "True", "taint it")];
        let conditions = conditions.map(|(kind, status, message)| {
            json!({"type": kind, "status": status, "reason": "", "message": message,
                   "lastTransitionTime": "2026-01-01T00:00:00Z"})
        });
        let resource = json!({"metadata": {}, "spec": {}, "status": {"conditions": conditions}});
        assert_eq!(state(&serde_json::from_value(resource).unwrap()), "stalled: no node\n  taint it");
    }
}
