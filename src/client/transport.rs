//! Connections from tools to servers, with optional TLS and SASL.
//!
//! Invariants:
//! * a server gets no request if its certificate does not name the requested host.
//!
//! See also: the admin port's credentials (`tools::admin_port`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use quorate_base::properties;
use quorate_security::certificate::Host;
use quorate_security::jaas::{self, DIGEST_MODULE};
use quorate_security::sasl::{Client, SaslService};
use quorate_security::{Protocol, Secret, StoreFormat, StoreSettings, TlsContext, TlsSettings};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zookeeper_client::{Client as Session, Connector, Error, OneshotWatcher, SaslOptions, Stat};

use crate::connect_string::ConnectString;
use crate::session_tunnel::SessionTunnel;
use quorate_api::http::AnyStream;

/// Timeout for closing a session.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

/// The TLS context and the SASL credentials for connections to servers.
#[derive(Clone, Default)]
pub struct Transport {
    /// `None` for plain connections.
    tls: Option<Arc<TlsContext>>,
    /// The context for admin ports, if it differs.
    admin_tls: Option<Arc<TlsContext>>,
    /// User and password; `None` without SASL.
    user: Option<(String, Secret)>,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let user = self.user.as_ref().map(|(user, _)| user);
        f.debug_struct("Transport").field("tls", &self.has_tls()).field("user", &user).finish()
    }
}

impl Transport {
    /// Creates a transport with TLS. It has a client certificate if the settings have a key store.
    fn new(settings: TlsSettings, user: Option<(String, Secret)>) -> anyhow::Result<Transport> {
        if settings.trust_store.is_none() {
            bail!("TLS needs a trust store");
        }
        Ok(Transport { tls: Some(Arc::new(TlsContext::load(settings)?)), admin_tls: None, user })
    }

    /// Creates a transport with TLS that trusts the certificate authorities in a PEM file. `own` is the client certificate.
    pub fn of_pem(trusted: &Path, own: Option<StoreSettings>) -> anyhow::Result<Transport> {
        let trust_store = Some(StoreSettings::pem(trusted));
        Transport::new(TlsSettings { key_store: own, trust_store, ..TlsSettings::default() }, None)
    }

    /// Creates a transport with TLS that trusts the certificate authorities in `bundle`, or else those of this system, and in
    /// addition those in `SSL_CERT_FILE`.
    pub fn of_system(bundle: Option<&Path>) -> anyhow::Result<Transport> {
        let read = |file: &Path| {
            let found = rustls_native_certs::load_certs_from_paths(Some(file), None);
            match found.errors.first() {
                _ if !found.certs.is_empty() => Ok(found.certs),
                Some(error) => bail!("{error}"),
                None => bail!("no certificate in {}", file.display()),
            }
        };
        let added = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty());
        let mut authorities =
            bundle.map_or_else(|| Ok(rustls_native_certs::load_native_certs().certs), read)?;

        // The built-in authorities stand in for those of the system: the image has none, and elsewhere `SSL_CERT_FILE`
        // hides them.
        if bundle.is_none() && (authorities.is_empty() || added.is_some()) {
            authorities.extend_from_slice(webpki_root_certs::TLS_SERVER_ROOT_CERTS);
        }
        if let Some(file) = added {
            authorities.extend(read(Path::new(&file))?);
        }

