//! The kinds of reasons for which a server accepts no clients. Tools and the operator decide by these, and only show the
//! text.

use serde::{Deserialize, Serialize};

/// The kind of a reason. If servers have different ones, the remedy of the greatest is the one to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReasonCode {
    /// It waits for an election, a synchronization or the other standbys.
    Joining,
    /// It keeps its clients during a change of its leader.
    Paused,
    Draining,
    /// A recovery waits for the observers, or a standby for a majority of its peers, whose own reasons say more.
    AwaitingPeers,
    DiskFull,
    LeaseLapsed,
    /// It cannot reach enough voters.
    NoQuorum,
    /// A standby is not in sync with its source.
    SourceLost,
    /// A standby would serve clients that its source refuses.
    WeakerAuth,
    /// Its disk, or those of the others, allow no leader. This is also any kind that only a newer server knows.
    #[serde(other)]
    Blocked,
}

impl ReasonCode {
    /// Returns whether the text names a remedy. The other reasons end by themselves, or once other servers are mended.
    pub fn has_remedy(self) -> bool {
        self >= ReasonCode::DiskFull
    }

    /// Returns the kind of a reason from a server before 0.5, which sends only the text.
    pub(crate) fn of_released_text(reason: &str) -> ReasonCode {
        let by_start = [
            ("too few standbys follow", ReasonCode::AwaitingPeers),
            ("not serving: ", ReasonCode::Joining),
            ("paused: ", ReasonCode::Paused),
            ("server is draining", ReasonCode::Draining),
            ("disk full: ", ReasonCode::DiskFull),
            ("lease lapsed: ", ReasonCode::LeaseLapsed),
            ("no quorum: ", ReasonCode::NoQuorum),
            ("standby without its source: ", ReasonCode::SourceLost),
            ("cannot follow ", ReasonCode::SourceLost),
            ("weaker authentication than the source", ReasonCode::WeakerAuth),
        ];
        match by_start.into_iter().find(|(start, _)| reason.starts_with(start)) {
            Some((_, code)) => code,
            None if reason.contains(": waiting for the observers") => ReasonCode::AwaitingPeers,
            None => ReasonCode::Blocked,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ReasonCode;
    use crate::report::MemberDocument;

    fn code_of(document: serde_json::Value) -> Option<ReasonCode> {
        serde_json::from_value::<MemberDocument>(document).expect("a document").reason_code()
    }

    #[test]
    fn code_decides_whatever_the_text_says() {
        let reason = "not serving: an election is in progress";
        assert_eq!(code_of(json!({"reason": reason, "reasonCode": "NoQuorum"})), Some(ReasonCode::NoQuorum));
        assert_eq!(
            code_of(json!({"reason": reason, "reasonCode": "FromTheFuture"})),
            Some(ReasonCode::Blocked)
        );
        assert_eq!(code_of(json!({"reason": null})), None);
    }

    #[test]
    fn texts_of_released_servers_get_their_codes() {
        for (reason, code) in [
            ("not serving: synchronizing with leader 3", ReasonCode::Joining),
            ("too few standbys follow: start a majority of them", ReasonCode::AwaitingPeers),
            ("no quorum: cannot reach server 2, server 3. Start the missing voters", ReasonCode::NoQuorum),
            ("no quorum with one lineage: server 1 has lineage aa", ReasonCode::Blocked),
            (
                "too few disks are complete for a quorum: waiting for the observers, which may have later txns",
                ReasonCode::AwaitingPeers,
            ),
            (
                "weaker authentication than the source: the followed ensemble refuses anonymous clients",
                ReasonCode::WeakerAuth,
            ),
        ] {
            assert_eq!(code_of(json!({"reason": reason})), Some(code), "{reason}");
        }
        assert_eq!(code_of(json!({"waiting": "this disk is damaged"})), Some(ReasonCode::Blocked));
    }
}
