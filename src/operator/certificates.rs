//! Issues and renews the certificates of an ensemble: the Secret `NAME-ca` with its CAs, and the TLS
//! Secrets of members and guests.
//!
//! Invariants:
//! * a CA issues no certificate before members trust it, and stays trusted for the overlap after it was replaced;
//! * debug output contains no private key.
//!
//! See also: which step, and when (`plan::tls`), the Secrets as objects (`render::certificates`).

use std::time::{Duration, SystemTime};

use crate::base::Millis;
use crate::desired_state::{Pool, RequestedState};
use crate::secret::{self, SecretContent, SecretData, required, text};
use crate::security::authority::{CertificateAuthority, CertificateRequest, IssuedCertificate};
use crate::security::certificate::{self, Certificate, GUEST};

/// Lifetime of a CA.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The existing certificates of an ensemble.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Certificates {
    /// The operator's CAs for the ensemble.
    pub authorities: SecretContent<CaSecret>,
    /// The members' certificate, from any issuer.
    pub pair: SecretContent<TlsSecret>,
    /// The certificate of guests, always issued by the operator's CA.
    pub guests: SecretContent<TlsSecret>,
}

/// The CAs of an ensemble: the content of the Secret `NAME-ca`.
#[derive(Clone, Debug, PartialEq)]
pub struct CaSecret {
    /// The CA that issues certificates.
    pub current: CaCertificate,
    /// The next CA, which issues certificates after the overlap, once every member trusts it.
    pub next: Option<CaCertificate>,
    /// The start of the overlap: when the newest CA was published to clients, in milliseconds since 1970.
    pub published_ms: Option<i64>,
    /// The certificates of previous CAs as PEM text, and the end of the trust in them, in milliseconds since 1970.
    pub old: Option<(String, i64)>,
    /// The value of `spec.tls.renewCAAt` for which the newest CA was created.
    pub renew_ca_at: String,
}

/// A self-signed certificate authority.
#[derive(Clone, Debug, PartialEq)]
pub struct CaCertificate {
    /// The certificate with its private key.
    pub issued: IssuedCertificate,
    pub fingerprint: String,
    /// Expiry, in milliseconds since 1970.
    pub until_ms: i64,
}

/// A key pair and the trusted CA certificates: the content of a TLS Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsSecret {
    /// The certificate with its private key.
    pub own: IssuedCertificate,
    /// Trusted certificates, as PEM text.
    pub trusted: String,
    /// Fingerprints of the trusted certificates.
    pub trusted_fingerprints: Vec<String>,
    /// Fingerprint of the operator's CA that issued the certificate; empty for another issuer.
    pub issuer: String,
    pub fingerprint: String,
    /// Start of the validity, in milliseconds since 1970.
    pub from_ms: i64,
    /// Expiry, in milliseconds since 1970.
    pub until_ms: i64,
    /// Alternative names, sorted.
    pub names: Vec<String>,
    /// The lifetime that the operator issued it for; `None` from another issuer, or if its Secret does not record it.
    pub lifetime: Option<Millis>,
}

/// Names and lifetime of a new certificate.
#[derive(Clone, Debug, PartialEq)]
pub struct CertificateSpec {
    pub name: String,
    /// Alternative names, sorted.
    pub names: Vec<String>,
    pub lifetime: Millis,
    /// Time for which a replaced CA stays trusted.
    pub overlap: Millis,
    /// The value of `spec.tls.renewCAAt`.
    pub made_for: String,
}

/// A change of the certificates that the operator issues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateStep {
    /// Creates the first CA and the members' certificate.
    CreateCa,
    /// Creates the next CA, which members trust before it issues a certificate.
    AddNextCa,
    /// Records that clients can read the newest CA from now on.
    StartOverlap,
    /// Issues the members' certificate by the next CA, which becomes the current one.
    ActivateNextCa,
    /// Ends the trust in the previous CA.
    DropPreviousCa,
    /// Renews the members' certificate.
    RenewCertificate,
    /// Writes the trusted CAs to the members' TLS Secret.
    UpdateTrust,
    /// Issues or renews the guests' certificate.
    RenewGuestCertificate,
}

