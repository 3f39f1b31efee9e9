//! The rows for the stores, versions and checks of TLS, which each kind of port has under its own prefix.

use super::Variable::Gated;
use super::{Key, Reload};

/// Bitnami's switch for TLS on the client port.
pub const CLIENT_SWITCH: &str = "ZOO_TLS_CLIENT_ENABLE";
/// Bitnami's switch for TLS between members.
pub const QUORUM_SWITCH: &str = "ZOO_TLS_QUORUM_ENABLE";

/// Defines the keys of each kind of port. A row may end with the end of Bitnami's variable. Only the ports of clients
/// and members have variables.
macro_rules! table {
    ($($field:ident = $end:literal $(.$column:ident $value:tt)* $(, $variable:literal)?;)*) => {
        /// The keys of one kind of port.
        #[derive(Debug, PartialEq, Eq)]
        pub struct TlsKeys {
            $(pub $field: &'static Key,)*
        }

        impl TlsKeys {
            pub fn all(&self) -> impl Iterator<Item = &'static Key> + use<> {
                [$(self.$field),*].into_iter()
            }
        }

        pub const CLIENTS: &TlsKeys = &TlsKeys {$(
            $field: &key(concat!("ssl.", $end))$(.$column $value)*
                .variables(&[$(Gated { name: concat!("ZOO_TLS_CLIENT_", $variable), switch: CLIENT_SWITCH })?]),
        )*};
        pub const MEMBERS: &TlsKeys = &TlsKeys {$(
            $field: &key(concat!("ssl.quorum.", $end))$(.$column $value)*
                .variables(&[$(Gated { name: concat!("ZOO_TLS_QUORUM_", $variable), switch: QUORUM_SWITCH })?]),
        )*};
        /// The metrics port. ZooKeeper lacks some of these keys.
        pub const METRICS: &TlsKeys = &TlsKeys {$(
            $field: &Key { is_in_confluent: false, ..key(concat!("metricsProvider.ssl.", $end))$(.$column $value)* },
        )*};
        /// Connections of a standby to its source.
        pub const SOURCE: &TlsKeys = &TlsKeys {$(
            $field: &Key { is_in_confluent: false, ..key(concat!("quorate.follow.ssl.", $end))$(.$column $value)* },
        )*};
    };
}

table! {
    key_store = "keyStore.location".in_confluent(), "KEYSTORE_FILE";
    key_store_type = "keyStore.type".default_note("by the file's name").in_confluent(), "KEYSTORE_TYPE";
    key_store_password = "keyStore.password".in_confluent(), "KEYSTORE_PASSWORD";
    key_store_password_path = "keyStore.passwordPath";
    trust_store = "trustStore.location".in_confluent(), "TRUSTSTORE_FILE";
    trust_store_type = "trustStore.type".default_note("by the file's name").in_confluent(), "TRUSTSTORE_TYPE";
    trust_store_password = "trustStore.password".in_confluent(), "TRUSTSTORE_PASSWORD";
    trust_store_password_path = "trustStore.passwordPath";
    client_key_store = "client.keyStore.location".default_note("the `keyStore`");
    client_key_store_type = "client.keyStore.type".default_note("by the file's name");
    client_key_store_password = "client.keyStore.password";
    client_key_store_password_path = "client.keyStore.passwordPath";
    server_trust_store = "server.trustStore.location".default_note("the `trustStore`");
    server_trust_store_type = "server.trustStore.type".default_note("by the file's name");
    server_trust_store_password = "server.trustStore.password";
    server_trust_store_password_path = "server.trustStore.passwordPath";
    protocol = "protocol".default_note("TLS 1.2 and 1.3");
    enabled_protocols = "enabledProtocols".default_note("by `protocol`").in_confluent();
    cipher_suites = "ciphersuites".default_note("all that Quorate supports").in_confluent();
    hostname_verification = "hostnameVerification".default_note(BY_PORT).loosens(&["false"]).in_confluent();
    client_hostname_verification = "clientHostnameVerification".default_note(BY_PORT).loosens(&["false"]);
    reverse_dns_lookup = "allowReverseDnsLookup".default("false");
    crl = "crl".default("false").loosens(&["false"]).in_confluent();
    ocsp = "ocsp".default("false");
    context_supplier = "context.supplier.class";
    detection_timeout = "handshakeDetectionTimeoutMillis".default("5000").in_confluent();
}

pub const CLIENT_AUTH: &Key =
    &client_auth("ssl.clientAuth").variables(&[Gated { name: "ZOO_TLS_CLIENT_AUTH", switch: CLIENT_SWITCH }]);
pub const MEMBER_AUTH: &Key = &client_auth("ssl.quorum.clientAuth")
    .variables(&[Gated { name: "ZOO_TLS_QUORUM_CLIENT_AUTH", switch: QUORUM_SWITCH }]);
pub const METRICS_AUTH: &Key =
    &key("metricsProvider.ssl.need.client.auth").default("true").loosens(&["false"]);
/// The keys that ask for client certificates, whose names differ between the ports.
pub const AUTH: [&Key; 3] = [CLIENT_AUTH, MEMBER_AUTH, METRICS_AUTH];

const BY_PORT: &str = "[depends on the port](security.md#stores-and-checks)";

/// Returns the keys of all kinds of ports.
pub fn all() -> impl Iterator<Item = &'static Key> {
    [CLIENTS, MEMBERS, METRICS, SOURCE].into_iter().flat_map(TlsKeys::all).chain(AUTH)
}

const fn client_auth(name: &'static str) -> Key {
    key(name).default("need").loosens(&["none", "want"]).in_confluent()
}

const fn key(name: &'static str) -> Key {
    Key::new(name, "").reload(Reload::NewConnections)
}
