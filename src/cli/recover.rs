//! `quorate recover`: continues with one disk after an ensemble has lost its quorum for good.
//!
//! Invariants:
//! * nothing changes unless every named disk was read.
//!
//! See also: the procedure (`admin::recovery`), the files (`admin::member_disk`).

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_admin::admin_port::Login;
use quorate_admin::recovery::Mode;
use quorate_admin::recovery::procedure::recover;
use quorate_server::recovery::read_member;

use super::output::Terminal;
use super::status::block_on;
use super::transport::{AdminPorts, TlsArgs, parse_ports};

/// Arguments of `quorate recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Shows what each disk holds and which writes may be missing, and asks for a confirmation. Then the member with the latest data
is the only voter, and the others start with empty disks. No file is deleted.

If that disk is damaged or has a wrong tree, what is usable of it is accepted as a new history. This also works for a
standalone server, and without reconfigEnabled=true: the membership then stays as it is.

Examples:
  quorate recover /etc/zookeeper/zoo.cfg
  quorate recover /etc/zookeeper/zoo.cfg --admin zk2:8080      another member still runs")]
pub struct RecoverArgs {
    /// Configuration files of the stopped members whose disks are on this machine.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Admin ports of the members that still run.
    #[arg(long, value_name = "HOST:PORT,…", value_parser = parse_ports)]
    admin: Option<AdminPorts>,
    /// Only show the disks.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Runs `quorate recover`.
pub fn run(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let stopped = args.files.iter().map(|file| read_member(file)).collect::<Result<Vec<_>, _>>()?;
    let mut running = Vec::new();
    for port in args.admin.iter().flatten() {
        running.push(block_on(port.with(&args.tls.read()?, &Login::ByAddress).running_member())??);
    }

    let mode = if args.dry_run { Mode::DryRun } else { Mode::Recover };
    recover(&stopped, &running, mode, &Terminal::Full)?;
    Ok(ExitCode::SUCCESS)
}
