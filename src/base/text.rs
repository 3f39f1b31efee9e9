//! Texts as people write them in files, and texts and numbers as people read them in a terminal.
//!
//! The caller reads the bytes, and adds the name of the file to an error.

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

/// Maximum size of a file with settings, users or a password.
const FILE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a node's data on its way into a tool: 64 times the default of `jute.maxbuffer`.
pub const DATA_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a line, which may hold such data in base64.
pub const LINE_BYTES_MAX: usize = 2 * DATA_BYTES_MAX;
/// Length from which the line of a message loses its middle, and the length of each end that stays.
const MESSAGE_BYTES_MAX: usize = 2_000;
const MESSAGE_END_BYTES: usize = 400;

/// The problem with a line that fails [`is_text`]. It omits the line's content, which may be a password.
pub const NOT_TEXT: &str = "found bytes that are no text; save it as UTF-8";

/// The line, from 1, of bytes that are no text.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
#[error("line {0}: {NOT_TEXT}")]
pub struct NotText(pub usize);

impl From<NotText> for io::Error {
    fn from(error: NotText) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads a file with settings, users or a password: `File::open(path).and_then(text::read)`.
pub fn read(input: impl Read) -> io::Result<Vec<u8>> {
    read_at_most(input, FILE_BYTES_MAX)
}

/// Reads all of `input`, unless it has more than `bytes_max`.
pub fn read_at_most(input: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max { Err(too_large("it", bytes_max)) } else { Ok(bytes) }
}

/// Returns the error for an input that exceeds its limit.
pub fn too_large(subject: &str, bytes_max: usize) -> io::Error {
    io::Error::new(
        io::ErrorKind::FileTooLarge,
        format!("{subject} exceeds the limit of {} MiB", bytes_max >> 20),
    )
}

/// Decodes a text that a person may have written: as its byte order mark says, or else as UTF-8.
///
/// Malformed bytes become NUL, which tells them from a U+FFFD that is meant. The caller skips the comments of its
/// format, and refuses the rest unless it [`is_text`].
pub fn decode(bytes: &[u8]) -> String {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed { mark_malformed(&text) } else { text.into_owned() }
}

/// Like [`decode`], for a stream. Yields each line with its end, and never waits for the next one.
pub fn decode_lines(mut input: impl BufRead) -> impl Iterator<Item = io::Result<String>> {
    let mut decoder = encoding_rs::UTF_8.new_decoder();
    let (mut line, mut is_end) = (String::new(), false);
    let mut complete = Vec::new().into_iter();
    std::iter::from_fn(move || {
        while complete.len() == 0 && !is_end {
            let bytes = match input.fill_buf() {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Some(Err(error)),
            };
            is_end = bytes.is_empty();
            let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len())?);
            let (_, length, is_malformed) = decoder.decode_to_string(bytes, &mut text, is_end);
            input.consume(length);

            let mut lines = Vec::new();
            for part in if is_malformed { mark_malformed(&text) } else { text }.split_inclusive('\n') {
                if line.len() + part.len() > LINE_BYTES_MAX {
                    (is_end, line) = (true, String::new());
                    return Some(Err(too_large("a line", LINE_BYTES_MAX)));
                }
                line += part;
                if line.ends_with('\n') {
                    lines.push(std::mem::take(&mut line));
                }
            }
            complete = lines.into_iter();
        }
        complete.next().or_else(|| (!line.is_empty()).then(|| std::mem::take(&mut line))).map(Ok)
    })
}

fn mark_malformed(text: &str) -> String {
    text.replace(char::REPLACEMENT_CHARACTER, "\0")
}

/// Returns whether a part of a decoded text is free of NUL and of malformed bytes.
pub fn is_text(part: &str) -> bool {
    !part.contains('\0')
}

