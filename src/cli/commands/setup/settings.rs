//! The `zoo.cfg` that `quorate setup` writes, without its server lines.
//!
//! See also: the operator's settings, with which a test compares these (`operator::render`).

use super::roster::Roster;

pub const CONFIG_DIR: &str = "/etc/quorate";
pub const DATA_DIR: &str = "/var/lib/quorate";

pub fn machine_settings(roster: &Roster) -> String {
    let production = production_settings(CONFIG_DIR);
    let (security, scheme) =
        if roster.secure { (security_settings(CONFIG_DIR), "https") } else { (String::new(), "http") };
    format!(
        "# Written by quorate setup. A later `quorate setup install` keeps your edits.
dataDir={DATA_DIR}
reconfigEnabled=true
# The machine's own name may resolve to a loopback address.
quorumListenOnAllIPs=true
{production}metricsProvider.{scheme}Port=7000
{security}
"
    )
}

/// Returns the settings of every such ensemble, for a member whose credentials are in `dir`.
pub fn production_settings(dir: &str) -> String {
    format!(
        "tickTime=2000
initLimit=10
syncLimit=5
standaloneEnabled=false
autopurge.purgeInterval=1
quorate.refuseGrowth=true
audit.enable=true
4lw.commands.whitelist=srvr,mntr,ruok
quorate.adminTokenFile={dir}/token
quorate.superPasswordFile={dir}/users/super
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
"
    )
}

/// Returns the settings for TLS and logins, for a member whose credentials are in `dir`.
pub fn security_settings(dir: &str) -> String {
    format!(
        "
# Members trust only their own authority.
sslQuorum=true
ssl.quorum.keyStore.location={dir}/member.pem
ssl.quorum.trustStore.location={dir}/members-ca.crt
ssl.quorum.hostnameVerification=true

# Applications, tools and Prometheus see a certificate of the clients' authority.
ssl.keyStore.location={dir}/server.pem
ssl.trustStore.location={dir}/ca.crt
ssl.clientAuth=none
admin.forceHttps=true
quorate.adminTls=client
metricsProvider.ssl.keyStore.location={dir}/server.pem
metricsProvider.ssl.need.client.auth=false

# Every client logs in. The two directories have a password file for each user.
enforce.auth.enabled=true
enforce.auth.schemes=sasl
java.security.auth.login.config={dir}/users
quorate.tenantUsers={dir}/apps
superUser=super
quorate.tenants=true
quorate.closeRoot=true
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn production_settings_match_the_operator() {
        let rendered = include_str!("../../../../tests/golden/render/defaults.yaml");
        let settings = production_settings(CONFIG_DIR);
        let own = settings.lines().filter(|line| !line.contains(CONFIG_DIR) && !rendered.contains(line));
        assert_eq!(Vec::from_iter(own), ["audit.enable=true"]);
    }
}
