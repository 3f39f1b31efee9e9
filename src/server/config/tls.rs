//! TLS settings of every port: whether it is on, the stores, and the accepted certificates.
//!
//! Invariants:
//! * a setting that protects connections either takes effect or is refused;
//! * without a trust store no client certificate is accepted, where Java would accept those of public authorities.
//!
//! See also: reading stores (`server`), TLS itself (`security`).

use std::path::PathBuf;
use std::time::Duration;

use regex::Regex;

use super::raw::ConfigError;
use super::security::{AcceptedTls, PortSecurity, SecuritySettings, SourceSecurity, X509};
use super::settings::ListenAddress;
use super::validate::ConfigValidator;
use quorate_base::Member;
use quorate_security::client_id::{ClientIdSource, SanRule};
use quorate_security::{
    ClientAuth, HostnameVerification, Protocol, Revocation, Secret, StoreFormat, StoreSettings, TlsSettings,
    cipher_suites,
};

/// The keys of one kind of port, which differ in how they begin.
struct PortKeys {
    prefix: &'static str,
    /// The key that asks clients for certificates, without the prefix.
    client_auth: &'static str,
}

const CLIENTS: PortKeys = PortKeys { prefix: "ssl.", client_auth: "clientAuth" };
const MEMBERS: PortKeys = PortKeys { prefix: "ssl.quorum.", client_auth: "clientAuth" };
/// Connections of a standby to its source.
const SOURCE: PortKeys = PortKeys { prefix: "quorate.follow.ssl.", client_auth: "" };
const METRICS: PortKeys = PortKeys { prefix: "metricsProvider.ssl.", client_auth: "need.client.auth" };

/// The other keys that each kind of port has, without the prefix. ZooKeeper lacks some of those for metrics.
const NAMES: &[&str] = &[
    "keyStore.location",
    "keyStore.type",
    "keyStore.password",
    "keyStore.passwordPath",
    "trustStore.location",
    "trustStore.type",
    "trustStore.password",
    "trustStore.passwordPath",
    "protocol",
    "enabledProtocols",
    "ciphersuites",
    "hostnameVerification",
    "clientHostnameVerification",
    "allowReverseDnsLookup",
    "crl",
    "ocsp",
    "context.supplier.class",
    "handshakeDetectionTimeoutMillis",
];

/// ZooKeeper's timeout for the first byte on a port that accepts connections with and without TLS.
const FIRST_BYTE: Duration = Duration::from_millis(5_000);

/// Whether members' certificates replace the token on the admin port.
const ADMIN_TRUSTS_MEMBERS: &str = "quorate.adminTrustsMembers";

/// A port without TLS.
const PLAIN: PortSecurity =
    PortSecurity { accepts: AcceptedTls::Plain, tls: None, first_byte: FIRST_BYTE, reload: false };

/// Switches that change which connections have TLS, but open no port.
const SWITCHES: &[&str] = &[
    "admin.forceHttps",
    "admin.needClientAuth",
    "admin.portUnification",
    "client.certReload",
    "client.portUnification",
    "portUnification",
    "quorate.follow.sslQuorum",
    "sslQuorum",
    "sslQuorumReloadCertFiles",
];

/// Returns whether a key names a store, a version or a check of TLS.
pub(super) fn is_key(key: &str) -> bool {
    [CLIENTS, MEMBERS, METRICS, SOURCE].iter().any(|keys| {
        let name = key.strip_prefix(keys.prefix).filter(|name| !name.is_empty());
        name.is_some_and(|name| name == keys.client_auth || NAMES.contains(&name))
    })
}

/// Returns whether a key changes the encryption of new connections on open ports.
pub fn is_of_connections(key: &str) -> bool {
    is_key(key) || SWITCHES.contains(&key)
}

