//! Builds the `zoo.cfg` of the servers and its ConfigMap.
//!
//! Invariants:
//! * the name of a file has the hash of its settings, so that a pod keeps the settings of its template;
//! * the hash does not include settings that running servers reload: live settings, and the TLS mode between members;
//! * nor does it include the members: servers have the committed ensemble config on their disks, and use these lines only for the
//!   first start. The same is true for the ensemble that they follow at first.
//!
//! See also: the meaning of a setting (`docs/reference/configuration.md`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, PodTemplateSpec};
use serde::Serialize;
use serde_json::{Value, json};

use super::bootstrap;
use super::names::{self, STABLE_TEMPLATE};
use crate::base::EnsembleConfig;
use crate::base::settings::{Key, MOUNTED_USERS, Reload, ZooCfg, keys, tls_keys};
use crate::crd::{
    AuthSpec, BootstrapSpec, ClientAuth, ClientSasl, ClientTls, ConfigSpec, LogFormat, LogLevel, VolumeType,
};
use crate::desired_state::{EffectiveState, PeerTlsMode, RequestedState, TlsModes};
use crate::identity::is_assigned;
use crate::object::{self, ManagedObject, ObjectKind};

/// Mount path of the data volume.
pub const DATA_PATH: &str = "/var/lib/quorate/data";
/// Mount path of the log volume.
pub const LOG_PATH: &str = "/var/lib/quorate/log";
/// Mount path of the ConfigMap.
pub(super) const CONFIG_PATH: &str = "/etc/quorate/config";
/// Mount path of the identity.
pub const IDENTITY_PATH: &str = "/etc/quorate/identity";
/// Mount path of the SASL users.
pub(super) const USERS_PATH: &str = MOUNTED_USERS;
/// Mount path of the tenants' SASL users.
pub(super) const TENANT_USERS_PATH: &str = "/etc/quorate/tenant-users";
/// Mount path of the certificates.
pub const TLS_PATH: &str = "/etc/quorate/tls";
/// The setting with which a leader refuses growth near the memory limit.
pub const REFUSE_GROWTH: &str = keys::REFUSE_GROWTH.name;
/// The setting that enables tenants.
pub const TENANTS: &str = keys::TENANTS.name;
/// Settings that running servers reload from their file.
pub const LIVE_SETTINGS: &[&str] = {
    // Constants cannot use iterators.
    const FOUND: ([&str; keys::ALL.len()], usize) = {
        let (mut names, mut count, mut rest) = ([""; keys::ALL.len()], 0, keys::ALL);
        while let [key, others @ ..] = rest {
            if matches!(key.reload, Reload::LiveInPods) {
                names[count] = key.name;
                count += 1;
            }
            rest = others;
        }
        (names, count)
    };
    FOUND.0.split_at(FOUND.1).0
};
/// Prefix of the names of the files. It is in existing templates, so a change would restart every member.
const LIVE_FILE: &str = "live-";
/// Line between the settings and the members. It is in existing ConfigMaps, so it must not change.
const MEMBERS_LINE: &str = "# The members to start from; what a server has on its disk wins.";
/// Annotation of the ConfigMap: the template of new injected members as JSON, while it is not the stable one.
const NEXT_TEMPLATE: &str = "quorate.dev/next-template";

/// The templates of members in the pods of an application, which have no StatefulSet of their own to store them.
pub struct InjectedTemplates<'a> {
    /// The last template with which all members were healthy.
    pub stable: &'a PodTemplateSpec,
    /// The template from which new pods get their members.
    pub next: &'a PodTemplateSpec,
}

/// Returns the settings without the members.
pub fn settings_text(desired: &EffectiveState) -> String {
    settings_file(desired).to_string()
}

/// Returns the lines of [`settings_text`].
pub fn settings_file(desired: &EffectiveState) -> ZooCfg {
    let mut kept = desired.kept_settings.clone();
    let mut additional = desired.spec.config.additional.clone();
    additional.retain(|key, _| !kept.contains_key(key));

    // A kept value takes the place that it had in the file, whose name depends on the order.
    let mut file = ZooCfg::default();
    for (key, value) in own_lines(desired) {
        if let Some(value) = kept.remove(key.name).unwrap_or(Some(value)) {
            file.add(key, value);
        }
    }
    additional.extend(kept.into_iter().filter_map(|(key, value)| Some((key, value?))));
    for (key, value) in additional {
        file.add(key, value);
    }
    file
}

