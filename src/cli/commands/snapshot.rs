//! `quorate snapshot`: inspects snapshots of Quorate and Apache ZooKeeper, and saves and restores backups.
//!
//! In: snapshot files, compressed or not. Out: nodes and sessions as text or JSON, totals, differences.
//!
//! Invariants:
//! * inspecting a snapshot never changes it;
//! * `check` accepts exactly the files that a start accepts.
//!
//! See also: reading files (`storage::inspect`), logs (`log`), comparing (`snapshot_diff`), copies (`backup`).

mod backup;
mod backup_folder;
mod protocol_copy;
mod restore;
pub(crate) mod space;
mod stage;
mod undo_restore;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use backup::SaveArgs;
use backup_folder::{ListArgs, PruneArgs};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use restore::RestoreArgs;
use serde_json::json;

use super::data_dirs::{OutputFormat, check_files};
use super::log::acl_json;
use super::snapshot_diff::{self, DiffArgs};
use crate::runtime::call;
use crate::terminal::activity::during;
use crate::terminal::output::{StdoutError, Terminal, say};
use quorate_api::date::text as date;
use quorate_base::{Compression, Zxid};
use quorate_core::tree::{NodeKind, Tree};
use quorate_datadir::snapshot::{Loaded, SubtreeSize, load, load_checked, node, paths, sums};
use quorate_storage::Error;
use quorate_storage::inspect::SnapshotSummary;
use quorate_tools::backup::is_url;
use quorate_tools::backup::missing_acls::warn_of_lost_acls;
use quorate_tools::backup::restore::Backup;

/// Arguments of `quorate snapshot`.
#[derive(Debug, clap::Args)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Print every node and session.
    #[command(after_help = "\
Examples:
  quorate snapshot dump version-2/snapshot.100000095
  quorate snapshot dump --data version-2/snapshot.100000095.gz
  quorate snapshot dump --json snapshot.95.snappy | jq -r 'select(.ephemeralOwner) | .path'")]
    Dump(DumpArgs),
    /// Check whether a server would load these files.
    #[command(after_help = "\
Checks every checksum, every node and, if the file has one, the digest of the tree. The exit status is 22 for damage. A
digest mismatch alone is not damage, since ZooKeeper may write a snapshot while it applies a txn.

Examples:
  quorate snapshot check version-2/snapshot.*")]
    Check(CheckArgs),
    /// Count nodes and bytes, in total or below a path.
    #[command(after_help = "\
Examples:
  quorate snapshot stat version-2/snapshot.100000095
  quorate snapshot stat --below /services --depth 2 version-2/snapshot.100000095")]
    Stat(StatArgs),
    /// Back up the data of a server.
    #[command(after_help = "\
The file appears only once it is complete, durable and validated. If the server requires a password and --auth-file is not
given, the command prompts for it.

The backup comes from an admin port, if possible a follower's: by default localhost:8080, or else that of the server at
localhost:2181. Only the flag --server, without --admin and --at, reads the tree from the client port of any server, such as
ClickHouse Keeper or a hosted ZooKeeper. Stop the application first.

Examples:
  quorate snapshot save tree.gz
  quorate snapshot save s3://backups/zookeeper --keep 7                or gs://…, az://…
  quorate snapshot save tree --admin zk1:8080 --auth-file /etc/quorate/super
  quorate snapshot save before.gz --at 10m                             the tree as it was then
  quorate snapshot save tree.gz --server keeper1:9181                  the application is stopped
  quorate snapshot save tree.gz --data-dir /var/lib/zookeeper          the server is stopped")]
    Save(Box<SaveArgs>),
    /// Restore a server, or a whole ensemble, from a backup.
    #[command(after_help = "\
A running standalone server is restored at once. For an ensemble the command prints the required steps, with the data
directories of its members, and exits with status 2. Each step restores the data directories of one stopped member, and
keeps the old files. It is refused while another member serves.

All sessions end, so that clients take their locks again. --keep-sessions must be the same for every member.

Examples:
  quorate snapshot restore tree.gz
  quorate snapshot restore s3://backups/zookeeper
  quorate snapshot restore tree.gz --admin zk1:8080,zk2:8080,zk3:8080
  quorate snapshot restore tree.gz --config /etc/zookeeper/zoo.cfg --epoch 1000
  quorate snapshot restore --undo --config /etc/zookeeper/zoo.cfg")]
    Restore(Box<RestoreArgs>),
    /// List the backups in a directory or bucket, oldest first.
    #[command(after_help = "\