impl PortKeys {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl ConfigValidator<'_> {
    /// Validates the settings of TLS and SASL. `own` is this server's line in the membership.
    pub(super) fn security(&mut self, own: Option<&Member>) -> SecuritySettings {
        let secure_client = self.secure_client_port(own);
        let secure_metrics = self.secure_metrics();
        let member_ports = (self.is_on("sslQuorum"), self.is_on("portUnification"));

        SecuritySettings {
            clients: self.client_security(secure_client.as_ref()),
            members: self.member_security(member_ports),
            connects_with_tls: member_ports.0,
            source: self.source_security(),
            admin: self.admin_security(),
            admin_trusts_members: self.is_on(ADMIN_TRUSTS_MEMBERS),
            metrics: self.metrics_security(secure_metrics.as_ref()),
            x509: X509 {
                id: self.client_id(),
                super_user: self.raw.value("X509AuthenticationProvider.superUser").map(str::to_owned),
            },
            sasl: self.sasl(),
            member_sasl: self.member_sasl(),
            is_fips: self.flag("fips-mode"),
            secure_client,
            secure_metrics,
        }
    }

    fn client_id(&mut self) -> ClientIdSource {
        let Some(setting) = self.raw.setting("ssl.x509.clientCertIdType") else {
            return ClientIdSource::Subject;
        };
        if !setting.value.eq_ignore_ascii_case("SAN") {
            return ClientIdSource::Subject;
        }

        // The type is a tag of X.509's GeneralName: 2 for a DNS name, 6 for a URI.
        let kind = self.number("ssl.x509.clientCertIdSanMatchType", 6, 1..=7);
        let mut pattern = |key: &str| {
            let text = self.raw.value(key).unwrap_or(".*");
            Regex::new(text).ok().or_else(|| {
                self.problems.extend(self.raw.setting(key).map(|it| it.problem("a regular expression")));
                None
            })
        };

        let [matches, extract] =
            ["ssl.x509.clientCertIdSanMatchRegex", "ssl.x509.clientCertIdSanExtractRegex"].map(&mut pattern);
        let group = self.number("ssl.x509.clientCertIdSanExtractMatcherGroupIndex", 0, 0..=99_u32);
        let Some((matches, extract)) = matches.zip(extract) else { return ClientIdSource::Subject };
        ClientIdSource::SubjectAltName(SanRule { kind, matches, extract, group: group as usize })
    }

    fn client_security(&mut self, secure_port: Option<&ListenAddress>) -> PortSecurity {
        let is_unified = self.is_on("client.portUnification");
        if secure_port.is_none() && !is_unified {
            return PLAIN;
        }

        let mut tls = self.tls(&CLIENTS);
        tls.client_auth = self.client_auth(&CLIENTS);
        if let Some(setting) =
            self.raw.setting("ssl.authProvider").filter(|it| !["", "x509"].contains(&&*it.value))
        {
            self.problems.push(setting.problem("x509, the only scheme for certificates"));
        }

        // Off by default, since few client certificates contain the client's host name.
        tls.client_names = self.names(&CLIENTS.key("clientHostnameVerification"), HostnameVerification::Off);

        self.require_key_store(&CLIENTS, &tls);
        if tls.trust_store.is_none() && tls.client_auth != ClientAuth::None {
            let outcome = if tls.client_auth == ClientAuth::Need {
                "rejecting all TLS connections"
            } else {
                "not requesting client certificates"
            };

            // A doubt and no error: the port is safe without a trust store, since it then accepts no certificate.
            self.doubt(self.missing_trust_store(&CLIENTS), outcome);
        }

        let accepts = if is_unified { AcceptedTls::Both } else { AcceptedTls::Plain };
        self.port(&CLIENTS, accepts, tls, "client.certReload")
    }

