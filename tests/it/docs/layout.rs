//! Checks the number and the names of the pages, and the places that name one.

use std::collections::BTreeSet;
use std::fs;

use super::{Page, files, in_project, links, resolve};

const MAX_PAGES_FOR_USERS: usize = 55;
const GENERATED: [&str; 3] = ["commands.md", "configuration.md", "crd.md"];

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn is_for_developers(path: &str) -> bool {
    path.starts_with("docs/internals/") || path == "docs/contributing.md"
}

/// Returns the paths such as `docs/start.md` in a text.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-_".contains(c));
    let paths = words.filter_map(|word| word.find("docs/").map(|at| word[at..].trim_end_matches('.')));
    paths.filter(|path| path.ends_with(".md"))
}

#[test]
fn users_have_few_pages_with_distinct_names() {
    let mut paths = files("docs", ".md");
    paths.retain(|path| !is_for_developers(path));
    let names: BTreeSet<&str> = paths.iter().map(|path| file_name(path)).collect();
    assert_eq!(names.len(), paths.len(), "two pages have one name: {paths:?}");

    let written = names.iter().filter(|name| !GENERATED.contains(name)).count();
    assert!(written <= MAX_PAGES_FOR_USERS, "{written} pages");
}

#[test]
fn every_page_is_in_its_index() {
    for path in files("docs", ".md") {
        let index =
            Page::read(if is_for_developers(&path) { "docs/internals/README.md" } else { "docs/README.md" });
        let is_listed = links(&index).iter().any(|(_, link)| resolve(&index, link).0 == path);
        assert!(is_listed || path == index.path, "{} lacks {path}", index.path);
    }
}

#[test]
fn pages_that_the_program_and_the_charts_name_exist() {
    let mut named = BTreeSet::new();
    for path in ["src", "charts", "crds", "manifests"].into_iter().flat_map(|folder| files(folder, "")) {
        let text = String::from_utf8_lossy(&fs::read(in_project(&path)).unwrap()).into_owned();
        named.extend(named_pages(&text).map(|page| (page.to_owned(), path.clone())));
    }
    assert!(named.iter().any(|(_, path)| path.starts_with("charts/")), "{named:?}");

    named.retain(|(page, _)| !in_project(page).exists());
    assert_eq!(named, BTreeSet::new());
}
