//! The `zoo.cfg` with which an ensemble of `quorate setup` begins, without its server lines, and the check of its text.
//!
//! See also: the operator's settings, with which a test compares these (`operator::render`).

use quorate_base::Millis;
use quorate_base::settings::{Key, Values, ZooCfg, keys, tls_keys};
use quorate_server::config::{HostInputs, RawConfig, check};

use super::roster::Roster;

pub const CONFIG_DIR: &str = "/etc/quorate";
pub const DATA_DIR: &str = "/var/lib/quorate";
/// The origin of the settings of `quorate setup set`, in messages.
pub const COMMAND_LINE: &str = "command line";

/// Whether the members log every write. Without a file for it, that exceeds the journal's rate limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AuditLog {
    Off,
    On,
}

/// Returns the first settings of a new ensemble.
pub fn initial_settings(roster: &Roster) -> ZooCfg {
    settings_with(roster, AuditLog::Off)
}

/// Returns the first settings of an ensemble of 0.4 or 0.5. Edits in folders of 0.4 are found by comparing them with these.
pub fn initial_settings_of_0_4(roster: &Roster) -> ZooCfg {
    settings_with(roster, AuditLog::On)
}

fn settings_with(roster: &Roster, audit: AuditLog) -> ZooCfg {
    let mut file = ZooCfg::default();
    file.comment("Written by quorate setup. A later `quorate setup install` keeps your edits.")
        .add(keys::DATA_DIR, DATA_DIR)
        .add(keys::RECONFIG_ENABLED, true)
        .comment("The machine's own name may resolve to a loopback address.")
        .add(keys::QUORUM_LISTEN_ON_ALL_IPS, true);
    add_production_settings(&mut file, CONFIG_DIR, audit);
    if roster.secure {
        add_security_settings(file.add(keys::METRICS_HTTPS_PORT, 7000), CONFIG_DIR);
    } else {
        file.add(keys::METRICS_HTTP_PORT, 7000);
    }
    file.comment("");
    file
}

/// Adds the time limits, and purging.
pub fn add_basic_settings(file: &mut ZooCfg) -> &mut ZooCfg {
    file.add(keys::TICK_TIME, 2000)
        .add(keys::INIT_LIMIT, 10)
        .add(keys::SYNC_LIMIT, 5)
        .add(keys::STANDALONE_ENABLED, false)
        .add(keys::AUTOPURGE_PURGE_INTERVAL, 1)
}

/// Adds the settings of every such ensemble, for a member whose credentials are in `dir`.
pub fn add_production_settings<'a>(file: &'a mut ZooCfg, dir: &str, audit: AuditLog) -> &'a mut ZooCfg {
    add_basic_settings(file).add(keys::REFUSE_GROWTH, true);
    if audit == AuditLog::On {
        file.add(keys::AUDIT_ENABLE, true);
    }
    file.add(keys::FOUR_LETTER_WORDS, "srvr,mntr,ruok")
        .add(keys::ADMIN_TOKEN_FILE, format!("{dir}/token"))
        .add(keys::SUPER_PASSWORD_FILE, format!("{dir}/users/super"))
        .add(keys::METRICS_CLASS_NAME, keys::PROMETHEUS_PROVIDER)
}

