//! The limits on clients, which keep one of them from harming the server or the others.
//!
//! | Module | Counts | Limit | Beyond it |
//! | --- | --- | --- | --- |
//! | `token_bucket` | new sessions | `connection_throttle_tokens` | the connection is refused |
//! | `leaks` | the memory of an address's connections | a share of the memory, once that is short | its sessions are refused |
//! | `request_throttler` | the requests in progress | ZooKeeper's settings for them | a request waits, or its connection closes |
//! | `request_budget` | the bytes of large requests | a share of the memory | the request stays in its socket |
//! | `write_window` | the pending writes of a connection that floods | measured | its writes stay in the socket |
//! | `backpressure` | the bytes that wait for the disk or a voter | a share of the memory | all writes are slowed |
//! | `shared_parts` | the data that unsent replies share with the tree | the size of the tree | the connection closes |
//!
//! See also: the number of connections (`net::client::port`), the fixed limits of one connection (`replica::conn`).

pub mod backpressure;
pub mod leaks;
pub(crate) mod request_budget;
pub(crate) mod request_throttler;
pub(crate) mod shared_parts;
pub mod token_bucket;
pub(crate) mod write_window;