    /// Returns the security of the quorum and election ports. By changing `portUnification` and `sslQuorum` in steps,
    /// an ensemble switches to TLS, and back, without downtime.
    fn member_security(&mut self, (is_tls, is_unified): (bool, bool)) -> PortSecurity {
        let accepts = match (is_tls, is_unified) {
            (false, false) => return PLAIN,
            (_, true) => AcceptedTls::Both,
            (true, false) => AcceptedTls::Tls,
        };

        let mut tls = self.tls(&MEMBERS);
        tls.client_auth = self.client_auth(&MEMBERS);

        // ZooKeeper 3.9 compares no names between servers unless `fips-mode` is false.
        let is_strict = self.flag("fips-mode") == Some(false);
        let default = if is_strict { HostnameVerification::On } else { HostnameVerification::Off };
        tls.server_names = self.names(&MEMBERS.key("hostnameVerification"), default);
        tls.client_names = self.names(&MEMBERS.key("clientHostnameVerification"), tls.server_names);

        // Switching off `hostnameVerification` switches off the check of clients, too.
        if tls.server_names == HostnameVerification::Off {
            tls.client_names = HostnameVerification::Off;
        }

        self.require_stores(&MEMBERS, &tls);

        // A member also dials its peers, so it needs a trust store even if it asks for no client certificates.
        if tls.trust_store.is_none() && tls.client_auth == ClientAuth::None {
            let expected = "a trust store, to check the certificates of other servers";
            self.missing(&MEMBERS.key("trustStore.location"), expected);
        }
        self.port(&MEMBERS, accepts, tls, "sslQuorumReloadCertFiles")
    }

    /// Returns how a standby connects to its source; `None` if it connects as to its own members.
    fn source_security(&mut self) -> Option<SourceSecurity> {
        self.raw.non_empty("quorate.follow")?;

        // Without any of these keys, the standby uses the settings of its own members.
        let has_tls = self.flag("quorate.follow.sslQuorum");
        let user = self.raw.non_empty("quorate.follow.user").map(|user| user.value.clone());
        let password =
            self.raw.non_empty("quorate.follow.passwordFile").map(|file| PathBuf::from(&file.value));
        if has_tls.is_none() && user.is_none() && password.is_none() {
            return None;
        }

        if user.is_some() != password.is_some() {
            let missing = if user.is_some() { "quorate.follow.passwordFile" } else { "quorate.follow.user" };
            self.missing(missing, "the user and the file with its password, for SASL");
        }

        let mut source = SourceSecurity { tls: None, login: user.zip(password) };
        if has_tls == Some(true) {
            let mut tls = self.tls(&SOURCE);
            tls.server_names = self.names(&SOURCE.key("hostnameVerification"), HostnameVerification::Off);
            if tls.trust_store.is_none() {
                self.missing(
                    &SOURCE.key("trustStore.location"),
                    "a trust store, to check the source's certificates",
                );
            }
            source.tls = Some(tls);
        }
        Some(source)
    }

    /// Returns the security of the admin port, which uses the stores of the quorum port, as in ZooKeeper.
    fn admin_security(&mut self) -> PortSecurity {
        let accepts = match (self.is_on("admin.forceHttps"), self.is_on("admin.portUnification")) {
            (true, _) => AcceptedTls::Tls,
            (false, true) => AcceptedTls::Both,
            (false, false) => {
                // These keys have no effect without TLS. Ignoring them would leave the port less protected than
                // intended.
                for key in ["admin.needClientAuth", ADMIN_TRUSTS_MEMBERS] {
                    if let Some(setting) = self.raw.setting(key).filter(|_| self.is_on(key)) {
                        let expected = "admin.forceHttps or admin.portUnification to be true too";
                        self.problems.push(setting.problem(expected));
                    }
                }
                return PLAIN;
            }
        };

        // `Want` lets a member show its certificate, while other callers need none.
        let mut tls = self.tls(&MEMBERS);
        tls.client_auth = match (self.is_on("admin.needClientAuth"), self.is_on(ADMIN_TRUSTS_MEMBERS)) {
            (true, _) => ClientAuth::Need,
            (false, true) => ClientAuth::Want,
            (false, false) => ClientAuth::None,
        };

        self.require_stores(&MEMBERS, &tls);
        self.port(&MEMBERS, accepts, tls, "sslQuorumReloadCertFiles")
    }

