//! Decides which of several installed operators manages an ensemble that all of them watch.
//!
//! Invariants:
//! * an operator takes over the ensemble of another installation only after that one has not replied to a query for 30 s;
//! * an operator sends a query at most every five minutes, so that idle operators hardly write.
//!
//! See also: which replica of one installation is active (`lease`), the condition `SoleOperator` (`status`).

use k8s_openapi::jiff::Timestamp;

use crate::crd::OperatorStatus;

/// Timeout of a query. The other operator may be in the middle of a reconcile, which waits for members and the API server.
const REPLY_MS: i64 = 30_000;
/// Interval between queries while the other operator replies.
const REPEAT_MS: i64 = 300_000;

/// The role of an operator for an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Manages the ensemble.
    Act,
    /// Leaves the ensemble to another operator, and queries whether that one still runs.
    Ask,
    /// Leaves the ensemble to another operator for this many milliseconds.
    Wait(i64),
}

/// Returns the role of the operator with its lease in the namespace `own` for an ensemble with this claim.
pub fn service(claim: &OperatorStatus, own: &str, now_ms: i64) -> Service {
    if claim.namespace.is_empty() || claim.namespace == own {
        return Service::Act;
    }

    // The present operator sent this query itself, to its predecessor.
    let is_settled = claim.rival == claim.namespace;
    let Some(asked) = claim.asked.as_ref().filter(|_| !is_settled) else { return Service::Ask };

    // The clock of another operator may be ahead.
    let age_ms = (now_ms - asked.0.as_millisecond()).max(0);
    let is_own_question = claim.rival == own && claim.answered.as_ref() != Some(asked);
    match is_own_question {
        true if age_ms >= REPLY_MS => Service::Act,
        true => Service::Wait(REPLY_MS - age_ms),
        false if age_ms >= REPEAT_MS => Service::Ask,
        false => Service::Wait(REPEAT_MS - age_ms),
    }
}

/// Returns the claim of the operator `own`, which manages the ensemble. It also replies to a query of another operator.
pub fn claim(old: &OperatorStatus, own: &str) -> OperatorStatus {
    OperatorStatus { namespace: own.to_owned(), answered: old.asked.clone(), ..old.clone() }
}

/// Returns the namespace of another operator that watches the ensemble, too; `None` if there was no recent query.
pub fn rival<'a>(claim: &'a OperatorStatus, own: &str, now_ms: i64) -> Option<&'a str> {
    let asked: &Timestamp = &claim.asked.as_ref()?.0;
    let is_recent = now_ms - asked.as_millisecond() < 2 * REPEAT_MS;
    Some(claim.rival.as_str()).filter(|rival| is_recent && !rival.is_empty() && *rival != own)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    fn at(ms: i64) -> Time {
        Time(Timestamp::from_millisecond(ms).expect("a time in range"))
    }

    #[test]
    fn ensemble_changes_operator_only_when_the_old_one_is_inactive() {
        let mut status = OperatorStatus::default();
        assert_eq!(service(&status, "a", 0), Service::Act, "nobody serves it");
        status = claim(&status, "a");
        assert_eq!((service(&status, "a", 0), service(&status, "b", 0)), (Service::Act, Service::Ask));
        (status.rival, status.asked) = ("b".to_owned(), Some(at(0)));
        assert_eq!(service(&status, "b", 1_000), Service::Wait(REPLY_MS - 1_000));
        assert_eq!(service(&status, "c", 1_000), Service::Wait(REPEAT_MS - 1_000), "one question at a time");
        let answered = claim(&status, "a");
        assert_eq!(service(&answered, "b", REPLY_MS), Service::Wait(REPEAT_MS - REPLY_MS));
        assert_eq!(service(&answered, "b", REPEAT_MS), Service::Ask);
        assert_eq!(service(&status, "b", REPLY_MS), Service::Act, "no reply");
        let taken = claim(&status, "b");
        assert_eq!((service(&taken, "b", REPLY_MS), rival(&taken, "b", REPLY_MS)), (Service::Act, None));
        assert_eq!(service(&taken, "a", REPLY_MS), Service::Ask, "the old one is back");
    }
}
