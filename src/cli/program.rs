//! The list of subcommands, and the start of each.

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_server as server;

use crate::arguments::command_line;
#[cfg(feature = "operator")]
use crate::commands::kubernetes;
use crate::commands::{
    bench, console, context, data_dirs, history, local, log, manual, member, promote, purge, recipes,
    recover, sessions, setup, shell, sidecar, snapshot, status, tenant, top, undo,
};
use crate::connection;
use crate::terminal::output;

/// A coordination service compatible with ZooKeeper's clients and servers.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, disable_help_subcommand = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run one server in the foreground.
    #[command(after_help = "\
Examples:
  quorate server                                     standalone on 127.0.0.1:2181
  quorate server /etc/zookeeper/zoo.cfg
  quorate server --check zoo.cfg                     validates the configuration and exits
  quorate server clientPort=2182 dataDir=data")]
    Server(server::ServerArgs),
    /// Run an ensemble on this machine, one process per member.
    #[command(after_help = local::EXAMPLES)]
    Local(local::LocalArgs),
    /// Write and install the files of a secure ensemble on your machines.
    Setup(setup::SetupArgs),
    /// Take the folders of `setup` to the machines; upgrade and restore them.
    Deploy(setup::DeployArgs),
    /// Run beside an application, and keep it connected while members restart.
    #[command(after_help = "\
Examples:
  quorate sidecar --bundle apps/shop                 then connect the application to 127.0.0.1:2181/shop
  quorate sidecar --ensemble zk1:2181,zk2:2181       the same for an ensemble without logins, with local reads")]
    Sidecar(sidecar::SidecarArgs),
    /// Run a command while holding a lock.
    Lock(recipes::lock::LockArgs),
    /// Run a command on one of several candidates, or show which one leads.
    Elect(recipes::lock::ElectArgs),
    /// Wait for a signal to go on, or for the other members of a job.
    Barrier(recipes::barrier::BarrierArgs),
    /// Pass work to consumers, in order and without loss.
    Queue(recipes::queue::QueueArgs),
    /// Join, list and watch a group of live processes.
    Group(recipes::group::GroupArgs),
    /// Read, write and watch a value.
    Config(recipes::config::ConfigArgs),
    /// Print a node's value and each later one, in a line each.
    Watch(recipes::config::WatchArgs),
    /// Run commands on any ZooKeeper ensemble, interactively or from a script.
    Shell(shell::ShellArgs),
    /// Name ensembles and their connection options, and select one.
    Context(context::ContextArgs),
    /// Show the members of an ensemble and whether it is healthy.
    Status(status::StatusArgs),
    /// List, add, promote and remove members, and transfer leadership.
    Member(member::MemberArgs),
    /// Serve a page on this machine that shows an ensemble, its data and its past.
    Console(console::ConsoleArgs),
    /// Show which paths, clients and users cause the traffic.
    Top(top::TopArgs),
    /// List the sessions of all members, or end some.
    Sessions(sessions::SessionsArgs),
    /// Show who has changed a node, and when.
    History(history::HistoryArgs),
    /// Give applications their own paths, which no other client can use.
    Tenant(tenant::TenantArgs),
    /// Measure throughput and latency of an ensemble.
    Bench(bench::BenchArgs),
    /// Print, check, truncate and repair transaction logs.
    #[command(after_help = "\
Examples:
  quorate log dump --json version-2/log.100000001
  quorate log check --config /etc/zookeeper/zoo.cfg
  quorate log cut --after 0x10000001f version-2/log.100000001")]
    Log(log::LogArgs),
    /// Back up and restore the data; print, check and compare snapshots.
    #[command(after_help = "\
