//! Model of the servers' TLS: how they apply settings and certificates.
//!
//! In: Secrets and settings that a plan wrote. Out: parsed certificates, and the reports of servers.
//!
//! See also: the models themselves (`plan::tests::world`, `status::tests::scene`).

use k8s_openapi::api::core::v1::Secret;

use crate::api::report::PortCertificate;
use crate::certificates::{CaSecret, Certificates, TlsSecret};
use crate::desired_state::PeerTlsMode;
use crate::identity::Identity;
use crate::object::{ManagedObject, typed};
use crate::render;
use crate::secret::SecretContent;

/// Parses a Secret that a plan wrote: returns the identity, or updates `certificates`.
pub fn read(object: &ManagedObject, certificates: &mut Certificates) -> Option<Identity> {
    let (secret, name): (Secret, String) = (typed(object.json.clone()), object.key().name);
    if name.ends_with("-identity") {
        let data = secret.data.expect("a Secret has data");
        return Some(Identity::parse(&data).expect("a plan writes what can be read"));
    }
    if name.ends_with("-ca") {
        certificates.authorities = SecretContent::read(Some(secret), CaSecret::parse);
    } else if name.ends_with("-guest") {
        certificates.guests = SecretContent::read(Some(secret), TlsSecret::parse);
    } else if !name.ends_with("-users") && !name.ends_with("-backup") {
        certificates.pair = SecretContent::read(Some(secret), TlsSecret::parse);
    }
    None
}

/// Returns the report on its ports of a server with these settings and this certificate.
pub fn reported(settings: &str, pair: Option<&TlsSecret>) -> Vec<PortCertificate> {
    let Some((link, pair)) = render::peer_tls_mode(settings).zip(pair) else { return Vec::new() };
    let port = |ports: &str, link: PeerTlsMode| PortCertificate {
        ports: ports.to_owned(),
        accepts: if link == PeerTlsMode::Required { "Tls" } else { "Both" }.to_owned(),
        connects_with_tls: link.ssl_flags().0,
        fingerprint: Some(pair.fingerprint.clone()),
        trusted: pair.trusted_fingerprints.clone(),
        ..PortCertificate::default()
    };
    let members = (link != PeerTlsMode::Disabled).then(|| port("members", link));
    members.into_iter().chain([port("admin", PeerTlsMode::Accepting)]).collect()
}
