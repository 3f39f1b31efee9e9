//! The authorities and passwords in the administrator's folder, and what members and clients get of them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use quorate_api::date;
use quorate_security::authority::{CertificateAuthority, IssuedCertificate};
use quorate_security::bundle::{ClientBundle, TRUST_STORE, TRUST_STORE_PASSWORD};
use quorate_security::certificate::{decode_pem, parse_pem, subject};
use quorate_security::chained_authority::{AuthorityError, ChainedAuthority};
use quorate_security::{hex, random_bytes, trust_store};
use serde_json::json;

use super::args::{AuthorityArgs, parse_app};
use super::context::{CONTEXTS, write_context};
use super::files::{
    free_name, keep_copy, list, read, read_given, read_optional, remove, write, write_derived,
};
use super::roster::Roster;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Long, since a new authority means a new bundle for every application.
const AUTHORITY_YEARS: u32 = 20;
/// Below the 825 days that macOS accepts.
const CERTIFICATE_YEARS: u32 = 2;
/// Each key store of a member, the stem of its authority's files, and its names besides the member's host. Loopback is
/// for the health check, and for tools on the member.
pub const KEY_STORES: [(&str, &str, &[&str]); 2] =
    [("member.pem", "members-ca", &[]), ("server.pem", CLIENTS_CA, &LOOPBACK)];
/// The only authority that may be a company's. With that of the members, any holder of its certificates could join.
const CLIENTS_CA: &str = "ca";
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The secrets of an ensemble.
#[derive(Debug)]
pub struct Credentials {
    /// The administrator's folder.
    pub dir: PathBuf,
    pub is_secure: bool,
}

impl Credentials {
    /// Creates the secrets of a new ensemble.
    pub fn create(&self, ensemble: &str, given: Option<&ChainedAuthority>) -> anyhow::Result<()> {
        self.replace_admin_secrets()?;
        self.create_authorities(ensemble, given, "")
    }

    /// Gives the administrator a new password and a new token.
    pub fn replace_admin_secrets(&self) -> anyhow::Result<()> {
        write(&self.dir.join("super-password"), random_text())?;
        write(&self.dir.join("token"), random_text())
    }

    /// Takes the passwords and the token from a member's files, and creates new authorities. Clients trust their old
    /// authority, too, since the members use it until their folders are installed.
    pub fn rebuild(
        &self,
        ensemble: &str,
        member: &Path,
        given: Option<&ChainedAuthority>,
    ) -> anyhow::Result<()> {
        let mut secrets = vec![
            (self.dir.join("token"), read_secret(&member.join("token"))?),
            (self.dir.join("super-password"), read_secret(&member.join("users/super"))?),
        ];
        for app in logins_in(member)? {
            secrets.push((self.bundle(&app).join("password"), read_secret(&member.join("apps").join(app))?));
        }
        let old_authority = self.is_secure.then(|| read(&member.join("ca.crt"))).transpose()?;

        secrets.iter().try_for_each(|(path, secret)| write(path, secret))?;
        if given.is_none()
            && let Some(name) = old_authority.as_deref().and_then(company_name)
        {
            eprintln!(
                "warning: {name} has issued the certificates so far; to keep that CA, run `quorate setup renew` with \
                 --ca-cert and --ca-key before you deploy"
            );
        }
        self.create_authorities(ensemble, given, &old_authority.unwrap_or_default())
    }

    /// Creates both authorities, unless that of the clients is `given`. Clients also trust the certificates in `earlier`.
    fn create_authorities(
        &self,
        ensemble: &str,
        given: Option<&ChainedAuthority>,
        earlier: &str,
    ) -> anyhow::Result<()> {
        if !self.is_secure {
            return Ok(());
        }
        let until = SystemTime::now() + AUTHORITY_YEARS * YEAR;
        for (_, stem, _) in KEY_STORES {
            // Some clients cannot tell two trusted authorities of one name apart.
            let name = format!("{ensemble} {stem} {}", hex(&random_bytes::<4>()));
            let created = ChainedAuthority::from_pem(&CertificateAuthority::new(&name, until)?.to_pem())?;
            match stem {
                CLIENTS_CA => self.store_authority(stem, given.unwrap_or(&created), earlier)?,
                _ => self.store_authority(stem, &created, "")?,
            }
        }
        Ok(())
    }

