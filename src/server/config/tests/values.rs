//! Values that ZooKeeper replaces or interprets differently: the result, the warning, and the error in strict mode.

use super::*;
use quorate_base::settings::{self, JavaParser};

fn strict(text: &str) -> Vec<String> {
    let mut raw = RawConfig::parse("zoo.cfg", text).expect("it is a properties file");
    raw.be_strict();
    let problems = check(&raw, &found(None)).err().unwrap_or_default();
    problems.iter().map(ToString::to_string).collect()
}

/// Returns the only warning about a line, which in strict mode must be an error with the same text.
fn warning(line: &str) -> String {
    let text = format!("dataDir=/d\n{line}\n");
    let (_, mut warnings) = read(&text, &found(None)).expect(line);
    warnings.retain(|warning| !warning.contains("since the unit is"));
    let [warning] = &warnings[..] else { panic!("{line}: {warnings:?}") };
    let about = format!("zoo.cfg:2: {line}: expected ");
    let (problem, outcome) = warning.split_once("; ").expect(warning);
    assert!(problem.starts_with(&about), "{warning}");
    assert_eq!(strict(&text), [problem], "{line}");
    outcome.to_owned()
}

#[test]
fn every_reader_uses_the_parser_of_its_row() {
    for (key, parser) in settings::all().flat_map(|key| key.names().map(|name| (name, key.parser))) {
        let outcome = |value: &str| warning(&format!("{key}={value}"));
        match parser {
            JavaParser::Int | JavaParser::Long => {
                assert_eq!(outcome("0x10"), "using 16", "{key}");
                assert_eq!(outcome("010"), "using 8", "{key}");
                for value in ["", "64M", "1s", "1 000", "08"] {
                    assert!(outcome(value).starts_with("using the default, "), "{key}={value}");
                }
            }
            JavaParser::Decimal => {
                for value in ["", "0x10", "1s"] {
                    assert!(outcome(value).starts_with("using the default, "), "{key}={value}");
                }
            }
            JavaParser::Flag => {
                for value in ["", "yes", "on", "1"] {
                    assert_eq!(outcome(value), "using false", "{key}={value}");
                }
            }
            JavaParser::SecurityFlag => {
                for value in ["", "no", "Off", "0"] {
                    assert_eq!(outcome(value), "using false", "{key}={value}");
                }
                let error = read(&format!("dataDir=/d\n{key}=yes\n"), &found(None)).expect_err(key);
                assert_eq!(error, format!("zoo.cfg:2: {key}=yes: expected true or false"));
            }
            JavaParser::Strict => {}
        }
    }
}

#[test]
fn warnings_state_the_effective_value() {
    let text = "dataDir=/d\njute.maxbuffer=0x400000\npreAllocSize=64M\nsnapCount=\naudit.enable=yes\n\
                fsync.warningthresholdms=1s\ncommitLogCount=200000\nadmin.snapshot.enabled=yes\n\
                datadir.autocreate=no\nelectionPortBindRetry=-1\nsnapshotSizeFactor=1/3\n\
                connection_throttle_drop_increase=2\n";
    let (config, warnings) = read(text, &found(None)).expect("ZooKeeper starts with it");
    assert_eq!((config.connections.frame_bytes_max, config.storage.txn_bytes_max), (4 << 20, 8 << 20));
    assert_eq!((config.storage.preallocate_bytes, config.storage.snapshot_every_txns), (64 << 20, 100_000));
    assert_eq!((config.connections.audit, config.storage.sync_warning), (false, Millis(1000)));
    assert_eq!(config.connections.throttle.drop_increase, Ratio(1_000_000));
    assert!(!config.storage.create_directories && !config.admin.expect("it is on").snapshot_enabled);
    let mut outcomes: Vec<&str> = warnings.iter().filter_map(|line| Some(line.split_once("; ")?.1)).collect();
    outcomes.sort_unstable();
    let expected = [
        "using 1",
        "using 4194304",
        "using false",
        "using false",
        "using false",
        "using the default, 0.33",
        "using the default, 1000",
        "using the default, 100000",
        "using the default, 3",
        "using the default, 65536",
        "using the highest, 100000",
    ];
    assert_eq!(outcomes, expected, "{warnings:?}");
    assert_eq!(strict(text).len(), expected.len());
}

#[test]
fn invalid_number_error_names_the_unit() {
    for (line, expected) in [
        ("preAllocSize=64M", "a number up to 4194304, in KiB"),
        ("jute.maxbuffer=4M", "a number from 1 to 2147483647, in bytes"),
        ("fsync.warningthresholdms=1s", "a number up to 86400000, in ms"),
        ("requestThrottleStallTime=1s", "a number from 1 to 86400000, in ms"),
        ("snapCount=1e5", "a number up to 4294967295"),
    ] {
        assert_eq!(
            strict(&format!("dataDir=/d\n{line}\n")),
            [format!("zoo.cfg:2: {line}: expected {expected}")]
        );
    }
}

