//! The subcommands of `quorate setup` that change logins and settings.

use anyhow::{bail, ensure};
use quorate_base::settings::{self, ZooCfg, escape, keys};
use quorate_tools::shell_word::shell_word;

use super::args::{RotateArgs, SetArgs};
use super::credentials::{logins_in, random_text, remove_bundle};
use super::folders::{CONFIG, EnsembleFolders, Issuance};
use super::merge::without_members;
use super::next_steps::{
    print_app_step, print_deploy_step, print_rotation_end, print_rotation_steps, report,
};
use super::standbys;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

pub fn add_app(mut folders: EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    ensure!(
        folders.roster.secure,
        "an ensemble with --insecure has no logins; applications connect to {}",
        folders.roster.connect_string()
    );

    folders.check_settings(&[])?;

    // An interrupted removal may have left the old password.
    if folders.roster.removed_apps.remove(app) {
        remove_bundle(&folders.credentials.bundle(app))?;
    }
    let verb = if folders.credentials.has_app(app) { "kept" } else { "wrote" };
    if !folders.credentials.has_app(app) {
        folders.change_jobs(|jobs| _ = jobs.tenants.insert(app.to_owned()))?;
    }
    folders.credentials.add_app(app)?;
    folders.write(Issuance::Missing)?;
    report(&folders, &[app.to_owned()], form)?;
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: {app} already has a login")?);
    }

    explain!(form, "{verb} the login of {app}; the members need no restart")?;
    print_deploy_step(&folders, form)?;
    print_app_step(&folders, app, form)
}

pub fn remove_app(mut folders: EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    if !folders.roster.removed_apps.contains(app) {
        check_known(&folders, app)?;
    }
    folders.roster.removed_apps.insert(app.to_owned());
    folders.write(Issuance::Missing)?;
    report(&folders, &[], form)?;
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: the login of {app} is already removed")?);
    }

    explain!(form, "removed the login of {app}; each member closes its connections once it has its folder")?;
    print_deploy_step(&folders, form)?;
    standbys::print_repeat_step("remove-app", app, form)?;
    Ok(explain!(
        form,
        "\nIts data stays behind its fence. To delete that, too:\n  quorate tenant remove {app} --delete-data --context {}",
        folders.roster.name
    )?)
}

pub fn replace_password(mut folders: EnsembleFolders, user: &str, form: OutputFormat) -> anyhow::Result<()> {
    let app = (user != "super").then(|| user.to_owned());
    app.iter().try_for_each(|app| check_known(&folders, app))?;
    folders.check_settings(&[])?;
    match &app {
        Some(app) => folders.credentials.set_password(app, &random_text())?,
        None => folders.credentials.replace_admin_secrets()?,
    }
    folders.write(Issuance::Missing)?;
    report(&folders, app.as_slice(), form)?;

    explain!(form, "wrote a new password for {user}; each member accepts only that once it has its folder")?;
    print_deploy_step(&folders, form)?;
    let secrets: &[&str] = if app.is_some() { &["apps"] } else { &["super-password", "token"] };
    standbys::print_copy_step(&folders, secrets, form)?;

    if let Some(app) = app {
        let bundle = shell_word(&folders.credentials.bundle(&app));
        return Ok(explain!(form, "\nGive {bundle} to the application, and restart it")?);
    }
    Ok(explain!(
        form,
        "\nThe admin token is new, too. Your context needs no change; update any copy of {}, as for backups",
        shell_word(&folders.credentials.dir.join("auth"))
    )?)
}