/// Returns the settings that the operator manages.
fn own_lines(desired: &EffectiveState) -> Vec<(&'static Key, String)> {
    let spec = &desired.spec.config;
    let ports = &desired.spec.network.ports;
    let words =
        spec.four_letter_words.clone().unwrap_or_else(|| ["srvr", "mntr", "ruok"].map(str::to_owned).into());
    let log = if desired.data_log.is_some() { LOG_PATH } else { DATA_PATH };
    let logging = &desired.spec.logging;
    let hours = spec.purge_interval.as_deref().unwrap_or("1h").trim_end_matches('h');

    let mut lines: Vec<(&Key, String)> = vec![
        (keys::TICK_TIME, spec.tick_time.to_string()),
        (keys::INIT_LIMIT, spec.init_limit.to_string()),
        (keys::SYNC_LIMIT, spec.sync_limit.to_string()),
        (keys::MIN_SESSION_TIMEOUT, spec.min_session_timeout.unwrap_or(spec.tick_time * 2).to_string()),
        (keys::MAX_SESSION_TIMEOUT, max_session_timeout(spec).to_string()),
        or_default(keys::MAX_CLIENT_CNXNS, spec.max_client_connections),
        or_default(keys::MAX_CNXNS, spec.max_total_connections),
        or_default(keys::SNAP_COUNT, spec.snapshot_every_transactions),
        or_default(keys::AUTOPURGE_SNAP_RETAIN_COUNT, spec.snapshot_retain_count),
        (keys::AUTOPURGE_PURGE_INTERVAL, hours.to_owned()),
        (keys::FOUR_LETTER_WORDS, words.join(",")),
        (keys::DATA_DIR, DATA_PATH.to_owned()),
        (keys::DATA_LOG_DIR, log.to_owned()),
        (keys::CLIENT_PORT, ports.client.to_string()),
        (keys::QUORUM_LISTEN_ON_ALL_IPS, "true".to_owned()),
        (keys::RECONFIG_ENABLED, "true".to_owned()),
        (keys::STANDALONE_ENABLED, "false".to_owned()),
        (keys::ADMIN_ENABLE_SERVER, "true".to_owned()),
        (keys::ADMIN_SERVER_PORT, ports.admin.to_string()),
        (keys::METRICS_CLASS_NAME, keys::PROMETHEUS_PROVIDER.to_owned()),
        (keys::METRICS_HTTP_PORT, ports.metrics.to_string()),
        (keys::ENSEMBLE_ID_FILE, format!("{IDENTITY_PATH}/ensembleId")),
        (keys::BOOTSTRAP_TOKEN_FILE, format!("{IDENTITY_PATH}/bootstrapToken")),
        (keys::RETIRED_FILE, format!("{IDENTITY_PATH}/retired")),
        (keys::ADMIN_TOKEN_FILE, format!("{IDENTITY_PATH}/adminToken")),
        (keys::SUPER_PASSWORD_FILE, format!("{IDENTITY_PATH}/superPassword")),
        (keys::LOG_LEVEL, name_in_spec(logging.level.unwrap_or(LogLevel::Info))),
        (keys::LOG_FORMAT, name_in_spec(logging.format.unwrap_or(LogFormat::Json))),
        (keys::RELOAD_ON_CHANGE, "true".to_owned()),
    ];

    if desired.data_log.as_ref().is_some_and(|log| log.kind == VolumeType::Ephemeral) {
        lines.push((keys::TEMPORARY_LOG, "true".to_owned()));
    }
    if desired.refuses_growth {
        lines.push((keys::REFUSE_GROWTH, "true".to_owned()));
    }
    if spec.clickhouse == Some(true) {
        lines.push((keys::CLICKHOUSE, "true".to_owned()));
    }
    if let Some(history) = &spec.history {
        lines.push((keys::HISTORY_TIME, history.time.clone()));
        lines.extend(history.max_size_mebibytes.map(|size| (keys::HISTORY_SIZE_IN_MB, size.to_string())));
    }
    if let Some(tls) = &desired.tls {
        lines.extend(tls_lines(desired, tls));
    }
    lines.extend(auth_lines(desired));
    lines
}

