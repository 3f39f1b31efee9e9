//! The rules of form that a machine can check: sizes, docs, purity, words, timing, top-level files.
//!
//! Invariants:
//! * each rule finds the violation in its own sample, so that a broken rule is noticed;
//! * an unused exception is a violation.
//!
//! See also: what `cargo fmt`, `cargo clippy` and `cargo doc` check.

mod source;
mod text;
mod timing;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use source::{Part, Source, Violation, functions, git, sources};

use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{Dir, ProgramOutput, isolated};

/// Lines of code in a file, without its tests. No limit counts blank lines or comments, so that none discourages them.
const FILE_LINES_MAX: usize = 500;
/// Lines of code in a `mod.rs` or `lib.rs`.
const FRONT_DOOR_LINES_MAX: usize = 150;
/// Lines of code in a function, from `fn` to its last brace.
const FUNCTION_LINES_MAX: usize = 70;
/// Fields of a struct in `zab`. The limit on files splits only methods, so this one splits the state.
const ZAB_FIELDS_MAX: usize = 16;

/// Rust files in a folder below `src`, without those of its subfolders.
const FOLDER_FILES_MAX: usize = 25;

/// The allowed entries of the top level, besides dotfiles.
const TOP_LEVEL: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "Dockerfile",
    "LICENSE",
    "README.md",
    "charts",
    "crds",
    "docs",
    "manifests",
    "src",
    "tests",
];

/// The core: no clock, entropy, thread, file, socket, task or environment.
const CORE: &[&str] = &[
    "src/base/",
    "src/core/",
    "src/proto/",
    "src/relay/",
    "src/zab/",
    "src/server/config/",
    "src/operator/validate.rs",
    "src/operator/status.rs",
    "src/operator/render/",
    "src/operator/plan/",
];
/// Names that no module of the core may contain.
const IMPURE: &[&str] = &[
    "std::fs",
    "std::env",
    "std::thread",
    "std::time::Instant",
    "std::process",
    "Instant::now",
    "SystemTime",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "tokio",
    "async fn",
    ".await",
    "HashMap",
    "HashSet",
    "RandomState",
];
/// Module names that say nothing.
const EMPTY_NAMES: &[&str] = &["utils", "util", "common", "helpers", "manager", "misc"];
/// Directories that exist on one machine only.
const MACHINE_PATHS: &[&str] = &["/work/", "/root/", "/home/", "/tmp/", "/Users/"];

/// Rule, file (or the start of its path), part of the message, reason.
const EXCEPTIONS: &[(&str, &str, &str, &str)] = &[
    ("bool", "src/base/wire.rs", "bool takes", "it writes jute's bool"),
    ("tasks", "src/client/session_tunnel.rs", "nobody waits", "it ends with the client library's own task"),
    (
        "pure core",
        "src/core/watch.rs",
        "Mutex",
        "connections register while the event loop fires others, since reads bypass the loop",
    ),
    (
        "pure core",
        "src/core/replica/sessions/relays.rs",
        "Mutex",
        "connections register and drains dismiss them outside of the event loop",
    ),
    (
        "pure core",
        "src/core/replica/reports/meters.rs",
        "Mutex",
        "connections count reads in parallel; no decision depends on it",
    ),
    (
        "pure core",
        "src/core/watch",
        "rustc_hash",
        "maps paths to watchers; the order of the table has no effect",
    ),
    (
        "pure core",
        "src/core/replica/outstanding_changes.rs",
        "rustc_hash",
        "maps paths to pending changes; the order of the table has no effect",
    ),
    (
        "pure core",
        "src/core/replica/clients.rs",
        "rustc_hash",
        "maps connections to clients; lists of them are sorted",
    ),
    ("bool", "src/zab/invariants.rs", "ensure takes", "it is a condition, as in `assert!`"),
    (
        "fields",
        "src/zab/inspect.rs",
        "ZabStatus",
        "a report without state, whose fields `quorate_zab` has exported",
    ),
    ("fields", "src/zab/settings.rs", "Settings", "constants, whose fields `quorate_zab` has exported"),
    ("bool", "src/cli/commands/shell/terminal.rs", "highlight_prompt takes", "rustyline's trait has it"),
    ("names", "src/cli/terminal/output.rs", "re-export", "`quorate_cli` has exported these paths"),
    ("names", "src/client/connection.rs", "re-export", "`quorate_cli` has exported these paths"),
    ("words", "tests/it/tidy.rs", "", "contains the words that it searches for"),
    ("words", "tests/it/full_disk.rs", "#[ignore", "needs root, and has its own part of `tests/run`"),
    ("machine", "tests/it/tidy.rs", "", "contains the paths that it searches for"),
    ("timing", "tests/it/tidy", "", "contains the calls that it searches for"),
    (
        "timing",
        "tests/it/recipes/commands.rs",
        "started.elapsed() >",
        "a lower limit, which no load can break",
    ),
    ("timing", "tests/it/recipes/faults.rs", "began.elapsed() <", "paces the faults; no assertion uses it"),
    ("timing", "tests/it/recipes/faults.rs", "sleep(SHORT", "lets the clients go on between two faults"),
    ("timing", "tests/it/watchdog.rs", "from_millis(3_100)", "a lease lapses while all servers are frozen"),
];