/// Returns a decoded text with U+FFFD for the bytes that are no text, so that its comments can be shown or written.
pub fn with_placeholders(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

/// Decodes a file without comments: `File::open(path).and_then(text::read).and_then(text::decode_strict)`.
pub fn decode_strict(bytes: impl AsRef<[u8]>) -> io::Result<String> {
    decode_commented(bytes, |_| false)
}

/// Decodes a file in which some lines are comments, and may hold any bytes. `is_comment` gets each line in turn.
pub fn decode_commented(
    bytes: impl AsRef<[u8]>,
    mut is_comment: impl FnMut(&str) -> bool,
) -> io::Result<String> {
    let text = decode(bytes.as_ref());
    match text.lines().position(|line| !is_comment(line.trim_start()) && !is_text(line)) {
        Some(index) => Err(NotText(index + 1).into()),
        None => Ok(with_placeholders(&text)),
    }
}

/// Decodes a file whose first line is a value, such as a password or an id. The other lines are remarks.
pub fn decode_first_line(bytes: impl AsRef<[u8]>) -> io::Result<String> {
    let text = decode(bytes.as_ref());
    let line = text.lines().next().unwrap_or_default();
    if is_text(line) { Ok(line.to_owned()) } else { Err(NotText(1).into()) }
}

/// Returns a text of a user with escapes for the characters that would control a terminal, or reorder a line.
pub fn printable(text: &str) -> String {
    text.chars()
        .map(|char| if is_special(char) { char.escape_default().to_string() } else { char.into() })
        .collect()
}

/// Returns a line of JSON in which these characters are escapes, too. JSON escapes only those below the space.
pub fn printable_json(json: &str) -> String {
    json.chars()
        .map(|char| if is_special(char) { format!("\\u{:04x}", u32::from(char)) } else { char.into() })
        .collect()
}

fn is_special(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns a message whose very long lines lack their middle. Such a line quotes a path, a key or a value.
pub fn shortened(message: &str) -> String {
    let shorten = |line: &'_ str| -> String {
        let start = &line[..line.floor_char_boundary(MESSAGE_END_BYTES)];
        let end = &line[line.ceil_char_boundary(line.len() - MESSAGE_END_BYTES)..];
        format!("{start}[… {} bytes …]{end}", with_commas((line.len() - start.len() - end.len()) as u64))
    };
    let lines = message.split_inclusive('\n');
    lines
        .map(|line| if line.len() > MESSAGE_BYTES_MAX { shorten(line).into() } else { Cow::from(line) })
        .collect()
}

/// Formats a number with a noun whose plural ends in `s`, such as `1 node` or `1,024 nodes`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", with_commas(count as u64), if count == 1 { "" } else { "s" })
}

/// Formats a number in groups of three digits, such as `38,135`.
pub fn with_commas(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf_16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding_of_files_and_streams() {
        let text = "é=\u{fffd}\r\n\n😀\u{a0a}";
        let marked = format!("\u{feff}{text}");
        let (little, big) = (utf_16(&marked, u16::to_le_bytes), utf_16(&marked, u16::to_be_bytes));
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode_strict(bytes).unwrap(), text);
            for capacity in [1, 100] {
                let lines = decode_lines(io::BufReader::with_capacity(capacity, bytes)).map(Result::unwrap);
                assert_eq!(Vec::from_iter(lines), ["é=\u{fffd}\r\n", "\n", "😀\u{a0a}"]);
            }
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_refused_outside_of_comments() {
        let unpaired = [&utf_16("\u{feff}# a\nb", u16::to_le_bytes)[..], b"\x00\xd8"].concat();
        let unmarked = utf_16("# a\nb", u16::to_le_bytes);
        for bytes in [&b"# \xe9\0\ncaf\xe9"[..], b"a\nb\0", &unpaired, &unmarked] {
            let error = decode_commented(bytes, |line| line.starts_with('#')).unwrap_err();
            assert_eq!(error.to_string(), "line 2: found bytes that are no text; save it as UTF-8");
            assert!(!is_text(&decode_lines(bytes).nth(1).unwrap().unwrap()));
        }
        let text = decode_commented(b" # \xe9\0\n\xc3\xa9", |line| line.starts_with('#'));
        assert_eq!(text.unwrap(), " # \u{fffd}\u{fffd}\né");
        assert_eq!(decode_first_line(b"a\r\n\xe9").unwrap(), "a");
        assert!(decode_first_line(b"\xe9\na").is_err());
    }

    #[test]
    fn digits_are_in_groups_of_three_from_the_right() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(with_commas), ["0", "999", "1,000", "1,234,567"]);
    }
}
