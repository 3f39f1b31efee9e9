//! Reads the reports of the members, and asks them for what a report lacks.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::admin_client::{self, AdminClient};
use super::member_report::MemberReport;
use super::observed_state::PodSummary;
use crate::certificates::Certificates;
use crate::crd::EnsembleStatus;
use crate::desired_state::RequestedState;
use crate::identity::Identity;
use crate::secret::SecretContent;

/// Reads the reports of all servers in parallel. Returns the reports, and the errors of unreachable servers, by pod name.
pub(super) async fn read(
    requested: &RequestedState,
    status: &EnsembleStatus,
    pods: &[PodSummary],
    identity: &SecretContent<Identity>,
    certificates: &Certificates,
) -> (BTreeMap<String, MemberReport>, BTreeMap<String, String>) {
    let (mut reports, mut unreachable) = (BTreeMap::new(), BTreeMap::new());

    // Reports need no token. A lost Secret is restored from them.
    if let SecretContent::Invalid(_) = identity {
        return (reports, unreachable);
    }

    // The reply with a standby's phase lists all sessions, so it is requested only if a restart may be due.
    let may_restart =
        status.rollout.updated < status.rollout.total || requested.workload.application().is_some();
    let read = async |pod: &PodSummary| {
        let mut report = admin_client::report(AdminClient::to_pod(requested, pod, "", certificates)?).await?;

        // The token goes only to a pod that knows the ensemble's id.
        let identity = identity.present().filter(|it| report.ensemble_id.as_ref() == Some(&it.ensemble_id));
        if let Some(identity) = identity.filter(|_| report.is_standby && may_restart) {
            let access = AdminClient::to_pod(requested, pod, &identity.admin_token, certificates)?;
            report.standby_phase = admin_client::standby_phase(access).await.ok();
        }
        Ok::<_, admin_client::Error>(report)
    };

    let pods: Vec<&PodSummary> = pods.iter().filter(|pod| !pod.address.is_empty()).collect();
    for (pod, reply) in pods.iter().zip(join_all(pods.iter().map(|pod| read(pod))).await) {
        match reply {
            Ok(report) => drop(reports.insert(pod.name.clone(), report)),
            Err(error) => drop(unreachable.insert(pod.name.clone(), error.to_string())),
        }
    }
    (reports, unreachable)
}
