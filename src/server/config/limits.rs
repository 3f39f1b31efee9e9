//! Limits on requests and new sessions, which ZooKeeper's documentation lists under two names each.
//!
//! Invariants:
//! * if both names of a setting are given, the one that ZooKeeper reads from configuration files takes precedence.
//!
//! See also: limits on connections (`validate`).

use std::fmt::Display;
use std::ops::RangeInclusive;

use super::keys;
use super::settings::{ConnectionThrottle, Ratio, RequestLimits, SessionWeights};
use super::validate::{ConfigValidator, DAY};
use quorate_base::Millis;

impl ConfigValidator<'_> {
    pub(super) fn request_limits(&mut self) -> RequestLimits {
        let stall = self.number_by_any_name("request_throttle_stall_time", 100, 1..=u64::from(DAY));
        let throttled_after = self.number_by_any_name("throttled_op_wait_time", 0, 0..=u64::from(DAY));
        let large_threshold = self.number("largeRequestThreshold", -1, -1..=i32::MAX);
        RequestLimits {
            outstanding_max: self.count("globalOutstandingLimit", 1_000, u32::MAX),
            throttle_max: self.number_by_any_name("request_throttle_max_requests", 0, 0..=u32::MAX),
            stall: Millis(stall),
            drop_stale: self.flag_by_any_name("request_throttle_drop_stale").unwrap_or(true),
            stale_by_latency: self.flag_by_any_name("request_stale_latency_check").unwrap_or(false),
            stale_by_connection: self.flag_by_any_name("request_stale_connection_check").unwrap_or(true),
            throttled_after: Some(Millis(throttled_after)).filter(|after| *after > Millis(0)),
            large_threshold: u32::try_from(large_threshold).ok(),
            large_bytes_max: self.number("largeRequestMaxBytes", 100 << 20, 0..=u64::MAX),
        }
    }

    pub(super) fn connection_throttle(&mut self) -> ConnectionThrottle {
        let all = 0..=u32::MAX;
        let freeze_time = self.number_by_any_name("connection_throttle_freeze_time", -1, -1..=i64::from(DAY));
        let fill_time = self.number_by_any_name("connection_throttle_fill_time", 1, 1..=u32::MAX);
        let has_weights = self.flag("connection_throttle_weight_enabled") == Some(true);
        let weights = SessionWeights {
            global: self.number("connection_throttle_global_session_weight", 3, 1..=u32::MAX),
            renewed: self.number("connection_throttle_renew_session_weight", 2, 1..=u32::MAX),
            local: self.number("connection_throttle_local_session_weight", 1, 1..=u32::MAX),
        };

        ConnectionThrottle {
            tokens: self.number_by_any_name("connection_throttle_tokens", 0, all.clone()),
            fill_time: Millis(u64::from(fill_time)),
            fill_count: self.number_by_any_name("connection_throttle_fill_count", 1, all),
            freeze_time: u64::try_from(freeze_time).ok().map(Millis),
            drop_increase: self.share("connection_throttle_drop_increase", 0.02),
            drop_decrease: self.share("connection_throttle_drop_decrease", 0.002),
            decrease_ratio: self.share("connection_throttle_decrease_ratio", 0.0),
            weights: Some(weights).filter(|_| has_weights),
        }
    }

    /// Returns a number from a key that has another name in ZooKeeper's guide. The value under that name is the
    /// default.
    fn number_by_any_name<T>(&mut self, key: &str, default: T, range: RangeInclusive<T>) -> T
    where
        T: Copy + Display + Into<i128> + TryFrom<i128>,
    {
        let default = self.number(keys::guide_name(key), default, range.clone());
        self.number(key, default, range)
    }

    /// Returns a boolean from such a key, or `None` if neither name is set.
    fn flag_by_any_name(&mut self, key: &str) -> Option<bool> {
        let of_guide = self.flag(keys::guide_name(key));
        self.flag(key).or(of_guide)
    }

    /// Returns a share from 0 to 1 from such a key. Text that is not a number is refused, since ZooKeeper exits with
    /// it.
    fn share(&mut self, key: &str, default: f64) -> Ratio {
        const EXPECTED: &str = "a number from 0 to 1";
        let mut share = default;
        for setting in [keys::guide_name(key), key].into_iter().filter_map(|key| self.raw.setting(key)) {
            match real(&setting.value) {
                Some(number) if (0.0..=1.0).contains(&number) => share = number,
                Some(number) => {
                    share = number.clamp(0.0, 1.0);
                    self.warn_unless_strict(setting, EXPECTED, &format!("using {share}"));
                }
                None => self.problems.push(setting.problem(EXPECTED)),
            }
        }
        in_millionths(share)
    }

    /// `snapshotSizeFactor`: the size limit of the committed txns kept in memory, as a share of the snapshot's size.
    pub(super) fn snapshot_size_factor(&mut self) -> Ratio {
        const DEFAULT: f64 = 0.33;
        let Some(setting) = self.raw.setting("snapshotSizeFactor") else { return in_millionths(DEFAULT) };
        let factor = real(&setting.value).unwrap_or_else(|| {
            self.warn_unless_strict(setting, "a number up to 1", &format!("using the default, {DEFAULT}"));
            DEFAULT
        });
        in_millionths(if factor > 1.0 { DEFAULT } else { factor.max(0.0) })
    }
}

/// Parses a number as `Double.parseDouble` does; `None` also for infinity and NaN.
fn real(text: &str) -> Option<f64> {
    let number = text.trim_end_matches(['d', 'D', 'f', 'F']);
    let has_one_suffix = text.len() - number.len() <= 1;
    number.parse().ok().filter(|number: &f64| has_one_suffix && number.is_finite())
}

fn in_millionths(share: f64) -> Ratio {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "from 0 to a million")]
    let millionths = (share * 1e6).round() as u32;
    Ratio(millionths)
}
