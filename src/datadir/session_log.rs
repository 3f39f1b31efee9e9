//! The file in which a server records the clients of its sessions.
//!
//! Invariants:
//! * the file and its predecessor have a limited size;
//! * nothing depends on the file but the names in `quorate history`, so it is not synced, and a torn line is skipped.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};

use quorate_api::inspection::{Client, SessionRecord};

/// Size at which the file replaces its predecessor: about 80,000 connections.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// How far the clock of a record may be ahead of the leader's, which dates the txns.
const CLOCK_SKEW_MS: i64 = 100;

/// The file of a server's session records.
#[derive(Clone, Debug)]
pub struct SessionLog {
    current: PathBuf,
    previous: PathBuf,
    bytes_max: u64,
}

impl SessionLog {
    pub fn in_dir(data_dir: &Path) -> SessionLog {
        let (current, previous) = (data_dir.join("quorate-sessions"), data_dir.join("quorate-sessions.old"));
        SessionLog { current, previous, bytes_max: FILE_BYTES_MAX }
    }

    /// Appends records. A new file begins with those of the `connected` clients, which may outlive the old one.
    pub fn append(
        &self,
        records: &[SessionRecord],
        connected: impl FnOnce() -> Vec<SessionRecord>,
    ) -> io::Result<()> {
        // A crash may have left half a line. This line break ends it, so that the next record can be parsed.
        let mut lines = b"\n".to_vec();
        if fs::metadata(&self.current).is_ok_and(|file| file.len() >= self.bytes_max) {
            fs::rename(&self.current, &self.previous)?;
            encode(&connected(), self.bytes_max / 2, &mut lines)?;
        }
        encode(records, self.bytes_max, &mut lines)?;
        quorate_storage::file_options(&self.current)
            .create(true)
            .append(true)
            .open(&self.current)?
            .write_all(&lines)
    }

    /// Returns the records of these sessions, oldest first.
    pub fn find(&self, sessions: &BTreeSet<i64>) -> io::Result<Vec<SessionRecord>> {
        self.filter(|session| sessions.contains(&session))
    }

    /// Returns all records, oldest first.
    pub fn all(&self) -> io::Result<Vec<SessionRecord>> {
        self.filter(|_| true)
    }

    fn filter(&self, is_wanted: impl Fn(i64) -> bool) -> io::Result<Vec<SessionRecord>> {
        let mut found = Vec::new();
        for path in [&self.previous, &self.current] {
            let file = match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            for line in BufReader::new(file).split(b'\n') {
                let record = serde_json::from_slice::<SessionRecord>(&line?).ok();
                found.extend(record.filter(|record| is_wanted(record.client.session)));
            }
        }
        Ok(found)
    }
}

fn encode(records: &[SessionRecord], bytes_max: u64, lines: &mut Vec<u8>) -> io::Result<()> {
    for record in records {
        if lines.len() as u64 >= bytes_max {
            break;
        }
        serde_json::to_writer(&mut *lines, record)?;
        lines.push(b'\n');
    }
    Ok(())
}

/// Returns the client of a session at a time: by its last record until then, or else by its first one.
pub fn client_at(records: &[SessionRecord], session: i64, time_ms: i64) -> Option<&Client> {
    let own = || records.iter().filter(|record| record.client.session == session);
    let until_then = own().filter(|record| record.time_ms <= time_ms.saturating_add(CLOCK_SKEW_MS));
    let latest = until_then.max_by_key(|record| record.time_ms);
    latest.or_else(|| own().min_by_key(|record| record.time_ms)).map(|record| &record.client)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(session: i64, time_ms: i64, address: &str) -> SessionRecord {
        SessionRecord { time_ms, client: Client { session, address: address.to_owned(), users: Vec::new() } }
    }

    #[test]
    fn session_log_is_bounded_and_keeps_connected_clients() {
        let dir = std::env::temp_dir().join(format!("quorate-session-log-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let log = SessionLog { bytes_max: 1_000, ..SessionLog::in_dir(&dir) };
        fs::write(&log.current, "{\"time_ms\":1,\"sess").unwrap();
        log.append(&[record(-1, 0, "a:1")], Vec::new).unwrap();
        assert_eq!(log.find(&[-1].into()).unwrap(), [record(-1, 0, "a:1")], "a torn line hides no other");

        for session in 1..200 {
            log.append(&[record(session, session, "b:2")], || vec![record(-1, 0, "a:1")]).unwrap();
        }
        let found: BTreeSet<i64> =
            log.find(&[-1, 1, 199].into()).unwrap().iter().map(|record| record.client.session).collect();
        assert_eq!(found, [-1, 199].into());
        assert!([&log.current, &log.previous].iter().all(|file| fs::metadata(file).unwrap().len() < 1_200));
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn moved_session_has_the_address_of_that_time() {
        let records = [record(1, 2_000, "new"), record(1, 1_000, "old"), record(2, 0, "other")];
        let at = |time| client_at(&records, 1, time).unwrap().address.clone();
        assert_eq!([500, 1_500, 2_500].map(at), ["old", "old", "new"]);
        assert_eq!(client_at(&records, 3, 0), None);
    }
}
