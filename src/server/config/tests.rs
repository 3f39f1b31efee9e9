//! Table-driven tests of configuration files.

mod keys;
mod members;
mod operator;
mod ports;
mod rewrite;
mod security;
mod units;
mod values;

use super::*;
use quorate_base::{Compression, DigestAlgorithm, Millis, ServerId};

const TWO: &str =
    "dataDir=/d\ninitLimit=10\nsyncLimit=5\nserver.1=a:1:2;9\nserver.2=b:1:2;9\nserver.3=c:1:2;9\n";

fn found(my_id: Option<&str>) -> HostInputs {
    HostInputs { my_id: my_id.map(|text| ("/d/myid".to_owned(), text.to_owned())), ..HostInputs::default() }
}

fn read(text: &str, found: &HostInputs) -> Result<(Config, Vec<String>), String> {
    let raw = RawConfig::parse("zoo.cfg", text).map_err(|problem| problem.to_string())?;
    let joined = |problems: Vec<ConfigError>| {
        problems.iter().map(ConfigError::to_string).collect::<Vec<_>>().join("\n")
    };
    check(&raw, found).map_err(joined)
}

#[test]
fn defaults_are_those_of_zookeeper() {
    let (config, warnings) = read("dataDir=/d\nclientPort=2181\n", &found(None)).expect("a good file");
    assert_eq!(warnings, Vec::<String>::new());
    assert_eq!(config.mode, ServerMode::Standalone);
    assert_eq!((config.tick, config.session_timeout_min), (Millis(3000), Millis(6000)));
    assert_eq!(config.session_timeout_max, Millis(60_000));
    assert_eq!(config.data_log_dir, config.data_dir);
    assert_eq!(config.client, Some(ListenAddress { host: None, port: 2181 }));
    assert_eq!((config.connections.per_address_max, config.connections.total_max), (60, 0));
    assert_eq!(config.connections.frame_bytes_max, 0xf_ffff);
    assert_eq!(config.admin.map(|admin| admin.listen.port), Some(8080));
    assert_eq!(config.metrics, None);
    assert_eq!(
        (config.storage.snapshot_compression, config.storage.log_bytes_max),
        (Compression::None, None)
    );
    assert_eq!(config.storage.reserve_bytes, 64 << 20);
    assert!(config.storage.force_sync && config.storage.create_directories);
    assert_eq!(config.storage.empty_disk_vote, EmptyDiskVote::WithEmptyPeers);
    assert!(config.words.allow("srvr") && !config.words.allow("ruok"));
}

#[test]
fn member_takes_its_client_port_from_its_own_line() {
    let text = format!("{TWO}peerType=participant\n4lw.commands.whitelist= ruok , mntr\n");
    let (config, _) = read(&text, &found(Some("2\n"))).expect("a good file");
    let ServerMode::Ensemble(mode) = &config.mode else { panic!("three servers are an ensemble") };
    assert_eq!((mode.id, mode.members.members.len()), (ServerId(2), 3));
    assert_eq!((mode.init_limit_ticks, mode.sync_limit_ticks, mode.connect_limit_ticks), (10, 5, 10));
    assert_eq!(mode.election.handshake_timeout, Millis(15_000));
    assert_eq!(config.client, Some(ListenAddress { host: None, port: 9 }));
    assert!(config.words.allow("mntr") && !config.words.allow("stat"));
}

#[test]
fn silent_leader_gets_two_seconds_at_most_by_default() {
    let limit = |lines: &str| {
        let (config, _) = read(&TWO.replace("syncLimit=5\n", lines), &found(Some("2")))?;
        let ServerMode::Ensemble(mode) = config.mode else { panic!("three servers are an ensemble") };
        Ok::<u64, String>(mode.leader_silence_max.0)
    };
    for (lines, expected) in [
        ("tickTime=2000\nsyncLimit=2\n", 2_000), // ZooKeeper's guide
        ("tickTime=2000\nsyncLimit=5\n", 2_000), // zoo_sample.cfg
        ("tickTime=200\nsyncLimit=5\n", 1_000),
        ("tickTime=200\nsyncLimit=2\n", 400),
        ("tickTime=200\nsyncLimit=6\n", 1_200),
        ("tickTime=2000\nsyncLimit=10\n", 2_000), // ClickHouse
        ("tickTime=6000\nsyncLimit=5\n", 2_000),  // HBase
        ("tickTime=6000\nsyncLimit=5\nquorate.leaderSilenceInMs=3000\n", 3_000),
        ("tickTime=2000\nsyncLimit=6\nquorate.leaderSilenceInMs=2500\n", 2_500),
        ("tickTime=2000\nsyncLimit=5\nquorate.leaderSilenceInMs=10000\n", 10_000),
    ] {
        assert_eq!(limit(lines), Ok(expected), "{lines}");
    }
    let problem =
        limit("tickTime=2000\nsyncLimit=5\nquorate.leaderSilenceInMs=1999\n").expect_err("too short");
    assert!(
        problem.ends_with("quorate.leaderSilenceInMs=1999: expected a number from 2000 to 10000"),
        "{problem}"
    );
}

