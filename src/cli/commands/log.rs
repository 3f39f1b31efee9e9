//! `quorate log`: inspects txn logs of Quorate and Apache ZooKeeper.
//!
//! In: log files, or a server's directories. Out: txns as text or JSON, or the damage with its offset.
//!
//! Invariants:
//! * `check` accepts exactly the files that a start accepts.
//!
//! See also: reading files (`storage::inspect`), truncating and repairing logs (`log_repair`), snapshots (`snapshot`).

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use serde_json::{Value, json};

use super::data_dirs::{DataDir, DataDirArgs, OutputFormat, Purpose, check_files};
use super::log_repair::{CutArgs, FixArgs, cut, fix};
use super::stopped_server::StoppedServer;
use crate::terminal::activity::during;
use crate::terminal::output::{StdoutError, report_failure, say};
use quorate_api::date::text as date;
use quorate_base::Zxid;
use quorate_core::proto::Acl;
use quorate_core::tree::{CreateKind, DeleteReason, LostAclWarning, SetDataReason, Tree, Txn, TxnBody};
use quorate_datadir::snapshot::replay;
use quorate_storage::inspect::{
    LogSummary, LoggedTxn, RecoveryPreview, check_log, preview_recovery, read_log,
};
use quorate_storage::{FileSystem, OnDamage};

/// The exit status for damaged files, as in a server.
const DAMAGED: u8 = 22;

/// Arguments of `quorate log`.
#[derive(Debug, clap::Args)]
pub struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Print the txns of log files, even damaged ones.
    #[command(after_help = "\
Examples:
  quorate log dump /var/lib/zookeeper/version-2/log.100000001
  quorate log dump --from 0x100000010 --to 0x100000020 --json version-2/log.*")]
    Dump(DumpArgs),
    /// Check whether a server would start with these files.
    #[command(after_help = "\
An incomplete write at the end of the last file is not an error: a start removes it, since it was never acknowledged.
The exit status is 22 if a server would refuse to start, and 21 if one is running on these files.

Examples:
  quorate log check /var/lib/zookeeper/version-2/log.100000001
  quorate log check --config /etc/zookeeper/zoo.cfg")]
    Check(CheckArgs),
    /// Truncate a log, by default in a copy.
    #[command(after_help = "\
Without --in-place the log is not changed, and the copy is FILE.chopped<zxid> unless --output is given.
With --in-place the log must be the last one in its directory, no snapshot may include removed txns, and the server must be
stopped. A member of an ensemble and a standby need no cut: they get their data from the others when they start.

Examples:
  quorate log cut --after 0x10000001f version-2/log.100000001
  quorate log cut --at-damage --in-place version-2/log.100000001")]
    Cut(CutArgs),
    /// Write a copy of a log with corrected checksums.
    #[command(after_help = "\
Txns with a wrong checksum are listed; their content is copied as it is, with a new checksum. An unreadable txn is an
error with file and offset. The log is not changed, and the copy is FILE.fixed unless --output is given.
A wrong checksum means that data was damaged, and this command cannot tell which data. A member of an ensemble and a
standby need no repair: they get their data from the others when they start.
`quorate log check --data-dir` reports whether the digests of the txns match the tree.

Examples:
  quorate log fix version-2/log.100000001")]
    Fix(FixArgs),
}

#[derive(Debug, clap::Args)]
struct DumpArgs {
    /// Log files.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The first txn to print.
    #[arg(long, value_name = "ZXID", value_parser = zxid)]
    from: Option<Zxid>,
    /// The last txn to print.
    #[arg(long, value_name = "ZXID", value_parser = zxid)]
    to: Option<Zxid>,
    #[command(flatten)]
    form: OutputFormat,
}

#[derive(Debug, clap::Args)]
struct CheckArgs {
    /// Log files to check one by one. Without them, the data directories of a server are checked as a whole.
    #[arg(value_name = "FILE", conflicts_with_all = ["config", "container", "data_dir", "data_log_dir"])]
    files: Vec<PathBuf>,
    #[command(flatten)]
    directories: DataDirArgs,
    #[command(flatten)]
    form: OutputFormat,
}

/// Runs `quorate log`.
pub fn run(args: &LogArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        LogCommand::Dump(args) => Ok(dump(args).map_err(StdoutError)?),
        LogCommand::Check(args) if args.files.is_empty() => {
            let DataDir { server, mut options } = args.directories.open(Purpose::Check)?;

            // As at a start, damage is fatal only for a server that cannot get its data from others.
            options.damage = server.repair_advice().map_or(OnDamage::Refuse, |_| OnDamage::Report);

            let found = during("reading the snapshot and the log", || {
                preview_recovery(&FileSystem, &server.layout, &options, &Tree::contents())
            });
            print_recovery(found.map_err(|error| server.with_remedy(error))?, args.form)?;
            Ok(ExitCode::SUCCESS)
        }
        LogCommand::Check(args) => {
            let check = |path: &Path| {
                let checked = during("reading the log", || check_log(&FileSystem, path, Txn::check));
                checked.map_err(|error| StoppedServer::of_file(path).with_remedy(error))
            };
            check_files(&args.files, args.form, check, show_summary)
        }
        LogCommand::Cut(args) => cut(args),
        LogCommand::Fix(args) => fix(args),
    }
}

