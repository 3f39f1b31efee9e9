//! Disks in a run: batches of writes that take time, snapshots, and power failures during both.
//!
//! In: the writes of a process. Out: reports of durable writes, or the end of the process.
//!
//! Invariants:
//! * a write is reported once the real storage code has synced it on the simulated disk;
//! * there is one batch at a time; writes that arrive while the disk is busy form the next one.
//!
//! See also: the data that survives a crash (`quorate_storage::SimDisk`).

use std::path::Path;

use quorate_base::{DiskSpace, LinkId, LogPosition, SourceRecord, Write, WriteSeq};
use quorate_core::replica::Event;
use quorate_core::tree::TreeSnapshot;
use quorate_storage::{Disk, Error};
use quorate_zab::Input;

use crate::files::RESERVE_BYTES;
use crate::nemesis::Crash;
use crate::network::{Process, Slot};
use crate::queue::Micros;
use crate::world::{Repair, SimEvent, World};

/// Time after which a process restarts that ended for a damaged file.
const RESTART_AFTER: Micros = Micros::of_ms(100);
/// Time after which a leader's snapshot looks for room again.
const ROOM_PAUSE: Micros = Micros::of_ms(200);
/// Maximum duration of a snapshot.
const SNAPSHOT_MAX: Micros = Micros::of_ms(80);

/// More operations than any disk performs.
const NEVER: u64 = u64::MAX / 2;

/// Data of other programs on a full disk: enough that the server keeps its whole reserve free.
const BALLAST: &str = "/others";
const BALLAST_BYTES: usize = 8 * RESERVE_BYTES as usize;

impl World {
    /// Adds a write of a process.
    pub fn write(&mut self, process: Process, seq: WriteSeq, write: Write) {
        let running = self.servers[process.slot.0].running.as_mut().expect("a stepping process runs");
        let is_idle = running.batch.is_empty();
        let loses_vote = matches!(&write, Write::State(state) if !state.condition.is_complete());
        running.queued.push_back((seq, write));
        self.servers[process.slot.0].lacks_data |= loses_vote;
        if is_idle {
            self.begin_batch(process);
        }
    }

    /// Begins a batch with all pending writes.
    fn begin_batch(&mut self, process: Process) {
        let server = &mut self.servers[process.slot.0];
        let running = server.running.as_mut().expect("the process runs");
        running.batch = running.queued.drain(..).collect();
        let span = Micros(50 + self.rng.below(self.setup.sync_max.0)) + server.sync_extra;
        self.queue.after(span, SimEvent::DiskDone(process));
    }

    /// Completes a batch.
    pub fn on_disk_done(&mut self, process: Process) {
        if !self.is_current(process) || self.hangs(process) {
            return;
        }
        let running = self.servers[process.slot.0].running.as_mut().expect("a current process runs");
        let batch = std::mem::take(&mut running.batch);
        let Some((last, _)) = batch.last() else { return };

        let last = *last;
        if let Err(err) = running.files.write(&batch) {
            if running.files.is_blocked() {
                running.batch = batch;
                return self.queue.after(ROOM_PAUSE, SimEvent::DiskDone(process));
            }
            return self.on_disk_error(process.slot, &err);
        }
        let has_more = !running.queued.is_empty();
        let has_left = batch.iter().any(
            |(_, write)| matches!(write, Write::Source(record) if matches!(**record, SourceRecord::Left(_))),
        );
        self.servers[process.slot.0].is_promoted |= has_left;
        if has_more {
            self.begin_batch(process);
        }
        self.step(process, Event::Zab(Input::Synced(last)));
        self.check_free_space(process);
    }

    /// Checks the free space on a process's disk. If its level has changed, purges old files and notifies the
    /// process.
    pub fn check_free_space(&mut self, process: Process) {
        let slot = process.slot;
        let server = &mut self.servers[slot.0];
        let may_be_full =
            server.full_at.is_some() || self.observed.server(slot).free_space != DiskSpace::Enough;
        let Some(running) =
            server.running.as_mut().filter(|_| may_be_full && server.incarnation == process.incarnation)
        else {
            return;
        };

        let free_space = running
            .files
            .free_space()
            .unwrap_or_else(|err| panic!("{slot:?} cannot read its free disk space: {err}"));
        if free_space == self.observed.server(slot).free_space {
            return;
        }

        if free_space != DiskSpace::Enough {
            drop(running.files.purge(running.replica.log_state())); // if this fails, the disk is as full as before
        }

        self.trace.line(|| format!("   {slot:?} has free space: {free_space:?}"));
        self.observed.servers[slot.0].free_space = free_space;
        self.oracle.had_full_disk = true;
        self.step(process, Event::DiskSpace(free_space));
    }

