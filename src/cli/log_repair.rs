//! `quorate log cut` and `quorate log fix`: recover data from a log that a start would refuse.
//!
//! In: a log file. Out: a truncated copy, or one with corrected checksums.
//!
//! Invariants:
//! * the log itself is changed by `cut --in-place` only;
//! * txns that are lost are reported, or the command refuses.
//!
//! See also: inspecting logs (`log`), changing files (`storage::offline`).

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::log::zxid;
use super::output::say;
use quorate_base::Zxid;
use quorate_core::tree::Txn;
use quorate_storage::FileSystem;
use quorate_storage::offline::{
    TruncateAt, copy_repaired, copy_truncated, plan_truncation, truncate_in_place,
};

/// Arguments of `quorate log cut`.
#[derive(Debug, clap::Args)]
pub struct CutArgs {
    /// The log file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The last txn to keep.
    #[arg(long, value_name = "ZXID", value_parser = zxid, conflicts_with = "at_damage", required_unless_present = "at_damage")]
    after: Option<Zxid>,
    /// Truncate before the first damaged entry.
    #[arg(long)]
    at_damage: bool,
    /// File for the copy.
    #[arg(long, short, value_name = "FILE", conflicts_with = "in_place")]
    output: Option<PathBuf>,
    /// Truncate the log itself.
    #[arg(long)]
    in_place: bool,
}

/// Arguments of `quorate log fix`.
#[derive(Debug, clap::Args)]
pub struct FixArgs {
    /// The log file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// File for the copy.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Runs `quorate log cut`.
pub fn cut(args: &CutArgs) -> anyhow::Result<ExitCode> {
    let at = args.after.map_or(TruncateAt::Damage, TruncateAt::After);
    let path = args.file.canonicalize().unwrap_or_else(|_| args.file.clone());
    let cut = plan_truncation(&FileSystem, &path, at)?;
    let to = if args.in_place {
        truncate_in_place(&FileSystem, &cut)?;
        path
    } else {
        let suffix = format!(".chopped{:x}", cut.last.unwrap_or(Zxid::ZERO).0);
        let copy = args.output.clone().unwrap_or_else(|| with_suffix(&path, &suffix));
        copy_truncated(&FileSystem, &cut, &copy)?;
        copy
    };
    let last = cut.last.map_or("no txn".to_owned(), |zxid| zxid.to_string());
    say!("{} ends with {last} at offset {}; {} txns removed", to.display(), cut.end, cut.removed_txns)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `quorate log fix`.
pub fn fix(args: &FixArgs) -> anyhow::Result<ExitCode> {
    let to = args.output.clone().unwrap_or_else(|| with_suffix(&args.file, ".fixed"));
    let fixed = copy_repaired(&FileSystem, &args.file, &to, Txn::check)?;
    for txn in &fixed.txns {
        say!("fixed {} at offset {}: {}", txn.zxid, txn.offset, txn.flaw)?;
    }
    let (count, all) = (fixed.txns.len(), fixed.txn_count);
    say!("{} has {all} txns, {count} of them with a corrected checksum", to.display())?;
    if let Some((end, torn)) = &fixed.torn {
        say!("{}: incomplete write at offset {end}, which a start removes: {torn}", to.display())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the file's path with a suffix appended.
fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}
