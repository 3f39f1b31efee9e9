//! Configurations: a `zoo.cfg`, a dynamic file, a `myid` and an override, separated by zero bytes.

use quorate_base::ensemble_config::EnsembleConfig;
use quorate_base::properties;
use quorate_server::config::{ConfigError, HostInputs, RawConfig, check};

pub fn check_input(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut parts = text.split('\0');
    let mut part = || parts.next();
    let file = part().unwrap_or_default();
    let (dynamic, my_id, set) = (part(), part(), part());

    if let Some(members) = dynamic {
        membership(members);
    }

    let mut raw = match RawConfig::parse("zoo.cfg", file) {
        Ok(raw) => raw,
        Err(problem) => return assert_has_location(&problem, file),
    };
    if let Some(Err(problem)) = set.map(|set| raw.set(set)) {
        assert_has_location(&problem, file);
    }

    raw.set_default("dataDir", "data");
    let named = |name: &str, text: Option<&str>| text.map(|text| (name.to_owned(), text.to_owned()));
    let found = HostInputs {
        dynamic: named("zoo.cfg.dynamic", dynamic),
        my_id: named("myid", my_id),
        host_name: Some("host-1".to_owned()),
    };

    match check(&raw, &found) {
        Ok((config, warnings)) => {
            assert!(config.session_timeout_min <= config.session_timeout_max);
            assert!(warnings.iter().all(|warning| is_line(warning)), "{warnings:?}");
        }
        Err(problems) => {
            assert!(!problems.is_empty());

            // A dynamic file may have a name that looks like the location of a line of `zoo.cfg`.
            let is_in_static_file =
                |problem: &&ConfigError| raw.value("dynamicConfigFile") != Some(&problem.location);
            problems.iter().filter(is_in_static_file).for_each(|problem| assert_has_location(problem, file));
        }
    }
}

/// Checks that a problem is one line and names its place.
fn assert_has_location(problem: &ConfigError, file: &str) {
    let text = problem.to_string();
    assert!(is_line(&text), "{text:?}");
    assert!(!problem.location.is_empty() && !problem.expected.is_empty(), "{text}");
    if let Some(line) = problem.location.strip_prefix("zoo.cfg:") {
        let line: usize = line.parse().expect("a line has a number");
        assert!((1..=properties::lines(file).count()).contains(&line), "{text}");
    }
}

fn is_line(text: &str) -> bool {
    !text.contains(['\n', '\r'])
}

/// Checks that a membership stays the same when it is written and parsed again.
fn membership(text: &str) {
    if let Ok(ensemble) = EnsembleConfig::parse(text) {
        assert_eq!(EnsembleConfig::parse(&ensemble.to_string()), Ok(ensemble));
    }
}
