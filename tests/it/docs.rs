//! Checks that the manual documents what the product has, and nothing that does not exist.
//!
//! In: README.md and docs/, the program's own list of its arguments, the schema of the resource, sources. Out: one line for
//! each link, command, key, field, condition, exit code, function or figure that is wrong or missing.
//!
//! Invariants:
//! * each check finds the mistakes in its own sample, so that a broken check is noticed.
//!
//! See also: words and paths that no file may contain (`tidy`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_yaml::Value;

/// Fields whose content is defined by Kubernetes.
const OF_KUBERNETES: &[&str] = &[
    "conditions",
    "network.policy.allowClientsFrom",
    "network.policy.allowMetricsFrom",
    "pod.affinity",
    "pod.containers",
    "pod.env",
    "pod.initContainers",
    "pod.overrides",
    "pod.tolerations",
    "pod.volumes",
    "resources",
];

/// A page of the manual.
struct Page {
    /// Path from the top level, with `/`.
    path: String,
    text: String,
}

/// A line of a page.
struct Line<'a> {
    number: usize,
    text: &'a str,
    /// The language of the surrounding code block; `None` outside of one.
    block: Option<&'a str>,
}

impl Page {
    fn read(path: &str) -> Page {
        Page { path: path.to_owned(), text: source(path) }
    }

    fn lines(&self) -> Vec<Line<'_>> {
        let (mut lines, mut block) = (Vec::new(), None);
        for (at, text) in self.text.lines().enumerate() {
            match text.trim_start().strip_prefix("```") {
                Some(language) => block = if block.is_none() { Some(language) } else { None },
                None => lines.push(Line { number: at + 1, text, block }),
            }
        }
        lines
    }

    fn rows(&self) -> impl Iterator<Item = &str> {
        let rows = self.lines().into_iter().filter(|line| line.block.is_none() && line.text.starts_with('|'));
        rows.map(|line| line.text)
    }

    /// Returns whether a table has a row about this name.
    fn has_row(&self, name: &str) -> bool {
        self.rows().any(|row| cell(row, 0).contains(&format!("`{name}`")))
    }

    /// Returns the anchors of the headings.
    fn anchors(&self) -> BTreeSet<String> {
        let lines = self.lines().into_iter().filter(|line| line.block.is_none());
        let headings = lines.filter_map(|line| line.text.strip_prefix('#'));
        headings.map(|heading| anchor(heading.trim_start_matches('#'))).collect()
    }
}

fn source(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn manual() -> Vec<Page> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    let mut paths: Vec<String> = entries.map(|name| format!("docs/{}", name.to_str().unwrap())).collect();
    paths.push("README.md".to_owned());
    paths.sort();
    paths.iter().map(|path| Page::read(path)).collect()
}

fn cell(row: &str, at: usize) -> &str {
    row.trim_matches('|').split(" | ").nth(at).unwrap_or_default().trim()
}

/// Returns the parts of a text in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = |c: &char| c.is_alphanumeric() || "-_ ".contains(*c);
    heading.trim().to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-")
}

/// Returns links to missing files or headings.
fn broken_links(pages: &[Page]) -> Vec<String> {
    let mut broken = Vec::new();
    for page in pages {
        let folder = page.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for line in page.lines().into_iter().filter(|line| line.block.is_none()) {
            let links = line.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            for link in links.filter(|link| !link.starts_with("https://")) {
                let (file, heading) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() {
                    page.path.clone()
                } else {
                    format!("{folder}/{file}").trim_start_matches('/').to_owned()
                };
                let exists = Path::new(env!("CARGO_MANIFEST_DIR")).join(&target).exists();
                let other = pages.iter().find(|other| other.path == target);
                let has_heading = || other.is_some_and(|other| other.anchors().contains(heading));
                if (other.is_none() && !exists) || (!heading.is_empty() && !has_heading()) {
                    broken.push(format!("{}:{}: {link}", page.path, line.number));
                }
            }
        }
    }
    broken
}

/// Returns each command of the program as `quorate log cut`, with its options.
fn commands() -> BTreeMap<String, BTreeSet<String>> {
    let program = Command::new(env!("CARGO_BIN_EXE_quorate")).args(["completions", "bash"]).output().unwrap();
    let script = String::from_utf8(program.stdout).unwrap();
    let lines: Vec<&str> = script.lines().map(str::trim).collect();
    let command = |pair: &[&str]| {
        let name = pair[0].strip_suffix(')')?.replace("__subcmd__", " ");
        let options = pair[1].strip_prefix("opts=\"")?.trim_end_matches('"');
        Some((name, options.split(' ').map(str::to_owned).collect()))
    };
    lines.windows(2).filter_map(command).collect()
}

