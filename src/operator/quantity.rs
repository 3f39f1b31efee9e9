//! Parses Kubernetes quantities, such as `500m`, `1Gi`, `10G` and `1e3`.
//!
//! Invariants:
//! * texts of the same amount give the same number, since the API server may store another text than was sent;
//! * a text is valid exactly if it matches [`PATTERN`].
//!
//! See also: comparing objects (`object`), the schema of quantities (`crd`).

/// Regular expression of the quantities that the API server accepts, without negative ones.
pub const PATTERN: &str = r"^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$";

pub const ONE: i128 = 1_000_000_000;

/// Returns the amount in billionths; `None` for an invalid text. Amounts beyond the range saturate.
pub fn parse(text: &str) -> Option<i128> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (digits, suffix) = text.split_at(end);
    let unit = unit(suffix)?;

    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = |part: &str| part.chars().all(|c| c.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !is_number(whole) || !is_number(fraction) {
        return None;
    }

    // Digits beyond the ninth of a fraction are dropped, which keeps the power of ten in range.
    let number = |part: &str| if part.is_empty() { 0 } else { part.parse::<i128>().unwrap_or(i128::MAX) };
    let fraction = &fraction[..fraction.len().min(9)];
    let below = number(fraction).saturating_mul(unit) / 10i128.pow(fraction.len() as u32);
    Some(number(whole).saturating_mul(unit).saturating_add(below))
}

/// Returns the factor of a suffix, in billionths.
fn unit(suffix: &str) -> Option<i128> {
    let decimal = |exponent: i32| match exponent {
        0.. => ONE.saturating_mul(10i128.saturating_pow(exponent.unsigned_abs())),
        _ => ONE / 10i128.saturating_pow(exponent.unsigned_abs()),
    };

    Some(match suffix {
        "n" => decimal(-9),
        "u" => decimal(-6),
        "m" => decimal(-3),
        "" => ONE,
        "k" => decimal(3),
        "M" => decimal(6),
        "G" => decimal(9),
        "T" => decimal(12),
        "P" => decimal(15),
        "E" => decimal(18),
        "Ki" => ONE << 10,
        "Mi" => ONE << 20,
        "Gi" => ONE << 30,
        "Ti" => ONE << 40,
        "Pi" => ONE << 50,
        "Ei" => ONE << 60,
        _ => {
            let exponent = suffix.strip_prefix(['e', 'E'])?;
            let digits = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
            let is_short = (1..=2).contains(&digits.len());
            decimal(exponent.parse().ok().filter(|_| is_short)?)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_quantities_parse_from_different_notations() {
        for (a, b) in [
            ("0.5", "500m"),
            ("1024Mi", "1Gi"),
            ("1", "1000m"),
            ("1.5Gi", "1536Mi"),
            ("2000k", "2M"),
            ("1e3", "1k"),
            ("15E-1", "1500m"),
            ("+1.", "1"),
            (".5", "500000u"),
        ] {
            assert_eq!(parse(a), parse(b), "{a} and {b}");
        }
        assert_ne!(parse("1G"), parse("1Gi"));
    }

    #[test]
    fn invalid_quantity_is_rejected() {
        for text in ["", "Gi", ".", "1.2.3", "1X", "-1", "main", "1 Gi", "1gi", "1GB", "1e", "1e-+3"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }

    /// The pattern without its anchors, which proptest does not support.
    fn pattern() -> &'static str {
        PATTERN.trim_start_matches('^').trim_end_matches('$')
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in ".{0,40}") {
            parse(&text);
        }

        #[test]
        fn quantities_that_the_api_server_accepts_parse(text in pattern()) {
            proptest::prop_assert!(parse(&text).is_some(), "{text:?}");
        }
    }
}
