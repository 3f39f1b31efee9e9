//! The settings of a server: parsed, and then validated.
//!
//! In: the text of a `zoo.cfg`, `key=value` overrides, the dynamic file, `myid`. Out: a [`Config`], or every
//! problem with file, line, key, found and expected; and warnings.
//!
//! Invariants:
//! * a `Config` has no contradictions, and every quantity in it has its unit in its type or name;
//! * a setting that would weaken security if ignored either takes effect or is refused;
//! * Quorate's own keys begin with `quorate.`, so that an Apache server given the same file ignores them.
//!
//! See also: reading files and resolving names (`server::load`, `server::listeners`).

mod access;
mod follow;
mod guest;
mod limits;
mod members;
mod pods;
mod ports;
mod raw;
mod security;
mod settings;
mod spelling;
mod storage;
#[cfg(test)]
mod tests;
mod tls;
mod validate;

pub use pods::Pods;
pub use quorate_base::settings::{
    is_known, is_of_connections, is_supported, is_unknown_tls_key, loosens_security, plain_name,
};
pub use raw::{ConfigError, RawConfig, Setting};
pub use security::{AcceptedTls, MemberSasl, PortSecurity, Sasl, SecuritySettings, SourceSecurity, X509};
pub use settings::{
    AdminSettings, AuditFileSettings, AuthSettings, Config, ConnectionSettings, ConnectionThrottle,
    ElectionPort, EmptyDiskVote, FourLetterWords, GuestSettings, HistorySettings, IdentityFiles,
    ListenAddress, LogFormat, LogSettings, MemberSettings, ObserverMaster, Ratio, RequestLimits, ServerMode,
    SessionWeights, StorageSettings, WriteSettings,
};
pub use validate::{HostInputs, check};
