//! Limits of the operating system for this process.

use std::io::Write as _;
use std::os::fd::{AsFd as _, AsRawFd as _};

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Number of open files reserved for everything except clients. If the limit is low, half of it is reserved.
const OTHER_FILES: u64 = 128;

/// Returns the highest soft limit to ask for. macOS reports no hard limit, but may refuse more than its `OPEN_MAX`.
fn files_max(hard: u64) -> u64 {
    if cfg!(target_os = "macos") { hard.min(10_240) } else { hard }
}

/// Raises the soft limit of open files to the hard limit, as a JVM does at its start. Each connection is an open file,
/// and the soft limit of many systems is 1,024.
pub fn raise_open_files() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    let wanted = files_max(hard);
    if soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_err() {
        let _ =
            writeln!(std::io::stderr(), "quorate: cannot raise the limit of open files; it stays at {soft}");
    }
}

/// Returns how many clients may connect while enough files are left for the disk, other servers and admin requests.
pub fn clients_max() -> u32 {
    let files = open_files_max();
    u32::try_from(files - OTHER_FILES.min(files / 2)).unwrap_or(u32::MAX)
}

pub fn open_files_max() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft)
}

/// Returns whether less than a tenth of the limit of open files is left.
pub fn is_nearly_out_of_files() -> bool {
    // A new descriptor gets the lowest free number. Counting the open ones would take milliseconds on a busy server.
    match std::io::stderr().as_fd().try_clone_to_owned() {
        Ok(lowest) => u64::from(lowest.as_raw_fd().unsigned_abs()) >= open_files_max() / 10 * 9,
        Err(error) => error.raw_os_error() == Some(Errno::EMFILE as i32),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_file_limit_is_raised_to_the_maximum() {
        raise_open_files();
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert!(soft >= files_max(hard));
        assert!(clients_max() > 0 && u64::from(clients_max()) < soft);
    }
}
