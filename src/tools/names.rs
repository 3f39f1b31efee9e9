//! The names of nodes in listings.
//!
//! Invariants:
//! * two names never look alike because of a character that cannot be seen.
//!
//! See also: the same rules for the console (`page/format.js`).

use std::sync::LazyLock;

use regex::Regex;

/// The scripts that join letters, or keep them apart, by U+200D and U+200C.
const JOINING_SCRIPTS: &str = r"[\p{scx=Arab}\p{scx=Syrc}\p{scx=Nkoo}\p{scx=Mong}\p{scx=Deva}\p{scx=Beng}\p{scx=Guru}\p{scx=Gujr}\p{scx=Orya}\p{scx=Taml}\p{scx=Telu}\p{scx=Knda}\p{scx=Mlym}\p{scx=Sinh}\p{scx=Mymr}\p{scx=Khmr}]";

static INVISIBLE: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^[\p{Default_Ignorable_Code_Point}\p{White_Space}\p{Cc}]"));

/// Matches from the predecessor of a joiner or a variation selector that an emoji or a script needs.
static NEEDED: LazyLock<Regex> = LazyLock::new(|| {
    let (emoji, script, joiner) = (r"\p{Extended_Pictographic}", JOINING_SCRIPTS, r"[\x{200c}\x{200d}]");
    let sequences = [
        format!(r"{emoji}[\x{{fe0e}}\x{{fe0f}}]"),
        r"[0-9#*]\x{fe0f}\x{20e3}".to_owned(),
        format!(r"[{emoji}\p{{Emoji_Modifier}}\x{{fe0f}}]\x{{200d}}{emoji}"),
        format!(r"{script}{joiner}{script}"),
        format!(r"[{script}&&\p{{Mn}}]{joiner}"),
    ];
    compile(&format!("^(?:{})", sequences.join("|")))
});

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Returns a name or a path with escapes for backslashes, invisible characters, unusual spaces, and the spaces at either
/// end of a name.
pub fn escaped(path: &str) -> String {
    let mut text = String::with_capacity(path.len());
    for name in path.split_inclusive('/') {
        let inner = name.len() - name.trim_start_matches(' ').len()..name.trim_end_matches([' ', '/']).len();
        let mut previous = None;
        for (at, char) in name.char_indices() {
            let is_hidden = match char {
                ' ' => !inner.contains(&at),
                _ if char.is_ascii() => char == '\\' || char.is_control(),
                _ => {
                    INVISIBLE.is_match(&name[at..]) && previous.is_none_or(|at| !NEEDED.is_match(&name[at..]))
                }
            };
            match char {
                ' ' if is_hidden => text.extend(char.escape_unicode()),
                _ if is_hidden => text.extend(char.escape_default()),
                _ => text.push(char),
            }
            previous = Some(at);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_and_backslashes_are_escaped() {
        for char in
            "\u{200b}\u{200c}\u{200d}\u{34f}\u{180e}\u{3164}\u{fe0f}\u{a0}\u{2003}\u{e0041}\u{202e} ".chars()
        {
            let escape = char.escape_unicode();
            assert_eq!(
                escaped(&format!("/admin{char}/{char}a{char}")),
                format!("/admin{escape}/{escape}a{escape}")
            );
        }
        assert_eq!(escaped("ad\u{200d}min\n"), r"ad\u{200d}min\n");
        assert_eq!(escaped(r"\u{200b}"), r"\\u{200b}");
    }

    #[test]
    fn emoji_and_scripts_keep_their_joiners() {
        let family = "👨\u{200d}👩\u{200d}👧";
        let others = [
            "👩🏽\u{200d}💻",
            "❤\u{fe0f}\u{200d}🔥",
            "1\u{fe0f}\u{20e3}",
            "می\u{200c}خواهم",
            "ന്\u{200d}",
            "/a b/é",
        ];
        for name in [family].into_iter().chain(others) {
            assert_eq!(escaped(name), name);
        }
    }
}
