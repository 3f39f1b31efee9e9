//! Handshakes over loopback, with certificates made for each test.

use std::time::SystemTime;

use rustls::crypto::aws_lc_rs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::authority::{CertificateAuthority, CertificateRequest};
use crate::certificate;
use crate::key_store::StoreSettings;
use crate::settings::{Protocol, Revocation};
use crate::trust_verifier::TrustVerifier;

/// Returns the time in `seconds` from now.
pub(super) fn within(seconds: i64) -> SystemTime {
    let span = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { SystemTime::now() - span } else { SystemTime::now() + span }
}

pub(super) const DAY: i64 = 86_400;

/// A directory that is removed after the test.
pub(super) struct Files(pub(super) PathBuf);

impl Files {
    pub(super) fn new(name: &str) -> Files {
        let path = std::env::temp_dir().join(format!("quorate-tls-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a directory");
        Files(path)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> StoreSettings {
        let path = self.0.join(name);
        std::fs::write(&path, text).expect("a file");
        StoreSettings::pem(path)
    }

    /// A key store with a certificate of this authority.
    fn key_store(&self, authority: &CertificateAuthority, request: &CertificateRequest<'_>) -> StoreSettings {
        let issued = authority.issue(request).expect("a certificate");
        self.write(&format!("{}.pem", request.name), &(issued.key + &issued.certificate))
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.0).expect("it was there");
    }
}

/// Returns a PEM store of `tests/data/stores`.
fn sample_store(name: &str) -> Option<StoreSettings> {
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/stores");
    Some(StoreSettings::pem(format!("{stores}/{name}.pem")))
}

fn request(name: &str) -> CertificateRequest<'_> {
    CertificateRequest { name, hosts: &["localhost"], serial: 7, until: within(DAY) }
}

/// Both ends of a TCP connection.
async fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let one = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
    (one, listener.accept().await.expect("it was called").0)
}

/// Connects a client to a server over loopback. The client reads from the server, since with TLS 1.3 it learns only then
/// whether its certificate was refused.
async fn meet(
    client: &TlsContext,
    server: &TlsContext,
) -> (Result<(), HandshakeError>, Result<Option<String>, HandshakeError>) {
    let (one, other) = pair().await;
    let hosts = [Host::Name("localhost".to_owned())];
    let calls = async {
        let mut stream = client.connect(one, &hosts).await?;
        stream.write_all(b"ruok").await?;
        stream.flush().await?;
        let mut reply = [0; 4];
        stream.read_exact(&mut reply).await?;
        assert_eq!(&reply, b"imok");
        Ok(())
    };
    let answers = async {
        let mut stream = server.accept(other, &[]).await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        stream.write_all(b"imok").await?;
        stream.flush().await?;
        Ok(peer_certificate(&stream).map(|it| certificate::subject(it).expect("a subject")))
    };
    tokio::join!(calls, answers)
}

#[tokio::test]
async fn mutual_tls_accepts_only_trusted_certificates() {
    let files = Files::new("mutual");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let other = CertificateAuthority::new("other", within(DAY)).expect("an authority");
    let trust = files.write("good.pem", &authority.certificate());
    let settings = |key_store: Option<StoreSettings>, trust_store: &StoreSettings| TlsSettings {
        key_store,
        trust_store: Some(trust_store.clone()),
        ..TlsSettings::default()
    };
    let load =
        |key_store, trust_store| TlsContext::load(settings(key_store, trust_store)).expect("good settings");
    let server = load(Some(files.key_store(&authority, &request("server"))), &trust);
    let good = load(Some(files.key_store(&authority, &request("client"))), &trust);
    assert_eq!(meet(&good, &server).await, (Ok(()), Ok(Some("CN=client".to_owned()))));

    let nobody = load(None, &trust);
    let (_, refused) = meet(&nobody, &server).await;
    assert_eq!(refused.expect_err("no certificate").to_string(), "the client sent no certificate");
    let untrusted = load(Some(files.key_store(&other, &request("untrusted"))), &trust);
    let (_, refused) = meet(&untrusted, &server).await;
    assert!(refused.expect_err("unknown").to_string().contains("not in the trust store"));
    let others = files.write("other.pem", &other.certificate());
    let distrustful = load(None, &others);
    let (refused, client_error) = meet(&distrustful, &server).await;
    assert!(refused.expect_err("unknown").to_string().contains("not in the trust store"));
    assert_eq!(client_error.expect_err("told").to_string(), "the peer does not trust the local certificate");

    // A certificate in the trust store is accepted without its issuer.
    let own = files.key_store(&other, &request("listed"));
    let listed = std::fs::read_to_string(&own.path).expect("it was written");
    let listing = files.write("listing.pem", &(authority.certificate() + &listed));
    let server = load(Some(files.key_store(&authority, &request("server"))), &listing);
    assert_eq!(meet(&load(Some(own), &trust), &server).await.1, Ok(Some("CN=listed".to_owned())));
}