/// One rule, with a file that breaks it exactly once.
struct Rule {
    name: &'static str,
    check: fn(&Source, &mut Vec<Violation>),
    sample: (&'static str, &'static str),
}

const RULES: &[Rule] = &[
    Rule { name: "top level", check: top_level, sample: ("notes.txt", "") },
    Rule { name: "file length", check: file_length, sample: ("src/base/long.rs", "<501 lines>") },
    Rule { name: "front door", check: front_door, sample: ("src/server/net/mod.rs", "<501 lines>") },
    Rule { name: "function length", check: function_length, sample: ("src/base/a.rs", "<71 lines>") },
    Rule { name: "fields", check: fields, sample: ("src/zab/a.rs", "<16 and 17 fields>") },
    Rule { name: "module doc", check: module_doc, sample: ("src/base/a.rs", "use std::fmt;\n") },
    Rule { name: "pure core", check: pure_core, sample: ("src/core/tree/a.rs", "use std::fs::File;\n") },
    Rule { name: "text", check: text::check, sample: ("src/cli/a.rs", "fs::read_to_string(a);\n") },
    Rule { name: "tasks", check: tasks, sample: ("src/server/net/a.rs", "tokio::spawn(a);\n") },
    Rule { name: "errors", check: errors, sample: ("src/storage/a.rs", "fn a() -> anyhow::Result<()>;\n") },
    Rule { name: "names", check: names, sample: ("src/server/net/a.rs", "fn get_b() {}\n") },
    Rule { name: "bool", check: bare_bool, sample: ("src/server/net/a.rs", "fn b(\n    c: bool,\n) {}\n") },
    Rule { name: "words", check: words, sample: ("src/server/net/a.rs", "// TODO later\n") },
    Rule {
        name: "unwrap",
        check: unwrap,
        sample: ("src/server/net/a.rs", "a.unwrap();\n#[cfg(test)]\nmod tests {\nb.unwrap();\n"),
    },
    Rule { name: "machine", check: machine, sample: ("README.md", "see /work/a\n") },
    Rule {
        name: "timing",
        check: timing::check,
        sample: ("tests/it/a.rs", "while !a() {}\nwhile !b().await {}\n"),
    },
    Rule {
        name: "dependencies",
        check: dependencies,
        sample: ("Cargo.toml", "[dependencies]\nfoo = \"1\" # why\n"),
    },
];

fn top_level(source: &Source, found: &mut Vec<Violation>) {
    let first = source.path.split('/').next().unwrap_or_default();
    if !first.starts_with('.') && !TOP_LEVEL.contains(&first) {
        found.push(source.violation(1, format!("{first} is not allowed at the top level")));
    }
}

fn file_length(source: &Source, found: &mut Vec<Violation>) {
    let lines = source.code_lines_outside_tests();
    if source.is_rust() && !source.is_tests() && lines > FILE_LINES_MAX {
        found.push(source.violation(1, format!("{lines} lines of code outside the tests")));
    }
}

fn front_door(source: &Source, found: &mut Vec<Violation>) {
    let lines = source.code_lines_outside_tests();
    let is_front_door = source.path.starts_with("src/")
        && ["/mod.rs", "/lib.rs"].iter().any(|end| source.path.ends_with(end));
    if is_front_door && !source.is_tests() && lines > FRONT_DOOR_LINES_MAX {
        found.push(source.violation(1, format!("mod.rs or lib.rs of {lines} lines")));
    }
}

fn function_length(source: &Source, found: &mut Vec<Violation>) {
    if !source.is_rust() {
        return;
    }
    for (line, name, _, lines) in functions(source) {
        if lines > FUNCTION_LINES_MAX {
            found.push(source.violation(line, format!("{name} has {lines} lines of code")));
        }
    }
}

