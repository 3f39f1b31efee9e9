//! The arguments of `quorate deploy`.

use std::path::PathBuf;
use std::time::Duration;

use crate::arguments::time::parse_duration;
use crate::commands::data_dirs::OutputFormat;
use crate::commands::setup::args::parse_host;
use crate::terminal::confirm::ConfirmArgs;

const NOTES: &str = "\
Checks all machines over ssh and sudo, prints a plan, and changes one member at a time. A member through which
a client can no longer write gets its previous files and program back. After an interruption, run it again.
Put users, ports and keys into ~/.ssh/config.

Examples:
  quorate deploy                                     after any command of `quorate setup`
  quorate deploy --start                             also starts new and stopped members
  quorate deploy --upgrade                           installs this program on the machines
  quorate deploy --upgrade ./quorate-0.6.0           goes back to another one
  quorate deploy --restore tree.gz --start";

/// Arguments of `quorate deploy`.
#[derive(Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct DeployArgs {
    /// Change only these members [default: all].
    #[arg(value_name = "HOST", value_parser = parse_host, conflicts_with_all = ["skip", "restore"])]
    pub hosts: Vec<String>,
    /// Start new and stopped members. The first deployment does so anyway.
    #[arg(long)]
    pub start: bool,
    /// Replace the installed program, by default with this one. Saves a backup first.
    #[arg(long, value_name = "PROGRAM", conflicts_with = "restore")]
    pub upgrade: Option<Option<PathBuf>>,
    /// Save no backup before the upgrade, as when the tree is too large for this machine.
    #[arg(long, requires = "upgrade")]
    pub no_backup: bool,
    /// Another build, for machines on which this program does not run. May be repeated.
    #[arg(long, value_name = "FILE")]
    pub program: Vec<PathBuf>,
    /// Replace all data with this backup, or the newest one in this directory or bucket. Ends all sessions.
    #[arg(long, value_name = "BACKUP", conflicts_with = "skip")]
    pub restore: Option<PathBuf>,
    /// Leave out a machine that is down. No member that serves is then restarted. May be repeated.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    pub skip: Vec<String>,
    /// Keep a change although it raises the warning with this code. May be repeated.
    #[arg(long, value_name = "CODE")]
    pub accept: Vec<String>,
    /// How long a restarted member must keep its leader.
    #[arg(long, value_name = "DURATION", env = "QUORATE_DEPLOY_SETTLE", default_value = "20s", value_parser = parse_duration)]
    pub settle: Duration,
    /// The administrator's folder [default: that of the current context].
    #[arg(long, value_name = "DIR")]
    pub folder: Option<PathBuf>,
    /// Take the folder of this context.
    #[arg(id = "folder_context", long = "context", value_name = "NAME", conflicts_with = "folder")]
    pub context: Option<String>,
    /// Change no membership and no tenant, and start nothing without --start, as `admin/deploy` does.
    #[arg(long)]
    pub machines_only: bool,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub form: OutputFormat,
}