/// Parses a zxid in ZooKeeper's hexadecimal form, or as a decimal number.
pub fn zxid(text: &str) -> Result<Zxid, String> {
    let zxid = match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        Some(hex) => hex.parse(),
        None => text.parse().map(Zxid),
    };
    zxid.map_err(|_| "expected a zxid: 0x and hex digits, or a decimal number".to_owned())
}

fn dump(args: &DumpArgs) -> io::Result<ExitCode> {
    let mut out = BufWriter::new(io::stdout().lock());
    let mut status = ExitCode::SUCCESS;
    for path in &args.files {
        // An unreadable file does not end the dump. The others are printed, and the exit status shows the failure.
        let content = match read_log(&FileSystem, path) {
            Ok(content) => content,
            Err(error) => {
                status = report_failure(error);
                continue;
            }
        };

        if let (Some(version), false) = (content.version, args.form.json) {
            writeln!(out, "{}: ZooKeeper transaction log, version {version}", path.display())?;
        }

        let is_asked =
            |zxid| args.from.is_none_or(|from| from <= zxid) && args.to.is_none_or(|to| zxid <= to);
        for logged in content.txns.iter().filter(|logged| is_asked(logged.zxid)) {
            // The buffer is flushed before each error, so that the message appears beside its txn.
            let decoded = Txn::decode(logged.txn.clone());
            match (&decoded, args.form.json) {
                (Ok(txn), false) => writeln!(out, "{}", line(logged, txn))?,
                (Ok(txn), true) => writeln!(out, "{}", object(logged, txn))?,
                (Err(error), _) => {
                    out.flush()?;
                    eprintln!("quorate: {} at offset {}: {error}", path.display(), logged.offset);
                    status = ExitCode::from(DAMAGED);
                }
            }

            if let Some(mismatch) = &logged.mismatch {
                out.flush()?;
                eprintln!("quorate: {} is damaged at offset {}: {mismatch}", path.display(), logged.offset);
                status = ExitCode::from(DAMAGED);
            }
        }

        if !args.form.json {
            writeln!(
                out,
                "{} txns, {} of {} bytes used",
                content.txns.len(),
                content.end,
                content.file_bytes
            )?;
        }
        if let Some(broken) = &content.broken {
            out.flush()?;
            eprintln!("quorate: {} at offset {}: {broken}", path.display(), content.end);
            status = ExitCode::from(DAMAGED);
        }
    }

    out.flush()?;
    Ok(status)
}

fn show_summary(path: &Path, summary: &LogSummary, form: OutputFormat) -> Result<(), StdoutError> {
    let LogSummary { txn_count, first, last, end, file_bytes, torn } = summary;
    if form.json {
        let hex = |zxid: &Option<Zxid>| zxid.map(|zxid| zxid.to_string());
        let (first, last) = (hex(first), hex(last));
        return say!(
            "{}",
            json!({"file": path, "whole": true, "txns": txn_count, "first": first, "last": last, "end": end,
                   "bytes": file_bytes, "torn": torn})
        );
    }
    let range = match (first, last) {
        (Some(first), Some(last)) => format!("{first} to {last}"),
        _ => "none".to_owned(),
    };
    say!("{}: valid, {txn_count} txns ({range}), {end} of {file_bytes} bytes used", path.display())?;
    if let Some(torn) = torn {
        say!("{}: incomplete write at offset {end}, removed on the next start: {torn}", path.display())?;
    }
    Ok(())
}

