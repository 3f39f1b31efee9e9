//! The steps of a deployment, and their descriptions. A number is the id of a member.

use std::collections::BTreeSet;

use quorate_base::text::printable;

use super::pending::JoiningRole;
use super::state::{Facts, Goal};
use crate::commands::setup::roster::LABEL;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    InstallLogins(u8),
    SaveBackup,
    /// Installs the program and the settings of a server that does not run.
    Install(u8),
    Start(u8),
    EndFirstDay,
    Reload(u8),
    Restart(u8),
    /// Keeps the change of a running member if all works as before, and otherwise undoes it.
    Prove(u8),
    /// All at once, since the facts are costly to observe again after each of many applications.
    AddTenants,
    /// Waits until no client of this application has its old password.
    AwaitClients(String),
    Revoke(u8),
    Admit(u8),
    Promote(u8),
    /// Writes the role of a new member into the folders.
    RecordJoin(u8),
    Remove(u8),
    Retire(u8),
    /// Requires that a client can write through each member.
    Check,
    SendBackup(u8),
    Halt(u8),
    /// Finds the first epoch that the member's disk accepts.
    Preview(u8),
    Replace(u8),
    /// Waits until the clients of the replaced data have given up their locks.
    AwaitLocks,
    Release(u8),
    EndRestore(u8),
}

impl Step {
    /// Returns whether the step takes a part of the folder to a machine.
    pub fn changes_files(&self) -> bool {
        use Step::{Install, InstallLogins, Reload, Restart, Revoke};
        matches!(self, InstallLogins(_) | Install(_) | Reload(_) | Restart(_) | Revoke(_))
    }

    /// Returns where a step without a description takes place, for its error.
    pub fn place<'a>(&self, goal: &'a Goal) -> &'a str {
        match self {
            Step::InstallLogins(id) | Step::Preview(id) | Step::Release(id) | Step::EndRestore(id) => {
                goal.host(*id)
            }
            _ => "the administrator's folder",
        }
    }

    /// Returns the line for the plan and for the progress; `None` for a step that only keeps a record.
    pub fn describe(&self, goal: &Goal, facts: &Facts) -> Option<String> {
        let on = |id: &u8, text: &str| format!("{}: {text}", goal.host(*id));
        let pending = |id: &u8| facts.report(*id).map(|report| report.pending.clone()).unwrap_or_default();
        let settings = |id: &u8| {
            let version = facts.report(*id).and_then(|report| report.program.offered.as_deref());
            let program = version.filter(|_| pending(id).replaces_program).map(|it| format!("Quorate {it}"));
            listed(program.into_iter().chain(pending(id).settings))
        };

        Some(match self {
            Step::InstallLogins(id) if pending(id).logins.iter().all(|name| name == LABEL) => return None,
            Step::InstallLogins(id) => on(id, &format!("update {}", listed(pending(id).logins))),
            Step::SaveBackup => "save a backup".to_owned(),
            Step::Install(id) => on(id, &format!("install {}", settings(id))),
            Step::Start(id) => on(id, "start"),
            Step::Reload(id) => on(id, &format!("apply {} without a restart", settings(id))),
            Step::Restart(id) => on(id, &format!("restart with {}", settings(id))),
            Step::Prove(id) => on(id, "check the change"),
            Step::AddTenants => match Vec::from_iter(&goal.jobs.tenants)[..] {
                [app] => format!("create the tenant {app} at /{app}"),
                _ => format!("create the tenants {}", listed(goal.jobs.tenants.iter().cloned())),
            },
            Step::AwaitClients(app) => format!("wait until no client of {app} has the old password"),
            Step::Revoke(id) => {
                let passwords =
                    pending(id).old_passwords.into_iter().map(|app| format!("the old password of {app}"));
                let trust = pending(id).has_old_trust.then(|| "the old authorities".to_owned());
                on(id, &format!("revoke {}", listed(passwords.chain(trust))))
            }
            Step::Admit(id) => on(id, "admit as an observer"),
            Step::Promote(id) => on(id, "give it a vote once it is in sync"),
            Step::RecordJoin(id) if goal.jobs.joining.get(id) == Some(&JoiningRole::Voter) => {
                on(id, "list it in the settings of all members")
            }
            Step::Remove(id) => on(id, "remove from the ensemble"),
            Step::Retire(id) => on(id, "stop and disable the server"),
            Step::Check => "check that a client can write through each member".to_owned(),
            Step::SendBackup(id) => on(id, "copy the backup"),
            Step::Halt(id) => on(id, "stop for the restore"),
            Step::Replace(id) => on(id, "replace all data, and keep the old files"),
            Step::AwaitLocks => {
                "wait for the longest session timeout, so that clients give up their locks".to_owned()
            }
            Step::EndFirstDay
            | Step::RecordJoin(_)
            | Step::Preview(_)
            | Step::Release(_)
            | Step::EndRestore(_) => {
                return None;
            }
        })
    }
}

/// Lists the first few names.
pub fn listed(names: impl IntoIterator<Item = String>) -> String {
    const SHOWN_MAX: usize = 8;
    let mut seen = BTreeSet::new();
    let mut names = Vec::from_iter(names.into_iter().filter(|name| seen.insert(name.clone())));
    if names.len() > SHOWN_MAX {
        let rest = names.split_off(SHOWN_MAX - 1);
        names.push(format!("and {} more", rest.len()));
    }
    printable(&names.join(", "))
}
