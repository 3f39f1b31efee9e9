//! The SASL exchanges on an open link: the relay's own with a new password, and those of the application.
//!
//! Invariants:
//! * a member has one exchange for each connection, so the two never overlap;
//! * the application's requests keep their order, and its state machine sees no frame of the relay's own exchange;
//! * a link only gets a password that its member has accepted.
//!
//! See also: when a login may be repeated (`quorate_relay::Trial`).

use bytes::Bytes;
use tracing::warn;

use quorate_base::wire::{Reader, Writer};
use quorate_core::proto::request::RequestHeader;
use quorate_core::proto::{Op, Request};
use quorate_security::Secret;
use quorate_security::sasl::{Client, SaslService, server_proof};

/// The xid of the relay's SASL requests. Members tell a relay from an application by its sign.
pub const OWN_XID: i32 = -33;
/// Size of a reply's xid, zxid and error.
const HEADER_BYTES: usize = 16;

/// The login of a link.
#[derive(Debug)]
pub struct LinkLogin {
    user: String,
    /// The password that the member has accepted last.
    password: Secret,
    /// The password with which the application has logged in itself, if the bundle has had it.
    application_password: Option<Secret>,
    exchange: SaslPhase,
    /// A SASL request of the application that waits for the relay's own exchange, and all requests after it.
    held: Vec<Bytes>,
    /// The frames for the member.
    requests: Vec<Bytes>,
}

#[derive(Debug)]
enum SaslPhase {
    Idle,
    /// The relay logs in with this password.
    Own(Box<Client>, Secret),
    /// The application has asked for a challenge with this xid.
    AwaitingChallenge(i32),
    /// The application has got this challenge.
    AwaitingResponse(Vec<u8>),
    /// It has responded with this xid. If the relay has replaced its response, it expects this proof, and not the member's.
    AwaitingProof(i32, Option<Vec<u8>>),
}

/// What becomes of a member's frame.
#[derive(Debug, PartialEq, Eq)]
pub enum FrameUse {
    Forward(Bytes),
    Consumed,
    /// The relay's repeated login has failed.
    LoginFailed,
}

impl LinkLogin {
    /// Begins after the member has accepted this login.
    pub fn new(user: String, password: Secret) -> LinkLogin {
        LinkLogin {
            user,
            password,
            application_password: None,
            exchange: SaslPhase::Idle,
            held: Vec::new(),
            requests: Vec::new(),
        }
    }

    /// Logs in again, unless the link has this password, or an exchange is in progress.
    pub fn repeat(&mut self, password: &Secret) {
        if *password != self.password && matches!(self.exchange, SaslPhase::Idle) {
            self.exchange = SaslPhase::Own(Box::new(self.client(password)), password.clone());
            self.send_token(OWN_XID, Vec::new());
        }
    }

    /// Returns whether requests wait here, so that no more should be read.
    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Takes the frames for the member.
    pub fn drain_requests(&mut self) -> impl Iterator<Item = Bytes> {
        self.requests.drain(..)
    }

    /// Handles a frame for the member. `known` are the passwords that the bundle has had.
    pub fn on_request(&mut self, frame: Bytes, known: &[Secret]) {
        let sasl = sasl_request(&frame);
        if self.is_holding() || sasl.is_some() && matches!(self.exchange, SaslPhase::Own(..)) {
            return self.held.push(frame);
        }
        let Some((xid, token)) = sasl else { return self.requests.push(frame) };

        match std::mem::replace(&mut self.exchange, SaslPhase::Idle) {
            SaslPhase::Idle => self.exchange = SaslPhase::AwaitingChallenge(xid),
            // An application reads its password once, and would be refused after a rotation. Whoever reaches the relay
            // has its login anyway, so the member gets the link's password instead.
            SaslPhase::AwaitingResponse(challenge) => {
                let proven =
                    |password: &Secret| Some((password.clone(), server_proof(&token, &self.user, password)?));
                if let Some((password, proof)) = known.iter().find_map(proven)
                    && let Ok(Some(response)) = self.client(&self.password).step(&challenge)
                {
                    self.application_password = Some(password);
                    self.warn_of_old_password();
                    self.exchange = SaslPhase::AwaitingProof(xid, Some(proof));
                    return self.send_token(xid, response);
                }
                self.exchange = SaslPhase::AwaitingProof(xid, None);
            }
            // The application has not waited for a reply, which is for the member to judge.
            SaslPhase::Own(..) | SaslPhase::AwaitingChallenge(_) | SaslPhase::AwaitingProof(..) => {}
        }
        self.requests.push(frame);
    }

