//! Limits on requests and new sessions.
//!
//! See also: limits on connections (`validate`).

use super::settings::{ConnectionThrottle, Ratio, RequestLimits, SessionWeights};
use super::validate::{ConfigValidator, DAY};
use quorate_base::Millis;
use quorate_base::settings::{Domain, JavaParser, Key, keys};
use quorate_core::replica::MultiReadLimits;

impl ConfigValidator<'_> {
    pub(super) fn request_limits(&mut self) -> RequestLimits {
        let stall = self.number(keys::REQUEST_THROTTLE_STALL_TIME, 1..=u64::from(DAY));
        let throttled_after = self.number(keys::THROTTLED_OP_WAIT_TIME, 0..=u64::from(DAY));
        let large_threshold = self.number(keys::LARGE_REQUEST_THRESHOLD, -1..=i32::MAX);
        RequestLimits {
            outstanding_max: self.count(keys::GLOBAL_OUTSTANDING_LIMIT, u32::MAX),
            throttle_max: self.number(keys::REQUEST_THROTTLE_MAX_REQUESTS, 0..=u32::MAX),
            stall: Millis(stall),
            drop_stale: self.is_on(keys::REQUEST_THROTTLE_DROP_STALE),
            stale_by_latency: self.is_on(keys::REQUEST_STALE_LATENCY_CHECK),
            stale_by_connection: self.is_on(keys::REQUEST_STALE_CONNECTION_CHECK),
            throttled_after: Some(Millis(throttled_after)).filter(|after| *after > Millis(0)),
            large_threshold: u32::try_from(large_threshold).ok(),
            large_bytes_max: self.number(keys::LARGE_REQUEST_MAX_BYTES, 0..=u64::MAX),
        }
    }

    pub(super) fn multi_read_limits(&mut self) -> MultiReadLimits {
        let bytes = self.number(keys::MULTI_READ_MAX_RESPONSE_BYTES, i64::MIN..=i64::MAX);
        MultiReadLimits {
            reads_max: self.count(keys::MULTI_READ_MAX_OPS, u32::MAX),
            content_bytes_max: u64::try_from(bytes).unwrap_or(0),
        }
    }

    pub(super) fn connection_throttle(&mut self) -> ConnectionThrottle {
        let all = 0..=u32::MAX;
        let freeze_time = self.number(keys::CONNECTION_THROTTLE_FREEZE_TIME, -1..=i64::from(DAY));
        let fill_time = self.number(keys::CONNECTION_THROTTLE_FILL_TIME, 1..=u32::MAX);
        let has_weights = self.is_on(keys::CONNECTION_THROTTLE_WEIGHT_ENABLED);
        let weights = SessionWeights {
            global: self.number(keys::CONNECTION_THROTTLE_GLOBAL_SESSION_WEIGHT, 1..=u32::MAX),
            renewed: self.number(keys::CONNECTION_THROTTLE_RENEW_SESSION_WEIGHT, 1..=u32::MAX),
            local: self.number(keys::CONNECTION_THROTTLE_LOCAL_SESSION_WEIGHT, 1..=u32::MAX),
        };

        ConnectionThrottle {
            tokens: self.number(keys::CONNECTION_THROTTLE_TOKENS, all.clone()),
            fill_time: Millis(u64::from(fill_time)),
            fill_count: self.number(keys::CONNECTION_THROTTLE_FILL_COUNT, all),
            freeze_time: u64::try_from(freeze_time).ok().map(Millis),
            drop_increase: self.share(keys::CONNECTION_THROTTLE_DROP_INCREASE),
            drop_decrease: self.share(keys::CONNECTION_THROTTLE_DROP_DECREASE),
            decrease_ratio: self.share(keys::CONNECTION_THROTTLE_DECREASE_RATIO),
            weights: has_weights.then_some(weights),
        }
    }

    /// Returns a share from 0 to 1. Text that is not a number is refused, since ZooKeeper exits with it.
    fn share(&mut self, key: &Key) -> Ratio {
        let expected = Domain::Share.expected();
        let mut share: f64 = key.default_value();
        for setting in key.names().filter_map(|name| self.raw.setting(name)) {
            match JavaParser::real(&setting.value) {
                Some(number) if (0.0..=1.0).contains(&number) => share = number,
                Some(number) => {
                    share = number.clamp(0.0, 1.0);
                    self.warn_unless_strict(setting, &expected, &format!("using {share}"));
                }
                None => self.problems.push(setting.problem(&expected)),
            }
        }
        in_millionths(share)
    }

    /// `snapshotSizeFactor`: the size limit of the committed txns kept in memory, as a share of the snapshot's size.
    pub(super) fn snapshot_size_factor(&mut self) -> Ratio {
        let default: f64 = keys::SNAPSHOT_SIZE_FACTOR.default_value();
        let Some(setting) = self.raw.setting(keys::SNAPSHOT_SIZE_FACTOR) else {
            return in_millionths(default);
        };
        let factor = JavaParser::real(&setting.value).unwrap_or_else(|| {
            self.warn_unless_strict(setting, "a number up to 1", &format!("using the default, {default}"));
            default
        });
        in_millionths(if factor > 1.0 { default } else { factor.max(0.0) })
    }
}

fn in_millionths(share: f64) -> Ratio {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "from 0 to a million")]
    let millionths = (share * 1e6).round() as u32;
    Ratio(millionths)
}
