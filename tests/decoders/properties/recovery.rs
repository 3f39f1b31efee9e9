//! Damaged histories: a server refuses to start with one, or continues with a prefix of it.
//!
//! The first four bytes of the input are the damage: its kind, the file, and the place in it. Each further byte is a
//! txn: it sets the length of the txn's body, and whether a new file begins with the txn. For some kinds, the further
//! bytes are the body of a snapshot instead.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::{Compression, Epoch, Epochs, ServerId, Write, WriteSeq, Zxid};
use quorate_core::tree::Tree;
use quorate_storage::{Disk, Layout, Options, SimDisk, Store};

use super::{log, snapshot};

/// Bytes from this value on begin a new log file before their txn.
const NEW_FILE: u8 = 0xe0;
/// Limit of the txns: more of them find no further faults.
const TXNS_MAX: usize = 40;

pub fn check_input(input: &[u8]) {
    let Some(([kind, file, high, low], txns)) = input.split_first_chunk() else { return };
    let place = usize::from(u16::from_be_bytes([*high, *low]));
    if kind & 0x80 != 0 {
        return of_snapshot(*kind, place, txns);
    }
    let (disk, written) = history(txns);
    let files = disk.files();
    let (path, _) = &files[usize::from(*file) % files.len()];
    damage(&disk, path, *kind, place);
    if let Some(recovered) = log::start(&disk) {
        let count = recovered.txns.len();
        assert!(written.get(..count) == Some(&recovered.txns[..]), "no prefix: {count} of {}", written.len());
    }
}

/// Returns a disk with these txns, and the txns.
fn history(bodies: &[u8]) -> (SimDisk, Vec<(Zxid, Bytes)>) {
    let disk = SimDisk::new(1);
    let options = Options { prealloc_bytes: 64, ..Options::default() };
    let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
    let opened = Store::open(Arc::new(disk.clone()), layout, options, &log::contents());
    let (mut store, _) = opened.expect("an empty disk");

    let epochs = Epochs { accepted: Epoch(0), current: Epoch(0) };
    let (mut written, mut batch) = (Vec::new(), vec![(WriteSeq(0), Write::Epochs(epochs))]);
    for (number, body) in (1u64..).zip(bodies.iter().take(TXNS_MAX)) {
        if *body >= NEW_FILE {
            store.perform(&batch).and_then(|_| store.roll()).expect("the disk takes it");
            batch.clear();
        }
        let zxid = Zxid(number as i64);
        let mut txn = vec![*body; 32 + usize::from(*body % NEW_FILE)];
        // The zxid follows the session id and the cxid in the header of a txn.
        txn[12..20].copy_from_slice(&zxid.0.to_be_bytes());
        let txn = Bytes::from(txn);
        written.push((zxid, txn.clone()));
        batch.push((WriteSeq(number), Write::Append { zxid, txn }));
    }

    store.perform(&batch).expect("the disk takes it");
    (disk, written)
}

/// Flips a bit, cuts the file, or appends bytes.
fn damage(disk: &SimDisk, path: &Path, kind: u8, place: usize) {
    let mut content = disk.read(path).expect("the file exists");
    let at = place % content.len().max(1);
    match kind % 3 {
        0 => content.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << (kind / 3 % 8)),
        1 => content.truncate(at),
        _ => content.extend(std::iter::repeat_n(kind, place % 64)),
    }
    disk.put(path, &content);
}

fn of_snapshot(kind: u8, place: usize, body: &[u8]) {
    let body = Bytes::copy_from_slice(body);
    let Ok(tree) = Tree::from_body(Zxid(1), body.clone(), None) else { return };
    let compression = [Compression::None, Compression::Gzip, Compression::Snappy][usize::from(kind >> 4) % 3];
    let disk = snapshot::written(compression, &body, tree.digest());
    let path = snapshot::path(compression);
    damage(&disk, &path, kind, place);
    // Undetected damage is harmless: it may lie in the time in gzip's header, or in a section for newer releases.
    if let Some((_, again)) = snapshot::read(&disk, &path) {
        assert_eq!(again, body.into());
    }
}
