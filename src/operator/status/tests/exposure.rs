//! Tests of external access, and of the metadata of PVC templates and Secrets.

use serde_json::{Value, json};

use super::scene::StatusFixture;
use crate::identity::Identity;
use crate::object::{ObjectKey, ObjectKind};
use crate::plan::{PlanAction, plan};
use crate::secret::SecretContent;

fn exposed(external: &str) -> StatusFixture {
    let mut scene = StatusFixture::settled();
    (0..3).for_each(|ordinal| scene.pod(ordinal).node_address = format!("192.0.2.{ordinal}"));
    scene.apply(&format!("network: {{external: {{{external}}}}}"));
    scene.write_objects();
    scene
}

fn service(scene: &mut StatusFixture, ordinal: u32) -> &mut Value {
    let key = ObjectKey { kind: ObjectKind::Service, name: format!("main-external-{ordinal}") };
    scene.observed.objects.get_mut(&key).expect("the Service exists")
}

/// Writes the objects, assigns node ports as the API server does, and returns the published addresses.
fn published(scene: &mut StatusFixture) -> Vec<String> {
    scene.write_objects();
    (0..3).for_each(|ordinal| {
        service(scene, ordinal)["spec"]["ports"][0]["nodePort"] = json!(30_000 + ordinal)
    });
    scene.tell().endpoints.external
}

fn reload_certificates(scene: &mut StatusFixture) {
    let pair = scene.observed.certificates.pair().expect("it was issued");
    for port in scene.observed.reports.values_mut().flat_map(|report| &mut report.certificates) {
        port.fingerprint = Some(pair.fingerprint.clone());
    }
}

#[test]
fn plain_port_is_external_only_on_request_or_for_an_ensemble_of_0_2() {
    let ports = |scene: &mut StatusFixture| -> Vec<Value> {
        scene.write_objects();
        service(scene, 0)["spec"]["ports"]
            .as_array()
            .unwrap()
            .iter()
            .map(|port| port["port"].clone())
            .collect()
    };
    assert_eq!(ports(&mut exposed("mode: NodePort, plaintext: true")), [2181, 2281]);
    let mut scene = exposed("mode: NodePort");
    assert_eq!(ports(&mut scene), [2281]);

    let mut data = scene.observed.identity.present().unwrap().to_data();
    data.remove("externalPlaintext");
    scene.observed.identity = SecretContent::Valid(Box::new(Identity::parse(&data).unwrap()));
    assert_eq!(ports(&mut scene), [2181, 2281]);
    scene.observed.identity = SecretContent::Missing;
    assert_eq!(ports(&mut scene), [2181, 2281], "after the Secret was rebuilt");
    scene.apply("network: {external: {mode: NodePort, plaintext: false}}");
    assert_eq!(ports(&mut scene), [2281]);
}

#[test]
fn node_port_is_published_with_the_members_node_once_its_certificate_has_it() {
    let mut scene = exposed("mode: NodePort");
    assert_eq!(published(&mut scene), [""; 0]);
    reload_certificates(&mut scene);
    let addresses = ["192.0.2.0:30000", "192.0.2.1:30001", "192.0.2.2:30002"];
    assert_eq!(published(&mut scene), addresses);

    let before = scene.observed.certificates.clone();
    scene.pod(0).node_address.clear();
    assert_eq!(published(&mut scene), addresses);
    assert_eq!(scene.observed.certificates, before, "a restart needs no certificate");

    scene.pod(0).node_address = "2001:db8::1".to_owned();
    assert_eq!(published(&mut scene), addresses[1..]);
    reload_certificates(&mut scene);
    assert_eq!(published(&mut scene)[0], "[2001:db8::1]:30000");
    assert!(scene.observed.certificates.pair().unwrap().is_valid_for("192.0.2.0"));
}

#[test]
fn own_certificate_is_reported_with_the_names_that_it_lacks() {
    let mut scene = exposed("mode: LoadBalancer");
    for (ordinal, host) in (0..).zip(["a.main-peers.coord.svc", "b.example.com"]) {
        service(&mut scene, ordinal)["status"] = json!({"loadBalancer": {"ingress": [{"hostname": host}]}});
    }
    scene.spec["tls"] = json!({"clientAuth": "Need", "issuer": {"type": "Secret", "secretName": "own"}});
    let condition = scene.condition("ExternalAccessSafe");
    assert_eq!(condition.reason, "CertificateLacksNames");
    assert!(condition.message.contains("Secret own lacks b.example.com: "), "{condition:?}");
    assert_eq!(scene.tell().endpoints.external[1], "b.example.com:2281");
}

#[test]
fn cert_manager_gets_external_addresses_and_secret_metadata() {
    let mut scene = exposed("mode: NodePort");
    scene.spec["tls"] = json!({"issuer": {"type": "CertManager", "certManager": {"name": "company"}}});
    scene.spec["secrets"] = json!({"labels": {"team": "a"}});
    scene.write_objects();
    let key = ObjectKey { kind: ObjectKind::Certificate, name: "main-tls".to_owned() };
    let spec = &scene.observed.objects[&key]["spec"];
    assert_eq!(spec["ipAddresses"], json!(["192.0.2.0", "192.0.2.1", "192.0.2.2"]));
    assert_eq!(spec["secretTemplate"]["labels"], json!({"team": "a"}));
}

#[test]
fn unsafe_external_access_is_reported() {
    let sasl = "auth: {clientSasl: Required}";
    for (network, rest, reason) in [
        ("external: {mode: NodePort, plaintext: true}", sasl, "Plaintext"),
        ("external: {mode: NodePort}", "tls: {client: Disabled}", "Plaintext"),
        ("clientService: {type: LoadBalancer}", sasl, "Plaintext"),
        ("external: {mode: NodePort}", "auth: {clientSasl: Optional}", "Unauthenticated"),
        ("external: {mode: NodePort}", "auth: {enforceSchemes: [digest]}", "Unauthenticated"),
        ("external: {mode: NodePort}", sasl, "SharedConnectionLimit"),
        ("external: {mode: NodePort, trafficPolicy: Local}", sasl, "Protected"),
        (
            "external: {mode: NodePort}",
            "tls: {clientAuth: Need}, config: {maxClientConnections: 0}",
            "Protected",
        ),
    ] {
        let spec = format!("{{network: {{{network}}}, {rest}}}");
        assert_eq!(StatusFixture::new(&spec).says("ExternalAccessSafe").1, reason, "{spec}");
    }

    let mut scene = exposed("mode: NodePort, plaintext: true");
    assert_eq!(scene.condition("ExternalAccessSafe").message.split("; ").count(), 3);
    assert_eq!(scene.says("Ready").0, "True");
}

#[test]
fn pvc_template_keeps_its_metadata_during_a_rollout() {
    let writes = |spec: &str| {
        let mut scene = StatusFixture::settled();
        scene.apply(spec);
        let mut actions = plan(&scene.desired(), &scene.observed, scene.now_ms).actions;
        actions.retain(|action| action.object().is_some_and(|key| key.kind == ObjectKind::StatefulSet));
        actions
    };
    assert!(matches!(writes("storage: {labels: {team: a}}")[..], [PlanAction::Recreate { .. }]));
    assert_eq!(writes("{storage: {labels: {team: a}}, rollout: {restartAt: now}}"), []);
}
