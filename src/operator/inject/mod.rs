//! Injects Quorate into the pods of applications: a server without a vote for the label `quorate.dev/inject: NAME`, a relay for
//! `quorate.dev/inject-tenant: NAME`, and a member of the ensemble for `quorate.dev/inject-member: NAME`.
//!
//! Invariants:
//! * only labelled pods are changed, and only by adding the server, its volumes and metadata, and `ZOOKEEPER_CONNECT`;
//! * an unavailable operator does not prevent the start of pods with the first label. The others could not work without it.
//!
//! See also: the sidecar itself (`quorate sidecar`), its certificate (`plan::tls`).

mod admission;
mod application_pod;
pub mod member;
mod member_admission;
mod member_setup;
mod resources;
mod sidecar;
#[cfg(test)]
mod tests;
mod webhook;
mod webhook_certificate;
mod webhook_configuration;
mod webhook_path;

pub use admission::{INJECT, INJECT_TENANT, sidecar_version};
pub use member_admission::INJECT_MEMBER;
pub use sidecar::{guest_summary, patch};
pub use webhook::{Webhook, serve};
