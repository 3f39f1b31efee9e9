//! What the subcommands print after they have written the folders.

use serde_json::json;

use quorate_tools::shell_word::shell_word;

use super::args::RotateArgs;
use super::context::CONTEXTS;
use super::deploy_script;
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

/// Prints the step that takes a change to all members.
pub fn print_deploy_step(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    let script = shell_word(&deploy_script::path(folders));
    Ok(explain!(
        form,
        "\nInstall the folders over ssh. This reloads or restarts the members that need it:\n  {script}"
    )?)
}

/// Prints the step that installs and starts the member on `host`, or else all members.
pub fn print_start_step(
    folders: &EnsembleFolders,
    host: Option<&str>,
    form: OutputFormat,
) -> anyhow::Result<()> {
    let script = shell_word(&deploy_script::path(folders));
    let (machines, limit) = host.map_or(("each machine", String::new()), |host| (host, format!(" {host}")));
    Ok(explain!(
        form,
        "\nPut the program into /usr/bin on {machines}. Then install and start the server there, over ssh:\n  \
         {script} --start{limit}"
    )?)
}

/// Prints the step for the saved copy of the context, if the settings have changed the folder's.
pub fn print_context_step(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    if folders.has_written(CONTEXTS) {
        let admin = shell_word(&folders.credentials.dir);
        explain!(form, "\nThen update your context:\n  quorate setup install {admin}")?;
    }
    Ok(())
}

/// Prints what must learn of another set of members.
pub fn print_membership_steps(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    explain!(
        form,
        "\nUpdate your context:\n  quorate setup install {}",
        shell_word(&folders.credentials.dir)
    )?;
    print_deploy_step(folders, form)?;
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

pub fn print_app_steps(folders: &EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    explain!(
        form,
        "\nGive {} to the application, and create its path:",
        shell_word(&folders.credentials.bundle(app))
    )?;
    Ok(explain!(form, "  quorate tenant add {app} --writer sasl:{app} --context {}", folders.roster.name)?)
}

/// Prints the check that finds a machine which still accepts a revoked password or token.
pub fn print_revocation_check(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    // With --insecure there are no tenants, so the command would fail.
    if !folders.roster.secure {
        return Ok(());
    }
    explain!(form, "\nCheck that you have missed no machine. This must not warn of a login or a member:")?;
    standbys::print_for_both(folders, &["tenant list"], form)
}

/// Prints the steps from the start of a rotation to its finish.
pub fn print_rotation_steps(folders: &EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    let admin = &folders.credentials.dir;
    print_deploy_step(folders, form)?;
    standbys::print_copy_step(folders, &[ADMIN_FILE], form)?;
    explain!(
        form,
        "\nCheck that every member accepts the new password. Otherwise clients lose their sessions:"
    )?;
    standbys::print_for_both(folders, &["status"], form)?;
    explain!(
        form,
        "\nThen give {} to the application, and restart its instances one by one. Behind a sidecar, only replace the \
         sidecar's bundle",
        shell_word(&next_bundle(&folders.credentials, app))
    )?;
    explain!(
        form,
        "\nWait until the first command counts no connection with the old password. The second names them:"
    )?;
    standbys::print_for_both(folders, &["status", "sessions"], form)?;
    Ok(explain!(
        form,
        "\nThen finish, and install the folders again:\n  quorate setup rotate-password {} {app} --finish\n  {}",
        shell_word(admin),
        shell_word(&deploy_script::path(folders))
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
        standbys::print_for_both(folders, &["sessions"], form)?;
    } else {
        explain!(form, "\nFirst check that the status counts no connection of {app} with an old password:")?;
        standbys::print_for_both(folders, &["status", "sessions"], form)?;
    }
    print_deploy_step(folders, form)?;
    let flag = if args.abandon { "--abandon" } else { "--finish" };
    standbys::print_repeat_step("rotate-password", &format!("{app} {flag}"), form)
}
