//! The arguments of `quorate tenant`, and their effect on a tenant's entry.

use anyhow::{Context as _, anyhow, ensure};
use quorate_api::tenant::{TenantMode, TenantSpec};
use quorate_core::tree::tenant::{parse_identity, validate_name};

use crate::commands::shell::hints::plain_password;
use crate::connection::ConnectionArgs;
use crate::terminal::confirm::ConfirmArgs;

/// Arguments of `quorate tenant`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The servers need quorate.tenants=true, and the command needs the admin token or the password of super in --auth-file.

Examples:
  quorate tenant add solr --writer sasl:solr --nodes 100000 --bytes 256Mi
  quorate tenant list")]
pub struct TenantArgs {
    #[command(subcommand)]
    pub(super) command: TenantCommand,
}

#[derive(Debug, clap::Subcommand)]
pub enum TenantCommand {
    /// Create a path that only certain identities can use, or reopen that of a removed tenant.
    #[command(after_help = "\
Examples:
  quorate tenant add solr --writer sasl:solr --reader ip:10.0.0.0/8
  quorate tenant add kafka --writer sasl:kafka --adopt --mode report")]
    Add(AddArgs),
    /// Show the tenants, their usage and refusals, and the servers that do not enforce.
    #[command(after_help = "\
Examples:
  quorate tenant list --json | jq -e .isolation.isolated")]
    List(SharedArgs),
    /// Change the identities, the mode or the quota of a tenant.
    #[command(after_help = "\
Examples:
  quorate tenant set kafka --mode enforce
  quorate tenant set solr --writer sasl:solr2 --revoke sasl:solr --bytes none")]
    Set(SetArgs),
    /// Remove a tenant. Its data stays closed to all but super, unless you delete or open it.
    #[command(after_help = "\
Examples:
  quorate tenant remove solr
  quorate tenant remove solr --delete-data --dry-run")]
    Remove(RemoveArgs),
}

#[derive(Debug, clap::Args)]
pub struct SharedArgs {
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The arguments of every change.
#[derive(Debug, clap::Args)]
pub struct ChangeArgs {
    /// The name of the tenant.
    #[arg(value_parser = parse_name)]
    pub name: String,
    #[command(flatten)]
    pub confirm: ConfirmArgs,
    #[command(flatten)]
    pub shared: SharedArgs,
}

#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// The top of the tenant's nodes [default: /NAME].
    #[arg(long)]
    pub path: Option<String>,
    /// Accept a path that exists. All other clients lose their access to it.
    #[arg(long)]
    pub adopt: bool,
    #[command(flatten)]
    pub spec: SpecArgs,
    #[command(flatten)]
    pub change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub struct SetArgs {
    #[command(flatten)]
    pub spec: SpecArgs,
    /// Take all access from this identity.
    #[arg(long, value_name = "SCHEME:ID")]
    pub revoke: Vec<String>,
    /// Accept a tenant of the operator, whose resource is gone.
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Delete the tenant's path and all nodes below it.
    #[arg(long)]
    pub delete_data: bool,
    /// Lift the fence, so that only ACLs protect the data.
    #[arg(long, conflicts_with = "delete_data")]
    pub open_data: bool,
    /// Accept a tenant of the operator, whose resource is gone.
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// The options that `add` and `set` share.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct SpecArgs {
    /// Let this identity read and write: sasl:USER, digest:USER:HASH, x509:SUBJECT or ip:RANGE. May be repeated.
    #[arg(long, value_name = "SCHEME:ID")]
    writer: Vec<String>,
    /// Let this identity only read. May be repeated.
    #[arg(long, value_name = "SCHEME:ID")]
    reader: Vec<String>,
    /// The mode report only counts and logs what enforce would refuse. A new tenant enforces.
    #[arg(long, value_name = "enforce|report", value_parser = parse_mode)]
    mode: Option<TenantMode>,
    /// Maximum number of nodes, or `none`.
    #[arg(long, value_name = "COUNT", value_parser = parse_nodes)]
    nodes: Option<Limit>,
    /// Maximum size of their data, such as 256Mi, or `none`.
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    bytes: Option<Limit>,
}

/// One limit of a quota; `None` lifts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limit(Option<u64>);

impl SpecArgs {
    /// Checks the identities. This is not left to clap, whose errors would repeat a password.
    pub fn validate(&self) -> anyhow::Result<()> {
        for identity in self.writer.iter().chain(&self.reader) {
            ensure!(
                !identity.starts_with("digest:") || plain_password(&format!("{identity}:r")).is_none(),
                "a digest identity has a plain password; it needs the hash that `quorate digest USER:PASSWORD` prints"
            );
            parse_identity(identity).map_err(anyhow::Error::msg)?;
        }
        let twice = self.writer.iter().find(|identity| self.reader.contains(identity));
        twice.map_or(Ok(()), |identity| {
            Err(anyhow!("{identity} is both --writer and --reader; writers read, too"))
        })
    }

    /// Changes the parts of `spec` that an option names.
    pub fn apply(&self, spec: &mut TenantSpec) {
        for (list, added, moved) in
            [(&mut spec.writers, &self.writer, &self.reader), (&mut spec.readers, &self.reader, &self.writer)]
        {
            list.retain(|identity| !moved.contains(identity));
            for identity in added {
                if !list.contains(identity) {
                    list.push(identity.clone());
                }
            }
        }
        spec.mode = self.mode.unwrap_or(spec.mode);
        spec.quota.nodes = self.nodes.map_or(spec.quota.nodes, |limit| limit.0);
        spec.quota.bytes = self.bytes.map_or(spec.quota.bytes, |limit| limit.0);
    }
}

fn parse_name(text: &str) -> Result<String, String> {
    validate_name(text).map(|()| text.to_owned())
}

fn parse_mode(text: &str) -> anyhow::Result<TenantMode> {
    serde_json::from_value(text.to_lowercase().into()).context("expected enforce or report")
}

fn parse_nodes(text: &str) -> anyhow::Result<Limit> {
    parse_limit(text, &[("", 1)]).context("expected a number above 0, or none")
}

/// Parses a size with the units of Kubernetes, optionally followed by `B`.
fn parse_bytes(text: &str) -> anyhow::Result<Limit> {
    let binary = [("", 1), ("Ki", 1 << 10), ("Mi", 1 << 20), ("Gi", 1 << 30)];
    let decimal = [("k", 1_000), ("M", 1_000_000), ("G", 1_000_000_000)];
    let number = text.strip_suffix('B').unwrap_or(text);
    let limit = parse_limit(number, &binary).or(parse_limit(number, &decimal));
    limit.context("expected a size above 0, such as 4096, 64Ki, 256Mi or 1Gi, or none")
}

fn parse_limit(text: &str, units: &[(&str, u64)]) -> Option<Limit> {
    if text == "none" {
        return Some(Limit(None));
    }
    let parse =
        |&(unit, factor): &(&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor);
    units.iter().find_map(parse).filter(|limit| *limit > 0).map(|limit| Limit(Some(limit)))
}