#[test]
fn diff_sync_is_limited_to_a_fraction_of_the_snapshot_size() {
    let share = |line: &str| {
        let (config, _) = read(&format!("{TWO}{line}"), &found(Some("2"))).expect("a good file");
        let ServerMode::Ensemble(mode) = config.mode else { panic!("three servers are an ensemble") };
        mode.snapshot_size_factor.0
    };
    let lines = ["", "0.5", "1.5", "-1"].map(|factor| match factor {
        "" => String::new(),
        _ => format!("snapshotSizeFactor={factor}\n"),
    });
    assert_eq!(lines.map(|line| share(&line)), [330_000, 500_000, 330_000, 0]);
}

#[test]
fn observers_use_followers_that_have_an_observer_master_port() {
    let master = |lines: &str| {
        let (config, warnings) = read(&format!("{TWO}{lines}"), &found(Some("2"))).expect("a good file");
        assert!(!warnings.iter().any(|warning| warning.contains("observerMaster")), "{warnings:?}");
        config.observer_master().map(|master| (master.port, master.bytes_max))
    };
    assert_eq!(master(""), None);
    assert_eq!(master("observerMasterPort=0\n"), None);
    assert_eq!(master("observerMasterPort=-1\n"), None, "ZooKeeper takes it for none");
    assert_eq!(master("observerMasterPort=2191\n"), Some((2191, 32 << 20)));
    assert_eq!(
        master("observerMasterPort=2191\nobserverMaster.sizeLimit=50000000\n"),
        Some((2191, 50_000_000))
    );
    let longest = 2 * 0xf_ffff;
    assert_eq!(master("observerMasterPort=2191\nobserverMaster.sizeLimit=1\n"), Some((2191, 4 * longest)));
    let error = read(&format!("{TWO}observerMasterPort=70000\n"), &found(Some("2"))).expect_err("no port");
    assert!(error.ends_with("observerMasterPort=70000: expected a number up to 65535"), "{error}");
}

#[test]
fn single_participant_is_an_ensemble_only_with_standalone_disabled() {
    let text = "dataDir=/d\nclientPort=9\ninitLimit=10\nsyncLimit=5\nserver.1=a:1:2\n";
    let (config, warnings) = read(text, &found(Some("1"))).expect("a good file");
    assert_eq!((config.mode, warnings.len()), (ServerMode::Standalone, 1));
    let text = format!("{text}standaloneEnabled=false\n");
    let (config, _) = read(&text, &found(Some("1"))).expect("a good file");
    assert!(matches!(config.mode, ServerMode::Ensemble(_)));
}

#[test]
fn id_may_come_from_the_host_name() {
    let text = format!("{TWO}quorate.myid.offset=1\n");
    let mut beside = HostInputs { host_name: Some("main-2.main-peers".to_owned()), ..found(None) };
    let (config, _) = read(&text, &beside).expect("a good file");
    assert_eq!(config.id(), ServerId(3));
    beside.my_id = found(Some("1")).my_id;
    let error = read(&text, &beside).expect_err("another server's disk");
    assert_eq!(
        error,
        "zoo.cfg:7: quorate.myid.offset=1: expected 3 for the host \"main-2\", but myid on this disk holds 1"
    );
}

#[test]
fn dynamic_file_holds_the_members() {
    let text = "dataDir=/d\ninitLimit=1\nsyncLimit=1\nclientPort=9\ndynamicConfigFile=zoo.cfg.dynamic.1f\n";
    let members = "server.1=a:1:2\nserver.2=b:1:2:observer\nserver.3=c:1:2";
    let dynamic = |text: &str| Some(("zoo.cfg.dynamic.1f".to_owned(), text.to_owned()));
    let beside = HostInputs { dynamic: dynamic(members), ..found(Some("2")) };
    let (config, _) = read(text, &beside).expect("good files");
    let ServerMode::Ensemble(mode) = config.mode else { panic!("three servers are an ensemble") };
    assert_eq!((mode.members.version.0, mode.observer), (0x1f, true));
    let beside = HostInputs { dynamic: dynamic("server.1=a:1:2\nclientPort=7"), ..found(Some("2")) };
    let error = read(text, &beside).expect_err("a client port in the dynamic file");
    assert!(
        error.contains("zoo.cfg.dynamic.1f:2: clientPort=7: expected server.N, group.N or weight.N"),
        "{error}"
    );
    let beside = HostInputs { dynamic: dynamic(members), ..found(Some("2")) };
    let error = read(&format!("{text}server.4=d:1:2\n"), &beside).expect_err("members in both files");
    assert!(error.contains("zoo.cfg:6: server.4=d:1:2: expected this line in the file named"), "{error}");
}

