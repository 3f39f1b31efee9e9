//! The name of a backup, which records its time, its last txn, and the ensemble and history that it belongs to.
//!
//! The record is in the name, so that it appears together with the backup, and one listing of a folder shows all records.
//!
//! Invariants:
//! * a name without a record, as earlier releases wrote it, is valid;
//! * names sort by their time.
//!
//! See also: the format (`docs/internals/file-formats.md`), what follows from the records (`retention`).

use std::fmt;
use std::str::FromStr;

use quorate_base::{Fingerprint, LineageId, Zxid};

/// Maximum length of an ensemble id, so that a name fits every file system.
const ENSEMBLE_BYTES_MAX: usize = 64;

/// The name of a backup in a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupName {
    /// UTC, as `20261224T181843Z`.
    pub time: String,
    pub zxid: Zxid,
    /// `None` for a backup of an earlier release.
    pub(super) fingerprint: Option<Fingerprint>,
    /// `None` also if the server has reported none.
    pub history: Option<LineageId>,
    pub ensemble: Option<EnsembleId>,
    /// Without a history: the time at which the zxids in the folder last went back. Earlier backups are of another ensemble.
    pub(super) since: Option<String>,
    pub(super) predecessor: Option<Predecessor>,
}

/// The backups that a history continues: those of another lineage, up to a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Predecessor {
    pub time: String,
    pub history: Option<LineageId>,
}

/// An id that the administrator or the operator gives to an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnsembleId(String);

impl BackupName {
    /// Parses the text that `Display` writes; `None` for the name of any other file.
    pub fn parse(text: &str) -> Option<BackupName> {
        let mut parts = text.strip_prefix("quorate-")?.strip_suffix(".gz")?.split('.');
        let (time, zxid) = parts.next()?.split_once("-0x").filter(|(time, _)| time.ends_with('Z'))?;
        let mut name = BackupName {
            time: time.to_owned(),
            zxid: Zxid(u64::from_str_radix(zxid, 16).ok()?.cast_signed()),
            fingerprint: None,
            history: None,
            ensemble: None,
            since: None,
            predecessor: None,
        };

        for part in parts {
            match part.split_once('-')? {
                ("f", value) => name.fingerprint = u32::from_str_radix(value, 16).ok().map(Fingerprint),
                ("h", value) => name.history = LineageId::parse(value),
                ("e", value) => name.ensemble = value.parse().ok(),
                ("s", value) => name.since = Some(value.to_owned()),
                ("p", value) => {
                    let (time, history) = value.split_once('-').unwrap_or((value, ""));
                    name.predecessor =
                        Some(Predecessor { time: time.to_owned(), history: LineageId::parse(history) });
                }
                _ => return None,
            }
        }

        // A file is read and deleted by this value, so no other spelling may stand for it.
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quorate-{}-{}", self.time, self.zxid)?;
        if let Some(Fingerprint(fingerprint)) = self.fingerprint {
            write!(f, ".f-{fingerprint:08x}")?;
        }
        if let Some(history) = self.history {
            write!(f, ".h-{history}")?;
        }
        if let Some(ensemble) = &self.ensemble {
            write!(f, ".e-{ensemble}")?;
        }
        if let Some(since) = &self.since {
            write!(f, ".s-{since}")?;
        }
        match &self.predecessor {
            Some(Predecessor { time, history: Some(history) }) => write!(f, ".p-{time}-{history}.gz"),
            Some(Predecessor { time, history: None }) => write!(f, ".p-{time}.gz"),
            None => f.write_str(".gz"),
        }
    }
}

impl FromStr for EnsembleId {
    type Err = String;

    fn from_str(text: &str) -> Result<EnsembleId, String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if !(1..=ENSEMBLE_BYTES_MAX).contains(&text.len()) || !text.bytes().all(is_allowed) {
            return Err(format!("expected 1 to {ENSEMBLE_BYTES_MAX} letters, digits and dashes"));
        }
        Ok(EnsembleId(text.to_owned()))
    }
}

impl fmt::Display for EnsembleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_parsed_with_and_without_a_record() {
        for record in [
            "",
            ".f-0000002a",
            ".f-0000002a.s-20261121T000000Z",
            ".f-0000002a.h-00000000000000ab.p-20261121T000000Z",
            ".f-0000002a.h-00000000000000ab.e-a-1.p-20261121T000000Z-00000000000000aa",
        ] {
            let name = BackupName::parse(&format!("quorate-20261122T193942Z-0x100000005{record}.gz"));
            let name = name.expect(record);
            assert_eq!((&*name.time, name.zxid), ("20261122T193942Z", Zxid(0x1_0000_0005)));
        }
    }

    #[test]
    fn other_files_have_no_backup_name() {
        for rest in ["", ".copy.gz", ".x-1.gz", ".h-ab.gz", ".e-a_b.gz", " (1).gz"] {
            assert_eq!(BackupName::parse(&format!("quorate-20261224T181200Z-0x5{rest}")), None, "{rest}");
        }
        assert_eq!(BackupName::parse("quorate-1.gz"), None);
    }
}
