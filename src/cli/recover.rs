//! `quorate recover`: continues with one disk after an ensemble has lost its quorum for good.
//!
//! In: configuration files of stopped members, admin ports of running ones, a typed confirmation. Out: changed disks.
//!
//! Invariants:
//! * nothing changes unless every named disk was read, the latest one is on this machine, and the user has confirmed it.
//!
//! See also: the choice (`base::recovery`), the files (`server::recovery`).

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};

use super::admin_client::{AdminPort, AdminPorts, parse_ports};
use super::output::say;
use super::status::block_on;
use super::transport::TlsArgs;
use quorate_base::recovery::{DiskEvidence, choose, describe, next_epoch, possible_loss};
use quorate_base::{EnsembleConfig, Epoch, ServerId, Zxid};
use quorate_server::recovery::StoppedMember;

/// Arguments of `quorate recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Shows what each disk holds and which writes may be missing, and asks for a confirmation. Then the member with the latest data
is the only voter, and the others start with empty disks. No file is deleted.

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
    let stopped = args.files.iter().map(|file| StoppedMember::read(file)).collect::<Result<Vec<_>, _>>()?;
    let mut disks: Vec<DiskEvidence> = stopped.iter().map(|member| member.disk.clone()).collect();
    let mut highest = stopped.iter().map(|member| member.accepted).max().unwrap_or_default();
    for port in args.admin.iter().flatten() {
        let (disk, accepted) = block_on(running(port.clone().with(args.tls.read()?)))??;
        disks.push(disk);
        highest = highest.max(accepted);
    }
    say!("{}", describe(&disks))?;
    let best = choose(&disks).map_err(|reason| anyhow!("not recovered: {reason}"))?;
    say!("{}", possible_loss(&disks, best, Zxid::ZERO))?;
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    let id = best.id;
    let kept = stopped.iter().zip(&args.files).find(|(member, _)| member.disk.id == id);
    let (kept, file) = kept
        .with_context(|| format!("not recovered: stop server {id}, and run this command on its machine"))?;
    let (file, lines) = (file.display(), kept.missing_lines.join(" and "));
    ensure!(
        lines.is_empty(),
        "not recovered: one voter needs {lines}; add that to {file}, and to the other members"
    );
    say!(
        "Server {id} becomes the only voter. Keep the lost members stopped until it runs: together they could elect a leader.\n\
         To continue, type its id:"
    )?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("read the confirmation")?;
    ensure!(answer.trim() == id.to_string(), "not recovered: the confirmation is not {id}");

    let epoch = next_epoch(highest);
    let members = kept.keep(epoch)?;
    say!("server {id} continues in epoch {epoch}; its old files are kept in version-2, as replaced-N.*")?;
    for other in stopped.iter().filter(|member| member.disk.id != id) {
        other.retire()?;
        say!("the data of server {} is set aside in {}/stale-*", other.disk.id, other.disk.place)?;
    }
    say!("{}", next_steps(&members, id, &file.to_string()))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the disk of a running member, and the highest epoch that it has accepted.
async fn running(port: AdminPort) -> anyhow::Result<(DiskEvidence, Epoch)> {
    let report = port.member_report().await?;
    let epoch = |field: &str| Some(Epoch(u32::try_from(report[field].as_u64()?).ok()?));
    let read = || {
        let last = u64::from_str_radix(report["lastZxid"].as_str()?.strip_prefix("0x")?, 16).ok()?;
        let disk = DiskEvidence {
            id: ServerId(report["id"].as_i64()?),
            place: port.host.clone(),
            is_complete: report["disk"]["complete"].as_bool()?,
            has_leader: report["serving"].as_bool()?,
            epoch: epoch("epoch")?,
            last: Zxid(last.cast_signed()),
            time: report["lastTxnTime"].as_str().filter(|time| !time.is_empty()).map(str::to_owned),
            members: EnsembleConfig::parse(report["config"]["content"].as_str()?).ok()?,
        };
        Some((disk, epoch("acceptedEpoch")?))
    };
    read().with_context(|| {
        format!("{} does not report its disk: stop it, and name its configuration file", port.host)
    })
}

fn next_steps(members: &EnsembleConfig, kept: ServerId, file: &str) -> String {
    let mut voters = members.clone();
    voters.members.retain(|id, _| *id != kept);
    let lines = voters.lines().join(",").replace(":observer", ":participant");
    format!(
        "\n1. Start it:\n\n     quorate server {file}\n\n\
         2. Start the other members, on new machines if need be. They observe, and get its data.\n\n\
         3. Give them their votes, in `quorate shell` as the user super:\n\n     reconfig -add '{lines}'"
    )
}