/// Starts, finishes or abandons a rotation. Each of these writes all folders, which completes an interrupted run.
pub fn rotate_password(
    mut folders: EnsembleFolders,
    args: &RotateArgs,
    form: OutputFormat,
) -> anyhow::Result<()> {
    let app = &args.name;
    check_known(&folders, app)?;
    ensure!(
        folders.credentials.has_app(app),
        "{} is missing; put it back, or run `quorate setup new-password`",
        folders.credentials.bundle(app).display()
    );
    folders.check_settings(&[])?;

    let present = folders.credentials.password(app)?;
    let next = folders.rotations.next_of(app, &present).map(str::to_owned);
    if args.finish {
        if let Some(next) = &next {
            folders.change_jobs(|jobs| jobs.finish_rotation(app, next))?;
            folders.credentials.set_password(app, next)?;
        }
    } else if args.abandon {
        folders.rotations.remove(app);
    } else {
        folders.rotations.start(app, &present);
    }
    folders.write(Issuance::Missing)?;
    report(&folders, std::slice::from_ref(app), form)?;
    if !folders.has_changed() {
        let outcome = if next.is_some() { "kept a new password for" } else { "found no rotation of" };
        return Ok(explain!(form, "nothing was changed: {outcome} {app}")?);
    }

    let outcome = match (args.finish || args.abandon, next) {
        (false, next) => {
            let verb = if next.is_some() { "kept" } else { "wrote" };
            explain!(
                form,
                "{verb} a new password for {app}; each member accepts both once it has its folder"
            )?;
            return print_rotation_steps(&folders, app, form);
        }
        (true, Some(_)) if args.finish => "finished the rotation",
        (true, Some(_)) => "abandoned the rotation",
        (true, None) => "found no rotation",
    };
    let bundle = shell_word(&folders.credentials.bundle(app));
    explain!(
        form,
        "{outcome} of {app}; each member accepts only the password in {bundle} once it has its folder"
    )?;
    print_rotation_end(&folders, args, form)
}

/// Fails unless an application has a bundle, or a login in a machine's folder.
fn check_known(folders: &EnsembleFolders, app: &str) -> anyhow::Result<()> {
    let mut is_known = folders.credentials.has_app(app);
    for member in &folders.roster.members {
        is_known |= logins_in(&folders.folder(member))?.iter().any(|name| name == app);
    }
    let apps = folders.credentials.dir.join("apps");
    ensure!(
        is_known && !folders.roster.removed_apps.contains(app),
        "there is no application {app} in {}",
        apps.display()
    );
    Ok(())
}

pub fn set(mut folders: EnsembleFolders, args: &SetArgs, form: OutputFormat) -> anyhow::Result<()> {
    let (before, mut given) = (folders.settings.clone(), ZooCfg::default());
    for (key, value) in &args.settings {
        given.add(key, escape(value));
        ensure!(given.value(key) == Some(value), "{key:?} is not a key");
        if folders.settings.value(key) != Some(value) {
            folders.settings.copy_from(&given, key);
        }
    }
    for key in &args.unset {
        ensure!(
            before.value(key).is_some() || settings::support(key).is_some(),
            "{key} is not set in {}, and is no known key",
            folders.credentials.dir.join(CONFIG).display()
        );
        folders.settings.copy_from(&ZooCfg::default(), key);
    }
    folders.roster.memory = args.memory.clone().or(folders.roster.memory);
    check_settings(&mut folders, &before, args)?;

    folders.write(Issuance::Missing)?;
    report(&folders, &[], form)?;
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: these are already the settings of the ensemble")?);
    }

    explain!(form, "changed all folders")?;
    print_deploy_step(&folders, form)
}

/// Fails unless a member could start with the changed settings, and with its data.
fn check_settings(folders: &mut EnsembleFolders, before: &ZooCfg, args: &SetArgs) -> anyhow::Result<()> {
    let settings = &folders.settings;
    ensure!(
        without_members(settings) == *settings,
        "change the members with `quorate setup add-member` and `remove-member`"
    );
    ensure!(
        settings.value(keys::PEER_TYPE).is_none(),
        "the server lines decide the roles, not {}",
        keys::PEER_TYPE
    );
    if let Some(key) =
        [keys::DATA_DIR, keys::DATA_LOG_DIR].iter().find(|key| settings.value(key) != before.value(key))
    {
        bail!(
            "with another {key}, all members would start without their data; move that on one machine at a time, and edit its zoo.cfg"
        );
    }

    let is_of_quorum = |key: &String| keys::GROUP.matches(key) || keys::WEIGHT.matches(key);
    let changes_quorum = settings.differences(before).iter().any(is_of_quorum);
    folders.check_settings(&args.settings)?;
    if changes_quorum {
        eprintln!(
            "warning: group.N and weight.N count only at the first start of an ensemble; after that, it keeps its stored \
             membership, which only `quorate reconfig` changes"
        );
    }
    Ok(())
}
