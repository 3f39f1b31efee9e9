//! Each reason for which a replica closes a connection is asserted by a test.
//!
//! The check reads the sources. A reason counts if an assertion of the simulator or of the replica's tests names it as
//! `CloseReason::Name`, or if the output of a script in `tests/golden/service` has it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The folders of the tests, relative to the repository.
const FOLDERS: [&str; 3] = ["tests/sim/scenarios", "src/core/replica/tests", "tests/golden/service"];

#[test]
fn each_close_reason_is_asserted_by_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let declared = declared_reasons(&read(&root.join("src/core/replica/close_reason.rs")));
    let asserted: BTreeSet<String> = FOLDERS.iter().flat_map(|it| asserted_below(&root.join(it))).collect();

    let missing: Vec<_> = declared.difference(&asserted).collect();
    assert!(missing.is_empty(), "no test asserts {missing:?}: provoke each, and call `assert_closed`");

    // Without this, the test would pass if it found no declaration at all.
    let unknown: Vec<_> = asserted.difference(&declared).collect();
    assert!(!declared.is_empty() && unknown.is_empty(), "cannot find the declarations of {unknown:?}");
}

#[test]
fn close_reason_counts_only_in_an_assertion() {
    let code = "
        // assert_closed(conn, CloseReason::InComment);
        let unused = CloseReason::InBinding;
        assert_ne!(found, CloseReason::Excluded);
        world.assert_closed(
            conn,
            CloseReason::Asserted,
        );";
    assert_eq!(asserted_in_code(code), ["Asserted"]);
    assert_eq!(asserted_in_script("# a: closed: InComment\n---\n50 ms: a: closed: Asserted\n"), ["Asserted"]);
}

/// Returns the values of the enum.
fn declared_reasons(source: &str) -> BTreeSet<String> {
    let body = source.lines().skip_while(|line| !line.starts_with("pub enum CloseReason")).skip(1);
    let lines = body.take_while(|line| *line != "}").map(str::trim_start);
    lines.filter(|line| line.starts_with(char::is_uppercase)).map(leading_name).collect()
}

fn asserted_below(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("a folder of tests is readable");
        return entries.flat_map(|entry| asserted_below(&entry.expect("an entry").path())).collect();
    }
    match path.extension() {
        Some(extension) if extension == "rs" => asserted_in_code(&read(path)),
        Some(_) => Vec::new(),
        None => asserted_in_script(&read(path)),
    }
}

/// Returns the reasons between an `assert` and the next semicolon.
fn asserted_in_code(source: &str) -> Vec<String> {
    // The relay has another enum of the same name.
    if source.contains("quorate_relay::") {
        return Vec::new();
    }

    let code: String = source.lines().filter_map(|line| line.split("//").next()).collect();
    let assertions = code.split(';').filter_map(|statement| Some(statement.split_once("assert")?.1));
    let positive = assertions.filter(|assertion| !assertion.starts_with("_ne!"));
    positive.flat_map(|assertion| assertion.split("CloseReason::").skip(1)).map(leading_name).collect()
}

fn asserted_in_script(script: &str) -> Vec<String> {
    let output = script.split_once("---\n").map_or("", |(_, output)| output);
    output.split(": closed: ").skip(1).map(leading_name).collect()
}

fn leading_name(text: &str) -> String {
    text.chars().take_while(char::is_ascii_alphanumeric).collect()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|err| panic!("cannot read {}: {err}", path.display()))
}
