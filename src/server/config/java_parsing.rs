//! How ZooKeeper parses the settings that it reads as Java system properties.
//!
//! Invariants:
//! * a key that is not in the table is parsed by ZooKeeper's `zoo.cfg` parser or is Quorate's own: an invalid value is
//!   refused.
//!
//! See also: ranges and defaults (`validate`).

/// The treatment of a value that is neither a decimal number within its range nor `true` or `false`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JavaParser {
    /// Refused: ZooKeeper exits with such a value.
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

const PROPERTIES: &[(&str, JavaParser)] = &[
    ("DigestAuthenticationProvider.enabled", JavaParser::Flag),
    ("admin.forceHttps", JavaParser::SecurityFlag),
    ("admin.idleTimeout", JavaParser::Int),
    ("admin.needClientAuth", JavaParser::SecurityFlag),
    ("admin.rateLimiterIntervalInMS", JavaParser::Decimal),
    ("admin.restore.enabled", JavaParser::Flag),
    ("admin.serverPort", JavaParser::Int),
    ("admin.snapshot.enabled", JavaParser::Flag),
    ("audit.enable", JavaParser::Flag),
    ("clientTcpKeepAlive", JavaParser::Flag),
    ("commitLogCount", JavaParser::Decimal),
    ("connection_throttle_fill_count", JavaParser::Int),
    ("connection_throttle_fill_time", JavaParser::Int),
    ("connection_throttle_freeze_time", JavaParser::Int),
    ("connection_throttle_global_session_weight", JavaParser::Int),
    ("connection_throttle_local_session_weight", JavaParser::Int),
    ("connection_throttle_renew_session_weight", JavaParser::Int),
    ("connection_throttle_tokens", JavaParser::Int),
    ("connection_throttle_weight_enabled", JavaParser::Flag),
    ("datadir.autocreate", JavaParser::Flag),
    ("db.autocreate", JavaParser::Flag),
    ("electionPortBindRetry", JavaParser::Int),
    ("enforce.auth.enabled", JavaParser::SecurityFlag),
    ("enforceQuota", JavaParser::Flag),
    ("extendedTypesEnabled", JavaParser::Flag),
    ("fips-mode", JavaParser::Flag),
    ("fsync.warningthresholdms", JavaParser::Long),
    ("globalOutstandingLimit", JavaParser::Int),
    ("jute.maxbuffer", JavaParser::Int),
    ("jute.maxbuffer.extrasize", JavaParser::Int),
    ("largeRequestMaxBytes", JavaParser::Int),
    ("largeRequestThreshold", JavaParser::Int),
    ("maxCnxns", JavaParser::Int),
    ("nio.sessionlessCnxnTimeout", JavaParser::Int),
    ("observerMaster.sizeLimit", JavaParser::Int),
    ("preAllocSize", JavaParser::Decimal),
    ("quorumCnxnTimeoutMs", JavaParser::Int),
    ("readonlymode.enabled", JavaParser::Flag),
    ("request_stale_connection_check", JavaParser::Flag),
    ("request_stale_latency_check", JavaParser::Flag),
    ("request_throttle_drop_stale", JavaParser::Flag),
    ("request_throttle_max_requests", JavaParser::Int),
    ("request_throttle_stall_time", JavaParser::Int),
    ("sessionRequireClientSASLAuth", JavaParser::SecurityFlag),
    ("snapCount", JavaParser::Int),
    ("snapSizeLimitInKb", JavaParser::Long),
    ("snapshot.trust.empty", JavaParser::Flag),
    ("snapshotSizeFactor", JavaParser::Decimal),
    ("tcpKeepAlive", JavaParser::Flag),
    ("throttled_op_wait_time", JavaParser::Int),
    ("txnLogSizeLimitInKb", JavaParser::Long),
    ("znode.container.checkIntervalMs", JavaParser::Int),
    ("znode.container.maxNeverUsedIntervalMs", JavaParser::Long),
    ("znode.container.maxPerMinute", JavaParser::Int),
];

/// Returns the keys that ZooKeeper reads as system properties. Each of them takes effect.
pub(super) fn properties() -> impl Iterator<Item = &'static str> {
    PROPERTIES.iter().map(|(key, _)| *key)
}

/// Returns how ZooKeeper parses the value of a key, given under either of its names.
pub(super) fn of(key: &str) -> JavaParser {
    let key = super::plain_name(key);
    PROPERTIES.iter().find(|(name, _)| *name == key).map_or(JavaParser::Strict, |(_, reading)| *reading)
}

/// Returns the unit of a number as a suffix for messages. Empty for counts, and for Quorate's own keys, whose names
/// contain the unit.
pub(super) fn unit_of(key: &str) -> &'static str {
    let ends = |ends: &[&str]| ends.iter().any(|end| super::plain_name(key).ends_with(end));
    if key.starts_with("quorate.") {
        ""
    } else if ends(&["InKb", "preAllocSize"]) {
        ", in KiB"
    } else if ends(&["jute.maxbuffer", "extrasize", "RequestMaxBytes", "RequestThreshold", "sizeLimit"]) {
        ", in bytes"
    } else if ends(&["tickTime", "Timeout", "Ms", "MS", "ms", "_time"]) {
        ", in ms"
    } else if ends(&["initLimit", "syncLimit", "MasterLimit"]) {
        ", in ticks"
    } else {
        ""
    }
}

impl JavaParser {
    /// Parses a decimal number; `None` if Java would read it as octal.
    pub(super) fn decimal(self, text: &str) -> Option<i128> {
        let digits = text.trim_start_matches(['+', '-']);
        let is_octal =
            matches!(self, JavaParser::Int | JavaParser::Long) && digits.len() > 1 && digits.starts_with('0');
        text.parse().ok().filter(|_| !is_octal)
    }

    /// Parses a number as Java does; `None` if Java refuses it.
    pub(super) fn number(self, text: &str) -> Option<i128> {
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

    #[test]
    fn key_is_parsed_alike_under_both_names() {
        assert_eq!([of("connectionMaxTokens"), of("connection_throttle_tokens")], [JavaParser::Int; 2]);
        assert_eq!([of("clientPort"), of("quorate.diskReserveInKb")], [JavaParser::Strict; 2]);
    }
}
