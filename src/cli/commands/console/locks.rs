//! The holders and the first waiters of a lock or an election, with their clients.
//!
//! See also: the state of each child (`children`).

use quorate_recipes::{KAZOO_SEMAPHORE_QUEUE, LockState};
use quorate_tools::discovery::Members;
use serde_json::{Value, json};
use zookeeper_client::{Client, Error};

use super::api::CallError;
use super::children::{lock_states_of, sort_names, stats_of};
use quorate_tools::subtree::{join, sequence_number};

/// Number of contenders in a reply.
const CONTENDERS_MAX: usize = 10;
/// Number of characters of a contender's data in a reply. Libraries store a host or a name there.
const LABEL_MAX: usize = 80;

/// Returns the contenders at `path`, holders first; none if the node is neither a lock nor a semaphore.
pub async fn contenders(client: &Client, members: &Members, path: &str) -> Result<Value, CallError> {
    let mut names = client.list_children(path).await?;

    // The leases of kazoo's semaphore are named by a UUID in hexadecimal. Only the queue beside them shows what they are.
    let is_lease = |name: &String| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_semaphore = names.iter().any(is_lease)
        && client
            .check_stat(&format!("{path}{KAZOO_SEMAPHORE_QUEUE}"))
            .await
            .is_ok_and(|queue| queue.is_some());
    names.retain(|name| if is_semaphore { is_lease(name) } else { sequence_number(name).is_some() });
    sort_names(&mut names);

    // Only children that would contend if they were ephemeral are read, so that a queue costs no stats.
    let is_named_so =
        |name: &&String| is_semaphore || quorate_recipes::lock_states(&[(name, 1)])[0].is_some();
    let children = stats_of(client, path, &Vec::from_iter(names.iter().filter(is_named_so))).await?;
    let states = match is_semaphore {
        true => vec![Some(LockState::Holds); children.len()],
        false => lock_states_of(client, path, &names, &children).await,
    };
    let states = children.iter().zip(states);
    let mut found =
        Vec::from_iter(states.filter_map(|((name, stat), state)| Some((name, stat.as_ref()?, state?))));
    found.sort_by_key(|(.., state)| *state == LockState::Waits);

    // Without an admin port, the session and the data still say who it is.
    let sessions = match found.is_empty() {
        true => Vec::new(),
        false => members.sessions().await.map(|replies| replies.items).unwrap_or_default(),
    };
    let mut contenders = Vec::new();
    for (name, stat, state) in found.iter().take(CONTENDERS_MAX) {
        let data = match client.get_data(&join(path, &format!("/{name}"))).await {
            Err(Error::NoNode | Error::NoAuth) => Vec::new(),
            read => read?.0,
        };
        let owner = sessions.iter().find(|session| session.id == stat.ephemeral_owner);
        contenders.push(json!({
            "name": name,
            "lock": state.as_str(),
            "label": String::from_iter(String::from_utf8_lossy(&data).chars().take(LABEL_MAX)),
            "ctime": stat.ctime,
            "session": format!("{:#x}", stat.ephemeral_owner),
            "address": owner.map(|owner| &owner.address),
            "users": owner.map_or(&[][..], |owner| &owner.users),
        }));
    }
    Ok(json!({"omitted": found.len() - contenders.len(), "contenders": contenders}))
}
