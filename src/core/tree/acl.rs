//! ACL checks and authentication schemes.
//!
//! In: an ACL, a permission, the identities of a connection; credentials; ACLs in requests. Out: whether the permission
//! is granted; identities; ACLs to store.
//!
//! Invariants:
//! * entries are not combined: a single matching entry with one of the requested bits grants access;
//! * an identity is a scheme and an id, which are compared according to the scheme.
//!
//! See also: the permissions that operations need (`replica`), storing lists (`acl_table`).

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md2::Md2;
use md5::Md5;
use sha1::{Digest, Sha1};
use sha2::{Sha224, Sha256, Sha384, Sha512, Sha512_224, Sha512_256};
use sha3::{Sha3_224, Sha3_256, Sha3_384, Sha3_512};

use crate::proto::{Acl, ClientInfo, ErrorCode, Id, perms};
use quorate_base::DigestAlgorithm;
use quorate_base::wire::decode_string;

/// Lists are compared entry by entry with all identities only if one side has at most this many elements. With
/// thousands on both sides that would block other clients for too long.
const COMPARED_MAX: usize = 16;

/// The SASL user that matches every entry of the scheme `sasl`, as in ZooKeeper, but no entry of other schemes.
const SASL_SUPER: &str = "super";

/// Upper bound for the entries of an ACL: more than fit into a txn, since each takes at least 16 bytes.
pub const ENTRIES_MAX: usize = 1 << 17;

/// Whether ACLs are enforced (`skipACL`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclCheck {
    Enforced,
    /// ACLs are ignored, and everything is allowed.
    Skipped,
}

/// The digest identity of the superuser, whose password may change while the server runs.
pub trait SuperDigest: std::fmt::Debug + Send + Sync {
    /// Returns the identity, as `user:base64`.
    fn current(&self) -> String;
}

/// An identity that never changes.
impl SuperDigest for String {
    fn current(&self) -> String {
        self.clone()
    }
}

impl PartialEq for dyn SuperDigest {
    fn eq(&self, other: &dyn SuperDigest) -> bool {
        self.current() == other.current()
    }
}

impl Eq for dyn SuperDigest {}

/// The configured authentication schemes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schemes {
    /// Whether the scheme `digest` is enabled. Default: enabled.
    pub digest: SchemeState,
    /// The hash in the ids of the scheme `digest`. Default: SHA-1.
    pub digest_algorithm: DigestAlgorithm,
    /// Whether ACLs may name users of SASL. Default: disabled.
    pub sasl: SchemeState,
    /// Whether ACLs may name subjects of certificates. Default: disabled.
    pub x509: SchemeState,
    /// `None` if there is no superuser.
    pub super_digest: Option<Arc<dyn SuperDigest>>,
    /// The names of this ensemble that clients may present with the scheme `ensemble`; empty for any. `None`: the
    /// scheme does not exist.
    pub ensemble_names: Option<Vec<String>>,
    /// A client must have authenticated with one of these schemes before its first request. Empty: authentication is
    /// optional.
    pub required: Vec<String>,
}

