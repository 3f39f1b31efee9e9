//! Quorate: a coordination service that is ZooKeeper to every client and to every server.
//!
//! The API of this library is [`recipes`] and [`testing`]. `docs/internals/architecture.md` describes the crates in `src`,
//! which make up the program.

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