/// Returns the command lines of a page, each with the number of its first line.
fn command_lines(page: &Page) -> Vec<(usize, String)> {
    let mut found: Vec<(usize, String)> = Vec::new();
    let mut goes_on = false;
    for line in page.lines() {
        let typed = match line.block {
            _ if goes_on => Some(line.text),
            Some("sh") => Some(line.text),
            Some("console" | "text") => line.text.strip_prefix("$ "),
            Some(_) | None => None,
        };
        let Some(typed) = typed else { continue };
        let typed = typed.trim();
        match found.last_mut().filter(|_| goes_on) {
            Some((_, before)) => before.push_str(typed.trim_end_matches('\\')),
            None => found.push((line.number, typed.trim_end_matches('\\').to_owned())),
        }
        goes_on = typed.ends_with('\\');
    }
    found
}

/// Returns the words of each command in a line, without quotes and comments.
fn split(line: &str) -> Vec<Vec<String>> {
    let (mut commands, mut word, mut quote) = (vec![Vec::new()], String::new(), None);
    for c in line.chars().chain([' ']) {
        match (quote, c) {
            (Some(open), c) if open == c => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '|' | ';' | '&') => {
                let last = commands.last_mut().unwrap();
                last.extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
                if c != ' ' {
                    commands.push(Vec::new());
                }
            }
            (Some(_) | None, c) => word.push(c),
        }
    }
    commands
}

/// Returns the program's arguments in a command; `None` if the command runs another program.
fn arguments(command: &[String]) -> Option<Vec<&str>> {
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    match &words[..] {
        ["cargo", "run", options @ ..] => {
            options.iter().position(|word| *word == "--").map(|at| options[at + 1..].to_vec())
        }
        ["sudo", "-u", _, program, rest @ ..] | [program, rest @ ..] if program.ends_with("quorate") => {
            Some(rest.to_vec())
        }
        _ => None,
    }
}

/// Returns commands and options in code blocks that the program does not have.
fn unknown_arguments(pages: &[Page]) -> Vec<String> {
    let commands = commands();
    let mut unknown = Vec::new();
    for page in pages {
        for (number, line) in command_lines(page) {
            for words in split(&line) {
                let Some(mut rest) = arguments(&words) else { continue };
                let mut command = "quorate".to_owned();
                while let Some(below) = rest.first().map(|word| format!("{command} {word}")) {
                    if !commands.contains_key(&below) {
                        break;
                    }
                    command = below;
                    rest.remove(0);
                }
                let has_commands = commands.keys().any(|name| name.starts_with(&format!("{command} ")));
                let stray = rest.first().filter(|word| has_commands && !word.starts_with('-'));
                let options = rest.iter().filter(|word| word.starts_with("--") && word.len() > 2);
                let options = options.map(|word| word.split('=').next().unwrap_or_default());
                let strange = options.filter(|option| !commands[&command].contains(*option));
                for word in stray.copied().into_iter().chain(strange) {
                    unknown.push(format!("{}:{number}: {command} {word}", page.path));
                }
            }
        }
    }
    unknown
}

/// Collects the paths of all fields of a schema, such as `config.tickTime`.
fn fields(schema: &Value, above: &str, found: &mut Vec<String>) {
    let inner = if schema["items"].is_mapping() { &schema["items"] } else { schema };
    let Some(properties) = inner["properties"].as_mapping().filter(|_| !OF_KUBERNETES.contains(&above))
    else {
        return found.push(above.to_owned());
    };
    for (name, schema) in properties {
        let name = name.as_str().unwrap();
        let path = if above.is_empty() { name.to_owned() } else { format!("{above}.{name}") };
        fields(schema, &path, found);
    }
}

/// Returns whether a field has its own row, or is mentioned in that of its parent.
fn has_field(page: &Page, field: &str) -> bool {
    let is_in = |row: &str| {
        field.match_indices('.').any(|(at, _)| {
            cell(row, 0) == format!("`{}`", &field[..at]) && quoted(row).any(|name| name == &field[at + 1..])
        })
    };
    page.has_row(field) || page.rows().any(is_in)
}

/// Returns the texts that are the first argument of these calls.
fn first_arguments(text: &str, calls: &[&str]) -> BTreeSet<String> {
    let behind = |call: &&str| text.split(*call).skip(1).collect::<Vec<_>>();
    let arguments = calls.iter().flat_map(behind).filter_map(|rest| rest.trim_start().strip_prefix('"'));
    arguments.filter_map(|rest| rest.split('"').next()).map(str::to_owned).collect()
}

#[test]
fn links_lead_to_pages_and_headings() {
    assert_eq!(broken_links(&manual()), Vec::<String>::new());
}

#[test]
fn commands_and_options_in_code_blocks_exist() {
    let pages = manual();
    assert!(pages.iter().map(|page| command_lines(page).len()).sum::<usize>() > 50, "blocks are not found");
    assert_eq!(unknown_arguments(&pages), Vec::<String>::new());
}

#[test]
fn upgrades_of_the_chart_keep_its_values() {
    let pages = manual();
    let lines = pages.iter().flat_map(command_lines).map(|(_, line)| line);
    let upgrades: Vec<String> = lines.filter(|line| line.contains("helm upgrade")).collect();
    assert!(upgrades.len() >= 2, "{upgrades:?}");
    // Without the option, Helm drops `watchNamespaces`, and a second operator acts on the ensembles of others.
    let drops = |line: &&String| !line.contains(" --reset-then-reuse-values ");
    assert_eq!(upgrades.iter().find(drops), None);
}

