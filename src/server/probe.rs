//! `quorate server --status`: whether the server with this configuration serves, for health checks and
//! `zkServer.sh status`.
//!
//! See also: the state of a whole ensemble (`quorate status`).

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use super::ServerArgs;
use super::exit::Failure;
use crate::startup::load::load;

/// Timeout for the reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the mode of the server, and fails unless it serves.
pub fn run(args: &ServerArgs) -> Result<(), Failure> {
    let config = load(args)?.config;
    let failed = |text: &str| Failure::Unexpected(format!("not serving: {}", text.trim()));

    // Without `srvr` on a plain port, the admin port knows whether the server serves, but not its mode.
    let line = match (config.client.as_ref().filter(|_| config.words.allow("srvr")), &config.admin) {
        (Some(client), _) => {
            let reply = ask(client.host.as_deref(), client.port, "srvr")
                .map_err(|error| failed(&error.to_string()))?;
            reply.lines().find(|line| line.starts_with("Mode: ")).ok_or_else(|| failed(&reply))?.to_owned()
        }
        (None, Some(admin)) => {
            let request = "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
            let reply = ask(admin.listen.host.as_deref(), admin.listen.port, request)
                .map_err(|error| failed(&error.to_string()))?;
            if !reply.starts_with("HTTP/1.1 200") {
                return Err(failed(reply.lines().next_back().unwrap_or_default()));
            }
            "serving".to_owned()
        }
        (None, None) => {
            let text = "cannot probe the server: enable the admin port, or allow srvr on a plain client port";
            return Err(Failure::Unexpected(text.to_owned()));
        }
    };

    writeln!(io::stdout(), "{line}")
        .map_err(|error| Failure::Unexpected(format!("cannot write to standard output: {error}")))
}

/// Sends a request to a port of this machine, and returns the whole reply.
fn ask(host: Option<&str>, port: u16, request: &str) -> io::Result<String> {
    let host = host.filter(|host| !["0.0.0.0", "::"].contains(host)).unwrap_or("127.0.0.1");
    let mut stream = TcpStream::connect((host, port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    Ok(reply)
}
