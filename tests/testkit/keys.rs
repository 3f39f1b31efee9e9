//! Certificates for a test, and tunnels to TLS ports for clients without TLS.
//!
//! Invariants:
//! * every test has an authority of its own.
//!
//! See also: secured ensembles (`ensemble`).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_security::authority::{CertificateAuthority, CertificateRequest, IssuedCertificate};
use quorate_security::certificate::Host;
use quorate_security::{HostnameVerification, StoreSettings, TlsContext, TlsSettings};
use tokio::net::{TcpListener, TcpStream};

use super::process::Dir;

/// Returns the time `seconds` from now.
pub fn within(seconds: u64) -> SystemTime {
    SystemTime::now() + Duration::from_secs(seconds)
}

/// Returns a key store for the host `name` that begins at `from`, as an authority with a wrong clock issues it.
pub fn issue_from(authority: &IssuedCertificate, name: &str, from: SystemTime, until: SystemTime) -> String {
    let key = rcgen::KeyPair::from_pem(&authority.key).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&authority.certificate, key).unwrap();
    let mut params =
        rcgen::CertificateParams::new([name, "localhost", "127.0.0.1"].map(str::to_owned)).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    (params.not_before, params.not_after) = (from.into(), until.into());
    params.use_authority_key_identifier_extension = true;
    let key = rcgen::KeyPair::generate().unwrap();
    key.serialize_pem() + &params.signed_by(&key, &issuer).unwrap().pem()
}

/// An authority whose certificates are files in a directory.
pub struct TestCertificates {
    authority: CertificateAuthority,
    dir: PathBuf,
}

impl TestCertificates {
    pub fn new(dir: &Dir) -> TestCertificates {
        let dir_name = dir.path("").display().to_string();
        let authority = CertificateAuthority::new(&dir_name, within(86_400)).unwrap();
        let keys = TestCertificates { authority, dir: dir.path("") };
        dir.write("ca.pem", &keys.authority.certificate());
        keys
    }

    /// Adds an empty revocation list to the trust store.
    pub fn list_revocations(&self, until: SystemTime) {
        let list = self.authority.revoke(&[], until).unwrap();
        std::fs::write(self.dir.join("ca.pem"), self.authority.certificate() + &list).unwrap();
    }

    /// Writes or replaces a key store for this machine.
    pub fn issue(&self, name: &str, until: SystemTime) -> String {
        self.issue_for(name, &["localhost", "127.0.0.1"], until)
    }

    /// Writes or replaces a key store for these hosts.
    pub fn issue_for(&self, name: &str, hosts: &[&str], until: SystemTime) -> String {
        let request = CertificateRequest { name, hosts, serial: 1, until };
        let issued = self.authority.issue(&request).unwrap();
        let path = self.dir.join(format!("{name}.pem"));
        std::fs::write(&path, issued.key + &issued.certificate).unwrap();
        path.display().to_string()
    }

    /// Replaces `file` at once by a key store of `server` that begins at `from`, and lasts for ten days from now.
    pub fn issue_early(&self, file: &str, from: SystemTime) {
        let text = issue_from(&self.authority.to_pem(), "server", from, within(10 * 86_400));
        std::fs::write(self.dir.join("issued"), text).unwrap();
        std::fs::rename(self.dir.join("issued"), self.dir.join(file)).unwrap();
    }

    pub fn store(&self, name: &str) -> StoreSettings {
        StoreSettings::pem(self.dir.join(name))
    }

    /// Returns the lines of a `zoo.cfg` for these keys: `ssl` or `ssl.quorum`.
    pub fn lines(&self, prefix: &str, name: &str) -> String {
        let key = self.issue(name, within(86_400));
        let trust = self.dir.join("ca.pem");
        format!("{prefix}.keyStore.location={key}\n{prefix}.trustStore.location={}\n", trust.display())
    }

    /// Opens a port that forwards plain connections to a TLS port, with the certificate `name`; `None` sends no
    /// certificate.
    pub fn tunnel(&self, to: u16, name: Option<&str>) -> Tunnel {
        let key_store = name.map(|name| {
            if !self.dir.join(format!("{name}.pem")).exists() {
                self.issue(name, within(86_400));
            }
            self.store(&format!("{name}.pem"))
        });
        let trust_store = Some(self.store("ca.pem"));
        let settings = TlsSettings {
            key_store,
            trust_store,
            server_names: HostnameVerification::On,
            ..TlsSettings::default()
        };
        Tunnel::open(to, TlsContext::load(settings).unwrap())
    }
}

/// A port that forwards plain connections to a TLS port.
pub struct Tunnel {
    pub port: u16,
    _runtime: tokio::runtime::Runtime,
}

impl Tunnel {
    fn open(to: u16, tls: TlsContext) -> Tunnel {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (port, tls) = (listener.local_addr().unwrap().port(), Arc::new(tls));
        runtime.spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let tls = Arc::clone(&tls);
                tokio::task::spawn(async move {
                    let far = TcpStream::connect(("127.0.0.1", to)).await.unwrap();
                    let Ok(mut far) = tls.connect(far, &[Host::Name("localhost".to_owned())]).await else {
                        return;
                    };
                    let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
                });
            }
        });
        Tunnel { port, _runtime: runtime }
    }
}
