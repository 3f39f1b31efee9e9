//! The small files that record the state of a disk, its epochs and its membership.

pub(crate) mod committed_mark;
pub(crate) mod dynamic_config;
pub(crate) mod epochs;
pub(crate) mod file;
pub(crate) mod proof;
pub(crate) mod record;
pub(crate) mod source_record;
pub(crate) mod standalone_mark;
pub(crate) mod synced_mark;
