//! How ZooKeeper parses the settings that it reads as Java system properties.

/// The treatment of a value that is neither a decimal number within its range nor `true` or `false`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JavaParser {
    /// Refused: ZooKeeper exits with such a value, or the key is Quorate's own.
    Strict,
    /// `Integer.getInteger`: accepts hexadecimal and octal numbers; anything else means the default.
    Int,
    /// `Long.getLong`: like `Int`, for 64 bits.
    Long,
    /// `parseInt`, `parseLong` or `parseDouble`: an invalid number means the default.
    Decimal,
    /// `Boolean.getBoolean` or `Boolean.parseBoolean`: anything but `true` means false.
    Flag,
    /// Parsed like `Flag` by ZooKeeper, for a key that enables a protection: a value that may be meant as yes is
    /// refused.
    SecurityFlag,
}

/// Values that mean no, besides `false`.
const NO: [&str; 4] = ["", "no", "off", "0"];

impl JavaParser {
    /// Parses a switch; `None` if the value is refused.
    pub fn flag(self, text: &str) -> Option<bool> {
        // Java reads any other text as false. That is refused for a key that enables a protection, unless the text
        // clearly means no.
        let text = text.to_ascii_lowercase();
        text.parse().ok().or(match self {
            JavaParser::Flag => Some(false),
            JavaParser::SecurityFlag => NO.contains(&text.as_str()).then_some(false),
            JavaParser::Strict | JavaParser::Int | JavaParser::Long | JavaParser::Decimal => None,
        })
    }

    /// Parses a number as `Double.parseDouble` does; `None` also for infinity and NaN.
    pub fn real(text: &str) -> Option<f64> {
        let number = text.trim_end_matches(['d', 'D', 'f', 'F']);
        let has_one_suffix = text.len() - number.len() <= 1;
        number.parse().ok().filter(|number: &f64| has_one_suffix && number.is_finite())
    }

    /// Parses a decimal number; `None` if Java would read it as octal.
    pub fn decimal(self, text: &str) -> Option<i128> {
        let digits = text.trim_start_matches(['+', '-']);
        let is_octal =
            matches!(self, JavaParser::Int | JavaParser::Long) && digits.len() > 1 && digits.starts_with('0');
        text.parse().ok().filter(|_| !is_octal)
    }

    /// Parses a number as Java does; `None` if Java refuses it.
    pub fn number(self, text: &str) -> Option<i128> {
        match self {
            JavaParser::Int => decode(text).filter(|number| i32::try_from(*number).is_ok()),
            JavaParser::Long => decode(text).filter(|number| i64::try_from(*number).is_ok()),
            JavaParser::Strict | JavaParser::Decimal | JavaParser::Flag | JavaParser::SecurityFlag => {
                text.parse().ok()
            }
        }
    }
}

/// Parses as `Long.decode` does: a sign, then `0x` or `#` for a hexadecimal number, or 0 for an octal one.
fn decode(text: &str) -> Option<i128> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };

    let hexadecimal = ["0x", "0X", "#"].iter().find_map(|prefix| digits.strip_prefix(prefix));
    let (digits, radix) = match (hexadecimal, digits.strip_prefix('0')) {
        (Some(digits), _) => (digits, 16),
        (None, Some(digits)) if !digits.is_empty() => (digits, 8),
        (None, _) => (digits, 10),
    };

    // `from_str_radix` would accept a second sign, which Java refuses.
    let number = i128::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with(['+', '-']))?;
    Some(if is_negative { -number } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_decoded_as_java_does() {
        for (text, int, long) in [
            ("12", Some(12), Some(12)),
            ("+12", Some(12), Some(12)),
            ("-0x10", Some(-16), Some(-16)),
            ("#ff", Some(255), Some(255)),
            ("010", Some(8), Some(8)),
            ("0", Some(0), Some(0)),
            ("0x80000000", None, Some(0x8000_0000)),
            ("0x8000000000000000", None, None),
            ("08", None, None),
            ("0x", None, None),
            ("0x-1", None, None),
            ("1 000", None, None),
            ("64M", None, None),
            ("", None, None),
        ] {
            assert_eq!(
                (JavaParser::Int.number(text), JavaParser::Long.number(text)),
                (int, long),
                "{text:?}"
            );
        }
        assert_eq!(
            ["010", "0x10", "1s"].map(|text| JavaParser::Decimal.number(text)),
            [Some(10), None, None]
        );
    }
}