#[tokio::test]
async fn hostname_is_verified_if_enabled() {
    let files = Files::new("names");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let trust = files.write("good.pem", &authority.certificate());
    let elsewhere = CertificateRequest { hosts: &["elsewhere.example"], ..request("elsewhere") };
    let elsewhere = files.key_store(&authority, &elsewhere);
    let tls = |server_names, client_names| {
        let (key_store, trust_store) = (Some(elsewhere.clone()), Some(trust.clone()));
        let settings =
            TlsSettings { key_store, trust_store, server_names, client_names, ..TlsSettings::default() };
        TlsContext::load(settings).expect("good settings")
    };
    let indifferent = tls(HostnameVerification::Off, HostnameVerification::Off);
    assert_eq!(meet(&indifferent, &indifferent).await.0, Ok(()));
    let (refused, _) = meet(&tls(HostnameVerification::On, HostnameVerification::Off), &indifferent).await;
    let message = "the certificate of the peer does not name localhost or 127.0.0.1";
    assert_eq!(refused.expect_err("another name").to_string(), message);
    let (_, refused) = meet(&indifferent, &tls(HostnameVerification::Off, HostnameVerification::On)).await;
    assert_eq!(refused.expect_err("another name").to_string(), message.replace("localhost or ", ""));
}

#[tokio::test]
async fn guest_certificate_is_valid_for_a_client_but_not_a_server() {
    let files = Files::new("guest");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let trust = files.write("good.pem", &authority.certificate());
    let [member, guest] = [("member", "localhost"), ("guest", certificate::GUEST)].map(|(name, host)| {
        let key_store = files.key_store(&authority, &CertificateRequest { hosts: &[host], ..request(name) });
        let (key_store, trust_store) = (Some(key_store), Some(trust.clone()));
        TlsContext::load(TlsSettings { key_store, trust_store, ..TlsSettings::default() }).expect("settings")
    });
    assert_eq!(meet(&guest, &member).await, (Ok(()), Ok(Some("CN=guest".to_owned()))));
    assert!(meet(&member, &guest).await.0.is_err(), "it poses as a member");
}

#[tokio::test]
async fn expired_and_revoked_certificates_are_refused() {
    let files = Files::new("dates");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let list = authority.revoke(&[13], within(DAY)).expect("a list");
    let trust = files.write("good.pem", &(authority.certificate() + &list));
    let tls = |request: &CertificateRequest<'_>, revocation| {
        let (key_store, trust_store) = (Some(files.key_store(&authority, request)), Some(trust.clone()));
        TlsContext::load(TlsSettings { key_store, trust_store, revocation, ..TlsSettings::default() })
            .expect("settings")
    };
    let server = tls(&request("server"), Revocation::Lists);
    assert_eq!(meet(&tls(&request("client"), Revocation::Off), &server).await.0, Ok(()));
    let expired = tls(&CertificateRequest { until: within(-60), ..request("expired") }, Revocation::Off);
    let (_, refused) = meet(&expired, &server).await;
    assert_eq!(refused.expect_err("old").to_string(), "the certificate of the peer has expired");
    let revoked = tls(&CertificateRequest { serial: 13, ..request("revoked") }, Revocation::Off);
    let (_, refused) = meet(&revoked, &server).await;
    assert_eq!(refused.expect_err("revoked").to_string(), "the certificate of the peer is revoked");

    // An expired list does not show which certificates are revoked now.
    let ended = authority.revoke(&[13], within(-60)).expect("a list");
    let ended = files.write("ended.pem", &(authority.certificate() + &ended));
    let settings = TlsSettings { trust_store: Some(ended), ..server.settings().clone() };
    let server = TlsContext::load(settings).expect("settings");
    assert!(server.revocation_validity().is_some());
    let (_, refused) = meet(&tls(&request("late"), Revocation::Off), &server).await;
    let message =
        "the certificate of the peer has an issuer whose revocation list in the trust store has expired";
    assert_eq!(refused.expect_err("an old list").to_string(), message);

    let without = files.write("without.pem", &authority.certificate());
    let settings =
        TlsSettings { trust_store: Some(without), revocation: Revocation::Lists, ..TlsSettings::default() };
    assert!(TlsContext::load(settings).err().expect("no list").to_string().contains("no revocation list"));
}

