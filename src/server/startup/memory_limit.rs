//! The memory limits of this process, and the shares of the lowest one that buffers and queues may take.
//!
//! Invariants:
//! * the shares add up to about a quarter of the limit;
//! * each share holds at least one largest txn;
//! * a lack of file descriptors is not taken for the removal of a limit.
//!
//! See also: what happens when a share is used up (`limits::backpressure`), a change of the limits
//! (`monitors::memory_monitor`).

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use nix::errno::Errno;

use crate::config::Config;
use crate::monitors::beat;
use quorate_zab::PINNED_BYTES_MAX;

/// Control groups of version 1 without a limit report a number beyond this one.
const UNLIMITED: u64 = 1 << 60;
/// Interval at which a running server reads its limits. The kernel has no notification of a change.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// A snapshot frees no space before the txns that were queued ahead of it are in the log. So each queue on the way to a
/// directory with a limit holds at most this fraction (1/64) of it.
const QUEUED_PART_OF_DIR: u64 = 64;

/// The sizes of buffers and queues, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// Large requests of all clients, from their first bytes to their replies.
    pub requests: usize,
    /// Packets that wait for the event loop.
    pub inbox: usize,
    /// Copied replies that wait for slow clients.
    pub replies: usize,
    /// Outdated versions of large nodes that such replies keep.
    pub outdated_replies: usize,
    /// Packets that wait for a slow learner. Learners get the same packets, and share their memory.
    pub send_queue: usize,
    /// The end of the log.
    pub log_tail: usize,
    /// The part of `log_tail` that may wait for the disk, or for a joining learner.
    pub pinned: usize,
    /// The part of `pinned` that may wait for the disk before writes are slowed.
    pub disk_queue: usize,
}

impl MemoryShares {
    pub fn of(config: &Config) -> MemoryShares {
        let of_guest = config.guest.as_ref().and_then(|guest| guest.memory_bytes);
        let MemoryLimits { hard, high } = config.memory_limits;
        let limit = [hard, high, of_guest].into_iter().flatten().min();
        let storage = &config.storage;
        let mut shares = MemoryShares::new(limit, storage.txn_bytes_max as usize);

        for dir_bytes in [storage.data_dir_bytes_max, storage.log_dir_bytes_max].into_iter().flatten() {
            let bytes_max = (dir_bytes / QUEUED_PART_OF_DIR).max(storage.txn_bytes_max.into()) as usize;
            for queue in [&mut shares.requests, &mut shares.inbox, &mut shares.disk_queue] {
                *queue = bytes_max.min(*queue);
            }
        }
        shares
    }

    pub fn new(limit_bytes: Option<u64>, txn_bytes_max: usize) -> MemoryShares {
        let limit = limit_bytes.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let share = |divisor: usize, txns: usize| (limit / divisor).max(txn_bytes_max.saturating_mul(txns));

        // A txn that exceeds one of the fixed maximums passes alone.
        let pinned = share(16, 3).min(PINNED_BYTES_MAX);
        MemoryShares {
            requests: share(64, 1).min(256 << 20),
            inbox: share(128, 1),
            replies: share(64, 1).min(32 << 20),
            outdated_replies: share(32, 1).min(64 << 20),
            // Larger than the log's tail, which a joining learner may get at once.
            send_queue: share(10, 6).min(512 << 20),
            log_tail: share(16, 3),
            pinned,
            disk_queue: pinned,
        }
    }
}

/// What the kernel does with a process at a limit.
#[derive(Clone, Copy, Debug)]
enum LimitKind {
    /// It kills the process.
    Hard,
    /// It slows the process down: `memory.high`, which systemd calls `MemoryHigh`.
    High,
}

/// The lowest limits of this process's control group and its parents, in bytes; `None` if there is none, or it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The memory at which the kernel kills the process.
    pub hard: Option<u64>,
    /// The memory above which the kernel only slows the process down.
    pub high: Option<u64>,
}

impl MemoryLimits {
    /// Reads the current limits. Fails only while the process lacks file descriptors or memory.
    pub fn read() -> io::Result<MemoryLimits> {
        let read = |file: &Path| or_empty(fs::read_to_string(file));
        let groups = read(Path::new("/proc/self/cgroup"))?;
        let hard = lowest_limit(LimitKind::Hard, &groups, read)?;
        Ok(MemoryLimits { hard, high: lowest_limit(LimitKind::High, &groups, read)? })
    }

    /// Waits until the limits differ from these, as after the resize of a pod, and returns the new ones.
    pub async fn changed(self) -> MemoryLimits {
        loop {
            beat::next(READ_INTERVAL).await;

            // Not on a worker, since the kernel sums up all groups below a `memory.stat`.
            if let Some(Ok(limits)) = beat::check(MemoryLimits::read).await
                && limits != self
            {
                return limits;
            }
        }
    }
}

/// Takes a file that is missing or unreadable for an empty one, unless the cause is temporary.
fn or_empty(text: io::Result<String>) -> io::Result<String> {
    let errno = text.as_ref().err().and_then(io::Error::raw_os_error).map(Errno::from_raw);
    match errno {
        Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM) => text,
        _ => Ok(text.unwrap_or_default()),
    }
}