/// Whether a client is connected to the ensemble that it names with the scheme `ensemble`, which does not authenticate
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnsembleMatch {
    /// The client gives no name, or this ensemble accepts any.
    Unnamed,
    Match,
    /// The client expects another ensemble.
    Mismatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemeState {
    Enabled,
    /// Its ids are invalid, and its credentials refused.
    Disabled,
}

impl Default for Schemes {
    fn default() -> Schemes {
        Schemes {
            digest: SchemeState::Enabled,
            digest_algorithm: DigestAlgorithm::default(),
            sasl: SchemeState::Disabled,
            x509: SchemeState::Disabled,
            super_digest: None,
            ensemble_names: None,
            required: Vec::new(),
        }
    }
}

impl Schemes {
    /// Checks the credential in an auth packet. Returns the identities that it adds to a connection from `address`.
    pub fn authenticate(
        &self,
        scheme: Option<&str>,
        credential: Option<&[u8]>,
        address: IpAddr,
    ) -> Result<Vec<Id>, ErrorCode> {
        match (scheme, credential) {
            // As in ZooKeeper, this only adds the address again, whatever the credential is.
            (Some("ip"), _) => Ok(vec![ip_id(address)]),
            (Some("digest"), Some(credential)) if self.digest == SchemeState::Enabled => {
                // Any password is accepted: a wrong one gives an identity that no ACL names.
                let id = hashed_id(self.digest_algorithm, &decode_string(credential));
                let is_super = self.super_digest.as_ref().is_some_and(|digest| digest.current() == id);
                let extra = is_super.then(|| Id::new("super", ""));
                let id = Id { scheme: Cow::Borrowed("digest"), id: Cow::Owned(id) };
                Ok(std::iter::once(id).chain(extra).collect())
            }
            _ => Err(ErrorCode::AuthFailed),
        }
    }

    /// Compares the name in a credential of the scheme `ensemble` with those of this ensemble; `None` for other
    /// schemes, or if the scheme is not enabled.
    pub fn match_ensemble(&self, scheme: Option<&str>, credential: Option<&[u8]>) -> Option<EnsembleMatch> {
        let names = self.ensemble_names.as_ref().filter(|_| scheme == Some("ensemble"))?;
        let name = String::from_utf8_lossy(credential.unwrap_or_default());
        Some(match name.as_ref() {
            name if names.is_empty() || name.is_empty() => EnsembleMatch::Unnamed,
            name if names.iter().any(|known| known == name) => EnsembleMatch::Match,
            _ => EnsembleMatch::Mismatch,
        })
    }

    /// Returns whether a client with these identities may send requests.
    pub fn has_required_scheme(&self, identities: &[Id]) -> bool {
        self.required.is_empty()
            || identities.iter().any(|id| self.required.iter().any(|scheme| *scheme == id.scheme))
    }

    /// Validates the ACL in a request, removes duplicates, and replaces `auth` with the connection's identities.
    pub fn fix_up(&self, list: Option<Vec<Acl>>, identities: &[Id]) -> Result<Vec<Acl>, ErrorCode> {
        let list = list.filter(|list| !list.is_empty()).ok_or(ErrorCode::InvalidAcl)?;

        // A single valid entry needs no changes.
        if let [only] = &*list
            && self.is_valid(&only.id)
        {
            return Ok(list);
        }

        let mut fixed = Vec::with_capacity(list.len());

        // A request can have tens of thousands of entries, for which a linear search would take seconds.
        let mut seen = BTreeSet::new();
        for acl in &list {
            if list.len() > 1 && !seen.insert(acl) {
                continue;
            }
            match acl.id.scheme.as_ref() {
                "auth" => {
                    // One entry for each authenticated identity. As in ZooKeeper, it is an error if there is none, and
                    // duplicates that result are kept.
                    let start = fixed.len();
                    let proven = identities.iter().filter(|id| is_proof(&id.scheme));
                    fixed.extend(proven.map(|id| Acl { perms: acl.perms, id: id.clone() }));
                    if fixed.len() == start {
                        return Err(ErrorCode::InvalidAcl);
                    }
                    if fixed.len() > ENTRIES_MAX {
                        return Err(ErrorCode::MarshallingError);
                    }
                }
                // ZooKeeper returns another error for null than for an invalid id, if the scheme is enabled.
                "world" | "ip" if acl.id.is_null() => return Err(ErrorCode::MarshallingError),
                "digest" if acl.id.is_null() && self.digest == SchemeState::Enabled => {
                    return Err(ErrorCode::MarshallingError);
                }
                _ if self.is_valid(&acl.id) => fixed.push(acl.clone()),
                _ => return Err(ErrorCode::InvalidAcl),
            }
        }

        Ok(fixed)
    }

    /// Returns whether an identity is valid in a stored ACL.
    pub(super) fn is_valid(&self, id: &Id) -> bool {
        match id.scheme.as_ref() {
            "world" => id.id == "anyone",
            "ip" => Network::parse(&id.id).is_some(),
            "digest" => self.digest == SchemeState::Enabled && is_digest_id(&id.id),
            "sasl" => self.sasl == SchemeState::Enabled && is_principal(&id.id),
            "x509" => self.x509 == SchemeState::Enabled && is_distinguished_name(&id.id),
            _ => false,
        }
    }
}

/// Returns whether the ACL grants one of the requested permissions to one of the identities.
pub fn allows(check: AclCheck, acl: &[Acl], perm: i32, identities: &[Id]) -> bool {
    if check == AclCheck::Skipped || acl.is_empty() {
        return true;
    }
    if identities.iter().any(|id| id.scheme == "super") {
        return true;
    }

    let is_world = |entry: &Acl| entry.id.scheme == "world" && entry.id.id == "anyone";
    let mut entries = acl.iter().filter(|entry| entry.perms & perm != 0);
    if acl.len().min(identities.len()) <= COMPARED_MAX {
        return entries.any(|entry| is_world(entry) || identities.iter().any(|id| is_match(&entry.id, id)));
    }

    // Identities that match only equal entries are looked up in a set. The few others are compared with each entry.
    let is_exact = |id: &&Id| is_proof(&id.scheme) && !(id.scheme == "sasl" && id.id == SASL_SUPER);
    let (proven, others): (Vec<&Id>, Vec<&Id>) = identities.iter().partition(is_exact);
    let proven = BTreeSet::from_iter(proven);
    entries.any(|entry| {
        is_world(entry) || proven.contains(&entry.id) || others.iter().any(|id| is_match(&entry.id, id))
    })
}

/// Returns the ACL as getACL shows it: the secret part of digest ids is hidden from clients without the permission
/// to change the ACL.
pub fn visible(check: AclCheck, acl: &[Acl], identities: &[Id]) -> Vec<Acl> {
    let mut list = acl.to_vec();
    if !allows(check, acl, perms::ADMIN, identities) {
        for entry in list.iter_mut().filter(|entry| entry.id.scheme == "digest") {
            if let Some((user, _)) = entry.id.id.split_once(':') {
                entry.id.id = format!("{user}:x").into();
            }
        }
    }
    list
}

/// Returns the identity of a client's address, which every connection has.
pub fn ip_id(address: IpAddr) -> Id {
    let text = match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        // In Java's format: every group, without leading zeros.
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    };
    Id::new("ip", text)
}

