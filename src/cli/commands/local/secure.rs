//! `quorate local --secure`: the ensemble of `quorate setup` on loopback, with one application.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use quorate_api::tenant::{TenantChange, TenantSpec};
use quorate_base::settings::keys;
use quorate_client::words;
use quorate_local::{escape, write_member};
use quorate_tools::shell_word::shell_word;
use quorate_tools::tenants::TenantList;
use tokio::time::{Instant, sleep, timeout};

use super::{LOOK_EVERY, Member, Ports, ensemble_of, local_settings};
use crate::commands::setup::{
    AuditLog, CONTEXTS, Credentials, add_production_settings, add_security_settings, read_context,
};
use crate::connection::Endpoint;
use crate::terminal::output::say;

/// The names of the ensemble, and of its application.
const NAME: &str = "local";
const APP: &str = "app";
/// Limits for the reply to `srvr`.
const REPLY_WAIT: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 64 << 10;
/// How long the creation of the tenant is retried, which outlasts an election.
const TENANT_WAIT: Duration = Duration::from_secs(20);

pub(super) struct SecureEnsemble {
    credentials: Credentials,
    /// The ensemble for its administrator.
    endpoint: Endpoint,
}

impl SecureEnsemble {
    /// Returns whether `data` has the secrets of such an ensemble.
    pub fn is_in(data: &Path) -> bool {
        data.join("admin").join(CONTEXTS).exists()
    }

    /// Writes all files. The authorities and passwords of an earlier start stay.
    pub fn write(data: &Path, members: &[Member]) -> anyhow::Result<SecureEnsemble> {
        let credentials = Credentials { dir: data.join("admin"), is_secure: true };
        if !Self::is_in(data) {
            credentials.create(NAME, None)?;
        }
        credentials.add_app(APP)?;
        let admin =
            Vec::from_iter(members.iter().map(|member| format!("https://127.0.0.1:{}", member.ports.admin)));
        credentials.write_clients(NAME, &ensemble_of(members).connect_string(), &admin.join(","))?;

        for member in members {
            let folder = member.config.with_file_name("credentials");
            credentials.write_certificates(&folder, "127.0.0.1", &BTreeSet::new())?;
            credentials.write_logins(&folder)?;
            write_member(member.id, &member.data_dir(), &member.config, &zoo_cfg(member, members, &folder))?;
        }
        let endpoint = read_context(&credentials.dir)?.1.apply(Endpoint::default())?;
        Ok(SecureEnsemble { credentials, endpoint })
    }

    /// Waits until every member serves, and the application has its path.
    pub async fn wait_until_ready(&self) -> anyhow::Result<()> {
        for server in self.endpoint.servers.hosts() {
            while !timeout(REPLY_WAIT, self.serves(&server)).await.unwrap_or(false) {
                sleep(LOOK_EVERY).await;
            }
        }

        let deadline = Instant::now() + TENANT_WAIT;
        loop {
            match self.add_tenant().await {
                Err(_) if Instant::now() < deadline => sleep(LOOK_EVERY).await,
                result => return result.context("cannot create the application's path"),
            }
        }
    }

    pub fn admin_dir(&self) -> &Path {
        &self.credentials.dir
    }

    pub fn app_dir(&self) -> PathBuf {
        self.credentials.bundle(APP)
    }

    pub fn print_examples(&self) {
        let [app, admin] =
            [self.app_dir().as_path(), self.admin_dir()].map(|dir| shell_word(&dir.join(CONTEXTS)));
        drop(say!("your application's bundle, for the path /{APP}: {}", self.app_dir().display()));
        drop(say!("as the application:   QUORATE_CONTEXTS_FILE={app} quorate shell"));
        drop(say!("as the administrator: QUORATE_CONTEXTS_FILE={admin} quorate status"));
    }

    async fn serves(&self, server: &str) -> bool {
        let Ok(stream) = self.endpoint.transport.connect(server).await else { return false };
        let mut reply = Vec::new();
        drop(words::send(stream, b"srvr", REPLY_BYTES_MAX, &mut reply).await);
        words::mode_in(&String::from_utf8_lossy(&reply)).is_some()
    }

    async fn add_tenant(&self) -> anyhow::Result<()> {
        let mut list = TenantList::fetch(&self.endpoint.members()).await?;
        if list.tenants.contains_key(APP) {
            return Ok(());
        }
        let spec = TenantSpec {
            path: format!("/{APP}"),
            writers: vec![format!("sasl:{APP}")],
            ..TenantSpec::default()
        };
        list.put(APP, &TenantChange { spec, version: None, adopts_data: true }).await
    }
}

/// Returns a member's settings. `reconfig` stays off, since the next start may have other ports.
fn zoo_cfg(member: &Member, members: &[Member], folder: &Path) -> String {
    let (mut file, folder) = (local_settings(member, &member.data_dir()), escape(folder));
    file.add(keys::METRICS_HTTPS_PORT, member.ports.metrics);
    add_production_settings(&mut file, &folder, AuditLog::Off);
    add_security_settings(&mut file, &folder).comment("");
    for Member { id, ports: Ports { client, quorum, election, .. }, .. } in members {
        let line = format!("127.0.0.1:{quorum}:{election}:participant;;127.0.0.1:{client}");
        file.add(format!("{}{id}", keys::SERVER), line);
    }
    file.to_string()
}
