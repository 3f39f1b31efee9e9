//! Writes as the user `super` on the client port: a reconfig, or the ACL of the root.
//!
//! Invariants:
//! * the servers compare the version, so that a change planned on an old config or ACL has no effect.
//!
//! See also: which change (`plan`).

use std::time::Duration;

use zookeeper_client::{Acl, AuthId, Client, EnsembleUpdate, Permission, SaslOptions, TlsOptions};

use crate::base::{Member, ServerId, Zxid};
use crate::certificates::TlsSecret;

/// Timeout of a change, including the connection.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Session timeout. The session is used for one change only.
const SESSION: Duration = Duration::from_secs(10);

/// The member that receives the change.
pub struct SessionTarget<'a> {
    /// Host and port.
    pub address: String,
    /// Key pair for a connection with TLS; `None` for a connection without TLS.
    pub pair: Option<&'a TlsSecret>,
    /// Whether clients can authenticate by SASL.
    pub has_sasl: bool,
    /// The password of `super`.
    pub password: &'a str,
}

/// Adds the members `join` and removes `leave`, if the ensemble config still has the version `from`.
pub async fn reconfigure(
    server: &SessionTarget<'_>,
    from: Zxid,
    join: &[Member],
    leave: &[ServerId],
) -> Result<(), String> {
    let joinings: Vec<String> = join.iter().map(|member| format!("server.{}={member}", member.id)).collect();
    let leavings: Vec<String> = leave.iter().map(ServerId::to_string).collect();

    let step = async {
        let client = connect(server).await?;
        let update = EnsembleUpdate::Incremental {
            joinings: joinings.iter().map(String::as_str),
            leavings: leavings.iter().map(String::as_str),
        };
        let answer = client.update_ensemble(update, Some(from.0)).await;
        answer.map(drop).map_err(|error| format!("cannot reconfigure from version {:x}: {error}", from.0))
    };
    tokio::time::timeout(TIMEOUT, step)
        .await
        .map_err(|_| format!("reconfig at {} timed out", server.address))?
}

/// Gives `/` to `super` if it is open. Its other entries go, too, since any client may have added them.
pub async fn close_root(server: &SessionTarget<'_>) -> Result<(), String> {
    let step = async {
        let client = connect(server).await?;
        let (acl, stat) =
            client.get_acl("/").await.map_err(|error| format!("cannot read the ACL of /: {error}"))?;
        if !is_open(&acl) {
            return Ok(());
        }

        let closed = [Acl::new(Permission::ALL, AuthId::new("sasl", "super"))];
        let answer = client.set_acl("/", &closed, Some(stat.aversion)).await;
        answer.map(drop).map_err(|error| format!("cannot set the ACL of /: {error}"))
    };
    tokio::time::timeout(TIMEOUT, step)
        .await
        .map_err(|_| format!("closing / at {} timed out", server.address))?
}

/// Returns whether an ACL lets everybody do more than read, which is when the members report an open root.
fn is_open(acl: &[Acl]) -> bool {
    let changes = Permission::WRITE | Permission::CREATE | Permission::DELETE | Permission::ADMIN;
    let opens = |entry: &Acl| {
        *entry.auth_id() == AuthId::anyone() && entry.permission() & changes != Permission::NONE
    };
    acl.is_empty() || acl.iter().any(opens)
}

async fn connect(server: &SessionTarget<'_>) -> Result<Client, String> {
    let SessionTarget { address, pair, has_sasl, password } = server;
    let tls = pair.map(|pair| {
        let options = TlsOptions::new().with_pem_ca(&pair.trusted)?;
        options.with_pem_identity(&pair.own.certificate, &pair.own.key)
    });
    let tls = tls
        .transpose()
        .map_err(|error: zookeeper_client::Error| format!("cannot load the members' certificate: {error}"))?;

    // The session also authenticates by SASL, since the ensemble may refuse clients that do not.
    let connector = Client::connector()
        .with_session_timeout(SESSION)
        .with_fail_eagerly()
        .with_auth("digest", format!("super:{password}").as_bytes());
    let connector = if *has_sasl {
        connector.with_sasl(SaslOptions::digest_md5("super".to_owned(), (*password).to_owned()))
    } else {
        connector
    };

    let client = match tls {
        Some(tls) => connector.with_tls(tls).secure_connect(address).await,
        None => connector.connect(address).await,
    };
    client.map_err(|error| format!("cannot connect to {address}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_is_open_only_if_everybody_may_do_more_than_read() {
        let admin = Acl::new(Permission::ALL, AuthId::new("sasl", "admin"));
        let is_open_with = |permission| is_open(&[admin.clone(), Acl::new(permission, AuthId::anyone())]);
        let permissions = [Permission::ALL, Permission::CREATE, Permission::ADMIN, Permission::READ];
        assert_eq!(permissions.map(is_open_with), [true, true, true, false]);
        assert!(!is_open(&[admin]));
    }
}
