//! What 0.4.0 has exported from the crates whose modules or names have changed since. It must still compile.

#![expect(unused_imports, reason = "the imports are the test")]

use quorate::base::{DiskCondition, HistoryId};
use quorate::cli::{
    bench as _, command_line as _, confirm as _,
    connection::{contexts as _, kubernetes as _},
    data_dirs as _, local as _, log as _, log_repair as _, manual as _, members as _, output as _,
    password as _, promote as _, recover as _,
    shell::{
        args as _, browse as _, command as _, command_table as _, complete as _, connection as _, edit as _,
        execute as _, help as _, hints as _, interrupt as _, listing as _, location as _, long_list as _,
        null_data as _, output as _, owners as _, progress as _, quota as _, reconfig as _, screen as _,
        session as _, shortcuts as _, subtree as _, terminal as _, transfer as _, watches as _,
        zkcli_format as _,
    },
    sidecar as _, snapshot as _, snapshot_diff as _,
    status::diagnose as _,
    time as _,
};
use quorate::net::{
    admin::{
        commands::{authorization as _, inspection as _, promotion as _},
        health as _, report as _, runtime_config as _,
    },
    backpressure as _,
    client::{
        accept as _, audit as _, connection_lists as _, connection_stats as _, ensemble_proxy as _,
        entry as _, four_letter::config as _, leaks as _, port as _, token_bucket as _, traffic as _,
    },
    dial as _, election as _, environment as _, fence as _, incoming as _,
    metrics::{format as _, process as _},
    peer_monitor as _,
    quorum::link_stats as _,
    quorum_auth as _, stats as _, status_report as _, stream as _, tls as _, workers as _,
};
use quorate::replica::{
    conn::{auth_info as _, context as _, sasl as _, unsent as _},
    event as _, inspect as _, keeper as _, membership as _, meters as _, namespace_stats as _, prepare as _,
    read::membership_mask as _,
    settings as _,
};
use quorate::server::{
    config as _, free_port as _, local as _, net as _, recovery as _, temp_dir as _, testing as _,
};
use quorate::session::SessionIds as _;
use quorate::tree::{
    acl as _, apply_result as _, continuation as _, digest as _, features as _, near_limits as _, node as _,
    node_lookup as _, node_ref as _, quota as _, shared as _, snapshot as _, tenant as _, txn as _,
};

#[test]
fn released_names_mean_the_same() {
    assert!(matches!(DiskCondition::parse("Whole"), Some(DiskCondition::Whole)));
    assert!(DiskCondition::Whole.is_whole() && !DiskCondition::Empty.is_whole());
    assert_eq!(DiskCondition::Whole.name(), "Whole");
    assert_eq!(HistoryId::parse(&HistoryId(7).to_string()), Some(HistoryId(7)));
}
