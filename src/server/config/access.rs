//! Authentication and access control of clients.
//!
//! Invariants:
//! * a setting that requires a scheme that is not enabled, or an unknown hash algorithm, is refused.
//!
//! See also: the schemes themselves (`tree`), files with secrets (`server`).

use std::path::PathBuf;

use super::raw::Setting;
use super::security::{MemberSasl, Sasl};
use super::settings::{AuthSettings, Config};
use super::validate::ConfigValidator;
use quorate_base::DigestAlgorithm;
use quorate_base::settings::{SASL_PROVIDER, keys, rules};
use quorate_security::Secret;
use quorate_security::sasl::PrincipalMapping;

/// ZooKeeper's class for the scheme `ensemble`.
const ENSEMBLE_PROVIDER: &str = "org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider";
/// ZooKeeper's classes for schemes that are enabled by their own settings.
const BUILT_IN_PROVIDERS: &[&str] = &[
    "org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
    "org.apache.zookeeper.server.auth.IPAuthenticationProvider",
    SASL_PROVIDER,
    "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
];

/// Returns why a setting of Kerberos or authentication has no effect, or `None` if it has one.
pub(super) fn why_unsupported(setting: &Setting) -> Option<&'static str> {
    let class = setting.value.as_str();
    if !setting.key.starts_with("authProvider.") {
        return Some("the Kerberos library has its own settings, in krb5.conf");
    }
    let is_known = class == ENSEMBLE_PROVIDER || BUILT_IN_PROVIDERS.contains(&class);
    (!is_known).then_some("Quorate cannot load Java classes")
}

