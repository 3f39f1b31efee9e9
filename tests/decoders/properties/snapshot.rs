//! Snapshot files. The first byte of the input sets the compression, and whether the rest is a whole file or only a
//! body.
//!
//! A body is written to a file with correct checksums first, so that the code after the checks of checksums is reached.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::{ByteChunks, Compression, ServerId, Zxid};
use quorate_core::tree::Tree;
use quorate_storage::inspect::{SnapshotSummary, check_snapshot, read_snapshot};
use quorate_storage::{Disk, Layout, Options, SimDisk, Store};

use super::txns::assert_snapshot_round_trip;

const ZXID: Zxid = Zxid(0x1_0000_0005);
/// Size of the pieces in which a body is read. Records may end anywhere in them.
const PIECE_BYTES: usize = 61;

pub fn check_input(input: &[u8]) {
    let Some((first, rest)) = input.split_first() else { return };
    let compression = [Compression::None, Compression::Gzip, Compression::Snappy][usize::from(first % 3)];
    if first & 0x80 == 0 { file(compression, rest) } else { body(compression, Bytes::copy_from_slice(rest)) }
}

fn file(compression: Compression, content: &[u8]) {
    let disk = SimDisk::new(1);
    let path = path(compression);
    disk.put(&path, content);
    if let Some((summary, body)) = read(&disk, &path)
        && let Ok(tree) = Tree::from_body(ZXID, body, summary.digest)
    {
        assert_snapshot_round_trip(&tree);
    }
}

fn body(compression: Compression, body: Bytes) {
    let whole = Tree::from_body(ZXID, body.clone(), None);
    let pieces: Vec<Bytes> = body.chunks(PIECE_BYTES).map(Bytes::copy_from_slice).collect();
    let joined = Tree::from_body(ZXID, pieces, None);
    assert_eq!(joined.as_ref().map(Tree::digest), whole.as_ref().map(Tree::digest));
    let Ok(tree) = whole else { return };
    assert_snapshot_round_trip(&tree);
    let disk = written(compression, &body, tree.digest());
    let (summary, again) = read(&disk, &path(compression)).expect("it was written");
    assert_eq!(again, body.into());
    assert_eq!((summary.digest, summary.last_processed), (Some((ZXID, tree.digest())), Some(ZXID)));
}

/// Returns a disk with only this snapshot.
pub fn written(compression: Compression, body: &Bytes, digest: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let options = Options { compression, prealloc_bytes: 0, ..Options::default() };
    let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
    let opened = Store::open(Arc::new(disk.clone()), layout, options, &Tree::contents());
    let (store, _) = opened.expect("an empty disk");
    store.snapshots().write(ZXID, digest, |out| out.write_all(body)).expect("the disk takes it");
    disk
}

pub fn path(compression: Compression) -> std::path::PathBuf {
    let suffix = match compression {
        Compression::None => "",
        Compression::Gzip => ".gz",
        Compression::Snappy => ".snappy",
    };
    format!("/d/version-2/snapshot.{:x}{suffix}", ZXID.0).into()
}

/// Returns the content of a file. Both ways to read it must agree, and an error must name the file and the offset.
pub fn read(disk: &dyn Disk, path: &Path) -> Option<(SnapshotSummary, ByteChunks)> {
    match (check_snapshot(disk, path), read_snapshot(disk, path)) {
        (Ok(checked), Ok((summary, body))) => {
            assert_eq!(checked, summary);
            assert_eq!(summary.body_bytes, body.byte_count() as u64);
            Some((summary, body))
        }
        (Err(checked), Err(read)) => {
            for text in [checked.to_string(), read.to_string()] {
                let start = format!("{} is damaged at offset ", path.display());
                assert!(text.starts_with(&start), "{text}");
            }
            None
        }
        (checked, read) => panic!("checked: {checked:?}, read: {read:?}"),
    }
}
