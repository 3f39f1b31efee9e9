//! The format of a txn log file: header, entries, and the end of the valid part.
//!
//! Invariants:
//! * a torn tail is what an interrupted write leaves: the missing part is zeros, and no valid entry follows. Any other
//!   damage is an error;
//! * no input causes a panic, and no allocation trusts a length that exceeds the file.
//!
//! A power failure may lose earlier blocks of an unsynced batch and keep later ones. That leaves a hole: sectors of
//! zeros before a valid entry. No acknowledged txn is missing then, but a batch that was synced, acknowledged and
//! damaged afterwards leaves the same bytes, so the file alone cannot decide it. A hole is reported as such, and is
//! harmless only in the newest file, after the last txn that is known to have been synced (`proof`).
//!
//! See also: which files belong together (`replay`), appending (`log`).

use std::ops::Range;
use std::path::Path;

use bytes::BufMut;
use simd_adler32::adler32;

use crate::error::Error;
use quorate_base::Zxid;

/// "ZKLG", version 2, database 0.
pub(crate) const HEADER: [u8; 16] = [0x5a, 0x4b, 0x4c, 0x47, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0];
/// Length of an entry's prefix: checksum and payload length.
const PREFIX_BYTES: usize = 12;
/// The unit in which a disk writes atomically. Larger sectors are multiples of it.
const SECTOR_BYTES: usize = 512;
/// The last byte of every entry.
const END: u8 = b'B';
/// Length of a txn's header: session, xid, zxid, time and type.
const TXN_HEADER_BYTES: usize = 32;
/// Maximum size of the entries searched for behind damage: any bytes there may look like a length, and each candidate
/// costs a checksum over that many bytes.
const SOUGHT_BYTES_MAX: usize = 4 << 20;
/// The type of a txn that only records an error.
const TYPE_ERROR: i32 = -1;
/// The type of a txn that changes the membership.
const TYPE_RECONFIG: i32 = 16;

pub(crate) fn is_reconfig(txn: &[u8]) -> bool {
    txn.get(28..TXN_HEADER_BYTES) == Some(&TYPE_RECONFIG.to_be_bytes())
}

/// A valid entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub zxid: Zxid,
    /// Whether the txn only records an error.
    pub is_error: bool,
    /// Offset of the entry in the file.
    pub offset: usize,
    /// Range of the txn's bytes in the file.
    pub payload: Range<usize>,
}

impl Entry {
    /// Offset of the next entry.
    pub(crate) fn end(&self) -> usize {
        self.payload.end + 1
    }

    /// The entry in its file, if it was found in a piece that begins at offset `start`.
    pub(crate) fn in_file(&self, start: usize) -> Entry {
        Entry {
            offset: start + self.offset,
            payload: start + self.payload.start..start + self.payload.end,
            ..*self
        }
    }
}

/// The result of scanning a file for replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogScan {
    /// Every entry, in the file's order.
    pub entries: Vec<Entry>,
    /// End of the last entry; 0 if the header is incomplete.
    pub end: usize,
    /// The damage at `end`; `None` if only padding follows.
    pub torn: Option<String>,
}

/// Damage that is no torn tail.
#[derive(Clone, Debug)]
pub(crate) struct LogDamage {
    pub error: Error,
    /// Whether it is a sector of zeros before a valid entry.
    pub is_hole: bool,
}

/// The result of walking a file regardless of damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LenientScan {
    /// Every entry with an intact frame, and its checksum error, if any.
    pub entries: Vec<(Entry, Option<String>)>,
    /// End of the last of them; 0 if the header is incomplete.
    pub end: usize,
    /// The damage at `end`; `None` if only padding follows.
    pub broken: Option<String>,
}

/// Size of a txn's entry in bytes.
pub(crate) fn bytes_of(txn: &[u8]) -> usize {
    PREFIX_BYTES + txn.len() + 1
}

