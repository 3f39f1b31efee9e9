//! The admin token that a server generates for the tools on its machine, and their proof of it.
//!
//! Invariants:
//! * a proof does not reveal the token, and is valid only on the connection for which it was made. So a process that
//!   listens in place of the server can neither use it nor pass it on.

use std::net::SocketAddr;

use sha2::{Digest as _, Sha256};

use crate::{hex, random_bytes};

/// The name of the token's file in `dataDir`.
pub const FILE_NAME: &str = "quorate-token";
/// The number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

/// The addresses of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionEnds {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

/// Returns a new token.
pub fn generate() -> String {
    hex(&random_bytes::<TOKEN_BYTES>())
}

/// Returns whether `text` has the form of a generated token.
pub fn is_well_formed(text: &str) -> bool {
    text.len() == 2 * TOKEN_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the value of the header `Authorization` that proves `token` on one connection.
pub fn proof(token: &str, ends: ConnectionEnds) -> String {
    // A listener on all addresses sees those of IPv4 mapped to IPv6.
    let [client, server] =
        [ends.client, ends.server].map(|at| SocketAddr::new(at.ip().to_canonical(), at.port()));
    format!("Proof {}", hex(&Sha256::digest(format!("quorate proof\n{client}\n{server}\n{token}"))))
}
