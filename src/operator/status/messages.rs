//! Messages that quote other programs: errors of the API server, owners of foreign objects, the last log lines of a server.
//!
//! Invariants:
//! * a quoted text is one line without control characters;
//! * a list that is cut off ends with the number of omitted entries.
//!
//! See also: the conditions that contain the messages (`conditions`).

use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::{ObservedState, PodSummary};
use crate::plan::{EnsembleView, failure_reason, identity};
use crate::render::{ENSEMBLE, PolicyKind, identity_name, is_optional};

/// Maximum length of a quoted text, in characters. The note of an event is limited to 1,024 bytes.
const QUOTE_CHARS_MAX: usize = 400;
/// Maximum number of entries of a list.
const ENTRIES_MAX: usize = 5;

/// Returns a message about foreign objects under names that the operator needs, with the remedy; `None` if there are none.
pub(super) fn foreign_objects(view: &EnsembleView<'_>) -> Option<String> {
    let entry = |(key, owner): (&ObjectKey, &String)| format!("{key} belongs to {}", head(owner));
    let has_policy = PolicyKind::of(view.desired, &view.identity).is_some();
    let is_needed =
        |key: &ObjectKey| !is_optional(key) && (has_policy || key.kind != ObjectKind::NetworkPolicy);
    let needed: Vec<String> =
        view.observed.foreign.iter().filter(|(key, _)| is_needed(key)).map(entry).collect();
    let objects = list(needed.into_iter())?;
    Some(format!(
        "{objects}; the operator does not change them. If they are part of this ensemble, for example after a restore, label \
         them with {ENSEMBLE}={}; otherwise delete or rename them, or create the ensemble under another name",
        view.desired.name
    ))
}

/// Returns a message if disks and identity were copied from another ensemble, with the command that separates the copy.
pub(super) fn copied_identity(view: &EnsembleView<'_>) -> Option<String> {
    let (original, name) = (identity::original(view.desired, view.observed)?, &view.desired.name);
    Some(format!(
        "Secret {} belongs to the ensemble {original}: no member is started, as it would join that ensemble. If the disks are a \
         copy, give this ensemble an identity and addresses of its own: kubectl annotate -n {} ens/{name} \
         quorate.dev/copy-of={original}",
        identity_name(view.desired),
        view.desired.namespace
    ))
}

/// Returns the errors of the API server, in its own words; `None` if there are none.
pub(super) fn refusals(observed: &ObservedState) -> Option<String> {
    list(observed.refusals.iter().map(|refusal| head(refusal)))
}

/// Returns why a pod has failed, with the last log lines of its server; `None` if it has not.
pub(super) fn fault(view: &EnsembleView<'_>, pod: &PodSummary) -> Option<String> {
    failure_reason(view, pod).map(|why| with_last_lines(head(&why), pod))
}

/// Appends the last log lines of a pod's server to a message, unless it was OOM-killed, which leaves no trace in its log.
pub(super) fn with_last_lines(text: String, pod: &PodSummary) -> String {
    if pod.last_lines.trim().is_empty() || pod.oom_kill.is_some() {
        return text;
    }
    format!("{text}; last log lines: {}", tail(&pod.last_lines))
}

/// Joins as many entries as fit into a message; `None` if there are none.
pub(crate) fn list(mut entries: impl Iterator<Item = String>) -> Option<String> {
    let text = entries.by_ref().take(ENTRIES_MAX).collect::<Vec<_>>().join("; ");
    match (text.is_empty(), entries.count()) {
        (true, _) => None,
        (false, 0) => Some(text),
        (false, more) => Some(format!("{text}; and {more} more")),
    }
}

/// Returns the beginning of a text, which has the reason in errors of the API server.
pub(super) fn head(text: &str) -> String {
    let line = one_line(text);
    match line.char_indices().nth(QUOTE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Returns the end of a text, which has the reason in logs.
pub(super) fn tail(text: &str) -> String {
    let line = one_line(text);
    match line.char_indices().rev().nth(QUOTE_CHARS_MAX) {
        Some((begin, first)) => format!("…{}", &line[begin + first.len_utf8()..]),
        None => line,
    }
}

/// Joins the lines with ` | `, and removes control characters, which disables escape sequences.
fn one_line(text: &str) -> String {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join(" | ").replace(char::is_control, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_message_keeps_its_relevant_end() {
        let text = format!("first{}last", "ü".repeat(1_000));
        assert!(head(&text).starts_with("first") && head(&text).ends_with("ü…"));
        assert!(tail(&text).starts_with("…ü") && tail(&text).ends_with("last"));
        assert_eq!(head(&text).chars().count(), QUOTE_CHARS_MAX + 1);
        assert_eq!(tail(&text).chars().count(), QUOTE_CHARS_MAX + 1);
        assert_eq!(head("short"), "short");
    }

    #[test]
    fn control_characters_are_removed() {
        assert_eq!(one_line("\u{1b}[31ma\r\n\n b\u{0}c \n"), "[31ma | bc");
    }
}