    fn secure_metrics(&mut self) -> Option<ListenAddress> {
        let listen = self.optional_port("metricsProvider.httpsPort", "metricsProvider.httpHost")?;
        let is_provided = self.raw.value("metricsProvider.className").is_some();
        is_provided.then_some(listen)
    }

    fn metrics_security(&mut self, port: Option<&ListenAddress>) -> PortSecurity {
        if port.is_none() {
            return PLAIN;
        }

        let mut tls = self.tls(&METRICS);
        let [needs, wants] = ["metricsProvider.ssl.need.client.auth", "metricsProvider.ssl.want.client.auth"]
            .map(|key| self.flag(key).unwrap_or(true));
        tls.client_auth = match (needs, wants) {
            (true, _) => ClientAuth::Need,
            (false, true) if tls.trust_store.is_some() => ClientAuth::Want,
            (false, _) => ClientAuth::None,
        };

        self.require_stores(&METRICS, &tls);
        self.port(&METRICS, AcceptedTls::Tls, tls, "client.certReload")
    }

    fn port(
        &mut self,
        keys: &PortKeys,
        accepts: AcceptedTls,
        tls: TlsSettings,
        reload: &str,
    ) -> PortSecurity {
        let millis = self.count(&keys.key("handshakeDetectionTimeoutMillis"), 0, u32::MAX);
        let first_byte = if millis == 0 { FIRST_BYTE } else { Duration::from_millis(millis.into()) };
        PortSecurity { accepts, tls: Some(tls), first_byte, reload: self.flag(reload) != Some(false) }
    }

    /// Returns the TLS settings that all kinds of ports have. Refuses settings that Quorate does not support.
    fn tls(&mut self, keys: &PortKeys) -> TlsSettings {
        for (name, expected) in [
            ("ocsp", "false or unset: OCSP is not supported; use revocation lists in a PEM trust store"),
            ("allowReverseDnsLookup", "false or unset: names are not looked up by address"),
        ] {
            let key = keys.key(name);
            if let Some(setting) = self.raw.setting(&key).filter(|_| self.is_on(&key)) {
                self.problems.push(setting.problem(expected));
            }
        }
        if let Some(setting) = self.raw.non_empty(&keys.key("context.supplier.class")) {
            self.problems.push(setting.problem("no value: Quorate cannot load Java classes"));
        }

        TlsSettings {
            key_store: self.store(keys, "keyStore"),
            trust_store: self.store(keys, "trustStore"),
            protocols: self.protocols(keys),
            cipher_suites: self.cipher_suites(&keys.key("ciphersuites")),
            revocation: if self.is_on(&keys.key("crl")) { Revocation::Lists } else { Revocation::Off },
            ..TlsSettings::default()
        }
    }

    fn require_stores(&mut self, keys: &PortKeys, tls: &TlsSettings) {
        self.require_key_store(keys, tls);
        if tls.trust_store.is_none() && tls.client_auth != ClientAuth::None {
            self.problems.push(self.missing_trust_store(keys));
        }
    }

    fn require_key_store(&mut self, keys: &PortKeys, tls: &TlsSettings) {
        if tls.key_store.is_none() {
            self.missing(&keys.key("keyStore.location"), "a key store, since TLS is switched on");
        }
    }

    fn missing_trust_store(&self, keys: &PortKeys) -> ConfigError {
        let client_auth = keys.key(keys.client_auth);
        let expected = format!("a trust store, since {client_auth} asks for client certificates");
        ConfigError::new(self.file(), &keys.key("trustStore.location"), None, expected)
    }