        let tls =
            TlsContext::of_authorities(authorities).context("cannot read the certificate authorities")?;
        Ok(Transport { tls: Some(Arc::new(tls)), ..Transport::default() })
    }

    /// Reads zkCli's file: the properties of ZooKeeper's Java client.
    pub fn in_file(file: &Path) -> anyhow::Result<Transport> {
        let text = std::fs::File::open(file).and_then(quorate_base::text::read).and_then(properties::decode);
        let properties = properties::parse(&text.with_context(|| format!("cannot read {}", file.display()))?);
        let properties = properties.with_context(|| format!("cannot read {}", file.display()))?;

        let value = |key: &str| {
            // The last line for a key wins, as in Java.
            let named = properties.iter().rev().find(|one| one.key.trim_start_matches("zookeeper.") == key);
            named.map(|one| one.value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let is = |key: &str, word: &str| value(key).is_some_and(|value| value.eq_ignore_ascii_case(word));

        let user = match value("java.security.auth.login.config") {
            Some(jaas) if !is("sasl.client", "false") => {
                let section = value("sasl.clientconfig").unwrap_or_else(|| "Client".to_owned());
                Some(user_in(Path::new(&jaas), &section)?)
            }
            _ => None,
        };

        if !is("client.secure", "true") {
            return Ok(Transport { user, ..Transport::default() });
        }

        let store = |name: &str| -> anyhow::Result<Option<StoreSettings>> {
            let Some(path) = value(&format!("ssl.{name}.location")).map(PathBuf::from) else {
                return Ok(None);
            };
            let kind = value(&format!("ssl.{name}.type"));
            let format = kind.as_deref().map_or_else(|| StoreFormat::of(&path), StoreFormat::named);
            let format = format.with_context(|| format!("ssl.{name}.type is not PEM, PKCS12 or JKS"))?;
            Ok(Some(StoreSettings {
                path,
                key_file: None,
                format,
                password: value(&format!("ssl.{name}.password")).map(Secret::new),
                password_file: value(&format!("ssl.{name}.passwordPath")).map(PathBuf::from),
            }))
        };

        if is("ssl.hostnameVerification", "false") {
            bail!("ssl.hostnameVerification=false is not supported: the certificate must name the server");
        }

        let mut settings = TlsSettings {
            key_store: match store("client.keyStore")? {
                None => store("keyStore")?,
                own => own,
            },
            trust_store: store("trustStore")?,
            ..TlsSettings::default()
        };

        // Without `enabledProtocols`, ZooKeeper's client allows only the version in `protocol`. Versions before 1.2 are
        // ignored; if no other is named, the default versions apply.
        let names = value("ssl.enabledProtocols").or_else(|| value("ssl.protocol")).unwrap_or_default();
        let protocols: Vec<_> = names.split(',').filter_map(|name| Protocol::named(name.trim())).collect();
        if !protocols.is_empty() {
            settings.protocols = protocols;
        }
        Transport::new(settings, user)
    }

    /// Returns the same transport with a user and a password for SASL.
    pub fn with_user(self, user: Option<(String, Secret)>) -> Transport {
        Transport { user, ..self }
    }

    /// Returns the same transport with the TLS of `admin` for admin ports.
    pub fn with_admin_tls(self, admin: Transport) -> Transport {
        Transport { admin_tls: admin.tls, ..self }
    }

    /// Returns the transport to admin ports.
    pub fn for_admin(&self) -> Transport {
        Transport { tls: self.admin_tls.clone().or(self.tls.clone()), ..self.clone() }
    }

    /// Returns whether connections have TLS.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects to a server, `host:port`.
    pub async fn connect(&self, server: &str) -> anyhow::Result<AnyStream> {
        let stream =
            TcpStream::connect(server).await.with_context(|| format!("cannot connect to {server}"))?;
        stream.set_nodelay(true)?;
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host).trim_matches(['[', ']']);
        self.encrypt(stream, host).await.with_context(|| format!("cannot connect to {server} with TLS"))
    }

    /// Encrypts a connection to this host, if connections have TLS.
    pub async fn encrypt(&self, stream: TcpStream, host: &str) -> anyhow::Result<AnyStream> {
        Ok(match &self.tls {
            None => Box::new(stream),
            Some(tls) => Box::new(tls.connect(stream, &[Host::parse(host)]).await?),
        })
    }

    /// Returns the user and password for SASL.
    pub fn user(&self) -> Option<(String, Secret)> {
        self.user.clone()
    }

    /// Returns a new SASL client; `None` if there is no user.
    pub fn exchange(&self) -> Option<Client> {
        self.user.as_ref().map(|(user, password)| Client::new(SaslService::Clients, user, password.clone()))
    }

    /// Opens a session of the client library, through a tunnel. `servers` is `host:port,…[/chroot]`.
    pub async fn open(
        &self,
        mut connector: Connector,
        servers: &str,
    ) -> Result<(Session, Option<SessionTunnel>), Error> {
        if let Some((user, password)) = &self.user {
            connector =
                connector.with_sasl(SaslOptions::digest_md5(user.clone(), password.reveal().to_owned()));
        }
        quorate_base::Address::refuse_dns_srv(servers)
            .map_err(|_| Error::BadArguments(&"dns-srv:// is not supported"))?;
        let servers =
            ConnectString::parse(servers).map_err(|_| Error::BadArguments(&"invalid connect string"))?;

        let (session, tunnel) = match SessionTunnel::open(servers.hosts(), self).await {
            Ok(tunnel) => (tunnel.connect(connector).await?, Some(tunnel)),
            // A sandbox may forbid listening. The library alone reconnects worse, but it works.
            Err(_) if !self.has_tls() => (connector.connect(&servers.hosts().join(",")).await?, None),
            Err(error) => return Err(Error::UnexpectedError(format!("cannot open a local port: {error:#}"))),
        };
        let session = match servers.chroot.as_str() {
            "" => session,
            chroot => session.chroot(chroot).map_err(|_| Error::BadArguments(&"invalid chroot"))?,
        };
        Ok((session, tunnel))
    }
}

