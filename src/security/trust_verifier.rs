//! Decides whether the certificate of a peer is trusted.
//!
//! Invariants:
//! * an accepted certificate has not expired, and is either in the store itself or issued by an authority in the store;
//! * a client whose own certificate is in the store cannot issue others;
//! * once a revocation list has expired, no certificate of its issuer is accepted;
//! * names are checked after the handshake (`tls`), before any data is sent.
//!
//! See also: rustls, which checks the chain of issuers, signatures and revocation.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::certificate::{is_authority, validity};
use crate::key_store::TrustedCertificates;
use crate::settings::{ClientAuth, Revocation};
use crate::short_key::ShortKey;
use crate::version_1::{is_issued_by, is_version_1, readable};

/// Verifies the certificates of servers and clients.
#[derive(Debug)]
pub(crate) struct TrustVerifier {
    /// All certificates of the store. As in Java, a peer may present any of them, even that of an authority.
    store: Vec<CertificateDer<'static>>,
    /// The subjects in the store, which help clients to choose their certificate.
    names: Vec<DistinguishedName>,
    /// rustls's verifiers for issued certificates; `None` if the store has no authority.
    issued: Option<IssuedVerifiers>,
    client_auth: ClientAuth,
    algorithms: WebPkiSupportedAlgorithms,
    revocation: Revocation,
}

/// rustls's verifiers for certificates that an authority in the store has issued.
#[derive(Debug)]
struct IssuedVerifiers {
    servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
}

/// The error for a certificate whose revocation cannot be checked.
#[derive(Debug, thiserror::Error)]
#[error(
    "revocation lists do not cover X.509 version 1; \
     reissue it with `openssl x509 -req -extfile EXTENSIONS`"
)]
struct UncheckedRevocation;

/// The signature checks, which the traits for clients and for servers both require.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, &readable(certificate), signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, &readable(certificate), signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl TrustVerifier {
    /// Creates a verifier that trusts the certificates in the store.
    pub(crate) fn new(
        trusted: TrustedCertificates,
        client_auth: ClientAuth,
        revocation: Revocation,
        provider: &Arc<CryptoProvider>,
    ) -> Result<TrustVerifier, String> {
        let TrustedCertificates { certificates, mut revoked } = trusted;
        match revocation {
            Revocation::Off => revoked.clear(),
            Revocation::Lists if revoked.is_empty() => {
                return Err("it has no revocation list (an `X509 CRL` section of a PEM file)".to_owned());
            }
            Revocation::Lists => {}
        }

        let mut all = RootCertStore::empty();
        let (added, _) = all.add_parsable_certificates(certificates.iter().cloned());
        if added == 0 {
            return Err("none of its certificates can be parsed".to_owned());
        }

        // Only authorities may issue. The other certificates of the store are trusted only for themselves.
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(certificates.iter().filter(|it| is_authority(it)).cloned());
        let issued = (!authorities.is_empty()).then(|| IssuedVerifiers::new(authorities, revoked, provider));

        Ok(TrustVerifier {
            store: certificates,
            names: all.subjects(),
            issued: issued.transpose()?,
            client_auth,
            algorithms: provider.signature_verification_algorithms,
            revocation,
        })
    }

    /// Returns whether a certificate in the store of `other` is in this store, too, or is issued by an authority in it.
    pub(crate) fn trusts_any_of(&self, other: &TrustVerifier) -> bool {
        let is_issued = |certificate| {
            self.store.iter().any(|issuer| is_issued_by(certificate, issuer, self.algorithms.all))
        };
        other.store.iter().any(|certificate| self.store.contains(certificate))
            || other.store.iter().any(is_issued)
    }

    /// Runs the verification of a chain, and names a short key as the cause of a failure.
    fn naming_short_keys<T>(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        verify: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let refusal = |short: ShortKey| Error::from(CertificateError::Other(OtherError(Arc::new(short))));

        // The peer's own key would fail only later, at the signature of the handshake.
        if let Some(short) = ShortKey::of(certificate) {
            return Err(refusal(short));
        }
        verify().map_err(|error| {
            let chain = Vec::from_iter(std::iter::once(certificate).chain(issuers));
            ShortKey::of_issuers(&chain, &self.store).map_or(error, refusal)
        })
    }

    /// Verifies the certificates that rustls would refuse: those in the store itself, and those of version 1. Returns
    /// `false` for all others, which rustls verifies.
    fn is_accepted(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> Result<bool, Error> {
        let is_in_store = self.store.iter().any(|trusted| trusted == certificate);
        if !is_in_store {
            // rustls refuses certificates of version 1, so their issuer is checked here.
            if !is_version_1(certificate) {
                return Ok(false);
            }
            let algorithms = self.algorithms.all;
            if !self.store.iter().any(|issuer| is_issued_by(certificate, issuer, algorithms)) {
                return Err(CertificateError::UnknownIssuer.into());
            }

            // Revocation is checked by rustls, which cannot parse this certificate.
            if self.revocation == Revocation::Lists {
                return Err(CertificateError::Other(OtherError(Arc::new(UncheckedRevocation))).into());
            }
        }

        // rustls does not see these certificates, so the validity is checked here.
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        match validity(certificate) {
            Ok(validity) if validity.contains(&now) => Ok(true),
            Ok(validity) if now < *validity.start() => Err(CertificateError::NotValidYet.into()),
            Ok(_) => Err(CertificateError::Expired.into()),
            Err(_) => Err(CertificateError::BadEncoding.into()),
        }
    }
}

impl IssuedVerifiers {
    fn new(
        authorities: RootCertStore,
        revoked: Vec<CertificateRevocationListDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<IssuedVerifiers, String> {
        let authorities = Arc::new(authorities);
        let servers =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&authorities), Arc::clone(provider))
                .with_crls(revoked.clone())
                .enforce_revocation_expiration();
        let clients = WebPkiClientVerifier::builder_with_provider(authorities, Arc::clone(provider))
            .with_crls(revoked)
            .enforce_revocation_expiration();
        let servers = servers.build().map_err(|error| error.to_string())?;
        let clients = clients.build().map_err(|error| error.to_string())?;
        Ok(IssuedVerifiers { servers, clients })
    }
}

impl ServerCertVerifier for TrustVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.naming_short_keys(certificate, issuers, || {
            if self.is_accepted(certificate, now)? {
                return Ok(ServerCertVerified::assertion());
            }

            let issued = self.issued.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            match issued.servers.verify_server_cert(certificate, issuers, name, ocsp_response, now) {
                // rustls checks the name last, so everything else is valid. `tls` checks the names itself, since a host
                // may have several.
                Err(Error::InvalidCertificate(
                    CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
                )) => Ok(ServerCertVerified::assertion()),
                other => other,
            }
        })
    }

    signature_checks!();
}

impl ClientCertVerifier for TrustVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Need
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.naming_short_keys(certificate, issuers, || {
            if self.is_accepted(certificate, now)? {
                return Ok(ClientCertVerified::assertion());
            }
            let issued = self.issued.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            issued.clients.verify_client_cert(certificate, issuers, now)
        })
    }

    signature_checks!();
}