/// Returns the id of the scheme `digest` for `user:password` on a server with the default algorithm.
pub fn digest_id(credential: &str) -> String {
    hashed_id(DigestAlgorithm::default(), credential)
}

/// Returns the id of the scheme `digest` for `user:password` on a server with this algorithm.
pub fn hashed_id(algorithm: DigestAlgorithm, credential: &str) -> String {
    let bytes = credential.as_bytes();
    let hash = match algorithm {
        DigestAlgorithm::Md2 => Md2::digest(bytes).to_vec(),
        DigestAlgorithm::Md5 => Md5::digest(bytes).to_vec(),
        DigestAlgorithm::Sha1 => Sha1::digest(bytes).to_vec(),
        DigestAlgorithm::Sha224 => Sha224::digest(bytes).to_vec(),
        DigestAlgorithm::Sha256 => Sha256::digest(bytes).to_vec(),
        DigestAlgorithm::Sha384 => Sha384::digest(bytes).to_vec(),
        DigestAlgorithm::Sha512 => Sha512::digest(bytes).to_vec(),
        DigestAlgorithm::Sha512Bits224 => Sha512_224::digest(bytes).to_vec(),
        DigestAlgorithm::Sha512Bits256 => Sha512_256::digest(bytes).to_vec(),
        DigestAlgorithm::Sha3Bits224 => Sha3_224::digest(bytes).to_vec(),
        DigestAlgorithm::Sha3Bits256 => Sha3_256::digest(bytes).to_vec(),
        DigestAlgorithm::Sha3Bits384 => Sha3_384::digest(bytes).to_vec(),
        DigestAlgorithm::Sha3Bits512 => Sha3_512::digest(bytes).to_vec(),
    };
    format!("{}:{}", credential.split(':').next().unwrap_or_default(), STANDARD.encode(hash))
}

/// Returns the reply to whoAmI for a connection's identities.
pub fn client_infos(identities: &[Id]) -> Vec<ClientInfo> {
    let user = |id: &Id| match id.scheme.as_ref() {
        "ip" | "sasl" | "x509" => id.id.to_string(),
        "digest" => id.id.split(':').next().unwrap_or_default().to_owned(),
        _ => String::new(),
    };
    identities.iter().map(|id| ClientInfo { scheme: id.scheme.to_string(), user: user(id) }).collect()
}

