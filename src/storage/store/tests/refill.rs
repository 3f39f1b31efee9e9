//! Writes a leader's snapshot.

use std::sync::atomic::Ordering;

use super::*;

#[test]
fn refill_shows_progress_and_syncs_every_16_mib() {
    let disk = SimDisk::new(1);
    let (mut store, _) = open(&disk);
    let written = store.snapshots().replacement_bytes();
    let body = SnapshotBody::new(move |out| {
        let before = disk.ops();
        for mib in 1..=20 {
            out.write_all(&vec![0; 1 << 20])?;
            assert_eq!(written.load(Ordering::Relaxed) >> 20, mib);
        }
        assert_eq!(disk.ops() - before, 21, "twenty writes and one sync");
        Ok(())
    });
    perform(&mut store, [Write::Replace { zxid: Zxid(5), body, digest: 3, old: OldFiles::Deleted }]).unwrap();
}
