//! The commands of `kubectl quorate`, with their flags.
//!
//! Invariants:
//! * commands that show ensembles print a table, or JSON with `--json` or `-o json`.
//!
//! See also: the execution of the commands (`plugin`).

use super::confirm::ConfirmFlags;
use super::restore::RestoreArgs;

/// The flags of `kubectl quorate`.
#[derive(Clone, Debug, clap::Args)]
pub struct PluginArgs {
    #[command(subcommand)]
    pub(super) command: Command,
    /// Namespace of the ensemble [default: the context's]
    #[arg(short, long, global = true)]
    pub(super) namespace: Option<String>,
    /// Context in the kubeconfig [default: the current one]
    #[arg(long, global = true)]
    pub(super) context: Option<String>,
    /// Print JSON
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show all ensembles of the namespace, or one with its members and problems
    #[command(after_help = "Examples:\n  quorate kubectl status main --watch\n  quorate kubectl status -A")]
    Status {
        /// Name of the ensemble
        name: Option<String>,
        /// Show the ensembles of all namespaces
        #[arg(short = 'A', long, conflicts_with = "name")]
        all_namespaces: bool,
        #[command(flatten)]
        form: PrintFlags,
    },
    /// Show the members of an ensemble
    #[command(after_help = "Examples:\n  quorate kubectl members main -o json")]
    Members {
        /// Name of the ensemble
        name: String,
        #[command(flatten)]
        form: PrintFlags,
    },
    /// Manage the rollout of an ensemble
    #[command(subcommand, after_help = "Examples:\n  quorate kubectl rollout status main")]
    Rollout(RolloutCommand),
    /// Transfer leadership to another member
    #[command(after_help = "Examples:\n  quorate kubectl transfer main --to main-2")]
    Transfer {
        /// Name of the ensemble
        name: String,
        /// Pod of the new leader [default: the most up-to-date member]
        #[arg(long, value_name = "POD")]
        to: Option<String>,
    },
    /// Make the members an ensemble of their own, if they follow another one
    #[command(after_help = "\
Examples:
  quorate kubectl promote main --dry-run                only check
  quorate kubectl promote main --stop statefulset/zk
  quorate kubectl promote main --force                  the followed ensemble is lost")]
    Promote {
        /// Name of the ensemble
        name: String,
        #[command(flatten)]
        flags: PromoteFlags,
    },
    /// Take a backup now, in the folder of the scheduled ones
    #[command(after_help = "Examples:\n  quorate kubectl backup main")]
    Backup {
        /// Name of the ensemble
        name: String,
    },
    /// Restore a backup into this ensemble or into a new one, or list the backups
    #[command(after_help = "\
The ensemble keeps its name, passwords and CA, and all sessions end. No data is deleted.

Examples:
  quorate kubectl restore main --list
  quorate kubectl restore main                                     if all disks are lost
  quorate kubectl restore main --replace-data --file 20261224T030000Z
  quorate kubectl restore main --undo
  quorate kubectl restore main --to main-2 | kubectl apply -f -    main stays as it is")]
    Restore(RestoreArgs),
    /// Continue with the latest disk that is left, after the quorum was lost for good
    #[command(after_help = "\
Shows what each disk holds and which writes may be missing, and asks for a confirmation. Nothing is deleted.
All sessions end, so that clients take their locks again.

Examples:
  quorate kubectl recover main")]
    Recover {
        /// Name of the ensemble
        name: String,
        #[command(flatten)]
        flags: ConfirmFlags,
    },
    /// Give a member a new volume, after its local one was lost with its node
    #[command(after_help = "\
The node must be deleted or tainted out of service, and the other members must serve as a quorum
with complete disks. Deletes the PVC, but keeps the PersistentVolume with its data.

Examples:
  quorate kubectl replace-volume main main-1")]
    ReplaceVolume {
        /// Name of the ensemble
        name: String,
        /// Pod of the member
        pod: String,
        #[command(flatten)]
        flags: ConfirmFlags,
    },
    /// Open a shell on an ensemble, or run one of its commands
    #[command(after_help = "Examples:\n  quorate kubectl shell main ls /")]
    Shell(LocalArgs),
    /// Run a command on this machine while holding a lock
    #[command(after_help = "Examples:\n  quorate kubectl lock main /locks/deploy -- ./deploy.sh")]
    Lock(LocalArgs),
    /// Show which paths, clients and users cause the load
    #[command(after_help = "Examples:\n  quorate kubectl top main\n  quorate kubectl top main --once --json")]
    Top(LocalArgs),
    /// List the sessions of all members
    #[command(after_help = "Examples:\n  quorate kubectl sessions main")]
    Sessions(LocalArgs),
    /// Show who has changed a node, and when
    #[command(after_help = "Examples:\n  quorate kubectl history main /app --recursive")]
    History(LocalArgs),
    /// Put a subtree back as it was
    #[command(after_help = "Examples:\n  quorate kubectl undo main /app --to 10m")]
    Undo(LocalArgs),
    /// Serve a page on this machine that shows the ensemble and its data
    #[command(after_help = "\
Examples:
  quorate kubectl console main
  quorate kubectl console main --super --write          may change every node")]
    Console(LocalArgs),
    /// Copy the data of an ensemble to this machine
    #[command(subcommand, after_help = "Examples:\n  quorate kubectl snapshot save main tree.gz")]
    Snapshot(SnapshotCommand),
    /// List and change the tenants as the members know them, including retained data
    #[command(subcommand, after_help = "Examples:\n  quorate kubectl tenant list main")]
    Tenant(TenantCommand),
    /// Show the events of an ensemble and of its objects
    #[command(after_help = "Examples:\n  quorate kubectl events main")]
    Events {
        /// Name of the ensemble
        name: String,
    },
    /// Print a support bundle as YAML: objects, events, logs and reports, without secrets
    #[command(after_help = "Examples:\n  quorate kubectl report main > report.yaml")]
    Report {
        /// Name of the ensemble
        name: String,
    },
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum RolloutCommand {
    /// Show the progress of a rollout
    #[command(after_help = "Examples:\n  quorate kubectl rollout status main --watch")]
    Status {
        /// Name of the ensemble
        name: String,
        #[command(flatten)]
        form: PrintFlags,
    },
    /// Restart every member, one at a time
    #[command(after_help = "Examples:\n  quorate kubectl rollout restart main")]
    Restart {
        /// Name of the ensemble
        name: String,
    },
    /// Approve the next step of a supervised rollout
    #[command(after_help = "Examples:\n  quorate kubectl rollout approve main")]
    Approve {
        /// Name of the ensemble
        name: String,
    },
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum SnapshotCommand {
    /// Write a backup to a file: of the present, or with --at of the past
    #[command(after_help = "Examples:\n  quorate kubectl snapshot save main tree.gz --at 10m")]
    Save(LocalArgs),
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(super) enum TenantCommand {
    /// Show the tenants, their usage and refusals, and the servers that do not enforce
    #[command(after_help = "Examples:\n  quorate kubectl tenant list main")]
    List(LocalArgs),
    /// Add a tenant that has no CoordinationTenant
    #[command(after_help = "Examples:\n  quorate kubectl tenant add main solr --writer sasl:solr")]
    Add(LocalArgs),
    /// Change a tenant that has no CoordinationTenant
    #[command(after_help = "Examples:\n  quorate kubectl tenant set main solr --bytes 1Gi")]
    Set(LocalArgs),
    /// Remove a tenant that has no CoordinationTenant, or the retained data of a deleted one
    #[command(
        after_help = "Examples:\n  quorate kubectl tenant remove main search_solr --force --delete-data --dry-run"
    )]
    Remove(LocalArgs),
}

/// The arguments of a command that runs on this machine.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct LocalArgs {
    /// Name of the ensemble
    pub(super) name: String,
    /// Open sessions as the user super, whom no ACL restricts
    #[arg(long = "super")]
    pub(super) as_super: bool,
    /// Arguments of the same command of `quorate`, whose --help lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(super) arguments: Vec<String>,
}

