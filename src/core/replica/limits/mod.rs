//! The writes that a server refuses: at a tenant's fence, and for lack of disk space or memory.

pub(crate) mod fenced_writes;
pub(crate) mod lock_writes;
pub(crate) mod memory;
pub(crate) mod space;
