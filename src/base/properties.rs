//! A parser for Java properties, the format of `zoo.cfg`, dynamic files and memberships.
//!
//! Invariants:
//! * the result is that of Java's `Properties.load`, except that keys and values are trimmed.
//!
//! See also: interpreting keys (`config`, `ensemble_config`).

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

/// Decodes a file: UTF-8, or UTF-16 as saved by editors on Windows, without the byte-order mark. Any other bytes are
/// read as Latin-1, as in Java.
pub fn decode_text(mut bytes: Vec<u8>) -> String {
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, ..] => drop(bytes.drain(..3)),
        [0xff, 0xfe, rest @ ..] => return utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => return utf_16(rest, u16::from_be_bytes),
        // Without a byte-order mark, the position of the first character's zero byte shows the byte order.
        [1..=0xff, 0, ..] => return utf_16(&bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => return utf_16(&bytes, u16::from_be_bytes),
        _ => {}
    }
    String::from_utf8(bytes)
        .unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect())
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (pairs, _) = bytes.as_chunks();
    let units = pairs.iter().map(|pair| unit(*pair));
    char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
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
        if first.is_empty() || first.starts_with(['#', '!']) {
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
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }

        match chars.next() {
            None => {}
            Some('t') => out.push('\t'),
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('f') => out.push('\u{c}'),
            Some('u') => {
                let digits: String = chars.by_ref().take(4).collect();
                if digits.len() != 4 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return None;
                }
                let unit = u32::from_str_radix(&digits, 16).ok()?;
                out.push(char::from_u32(unit).unwrap_or('\u{fffd}')); // an unpaired surrogate is not a character
            }
            Some(other) => out.push(other),
        }
    }
    Some(out)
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
        assert_eq!(["é".as_bytes(), b"\xe9"].map(|bytes| decode_text(bytes.to_vec())), ["é", "é"]);
    }

    #[test]
    fn common_editor_encodings_are_decoded() {
        let text = "dataDir=/d\r\n# é\nclientPort=1\n";
        let of_units = |turn: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(turn).collect::<Vec<u8>>();
        let (little, big) = (of_units(u16::to_le_bytes), of_units(u16::to_be_bytes));
        let marked = |mark: &[u8], bytes: &[u8]| [mark, bytes].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
            marked(&[0xff, 0xfe], &little),
            marked(&[0xfe, 0xff], &big),
            little,
            big,
        ] {
            assert_eq!(decode_text(bytes.clone()), text, "{bytes:x?}");
        }
        assert_eq!(decode_text(Vec::new()), "");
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