/// Returns whether `auth` in an ACL includes identities of this scheme, which are the authenticated ones.
fn is_proof(scheme: &str) -> bool {
    matches!(scheme, "digest" | "sasl" | "x509")
}

fn is_match(entry: &Id, identity: &Id) -> bool {
    if entry.scheme != identity.scheme {
        return false;
    }
    match entry.scheme.as_ref() {
        "ip" => {
            let address = parse_address(&identity.id);
            Network::parse(&entry.id).zip(address).is_some_and(|(network, address)| network.contains(address))
        }
        "sasl" => entry.id == identity.id || identity.id == SASL_SUPER,
        "digest" | "x509" => entry.id == identity.id,
        _ => false,
    }
}

/// Returns whether an id has two parts separated by a colon. As in Java's `split`, empty parts at the end are ignored.
fn is_digest_id(id: &str) -> bool {
    id.trim_end_matches(':').split(':').count() == 2
}

/// Returns whether an id is a user, or a Kerberos principal: `primary[/instance]@realm`.
fn is_principal(id: &str) -> bool {
    let Some((name, realm)) = id.split_once('@') else { return true };
    !realm.contains(['/', '@']) && name.matches('/').count() <= 1
}

/// Returns whether an id has the form `KEYWORD=value,…` of a certificate's subject.
fn is_distinguished_name(id: &str) -> bool {
    // A separator after a backslash is part of a value.
    let mut is_escaped = false;
    let splits = |c: char| {
        let splits = !is_escaped && matches!(c, ',' | '+');
        is_escaped = !is_escaped && c == '\\';
        splits
    };
    id.split(splits).all(|part| part.split_once('=').is_some_and(|(keyword, _)| !keyword.trim().is_empty()))
}

/// An address and its prefix length.
struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    fn parse(text: &str) -> Option<Network> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address = parse_address(address)?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Some(bits_max), number)?;
        (bits <= bits_max).then_some(Network { address, bits })
    }

    fn contains(&self, address: IpAddr) -> bool {
        let (difference, address_bits) = match (self.address, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                (u128::from(network.to_bits() ^ address.to_bits()), 32)
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => (network.to_bits() ^ address.to_bits(), 128),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
        };

        // Only the bits of the prefix must be equal. For `::/0` the shift is by all 128 bits, which overflows.
        difference.checked_shr(address_bits - self.bits).unwrap_or(0) == 0
    }
}

/// Parses a number as Java does: with an optional sign, even for 0.
fn number<T: TryFrom<i32>>(text: &str) -> Option<T> {
    T::try_from(text.parse().ok()?).ok()
}

