//! Phrases that made texts hard to understand, and must not come back.
//!
//! In: a file. Out: a violation for each refused phrase.
//!
//! Invariants:
//! * a phrase inside a longer word is allowed.
//!
//! See also: the words to use instead (the glossary in `docs/internals/style.md`).

use super::source::{Source, Violation};

const REFUSED_PHRASES: &[&str] = &[
    "somebody",
    "whoever",
    "anew",
    "who asked",
    "what is asked for",
    "gets level",
    "is level",
    "are level",
    "brought level",
    "not level",
    "is told",
    "was told",
    "are told",
    "hears of",
    "farewell",
    "patience",
    "mended",
    "turned away",
    "made again",
    "the good one",
    "of use",
    "is looked",
    "so many",
    "so much",
    "for people",
    "there is nothing to",
];
pub fn phrases(source: &Source, found: &mut Vec<Violation>) {
    if !["rs", "md", "yaml", "patch", "tpl"].iter().any(|end| source.path.ends_with(&format!(".{end}"))) {
        return;
    }
    for (at, line) in source.text.lines().enumerate() {
        let line = line.to_lowercase();
        let is_refused = |phrase: &&&str| {
            let is_inside_word = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric());
            line.match_indices(**phrase).any(|(start, _)| {
                let (before, after) = (&line[..start], &line[start + phrase.len()..]);
                !is_inside_word(before.chars().next_back()) && !is_inside_word(after.chars().next())
            })
        };
        for phrase in REFUSED_PHRASES.iter().filter(is_refused) {
            found.push(source.violation(at + 1, format!("{phrase:?} is not the field's language")));
        }
    }
}