Examples:
  quorate snapshot list /backup
  quorate snapshot list s3://backups/zookeeper")]
    List(ListArgs),
    /// Delete old backups in a directory or bucket.
    #[command(after_help = "\
Only backups of the same ensemble and lineage as the newest valid one are deleted, and those of its predecessors. That
backup and the last one of each predecessor are always kept. Other files are not touched.

Examples:
  quorate snapshot prune --keep 7 s3://backups/zookeeper")]
    Prune(PruneArgs),
    /// Compare the nodes of two snapshots.
    #[command(after_help = "\
By default prints every node that is only in one file (- left, + right) or differs (!). With --bytes or --nodes, prints
every subtree whose size differs by more than that, level by level, as zkSnapshotComparer does.
The exit status is 0 if the snapshots are equal, 1 if they differ, and above 1 for an error.

Examples:
  quorate snapshot diff server1/snapshot.100000095 server2/snapshot.100000095.gz
  quorate snapshot diff --bytes 1000 --nodes 10 old/snapshot.5 new/snapshot.9")]
    Diff(DiffArgs),
    /// For `kubectl quorate restore`: its steps in pods.
    #[command(subcommand, hide = true)]
    Stage(stage::StageCommand),
}

#[derive(Debug, clap::Args)]
struct DumpArgs {
    /// Snapshot file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print the data in base64 instead of its length.
    #[arg(long, short)]
    data: bool,
    #[command(flatten)]
    form: OutputFormat,
}

#[derive(Debug, clap::Args)]
struct CheckArgs {
    /// Snapshot files.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    form: OutputFormat,
}

#[derive(Debug, clap::Args)]
struct StatArgs {
    /// Snapshot file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print totals of this node and of each descendant that has children.
    #[arg(long, value_name = "PATH")]
    below: Option<String>,
    /// Levels to print below that node; 0 for all.
    #[arg(long, value_name = "N", default_value_t = 0, requires = "below")]
    depth: usize,
    #[command(flatten)]
    form: OutputFormat,
}

/// Runs `quorate snapshot`.
pub fn run(args: &SnapshotArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        SnapshotCommand::Dump(args) => {
            let loaded = with_file(&args.file, load)??;
            let mut out = BufWriter::new(io::stdout().lock());
            let dumped = match args.form.json {
                true => dump_json(&mut out, &loaded),
                false => dump(&mut out, &loaded, args),
            };
            dumped.and_then(|()| out.flush()).map_err(StdoutError)?;
            Ok(ExitCode::SUCCESS)
        }
        SnapshotCommand::Check(args) => {
            let check = |path: &Path| {
                let refused = |error| Error::Refused { path: path.to_owned(), why: format!("{error:#}") };
                with_file(path, load_checked).map_err(refused)?
            };
            check_files(&args.files, args.form, check, show_checked)
        }
        SnapshotCommand::Stat(args) => stat(&with_file(&args.file, load)??, args),
        SnapshotCommand::Save(args) => backup::save(args),
        SnapshotCommand::Restore(args) => restore::restore(args),
        SnapshotCommand::Stage(command) => stage::run(command),
        SnapshotCommand::List(args) => backup_folder::list(args),
        SnapshotCommand::Prune(args) => backup_folder::prune(args),
        SnapshotCommand::Diff(args) => snapshot_diff::run(args),
    }
}

/// Calls `read` with a snapshot file, or with a temporary copy of the backup in a bucket.
fn with_file<T>(path: &Path, read: impl Fn(&Path) -> T) -> anyhow::Result<T> {
    during("reading the snapshot", || match is_url(path) {
        true => Ok(read(call(Backup::fetch(path, &Terminal::WarningsOnly))?.file())),
        false => Ok(read(path)),
    })
}

