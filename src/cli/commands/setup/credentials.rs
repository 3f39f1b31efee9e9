//! The authorities and passwords in the administrator's folder, and what members and clients get of them.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use quorate_security::authority::{CertificateAuthority, CertificateRequest, IssuedCertificate};
use quorate_security::jaas::DIGEST_MODULE;
use quorate_security::{TlsContext, hex, trust_store};
use serde_json::json;

use super::args::parse_app;
use super::context::write_context;
use super::files::{list, read, write};

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Long, since a new authority means a new bundle for every application.
const AUTHORITY_YEARS: u32 = 20;
/// Below the 825 days that macOS accepts.
const CERTIFICATE_YEARS: u32 = 2;
/// Each key store of a member, the stem of its authority's files, and its names besides the member's host. Loopback is
/// for the health check, and for tools on the member.
pub const KEY_STORES: [(&str, &str, &[&str]); 2] =
    [("member.pem", "members-ca", &[]), ("server.pem", "ca", &["localhost", "127.0.0.1", "::1"])];
/// Java reads no certificate without a password. It protects nothing, since certificates are public.
const TRUST_STORE_PASSWORD: &str = "changeit";

/// The secrets of an ensemble.
#[derive(Debug)]
pub struct Credentials {
    /// The administrator's folder.
    pub dir: PathBuf,
    pub is_secure: bool,
}

impl Credentials {
    /// Creates the secrets of a new ensemble.
    pub fn create(&self, ensemble: &str) -> anyhow::Result<()> {
        let (password, token) = (random_text()?, random_text()?);
        write(&self.dir.join("super-password"), &password)?;
        write(&self.dir.join("token"), &token)?;
        if !self.is_secure {
            // Without SASL, this line also makes a session that of `super`.
            return write(&self.dir.join("auth"), format!("digest super:{password}\n"));
        }

        write(&self.dir.join("auth"), format!("Bearer {token}\n"))?;
        let until = SystemTime::now() + AUTHORITY_YEARS * YEAR;
        for (_, stem, _) in KEY_STORES {
            let authority = CertificateAuthority::new(&format!("{ensemble} {stem}"), until)?.to_pem();
            write(&self.dir.join(format!("{stem}.key")), authority.key)?;
            write(&self.dir.join(format!("{stem}.crt")), authority.certificate)?;
        }
        Ok(())
    }

    pub fn bundle(&self, app: &str) -> PathBuf {
        self.dir.join("apps").join(app)
    }

    /// Gives an application a password, unless it has one.
    pub fn add_app(&self, app: &str) -> anyhow::Result<()> {
        let path = self.bundle(app).join("password");
        if path.exists() { Ok(()) } else { write(&path, random_text()?) }
    }

    /// Writes new keys and certificates into a member's folder.
    pub fn write_certificates(&self, folder: &Path, host: &str) -> anyhow::Result<()> {
        let until = SystemTime::now() + CERTIFICATE_YEARS * YEAR;
        for (store, stem, aliases) in KEY_STORES {
            let (authority, hosts) = (self.authority(stem)?, [&[host], aliases].concat());
            let serial = u64::from_be_bytes(random()?);
            let issued = authority.issue(&CertificateRequest { name: host, hosts: &hosts, serial, until })?;
            write(&folder.join(format!("{stem}.crt")), authority.certificate())?;
            // In one file, a running server never reads a new key with the old certificate.
            write(&folder.join(store), issued.key + &issued.certificate)?;
        }
        Ok(())
    }

    /// Writes the admin token and all passwords into a member's folder.
    pub fn write_logins(&self, folder: &Path) -> anyhow::Result<()> {
        write(&folder.join("token"), read_secret(&self.dir.join("token"))?)?;
        write(&folder.join("users/super"), read_secret(&self.dir.join("super-password"))?)?;
        self.apps()?.iter().try_for_each(|(app, password)| write(&folder.join("apps").join(app), password))
    }

    /// Writes the administrator's context and the applications' bundles.
    pub fn write_clients(&self, ensemble: &str, servers: &str, admin: &str) -> anyhow::Result<()> {
        let mut options = json!({"server": servers, "admin": admin, "authFile": "auth"});
        if self.is_secure {
            options["tlsCa"] = json!("ca.crt");
            options["saslUser"] = json!("super");
            options["saslPasswordFile"] = json!("super-password");
        }
        write_context(&self.dir, ensemble, &options)?;

        for (app, password) in self.apps()? {
            let (bundle, server) = (self.bundle(&app), format!("{servers}/{app}"));
            let trusted = read(&self.dir.join("ca.crt"))?;
            let store = trust_store::pkcs12(&trusted, TRUST_STORE_PASSWORD).map_err(anyhow::Error::msg)?;
            let jaas = format!(
                "Client {{\n  {DIGEST_MODULE} required\n  username=\"{app}\"\n  password=\"{password}\";\n}};\n"
            );
            write(&bundle.join("connectString"), &server)?;
            write(&bundle.join("secureConnectString"), &server)?;
            write(&bundle.join("username"), &app)?;
            write(&bundle.join("jaas.conf"), jaas)?;
            write(&bundle.join("ca.crt"), trusted)?;
            write(&bundle.join("truststore.p12"), store)?;
            write(&bundle.join("truststore.password"), TRUST_STORE_PASSWORD)?;

            let options =
                json!({"server": server, "tlsCa": "ca.crt", "saslUser": app, "saslPasswordFile": "password"});
            write_context(&bundle, &format!("{ensemble}-{app}"), &options)?;
        }
        Ok(())
    }

    /// Returns the applications with their passwords. An archive of a bundle, for example, is not one.
    fn apps(&self) -> anyhow::Result<Vec<(String, String)>> {
        let mut names = list(&self.dir.join("apps"))?;
        names.retain(|name| parse_app(name).is_ok() && self.bundle(name).is_dir());
        names.iter().map(|app| Ok((app.clone(), read_secret(&self.bundle(app).join("password"))?))).collect()
    }

    fn authority(&self, stem: &str) -> anyhow::Result<CertificateAuthority> {
        let [certificate, key] = ["crt", "key"].map(|ending| self.dir.join(format!("{stem}.{ending}")));
        let failure = || format!("cannot use {} with {}", certificate.display(), key.display());
        let pair = IssuedCertificate { certificate: read(&certificate)?, key: read(&key)? };

        // Another key would sign without an error, and the members would then refuse each other.
        TlsContext::server_of_pem(&pair).with_context(failure)?;
        CertificateAuthority::from_pem(&pair).with_context(failure)
    }
}

/// Returns 128 random bits as hexadecimal digits.
pub fn random_text() -> anyhow::Result<String> {
    Ok(hex(&random::<16>()?))
}

fn random<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    filled.map(|()| bytes).context("cannot read /dev/urandom")
}

fn read_secret(path: &Path) -> anyhow::Result<String> {
    let secret = read(path)?.trim_end().to_owned();
    ensure!(!secret.is_empty(), "{} is empty", path.display());
    Ok(secret)
}