/// Appends the entry of a txn, which takes [`bytes_of`] bytes.
pub(crate) fn encode(txn: &[u8], out: &mut impl BufMut) {
    out.put_u64(u64::from(adler32(&txn)));
    out.put_u32(u32::try_from(txn.len()).expect("a txn's length was checked against the limit"));
    out.put_slice(txn);
    out.put_u8(END);
}

/// The zxid in a txn's header; `None` if the txn is shorter than a header.
pub(crate) fn zxid_of(txn: &[u8]) -> Option<Zxid> {
    let header = txn.get(..TXN_HEADER_BYTES)?;
    Some(Zxid(i64::from_be_bytes(header[12..20].try_into().expect("eight bytes"))))
}

/// The time in a txn's header, in ms since 1970; 0 if the txn is shorter than a header.
pub(crate) fn time_of(txn: &[u8]) -> i64 {
    txn.get(20..).and_then(<[u8]>::first_chunk).map_or(0, |time| i64::from_be_bytes(*time))
}

/// Scans a file for replay. Damage other than a torn tail is an error.
pub(crate) fn scan(path: &Path, bytes: &[u8]) -> Result<LogScan, Error> {
    let (scan, damage) = scan_prefix(path, bytes);
    damage.map_or(Ok(scan), |damage| Err(damage.error))
}

/// Scans a file up to its end or its first damage.
pub(crate) fn scan_prefix(path: &Path, bytes: &[u8]) -> (LogScan, Option<LogDamage>) {
    scan_after(path, bytes, None)
}

/// Like [`scan_prefix`], but only the part after the valid entry `previous`. Earlier bytes are not examined.
pub(crate) fn scan_after(
    path: &Path,
    bytes: &[u8],
    previous: Option<&Entry>,
) -> (LogScan, Option<LogDamage>) {
    let mut scan = LogScan { entries: Vec::new(), end: 0, torn: None };
    let damage =
        |at, what: String, is_hole| Some(LogDamage { error: Error::damaged(path, at, what), is_hole });

    // A crash while the file was created leaves a prefix of the header, and zeros. Anything else is damage.
    if previous.is_none() && !has_header(bytes) {
        let header = &bytes[..bytes.len().min(HEADER.len())];
        let written = header.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        if header[..written] != HEADER[..written] {
            return (scan, damage(0, "invalid log header".to_owned(), false));
        }
        if let Some(next) = valid_entry_after(bytes, 0, Zxid(i64::MIN)) {
            let what = "the header is incomplete, but txns follow".to_owned();
            return (scan, damage(0, what, has_missing_sector(bytes, 0..next.offset)));
        }
        scan.torn = Some("the header is incomplete".to_owned());
        return (scan, None);
    }

    scan.end = previous.map_or(HEADER.len(), Entry::end);
    loop {
        let at = scan.end;
        match entry_at(bytes, at) {
            ParsedEntry::Entry(entry) => {
                scan.end = entry.payload.end + 1;
                scan.entries.push(entry);
            }
            ParsedEntry::Padding => return (scan, None),
            ParsedEntry::TooShort(what) => return (scan, damage(at, what, false)),
            ParsedEntry::BadChecksum(_, what) | ParsedEntry::Malformed(what) => {
                // Dropping the rest of the file is safe only if it was never acknowledged. So no valid txn may follow,
                // and the bytes must look like an interrupted write.
                let last = scan.entries.last().or(previous).map_or(Zxid(i64::MIN), |entry| entry.zxid);
                if let Some(next) = valid_entry_after(bytes, at + 1, last) {
                    // The high half of the 64-bit checksum is always zero.
                    let is_hole = has_missing_sector(bytes, at + 4..next.offset);
                    return (scan, damage(at, format!("{what}, and valid txns follow"), is_hole));
                }
                if !may_be_torn(bytes, at) {
                    return (
                        scan,
                        damage(at, format!("{what}, which an interrupted write cannot cause"), false),
                    );
                }
                scan.torn = Some(what);
                return (scan, None);
            }
        }
    }
}

