//! The secrets of a server: TLS stores and SASL users.
//!
//! The start and `--check` report each unusable file, with the reason.
//! See also: settings as text (`config`), handshakes (`security`), changed files (`credential_watcher`).

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::sync::Arc;

use crate::config::{self, Config, ConfigError, PortSecurity, RawConfig, Sasl, SourceSecurity};
use crate::exit::{Failure, this_program};
use crate::net::quorum_auth::QuorumAuth;
use crate::net::tls::{ServerTls, TransportSecurity};
use crate::startup::load::read_secret;
use quorate_base::settings::keys;
use quorate_security::jaas::{self, JaasError, KERBEROS_MODULE};
#[cfg(feature = "kerberos")]
use quorate_security::sasl::Gssapi;
use quorate_security::sasl::{
    DigestMd5, Mechanism, NEXT_FILE, NextPasswords, PrincipalMapping, SaslService, TenantUsers, Users,
};
use quorate_security::{Secret, TlsContext, TlsError};

/// TLS of every port, and SASL for clients.
#[derive(Clone)]
pub struct Credentials {
    /// TLS on the client ports.
    pub clients: TransportSecurity,
    /// TLS on the quorum and election ports.
    pub members: TransportSecurity,
    /// TLS and SASL of a standby's connections to its source; plain text for other servers.
    pub source: TransportSecurity,
    /// TLS on the admin port.
    pub admin: TransportSecurity,
    /// TLS on the metrics port.
    pub metrics: TransportSecurity,
    /// Accounts of SASL clients; `None` without a JAAS file.
    pub sasl: Option<Accounts>,
    /// The users in `quorate.tenantUsers`.
    pub tenant_users: TenantUsers,
}

/// Accounts of clients that authenticate by SASL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Accounts {
    /// Names and passwords, for DIGEST-MD5.
    Users(Users),
    /// Clients with a Kerberos ticket for this server.
    Kerberos {
        principal: String,
        /// The file with the server's key; `None` for the system's default.
        key_tab: Option<String>,
    },
}

impl Credentials {
    /// Reads every file that the configuration names.
    pub fn load(config: &Config, raw: &RawConfig) -> Result<Credentials, Failure> {
        let security = &config.security;
        let security_of = |port: &PortSecurity| transport_security(port, raw);

        // Members use the same TLS settings in both directions, and SASL on top of them.
        let sasl = security.member_sasl.as_ref().map(|sasl| member_sasl(sasl, security.is_fips));
        let sasl = sasl.transpose().map_err(|reason| refuse_jaas(raw, &reason))?.map(Arc::new);
        let members = TransportSecurity {
            dials_tls: security.connects_with_tls,
            sasl,
            ..security_of(&security.members)?
        };

        let accounts = security.sasl.as_ref().map(|sasl| read_accounts(sasl, security.is_fips));
        let accounts = accounts.transpose().map_err(|reason| refuse_jaas(raw, &reason))?.flatten();

        let (admin, metrics) = (security_of(&security.admin)?, security_of(&security.metrics)?);
        let source = security.source.as_ref().map(|source| source_security(source, raw)).transpose()?;
        let source = source.unwrap_or_else(TransportSecurity::plain);
        Ok(Credentials {
            clients: security_of(&security.clients)?,
            members,
            source,
            admin,
            metrics,
            tenant_users: load_tenant_users(config, raw, accounts.as_ref())?,
            sasl: accounts,
        })
    }

    /// Returns a warning if clients cannot authenticate by SASL although the settings suggest it.
    pub fn sasl_warning(&self, config: &Config) -> Option<String> {
        let is_required = config.access.required_schemes == ["sasl"];
        let reason = match &config.security.sasl {
            _ if self.sasl.is_some() => return None,
            None if is_required => format!("{} is not set", keys::JAAS_FILE),
            Some(Sasl { file, section, .. }) if is_required || config.security.member_sasl.is_none() => {
                format!("{} has no section {section}", file.display())
            }
            Some(_) | None => return None,
        };
        let outcome =
            if is_required { "every client is refused" } else { "clients cannot authenticate by SASL" };
        Some(format!("{reason}: {outcome}"))
    }