Examples:
  quorate snapshot save tree.gz --admin zk1:8080
  quorate snapshot restore tree.gz --admin zk1:8080
  quorate snapshot diff LEFT RIGHT")]
    Snapshot(snapshot::SnapshotArgs),
    /// Make a subtree as it was at a time in the past.
    Undo(undo::UndoArgs),
    /// Make standbys, which follow another ensemble, an ensemble of their own.
    Promote(promote::PromoteArgs),
    /// Continue with one disk after an ensemble has lost its quorum for good.
    Recover(recover::RecoverArgs),
    /// Remove old snapshots and logs.
    Purge(purge::PurgeArgs),
    /// Create the data directories of a new server.
    Init(data_dirs::InitArgs),
    /// Run the Kubernetes operator.
    #[cfg(feature = "operator")]
    #[command(after_help = "\
Examples:
  quorate operator                                   inside a cluster, or with $KUBECONFIG
  quorate operator --image registry.example/quorate:0.7.0 --log-level debug")]
    Operator(quorate_operator::OperatorArgs),
    /// Manage the ensembles of a Kubernetes cluster.
    #[cfg(feature = "operator")]
    #[command(after_help = "\
Installed as kubectl-quorate, this program is a kubectl plugin.

Examples:
  quorate kubectl status main --watch                the same as `kubectl quorate status main --watch`
  quorate kubectl rollout restart main")]
    Kubectl(quorate_operator::plugin::PluginArgs),
    /// Print the operator's CustomResourceDefinitions.
    #[cfg(feature = "operator")]
    #[command(after_help = "\
Examples:
  quorate crds | kubectl apply -f -")]
    Crds,
    /// Print a completion script for a shell.
    Completions(manual::CompletionsArgs),
    /// Print a manual page, or install all of them.
    Man(manual::ManArgs),
}

/// Returns the definition of the command line, with the shell's commands.
pub fn program() -> clap::Command {
    Arguments::command().subcommands(shell::shortcuts::listed().map(shell::shortcuts::definition))
}

/// Runs the program with this process's arguments.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    if let Some(status) = command_line::run_by_name(&words) {
        return status;
    }
    let matches = match command_line::parse(words) {
        Ok(matches) => matches,
        Err(error) => return output::report_error(error),
    };
    if command_line::may_connect(&matches) {
        connection::kubernetes::prepare();
    }

    // The server and the recipes report their own errors, since they have their own exit statuses.
    let done = match Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command {
        Command::Server(args) => return server::run(&args),
        Command::Lock(args) => return recipes::lock::run_lock(&args),
        Command::Elect(args) => return recipes::lock::run_elect(&args),
        Command::Barrier(args) => return recipes::barrier::run(&args),
        Command::Queue(args) => return recipes::queue::run(&args),
        Command::Group(args) => return recipes::group::run(&args),
        Command::Config(args) => return recipes::config::run(&args),
        Command::Watch(args) => return recipes::config::run_watch(&args),
        Command::Local(args) => local::run(&args),
        Command::Setup(args) => setup::run(&args),
        Command::Deploy(args) => setup::deploy(&args),
        Command::Shell(args) => shell::run(&args),
        Command::Context(args) => context::run(&args),
        Command::Sidecar(args) => sidecar::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Member(args) => member::run(&args),
        Command::Console(args) => console::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Sessions(args) => sessions::run(&args),
        Command::History(args) => history::run(&args),
        Command::Tenant(args) => tenant::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Log(args) => log::run(&args),
        Command::Snapshot(args) => snapshot::run(&args),
        Command::Undo(args) => undo::run(&args),
        Command::Promote(args) => promote::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Purge(args) => purge::run(&args),
        Command::Init(args) => data_dirs::run_init(&args),
        #[cfg(feature = "operator")]
        Command::Operator(args) => quorate_operator::run(args).map(|()| ExitCode::SUCCESS),
        #[cfg(feature = "operator")]
        Command::Kubectl(args) => kubernetes::run(args),
        #[cfg(feature = "operator")]
        Command::Crds => kubernetes::print_definition(),
        Command::Completions(args) => manual::completions(&args, program()),
        Command::Man(args) => manual::man(&args, program()),
    };
    done.unwrap_or_else(output::report_error)
}