/// Whether a file that begins with these bytes has a complete header.
pub(crate) fn has_header(bytes: &[u8]) -> bool {
    bytes.len() >= HEADER.len() && bytes[..4] == HEADER[..4]
}

/// Whether the share that some sector has of `part` is all zeros.
fn has_missing_sector(bytes: &[u8], part: Range<usize>) -> bool {
    let starts =
        (part.start / SECTOR_BYTES..part.end.div_ceil(SECTOR_BYTES)).map(|number| number * SECTOR_BYTES);
    let mut shares = starts.map(|start| start.max(part.start)..(start + SECTOR_BYTES).min(part.end));
    shares.any(|share| !share.is_empty() && bytes[share].iter().all(|byte| *byte == 0))
}

enum ParsedEntry {
    Entry(Entry),
    /// Only zeros up to the end.
    Padding,
    /// The checksum is right, but the payload is shorter than a txn header.
    TooShort(String),
    /// Intact except for the checksum.
    BadChecksum(Entry, String),
    Malformed(String),
}

/// Parses the entry at `offset`.
fn entry_at(bytes: &[u8], offset: usize) -> ParsedEntry {
    let rest = &bytes[offset..];
    let Some((prefix, payload)) = rest.split_at_checked(PREFIX_BYTES) else {
        let zeros = rest.iter().all(|byte| *byte == 0);
        return if zeros {
            ParsedEntry::Padding
        } else {
            ParsedEntry::Malformed("the file ends inside an entry".to_owned())
        };
    };

    // An entry is: Adler-32 of the txn (8 bytes), length (4), the txn, and the end byte.
    let checksum = u64::from_be_bytes(prefix[..8].try_into().expect("eight bytes"));
    let length = i32::from_be_bytes(prefix[8..].try_into().expect("four bytes"));
    if checksum == 0 && length == 0 {
        return match rest.iter().position(|byte| *byte != 0) {
            None => ParsedEntry::Padding,
            Some(at) => ParsedEntry::Malformed(format!("the padding is not zero at offset {}", offset + at)),
        };
    }

    let Ok(len) = usize::try_from(length) else {
        return ParsedEntry::Malformed(format!("an entry has the length {length}"));
    };
    let Some(end) = payload.get(len) else {
        return ParsedEntry::Malformed(format!("the file ends inside an entry of {len} bytes"));
    };
    if *end != END {
        return ParsedEntry::Malformed(format!(
            "an entry of {len} bytes ends with {end:#04x}, expected 0x42"
        ));
    }

    let payload = &payload[..len];
    let actual = u64::from(adler32(&payload));
    let mismatch = || format!("an entry has the checksum {actual:#x}, expected {checksum:#x}");
    let Some(zxid) = zxid_of(payload) else {
        return match actual == checksum {
            true => ParsedEntry::TooShort(format!(
                "an entry with a valid checksum has {len} bytes, fewer than a txn header"
            )),
            false => ParsedEntry::Malformed(mismatch()),
        };
    };

    let is_error = payload[28..32] == TYPE_ERROR.to_be_bytes();
    let start = offset + PREFIX_BYTES;
    let entry = Entry { zxid, is_error, offset, payload: start..start + len };
    if actual == checksum { ParsedEntry::Entry(entry) } else { ParsedEntry::BadChecksum(entry, mismatch()) }
}

/// The complete entries at the start of a part of a file, up to one that is cut off or not written yet.
pub(crate) fn complete_entries(bytes: &[u8]) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    while let ParsedEntry::Entry(entry) =
        entry_at(bytes, entries.last().map_or(0, |last| last.payload.end + 1))
    {
        entries.push(entry);
    }
    entries
}

/// Whether the entry at the start of these bytes has a length that exceeds them.
pub(crate) fn is_cut_off(bytes: &[u8]) -> bool {
    let length = bytes.get(8..).and_then(<[u8]>::first_chunk).map(|length| i32::from_be_bytes(*length));
    length.is_some_and(|length| usize::try_from(length).is_ok_and(|len| PREFIX_BYTES + len >= bytes.len()))
}

