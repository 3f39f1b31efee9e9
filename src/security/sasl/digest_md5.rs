//! DIGEST-MD5 (RFC 2831) as ZooKeeper uses it: a client proves its password by a digest over the server's nonce.
//!
//! Invariants:
//! * a nonce is valid for one exchange, so that no response can be replayed;
//! * an unknown user and a wrong password give the same error.
//!
//! See also: TLS, which encrypts connections (`tls`). ZooKeeper does not use the integrity and encryption of
//! DIGEST-MD5.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};

use super::accepted_users::AcceptedUsers;
use super::{Exchange, Login, Mechanism, SaslStep, TenantUsers, Users, login_fingerprint};
use crate::settings::Secret;
use crate::{hex, random_bytes};

/// Number of random bytes in a nonce: 40 characters, as in Java.
const NONCE_BYTES: usize = 30;
/// The nonce count: always 1, since a nonce is used only once.
const COUNT: &str = "00000001";

/// The service for which a user authenticates. It is part of the digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslService {
    /// The client port.
    Clients,
    /// The connections between members.
    Quorum,
}

impl SaslService {
    fn service(self) -> &'static str {
        match self {
            SaslService::Clients => "zookeeper",
            SaslService::Quorum => "zookeeper-quorum",
        }
    }

    /// Returns the realm, which ZooKeeper also uses as the host in [`uri`](SaslService::uri).
    fn realm(self) -> &'static str {
        match self {
            SaslService::Clients => "zk-sasl-md5",
            SaslService::Quorum => "zk-quorum-sasl-md5",
        }
    }

    fn uri(self) -> String {
        format!("{}/{}", self.service(), self.realm())
    }
}

/// The mechanism DIGEST-MD5 for servers.
#[derive(Debug)]
pub struct DigestMd5 {
    scope: SaslService,
    users: Arc<RwLock<AcceptedUsers>>,
}

impl DigestMd5 {
    pub fn new(scope: SaslService, users: Users) -> DigestMd5 {
        DigestMd5 { scope, users: Arc::new(RwLock::new(AcceptedUsers::new(users))) }
    }

    /// Returns the users. Changes wait until the result is dropped, and logins wait behind them.
    pub fn accepted(&self) -> RwLockReadGuard<'_, AcceptedUsers> {
        self.users.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the ordinary users.
    pub fn users(&self) -> Users {
        self.accepted().ordinary().clone()
    }

    /// Replaces the ordinary users. Returns whether they differ from the previous ones.
    pub fn replace(&self, users: Users) -> bool {
        let mut accepted = self.accepted_mut();
        let differ = *accepted.ordinary() != users;
        if differ {
            accepted.replace_ordinary(users);
        }
        differ
    }

    pub fn replace_tenant_users(&self, users: TenantUsers) {
        self.accepted_mut().replace_tenants(users);
    }

