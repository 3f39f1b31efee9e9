//! The requests of a promotion to the standbys and to their source, as traits that real or simulated servers implement.

use quorate_base::{Address, EnsembleConfig};
use quorate_zab::PromotionStep;

use quorate_api::report::standby::StandbyReport;
use quorate_api::server_info::{Role, ServerReply};

/// The admin port of a standby.
pub trait StandbyPort {
    /// Returns its address, for messages.
    fn host(&self) -> &str;

    async fn report(&self) -> anyhow::Result<StandbyReport>;

    async fn send(&self, step: &PromotionStep) -> anyhow::Result<()>;

    /// Checks that the standby would take this step for this administrator. Changes nothing.
    async fn check(&self, step: &PromotionStep) -> anyhow::Result<()>;

    /// Returns the role of the server; `None` unless it replies and serves.
    async fn role(&self) -> Option<Role>;
}

/// The client ports of the standbys and of their source.
pub trait Network {
    type Port: StandbyPort;
    type Session: SourceSession;

    /// Queries these servers of the source. The replies have the same order.
    async fn query(&self, servers: Vec<Address>) -> Vec<ServerReply>;

    /// Returns the reply of a server to `cons`; `None` without one.
    async fn connections(&self, server: &ServerReply) -> Option<String>;

    /// Checks that the administrator may write the txn that promotes the standbys. Changes no node.
    async fn check_promotion(&self, port: &Self::Port, standby: &StandbyReport) -> anyhow::Result<()>;

    /// Writes that txn, by default through the standby with this admin port and this report. A missing reply is no error, since
    /// the txn may be committed all the same.
    async fn write_promotion(
        &self,
        port: &Self::Port,
        standby: &StandbyReport,
        id: &str,
    ) -> anyhow::Result<()>;

    /// Opens a session without rights at one of these servers, `host:port,…`, which are the source of this standby.
    async fn open(&self, servers: &str, standby: &StandbyReport) -> Result<Self::Session, RequestError>;

    /// Returns whether the administrator has named a user of the source.
    fn has_source_user(&self) -> bool;

    /// Returns whether each session logs in as `super` when it opens.
    fn logs_in_as_super(&self) -> bool {
        false
    }
}

/// A session at the source.
pub trait SourceSession {
    async fn membership(&self) -> Result<EnsembleConfig, RequestError>;

    /// Authenticates as the user of the source, if there is one, and replaces the membership if it has this version.
    async fn reconfigure(&self, members: &[String], version: i64) -> Result<(), RequestError>;

    /// Returns whether the ACL of the membership is known to let nobody write.
    async fn is_config_read_only(&self) -> bool;

    /// Returns whether this session passes the ACL of the membership. Changes nothing.
    async fn may_write_config(&self) -> bool;

    /// Ends the session, also if its connection was lost. Otherwise it would count as a client that has not moved.
    async fn close(self);
}

/// Why a request in a session has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// There was no reply, so the request may have taken effect.
    #[error("{0}")]
    NoReply(String),
    /// A reconfig is allowed, but not with the current membership or its servers.
    #[error("{0}")]
    Temporary(String),
    /// The server allows no reconfig.
    #[error("{0}")]
    ReconfigDisabled(String),
    #[error("{0}")]
    Refused(String),
}
