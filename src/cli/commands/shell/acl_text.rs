//! An ACL as users type it.
//!
//! Invariants:
//! * a text that zkCli accepts means the same here;
//! * an entry that lacks its permissions never swallows the next one.

use zookeeper_client::{Acl, AuthId};

use super::output::{CommandError, FailureCode};
use super::zkcli_format;

/// The schemes whose ids may contain commas, and ZooKeeper's others.
const NAMED_SCHEMES: [&str; 3] = ["digest", "sasl", "x509"];
const OTHER_SCHEMES: [&str; 4] = ["auth", "ip", "super", "world"];

/// Parses `scheme:id:permissions[,…]`. The id may contain colons and commas. One invalid entry makes the whole ACL invalid.
pub fn parse_acl(text: &str) -> Result<Vec<Acl>, CommandError> {
    let mut entries: Vec<String> = Vec::new();
    for part in text.split(',') {
        match entries.last_mut() {
            Some(entry) if continues(entry, part) => entry.extend([",", part]),
            _ => entries.push(part.to_owned()),
        }
    }
    let acl: Result<_, String> = entries.iter().map(|entry| parse_entry(entry)).collect();
    acl.map_err(|message| CommandError { message, code: Some(FailureCode::AclSyntax) })
}

/// Returns whether the comma between `entry` and `part` belongs to an id.
fn continues(entry: &str, part: &str) -> bool {
    let [scheme, next] = [entry, part].map(|text| text.split(':').next().unwrap_or_default().trim());
    let is_next_entry =
        part.contains(':') && NAMED_SCHEMES.iter().chain(&OTHER_SCHEMES).any(|it| *it == next);

    // Each part of a certificate's subject has an `=`, which no scheme has.
    let is_subject = scheme == "x509" && next.contains('=');
    NAMED_SCHEMES.contains(&scheme) && !is_next_entry && (is_subject || parse_entry(entry).is_err())
}

fn parse_entry(entry: &str) -> Result<Acl, String> {
    let parts = entry.split_once(':').and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let Some((scheme, (id, letters))) = parts else {
        return Err(format!("{entry} does not have the form scheme:id:perm\nAcl is not valid : null"));
    };
    let permission = zkcli_format::permission(letters)
        .map_err(|letter| format!("Unknown perm type: {letter}\nAcl is not valid : null"))?;
    Ok(Acl::new(permission, AuthId::new(scheme, id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_is_a_list_of_scheme_id_and_permissions() {
        let acl = parse_acl("ip:127.0.0.1:cdrwa,digest:bob:x=:r,auth::r").expect("it is an ACL");
        let ids: Vec<_> = acl.iter().map(|acl| (acl.scheme(), acl.id())).collect();
        assert_eq!(ids, [("ip", "127.0.0.1"), ("digest", "bob:x="), ("auth", "")]);
        let why = parse_acl("world:anyone:r,nonsense").expect_err("it is none");
        assert_eq!(why.message, "nonsense does not have the form scheme:id:perm\nAcl is not valid : null");
        let why = parse_acl("world:anyone:rx").expect_err("it is none");
        assert_eq!(why.message, "Unknown perm type: x\nAcl is not valid : null");
        assert_eq!(why.json().get("code"), None, "no server was involved");
    }

    #[test]
    fn ids_may_contain_commas() {
        let ids = [
            ("x509", "CN=alice,O=Example"),
            ("x509", r"CN=a:r, O=Example\, Inc.,C=US"),
            ("sasl", "Doe, Jane"),
            ("digest", "a,b:x="),
            ("custom", "id"),
            ("world", "anyone"),
        ];
        let acl = parse_acl(&ids.map(|(scheme, id)| format!("{scheme}:{id}:r")).join(",")).unwrap();
        assert_eq!(Vec::from_iter(acl.iter().map(|entry| (entry.scheme(), entry.id()))), ids);
    }

    #[test]
    fn entry_without_permissions_is_an_error() {
        for entry in ["sasl:bob", "x509:CN=alice,O=Example"] {
            let error = parse_acl(&format!("{entry},world:anyone:r")).unwrap_err();
            assert!(error.message.starts_with(&format!("{entry} does not have the form")), "{error:?}");
        }
    }
}
