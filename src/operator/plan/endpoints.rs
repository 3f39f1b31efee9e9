//! Decides which members the client Service includes.
//!
//! Invariants:
//! * more than half of all members stay included and reachable, so that only a minority is ever excluded;
//! * if half of the members or more are unreachable, the operator cannot judge them, and excludes none;
//! * a member is excluded once per outage: an administrator who includes it again meanwhile may be able to reach it.
//!
//! See also: checking members, and the label of their pods (`endpoint_guard`).

use std::time::Duration;

/// Duration of an outage after which the leader has noticed it, too (`syncLimit`, 10 s by default). If the leader still counts
/// the member as in sync, only the operator cannot reach it.
pub const LEADER_KNOWS: Duration = Duration::from_secs(15);

/// A member as the client Service and the operator see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub listing: EndpointState,
    pub answer: Reachability,
}

/// Whether the client Service includes a pod once it is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointState {
    Included,
    Excluded,
}

/// Whether the operator can reach a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    Reachable,
    Unreachable {
        /// Duration of the outage.
        span: Duration,
        /// Whether the member was excluded during this outage.
        was_withdrawn: bool,
        /// Whether a leader counts the member as in sync.
        is_level: bool,
    },
    /// The pod is not ready, so Kubernetes itself excludes it, or it drains its clients.
    NotReady,
}

/// A change of the client Service for one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointChange {
    /// New connections go to other members.
    Exclude,
    /// The pod gets new connections again.
    Include,
}

/// Returns the change for each endpoint, in their order; `None` for endpoints that stay as they are.
pub fn changes(endpoints: &[Endpoint]) -> Vec<Option<EndpointChange>> {
    // If half of the members or more seem unreachable, the fault may be in the operator's own network.
    let serves =
        |at: &&Endpoint| at.listing == EndpointState::Included && at.answer == Reachability::Reachable;
    let can_tell = endpoints.iter().filter(serves).count() * 2 > endpoints.len();

    let change = |endpoint: &Endpoint| match (endpoint.listing, endpoint.answer) {
        (EndpointState::Included, Reachability::Unreachable { was_withdrawn: false, .. }) => {
            can_tell.then_some(EndpointChange::Exclude)
        }
        (EndpointState::Excluded, Reachability::Reachable) => Some(EndpointChange::Include),
        (EndpointState::Excluded, Reachability::Unreachable { span, is_level: true, .. })
            if span >= LEADER_KNOWS =>
        {
            Some(EndpointChange::Include)
        }
        (EndpointState::Included | EndpointState::Excluded, _) => None,
    };
    endpoints.iter().map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVING: Endpoint = Endpoint { listing: EndpointState::Included, answer: Reachability::Reachable };
    const SILENT: Reachability =
        Reachability::Unreachable { span: Duration::from_secs(1), was_withdrawn: false, is_level: true };
    const LOST: Endpoint = Endpoint { listing: EndpointState::Included, answer: SILENT };

    fn withdrawn(answer: Reachability) -> Endpoint {
        Endpoint { listing: EndpointState::Excluded, answer }
    }

    #[test]
    fn unreachable_member_is_withdrawn_while_a_majority_responds() {
        assert_eq!(changes(&[SERVING, LOST, SERVING]), [None, Some(EndpointChange::Exclude), None]);
        let two_of_five = [SERVING, LOST, SERVING, LOST, SERVING];
        assert_eq!(changes(&two_of_five).iter().flatten().count(), 2);
    }

    #[test]
    fn no_endpoint_is_withdrawn_when_half_the_members_are_unreachable() {
        assert_eq!(changes(&[LOST]), [None]);
        assert_eq!(changes(&[SERVING, LOST]), [None; 2]);
        assert_eq!(changes(&[LOST, LOST, SERVING]), [None; 3]);
        assert_eq!(changes(&[LOST, LOST, LOST]), [None; 3]);
    }

    #[test]
    fn second_member_of_three_is_not_withdrawn() {
        assert_eq!(changes(&[withdrawn(SILENT), LOST, SERVING]), [None; 3]);
        let unready = Endpoint { listing: EndpointState::Included, answer: Reachability::NotReady };
        assert_eq!(changes(&[unready, LOST, SERVING]), [None; 3]);
    }

    #[test]
    fn responding_member_is_restored_regardless_of_the_others() {
        assert_eq!(
            changes(&[withdrawn(Reachability::Reachable), LOST, LOST]),
            [Some(EndpointChange::Include), None, None]
        );
        assert_eq!(changes(&[withdrawn(Reachability::NotReady), SERVING, SERVING]), [None; 3]);
    }

    #[test]
    fn restored_member_is_not_withdrawn_twice_in_one_outage() {
        let span = Duration::from_secs(3);
        let answer = Reachability::Unreachable { span, was_withdrawn: true, is_level: false };
        let restored = Endpoint { listing: EndpointState::Included, answer };
        assert_eq!(changes(&[SERVING, restored, SERVING]), [None; 3]);
    }

    #[test]
    fn leader_report_is_trusted_once_it_would_have_noticed_the_outage() {
        let silent = |seconds, is_level| {
            let span = Duration::from_secs(seconds);
            withdrawn(Reachability::Unreachable { span, was_withdrawn: true, is_level })
        };
        let change = |endpoint| changes(&[endpoint, SERVING, SERVING])[0];
        assert_eq!(change(silent(14, true)), None);
        assert_eq!(change(silent(60, false)), None);
        assert_eq!(change(silent(15, true)), Some(EndpointChange::Include));
    }

    proptest::proptest! {
        /// Whatever is excluded, more than half of the members stay included and reachable.
        #[test]
        fn minority_at_most_is_withdrawn(kinds in proptest::collection::vec(0usize..6, 1..12)) {
            let kinds: Vec<Endpoint> = kinds.into_iter().map(|kind| {
                let unready = Endpoint { listing: EndpointState::Included, answer: Reachability::NotReady };
                [SERVING, SERVING, LOST, unready, withdrawn(SILENT), withdrawn(Reachability::NotReady)][kind]
            }).collect();
            let changes = changes(&kinds);
            if changes.contains(&Some(EndpointChange::Exclude)) {
                let stays = |(endpoint, change): &(&Endpoint, &Option<EndpointChange>)| {
                    endpoint.listing == EndpointState::Included && **change != Some(EndpointChange::Exclude)
                };
                let left = kinds.iter().zip(&changes).filter(stays).count();
                assert!(left * 2 > kinds.len(), "{left} of {} are left", kinds.len());
            }
        }
    }
}