/// Prints what a start would recover, including the resulting tree.
fn print_recovery(found: RecoveryPreview<Tree>, form: OutputFormat) -> Result<(), StdoutError> {
    // The replay consumes the preview, so copy what is printed first.
    let (skipped_snapshots, repairs) = (found.skipped_snapshots.clone(), found.repairs.clone());
    let loaded = found.snapshot.as_ref().map(|snapshot| snapshot.zxid);
    let (count, condition) = (found.applied_count + found.txns.len(), found.state.condition);
    let tree = replay(found);
    let (last, nodes, digest) = (tree.zxid(), tree.node_count(), tree.digest());
    let (mismatches, lost_acls) = (tree.digest_mismatch_count(), tree.image().lost_acl_paths());

    if form.json {
        let passed: Vec<Value> =
            skipped_snapshots.iter().map(|(path, why)| json!({"file": path, "why": why})).collect();
        let snapshot = loaded.map(|zxid| zxid.to_string());
        return say!(
            "{}",
            json!({"whole": true, "snapshot": snapshot, "passedOver": passed, "txns": count,
                   "last": last.to_string(), "mends": repairs, "nodes": nodes, "digest": format!("0x{digest:x}"),
                   "digestMismatches": mismatches, "condition": condition.name(), "lostAcls": lost_acls})
        );
    }

    for (path, why) in skipped_snapshots {
        say!("{}: skipped: {why}", path.display())?;
    }
    match loaded {
        Some(zxid) => say!("a start loads snapshot {zxid} and replays {count} txns")?,
        None => say!("a start finds no snapshot and replays {count} txns")?,
    }
    if !condition.is_complete() {
        say!(
            "the disk is {}: a member has no vote until it has synchronized with a leader",
            condition.name()
        )?;
    }
    for mend in &repairs {
        say!("a start repairs: {mend}")?;
    }

    say!("result: last txn {last}, {nodes} nodes, digest 0x{digest:x}")?;
    if let Some(warning) = LostAclWarning::of(&lost_acls) {
        say!("{warning}")?;
    }
    if let Some(shown) = tree.fuzzy_until() {
        say!("fuzzy snapshot without a log: the tree may lack changes of txns up to {shown}")?;
    }
    if tree.is_digest_unverified() {
        say!(
            "the digest in the snapshot does not match the tree, and no later txn shows which of them is right"
        )?;
    } else if mismatches > 0 {
        say!(
            "the digests of {mismatches} txns do not match the tree; a start takes that for errors of ZooKeeper"
        )?;
    }
    Ok(())
}

/// Formats one txn like ZooKeeper's `TxnLogToolkit`, but always on one line.
fn line(logged: &LoggedTxn, txn: &Txn) -> String {
    let header = &txn.header;
    let error = if logged.mismatch.is_some() { "CRC ERROR - " } else { "" };
    format!(
        "{error}{} session 0x{:x} cxid 0x{:x} zxid {} {} {}",
        date(header.time),
        header.session.0,
        i64::from(header.cxid),
        header.zxid,
        name(&txn.body),
        details(&txn.body)
    )
}

/// Returns ZooKeeper's name of the txn type.
fn name(body: &TxnBody) -> &'static str {
    match body {
        TxnBody::CreateSession { .. } => "createSession",
        TxnBody::CloseSession { .. } => "closeSession",
        TxnBody::Error { .. } => "error",
        TxnBody::Create(create) => match create.kind {
            CreateKind::Create { .. } => "create",
            CreateKind::Create2 { .. } => "create2",
            CreateKind::Container => "createContainer",
            CreateKind::Ttl { .. } => "createTTL",
        },
        TxnBody::Delete { reason, .. } => match reason {
            DeleteReason::Client => "delete",
            DeleteReason::Reaped => "deleteContainer",
        },
        TxnBody::SetData(set) => match set.reason {
            SetDataReason::Client => "setData",
            SetDataReason::Reconfig => "reconfig",
        },
        TxnBody::SetAcl { .. } => "setACL",
        TxnBody::Check { .. } => "check",
        TxnBody::Multi(_) => "multi",
    }
}

fn details(body: &TxnBody) -> String {
    match body {
        TxnBody::CreateSession { timeout_ms } => timeout_ms.to_string(),
        TxnBody::CloseSession { paths } => {
            paths.iter().map(|path| shown(path.as_bytes())).collect::<Vec<_>>().join(",")
        }
        TxnBody::Error { err } => err.to_string(),
        TxnBody::Create(create) => {
            let mut text = format!(
                "{},{},{},",
                shown(create.path.as_bytes()),
                data(create.data.as_deref()),
                acl(&create.acl)
            );

            // The fields after the ACL depend on the kind of the create, as in the txn itself.
            match create.kind {
                CreateKind::Create { ephemeral } | CreateKind::Create2 { ephemeral } => {
                    let _ = write!(text, "{ephemeral},{}", create.parent_cversion);
                }
                CreateKind::Container => text.push_str(&create.parent_cversion.to_string()),
                CreateKind::Ttl { ttl_ms } => {
                    let _ = write!(text, "{},{ttl_ms}", create.parent_cversion);
                }
            }
            text
        }
        TxnBody::Delete { path, .. } => shown(path.as_bytes()),
        TxnBody::SetData(set) => {
            format!("{},{},{}", shown(set.path.as_bytes()), data(set.data.as_deref()), set.version)
        }
        TxnBody::SetAcl { path, acl: list, version } => {
            format!("{},{},{version}", shown(path.as_bytes()), acl(list))
        }
        TxnBody::Check { path, version } => format!("{},{version}", shown(path.as_bytes())),
        TxnBody::Multi(ops) => {
            ops.iter().map(|op| format!("{}:{}", name(op), details(op))).collect::<Vec<_>>().join(";")
        }
    }
}