fn parse_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        // As in ZooKeeper's own parser, neither a dotted part nor a zone is allowed.
        let is_plain = text.chars().all(|c| c == ':' || c.is_ascii_hexdigit());
        return text.parse::<Ipv6Addr>().ok().filter(|_| is_plain).map(IpAddr::V6);
    }

    // Not `Ipv4Addr`'s parser, which rejects the signs and leading zeros that Java accepts.
    let mut bytes = [0; 4];
    let mut groups = text.split('.');
    for byte in &mut bytes {
        *byte = number(groups.next()?)?;
    }
    groups.next().is_none().then(|| IpAddr::from(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::wire::{Reader, Writer};

    fn acl(perms: i32, scheme: &str, id: &str) -> Acl {
        Acl { perms, id: Id::new(scheme, id) }
    }

    fn is_allowed(acl: &[Acl], perm: i32, identities: &[Id]) -> bool {
        allows(AclCheck::Enforced, acl, perm, identities)
    }

    fn localhost() -> IpAddr {
        IpAddr::from([127, 0, 0, 1])
    }

    /// Behaviour 151: a digest id is the user, a colon, and the base64 of the SHA-1 of the whole
    /// `user:password`.
    #[test]
    fn digest_id_matches_zookeeper() {
        assert_eq!(digest_id("bob:pw"), "bob:ikIaKsbtGweaHnb/jKn7OHqbunM=");
        assert!(digest_id("").starts_with(':'));
        assert!(digest_id("nobody").starts_with("nobody:"));
    }

    #[test]
    fn id_has_the_hash_of_the_configured_algorithm() {
        // The first digits of published hashes of "abc".
        for (digest_algorithm, hash) in [
            (DigestAlgorithm::Md2, "2oU7DT+I2ZswKDpp"),
            (DigestAlgorithm::Md5, "kAFQmDzST7DWlj99"),
            (DigestAlgorithm::Sha224, "Iwl9IjQF2CKGQqR3"),
            (DigestAlgorithm::Sha256, "ungWv48Bz+pBQUDe"),
            (DigestAlgorithm::Sha384, "ywB1P0WjXou1oD1p"),
            (DigestAlgorithm::Sha512, "3a81oZNherrMQXNJ"),
            (DigestAlgorithm::Sha512Bits224, "RjQnD3B7alTarnUw"),
            (DigestAlgorithm::Sha512Bits256, "UwSOJoGUHvmbLim3"),
            (DigestAlgorithm::Sha3Bits224, "5kKCTD+M8krQkjTu"),
            (DigestAlgorithm::Sha3Bits256, "Ophdp0/iJbIEXBct"),
            (DigestAlgorithm::Sha3Bits384, "7AFJgohRb8kmRZ9Y"),
            (DigestAlgorithm::Sha3Bits512, "t1GFCxpXFopWk82S"),
        ] {
            let schemes = Schemes { digest_algorithm, ..Schemes::default() };
            let ids = schemes.authenticate(Some("digest"), Some(b"abc"), localhost()).expect("a credential");
            assert!(ids[0].id.starts_with(&format!("abc:{hash}")), "{digest_algorithm:?}: {ids:?}");
        }
    }

    /// Behaviour 154: access is allowed if one matching entry of the ACL has any of the required permissions.
    #[test]
    fn one_matching_entry_with_any_required_permission_allows() {
        let bob = [Id::new("digest", "bob:x")];
        let list = [acl(perms::READ, "world", "anyone"), acl(perms::WRITE, "digest", "bob:x")];
        assert!(is_allowed(&list, perms::READ, &[]));
        assert!(!is_allowed(&list, perms::WRITE, &[]));
        assert!(is_allowed(&list, perms::WRITE | perms::ADMIN, &bob));
        assert!(!is_allowed(&list, perms::ADMIN, &bob));
        assert!(is_allowed(&list, perms::ADMIN, &[Id::new("super", "")]));
        assert!(allows(AclCheck::Skipped, &list, perms::ADMIN, &[]));
        assert!(is_allowed(&[], perms::ADMIN, &[]));
        assert!(!is_allowed(&[acl(0, "world", "anyone")], perms::READ, &[]));
    }

    #[test]
    fn sasl_super_user_matches_every_sasl_entry() {
        let list = [acl(perms::READ, "sasl", "bob"), acl(perms::WRITE, "digest", "bob:x")];
        let of_sasl = Id::new("sasl", "super");
        assert!(is_allowed(&list, perms::READ, std::slice::from_ref(&of_sasl)));
        assert!(!is_allowed(&list, perms::WRITE, std::slice::from_ref(&of_sasl)), "it is no administrator");
        assert!(!is_allowed(&list, perms::READ, &[Id::new("digest", "super")]));
        let many = (0..20).map(|user| acl(perms::READ, "sasl", &user.to_string())).collect::<Vec<_>>();
        let identities = (20..40).map(|user| Id::new("sasl", user.to_string())).chain([of_sasl]);
        assert!(is_allowed(&many, perms::READ, &identities.collect::<Vec<_>>()));
    }

    #[test]
    fn many_identities_match_a_long_acl() {
        let users = |from: i32| (from..from + 20_000).map(|number| format!("{number}:x"));
        let mut list: Vec<Acl> = users(0).map(|user| acl(perms::READ, "digest", &user)).collect();
        let mut identities: Vec<Id> = users(20_000).map(|user| Id::new("digest", user)).collect();
        identities.push(Id::new("ip", "10.1.2.3"));
        assert!(!is_allowed(&list, perms::READ, &identities));
        identities.push(Id::new("digest", "19999:x"));
        assert!(is_allowed(&list, perms::READ, &identities));
        assert!(!is_allowed(&list, perms::WRITE, &identities));
        list.push(acl(perms::WRITE, "ip", "10.0.0.0/8"));
        assert!(is_allowed(&list, perms::WRITE, &identities));
        list.push(acl(perms::ADMIN, "world", "anyone"));
        assert!(is_allowed(&list, perms::ADMIN, &identities));
    }

    /// Behaviour 157: an `ip` entry matches an IPv4 or IPv6 address, or a network in CIDR notation.
    #[test]
    fn ip_entries_match_by_netmask() {
        let from =
            |network: &str, address: &str| is_allowed(&[acl(1, "ip", network)], 1, &[Id::new("ip", address)]);
        assert!(from("10.1.2.3", "10.1.2.3"));
        assert!(!from("10.1.2.3", "10.1.2.4"));
        assert!(from("10.1.0.0/16", "10.1.2.4"));
        assert!(from("0.0.0.0/0", "10.1.2.4"));
        assert!(from("fe80::/10", "fe80:0:0:0:0:0:0:1"));
        assert!(!from("::1", "0:0:0:0:0:0:0:2"));
        assert!(!from("0.0.0.0/0", "0:0:0:0:0:0:0:1"));
    }

    /// Behaviour 156: an ACL is invalid if it has `world` without `anyone`, a malformed `ip` or `digest` id,
    /// or a scheme that is unknown or not configured.
    #[test]
    fn acl_ids_are_validated_by_scheme() {
        let fixed =
            |scheme: &str, id: &str| Schemes::default().fix_up(Some(vec![acl(1, scheme, id)]), &[]).is_ok();
        for (scheme, id) in [
            ("world", "anyone"),
            ("digest", "a:b"),
            ("digest", ":b"),
            ("digest", "a:b:"),
            ("ip", "::1/128"),
            ("ip", "+1.02.-0.4/+8"),
        ] {
            assert!(fixed(scheme, id), "{scheme}:{id}");
        }
        for (scheme, id) in [
            ("world", "x"),
            ("", ""),
            ("digest", "a"),
            ("digest", "a:"),
            ("digest", "a:b:c"),
            ("ip", "1.2.3"),
            ("ip", "1.2.3.256"),
            ("ip", "1.2.3.-1"),
            ("ip", "1.2.3.+"),
            ("ip", "1.2.3.4.5"),
            ("ip", "1.2.3.4/33"),
            ("ip", "1.2.3.4/x"),
            ("ip", "::1.2.3.4"),
            ("host", "a.b"),
            ("sasl", "bob"),
            ("super", "x"),
            ("auth", ""),
        ] {
            assert!(!fixed(scheme, id), "{scheme}:{id}");
        }
        assert_eq!(Schemes::default().fix_up(None, &[]), Err(ErrorCode::InvalidAcl));
        assert_eq!(Schemes::default().fix_up(Some(vec![]), &[]), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn null_id_and_empty_id_fail_with_different_errors() {
        let fixed = |scheme: &str, id: Option<&[u8]>| {
            let mut writer = Writer::new();
            writer.i32(31).string(scheme).buffer(id);
            let acl = Acl::decode(&mut Reader::new(writer.finish())).expect("an ACL entry");
            Schemes::default().fix_up(Some(vec![acl]), &[])
        };
        let (invalid, unreadable) = (ErrorCode::InvalidAcl, ErrorCode::MarshallingError);
        for (scheme, null) in [
            ("world", unreadable),
            ("digest", unreadable),
            ("ip", unreadable),
            ("sasl", invalid),
            ("", invalid),
        ] {
            assert_eq!(fixed(scheme, None), Err(null), "{scheme}");
            assert_eq!(fixed(scheme, Some(b"")), Err(invalid), "{scheme}");
        }
    }

    /// Behaviour 76: duplicate entries of an ACL are dropped, and the others keep their order.
    #[test]
    fn fix_up_drops_duplicates_and_expands_auth() {
        let bob = Id::new("digest", "bob:x");
        let identities = [ip_id(localhost()), bob.clone(), Id::new("super", "")];
        let list = vec![acl(1, "world", "anyone"), acl(31, "auth", ""), acl(1, "world", "anyone")];
        let fixed = Schemes::default().fix_up(Some(list), &identities).expect("valid");
        assert_eq!(fixed, [acl(1, "world", "anyone"), Acl { perms: 31, id: bob }]);
    }

    #[test]
    fn deduplication_keeps_the_first_entry_of_a_long_acl() {
        // More entries than fit into a request. Comparing each with each would take a minute.
        let entry = |number: u32| acl(1, "ip", &IpAddr::from(number.to_be_bytes()).to_string());
        let different: Vec<Acl> = (0..50_000).rev().map(entry).collect();
        let list = different.iter().chain(&different).cloned().collect();
        assert!(Schemes::default().fix_up(Some(list), &[]) == Ok(different));
    }

    #[test]
    fn credentials_become_identities() {
        let schemes =
            Schemes { super_digest: Some(Arc::new(digest_id("super:secret"))), ..Schemes::default() };
        let with = |scheme, credential: &str| {
            schemes.authenticate(Some(scheme), Some(credential.as_bytes()), localhost())
        };
        assert_eq!(with("digest", "bob:pw"), Ok(vec![Id::new("digest", digest_id("bob:pw"))]));
        assert_eq!(with("digest", "super:secret").map(|ids| ids.len()), Ok(2));
        let malformed = schemes.authenticate(Some("digest"), Some(b"u:\xed\xa0\x80\xed"), localhost());
        assert_eq!(malformed, Ok(vec![Id::new("digest", "u:tBXHUAUzZXYCqAcMeZihzl82Xwo=")]), "as observed");
        assert_eq!(with("ip", "anything"), Ok(vec![Id::new("ip", "127.0.0.1")]));
        for scheme in ["world", "sasl", "x509", "none"] {
            assert_eq!(with(scheme, ""), Err(ErrorCode::AuthFailed));
        }
        assert_eq!(schemes.authenticate(Some("digest"), None, localhost()), Err(ErrorCode::AuthFailed));
        let closed = Schemes { digest: SchemeState::Disabled, ..Schemes::default() };
        assert_eq!(
            closed.authenticate(Some("digest"), Some(b"a:b"), localhost()),
            Err(ErrorCode::AuthFailed)
        );
    }

    #[test]
    fn ensemble_scheme_matches_configured_names() {
        let named = |names: &[&str]| Some(names.iter().map(ToString::to_string).collect::<Vec<String>>());
        let schemes = Schemes { ensemble_names: named(&["main", "blue"]), ..Schemes::default() };
        let match_of = |name: &str| schemes.match_ensemble(Some("ensemble"), Some(name.as_bytes()));
        let expected =
            [EnsembleMatch::Match, EnsembleMatch::Match, EnsembleMatch::Mismatch, EnsembleMatch::Unnamed]
                .map(Some);
        assert_eq!(["main", "blue", "green", ""].map(match_of), expected);
        assert_eq!(schemes.match_ensemble(Some("ensemble"), None), Some(EnsembleMatch::Unnamed));
        assert_eq!(schemes.match_ensemble(Some("digest"), Some(b"main")), None);
        assert_eq!(Schemes::default().match_ensemble(Some("ensemble"), Some(b"main")), None);
        let any = Schemes { ensemble_names: named(&[]), ..Schemes::default() };
        assert_eq!(any.match_ensemble(Some("ensemble"), Some(b"green")), Some(EnsembleMatch::Unnamed));
    }

    #[test]
    fn addresses_are_formatted_as_in_java() {
        let id = |address: &str| ip_id(address.parse().expect("an address")).id;
        assert_eq!(id("::1"), "0:0:0:0:0:0:0:1");
        assert_eq!(id("::ffff:1.2.3.4"), "1.2.3.4");
        assert_eq!(id("FE80::0A"), "fe80:0:0:0:0:0:0:a");
    }

    #[test]
    fn digests_are_shown_only_to_admins() {
        let list = [acl(31, "digest", "bob:secret"), acl(1, "world", "anyone")];
        let shown = |identities: &[Id]| visible(AclCheck::Enforced, &list, identities)[0].id.id.clone();
        assert_eq!(shown(&[]), "bob:x");
        assert_eq!(shown(&[Id::new("digest", "bob:secret")]), "bob:secret");
        let infos = client_infos(&[Id::new("digest", "bob:secret"), Id::new("super", "s")]);
        assert_eq!(infos.iter().map(|info| info.user.as_str()).collect::<Vec<_>>(), ["bob", ""]);
    }
}
