//! A client that encodes and decodes the protocol by hand.
//!
//! Invariants:
//! * it uses nothing of the library, so that a mistake in the library's codec is noticed.
//!
//! See also: long-lived sessions (`zookeeper-client`).

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use super::wait::TIMEOUT;

/// Timeout for the close of a connection. It is below the session timeout, since an expiry closes any connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most that a server grants with the usual `tickTime`. A client sends no pings while its test waits for something else.
const SESSION_TIMEOUT_MS: i32 = 40_000;

/// Returns whether the server closes the connection in time, and without another byte.
pub fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_read_timeout(Some(CLOSE_TIMEOUT)).unwrap();
    // Unlike `read`, this continues after a signal, such as that of another test's child process.
    let read = stream.read_exact(&mut [0; 1]);
    read.is_err_and(|error| matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset))
}

/// Sends a four-letter word or an HTTP request, and returns everything received until the connection is closed.
pub fn query(port: u16, text: impl AsRef<[u8]>) -> String {
    try_query(port, text).unwrap()
}

/// Like `query`, for a server that may close the connection early.
pub fn try_query(port: u16, text: impl AsRef<[u8]>) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(text.as_ref())?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    Ok(reply)
}

/// Returns the status and the body of the response to one HTTP request.
pub fn http(port: u16, request: &str, headers: &str) -> (u16, String) {
    let text =
        format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 0\r\n{headers}\r\n");
    let reply = query(port, &text);
    let (head, body) = reply.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}

/// Returns the header with the token that the server at this admin port has written.
pub fn token_header(admin: u16) -> String {
    let reply: serde_json::Value = serde_json::from_str(&http(admin, "GET /v1/token-file", "").1).unwrap();
    let token = std::fs::read_to_string(reply["file"].as_str().unwrap()).unwrap();
    format!("Authorization: Bearer {}\r\n", token.trim())
}

pub struct Client {
    stream: TcpStream,
    xid: i32,
    pub session: i64,
    pub timeout: i32,
    pub password: Vec<u8>,
    /// The highest zxid in the replies that it has waited for one by one.
    pub last_zxid: i64,
}

impl Client {
    pub fn connect(port: u16) -> Client {
        Client::reconnect(port, 0, &[0; 16])
    }

    pub fn reconnect(port: u16, session: i64, password: &[u8]) -> Client {
        Client::try_reconnect(port, session, password).unwrap()
    }

    /// Like `reconnect`, for a server that may close the connection without a reply.
    pub fn try_reconnect(port: u16, session: i64, password: &[u8]) -> std::io::Result<Client> {
        // Callers take an error for a rejected session, which a stopped server must not pass for.
        Client::try_resume(port, (session, password), 0)
            .inspect_err(|error| assert_ne!(error.kind(), std::io::ErrorKind::ConnectionRefused))
    }

    /// Presents this session on a new connection, with the last zxid that it has seen, as client libraries do.
    pub fn resume(&self, port: u16) -> std::io::Result<Client> {
        Client::try_resume(port, (self.session, &self.password), self.last_zxid)
    }