/// Returns the lowest limit of `groups`, which is the text of `/proc/self/cgroup`.
fn lowest_limit(
    kind: LimitKind,
    groups: &str,
    read: impl Fn(&Path) -> io::Result<String>,
) -> io::Result<Option<u64>> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };

        // Each file comes with the text before its number. In version 1, `memory.stat` also shows the limits of parents
        // that a container cannot see.
        let (root, files): (&str, &[(&str, &str)]) = match (controllers, kind) {
            ("", LimitKind::Hard) => ("/sys/fs/cgroup", &[("memory.max", "")]),
            ("", LimitKind::High) => ("/sys/fs/cgroup", &[("memory.high", "")]),
            ("memory", LimitKind::Hard) => (
                "/sys/fs/cgroup/memory",
                &[("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")],
            ),
            _ => continue,
        };

        // A container may have its own group mounted as the root. Then only the last of these directories exists.
        for (file, key) in files {
            for group in Path::new(group.trim_start_matches('/')).ancestors() {
                let text = read(&Path::new(root).join(group).join(file))?;
                limits.extend(text.lines().find_map(|line| line.strip_prefix(key)?.parse::<u64>().ok()));

                // It covers the parents, whose own statistics are costly for the kernel to sum up.
                if *file == "memory.stat" && !text.is_empty() {
                    break;
                }
            }
        }
    }
    Ok(limits.into_iter().min().filter(|limit| *limit < UNLIMITED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{HostInputs, RawConfig, check};

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        limit_of_kind(LimitKind::Hard, groups, files)
    }

    fn limit_of_kind(kind: LimitKind, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let read = |path: &Path| {
            let file = files.iter().find(|file| Path::new("/sys/fs/cgroup").join(file.0) == path);
            Ok(file.map(|file| file.1.to_owned()).unwrap_or_default())
        };
        lowest_limit(kind, groups, read).unwrap()
    }

    #[test]
    fn lowest_limit_of_a_cgroup_and_its_parents_counts() {
        let files = [("a/b/memory.max", "max\n"), ("a/memory.max", "100\n"), ("memory.max", "200\n")];
        assert_eq!(limit_with("0::/a/b\n", &files), Some(100));
        assert_eq!(limit_with("0::/\n", &files), Some(200));
        assert_eq!(limit_with("0::/a/b\n", &files[..1]), None);

        let (groups, root) = ("5:cpu:/\n4:memory:/docker/a\n0::/\n", "memory/memory.limit_in_bytes");
        assert_eq!(limit_with(groups, &[(root, "300\n")]), Some(300));
        assert_eq!(limit_with(groups, &[(root, "9223372036854771712\n")]), None);
    }

    #[test]
    fn limit_of_a_hidden_parent_counts_in_cgroup_v1() {
        let stat = "cache 1\nhierarchical_memory_limit 300\nhierarchical_memsw_limit 200\n";
        let files = [("memory/memory.limit_in_bytes", "9223372036854771712\n"), ("memory/memory.stat", stat)];
        assert_eq!(limit_with("4:memory:/docker/a\n", &files), Some(300));
    }

    #[test]
    fn memory_high_is_found_but_is_no_hard_limit() {
        let files = [("a/b/memory.high", "max\n"), ("a/memory.high", "100\n"), ("a/memory.max", "200\n")];
        let limits = [LimitKind::High, LimitKind::Hard].map(|kind| limit_of_kind(kind, "0::/a/b\n", &files));
        assert_eq!(limits, [Some(100), Some(200)]);
    }

    #[test]
    fn missing_file_means_no_limit_but_a_lack_of_descriptors_is_an_error() {
        let limit_after =
            |errno: Errno| lowest_limit(LimitKind::Hard, "0::/\n", |_| or_empty(Err(errno.into())));
        assert_eq!(limit_after(Errno::ENOENT).unwrap(), None);
        assert!(limit_after(Errno::EMFILE).is_err());
    }

    #[test]
    fn memory_high_sizes_the_shares() {
        let raw = RawConfig::parse("zoo.cfg", "dataDir=/data\nclientPort=2181\n").unwrap();
        let (mut config, _) = check(&raw, &HostInputs::default()).unwrap();
        config.memory_limits = MemoryLimits { hard: Some(1 << 30), high: Some(256 << 20) };
        assert_eq!(MemoryShares::of(&config).log_tail, 16 << 20);
    }

    #[test]
    fn shares_fit_a_quarter_of_the_limit_and_hold_a_largest_txn() {
        let sizes = |limit| {
            let all = MemoryShares::new(Some(limit), 2 << 20);
            [all.requests, all.inbox, all.replies, all.outdated_replies, all.send_queue, all.log_tail]
        };
        assert!(sizes(256 << 20).iter().sum::<usize>() <= 64 << 20);
        assert!(sizes(1 << 20).iter().all(|bytes| *bytes >= 2 << 20));
    }
}
