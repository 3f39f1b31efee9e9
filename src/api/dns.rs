//! A member's report that it cannot resolve the name of a peer.

use serde::{Deserialize, Serialize};

/// Why and for how long the lookups of a name have failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsFailure {
    pub code: DnsFailureCode,
    /// The system's text, which is only shown.
    pub message: String,
    pub seconds: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsFailureCode {
    /// DNS works, but lacks the name. On Kubernetes that is normal while the peer has no pod.
    NoSuchName,
    /// DNS fails or hangs. This is also any code that only a newer server knows.
    #[default]
    #[serde(other)]
    ResolverFailed,
}
