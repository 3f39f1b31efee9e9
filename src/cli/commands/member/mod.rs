//! `quorate member`: lists and changes the members of a running ensemble, of Quorate or Apache ZooKeeper.
//!
//! Invariants:
//! * every command ends with the number of failures that the ensemble tolerates.
//!
//! See also: which changes are safe (`tools::membership`), the folders of a new member (`setup`).

mod args;
pub mod changes;
mod ensemble;
mod listing;

use std::process::ExitCode;

use quorate_base::ServerId;

use crate::connection::{ConnectionArgs, PortUse};
use crate::runtime::call;
use crate::terminal::output::{printable_json, say};
pub use args::MemberArgs;
use args::MemberCommand::{Add, List, Promote, Remove, Transfer};
use changes::Outcome;
pub use ensemble::{LiveEnsemble, in_session};

/// Runs `quorate member`.
pub fn run(args: &MemberArgs) -> anyhow::Result<ExitCode> {
    let shared = match &args.command {
        Add(args) => &args.shared,
        List(shared) | Promote { shared, .. } | Remove { shared, .. } | Transfer { shared, .. } => shared,
    };
    let ensemble = || shared.connection.resolve().map(LiveEnsemble::new);
    let Outcome { text, is_changed, view } = match &args.command {
        List(_) => list(&shared.connection),
        Add(args) => call(changes::add(&ensemble()?, ServerId(args.id), &args.host, &args.ports())),
        Promote { id, timeout, .. } => call(changes::promote(&ensemble()?, ServerId(*id), *timeout)),
        Remove { id, confirm, .. } => call(changes::remove(&ensemble()?, ServerId(*id), *confirm)),
        Transfer { id, .. } => call(changes::transfer(&ensemble()?, id.map(ServerId))),
    }?;

    if shared.json {
        let mut result = listing::json(&view);
        result["changed"] = is_changed.into();
        say!("{}", printable_json(&result.to_string()))?;
    } else {
        say!("{text}\nthe ensemble has {}", listing::tolerance(&view, &view.members))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate member list`, which on a member needs no login.
fn list(connection: &ConnectionArgs) -> anyhow::Result<Outcome> {
    let named = connection.resolve_named(PortUse::Sessions)?;
    let view = match connection.installed_instead_of(&named) {
        Some(installed) => call(LiveEnsemble::new(installed).reported_view())?,
        None => call(LiveEnsemble::new(named).view())?,
    };
    Ok(Outcome { text: listing::text(&view), is_changed: false, view })
}
