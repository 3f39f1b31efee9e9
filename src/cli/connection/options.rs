//! The connection options, as flags, variables or a context give them.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use quorate_client::transport::Transport;
use quorate_security::StoreSettings;
use quorate_tools::admin_address::Admin;
use quorate_tools::admin_port::Credential;
use serde::{Deserialize, Serialize};

use super::Endpoint;
use super::kubernetes::KubernetesTarget;
use crate::terminal::password::{first_line, prompt_sasl_password};
use quorate_client::connect_string::ConnectString;

/// The heading of these options in a command's help.
pub(super) const HEADING: &str = "Connection";

/// The options from one source. No file has been read yet.
#[derive(Clone, Debug, Default, clap::Args, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConnectionOptions {
    /// Servers as `host:port,…[/chroot]` [env: QUORATE_SERVER] [default: localhost:2181].
    #[arg(long, value_name = "HOSTS", help_heading = HEADING)]
    #[serde(with = "as_text", skip_serializing_if = "Option::is_none")]
    pub server: Option<ConnectString>,
    /// Admin port of all members, or their admin ports as `[http[s]://]host:port,…`; 0 for none [env: QUORATE_ADMIN]
    /// [default: what each member reports].
    #[arg(long, value_name = "PORT|LIST", help_heading = HEADING)]
    #[serde(with = "as_text", skip_serializing_if = "Option::is_none")]
    pub admin: Option<Admin>,
    /// File with the line `digest USER:PASSWORD`, or `Bearer TOKEN` with the admin token [env: QUORATE_AUTH_FILE].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_file: Option<PathBuf>,
    /// Connect with TLS, and trust the certificate authorities in this PEM file [env: QUORATE_TLS_CA].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_ca: Option<PathBuf>,
    /// Use TLS on the admin ports only, and trust the certificate authorities in this PEM file.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_tls_ca: Option<PathBuf>,
    /// Client certificate (PEM), which may include the private key [env: QUORATE_TLS_CERT].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM) [env: QUORATE_TLS_KEY].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_key: Option<PathBuf>,
    /// Authenticate as this user by SASL (DIGEST-MD5) [env: QUORATE_SASL_USER].
    #[arg(long, value_name = "USER", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl_user: Option<String>,
    /// File whose first line is the user's password [env: QUORATE_SASL_PASSWORD_FILE] [default: prompt for it].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl_password_file: Option<PathBuf>,
    /// zkCli's file, which replaces the options for TLS and SASL. Only the shell has a flag for it.
    #[arg(skip)]
    #[serde(skip)]
    pub client_configuration: Option<PathBuf>,
}

/// Returns the value of an environment variable; `None` also if it is empty.
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Parses an environment variable; `None` if it is unset or empty.
pub(super) fn parse_variable<T>(name: &str) -> anyhow::Result<Option<T>>
where
    T: std::str::FromStr<Err: std::fmt::Display>,
{
    let parsed = variable(name).map(|value| value.to_string_lossy().parse()).transpose();
    parsed.map_err(|error| anyhow::anyhow!("invalid {name}: {error}"))
}

impl ConnectionOptions {
    /// Returns the variables for TLS and credentials.
    pub(super) fn credentials_in_environment() -> ConnectionOptions {
        let path = |name| variable(name).map(PathBuf::from);
        ConnectionOptions {
            auth_file: path("QUORATE_AUTH_FILE"),
            tls_ca: path("QUORATE_TLS_CA"),
            tls_cert: path("QUORATE_TLS_CERT"),
            tls_key: path("QUORATE_TLS_KEY"),
            sasl_user: variable("QUORATE_SASL_USER").map(|user| user.to_string_lossy().into_owned()),
            sasl_password_file: path("QUORATE_SASL_PASSWORD_FILE"),
            ..ConnectionOptions::default()
        }
    }