    /// Keeps the valid certificates that `ports` use while the new ones are not yet valid. Fails if one would be lost.
    pub fn keep_valid_certificates(&self, ports: &ServerTls, raw: &RawConfig) -> Result<(), Failure> {
        for ((_, port), security) in ports.each().into_iter().zip(self.each()) {
            if let (Some(new), Some(in_use)) = (&security.tls, port.security().tls) {
                new.succeed(&in_use).map_err(|error| refuse_store(raw, &error))?;
            }
        }
        Ok(())
    }

    /// Applies these credentials to new connections on every port.
    pub fn apply(&self, ports: &ServerTls) {
        ports
            .each()
            .into_iter()
            .zip(self.each())
            .for_each(|((_, port), security)| port.set(security.clone()));
    }

    /// Returns the settings in the order of [`ServerTls::each`].
    fn each(&self) -> [&TransportSecurity; 5] {
        [&self.clients, &self.members, &self.source, &self.admin, &self.metrics]
    }
}

fn transport_security(port: &PortSecurity, raw: &RawConfig) -> Result<TransportSecurity, Failure> {
    let tls =
        port.tls.clone().map(TlsContext::load).transpose().map_err(|error| refuse_store(raw, &error))?;
    Ok(TransportSecurity {
        accepts: port.accepts,
        tls: tls.map(Arc::new),
        first_byte: port.first_byte,
        reloads: port.reload,
        ..TransportSecurity::plain()
    })
}

/// Reads the stores and the password with which a standby connects to its source.
fn source_security(source: &SourceSecurity, raw: &RawConfig) -> Result<TransportSecurity, Failure> {
    let tls =
        source.tls.clone().map(TlsContext::load).transpose().map_err(|error| refuse_store(raw, &error))?;
    let login =
        source.login.as_ref().map(|(user, file)| Ok::<_, Failure>((user.clone(), read_secret(file)?)));
    let sasl = login.transpose()?.map(|(user, password)| {
        let users = DigestMd5::new(SaslService::Quorum, Users::default());
        Arc::new(QuorumAuth {
            users,
            login: Some((user, Secret::new(password))),
            is_required: false,
            settings: None,
        })
    });
    let (dials_tls, tls) = (tls.is_some(), tls.map(Arc::new));
    Ok(TransportSecurity { dials_tls, tls, reloads: true, sasl, ..TransportSecurity::plain() })
}

/// Returns a failure that names the setting of an unusable store.
fn refuse_store(raw: &RawConfig, error: &TlsError) -> Failure {
    let names_store = |setting: &&config::Setting| match error {
        TlsError::Store(error) => Path::new(&setting.value) == error.path,
        TlsError::Unusable(_) => setting.key.ends_with("keyStore.location"),
    };
    let problem = match raw.settings().find(names_store) {
        Some(setting) => setting.problem(&format!("a valid store; {error}")),
        None => ConfigError::new(raw.file(), "", None, error.to_string()),
    };
    problem.into()
}

fn refuse_jaas(raw: &RawConfig, reason: &str) -> Failure {
    let setting = raw.setting(keys::JAAS_FILE).expect("a JAAS file is read only if the setting names one");
    setting.problem(&format!("a valid JAAS file; {reason}")).into()
}

