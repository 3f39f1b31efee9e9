//! The file that records that a disk has, or has had, the data of a followed ensemble.
//!
//! Invariants:
//! * the file stays when `version-2` is emptied, so that a promoted server does not follow again.
//!
//! See also: what the record decides (`zab::standby`).

use std::path::PathBuf;

use crate::disk::{Disk, read_file, replace_file};
use crate::error::Error;
use crate::layout::Layout;
use quorate_base::{EnsembleConfig, Epoch, SourceRecord};

const FILE: &str = "quorate-source";

/// Reads the record; `None` if this disk has never followed another ensemble.
pub fn source_record(disk: &dyn Disk, layout: &Layout) -> Result<Option<SourceRecord>, Error> {
    let path = path(layout);
    let Some(bytes) = read_file(disk, &path)? else { return Ok(None) };
    let expected = "\"followed\", \"promotion ID\", \"joined\" or \"left EPOCH\"";
    let record = std::str::from_utf8(&bytes).ok().and_then(parse);
    record.map(Some).ok_or_else(|| Error::invalid_content(&path, &bytes, expected))
}

pub(crate) fn store(disk: &dyn Disk, layout: &Layout, record: &SourceRecord) -> Result<(), Error> {
    let path = path(layout);
    replace_file(disk, &path, text(record).as_bytes()).map_err(Error::io("replace", &path))
}

/// Returns the file, if it is damaged.
pub(crate) fn damaged_file(disk: &dyn Disk, layout: &Layout) -> Option<PathBuf> {
    source_record(disk, layout).is_err_and(|error| error.is_damage()).then(|| path(layout))
}

fn path(layout: &Layout) -> PathBuf {
    layout.data_dir.join(FILE)
}

fn text(record: &SourceRecord) -> String {
    match record {
        SourceRecord::Following { promotions } if promotions.is_empty() => "followed\n".to_owned(),
        SourceRecord::Following { promotions } => format!("promotion {}\n", promotions.join(" ")),
        SourceRecord::Joined { current, proposed: None } => format!("joined\n{current}\n"),
        SourceRecord::Joined { current, proposed: Some(proposed) } => {
            format!("joined\n{current}\nproposed\n{proposed}\n")
        }
        SourceRecord::Left(epoch) => format!("left {epoch}\n"),
    }
}

fn parse(text: &str) -> Option<SourceRecord> {
    let text = text.trim();
    match text.split_once(char::is_whitespace).unwrap_or((text, "")) {
        ("followed" | "promotion", ids) => {
            Some(SourceRecord::Following { promotions: ids.split_whitespace().map(str::to_owned).collect() })
        }
        ("joined", memberships) => {
            let mut memberships = memberships.split("\nproposed\n").map(EnsembleConfig::parse);
            let current = memberships.next()?.ok().filter(|current| !current.members.is_empty())?;
            Some(SourceRecord::Joined { current, proposed: memberships.next().transpose().ok()? })
        }
        ("left", epoch) => {
            epoch.parse().ok().map(Epoch).filter(|epoch| *epoch <= Epoch::MAX).map(SourceRecord::Left)
        }
        (_, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_corruption_is_rejected() {
        let members = |text| EnsembleConfig::parse(text).expect("a membership");
        let (current, next) = (members("server.1=a:1:2\nversion=5"), members("server.2=b:1:2\nversion=6"));
        for record in [
            SourceRecord::Following { promotions: Vec::new() },
            SourceRecord::Following { promotions: vec!["a".to_owned(), "b".to_owned()] },
            SourceRecord::Joined { current: current.clone(), proposed: None },
            SourceRecord::Joined { current, proposed: Some(next) },
            SourceRecord::Left(Epoch(65_536)),
        ] {
            assert_eq!(parse(&text(&record)), Some(record));
        }
        for damaged in ["", "left", "left x", "left 4294967295", "joined", "joined\nserver.1=", "other 1"] {
            assert_eq!(parse(damaged), None, "{damaged:?}");
        }
    }
}
