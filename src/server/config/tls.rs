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

use super::raw::{ConfigError, RawConfig, one_line};
use super::security::{AcceptedTls, PortSecurity, SecuritySettings, SourceSecurity, X509};
use super::settings::ListenAddress;
use super::validate::ConfigValidator;
use quorate_base::Member;
use quorate_base::settings::tls_keys::{
    CLIENT_AUTH, CLIENTS, MEMBER_AUTH, MEMBERS, METRICS, METRICS_AUTH, SOURCE, TlsKeys,
};
use quorate_base::settings::{Key, is_unknown_tls_key, keys, rules};
use quorate_security::client_id::{ClientIdSource, SanRule};
use quorate_security::{
    ClientAuth, HostnameVerification, Protocol, Revocation, Secret, StoreFormat, StoreSettings, TlsSettings,
    cipher_suites,
};

impl ConfigValidator<'_> {
    /// Validates the settings of TLS and SASL. `own` is this server's line in the membership.
    pub(super) fn security(&mut self, own: Option<&Member>) -> SecuritySettings {
        let secure_client = self.secure_client_port(own);
        let secure_metrics = self.secure_metrics();
        let member_ports = (self.is_on(keys::SSL_QUORUM), self.is_on(keys::PORT_UNIFICATION));
        let unknown = self.raw.settings().filter(|setting| is_unknown_tls_key(&setting.key));

        SecuritySettings {
            clients: self.client_security(secure_client.as_ref()),
            members: self.member_security(member_ports),
            connects_with_tls: member_ports.0,
            source: self.source_security(),
            admin: self.admin_security(),
            admin_trusts_members: self.is_on(keys::ADMIN_TRUSTS_MEMBERS),
            metrics: self.metrics_security(secure_metrics.as_ref()),
            x509: X509 {
                id: self.client_id(),
                super_user: self.raw.value(keys::X509_SUPER_USER).map(str::to_owned),
            },
            sasl: self.sasl(),
            member_sasl: self.member_sasl(),
            is_fips: self.flag(keys::FIPS_MODE),
            unknown_tls_keys: unknown.map(|setting| one_line(&setting.key)).collect(),
            secure_client,
            secure_metrics,
        }
    }

    fn client_id(&mut self) -> ClientIdSource {
        let Some(setting) = self.raw.setting(keys::CERT_ID_TYPE) else {
            return ClientIdSource::Subject;
        };
        if !setting.value.eq_ignore_ascii_case("SAN") {
            return ClientIdSource::Subject;
        }

        // The type is a tag of X.509's GeneralName: 2 for a DNS name, 6 for a URI.
        let kind = self.number(keys::CERT_ID_SAN_MATCH_TYPE, 1..=7);
        let mut pattern = |key: &Key| {
            Regex::new(self.text(key)).ok().or_else(|| {
                self.problems.extend(self.raw.setting(key).map(|it| it.problem("a regular expression")));
                None
            })
        };

        let [matches, extract] =
            [keys::CERT_ID_SAN_MATCH_REGEX, keys::CERT_ID_SAN_EXTRACT_REGEX].map(&mut pattern);
        let group = self.number(keys::CERT_ID_SAN_GROUP_INDEX, 0..=99_u32);
        let Some((matches, extract)) = matches.zip(extract) else { return ClientIdSource::Subject };
        ClientIdSource::SubjectAltName(SanRule { kind, matches, extract, group: group as usize })
    }

    fn client_security(&mut self, secure_port: Option<&ListenAddress>) -> PortSecurity {
        let is_unified = self.is_on(keys::CLIENT_PORT_UNIFICATION);
        if secure_port.is_none() && !is_unified {
            return plain();
        }

        let mut tls = self.tls(CLIENTS);
        tls.client_auth = self.client_auth(CLIENT_AUTH);
        if let Some(setting) =
            self.raw.setting(keys::SSL_AUTH_PROVIDER).filter(|it| !["", "x509"].contains(&&*it.value))
        {
            self.problems.push(setting.problem("x509, the only scheme for certificates"));
        }

        // Off by default, since few client certificates contain the client's host name.
        tls.client_names = self.names(CLIENTS.client_hostname_verification, HostnameVerification::Off);

        self.refuse(rules::key_store(&self.values, CLIENTS));
        if tls.incoming_trust_store().is_none() && tls.client_auth != ClientAuth::None {
            let outcome = if tls.client_auth == ClientAuth::Need {
                "rejecting all TLS connections"
            } else {
                "not requesting client certificates"
            };

            // A doubt and no error: the port is safe without a trust store, since it then accepts no certificate.
            self.doubt(self.missing_trust_store(CLIENTS, CLIENT_AUTH), outcome);
        }

        let accepts = if is_unified { AcceptedTls::Both } else { AcceptedTls::Plain };
        self.port(CLIENTS, accepts, tls, keys::CLIENT_CERT_RELOAD)
    }

    /// Returns the security of the quorum and election ports. By changing `portUnification` and `sslQuorum` in steps,
    /// an ensemble switches to TLS, and back, without downtime.
    fn member_security(&mut self, (is_tls, is_unified): (bool, bool)) -> PortSecurity {
        let accepts = match (is_tls, is_unified) {
            (false, false) => return plain(),
            (_, true) => AcceptedTls::Both,
            (true, false) => AcceptedTls::Tls,
        };

        let mut tls = self.tls(MEMBERS);
        tls.client_auth = self.client_auth(MEMBER_AUTH);

        // ZooKeeper 3.9.5 compares no names between servers unless `fips-mode` is false. Later versions do, but that
        // default would split a working ensemble whose certificates lack the names.
        let is_strict = self.flag(keys::FIPS_MODE) == Some(false);
        let default = if is_strict { HostnameVerification::On } else { HostnameVerification::Off };
        tls.server_names = self.names(MEMBERS.hostname_verification, default);
        tls.client_names = self.names(MEMBERS.client_hostname_verification, tls.server_names);

        // Switching off `hostnameVerification` switches off the check of clients, too.
        if tls.server_names == HostnameVerification::Off {
            tls.client_names = HostnameVerification::Off;
        }

        self.require_stores(MEMBERS, MEMBER_AUTH, &tls);

        // A member also dials its peers, so it needs a trust store even if it verifies no client with it.
        if tls.trust_store.is_none()
            && (tls.client_auth == ClientAuth::None || tls.server_trust_store.is_some())
        {
            let expected = "a trust store, to check the certificates of other servers";
            self.missing(MEMBERS.trust_store, expected);
        }
        self.port(MEMBERS, accepts, tls, keys::SSL_QUORUM_RELOAD_CERT_FILES)
    }

    /// Returns how a standby connects to its source; `None` if it connects as to its own members.
    fn source_security(&mut self) -> Option<SourceSecurity> {
        self.raw.non_empty(keys::FOLLOW)?;

        // Without any of these keys, the standby uses the settings of its own members.
        let has_tls = self.flag(keys::FOLLOW_SSL_QUORUM);
        let user = self.raw.non_empty(keys::FOLLOW_USER).map(|user| user.value.clone());
        let password = self.raw.non_empty(keys::FOLLOW_PASSWORD_FILE).map(|file| PathBuf::from(&file.value));
        if has_tls.is_none() && user.is_none() && password.is_none() {
            return None;
        }

        if user.is_some() != password.is_some() {
            let missing = if user.is_some() { keys::FOLLOW_PASSWORD_FILE } else { keys::FOLLOW_USER };
            self.missing(missing, "the user and the file with its password, for SASL");
        }

        let mut source = SourceSecurity { tls: None, login: user.zip(password) };
        if has_tls == Some(true) {
            let mut tls = self.tls(SOURCE);
            tls.server_names = self.names(SOURCE.hostname_verification, HostnameVerification::Off);
            if tls.trust_store.is_none() {
                self.missing(SOURCE.trust_store, "a trust store, to check the source's certificates");
            }
            source.tls = Some(tls);
        }
        Some(source)
    }

    fn admin_security(&mut self) -> PortSecurity {
        let (stores, reload) = self.admin_stores();
        let accepts = match (self.is_on(keys::ADMIN_FORCE_HTTPS), self.is_on(keys::ADMIN_PORT_UNIFICATION)) {
            (true, _) => AcceptedTls::Tls,
            (false, true) => AcceptedTls::Both,
            (false, false) => {
                // These keys have no effect without TLS. Ignoring them would leave the port less protected than
                // intended.
                for key in [keys::ADMIN_NEED_CLIENT_AUTH, keys::ADMIN_TRUSTS_MEMBERS] {
                    if let Some(setting) = self.raw.setting(key).filter(|_| self.is_on(key)) {
                        let expected = "admin.forceHttps or admin.portUnification to be true too";
                        self.problems.push(setting.problem(expected));
                    }
                }
                return plain();
            }
        };

        // `Want` lets a member show its certificate, while other callers need none.
        let mut tls = self.tls(stores);
        tls.client_auth =
            match (self.is_on(keys::ADMIN_NEED_CLIENT_AUTH), self.is_on(keys::ADMIN_TRUSTS_MEMBERS)) {
                (true, _) => ClientAuth::Need,
                (false, true) => ClientAuth::Want,
                (false, false) => ClientAuth::None,
            };

        let client_auth = if stores == MEMBERS { MEMBER_AUTH } else { keys::ADMIN_NEED_CLIENT_AUTH };
        self.require_stores(stores, client_auth, &tls);
        self.port(stores, accepts, tls, reload)
    }

    /// Returns the keys of the admin port's stores, and the key that reloads them. ZooKeeper uses the quorum port's.
    fn admin_stores(&mut self) -> (&'static TlsKeys, &'static Key) {
        let setting = self.setting_or_default(keys::ADMIN_TLS);
        match setting.value.to_ascii_lowercase().as_str() {
            "quorum" => {}
            // Otherwise an application's certificate for a member's host would administer.
            "client" if self.is_on(keys::ADMIN_TRUSTS_MEMBERS) => {
                self.problems.push(setting.problem("quorum, since quorate.adminTrustsMembers is true"));
            }
            "client" => return (CLIENTS, keys::CLIENT_CERT_RELOAD),
            _ => self.problems.push(setting.problem("client or quorum")),
        }
        (MEMBERS, keys::SSL_QUORUM_RELOAD_CERT_FILES)
    }

    fn secure_metrics(&mut self) -> Option<ListenAddress> {
        let listen = self.optional_port(keys::METRICS_HTTPS_PORT, keys::METRICS_HTTP_HOST)?;
        let is_provided = self.raw.value(keys::METRICS_CLASS_NAME).is_some();
        is_provided.then_some(listen)
    }

    fn metrics_security(&mut self, port: Option<&ListenAddress>) -> PortSecurity {
        if port.is_none() {
            return plain();
        }

        let mut tls = self.tls(METRICS);
        let [needs, wants] = [METRICS_AUTH, keys::METRICS_SSL_WANT_CLIENT_AUTH].map(|key| self.is_on(key));
        tls.client_auth = match (needs, wants) {
            (true, _) => ClientAuth::Need,
            (false, true) if tls.incoming_trust_store().is_some() => ClientAuth::Want,
            (false, _) => ClientAuth::None,
        };

        self.require_stores(METRICS, METRICS_AUTH, &tls);
        self.port(METRICS, AcceptedTls::Tls, tls, keys::CLIENT_CERT_RELOAD)
    }

    fn port(&mut self, keys: &TlsKeys, accepts: AcceptedTls, tls: TlsSettings, reload: &Key) -> PortSecurity {
        let millis = self.count(keys.detection_timeout, u32::MAX);
        let millis = if millis == 0 { keys.detection_timeout.default_value() } else { millis };
        let first_byte = Duration::from_millis(millis.into());
        PortSecurity { accepts, tls: Some(tls), first_byte, reload: self.is_on(reload) }
    }

    /// Returns the TLS settings that all kinds of ports have. Refuses settings that Quorate does not support.
    fn tls(&mut self, keys: &TlsKeys) -> TlsSettings {
        for (key, expected) in [
            (keys.ocsp, "false or unset: OCSP is not supported; use revocation lists in a PEM trust store"),
            (keys.reverse_dns_lookup, "false or unset: names are not looked up by address"),
        ] {
            if let Some(setting) = self.raw.setting(key).filter(|_| self.is_on(key)) {
                self.problems.push(setting.problem(expected));
            }
        }
        if let Some(setting) = self.raw.non_empty(keys.context_supplier) {
            self.problems.push(setting.problem("no value: Quorate cannot load Java classes"));
        }

        TlsSettings {
            key_store: self.store(
                keys.key_store,
                keys.key_store_type,
                keys.key_store_password,
                keys.key_store_password_path,
            ),
            trust_store: self.store(
                keys.trust_store,
                keys.trust_store_type,
                keys.trust_store_password,
                keys.trust_store_password_path,
            ),
            client_key_store: self.store(
                keys.client_key_store,
                keys.client_key_store_type,
                keys.client_key_store_password,
                keys.client_key_store_password_path,
            ),
            server_trust_store: self.store(
                keys.server_trust_store,
                keys.server_trust_store_type,
                keys.server_trust_store_password,
                keys.server_trust_store_password_path,
            ),
            protocols: self.protocols(keys),
            cipher_suites: self.cipher_suites(keys.cipher_suites),
            revocation: if self.is_on(keys.crl) { Revocation::Lists } else { Revocation::Off },
            ..TlsSettings::default()
        }
    }

    fn require_stores(&mut self, keys: &TlsKeys, client_auth: &Key, tls: &TlsSettings) {
        self.refuse(rules::key_store(&self.values, keys));
        if tls.incoming_trust_store().is_none() && tls.client_auth != ClientAuth::None {
            self.problems.push(self.missing_trust_store(keys, client_auth));
        }
    }

    fn missing_trust_store(&self, keys: &TlsKeys, client_auth: &Key) -> ConfigError {
        let expected = format!("a trust store, since {client_auth} asks for client certificates");
        ConfigError::new(self.file(), keys.trust_store.name, None, expected)
    }

    /// Returns the settings of `keyStore` or `trustStore`.
    fn store(
        &mut self,
        location: &Key,
        format: &Key,
        password: &Key,
        password_path: &Key,
    ) -> Option<StoreSettings> {
        let setting = self.raw.non_empty(location)?;
        let path = PathBuf::from(&setting.value);

        let format = match self.raw.non_empty(format) {
            Some(named) => {
                StoreFormat::named(&named.value).ok_or_else(|| named.problem("PEM, PKCS12 or JKS"))
            }
            None => StoreFormat::of(&path).ok_or_else(|| {
                setting.problem(&format!("a name that ends in .pem, .p12 or .jks, or {format} to be set"))
            }),
        };

        match format {
            Ok(format) => Some(StoreSettings {
                key_file: None,
                path,
                format,
                password: self.raw.value(password).map(Secret::new),
                password_file: self.raw.value(password_path).map(PathBuf::from),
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
    fn protocols(&mut self, keys: &TlsKeys) -> Vec<Protocol> {
        const EXPECTED: &str = "TLSv1.2, TLSv1.3 or both";
        let all = vec![Protocol::Tls12, Protocol::Tls13];
        let list = self.raw.non_empty(keys.enabled_protocols);
        let Some(setting) = list.or_else(|| self.raw.non_empty(keys.protocol)) else { return all };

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
        if list.is_none() && keys != CLIENTS && protocols == [Protocol::Tls13] {
            protocols = all;
        }

        protocols.sort_unstable();
        protocols.dedup();
        protocols
    }

    fn cipher_suites(&mut self, key: &Key) -> Vec<String> {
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

    fn client_auth(&mut self, key: &Key) -> ClientAuth {
        let setting = self.setting_or_default(key);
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

    fn names(&mut self, key: &Key, default: HostnameVerification) -> HostnameVerification {
        match self.flag(key) {
            None => default,
            Some(true) => HostnameVerification::On,
            Some(false) => HostnameVerification::Off,
        }
    }
}

impl SecuritySettings {
    /// Returns a remark if members use TLS, and verify no host names only because that is the default.
    pub fn host_names_note(&self, raw: &RawConfig) -> Option<String> {
        let key = MEMBERS.hostname_verification;
        let is_off = self.members.tls.as_ref()?.server_names == HostnameVerification::Off;
        (is_off && raw.setting(key).is_none()).then(|| format!(
"{key} is not set: members do not verify each other's host names, unlike in ZooKeeper 3.9.6 and later; \
                 set it to true if each certificate names its member's host"))
    }
}

/// Returns the security of a port without TLS.
fn plain() -> PortSecurity {
    let first_byte = Duration::from_millis(CLIENTS.detection_timeout.default_value());
    PortSecurity { accepts: AcceptedTls::Plain, tls: None, first_byte, reload: false }
}
