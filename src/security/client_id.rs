//! Extracts the id of a client, as used in ACLs, from its certificate.
//!
//! Invariants:
//! * unless exactly one alternative name matches, the id is the subject, as in ZooKeeper.
//!
//! See also: whether the certificate is trusted (`trust_verifier`).

use regex::Regex;

use crate::certificate::{Certificate, CertificateParseError, alternative_names, subject};

/// The part of a certificate that is the id of its client.
#[derive(Clone, Debug, Default)]
pub enum ClientIdSource {
    #[default]
    Subject,
    /// A part of an alternative name.
    SubjectAltName(SanRule),
}

/// A rule that chooses an alternative name, and the part of it that is the id.
#[derive(Clone, Debug)]
pub struct SanRule {
    /// The kind of name as in RFC 5280: 1 mail, 2 DNS, 4 directory, 6 URI, 7 IP address.
    pub kind: u8,
    /// The pattern that the name must match.
    pub matches: Regex,
    /// The pattern that finds the id in the name.
    pub extract: Regex,
    /// The group of `extract` that is the id; 0 for the whole match.
    pub group: usize,
}

impl PartialEq for ClientIdSource {
    fn eq(&self, other: &ClientIdSource) -> bool {
        let parts = |id: &ClientIdSource| match id {
            ClientIdSource::Subject => None,
            ClientIdSource::SubjectAltName(it) => {
                Some((it.kind, it.matches.as_str().to_owned(), it.extract.as_str().to_owned(), it.group))
            }
        };
        parts(self) == parts(other)
    }
}

impl Eq for ClientIdSource {}

impl ClientIdSource {
    /// Returns the id of a client with this certificate.
    pub fn of(&self, certificate: &Certificate) -> Result<String, CertificateParseError> {
        if let ClientIdSource::SubjectAltName(rule) = self
            && let Some(id) = rule.find(&alternative_names(certificate, rule.kind)?)
        {
            return Ok(id);
        }
        subject(certificate)
    }
}

impl SanRule {
    fn find(&self, names: &[String]) -> Option<String> {
        let mut fitting = names.iter().filter(|name| self.matches.is_match(name));

        // With several matching names the id would be ambiguous.
        let (name, None) = (fitting.next()?, fitting.next()) else { return None };
        Some(self.extract.captures(name)?.get(self.group)?.as_str().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::authority::{CertificateAuthority, CertificateRequest};

    #[test]
    fn client_id_is_the_subject_or_part_of_the_matching_san() {
        let until = SystemTime::now() + Duration::from_secs(60);
        let authority = CertificateAuthority::new("authority", until).expect("an authority");
        let hosts = &["alice.clients.example", "other.example", "10.0.0.7"];
        let issued = authority
            .issue(&CertificateRequest { name: "alice", hosts, serial: 1, until })
            .expect("a certificate");
        let certificate = Certificate::from_pem_slice(issued.certificate.as_bytes()).expect("PEM");
        let id = |kind, matches: &str, extract: &str, group| {
            let [matches, extract] = [matches, extract].map(|text| Regex::new(text).expect("an expression"));
            ClientIdSource::SubjectAltName(SanRule { kind, matches, extract, group }).of(&certificate)
        };
        assert_eq!(ClientIdSource::Subject.of(&certificate).as_deref(), Ok("CN=alice"));
        assert_eq!(id(2, "clients", r"^(.+?)\.clients\.", 1).as_deref(), Ok("alice"));
        assert_eq!(id(2, "clients", ".*", 0).as_deref(), Ok("alice.clients.example"));
        assert_eq!(id(7, ".*", ".*", 0).as_deref(), Ok("10.0.0.7"));
        // Two names match, none does, or the pattern is not in the name.
        for rule in [id(2, "example", ".*", 0), id(6, ".*", ".*", 0), id(2, "clients", "bob", 0)] {
            assert_eq!(rule.as_deref(), Ok("CN=alice"));
        }
    }
}