/// Returns the longest timeout that a session gets, in ms.
pub fn max_session_timeout(spec: &ConfigSpec) -> i32 {
    spec.max_session_timeout.unwrap_or(spec.tick_time.saturating_mul(20))
}

/// Returns a line with the value in the spec, or else with the server's default.
fn or_default(key: &Key, value: Option<impl ToString>) -> (&Key, String) {
    (key, value.map_or_else(|| key.default.to_owned(), |value| value.to_string()))
}

/// Returns the name of a choice, as users write it in the spec.
fn name_in_spec(choice: impl Serialize) -> String {
    json!(choice).as_str().expect("a choice serializes to its name").to_owned()
}

/// Reports whether the spec asks for SASL, regardless of tenants.
pub fn has_sasl(auth: &AuthSpec) -> bool {
    matches!(auth.client_sasl, Some(ClientSasl::Optional | ClientSasl::Required))
}

/// Reports whether the servers get SASL users.
pub fn needs_users(requested: &RequestedState) -> bool {
    has_sasl(&requested.spec.auth) || requested.spec.has_tenants()
}

fn auth_lines(desired: &EffectiveState) -> Vec<(&'static Key, String)> {
    let auth = &desired.spec.auth;
    let mut lines = Vec::new();
    if desired.spec.has_tenants() {
        lines.push((keys::TENANTS, "true".to_owned()));
        lines.push((keys::TENANT_USERS, TENANT_USERS_PATH.to_owned()));
    }
    if needs_users(desired) {
        lines.push((keys::JAAS_FILE, USERS_PATH.to_owned()));
        // The operator authenticates as this user.
        lines.push((keys::SUPER_USER, "super".to_owned()));
    }
    // With this line, a new tree is never open. The operator closes any other root (`plan::root`).
    if auth.closes_root() {
        lines.push((keys::CLOSE_ROOT, "true".to_owned()));
    }
    if auth.client_sasl == Some(ClientSasl::Required) {
        lines.push((keys::SESSION_REQUIRE_SASL, "true".to_owned()));
    } else if !auth.enforce_schemes.is_empty() {
        let schemes = auth.enforce_schemes.iter().map(name_in_spec);
        lines.push((keys::ENFORCE_AUTH_ENABLED, "true".to_owned()));
        lines.push((keys::ENFORCE_AUTH_SCHEMES, schemes.collect::<Vec<_>>().join(",")));
    }
    lines
}

fn tls_lines(desired: &EffectiveState, tls: &TlsModes) -> Vec<(&'static Key, String)> {
    let is_on = || "true".to_owned();
    let mut lines = vec![
        (tls_keys::MEMBERS.key_store, TLS_PATH.to_owned()),
        // Additional CAs are only for clients, so name the file instead of the directory.
        (tls_keys::MEMBERS.trust_store, format!("{TLS_PATH}/ca.crt")),
        (tls_keys::MEMBERS.hostname_verification, is_on()),
        // The kubelet's probes do not use TLS.
        (keys::ADMIN_PORT_UNIFICATION, is_on()),
        (keys::ADMIN_TRUSTS_MEMBERS, is_on()),
    ];

    if tls.clients != ClientTls::Disabled {
        let auth = name_in_spec(desired.spec.tls.client_auth.unwrap_or(ClientAuth::None));
        lines.extend([
            (keys::SECURE_CLIENT_PORT, desired.spec.network.ports.secure_client.to_string()),
            (tls_keys::CLIENTS.key_store, TLS_PATH.to_owned()),
            (tls_keys::CLIENTS.trust_store, TLS_PATH.to_owned()),
            (tls_keys::CLIENT_AUTH, auth.to_lowercase()),
        ]);
    }
    lines
}

/// Returns the key of the settings in the ConfigMap, which is also the name of their file.
pub fn settings_key(desired: &EffectiveState) -> String {
    let text = settings_text(desired);

    let is_fixed = |line: &&str| {
        let (key, _) = line.split_once('=').expect("every line is a setting");
        !LIVE_SETTINGS.contains(&key)
    };

    // The name is part of the pod template. Without live settings in the hash, a change of them updates the
    // file without a restart.
    let fixed = text.lines().filter(is_fixed).collect::<Vec<_>>().join("\n");
    format!("{LIVE_FILE}{}.cfg", object::hash(&Value::String(fixed)))
}

