//! Scenarios that harden a running ensemble, and check from outside that `Ready` means what the spec says.
//!
//! Invariants:
//! * the checks begin as soon as the ensemble is Ready, and do not wait for a result;
//! * ports, links and clients are judged by probes and captured packets, never by a member's report.
//!
//! See also: all of TLS in one change, and renewals (`tls`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use quorate_operator::crd::{ClientAuth, ClientTls, QuorumTls};
use quorate_security::authority::IssuedCertificate;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::scenarios::chaos::run_in_network;
use crate::scenarios::injection::{check_sidecar, start_pod};
use crate::scenarios::tls::{certify_service_ip, ensure_phase, published_cas, restarts};
use crate::scenarios::{DEFAULT_STORAGE, FAST_ROLLOUT, READY_TIMEOUT, ROLLOUT_TIMEOUT, STATUS_TIMEOUT};
use crate::support::checker::Checker;
use crate::support::cluster::{
    condition, ensemble, json, kubectl, never, patch, pods, reaches, reports, restart_pod, settled, wait,
};
use crate::support::report::{Disruption, Report};
use crate::support::transport::{Admission, Transport, issue_by_new_ca};

/// The pod of an application, with a sidecar that has a copy.
const APPLICATION: &str = "shop";
/// How long a change that has to wait is watched.
const SEVERAL_RECONCILES: Duration = Duration::from_secs(8);
/// The checker's writes fill a capture within a second.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(20);

/// The fields of `spec.tls` that the scenario changes.
#[derive(Clone, Copy, Debug)]
struct Security {
    client: ClientTls,
    quorum: QuorumTls,
    client_auth: ClientAuth,
}

/// From no TLS to mutual TLS everywhere. Neighbours differ in one field.
const LEVELS: [Security; 5] = {
    let open =
        Security { client: ClientTls::Disabled, quorum: QuorumTls::Disabled, client_auth: ClientAuth::None };
    let offered = Security { client: ClientTls::Both, ..open };
    let between_members = Security { quorum: QuorumTls::Required, ..offered };
    let required = Security { client: ClientTls::Required, ..between_members };
    [open, offered, between_members, required, Security { client_auth: ClientAuth::Need, ..required }]
};

/// The ensemble under test, and the certificates of its clients.
struct Hardening<'a> {
    namespace: &'a str,
    report: &'a Report,
    /// A certificate from the CA in `tls.clientCASecret`.
    trusted: IssuedCertificate,
    /// A certificate from a CA that the members do not know.
    untrusted: IssuedCertificate,
}

