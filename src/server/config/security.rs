//! The settings of TLS and SASL, on every port.
//!
//! Invariants:
//! * a port that accepts TLS has a key store.
//!
//! See also: validating text (`tls`, `access`), reading stores and users (`server`).

use std::path::PathBuf;
use std::time::Duration;

use super::settings::ListenAddress;
use quorate_security::client_id::ClientIdSource;
use quorate_security::sasl::PrincipalMapping;
use quorate_security::{Secret, TlsSettings};

/// TLS and SASL on every port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecuritySettings {
    /// `secureClientPort` and `secureClientPortAddress`: a client port with TLS only; `None` opens none.
    pub secure_client: Option<ListenAddress>,
    /// `metricsProvider.httpsPort`: a metrics port with TLS; `None` opens none.
    pub secure_metrics: Option<ListenAddress>,
    /// TLS for clients, on `secureClientPort` and, with `client.portUnification=true`, on `clientPort`.
    pub clients: PortSecurity,
    /// TLS on the quorum and election ports.
    pub members: PortSecurity,
    /// `sslQuorum`: whether this server connects to others with TLS.
    pub connects_with_tls: bool,
    /// How a standby connects to its source; `None` if it connects as to its own members.
    pub source: Option<SourceSecurity>,
    /// TLS on the admin port.
    pub admin: PortSecurity,
    /// `quorate.adminTrustsMembers`: whether a certificate that names a member replaces the token on the admin port.
    pub admin_trusts_members: bool,
    /// TLS on `metricsProvider.httpsPort`.
    pub metrics: PortSecurity,
    /// The identity that a certificate gives to a client.
    pub x509: X509,
    /// SASL for clients; `None` without a JAAS file.
    pub sasl: Option<Sasl>,
    /// SASL between servers; `None` unless `quorum.auth.enableSasl` is true.
    pub member_sasl: Option<MemberSasl>,
    /// `fips-mode`: true refuses DIGEST-MD5. `None`, the default, refuses nothing.
    pub is_fips: Option<bool>,
    /// Keys with a prefix of TLS that are unknown, and so have no effect.
    pub unknown_tls_keys: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortSecurity {
    pub accepts: AcceptedTls,
    /// Stores, versions and checks; `None` if TLS is used nowhere.
    pub tls: Option<TlsSettings>,
    /// Timeout for the first byte on a port that accepts both. After it the connection counts as plain.
    pub first_byte: Duration,
    /// Whether stores are reloaded when their files change.
    pub reload: bool,
}

/// TLS and SASL of a standby's connections to its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSecurity {
    /// `quorate.follow.sslQuorum`, `quorate.follow.ssl.*`: the stores; `None` without TLS.
    pub tls: Option<TlsSettings>,
    /// `quorate.follow.user`, `quorate.follow.passwordFile`: the user and the file with its password; `None` without
    /// SASL.
    pub login: Option<(String, PathBuf)>,
}

/// The kinds of connections that a port accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptedTls {
    /// Connections without TLS.
    Plain,
    /// Both kinds. The first byte shows whether a connection uses TLS.
    Both,
    Tls,
}

/// The identity that a certificate gives to a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct X509 {
    /// `ssl.x509.clientCertIdType` and related keys: the part of the certificate that is the id. Default the subject.
    pub id: ClientIdSource,
    /// `X509AuthenticationProvider.superUser`: the id with all permissions; `None` for no such id.
    pub super_user: Option<String>,
}

/// SASL for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sasl {
    /// `java.security.auth.login.config`: the JAAS file.
    pub file: PathBuf,
    /// `sasl.serverconfig`: the section of the file.
    pub section: String,
    /// `superUser` and `superUser.N`: ids that may do everything.
    pub super_users: Vec<String>,
    /// `SASLAuthenticationProvider.superPassword`: the password of the user `super`; `None` for the one in the file.
    pub super_password: Option<Secret>,
    /// `quorate.superPasswordFile`: a file with that password, used if neither the setting nor the JAAS file has it.
    pub super_password_file: Option<PathBuf>,
    /// `quorate.tenantUsers`: a directory with a file for each further user; `None` for none.
    pub tenant_users: Option<PathBuf>,
    /// `kerberos.removeHostFromPrincipal`, `kerberos.removeRealmFromPrincipal`: how a principal is mapped to an id.
    pub mapping: PrincipalMapping,
    /// `allowSaslFailedClients`: whether a client that fails stays connected without an identity.
    pub allow_failed_clients: bool,
}

/// SASL between servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSasl {
    /// `java.security.auth.login.config`: the JAAS file.
    pub file: PathBuf,
    /// `quorum.auth.server.saslLoginContext`: the section with the users that may connect.
    pub server_section: String,
    /// `quorum.auth.learner.saslLoginContext`: the section with this server's own user.
    pub learner_section: String,
    /// `quorum.auth.serverRequireSasl`: whether others must authenticate here.
    pub requires: bool,
    /// `quorum.auth.learnerRequireSasl`: whether this server authenticates where it connects.
    pub authenticates: bool,
}