#[test]
fn snapshots_may_be_compressed_and_logs_limited() {
    for (method, compression) in
        [("", Compression::None), ("gz", Compression::Gzip), ("snappy", Compression::Snappy)]
    {
        let text = format!(
            "dataDir=/d\nsnapshot.compression.method={method}\ntxnLogSizeLimitInKb=2\nquorate.diskReserveInKb=0"
        );
        let (config, warnings) = read(&text, &found(None)).expect("a good file");
        assert_eq!(warnings, Vec::<String>::new());
        assert_eq!(config.storage.snapshot_compression, compression);
        assert_eq!((config.storage.log_bytes_max, config.storage.reserve_bytes), (Some(2048), 0));
    }
}

#[test]
fn contradiction_error_has_location_key_found_and_expected() {
    let cases = [
        ("clientPort=9", "zoo.cfg: dataDir is not set: expected a directory"),
        ("dataDir=/d\ntickTime=0", "zoo.cfg:2: tickTime=0: expected a number from 1 to 86400000"),
        ("dataDir=/d\ntickTime=fast", "zoo.cfg:2: tickTime=fast: expected a number from 1"),
        ("dataDir=/d\nclientPort=70000", "zoo.cfg:2: clientPort=70000: expected a number from 0 to 65535"),
        (
            "dataDir=/d\nclientPortAddress=h",
            "zoo.cfg:2: clientPortAddress=h: expected clientPort to be set too",
        ),
        (
            "dataDir=/d\nminSessionTimeout=9\nmaxSessionTimeout=8",
            "zoo.cfg:2: minSessionTimeout=9: expected minSessionTimeout <= maxSessionTimeout",
        ),
        ("dataDir=/d\nelectionAlg=0", "zoo.cfg:2: electionAlg=0: expected 3"),
        ("dataDir=/d\npeerType=king", "zoo.cfg:2: peerType=king: expected participant or observer"),
        ("dataDir=/d\nreconfigEnabled=yes", "zoo.cfg:2: reconfigEnabled=yes: expected true or false"),
        ("dataDir=/d\nstandaloneEnabled=false", "zoo.cfg: server.N is not set: expected at least one"),
        (
            "dataDir=/d\nserver.1=a:1",
            "zoo.cfg:2: server.1=a:1: expected server.N=host:quorumPort:electionPort[:role][|host:…][;[host:]clientPort][;[host:]secureClientPort], \
             but the election port is missing",
        ),
        ("dataDir=/d\nserver.N=a:1:2", "secureClientPort], but the server id \"N\" is not a number"),
        ("dataDir=/d\nserver.1=a", "zoo.cfg:2: server.1=a: expected host:quorumPort:electionPort[:role]"),
        ("dataDir=/d\nserver.1=a:1:2:observer", "zoo.cfg: expected at least one participant"),
        ("dataDir=/d\nserver.1=a:1:2\nserver.2=b:1:2", "zoo.cfg: initLimit is not set: expected a number of"),
        (
            "dataDir=/d\nenforce.auth.enabled=true\nenforce.auth.schemes=digest,host",
            "enforce.auth.schemes=digest,host: expected enabled schemes, such as digest",
        ),
        (
            "dataDir=/d\nenforce.auth.enabled=true\nenforce.auth.schemes=digest\nDigestAuthenticationProvider.enabled=false",
            "enforce.auth.schemes=digest: expected enabled schemes",
        ),
        (
            "dataDir=/d\nenforce.auth.enabled=true",
            "enforce.auth.schemes is not set: expected a list of schemes",
        ),
        ("dataDir=/d\nzookeeper.sslQuorum=1", "zoo.cfg:2: sslQuorum=1: expected true or false"),
        (
            "dataDir=/d\nDigestAuthenticationProvider.digestAlg=CRC32",
            "digestAlg=CRC32: expected a hash algorithm of Java, such as SHA-256",
        ),
        ("dataDir=/d\nmetricsProvider.className=x", "metricsProvider.className=x: expected org.apache"),
        ("dataDir=/d\nquorate.log.format=xml", "quorate.log.format=xml: expected text or json"),
        (
            "dataDir=/d\nquorate.adminTokenfile=x",
            "expected a key that exists, such as quorate.adminTokenFile",
        ),
        ("dataDir=/d\nautopurge.purgeInterval=1w", "autopurge.purgeInterval=1w: expected hours"),
        ("dataDir=\\u00x", "zoo.cfg:1: line 1: \\u must be followed by four hexadecimal digits"),
    ];
    for (text, expected) in cases {
        let error = read(text, &found(None)).expect_err(text);
        assert!(error.contains(expected), "{text:?} gives\n{error}\nwithout\n{expected}");
    }
}

