//! Locks, elections, barriers, queues, groups and configuration, for Quorate and for ZooKeeper 3.5 or later.
//!
//! Every recipe begins with a [`Session`], and needs a runtime of tokio with its timer and I/O.
//!
//! * Requests are repeated after a lost connection. A write whose reply was lost takes effect once.
//! * After its session has expired, a recipe returns [`Error::SessionExpired`]. Only [`Config::changes`] opens a new
//!   one.
//! * You may drop any future, for example by [`tokio::time::timeout`]. Its nodes are deleted in the background.
//! * Missing parents are created. The direct parent of ephemeral nodes is a container, which the server deletes once it
//!   is empty.

#![warn(missing_docs)]

mod barrier;
mod config;
mod contender;
mod double_barrier;
mod election;
mod error;
mod group;
mod guard;
mod lock;
mod owned_node;
mod parents;
mod queue;
mod session;
mod session_builder;

pub use barrier::Barrier;
pub use config::{Config, Versioned};
pub use contender::{Contender, ForeignLock, LockState, lock_states};
#[doc(hidden)]
pub use contender::{KAZOO_SEMAPHORE_QUEUE, lock_states_at};
pub use double_barrier::DoubleBarrier;
pub use election::Election;
pub use error::{Error, Result};
pub use futures_util::StreamExt;
pub use group::{Group, GroupChange};
pub use guard::{Guard, Loss};
pub use lock::Lock;
pub use queue::{Delivery, Queue};
pub use session::Session;
pub use session_builder::SessionBuilder;
pub use zookeeper_client;

/// A stream of changes, which only an error can end. [`StreamExt::next`] waits for an item.
pub type Changes<T> = futures_util::stream::BoxStream<'static, Result<T>>;
