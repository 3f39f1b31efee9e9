//! Identifiers of transactions, epochs, servers, sessions, connections and links.
//!
//! Invariants:
//! * identifiers are ordered as signed integers, as in Apache ZooKeeper.
//!
//! See also: creating session ids (`session`), choosing an epoch (`zab`).

use std::fmt;

/// Defines identifiers, each with the format in which `Debug` and `Display` print it.
macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident($inner:ty) = $format:literal),* $(,)?) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    )*};
}

ids! {
    /// A transaction id, which defines the total order: epoch in the high 32 bits, counter in the low 32 bits.
    Zxid(i64) = "0x{:x}",
    /// The term of one leader. At most 0x7fff_fffe, so that no zxid is negative.
    Epoch(u32) = "{}",
    /// The number N of `server.N`, as in the file `myid`.
    ServerId(i64) = "{}",
    /// A client's session. Never 0 for a session that exists.
    SessionId(i64) = "0x{:x}",
    /// A client's TCP connection. Numbers are never reused within a process.
    ConnId(u64) = "c{}",
    /// A TCP connection on the quorum port. Numbers are never reused within a process.
    LinkId(u64) = "l{}",
}

impl Zxid {
    /// Before the first transaction.
    pub const ZERO: Zxid = Zxid(0);
    /// The last zxid of a server whose empty disk may not vote, and the zxid in replies without one.
    pub const NONE: Zxid = Zxid(-1);
    /// The last usable counter of an epoch. The next proposal needs a new epoch.
    pub const LAST_COUNTER: u32 = 0xffff_fffe;

    #[inline]
    pub fn new(epoch: Epoch, counter: u32) -> Zxid {
        Zxid(i64::from(epoch.0) << 32 | i64::from(counter))
    }

    /// Returns the epoch in the high half; a negative zxid belongs to epoch 0.
    #[inline]
    pub fn epoch(self) -> Epoch {
        Epoch(u32::try_from(self.0 >> 32).unwrap_or(0))
    }

    /// Returns the counter in the low half.
    #[inline]
    pub fn counter(self) -> u32 {
        (self.0 & 0xffff_ffff) as u32
    }

    /// Returns the zxid that follows in the same epoch.
    #[inline]
    pub fn next(self) -> Zxid {
        Zxid(self.0 + 1)
    }

    /// Returns whether `next` can directly follow this txn: the counter increases by 1 inside an epoch, and begins with
    /// 1 in a new epoch. The counter of a standalone ZooKeeper overflows into the epoch.
    #[inline]
    pub fn may_precede(self, next: Zxid) -> bool {
        next == self.next() || next.epoch() > self.epoch() && next.counter() == 1
    }
}

/// Parses the hexadecimal text that `Display` writes, also that of [`Zxid::NONE`]. The `0x` may be missing.
impl std::str::FromStr for Zxid {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Zxid, Self::Err> {
        Ok(Zxid(u64::from_str_radix(text.strip_prefix("0x").unwrap_or(text), 16)?.cast_signed()))
    }
}

impl Epoch {
    /// The largest epoch that may be used.
    pub const MAX: Epoch = Epoch(0x7fff_fffe);

    #[inline]
    pub fn next(self) -> Epoch {
        Epoch(self.0 + 1)
    }
}

impl ServerId {
    /// The proposed leader in the vote of an observer, or of a server without a vote (`-2^63`).
    pub const NOBODY: ServerId = ServerId(i64::MIN);
}

impl SessionId {
    /// No session: a new client, or a request of the server itself.
    pub const NONE: SessionId = SessionId(0);
    /// Size of a guest's range of session ids.
    pub const GUEST_RANGE: i64 = 1 << 20;
    /// The server id is in the highest byte of a session id.
    pub const SERVER_SHIFT: u32 = 56;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxid_is_epoch_then_counter() {
        let zxid = Zxid::new(Epoch(3), 7);
        assert_eq!(zxid.0, 0x3_0000_0007);
        assert_eq!((zxid.epoch(), zxid.counter()), (Epoch(3), 7));
        assert_eq!(zxid.next(), Zxid::new(Epoch(3), 8));
        assert_eq!(zxid.to_string(), "0x300000007");
        assert_eq!([zxid, Zxid::NONE].map(|zxid| zxid.to_string().parse()), [Ok(zxid), Ok(Zxid::NONE)]);
        assert_eq!(Zxid::NONE.epoch(), Epoch(0));
        let may_precede = |epoch, counter| zxid.may_precede(Zxid::new(Epoch(epoch), counter));
        assert!(may_precede(3, 8) && may_precede(5, 1));
        assert!(Zxid::new(Epoch(3), u32::MAX).may_precede(Zxid::new(Epoch(4), 0)));
        assert!(
            ![(3, 7), (3, 9), (4, 0), (4, 2), (2, 1)].into_iter().any(|(epoch, n)| may_precede(epoch, n))
        );
    }
}