/// Whether an interrupted write can have caused the damage that begins here: such a write lacks some sectors, or
/// everything from some byte on, and the missing parts are zeros.
fn may_be_torn(bytes: &[u8], at: usize) -> bool {
    let Some((prefix, payload)) = bytes[at..].split_at_checked(PREFIX_BYTES) else { return true };
    let checksum = u64::from_be_bytes(prefix[..8].try_into().expect("eight bytes"));
    let length = i32::from_be_bytes(prefix[8..].try_into().expect("four bytes"));
    if checksum == 0 && length == 0 {
        return true;
    }

    let Ok(len) = usize::try_from(length) else { return false };

    // The byte at which the entry should end tells the cases apart: the end byte, nothing or zero, or any other.
    match payload.get(len) {
        // The high half of the 64-bit checksum is always zero.
        Some(&END) => has_missing_sector(bytes, at + 4..at + PREFIX_BYTES + len + 1),
        None | Some(0) => {
            // If the checksum matches the bytes up to the last non-zero one, only the length is missing.
            let last = payload.iter().rposition(|byte| *byte != 0);
            last.is_none_or(|last| payload[last] != END || u64::from(adler32(&&payload[..last])) != checksum)
        }
        // Before this point, sectors with the length or parts of the txn may be missing.
        Some(_) => (at + 8) / SECTOR_BYTES != (at + PREFIX_BYTES - 1) / SECTOR_BYTES,
    }
}

/// Every entry with an intact frame, also those with a wrong checksum: for inspecting a damaged file.
pub(crate) fn scan_lenient(bytes: &[u8]) -> LenientScan {
    let mut scan = LenientScan { entries: Vec::new(), end: 0, broken: None };
    if !has_header(bytes) {
        scan.broken = Some("invalid log header".to_owned());
        return scan;
    }

    scan.end = HEADER.len();
    loop {
        let (entry, mismatch) = match entry_at(bytes, scan.end) {
            ParsedEntry::Entry(entry) => (entry, None),
            ParsedEntry::BadChecksum(entry, what) => (entry, Some(what)),
            ParsedEntry::Padding => return scan,
            ParsedEntry::TooShort(what) | ParsedEntry::Malformed(what) => {
                scan.broken = Some(what);
                return scan;
            }
        };
        scan.end = entry.payload.end + 1;
        scan.entries.push((entry, mismatch));
    }
}

/// The zxid of the last valid entry, even behind damage.
pub(crate) fn last_valid_zxid(bytes: &[u8]) -> Option<Zxid> {
    let (mut at, mut last) = (0, None);
    while let Some(next) = valid_entry_after(bytes, at, last.unwrap_or(Zxid(i64::MIN))) {
        let run = complete_entries(&bytes[next.offset..]);
        at = next.offset + run.last()?.payload.end + 1;
        last = run.iter().map(|entry| entry.zxid).max();
    }
    last
}

