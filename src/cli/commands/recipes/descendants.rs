//! Finds the processes that a command has started, and signals them.
//!
//! A process group is not enough: `timeout`, `su`, `setsid` and interactive shells leave it. On Linux, orphans become
//! children of the reaper, so the parents lead to every descendant. Elsewhere, an orphan is found only if it was seen
//! before, or if its group's leader is found.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp, getpid};

/// A row of the system's process table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub id: Pid,
    parent: Pid,
    pub group: Pid,
    is_zombie: bool,
    /// Tells apart processes with the same id: the start time from `/proc`, or the hash of that from `ps`.
    start: u64,
}

/// The processes below a reaper.
pub(super) struct Descendants {
    reaper: Pid,
    pub is_reaper_dead: bool,
    /// The group of `quorate`, if the command has joined it. It has foreign processes, so it is never signalled.
    pub shared_group: Option<Pid>,
    /// The id and the start of each one in the last search.
    known: BTreeSet<(Pid, u64)>,
}

impl Descendants {
    pub fn of(reaper: Pid) -> Descendants {
        Descendants { reaper, is_reaper_dead: false, shared_group: None, known: BTreeSet::new() }
    }

    /// Returns the descendants that have not ended.
    pub fn running(&mut self) -> Vec<Process> {
        self.search(&process_table()).into_iter().filter(|process| !process.is_zombie).collect()
    }

    /// Sends each descendant a signal that the reaper blocks, except those in `spared_group`.
    pub fn signal(&mut self, signal: Signal, spared_group: Option<Pid>) {
        let mut found = self.search(&process_table());
        found.retain(|process| Some(process.group) != spared_group);

        // A signal for a group also reaches a child that was forked after the search.
        let leaders = found.iter().filter(|process| process.id == process.group).map(|process| process.id);
        let groups = Vec::from_iter([self.reaper].into_iter().chain(leaders));

        // A stopped process handles a signal only after SIGCONT.
        for signal in [signal, Signal::SIGCONT] {
            for group in &groups {
                let _ = killpg(*group, signal);
            }
            for process in found.iter().filter(|process| !groups.contains(&process.group)) {
                let _ = kill(process.id, signal);
            }
        }
    }

    /// Sends SIGKILL to each descendant, and returns those that were running. They may have forked meanwhile.
    pub fn kill(&mut self) -> Vec<Pid> {
        let table = process_table();
        if table.is_empty() {
            let _ = killpg(self.reaper, Signal::SIGKILL);
        }

        // Zombies too, whose other threads may still run.
        let found = self.search(&table);
        for process in &found {
            let _ = kill(process.id, Signal::SIGKILL);
        }
        found.iter().filter(|process| !process.is_zombie).map(|process| process.id).collect()
    }

    /// Returns parents before their children: a shell whose child is killed first would begin its next command.
    fn search(&mut self, table: &[Process]) -> Vec<Process> {
        // The children of a killed reaper pass to `quorate`, whose other children are older or in its own group.
        let reaper = table.iter().find(|process| process.id == self.reaper);
        let is_adopted = |process: &Process| {
            cfg!(target_os = "linux")
                && self.is_reaper_dead
                && reaper.is_some_and(|reaper| {
                    process.parent == getpid()
                        && process.start >= reaper.start
                        && (process.group != getpgrp() || self.shared_group.is_some())
                })
        };

        let (mut ids, mut found) = (BTreeSet::from([self.reaper]), Vec::new());
        loop {
            let others = table.iter().filter(|process| !ids.contains(&process.id));
            let mut next: Vec<Process> =
                others.clone().filter(|process| ids.contains(&process.parent)).copied().collect();
            if next.is_empty() {
                next.extend(others.filter(|process| {
                    ids.contains(&process.group)
                        || self.known.contains(&(process.id, process.start))
                        || is_adopted(process)
                }));
            }
            if next.is_empty() {
                break;
            }
            ids.extend(next.iter().map(|process| process.id));
            found.extend(next);
        }
        self.known = found.iter().map(|process| (process.id, process.start)).collect();
        found
    }
}

