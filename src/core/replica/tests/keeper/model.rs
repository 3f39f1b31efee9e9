//! Random writes of ClickHouse, pipelined through a follower, against a set of paths that executes them one by one.

use std::collections::BTreeSet;

use super::*;
use crate::proto::ErrorCode::RuntimeInconsistency;
use quorate_base::path::parent_of;
use quorate_base::rng::Rng;

#[derive(Clone, Copy, Debug)]
enum Action {
    Create,
    CreateIfNotExists,
    TryRemove,
    RemoveRecursive(usize),
    CheckNotExists,
}

impl Action {
    fn request(self, path: &str) -> Bytes {
        match self {
            Action::Create => create(1, path, 0),
            Action::CreateIfNotExists => create_if_absent(path, 0),
            Action::TryRemove => with_number(KeeperOp::TryRemove, path, -1),
            Action::RemoveRecursive(limit) => with_number(KeeperOp::RemoveRecursive, path, limit as i32),
            Action::CheckNotExists => with_number(KeeperOp::CheckNotExists, path, -1),
        }
    }

    /// Executes the action, and returns the body of its reply.
    fn execute(self, path: &str, nodes: &mut BTreeSet<String>) -> Result<Bytes, ErrorCode> {
        let is_below = |other: &String| other == path || other.starts_with(&format!("{path}/"));
        let (count, mut reply) = (nodes.iter().filter(|other| is_below(other)).count(), Writer::new());
        match self {
            Action::Create | Action::CheckNotExists if count > 0 => return Err(NodeExists),
            Action::Create | Action::CreateIfNotExists if !nodes.contains(parent_of(path)) => {
                return Err(NoNode);
            }
            Action::Create | Action::CreateIfNotExists => {
                nodes.insert(path.to_owned());
                reply.string(path);
            }
            Action::RemoveRecursive(limit) if count > limit => return Err(NotEmpty),
            Action::TryRemove if count > 1 => {}
            Action::RemoveRecursive(_) | Action::TryRemove => nodes.retain(|other| !is_below(other)),
            Action::CheckNotExists => {}
        }
        Ok(reply.finish())
    }
}

fn draw(dice: &mut Rng) -> (Action, String) {
    let action = match dice.below(10) {
        0 => Action::Create,
        1 => Action::TryRemove,
        2 => Action::RemoveRecursive(dice.below(8) as usize),
        3 => Action::CheckNotExists,
        _ => Action::CreateIfNotExists,
    };
    (action, (0..=dice.below(3)).map(|_| ["/a", "/ab"][dice.below(2) as usize]).collect())
}

/// Returns a request, and the error and the body of its reply.
fn step(dice: &mut Rng, nodes: &mut BTreeSet<String>) -> (Bytes, (i32, Bytes)) {
    let parts: Vec<(Action, String)> = (0..=dice.below(4)).map(|_| draw(dice)).collect();
    let requests: Vec<Bytes> = parts.iter().map(|(action, path)| action.request(path)).collect();
    if let [(action, path)] = &parts[..] {
        let reply =
            action.execute(path, nodes).map_or_else(|err| (err.as_wire(), Bytes::new()), |body| (0, body));
        return (requests[0].clone(), reply);
    }

    let (before, mut reply) = (nodes.clone(), Writer::new());
    for (index, (action, path)) in parts.iter().enumerate() {
        match action.execute(path, nodes) {
            Ok(body) => reply.raw(&requests[index][4..8]).bool(false).i32(0).raw(&body),
            Err(err) => {
                (*nodes, reply) = (before, Writer::new());
                let errs =
                    [&vec![0; index][..], &[err.as_wire()], &[RuntimeInconsistency.as_wire(); 4]].concat();
                for err in &errs[..parts.len()] {
                    reply.i32(-1).bool(false).i32(*err).i32(*err);
                }
                break;
            }
        };
    }
    reply.i32(-1).bool(true).i32(-1);
    (batch(Op::Multi, &requests), (0, reply.finish()))
}

#[test]
fn pipelined_keeper_writes_match_a_sequential_model() {
    let mut ensemble = TestEnsemble::with(|settings| settings.keeper = KEEPER);
    let clients = [ensemble.leader(), ensemble.learners()[0]].map(|server| ensemble.client(server));
    clients.iter().for_each(|client| assert_eq!(ensemble.err(*client, read_flags()), 0));

    // The requests of a round are prepared before any is applied, so they see each other only as outstanding changes.
    let (mut dice, mut nodes) = (Rng::new(1), BTreeSet::from(["/".to_owned()]));
    for round in 0..200 {
        let (requests, expected): (Vec<_>, Vec<_>) = (0..12).map(|_| step(&mut dice, &mut nodes)).unzip();
        ensemble.frames(clients[round % 2], requests);
        let replies = ensemble.replies(clients[round % 2]).into_iter().map(|frame| (frame.err, frame.body));
        assert_eq!(replies.collect::<Vec<_>>(), expected, "round {round}");
    }
    ensemble.assert_in_sync();
}
