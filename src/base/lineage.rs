//! The identity of a history of txns, and whether one history continues another.
//!
//! Invariants:
//! * a missing id means unknown, never foreign;
//! * two disks with the same id differ only in txns that one has not received yet, or that were never committed.
//!
//! See also: the origins (`docs/internals/disks.md`).

use std::fmt;

use crate::rng::Rng;
use crate::{Epoch, Zxid};

/// Maximum number of recorded ancestors. With a temporary log, every restart of all members is a recovery, and each
/// notification has the list.
const ANCESTORS_MAX: usize = 1_000;

/// The id of a history. It changes with a restore, a recovery and a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LineageId(pub u64);

/// A short hash of the nodes in a backup. The id of a history that is restored from the backup begins with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(pub u32);

/// The point at which a history has left another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// `None` if the other lineage had no id.
    pub predecessor: Option<LineageId>,
    /// The last txn that both have.
    pub zxid: Zxid,
}

/// How a history began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// With the empty tree of a new ensemble.
    Empty,
    /// It had txns before a leader gave it an id, and may have another id on other disks.
    Unknown,
    /// With a backup, which has no id.
    Restore,
    Recovery(Branch),
    Promotion(Branch),
}

/// The id of a history, and its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    pub id: LineageId,
    /// The last epoch before the first leader with this id.
    pub epoch: Epoch,
    pub origin: Origin,
}

/// The histories that have led to another one by recoveries and promotions, newest first. Disks that 0.2 wrote have none.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Ancestors(Vec<LineageId>);

/// Whether another lineage has every committed txn of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    Continues,
    /// The other lineage has left that of the disk before its last txn.
    Branched,
    Foreign,
    /// The ids do not decide it.
    Unknown,
}

impl Fingerprint {
    /// Returns the fingerprint of a tree with this digest.
    pub fn of(digest: u64) -> Fingerprint {
        LineageId::derive([digest]).fingerprint()
    }
}

impl LineageId {
    /// Returns an id that is the same wherever it is derived from the same numbers.
    pub fn derive(parts: impl IntoIterator<Item = u64>) -> LineageId {
        LineageId(parts.into_iter().fold(0, |hash, part| Rng::new(hash ^ part).next_u64()))
    }

    /// Like [`LineageId::derive`], for a history that begins with a backup whose tree has this digest.
    pub fn of_restore(digest: u64, parts: impl IntoIterator<Item = u64>) -> LineageId {
        LineageId(u64::from(Fingerprint::of(digest).0) << 32 | LineageId::derive(parts).0 >> 32)
    }

    /// Returns the fingerprint of the backup that this history was restored from. For any other lineage it matches no
    /// backup.
    pub fn fingerprint(self) -> Fingerprint {
        Fingerprint((self.0 >> 32) as u32)
    }

    /// Parses the text that `Display` writes.
    pub fn parse(text: &str) -> Option<LineageId> {
        u64::from_str_radix(text, 16).ok().map(LineageId)
    }
}

impl Lineage {
    /// Returns where this history has left its predecessor; `None` if it has none.
    pub fn branch(&self) -> Option<Branch> {
        match self.origin {
            Origin::Recovery(branch) | Origin::Promotion(branch) => Some(branch),
            Origin::Empty | Origin::Unknown | Origin::Restore => None,
        }
    }

    /// Parses the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Lineage> {
        let branch = |predecessor: &str, zxid: &str| {
            let predecessor = if predecessor == "-" { None } else { Some(LineageId::parse(predecessor)?) };
            let zxid = u64::from_str_radix(zxid.strip_prefix("0x")?, 16).ok()?;
            Some(Branch { predecessor, zxid: Zxid(zxid.cast_signed()) })
        };

        let words: Vec<&str> = text.split(' ').collect();
        let [id, epoch, origin @ ..] = &words[..] else { return None };
        let origin = match origin {
            ["empty"] => Origin::Empty,
            ["unknown"] => Origin::Unknown,
            ["restore"] => Origin::Restore,
            ["recovery", predecessor, zxid] => Origin::Recovery(branch(predecessor, zxid)?),
            ["promotion", predecessor, zxid] => Origin::Promotion(branch(predecessor, zxid)?),
            _ => return None,
        };
        Some(Lineage { id: LineageId::parse(id)?, epoch: Epoch(epoch.parse().ok()?), origin })
    }

    /// Returns whether this history, which has these ancestors, descends from the one with `id`.
    pub fn descends_from(&self, ancestors: &Ancestors, id: LineageId) -> bool {
        self.predecessor() == Some(id) || ancestors.0.contains(&id)
    }

    /// Returns the history that this one has left; `None` if there is none, or it had no id.
    pub fn predecessor(&self) -> Option<LineageId> {
        self.branch()?.predecessor
    }

    /// Returns whether a leader may have given this id to `other`, since its own disk had none.
    fn may_rename(&self, other: &Lineage) -> bool {
        self.origin == Origin::Unknown && self.epoch >= other.epoch
    }
}

