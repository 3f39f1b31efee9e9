//! What the subcommands print after they have written the folders.

use serde_json::json;

use quorate_tools::shell_word::shell_word;

use super::args::RotateArgs;
use super::context::is_current;
use super::folders::EnsembleFolders;
use super::rotations::{ADMIN_FILE, next_bundle};
use super::standbys;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::{explain, print_result};

/// Prints the folders that were written, with the bundles of `apps`, if `--json` asks for it.
pub fn report(folders: &EnsembleFolders, apps: &[String], form: OutputFormat) -> anyhow::Result<()> {
    let (roster, credentials) = (&folders.roster, &folders.credentials);
    let members = roster.members.iter().map(|member| {
        let folder = folders.folder(member);
        json!({"id": member.id, "host": member.host, "voter": member.joined, "folder": folder.to_string_lossy()})
    });
    let rotating = folders.rotations.running(credentials)?;
    let apps = apps.iter().map(|app| {
        let mut bundles = json!({"name": app, "folder": credentials.bundle(app).to_string_lossy()});
        if rotating.contains_key(app) {
            bundles["nextFolder"] = json!(next_bundle(credentials, app).to_string_lossy());
        }
        bundles
    });
    let result = json!({
        "ensemble": roster.name,
        "servers": roster.connect_string(),
        "adminFolder": credentials.dir.to_string_lossy(),
        "members": Vec::from_iter(members),
        "apps": Vec::from_iter(apps),
        "changed": folders.has_changed(),
    });
    Ok(print_result(form, &result)?)
}

/// Returns the command that deploys these folders.
pub fn deploy_command(folders: &EnsembleFolders) -> String {
    let admin = &folders.credentials.dir;
    if is_current(admin) {
        "quorate deploy".to_owned()
    } else {
        format!("quorate deploy --folder {}", shell_word(admin))
    }
}

/// Prints the step that takes a change to all members.
pub fn print_deploy_step(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    Ok(explain!(form, "\nTake the change to the machines:\n  {}", deploy_command(folders))?)
}

/// Prints how the applications learn of another set of members.
pub fn print_bundles_step(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    explain!(
        form,
        "\nGive the applications their bundles again, or the servers {}",
        folders.roster.connect_string()
    )?;
    print_next_bundles(folders, form)
}

/// Names the second bundle of each application whose rotation is running.
pub fn print_next_bundles(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    for app in folders.rotations.running(&folders.credentials)?.keys() {
        let bundle = shell_word(&next_bundle(&folders.credentials, app));
        explain!(form, "If {app} already uses its new password, give it {bundle} instead")?;
    }
    Ok(())
}

pub fn print_app_step(folders: &EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    let bundle = shell_word(&folders.credentials.bundle(app));
    Ok(explain!(form, "\nThat creates the path /{app}. Then give {bundle} to the application")?)
}

/// Prints the steps from the start of a rotation to its finish.
pub fn print_rotation_steps(folders: &EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    print_deploy_step(folders, form)?;
    standbys::print_copy_step(folders, &[ADMIN_FILE], form)?;
    explain!(
        form,
        "\nThen give {} to the application, and restart its instances one by one. Behind a sidecar, only replace the \
         sidecar's bundle",
        shell_word(&next_bundle(&folders.credentials, app))
    )?;
    Ok(explain!(
        form,
        "\nThen finish. The deployment waits until no client has the old password:\n  quorate setup rotate-password {} {app} \
         --finish\n  {}",
        shell_word(&folders.credentials.dir),
        deploy_command(folders)
    )?)
}

/// Prints the steps after a rotation is finished or abandoned.
pub fn print_rotation_end(
    folders: &EnsembleFolders,
    args: &RotateArgs,
    form: OutputFormat,
) -> anyhow::Result<()> {
    let app = &args.name;
    if args.abandon {
        // The count of `status` would mislead here: 0 means that every connection has the password that is about to go.
        explain!(
            form,
            "\nFirst give that bundle to every instance and sidecar of {app}, and restart them. This command must then mark \
             each of its connections with (old password):"
        )?;
        standbys::print_for_both(folders, "sessions", form)?;
    }
    print_deploy_step(folders, form)?;
    let flag = if args.abandon { "--abandon" } else { "--finish" };
    standbys::print_repeat_step("rotate-password", &format!("{app} {flag}"), form)
}
