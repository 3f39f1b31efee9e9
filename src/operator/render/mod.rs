//! Builds every object of an ensemble.
//!
//! Invariants:
//! * each kind of object has one function, and equal inputs give equal bytes;
//! * the labels in selectors never change.
//!
//! See also: whether an object is needed (`plan`), writing it (`apply`).

mod access;
mod backup;
mod bootstrap;
mod certificates;
mod config;
mod default_limits;
mod discovery;
mod image;
mod names;
mod network_policy;
mod pod;
mod services;
mod size_limits;
mod statefulset;
mod store;

pub use access::{adopt, budget, claim, has_policy_mark, identity, service_account, users};
pub use backup::{
    BACKUP_CONTAINER, BACKUP_OF, VOLUME_PATH, backup_folder, backup_hash, backup_job, backup_schedule,
    backup_secret, backup_template, reader_template,
};
pub use bootstrap::{RESTORE_SETTING, has_restore_volume, has_source_volume, restore_location};
pub use certificates::{certificate, certificate_spec, issuer, tls_secret};
pub use config::{
    DATA_PATH, IDENTITY_PATH, InjectedTemplates, LIVE_SETTINGS, LOG_PATH, REFUSE_GROWTH, TENANTS, TLS_PATH,
    config_map, has_sasl, max_session_timeout, member_template, needs_users, next_member_template,
    peer_tls_mode, settings_file, settings_key, settings_of, settings_text, start_settings,
};
pub use default_limits::DefaultLimits;
pub use discovery::{discovery, discovery_with, endpoints, external_addresses};
pub use image::ServerImage;
pub use names::{
    CHECKED_HISTORY, DETACHED, ENSEMBLE, EVICTABLE_VOLUMES, LISTED_MEMBER, MEMBER, MEMBER_VERSION,
    MOVING_VOLUMES, PINNED, POOL, RECOVER, REPLACE_DATA, RESTART_AT, RESTORE, SERVICE_LABEL, STABLE_TEMPLATE,
    TEMPLATE_HASH, account_name, backup_name, budget_name, ca_secret_name, client_name, config_name,
    discovery_name, external_name, guests_name, identity_name, identity_name_of, is_optional, peers_name,
    policy_key, secret_of, selector, selector_text, tenant_users, tenant_users_of, tls_secret_name,
    users_name,
};
pub use network_policy::{AdmittedClients, NAMESPACE_NAME, PolicyKind, has_host_network, network_policy};
pub use pod::{
    CERTIFICATES, SECURE_CLIENT, TENANT_USERS, certificate_secret, has_certificates, has_log_claim,
    has_secure_port, has_tenants, has_users, image_group, matches_spec, taken_name, template,
};
pub use services::{EXTERNAL, client, external, member, peers};
pub use statefulset::{StatefulSetParams, member_claims, stateful_set};
