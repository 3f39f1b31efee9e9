//! Counts the requests of this server's clients by operation.

use crate::proto::Op;
use quorate_base::metrics::Counter;

/// The metrics of ZooKeeper 3.10, each with the operations that it counts.
const METRICS: [(&str, &[Op]); 23] = [
    ("op_count_add_watch", &[Op::AddWatch]),
    ("op_count_check", &[Op::Check]),
    ("op_count_check_watches", &[Op::CheckWatches]),
    ("op_count_close_session", &[Op::CloseSession]),
    ("op_count_create", &[Op::Create, Op::Create2, Op::CreateContainer, Op::CreateTtl]),
    ("op_count_create_session", &[Op::CreateSession]),
    ("op_count_delete", &[Op::Delete]),
    ("op_count_exists", &[Op::Exists]),
    ("op_count_get_acl", &[Op::GetAcl]),
    ("op_count_get_all_children_number", &[Op::GetAllChildrenNumber]),
    ("op_count_get_children", &[Op::GetChildren, Op::GetChildren2]),
    ("op_count_get_data", &[Op::GetData]),
    ("op_count_get_ephemerals", &[Op::GetEphemerals]),
    ("op_count_multi", &[Op::Multi]),
    ("op_count_multi_read", &[Op::MultiRead]),
    ("op_count_ping", &[Op::Ping]),
    ("op_count_reconfig", &[Op::Reconfig]),
    ("op_count_remove_watches", &[Op::RemoveWatches]),
    ("op_count_set_acl", &[Op::SetAcl]),
    ("op_count_set_data", &[Op::SetData]),
    ("op_count_set_watches", &[Op::SetWatches, Op::SetWatches2]),
    ("op_count_sync", &[Op::Sync]),
    ("op_count_who_am_i", &[Op::WhoAmI]),
];

#[derive(Debug, Default)]
pub struct OpCounts {
    named: [Counter; METRICS.len()],
    /// Requests that count only for the total, such as Keeper's extensions.
    others: Counter,
}

impl OpCounts {
    /// Returns each metric's name and value, and the total.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.named.each_ref().map(Counter::count);
        let total = counts.iter().sum::<u64>() + self.others.count();
        METRICS.iter().map(|(name, _)| *name).zip(counts).chain([("op_count_total", total)])
    }

    /// Adds requests with the operation code `code`.
    pub(crate) fn add(&self, code: i32, count: u64) {
        let index = Op::from_wire(code).and_then(|op| METRICS.iter().position(|(_, ops)| ops.contains(&op)));
        index.map_or(&self.others, |index| &self.named[index]).add(count);
    }

    pub(crate) fn reset(&self) {
        self.named.iter().chain([&self.others]).for_each(Counter::reset);
    }
}
