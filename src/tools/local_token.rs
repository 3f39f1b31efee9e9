//! Finds the admin token that a server on this machine has written for its own user.
//!
//! Invariants:
//! * the token is never sent, only its proof for one connection. So it does no harm if another process listens on the
//!   port, and names the file of the real server.
//!
//! See also: the proof (`security::local_token`), the requests that carry it (`admin_port`).

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use quorate_api::server_info::WAIT;
use quorate_security::local_token::{self, ConnectionEnds};
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::admin_port::AdminPort;
use crate::discovery::loopback::is_own_address;

/// Limit of the bytes that are read from a token's file, with room for its line break.
const FILE_BYTES_MAX: u64 = 128;

/// The token of a server on this machine.
pub(crate) struct LocalToken(String);

impl LocalToken {
    /// Returns the token of the server at `port`; `None` unless it has written one that this process may read.
    pub(crate) async fn find(port: &AdminPort) -> Option<LocalToken> {
        if port.loopback.is_none() {
            timeout(WAIT, lookup_host(port.host.as_str())).await.ok()?.ok()?.find(is_own_address)?;
        }
        let reply = AdminPort { url: "/v1".to_owned(), ..port.clone() }.ask("token-file").await.ok()?;
        LocalToken::read(Path::new(reply["file"].as_str()?))
    }

    /// Returns the value of the header `Authorization` for this connection.
    pub(crate) fn proof(&self, ends: ConnectionEnds) -> String {
        local_token::proof(&self.0, ends)
    }

    /// Reads a file that a stranger may have named. The proof of a password would let that stranger guess it.
    fn read(path: &Path) -> Option<LocalToken> {
        if !path.ends_with(local_token::FILE_NAME) || !path.is_file() {
            return None;
        }
        let mut text = String::new();
        File::open(path).ok()?.take(FILE_BYTES_MAX).read_to_string(&mut text).ok()?;
        local_token::is_well_formed(text.trim()).then(|| LocalToken(text.trim().to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_of_a_generated_token_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let is_read = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), format!("{text}\n")).unwrap();
            LocalToken::read(&dir.path().join(name)).is_some()
        };
        let token = local_token::generate();
        assert!(is_read("quorate-token", &token));
        assert!(!is_read("token", &token) && !is_read("quorate-token", "password"));
    }
}
