//! The command line as a whole: its other forms, its help, its completion, and options that many commands share.

pub(crate) mod command_groups;
pub mod command_line;
pub(crate) mod completion;
pub(crate) mod help_layout;
pub mod time;
