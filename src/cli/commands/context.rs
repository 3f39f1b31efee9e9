//! `quorate context`: names for ensembles and their connection options.
//!
//! See also: the file, and when a context applies (`connection`).

use std::process::ExitCode;

use anyhow::ensure;
use quorate_api::table;
use serde_json::json;

use super::data_dirs::OutputFormat;
use crate::connection::contexts::{Context, ContextFile, NO_CONTEXT};
use crate::connection::kubernetes::KubernetesTarget;
use crate::connection::{ConnectionOptions, Endpoint};
use crate::terminal::output::{self, printable, printable_json, say};
use crate::terminal::result_output::{explain, print_result};

/// Arguments of `quorate context`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Flags beat variables, which beat the context. Contexts are kept in $QUORATE_CONTEXTS_FILE, by default
~/.config/quorate/contexts.json, with the paths of their secrets.

Examples:
  quorate context add prod --server zk1:2281,zk2:2281 --tls-ca ca.crt
  quorate context use prod
  quorate --context test status                      another one, for one command")]
pub struct ContextArgs {
    #[command(subcommand)]
    command: ContextCommand,
    /// Print JSON, one object per line.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum ContextCommand {
    /// Save connection options under a name.
    #[command(after_help = "\
Only flags are saved, not variables.

Examples:
  quorate context add prod --server zk1:2181 --sasl-user ops --sasl-password-file ops.txt
  quorate context add staging --kubernetes main --namespace zk --kube-context staging")]
    Add(Box<AddArgs>),
    /// Select the context of commands that name no ensemble.
    #[command(after_help = "\
Examples:
  quorate context use prod
  quorate context use none                           back to localhost:2181")]
    Use {
        /// A context, or `none`.
        name: String,
    },
    /// List the contexts, and mark the current one.
    #[command(alias = "ls", after_help = "Examples:\n  quorate context list")]
    List,
    /// Remove a context. The files that it names stay.
    #[command(alias = "rm", after_help = "Examples:\n  quorate context remove prod")]
    Remove {
        /// The context.
        name: String,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("ensemble").args(["server", "kubernetes"]).required(true))]
struct AddArgs {
    /// Name of the context: letters, digits, dashes, dots and underscores.
    #[arg(value_parser = parse_name)]
    name: String,
    /// Replace the context if it exists.
    #[arg(long)]
    force: bool,
    /// A CoordinationEnsemble, whose addresses and credentials come from its cluster.
    #[arg(long, value_name = "ENSEMBLE", conflicts_with = "admin", help_heading = "Kubernetes")]
    kubernetes: Option<String>,
    /// Its namespace [default: the present one of kubectl].
    #[arg(long, short, conflicts_with = "server", help_heading = "Kubernetes")]
    namespace: Option<String>,
    /// The context of kubectl for its cluster [default: the present one].
    #[arg(long, value_name = "NAME", conflicts_with = "server", help_heading = "Kubernetes")]
    kube_context: Option<String>,
    /// Connect as its super user, to whom no ACL applies.
    #[arg(long = "super", conflicts_with = "server", help_heading = "Kubernetes")]
    is_super: bool,
    #[command(flatten)]
    options: ConnectionOptions,
}

/// Runs `quorate context`.
pub fn run(args: &ContextArgs) -> anyhow::Result<ExitCode> {
    let form = OutputFormat { json: args.json };
    match &args.command {
        ContextCommand::Add(args) => add(args, form),
        ContextCommand::Use { name } => select(name, form),
        ContextCommand::List if form.json => print_json(),
        ContextCommand::List => print_table(),
        ContextCommand::Remove { name } => remove(name, form),
    }?;
    Ok(ExitCode::SUCCESS)
}

pub fn parse_name(name: &str) -> Result<String, String> {
    // `NAME:/path` is an operand of `cp`, and so are URLs with these schemes.
    if [NO_CONTEXT, "az", "file", "gs", "s3", "zk"].contains(&name) {
        return Err("this name is reserved".to_owned());
    }
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
    let expected = "expected letters and digits, then also dashes, dots and underscores";
    if is_valid { Ok(name.to_owned()) } else { Err(expected.to_owned()) }
}

