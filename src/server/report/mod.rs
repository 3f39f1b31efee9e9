//! What a server says about itself, in four-letter words, on the admin port and in the metrics.
//!
//! See also: the ports that serve it (`net`), the tasks that watch the server (`monitors`).

pub(crate) mod collect;
pub mod conditions;
pub mod environment;
pub mod explanation;
pub(crate) mod exposure;
pub mod fence;
pub mod member_document;
pub mod metrics;
mod outsiders;
pub(crate) mod readiness;
pub mod stats;
pub mod status_report;