    /// Handles a frame of the member.
    pub fn on_frame(&mut self, frame: Bytes, known: &[Secret]) -> FrameUse {
        let awaited = match self.exchange {
            SaslPhase::Own(..) => OWN_XID,
            SaslPhase::AwaitingChallenge(xid) | SaslPhase::AwaitingProof(xid, _) => xid,
            SaslPhase::Idle | SaslPhase::AwaitingResponse(_) => return FrameUse::Forward(frame),
        };
        if !frame.starts_with(&awaited.to_be_bytes()) {
            return FrameUse::Forward(frame);
        }

        match (std::mem::replace(&mut self.exchange, SaslPhase::Idle), reply_token(&frame)) {
            (SaslPhase::Own(mut client, password), token) => {
                match token.map(|token| client.step(token)) {
                    Some(Ok(Some(response))) => {
                        self.exchange = SaslPhase::Own(client, password);
                        self.send_token(OWN_XID, response);
                    }
                    Some(Ok(None)) => {
                        self.password = password;
                        self.warn_of_old_password();
                    }
                    Some(Err(_)) | None => return FrameUse::LoginFailed,
                }
                std::mem::take(&mut self.held).into_iter().for_each(|frame| self.on_request(frame, known));
                return FrameUse::Consumed;
            }
            (SaslPhase::AwaitingChallenge(_), Some(challenge)) => {
                self.exchange = SaslPhase::AwaitingResponse(challenge.to_vec());
            }
            (SaslPhase::AwaitingProof(_, Some(proof)), Some(_)) => {
                return FrameUse::Forward(
                    Writer::new().raw(&frame[..HEADER_BYTES]).buffer(Some(&proof)).take(),
                );
            }
            (SaslPhase::AwaitingChallenge(_), None)
            | (SaslPhase::Idle | SaslPhase::AwaitingResponse(_) | SaslPhase::AwaitingProof(..), _) => {}
        }
        FrameUse::Forward(frame)
    }

    /// Warns if the application's own login only works through this process. No member can count it.
    fn warn_of_old_password(&self) {
        if self.application_password.as_ref().is_some_and(|own| *own != self.password) {
            warn!(
                "the application also logs in itself, with another password, which fails once this sidecar restarts; \
                 remove the application's login, or restart it with the new password"
            );
        }
    }

    fn client(&self, password: &Secret) -> Client {
        Client::new(SaslService::Clients, &self.user, password.clone())
    }

    fn send_token(&mut self, xid: i32, token: Vec<u8>) {
        self.requests.push(Request::Sasl { token: token.into() }.to_frame(xid));
    }
}

/// Returns the xid and the token of a SASL request; `None` for other frames.
fn sasl_request(frame: &Bytes) -> Option<(i32, Bytes)> {
    if frame.get(4..8)? != Op::Sasl.as_wire().to_be_bytes() {
        return None;
    }
    let mut body = frame.clone();
    let header = RequestHeader::decode(&mut body).ok()?;
    let Ok(Request::Sasl { token }) = Request::decode(header.op, body) else { return None };
    Some((header.xid, token))
}