#[test]
fn every_own_key_has_its_line() {
    let text = source("src/server/config/keys.rs");
    let keys: BTreeSet<&str> = text.split('"').filter(|word| word.starts_with("quorate.")).collect();
    assert!(keys.len() >= 12, "{keys:?}");
    let page = Page::read("docs/configuration.md");
    let missing: Vec<_> = keys.into_iter().filter(|key| !page.has_row(key)).collect();
    assert_eq!(missing, Vec::<&str>::new());
}

#[test]
fn every_field_of_the_resource_has_its_line() {
    let definition: Value = serde_yaml::from_str(&quorate::operator::crds()).unwrap();
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
    let page = Page::read("docs/kubernetes.md");
    for part in ["spec", "status"] {
        let mut all = Vec::new();
        fields(&schema[part], "", &mut all);
        assert!(all.len() > 50, "{all:?}");
        all.retain(|field| !has_field(&page, field));
        assert_eq!(all, Vec::<String>::new(), "{part}");
    }
}

#[test]
fn every_condition_has_its_line() {
    let files = [
        "status.rs",
        "status/backup.rs",
        "status/certificates.rs",
        "status/conditions.rs",
        "status/ready.rs",
        "status/degraded.rs",
        "status/disks.rs",
        "status/source.rs",
    ];
    let text: String = files.iter().map(|file| source(&format!("src/operator/{file}"))).collect();
    let types = first_arguments(
        &text,
        &["NewCondition::yes(", "NewCondition::no(", "NewCondition::unknown(", "NewCondition::unless("],
    );
    assert!(types.len() >= 14, "{types:?}");
    let page = Page::read("docs/kubernetes.md");
    // Some reasons have the name of a condition, and rows in which they follow other names.
    let has_own_row = |kind: &String| page.rows().any(|row| cell(row, 0) == format!("`{kind}`"));
    let missing: Vec<_> = types.into_iter().filter(|kind| !has_own_row(kind)).collect();
    assert_eq!(missing, Vec::<String>::new());
}

#[test]
fn every_exit_code_has_its_line() {
    let text = source("src/server/exit.rs");
    let code = text.split("#[cfg(test)]").next().unwrap();
    let numbers = code.lines().filter_map(|line| {
        let value = line.split_once("=> ").or_else(|| line.split_once("u8 = "))?.1;
        value.trim_end_matches([',', ';']).parse::<u8>().ok()
    });
    let mut codes: BTreeSet<u8> = numbers.collect();
    assert!(codes.len() >= 11, "{codes:?}");
    codes.insert(0);
    let page = Page::read("docs/operations.md");
    codes.retain(|code| !page.rows().any(|row| cell(row, 0) == code.to_string()));
    assert_eq!(codes, BTreeSet::new());
}

#[test]
fn functions_on_the_way_through_the_code_exist() {
    let page = Page::read("docs/architecture.md");
    let steps: Vec<&str> = page.rows().filter(|row| cell(row, 0).ends_with(".rs`")).collect();
    assert!(steps.len() > 30, "{steps:?}");
    for step in steps {
        let text = source(&format!("src/{}", cell(step, 0).trim_matches('`')));
        for name in quoted(cell(step, 1)) {
            let is_there =
                [format!("fn {name}("), format!("fn {name}<")].iter().any(|head| text.contains(head));
            assert!(is_there, "{name} does not exist: {step}");
        }
    }
}

#[test]
fn the_figures_of_the_first_page_are_the_measured_ones() {
    let (first, measured) = (Page::read("README.md"), source("docs/benchmarks.md"));
    let figures: Vec<&str> = first.rows().filter(|row| row.ends_with("× |")).collect();
    assert!(!figures.is_empty());
    for figure in figures {
        assert!(measured.lines().any(|line| line == figure), "not in docs/benchmarks.md: {figure}");
    }
}

#[test]
fn each_check_sees_its_mistakes() {
    let text = "# A page\n[a](none.md) [b](#a-page) [c](#gone) [d](wrong.md#a-page)\n```sh\nquorate lag # x\n\
                sudo -u quorate quorate log cut --at 1 \\\n  --after 1 | quorate --none && helm install quorate --x\n```\n\
                | `a` | `b` |\n";
    let pages = [Page { path: "docs/wrong.md".to_owned(), text: text.to_owned() }];
    assert_eq!(broken_links(&pages), ["docs/wrong.md:2: none.md", "docs/wrong.md:2: #gone"]);
    let unknown = ["4: quorate lag", "5: quorate log cut --at", "5: quorate --none"];
    assert_eq!(unknown_arguments(&pages), unknown.map(|line| format!("docs/wrong.md:{line}")));
    assert!(has_field(&pages[0], "a") && has_field(&pages[0], "a.b"));
    assert!(!has_field(&pages[0], "a.c") && !has_field(&pages[0], "b"));
    assert_eq!(first_arguments("f(\n  \"x\", 1); f(y)", &["f("]), ["x".to_owned()].into());
}