fn acl(list: &[Acl]) -> String {
    let entry = |acl: &Acl| format!("{}:{}:{}", acl.id.scheme, acl.id.id, acl.perms);
    format!("[{}]", list.iter().map(entry).collect::<Vec<_>>().join(" "))
}

fn data(data: Option<&[u8]>) -> String {
    data.map_or_else(|| "null".to_owned(), shown)
}

/// Formats bytes as text, with escapes for line breaks and invalid text.
fn shown(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() || c == '\\' {
                text.extend(c.escape_default());
            } else {
                text.push(c);
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

fn object(logged: &LoggedTxn, txn: &Txn) -> Value {
    let (header, mut value) = (&txn.header, fields(&txn.body));
    value["zxid"] = header.zxid.to_string().into();
    value["session"] = format!("0x{:x}", header.session.0).into();
    value["cxid"] = header.cxid.into();
    value["time"] = header.time.into();
    value["digest"] = txn.digest.map(|digest| format!("0x{digest:x}")).into();
    value["offset"] = logged.offset.into();
    value["fault"] = logged.mismatch.clone().into();
    value
}

/// Returns the entries of an ACL as JSON.
pub fn acl_json(acl: &[Acl]) -> Value {
    acl.iter().map(|acl| json!({"perms": acl.perms, "scheme": acl.id.scheme, "id": acl.id.id})).collect()
}

fn fields(body: &TxnBody) -> Value {
    use base64::Engine as _;
    let base64 = |data: &Option<bytes::Bytes>| {
        data.as_ref().map(|data| base64::engine::general_purpose::STANDARD.encode(data))
    };
    let op = name(body);

    match body {
        TxnBody::CreateSession { timeout_ms } => json!({"op": op, "timeout": timeout_ms}),
        TxnBody::CloseSession { paths } => json!({"op": op, "paths": paths}),
        TxnBody::Error { err } => json!({"op": op, "err": err}),
        TxnBody::Create(create) => {
            let (ephemeral, ttl) = match create.kind {
                CreateKind::Create { ephemeral } | CreateKind::Create2 { ephemeral } => (ephemeral, None),
                CreateKind::Container => (false, None),
                CreateKind::Ttl { ttl_ms } => (false, Some(ttl_ms)),
            };
            json!({"op": op, "path": create.path, "data": base64(&create.data), "acl": acl_json(&create.acl),
                   "ephemeral": ephemeral, "ttl": ttl, "parentCversion": create.parent_cversion})
        }
        TxnBody::Delete { path, .. } => json!({"op": op, "path": path}),
        TxnBody::SetData(set) => {
            json!({"op": op, "path": set.path, "data": base64(&set.data), "version": set.version})
        }
        TxnBody::SetAcl { path, acl, version } => {
            json!({"op": op, "path": path, "acl": acl_json(acl), "version": version})
        }
        TxnBody::Check { path, version } => json!({"op": op, "path": path, "version": version}),
        TxnBody::Multi(ops) => json!({"op": op, "ops": ops.iter().map(fields).collect::<Vec<_>>()}),
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::SessionId;
    use quorate_core::tree::TxnHeader;

    use super::*;

    #[test]
    fn zxids_are_read_in_both_notations() {
        assert_eq!(zxid("0x10000001f"), Ok(Zxid(0x1_0000_001f)));
        assert_eq!(zxid("31"), Ok(Zxid(31)));
        assert!(zxid("1f").is_err());
    }

    #[test]
    fn negative_cxid_has_64_bits_as_in_zookeeper() {
        let zxid = Zxid(1);
        let header = TxnHeader { session: SessionId(7), cxid: -11, zxid, time: 0 };
        let txn = Txn { header, body: TxnBody::CloseSession { paths: Default::default() }, digest: None };
        let logged = LoggedTxn { zxid, offset: 0, txn: Default::default(), mismatch: None };
        let line = line(&logged, &txn);
        assert!(line.contains(" session 0x7 cxid 0xfffffffffffffff5 zxid "), "{line}");
    }

    #[test]
    fn control_characters_and_invalid_utf8_are_escaped() {
        assert_eq!(shown("a\n\\\u{fc}".as_bytes()), "a\\n\\\\\u{fc}");
        assert_eq!(shown(&[b'x', 0xff, 0]), "x\\xff\\u{0}");
        assert_eq!(data(None), "null");
        assert_eq!(data(Some(b"")), "");
    }
}
