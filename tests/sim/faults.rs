//! The faults of a run: their kinds, times and durations.
//!
//! In: a seed, and the setup of the run. Out: the next fault, and when it is due.
//!
//! Invariants:
//! * one seed and one setup give one sequence of faults;
//! * every fault that lasts has an end, and none begins after the faulty phase.
//!
//! See also: injecting a fault (`nemesis`).

use quorate_base::rng::Rng;

use crate::queue::Micros;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// Packets in one direction between two servers are delayed.
    Delay,
    /// Every packet has its own delay, so that peers get packets in different orders.
    Reorder,
    /// One link delivers nothing for a while.
    Stall,
    /// One link breaks.
    Break,
    /// The next link on which NEWLEADER arrives breaks at once, while the learner's disk is busy with it.
    BreakInSync,
    /// Packets in one direction between two servers are lost.
    OneWay,
    /// Servers are split in two.
    Partition,
    /// A process is killed; its disk keeps what was written.
    Kill,
    /// A machine loses power: unsynced writes are lost, the last one is torn.
    PowerCut,
    /// Power fails in the middle of writing a batch.
    PowerCutInWrite,
    /// A server starts again.
    Restart,
    /// Syncs of one disk take long.
    SlowDisk,
    /// A disk returns errors: its process ends.
    DiskError,
    /// A machine loses power, and a bit in a log or snapshot of its disk is flipped.
    BitFlip,
    /// A wall clock jumps.
    ClockJump,
    /// A clock runs fast or slow from now on.
    ClockDrift,
    /// The membership changes.
    Reconfig,
    /// Leadership is transferred on command.
    TransferLeadership,
    /// A client goes silent for longer than its session lasts.
    Expiry,
    /// A client's connection breaks.
    ClientBreak,
    /// A disk fills up to its reserve, or into it, until space is freed.
    FullDisk,
    /// A process is killed while its disk works, and the power of its machine fails some time later.
    KillInWrite,
    /// A process is frozen for a while, then continues with its old state and everything that arrived meanwhile.
    Freeze,
    /// A server starts with an empty disk.
    LostDisk,
    /// A minority of the voters has full disks: the others must serve, also after the loss of a leader.
    FullMinority,
    /// Trees in memory differ from their txns: they must be replaced, and the ensemble must serve.
    WrongTree,
    /// Requests of a client arrive so late that the client has moved to another connection.
    LateBytes,
    /// An epoch has no zxids left, and nothing else is wrong: the ensemble must serve in a new one.
    FullEpoch,
    /// A sync hangs on the event loop. The connections of clients go on.
    HungLoop,
    /// A sync hangs on the thread of the disk. The event loop goes on.
    HungDisk,
    /// A machine loses power, and a file of its disk is gone, or all files of a directory.
    LostFile,
    /// Single ports are closed, but a quorum of the voters reach each other on all ports: they must serve.
    ClosedPorts,
}

/// Every kind.
pub const FAULT_KINDS: [FaultKind; 32] = [
    FaultKind::Delay,
    FaultKind::Reorder,
    FaultKind::Stall,
    FaultKind::Break,
    FaultKind::BreakInSync,
    FaultKind::OneWay,
    FaultKind::Partition,
    FaultKind::Kill,
    FaultKind::PowerCut,
    FaultKind::PowerCutInWrite,
    FaultKind::Restart,
    FaultKind::SlowDisk,
    FaultKind::DiskError,
    FaultKind::BitFlip,
    FaultKind::ClockJump,
    FaultKind::ClockDrift,
    FaultKind::Reconfig,
    FaultKind::TransferLeadership,
    FaultKind::Expiry,
    FaultKind::ClientBreak,
    FaultKind::FullDisk,
    FaultKind::KillInWrite,
    FaultKind::Freeze,
    FaultKind::LostDisk,
    FaultKind::FullMinority,
    FaultKind::WrongTree,
    FaultKind::LateBytes,
    FaultKind::FullEpoch,
    FaultKind::HungLoop,
    FaultKind::HungDisk,
    FaultKind::LostFile,
    FaultKind::ClosedPorts,
];

/// Number of faults of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts([u64; FAULT_KINDS.len()]);

impl FaultCounts {
    /// Counts a fault.
    pub fn add(&mut self, kind: FaultKind) {
        self.0[kind as usize] += 1;
    }

    /// Returns the number of faults of one kind.
    pub fn of(&self, kind: FaultKind) -> u64 {
        self.0[kind as usize]
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &FaultCounts) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum += count);
    }
}

/// Whether a run begins with fewer members than servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// The others join.
    Wanted,
    /// All are members.
    Done,
}

/// Other faults while a leader is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrozenLeader {
    /// None: the others must serve.
    Alone,
    /// Any other fault.
    AmongFaults,
    /// None, and `syncLimit` is raised: the leader keeps its followers, and is frozen for longer than the session timeout.
    KeepsFollowers,
}

/// The sequence of faults of a run.
pub struct FaultPlan {
    rng: Rng,
    /// Mean time between two faults.
    pause: Micros,
    /// The kinds of this run, some more than once.
    kinds: Vec<FaultKind>,
}

impl FaultPlan {
    /// Creates the plan of a seed: most runs have all kinds of faults, some only a few, which are frequent then. An
    /// ensemble that has to grow changes its membership more often.
    pub fn new(seed: u64, tick: Micros, growth: Growth, frozen_leader: FrozenLeader) -> FaultPlan {
        let mut rng = Rng::new(seed);
        // These follow from other events.
        let all = FAULT_KINDS
            .iter()
            .copied()
            .filter(|kind| !matches!(kind, FaultKind::Restart | FaultKind::FullEpoch));
        // These have many conditions, and are often not possible.
        let rare = [
            FaultKind::BitFlip,
            FaultKind::LostDisk,
            FaultKind::LostDisk,
            FaultKind::FullMinority,
            FaultKind::WrongTree,
        ];
        let mut kinds: Vec<FaultKind> = all.chain(rare).collect();

        if rng.below(3) == 0 {
            let keep = 3 + rng.below(4) as usize;
            while kinds.len() > keep {
                kinds.remove(rng.below(kinds.len() as u64) as usize);
            }
        }

        if growth == Growth::Wanted {
            kinds.extend([FaultKind::Reconfig; 4]);
        }
        if frozen_leader == FrozenLeader::KeepsFollowers {
            kinds.extend([FaultKind::Freeze; 4]);
        }

        let pause = Micros(tick.0 + rng.below(tick.0 * 4)).min(Micros::of_ms(1_500));
        FaultPlan { rng, pause, kinds }
    }

    /// Returns the time until the next fault.
    pub fn pause(&mut self) -> Micros {
        Micros(1_000 + self.rng.below(self.pause.0 * 2))
    }

    pub fn next(&mut self) -> FaultKind {
        self.kinds[self.rng.below(self.kinds.len() as u64) as usize]
    }

    /// Returns the duration of a fault: mostly short, sometimes long enough that every server notices.
    pub fn span(&mut self, tick: Micros) -> Micros {
        match self.rng.below(4) {
            0 => Micros(1_000 + self.rng.below(tick.0 / 2)),
            1 | 2 => Micros(tick.0 / 2 + self.rng.below(tick.0 * 3)),
            _ => Micros(tick.0 * 2 + self.rng.below(tick.0 * 8)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_kinds_are_listed_in_discriminant_order() {
        for (index, kind) in FAULT_KINDS.iter().enumerate() {
            assert_eq!(*kind as usize, index);
        }
    }
}