#[test]
fn negative_limits_mean_the_same_as_in_zookeeper() {
    let keys = [
        "maxClientCnxns",
        "maxCnxns",
        "globalOutstandingLimit",
        "fsync.warningthresholdms",
        "preAllocSize",
        "snapCount",
        "autopurge.purgeInterval",
        "autopurge.snapRetainCount",
    ];
    let lines: String = keys.iter().map(|key| format!("{key}=-1\n")).collect();
    let (config, _) = read(&format!("dataDir=/d\n{lines}"), &found(None)).expect("ZooKeeper takes it");
    let ConnectionSettings { per_address_max, total_max, requests, .. } = config.connections;
    assert_eq!((per_address_max, total_max, requests.outstanding_max), (0, 0, 0));
    let StorageSettings { sync_warning, preallocate_bytes, snapshot_every_txns, .. } = config.storage;
    assert_eq!((sync_warning, preallocate_bytes, snapshot_every_txns), (Millis(0), 0, 2));
    assert_eq!((config.storage.purge_interval, config.storage.snapshots_kept), (None, 3));
}

#[test]
fn standalone_server_rejects_invalid_member_settings() {
    for (line, expected) in [
        ("initLimit=text", "a number from 0 to 1000000"),
        ("syncLimit=", "a number from 0 to 1000000"),
        ("connectToLearnerMasterLimit=x", "a number from 0 to 1000000"),
        ("cnxTimeout=x", "a number from"),
        ("quorumListenOnAllIPs=x", "true or false"),
    ] {
        let error = read(&format!("dataDir=/d\n{line}\n"), &found(None)).expect_err(line);
        assert!(error.starts_with(&format!("zoo.cfg:2: {line}: expected {expected}")), "{error}");
        assert!(error.len() < 120, "{error}");
    }
    read("dataDir=/d\ninitLimit=0\nsyncLimit=0\n", &found(None)).expect("they limit nothing here");
    let error = read(&TWO.replace("initLimit=10", "initLimit=0"), &found(Some("1"))).expect_err("a member");
    assert_eq!(error, "zoo.cfg:2: initLimit=0: expected a number of ticks from 1");
}

#[test]
fn zero_timeouts_mean_the_same_as_in_zookeeper() {
    let text = "dataDir=/d\nadmin.idleTimeout=0\nclientPortListenBacklog=0\n";
    let (config, _) = read(text, &found(None)).expect("a good file");
    assert_eq!(config.connections.backlog, -1, "its default");
    assert_eq!(config.admin.map(|admin| admin.idle_timeout), Some(None), "no limit");
    let (config, _) = read(&format!("{TWO}quorumCnxnTimeoutMs=0\n"), &found(Some("1"))).expect("a good file");
    let ServerMode::Ensemble(mode) = config.mode else { panic!("three servers are an ensemble") };
    assert_eq!(mode.election.handshake_timeout, Millis(15_000), "syncLimit ticks");
    let error = read("dataDir=/d\ncnxTimeout=0\n", &found(None)).expect_err("it would never end");
    assert!(error.starts_with("zoo.cfg:2: cnxTimeout=0: expected a number from 1 to "), "{error}");
}

