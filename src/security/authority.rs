//! A private certificate authority, for ensembles on Kubernetes, `quorate local --tls` and tests.
//!
//! Invariants:
//! * every certificate has its own key, and is valid for servers and for clients;
//! * only a guest's certificate is limited to clients: otherwise a guest could impersonate a member.
//!
//! See also: writing files (`cli`) and Secrets (`operator`), the use of certificates (`tls`).

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, Error,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    SerialNumber,
};

use crate::certificate::GUEST;

/// The least time by which a validity begins in the past, since clocks differ.
const CLOCK_SKEW: Duration = Duration::from_secs(300);
/// The same for certificates that last ten days or more. A day covers a clock that is set to any wrong time zone.
pub(crate) const BACKDATING_MAX: Duration = Duration::from_hours(24);

pub struct CertificateAuthority {
    /// As PEM text.
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

#[derive(Clone, Debug)]
pub struct CertificateRequest<'a> {
    pub name: &'a str,
    /// DNS names and IP addresses.
    pub hosts: &'a [&'a str],
    pub serial: u64,
    /// The end of the certificate's validity.
    pub until: SystemTime,
}

/// A certificate and its private key, as PEM text.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    pub certificate: String,
    /// The private key, in PKCS#8 form.
    pub key: String,
}

impl std::fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

impl CertificateAuthority {
    /// Creates an authority with a new key, which signs its own certificate.
    pub fn new(name: &str, until: SystemTime) -> Result<CertificateAuthority, Error> {
        let mut params = params(name, &[], until)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?.pem();
        Ok(CertificateAuthority { certificate, issuer: Issuer::new(params, key) })
    }

    /// Restores an authority from the result of [`to_pem`](Self::to_pem).
    pub fn from_pem(kept: &IssuedCertificate) -> Result<CertificateAuthority, Error> {
        let issuer = Issuer::from_ca_cert_pem(&kept.certificate, KeyPair::from_pem(&kept.key)?)?;
        Ok(CertificateAuthority { certificate: kept.certificate.clone(), issuer })
    }

    /// Returns the certificate and private key, from which [`from_pem`](Self::from_pem) restores the authority.
    pub fn to_pem(&self) -> IssuedCertificate {
        IssuedCertificate { certificate: self.certificate.clone(), key: self.issuer.key().serialize_pem() }
    }

    pub fn certificate(&self) -> String {
        self.certificate.clone()
    }

    /// Issues a certificate. One for [`GUEST`] is valid only for clients.
    pub fn issue(&self, request: &CertificateRequest<'_>) -> Result<IssuedCertificate, Error> {
        let mut params = params(request.name, request.hosts, request.until)?;
        params.serial_number = Some(SerialNumber::from(request.serial));
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

        // A guest must not be able to act as a server.
        if !request.hosts.contains(&GUEST) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }

        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(IssuedCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
    }

    /// Issues a certificate, and returns its key and itself as one PEM text. From one file, a running server never reads a
    /// new key with the old certificate.
    ///
    /// The serial number is the time in nanoseconds, which orders the certificates of one second.
    pub fn issue_key_store(&self, name: &str, hosts: &[&str], until: SystemTime) -> Result<String, Error> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let serial = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let issued = self.issue(&CertificateRequest { name, hosts, serial, until })?;
        Ok(issued.key + &issued.certificate)
    }

    /// Issues a revocation list with these serial numbers.
    pub fn revoke(&self, serials: &[u64], until: SystemTime) -> Result<String, Error> {
        let now = SystemTime::now();
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: (now - CLOCK_SKEW).into(),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: (now - CLOCK_SKEW).into(),
            next_update: until.into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer)?.pem()
    }
}

fn params(name: &str, hosts: &[&str], until: SystemTime) -> Result<CertificateParams, Error> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);

    // Expiry is announced in the last part of the validity, so a short one must not lie mostly in the past.
    let now = SystemTime::now();
    let backdating = (until.duration_since(now).unwrap_or_default() / 10).clamp(CLOCK_SKEW, BACKDATING_MAX);
    (params.not_before, params.not_after) = ((now - backdating).into(), until.into());
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TlsContext;

    #[test]
    fn reloaded_ca_keeps_issuing() {
        let until = SystemTime::now() + Duration::from_secs(3600);
        let first = CertificateAuthority::new("a", until).expect("a new authority");
        let again = CertificateAuthority::from_pem(&first.to_pem()).expect("what was kept is whole");
        assert_eq!(again.certificate(), first.certificate());
        let request = CertificateRequest { name: "b", hosts: &["b"], serial: 1, until };
        let pair = again.issue(&request).expect("it has its key");
        let tls = TlsContext::of_pem(&pair, &first.certificate()).expect("the pair fits");
        assert_eq!(tls.trusted().len(), 1);
    }

    #[test]
    fn only_a_later_certificate_of_the_same_authority_and_subject_is_a_renewal() {
        use crate::certificate::{is_renewal_of, parse_pem};

        let until = SystemTime::now() + Duration::from_secs(3600);
        let [own, namesake] =
            [(); 2].map(|()| CertificateAuthority::new("a", until).expect("a new authority"));
        let issue = |authority: &CertificateAuthority, name: &str, until: SystemTime| {
            let store = authority.issue_key_store(name, &[], until).expect("it has its key");
            parse_pem(&store).expect("it is PEM").remove(0)
        };
        let (first, second) = (issue(&own, "b", until), issue(&own, "b", until));
        assert!(is_renewal_of(&second, &first) && !is_renewal_of(&first, &second));
        assert!(!is_renewal_of(&first, &first));
        assert!(!is_renewal_of(&issue(&namesake, "b", until), &first));
        assert!(!is_renewal_of(&issue(&own, "c", until), &first));
        assert!(!is_renewal_of(&issue(&own, "b", until - Duration::from_secs(60)), &first));
    }

    #[test]
    fn clients_of_an_intermediate_ca_are_trusted_by_its_issuer() {
        let until = SystemTime::now() + Duration::from_secs(3600);
        let new_root = || CertificateAuthority::new("root", until).expect("a new authority");
        let (root, namesake) = (new_root(), new_root());

        let mut params = params("intermediate", &[], until).expect("they are valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &root.issuer).expect("the root has its key").pem();
        let intermediate = CertificateAuthority { certificate, issuer: Issuer::new(params, key) };

        let [root, namesake, intermediate] = [root, namesake, intermediate].map(|authority| {
            let request = CertificateRequest { name: "a", hosts: &["a"], serial: 1, until };
            let pair = authority.issue(&request).expect("it has its key");
            TlsContext::of_pem(&pair, &authority.certificate()).expect("the pair fits")
        });
        assert!(root.trusts_clients_of(&intermediate) && intermediate.trusts_clients_of(&intermediate));
        assert!(!intermediate.trusts_clients_of(&root));
        assert!(!namesake.trusts_clients_of(&intermediate), "the issuer's name alone proves nothing");
    }
}
