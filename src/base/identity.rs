//! A client's identity, as in ACLs and in the requests that a learner forwards.

use std::borrow::Cow;

use bytes::Buf;

use crate::wire::{DecodeError, Reader, Writer};

/// An identity of a connection or in an ACL entry. Null fields are decoded as empty strings, which no scheme accepts;
/// [`Id::is_null`] distinguishes them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// `world`, `auth`, `ip`, `digest`, `super`, …
    pub scheme: Cow<'static, str>,
    /// The id, whose format depends on the scheme.
    pub id: Cow<'static, str>,
}

impl Id {
    pub fn new(scheme: impl Into<String>, id: impl Into<String>) -> Id {
        Id { scheme: Cow::Owned(scheme.into()), id: Cow::Owned(id.into()) }
    }

    pub fn decode<B: Buf + AsRef<[u8]>>(reader: &mut Reader<B>) -> Result<Id, DecodeError> {
        let scheme = reader.string_or("id scheme", "world")?.unwrap_or_default();
        // A borrowed empty string marks null: an empty string on the wire is decoded as an owned one.
        let id = reader.string_or("id", "anyone")?.unwrap_or(Cow::Borrowed(""));
        Ok(Id { scheme, id })
    }

    /// Returns whether the id was null on the wire.
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self.id, Cow::Borrowed(""))
    }

    #[inline]
    pub fn encode(&self, writer: &mut Writer) {
        writer.string(&self.scheme).string(&self.id);
    }
}