fn dump(out: &mut dyn Write, loaded: &Loaded, args: &DumpArgs) -> io::Result<()> {
    let Loaded { summary, tree, .. } = loaded;
    // ZooKeeper's tool counts the root twice.
    writeln!(out, "ZNode Details (count={}):", tree.node_count() + 1)?;

    let mut last = summary.zxid.unwrap_or(Zxid::NONE);
    for path in paths(tree, "/") {
        let node = node(tree, &path);
        let stat = node.stat_persisted();
        last = last.max(stat.mzxid).max(stat.pzxid);
        writeln!(out, "----\n{path}")?;
        writeln!(out, "  cZxid = {:#016x}\n  ctime = {}", stat.czxid.0, date(stat.ctime))?;
        writeln!(out, "  mZxid = {:#016x}\n  mtime = {}", stat.mzxid.0, date(stat.mtime))?;
        writeln!(out, "  pZxid = {:#016x}\n  cversion = {}", stat.pzxid.0, stat.cversion)?;
        writeln!(out, "  dataVersion = {}\n  aclVersion = {}", stat.version, stat.aversion)?;
        writeln!(out, "  ephemeralOwner = {:#016x}", stat.ephemeral_owner)?;
        let data = node.data().unwrap_or_default();
        match args.data {
            true => writeln!(out, "  data = {}", STANDARD.encode(data))?,
            false => writeln!(out, "  dataLength = {}", data.len())?,
        }
    }

    writeln!(out, "----\nSession Details (sid, timeout, ephemeralCount):")?;
    for (session, timeout_ms) in tree.sessions() {
        let count = tree.ephemerals(*session).len();
        writeln!(out, "{:#016x}, {timeout_ms}, {count}", session.0)?;
    }
    if let Some((zxid, digest)) = summary.digest {
        writeln!(out, "Target zxid digest is: {:x}, {digest}", zxid.0)?;
    }

    // As ZooKeeper's tool: the zxid in the file name, or the highest one of any node.
    writeln!(out, "----\nLast zxid: {last}")
}

fn dump_json(out: &mut dyn Write, loaded: &Loaded) -> io::Result<()> {
    let tree = &loaded.tree;
    for path in paths(tree, "/") {
        let node = node(tree, &path);
        let stat = node.stat_persisted();
        let (owner, ttl) = match node.kind() {
            NodeKind::Ephemeral(session) => (Some(format!("0x{:x}", session.0)), None),
            NodeKind::Ttl(ttl_ms) => (None, Some(ttl_ms)),
            NodeKind::Persistent | NodeKind::Container => (None, None),
        };

        // Unlike the one that clients see, the stored `cversion` counts only creates, so its key is `creates`.
        let value = json!({
            "path": path, "data": node.data().map(|data| STANDARD.encode(data)), "acl": acl_json(node.acl()),
            "czxid": stat.czxid.to_string(), "mzxid": stat.mzxid.to_string(), "pzxid": stat.pzxid.to_string(),
            "ctime": stat.ctime, "mtime": stat.mtime, "version": stat.version, "creates": stat.cversion,
            "aversion": stat.aversion, "ephemeralOwner": owner, "ttl": ttl,
            "container": node.kind() == NodeKind::Container, "children": node.child_count(),
        });
        writeln!(out, "{value}")?;
    }

    for (session, timeout_ms) in tree.sessions() {
        writeln!(out, "{}", json!({"session": format!("0x{:x}", session.0), "timeout": timeout_ms}))?;
    }
    Ok(())
}

fn show_checked(path: &Path, loaded: &Loaded, form: OutputFormat) -> Result<(), StdoutError> {
    let Loaded { summary, tree, .. } = loaded;
    let lost_acls = warn_of_lost_acls(tree, &Terminal::WarningsOnly);
    if form.json {
        let mut value =
            json!({"file": path, "whole": true, "nodes": tree.node_count(), "fuzzy": loaded.is_fuzzy()});
        value["lostAcls"] = lost_acls.into();
        if let (Some(value), serde_json::Value::Object(more)) = (value.as_object_mut(), as_value(summary)) {
            value.extend(more);
        }
        return say!("{value}");
    }

    let nodes = tree.node_count();

    // ZooKeeper writes a snapshot while it applies txns. Such a file is valid, and can be restored without a log.
    let note = match (tree.fuzzy_until(), summary.digest) {
        (Some(reaches), _) => format!("fuzzy: a restore may lack changes of the last txns, up to {reaches}"),
        (None, Some((zxid, _))) if tree.is_digest_unverified() => {
            format!(
                "fuzzy: the digest at {zxid} does not match, as is usual for a busy ZooKeeper; a restore may have a part of the next txn. \
                 If Quorate wrote this file, its tree was corrupt"
            )
        }
        (None, Some(_)) => "the digest matches".to_owned(),
        (None, None) => "no digest".to_owned(),
    };
    say!("{}: valid, {nodes} nodes, {}, {note}", path.display(), compression_name(summary.compression))
}

fn compression_name(compression: Compression) -> &'static str {
    match compression {
        Compression::None => "plain",
        Compression::Gzip => "gz",
        Compression::Snappy => "snappy",
    }
}

