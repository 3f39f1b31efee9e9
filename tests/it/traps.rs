//! Checks `tests/traps.txt`, the table of behaviors that clients depend on: each has tests, and they exist.
//!
//! In: `tests/traps.txt`. Out: one line for each number or test that is missing.
//!
//! Invariants:
//! * every number from 1 to 167 occurs once.
//!
//! See also: the check that the tests ran (`tests/run traps`).

use std::fs;
use std::path::Path;

/// Number of behaviors in the reference.
const TRAPS: usize = 167;

#[test]
fn every_behaviour_that_clients_depend_on_has_tests_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let table = fs::read_to_string(root.join("tests/traps.txt")).unwrap();
    let lines: Vec<&str> = table.lines().filter(|line| !line.starts_with('#')).collect();
    let mut missing = Vec::new();
    for (number, line) in (1..).zip(&lines) {
        let (found, tests) = line.split_once(' ').unwrap();
        assert_eq!(found, number.to_string(), "numbers ascend without a gap");
        missing.extend(tests.split(' ').filter(|test| !exists(root, test)).map(|test| (number, test)));
    }
    assert_eq!(lines.len(), TRAPS);
    assert!(missing.is_empty(), "no such tests: {missing:?}");
    assert!(!exists(root, "replica::tests::traps::nothing"), "a missing test is reported");
}

/// Returns whether a test is in the file that its path names.
fn exists(root: &Path, test: &str) -> bool {
    let (place, test) = match test.strip_prefix("it::") {
        Some(test) => ("tests/it", test),
        None if ["base::", "cli::", "server::"].iter().any(|name| test.starts_with(name)) => ("src", test),
        None if ["config::", "net::"].iter().any(|name| test.starts_with(name)) => ("src/server", test),
        None => ("src/core", test),
    };
    let (module, name) = test.rsplit_once("::").unwrap();
    let own = module.strip_suffix("::tests").unwrap_or(module);
    let files =
        [format!("{own}.rs"), format!("{own}/mod.rs"), format!("{own}/tests.rs"), format!("{module}.rs")];
    let files = files.map(|file| root.join(place).join(file.replace("::", "/")));
    let function = format!("fn {name}()");
    files.iter().any(|file| fs::read_to_string(file).is_ok_and(|text| text.contains(&function)))
}