    /// Makes `given` the authority of the clients, who also trust the earlier ones. Returns whether their present bundles
    /// accept it.
    pub fn replace_authority(&self, given: &ChainedAuthority) -> anyhow::Result<bool> {
        let (earlier, key) = (read(&self.dir.join("ca.crt"))?, self.dir.join("ca.key"));
        if let Some(old) = read_optional(&key)?.filter(|old| *old != given.as_pem().key) {
            let copy = free_name(&key)?;
            write(&copy, old)?;
            eprintln!(
                "warning: the key of the previous CA is now {}; delete it once you have deployed",
                copy.display()
            );
        }
        self.store_authority(CLIENTS_CA, given, &earlier)?;
        Ok(given.is_trusted_by(&earlier))
    }

    /// Returns whether clients with the authorities in this file accept new certificates.
    pub fn is_trusted_by(&self, file: &Path) -> anyhow::Result<bool> {
        Ok(self.authority(CLIENTS_CA)?.is_trusted_by(&read(file)?))
    }

    fn store_authority(&self, stem: &str, authority: &ChainedAuthority, earlier: &str) -> anyhow::Result<()> {
        write(&self.dir.join(format!("{stem}.key")), &authority.as_pem().key)?;
        write(&self.dir.join(format!("{stem}.crt")), authority.trusted_with(earlier))
    }

    pub fn bundle(&self, app: &str) -> PathBuf {
        self.dir.join("apps").join(app)
    }

    /// Gives an application a password, unless it has one.
    pub fn add_app(&self, app: &str) -> anyhow::Result<()> {
        if self.has_app(app) { Ok(()) } else { self.set_password(app, &random_text()) }
    }

    pub fn has_app(&self, app: &str) -> bool {
        self.bundle(app).join("password").exists()
    }

    pub fn password(&self, app: &str) -> anyhow::Result<String> {
        read_secret(&self.bundle(app).join("password"))
    }

    pub fn set_password(&self, app: &str, password: &str) -> anyhow::Result<()> {
        write(&self.bundle(app).join("password"), password)
    }

