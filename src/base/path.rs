//! Validates paths of znodes.
//!
//! Invariants:
//! * the rules are those of ZooKeeper's full validation.
//!
//! See also: the weaker checks of create and delete before the lookup of the parent (`replica::prepare`).

/// Why a path is invalid.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("{path:?} is not a path: {reason}")]
pub struct PathError {
    pub path: String,
    pub reason: &'static str,
}

/// Validates a path with all of ZooKeeper's rules: absolute, no trailing `/`, no empty or relative component, no
/// forbidden character.
pub fn validate(path: &str) -> Result<(), PathError> {
    let invalid = |reason| Err(PathError { path: path.to_owned(), reason });
    if path == "/" || is_plain(path.as_bytes()) {
        return Ok(());
    }

    let Some(rest) = path.strip_prefix('/') else { return invalid("it must start with /") };
    if path.ends_with('/') {
        return invalid("it must not end with /");
    }
    for name in rest.split('/') {
        match name {
            "" => return invalid("it has an empty component"),
            "." | ".." => return invalid("it has a relative component"),
            _ if name.chars().any(is_forbidden) => return invalid("it has a forbidden character"),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the parent of a valid path. The parent of the root is the root.
pub fn parent_of(path: &str) -> &str {
    match last_slash(path) {
        None | Some(0) => "/",
        Some(end) => &path[..end],
    }
}

/// Returns the position of the last `/`. This is a simple loop because names are short: search functions that are
/// optimized for long texts take several times as long.
pub fn last_slash(path: &str) -> Option<usize> {
    path.bytes().rposition(|byte| byte == b'/')
}

/// Returns whether a path is valid by a quick check, which accepts most valid paths: those with only printable ASCII,
/// and without a component that is empty or begins with a dot.
fn is_plain(path: &[u8]) -> bool {
    let mut before = 0;
    path.starts_with(b"/")
        && path.iter().all(|byte| {
            let is_fine = matches!(byte, b' '..=b'~') && (before != b'/' || !matches!(byte, b'/' | b'.'));
            before = *byte;
            is_fine
        })
        && before != b'/'
}

/// Returns whether ZooKeeper rejects a character in a path. Those outside the basic plane are surrogates in Java, which
/// it rejects, too.
pub fn is_forbidden(c: char) -> bool {
    matches!(c, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Behaviour 74: a path may have spaces and most of Unicode, but no control characters, private-use
    /// characters or characters above U+FFFF.
    #[test]
    fn path_is_absolute_without_empty_or_relative_components() {
        for path in ["/", "/a", "/a/b", "/...", "/.a", "/a.", "/..a", "/a b", "/é"] {
            assert!(validate(path).is_ok(), "{path}");
        }
        for path in ["", "a", "/a/", "//", "/a//b", "/.", "/a/..", "/\0", "/\u{1}", "/\u{e000}", "/\u{1f600}"]
        {
            assert!(validate(path).is_err(), "{path}");
        }
    }
}
