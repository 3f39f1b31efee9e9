//! TLS, logins and the tenant of a comparison.
//!
//! Invariants:
//! * both products get the same settings. ZooKeeper ignores those of tenants, which it does not have.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};

use super::product::Product;
use crate::connection::Connection;
use crate::nodes::make;
use quorate_client::connection::name_of;
use quorate_client::transport::Transport;
use quorate_local::{LocalCertificates, escape};
use quorate_proto::{Acl, CreateMode, CreateRequest, Id, Request, perms};
use quorate_security::Secret;

/// The user of all loads, and the name of its tenant.
const USER: &str = "app";
const ADMINISTRATOR: &str = "super";
/// The password of both users. The servers listen on loopback only, and their data is removed.
const PASSWORD: &str = "only-for-benchmarks";
/// The file with the users, beside `zoo.cfg`.
pub(super) const JAAS_FILE: &str = "jaas.conf";
const PASSWORD_FILE: &str = "password";
/// ZooKeeper forbids DIGEST-MD5 in its FIPS mode. The client port also takes plain connections, for the four-letter words.
const SETTINGS: &str = "ssl.clientAuth=none\n\
                        authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\nfips-mode=false\n\
                        enforce.auth.enabled=true\nenforce.auth.schemes=sasl\nsuperUser=super\nquorate.tenants=true\n";

/// How much of an ensemble is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    None,
    /// Mutual TLS between the members.
    Members,
    /// Clients also use TLS, and must log in. Those of Quorate are a tenant.
    Full,
}

impl Security {
    /// Writes the certificates and the users to the directory of an ensemble. Returns the lines for `zoo.cfg`.
    pub(super) fn prepare(self, dir: &Path) -> anyhow::Result<String> {
        match self {
            Security::None => Ok(String::new()),
            Security::Members => Ok(LocalCertificates::in_dir(dir)?.quorum_settings().join("\n")),
            Security::Full => {
                let users = format!(
                    "Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required \
                     user_{USER}=\"{PASSWORD}\" user_{ADMINISTRATOR}=\"{PASSWORD}\"; }};\n"
                );
                for (name, text) in [(JAAS_FILE, users.as_str()), (PASSWORD_FILE, PASSWORD)] {
                    let file = dir.join(name);
                    fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
                }
                let (users, tls) = (escape(&dir.join(JAAS_FILE)), LocalCertificates::in_dir(dir)?.settings());
                Ok(format!("{SETTINGS}java.security.auth.login.config={users}\n{}", tls.join("\n")))
            }
        }
    }
}

/// The way into an ensemble with [`Security::Full`].
#[derive(Clone, Debug)]
pub struct Login {
    /// The directory of the ensemble.
    pub dir: PathBuf,
}

impl Login {
    /// The tenant's path, below which the loads of both products run.
    pub(crate) const CHROOT: &str = "/app";

    pub(crate) fn transport(&self) -> anyhow::Result<Transport> {
        self.transport_as(USER)
    }

    fn transport_as(&self, user: &str) -> anyhow::Result<Transport> {
        let login = (user.to_owned(), Secret::new(PASSWORD.to_owned()));
        Ok(Transport::of_pem(&self.authority()?, None)?.with_user(Some(login)))
    }

    /// Returns the flags with which Quorate's tools log in.
    pub(super) fn flags(&self) -> anyhow::Result<[OsString; 6]> {
        Ok([
            "--tls-ca".into(),
            self.authority()?.into(),
            "--sasl-user".into(),
            USER.into(),
            "--sasl-password-file".into(),
            self.dir.join(PASSWORD_FILE).into(),
        ])
    }

    fn authority(&self) -> anyhow::Result<PathBuf> {
        Ok(LocalCertificates::in_dir(&self.dir)?.authority())
    }

    /// Creates the tenant's path. In Quorate it gets a fence, and a quota that no load reaches.
    pub(super) async fn add_tenant(&self, product: &Product, host: &str) -> anyhow::Result<()> {
        let mut administrator = Connection::open(host, &self.transport_as(ADMINISTRATOR)?).await?;
        make(&mut administrator, Login::CHROOT, 0).await?;

        if !matches!(product, Product::ZooKeeper { .. }) {
            // The admin port is off, so this writes the entry as docs/internals/tenants.md describes it.
            let quota = serde_json::json!({"nodes": 1_u64 << 40, "bytes": 1_u64 << 50});
            let entry = serde_json::json!({"path": Login::CHROOT, "writers": [format!("sasl:{USER}")], "quota": quota});
            create_sealed(&mut administrator, "/zookeeper/tenants", "").await?;
            create_sealed(&mut administrator, &format!("/zookeeper/tenants/{USER}"), &entry.to_string())
                .await?;
        }
        administrator.close().await
    }
}

async fn create_sealed(administrator: &mut Connection, path: &str, data: &str) -> anyhow::Result<()> {
    let seal = vec![Acl { perms: perms::ALL, id: Id::new(ADMINISTRATOR, "") }];
    let create = Request::Create(CreateRequest::new(path, data.to_owned(), seal, CreateMode::Persistent));
    let created = administrator.call(&create).await?;
    created.map(drop).map_err(|error| anyhow!("cannot create {path}: {}", name_of(error)))
}
