//! The past after members have got the whole tree from their leader.

use serde_json::Value;

use super::column;
use crate::testkit::client::{Client, query};
use crate::testkit::ensemble::{Member, spawn_members_with_admin_ports_and};
use crate::testkit::process::{ProgramOutput, program};
use crate::testkit::wait::until;

fn run(arguments: &str) -> ProgramOutput {
    ProgramOutput::new(program().args(arguments.split(' ')).output().unwrap())
}

fn json(arguments: &str) -> Value {
    serde_json::from_str(&run(arguments).expect_success()).unwrap()
}

/// Stops a member, and starts it again after 1,000 writes, the first of which creates `/missed-AT`.
fn restart_under_load(members: &mut [Member], at: usize) {
    assert!(members[at].server.stop().success());

    // If the leader has stopped, the others close their connections until they have a new one.
    let other = members[(at + 1) % 3].port;
    let has_leader = || members.iter().any(Member::is_leading) && query(other, "srvr").contains("Mode: ");
    until("there is a leader", has_leader);

    let mut client = Client::connect(other);
    assert_eq!(client.create(&format!("/missed-{at}"), b""), 0);
    client.begin_creates(&format!("/load-{at}-"), 1_000);
    assert_eq!(client.wait_for_replies(1_000), [0; 1_000]);
    client.close();

    members[at].start_again();
    assert!(members[at].server.has_logged("received a snapshot"));
}

#[test]
fn history_and_undo_survive_a_rolling_restart_under_load() {
    // Otherwise a new leader would keep the txns that its predecessor has missed.
    let mut members = spawn_members_with_admin_ports_and(3, "quorate.keepConnections=false\n");
    members.iter_mut().for_each(|member| member.server.wait_until_serving());
    let server = format!("--server 127.0.0.1:{}", members[0].port);
    run(&format!("shell {server} create /app precious")).expect_success();
    run(&format!("shell {server} delete /app")).expect_success();
    (0..3).for_each(|at| restart_under_load(&mut members, at));

    // Each member has a gap, which the others fill.
    let history = json(&format!("history / --recursive --limit 5000 --json {server}"));
    assert_eq!(column(&history["changes"], "operation")[..2], ["create", "delete"]);
    assert_eq!(
        (column(&history["changes"], "path").len(), &history["gaps"]),
        (2 + 3 * 1_001, &Value::Array(vec![]))
    );

    for (at, member) in members.iter().enumerate() {
        let (node, files) = (format!("/missed-{at}"), format!("--data-dir {}", member.data_dir()));
        let text = run(&format!("history {node} {files}")).expect_success();
        assert!(text.starts_with("no known change") && text.contains("the changes between 20"), "{text}");

        // Only another member has the tree of a moment in the gap.
        let table = run(&format!("history {node} {server}")).expect_success();
        let row: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
        for (moment, error) in [(row[0], "are unknown"), (row[1], "no txn")] {
            let export = format!("shell {server} export --at {moment}");
            assert!(run(&format!("{export} {node}")).expect_success().contains(&node));
            let refused = run(&format!("{export} file:{}#/", member.data_dir())).expect_failure(1);
            assert!(refused.contains(error), "{refused}");
        }
    }

    let created = history["changes"][0]["zxid"].as_str().unwrap();
    let offline = run(&format!("shell {server} export --at {created} file:{}#/app", members[2].data_dir()));
    assert!(offline.expect_success().contains("precious"));
    run(&format!("undo /app --to {created} --yes {server}")).expect_success();
    assert_eq!(run(&format!("shell {server} get /app")).expect_success().trim(), "precious");
}
