//! Output of the commands that query all members of an ensemble.

use super::output::printable;

/// Prints a warning for each member that did not reply.
pub fn warn_of_silent(silent: &[String]) {
    silent.iter().for_each(|reason| eprintln!("quorate: a member is left out: {}", printable(reason)));
}

/// Formats the users of a client for a table.
pub fn users_cell(users: &[String]) -> String {
    if users.is_empty() { "-".to_owned() } else { printable(&users.join(",")) }
}
