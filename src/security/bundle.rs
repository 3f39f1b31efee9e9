//! What an application needs to connect: the files of a bundle of `quorate setup`, or the keys of a tenant's Secret.

use crate::jaas::DIGEST_MODULE;

pub const TRUST_STORE: &str = "truststore.p12";
/// Java reads no certificate without a password. It protects nothing, since certificates are public.
pub const TRUST_STORE_PASSWORD: &str = "changeit";

/// An application's login and addresses.
pub struct ClientBundle<'a> {
    pub user: &'a str,
    pub password: &'a str,
    /// The chroot.
    pub path: &'a str,
    /// The client ports without TLS, and those with TLS. One of the two may be empty.
    pub plain: &'a str,
    pub secure: &'a str,
    /// The authorities of the ports with TLS, as PEM text.
    pub trusted: &'a str,
}

impl ClientBundle<'_> {
    /// Returns each name with its text. The [`TRUST_STORE`] is left out, since its salt is random.
    pub fn texts(&self) -> Vec<(&'static str, String)> {
        let ClientBundle { user, password, path, plain, secure, trusted } = *self;
        let [name, secret] = [user, password].map(|text| text.replace('\\', r"\\").replace('"', "\\\""));
        let jaas = format!(
            "Client {{\n  {DIGEST_MODULE} required\n  username=\"{name}\"\n  password=\"{secret}\";\n}};\n"
        );

        let mut texts = vec![
            ("connectString", format!("{}{path}", if plain.is_empty() { secure } else { plain })),
            ("username", user.to_owned()),
            ("password", password.to_owned()),
            ("jaas.conf", jaas),
        ];
        if !secure.is_empty() {
            texts.extend([
                ("secureConnectString", format!("{secure}{path}")),
                ("ca.crt", trusted.to_owned()),
                ("truststore.password", TRUST_STORE_PASSWORD.to_owned()),
            ]);
        }
        texts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jaas;

    #[test]
    fn jaas_file_escapes_the_password() {
        let password = r#"a"b\n"#;
        let bundle = ClientBundle { user: "shop", password, path: "", plain: "a:1", secure: "", trusted: "" };
        let (_, text) = bundle.texts().into_iter().find(|(name, _)| *name == "jaas.conf").unwrap();
        let (user, read) = jaas::login(&jaas::section(&text, "Client").unwrap()).unwrap();
        assert_eq!((&*user, read.reveal()), ("shop", password));
    }
}
