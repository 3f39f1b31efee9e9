//! The subcommands of `quorate setup`, and the next steps that each prints.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;

use super::args::{NewArgs, SetupArgs, SetupCommand};
use super::context::{CONTEXTS, install_context};
use super::credentials::random_text;
use super::folders::{EnsembleFolders, Issuance};
use super::install::{START, install_member};
use super::roster::{Machine, Roster};
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::{explain, print_result};

/// Session ids have one byte for the member.
const TOO_MANY: &str = "the ids of members end at 255";

/// Runs `quorate setup`.
pub fn run(args: &SetupArgs) -> anyhow::Result<ExitCode> {
    let form = OutputFormat { json: args.json };
    match &args.command {
        SetupCommand::New(args) => create(args, form),
        SetupCommand::Install { folder, root: None } if folder.join(CONTEXTS).exists() => {
            install_context(folder, form)
        }
        SetupCommand::Install { folder, root } => install_member(folder, root.as_deref(), form),
        SetupCommand::Renew { folder } => renew(&EnsembleFolders::open(folder)?, form),
        SetupCommand::AddMember { folder, host, joined: false } => {
            add_member(EnsembleFolders::open(folder)?, host, form)
        }
        SetupCommand::AddMember { folder, host, joined: true } => {
            record_voter(EnsembleFolders::open(folder)?, host, form)
        }
        SetupCommand::AddApp { folder, name } => add_app(&EnsembleFolders::open(folder)?, name, form),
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
        id: random_text()?,
        secure: !args.insecure,
        last_member_id: count,
        members: members.collect(),
    };

    let folders = EnsembleFolders::create(&args.dir, roster)?;
    args.app.iter().try_for_each(|app| folders.credentials.add_app(app))?;
    folders.write(Issuance::All)?;
    report(&folders, &args.app, form)?;

    if count % 2 == 0 {
        eprintln!("warning: {count} voters tolerate no more failures than {}; use an odd number", count - 1);
    }
    if args.insecure {
        eprintln!("warning: anyone who reaches these machines can read and change all data");
    }
    let admin = shell_word(&folders.credentials.dir);
    explain!(form, "wrote the ensemble {} on {}", folders.roster.name, folders.roster.connect_string())?;
    explain!(
        form,
        "\nKeep {admin} private, and back it up. Select its context:\n  quorate setup install {admin}"
    )?;
    print_copies(&folders, &folders.roster.members, form)?;
    explain!(form, "\nStart the server on each machine:\n  {START}")?;
    args.app.iter().try_for_each(|app| print_app_steps(&folders, app, form))
}

/// Returns whether two names differ only in their numbers, as `zk1` and `zk2` do.
fn is_same_series(one: &str, other: &str) -> bool {
    let stem = |name: &str| name.replace(char::is_numeric, "");
    one != other && one.contains(char::is_numeric) && stem(one) == stem(other)
}

fn renew(folders: &EnsembleFolders, form: OutputFormat) -> anyhow::Result<()> {
    folders.write(Issuance::All)?;
    report(folders, &[], form)?;
    match folders.roster.secure {
        true => explain!(
            form,
            "wrote new certificates; the members need no restart, and applications keep their bundles"
        )?,
        false => explain!(form, "updated the folders; an ensemble with --insecure has no certificates")?,
    }
    print_copies(folders, &folders.roster.members, form)
}