/// An ensemble with a sidecar goes through all [`LEVELS`] and back, while clients write.
pub async fn there_and_back(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let (ca, trusted) = issue_by_new_ca("clients", &["client"])?;
    let (_, untrusted) = issue_by_new_ca("strangers", &["client"])?;
    kubectl(namespace, &["create", "secret", "generic", "clients", &format!("--from-literal=ca.crt={ca}")])
        .await?;
    let hardening = Hardening { namespace, report, trusted, untrusted };

    let tls = "tls: {client: Disabled, quorum: Disabled, clientCASecret: clients}";
    ensemble(namespace, &format!("{{replicas: 3, {tls}, {FAST_ROLLOUT}, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    certify_service_ip(namespace).await?;
    start_pod(namespace, APPLICATION).await?;

    let up = LEVELS.windows(2).map(|pair| (pair[0], pair[1]));
    let down = up.clone().rev().map(|(lower, higher)| (higher, lower));
    for (from, to) in up.chain(down) {
        hardening.step(from, to).await.with_context(|| format!("from {from:?} to {to:?}"))?;
    }
    Ok(())
}

impl Hardening<'_> {
    /// Changes one field, checks the result, and restarts every member, with the same sessions from start to end.
    async fn step(&self, from: Security, to: Security) -> anyhow::Result<()> {
        let namespace = self.namespace;
        let needs_tls = [from.client, to.client].contains(&ClientTls::Required);
        let writer = if needs_tls { self.tls(Some(&self.trusted)).await? } else { Transport::Plain };
        let checker = Checker::start_at(writer.endpoint(namespace).await?).await?;
        let closes_plain_port = from.client != to.client && to.client == ClientTls::Required;

        let started = Instant::now();
        let tls = json!({"client": to.client, "quorum": to.quorum, "clientAuth": to.client_auth});
        if closes_plain_port {
            self.patch_while_paused(&tls, &writer).await?;
        } else {
            patch(namespace, &json!({"tls": tls}).to_string()).await?;
        }
        if from.quorum != to.quorum {
            self.replace_blocking_sidecar(to.quorum).await?;
        }
        reaches(namespace, &["Ready"], ROLLOUT_TIMEOUT).await?;
        self.report.log(format!("{to:?} after {} s", started.elapsed().as_secs()));

        self.check_clients(to).await?;
        self.check_links(to.quorum).await?;
        if closes_plain_port {
            self.replace_outdated_sidecar().await?;
        }
        reports(namespace, "Degraded", "False", &[], STATUS_TIMEOUT).await?;

        for pod in ["main-0", "main-1", "main-2"] {
            restart_pod(namespace, pod, READY_TIMEOUT).await?;
        }
        reaches(namespace, &["Ready"], READY_TIMEOUT).await?;
        self.check_clients(to).await.context("after every pod has restarted")?;
        check_sidecar(namespace, APPLICATION).await?;
        self.report.check_clients(Disruption::Restarts, &checker.end().await?)
    }

    async fn tls(&self, identity: Option<&IssuedCertificate>) -> anyhow::Result<Transport> {
        Ok(Transport::Tls { ca: published_cas(self.namespace).await?, identity: identity.cloned() })
    }

    /// Sets `tls` while rollouts are paused, checks that the members' lines and pods stay, and resumes.
    async fn patch_while_paused(&self, tls: &Value, writer: &Transport) -> anyhow::Result<()> {
        let namespace = self.namespace;
        let client = writer.endpoint(namespace).await?.connect().await?;
        let state = async || anyhow::Ok((client.get_config().await?.0, restarts(namespace).await?));
        let before = state().await?;

        patch(namespace, &json!({"tls": tls, "rollout": {"mode": "Paused"}}).to_string()).await?;
        reaches(namespace, &["Ready=False"], STATUS_TIMEOUT).await?;
        never(SEVERAL_RECONCILES, || async {
            Ok((state().await? != before)
                .then_some("a paused rollout has reconfigured or restarted a member"))
        })
        .await?;
        patch(namespace, r#"{"rollout": {"mode": "Automatic"}}"#).await
    }

    /// Checks that the last step to `goal` waits for the sidecar, which could not connect afterwards, and replaces its pod.
    async fn replace_blocking_sidecar(&self, goal: QuorumTls) -> anyhow::Result<()> {
        let namespace = self.namespace;
        let phase = match goal {
            QuorumTls::Required => "Connecting",
            QuorumTls::Disabled => "Accepting",
        };
        wait(namespace, "ens/main", &format!("jsonpath={{.status.tls.phase}}={phase}"), READY_TIMEOUT)
            .await?;
        reports(namespace, "Ready", "False", &[APPLICATION], STATUS_TIMEOUT).await?;
        never(SEVERAL_RECONCILES, || async { Ok(ensure_phase(namespace, phase).await.err()) }).await?;

        check_sidecar(namespace, APPLICATION).await?;
        self.replace_sidecar().await
    }

    /// Checks that the status names the sidecar, whose arguments have the closed port, and replaces its pod.
    async fn replace_outdated_sidecar(&self) -> anyhow::Result<()> {
        reports(self.namespace, "Degraded", "True", &["SidecarsOutdated", APPLICATION], STATUS_TIMEOUT)
            .await?;
        ensure!(condition(self.namespace, "Ready").await?.0 == "True", "an outdated sidecar ends Ready");
        self.replace_sidecar().await
    }

    async fn replace_sidecar(&self) -> anyhow::Result<()> {
        kubectl(self.namespace, &["delete", "pod", APPLICATION]).await?;
        start_pod(self.namespace, APPLICATION).await.map(drop)
    }

    /// Checks which ports of each member are open, and which clients get a session.
    async fn check_clients(&self, security: Security) -> anyhow::Result<()> {
        let namespace = self.namespace;
        let plain =
            if security.client == ClientTls::Required { Admission::PortClosed } else { Admission::Admitted };
        Transport::Plain.ensure(namespace, plain).await.context("a client without TLS")?;

        // Without TLS no CA is published, and a closed port needs none.
        if security.client == ClientTls::Disabled {
            let transport = Transport::Tls { ca: String::new(), identity: None };
            return transport.ensure(namespace, Admission::PortClosed).await;
        }

        let stranger =
            if security.client_auth == ClientAuth::Need { Admission::Rejected } else { Admission::Admitted };
        for (who, identity, expected) in [
            ("a trusted certificate", Some(&self.trusted), Admission::Admitted),
            ("an untrusted certificate", Some(&self.untrusted), stranger),
            ("no certificate", None, stranger),
        ] {
            let probed = self.tls(identity).await?.ensure(namespace, expected).await;
            probed.with_context(|| format!("a client with {who}"))?;
        }
        Ok(())
    }

    /// Captures replication at each member and at the sidecar, and checks whether the checker's paths can be read in it.
    async fn check_links(&self, quorum: QuorumTls) -> anyhow::Result<()> {
        let mut pods = pods(self.namespace).await?;
        pods.push(json(self.namespace, &["pod", APPLICATION]).await?);

        // Acknowledgements, commits and pings are shorter, and have no path.
        let filter = "tcp port 2888 and greater 140";
        let command = ["tcpdump", "-i", "eth0", "--immediate-mode", "-n", "-A", "-c", "50", filter];
        for pod in &pods {
            let name = &pod["metadata"]["name"];
            let capture = timeout(CAPTURE_TIMEOUT, run_in_network(pod, &command)).await;
            let is_readable =
                capture.with_context(|| format!("{name} does not replicate"))??.contains("/e2e/");
            match quorum {
                QuorumTls::Required => ensure!(!is_readable, "{name} replicates without TLS"),
                QuorumTls::Disabled => ensure!(is_readable, "{name} still replicates with TLS"),
            }
        }
        Ok(())
    }
}