#[tokio::test]
async fn client_auth_without_a_trust_store_rejects_every_client() {
    let files = Files::new("trustless");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let trust_store = Some(files.write("good.pem", &authority.certificate()));
    let key_store = Some(files.key_store(&authority, &request("server")));
    let client = TlsSettings { key_store: key_store.clone(), trust_store, ..TlsSettings::default() };
    let client = TlsContext::load(client).expect("settings");
    let server = |client_auth| {
        let settings = TlsSettings { key_store: key_store.clone(), client_auth, ..TlsSettings::default() };
        TlsContext::load(settings).expect("settings")
    };
    let (_, refused) = meet(&client, &server(ClientAuth::Need)).await;
    assert!(refused.expect_err("nothing is trusted").to_string().contains("there is no trust store"));
    assert_eq!(meet(&client, &server(ClientAuth::Want)).await, (Ok(()), Ok(None)));
}

#[tokio::test]
async fn key_that_is_too_short_is_named_as_the_cause() {
    const REASON: &str =
        "the RSA key of CN=short is too short for TLS: it has 1024 bits, and needs at least 2048";
    let load = |key_store| {
        let (key_store, trust_store) = (sample_store(key_store), sample_store("short"));
        TlsContext::load(TlsSettings { key_store, trust_store, ..TlsSettings::default() })
    };
    let refusal = load("short").err().expect("its own key is short").to_string();
    assert!(refusal.ends_with(REASON), "{refusal}");

    let issued = load("short-issuer").expect("its own key is long");
    let refusal = meet(&issued, &issued).await.0.expect_err("the key of the issuer is short").to_string();
    assert!(refusal.ends_with(REASON), "{refusal}");

    // rustls cannot sign with a short key, so the verifier gets this client's certificate without a handshake.
    let trusted = sample_store("short").expect("a store").trusted().expect("a certificate");
    let (short, provider) = (trusted.certificates[0].clone(), Arc::new(aws_lc_rs::default_provider()));
    let verifier =
        TrustVerifier::new(trusted, ClientAuth::Need, Revocation::Off, &provider).expect("a store");
    let refusal = verifier.verify_client_cert(&short, &[], UnixTime::now()).expect_err("a short key");
    assert_eq!(reason(&refusal), format!("the certificate of the peer is refused: {REASON}"));
}

/// `openssl x509 -req` issued these certificates, which have no extensions.
#[tokio::test]
async fn certificates_of_version_1_are_accepted_from_a_trusted_issuer() {
    let tls = |protocol, trust, revocation| {
        let (key_store, trust_store, protocols) = (sample_store("member"), trust, vec![protocol]);
        let server_names = HostnameVerification::Off;
        let settings = TlsSettings {
            key_store,
            trust_store,
            protocols,
            server_names,
            revocation,
            ..TlsSettings::default()
        };
        TlsContext::load(settings).expect("good settings")
    };
    for protocol in [Protocol::Tls12, Protocol::Tls13] {
        let end = tls(protocol, sample_store("authority"), Revocation::Off);
        assert_eq!(meet(&end, &end).await, (Ok(()), Ok(Some("CN=member".to_owned()))), "{protocol:?}");
        let (_, refused) = meet(&end, &tls(protocol, sample_store("partner"), Revocation::Off)).await;
        assert!(refused.expect_err("another issuer").to_string().contains("not in the trust store"));
    }

    // Revocation lists do not cover these certificates.
    let files = Files::new("version-1");
    let other = CertificateAuthority::new("other", within(DAY)).expect("an authority");
    let list = other.revoke(&[13], within(DAY)).expect("a list");
    let authority =
        std::fs::read_to_string(sample_store("authority").expect("a store").path).expect("it is there");
    let trust = files.write("lists.pem", &(authority + &other.certificate() + &list));
    let end = tls(Protocol::Tls13, sample_store("authority"), Revocation::Off);
    let (_, refused) = meet(&end, &tls(Protocol::Tls13, Some(trust), Revocation::Lists)).await;
    let refused = refused.expect_err("nobody knows whether it is revoked").to_string();
    assert!(refused.contains("is refused: revocation lists do not cover X.509 version 1"), "{refused}");
}

