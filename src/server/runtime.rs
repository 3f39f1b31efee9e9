//! A running server: its event loop, and the threads and tasks that work for it.

pub(crate) mod auto_reconfig;
pub(crate) mod credential_watcher;
pub(crate) mod disk_queue;
pub(crate) mod disk_thread;
pub(crate) mod driver;
pub(crate) mod effect_executor;
pub(crate) mod event_loop;
pub(crate) mod housekeeper;
pub(crate) mod inbox;
pub(crate) mod listeners;
pub(crate) mod loan;
mod logins;
mod member_logins;
pub(crate) mod memory;
pub(crate) mod peer_transports;
pub(crate) mod reload;
pub(crate) mod signals;
pub(crate) mod stop;
pub(crate) mod write_scheduler;