/// Returns whether a request has failed without a reply, so that it may have taken effect. The client reports a connection that
/// was reset or has timed out with an error of its own.
pub fn is_without_reply(error: &Error) -> bool {
    use Error::{ClientClosed, ConnectionLoss, Custom, NoHosts, SessionExpired, Timeout};
    matches!(error, ClientClosed | ConnectionLoss | Custom(_) | NoHosts | SessionExpired | Timeout)
}

/// Reads a node and watches it. A server may mask the membership in the reply to such a read, so that node is read again.
pub async fn watch_data(session: &Session, path: &str) -> Result<(Vec<u8>, Stat, OneshotWatcher), Error> {
    let (data, stat, watcher) = session.get_and_watch_data(path).await?;
    let full_path = [session.path(), path].map(|part| part.trim_end_matches('/')).concat();
    if full_path != "/zookeeper/config" {
        return Ok((data, stat, watcher));
    }
    let (data, stat) = session.get_data(path).await?;
    Ok((data, stat, watcher))
}

/// Closes a session, and waits until the server has confirmed it. A dead server must not block the program.
pub async fn close(session: Session) {
    let mut states = session.state_watcher();
    drop(session);
    // The client's task ends with its last request.
    let closed = async {
        while !states.state().is_terminated() {
            states.changed().await;
        }
    };
    let _ = timeout(CLOSE_WAIT, closed).await;
}

/// Returns the user in a section of a JAAS file.
fn user_in(file: &Path, section: &str) -> anyhow::Result<(String, Secret)> {
    let text = jaas::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let modules = jaas::section(&text, section).with_context(|| format!("cannot read {}", file.display()))?;
    jaas::login(&modules).with_context(|| {
        format!("{}: section {section} has no {DIGEST_MODULE} with username and password", file.display())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_on_a_reset_connection_gets_no_reply() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let length = stream.read_u32().await.unwrap();
            stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
            let mut session = quorate_base::wire::Writer::new();
            session.i32(37).i32(0).i32(30_000).i64(1).i32(16).raw(&[0; 16]).bool(false);
            stream.write_all(&session.finish()).await.unwrap();
            let mut ping = [0; 12];
            stream.read_exact(&mut ping).await.unwrap();
            stream.write_all(&[&16_i32.to_be_bytes(), &ping[4..8], &[0; 12]].concat()).await.unwrap();
            // A socket that is closed with unread bytes resets its connection.
            stream.read_u8().await.unwrap();
        };
        let client = async { Session::connect(&address).await.unwrap().get_data("/").await.unwrap_err() };
        let ((), error) = tokio::join!(server, client);
        assert!(is_without_reply(&error) && !is_without_reply(&Error::NoAuth), "{error:?}");
        assert_ne!(error, Error::ConnectionLoss, "the client no longer has an error of its own for this");
    }

    #[test]
    fn client_config_limits_tls_versions() {
        let file = std::env::temp_dir().join(format!("quorate-client-{}.properties", std::process::id()));
        let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/stores");
        for (line, protocols) in [
            ("", vec![Protocol::Tls12, Protocol::Tls13]),
            ("zookeeper.ssl.protocol=TLSv1.3", vec![Protocol::Tls13]),
            ("zookeeper.ssl.enabledProtocols=TLSv1.1,TLSv1.2", vec![Protocol::Tls12]),
            ("zookeeper.ssl.protocol=TLS", vec![Protocol::Tls12, Protocol::Tls13]),
        ] {
            let text = format!(
                "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location={stores}/authority.pem\n{line}\n"
            );
            std::fs::write(&file, text).expect("a file");
            let tls = Transport::in_file(&file).expect("a good file").tls.expect("TLS is on");
            assert_eq!(tls.settings().protocols, protocols, "{line}");
        }
        std::fs::remove_file(file).expect("it was written");
    }

    #[test]
    fn client_config_prefers_the_client_key_store() {
        let file = std::env::temp_dir().join(format!("quorate-stores-{}.properties", std::process::id()));
        let stores = ["keyStore", "client.keyStore", "trustStore"]
            .map(|store| format!("zookeeper.ssl.{store}.location=missing-{store}.pem\n"));
        std::fs::write(&file, stores.concat() + "zookeeper.client.secure=true\n").expect("a file");
        let error = Transport::in_file(&file).map(drop).expect_err("the store is missing");
        assert!(format!("{error:#}").contains("missing-client.keyStore.pem"), "{error:#}");
        std::fs::remove_file(file).expect("it was written");
    }
}
