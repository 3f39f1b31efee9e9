//! The rule that `quorate_base::text` decodes every file that a person may have written.

use super::source::{Part, Source, Violation};

/// The starts of the paths that read only files of the kernel, or files that only a server writes.
const OTHER_READERS: &[&str] = &[
    "src/bench/",
    "src/server/report/",
    "src/server/startup/crash_",
    "src/server/startup/identity.rs",
    "src/server/startup/memory_limit.rs",
];

pub fn check(source: &Source, found: &mut Vec<Violation>) {
    if OTHER_READERS.iter().any(|start| source.path.starts_with(start)) {
        return;
    }
    for (line, code, part) in source.code() {
        if part == Part::Code && code.contains("fs::read_to_string") && !code.contains("\"/proc/") {
            found.push(source.violation(line, "read_to_string instead of a decoder of `quorate_base::text`"));
        }
    }
}
