//! The past of a tree, from a server's snapshots and logs, whether the server runs or not.

mod gap;
mod history;
mod log_times;
mod moment;
mod past_tree;
mod time_search;

pub use gap::Gap;
pub use history::{Change, History, HistoryQuery, LocalHistory, Reach};
pub use log_times::KnownLogTimes;
pub use moment::Moment;
pub use past_tree::{PastTree, TreeRecipe};
