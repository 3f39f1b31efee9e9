//! Checks that every server key of Apache ZooKeeper, as listed in `keys.txt`, takes effect, causes a warning, or is refused.

use super::super::{HostInputs, RawConfig, check};
use super::{TWO, found, read};
use quorate_base::settings::{self, KeySupport, keys, tls_keys};

/// All keys of Apache ZooKeeper, except those of clients and of its own tests.
const KEYS: &str = include_str!("keys.txt");
/// Settings that switch on the features whose keys are otherwise not read.
const FEATURES: &str = "secureClientPort=10\nssl.keyStore.location=k.pem\nssl.trustStore.location=t.pem\n\
    sslQuorum=true\nssl.quorum.keyStore.location=k.pem\nssl.quorum.trustStore.location=t.pem\n\
    ssl.quorum.client.keyStore.location=c.pem\nssl.quorum.server.trustStore.location=s.pem\n\
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
    metricsProvider.httpsPort=11\nmetricsProvider.ssl.keyStore.location=k.pem\n\
    metricsProvider.ssl.trustStore.location=t.pem\nssl.x509.clientCertIdType=SAN\n\
    java.security.auth.login.config=jaas\nquorum.auth.enableSasl=true\nenforce.auth.enabled=true\n\
    enforce.auth.schemes=ip\nquorate.follow=source\nquorate.ensembleIdFile=id\n";

/// Returns the problems and warnings of a configuration with this key.
fn outcome(key: &str, value: &str) -> (Vec<String>, Vec<String>) {
    let text = format!("dataDir=/data\nclientPort=1\n{key}={value}\n");
    let raw = RawConfig::parse("zoo.cfg", &text).expect("it is a properties file");
    match check(&raw, &HostInputs::default()) {
        Ok((_, warnings)) => (Vec::new(), warnings),
        Err(problems) => (problems.iter().map(ToString::to_string).collect(), raw.warnings.clone()),
    }
}

#[test]
fn every_key_is_honoured_or_accepted_with_a_reason_or_refused() {
    assert!(KEYS.lines().count() > 200, "the list is there");
    for key in KEYS.lines() {
        let about = format!("zoo.cfg:3: {key}");
        match settings::support(key) {
            None => panic!("{key} is unknown"),
            Some(KeySupport::Used) => {}
            Some(KeySupport::NoEffect { .. } | KeySupport::Unsupported) => {
                let (problems, warnings) = outcome(key, "1");
                assert_eq!(problems, [""; 0], "{key}");
                let [warning] = &warnings[..] else { panic!("{key}: {warnings:?}") };
                assert!(warning.starts_with(&about) && warning.contains(": "), "{warning}");
            }
            Some(KeySupport::Refused { .. }) => {
                let (problems, _) = outcome(key, "demanded");
                assert!(problems.iter().any(|problem| problem.starts_with(&about)), "{key}: {problems:?}");
                assert_eq!(outcome(key, ""), (Vec::new(), Vec::new()), "{key}=");
            }
        }
    }
}

#[test]
fn unknown_key_is_an_error_only_in_strict_mode() {
    let mut raw =
        RawConfig::parse("zoo.cfg", "dataDir=/data\nclientPrt=1\n").expect("it is a properties file");
    let (_, warnings) = check(&raw, &HostInputs::default()).expect("a warning only");
    assert!(warnings.iter().any(|warning| warning.contains("clientPrt")), "{warnings:?}");
    raw.be_strict();
    let problems = check(&raw, &HostInputs::default()).expect_err("it is refused");
    let expected = "zoo.cfg:2: clientPrt=1: expected a key that exists, such as clientPort";
    assert_eq!(problems.iter().map(ToString::to_string).collect::<Vec<_>>(), [expected]);
}

#[test]
fn default_never_overrides_an_explicit_value() {
    let mut raw = RawConfig::parse("zoo.cfg", "clientPort=7\n").expect("it is a properties file");
    raw.set_default("clientPort", "2181");
    raw.set_default("dataDir", "/data");
    assert_eq!((raw.value("clientPort"), raw.value("dataDir")), (Some("7"), Some("/data")));
}

#[test]
fn legacy_key_names_are_accepted() {
    let tokens = |text: &str| {
        let raw =
            RawConfig::parse("zoo.cfg", &format!("dataDir=/data\n{text}")).expect("it is a properties file");
        check(&raw, &HostInputs::default()).expect("it is good").0.connections.throttle.tokens
    };
    let both = "connectionMaxTokens=3\nconnection_throttle_tokens=4\n";
    assert_eq!([tokens(""), tokens("connectionMaxTokens=3\n"), tokens(both)], [0, 3, 4]);
}

#[test]
fn every_row_has_a_reader() {
    let with = |line: &str| read(&format!("{TWO}{FEATURES}{line}\n"), &found(Some("1")));
    let unset = with("");
    assert!(unset.is_ok(), "{unset:?}");

    // The start reads the dynamic file, and passes its text to the validation.
    let rows = keys::ALL.iter().copied().filter(|key| *key != keys::DYNAMIC_CONFIG_FILE);
    for key in rows.chain(tls_keys::MEMBERS.all()).chain(tls_keys::AUTH) {
        for name in key.names() {
            assert_eq!(settings::find(name), Some(key), "another row has this name");
            assert!(with(&format!("{name}=odd(")) != unset, "nothing reads {name}");
        }
    }
}

#[test]
fn default_of_a_row_equals_a_missing_key() {
    let with = |line: &str| read(&format!("{line}\n{TWO}{FEATURES}"), &found(Some("1")));

    // Setting one of these switches a feature on, whatever the value.
    let enabling = [keys::MYID_OFFSET, keys::METRICS_HTTP_PORT];
    for key in settings::all().filter(|key| !key.default.is_empty() && !enabling.contains(key)) {
        assert_eq!(with(&format!("{key}={}", key.default)), with(""), "{key}");
    }
}