    /// Like `try_reconnect`, for a client that has seen `last_zxid`.
    pub fn try_resume(
        port: u16,
        (session, password): (i64, &[u8]),
        last_zxid: i64,
    ) -> std::io::Result<Client> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut client = Client { stream, xid: 0, session: 0, timeout: 0, password: Vec::new(), last_zxid };
        let mut request = Vec::new();
        request.extend(0i32.to_be_bytes());
        request.extend(last_zxid.to_be_bytes());
        request.extend(SESSION_TIMEOUT_MS.to_be_bytes());
        request.extend(session.to_be_bytes());
        request.extend(buffer(password));
        request.push(0);
        client.send(&request)?;
        let reply = client.receive()?;
        assert_eq!(reply.len(), 37, "{reply:?}");
        client.timeout = i32::from_be_bytes(reply[4..8].try_into().unwrap());
        client.session = i64::from_be_bytes(reply[8..16].try_into().unwrap());
        client.password = reply[20..36].to_vec();
        Ok(client)
    }

    /// Creates a node with an open ACL. Returns the error code.
    pub fn create(&mut self, path: &str, data: &[u8]) -> i32 {
        self.create_with_flags(path, data, 0)
    }

    /// Creates an ephemeral node. Returns the error code.
    pub fn create_ephemeral(&mut self, path: &str) -> i32 {
        self.create_with_flags(path, b"", 1)
    }

    /// Replaces the data of a node, whatever its version. Returns the error code.
    pub fn set(&mut self, path: &str, data: &[u8]) -> i32 {
        let mut body = buffer(path.as_bytes());
        body.extend(buffer(data));
        body.extend((-1i32).to_be_bytes());
        self.request(5, &body).0
    }

    /// Deletes a node, whatever its version. Returns the error code.
    pub fn delete(&mut self, path: &str) -> i32 {
        self.request(2, &[buffer(path.as_bytes()), (-1i32).to_be_bytes().to_vec()].concat()).0
    }

    /// Sets a watch on the existence and the data of a node.
    pub fn watch(&mut self, path: &str) {
        let mut body = buffer(path.as_bytes());
        body.push(1);
        self.request(3, &body);
    }

    /// Like `create`; returns an error if the connection ends without a reply.
    pub fn try_create(&mut self, path: &str, data: &[u8]) -> std::io::Result<i32> {
        self.try_create_with_flags(path, data, 0)
    }

    fn create_with_flags(&mut self, path: &str, data: &[u8], flags: i32) -> i32 {
        self.try_create_with_flags(path, data, flags).unwrap()
    }

    fn try_create_with_flags(&mut self, path: &str, data: &[u8], flags: i32) -> std::io::Result<i32> {
        Ok(self.try_request(1, &create_body(path, data, flags))?.0)
    }

    /// Sends `count` create requests without waiting for replies.
    pub fn begin_creates(&mut self, prefix: &str, count: usize) {
        for number in 0..count {
            self.xid += 1;
            let mut request = [self.xid.to_be_bytes(), 1i32.to_be_bytes()].concat();
            request.extend(create_body(&format!("{prefix}{number}"), b"", 0));
            self.send(&request).unwrap();
        }
    }

    /// Waits for the replies to the last `count` requests, which must arrive in order. Returns their error
    /// codes.
    pub fn wait_for_replies(&mut self, count: usize) -> Vec<i32> {
        (1..=count).rev().map(|pending| self.wait_for_reply(pending)).collect()
    }

    /// Waits for the reply to the first of the last `pending` requests. Returns its error code.
    pub fn wait_for_reply(&mut self, pending: usize) -> i32 {
        let xid = self.xid + 1 - i32::try_from(pending).unwrap();
        loop {
            let reply = self.receive().unwrap();
            if reply[..4] != (-2i32).to_be_bytes() {
                assert_eq!(reply[..4], xid.to_be_bytes());
                return i32::from_be_bytes(reply[12..16].try_into().unwrap());
            }
        }
    }

    /// Returns the number of replies that arrive before the connection ends.
    pub fn count_replies_until_closed(&mut self) -> usize {
        std::iter::from_fn(|| self.receive().ok()).count()
    }

    /// Returns the data of a node, or the error code.
    pub fn data(&mut self, path: &str) -> Result<Vec<u8>, i32> {
        self.try_data(path).unwrap()
    }

    /// Like `data`; returns an error if the connection ends without a reply.
    pub fn try_data(&mut self, path: &str) -> std::io::Result<Result<Vec<u8>, i32>> {
        let mut body = buffer(path.as_bytes());
        body.push(0);
        Ok(match self.try_request(4, &body)? {
            (0, reply) => {
                let size = i32::from_be_bytes(reply[..4].try_into().unwrap());
                Ok(reply[4..4 + usize::try_from(size).unwrap()].to_vec())
            }
            (err, _) => Err(err),
        })
    }

    /// Reads a node with a watch. Returns its data, and checks that its stat is the one that `exists` returns.
    pub fn watch_data(&mut self, path: &str) -> Vec<u8> {
        let body = [buffer(path.as_bytes()), vec![1]].concat();
        let ((err, reply), (_, stat)) = (self.request(4, &body), self.request(3, &body));
        assert_eq!(err, 0);
        reply[4..].strip_suffix(&stat[..]).expect("the same stat").to_vec()
    }

    /// Sends `count` reads of a node's data without waiting for replies.
    pub fn begin_reads(&mut self, path: &str, count: usize) {
        for _ in 0..count {
            self.xid += 1;
            let mut request = [self.xid.to_be_bytes(), 4i32.to_be_bytes()].concat();
            request.extend(buffer(path.as_bytes()));
            request.push(0);
            self.send(&request).unwrap();
        }
    }

    /// Sends a ping without waiting for the reply.
    pub fn begin_ping(&mut self) {
        self.send(&[(-2i32).to_be_bytes(), 11i32.to_be_bytes()].concat()).unwrap();
    }

    /// Adds a credential. Returns the error code, or an error if the connection ends without a reply.
    pub fn authenticate(&mut self, scheme: &str, credential: &str) -> std::io::Result<i32> {
        let mut body = 0i32.to_be_bytes().to_vec();
        body.extend(buffer(scheme.as_bytes()));
        body.extend(buffer(credential.as_bytes()));
        Ok(self.try_request(100, &body)?.0)
    }

    /// Creates a node that only this identity may access. Returns the error code.
    pub fn create_for(&mut self, path: &str, scheme: &str, id: &str) -> i32 {
        self.request(1, &create_body_for(path, b"", 0, (scheme, id))).0
    }

    /// Replaces the ACL of a node, so that only this identity may access it. Returns the error code.
    pub fn restrict(&mut self, path: &str, scheme: &str, id: &str) -> i32 {
        let any_version = (-1i32).to_be_bytes().to_vec();
        self.request(7, &[buffer(path.as_bytes()), acl(scheme, id), any_version].concat()).0
    }

    /// Sends a SASL token. Returns the error code, and the server's token unless it is null.
    pub fn sasl(&mut self, token: &[u8]) -> (i32, Option<Vec<u8>>) {
        self.try_sasl(self.xid + 1, token).unwrap()
    }

    /// Like `sasl`, with this xid, for a server that may close the connection without a reply.
    pub fn try_sasl(&mut self, xid: i32, token: &[u8]) -> std::io::Result<(i32, Option<Vec<u8>>)> {
        self.xid = xid - 1;
        let (err, reply) = self.try_request(102, &buffer(token))?;
        Ok((err, (reply[..4] != (-1i32).to_be_bytes()).then(|| reply[4..].to_vec())))
    }

    /// Waits until this server has applied everything that the leader had committed.
    pub fn sync(&mut self, path: &str) {
        assert_eq!(self.request(9, &buffer(path.as_bytes())).0, 0);
    }

    /// Closes the session, and checks that the server closes the connection.
    pub fn close(mut self) {
        assert_eq!(self.request(-11, &[]).0, 0);
        assert!(self.is_closed());
    }

    /// Returns whether the server closes the connection without another byte.
    pub fn is_closed(&mut self) -> bool {
        is_closed(&mut self.stream)
    }

    fn request(&mut self, op: i32, body: &[u8]) -> (i32, Vec<u8>) {
        self.try_request(op, body).unwrap()
    }

    fn try_request(&mut self, op: i32, body: &[u8]) -> std::io::Result<(i32, Vec<u8>)> {
        self.xid += 1;
        let mut request = self.xid.to_be_bytes().to_vec();
        request.extend(op.to_be_bytes());
        request.extend(body);
        self.send(&request)?;
        let mut reply = self.receive()?;
        // Skips watch events and replies to pings.
        while [(-1i32).to_be_bytes(), (-2i32).to_be_bytes()].iter().any(|xid| reply[..4] == *xid) {
            reply = self.receive()?;
        }
        assert_eq!(reply[..4], self.xid.to_be_bytes());
        self.last_zxid = self.last_zxid.max(i64::from_be_bytes(reply[4..12].try_into().unwrap()));
        Ok((i32::from_be_bytes(reply[12..16].try_into().unwrap()), reply[16..].to_vec()))
    }

    fn send(&mut self, frame: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(&buffer(frame))
    }

    fn receive(&mut self) -> std::io::Result<Vec<u8>> {
        let mut size = [0; 4];
        self.stream.read_exact(&mut size)?;
        let mut frame = vec![0; usize::try_from(i32::from_be_bytes(size)).unwrap()];
        self.stream.read_exact(&mut frame)?;
        Ok(frame)
    }
}

/// Returns the body of a create request with an open ACL.
fn create_body(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    create_body_for(path, data, flags, ("world", "anyone"))
}

/// Returns the body of a create request with an ACL that gives all permissions to this identity only.
fn create_body_for(path: &str, data: &[u8], flags: i32, (scheme, id): (&str, &str)) -> Vec<u8> {
    [buffer(path.as_bytes()), buffer(data), acl(scheme, id), flags.to_be_bytes().to_vec()].concat()
}

/// Returns an ACL of one entry, with all permissions.
fn acl(scheme: &str, id: &str) -> Vec<u8> {
    [[1, 31].map(i32::to_be_bytes).concat(), buffer(scheme.as_bytes()), buffer(id.as_bytes())].concat()
}

fn buffer(bytes: &[u8]) -> Vec<u8> {
    let mut out = i32::try_from(bytes.len()).unwrap().to_be_bytes().to_vec();
    out.extend(bytes);
    out
}