/// Adds the settings for TLS and logins, for a member whose credentials are in `dir`.
pub fn add_security_settings<'a>(file: &'a mut ZooCfg, dir: &str) -> &'a mut ZooCfg {
    file.comment("")
        .comment("Members trust only their own authority.")
        .add(keys::SSL_QUORUM, true)
        .add(tls_keys::MEMBERS.key_store, format!("{dir}/member.pem"))
        .add(tls_keys::MEMBERS.trust_store, format!("{dir}/members-ca.crt"))
        .add(tls_keys::MEMBERS.hostname_verification, true);
    file.comment("")
        .comment("Applications, tools and Prometheus see a certificate of the clients' authority.")
        .add(tls_keys::CLIENTS.key_store, format!("{dir}/server.pem"))
        .add(tls_keys::CLIENTS.trust_store, format!("{dir}/ca.crt"))
        .add(tls_keys::CLIENT_AUTH, "none")
        .add(keys::ADMIN_FORCE_HTTPS, true)
        .add(keys::ADMIN_TLS, "client")
        .add(tls_keys::METRICS.key_store, format!("{dir}/server.pem"))
        .add(tls_keys::METRICS_AUTH, false);
    file.comment("")
        .comment("Every client logs in. The two directories have a password file for each user.")
        .add(keys::ENFORCE_AUTH_ENABLED, true)
        .add(keys::ENFORCE_AUTH_SCHEMES, "sasl")
        .add(keys::JAAS_FILE, format!("{dir}/users"))
        .add(keys::TENANT_USERS, format!("{dir}/apps"))
        .add(keys::SUPER_USER, "super")
        .add(keys::TENANTS, true)
        .add(keys::CLOSE_ROOT, true)
}

/// Returns the value of `--admin` for members with these settings.
pub fn admin_ports(settings: &ZooCfg) -> String {
    let port = admin_port(settings);
    let has_tls =
        settings.value(keys::ADMIN_FORCE_HTTPS).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if has_tls { format!("https://:{port}") } else { port.to_owned() }
}

pub fn admin_port(settings: &ZooCfg) -> &str {
    settings.value(keys::ADMIN_SERVER_PORT).unwrap_or(keys::ADMIN_SERVER_PORT.default)
}

/// Returns the time that `initLimit` stands for.
pub fn init_limit(settings: &ZooCfg) -> Millis {
    let number =
        |key: &Key, default| settings.value(key).and_then(|text| text.parse().ok()).unwrap_or(default);
    Millis(u64::saturating_mul(
        number(keys::TICK_TIME, keys::TICK_TIME.default_value()),
        number(keys::INIT_LIMIT, 10),
    ))
}

pub fn session_timeout_max(settings: &ZooCfg) -> Millis {
    Values::from_iter(settings.values()).session_timeouts().1
}

/// Returns what `--check` would say about the text of the settings of member `id`, and fails if a start would. It opens no
/// file, so `dynamic` is the name and the text of the one that `dynamicConfigFile` names.
pub fn check_text(raw: &RawConfig, id: u8, dynamic: Option<(String, String)>) -> anyhow::Result<Vec<String>> {
    let inputs = HostInputs { dynamic, my_id: Some(("myid".to_owned(), id.to_string())), host_name: None };

    // A setting of the command line is also a line of the file. Later problems often follow from the first.
    let (_, mut warnings) = check(raw, &inputs).map_err(|mut problems| {
        let given = problems.iter().position(|problem| problem.location == COMMAND_LINE);
        problems.swap_remove(given.unwrap_or(0))
    })?;

    let mut once_each = raw.clone();
    once_each.refuse_repeated();
    let repeated = check(&once_each, &inputs).err().into_iter().flatten();
    warnings.extend(repeated.map(|problem| format!("{problem}; the last line applies")));
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn production_settings_match_the_operator() {
        let rendered = include_str!("../../../../tests/golden/render/defaults.yaml");
        let settings = add_production_settings(&mut ZooCfg::default(), CONFIG_DIR, AuditLog::Off).to_string();
        let own = settings.lines().filter(|line| !line.contains(CONFIG_DIR) && !rendered.contains(line));
        assert_eq!(Vec::from_iter(own), Vec::<&str>::new());
    }

    #[test]
    fn initial_settings_of_0_4_are_those_of_its_folders() {
        let released = include_str!("../../../../tests/data/setup-c343ccc7/prod/127.0.0.1/zoo.cfg");
        let roster = serde_json::from_str(include_str!(
            "../../../../tests/data/setup-c343ccc7/prod/admin/ensemble.json"
        ));
        assert_eq!(
            initial_settings_of_0_4(&roster.unwrap()).to_string(),
            released.split("server.1=").next().unwrap()
        );
    }
}