impl PluginArgs {
    /// Takes the plugin's own flags from the arguments of a local command, up to `--`. The parser stops at the first of those.
    pub(super) fn take_trailing_flags(&mut self) {
        let is_shell = matches!(self.command, Command::Shell(_));
        let (Command::Shell(local)
        | Command::Lock(local)
        | Command::Top(local)
        | Command::Sessions(local)
        | Command::History(local)
        | Command::Undo(local)
        | Command::Console(local)
        | Command::Tenant(
            TenantCommand::List(local)
            | TenantCommand::Add(local)
            | TenantCommand::Set(local)
            | TenantCommand::Remove(local),
        )
        | Command::Snapshot(SnapshotCommand::Save(local))) = &mut self.command
        else {
            return;
        };

        let mut words = std::mem::take(&mut local.arguments).into_iter().peekable();
        while let Some(word) = words.next_if(|word| word != "--") {
            let (flag, value) = match (word.split_once('='), word.strip_prefix("-n")) {
                (Some((flag, value)), _) => (flag, Some(value)),
                // In the shell, such a word may be the data of a node.
                (None, Some(value)) if !value.is_empty() && !is_shell => ("-n", Some(value)),
                (None, _) => (word.as_str(), None),
            };
            let has_value = value.is_some() || words.peek().is_some_and(|next| !next.starts_with('-'));
            let is_quota =
                is_shell && local.arguments.iter().any(|word| word == "setquota" || word == "delquota");

            let mut value = || value.map(str::to_owned).or_else(|| words.next());
            match flag {
                // The shell's commands for quotas have their own `-n`.
                "-n" if is_quota => local.arguments.push(word),
                "-n" | "--namespace" if has_value => self.namespace = value(),
                "--context" if has_value => self.context = value(),
                _ if word == "--super" => local.as_super = true,
                _ => local.arguments.push(word),
            }
        }
        local.arguments.extend(words);

        // The parser has taken a leading `--json`. A subcommand must precede it.
        if self.json {
            let at = usize::from(local.arguments.first().is_some_and(|word| word == "close"));
            local.arguments.insert(at, "--json".to_owned());
        }
    }

