//! The steps that keep the machine of a removed member out of the ensemble.
//!
//! New passwords alone do not. The machine can still follow the leader with its key, and then checks its clients against
//! the old passwords.

use quorate_tools::shell_word::shell_word;

use super::folders::EnsembleFolders;
use super::roster::Machine;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

pub fn print_shut_out_steps(
    folders: &EnsembleFolders,
    removed: &Machine,
    form: OutputFormat,
) -> anyhow::Result<()> {
    let (host, admin) = (&removed.host, shell_word(&folders.credentials.dir));
    explain!(
        form,
        "\nDelete {}, and wipe {host}. Otherwise that machine can come back, and read and write all data. If you cannot \
         wipe it, take both steps:",
        shell_word(&folders.folder(removed))
    )?;

    explain!(form, "\n1. Shut it out with a lasting firewall rule on every member and standby, such as:")?;
    let program = if host.contains(':') { "ip6tables" } else { "iptables" };
    explain!(form, "  sudo {program} --insert INPUT --source {host} --jump DROP")?;
    if folders.roster.secure {
        explain!(
            form,
            "Or make new authorities with `quorate setup rebuild`: see docs/operate/members.md#shut-out-a-removed-machine"
        )?;
    }

    explain!(form, "\n2. Then change all passwords, and follow the steps that these commands print:")?;
    let apps = folders.credentials.apps()?.into_iter().map(|(app, _)| app);
    for user in ["super".to_owned()].into_iter().chain(apps) {
        explain!(form, "  quorate setup new-password {admin} {user}")?;
    }
    Ok(())
}