fn fields(source: &Source, found: &mut Vec<Violation>) {
    if !source.path.starts_with("src/zab/") || !source.is_rust() {
        return;
    }
    let lines = source.code();
    for (line, code, part) in &lines {
        let name = code.split_whitespace().skip_while(|word| *word != "struct").nth(1);
        let has_body = !code.trim_end().ends_with([';', '}']);
        let Some(name) = name.filter(|_| has_body && *part == Part::Code) else { continue };

        let body = lines[*line..]
            .iter()
            .map(|(_, code, _)| code.trim())
            .take_while(|code| !["}", ");"].contains(code));
        let count = body.filter(|code| code.ends_with(',')).count();
        if count > ZAB_FIELDS_MAX {
            found.push(source.violation(*line, format!("{name} has {count} fields")));
        }
    }
}

fn module_doc(source: &Source, found: &mut Vec<Violation>) {
    if source.is_rust() && !source.text.starts_with("//! ") {
        found.push(source.violation(1, "the module has no doc"));
    }
}

fn pure_core(source: &Source, found: &mut Vec<Violation>) {
    if !CORE.iter().any(|start| source.path.starts_with(start)) {
        return;
    }
    for (line, code, _) in source.code().into_iter().filter(|(_, _, part)| *part == Part::Code) {
        let code = code.replace("FxHashMap", "").replace("FxHashSet", "");
        for name in IMPURE.iter().filter(|name| code.contains(**name)) {
            found.push(source.violation(line, format!("{name} in the core")));
        }
        let is_tree = source.path.starts_with("src/core/tree/");
        for name in ["Mutex", "RwLock", "rustc_hash"].iter().filter(|name| !is_tree && code.contains(**name))
        {
            found.push(source.violation(line, format!("{name} in the core outside of tree")));
        }
    }
}

fn tasks(source: &Source, found: &mut Vec<Violation>) {
    if source.module().is_none() {
        return;
    }
    for (line, code, part) in source.code() {
        let forbidden = [
            ("tokio::spawn(", "a task that nobody waits for"),
            ("task::spawn(", "a task that nobody waits for"),
            ("unbounded_channel", "an unbounded channel"),
            ("mpsc::channel()", "an unbounded channel"),
            ("Arc<Mutex<", "state shared by two modules"),
        ];
        for (_, why) in forbidden.iter().filter(|(call, _)| part == Part::Code && code.contains(call)) {
            found.push(source.violation(line, *why));
        }
    }
}

fn errors(source: &Source, found: &mut Vec<Violation>) {
    let may =
        ["main", "cli", "tools", "datadir", "api", "bench", "client"].map(Some).contains(&source.module())
            || source.module().is_none()
            || source.path == "src/operator/runtime/controller.rs"
            || source.path.starts_with("src/operator/plugin/")
            || !source.is_rust();
    if may {
        return;
    }
    for (line, code, _) in source.code().into_iter().filter(|(_, _, part)| *part == Part::Code) {
        if code.contains("anyhow") {
            found.push(source.violation(line, "anyhow hides the possible errors here"));
        }
    }
}

fn names(source: &Source, found: &mut Vec<Violation>) {
    if source.module().is_none() || !source.is_rust() {
        return;
    }
    let file = source.path.trim_end_matches(".rs").trim_end_matches("/mod");
    let last = file.rsplit('/').next().unwrap_or_default();
    if EMPTY_NAMES.contains(&last) {
        found.push(source.violation(1, format!("{last} says nothing")));
    }
    for (line, name, _, _) in functions(source).into_iter().filter(|(_, name, ..)| name.starts_with("get_")) {
        found.push(source.violation(line, format!("{name}: no get_")));
    }
    let is_front_door = source.path.ends_with("/mod.rs") || source.path.ends_with("/lib.rs");
    for (line, code, _) in source.code() {
        if !is_front_door && code.trim_start().starts_with("pub use ") {
            found.push(source.violation(line, "a re-export outside of mod.rs"));
        }
    }
}

fn bare_bool(source: &Source, found: &mut Vec<Violation>) {
    if source.module().is_none() || !source.is_rust() {
        return;
    }
    for (line, name, signature, _) in functions(source) {
        let parameters = signature.split("->").next().unwrap_or_default();
        if parameters.contains(": bool,") || parameters.contains(": bool)") {
            found.push(source.violation(line, format!("{name} takes a bare bool")));
        }
    }
}

fn words(source: &Source, found: &mut Vec<Violation>) {
    for (at, line) in source.text.lines().enumerate() {
        for word in ["TODO", "FIXME", "XXX", "#[ignore", "todo!(", "unimplemented!("] {
            if line.replace("uXXXX", "").contains(word) {
                found.push(source.violation(at + 1, format!("{word} must not be committed")));
            }
        }
    }
}

