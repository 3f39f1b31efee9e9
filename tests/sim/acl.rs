//! The identities of clients, and ACLs, implemented here a second time.
//!
//! In: the identities of a connection, ACLs. Out: whether an operation is allowed.
//!
//! Invariants:
//! * it uses nothing of `quorate_core::tree` but the hash of a password.
//!
//! See also: the order of the checks (`oracle::expect`).

use std::sync::LazyLock;

use quorate_core::tree::acl::digest_id;

use crate::wire::AclEntry;

/// Permissions.
pub mod perms {
    /// Read data, children and counts.
    pub const READ: i32 = 1;
    /// Replace data.
    pub const WRITE: i32 = 2;
    /// Create children.
    pub const CREATE: i32 = 4;
    /// Delete children.
    pub const DELETE: i32 = 8;
    /// Replace the ACL.
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;
}

/// A user as which clients can authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    Ann,
    Bob,
    /// The administrator, who may do everything.
    Super,
}

/// Every user.
pub const USERS: [User; 3] = [User::Ann, User::Bob, User::Super];

/// The users' ids in ACLs.
static IDS: LazyLock<[String; 3]> = LazyLock::new(|| USERS.map(|user| digest_id(user.credential())));

impl User {
    /// Returns name and password.
    pub fn credential(self) -> &'static str {
        match self {
            User::Ann => "ann:one",
            User::Bob => "bob:two",
            User::Super => "super:simulated",
        }
    }

    /// Returns the id in an ACL.
    pub fn id(self) -> &'static str {
        &IDS[self as usize]
    }
}

/// The identities of a connection, besides its address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identities(u8);

impl Identities {
    /// Marks an administrator without rights.
    const NO_RIGHTS: u8 = 1 << 7;

    /// Adds a user.
    pub fn add(&mut self, user: User) {
        self.0 |= 1 << user as u8;
    }

    /// Returns the same identities without the administrator's rights. The user stays, since ACLs may contain it.
    pub fn without_rights(self) -> Identities {
        Identities(self.0 | Identities::NO_RIGHTS)
    }

    /// Returns whether the user is the administrator, who may do everything.
    pub fn is_super(self) -> bool {
        self.has(User::Super) && self.0 & Identities::NO_RIGHTS == 0
    }

    pub fn has(self, user: User) -> bool {
        self.0 >> user as u8 & 1 == 1
    }

    fn users(self) -> impl Iterator<Item = User> {
        USERS.into_iter().filter(move |user| self.has(*user))
    }

    /// Returns the expected reply to `whoAmI`: scheme and user, without the address.
    pub fn who_am_i(self) -> Vec<(String, String)> {
        let name = |user: User| user.credential().split(':').next().unwrap_or_default().to_owned();
        let mut who_am_i: Vec<_> = self.users().map(|user| ("digest".to_owned(), name(user))).collect();
        if self.is_super() {
            who_am_i.push(("super".to_owned(), String::new()));
        }
        who_am_i.sort();
        who_am_i
    }

    /// Returns whether an ACL gives one of these permissions.
    pub fn is_allowed(self, acl: &[AclEntry], wanted: i32) -> bool {
        self.is_super()
            || acl.iter().filter(|entry| entry.perms & wanted != 0).any(|entry| match entry.scheme.as_str() {
                "world" | "ip" => true,
                _ => self.users().any(|user| user.id() == entry.id),
            })
    }
}

/// The ACLs that clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclKind {
    /// All permissions for everybody.
    Open,
    /// All permissions for Ann, READ for all others.
    ReadByAll,
    /// All permissions for Ann, READ and WRITE for Bob.
    Users,
    /// All permissions for the client that sets the ACL; none for others.
    Creator,
    /// All permissions except ADMIN for every client's address, given twice, and ADMIN for Bob.
    Network,
    /// No entries, which is refused.
    Empty,
    /// An unknown scheme, which is refused.
    Unknown,
}

impl AclKind {
    /// Returns the entries in a request.
    pub fn entries(self) -> Vec<AclEntry> {
        let entry = |perms, scheme: &str, id: &str| AclEntry { perms, scheme: scheme.into(), id: id.into() };
        let user = |perms, user: User| entry(perms, "digest", user.id());
        match self {
            AclKind::Open => vec![entry(perms::ALL, "world", "anyone")],
            AclKind::ReadByAll => vec![user(perms::ALL, User::Ann), entry(perms::READ, "world", "anyone")],
            AclKind::Users => vec![user(perms::ALL, User::Ann), user(perms::READ | perms::WRITE, User::Bob)],
            AclKind::Creator => vec![entry(perms::ALL, "auth", "")],
            AclKind::Network => {
                let network = entry(perms::ALL & !perms::ADMIN, "ip", "10.0.0.0/24");
                vec![network.clone(), user(perms::ADMIN, User::Bob), network]
            }
            AclKind::Empty => Vec::new(),
            AclKind::Unknown => vec![entry(perms::ALL, "host", "example.org")],
        }
    }

    /// Returns the stored entries, in any order; `None` if the ACL is refused.
    pub fn stored(self, requester: Identities) -> Option<Vec<AclEntry>> {
        let mut stored = match self {
            AclKind::Creator => {
                let entry = |user: User| AclEntry {
                    perms: perms::ALL,
                    scheme: "digest".into(),
                    id: user.id().into(),
                };
                requester.users().map(entry).collect()
            }
            AclKind::Unknown => Vec::new(),
            _ => self.entries(),
        };

        stored.sort();
        stored.dedup();
        (!stored.is_empty()).then_some(stored)
    }
}

/// Returns the entries in a reply to getACL: clients without ADMIN do not see the hashes of passwords.
pub fn visible(acl: &[AclEntry], requester: Identities) -> Vec<AclEntry> {
    let mut visible = acl.to_vec();
    if !requester.is_allowed(acl, perms::ADMIN) {
        for entry in visible.iter_mut().filter(|entry| entry.scheme == "digest") {
            let user = entry.id.split(':').next().unwrap_or_default();
            entry.id = format!("{user}:x");
        }
    }
    visible
}