/// Returns the token in the reply to a SASL request; `None` if it has an error or no token.
fn reply_token(reply: &[u8]) -> Option<&[u8]> {
    let mut reader = Reader::new(reply);
    reader.skip("xid and zxid", 12).ok()?;
    reader.i32("err").ok().filter(|error| *error == 0)?;
    reader.slice("token").ok()?
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use quorate_security::sasl::{DigestMd5, Exchange, Mechanism as _, SaslStep, Users};

    /// A link that has logged in with `first`, and the member at its end.
    struct Link {
        login: LinkLogin,
        mechanism: DigestMd5,
        exchange: Option<Box<dyn Exchange>>,
        replies: VecDeque<Bytes>,
        /// The xids in the order in which the member has got them.
        xids: Vec<i32>,
    }

    fn known() -> [Secret; 2] {
        ["old", "new"].map(Secret::new)
    }

    impl Link {
        fn new(first: &str, accepted: &str) -> Link {
            let mut users = Users::default();
            users.add("shop", Secret::new(accepted));
            users.add("super", Secret::new("old"));
            Link {
                login: LinkLogin::new("shop".to_owned(), Secret::new(first)),
                mechanism: DigestMd5::new(SaslService::Clients, users),
                exchange: None,
                replies: VecDeque::new(),
                xids: Vec::new(),
            }
        }

        fn send(&mut self, xid: i32, request: &Request) {
            self.login.on_request(request.to_frame(xid), &known());
        }

        /// Lets the member reply to all requests. Returns what becomes of the replies that are not consumed.
        fn settle(&mut self) -> Vec<FrameUse> {
            let mut uses = Vec::new();
            loop {
                Vec::from_iter(self.login.drain_requests()).iter().for_each(|frame| self.serve(frame));
                let Some(reply) = self.replies.pop_front() else { return uses };
                uses.extend(
                    Some(self.login.on_frame(reply, &known())).filter(|it| *it != FrameUse::Consumed),
                );
            }
        }

        fn serve(&mut self, frame: &Bytes) {
            let xid = RequestHeader::decode(&mut frame.clone()).unwrap().xid;
            self.xids.push(xid);
            let mut reply = Writer::new();
            reply.i32(xid).i64(0);
            let Some((_, token)) = sasl_request(frame) else {
                return self.replies.push_back(reply.i32(0).take());
            };

            let mut exchange = self.exchange.take().unwrap_or_else(|| self.mechanism.begin());
            match exchange.step(&token) {
                SaslStep::Challenge(token) => {
                    self.exchange = Some(exchange);
                    reply.i32(0).buffer(Some(&token))
                }
                SaslStep::Done { token, .. } => reply.i32(0).buffer(token.as_deref()),
                SaslStep::Failed(_) => reply.i32(-115).buffer(None),
            };
            self.replies.push_back(reply.take());
        }

        /// Runs the application's exchange, and calls `meanwhile` after each of its steps. Returns whether it succeeds.
        fn log_in(&mut self, user: &str, password: &str, meanwhile: impl Fn(&mut LinkLogin)) -> bool {
            let mut client = Client::new(SaslService::Clients, user, Secret::new(password));
            let mut token = Some(Vec::new());
            while let Some(own) = token {
                self.send(1, &Request::Sasl { token: own.into() });
                meanwhile(&mut self.login);
                let [FrameUse::Forward(reply)] = &self.settle()[..] else { panic!("not one reply") };
                meanwhile(&mut self.login);
                let Some(Ok(next)) = reply_token(reply).map(|it| client.step(it)) else { return false };
                token = next;
            }
            true
        }
    }

    fn forwarded_xids(uses: &[FrameUse]) -> Vec<i32> {
        let xid = |it: &FrameUse| {
            let FrameUse::Forward(reply) = it else { panic!("{it:?}") };
            Reader::new(&reply[..]).i32("xid").unwrap()
        };
        uses.iter().map(xid).collect()
    }

    #[test]
    fn repeated_login_is_hidden_among_pipelined_requests() {
        let mut link = Link::new("old", "new");
        for xid in 1..=3 {
            link.send(xid, &Request::WhoAmI);
            link.login.repeat(&Secret::new("new"));
        }
        assert_eq!(forwarded_xids(&link.settle()), [1, 2, 3]);

        link.login.repeat(&Secret::new("new"));
        link.settle();
        assert_eq!(link.xids, [1, OWN_XID, 2, 3, OWN_XID], "no request waits, and one login is enough");
    }

    #[test]
    fn refused_repetition_is_reported() {
        let mut link = Link::new("old", "old");
        link.login.repeat(&Secret::new("new"));
        assert_eq!(link.settle(), [FrameUse::LoginFailed]);
    }

    #[test]
    fn sasl_of_the_application_and_later_requests_wait_for_the_repetition() {
        let mut link = Link::new("old", "new");
        link.login.repeat(&Secret::new("new"));
        link.send(1, &Request::Sasl { token: Bytes::new() });
        link.send(2, &Request::Ping);
        assert!(link.login.is_holding());
        assert_eq!(forwarded_xids(&link.settle()), [1, 2]);
        assert_eq!(link.xids, [OWN_XID, OWN_XID, 1, 2]);
    }

    #[test]
    fn repetition_waits_for_sasl_of_the_application() {
        let mut link = Link::new("old", "new");
        assert!(link.log_in("super", "old", |login| login.repeat(&Secret::new("new"))));
        assert_eq!(link.settle(), []);
        assert_eq!(link.xids, [1, 1, OWN_XID, OWN_XID]);
    }

    #[test]
    fn application_logs_in_with_any_password_that_the_bundle_has_had() {
        for (link_password, user, password, succeeds) in [
            ("new", "shop", "old", true),
            ("old", "shop", "new", true),
            ("new", "shop", "guess", false),
            ("new", "super", "new", false),
            ("new", "nobody", "old", false),
        ] {
            let mut link = Link::new(link_password, link_password);
            assert_eq!(link.log_in(user, password, |_| {}), succeeds, "{user} with {password}");
        }
    }
}
