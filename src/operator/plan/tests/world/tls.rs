//! Simulates servers that reload mounted files, each at its own time.
//!
//! In: a [`World`] and one second. Out: the files that each server has read.
//!
//! Invariants:
//! * any two running servers can connect, whichever of them has newer files;
//! * a client that loads the published CAs once in every `caOverlap` trusts the members.
//!
//! See also: the certificates in the reports (`tests::tls`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use super::World;
use crate::certificates::{Certificates, TlsSecret};
use crate::desired_state::PeerTlsMode;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::PodState;
use crate::render;
use crate::secret::SecretContent;
use crate::security::certificate;

/// Interval at which the kubelet updates the files of a pod, in seconds.
const SYNC: i64 = 7;

/// The files that a server has read.
#[derive(Clone, Default)]
pub(in crate::plan::tests) struct Files {
    pub(super) settings: String,
    pub(super) pair: Option<TlsSecret>,
}

/// The fingerprints of the CAs that clients can read, and since when, in milliseconds since 1970.
pub(super) type ClientTrust = BTreeMap<String, i64>;

impl World {
    /// Deletes the Secret with the CAs, as an administrator might.
    pub(in crate::plan::tests) fn delete_ca(&mut self) {
        self.certificates.authorities = SecretContent::Missing;
        self.objects.retain(|key, _| key.name != "main-ca");
    }

    /// Records the CAs of a ConfigMap, if it is the one that clients read.
    pub(super) fn publish_cas(&mut self, map: &serde_json::Value) {
        if map["metadata"]["name"] != "main-discovery" {
            return;
        }
        let pem = map["data"]["caCertificate"].as_str().unwrap_or_default();
        let before = std::mem::take(&mut self.client_trust);
        for ca in certificate::parse_pem(pem).expect("a plan writes what can be read") {
            let fingerprint = certificate::fingerprint(&ca);
            let since_ms = before.get(&fingerprint).copied().unwrap_or(self.now_ms);
            self.client_trust.insert(fingerprint, since_ms);
        }
    }

    /// Checks that clients had the overlap to load the issuer of a new certificate, unless the old issuer could not go on.
    pub(super) fn check_client_trust(&self, before: &Certificates) {
        let Some((old, new)) = before.pair().zip(self.certificates.pair()) else { return };
        let Some(old_since_ms) = self.client_trust.get(&old.issuer) else { return };
        let since_ms = self.client_trust.get(&new.issuer).copied().unwrap_or(self.now_ms);
        // No client has ever read the old issuer without the new one.
        if since_ms <= *old_since_ms {
            return;
        }

        let times = &self.desired.certificates;
        let issuer =
            before.authorities.present().map(|all| &all.current).filter(|ca| ca.fingerprint == old.issuer);
        let left_ms = issuer.map_or(old.until_ms, |ca| ca.until_ms) - self.now_ms;
        let is_forced =
            left_ms <= times.renew_before.0.cast_signed() || issuer.is_none() && old.names != new.names;
        let had_time = self.now_ms - since_ms >= times.overlap.0.cast_signed();
        assert!(had_time || is_forced, "clients had no time to load the new CA\n{}", self.trace);
    }

    /// Lets starting servers read their files, and running ones after an update by the kubelet.
    pub(in crate::plan::tests) fn read_files(&mut self) {
        let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-config".to_owned() };
        for pod in &self.pods {
            let is_due = (self.now_ms / 1000 + 3 * i64::from(pod.ordinal)) % SYNC == 0;
            if pod.condition != PodState::Running {
                self.files.remove(&pod.uid);
            } else if is_due || !self.files.contains_key(&pod.uid) {
                let files = self.objects.get(&key).and_then(|object| object["data"].get(&pod.settings));
                let settings = files.and_then(|text| text.as_str()).unwrap_or_default().to_owned();
                let files = Files { settings, pair: self.certificates.pair().cloned() };
                self.files.insert(pod.uid.clone(), files);
                if self.identity.is_some() {
                    self.with_old_password.remove(&pod.uid);
                }
            }
        }
        self.check_links();
    }

    /// Logs a change of the TLS mode between members.
    pub(super) fn tell_links(&mut self, map: &ConfigMap) {
        let key = ObjectKey {
            kind: ObjectKind::ConfigMap,
            name: map.metadata.name.clone().expect("it has a name"),
        };
        let links = |texts: &mut dyn Iterator<Item = &str>| texts.filter_map(render::peer_tls_mode).last();
        let old = self.objects.get(&key).and_then(|object| object["data"].as_object());
        let old = old.and_then(|files| links(&mut files.values().filter_map(|text| text.as_str())));
        let new = links(&mut map.data.iter().flatten().map(|(_, text)| text.as_str()));
        if old != new && old.is_some() {
            self.say(format!("TLS between members: {:?}", new.unwrap_or(PeerTlsMode::Disabled)));
        }
    }

    /// Checks that all running servers can connect to each other.
    fn check_links(&self) {
        let link = |files: &Files| render::peer_tls_mode(&files.settings).unwrap_or(PeerTlsMode::Disabled);
        let running = self.pods.iter().filter_map(|pod| self.files.get(&pod.uid));
        let links: Vec<(PeerTlsMode, &Files)> = running.map(|files| (link(files), files)).collect();
        for (from, files) in &links {
            for (to, others) in &links {
                let ((connects, _), (is_tls, accepts_both)) = (from.ssl_flags(), to.ssl_flags());
                assert!(accepts_both || connects == is_tls, "{from:?} does not reach {to:?}");
                let Some((own, other)) = files.pair.as_ref().zip(others.pair.as_ref()) else { continue };
                assert!(!connects || other.trusted_fingerprints.contains(&own.issuer), "an unknown issuer");
            }
        }
    }
}