impl ConfigValidator<'_> {
    pub(super) fn access(&mut self) -> AuthSettings {
        let skip_acl = self.is_word(keys::SKIP_ACL, "yes");
        if let Some(setting) = self.raw.setting(keys::SKIP_ACL).filter(|_| skip_acl) {
            self.warn(setting, "no ACL is checked: every client may read and change everything");
        }
        AuthSettings {
            skip_acl,
            tenants: self.is_on(keys::TENANTS),
            closes_root: self.is_on(keys::CLOSE_ROOT),
            digest_enabled: self.is_on(keys::DIGEST_ENABLED),
            digest_algorithm: self.digest_algorithm(),
            required_schemes: self.required_schemes(),
            super_digest: self.raw.value(keys::SUPER_DIGEST).map(str::to_owned),
            ensemble_names: self.ensemble_names(),
            super_password_file: self.raw.value(keys::SUPER_PASSWORD_FILE).map(PathBuf::from),
        }
    }

    /// Refuses tenants that nobody could administer, and their users without a fence.
    pub(super) fn tenants(&mut self, config: &Config) {
        let (access, security) = (&config.access, &config.security);
        if let Some(setting) =
            self.raw.setting(keys::TENANT_USERS).filter(|it| !it.value.is_empty() && !access.tenants)
        {
            self.problems.push(setting.problem("quorate.tenants to be true too"));
        }

        let has_administrator = has_super_user(config)
            || config
                .admin
                .as_ref()
                .is_some_and(|admin| admin.token_file.is_some() || security.admin_trusts_members);

        // A guest is administered through its ensemble.
        if access.tenants
            && !has_administrator
            && config.guest.is_none()
            && let Some(setting) = self.raw.setting(keys::TENANTS)
        {
            let expected =
                "quorate.superPasswordFile or quorate.adminTokenFile too, or nobody could administer";
            self.problems.push(setting.problem(expected));
        }
    }

    /// Refuses a closed root that nobody could open.
    pub(super) fn closed_root(&mut self, config: &Config) {
        if config.access.closes_root
            && !has_super_user(config)
            && let Some(setting) = self.raw.setting(keys::CLOSE_ROOT)
        {
            self.problems
                .push(setting.problem("quorate.superPasswordFile or superUser too, or nobody could write"));
        }
    }

    /// Returns the `authProvider.N` that names this class.
    fn provider(&self, class: &str) -> Option<Setting> {
        self.raw.settings().find(|it| it.key.starts_with("authProvider.") && it.value == class).cloned()
    }

    /// Returns the names for the scheme `ensemble`, or `None` if the scheme is disabled. ZooKeeper enables it only if
    /// its class is named. For Quorate `ensembleAuthName` is enough.
    fn ensemble_names(&self) -> Option<Vec<String>> {
        let is_provided = self.provider(ENSEMBLE_PROVIDER).is_some();
        let Some(setting) = self.raw.setting(keys::ENSEMBLE_AUTH_NAME) else {
            return is_provided.then(Vec::new);
        };
        let names = setting.value.split(',').map(str::trim).map(str::to_owned);
        (is_provided || !setting.value.is_empty()).then(|| names.collect())
    }

    fn digest_algorithm(&mut self) -> DigestAlgorithm {
        self.refuse(rules::digest_algorithm(&self.values));
        DigestAlgorithm::parse(self.text(keys::DIGEST_ALG)).unwrap_or_default()
    }

    fn required_schemes(&mut self) -> Vec<String> {
        // Reading the switches reports invalid values. The older one takes precedence.
        if !self.is_on(keys::SESSION_REQUIRE_SASL) {
            self.flag(keys::ENFORCE_AUTH_ENABLED);
        }
        self.refuse(rules::required_schemes(&self.values));
        self.values.required_schemes().into_iter().map(str::to_owned).collect()
    }

    pub(super) fn sasl(&mut self) -> Option<Sasl> {
        let Some(file) = self.raw.value(keys::JAAS_FILE).map(PathBuf::from) else {
            // ZooKeeper probably got the file by a flag in a place that Quorate cannot see, such as a systemd unit.
            if let Some(setting) = self.provider(SASL_PROVIDER) {
                self.warn(
                    &setting,
                    &format!("SASL is off, since {} does not name a JAAS file", keys::JAAS_FILE),
                );
            }
            return None;
        };

        self.refuse(rules::principal_mapping(&self.values));

        let is_super = |setting: &&Setting| {
            keys::SUPER_USER.matches(&setting.key) || keys::SUPER_USERS.matches(&setting.key)
        };
        Some(Sasl {
            file,
            section: self.text(keys::SASL_SERVERCONFIG).to_owned(),
            super_users: self.raw.settings().filter(is_super).map(|setting| setting.value.clone()).collect(),
            super_password: self.raw.value(keys::SASL_SUPER_PASSWORD).map(Secret::new),
            super_password_file: self.raw.value(keys::SUPER_PASSWORD_FILE).map(PathBuf::from),
            tenant_users: self.raw.value(keys::TENANT_USERS).map(PathBuf::from),
            mapping: PrincipalMapping {
                removes_host: self.is_on(keys::KERBEROS_REMOVE_HOST_FROM_PRINCIPAL),
                removes_realm: self.is_on(keys::KERBEROS_REMOVE_REALM_FROM_PRINCIPAL),
            },
            allow_failed_clients: self.is_on(keys::ALLOW_SASL_FAILED_CLIENTS),
        })
    }

    pub(super) fn member_sasl(&mut self) -> Option<MemberSasl> {
        let [is_enabled, requires, authenticates] = [
            keys::QUORUM_AUTH_ENABLE_SASL,
            keys::QUORUM_AUTH_SERVER_REQUIRE_SASL,
            keys::QUORUM_AUTH_LEARNER_REQUIRE_SASL,
        ]
        .map(|key| self.is_on(key));

        self.refuse(rules::member_sasl(&self.values));
        let file = self.raw.value(keys::JAAS_FILE).filter(|_| is_enabled).map(PathBuf::from)?;
        Some(MemberSasl {
            file,
            server_section: self.text(keys::QUORUM_AUTH_SERVER_SASL_LOGIN_CONTEXT).to_owned(),
            learner_section: self.text(keys::QUORUM_AUTH_LEARNER_SASL_LOGIN_CONTEXT).to_owned(),
            requires,
            authenticates,
        })
    }
}

/// Returns whether some client can get all permissions.
fn has_super_user(Config { access, security, .. }: &Config) -> bool {
    let has_password = access.super_digest.is_some() || access.super_password_file.is_some();
    (access.digest_enabled && has_password)
        || security.x509.super_user.is_some()
        || security.sasl.as_ref().is_some_and(|sasl| !sasl.super_users.is_empty())
}