fn unwrap(source: &Source, found: &mut Vec<Violation>) {
    for (line, code, part) in source.code() {
        if source.is_rust() && part == Part::Code && code.contains(".unwrap()") {
            found.push(source.violation(line, "unwrap outside of tests"));
        }
    }
}

fn machine(source: &Source, found: &mut Vec<Violation>) {
    if source.path == "Cargo.lock" {
        return;
    }
    for (at, line) in source.text.lines().enumerate() {
        for path in MACHINE_PATHS.iter().filter(|path| line.contains(**path)) {
            found.push(source.violation(at + 1, format!("{path} exists on one machine only")));
        }
    }
}

fn dependencies(source: &Source, found: &mut Vec<Violation>) {
    if !source.path.ends_with("Cargo.toml") {
        return;
    }
    let mut inside = false;
    for (at, line) in source.text.lines().enumerate() {
        if line.starts_with('[') {
            inside = line.ends_with("dependencies]");
        } else if inside && line.contains(" = ") && !line.contains("workspace = true") {
            if !line.contains(" # ") {
                found.push(source.violation(at + 1, "a dependency without its reason"));
            }
            if !line.contains("default-features = false") {
                found.push(source.violation(at + 1, "a dependency with default features"));
            }
        }
    }
}

/// Returns a line for each folder that has too many source files.
fn crowded_folders<'a>(paths: impl Iterator<Item = &'a str>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let sources = paths.filter(|path| path.starts_with("src/") && path.ends_with(".rs"));
    sources
        .filter_map(|path| path.rsplit_once('/'))
        .for_each(|(folder, _)| *counts.entry(folder).or_default() += 1);
    counts.retain(|_, count| *count > FOLDER_FILES_MAX);
    counts
        .iter()
        .map(|(folder, count)| format!("{folder}: {count} source files; group them by subject\n"))
        .collect()
}

#[test]
fn folder_with_too_many_source_files_is_flagged() {
    let files = |folder, count| (0..count).map(move |number| format!("src/{folder}/{number}.rs"));
    let paths = Vec::from_iter(files("a", FOLDER_FILES_MAX).chain(files("a/b", FOLDER_FILES_MAX + 1)));
    assert_eq!(
        crowded_folders(paths.iter().map(String::as_str)),
        "src/a/b: 26 source files; group them by subject\n"
    );
}

#[test]
fn the_project_is_tidy() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    if root.join(".git").exists() && lacks_tools(&["git"]) {
        return;
    }

    let mut used = vec![false; EXCEPTIONS.len()];
    let sources = sources(root, TOP_LEVEL);
    assert!(sources.iter().any(|source| source.path == "src/lib.rs"), "the listing misses src/lib.rs");
    let mut report = crowded_folders(sources.iter().map(|source| source.path.as_str()));
    for rule in RULES {
        let mut found = Vec::new();
        sources.iter().for_each(|source| (rule.check)(source, &mut found));
        for violation in found {
            let excuse = EXCEPTIONS.iter().position(|(name, path, part, _)| {
                *name == rule.name && violation.path.starts_with(path) && violation.what.contains(part)
            });
            match excuse {
                Some(at) => used[at] = true,
                None => {
                    let Violation { path, line, what } = violation;
                    writeln!(report, "{path}:{line}: {}: {what}", rule.name)
                        .expect("writing to a string cannot fail");
                }
            }
        }
    }
    for ((rule, path, part, _), _) in EXCEPTIONS.iter().zip(&used).filter(|(_, used)| !**used) {
        writeln!(report, "{path}: {rule}: the exception {part:?} is unused")
            .expect("writing to a string cannot fail");
    }
    assert!(report.is_empty(), "\n{report}");
}

#[test]
fn every_tidy_rule_flags_its_sample() {
    for rule in RULES {
        let (path, text) = rule.sample;
        let text = match text {
            "<501 lines>" => "a();\n".repeat(FILE_LINES_MAX + 1),
            "<71 lines>" => format!("fn a() {{\n{}}}\n", "    b();\n".repeat(FUNCTION_LINES_MAX - 1)),
            "<16 and 17 fields>" => [ZAB_FIELDS_MAX, ZAB_FIELDS_MAX + 1]
                .map(|count| {
                    format!("pub struct A {{\n{}}}\n", "    /// Why,\n    pub b: C,\n".repeat(count))
                })
                .concat(),
            text => text.to_owned(),
        };
        let mut found = Vec::new();
        (rule.check)(&Source { path: path.to_owned(), text }, &mut found);
        assert_eq!(found.len(), 1, "{}: {:?}", rule.name, found.iter().map(|v| &v.what).collect::<Vec<_>>());
    }
}

