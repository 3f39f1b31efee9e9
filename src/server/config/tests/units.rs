//! Values that seem to be meant in a larger unit than that of their key.

use quorate_base::settings;

use super::*;

/// Returns the warnings of strict mode, which must accept the lines.
fn warnings(lines: &str) -> Vec<String> {
    let mut raw = RawConfig::parse("zoo.cfg", &format!("{TWO}{lines}\n")).expect(lines);
    raw.be_strict();
    check(&raw, &found(Some("1"))).expect(lines).1
}

#[test]
fn seconds_and_megabytes_cause_a_warning_even_in_strict_mode() {
    assert_eq!(warnings("tickTime=2"), ["zoo.cfg:7: tickTime=2: expected at least 10, since the unit is ms"]);
    for lines in [
        "jute.maxbuffer=4",
        "jute.maxbuffer=512",
        "minSessionTimeout=4\nmaxSessionTimeout=600",
        "cnxTimeout=5",
        "quorumCnxnTimeoutMs=10",
        "nio.sessionlessCnxnTimeout=10",
        "admin.idleTimeout=30",
        "largeRequestMaxBytes=100",
        "multiRead.maxResponseBytes=64",
        "snapSizeLimitInKb=4",
    ] {
        let found = warnings(lines);
        assert_eq!(found.len(), lines.lines().count(), "{lines}: {found:?}");
        assert!(found.iter().all(|warning| warning.contains("since the unit is")), "{found:?}");
    }
}

#[test]
fn defaults_and_values_of_real_configurations_are_plausible() {
    let real = [
        // ClickHouse's guide, and the script of Kubernetes' tutorial.
        ("initLimit", "30000"),
        ("preAllocSize", "131072"),
        ("maxSessionTimeout", "60000000"),
        ("syncLimit", "2000"),
        // Test suites.
        ("tickTime", "50"),
        ("jute.maxbuffer", "16384"),
        ("jute.maxbuffer", "0xfffff"),
        ("minSessionTimeout", "1000"),
        ("maxSessionTimeout", "1500"),
        ("znode.container.checkIntervalMs", "1"),
        ("preAllocSize", "64"),
        ("snapCount", "10"),
        // No limit.
        ("admin.idleTimeout", "0"),
    ];
    for (key, value) in settings::all().map(|key| (key.name, key.default)).chain(real) {
        assert_eq!(settings::implausibility(key, value), None, "{key}={value}");
    }
    assert!(settings::all().all(|key| key.plausible_min == 0 || key.unit.is_some()));
}