/// The Secrets that a step changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UpdatedSecrets {
    /// The CAs, if changed.
    pub authorities: Option<CaSecret>,
    /// The members' certificate, if it or the trusted CAs changed.
    pub pair: Option<TlsSecret>,
    /// The guests' certificate, if changed.
    pub guests: Option<TlsSecret>,
}

impl Certificates {
    /// Returns the members' certificate, if it is valid.
    pub fn pair(&self) -> Option<&TlsSecret> {
        self.pair.present()
    }

    /// Returns the Secrets as they are after a step.
    pub fn apply_step(
        &self,
        step: CertificateStep,
        order: &CertificateSpec,
        now_ms: i64,
    ) -> Result<UpdatedSecrets, String> {
        let ca_secret = || self.authorities.present().cloned().ok_or("there is no CA yet");
        let pair = || self.pair().cloned().ok_or("there is no certificate yet");

        let with_new_pair = |authorities: CaSecret| -> Result<UpdatedSecrets, String> {
            let pair = Some(authorities.issue(order, now_ms)?);
            Ok(UpdatedSecrets { authorities: Some(authorities), pair, guests: None })
        };
        // Members keep their certificate, and trust the changed CAs.
        let with_trust = |authorities: CaSecret| -> Result<UpdatedSecrets, String> {
            let pair = Some(pair()?.with_trusted(authorities.trusted())?);
            Ok(UpdatedSecrets { authorities: Some(authorities), pair, guests: None })
        };

        let overlap_ms = order.overlap.0.cast_signed();
        match step {
            CertificateStep::CreateCa => {
                // If only the CA's Secret was lost, members keep their certificate and trust its issuer for the overlap: those
                // that have not yet received the new CA would reject a new certificate.
                let old = self.pair().map(|pair| (pair.trusted.clone(), now_ms + overlap_ms));
                let (current, renew_ca_at) = (new_authority(order, now_ms)?, order.made_for.clone());
                let authorities = CaSecret { current, next: None, published_ms: None, old, renew_ca_at };
                if self.pair().is_some() { with_trust(authorities) } else { with_new_pair(authorities) }
            }
            CertificateStep::AddNextCa => {
                let next = Some(new_authority(order, now_ms)?);
                let renew_ca_at = order.made_for.clone();
                with_trust(CaSecret { next, published_ms: None, renew_ca_at, ..ca_secret()? })
            }
            CertificateStep::StartOverlap => Ok(UpdatedSecrets {
                authorities: Some(CaSecret { published_ms: Some(now_ms), ..ca_secret()? }),
                ..UpdatedSecrets::default()
            }),
            // The previous CA stays trusted for the overlap, since members receive the new certificate one after the other.
            CertificateStep::ActivateNextCa => {
                // The start of the overlap stays, so that no second one begins if only the first Secret is written.
                let CaSecret { current, next, published_ms, renew_ca_at, .. } = ca_secret()?;
                let old = Some((current.issued.certificate, now_ms + overlap_ms));
                let current = next.ok_or("there is no next CA")?;
                with_new_pair(CaSecret { current, next: None, published_ms, old, renew_ca_at })
            }
            CertificateStep::DropPreviousCa => with_trust(CaSecret { old: None, ..ca_secret()? }),
            CertificateStep::RenewCertificate => Ok(UpdatedSecrets {
                pair: Some(ca_secret()?.issue(order, now_ms)?),
                ..UpdatedSecrets::default()
            }),
            CertificateStep::UpdateTrust => {
                let pair = pair()?.with_trusted(ca_secret()?.trusted())?;
                Ok(UpdatedSecrets { pair: Some(pair), ..UpdatedSecrets::default() })
            }
            CertificateStep::RenewGuestCertificate => {
                let order = CertificateSpec {
                    name: format!("{} guest", order.name),
                    names: vec![GUEST.to_owned()],
                    ..order.clone()
                };
                Ok(UpdatedSecrets {
                    guests: Some(ca_secret()?.issue(&order, now_ms)?),
                    ..UpdatedSecrets::default()
                })
            }
        }
    }
}

