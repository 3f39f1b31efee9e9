//! Log files. If the first byte of the input is odd, the checksums and end marks of all entries are corrected first, so
//! that the code after these checks is reached.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::{ByteChunks, Recovered, ServerId, StateDecoder};
use quorate_storage::inspect::{check_log, preview_recovery, read_log};
use quorate_storage::{Error, Layout, Options, SimDisk, Store};
use simd_adler32::adler32;

use super::EMPTY_BODY;

const HEADER_BYTES: usize = 16;

pub fn check_input(input: &[u8]) {
    let Some((first, rest)) = input.split_first() else { return };
    let mut content = rest.to_vec();
    if first & 1 == 1 {
        fix_checksums(&mut content);
    }

    let path = Path::new("/d/version-2/log.1");
    let disk = SimDisk::new(1);
    disk.put(path, &content);
    let walked = read_log(&disk, path).expect("a file that exists");

    match check_log(&disk, path, contents().check) {
        Ok(summary) => {
            let whole = walked.txns.iter().take_while(|txn| txn.mismatch.is_none()).count();
            assert_eq!(summary.txn_count, whole, "what a start takes is what is shown as whole");
        }
        Err(error) => assert_has_location(&error),
    }

    let Some(recovered) = start(&disk) else { return };
    let shown: Vec<_> = walked.txns.into_iter().map(|txn| (txn.zxid, txn.txn)).collect();
    let mut zxids: Vec<_> = recovered.txns.iter().map(|(zxid, _)| *zxid).collect();
    for txn in &recovered.txns {
        assert!(shown.contains(txn), "{} is not in the file", txn.0);
    }
    zxids.dedup();
    assert!(zxids.is_sorted() && zxids.len() == recovered.txns.len(), "ascending");
}

/// Corrects the checksum and the end mark of every entry whose length fits.
fn fix_checksums(content: &mut [u8]) {
    let mut at = HEADER_BYTES;
    while let Some(length) = content.get(at + 8..at + 12) {
        let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        let start = at + 12;
        let Some(payload) = content.get(start..start + length) else { return };
        let checksum = u64::from(adler32(&payload));
        if length == 0 || start + length >= content.len() {
            return;
        }
        content[at..at + 8].copy_from_slice(&checksum.to_be_bytes());
        content[start + length] = b'B';
        at = start + length + 1;
    }
}

/// Returns a decoder that takes snapshots and txns as bytes without a meaning.
pub fn contents() -> StateDecoder<ByteChunks> {
    let empty = Bytes::from_static(EMPTY_BODY);
    StateDecoder { empty, ..StateDecoder::unread(&[]) }
}

/// Returns what a start recovers from the disk. A second start must recover the same from the files that the first
/// left, and an error must name the file and the offset.
pub fn start(disk: &SimDisk) -> Option<Recovered> {
    let open = || {
        let options = Options { trust_empty: true, prealloc_bytes: 0, ..Options::default() };
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        let found = preview_recovery(disk, &layout, &options, &contents()).map(|found| found.txns);
        let opened = Store::open(Arc::new(disk.clone()), layout, options, &contents());
        (found, opened.map(|(_, recovered)| recovered))
    };

    match open() {
        (Ok(found), Ok(recovered)) => {
            assert_eq!(found, recovered.txns, "what the tools say is what a start does");
            let (_, again) = open();
            assert_eq!(again.expect("the first start repaired the files").txns, recovered.txns);
            Some(recovered)
        }
        (Err(found), Err(error)) => {
            assert_eq!(found.cause().to_string(), error.cause().to_string());
            assert_has_location(error.cause());
            None
        }
        (found, opened) => panic!("examined: {found:?}, opened: {opened:?}"),
    }
}

fn assert_has_location(error: &Error) {
    let text = error.to_string();
    let is_of_whole_file = matches!(error, Error::InvalidContent { .. } | Error::Lost { .. });
    assert!(text.contains("/d/version-2") && (is_of_whole_file || text.contains("offset")), "{text}");
}
