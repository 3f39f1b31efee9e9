//! SASL: a client authenticates by an exchange of tokens.
//!
//! Invariants:
//! * only a completed exchange gives a name.
//!
//! See also: the packets around the tokens (`replica`, `net`), files with users (`jaas`).

mod accepted_users;
mod digest_md5;
#[cfg(feature = "kerberos")]
mod gssapi;
mod next_passwords;
mod users;

pub use accepted_users::AcceptedUsers;
pub use digest_md5::{Client, DigestMd5, SaslService, server_proof};
#[cfg(feature = "kerberos")]
pub use gssapi::Gssapi;
pub use next_passwords::{NEXT_FILE, NextPasswords, login_fingerprint};
pub use quorate_base::sasl::{Exchange, Login, Mechanism, SaslStep};
pub use users::{TenantUsers, Users};

/// How a Kerberos principal, `primary[/instance]@realm`, is mapped to an id.
///
/// Only principals of the default realm are shortened, as by the rule `DEFAULT` of `auth_to_local`. Otherwise
/// `alice@OTHER.ORG` would get the permissions of `alice`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrincipalMapping {
    /// `kerberos.removeHostFromPrincipal`: removes the instance.
    pub removes_host: bool,
    /// `kerberos.removeRealmFromPrincipal`: removes the realm.
    pub removes_realm: bool,
}

impl PrincipalMapping {
    /// Returns the id of a principal. Without a default realm that is the whole principal.
    pub fn id_of(self, principal: &str, default_realm: Option<&str>) -> String {
        let Some((name, realm)) =
            principal.split_once('@').filter(|(_, realm)| Some(*realm) == default_realm)
        else {
            return principal.to_owned();
        };
        let name = if self.removes_host { name.split('/').next().unwrap_or(name) } else { name };
        if self.removes_realm { name.to_owned() } else { format!("{name}@{realm}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_realm_principal_is_shortened_as_configured() {
        let id = |removes_host, removes_realm, principal| {
            PrincipalMapping { removes_host, removes_realm }.id_of(principal, Some("EXAMPLE.ORG"))
        };
        assert_eq!(id(false, false, "hbase/node1@EXAMPLE.ORG"), "hbase/node1@EXAMPLE.ORG");
        assert_eq!(id(true, false, "hbase/node1@EXAMPLE.ORG"), "hbase@EXAMPLE.ORG");
        assert_eq!(id(false, true, "hbase/node1@EXAMPLE.ORG"), "hbase/node1");
        assert_eq!(id(true, true, "hbase/node1@EXAMPLE.ORG"), "hbase");
    }

    #[test]
    fn principal_of_another_realm_keeps_its_whole_name() {
        let mapping = PrincipalMapping { removes_host: true, removes_realm: true };
        // The library escapes an @ in a name: it does not begin the realm.
        for foreign in ["alice@OTHER.ORG", "super/node1@OTHER.ORG", "alice\\@EXAMPLE.ORG@OTHER.ORG", "alice@"]
        {
            assert_eq!(mapping.id_of(foreign, Some("EXAMPLE.ORG")), foreign);
        }
        assert_eq!(mapping.id_of("alice@EXAMPLE.ORG", None), "alice@EXAMPLE.ORG");
    }
}
