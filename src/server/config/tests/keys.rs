//! Checks that every server key of Apache ZooKeeper, as listed in `keys.txt`, takes effect, causes a warning, or is refused.

use std::path::Path;

use super::super::keys::{self, KeySupport};
use super::super::{HostInputs, RawConfig, check};

/// All keys of Apache ZooKeeper, except those of clients and of its own tests.
const KEYS: &str = include_str!("keys.txt");
/// The files that read settings by their keys.
const READERS: &[&str] = &[
    include_str!("../access.rs"),
    include_str!("../validate.rs"),
    include_str!("../limits.rs"),
    include_str!("../members.rs"),
    include_str!("../ports.rs"),
    include_str!("../storage.rs"),
    include_str!("../tls.rs"),
    include_str!("../../startup/load.rs"),
];

/// Returns the problems and warnings of a configuration with this key.
fn outcome(key: &str, value: &str) -> (Vec<String>, Vec<String>) {
    let text = format!("dataDir=/data\nclientPort=1\n{key}={value}\n");
    let raw = RawConfig::parse("zoo.cfg", &text).expect("it is a properties file");
    match check(&raw, &HostInputs::default()) {
        Ok((_, warnings)) => (Vec::new(), warnings),
        Err(problems) => (problems.iter().map(ToString::to_string).collect(), raw.warnings.clone()),
    }
}

/// Returns whether `tls` reads a key: the same code reads those of each kind of port, by the part behind the prefix. That part
/// is also in the list of these keys, so once is not enough.
fn is_tls_key_read(key: &str) -> bool {
    let reader = include_str!("../tls.rs");
    let prefixes = ["metricsProvider.ssl.", "ssl.quorum.", "ssl."];
    prefixes.iter().find_map(|prefix| key.strip_prefix(prefix)).is_some_and(|name| {
        let of_store =
            name.split_once("Store.").is_some_and(|(_, end)| reader.contains(&format!("\"{end}\"")));
        of_store || reader.matches(&format!("\"{name}\"")).count() > 1
    })
}

#[test]
fn every_key_is_honoured_or_accepted_with_a_reason_or_refused() {
    assert!(KEYS.lines().count() > 200, "the list is there");
    for key in KEYS.lines() {
        let about = format!("zoo.cfg:3: {key}");
        match keys::find(key) {
            None => panic!("{key} is unknown"),
            Some(KeySupport::Used) => {
                let start = key.split_once('.').map_or(key, |(start, _)| start);
                let (whole, prefix) = (format!("\"{key}\""), format!("{start}."));
                let plain = format!("\"{}\"", keys::plain_name(key));
                let is_read = is_tls_key_read(key)
                    || READERS.iter().any(|reader| reader.contains(&whole) || reader.contains(&plain))
                    || ["server.", "group.", "weight.", "superUser."].contains(&prefix.as_str());
                assert!(is_read, "{key} is said to be honoured, and nothing reads it");
            }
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

/// Adds the source files outside of this module to `texts`.
fn readers(dir: &Path, texts: &mut Vec<String>) {
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() && !path.ends_with("config") && !path.ends_with("tests") {
            readers(&path, texts);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            texts.push(std::fs::read_to_string(&path).expect("a text"));
        }
    }
}

#[test]
fn every_setting_that_is_read_is_used() {
    let mut texts = Vec::new();
    readers(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut texts);
    let settings = include_str!("../settings.rs");
    let fields = settings.lines().filter_map(|line| line.strip_prefix("    pub ")?.split_once(": "));
    let fields: Vec<&str> = fields.map(|(field, _)| field).filter(|field| !field.contains('(')).collect();
    assert!(fields.len() > 60, "{fields:?}");
    for field in fields {
        let uses = [format!(".{field}"), format!(" {field},"), format!(" {field} }}")];
        let is_use = |text: &String| {
            let mut code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            code.any(|line| uses.iter().any(|wanted| line.contains(wanted)))
        };
        assert!(texts.iter().any(is_use), "nothing uses {field}");
    }
}
