//! Simulates the Secrets with certificates, and who trusts whom.
//!
//! Invariants:
//! * any two running servers can connect, whichever of them has newer files;
//! * a client that loads the published CAs once in every `caOverlap` trusts the members.
//!
//! See also: when servers read them (`servers`), the certificates in the reports (`tests::tls`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use super::World;
use crate::base::Millis;
use crate::certificates::{CertificateSpec, CertificateStep, Certificates, TlsSecret};
use crate::crd::{IssuerSpec, IssuerType};
use crate::desired_state::{MEMBERS_MAX, PeerTlsMode, Pool};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::PodSummary;
use crate::plan::changes::issuer::{self, KeptIssuer, MountedIssuer};
use crate::render;
use crate::secret::SecretContent;
use crate::security::certificate;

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

    /// Returns a world late enough for the real check of certificates, with the Secrets that `changes.yaml` describes.
    pub(in crate::plan::tests) fn with_secrets() -> World {
        let mut world = World::new();
        (world.now_ms, world.pace) = (4_000_000_000_000, 4);
        let members =
            (0..MEMBERS_MAX).map(|ordinal| format!("main-member-{ordinal}.coord.svc.cluster.local"));
        let order = CertificateSpec {
            name: "main".to_owned(),
            names: members.chain(["*.main-peers.coord.svc.cluster.local".to_owned()]).collect(),
            lifetime: world.desired.certificates.lifetime,
            overlap: Millis(0),
            made_for: String::new(),
        };

        for (names, age_ms) in [(&["company-a", "company-b"][..], 10_000), (&["stranger"], 20_000)] {
            let created =
                Certificates::default().apply_step(CertificateStep::CreateCa, &order, world.now_ms - age_ms);
            let authorities = SecretContent::Valid(Box::new(created.unwrap().authorities.unwrap()));
            let issuer = Certificates { authorities, ..Certificates::default() };
            for name in names {
                let issued = issuer.apply_step(CertificateStep::RenewCertificate, &order, world.now_ms);
                world.secrets.insert((*name).to_owned(), issued.unwrap().pair.unwrap());
            }
        }
        world
    }

    /// Returns the certificate in the Secret that a pod mounts.
    pub(in crate::plan::tests) fn mounted_pair(&self, pod: &PodSummary) -> Option<&TlsSecret> {
        self.pair_in(pod.certificate_secret.as_ref()?)
    }

    fn pair_in(&self, secret: &str) -> Option<&TlsSecret> {
        self.secrets.get(secret).or(self.certificates.pair().filter(|_| secret == "main-tls"))
    }

    /// Returns the certificates that are in force, as `observe` chooses them.
    pub(super) fn observe_certificates(&self) -> (Certificates, Option<KeptIssuer>) {
        let of = |issuer: &IssuerSpec| match issuer.kind {
            None | Some(IssuerType::Operator) => self.certificates.clone(),
            Some(IssuerType::Secret | IssuerType::CertManager) => {
                let pair = self.pair_in(&render::secret_of("main", issuer)).cloned().map(Box::new);
                Certificates {
                    pair: pair.map_or(SecretContent::Missing, SecretContent::Valid),
                    ..Certificates::default()
                }
            }
        };

        let replaced = issuer::replaced_secret(&self.desired, self.sets.get(&Pool::Voters), &self.pods);
        let mounted = replaced.map(|name| {
            let secret_name = Some(name.clone()).filter(|name| name != "main-tls");
            let spec = IssuerSpec {
                kind: secret_name.as_ref().map(|_| IssuerType::Secret),
                secret_name,
                cert_manager: None,
            };
            MountedIssuer { certificates: of(&spec), spec }
        });
        issuer::select(&self.desired, of(&self.desired.spec.tls.issuer), mounted, self.now_ms)
    }

    /// Returns whether the operator, with these certificates, and the server of a pod accept each other.
    pub(super) fn is_reachable(&self, pod: &PodSummary, certificates: &Certificates) -> bool {
        let Some(theirs) = self.servers.get(&pod.uid).and_then(|server| server.pair.as_ref()) else {
            return true;
        };
        certificates.pair().is_some_and(|own| {
            own.trusted_fingerprints.contains(&theirs.issuer)
                && theirs.trusted_fingerprints.contains(&own.issuer)
                && own
                    .hosts_of(&self.desired, pod.pool, pod.ordinal)
                    .iter()
                    .any(|host| theirs.is_valid_for(host))
        })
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
    pub(super) fn check_links(&self) {
        let links = Vec::from_iter(self.servers.values().map(|server| (server.peer_tls_mode(), server)));
        for (from, server) in &links {
            let locked_out = self.guests.iter().find(|guest| !guest.can_connect(*from));
            assert_eq!(locked_out, None, "a sidecar does not reach {from:?}");
            for (to, others) in &links {
                let ((connects, _), (is_tls, accepts_both)) = (from.ssl_flags(), to.ssl_flags());
                assert!(accepts_both || connects == is_tls, "{from:?} does not reach {to:?}");
                let Some((own, other)) = server.pair.as_ref().zip(others.pair.as_ref()) else { continue };
                assert!(!connects || other.trusted_fingerprints.contains(&own.issuer), "an unknown issuer");
            }
        }
    }
}