fn add(args: &AddArgs, form: OutputFormat) -> anyhow::Result<()> {
    let (name, mut options) = (&args.name, args.options.clone());
    options.make_absolute()?;

    // Read every file now, so that a mistake shows here. A user without a file is prompted by later commands.
    let sasl_user = options.sasl_user.clone().filter(|_| options.sasl_password_file.is_some());
    ConnectionOptions { sasl_user, ..options.clone() }.apply(Endpoint::default())?;

    let kubernetes = args.kubernetes.clone().map(|name| KubernetesTarget {
        name,
        namespace: args.namespace.clone(),
        kube_context: args.kube_context.clone(),
        is_super: args.is_super,
        ..KubernetesTarget::default()
    });
    options.check(kubernetes.as_ref())?;
    let kubernetes = kubernetes.as_ref().map(KubernetesTarget::pin).transpose()?;

    ContextFile::update(|file| {
        let replaced = file.contexts.insert(name.clone(), Context { kubernetes, options });
        ensure!(args.force || replaced.is_none(), "context {name} exists; --force replaces it");
        Ok(())
    })?;
    explain!(form, "saved context {name}; select it with `quorate context use {name}`, or with --context")?;
    Ok(print_result(form, &json!({"saved": name}))?)
}

fn select(name: &str, form: OutputFormat) -> anyhow::Result<()> {
    ContextFile::update(|file| {
        file.current = (name != NO_CONTEXT).then(|| name.to_owned());
        file.current.iter().try_for_each(|name| file.find(name).map(drop))
    })?;
    Ok(print_result(form, &explain_current(name, form)?)?)
}

/// Says that the context `name` is the current one, and returns that as a result for `--json`.
pub fn explain_current(name: &str, form: OutputFormat) -> anyhow::Result<serde_json::Value> {
    let ensemble = match name {
        NO_CONTEXT => Endpoint::default().to_string(),
        _ => ensemble_of(&ContextFile::read()?.find(name)?),
    };
    explain!(form, "the current context is {name}: {ensemble}")?;
    ["QUORATE_CONTEXT", "QUORATE_SERVER"].into_iter().for_each(warn_if_set);
    Ok(json!({"current": name, "ensemble": ensemble}))
}

fn remove(name: &str, form: OutputFormat) -> anyhow::Result<()> {
    ContextFile::update(|file| {
        file.find(name)?;
        // Commands would silently go to localhost instead.
        ensure!(
            file.current.as_deref() != Some(name),
            "{name} is the current context; select another one first, or run `quorate context use {NO_CONTEXT}`"
        );
        file.contexts.remove(name);
        Ok(())
    })?;
    explain!(form, "removed context {name}")?;
    Ok(print_result(form, &json!({"removed": name}))?)
}

fn print_json() -> anyhow::Result<()> {
    let file = ContextFile::read()?;
    for (name, context) in &file.contexts {
        let mut object = serde_json::to_value(context)?;
        object["name"] = json!(name);
        object["current"] = json!(file.selected().as_ref() == Some(name));
        say!("{}", printable_json(&object.to_string()))?;
    }
    Ok(())
}

fn print_table() -> anyhow::Result<()> {
    let file = ContextFile::read()?;
    let mut lines = vec![["CURRENT", "NAME", "ENSEMBLE", "SECURITY"].map(str::to_owned)];
    for (name, context) in &file.contexts {
        let mark = if file.selected().as_ref() == Some(name) { "*" } else { "" };
        lines.push([mark, name, &ensemble_of(context), &security_of(context)].map(printable));
    }
    output::print(table(&lines).as_bytes())?;
    warn_if_set("QUORATE_SERVER");
    Ok(())
}

fn ensemble_of(context: &Context) -> String {
    let servers = context.options.server.as_ref().map(ToString::to_string);
    context.kubernetes.as_ref().map(ToString::to_string).or(servers).unwrap_or_default()
}

fn security_of(Context { kubernetes, options }: &Context) -> String {
    let parts = [
        kubernetes.as_ref().map(|target| if target.is_super { "super user" } else { "from the cluster" }),
        options.tls_ca.as_ref().map(|_| if options.tls_cert.is_some() { "mutual TLS" } else { "TLS" }),
        options.auth_file.as_ref().map(|_| "auth file"),
    ];
    let user = options.sasl_user.as_ref().map(|user| format!("SASL as {user}"));
    let parts: Vec<&str> = parts.into_iter().flatten().chain(user.as_deref()).collect();
    if parts.is_empty() { "-".to_owned() } else { parts.join(", ") }
}

fn warn_if_set(variable: &str) {
    if let Some(value) = std::env::var_os(variable).filter(|value| !value.is_empty()) {
        eprintln!("warning: {variable}={} overrides the current context", value.display());
    }
}
