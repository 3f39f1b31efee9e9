//! Flags for connections to servers: TLS, SASL, admin ports and their credentials.
//!
//! Invariants:
//! * a password is read from a file or a hidden prompt, never from the command line.
//!
//! See also: the connections themselves (`client::transport`, `admin::admin_port`).

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_admin::admin_port::{AdminPort, Credential, Login};
use quorate_client::transport::Transport;
use quorate_security::{Secret, StoreSettings};

use super::password::prompt_password;

pub use quorate_client::transport::Targets;

/// Flags for TLS.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsArgs {
    /// Connect with TLS, and trust the certificate authorities in this PEM file.
    #[arg(long, value_name = "FILE", help_heading = "TLS and SASL")]
    pub tls_ca: Option<PathBuf>,
    /// Client certificate (PEM), which may include the private key.
    #[arg(long, value_name = "FILE", requires = "tls_ca", help_heading = "TLS and SASL")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = "TLS and SASL")]
    pub tls_key: Option<PathBuf>,
}

/// Flags for TLS and SASL.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TransportArgs {
    /// TLS.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// Authenticate as this user by SASL (DIGEST-MD5).
    #[arg(long, value_name = "USER", help_heading = "TLS and SASL")]
    pub sasl_user: Option<String>,
    /// File whose first line is the user's password [default: prompt for it].
    #[arg(long, value_name = "FILE", requires = "sasl_user", help_heading = "TLS and SASL")]
    pub sasl_password_file: Option<PathBuf>,
}

impl TransportArgs {
    /// Reads the files that the flags name.
    pub fn read(&self) -> anyhow::Result<Transport> {
        let user = match (&self.sasl_user, &self.sasl_password_file) {
            (None, _) => None,
            (Some(user), Some(file)) => Some((user.clone(), first_line(file)?)),
            (Some(user), None) => {
                let password =
                    prompt_password(&format!("Password for {user}: ")).context("cannot read a password")?;
                Some((user.clone(), Secret::new(password)))
            }
        };
        Ok(self.tls.read()?.with_user(user))
    }
}

impl TlsArgs {
    /// Reads the files that the flags name.
    pub fn read(&self) -> anyhow::Result<Transport> {
        let Some(trusted) = &self.tls_ca else { return Ok(Transport::default()) };
        let own =
            |path: &PathBuf| StoreSettings { key_file: self.tls_key.clone(), ..StoreSettings::pem(path) };
        Transport::of_pem(trusted, self.tls_cert.as_ref().map(own))
    }
}

/// Returns the first line of a file with a password.
pub fn first_line(file: &Path) -> anyhow::Result<Secret> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(Secret::new(text.lines().next().unwrap_or_default()))
}

/// A list of admin ports.
pub type AdminPorts = Box<[AdminPort]>;

/// Parses `host:port,…`.
pub fn parse_ports(text: &str) -> Result<AdminPorts, String> {
    let ports = text.split(',').map(str::trim).filter(|port| !port.is_empty()).map(str::parse);
    let ports = ports.collect::<Result<AdminPorts, String>>()?;
    if ports.is_empty() { Err("no admin port given; expected host:port,…".to_owned()) } else { Ok(ports) }
}

/// Reads the credential in the file that a flag names.
pub fn read_credential(file: &Option<PathBuf>) -> anyhow::Result<Option<Credential>> {
    file.as_deref().map(Credential::in_file).transpose()
}

/// Returns these ports with a transport and a credential. Without a credential, they prompt for one if there is a
/// terminal.
pub fn admin_ports(
    ports: &[AdminPort],
    transport: &Transport,
    credential: Option<Credential>,
) -> Vec<AdminPort> {
    let login = match credential {
        Some(credential) => Login::Given(credential),
        None if io::stdin().is_terminal() => Login::Prompt(prompt_credential),
        None => Login::ByAddress,
    };
    ports.iter().map(|port| port.with(transport, &login)).collect()
}

fn prompt_credential(host: &str) -> anyhow::Result<Credential> {
    let prompt = format!("USER:PASSWORD for {host}, of a user with all permissions on /: ");
    let line = prompt_password(&prompt).context("cannot read a password")?;
    eprintln!();
    Credential::parse(&line)
}
