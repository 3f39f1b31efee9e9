//! The mix of a load: operations and their shares.
//!
//! Invariants:
//! * a mix has at least one operation with a share over 0.
//!
//! See also: the bytes of the requests (`request`).

use std::str::FromStr;

use quorate_base::rng::Rng;

/// An operation of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// getData of one of the keys.
    Read,
    /// setData of one of the keys.
    Set,
    /// create of a new node below this connection's own node.
    Create,
    /// delete of the oldest node created by this connection, or create if there is none.
    Delete,
    /// getChildren of the keys' parent.
    List,
    /// A multi of two setData, of two of the keys.
    Multi,
    /// getData of one of the keys with a one-shot watch.
    Watch,
}

/// Every operation, in the order of the enum.
pub const OPERATIONS: [Operation; 7] = [
    Operation::Read,
    Operation::Set,
    Operation::Create,
    Operation::Delete,
    Operation::List,
    Operation::Multi,
    Operation::Watch,
];

impl Operation {
    /// Returns the operation's name in a mix.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Read => "read",
            Operation::Set => "set",
            Operation::Create => "create",
            Operation::Delete => "delete",
            Operation::List => "list",
            Operation::Multi => "multi",
            Operation::Watch => "watch",
        }
    }
}

/// The largest share of one operation.
const SHARE_MAX: u64 = 1_000_000;

/// Operations with their shares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    shares: Vec<(Operation, u64)>,
    total: u64,
}

/// Why a mix is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MixError {
    /// An operation that does not exist.
    #[error("unknown operation {name:?}; expected one of {}", OPERATIONS.map(Operation::name).join(", "))]
    Operation {
        /// The name as written.
        name: String,
    },
    /// A share that is not a number within the limits.
    #[error("share {share:?} of {operation} is not a number from 1 to {SHARE_MAX}")]
    Share {
        /// The operation's name.
        operation: String,
        /// The share as written.
        share: String,
    },
}

impl FromStr for Mix {
    type Err = MixError;

    /// Parses `read=9,set=1`. The default share of an operation is 1.
    fn from_str(text: &str) -> Result<Mix, MixError> {
        let shares = text.split(',').map(|part| {
            let (name, share) = part.split_once('=').unwrap_or((part, "1"));
            let found = OPERATIONS.into_iter().find(|operation| operation.name() == name.trim());
            let operation = found.ok_or_else(|| MixError::Operation { name: name.trim().to_owned() })?;
            let number = share.trim().parse().ok().filter(|share| (1..=SHARE_MAX).contains(share));
            let flaw = || MixError::Share { operation: name.trim().to_owned(), share: share.to_owned() };
            Ok((operation, number.ok_or_else(flaw)?))
        });
        let shares: Vec<(Operation, u64)> = shares.collect::<Result<_, MixError>>()?;
        let total = shares.iter().map(|(_, share)| share).sum();
        Ok(Mix { shares, total })
    }
}

impl Mix {
    /// Chooses an operation at random, according to the shares.
    pub fn draw(&self, rng: &mut Rng) -> Operation {
        if let [(only, _)] = self.shares[..] {
            return only;
        }
        let mut at = rng.below(self.total);
        for (operation, share) in &self.shares {
            if at < *share {
                return *operation;
            }
            at -= share;
        }
        unreachable!("a number below the total falls into a share")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_sampled_by_weight() {
        let mix: Mix = "read=9, set".parse().unwrap();
        let mut rng = Rng::new(1);
        let sets = (0..10_000).filter(|_| mix.draw(&mut rng) == Operation::Set).count();
        assert!((800..1_200).contains(&sets), "{sets}");
    }

    #[test]
    fn invalid_mix_is_reported() {
        let error = |text: &str| text.parse::<Mix>().unwrap_err().to_string();
        assert_eq!(
            error("get=1"),
            "unknown operation \"get\"; expected one of read, set, create, delete, list, multi, watch"
        );
        assert_eq!(error("read=0"), "share \"0\" of read is not a number from 1 to 1000000");
        assert!(error("").starts_with("unknown operation \"\""));
    }
}
