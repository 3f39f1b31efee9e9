//! Standard error, which the writers of the ordinary log and of the audit log share.

use std::io::{self, Write as _};
use std::sync::Mutex;
use std::time::Duration;

use crate::net::lock;

/// Pause before the next attempt on a full pipe that another process has made non-blocking.
const FULL_PIPE_PAUSE: Duration = Duration::from_millis(10);

/// Writes whole lines, however long the reader takes. No other thread writes between them. After an error, `lines`
/// is what was not written.
pub(super) fn write(lines: &mut &[u8]) -> io::Result<()> {
    // The lock of standard error is unfair: behind a slow reader, one writer would keep it for good.
    static NEXT_WRITER: Mutex<()> = Mutex::new(());
    let turn = lock(&NEXT_WRITER);
    let mut stderr = io::stderr().lock();
    drop(turn);

    while !lines.is_empty() {
        match stderr.write(lines) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => *lines = &lines[count..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(FULL_PIPE_PAUSE),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
