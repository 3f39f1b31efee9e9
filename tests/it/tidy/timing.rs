//! The rule that the target `it` neither measures time nor polls by itself.
//!
//! See also: the helper that polls (`testkit::wait`), limits on time (`tests/timed`).

use super::source::{Source, Violation};

/// Calls with which a test measures time, or polls by itself.
const TIMING: &[&str] = &[
    "elapsed(",
    "duration_since(",
    "Instant::now() ",
    "sleep(",
    "sleep_until(",
    "yield_now",
    "spin_loop",
    "repeat_with",
    ".any(|_|",
];

pub fn check(source: &Source, found: &mut Vec<Violation>) {
    if !source.path.starts_with("tests/it/") || !source.is_rust() {
        return;
    }
    for (line, code, _) in source.code() {
        let code = code.trim();
        let is_spinning = code.starts_with("while ") && code.ends_with("{}") && !code.contains(".await");
        if is_spinning || TIMING.iter().any(|call| code.contains(call)) {
            let advice = "poll with testkit::wait::until, and check speed in tests/timed";
            found.push(source.violation(line, format!("`{code}`: {advice}")));
        }
    }
}

#[test]
fn timing_rule_flags_limits_and_sleeps_only_in_the_target_it() {
    let text = "assert!(a.elapsed() < b);\nlet c = Instant::now() + d;\nsleep(e);\nuntil(\"f\", g);\n";
    for (path, count) in [("tests/it/a.rs", 3), ("tests/timed/a.rs", 0)] {
        let mut found = Vec::new();
        check(&Source { path: path.to_owned(), text: text.to_owned() }, &mut found);
        assert_eq!(found.len(), count, "{path}");
    }
}
