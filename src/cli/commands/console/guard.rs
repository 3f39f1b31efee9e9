//! Decides which requests come from the user's own page.
//!
//! Loopback alone protects nothing: other users of the machine can connect to it, and so can every site in the browser.
//!
//! Invariants:
//! * every request needs the token, which other users and sites do not know;
//! * `Host` must name loopback, so a site whose name is made to resolve to 127.0.0.1 is refused;
//! * `Origin` must be the page's own, so a site that has learned the token is refused, too.
//!
//! See also: the headers that restrict the page itself (`http`).

use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request};

use quorate_security::is_same_secret;

/// The random first component of every path.
pub struct Token(String);

impl Token {
    pub fn generate() -> Token {
        Token(quorate_security::hex(&quorate_security::random_bytes::<16>()))
    }

    /// Returns the address of the page.
    pub fn url(&self, port: u16) -> String {
        format!("http://127.0.0.1:{port}/{}/", self.0)
    }

    /// Returns the path after the token, or why the request is refused.
    pub fn admit<'a, B>(&self, request: &'a Request<B>) -> Result<&'a str, &'static str> {
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let host = host.filter(|host| is_loopback(host)).ok_or("the host must be 127.0.0.1 or localhost")?;

        // Browsers omit the origin only when they load a page or its files.
        let is_own_origin = match request.headers().get(ORIGIN) {
            Some(origin) => origin.as_bytes().strip_prefix(b"http://") == Some(host.as_bytes()),
            None => request.method() == Method::GET,
        };
        if !is_own_origin {
            return Err("the request does not come from the console's page");
        }

        let parts = request.uri().path().strip_prefix('/').and_then(|path| path.split_once('/'));
        let parts = parts.filter(|(token, _)| is_same_secret(self.0.as_bytes(), token.as_bytes()));
        parts.map(|(_, rest)| rest).ok_or("wrong token; open the address that `quorate console` has printed")
    }
}

/// Returns whether a `Host` header names loopback. The port may be any, since a tunnel of ssh may change it.
fn is_loopback(host: &str) -> bool {
    let name =
        host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    ["127.0.0.1", "localhost", "[::1]"].contains(&name)
}