#[test]
fn unrecognized_words_fall_back_as_in_zookeeper() {
    for (line, outcome) in [
        ("skipACL=true", "using no"),
        ("skipACL=YES", "using no"),
        ("forceSync=false", "using yes"),
        ("leaderServes=false", "using yes"),
        ("admin.enableServer=no", "using true"),
        ("admin.enableServer=", "using true"),
        ("snapshot.compression.method=zip", "snapshots are not compressed"),
        ("admin.commandURL=commands", "using the default, /commands"),
        ("4lw.commands.whitelist=ruok, sttat", "sttat has no effect"),
    ] {
        assert_eq!(warning(line), outcome, "{line}");
    }
    let (config, warnings) =
        read("dataDir=/d\nsnapshot.compression.method=GZ\n", &found(None)).expect("good");
    assert_eq!((config.storage.snapshot_compression, warnings), (Compression::Gzip, Vec::new()));
}

#[test]
fn guest_may_disable_force_sync_without_a_warning() {
    let member = "dataDir=/d\nclientPort=2181\nforceSync=no\n";
    let loss = "zoo.cfg:3: forceSync=no: a crash of the machine loses acknowledged writes";
    assert_eq!(read(member, &found(None)).expect("a good file").1, [loss]);
    let guest = format!("{member}quorate.guestOf=zk:2181\n");
    assert_eq!(read(&guest, &found(None)).expect("a good file").1, [""; 0]);
}

#[test]
fn values_that_zookeeper_rejects_are_rejected() {
    for line in [
        "connection_throttle_drop_increase=x",
        "connection_throttle_drop_increase=",
        "cnxTimeout=5s",
        "tickTime=0x10",
        "clientPort=",
        "maxClientCnxns=",
        "initLimit=",
        "autopurge.purgeInterval=",
        "quorate.diskReserveInKb=0x10",
    ] {
        let error = read(&format!("dataDir=/d\n{line}\n"), &found(None)).expect_err(line);
        assert!(error.starts_with(&format!("zoo.cfg:2: {line}: expected ")), "{error}");
    }
}

#[test]
fn value_from_a_request_is_parsed_strictly() {
    let mut raw = RawConfig::parse("zoo.cfg", "dataDir=/d\nsnapCount=0x10\n").expect("a good file");
    raw.set_from_request("request", "maxCnxns", "0x10");
    let problems = check(&raw, &found(None)).expect_err("the request is answered");
    let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
    assert_eq!(problems, ["request: maxCnxns=0x10: expected a number up to 4294967295, in decimal"]);
    let file = RawConfig::parse("zoo.cfg", "maxCnxns=0x10\n").expect("a good file");
    raw.take_from(&file, |key| key == "maxCnxns");
    let (config, _) = check(&raw, &found(None)).expect("the file is read as at a start");
    assert_eq!(config.connections.total_max, 16);
}

#[test]
fn last_duplicate_setting_wins_except_in_a_check() {
    let text = "dataDir=/d\ntickTime=2000\ntickTime=3000\n";
    let (config, warnings) = read(text, &found(None)).expect("files are appended to");
    assert_eq!((config.tick, warnings), (Millis(3000), Vec::new()));
    assert_eq!(strict(text), [""; 0]);
    let refused = |text: &str, setting: &str| {
        let mut raw = RawConfig::parse("zoo.cfg", text).expect("a good file");
        raw.set(setting).expect("a setting");
        raw.refuse_repeated();
        let problems = check(&raw, &found(None)).err().unwrap_or_default();
        problems.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let problem = "zoo.cfg:3: tickTime=3000: expected each key once, but line 2 sets it too";
    assert_eq!(refused(text, "dataDir=/e"), [problem]);
    assert_eq!(refused("dataDir=/d\n", "dataDir=/e"), [""; 0], "an override is no mistake");
}

#[test]
fn no_message_shows_a_secret() {
    let text = "dataDir=/d\nquorate.adminToken=hush\nsuperPasswrd=hush\n\
                DigestAuthenticationProvider.superDigst=super:hush\nssl.keyStore.password=hush\n";
    let error = read(text, &found(None)).expect_err("an unknown key of Quorate's");
    assert_eq!(
        error,
        "zoo.cfg:2: quorate.adminToken=…: expected a key that exists, such as quorate.adminTokenFile"
    );
    let (_, warnings) = read(&text.replace("quorate.", ""), &found(None)).expect("only odd keys");
    let shown = strict(text).into_iter().chain(warnings).collect::<Vec<_>>().join("\n");
    assert!(shown.contains("superDigst=…") && !shown.contains("hush"), "{shown}");
}