fn as_value(summary: &SnapshotSummary) -> serde_json::Value {
    json!({
        "zxid": summary.zxid.map(|zxid| zxid.to_string()),
        "compression": compression_name(summary.compression),
        "bytes": summary.file_bytes,
        "bodyBytes": summary.body_bytes,
        "digest": summary.digest.map(|(zxid, digest)| json!({"zxid": zxid.to_string(), "digest": format!("0x{digest:x}")})),
        "lastProcessed": summary.last_processed.map(|zxid| zxid.to_string()),
    })
}

/// Returns the number of levels between the root and a path.
pub(crate) fn level(path: &str) -> usize {
    path.trim_end_matches('/').matches('/').count()
}

fn stat(loaded: &Loaded, args: &StatArgs) -> anyhow::Result<ExitCode> {
    let Loaded { summary, tree, .. } = loaded;
    if let Some(top) = &args.below {
        return below(tree, top, args);
    }

    // The first path is the root, so its sum covers the whole tree.
    let paths = paths(tree, "/");
    let data_bytes = sums(tree, &paths)[0].bytes;
    let depth = paths.iter().map(|path| level(path)).max();
    let ephemerals: usize = tree.ephemeral_owners().map(|(_, count)| count).sum();
    let (sessions, containers, ttls) =
        (tree.sessions().len(), tree.containers().count(), tree.ttls().count());
    let (nodes, digest, depth) = (tree.node_count(), tree.digest(), depth.unwrap_or(0));

    if args.form.json {
        let mut value = json!({
            "nodes": nodes, "dataBytes": data_bytes, "depth": depth, "sessions": sessions,
            "ephemerals": ephemerals, "containers": containers, "ttlNodes": ttls,
            "treeDigest": format!("0x{digest:x}"),
        });
        if let (Some(value), serde_json::Value::Object(more)) = (value.as_object_mut(), as_value(summary)) {
            value.extend(more);
        }
        say!("{value}")?;
        return Ok(ExitCode::SUCCESS);
    }

    let zxid = |zxid: Option<Zxid>| zxid.map_or("unknown".to_owned(), |zxid| zxid.to_string());
    say!("zxid in the name: {}", zxid(summary.zxid))?;
    say!("last zxid:        {}", zxid(summary.last_processed))?;
    say!("compression:      {}", compression_name(summary.compression))?;
    say!("file:             {} bytes, {} uncompressed", summary.file_bytes, summary.body_bytes)?;
    say!("nodes:            {nodes}, {depth} levels deep")?;
    say!("data:             {data_bytes} bytes")?;
    say!("ephemerals:       {ephemerals}, of {sessions} sessions")?;
    say!("containers:       {containers}")?;
    say!("TTL nodes:        {ttls}")?;
    say!("digest:           0x{digest:x}")?;
    if let Some((zxid, stated)) = summary.digest {
        say!("stored digest:    0x{stated:x} at {zxid}")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn below(tree: &Tree, top: &str, args: &StatArgs) -> anyhow::Result<ExitCode> {
    if tree.node(top).is_none() {
        anyhow::bail!("no node {top} in {}", args.file.display());
    }
    let paths = paths(tree, top);
    let mut shown = Vec::new();
    for (path, sum) in paths.iter().zip(sums(tree, &paths)) {
        let depth = level(path) - level(top);
        if sum.descendants > 0 && (args.depth == 0 || depth <= args.depth) {
            shown.push((path, depth, sum));
        }
    }
    for (path, depth, SubtreeSize { descendants, bytes }) in shown {
        if args.form.json {
            say!("{}", json!({"path": path, "descendants": descendants, "dataBytes": bytes}))?;
        } else {
            let indent = "--".repeat(depth);
            say!("{indent} {path}\n{indent}   children: {descendants}\n{indent}   data: {bytes}")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/zookeeper-3.9.5").join(name)
    }

    #[test]
    fn snapshot_dump_matches_zookeeper_format() {
        let loaded = load(&sample("member/version-2/snapshot.0")).expect("it is whole");
        let mut out = Vec::new();
        let args = DumpArgs { file: PathBuf::new(), data: false, form: OutputFormat { json: false } };
        dump(&mut out, &loaded, &args).expect("memory takes it");
        let text = String::from_utf8(out).expect("it is text");
        let begin = "ZNode Details (count=5):\n----\n/\n  cZxid = 0x00000000000000\n  ctime = Thu Jan 01 00:00:00 UTC 1970\n";
        assert!(text.starts_with(begin), "{text}");
        assert!(
            text.ends_with("----\nSession Details (sid, timeout, ephemeralCount):\n----\nLast zxid: 0x0\n"),
            "{text}"
        );
    }
}
