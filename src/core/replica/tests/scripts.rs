//! Runs the scripts below `tests/golden/service`: commands for three servers and their clients, then what the clients see.
//!
//! With `UPDATE_GOLDENFILES=1`, the scripts get the new output. Server 3 leads at the start. Clients do not ping by
//! themselves, and each connection counts its xids from 1.

use std::fs;
use std::path::Path;

use super::test_ensemble::{ClientConn, TestEnsemble};
use super::*;
use crate::proto::ErrorCode;
use quorate_base::DiskSpace;
use quorate_zab::ServerState;

/// Separates commands from output.
const RULE: &str = "---\n";

struct Script {
    ensemble: TestEnsemble,
    clients: BTreeMap<String, ScriptClient>,
    statuses: BTreeMap<i64, ServerState>,
    output: String,
}

struct ScriptClient {
    at: ClientConn,
    /// `None` until the connect request has its reply.
    session: Option<SessionId>,
    is_closed: bool,
    xid: i32,
    /// The requests without a reply, oldest first.
    pending: VecDeque<String>,
}

fn servers(text: &str) -> Vec<i64> {
    text.split(',')
        .map(|id| id.parse().unwrap_or_else(|_| panic!("{text:?} is no list of servers")))
        .collect()
}

fn encode(xid: i32, words: &[&str]) -> Bytes {
    match *words {
        ["create", path] => create(xid, path, 0),
        ["lock", path] => create(xid, path, 1),
        ["exists", path] => read(xid, Op::Exists, path, Watch::No),
        ["ping"] => empty_request(-2, Op::Ping),
        ["login"] => auth("bob:secret"),
        ["set-watches", path] => request(-8, Op::SetWatches, |writer| {
            writer.i64(0).count(0).count(1).string(path).count(0);
        }),
        _ => panic!("no such request: {words:?}"),
    }
}

impl Script {
    fn command(&mut self, line: &str) {
        self.output += &format!("> {line}\n");
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            [name, "connects", "to", server, "with", timeout] => {
                self.connect(name, server, connect(timeout.parse().expect("ms"), SessionId::NONE, &[]))
            }
            [name, "resumes", old, "on", server] => {
                self.connect(name, server, reconnect(self.clients[old].session.expect("a session")))
            }
            ["stall", all] => servers(all).into_iter().for_each(|id| self.ensemble.stall_disk(id)),
            ["unstall"] => self.ensemble.resume_disks(),
            ["fill", all] => {
                servers(all).into_iter().for_each(|id| self.step(id, Event::DiskSpace(DiskSpace::Low)))
            }
            ["kill", server] => self.ensemble.stop(servers(server)[0]),
            ["cut", from, "to", to] => {
                for sender in servers(from) {
                    self.ensemble.cuts.extend(servers(to).into_iter().map(|receiver| (sender, receiver)));
                }
            }
            ["drop", "links", "of", server] => self.ensemble.drop_links_of(servers(server)[0]),
            ["heal"] => self.ensemble.cuts.clear(),
            ["transfer", to] => {
                self.step(self.ensemble.leader(), Event::TransferLeadership(Some(ServerId(servers(to)[0]))))
            }
            ["run", span] => {
                for elapsed in (50..=span.parse().expect("ms")).step_by(50) {
                    self.ensemble.wait(50);
                    self.report(&format!("{elapsed} ms: "));
                }
            }
            _ => {
                let client =
                    self.clients.get_mut(words[0]).unwrap_or_else(|| panic!("no such command: {line}"));
                client.xid += 1;
                client.pending.push_back(words[1..].join(" "));
                self.ensemble.frames(client.at, [encode(client.xid, &words[1..])]);
            }
        }
        self.report("");
    }

    fn connect(&mut self, name: &str, server: &str, request: Bytes) {
        let at = self.ensemble.connect(servers(server)[0], request);
        self.clients.insert(
            name.to_owned(),
            ScriptClient { at, session: None, is_closed: false, xid: 0, pending: VecDeque::new() },
        );
    }

    fn step(&mut self, server: i64, event: Event) {
        self.ensemble.queue.push_back((server, event));
        self.ensemble.run();
    }

    /// Adds what has happened since the last call.
    fn report(&mut self, prefix: &str) {
        let mut lines = Vec::new();
        for (id, status) in &self.ensemble.reported {
            if self.statuses.insert(*id, *status) != Some(*status) {
                lines.push(format!("server {id}: {}", describe(*status)));
            }
        }

        for (name, client) in &mut self.clients {
            if client.session.is_none() {
                let response = self.ensemble.take(client.at);
                if let Some(id) = response.get(12..).and_then(|rest| rest.first_chunk()) {
                    let session = SessionId(i64::from_be_bytes(*id));
                    assert_ne!(session, SessionId::NONE, "{name} is refused");
                    client.session = Some(session);
                    lines.push(format!("{name}: has the session"));
                }
            }
            for frame in self.ensemble.replies(client.at) {
                let result = ErrorCode::from_wire(frame.err).filter(|_| frame.err != 0);
                let result = result.map_or("ok".to_owned(), |code| format!("{code:?}"));
                lines.push(match frame.event() {
                    Some((_, path)) => format!("{name}: event for {path}"),
                    None => format!("{name}: {}: {result}", client.pending.pop_front().expect("a request")),
                });
            }
            if let Some(reason) = self.ensemble.close_reasons.get(&client.at)
                && !std::mem::replace(&mut client.is_closed, true)
            {
                lines.push(format!("{name}: closed: {reason:?}"));
            }
        }
        lines.iter().for_each(|line| self.output += &format!("{prefix}{line}\n"));
    }
}

fn describe(status: ServerState) -> String {
    match status {
        ServerState::Leading(epoch) => format!("leads epoch {epoch}"),
        ServerState::Following(leader, _) => format!("follows {leader}"),
        ServerState::Joining(leader) => format!("joins {leader}"),
        ServerState::Looking => "looks for a leader".to_owned(),
        ServerState::Discovering => "is elected".to_owned(),
        ServerState::Observing(..) | ServerState::Standalone => unreachable!("all three servers vote"),
    }
}

fn run(commands: &str) -> String {
    let ensemble = TestEnsemble::new();
    let statuses = ensemble.reported.clone();
    let mut script = Script { ensemble, clients: BTreeMap::new(), statuses, output: String::new() };
    commands
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .for_each(|line| script.command(line));
    script.output
}

#[test]
fn service_scripts_match_golden_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/service");
    let mut failures = Vec::new();
    for entry in fs::read_dir(folder).expect("the scripts are there") {
        let path = entry.expect("readable").path();
        let text = fs::read_to_string(&path).expect("a script is text");
        let (commands, expected) = text.split_once(RULE).unwrap_or((&text, ""));
        let found = run(commands);
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, format!("{commands}{RULE}{found}")).expect("the script can be written");
        } else if found != expected {
            failures.push(format!("{} now gives:\n{found}", path.display()));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
