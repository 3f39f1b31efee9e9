//! Checks that the manual documents what the product has, and nothing that does not exist.
//!
//! In: README.md and docs/, the program's own list of its arguments, the schema of the resource, sources. Out: one line for
//! each link, command, key, field, condition, exit code, function, test or figure that is wrong or missing.
//!
//! Invariants:
//! * each check finds the mistakes in its own sample, so that a broken check is noticed.
//!
//! `docs/reference/crd.md` is generated from the CRD, and `commands.md` from the help: `UPDATE_GOLDENFILES=1` writes them.
//!
//! See also: words and paths that no file may contain (`tidy`).

mod alerts;
mod command_reference;
mod layout;
mod readme_figures;
mod settings_reference;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use quorate_api::condition::ConditionCode;
use serde_yaml::Value;

use crate::command_list::{commands, has_subcommands};

/// Fields whose content is defined by Kubernetes.
const OF_KUBERNETES: &[&str] = &[
    "backup.podOverrides",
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

/// The text of the reference before its tables.
const REFERENCE_INTRODUCTION: &str = "\
# Fields of ensembles and tenants

<!-- Generated from the CRD by `UPDATE_GOLDENFILES=1 cargo test`. To change a text, edit src/operator/crd. -->

`kubectl explain coordinationensemble.spec` prints the same descriptions. \
[Changes of the spec](ensemble-rules.md#changes-of-the-spec) shows which fields restart the members, and which \
cannot be changed. The [conditions](../kubernetes/conditions.md#conditions) have their own page.
";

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

    /// Returns the anchors of the headings.
    fn anchors(&self) -> BTreeSet<String> {
        let lines = self.lines().into_iter().filter(|line| line.block.is_none());
        let headings = lines.filter_map(|line| line.text.strip_prefix('#'));
        headings.map(|heading| anchor(heading.trim_start_matches('#'))).collect()
    }
}

fn in_project(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn source(path: &str) -> String {
    fs::read_to_string(in_project(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the paths of the files in a folder and its subfolders whose names end with `suffix`.
fn files(folder: &str, suffix: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(in_project(folder)).unwrap().map(Result::unwrap) {
        let path = format!("{folder}/{}", entry.file_name().to_str().unwrap());
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&path, suffix));
        } else if path.ends_with(suffix) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn manual() -> Vec<Page> {
    let mut paths = files("docs", ".md");
    paths.extend(files("tests", "README.md"));
    paths.push("README.md".to_owned());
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

/// Returns the links of a page into the project, each with the number of its line.
fn links(page: &Page) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for line in page.lines().into_iter().filter(|line| line.block.is_none()) {
        let links = line.text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        found.extend(links.filter(|link| !link.starts_with("https://")).map(|link| (line.number, link)));
    }
    found
}

/// Returns the file that a link leads to, as a path from the top level, and the anchor in it.
fn resolve<'a>(page: &Page, link: &'a str) -> (String, &'a str) {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let mut parts: Vec<&str> = page.path.split('/').collect();
    if !file.is_empty() {
        parts.pop();
        for part in file.split('/') {
            if part != ".." || parts.pop().is_none() {
                parts.push(part);
            }
        }
    }
    (parts.join("/"), heading)
}

/// Returns links to missing files or headings.
fn broken_links(pages: &[Page]) -> Vec<String> {
    let mut broken = Vec::new();
    for page in pages {
        for (number, link) in links(page) {
            let (target, heading) = resolve(page, link);
            let is_valid = match pages.iter().find(|other| other.path == target) {
                Some(other) => heading.is_empty() || other.anchors().contains(heading),
                None => heading.is_empty() && in_project(&target).exists(),
            };
            if !is_valid {
                broken.push(format!("{}:{number}: {link}", page.path));
            }
        }
    }
    broken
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

/// Returns whether an option belongs to the command of the shell that these arguments name.
fn is_shell_option(arguments: &[&str], option: &str) -> bool {
    let named = quorate_cli::commands::shell::command_table::COMMANDS
        .iter()
        .filter(|form| arguments.contains(&form.name));
    named.flat_map(|form| form.options).any(|known| known.dashed == option)
}

/// Returns the arguments up to `--` as the program parses them: without aliases, and with options behind their command.
fn own_form(arguments: &[&str]) -> Vec<String> {
    let words = ["quorate"].iter().chain(arguments).take_while(|word| **word != "--").map(Into::into);
    let words = quorate_cli::arguments::command_line::own_form(words.collect(), &quorate_cli::program());

    // The rewriting adds this internal option, which no list of options has.
    let words = words.into_iter().skip(1).filter(|word| word != "--short-form");
    words.map(|word| word.into_string().unwrap()).collect()
}

/// Returns commands and options in code blocks that the program does not have.
fn unknown_arguments(pages: &[Page]) -> Vec<String> {
    let commands = commands();
    let mut unknown = Vec::new();
    for page in pages {
        for (number, line) in command_lines(page) {
            for words in split(&line) {
                let Some(words) = arguments(&words).map(|given| own_form(&given)) else { continue };
                let mut rest = Vec::from_iter(words.iter().map(String::as_str));
                let mut command = "quorate".to_owned();
                while let Some(below) = rest.first().map(|word| format!("{command} {word}")) {
                    if !commands.contains_key(&below) {
                        break;
                    }
                    command = below;
                    rest.remove(0);
                }
                let has_commands = has_subcommands(&commands, &command);
                let stray = rest.first().filter(|word| has_commands && !word.starts_with('-'));
                let options = rest.iter().filter(|word| word.starts_with("--") && word.len() > 2);
                let options = options.map(|word| word.split('=').next().unwrap_or_default());
                let strange = options.filter(|option| !commands[&command].contains(*option));
                let strange =
                    strange.filter(|option| command != "quorate shell" || !is_shell_option(&rest, option));
                for word in stray.copied().into_iter().chain(strange) {
                    unknown.push(format!("{}:{number}: {command} {word}", page.path));
                }
            }
        }
    }
    unknown
}

/// Returns the schema of a resource's `spec` or `status`.
fn schema(plural: &str, part: &str) -> Value {
    let crd: Value = serde_yaml::from_str(&source(&format!("crds/coordination{plural}.yaml"))).unwrap();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"][part].clone()
}

/// Returns all fields below the one at `path`, parents first, each with a path such as `config.tickTime`.
fn fields<'a>(schema: &'a Value, path: &str) -> Vec<(String, &'a Value)> {
    let object = schema.get("items").unwrap_or(schema);
    let properties = object["properties"].as_mapping().filter(|_| !OF_KUBERNETES.contains(&path));

    let mut found = Vec::new();
    for (name, field) in properties.into_iter().flatten() {
        let path = format!("{path}.{}", name.as_str().unwrap()).trim_start_matches('.').to_owned();
        found.push((path.clone(), field));
        found.extend(fields(field, &path));
    }
    found
}

/// Returns a string, number or boolean as it is written in a resource.
fn scalar(value: &Value) -> Option<String> {
    let number = || value.as_f64().map(|number| number.to_string());
    value.as_str().map(str::to_owned).or_else(number).or_else(|| value.as_bool().map(|flag| flag.to_string()))
}

/// Describes the values that a field accepts.
fn values(field: &Value) -> String {
    if let Some(choices) = field["enum"].as_sequence() {
        let choices: Vec<String> =
            choices.iter().filter_map(scalar).map(|name| format!("`{name}`")).collect();
        return choices.join(", ");
    }
    match (field["type"].as_str(), scalar(&field["minimum"]), scalar(&field["maximum"])) {
        (Some("array"), ..) => format!("list: {}", values(&field["items"])),
        (Some("object"), ..) if field["additionalProperties"].is_mapping() => "map".to_owned(),
        (_, Some(min), Some(max)) => format!("{min} to {max}"),
        (_, Some(min), None) => format!("{min} or more"),
        (kind, ..) => kind.unwrap_or("integer or string").to_owned(),
    }
}

/// Returns the description of a field as one line of Markdown, with the default that the API server fills in.
fn description(field: &Value) -> String {
    let text = field["description"].as_str().expect("every field has a description");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    match scalar(&field["default"]) {
        Some(default) => format!("{text} Default: {default}."),
        None => text,
    }
}

/// Returns a table of fields.
fn field_table(fields: &[(String, &Value)]) -> String {
    let row = |(path, field): &(String, &Value)| {
        format!("| `{path}` | {} | {} |\n", values(field), description(field))
    };
    let rows: String = fields.iter().map(row).collect();
    format!("| Field | Values | Description |\n| --- | --- | --- |\n{rows}")
}

/// Returns the text of the reference: a table of the spec's simple fields, one for each of its groups, and the status.
fn reference() -> String {
    let (spec, status) = (schema("ensembles", "spec"), schema("ensembles", "status"));
    let top_level = fields(&spec, "").into_iter().filter(|(path, _)| !path.contains('.'));
    let (simple, groups): (Vec<_>, Vec<_>) =
        top_level.partition(|(path, field)| fields(field, path).is_empty());

    let mut page = format!("{REFERENCE_INTRODUCTION}\n## Spec\n\n{}", field_table(&simple));
    for (path, group) in groups {
        page +=
            &format!("\n### `{path}`\n\n{}\n\n{}", description(group), field_table(&fields(group, &path)));
    }
    page += &format!("\n## Status\n\n{}", field_table(&fields(&status, "")));

    let [spec, status] = ["spec", "status"].map(|part| field_table(&fields(&schema("tenants", part), "")));
    page + &format!(
        "\n## Spec of a CoordinationTenant\n\n{spec}\n## Status of a CoordinationTenant\n\n{status}"
    )
}

fn assert_generated(path: &str, expected: &str) {
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(in_project(path), expected).unwrap();
    }
    assert!(source(path) == expected, "{path} is out of date: run the tests with UPDATE_GOLDENFILES=1");
}

/// Returns whether `names` has the field or one of its parents.
fn is_covered(field: &str, names: &[&str]) -> bool {
    names
        .iter()
        .any(|name| field.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.')))
}

/// Returns whether Rust code has a test with this name.
fn has_test(code: &str, name: &str) -> bool {
    code.split_once(&format!("fn {name}(")).is_some_and(|(before, _)| {
        let mut attributes =
            before.rsplit('\n').skip(1).map(str::trim).take_while(|line| line.starts_with("#["));
        attributes.any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
    })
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

/// `tests/e2e` runs the commands in the manifest's comment.
#[test]
fn secure_example_has_the_commands_of_its_manifest() {
    let manifest = source("manifests/ensemble-secure.yaml");
    let commands = Vec::from_iter(manifest.lines().filter_map(|line| line.strip_prefix("#   ")));
    let block = format!("```sh\n{}\n```", commands.join("\n"));
    assert!(source("docs/kubernetes/access.md").contains(&block), "the page lacks {block}");
}

#[test]
fn reference_is_generated_from_the_crd() {
    assert_generated("docs/reference/crd.md", &reference());
}

#[test]
fn table_of_changes_covers_every_spec_field() {
    let page = Page::read("docs/reference/ensemble-rules.md");
    let table = page.text.lines().skip_while(|line| !line.starts_with("| A change |"));
    let names: Vec<&str> = table.take_while(|line| line.starts_with('|')).flat_map(quoted).collect();
    let spec = schema("ensembles", "spec");
    let all = fields(&spec, "");
    assert!(all.len() > 100, "{} fields", all.len());

    let unknown: Vec<_> = names.iter().filter(|name| all.iter().all(|(path, _)| path != *name)).collect();
    assert!(unknown.is_empty(), "not in the CRD: {unknown:?}");

    let leaves = all.iter().filter(|(path, field)| fields(field, path).is_empty());
    let missing: Vec<_> = leaves.map(|(path, _)| path).filter(|path| !is_covered(path, &names)).collect();
    assert!(missing.is_empty(), "not in {}: {missing:?}", page.path);
}

#[test]
fn tests_of_the_guarantees_exist() {
    let page = Page::read("docs/develop/guarantees.md");
    let comments = page.text.lines().filter_map(|line| line.split_once(" <!-- ")?.1.strip_suffix(" -->"));
    let names: Vec<&str> = comments.collect();
    assert!(names.len() > 15, "{names:?}");

    let paths = ["src", "tests/it", "tests/sim"].into_iter().flat_map(|folder| files(folder, ".rs"));
    let sources: Vec<String> = paths.map(|path| source(&path)).collect();
    let missing: Vec<_> =
        names.iter().filter(|name| !sources.iter().any(|code| has_test(code, name))).collect();
    assert!(missing.is_empty(), "no such tests: {missing:?}");
}

#[test]
fn code_map_has_every_crate_with_its_dependencies() {
    let page = Page::read("docs/internals/architecture.md");
    let table = page.text.lines().skip_while(|line| !line.starts_with("| Crate |")).skip(2);
    let rows = table.take_while(|line| line.starts_with('|'));
    let documented: BTreeMap<String, BTreeSet<String>> = rows
        .map(|row| (quoted(cell(row, 0)).collect(), quoted(cell(row, 2)).map(str::to_owned).collect()))
        .collect();

    let dependencies = |manifest: &String| {
        let text = source(manifest);
        let section = text.lines().skip_while(|line| *line != "[dependencies]").skip(1);
        let own = section
            .take_while(|line| !line.starts_with('['))
            .filter_map(|line| line.strip_prefix("quorate-"));
        let names = own.map(|line| line.chars().take_while(char::is_ascii_lowercase).collect()).collect();
        (manifest.split('/').nth(1).unwrap().to_owned(), names)
    };
    assert_eq!(documented, files("src", "/Cargo.toml").iter().map(dependencies).collect());

    // Users of the recipes build no part of the server.
    let mut pending = vec!["recipes"];
    while let Some(name) = pending.pop() {
        assert!(!["core", "zab"].contains(&name), "recipes depends on {name}");
        pending.extend(documented[name].iter().map(String::as_str));
    }
}

#[test]
fn source_files_in_the_internals_exist() {
    let pages: Vec<Page> = files("docs/internals", ".md").iter().map(|path| Page::read(path)).collect();
    let named = pages.iter().flat_map(Page::lines).filter(|line| line.block.is_none());
    let named: Vec<&str> =
        named.flat_map(|line| quoted(line.text)).filter(|word| word.ends_with(".rs")).collect();
    assert!(named.len() > 50, "{named:?}");

    // Each page says from which of these folders its paths start.
    let exists =
        |path: &str| ["", "src/", "tests/sim/"].iter().any(|start| in_project(start).join(path).exists());
    let missing: Vec<_> = named.iter().filter(|path| !exists(path)).collect();
    assert!(missing.is_empty(), "no such files: {missing:?}");
}

#[cfg(feature = "operator")]
#[test]
fn every_status_condition_is_documented() {
    let types = quorate_operator::crd::ConditionType::ALL.iter().map(|kind| kind.name());
    let page = Page::read("docs/kubernetes/conditions.md");
    // Some reasons have the name of a condition, and rows in which they follow other names.
    let has_own_row = |kind: &str| page.rows().any(|row| cell(row, 0) == format!("`{kind}`"));
    let missing: Vec<_> = types.filter(|kind| !has_own_row(kind)).collect();
    assert_eq!(missing, Vec::<&str>::new());
}

#[test]
fn troubleshooting_has_an_entry_for_each_condition_in_the_order_of_the_codes() {
    let text = source("docs/operate/troubleshooting.md");
    let (_, entries) = text.split_once("\n## Conditions\n").unwrap();
    let headings: Vec<&str> = entries.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    assert_eq!(headings, Vec::from_iter(ConditionCode::ALL.iter().map(ConditionCode::name)));
}

#[test]
fn every_exit_code_is_documented() {
    let text = source("src/server/exit.rs");
    let code = text.split("#[cfg(test)]").next().unwrap();
    let numbers = code.lines().filter_map(|line| {
        let value = line.split_once("=> ").or_else(|| line.split_once("u8 = "))?.1;
        value.trim_end_matches([',', ';']).parse::<u8>().ok()
    });
    let mut codes: BTreeSet<u8> = numbers.collect();
    assert!(codes.len() >= 11, "{codes:?}");
    codes.insert(0);
    let page = Page::read("docs/operate/monitoring.md");
    codes.retain(|code| !page.rows().any(|row| cell(row, 0) == code.to_string()));
    assert_eq!(codes, BTreeSet::new());
}

#[test]
fn functions_named_in_the_architecture_page_exist() {
    let page = Page::read("docs/internals/architecture.md");
    let steps: Vec<&str> =
        page.rows().filter(|row| cell(row, 0).ends_with(".rs`") && !cell(row, 2).is_empty()).collect();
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
fn doc_checks_detect_broken_links_and_unknown_arguments() {
    let text = "# A page\n[a](none.md) [b](#a-page) [c](#gone) [d](wrong.md#a-page)\n```sh\nquorate lag # x\n\
                sudo -u quorate quorate log cut --at 1 \\\n  --after 1 | quorate --none && helm install quorate --x\n\
                quorate --context a du / --top 1 --name b; quorate --server a lock /a -- job --own\n```\n";
    let pages = [Page { path: "docs/wrong.md".to_owned(), text: text.to_owned() }];
    assert_eq!(broken_links(&pages), ["docs/wrong.md:2: none.md", "docs/wrong.md:2: #gone"]);
    let unknown =
        ["4: quorate lag", "5: quorate log cut --at", "5: quorate --none", "7: quorate shell --name"];
    assert_eq!(unknown_arguments(&pages), unknown.map(|line| format!("docs/wrong.md:{line}")));
    assert_eq!(resolve(&pages[0], "../src/../README.md#a"), ("README.md".to_owned(), "a"));
    assert!(is_covered("a", &["a"]) && is_covered("a.b", &["a"]) && !is_covered("ab", &["a", "ab.c"]));
    let code = "#[test]\nfn a() {}\nfn b() {}\n    #[tokio::test]\n    async fn d() {}\n";
    assert!(has_test(code, "a") && has_test(code, "d") && !has_test(code, "b") && !has_test(code, "c"));
}