/// Parses the TLS mode between members from their settings; `None` if they have no certificates.
pub fn peer_tls_mode(text: &str) -> Option<PeerTlsMode> {
    let is_on = |key: &Key| text.lines().any(|line| line.strip_prefix(key.name) == Some("=true"));
    text.contains(TLS_PATH)
        .then(|| PeerTlsMode::from_ssl_flags((is_on(keys::SSL_QUORUM), is_on(keys::PORT_UNIFICATION))))
}

/// Returns the name of the settings file in a template's arguments; empty if there is none.
pub fn settings_of(template: &PodTemplateSpec) -> String {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    let args = containers.flat_map(|container| container.args.iter().flatten());
    let paths = args.filter_map(|arg| arg.strip_prefix(CONFIG_PATH)?.strip_prefix('/'));
    paths.map(str::to_owned).next().unwrap_or_default()
}

/// Returns the stable template of the members from their StatefulSet, or that of injected members from the ConfigMap.
pub fn member_template(object: &Value) -> Option<PodTemplateSpec> {
    annotated_template(object, STABLE_TEMPLATE)
}

/// Returns the template from which the next pod of an application gets its member.
pub fn next_member_template(config_map: &Value) -> Option<PodTemplateSpec> {
    annotated_template(config_map, NEXT_TEMPLATE).or_else(|| member_template(config_map))
}

fn annotated_template(object: &Value, annotation: &str) -> Option<PodTemplateSpec> {
    serde_json::from_str(object["metadata"]["annotations"][annotation].as_str()?).ok()
}

/// Builds the ConfigMap: the desired settings, and those files of `existing` that a template still uses. `bootstrap`
/// says where members without data get it, and `injected` has the templates of injected members.
pub fn config_map(
    desired: &EffectiveState,
    members: &EnsembleConfig,
    bootstrap: &BootstrapSpec,
    existing: &BTreeMap<String, String>,
    in_use: impl Fn(&str) -> bool,
    injected: Option<InjectedTemplates<'_>>,
) -> ManagedObject {
    let link = desired.tls.map(|tls| tls.members);
    let start = start_settings(bootstrap, &desired.bootstrap);

    // Files of older templates keep their settings, but get the current members and TLS mode, which all pods must share.
    let mut data = BTreeMap::new();
    for (key, text) in existing.iter().filter(|(key, _)| in_use(key)) {
        let old = text.split(MEMBERS_LINE).next().unwrap_or_default();
        data.insert(key.clone(), with_members(old, members, &start, link));
    }
    data.insert(settings_key(desired), with_members(&settings_text(desired), members, &start, link));

    let mut metadata = names::owned(desired, names::config_name(desired));
    if let Some(InjectedTemplates { stable, next }) = injected {
        let text = |template| serde_json::to_string(template).expect("templates serialize to JSON");
        metadata["annotations"] = json!({STABLE_TEMPLATE: text(stable)});
        if next != stable {
            metadata["annotations"][NEXT_TEMPLATE] = json!(text(next));
        }
    }
    ManagedObject::new::<ConfigMap>(ObjectKind::ConfigMap, json!({"metadata": metadata, "data": data}))
}

/// Returns the settings with which members without data get it from `source`, and watch the ensemble that `followed` names.
pub fn start_settings(source: &BootstrapSpec, followed: &BootstrapSpec) -> Vec<(&'static Key, String)> {
    bootstrap::settings(source).into_iter().chain(bootstrap::source_clients(followed)).collect()
}

fn with_members(
    settings: &str,
    members: &EnsembleConfig,
    start: &[(&Key, String)],
    link: Option<PeerTlsMode>,
) -> String {
    let mut rest = ZooCfg::default();
    for (key, value) in start {
        rest.add(key, value);
    }

    // The file of an older template may be for pods without certificates, which cannot use any TLS mode.
    if let Some(link) = link.filter(|_| settings.contains(TLS_PATH)) {
        let (connects, accepts_both) = link.ssl_flags();
        rest.add(keys::SSL_QUORUM, connects).add(keys::PORT_UNIFICATION, accepts_both);
    }

    rest.add_members(members);
    if is_assigned(members.version) {
        // Copied disks have the addresses of their original. This config replaces them by its higher version.
        rest.add(keys::VERSION, format!("{:x}", members.version.0));
    }
    format!("{settings}{MEMBERS_LINE}\n{rest}")
}
