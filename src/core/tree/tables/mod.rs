//! The tables in which a tree keeps its nodes, their names and their ACLs.

pub(crate) mod acl_table;
pub(crate) mod children;
pub(crate) mod name_cache;
pub(crate) mod name_index;
pub(crate) mod slots;
