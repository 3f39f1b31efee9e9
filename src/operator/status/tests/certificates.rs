//! Tests of the conditions for missing, invalid and expired certificates.

use k8s_openapi::api::core::v1::Secret;

use super::scene::{DAY_MS, StatusFixture};
use crate::certificates::TlsSecret;
use crate::object::{ObjectKey, ObjectKind};
use crate::secret::{self, SecretContent};

/// Returns status, reason and message of `CertificatesReady`.
fn told(scene: &mut StatusFixture) -> (String, String, String) {
    let condition = scene.condition("CertificatesReady");
    (condition.status, condition.reason, condition.message)
}

/// Returns the content of a Secret with these keys.
fn secret(keys: &[(&str, &str)]) -> SecretContent<TlsSecret> {
    let data = secret::data(keys.iter().map(|(key, text)| (*key, (*text).to_owned())));
    SecretContent::read(Some(Secret { data: Some(data), ..Secret::default() }), TlsSecret::parse)
}

#[test]
fn missing_or_invalid_user_secret_is_reported_with_its_keys() {
    let mut scene = StatusFixture::new("{replicas: 3, tls: {issuer: {type: Secret, secretName: own}}}");
    scene.write_objects();
    let (status, reason, message) = told(&mut scene);
    assert_eq!((&status[..], &reason[..]), ("False", "IssuerNotReady"));
    assert_eq!(
        message,
        "Secret own does not exist yet: store a certificate with tls.crt, tls.key and ca.crt in Secret own"
    );

    let good = StatusFixture::settled()
        .observed
        .certificates
        .pair()
        .expect("it is made with the ensemble")
        .own
        .clone();
    let cases = [
        (secret(&[("tls.key", &good.key)]), "tls.crt is missing"),
        (secret(&[("tls.crt", &good.certificate)]), "tls.key is missing"),
        (secret(&[("tls.crt", "abc"), ("tls.key", &good.key), ("ca.crt", &good.certificate)]), "tls.crt"),
    ];
    for (held, problem) in cases {
        scene.observed.certificates.pair = held;
        let (_, reason, message) = told(&mut scene);
        assert_eq!(reason, "IssuerNotReady");
        assert!(message.starts_with("Secret own: ") && message.contains(problem), "{message}");
    }
}

#[test]
fn cert_manager_certificate_is_requested_and_reported_while_pending() {
    let issuer = "{type: CertManager, certManager: {name: company, kind: ClusterIssuer}}";
    let mut scene = StatusFixture::new(&format!("{{replicas: 3, tls: {{issuer: {issuer}}}}}"));
    scene.write_objects();
    let key = ObjectKey { kind: ObjectKind::Certificate, name: "main-tls".to_owned() };
    let certificate = &scene.observed.objects[&key];
    assert_eq!(certificate["spec"]["issuerRef"]["name"], "company");
    assert_eq!(certificate["spec"]["issuerRef"]["kind"], "ClusterIssuer");
    assert_eq!(certificate["spec"]["secretName"], "main-tls");
    let (status, reason, message) = told(&mut scene);
    assert_eq!((&status[..], &reason[..]), ("False", "IssuerNotReady"));
    assert!(message.contains("cert-manager has to issue it"), "{message}");
}

#[test]
fn unrenewed_certificate_degrades_the_ensemble_before_it_expires() {
    let mut scene = StatusFixture::settled();
    let pair = scene.observed.certificates.pair().expect("it is made with the ensemble").clone();
    // Certificates use the current time, not the time of the fixture.
    let from_ms = pair.until_ms - 100 * DAY_MS;
    scene.observed.certificates.pair = SecretContent::Valid(Box::new(TlsSecret { from_ms, ..pair.clone() }));
    scene.now_ms = pair.until_ms - 11 * DAY_MS;
    assert_eq!(scene.says("Degraded").0, "False");
    scene.now_ms += 2 * DAY_MS;
    assert_eq!(scene.says("Degraded"), super::pair("True", "CertificatesExpiring"));
    assert_eq!(told(&mut scene).1, "Valid");
    scene.now_ms = pair.until_ms;
    let (status, reason, message) = told(&mut scene);
    assert_eq!((&status[..], &reason[..]), ("False", "Expired"));
    assert!(message.starts_with("the certificate in Secret main-tls expired at "), "{message}");
}