#[test]
fn wrong_id_or_client_port_is_refused() {
    for (line, my_id, expected) in [
        ("", None, "zoo.cfg: myid is not set"),
        ("", Some("one"), "/d/myid: myid=one: expected the server's id"),
        ("", Some("0x1"), "/d/myid: myid=0x1: expected the server's id in the first line, a decimal number"),
        ("", Some("-1"), "/d/myid: myid=-1: expected the server's id"),
        (
            "clientPort=8",
            Some("1"),
            "clientPort=8: expected the client address of server.1, which is 0.0.0.0:9",
        ),
    ] {
        let error = read(&format!("{TWO}{line}"), &found(my_id)).expect_err(line);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unknown_key_warning_suggests_the_closest_key() {
    let text =
        "dataDir=/d\nticktime=1\nzookeeper.maxCnxns=5\nkinit=/bin/kinit\nmaxResponseCacheSize=1\nfoo=1\n";
    let (config, warnings) = read(text, &found(None)).expect("odd keys are no problem");
    assert_eq!(config.connections.total_max, 5);
    let expected = [
        "zoo.cfg:3: zookeeper.maxCnxns=5: expected the key maxCnxns; read as that key",
        "zoo.cfg:2: ticktime=1: expected a key that exists, such as tickTime; the line has no effect",
        "zoo.cfg:6: foo=1: expected a key that exists; the line has no effect",
        "zoo.cfg:4: kinit=/bin/kinit has no effect: the Kerberos library has its own settings, in krb5.conf",
        "zoo.cfg:5: maxResponseCacheSize=1 has no effect: Quorate has no response cache",
    ];
    assert_eq!(warnings, expected);
}

#[test]
fn digest_algorithm_accepts_java_names() {
    for (name, algorithm) in [("SHA1", DigestAlgorithm::Sha1), ("sha3-256", DigestAlgorithm::Sha3Bits256)] {
        let text = format!("dataDir=/d\nDigestAuthenticationProvider.digestAlg={name}");
        let (config, _) = read(&text, &found(None)).expect(name);
        assert_eq!(config.access.digest_algorithm, algorithm);
    }
}

#[test]
fn container_intervals_accept_the_zookeeper_range() {
    let keys =
        "znode.container.checkIntervalMs=2147483647\nznode.container.maxNeverUsedIntervalMs=100000000000";
    let (config, _) = read(&format!("dataDir=/d\n{keys}"), &found(None)).expect("it starts there");
    assert_eq!(config.changes.reap_every, Millis(2_147_483_647));
    assert_eq!(config.changes.reap_unused_after, Some(Millis(100_000_000_000)));
}

#[test]
fn auth_schemes_are_required_only_if_enforced() {
    let required = |text: &str| {
        let (config, warnings) = read(&format!("dataDir=/d\n{text}"), &found(None)).expect(text);
        assert_eq!(warnings, [""; 0]);
        config.access.required_schemes
    };
    assert_eq!(required("enforce.auth.enabled=true\nenforce.auth.schemes=digest, ip,"), ["digest", "ip"]);
    assert_eq!(required("enforce.auth.schemes=digest"), [""; 0]);
}

#[test]
fn problems_and_warnings_are_one_line_each() {
    let file = "dataDir=/d\nclientPort=2181\nke\\ny=1\n";
    let (_, warnings) = read(file, &found(None)).expect("a good file");
    assert_eq!(warnings, ["zoo.cfg:3: ke\\ny=1: expected a key that exists; the line has no effect"]);
    let (_, warnings) = read("dataDir=/d\n=3\n", &found(None)).expect("a good file");
    assert_eq!(warnings, ["zoo.cfg:2: expected a key before =3; the line has no effect"]);
    let error = read(&format!("{file}tickTime=1\\n2\n"), &found(None)).expect_err("no number");
    assert!(error.starts_with("zoo.cfg:4: tickTime=1\\n2: expected "), "{error}");
    assert_eq!(error.lines().count(), 1, "{error}");
}

#[test]
fn command_line_wins_over_the_file() {
    let mut raw = RawConfig::parse("zoo.cfg", "dataDir=/d\ntickTime=1\n").expect("a good file");
    raw.set("tickTime=7").expect("a setting");
    assert!(raw.set("tickTime").is_err());
    let (config, _) = check(&raw, &found(None)).expect("a good configuration");
    assert_eq!(config.tick, Millis(7));
    raw.set("tickTime=no").expect("a setting");
    let problems = check(&raw, &found(None)).expect_err("not a number");
    assert!(problems[0].to_string().starts_with("command line: tickTime=no: expected"), "{problems:?}");
}

#[test]
fn identity_forbids_an_empty_disk_to_vote() {
    let text = "dataDir=/d\nquorate.ensembleIdFile=/id\nquorate.bootstrapTokenFile=/token\n";
    let (config, _) = read(text, &found(None)).expect("a good file");
    assert_eq!(config.storage.empty_disk_vote, EmptyDiskVote::Never);
    let error =
        read("dataDir=/d\nquorate.bootstrapTokenFile=/t\n", &found(None)).expect_err("no ensemble id");
    assert!(error.contains("expected quorate.ensembleIdFile to be set too"), "{error}");
}
