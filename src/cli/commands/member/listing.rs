//! Formats a membership with the state of its members.

use quorate_api::table;
use quorate_base::text::printable;
use quorate_base::{Address, EnsembleConfig, Member, MemberRole};
use quorate_tools::membership::MembershipView;
use serde_json::{Value, json};

pub fn text(view: &MembershipView) -> String {
    let cells = |member: &Member| {
        let addresses = |all: Vec<Address>| Vec::from_iter(all.iter().map(Address::to_string)).join(",");
        let client = view.row(member.id).map(|row| &row.answer.address).filter(|address| address.port != 0);
        [
            &member.id.to_string(),
            role(view, member),
            &addresses(member.quorum()),
            &client.map_or("-".to_owned(), Address::to_string),
            &view.sync_state(member.id).err().unwrap_or_else(|| "in sync".to_owned()),
        ]
        .map(printable)
    };
    let head = ["ID", "ROLE", "PEER ADDRESS", "CLIENT ADDRESS", "STATE"].map(str::to_owned);
    table(&Vec::from_iter(std::iter::once(head).chain(view.members.members.values().map(cells))))
}

/// Returns the number of voters in `members`, and how many more of them may fail.
pub fn tolerance(view: &MembershipView, members: &EnsembleConfig) -> String {
    let count = |number: usize, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    let voters = count(members.voters().count(), "voter");
    match view.tolerated_failures(members) {
        None => format!("{voters}, too few of them in sync"),
        Some(_) if members.is_hierarchical() => format!("{voters} with groups or weights"),
        Some(0) => format!("{voters}, tolerating no failure"),
        Some(failures) => format!("{voters}, tolerating {}", count(failures, "failure")),
    }
}

pub fn json(view: &MembershipView) -> Value {
    let member = |member: &Member| {
        json!({
            "id": member.id.0,
            "role": role(view, member),
            "line": member.to_string(),
            "error": view.sync_state(member.id).err(),
        })
    };
    json!({
        "version": view.members.version.to_string(),
        "members": Vec::from_iter(view.members.members.values().map(member)),
        "toleratedFailures": view.tolerated_failures(&view.members),
    })
}

fn role(view: &MembershipView, member: &Member) -> &'static str {
    match member.role {
        MemberRole::Participant if view.leader() == Some(member.id) => "leader",
        MemberRole::Participant => "voter",
        MemberRole::Observer => "observer",
    }
}