impl CaSecret {
    /// Parses the Secret's data; the error names the key.
    pub fn parse(data: &SecretData) -> Result<CaSecret, String> {
        let optional = |certificate: &str, key: &str| -> Result<Option<CaCertificate>, String> {
            let Some(text) = text(data, certificate)? else { return Ok(None) };
            let root = CaCertificate::new(IssuedCertificate { certificate: text, key: required(data, key)? });
            root.map(Some).map_err(|reason| format!("{certificate}: {reason}"))
        };
        let time = |key: &str| -> Result<Option<i64>, String> {
            let Some(text) = text(data, key)? else { return Ok(None) };
            text.parse().map(Some).map_err(|_| format!("{key}: {text:?} is not a time in milliseconds"))
        };

        Ok(CaSecret {
            current: optional("tls.crt", "tls.key")?.ok_or("tls.crt is missing")?,
            next: optional("next.crt", "next.key")?,
            published_ms: time("publishedAt")?,
            old: text(data, "old.crt")?.zip(time("oldUntil")?),
            renew_ca_at: text(data, "renewCAAt")?.unwrap_or_default(),
        })
    }

    pub fn to_data(&self) -> SecretData {
        let current = self.current.issued.clone();
        let next = self.next.iter().map(|next| next.issued.clone());
        let next = next.flat_map(|next| [("next.crt", next.certificate), ("next.key", next.key)]);
        let old = self.old.iter().cloned();
        let old =
            old.flat_map(|(certificate, until)| [("old.crt", certificate), ("oldUntil", until.to_string())]);
        let current = [
            ("tls.crt", current.certificate),
            ("tls.key", current.key),
            ("renewCAAt", self.renew_ca_at.clone()),
        ];
        let published = self.published_ms.map(|time| ("publishedAt", time.to_string()));
        secret::data(current.into_iter().chain(next).chain(published).chain(old))
    }

    /// Returns the certificates of all CAs that members trust, as PEM text.
    pub fn trusted(&self) -> String {
        let old = self.old.as_ref().map(|(certificate, _)| certificate);
        let all = std::iter::once(&self.current).chain(&self.next).map(|root| &root.issued.certificate);
        all.chain(old).map(String::as_str).collect()
    }

    /// Issues a certificate by the current CA. It expires no later than the CA.
    fn issue(&self, order: &CertificateSpec, now_ms: i64) -> Result<TlsSecret, String> {
        let authority = CertificateAuthority::from_pem(&self.current.issued)
            .map_err(|error| format!("cannot read the CA: {error}"))?;
        let hosts: Vec<&str> = order.names.iter().map(String::as_str).collect();
        let until = moment(now_ms + order.lifetime.0.cast_signed()).min(moment(self.current.until_ms));

        // The time gives each certificate of a CA another serial number.
        let request =
            CertificateRequest { name: &order.name, hosts: &hosts, serial: now_ms.unsigned_abs(), until };
        let own =
            authority.issue(&request).map_err(|error| format!("cannot issue a certificate: {error}"))?;
        let pair = TlsSecret::new(own, self.trusted(), self.current.fingerprint.clone())?;
        Ok(TlsSecret { lifetime: Some(order.lifetime), ..pair })
    }
}

impl CaCertificate {
    fn new(issued: IssuedCertificate) -> Result<CaCertificate, String> {
        let certificate = first(&issued.certificate)?;
        let until = certificate::expires(&certificate).map_err(|error| error.to_string())?;
        Ok(CaCertificate {
            fingerprint: certificate::fingerprint(&certificate),
            until_ms: until * 1000,
            issued,
        })
    }
}

