//! Tests of the limits on disk space, memory, replies and tenants.

pub(crate) mod free_space;
pub(crate) mod large_replies;
pub(crate) mod lock_writes;
pub(crate) mod memory;
pub(crate) mod quotas;
pub(crate) mod storms;
pub(crate) mod tenant_isolation;
pub(crate) mod tenants;
