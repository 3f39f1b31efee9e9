//! A parser for Java properties, the format of `zoo.cfg`, dynamic files and memberships.
//!
//! Invariants:
//! * the result is that of Java's `Properties.load`, except that keys and values are trimmed, and that Java reads the
//!   bytes of a file as Latin-1.
//!
//! See also: interpreting keys (`config`, `ensemble_config`).

use std::io;

use crate::text;

const COMMENT_MARKS: [char; 2] = ['#', '!'];

/// One `key=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The key, unescaped and trimmed.
    pub key: String,
    /// The value, unescaped and trimmed; empty if there is none.
    pub value: String,
    /// The line on which it begins, from 1.
    pub line: u32,
}

/// An invalid escape sequence.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("line {line}: \\u must be followed by four hexadecimal digits")]
pub struct PropertyError {
    /// The line on which the property begins, from 1.
    pub line: u32,
}

/// Decodes a file, whose comments may hold any bytes.
pub fn decode(bytes: impl AsRef<[u8]>) -> io::Result<String> {
    let (text, mut is_continued) = (text::decode(bytes.as_ref()), false);
    for (line, number) in lines(&text).zip(1u32..) {
        let is_comment = !is_continued && line.trim_start_matches(is_blank).starts_with(COMMENT_MARKS);
        if !is_comment && !text::is_text(line) {
            // Saving the file as UTF-8 would change its meaning for ZooKeeper.
            let problem = format!(
                "line {number}: found bytes that are no text; save the file as ASCII, and write any other character \
                 as \\uXXXX, such as \\u00e9 for é"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        is_continued = !is_comment && ends_open(line);
    }
    Ok(text::with_placeholders(&text))
}

/// Returns the lines of a text. As in Java, a carriage return also ends a line.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

/// Parses all properties of a text. A key may occur more than once.
pub fn parse(text: &str) -> Result<Vec<Property>, PropertyError> {
    let mut properties = Vec::new();
    let mut lines = lines(text).zip(1u32..);
    while let Some((first, line)) = lines.next() {
        let first = first.trim_start_matches(is_blank);
        if first.is_empty() || first.starts_with(COMMENT_MARKS) {
            continue;
        }

        // A backslash at the end joins the next line, without its leading blanks. A comment is never continued.
        let mut logical = first.to_owned();
        while ends_open(&logical) {
            logical.pop();
            let Some((next, _)) = lines.next() else { break };
            logical.push_str(next.trim_start_matches(is_blank));
        }
        properties.push(split(&logical, line)?);
    }
    Ok(properties)
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

/// Returns whether the line ends with an odd number of backslashes, and so continues on the next one.
pub(crate) fn ends_open(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits a line into key and value, at the first blank, `=` or `:` that is not escaped.
fn split(logical: &str, line: u32) -> Result<Property, PropertyError> {
    let mut escaped = false;
    let end = logical.find(|c: char| {
        let ends = !escaped && (is_blank(c) || c == '=' || c == ':');
        escaped = !escaped && c == '\\';
        ends
    });

    // Blanks may surround the separator, or take its place.
    let (key, rest) = logical.split_at(end.unwrap_or(logical.len()));
    let rest = rest.trim_start_matches(is_blank);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);

    let unescaped = |text| unescape(text).ok_or(PropertyError { line });
    let key = unescaped(key)?.trim().to_owned();
    let value = unescaped(rest.trim_start_matches(is_blank))?.trim().to_owned();
    Ok(Property { key, value, line })
}

fn unescape(text: &str) -> Option<String> {
    // An escape is a unit of UTF-16, so a character beyond U+FFFF takes two.
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let plain = match c {
            '\\' => match chars.next() {
                None => break,
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    if digits.len() != 4 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                        return None;
                    }
                    units.push(u16::from_str_radix(&digits, 16).ok()?);
                    continue;
                }
                Some(other) => other,
            },
            c => c,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String, u32)> {
        let properties = parse(text).expect("text without bad escapes");
        properties.into_iter().map(|property| (property.key, property.value, property.line)).collect()
    }

    #[test]
    fn keys_and_values_are_split_as_java_does() {
        let text = "# c\n! c\n\na=1\n b : 2 \nc 3\nd=\\\n   4\\\n   5\ne\nf\\=g=h=i\n\\u0041=\\t\\\\x\nserver.1=h:1:2;3";
        let expected = [
            ("a", "1", 4),
            ("b", "2", 5),
            ("c", "3", 6),
            ("d", "45", 7),
            ("e", "", 10),
            ("f=g", "h=i", 11),
            ("A", "\\x", 12),
            ("server.1", "h:1:2;3", 13),
        ];
        let expected: Vec<_> =
            expected.map(|(key, value, line)| (key.to_owned(), value.to_owned(), line)).into();
        assert_eq!(pairs(text), expected);
    }

    #[test]
    fn line_continuations_and_escapes_follow_java() {
        let pair = |key: &str, value: &str, line| (key.to_owned(), value.to_owned(), line);
        assert_eq!(pairs("a=1\rb=2\r\nc=\\\r3\r"), [pair("a", "1", 1), pair("b", "2", 2), pair("c", "3", 3)]);
        assert_eq!(pairs(r"a=\ud83d\ude00\u00e9é\ud83d"), [pair("a", "😀éé\u{fffd}", 1)]);
    }

    #[test]
    fn bytes_that_are_no_text_are_harmless_only_in_comments() {
        let text = decode(b"#\0\n ! \xe4\\\r# \xe4\na=\xc3\xa9").unwrap();
        assert_eq!(pairs(&text), [("a".to_owned(), "é".to_owned(), 4)]);
        for bytes in [&b"# a\rb=secret\xe9"[..], b"a=\\\n#secret\xe9", b"a=1\r\n\0"] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with("line 2:") && error.contains(r"\uXXXX") && !error.contains("secret"));
        }
    }

    #[test]
    fn invalid_escape_is_reported() {
        assert_eq!(parse("a=1\nb=\\u00z1"), Err(PropertyError { line: 2 }));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in ".*") {
            let _ = parse(&text);
        }
    }
}