#[test]
fn function_length_counts_code_only() {
    let text = format!("fn a() {{\n{}}}\n", "\n    // Why.\n    b();\n".repeat(FUNCTION_LINES_MAX - 2));
    let mut found = Vec::new();
    function_length(&Source { path: "src/base/a.rs".to_owned(), text }, &mut found);
    assert!(found.is_empty());
}

#[test]
fn code_after_a_test_module_is_checked() {
    for tests in
        ["mod tests;", "#[path = \"b.rs\"]\npub mod tests;", "mod tests {\n    b();\n    c.unwrap();\n}"]
    {
        let source = Source {
            path: "src/base/a.rs".to_owned(),
            text: format!("#[cfg(test)]\n{tests}\na.unwrap();\n"),
        };
        let mut found = Vec::new();
        unwrap(&source, &mut found);
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.line)), [source.text.lines().count()], "{tests}");
        assert_eq!(source.code_lines_outside_tests(), 1, "{tests}");
    }
}

#[test]
fn stray_file_at_the_top_level_counts_only_once_git_tracks_it() {
    if lacks_tools(&["git"]) {
        return;
    }
    let dir = Dir::new();
    dir.write("data/a.rs", "");
    dir.write("stray", "");
    let paths = || Vec::from_iter(sources(&dir.path(""), &["data"]).into_iter().map(|source| source.path));
    let run = |words: &[&str]| {
        ProgramOutput::new(git(&dir.path("")).args(words).output().unwrap()).expect_success()
    };

    assert_eq!(paths(), ["data/a.rs"], "in an archive");
    run(&["init"]);
    assert_eq!(paths(), ["data/a.rs"], "in a checkout");
    run(&["add", "stray"]);
    assert_eq!(paths(), ["stray", "data/a.rs"]);
}

#[test]
fn missing_tool_skips_a_test_visibly_and_fails_it_in_ci() {
    let (dir, test) = (Dir::new(), "tidy::every_mutant_can_be_planted");
    let run = |ci| {
        let mut tests = isolated(std::env::current_exe().unwrap());
        ProgramOutput::new(
            tests.args(["--exact", test]).env("PATH", dir.data()).env("CI", ci).output().unwrap(),
        )
    };
    let skipped = run("");
    assert_eq!((skipped.status, skipped.stderr.trim()), (0, &*format!("skipped: {test} needs git")));
    run("true").expect_failure(101);
}

/// Only `tests/run --all` plants the bugs, so a patch that no longer applies, or names no test, would be noticed late.
#[test]
fn every_mutant_can_be_planted() {
    if lacks_tools(&["git"]) {
        return;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut patches: Vec<_> = std::fs::read_dir(root.join("tests/mutants"))
        .expect("the mutants are listed")
        .map(|entry| entry.expect("a mutant is listed").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "patch"))
        .collect();
    patches.sort();
    assert!(patches.len() >= 10, "expected at least ten: {patches:?}");

    let top_scenarios = std::fs::read_to_string(root.join("tests/sim/scenarios.rs")).expect("it is text");
    let mut scenarios = Vec::new();
    for patch in patches {
        let said = git(root).args(["apply", "--check"]).arg(&patch).output();
        let said = said.expect("git runs");
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));

        let text = std::fs::read_to_string(&patch).expect("a mutant is text");
        let Some(test) = text.lines().find_map(|line| line.strip_prefix("Scenario: ")) else { continue };
        assert!(!test.starts_with("scenarios::"), "{patch:?}: tests/mutants/run adds `scenarios::`");
        assert!(test.contains("::") || top_scenarios.contains(test), "{patch:?} omits the module of {test}");
        let name = test.rsplit_once("::").map_or(test, |(_, name)| name);
        scenarios.push((name.to_owned(), patch));
    }

    let mut grep = git(root);
    grep.args(["grep", "-h", "--only-matching", "--word-regexp", "--fixed-strings"]);
    grep.args(scenarios.iter().flat_map(|(name, _)| ["-e", name])).args(["--", "*.rs"]);
    let found = ProgramOutput::new(grep.output().expect("git runs")).expect_success();
    for (name, patch) in &scenarios {
        assert!(found.lines().any(|line| line == name), "{patch:?} names no test: {name}");
    }
}