impl TlsSecret {
    /// Parses the Secret's data; the error names the key.
    pub fn parse(data: &SecretData) -> Result<TlsSecret, String> {
        let own =
            IssuedCertificate { certificate: required(data, "tls.crt")?, key: required(data, "tls.key")? };
        let trusted = required(data, "ca.crt")?;
        let lifetime = text(data, "lifetime")?.and_then(|text| text.parse().ok()).map(Millis);
        Ok(TlsSecret { lifetime, ..TlsSecret::new(own, trusted, text(data, "issuer")?.unwrap_or_default())? })
    }

    fn new(own: IssuedCertificate, trusted: String, issuer: String) -> Result<TlsSecret, String> {
        let own_certificate = first(&own.certificate).map_err(|reason| format!("tls.crt: {reason}"))?;
        let readable = |_| "cannot parse tls.crt".to_owned();

        let validity = certificate::validity(&own_certificate).map_err(readable)?;
        // The tags of GeneralName in X.509: 2 is a DNS name, 7 an IP address.
        let mut names = certificate::alternative_names(&own_certificate, 2).map_err(readable)?;
        names.extend(certificate::alternative_names(&own_certificate, 7).map_err(readable)?);
        names.sort();

        let pair = TlsSecret {
            fingerprint: certificate::fingerprint(&own_certificate),
            from_ms: validity.start() * 1000,
            until_ms: validity.end() * 1000,
            names,
            own,
            trusted: String::new(),
            trusted_fingerprints: Vec::new(),
            issuer,
            lifetime: None,
        };
        pair.with_trusted(trusted)
    }

    /// Reports whether a client that connects to `host` accepts the certificate's names.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        let has = |wanted: &str| self.names.iter().any(|name| name.eq_ignore_ascii_case(wanted));
        has(host) || wildcard.is_some_and(|wildcard| has(&wildcard))
    }

    /// Returns the names of a pod's server for which the certificate is valid, in any domain; that in the desired one first.
    pub fn hosts_of(&self, requested: &RequestedState, pool: Pool, ordinal: u32) -> Vec<String> {
        let domains = self.names.iter().filter_map(|name| Some(name.split_once(".svc.")?.1));
        let domains = std::iter::once(requested.spec.network.domain()).chain(domains);
        let hosts = domains.map(|domain| requested.host_in(pool, ordinal, domain));
        hosts.filter(|host| self.is_valid_for(host)).collect()
    }

    /// Reports whether the certificate may have been issued for this lifetime.
    pub fn has_lifetime(&self, lifetime: Millis, now_ms: i64) -> bool {
        self.lifetime.map_or(self.until_ms - now_ms <= lifetime.0.cast_signed(), |own| own == lifetime)
    }

    /// Replaces the trusted certificates, which are PEM text.
    fn with_trusted(self, trusted: String) -> Result<TlsSecret, String> {
        let certificates = certificate::parse_pem(&trusted).map_err(|reason| format!("ca.crt: {reason}"))?;
        if certificates.is_empty() {
            return Err("ca.crt: no certificate found".to_owned());
        }
        let fingerprints = certificates.iter().map(|certificate| certificate::fingerprint(certificate));
        Ok(TlsSecret { trusted_fingerprints: fingerprints.collect(), trusted, ..self })
    }

    pub fn to_data(&self) -> SecretData {
        let IssuedCertificate { certificate, key } = self.own.clone();
        let required = [
            ("tls.crt", certificate),
            ("tls.key", key),
            ("ca.crt", self.trusted.clone()),
            ("issuer", self.issuer.clone()),
        ];
        let lifetime = self.lifetime.map(|lifetime| ("lifetime", lifetime.0.to_string()));
        secret::data(required.into_iter().chain(lifetime))
    }
}

fn first(pem: &str) -> Result<Certificate, String> {
    certificate::parse_pem(pem)?.into_iter().next().ok_or_else(|| "no certificate found".to_owned())
}

fn new_authority(order: &CertificateSpec, now_ms: i64) -> Result<CaCertificate, String> {
    // Java finds an issuer by its name, so two CAs that are trusted at the same time need different names.
    let name = format!("{} authority {}", order.name, now_ms / 1000);
    let authority = CertificateAuthority::new(&name, moment(now_ms) + AUTHORITY_LIFETIME);
    let authority = authority.map_err(|error| format!("cannot create a CA: {error}"))?;
    CaCertificate::new(authority.to_pem())
}

