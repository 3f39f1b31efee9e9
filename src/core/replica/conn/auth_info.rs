//! The identities of a client: its address, and the ids of its credentials.
//!
//! Invariants:
//! * a request keeps the identities with which it was read;
//! * the order is that of Apache ZooKeeper, which is visible where `auth` is expanded;
//! * credentials that arrive together cost one copy of the list, not one each.
//!
//! See also: authentication and permissions (`tree::acl`).

use std::net::IpAddr;
use std::sync::Arc;

use crate::proto::Id;
use crate::tree::acl;

/// Maximum number of identities of a connection. A leader accepts no more with a forwarded request (`zab::codec`).
const COUNT_MAX: usize = 4096;
/// Maximum total size, since a learner sends the identities with each write: 64 bytes for each.
const BYTES_MAX: usize = 64 * COUNT_MAX;

/// The identities of a connection.
#[derive(Debug)]
pub(super) struct AuthInfo {
    list: Arc<Vec<Id>>,
    bytes: usize,
    has_news: bool,
}

/// The client has reached the limit of identities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many identities: the limit per connection is {COUNT_MAX}, or {BYTES_MAX} bytes in total")]
pub struct TooManyIds;

impl AuthInfo {
    /// Creates the list of a client without credentials, which has only its address.
    pub fn new(address: IpAddr) -> AuthInfo {
        AuthInfo { list: Arc::new(vec![acl::ip_id(address)]), bytes: 0, has_news: false }
    }

    pub fn list(&self) -> &Arc<Vec<Id>> {
        &self.list
    }

    /// Returns the total size of the identities from credentials.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the list if it has grown since the last call.
    pub fn take_changed(&mut self) -> Option<Arc<Vec<Id>>> {
        std::mem::take(&mut self.has_news).then(|| Arc::clone(&self.list))
    }

    /// Adds an identity, unless the list has it.
    pub fn add(&mut self, id: Id) -> Result<(), TooManyIds> {
        // ZooKeeper keeps identities in a hash table: in the order of their buckets, and within one as they were added.
        let buckets = bucket_count(self.list.len());
        let bucket = bucket_of(&id, buckets);
        let mut at = self.list.partition_point(|existing| bucket_of(existing, buckets) < bucket);
        while let Some(existing) = self.list.get(at).filter(|existing| bucket_of(existing, buckets) == bucket)
        {
            if *existing == id {
                return Ok(());
            }
            at += 1;
        }

        // The limit is checked after the search, so that repeating a known credential never fails.
        let bytes = self.bytes + id.scheme.len() + id.id.len();
        if self.list.len() >= COUNT_MAX || bytes > BYTES_MAX {
            return Err(TooManyIds);
        }

        // Copies the list only if a request or the watcher still refers to it.
        let list = Arc::make_mut(&mut self.list);
        list.insert(at, id);

        // The table of a Java server is resized here, which changes the buckets. The sort is stable.
        let bucket_count_after = bucket_count(list.len());
        if bucket_count_after > buckets {
            list.sort_by_cached_key(|id| bucket_of(id, bucket_count_after));
        }

        (self.bytes, self.has_news) = (bytes, true);
        Ok(())
    }
}

/// Returns how many buckets a Java hash table has for this many entries.
fn bucket_count(entries: usize) -> usize {
    // Java's tables start with 16 buckets, and double at a load of three quarters.
    let mut buckets = 16;
    while entries * 4 >= buckets * 3 {
        buckets *= 2;
    }
    buckets
}

/// Returns the bucket of an identity.
fn bucket_of(id: &Id, buckets: usize) -> usize {
    // The `hashCode` of ZooKeeper's generated `Id`, with the high bits folded in as Java's hash tables do.
    let hash = 17_i32.wrapping_mul(37).wrapping_add(java_hash(&id.scheme));
    let hash = hash.wrapping_mul(37).wrapping_add(java_hash(&id.id)).cast_unsigned();
    (hash ^ hash >> 16) as usize % buckets
}

fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identities() -> AuthInfo {
        AuthInfo::new(IpAddr::from([127, 0, 0, 1]))
    }

    fn user(number: usize) -> Id {
        Id::new("digest", format!("{number}:x"))
    }

    #[test]
    fn identities_are_in_java_hash_table_order() {
        let mut identities = identities();
        let mut all = identities.list().to_vec();
        for number in 0..200 {
            for _ in 0..2 {
                assert_eq!(identities.add(user(number)), Ok(()));
            }
            all.push(user(number));
            let mut sorted = all.clone();
            sorted.sort_by_key(|id| bucket_of(id, bucket_count(all.len())));
            assert_eq!(**identities.list(), sorted);
        }
    }

    #[test]
    fn batched_credentials_copy_the_identity_list_once() {
        let mut identities = identities();
        assert_eq!(identities.add(user(0)), Ok(()));
        let shared = identities.take_changed().expect("an identity was added");
        assert_eq!(identities.add(user(0)), Ok(()));
        assert!(identities.take_changed().is_none(), "the list has not changed");
        assert!(Arc::ptr_eq(&shared, identities.list()));
        assert_eq!(identities.add(user(1)), Ok(()));
        let copy = Arc::as_ptr(identities.list());
        assert_eq!(identities.add(user(2)), Ok(()));
        assert_eq!((shared.len(), identities.list().len()), (2, 4));
        assert_eq!(copy, Arc::as_ptr(identities.list()));
    }

    #[test]
    fn identities_per_connection_are_limited() {
        let mut many = identities();
        for number in 1..COUNT_MAX {
            assert_eq!(many.add(user(number)), Ok(()));
        }
        assert_eq!((many.add(user(1)), many.add(user(COUNT_MAX))), (Ok(()), Err(TooManyIds)));
        let mut long = identities();
        assert_eq!(long.add(Id::new("digest", "u".repeat(BYTES_MAX))), Err(TooManyIds));
        assert_eq!((long.bytes(), long.list().len()), (0, 1));
    }
}
