//! Quorate: a coordination service that is ZooKeeper to every client and to every server.
//!
//! The API of this library is [`recipes`] and [`testing`]. Its hidden modules are the other crates in `src`, re-exported for
//! the program and its tests; `docs/internals/architecture.md` describes them. An item that has moved or was renamed is
//! also exported under the path that it had in a release.

/// Locks, elections, barriers, queues, groups and configuration, for Quorate and for ZooKeeper. The crate `quorate-recipes`
/// has the same without the server.
///
/// ```
/// use quorate::recipes::{Lock, Session};
///
/// #[tokio::main]
/// async fn main() -> anyhow::Result<()> {
///     let ensemble = quorate::testing::Ensemble::start(1)?;
///     let session = Session::connect(&ensemble.connect_string()).await?;
///
///     let guard = Lock::new(&session, "/locks/report").acquire().await?;
///     tokio::select! {
///         () = async { println!("working with the token {}", guard.token()) } => {}
///         () = guard.in_doubt() => anyhow::bail!("the lock is in doubt"),
///     }
///     Ok(guard.release().await?)
/// }
/// ```
#[doc = include_str!("recipes/examples.md")]
#[doc(inline)]
pub use quorate_recipes as recipes;

/// A server or an ensemble in the process of your test.
///
/// ```
/// use quorate::recipes::{Error, Lock, Session};
/// use quorate::testing::Ensemble;
///
/// #[tokio::main]
/// async fn main() -> anyhow::Result<()> {
///     let mut ensemble = Ensemble::start(3)?;
///     let session = Session::connect(&ensemble.connect_string()).await?;
///     let guard = Lock::new(&session, "/lock").acquire().await?;
///
///     ensemble.restart(0)?;
///     ensemble.expire_session(session.id())?;
///     assert!(matches!(guard.release().await, Err(Error::SessionExpired)));
///     Ok(())
/// }
/// ```
#[doc(inline)]
pub use quorate_server::testing;

#[doc(hidden)]
pub use quorate_core::{proto, tree, watch};
#[cfg(feature = "operator")]
#[doc(hidden)]
pub use quorate_operator as operator;
#[doc(hidden)]
pub use quorate_security as security;
#[doc(hidden)]
pub use quorate_storage as storage;
#[doc(hidden)]
pub use quorate_zab as zab;
#[doc(hidden)]
pub use server::{config, net};

#[doc(hidden)]
pub mod base {
    pub use quorate_base::LineageId as HistoryId;
    pub use quorate_base::*;
}

#[doc(hidden)]
pub mod replica {
    pub use quorate_core::replica::reports::*;
    pub use quorate_core::replica::*;
}

#[doc(hidden)]
pub mod session {
    pub use quorate_core::session::ids::SessionIds;
    pub use quorate_core::session::*;
}

#[doc(hidden)]
pub mod server {
    pub use quorate_local::{self as local, free_port, temp_dir};
    pub use quorate_server::*;

    pub mod net {
        pub use quorate_server::limits::backpressure;
        pub use quorate_server::net::*;
        pub use quorate_server::report::{environment, fence, metrics, stats, status_report};

        pub mod admin {
            pub use quorate_server::net::admin::*;
            pub use quorate_server::report::member_document as report;
        }

        pub mod client {
            pub use quorate_server::limits::{leaks, token_bucket};
            pub use quorate_server::net::client::*;
        }
    }
}

#[doc(hidden)]
pub mod cli {
    pub use quorate_cli::arguments::*;
    pub use quorate_cli::commands::*;
    pub use quorate_cli::terminal::*;
    pub use quorate_cli::*;

    pub mod shell {
        pub use quorate_cli::commands::shell::subtrees::*;
        pub use quorate_cli::commands::shell::*;
    }
}