/// Makes this process the parent of its orphaned descendants, if the system can.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_child_subreaper(true);
}

/// Returns whether descendants can be found without a process group of their own.
pub(super) fn can_find_orphans() -> bool {
    cfg!(target_os = "linux") && read_proc().is_some()
}

/// Returns all processes, or none if they cannot be listed.
fn process_table() -> Vec<Process> {
    if cfg!(target_os = "linux") { read_proc() } else { run_ps() }.unwrap_or_default()
}

fn read_proc() -> Option<Vec<Process>> {
    // The ids in the `/proc` of another namespace would mean other processes here.
    if parse_id(fs::read_link("/proc/self").ok()?.to_str()?)? != getpid() {
        return None;
    }

    let read = |entry: fs::DirEntry| {
        let id = parse_id(entry.file_name().to_str()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;

        // The name may have any bytes. Fields 3 and later of proc_pid_stat(5) follow it.
        let stat = String::from_utf8_lossy(&stat);
        let fields = Vec::from_iter(stat.rsplit_once(") ")?.1.split(' '));
        let [state, parent, group, ..] = fields[..] else { return None };
        let start = fields.get(19)?.parse().ok()?;
        Some(Process {
            id,
            parent: parse_id(parent)?,
            group: parse_id(group)?,
            is_zombie: state == "Z",
            start,
        })
    };
    Some(fs::read_dir("/proc").ok()?.flatten().filter_map(read).collect())
}

fn run_ps() -> Option<Vec<Process>> {
    let mut command = Command::new("/bin/ps");
    command.args("-A -o pid= -o ppid= -o pgid= -o stat= -o lstart=".split(' '));
    let mut ps = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().ok()?;
    let output = ps.stdout.take().map(std::io::read_to_string);
    // In the reaper, another thread may have taken the status.
    let _ = ps.wait();

    let is_other = |process: &Process| process.id.as_raw() != ps.id().cast_signed();
    Some(output?.ok()?.lines().filter_map(parse_ps_line).filter(is_other).collect())
}

fn parse_ps_line(line: &str) -> Option<Process> {
    let mut fields = line.split_whitespace();
    Some(Process {
        id: parse_id(fields.next()?)?,
        parent: parse_id(fields.next()?)?,
        group: parse_id(fields.next()?)?,
        is_zombie: fields.next()?.starts_with('Z'),
        start: BuildHasherDefault::<DefaultHasher>::new().hash_one(Vec::from_iter(fields)),
    })
}

fn parse_id(text: &str) -> Option<Pid> {
    text.parse().ok().map(Pid::from_raw)
}

#[cfg(test)]
#[path = "../../../../tests/testkit/needs.rs"]
mod needs;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ps_lists_this_process() {
        if needs::lacks_tools(&["/bin/ps"]) {
            return;
        }
        let own = run_ps().unwrap().into_iter().find(|process| process.id == getpid()).unwrap();
        assert_eq!((own.parent, own.group, own.is_zombie), (Pid::parent(), getpgrp(), false));
    }

    #[test]
    fn without_a_subreaper_orphans_are_remembered_but_not_reused_ids() {
        let mut descendants = Descendants::of(Pid::from_raw(10));
        let mut search = |rows: &str| {
            let table = Vec::from_iter(rows.split(',').filter_map(parse_ps_line));
            Vec::from_iter(descendants.search(&table).iter().map(|process| process.id.as_raw()))
        };
        assert_eq!(
            search("5 11 11 S Mon, 9 1 9 S Mon, 10 9 10 S Mon, 11 10 11 S Mon, 12 1 11 S Mon"),
            [11, 5, 12]
        );
        assert_eq!(search("5 1 11 S Mon, 6 5 6 S Tue, 10 9 10 S Mon, 12 1 12 S Tue"), [5, 6]);
    }
}
