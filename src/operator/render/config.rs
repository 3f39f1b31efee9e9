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
use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{ConfigMap, PodTemplateSpec};
use serde::Serialize;
use serde_json::{Value, json};

use super::bootstrap;
use super::names::{self, STABLE_TEMPLATE};
use crate::base::EnsembleConfig;
use crate::crd::{
    AuthSpec, BootstrapSpec, ClientAuth, ClientSasl, ClientTls, LogFormat, LogLevel, VolumeType,
};
use crate::desired_state::{ConfigReload, DesiredState, PeerTlsMode, TlsModes};
use crate::identity::is_assigned;
use crate::object::{self, ManagedObject, ObjectKind};

/// Mount path of the data volume.
pub(super) const DATA_PATH: &str = "/var/lib/quorate/data";
/// Mount path of the log volume.
pub(super) const LOG_PATH: &str = "/var/lib/quorate/log";
/// Mount path of the ConfigMap.
pub(super) const CONFIG_PATH: &str = "/etc/quorate/config";
/// Mount path of the identity.
pub const IDENTITY_PATH: &str = "/etc/quorate/identity";
/// Mount path of the SASL users.
pub(super) const USERS_PATH: &str = "/etc/quorate/users";
/// Mount path of the tenants' SASL users.
pub(super) const TENANT_USERS_PATH: &str = "/etc/quorate/tenant-users";
/// Mount path of the certificates.
pub const TLS_PATH: &str = "/etc/quorate/tls";
/// The setting with which a leader refuses growth near the memory limit.
pub const REFUSE_GROWTH: &str = "quorate.refuseGrowth";
/// The setting that enables tenants.
pub const TENANTS: &str = "quorate.tenants";
/// Settings that running servers reload from their file.
pub const LIVE_SETTINGS: &[&str] = &[
    "4lw.commands.whitelist",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "fsync.warningthresholdms",
    "globalOutstandingLimit",
    "maxClientCnxns",
    "maxCnxns",
    "maxSessionTimeout",
    "minSessionTimeout",
    "quorate.historySizeInMb",
    "quorate.historyTime",
    "quorate.log.level",
    "snapCount",
];
/// Prefix of the names of files whose live settings are changed in place.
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
pub fn settings_text(desired: &DesiredState) -> String {
    let spec = &desired.spec.config;
    let ports = &desired.spec.network.ports;
    let words =
        spec.four_letter_words.clone().unwrap_or_else(|| ["srvr", "mntr", "ruok"].map(str::to_owned).into());
    let log = if desired.data_log.is_some() { LOG_PATH } else { DATA_PATH };
    let logging = &desired.spec.logging;
    let hours = spec.purge_interval.as_deref().unwrap_or("1h").trim_end_matches('h');

    let mut lines: Vec<(&str, String)> = vec![
        ("tickTime", spec.tick_time.to_string()),
        ("initLimit", spec.init_limit.to_string()),
        ("syncLimit", spec.sync_limit.to_string()),
        ("minSessionTimeout", spec.min_session_timeout.unwrap_or(spec.tick_time * 2).to_string()),
        ("maxSessionTimeout", spec.max_session_timeout.unwrap_or(spec.tick_time * 20).to_string()),
        ("maxClientCnxns", spec.max_client_connections.unwrap_or(60).to_string()),
        ("maxCnxns", spec.max_total_connections.unwrap_or(0).to_string()),
        ("snapCount", spec.snapshot_every_transactions.unwrap_or(100_000).to_string()),
        ("autopurge.snapRetainCount", spec.snapshot_retain_count.unwrap_or(3).to_string()),
        ("autopurge.purgeInterval", hours.to_owned()),
        ("4lw.commands.whitelist", words.join(",")),
        ("dataDir", DATA_PATH.to_owned()),
        ("dataLogDir", log.to_owned()),
        ("clientPort", ports.client.to_string()),
        ("quorumListenOnAllIPs", "true".to_owned()),
        ("reconfigEnabled", "true".to_owned()),
        ("standaloneEnabled", "false".to_owned()),
        ("admin.enableServer", "true".to_owned()),
        ("admin.serverPort", ports.admin.to_string()),
        (
            "metricsProvider.className",
            "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider".to_owned(),
        ),
        ("metricsProvider.httpPort", ports.metrics.to_string()),
        ("quorate.ensembleIdFile", format!("{IDENTITY_PATH}/ensembleId")),
        ("quorate.bootstrapTokenFile", format!("{IDENTITY_PATH}/bootstrapToken")),
        ("quorate.retiredFile", format!("{IDENTITY_PATH}/retired")),
        ("quorate.adminTokenFile", format!("{IDENTITY_PATH}/adminToken")),
        ("quorate.superPasswordFile", format!("{IDENTITY_PATH}/superPassword")),
        ("quorate.log.level", name_in_spec(logging.level.unwrap_or(LogLevel::Info))),
        ("quorate.log.format", name_in_spec(logging.format.unwrap_or(LogFormat::Json))),
    ];

    // Servers of earlier versions reject these keys.
    if desired.settings == ConfigReload::Live {
        lines.push(("quorate.reloadOnChange", "true".to_owned()));
        if desired.data_log.as_ref().is_some_and(|log| log.kind == VolumeType::Ephemeral) {
            lines.push(("quorate.temporaryLog", "true".to_owned()));
        }
    }

    if desired.refuses_growth {
        lines.push((REFUSE_GROWTH, "true".to_owned()));
    }
    if spec.clickhouse == Some(true) {
        lines.push(("quorate.clickhouse", "true".to_owned()));
    }
    if let Some(history) = &spec.history {
        lines.push(("quorate.historyTime", history.time.clone()));
        lines.extend(history.max_size_mebibytes.map(|size| ("quorate.historySizeInMb", size.to_string())));
    }
    if let Some(tls) = &desired.tls {
        lines.extend(tls_lines(desired, tls));
    }
    lines.extend(auth_lines(desired));
    lines.extend(spec.additional.iter().map(|(key, value)| (key.as_str(), value.clone())));

    let mut text = String::new();
    for (key, value) in lines {
        writeln!(text, "{key}={value}").expect("writing to a String never fails");
    }
    text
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
pub fn needs_users(desired: &DesiredState) -> bool {
    has_sasl(&desired.spec.auth) || desired.has_tenants()
}

fn auth_lines(desired: &DesiredState) -> Vec<(&'static str, String)> {
    let auth = &desired.spec.auth;
    let mut lines = Vec::new();
    if desired.has_tenants() {
        lines.push((TENANTS, "true".to_owned()));
        lines.push(("quorate.tenantUsers", TENANT_USERS_PATH.to_owned()));
    }
    if needs_users(desired) {
        lines.push(("java.security.auth.login.config", USERS_PATH.to_owned()));
        // The operator authenticates as this user.
        lines.push(("superUser", "super".to_owned()));
    }
    if auth.client_sasl == Some(ClientSasl::Required) {
        lines.push(("sessionRequireClientSASLAuth", "true".to_owned()));
    } else if !auth.enforce_schemes.is_empty() {
        let schemes = auth.enforce_schemes.iter().map(name_in_spec);
        lines.push(("enforce.auth.enabled", "true".to_owned()));
        lines.push(("enforce.auth.schemes", schemes.collect::<Vec<_>>().join(",")));
    }
    lines
}

fn tls_lines(desired: &DesiredState, tls: &TlsModes) -> Vec<(&'static str, String)> {
    let is_on = || "true".to_owned();
    let mut lines = vec![
        ("ssl.quorum.keyStore.location", TLS_PATH.to_owned()),
        // Additional CAs are only for clients, so name the file instead of the directory.
        ("ssl.quorum.trustStore.location", format!("{TLS_PATH}/ca.crt")),
        ("ssl.quorum.hostnameVerification", is_on()),
        // The kubelet's probes do not use TLS.
        ("admin.portUnification", is_on()),
        ("quorate.adminTrustsMembers", is_on()),
    ];

    if tls.clients != ClientTls::Disabled {
        let auth = name_in_spec(desired.spec.tls.client_auth.unwrap_or(ClientAuth::None));
        lines.extend([
            ("secureClientPort", desired.spec.network.ports.secure_client.to_string()),
            ("ssl.keyStore.location", TLS_PATH.to_owned()),
            ("ssl.trustStore.location", TLS_PATH.to_owned()),
            ("ssl.clientAuth", auth.to_lowercase()),
        ]);
    }
    lines
}

/// Returns the key of the settings in the ConfigMap, which is also the name of their file.
pub(super) fn settings_key(desired: &DesiredState) -> String {
    let text = settings_text(desired);

    let is_fixed = |line: &&str| {
        let (key, _) = line.split_once('=').expect("every line is a setting");
        !LIVE_SETTINGS.contains(&key)
    };
    let hash = |text: String| object::hash(&Value::String(text));

    // The name is part of the pod template. Without live settings in the hash, a change of them updates the
    // file without a restart.
    match desired.settings {
        ConfigReload::OnRestart => format!("zoo-{}.cfg", hash(text)),
        ConfigReload::Live => {
            format!("{LIVE_FILE}{}.cfg", hash(text.lines().filter(is_fixed).collect::<Vec<_>>().join("\n")))
        }
    }
}

/// Returns the reload mode of a file with this name.
pub(super) fn reload_mode(file: &str) -> ConfigReload {
    if file.starts_with(LIVE_FILE) { ConfigReload::Live } else { ConfigReload::OnRestart }
}

/// Parses the TLS mode between members from their settings; `None` if they have no certificates.
pub fn peer_tls_mode(text: &str) -> Option<PeerTlsMode> {
    let is_on = |key: &str| text.lines().any(|line| line.strip_prefix(key) == Some("=true"));
    text.contains(TLS_PATH)
        .then(|| PeerTlsMode::from_ssl_flags((is_on("sslQuorum"), is_on("portUnification"))))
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
    desired: &DesiredState,
    members: &EnsembleConfig,
    bootstrap: &BootstrapSpec,
    existing: &BTreeMap<String, String>,
    in_use: impl Fn(&str) -> bool,
    injected: Option<InjectedTemplates<'_>>,
) -> ManagedObject {
    let link = desired.tls.map(|tls| tls.members);
    let mut start = bootstrap::settings(bootstrap);
    start.extend(bootstrap::source_clients(&desired.bootstrap));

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

fn with_members(
    settings: &str,
    members: &EnsembleConfig,
    start: &[(&str, String)],
    link: Option<PeerTlsMode>,
) -> String {
    let mut text = format!("{settings}{MEMBERS_LINE}\n");
    for (key, value) in start {
        writeln!(text, "{key}={value}").expect("writing to a String never fails");
    }

    // The file of an older template may be for pods without certificates, which cannot use any TLS mode.
    if let Some(link) = link.filter(|_| settings.contains(TLS_PATH)) {
        let (connects, accepts_both) = link.ssl_flags();
        writeln!(text, "sslQuorum={connects}\nportUnification={accepts_both}")
            .expect("writing to a String never fails");
    }

    for line in members.lines() {
        writeln!(text, "{line}").expect("writing to a String never fails");
    }
    if is_assigned(members.version) {
        // Copied disks have the addresses of their original. This config replaces them by its higher version.
        writeln!(text, "version={:x}", members.version.0).expect("writing to a String never fails");
    }
    text
}
