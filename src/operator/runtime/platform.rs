//! Detects the platform and the version of the cluster, on which some defaults depend.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::version::Info;
use kube::Client;

use crate::desired_state::FsGroup;
use crate::runtime::health::{Health, ReadinessCheck};
use crate::validate::Defaults;

/// Interval between attempts to read the version and the API groups of an unreachable API server.
pub const PLATFORM_RETRY: Duration = Duration::from_secs(2);

/// Completes the defaults with the platform and the version of the cluster. Retries until the API server replies, since wrong
/// defaults would change the pod templates and so restart every member.
pub async fn detect_platform(
    defaults: Defaults,
    client: &Client,
    health: &Health,
    pause: Duration,
) -> Defaults {
    loop {
        let error = match tokio::try_join!(client.list_api_groups(), client.apiserver_version()) {
            Ok((groups, version)) => {
                health.set(ReadinessCheck::Platform, None);
                // OpenShift assigns user and group ranges to each namespace, and rejects pods with other ids.
                let is_openshift = groups.groups.iter().any(|group| group.name == "security.openshift.io");
                let volume_group = if is_openshift { FsGroup::Platform } else { FsGroup::FromImage };
                return Defaults {
                    volume_group,
                    has_traffic_distribution: has_traffic_distribution(&version),
                    ..defaults
                };
            }
            Err(error) => error,
        };

        tracing::warn!(%error, "cannot read the version and the API groups of the cluster; retrying");
        health.set(
            ReadinessCheck::Platform,
            Some(format!("cannot read the version and the API groups of the cluster: {error}")),
        );
        tokio::time::sleep(pause).await;
    }
}

/// Reports whether Services have the field `trafficDistribution`, which Kubernetes 1.31 introduced.
fn has_traffic_distribution(version: &Info) -> bool {
    // Some platforms report versions such as `30+`.
    let minor = version.minor.trim_end_matches(|c: char| !c.is_ascii_digit()).parse::<u32>();
    !minor.is_ok_and(|minor| minor < 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::mock::{ApiStatus, Fault, Mock};

    #[tokio::test]
    async fn openshift_is_detected_after_an_api_server_outage_at_startup() {
        let mock = Mock::start().await;
        mock.set_groups(&["apps", "security.openshift.io"]);
        mock.plant("get", "/apis", Fault::Refuse(ApiStatus::new(503, "ServiceUnavailable", "starting")));
        let (client, health) = (mock.client(), Health::new());
        let defaults = Defaults::of_image("quorate:dev").expect("it has a tag");
        let found = detect_platform(defaults, &client, &health, Duration::from_millis(1));
        let up = async {
            crate::wait::until_async("the failure is reported", async || !health.problems().is_empty()).await;
            mock.heal();
        };
        let found = tokio::join!(found, up).0;
        assert_eq!((found.volume_group, found.has_traffic_distribution), (FsGroup::Platform, false));
        assert!(health.problems().is_empty());
    }
}
