//! Asks the server of this machine whether it is outside any quorum.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::join_all;
use quorate_api::condition::ConditionCode;
use quorate_api::report::MemberDocument;
use quorate_base::Address;
use quorate_client::transport::Transport;
use quorate_tools::discovery::query::ask_admin;

use super::protocol::OwnWord;
use crate::commands::setup::roster::Machine;
use crate::commands::setup::settings::CONFIG_DIR;
use crate::runtime::block_on;

/// The conditions that last as long as a server has no leader.
const LEADERLESS: [ConditionCode; 7] = [
    ConditionCode::NoQuorum,
    ConditionCode::NoLeader,
    ConditionCode::CannotFollow,
    ConditionCode::LineageRefused,
    ConditionCode::DisksIncomplete,
    ConditionCode::SourceLost,
    ConditionCode::StandbysBlocked,
];

/// Asks the member on these admin ports. Either name may be closed, or missing in its certificate.
pub fn ask(member: &Machine, ports: &BTreeSet<u16>, init_limit_ms: u64) -> anyhow::Result<OwnWord> {
    let transport = Transport::of_pem(&Path::new(CONFIG_DIR).join("ca.crt"), None).unwrap_or_default();
    let on_host =
        |host: &str| Vec::from_iter(ports.iter().map(|&port| Address { host: host.to_owned(), port }));
    let addresses = ["localhost", &member.host].into_iter().flat_map(on_host);
    let replies = block_on(join_all(addresses.map(|address| ask_admin(address, transport.clone()))))?;

    let own = replies.into_iter().filter_map(|info| info?.report).find(|it| it.id == i64::from(member.id));
    Ok(own.map_or(OwnWord::Silent, |report| of_report(&report, init_limit_ms)))
}

fn of_report(report: &MemberDocument, init_limit_ms: u64) -> OwnWord {
    // Ages are in whole seconds. With a shorter limit, a member may join and drop out again within each of them.
    let seconds_min = if init_limit_ms < 1000 { 0 } else { init_limit_ms.div_ceil(1000) };
    let mut conditions = report.conditions.iter().flatten();
    let has_lasted = conditions.any(|it| LEADERLESS.contains(&it.code) && it.seconds >= seconds_min);
    if !report.serving && has_lasted { OwnWord::OutsideQuorum } else { OwnWord::Replies }
}

#[cfg(test)]
mod tests {
    use quorate_api::condition::Condition;

    use super::*;

    #[test]
    fn member_is_outside_the_quorum_only_after_init_limit_without_a_leader() {
        let word = |serving, code, seconds| {
            let conditions = Some(vec![Condition { seconds, ..Condition::new(code, "", "") }]);
            of_report(&MemberDocument { serving, conditions, ..MemberDocument::default() }, 19_500)
        };
        assert_eq!(word(false, ConditionCode::NoQuorum, 20), OwnWord::OutsideQuorum);
        assert_eq!(word(false, ConditionCode::NoQuorum, 19), OwnWord::Replies);
        assert_eq!(word(false, ConditionCode::DiskSlow, 20), OwnWord::Replies);
        assert_eq!(word(true, ConditionCode::NoQuorum, 20), OwnWord::Replies);
    }
}