    /// Fills the missing options from `weaker`. A key stays with its certificate, and a password with its user.
    pub(super) fn or(self, weaker: ConnectionOptions) -> ConnectionOptions {
        fn agree<T: PartialEq>(one: &Option<T>, other: &Option<T>) -> bool {
            one.is_none() || other.is_none() || one == other
        }
        let key = weaker.tls_key.filter(|_| agree(&self.tls_cert, &weaker.tls_cert));
        let password = weaker.sasl_password_file.filter(|_| agree(&self.sasl_user, &weaker.sasl_user));
        ConnectionOptions {
            server: self.server.or(weaker.server),
            admin: self.admin.or(weaker.admin),
            auth_file: self.auth_file.or(weaker.auth_file),
            tls_ca: self.tls_ca.or(weaker.tls_ca),
            admin_tls_ca: self.admin_tls_ca.or(weaker.admin_tls_ca),
            tls_cert: self.tls_cert.or(weaker.tls_cert),
            tls_key: self.tls_key.or(key),
            sasl_user: self.sasl_user.or(weaker.sasl_user),
            sasl_password_file: self.sasl_password_file.or(password),
            client_configuration: self.client_configuration,
        }
    }

    /// Checks that no option lacks another that it needs. A `cluster` supplies the certificate authority.
    pub fn check(&self, cluster: Option<&KubernetesTarget>) -> anyhow::Result<()> {
        ensure!(
            self.tls_cert.is_none() || self.tls_ca.is_some() || cluster.is_some(),
            "a client certificate needs --tls-ca"
        );
        ensure!(self.tls_key.is_none() || self.tls_cert.is_some(), "a private key needs --tls-cert");
        ensure!(
            self.sasl_password_file.is_none() || self.sasl_user.is_some(),
            "a password file needs --sasl-user"
        );
        Ok(())
    }

    /// Makes the paths of all files absolute. Links stay, since a renewal of a certificate may repoint them.
    pub fn make_absolute(&mut self) -> anyhow::Result<()> {
        for file in self.files_mut() {
            *file = std::path::absolute(&*file).with_context(|| format!("cannot find {}", file.display()))?;
        }
        Ok(())
    }

    pub(crate) fn files_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let ConnectionOptions {
            auth_file, tls_ca, admin_tls_ca, tls_cert, tls_key, sasl_password_file, ..
        } = self;
        [auth_file, tls_ca, admin_tls_ca, tls_cert, tls_key, sasl_password_file].into_iter().flatten()
    }

    /// Reads the files of the options for TLS.
    pub fn read_tls(&self) -> anyhow::Result<Transport> {
        let Some(trusted) = &self.tls_ca else { return Ok(Transport::default()) };
        let own =
            |path: &PathBuf| StoreSettings { key_file: self.tls_key.clone(), ..StoreSettings::pem(path) };
        Transport::of_pem(trusted, self.tls_cert.as_ref().map(own))
    }

    fn read_transport(&self, base: &Transport) -> anyhow::Result<Transport> {
        let transport = self.read_client_transport(base)?;
        let Some(trusted) = &self.admin_tls_ca else { return Ok(transport) };
        Ok(transport.with_admin_tls(Transport::of_pem(trusted, None)?))
    }

    fn read_client_transport(&self, base: &Transport) -> anyhow::Result<Transport> {
        if let Some(file) = &self.client_configuration {
            return Transport::in_file(file);
        }
        let tls = if self.tls_ca.is_some() { self.read_tls()? } else { base.clone() };
        let user = match (&self.sasl_user, &self.sasl_password_file) {
            (None, _) => base.user(),
            (Some(user), Some(file)) => Some((user.clone(), first_line(file)?)),
            (Some(user), None) => Some((user.clone(), prompt_sasl_password(user)?)),
        };
        Ok(tls.with_user(user))
    }

    /// Reads the files, and returns `base` with the options that are given.
    pub fn apply(&self, base: Endpoint) -> anyhow::Result<Endpoint> {
        let credential = self.auth_file.as_deref().map(Credential::in_file).transpose()?;
        Ok(Endpoint {
            servers: self.server.clone().unwrap_or(base.servers),
            transport: self.read_transport(&base.transport)?,
            admin: self.admin.clone().or(base.admin),
            credential: credential.or(base.credential),
            ..base
        })
    }
}

/// Stores a value as it is written on the command line.
mod as_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de};

    pub fn serialize<T: Display, S: Serializer>(value: &Option<T>, to: S) -> Result<S::Ok, S::Error> {
        value.as_ref().map(ToString::to_string).serialize(to)
    }

    pub fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<T>, D::Error> {
        Option::<String>::deserialize(from)?.map(|text| text.parse().map_err(de::Error::custom)).transpose()
    }
}