    /// Writes new keys and certificates into a member's folder. Only clients see the further `names`: with a shared name,
    /// one member could pass for another.
    pub fn write_certificates(
        &self,
        folder: &Path,
        host: &str,
        names: &BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let until = SystemTime::now() + CERTIFICATE_YEARS * YEAR;
        for (store, stem, aliases) in KEY_STORES {
            let (authority, mut hosts) = (self.authority(stem)?, vec![host]);
            hosts.extend(aliases.iter().filter(|alias| is_permitted(&authority, alias)));
            if stem == CLIENTS_CA {
                hosts.extend(
                    names.iter().map(String::as_str).filter(|name| *name != host && !aliases.contains(name)),
                );
            }

            let (path, trusted) =
                (folder.join(format!("{stem}.crt")), read(&self.dir.join(format!("{stem}.crt")))?);
            write_derived(&path, &trusted)?;
            write(&folder.join(store), authority.issue_key_store(host, &hosts, until)?)?;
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
        self.write_auth()?;

        for (app, password) in self.apps()? {
            self.write_bundle(&self.bundle(&app), &app, &password, ensemble, servers)?;
        }
        Ok(())
    }

    /// Writes a bundle with this login into the folder `bundle`.
    pub fn write_bundle(
        &self,
        bundle: &Path,
        app: &str,
        password: &str,
        ensemble: &str,
        servers: &str,
    ) -> anyhow::Result<()> {
        let trusted = read(&self.dir.join("ca.crt"))?;

        // Each store has another salt, so it follows the bundle's `ca.crt`, and is written before that.
        let store = bundle.join(TRUST_STORE);
        let is_current = read_optional(&bundle.join("ca.crt"))?.is_some_and(|old| old == trusted);
        match std::fs::read(&store) {
            Ok(old) if is_current && is_whole_der(&old) => write(&store, old)?,
            _ => write(
                &store,
                trust_store::pkcs12(&trusted, TRUST_STORE_PASSWORD).map_err(anyhow::Error::msg)?,
            )?,
        }

        let path = format!("/{app}");
        let login =
            ClientBundle { user: app, password, path: &path, plain: "", secure: servers, trusted: &trusted };
        login.texts().iter().try_for_each(|(name, text)| write_derived(&bundle.join(name), text))?;

        let server = format!("{servers}{path}");
        let options =
            json!({"server": server, "tlsCa": "ca.crt", "saslUser": app, "saslPasswordFile": "password"});
        write_context(bundle, &format!("{ensemble}-{app}"), &options)
    }

    /// Writes the file for `--auth-file`. Without SASL, the form `digest` also makes a session that of `super`.
    fn write_auth(&self) -> anyhow::Result<()> {
        let path = self.dir.join("auth");
        let (old, is_super) = (read_optional(&path)?, |word: &str| word.starts_with("super:"));
        let line = match old.as_ref().map_or(!self.is_secure, |old| old.split_whitespace().any(is_super)) {
            true => format!("digest super:{}\n", read_secret(&self.dir.join("super-password"))?),
            false => format!("Bearer {}\n", read_secret(&self.dir.join("token"))?),
        };

        // An earlier token or password of `super` is not worth keeping, but another credential may have no other copy.
        let is_own = |line: &str| {
            line.is_empty() || line.starts_with("Bearer ") || line.split_whitespace().any(is_super)
        };
        if let Some(old) = old.filter(|old| !old.lines().map(str::trim).all(is_own)) {
            keep_copy(&path, &old)?;
            return write(&path, line);
        }
        write_derived(&path, &line)
    }

    /// Returns the applications with their passwords. An archive of a bundle, for example, is not one.
    pub fn apps(&self) -> anyhow::Result<Vec<(String, String)>> {
        let mut names = list(&self.dir.join("apps"))?;
        names.retain(|name| parse_app(name).is_ok() && self.has_app(name));
        names.iter().map(|app| Ok((app.clone(), self.password(app)?))).collect()
    }

    /// Fails unless certificates can be issued.
    pub fn check_authorities(&self) -> anyhow::Result<()> {
        KEY_STORES
            .iter()
            .filter(|_| self.is_secure)
            .try_for_each(|(_, stem, _)| self.authority(stem).map(drop))
    }

    /// Fails unless the clients' authority can issue the certificates of these members, and warns of their limits.
    pub fn check_issuance(&self, roster: &Roster) -> anyhow::Result<()> {
        self.check_authorities()?;
        let authority = self.authority(CLIENTS_CA)?;
        check_names(&authority, roster)?;

        if authority.expires() < SystemTime::now() + CERTIFICATE_YEARS * YEAR {
            let end_ms = authority.expires().duration_since(SystemTime::UNIX_EPOCH)?.as_millis();
            eprintln!(
                "warning: the certificates expire with their CA at {}; before then, run `quorate setup renew` with \
                 --ca-cert and --ca-key of its successor",
                date::precise(end_ms.try_into()?)
            );
        }
        if !authority.has_root() {
            eprintln!(
                "warning: --ca-cert lacks the root of the CA, which clients with OpenSSL, such as kazoo, need"
            );
        }
        let omitted = Vec::from_iter(LOOPBACK.into_iter().filter(|name| !is_permitted(&authority, name)));
        if !omitted.is_empty() {
            let omitted = omitted.join(", ");
            eprintln!(
                "warning: the CA's name constraints exclude {omitted}, so tools on a member must use its host name"
            );
        }
        Ok(())
    }

    fn authority(&self, stem: &str) -> anyhow::Result<ChainedAuthority> {
        let [certificate, key] = ["crt", "key"].map(|ending| self.dir.join(format!("{stem}.{ending}")));
        let failure = || format!("cannot use {} with {}", certificate.display(), key.display());
        let pair = IssuedCertificate { certificate: read(&certificate)?, key: read(&key)? };
        let authority = ChainedAuthority::from_pem(&pair).with_context(failure)?;

        // The first certificate identifies the authority. The key of a later one is an outdated copy.
        let first = |text: &str| parse_pem(text).ok()?.into_iter().next();
        if first(&authority.as_pem().certificate) != first(&pair.certificate) {
            return Err(AuthorityError::WrongKey).with_context(failure);
        }
        Ok(authority)
    }
}

/// Reads the authority that the options name, if they do. Fails unless it can issue the certificates of this ensemble.
pub fn read_authority(args: &AuthorityArgs, roster: &Roster) -> anyhow::Result<Option<ChainedAuthority>> {
    let (Some(certificate), Some(key)) = (&args.ca_cert, &args.ca_key) else { return Ok(None) };
    ensure!(roster.secure, "an ensemble with --insecure has no certificates");
    let read = |path: &Path| {
        read_given(path, |bytes| match bytes.first() {
            Some(0x30) if str::from_utf8(&bytes).is_err() => {
                Err(std::io::Error::other("it is DER or PKCS12; convert it to PEM with `openssl`"))
            }
            _ => decode_pem(bytes),
        })
    };
    let text = read(certificate)?;
    let pair = IssuedCertificate {
        key: if key == certificate { text.clone() } else { read(key)? },
        certificate: text,
    };

    let failure = || format!("cannot use {} with {}", certificate.display(), key.display());
    let authority = ChainedAuthority::from_pem(&pair).with_context(failure)?;
    check_names(&authority, roster).with_context(failure)?;
    Ok(Some(authority))
}

/// Issues a certificate for each name on trial, so that an error names the one that the authority may not certify.
fn check_names(authority: &ChainedAuthority, roster: &Roster) -> Result<(), AuthorityError> {
    let mut names = roster.members.iter().map(|member| &member.host).chain(&roster.names);
    names.try_for_each(|name| authority.issue_key_store(name, &[name], authority.expires()).map(drop))
}

fn is_permitted(authority: &ChainedAuthority, name: &str) -> bool {
    authority.issue_key_store(name, &[name], authority.expires()).is_ok()
}

/// Returns the subject of the first authority in `trusted`, unless it has the form that `setup` gives to its own.
fn company_name(trusted: &str) -> Option<String> {
    let name = subject(parse_pem(trusted).ok()?.first()?).ok()?;
    let is_own = name.rsplit_once(" ca ").is_some_and(|(_, random)| u32::from_str_radix(random, 16).is_ok());
    (!is_own).then_some(name)
}

/// Removes the files of a bundle. Other files in its folder stay.
pub fn remove_bundle(bundle: &Path) -> anyhow::Result<()> {
    let with_tls = ClientBundle { user: "", password: "", path: "", plain: "", secure: "any", trusted: "" };
    let mut names = with_tls.texts().into_iter().map(|(name, _)| name).chain([TRUST_STORE, CONTEXTS]);
    names.try_for_each(|name| remove(&bundle.join(name)))?;
    drop(std::fs::remove_dir(bundle));
    Ok(())
}

/// Returns the applications whose passwords are among a member's files. An editor's backup of such a file is none.
pub fn logins_in(folder: &Path) -> anyhow::Result<Vec<String>> {
    let names = list(&folder.join("apps"))?;
    let is_backup =
        |name: &&String| backup_of(name).is_some_and(|stem| names.iter().any(|other| other == stem));
    Ok(names.iter().filter(|name| parse_app(name).is_ok() && !is_backup(name)).cloned().collect())
}

/// Returns the name of the file whose backup has this name.
pub fn backup_of(name: &str) -> Option<&str> {
    [".bak", ".orig"].iter().find_map(|suffix| name.strip_suffix(suffix))
}

/// Returns 128 random bits as hexadecimal digits.
pub fn random_text() -> String {
    hex(&random_bytes::<16>())
}

/// Returns whether a file has the length that its first DER header states, for lengths up to 64 KiB.
fn is_whole_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x82, high, low, rest @ ..] if rest.len() == usize::from(u16::from_be_bytes([*high, *low])))
}

pub fn read_secret(path: &Path) -> anyhow::Result<String> {
    let secret = read(path)?.trim_end().to_owned();
    ensure!(!secret.is_empty(), "{} is empty", path.display());
    ensure!(!secret.contains(['\n', '\r']), "{} has more than one line", path.display());
    Ok(secret)
}