fn moment(ms: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;

    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    fn order() -> CertificateSpec {
        CertificateSpec {
            name: "zk".to_owned(),
            names: vec!["*.zk-peers".to_owned(), "127.0.0.1".to_owned()],
            lifetime: Millis(86_400_000),
            overlap: Millis(3_600_000),
            made_for: String::new(),
        }
    }

    fn after(certificates: &Certificates, step: CertificateStep) -> Certificates {
        let UpdatedSecrets { authorities, pair, guests } =
            certificates.apply_step(step, &order(), NOW_MS).expect("the step can be taken");
        // As they come back from their Secrets.
        let secret = |data| Some(Secret { data: Some(data), ..Secret::default() });
        let read_pair = |pair: TlsSecret| SecretContent::read(secret(pair.to_data()), TlsSecret::parse);
        let again = authorities.map(|it| SecretContent::read(secret(it.to_data()), CaSecret::parse));
        Certificates {
            authorities: again.unwrap_or_else(|| certificates.authorities.clone()),
            pair: pair.map_or_else(|| certificates.pair.clone(), read_pair),
            guests: guests.map_or(SecretContent::Missing, read_pair),
        }
    }

    #[test]
    fn ca_rotation_keeps_every_certificate_trusted() {
        let first = after(&Certificates::default(), CertificateStep::CreateCa);
        let pair = first.pair().expect("it was issued");
        assert_eq!(pair.names, order().names);
        assert_eq!(pair.until_ms, NOW_MS + 86_400_000);
        assert_eq!(pair.trusted_fingerprints, std::slice::from_ref(&pair.issuer));
        let introduced = after(&first, CertificateStep::AddNextCa);
        let both = introduced.pair().expect("it stays");
        assert_eq!((both.trusted_fingerprints.len(), &both.own), (2, &pair.own));
        let switched = after(&introduced, CertificateStep::ActivateNextCa);
        let new = switched.pair().expect("it was renewed");
        assert!(new.issuer != pair.issuer && new.trusted_fingerprints.contains(&pair.issuer));
        let old = switched.authorities.present().and_then(|authorities| authorities.old.clone());
        assert_eq!(old.map(|(_, until)| until), Some(NOW_MS + 3_600_000));
        let last = after(&switched, CertificateStep::DropPreviousCa);
        let left = &last.pair().expect("it stays").trusted_fingerprints;
        assert_eq!(left, std::slice::from_ref(&new.issuer));
    }

    #[test]
    fn lost_ca_stays_trusted() {
        let first = after(&Certificates::default(), CertificateStep::CreateCa);
        let lost = Certificates { authorities: SecretContent::Missing, ..first.clone() };
        let again = after(&lost, CertificateStep::CreateCa);
        let (old, new) = (first.pair().expect("issued"), again.pair().expect("it stays"));
        assert_eq!(new.own, old.own, "nobody trusts the new authority yet");
        assert_eq!(new.trusted_fingerprints.len(), 2);
        assert!(
            after(&again, CertificateStep::RenewCertificate)
                .pair()
                .is_some_and(|pair| pair.issuer != old.issuer)
        );
    }

    #[test]
    fn invalid_secret_error_names_the_problem() {
        let pair =
            after(&Certificates::default(), CertificateStep::CreateCa).pair().expect("it was issued").clone();
        let with = |key: &str, value: &str| {
            let mut data = pair.to_data();
            data.insert(key.to_owned(), ByteString(value.as_bytes().to_vec()));
            TlsSecret::parse(&data).expect_err("it is damaged")
        };
        assert_eq!(with("tls.key", ""), "tls.key is missing");
        assert_eq!(with("ca.crt", "none"), "ca.crt: no certificate found");
        assert!(!format!("{pair:?}").contains("PRIVATE KEY"));
    }
}
