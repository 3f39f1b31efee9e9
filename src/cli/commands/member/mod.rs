//! `quorate member`: lists and changes the members of a running ensemble, of Quorate or Apache ZooKeeper.
//!
//! Invariants:
//! * every command ends with the number of failures that the ensemble tolerates.
//!
//! See also: which changes are safe (`tools::membership`), the folders of a new member (`setup`).

mod args;
mod changes;
mod ensemble;
mod listing;

use std::process::ExitCode;

use quorate_base::ServerId;

use crate::runtime::call;
use crate::terminal::output::{printable_json, say};
pub use args::MemberArgs;
use args::MemberCommand::{Add, List, Promote, Remove, Transfer};
use changes::Outcome;
use ensemble::LiveEnsemble;

/// Runs `quorate member`.
pub fn run(args: &MemberArgs) -> anyhow::Result<ExitCode> {
    let shared = match &args.command {
        Add(args) => &args.shared,
        List(shared) | Promote { shared, .. } | Remove { shared, .. } | Transfer { shared, .. } => shared,
    };
    let ensemble = &LiveEnsemble::resolve(&shared.connection)?;
    let Outcome { text, is_changed, view } = call(async {
        match &args.command {
            List(_) => ensemble.view().await.map(|view| Outcome {
                text: listing::text(&view),
                is_changed: false,
                view,
            }),
            Add(args) => changes::add(ensemble, args).await,
            Promote { id, timeout, .. } => changes::promote(ensemble, ServerId(*id), *timeout).await,
            Remove { id, confirm, .. } => changes::remove(ensemble, ServerId(*id), *confirm).await,
            Transfer { id, .. } => changes::transfer(ensemble, id.map(ServerId)).await,
        }
    })?;

    if shared.json {
        let mut result = listing::json(&view);
        result["changed"] = is_changed.into();
        say!("{}", printable_json(&result.to_string()))?;
    } else {
        say!("{text}\nthe ensemble has {}", listing::tolerance(&view, &view.members))?;
    }
    Ok(ExitCode::SUCCESS)
}
