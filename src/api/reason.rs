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
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ReasonCode;
    use crate::report::MemberDocument;

    fn code_of(document: serde_json::Value) -> Option<ReasonCode> {
        serde_json::from_value::<MemberDocument>(document).expect("a document").reason_code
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
}