    /// Reads a part of a process's log for a learner.
    pub fn read_log(&mut self, process: Process, link: LinkId, position: LogPosition) {
        let running = self.servers[process.slot.0].running.as_ref().expect("a stepping process runs");
        let part = running.files.read_log(position).map_err(|err| err.to_string());
        self.syncs.parts += u64::from(part.is_ok());
        let span = Micros(20 + self.rng.below(1_000));
        self.queue.after(span, SimEvent::Deliver(process, Box::new(Event::Zab(Input::LogRead(link, part)))));
    }

    /// Begins a snapshot of a process.
    pub fn take_snapshot(&mut self, process: Process, image: TreeSnapshot) {
        let (zxid, durable) = (image.zxid(), self.observed.server(process.slot).durable.last());
        assert!(
            zxid <= durable,
            "durability: {process:?} writes snapshot {zxid}, and its log ends at {durable}"
        );

        let running = self.servers[process.slot.0].running.as_mut().expect("a stepping process runs");
        assert!(running.snapshot.is_none(), "one snapshot at a time");
        running.snapshot = Some(image);
        if self.setup.has_endless_snapshots {
            return;
        }
        let span = Micros(1_000 + self.rng.below(SNAPSHOT_MAX.0));
        self.queue.after(span, SimEvent::SnapshotDone(process));
    }

    /// Completes a snapshot.
    pub fn on_snapshot_done(&mut self, process: Process) {
        if !self.is_current(process) {
            return;
        }
        let running = self.servers[process.slot.0].running.as_mut().expect("a current process runs");
        let image = running.snapshot.take().expect("a snapshot is being written");
        if let Err(err) = running.files.roll() {
            return self.on_disk_error(process.slot, &err);
        }
        let written = running.files.snapshot(&image, running.replica.log_state());
        let is_full = self.servers[process.slot.0].full_at.is_some();
        match written {
            Err(err) if !(err.is_full() && is_full || image.is_corrupt()) => {
                self.on_disk_error(process.slot, &err)
            }
            // The server continues without the snapshot.
            Ok(()) | Err(_) => self.step(process, Event::SnapshotEnded),
        }
    }

    /// Ends a process after a failed write, or after it has read a damaged file, as in a real server. Its
    /// machine is repaired later.
    fn on_disk_error(&mut self, slot: Slot, err: &Error) {
        let server = &self.servers[slot.0];
        let is_full = server.full_at.is_some() && err.is_full();
        let failing = server.failing;
        assert!(failing.is_some() || is_full || !server.flipped.is_empty(), "{slot:?} cannot write: {err}");
        if !is_full && failing != Some(Crash::Power) {
            self.queue.after(RESTART_AFTER, SimEvent::Repair(Repair::Start(slot)));
        }
        self.crash(slot, failing.unwrap_or(Crash::Power));
    }

    /// Leaves `free_bytes` free on a disk, with data of other programs.
    pub fn fill_disk(&mut self, slot: Slot, free_bytes: u64) {
        let server = &mut self.servers[slot.0];
        server.disk.put(Path::new(BALLAST), &[0; BALLAST_BYTES]);
        // The disk may be nearly full already, because of another fault.
        let space = server.disk.space(Path::new("/")).expect("there is a root");
        server.full_at = Some(space.total_bytes - space.free_bytes + free_bytes);
        server.set_faults();
    }

    /// Frees the space on a disk. A process that ended for lack of it starts.
    pub fn free_disk(&mut self, slot: Slot) {
        let server = &mut self.servers[slot.0];
        server.full_at = None;
        server.set_faults();
        self.on_repair(Repair::Start(slot));
    }

    /// Cuts the power of a server after `ops` further disk operations.
    pub fn fail_after(&mut self, slot: Slot, ops: u64) {
        let server = &mut self.servers[slot.0];
        server.failing = Some(Crash::Power);
        server.disk.power_off_after(ops);
    }

    /// Ends a process while its disk works on a batch: only the first operations are performed.
    pub fn fail_in_write(&mut self, slot: Slot) {
        let ops = self.rng.below(12);
        let server = &mut self.servers[slot.0];
        let Some(running) = server.running.as_mut() else { return };
        let mut batch = std::mem::take(&mut running.batch);
        batch.extend(running.queued.drain(..));
        server.disk.power_off_after(ops);
        let written = running.files.write(&batch);
        let written = written.and_then(|()| match running.snapshot.take() {
            Some(image) => running.files.snapshot(&image, running.replica.log_state()),
            None => Ok(()),
        });
        drop(written); // the process that waited for the result is gone
        server.disk.power_off_after(NEVER);
    }
}