impl Ancestors {
    /// Returns the ancestors of a history that succeeds `lineage`, whose own ancestors are these.
    pub fn of_successor(&self, lineage: Option<Lineage>) -> Ancestors {
        let Some(lineage) = lineage else { return Ancestors::default() };
        let unrecorded = lineage.predecessor().filter(|id| !self.0.contains(id));
        let ids = std::iter::once(lineage.id).chain(unrecorded).chain(self.0.iter().copied());
        Ancestors(ids.take(ANCESTORS_MAX).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Ancestors> {
        let ids = text.split_whitespace().take(ANCESTORS_MAX).map(LineageId::parse);
        ids.collect::<Option<_>>().map(Ancestors)
    }
}

impl Continuity {
    /// Compares the history of a disk whose last txn is `last` with another one.
    pub fn of(own: Option<Lineage>, last: Zxid, other: Option<Lineage>) -> Continuity {
        // A disk without txns has nothing that another lineage could lack.
        if last <= Zxid::ZERO {
            return Continuity::Continues;
        }
        let (Some(own), Some(other)) = (own, other) else { return Continuity::Unknown };

        match other.branch().filter(|branch| branch.predecessor == Some(own.id)) {
            _ if own.id == other.id => Continuity::Continues,
            Some(branch) if last <= branch.zxid => Continuity::Continues,
            Some(_) => Continuity::Branched,
            // A history that got its id only after it had txns may have two ids, from different leaders.
            None if own.may_rename(&other) || other.may_rename(&own) => Continuity::Unknown,
            None => Continuity::Foreign,
        }
    }
}

impl fmt::Display for LineageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Ancestors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(LineageId::to_string).collect::<Vec<_>>().join(" "))
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.predecessor {
            Some(predecessor) => write!(f, "{predecessor} {}", self.zxid),
            None => write!(f, "- {}", self.zxid),
        }
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.id, self.epoch)?;
        match self.origin {
            Origin::Empty => f.write_str("empty"),
            Origin::Unknown => f.write_str("unknown"),
            Origin::Restore => f.write_str("restore"),
            Origin::Recovery(branch) => write!(f, "recovery {branch}"),
            Origin::Promotion(branch) => write!(f, "promotion {branch}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(id: u64, epoch: u32, origin: Origin) -> Option<Lineage> {
        Some(Lineage { id: LineageId(id), epoch: Epoch(epoch), origin })
    }

    fn from(predecessor: u64) -> Branch {
        Branch { predecessor: Some(LineageId(predecessor)), zxid: Zxid(50) }
    }

    #[test]
    fn successor_continues_a_disk_only_up_to_its_branch() {
        let (own, successor) = (lineage(1, 0, Origin::Empty), lineage(2, 1_000, Origin::Recovery(from(1))));
        assert_eq!(Continuity::of(own, Zxid(99), own), Continuity::Continues);
        assert_eq!(Continuity::of(own, Zxid(50), successor), Continuity::Continues);
        assert_eq!(Continuity::of(own, Zxid(51), successor), Continuity::Branched);
        assert_eq!(Continuity::of(successor, Zxid(9), own), Continuity::Foreign);
    }

    #[test]
    fn missing_or_later_id_is_unknown_and_never_foreign() {
        let (first, named) = (lineage(1, 0, Origin::Empty), lineage(2, 7, Origin::Unknown));
        for (own, other) in [(None, first), (first, None), (first, named), (named, first)] {
            assert_eq!(Continuity::of(own, Zxid(9), other), Continuity::Unknown, "{own:?} {other:?}");
        }
        assert_eq!(Continuity::of(named, Zxid(9), lineage(3, 1_000, Origin::Restore)), Continuity::Foreign);
        assert_eq!(Continuity::of(first, Zxid(9), lineage(3, 0, Origin::Empty)), Continuity::Foreign);
        assert_eq!(Continuity::of(first, Zxid::ZERO, None), Continuity::Continues);
    }

    #[test]
    fn successor_has_all_ancestors_also_of_a_recovery_that_recorded_none() {
        let third = Ancestors::default().of_successor(lineage(2, 1_000, Origin::Recovery(from(1))));
        let fourth = third.of_successor(lineage(3, 2_000, Origin::Recovery(from(2))));
        assert_eq!(fourth, Ancestors([3, 2, 1].map(LineageId).into()));
        assert_eq!(Ancestors::parse(&fourth.to_string()), Some(fourth));
    }

    #[test]
    fn lineage_round_trips_as_text() {
        let unnamed = Branch { predecessor: None, ..from(0) };
        let branches = [Origin::Recovery(from(u64::MAX)), Origin::Promotion(unnamed)];
        for origin in [Origin::Empty, Origin::Unknown, Origin::Restore].into_iter().chain(branches) {
            let text = lineage(7, 3, origin).unwrap().to_string();
            assert_eq!(Lineage::parse(&text), lineage(7, 3, origin), "{text}");
        }
        assert_eq!(Lineage::parse("7 3 recovery"), None);
    }
}