/// Reads the accounts in a JAAS file. Returns `None` if it has no section for clients: as in ZooKeeper, the file may be
/// for the members only.
pub(crate) fn read_accounts(sasl: &config::Sasl, is_fips: Option<bool>) -> Result<Option<Accounts>, String> {
    // A directory has one file for each user, as a mounted Secret does.
    if sasl.file.is_dir() {
        let users = Users::in_dir(&sasl.file).map_err(|error| error.to_string())?;
        return with_super(users, sasl, is_fips).map(Some);
    }

    let modules = match jaas::section(&read_jaas(&sasl.file)?, &sasl.section) {
        Err(JaasError::NoSection(_)) => return Ok(None),
        modules => modules.map_err(|error| error.to_string())?,
    };

    // A Kerberos module takes precedence over the users of DIGEST-MD5.
    if let Some(module) = modules.iter().find(|module| module.class == KERBEROS_MODULE) {
        let option = |name: &str| module.options.get(name).map(|value| value.reveal().to_owned());
        let principal =
            option("principal").ok_or_else(|| format!("section {} has no principal", sasl.section))?;
        if !cfg!(feature = "kerberos") {
            return Err(format!(
                "section {} requires Kerberos, which this build does not support",
                sasl.section
            ));
        }
        return Ok(Some(Accounts::Kerberos { principal, key_tab: option("keyTab") }));
    }

    let users = Users::of(&modules);
    let users = users.ok_or_else(|| format!("section {} has no {}", sasl.section, jaas::DIGEST_MODULE))?;
    with_super(users, sasl, is_fips).map(Some)
}

fn load_tenant_users(
    config: &Config,
    raw: &RawConfig,
    accounts: Option<&Accounts>,
) -> Result<TenantUsers, Failure> {
    let Some(setting) = raw.setting(keys::TENANT_USERS).filter(|setting| !setting.value.is_empty()) else {
        return Ok(TenantUsers::default());
    };
    let (Some(sasl), Some(Accounts::Users(_))) = (&config.security.sasl, accounts) else {
        let expected = format!("{} to name users for DIGEST-MD5 too, or an empty directory", keys::JAAS_FILE);
        return Err(setting.problem(&expected).into());
    };

    // Unusable next passwords do not stop a start. The first reload warns of them.
    let next = read_next_passwords(sasl).unwrap_or_default();
    let present = read_tenant_users(sasl)
        .map_err(|reason| setting.problem(&format!("a directory with a file for each user; {reason}")))?;
    Ok(TenantUsers::new(present, next))
}

/// Reads the next passwords in `quorate.tenantUsers`; `None` without the file. Read them before the users: the finish of a
/// rotation writes in the other order, so one of the two reads then has the new password.
pub(crate) fn read_next_passwords(sasl: &config::Sasl) -> Result<Option<NextPasswords>, String> {
    let Some(dir) = &sasl.tenant_users else { return Ok(None) };
    match std::fs::File::open(dir.join(NEXT_FILE))
        .and_then(quorate_base::text::read)
        .and_then(quorate_base::text::decode_strict)
    {
        Ok(text) => NextPasswords::parse(&text).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {NEXT_FILE}: {error}")),
    }
}

/// Reads `quorate.tenantUsers`, without the names that would administer. A missing directory has no users.
pub(crate) fn read_tenant_users(sasl: &config::Sasl) -> Result<Users, String> {
    let Some(dir) = sasl.tenant_users.as_ref().filter(|dir| dir.try_exists().unwrap_or(true)) else {
        return Ok(Users::default());
    };
    let mut users = Users::in_dir(dir).map_err(|error| error.to_string())?;
    users.remove("super");
    sasl.super_users.iter().for_each(|name| users.remove(name));
    Ok(users)
}

/// Adds the user `super`, whose password may come from a setting or from another file.
fn with_super(mut users: Users, sasl: &config::Sasl, is_fips: Option<bool>) -> Result<Accounts, String> {
    if is_fips == Some(true) {
        return Err("fips-mode=true does not allow DIGEST-MD5".to_owned());
    }
    if let Some(password) = &sasl.super_password {
        users.add("super", Secret::clone(password));
    } else if let Some(file) = sasl.super_password_file.as_ref().filter(|_| !users.has("super")) {
        let password = read_secret(file).map_err(|failure| failure.to_string())?;
        users.add("super", Secret::new(password));
    }
    Ok(Accounts::Users(users))
}