    /// Returns the settings of `keyStore` or `trustStore`.
    fn store(&mut self, keys: &PortKeys, store: &str) -> Option<StoreSettings> {
        let key = |name: &str| keys.key(&format!("{store}.{name}"));
        let setting = self.raw.non_empty(&key("location"))?;
        let path = PathBuf::from(&setting.value);

        let format = match self.raw.non_empty(&key("type")) {
            Some(named) => {
                StoreFormat::named(&named.value).ok_or_else(|| named.problem("PEM, PKCS12 or JKS"))
            }
            None => StoreFormat::of(&path).ok_or_else(|| {
                let format = key("type");
                setting.problem(&format!("a name that ends in .pem, .p12 or .jks, or {format} to be set"))
            }),
        };

        match format {
            Ok(format) => Some(StoreSettings {
                key_file: None,
                path,
                format,
                password: self.raw.value(&key("password")).map(Secret::new),
                password_file: self.raw.value(&key("passwordPath")).map(PathBuf::from),
            }),
            Err(problem) => {
                self.problems.push(problem);

                // Returned in spite of the problem, so that the store is not reported as missing, too.
                Some(StoreSettings::pem(path))
            }
        }
    }

    /// Returns the allowed versions of TLS. `ssl.protocol` without a list of versions allows only that version for
    /// clients. Between servers TLS 1.3 then also allows TLS 1.2, as in ZooKeeper.
    fn protocols(&mut self, keys: &PortKeys) -> Vec<Protocol> {
        const EXPECTED: &str = "TLSv1.2, TLSv1.3 or both";
        let all = vec![Protocol::Tls12, Protocol::Tls13];
        let list = self.raw.non_empty(&keys.key("enabledProtocols"));
        let Some(setting) = list.or_else(|| self.raw.non_empty(&keys.key("protocol"))) else { return all };

        // Unknown versions are skipped with a warning, as long as one is left.
        let named = setting.value.split(',').map(str::trim);
        let (known, unknown): (Vec<_>, Vec<_>) =
            named.map(|name| (name, Protocol::named(name))).partition(|(_, protocol)| protocol.is_some());
        let mut protocols: Vec<Protocol> = known.into_iter().filter_map(|(_, protocol)| protocol).collect();
        if protocols.is_empty() {
            self.problems.push(setting.problem(EXPECTED));
            return all;
        }

        if !unknown.is_empty() {
            let names: Vec<&str> = unknown.into_iter().map(|(name, _)| name).collect();
            self.warn_unless_strict(setting, EXPECTED, &format!("not using {}", names.join(", ")));
        }

        // Except for clients, `protocol=TLSv1.3` without a list also allows TLS 1.2.
        if list.is_none() && keys.prefix != CLIENTS.prefix && protocols == [Protocol::Tls13] {
            protocols = all;
        }

        protocols.sort_unstable();
        protocols.dedup();
        protocols
    }

    fn cipher_suites(&mut self, key: &str) -> Vec<String> {
        let Some(setting) = self.raw.non_empty(key) else { return Vec::new() };
        let supported: Vec<String> = cipher_suites().collect();
        let named = setting.value.split(',').map(|name| name.trim().to_owned());
        let (known, unknown): (Vec<String>, Vec<String>) = named.partition(|name| supported.contains(name));
        let expected = format!("some of {}", supported.join(", "));

        // Unknown suites are skipped with a warning, as long as one is left.
        if known.is_empty() {
            self.problems.push(setting.problem(&expected));
        } else if !unknown.is_empty() {
            self.warn_unless_strict(setting, &expected, &format!("not using {}", unknown.join(", ")));
        }
        known
    }

    fn client_auth(&mut self, keys: &PortKeys) -> ClientAuth {
        let Some(setting) = self.raw.setting(&keys.key(keys.client_auth)) else { return ClientAuth::Need };
        match setting.value.to_ascii_lowercase().as_str() {
            "none" => ClientAuth::None,
            "want" => ClientAuth::Want,
            "need" | "" => ClientAuth::Need,
            _ => {
                self.problems.push(setting.problem("none, want or need"));
                ClientAuth::Need
            }
        }
    }

    fn names(&mut self, key: &str, default: HostnameVerification) -> HostnameVerification {
        match self.flag(key) {
            None => default,
            Some(true) => HostnameVerification::On,
            Some(false) => HostnameVerification::Off,
        }
    }

    /// Returns whether a switch is on. Default off.
    pub(super) fn is_on(&mut self, key: &str) -> bool {
        self.flag(key).unwrap_or(false)
    }
}
