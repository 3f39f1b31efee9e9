//! The sessions of this server's clients: how they begin and end, and the lease under which they are served.

pub(crate) mod client_sessions;
pub(crate) mod guests;
pub(crate) mod lease;
pub(crate) mod relays;
pub(crate) mod session_closes;