#[tokio::test]
async fn protocol_version_mismatch_and_plaintext_are_distinguished() {
    let files = Files::new("versions");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let trust = files.write("good.pem", &authority.certificate());
    let key = files.key_store(&authority, &request("server"));
    let tls = |protocols, cipher_suites: &[&str]| {
        let (key_store, trust_store) = (Some(key.clone()), Some(trust.clone()));
        let cipher_suites = cipher_suites.iter().map(|name| (*name).to_owned()).collect();
        let settings =
            TlsSettings { key_store, trust_store, protocols, cipher_suites, ..TlsSettings::default() };
        TlsContext::load(settings)
    };
    let old = tls(vec![Protocol::Tls12], &[]).expect("settings");
    let new = tls(vec![Protocol::Tls13], &[]).expect("settings");
    let both = tls(vec![Protocol::Tls12, Protocol::Tls13], &[]).expect("settings");
    assert_eq!(meet(&old, &both).await.0, Ok(()));
    assert_eq!(meet(&both, &new).await.0, Ok(()));
    let (_, refused) = meet(&old, &new).await;
    assert!(
        refused.expect_err("no version").to_string().contains("no TLS version or cipher suite in common")
    );
    let impossible = tls(vec![Protocol::Tls12], &["TLS_AES_256_GCM_SHA384"]).err().expect("none is left");
    assert!(impossible.to_string().starts_with("no connection is possible"), "{impossible}");

    let (mut plain, socket) = pair().await;
    plain.write_all(b"ruok\0\0\0\0").await.expect("it stands");
    let refused = both.accept(socket, &[]).await.expect_err("plain text");
    assert_eq!(refused.to_string(), "the peer does not speak TLS");
    let (silent, socket) = pair().await;
    drop(silent);
    let refused = both.accept(socket, &[]).await.expect_err("nobody");
    assert!(refused.to_string().contains("closed the connection during the TLS handshake"), "{refused}");
}

#[tokio::test]
async fn stores_are_reloaded_once_complete() {
    let files = Files::new("reload");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let trust_store = Some(files.write("good.pem", &authority.certificate()));
    let key_store = Some(files.key_store(&authority, &request("server")));
    let path = files.0.join("server.pem");
    let settings = TlsSettings { key_store, trust_store, ..TlsSettings::default() };
    let tls = TlsContext::load(settings.clone()).expect("settings");
    let before = tls.expires().expect("it has a certificate");
    assert_eq!(tls.reload_if_changed(), ReloadResult::Unchanged);

    // For a moment only one file of the pair is replaced.
    let next = authority
        .issue(&CertificateRequest { until: within(2 * DAY), ..request("server") })
        .expect("a certificate");
    std::fs::write(&path, &next.certificate).expect("it can be written");
    assert_eq!(tls.reload_if_changed(), ReloadResult::Unchanged);
    assert_eq!((tls.expires(), tls.problem()), (Some(before), None));
    let ReloadResult::Rejected(problem) = tls.reload_if_changed() else { panic!("it stays wrong") };
    assert!(problem.to_string().ends_with("it has no private key"), "{problem}");
    assert_eq!((tls.reload_if_changed(), tls.problem()), (ReloadResult::Unchanged, Some(problem)));

    std::fs::write(&path, next.key + &next.certificate).expect("it can be written");
    assert_eq!((tls.reload_if_changed(), tls.problem()), (ReloadResult::Reloaded, None));
    let after = tls.expires().expect("it has a certificate");
    assert!(after > before + 80_000, "{before} {after}");
    assert_eq!(meet(&tls, &TlsContext::load(settings).expect("settings")).await.0, Ok(()));

    // A key that belongs to another certificate.
    let other = authority.issue(&request("other")).expect("a certificate");
    std::fs::write(&path, other.key + &next.certificate).expect("it can be written");
    tls.reload_if_changed();
    let ReloadResult::Rejected(problem) = tls.reload_if_changed() else { panic!("it stays wrong") };
    assert!(problem.to_string().contains("does not belong to its private key"), "{problem}");
    assert_eq!(tls.expires(), Some(after));
}

