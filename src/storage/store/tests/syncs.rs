//! Counts the syncs in a row that a write waits for. The manual states these numbers.

use std::sync::atomic::Ordering::Relaxed;

use super::*;

#[test]
fn new_file_syncs_count_log_files_and_epochs_but_no_appends_or_snapshots() {
    let (mut store, _) = open(&SimDisk::new(1));
    let syncs = store.new_file_syncs();
    let mut count = |act: &dyn Fn(&mut Store) -> Result<(), Error>| {
        let before = syncs.load(Relaxed);
        act(&mut store).unwrap();
        syncs.load(Relaxed) - before
    };

    assert_eq!(count(&|store| perform(store, appends(1..=2)).map(drop)), 4, "a log file begins");
    assert_eq!(count(&|store| perform(store, appends(3..=4)).map(drop)), 0);
    assert_eq!(count(&Store::roll), 2, "a log file ends");

    // The disk of the snapshots may work while that of the log hangs.
    assert_eq!(count(&|store| store.snapshots().write(Zxid(4), 8, |out| out.write_all(OTHER))), 0);

    // A learner waits for these syncs of its leader without a sign of life.
    let accepted = Epochs { accepted: Epoch(1), current: Epoch(0) };
    assert_eq!(count(&|store| perform(store, [Write::Epochs(accepted)]).map(drop)), 4);
}