    fn accepted_mut(&self) -> RwLockWriteGuard<'_, AcceptedUsers> {
        self.users.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Mechanism for DigestMd5 {
    fn begin(&self) -> Box<dyn Exchange> {
        Box::new(Server {
            scope: self.scope,
            users: Arc::clone(&self.users),
            nonce: None,
            claimed: None,
            proven: None,
        })
    }

    fn user_summary(&self) -> Option<(usize, String)> {
        let users = self.accepted();
        let names = Vec::from_iter(users.names());
        Some((names.len(), hex(&login_fingerprint(&names.join("\n"), "")[..8])))
    }

    fn check_credential(&self, credential: &str) -> Option<Login> {
        let (user, password) = credential.split_once(':')?;
        Some(login(user, password)).filter(|login| self.accepted().is_valid(login))
    }
}

fn login(user: &str, password: &str) -> Login {
    Login { user: user.to_owned(), fingerprint: login_fingerprint(user, password) }
}

/// The server's end of one exchange.
#[derive(Debug)]
struct Server {
    scope: SaslService,
    /// Not a copy, or a removed user could still finish an exchange that has begun earlier.
    users: Arc<RwLock<AcceptedUsers>>,
    /// The nonce of the pending challenge; `None` before the challenge and after the response.
    nonce: Option<String>,
    claimed: Option<String>,
    proven: Option<Login>,
}

impl Exchange for Server {
    fn step(&mut self, token: &[u8]) -> SaslStep {
        self.proven = None;
        let Some(nonce) = self.nonce.take() else {
            // The first token is ignored, since this mechanism has no initial response.
            let nonce = nonce();
            let challenge = format!(
                "realm=\"{}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess",
                self.scope.realm()
            );
            self.nonce = Some(nonce);
            return SaslStep::Challenge(challenge.into_bytes());
        };

        // The second token is the response. It must be for this challenge and this service, or it could be a replay.
        let Some(fields) = fields(token) else { return SaslStep::Failed("invalid DIGEST-MD5 response") };
        self.claimed = fields.get("username").cloned();
        let field = |name: &str| fields.get(name).map_or("", String::as_str);
        let is_meant = field("nonce") == nonce
            && field("nc") == COUNT
            && field("realm") == self.scope.realm()
            && field("digest-uri").eq_ignore_ascii_case(&self.scope.uri())
            && ["", "auth"].contains(&field("qop"));
        if !is_meant {
            return SaslStep::Failed("DIGEST-MD5 response for another server or challenge");
        }

        let proof = DigestInput {
            user: field("username"),
            realm: field("realm"),
            nonce: &nonce,
            cnonce: field("cnonce"),
            uri: field("digest-uri"),
            authzid: fields.get("authzid").map(String::as_str),
        };

        let users = self.users.read().unwrap_or_else(PoisonError::into_inner);
        let Some((password, encode)) =
            proof.find_password::<2>(users.passwords(proof.user), field("response"))
        else {
            return SaslStep::Failed("unknown user or wrong password");
        };
        self.proven = Some(login(proof.user, password));

        // Prove to the client that this server knows the password, too.
        let token = format!("rspauth={}", proof.response(":", password, encode));
        SaslStep::Done { token: Some(token.into_bytes()), user: proof.user.to_owned() }
    }

    fn claimed_user(&self) -> Option<&str> {
        self.claimed.as_deref()
    }

    fn proven_login(&self) -> Option<Login> {
        self.proven.clone()
    }
}

/// The client's end of one exchange.
#[derive(Debug)]
pub struct Client {
    scope: SaslService,
    user: String,
    password: Secret,
    /// The digest by which the server must prove that it knows the password; `None` before the response.
    expected: Option<String>,
}

impl Client {
    /// Creates the client's end for this user. The first token of the exchange is empty.
    pub fn new(scope: SaslService, user: &str, password: Secret) -> Client {
        Client { scope, user: user.to_owned(), password, expected: None }
    }

    /// Handles the server's token, and returns the next one, or `None` at the end of the exchange.
    pub fn step(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, &'static str> {
        let fields = fields(token).ok_or("invalid DIGEST-MD5 challenge")?;

        // The second token of the server is its proof.
        if let Some(expected) = self.expected.take() {
            let is_proven = fields.get("rspauth") == Some(&expected);
            return if is_proven { Ok(None) } else { Err("the server does not know the password") };
        }

        // The first token is the challenge. The server's proof has the same inputs as the response, so it is computed
        // now.
        let nonce_of_server = fields.get("nonce").ok_or("DIGEST-MD5 challenge without a nonce")?;
        let (cnonce, uri) = (nonce(), self.scope.uri());
        let realm = fields.get("realm").map_or(self.scope.realm(), String::as_str);
        let proof = DigestInput {
            user: &self.user,
            realm,
            nonce: nonce_of_server,
            cnonce: &cnonce,
            uri: &uri,
            authzid: None,
        };
        let response = proof.response("AUTHENTICATE:", self.password.reveal(), latin_1_or_utf_8);
        self.expected = Some(proof.response(":", self.password.reveal(), latin_1_or_utf_8));

        let quote = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
        let answer = format!(
            "charset=utf-8,username=\"{}\",realm=\"{}\",nonce=\"{nonce_of_server}\",nc={COUNT},cnonce=\"{cnonce}\",\
             digest-uri=\"{uri}\",maxbuf=65536,response={response},qop=auth",
            quote(&self.user),
            quote(realm),
        );
        Ok(Some(answer.into_bytes()))
    }
}

/// Returns the token with which a server would confirm a client's `response`; `None` unless it was made with this login. The
/// nonce is not checked, so this authenticates nobody.
pub fn server_proof(response: &[u8], user: &str, password: &Secret) -> Option<Vec<u8>> {
    let fields = fields(response)?;
    let field = |name: &str| fields.get(name).map_or("", String::as_str);
    let input = DigestInput {
        user,
        realm: field("realm"),
        nonce: field("nonce"),
        cnonce: field("cnonce"),
        uri: field("digest-uri"),
        authzid: fields.get("authzid").map(String::as_str),
    };
    let (password, encode) =
        input.find_password::<1>(std::iter::once(password.reveal()), field("response"))?;
    Some(format!("rspauth={}", input.response(":", password, encode)).into_bytes())
}

/// The inputs of the digests, which both ends compute.
struct DigestInput<'a> {
    user: &'a str,
    realm: &'a str,
    nonce: &'a str,
    cnonce: &'a str,
    uri: &'a str,
    /// The user for whom the client wants to act. It is part of the digest, and has no other effect.
    authzid: Option<&'a str>,
}