    /// Passes `--json` on to the commands that have their own flag for it.
    pub(super) fn forward_json(&mut self) {
        if !self.json {
            return;
        }
        if let Command::Status { form, .. }
        | Command::Members { form, .. }
        | Command::Rollout(RolloutCommand::Status { form, .. }) = &mut self.command
        {
            form.output = Some("json".to_owned());
        } else if let Command::Promote { flags, .. } = &mut self.command {
            flags.arguments.push("--json".to_owned());
        }
    }
}

impl LocalArgs {
    /// Returns whether the arguments have this flag, as `--flag VALUE` or `--flag=VALUE`.
    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.arguments
            .iter()
            .take_while(|argument| *argument != "--")
            .any(|argument| argument.split('=').next() == Some(flag))
    }
}

/// The flags of a promotion.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct PromoteFlags {
    /// Stop the followed ensemble for good afterwards. No client may use it any more
    #[arg(long, value_name = "statefulset/NAME")]
    pub(super) stop: Option<String>,
    /// File with the line `digest USER:PASSWORD` of a user of the followed ensemble who may reconfigure it
    #[arg(long, value_name = "FILE")]
    pub(super) source_auth_file: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(super) confirm: ConfirmFlags,
    /// Leave the followed ensemble without a reconfig, even if it allows one
    #[arg(long)]
    pub(super) no_reconfig: bool,
    /// Promote although clients use the followed ensemble. What these write from now on is missing in the new one
    #[arg(long)]
    pub(super) abandon_clients: bool,
    /// Promote a majority of the members without the followed ensemble, which is lost. Its last writes may be missing
    #[arg(long)]
    pub(super) force: bool,
    /// Further arguments of `quorate promote`, after `--`
    #[arg(last = true)]
    pub(super) arguments: Vec<String>,
}

/// The flags for output.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct PrintFlags {
    /// The same as --json
    #[arg(short, long, value_name = "json", value_parser = ["json"])]
    pub(super) output: Option<String>,
    /// Print again after each change, until Ctrl-C
    #[arg(short, long)]
    pub(super) watch: bool,
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn trailing_namespace_is_taken_from_the_arguments() {
        for (line, namespace, rest) in [
            ("history main /a -n shop --json", Some("shop"), "/a --json"),
            ("history main /a -nshop --context=c --super", Some("shop"), "/a"),
            ("tenant set main solr --nodes 5 -n shop", Some("shop"), "solr --nodes 5"),
            ("shell main --json ls /", None, "--json ls /"),
            ("history main /a -n", None, "/a -n"),
            ("shell main ls / -n shop", Some("shop"), "ls /"),
            ("shell main set /a -none", None, "set /a -none"),
            ("shell main setquota -n 5 /a --namespace shop", Some("shop"), "setquota -n 5 /a"),
            ("lock main /a -n shop -- echo -n b --tls-ca", Some("shop"), "/a -- echo -n b --tls-ca"),
        ] {
            let parser = PluginArgs::augment_args(clap::Command::new("plugin").no_binary_name(true));
            let mut args =
                PluginArgs::from_arg_matches(&parser.try_get_matches_from(line.split(' ')).unwrap()).unwrap();
            args.take_trailing_flags();
            let (Command::History(local)
            | Command::Shell(local)
            | Command::Lock(local)
            | Command::Tenant(TenantCommand::Set(local))) = args.command
            else {
                panic!("{line}")
            };
            assert_eq!((args.namespace.as_deref(), local.arguments.join(" ").as_str()), (namespace, rest));
            assert!(!local.has_flag("--tls-ca"));
        }
    }
}