/// The first valid entry with a zxid above `last` that begins anywhere from `from` on.
fn valid_entry_after(bytes: &[u8], from: usize, last: Zxid) -> Option<Entry> {
    let used_bytes = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
    let entry_bytes_min = PREFIX_BYTES + TXN_HEADER_BYTES + 1;
    (from..(used_bytes + 1).saturating_sub(entry_bytes_min)).find_map(|at| {
        let length = i32::from_be_bytes(bytes[at + 8..at + 12].try_into().expect("four bytes"));
        // A cheap filter before the checksum is computed: the high half of a checksum is zero, and a txn has at least a
        // header. It also keeps the scan of long padding linear.
        let is_plausible = bytes[at..at + 4] == [0; 4]
            && usize::try_from(length).is_ok_and(|len| (TXN_HEADER_BYTES..=SOUGHT_BYTES_MAX).contains(&len));
        let ParsedEntry::Entry(entry) = is_plausible.then(|| entry_at(bytes, at))? else { return None };
        (entry.zxid > last).then_some(entry)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A txn's header and a body.
    fn txn(zxid: i64, body: &[u8]) -> Vec<u8> {
        let mut txn = vec![0; 12];
        txn.extend_from_slice(&zxid.to_be_bytes());
        txn.extend_from_slice(&[0; 8]);
        txn.extend_from_slice(&1i32.to_be_bytes());
        txn.extend_from_slice(body);
        txn
    }

    fn file(zxids: Range<i64>) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        zxids.for_each(|zxid| encode(&txn(zxid, b"body"), &mut bytes));
        bytes
    }

    fn scan_all(bytes: &[u8]) -> Result<LogScan, Error> {
        scan(Path::new("log.1"), bytes)
    }

    fn from_hex(text: &str) -> Vec<u8> {
        let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
        let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
        digits.chunks(2).map(byte).collect()
    }

    #[test]
    fn captured_zookeeper_log_round_trips() {
        let bytes = from_hex(
            "5a4b4c47 00000002 0000000000000000
             00000000a6220984 00000030 0100001e19a90000 00000000 0000000100000001 000001a204d13601 fffffff6
             00000fa0 00000002 0000000051c6d660 42",
        );
        let found = scan_all(&bytes).unwrap();
        let entry = Entry { zxid: Zxid(0x1_0000_0001), is_error: false, offset: 16, payload: 28..76 };
        assert_eq!(found, LogScan { entries: vec![entry], end: 77, torn: None });
        let mut again = HEADER.to_vec();
        encode(&bytes[28..76], &mut again);
        assert_eq!(again, bytes);
    }

    #[test]
    fn padding_ends_a_file() {
        let mut bytes = file(1..4);
        let end = bytes.len();
        for len in [0, 1, 11, 12, 5_000] {
            bytes.resize(end + len, 0);
            let found = scan_all(&bytes).unwrap();
            assert_eq!((found.entries.len(), found.end, found.torn), (3, end, None), "{len}");
        }
    }

    #[test]
    fn byte_after_long_padding_is_detected_immediately() {
        let mut bytes = file(1..4);
        let end = bytes.len();
        // Scanning from each offset to the end would take 2^45 steps.
        bytes.resize(8 << 20, 0);
        bytes.push(1);
        let found = scan_all(&bytes).unwrap();
        assert_eq!((found.entries.len(), found.end), (3, end));
        assert_eq!(found.torn, Some(format!("the padding is not zero at offset {}", 8 << 20)));
    }

    #[test]
    fn truncated_file_keeps_its_complete_entries() {
        let bytes = file(1..4);
        let entry = (bytes.len() - 16) / 3;
        for len in 0..bytes.len() {
            let found = scan_all(&bytes[..len]).unwrap();
            let whole = len.saturating_sub(16) / entry;
            assert_eq!(found.entries.len(), whole, "{len}");
            // Zeros at the end of the truncated file may be padding.
            if len >= 16 && found.torn.is_none() {
                assert!(bytes[found.end..len].iter().all(|byte| *byte == 0), "{len}");
            }
        }
    }

    #[test]
    fn flipped_bit_is_corruption_at_any_offset() {
        let whole = file(1..16);
        let entry = (whole.len() - 16) / 15;
        for at in (0..4).chain(16..whole.len()) {
            for bit in 0..8 {
                let mut bytes = whole.clone();
                bytes[at] ^= 1 << bit;
                bytes.resize(whole.len() + 100, 0);
                match scan_all(&bytes) {
                    Err(Error::Damaged { offset, .. }) => {
                        assert!((at as u64 - offset) < entry as u64, "{at} {bit} {offset}");
                    }
                    other => panic!("{at} {bit}: {other:?}"),
                }
            }
        }
    }

    #[test]
    fn sectors_that_were_not_written_are_a_torn_tail() {
        let mut bytes = file(1..16);
        let start = bytes.len();
        encode(&txn(16, &[7; 2_000]), &mut bytes);
        bytes.resize(bytes.len().next_multiple_of(SECTOR_BYTES), 0);
        let sectors: Vec<_> = (start / SECTOR_BYTES..bytes.len() / SECTOR_BYTES).collect();
        for missing in 1..1 << sectors.len() {
            let mut torn = bytes.clone();
            for (_, sector) in sectors.iter().enumerate().filter(|(index, _)| missing >> index & 1 == 1) {
                torn[start.max(sector * SECTOR_BYTES)..(sector + 1) * SECTOR_BYTES].fill(0);
            }
            let found = scan_all(&torn).unwrap();
            assert_eq!((found.entries.len(), found.end), (15, start), "{missing:b}");
        }
    }

    #[test]
    fn only_a_sector_of_zeros_is_a_hole() {
        let whole = file(1..60);
        let is_hole = |bytes: &[u8]| scan_prefix(Path::new("log.1"), bytes).1.map(|damage| damage.is_hole);
        for sector in 0..4 {
            let mut bytes = whole.clone();
            bytes[sector * SECTOR_BYTES..][..SECTOR_BYTES].fill(0);
            assert_eq!((is_hole(&bytes), last_valid_zxid(&bytes)), (Some(true), Some(Zxid(59))), "{sector}");
        }
        for at in 16..400 {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x10;
            assert_eq!(is_hole(&bytes), Some(false), "{at}");
        }
    }

    #[test]
    fn walk_continues_after_a_bad_checksum() {
        let mut bytes = file(1..4);
        let second = 16 + (bytes.len() - 16) / 3;
        bytes[second + PREFIX_BYTES + 33] ^= 1;
        let walked = scan_lenient(&bytes);
        let flawed: Vec<_> =
            walked.entries.iter().map(|(entry, flaw)| (entry.zxid.0, flaw.is_some())).collect();
        assert_eq!(flawed, [(1, false), (2, true), (3, false)]);
        assert_eq!((walked.end, walked.broken), (bytes.len(), None));
        bytes.truncate(bytes.len() - 1);
        let walked = scan_lenient(&bytes);
        assert_eq!(
            (walked.entries.len(), walked.broken.as_deref()),
            (2, Some("the file ends inside an entry of 36 bytes"))
        );
        assert_eq!(scan_lenient(b"ZKSN").broken.as_deref(), Some("invalid log header"));
    }

    #[test]
    fn valid_checksum_over_a_short_entry_is_corruption() {
        let mut bytes = file(1..2);
        encode(b"short", &mut bytes);
        let error = scan_all(&bytes).unwrap_err();
        assert!(
            error.to_string().contains("log.1 is damaged at offset 65: an entry with a valid checksum has 5")
        );
    }

    #[test]
    fn foreign_header_is_corruption_and_missing_header_only_before_txns() {
        let mut bytes = file(1..3);
        bytes[..16].fill(0);
        assert!(scan_all(&bytes).is_err());
        assert!(scan_all(b"ZKSN").is_err());
        assert_eq!(scan_all(&[0; 500]).unwrap().end, 0);
        assert_eq!(scan_all(b"").unwrap().torn.as_deref(), Some("the header is incomplete"));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), header in any::<bool>()) {
            let mut file = if header { HEADER.to_vec() } else { Vec::new() };
            file.extend(bytes);
            let _ = scan_all(&file);
        }

        #[test]
        fn entries_round_trip(bodies in proptest::collection::vec(
            proptest::collection::vec(any::<u8>(), 0..80), 0..20)
        ) {
            let mut bytes = HEADER.to_vec();
            for (zxid, body) in (1..).zip(&bodies) {
                encode(&txn(zxid, body), &mut bytes);
            }
            let found = scan_all(&bytes).unwrap();
            prop_assert_eq!(found.torn, None);
            prop_assert_eq!(found.entries.len(), bodies.len());
            for (entry, body) in found.entries.iter().zip(&bodies) {
                prop_assert_eq!(&bytes[entry.payload.clone()][32..], &body[..]);
            }
        }
    }
}