impl DigestInput<'_> {
    /// Returns the one of the first `N` passwords that gives the client's `response`, and its encoding. A failure always
    /// takes `N` attempts, so that the time does not show whether the user exists.
    fn find_password<'p, const N: usize>(
        &self,
        mut passwords: impl Iterator<Item = &'p str>,
        response: &str,
    ) -> Option<(&'p str, Encode)> {
        (0..N).find_map(|_| {
            let password = passwords.next();

            // Some clients, such as the library of our own tools, hash UTF-8 where the RFC asks for Latin-1.
            let text = password.unwrap_or_default();
            let is_proven = |encode: &Encode| self.response("AUTHENTICATE:", text, *encode) == response;
            password.zip([latin_1_or_utf_8, utf_8].into_iter().find(is_proven))
        })
    }

    /// Computes the response of RFC 2831, 2.1.2.1. `purpose` is `AUTHENTICATE:` for the client's, and `:` for the
    /// server's.
    fn response(&self, purpose: &str, password: &str, encode: Encode) -> String {
        // The RFC calls these A1, the secret with both nonces, and A2, the purpose with the URI.
        let secret = Md5::digest([self.user, self.realm, password].map(encode).join(&b':'));
        let mut session = Md5::new().chain_update(secret);
        for part in [self.nonce, self.cnonce].into_iter().chain(self.authzid) {
            session = session.chain_update(b":").chain_update(part);
        }
        let session = hex(&session.finalize());
        let request = hex(&Md5::digest(format!("{purpose}{}", self.uri)));
        let parts = [&session, self.nonce, COUNT, self.cnonce, "auth", &request];
        hex(&Md5::digest(parts.join(":")))
    }
}

/// An encoding of text for hashing.
type Encode = fn(&str) -> Vec<u8>;

fn utf_8(text: &str) -> Vec<u8> {
    text.as_bytes().to_vec()
}

/// The encoding of RFC 2831, 2.1.2.1, and of Java.
fn latin_1_or_utf_8(text: &str) -> Vec<u8> {
    let latin: Option<Vec<u8>> = text.chars().map(|c| u8::try_from(c).ok()).collect();
    latin.unwrap_or_else(|| utf_8(text))
}

fn nonce() -> String {
    STANDARD.encode(random_bytes::<NONCE_BYTES>())
}

/// Returns the fields `name=value`, where a value may be quoted, or `None` if the text has another form.
fn fields(token: &[u8]) -> Option<BTreeMap<String, String>> {
    let text = std::str::from_utf8(token).ok()?;
    let mut fields = BTreeMap::new();
    let mut rest = text.trim_matches([' ', ',', '\0']);
    while !rest.is_empty() {
        let (name, behind) = rest.split_once('=')?;
        let (value, behind) = match behind.strip_prefix('"') {
            Some(quoted) => unquoted(quoted)?,
            None => {
                let end = behind.find(',').unwrap_or(behind.len());
                (behind[..end].trim().to_owned(), &behind[end..])
            }
        };

        // Only `realm` may be repeated, as a choice. The first one is used.
        fields.entry(name.trim().to_ascii_lowercase()).or_insert(value);
        rest = behind.trim_start_matches([' ', ',']);
    }
    Some(fields)
}

