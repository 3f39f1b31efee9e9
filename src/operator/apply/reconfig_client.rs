//! Changes the membership of an ensemble by ZooKeeper's reconfig, like any client with the right to do so.
//!
//! Invariants:
//! * the servers compare the version, so that a change planned on an old config has no effect.
//!
//! See also: which change (`plan`).

use std::time::Duration;

use zookeeper_client::{Client, EnsembleUpdate, SaslOptions, TlsOptions};

use crate::base::{Member, ServerId, Zxid};
use crate::certificates::TlsSecret;

/// Timeout of the reconfig, including the connection.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Session timeout. The session is used for one request only.
const SESSION: Duration = Duration::from_secs(10);

/// The member that receives the reconfig.
pub struct ReconfigTarget<'a> {
    /// Host and port.
    pub address: String,
    /// Key pair for a connection with TLS; `None` for a connection without TLS.
    pub pair: Option<&'a TlsSecret>,
    /// Whether clients can authenticate by SASL.
    pub has_sasl: bool,
}

/// Adds the members `join` and removes `leave`, if the ensemble config still has the version `from`.
pub async fn reconfigure(
    server: &ReconfigTarget<'_>,
    password: &str,
    from: Zxid,
    join: &[Member],
    leave: &[ServerId],
) -> Result<(), String> {
    let joinings: Vec<String> = join.iter().map(|member| format!("server.{}={member}", member.id)).collect();
    let leavings: Vec<String> = leave.iter().map(ServerId::to_string).collect();
    let ReconfigTarget { address, pair, has_sasl } = server;

    let tls = pair.map(|pair| {
        let options = TlsOptions::new().with_pem_ca(&pair.trusted)?;
        options.with_pem_identity(&pair.own.certificate, &pair.own.key)
    });
    let tls = tls
        .transpose()
        .map_err(|error: zookeeper_client::Error| format!("cannot load the members' certificate: {error}"))?;

    let step = async {
        // A reconfig needs the user `super`. It also authenticates by SASL, since the ensemble may refuse clients that
        // do not.
        let connector = Client::connector()
            .with_session_timeout(SESSION)
            .with_fail_eagerly()
            .with_auth("digest", format!("super:{password}").as_bytes());
        let connector = if *has_sasl {
            connector.with_sasl(SaslOptions::digest_md5("super".to_owned(), password.to_owned()))
        } else {
            connector
        };

        let client = match tls {
            Some(tls) => connector.with_tls(tls).secure_connect(address).await,
            None => connector.connect(address).await,
        };
        let client = client.map_err(|error| format!("cannot connect to {address}: {error}"))?;

        let update = EnsembleUpdate::Incremental {
            joinings: joinings.iter().map(String::as_str),
            leavings: leavings.iter().map(String::as_str),
        };
        let answer = client.update_ensemble(update, Some(from.0)).await;
        answer.map(drop).map_err(|error| format!("cannot reconfigure from version {:x}: {error}", from.0))
    };

    tokio::time::timeout(TIMEOUT, step).await.map_err(|_| format!("reconfig at {address} timed out"))?
}
