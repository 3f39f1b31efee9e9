//! The subcommands of `quorate setup` that create an ensemble, renew it, and change its members.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};

use quorate_base::settings::{ZooCfg, escape, keys};
use quorate_tools::shell_word::shell_word;

use super::args::{NewArgs, RenewArgs, SetupArgs, SetupCommand};
use super::backups;
use super::changes;
use super::context::{CONTEXTS, install_context, select_context};
use super::credentials::{random_text, read_authority};
use super::deploy::pending::{FirstDay, JoiningRole};
use super::folders::{EnsembleFolders, Issuance};
use super::install::{OlderFolder, install_member};
use super::merge::listed;
use super::next_steps::{
    deploy_command, print_app_step, print_bundles_step, print_deploy_step, print_next_bundles, report,
};
use super::removed_machine::print_shut_out_steps;
use super::roster::{Machine, Roster};
use super::settings::{DATA_DIR, initial_settings, initial_settings_of_0_4};
use super::standbys;
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::explain;

/// Session ids have one byte for the member.
const TOO_MANY: &str = "the ids of members end at 255";

/// Runs `quorate setup`.
pub fn run(args: &SetupArgs) -> anyhow::Result<ExitCode> {
    let form = OutputFormat { json: args.json };
    match &args.command {
        SetupCommand::New(args) => create(args, form),
        SetupCommand::Install { folder, root: None, .. } if folder.join(CONTEXTS).exists() => {
            install_context(folder, form)
        }
        SetupCommand::Install { folder, root, force } => {
            let older = if *force { OlderFolder::Install } else { OlderFolder::Refuse };
            install_member(folder, root.as_deref(), older, form)?.print_next_steps(form)
        }
        SetupCommand::Service(command) => return super::agent::run(command, form),
        SetupCommand::Renew(args) => renew(EnsembleFolders::open(&args.folder)?, args, form),
        SetupCommand::Backup(args) => {
            backups::schedule::change(EnsembleFolders::open(&args.folder)?, args, form)
        }
        SetupCommand::RunBackup { root } => backups::job::run(root, form),
        SetupCommand::AddMember { folder, host, observer, joined: false } => {
            let role = if *observer { JoiningRole::Observer } else { JoiningRole::Voter };
            add_member(EnsembleFolders::open(folder)?, host, role, form)
        }
        SetupCommand::AddMember { folder, host, joined: true, .. } => {
            record_voter(EnsembleFolders::open(folder)?, host, form)
        }
        SetupCommand::RemoveMember { folder, host } => {
            remove_member(EnsembleFolders::open(folder)?, host, form)
        }
        SetupCommand::Rebuild { dir, from, authority } => {
            rebuild(EnsembleFolders::rebuild(dir, from, authority)?, from, form)
        }
        SetupCommand::AddApp { folder, name } => changes::add_app(EnsembleFolders::open(folder)?, name, form),
        SetupCommand::RemoveApp { folder, name } => {
            changes::remove_app(EnsembleFolders::open(folder)?, name, form)
        }
        SetupCommand::NewPassword { folder, user } => {
            changes::replace_password(EnsembleFolders::open(folder)?, user, form)
        }
        SetupCommand::RotatePassword(args) => {
            changes::rotate_password(EnsembleFolders::open(&args.folder)?, args, form)
        }
        SetupCommand::Set(args) => changes::set(EnsembleFolders::open(&args.folder)?, args, form),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn create(args: &NewArgs, form: OutputFormat) -> anyhow::Result<()> {
    let name = std::path::absolute(&args.dir)?.file_name().unwrap_or_default().to_string_lossy().into_owned();
    ensure!(
        !args.hosts.iter().any(|host| is_same_series(&args.dir.to_string_lossy(), host)),
        "{name} looks like a machine; name the ensemble first, as in `quorate setup new prod {name} {}`, or write ./{name}",
        args.hosts.join(" ")
    );
    crate::commands::context::parse_name(&name)
        .map_err(|error| anyhow!("the directory {name:?} cannot name a context: {error}"))?;
    let count = u8::try_from(args.hosts.len()).ok().context(TOO_MANY)?;
    let members =
        (1..=count).zip(&args.hosts).map(|(id, host)| Machine { id, host: host.clone(), joined: true });
    let roster = Roster {
        name,
        id: random_text(),
        secure: !args.insecure,
        last_member_id: count,
        members: members.collect(),
        counter: 0,
        stamps: Vec::new(),
        removed_apps: BTreeSet::new(),
        memory: args.memory.clone(),
        names: args.name.iter().cloned().collect(),
        backup: None,
    };
    ensure!(
        !args.log_dir.as_ref().is_some_and(|dir| {
            Path::new(DATA_DIR).starts_with(dir)
                || Path::new(dir).starts_with(Path::new(DATA_DIR).join("version-2"))
        }),
        "--log-dir needs a directory of its own; without it, the logs are in {DATA_DIR}"
    );

    let mut folders = EnsembleFolders::create(&args.dir, roster, &args.authority)?;
    if let Some(dir) = &args.log_dir {
        folders
            .settings
            .copy_from(ZooCfg::default().add(keys::DATA_LOG_DIR, escape(dir)), keys::DATA_LOG_DIR.name);
    }
    args.app.iter().try_for_each(|app| folders.credentials.add_app(app))?;
    folders.write_with_job(Issuance::All, |jobs| {
        jobs.first_day = FirstDay::Ahead;
        jobs.tenants.extend(args.app.iter().cloned());
    })?;
    report(&folders, &args.app, form)?;

    if count % 2 == 0 {
        eprintln!("warning: {count} voters tolerate no more failures than {}; use an odd number", count - 1);
    }
    if args.insecure {
        eprintln!("warning: anyone who reaches these machines can read and change all data");
    }
    let admin = shell_word(&folders.credentials.dir);
    explain!(form, "wrote the ensemble {} on {}", folders.roster.name, folders.roster.connect_string())?;
    match select_context(&folders.credentials.dir) {
        Ok((name, _)) => drop(crate::commands::context::explain_current(&name, form)?),
        Err(error) => explain!(form, "the context is not selected: {error:#}")?,
    }
    explain!(form, "\nKeep {admin} private, and back it up after the deployment.")?;
    if args.memory.is_none() {
        let offer = "To refuse writes before the tree outgrows the machines, give the members a memory limit";
        explain!(form, "\n{offer}:\n  quorate setup set {admin} --memory 2G")?;
    }
    explain!(form, "\nInstall and start the members, over ssh:\n  {}", deploy_command(&folders))?;
    args.app.iter().try_for_each(|app| print_app_step(&folders, app, form))
}

/// Returns whether two names differ only in their numbers, as `zk1` and `zk2` do.
fn is_same_series(one: &str, other: &str) -> bool {
    let stem = |name: &str| name.replace(char::is_numeric, "");
    one != other && one.contains(char::is_numeric) && stem(one) == stem(other)
}

fn renew(mut folders: EnsembleFolders, args: &RenewArgs, form: OutputFormat) -> anyhow::Result<()> {
    let roster = &mut folders.roster;
    ensure!(roster.secure || args.name.is_empty(), "an ensemble with --insecure has no certificates");
    for name in &args.remove_name {
        if !roster.names.remove(name) {
            eprintln!("warning: {name} is not among the further names");
        }
    }
    roster.names.extend(args.name.iter().cloned());

    let mut are_bundles_valid = true;
    if let Some(authority) = read_authority(&args.authority, roster)? {
        folders.check_settings(&[])?;
        are_bundles_valid = folders.credentials.replace_authority(&authority)?;
    }
    folders.write(Issuance::All)?;
    report(&folders, &[], form)?;
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: an ensemble with --insecure has no certificates")?);
    }

    match folders.roster.secure {
        true if !are_bundles_valid => {
            explain!(
                form,
                "wrote new certificates; the members need no restart\n\nThe CA is new. First give each application its \
                 bundle from {}/apps, which trusts the old and the new one, and restart it.",
                shell_word(&folders.credentials.dir)
            )?;
            print_next_bundles(&folders, form)?;
            standbys::print_copy_step(&folders, &["ca.crt", "ca.key"], form)?;
        }
        true => explain!(
            form,
            "wrote new certificates; the members need no restart, and applications keep their bundles"
        )?,
        false => explain!(form, "updated the folders; an ensemble with --insecure has no certificates")?,
    }
    print_deploy_step(&folders, form)
}

fn rebuild(mut folders: EnsembleFolders, from: &Path, form: OutputFormat) -> anyhow::Result<()> {
    folders.write(Issuance::All)?;
    report(&folders, &[], form)?;

    let admin = shell_word(&folders.credentials.dir);
    explain!(
        form,
        "wrote {admin} with the passwords and settings of that member; keep it private, and back it up"
    )?;

    // A setting that some release began with is no edit of that member.
    let differences = |initial| folders.settings.differences(&initial);
    let changed = &differences(initial_settings(&folders.roster))
        & &differences(initial_settings_of_0_4(&folders.roster));
    if !changed.is_empty() {
        explain!(
            form,
            "\nCheck in {admin}/zoo.cfg that these settings are for all members: {}",
            listed(&changed)
        )?;
    }
    explain!(form, "\nSelect its context:\n  quorate setup install {admin}")?;
    if folders.roster.secure && folders.credentials.is_trusted_by(&from.join("ca.crt"))? {
        explain!(form, "\nThe members' authority is new. Applications keep their bundles.")?;
        standbys::print_copy_step(&folders, &["members-ca.crt", "members-ca.key"], form)?;
    } else if folders.roster.secure {
        explain!(
            form,
            "\nThe authorities are new. First give each application its bundle from {admin}/apps, which trusts the old \
             and the new one, and restart it."
        )?;
        print_next_bundles(&folders, form)?;
        standbys::print_copy_step(&folders, &["ca.crt", "ca.key", "members-ca.crt", "members-ca.key"], form)?;
        explain!(form, "Their applications, too, need the new bundles before you install")?;
    }
    print_deploy_step(&folders, form)
}

fn add_member(
    mut folders: EnsembleFolders,
    host: &str,
    role: JoiningRole,
    form: OutputFormat,
) -> anyhow::Result<()> {
    let roster = &mut folders.roster;
    let member = match roster.members.iter().find(|member| member.host == host) {
        Some(member) => member.clone(),
        None => {
            let id = roster.last_member_id.checked_add(1).context(TOO_MANY)?;
            roster.last_member_id = id;
            roster.members.push_mut(Machine { id, host: host.to_owned(), joined: false }).clone()
        }
    };

    // This also gives an observer its vote.
    let joining = (!member.joined).then_some((member.id, role));
    folders.write_with_job(Issuance::Missing, |jobs| jobs.joining.extend(joining))?;
    report(&folders, &[], form)?;
    if !folders.has_changed() {
        let rest = if member.joined {
            "; to replace its machine, deploy with --start"
        } else {
            ", and has yet to join"
        };
        return Ok(explain!(form, "nothing was changed: {host} is already member {}{rest}", member.id)?);
    }
    if member.joined {
        explain!(form, "updated the folders; {host} is already member {}", member.id)?;
        return print_deploy_step(&folders, form);
    }

    explain!(form, "wrote the folder of member {}", member.id)?;
    let vote = if role == JoiningRole::Voter { ", and give it a vote" } else { " as an observer" };
    Ok(explain!(form, "\nStart it{vote}:\n  {} --start", deploy_command(&folders))?)
}

fn record_voter(mut folders: EnsembleFolders, host: &str, form: OutputFormat) -> anyhow::Result<()> {
    let member = folders.roster.members.iter_mut().find(|member| member.host == host);
    let member = member.with_context(|| format!("{host} is not a member; first add it without --joined"))?;
    member.joined = true;
    let id = member.id;
    folders.write_with_job(Issuance::Missing, |jobs| _ = jobs.joining.remove(&id))?;
    report(&folders, &[], form)?;
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: all folders already list {host} as a voter")?);
    }

    explain!(
        form,
        "all folders list {host} as a voter; install them only if `quorate member list` shows it as one"
    )?;
    print_deploy_step(&folders, form)?;
    print_bundles_step(&folders, form)
}

fn remove_member(mut folders: EnsembleFolders, host: &str, form: OutputFormat) -> anyhow::Result<()> {
    let members = &mut folders.roster.members;
    let place = members.iter().position(|member| member.host == host);
    let id = place.map(|place| members.remove(place).id).or_else(|| folders.former_id(host));
    let id = id.with_context(|| format!("{host} is not a member"))?;
    let member = Machine { id, host: host.to_owned(), joined: false };
    folders.removed_members.insert(host.to_owned(), id);
    folders.write_with_job(Issuance::Missing, |jobs| {
        jobs.joining.remove(&id);
        jobs.leaving.extend(place.map(|_| (id, host.to_owned())));
    })?;
    report(&folders, &[], form)?;
    if !folders.has_changed() {
        return Ok(explain!(form, "nothing was changed: {host} is already removed")?);
    }

    explain!(form, "no folder lists {host} any more")?;
    explain!(form, "\nRemove it from the ensemble, and stop it:\n  {}", deploy_command(&folders))?;
    print_bundles_step(&folders, form)?;
    print_shut_out_steps(&folders, &member, form)
}
