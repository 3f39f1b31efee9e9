//! Guesses from the spelling of a key, which may be unknown.

use quorate_base::settings::{self, ignored};

/// Returns whether the key's value is a secret, which must not appear in messages.
pub(super) fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    // Names of files and algorithms, and switches, are not secret.
    let is_about_one = ["passw", "digest", "secret"].iter().any(|part| key.contains(part));
    let is_harmless = ["file", "path", "enabled", "alg"].iter().any(|end| key.ends_with(end));
    is_about_one && !is_harmless || key.ends_with("token")
}

/// Returns the known key that an unknown one resembles most, or `None` if it resembles none.
pub(super) fn nearest(key: &str) -> Option<&'static str> {
    let known = settings::all().flat_map(|key| key.names()).chain(ignored::all().map(|(name, _)| name));
    let known = known.filter(|name| !name.ends_with('.'));

    // Allow one edit for every four letters, and at most four.
    let limit = (key.len() / 4).clamp(1, 4);
    // A large difference in length alone rules a key out, which saves most comparisons.
    let length = key.chars().count();
    let known = known.filter(|name| name.len().abs_diff(length) <= limit);
    let near = known.map(|name| (distance(key, name), name)).filter(|(distance, _)| *distance <= limit);
    // Of equally near keys, prefer one that only lacks its end.
    near.min_by_key(|&(distance, name)| (distance, !name.starts_with(key), name)).map(|(_, name)| name)
}

/// Returns the edit distance (Levenshtein) of two keys, ignoring case.
fn distance(a: &str, b: &str) -> usize {
    strsim::levenshtein(&a.to_lowercase(), &b.to_lowercase())
}
