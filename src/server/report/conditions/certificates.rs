//! The conditions of a server's own certificates.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_api::condition::{Condition, ConditionCode};
use quorate_api::date;

use crate::net::tls::ServerTls;

/// The longest time for which an expiry is announced.
const NOTICE_SECONDS_MAX: i64 = 30 * 86_400;
/// A shorter notice is this part of the certificate's life. Automatic renewal usually acts in its last third.
const NOTICE_DIVISOR: i64 = 6;
const RENEW: &str = "run `quorate setup renew` on the administrator's folder, and install the new folder on each member; \
                     without `setup`, replace the key store";
const COMPARE_CLOCKS: &str = "check this machine's clock. If that is right, correct the clock of the certificate's issuer, \
                              and renew the certificate";

/// Returns the conditions at `now`, in seconds since 1970. Ports with the same certificate share one.
pub(crate) fn conditions(tls: &ServerTls, now: i64) -> Vec<Condition> {
    let mut ports_by_validity: BTreeMap<(i64, i64), Vec<&str>> = BTreeMap::new();
    let mut ports_by_pending_start: BTreeMap<i64, Vec<&str>> = BTreeMap::new();
    let mut refused = Vec::new();
    for (port, tls) in tls.each() {
        if let Some(validity) = tls.security().tls.and_then(|stores| stores.validity()) {
            ports_by_validity.entry(validity.into_inner()).or_default().push(port);
        }
        if let Some(start) = tls.pending_until().filter(|start| *start > now) {
            ports_by_pending_start.entry(start).or_default().push(port);
        }
        refused.extend(tls.problem().filter(|problem| !refused.contains(problem)));
    }

    let in_use = ports_by_validity.into_iter();
    let in_use =
        in_use.filter_map(|((start, end), ports)| of_validity(&(start..=end), &ports.join(", "), now));
    let pending = ports_by_pending_start.into_iter().map(|(start, ports)| pending(start, &ports.join(", ")));
    let refused = refused.into_iter().map(|problem| {
        let cause = format!("new certificate refused: {problem}");
        Condition::new(
            ConditionCode::CertificateRefused,
            cause,
            "correct the files before this server restarts",
        )
    });
    in_use.chain(pending).chain(refused).collect()
}

fn pending(start: i64, ports: &str) -> Condition {
    let start = date::precise(start.saturating_mul(1000));
    let cause = format!(
        "the new certificate for {ports} is not yet valid, so the old one stays in use until {start}"
    );
    Condition::new(ConditionCode::CertificatePending, cause, COMPARE_CLOCKS)
}

fn of_validity(validity: &RangeInclusive<i64>, ports: &str, now: i64) -> Option<Condition> {
    let notice = ((validity.end() - validity.start()) / NOTICE_DIVISOR).min(NOTICE_SECONDS_MAX);
    let end = || date::precise(validity.end().saturating_mul(1000));
    if now > *validity.end() {
        let cause = format!("the certificate for {ports} expired at {}, so new connections fail", end());
        let remedy = format!("{RENEW}. Restart no member until then, since it could not rejoin");
        Some(Condition::new(ConditionCode::CertificateExpired, cause, remedy))
    } else if now < *validity.start() {
        let start = date::precise(validity.start().saturating_mul(1000));
        let cause =
            format!("the certificate for {ports} is not yet valid, so new connections fail until {start}");
        Some(Condition::new(ConditionCode::CertificateNotYetValid, cause, COMPARE_CLOCKS))
    } else if validity.end() - now <= notice {
        let cause = format!("the certificate for {ports} expires at {}", end());
        Some(Condition::new(ConditionCode::CertificateExpires, cause, RENEW))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_announced_in_the_last_sixth_but_at_most_30_days_ahead() {
        const HOUR: i64 = 3_600;
        for (life, notice) in
            [(24 * HOUR, 4 * HOUR), (90 * 24 * HOUR, 15 * 24 * HOUR), (730 * 24 * HOUR, 30 * 24 * HOUR)]
        {
            let code = |now| of_validity(&(0..=life), "clients", now).map(|condition| condition.code);
            assert_eq!([code(-1), code(0)], [Some(ConditionCode::CertificateNotYetValid), None]);
            assert_eq!(code(life - notice - 1), None);
            assert_eq!(code(life - notice), Some(ConditionCode::CertificateExpires));
            assert_eq!(code(life), Some(ConditionCode::CertificateExpires));
            assert_eq!(code(life + 1), Some(ConditionCode::CertificateExpired));
        }
    }
}