/// Reads the users that may connect as members, and the login of this server.
pub(crate) fn member_sasl(sasl: &config::MemberSasl, is_fips: Option<bool>) -> Result<QuorumAuth, String> {
    let (users, login) =
        (section(&sasl.file, &sasl.server_section)?, section(&sasl.file, &sasl.learner_section)?);
    if users.iter().chain(&login).any(|module| module.class == KERBEROS_MODULE) {
        return Err("Kerberos between servers is not supported: use TLS, or DIGEST-MD5".to_owned());
    }
    if is_fips == Some(true) {
        return Err("fips-mode=true does not allow DIGEST-MD5".to_owned());
    }

    // The sections cover the two directions: who may connect to this server, and who it is when it dials.
    let users = Users::of(&users);
    let users =
        users.ok_or_else(|| format!("section {} has no {}", sasl.server_section, jaas::DIGEST_MODULE))?;

    let login = jaas::login(&login);
    let login =
        login.ok_or_else(|| format!("section {} has no username and password", sasl.learner_section))?;

    let users = DigestMd5::new(SaslService::Quorum, users);
    let login = sasl.authenticates.then_some(login);
    Ok(QuorumAuth { users, login, is_required: sasl.requires, settings: Some(sasl.clone()) })
}

fn section(file: &Path, name: &str) -> Result<Vec<jaas::LoginModule>, String> {
    jaas::section(&read_jaas(file)?, name).map_err(|error| error.to_string())
}

fn read_jaas(file: &Path) -> Result<String, String> {
    jaas::read(file).map_err(|error| error.to_string())
}

/// The SASL mechanism for clients.
#[derive(Clone)]
pub struct Authenticator {
    pub mechanism: Arc<dyn Mechanism>,
    /// The same mechanism if it is DIGEST-MD5, whose users can be replaced at runtime.
    pub(crate) users: Option<Arc<DigestMd5>>,
}

impl Authenticator {
    /// Creates the mechanism for these accounts.
    pub fn new(
        accounts: Accounts,
        tenant_users: TenantUsers,
        mapping: PrincipalMapping,
    ) -> Result<Authenticator, Failure> {
        match accounts {
            Accounts::Users(users) => {
                let users = Arc::new(DigestMd5::new(SaslService::Clients, users));
                users.replace_tenant_users(tenant_users);
                Ok(Authenticator { mechanism: Arc::<DigestMd5>::clone(&users), users: Some(users) })
            }
            Accounts::Kerberos { principal, .. } => kerberos(&principal, mapping),
        }
    }
}

/// Sets `KRB5_KTNAME` to the key tab, from where the Kerberos library reads it, by re-executing this program. Does
/// nothing if the variable is already set, as it is after that.
pub fn name_key_tab(accounts: Option<&Accounts>) -> Result<(), Failure> {
    const VARIABLE: &str = "KRB5_KTNAME";
    let Some(Accounts::Kerberos { key_tab: Some(file), .. }) = accounts else { return Ok(()) };
    if std::env::var_os(VARIABLE).is_some_and(|named| named == **file) {
        return Ok(());
    }
    let error = this_program().env(VARIABLE, file).exec();
    Err(Failure::Unexpected(format!("cannot restart with {VARIABLE}={file}: {error}")))
}

#[cfg(feature = "kerberos")]
fn kerberos(principal: &str, mapping: PrincipalMapping) -> Result<Authenticator, Failure> {
    let mechanism = Gssapi::new(principal, mapping);
    let mechanism = mechanism.map_err(|error| {
        Failure::Unexpected(format!("cannot load the Kerberos key of {principal}: {error}"))
    })?;
    Ok(Authenticator { mechanism: Arc::new(mechanism), users: None })
}

#[cfg(not(feature = "kerberos"))]
fn kerberos(_: &str, _: PrincipalMapping) -> Result<Authenticator, Failure> {
    unreachable!("a build without Kerberos refuses its accounts when it reads the JAAS file")
}
