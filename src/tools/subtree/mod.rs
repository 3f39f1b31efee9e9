//! Work on whole subtrees by the client protocol: sizes, search, export, comparison, copy, delete and undo.
//!
//! Nothing here prints or reads a terminal, and every future is `Send`. Paths are those that a client sees, below its
//! chroot.
//!
//! ```text
//! Ensemble { servers, transport, auths }                  or Ensemble::of(&ConnectString, &Members)
//! sizes(&Ensemble, path, SizeQuery, OnProgress)           -> Sizes { total, largest, omitted, unreadable }
//! find(&Ensemble, path, &Filter, visit, OnProgress)       -> unreadable paths; visit(path, &Stat) may break
//! Plan::delete(&Ensemble, path, OnProgress)               -> Plan
//! Plan::undo(&Ensemble, &Members, path, PastTree, Omissions, OnProgress) -> Plan
//! Plan::copy(Source, &Ensemble, path, Surplus, Omissions, OnProgress) -> Plan
//! plan.summary                                            counts, and the lists that need attention
//! plan.changes()                                          -> iterator of Change { path, action, detail, .. }
//! plan.summary.risks()                                    -> lines; apply refuses them without Risks::Accept
//! plan.apply(Risks, OnProgress)                           writes, if no node of the plan has changed since
//! ```
//!
//! Invariants:
//! * every source yields parents before children, and siblings by name, so that two sources are compared as streams;
//! * memory grows with the longest list of children, but not with the data;
//! * a plan is complete before its first write, so a refusal or a damaged file changes nothing.
//!
//! See also: the commands (`shell::subtrees::browse`, `shell::subtrees::transfer`, `undo`).

mod acls;
mod apply;
mod change;
mod compare;
mod counters;
mod encoding;
mod export_file;
mod export_reader;
mod keeper;
mod lost_writes;
mod node;
mod plan;
mod search;
mod session;
mod sizes;
mod source;
mod walk;

pub use apply::Risks;
pub use change::{Action, Change};
pub use compare::{Comparison, Difference};
pub use encoding::{InputFile, Unpacked, unpack_gzip};
pub use export_file::{ExportSummary, ExportWriteError, export};
pub use export_reader::ExportReader;
pub use keeper::{KEEPER_PATH, probe_counters};
pub use node::{Node, has_plain_password, is_masked, is_within, join, sequence_number};
pub use plan::{CounterRestart, Plan, PlanSummary, SET_BYTES, Surplus};
pub use search::{Filter, Owners, find};
pub use session::{Ensemble, NodeError};
pub use sizes::{Size, SizeOrder, SizeQuery, Sizes, sizes};
pub use source::{Omissions, Source};
pub use walk::{Detail, Walk};

/// A function that is called with the number of nodes that are done so far.
pub type OnProgress<'a> = &'a mut (dyn FnMut(usize) + Send);
