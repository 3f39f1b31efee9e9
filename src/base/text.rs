//! Texts and numbers as people read them in a terminal.

/// Returns the text of a file without the byte order mark that editors on Windows put before it.
pub fn without_bom(mut text: String) -> String {
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    text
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

    #[test]
    fn digits_are_in_groups_of_three_from_the_right() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(with_commas), ["0", "999", "1,000", "1,234,567"]);
    }
}
