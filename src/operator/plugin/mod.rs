//! `kubectl quorate`: shows and changes ensembles.
//!
//! Invariants:
//! * commands change only the resource, and the operator applies the change. The exceptions are a leadership transfer and a
//!   promotion, which are commands to members, a backup, which is a Job, the copy of a backup to the members, the replacement
//!   of a PVC, and the commands that run as clients on this machine (`local_command`);
//! * a command that decides by the status checks that it is fresh (`freshness`), and every wait shows its progress (`wait`);
//! * secrets are never printed.
//!
//! See also: how the operator applies a change (`plan`), the layout of tables (`tables`).

mod access;
mod args;
mod backup;
mod cluster;
mod confirm;
mod forward;
mod freshness;
mod job;
mod local_command;
mod output;
mod promote;
mod recover;
mod replace_volume;
mod restore;
mod status;
mod support_bundle;
mod tables;
mod target;
mod wait;

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use anyhow::Context as _;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

pub use access::{Access, Credentials, GivenCredentials, SessionUser};
pub use args::PluginArgs;
use args::{Command, RolloutCommand, SnapshotCommand, TenantCommand};
use cluster::Cluster;
use local_command::LocalCommand;
use output::Output;
pub use target::Target;

pub type Print = dyn Fn(&str) -> anyhow::Result<()>;

/// Runs a command of the plugin.
pub fn run(mut args: PluginArgs, print: &Print) -> anyhow::Result<ExitCode> {
    normalize_no_proxy().context("cannot restart without the empty entries of NO_PROXY")?;
    args.take_trailing_flags();
    args.forward_json();

    block_on(async {
        let cluster = Cluster::find(args.namespace, args.context).await?;
        perform(&cluster, args.command, Output { stdout: print, is_json: args.json }).await
    })
}

fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(work)
}

/// Replaces this process if `NO_PROXY` has empty entries, as after `NO_PROXY=$NO_PROXY,host`. kubectl ignores them, but kube
/// refuses to load the kubeconfig, and changing the environment in place is unsafe.
pub fn normalize_no_proxy() -> std::io::Result<()> {
    for name in ["NO_PROXY", "no_proxy"] {
        let list = env::var(name).unwrap_or_default();
        let normal = list.split(',').filter(|entry| !entry.trim().is_empty()).collect::<Vec<_>>().join(",");
        if normal != list {
            let (mut program, mut words) = (std::process::Command::new(env::current_exe()?), env::args_os());
            return Err(program.arg0(words.next().unwrap_or_default()).args(words).env(name, normal).exec());
        }
    }
    Ok(())
}

async fn perform(cluster: &Cluster, command: Command, output: Output<'_>) -> anyhow::Result<ExitCode> {
    let print = output.text();
    match command {
        Command::Status { name: None, all_namespaces, form } => {
            status::list(cluster, (!all_namespaces).then_some(&cluster.namespace), &form, output.stdout)
                .await?;
        }
        Command::Status { name: Some(name), form, .. } => {
            status::show(cluster, &name, &form, output.stdout, tables::ensemble, |status| status).await?;
        }
        Command::Members { name, form } => {
            status::show(cluster, &name, &form, output.stdout, tables::members, |mut status| {
                status["members"].take()
            })
            .await?;
        }
        Command::Rollout(command) => perform_rollout(cluster, command, output).await?,
        Command::Transfer { name, to } => {
            let leader = cluster.transfer(&name, to.as_deref()).await?;
            output.result(&json!({"ensemble": name, "previousLeader": leader}))?;
            print(&format!("{name}: {leader} has transferred leadership\n"))?;
        }
        Command::Promote { name, flags } => return promote::run(cluster, &name, &flags, print).await,
        Command::Backup { name } => backup::take(cluster, &name, output).await?,
        Command::Restore(args) => restore::run(cluster, &args, output).await?,
        Command::Recover { name, flags } => recover::run(cluster, &name, flags, output).await?,
        Command::ReplaceVolume { name, pod, flags } => {
            replace_volume::run(cluster, &name, &pod, flags, output).await?
        }
        Command::Shell(args) => return local_command::run(cluster, LocalCommand::Shell, &args).await,
        Command::Lock(args) => return local_command::run(cluster, LocalCommand::Lock, &args).await,
        Command::Top(args) => return local_command::run(cluster, LocalCommand::Top, &args).await,
        Command::Sessions(args) => return local_command::run(cluster, LocalCommand::Sessions, &args).await,
        Command::History(args) => return local_command::run(cluster, LocalCommand::History, &args).await,
        Command::Undo(args) => return local_command::run(cluster, LocalCommand::Undo, &args).await,
        Command::Console(args) => return local_command::run(cluster, LocalCommand::Console, &args).await,
        Command::Snapshot(SnapshotCommand::Save(args)) => {
            return local_command::run(cluster, LocalCommand::SnapshotSave, &args).await;
        }
        Command::Tenant(command) => {
            let (command, args) = match command {
                TenantCommand::List(args) => (LocalCommand::TenantList, args),
                TenantCommand::Add(args) => (LocalCommand::TenantAdd, args),
                TenantCommand::Set(args) => (LocalCommand::TenantSet, args),
                TenantCommand::Remove(args) => (LocalCommand::TenantRemove, args),
            };
            return local_command::run(cluster, command, &args).await;
        }
        Command::Events { name } if output.is_json => {
            support_bundle::events(cluster, &name)
                .await?
                .iter()
                .try_for_each(|event| output.result(&json!(event)))?;
        }
        Command::Events { name } => print(&tables::events(&support_bundle::events(cluster, &name).await?))?,
        Command::Report { name } => support_bundle::write(cluster, &name, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn perform_rollout(
    cluster: &Cluster,
    command: RolloutCommand,
    output: Output<'_>,
) -> anyhow::Result<()> {
    let print = output.text();
    match command {
        RolloutCommand::Status { name, form } => {
            status::show(cluster, &name, &form, output.stdout, tables::rollout, |mut status| {
                status["rollout"].take()
            })
            .await?;
        }
        RolloutCommand::Restart { name } => {
            let now = Timestamp::now().to_string();
            cluster.change(&name, json!({"spec": {"rollout": {"restartAt": now}}})).await?;
            output.result(&json!({"ensemble": name, "restartAt": now}))?;
            print(&format!(
                "{name}: every member will be restarted; see `kubectl quorate rollout status {name}`\n"
            ))?;
        }
        RolloutCommand::Approve { name } => {
            let (key, value) = tables::approval(&cluster.fresh_ensemble(&name).await?)
                .with_context(|| format!("the rollout of {name} is not waiting for approval"))?;
            cluster.change(&name, json!({"metadata": {"annotations": {key: value}}})).await?;
            output.result(&json!({"ensemble": name, "approved": value}))?;
            print(&format!("{name}: approved\n"))?;
        }
    }
    Ok(())
}
