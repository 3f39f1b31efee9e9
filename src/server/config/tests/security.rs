//! Tests of TLS and SASL settings that are not supported, or that would have no effect.

use super::*;
use quorate_security::Protocol;

#[test]
fn ineffective_security_settings_are_rejected_by_name() {
    for (text, expected) in [
        (
            "dataDir=/d\nsslQuorum=true",
            "zoo.cfg: ssl.quorum.keyStore.location is not set: expected a key store, since TLS is switched on",
        ),
        ("dataDir=/d\nsslQuorum=yes", "zoo.cfg:2: sslQuorum=yes: expected true or false"),
        (
            "dataDir=/d\nsslQuorum=true\nssl.quorum.keyStore.location=a.pem",
            "ssl.quorum.trustStore.location is not set: expected a trust store, since ssl.quorum.clientAuth asks",
        ),
        (
            "dataDir=/d\nsecureClientPort=1\nssl.keyStore.location=a.bcfks",
            "a.bcfks: expected a name that ends in .pem, .p12 or .jks, or ssl.keyStore.type to be set",
        ),
        ("dataDir=/d\nsecureClientPort=1\nssl.ocsp=true", "ssl.ocsp=true: expected false or unset: OCSP"),
        ("dataDir=/d\nsecureClientPort=1\nssl.protocol=SSLv3", "SSLv3: expected TLSv1.2, TLSv1.3 or both"),
        (
            "dataDir=/d\nsecureClientPort=1\nssl.ciphersuites=RC4",
            "ssl.ciphersuites=RC4: expected some of TLS_",
        ),
        ("dataDir=/d\nsecureClientPort=1\nssl.authProvider=mine", "ssl.authProvider=mine: expected x509"),
        ("dataDir=/d\nsecureClientPortAddress=a", "expected secureClientPort to be set too"),
        (
            "dataDir=/d\nquorum.auth.serverRequireSasl=true",
            "serverRequireSasl=true: expected quorum.auth.enableSasl to be true too",
        ),
        ("dataDir=/d\nquorum.auth.enableSasl=true", "auth.login.config is not set: expected a JAAS file"),
        (
            "dataDir=/d\nenforce.auth.enabled=true\nenforce.auth.schemes=digest,sasl",
            "zoo.cfg:3: enforce.auth.schemes=digest,sasl: expected enabled schemes",
        ),
        ("dataDir=/d\nquorate.closeRoot=true", "or nobody could write"),
        ("dataDir=/d\nquorate.adminTls=members", "expected client or quorum"),
        ("dataDir=/d\nquorate.adminTls=client\nadmin.forceHttps=true", "ssl.keyStore.location is not set"),
        ("dataDir=/d\nquorate.adminTls=client\nquorate.adminTrustsMembers=true", "client: expected quorum"),
        ("dataDir=/d\nletAnySaslUserDoX=a", "letAnySaslUserDoX=a: expected no value"),
    ] {
        let error = read(text, &found(None)).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn tls_port_without_a_trust_store_does_not_close_the_plain_one() {
    let text = "dataDir=/d\nclientPort=1\nsecureClientPort=2\nssl.keyStore.location=a.pem";
    let (_, warnings) = read(text, &found(None)).expect("only the TLS port is of no use");
    let expected = "ssl.trustStore.location is not set: expected a trust store, since ssl.clientAuth asks for client \
                certificates; rejecting all TLS connections";
    assert!(warnings.iter().any(|warning| warning.contains(expected)), "{warnings:?}");
}

#[test]
fn tls_protocol_allows_the_previous_version_only_between_servers() {
    let text = "dataDir=/d\nsecureClientPort=1\nssl.keyStore.location=a.pem\nssl.trustStore.location=a.pem\n\
                ssl.protocol=TLSv1.3\nsslQuorum=true\nssl.quorum.keyStore.location=a.pem\n\
                ssl.quorum.trustStore.location=a.pem\nssl.quorum.protocol=TLSv1.3";
    let (config, _) = read(text, &found(None)).expect("good settings");
    let protocols =
        [config.security.clients, config.security.members].map(|port| port.tls.expect("TLS is on").protocols);
    assert_eq!(protocols, [vec![Protocol::Tls13], vec![Protocol::Tls12, Protocol::Tls13]]);
}

#[test]
fn key_with_zookeepers_prefix_tightens_security_and_never_loosens_it() {
    let config = |line: &str| read(&format!("dataDir=/d\n{line}\n"), &found(None)).expect(line);
    let (skipping, warnings) = config("zookeeper.skipACL=yes");
    assert!(!skipping.access.skip_acl);
    assert_eq!(
        warnings,
        [
            "zoo.cfg:2: zookeeper.skipACL=yes: expected the key skipACL; the line has no effect, as in ZooKeeper, since it \
          would loosen security"
        ]
    );
    for line in [
        "zookeeper.DigestAuthenticationProvider.superDigest=super:x",
        "zookeeper.superUser.1=eve",
        "zookeeper.ssl.clientAuth=none",
        "enforce.auth.enabled=true\nenforce.auth.schemes=digest\nzookeeper.enforce.auth.enabled=false",
        "enforce.auth.enabled=true\nenforce.auth.schemes=digest\nzookeeper.enforce.auth.schemes=ip",
    ] {
        let ignored = line.lines().last().expect("a line");
        let plain = line.strip_suffix(ignored).expect("it ends with it");
        let (with, warnings) = config(line);
        assert_eq!(with, config(plain).0, "{line}");
        assert!(warnings.iter().any(|warning| warning.contains("would loosen security")), "{warnings:?}");
    }
    let (strict, _) = config("zookeeper.enforce.auth.enabled=true\nzookeeper.enforce.auth.schemes=digest");
    assert_eq!(strict.access.required_schemes, ["digest"]);
}

#[test]
fn command_line_sets_system_properties_as_java_does() {
    let mut raw = RawConfig::parse("zoo.cfg", "dataDir=/d\n").expect("a good file");
    raw.set("zookeeper.skipACL=yes").expect("a setting");
    assert!(check(&raw, &found(None)).expect("a good configuration").0.access.skip_acl);
}

#[test]
fn server_trust_store_suffices_only_for_a_port_that_never_dials() {
    let clients =
        "dataDir=/d\nsecureClientPort=1\nssl.keyStore.location=k.pem\nssl.server.trustStore.location=s.pem";
    assert_eq!(read(clients, &found(None)).expect("good settings").1, [""; 0]);

    let members = clients.replace("ssl.", "ssl.quorum.").replace("secureClientPort=1", "sslQuorum=true");
    let error = read(&members, &found(None)).expect_err("no store verifies other servers");
    assert!(error.contains("ssl.quorum.trustStore.location is not set"), "{error}");
}

#[test]
fn host_names_are_remarked_only_if_the_default_leaves_them_unverified() {
    let tls = "dataDir=/d\nsslQuorum=true\nssl.quorum.keyStore.location=k.pem\nssl.quorum.trustStore.location=t.pem";
    for (line, has_note) in [
        ("", true),
        ("sslQuorum=false", false),
        ("fips-mode=false", false),
        ("ssl.quorum.hostnameVerification=true", false),
        ("ssl.quorum.hostnameVerification=false", false),
    ] {
        let raw = RawConfig::parse("zoo.cfg", &format!("{tls}\n{line}")).expect("a good file");
        let (config, _) = check(&raw, &found(None)).expect(line);
        assert_eq!(config.security.host_names_note(&raw).is_some(), has_note, "{line}");
    }
}