/// Returns the text up to the closing quote, and the text after it.
fn unquoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (at, '"') => return Some((value, &text[at + 1..])),
            (_, '\\') => value.push(chars.next()?.1),
            (_, c) => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server() -> DigestMd5 {
        let mut users = Users::default();
        users.add("bob", Secret::new("secret"));
        users.add("zoë\"", Secret::new("п,а=р"));
        DigestMd5::new(SaslService::Clients, users)
    }

    /// Runs an exchange to its end.
    fn exchange(server: &DigestMd5, mut client: Client) -> Result<String, &'static str> {
        let mut end = server.begin();
        let mut token = Vec::new();
        loop {
            match end.step(&token) {
                SaslStep::Challenge(challenge) => token = client.step(&challenge)?.expect("it answers"),
                SaslStep::Done { token, user } => {
                    assert_eq!(client.step(&token.expect("a proof"))?, None);
                    return Ok(user);
                }
                SaslStep::Failed(why) => return Err(why),
            }
        }
    }

    /// The example of RFC 2831, 4.
    #[test]
    fn digests_match_the_rfc() {
        let proof = DigestInput {
            user: "chris",
            realm: "elwood.innosoft.com",
            nonce: "OA6MG9tEQGm2hh",
            cnonce: "OA6MHXh6VqTrRk",
            uri: "imap/elwood.innosoft.com",
            authzid: None,
        };
        assert_eq!(proof.response("AUTHENTICATE:", "secret", utf_8), "d388dad90d4bbd760a152321f2143af7");
        assert_eq!(proof.response(":", "secret", utf_8), "ea40f60335c427b5527b84dbabcdfffd");
    }

    #[test]
    fn only_the_correct_password_is_accepted() {
        let server = server();
        let client =
            |user: &str, password: &str| Client::new(SaslService::Clients, user, Secret::new(password));
        assert_eq!(exchange(&server, client("bob", "secret")), Ok("bob".to_owned()));
        assert_eq!(exchange(&server, client("zoë\"", "п,а=р")), Ok("zoë\"".to_owned()));
        for (user, password) in [("bob", "Secret"), ("bob", ""), ("eve", ""), ("", "")] {
            let refused = exchange(&server, client(user, password));
            assert_eq!(refused, Err("unknown user or wrong password"), "{user}:{password}");
        }
        let other_service = Client::new(SaslService::Quorum, "bob", Secret::new("secret"));
        assert!(exchange(&server, other_service).is_err(), "a response for another service");
        assert!(server.replace(Users::default()));
        assert!(exchange(&server, client("bob", "secret")).is_err(), "the user is gone");
    }

    #[test]
    fn empty_password_is_refused_even_if_configured() {
        let mut users = Users::default();
        users.add("bob", Secret::new(""));
        let client = Client::new(SaslService::Clients, "bob", Secret::new(""));
        assert!(exchange(&DigestMd5::new(SaslService::Clients, users), client).is_err());
    }

    #[test]
    fn replayed_or_malformed_response_fails() {
        let mut end = server().begin();
        let SaslStep::Challenge(challenge) = end.step(b"") else { panic!("a challenge comes first") };
        let mut client = Client::new(SaslService::Clients, "bob", Secret::new("secret"));
        let answer = client.step(&challenge).expect("a challenge").expect("an answer");
        assert!(matches!(end.step(&answer), SaslStep::Done { .. }));
        let SaslStep::Challenge(_) = end.step(&answer) else { panic!("the exchange starts over") };
        assert!(matches!(end.step(&answer), SaslStep::Failed(_)), "the nonce is another one");
        for nonsense in [&b""[..], b"username", b"username=\"bob", b"\xff\xfe", b"=,=,="] {
            end.step(b"");
            assert!(matches!(end.step(nonsense), SaslStep::Failed(_)), "{nonsense:?}");
        }
    }

    #[test]
    fn authorization_id_is_accepted_and_grants_nothing() {
        for id in ["bob", "", "super"] {
            let mut end = server().begin();
            let SaslStep::Challenge(challenge) = end.step(b"") else { panic!("a challenge comes first") };
            let nonce = &fields(&challenge).expect("a challenge")["nonce"];
            let (realm, uri) = (SaslService::Clients.realm(), &SaslService::Clients.uri());
            let proof = DigestInput { user: "bob", realm, nonce, cnonce: "c", uri, authzid: Some(id) };
            let response = proof.response("AUTHENTICATE:", "secret", utf_8);
            let token = format!(
                r#"username=bob,realm={realm},nonce="{nonce}",nc={COUNT},cnonce=c,digest-uri={uri},authzid="{id}",response={response}"#
            );
            assert!(
                matches!(end.step(token.as_bytes()), SaslStep::Done { user, .. } if user == "bob"),
                "{id}"
            );
        }
    }
}