#[tokio::test]
async fn directly_trusted_client_cannot_issue_certificates() {
    let files = Files::new("forged");
    let authority = CertificateAuthority::new("good", within(DAY)).expect("an authority");
    let alice = authority.issue(&request("alice")).expect("a certificate");
    let trust = files.write("trust.pem", &(authority.certificate() + &alice.certificate));
    let forger = CertificateAuthority::from_pem(&alice).expect("a key pair");
    let load = |key_store| {
        let (key_store, trust_store) = (Some(key_store), Some(trust.clone()));
        TlsContext::load(TlsSettings { key_store, trust_store, ..TlsSettings::default() }).expect("settings")
    };
    let server = load(files.key_store(&authority, &request("server")));
    let (_, refused) = meet(&load(files.key_store(&forger, &request("super"))), &server).await;
    assert!(refused.expect_err("alice is no authority").to_string().contains("not in the trust store"));

    // A trust store may have no authority.
    let alone = files.write("alone.pem", &alice.certificate);
    let server = TlsSettings { trust_store: Some(alone), ..server.settings().clone() };
    let alice = load(files.write("alice.pem", &(alice.key + &alice.certificate)));
    let server = TlsContext::load(server).expect("settings");
    assert_eq!(meet(&alice, &server).await.1, Ok(Some("CN=alice".to_owned())));
}

#[tokio::test]
async fn separate_stores_replace_the_common_ones_in_their_direction() {
    let files = Files::new("directions");
    let [servers, clients] = ["servers", "clients"]
        .map(|name| CertificateAuthority::new(name, within(DAY)).expect("an authority"));
    let common = TlsSettings {
        key_store: Some(files.key_store(&servers, &request("server"))),
        trust_store: Some(files.write("servers.pem", &servers.certificate())),
        ..TlsSettings::default()
    };
    let short_lived = CertificateRequest { until: within(DAY / 2), ..request("client") };
    let separate = TlsSettings {
        client_key_store: Some(files.key_store(&clients, &short_lived)),
        server_trust_store: Some(files.write("clients.pem", &clients.certificate())),
        ..common.clone()
    };
    let [common, separate] = [common, separate].map(|it| TlsContext::load(it).expect("settings"));

    assert_eq!(meet(&separate, &separate).await, (Ok(()), Ok(Some("CN=client".to_owned()))));
    assert!(meet(&common, &separate).await.1.is_err(), "the common store admits no client");
    assert!(separate.expires() < common.expires());

    files.write("clients.pem", &servers.certificate().repeat(2));
    assert_eq!(separate.reload_if_changed(), ReloadResult::Reloaded);
    assert_eq!(meet(&common, &separate).await.0, Ok(()));
}

#[test]
fn verify_peer_checks_the_issuer_and_the_time_but_no_name() {
    let [own, other] =
        ["own", "other"].map(|name| CertificateAuthority::new(name, within(9 * DAY)).expect("an authority"));
    let issue = |authority: &CertificateAuthority, hosts| {
        authority.issue(&CertificateRequest { hosts, ..request("peer") }).expect("a certificate")
    };
    let context = TlsContext::of_pem(&issue(&own, &["localhost"]), &own.certificate()).expect("a context");
    let verify = |chain: &str, seconds| {
        let since = within(seconds).duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
        context.verify_peer(chain, since.as_millis().try_into().expect("it fits"))
    };

    let (trusted, foreign) =
        (issue(&own, &["elsewhere"]).certificate, issue(&other, &["localhost"]).certificate);
    assert_eq!(verify(&trusted, 0), Ok(()));
    assert_eq!(verify(&(trusted.clone() + &own.certificate()), 0), Ok(()));
    for (chain, seconds, reason) in [
        (&*trusted, 2 * DAY, "has expired"),
        (&*(foreign + &other.certificate()), 0, "is not in the trust store"),
        ("", 0, "has no certificate"),
    ] {
        let error = verify(chain, seconds).expect_err(reason);
        assert!(error.contains(reason), "{error}");
    }
}