fn add_member(mut folders: EnsembleFolders, host: &str, form: OutputFormat) -> anyhow::Result<()> {
    let roster = &mut folders.roster;
    let member = match roster.members.iter().find(|member| member.host == host) {
        Some(member) => member.clone(),
        None => {
            let id = roster.last_member_id.checked_add(1).context(TOO_MANY)?;
            roster.last_member_id = id;
            roster.members.push_mut(Machine { id, host: host.to_owned(), joined: false }).clone()
        }
    };
    ensure!(
        !member.joined,
        "{host} is already member {}; to replace its machine, install its folder",
        member.id
    );
    folders.write(Issuance::Missing)?;
    report(&folders, &[], form)?;

    // The members accept the new certificate only once the membership has its name.
    let reconfig = |member: &Machine| {
        let roster = &folders.roster;
        format!("quorate shell --context {} reconfig -add '{}'", roster.name, roster.server_line(member))
    };
    explain!(
        form,
        "wrote the folder of member {}\n\nAdmit it as an observer:\n  {}",
        member.id,
        reconfig(&member)
    )?;
    print_copies(&folders, std::slice::from_ref(&member), form)?;
    explain!(form, "\nStart the server on {host}:\n  {START}")?;
    explain!(form, "\nWhen `quorate status` shows it with LAG 0, give it a vote, and record that:")?;
    explain!(form, "  {}", reconfig(&Machine { joined: true, ..member }))?;
    Ok(explain!(form, "  quorate setup add-member {} {host} --joined", shell_word(&folders.credentials.dir))?)
}

fn record_voter(mut folders: EnsembleFolders, host: &str, form: OutputFormat) -> anyhow::Result<()> {
    let member = folders.roster.members.iter_mut().find(|member| member.host == host);
    member.with_context(|| format!("{host} is not a member; first add it without --joined"))?.joined = true;
    folders.write(Issuance::Missing)?;
    report(&folders, &[], form)?;

    explain!(
        form,
        "all folders list {host} as a voter; install them only if `quorate status` shows it as one"
    )?;
    explain!(
        form,
        "\nUpdate your context:\n  quorate setup install {}",
        shell_word(&folders.credentials.dir)
    )?;
    print_copies(&folders, &folders.roster.members, form)
}

fn add_app(folders: &EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    ensure!(
        folders.roster.secure,
        "an ensemble with --insecure has no logins; applications connect to {}",
        folders.roster.connect_string()
    );
    let verb = if folders.credentials.bundle(app).join("password").exists() { "kept" } else { "wrote" };
    folders.credentials.add_app(app)?;
    folders.write(Issuance::Missing)?;
    report(folders, &[app.to_owned()], form)?;

    explain!(form, "{verb} the login of {app}; the members need no restart")?;
    print_copies(folders, &folders.roster.members, form)?;
    print_app_steps(folders, app, form)
}

/// Prints the folders that were written, with the bundles of `apps`, if `--json` asks for it.
fn report(folders: &EnsembleFolders, apps: &[String], form: OutputFormat) -> anyhow::Result<()> {
    let (roster, credentials) = (&folders.roster, &folders.credentials);
    let members = roster.members.iter().map(|member| {
        let folder = folders.folder(member);
        json!({"id": member.id, "host": member.host, "voter": member.joined, "folder": folder.to_string_lossy()})
    });
    let apps =
        apps.iter().map(|app| json!({"name": app, "folder": credentials.bundle(app).to_string_lossy()}));
    let result = json!({
        "ensemble": roster.name,
        "servers": roster.connect_string(),
        "adminFolder": credentials.dir.to_string_lossy(),
        "members": Vec::from_iter(members),
        "apps": Vec::from_iter(apps),
    });
    Ok(print_result(form, &result)?)
}

fn print_copies(folders: &EnsembleFolders, members: &[Machine], form: OutputFormat) -> anyhow::Result<()> {
    for member in members {
        let (folder, host) = (shell_word(&folders.folder(member)), &member.host);
        explain!(form, "\nCopy {folder} to {host}, and run there:\n  sudo quorate setup install {host}")?;
    }
    Ok(())
}

fn print_app_steps(folders: &EnsembleFolders, app: &str, form: OutputFormat) -> anyhow::Result<()> {
    explain!(
        form,
        "\nGive {} to the application, and create its path:",
        shell_word(&folders.credentials.bundle(app))
    )?;
    Ok(explain!(form, "  quorate tenant add {app} --writer sasl:{app} --context {}", folders.roster.name)?)
}

/// Returns a path as one word of a shell's command.
pub fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "/._-:".contains(letter));
    if is_plain { text.into_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
