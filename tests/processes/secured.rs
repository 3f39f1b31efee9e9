//! Members that move from plain connections to TLS under load, with certificates that are valid for seconds only.
//!
//! Invariants:
//! * clients without TLS write all the time and keep their sessions;
//! * every second, every member accepts a client with the newest certificate and refuses one with an expired
//!   certificate.
//!
//! See also: unit tests of TLS handshakes (`security`), members of Apache ZooKeeper (`tests/system/apache`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use quorate_security::authority::{CertificateAuthority, CertificateRequest};
use quorate_security::certificate::Host;
use quorate_security::{StoreSettings, TlsContext, TlsSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};

use crate::ensemble::Ensemble;
use crate::testkit::load::{Clients, Ledger, Load, SESSION};

/// Duration of the test in seconds. Certificates are replaced every second.
const SECONDS: usize = 60;
/// Validity of each certificate. A member loads a new one within a second.
const VALID: Duration = Duration::from_secs(6);
/// Time limit for a client that connects and sends a four-letter word.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit of the longest time without an acknowledged write.
const GAP_MAX: Duration = Duration::from_secs(1);
/// The settings of each step towards TLS, and the second in which it begins.
const STEPS: [(usize, &str); 3] = [
    (10, "portUnification=true\n"),
    (20, "portUnification=true\nsslQuorum=true\n"),
    (30, "sslQuorum=true\n"),
];
/// The second in which the leader is restarted, so that all quorum connections are opened again.
const LEADER_RESTART_SECOND: usize = 40;

/// A certificate authority, and the directory with its certificates.
struct Files {
    authority: CertificateAuthority,
    dir: PathBuf,
}

impl Files {
    fn new(dir: &Path) -> anyhow::Result<Files> {
        let authority =
            CertificateAuthority::new("authority", SystemTime::now() + Duration::from_secs(3_600))?;
        let files = Files { authority, dir: dir.to_owned() };
        std::fs::write(dir.join("ca.pem"), files.authority.certificate())?;
        files.issue("expired", SystemTime::now() - Duration::from_secs(1))?;
        files.renew()?;
        Ok(files)
    }

    /// Replaces the certificates of members and clients, each file atomically.
    fn renew(&self) -> anyhow::Result<()> {
        ["member", "client"].into_iter().try_for_each(|name| self.issue(name, SystemTime::now() + VALID))
    }

    fn issue(&self, name: &str, until: SystemTime) -> anyhow::Result<()> {
        let issued =
            self.authority.issue(&CertificateRequest { name, hosts: &["127.0.0.1"], serial: 1, until })?;
        let (new, path) = (self.dir.join("new"), self.dir.join(format!("{name}.pem")));
        std::fs::write(&new, issued.key + &issued.certificate)?;
        std::fs::rename(new, path).context("replace a certificate")
    }

    fn settings(&self) -> String {
        let lines = ["ssl", "ssl.quorum"].map(|prefix| {
            let dir = self.dir.display();
            format!(
                "{prefix}.keyStore.location={dir}/member.pem\n{prefix}.trustStore.location={dir}/ca.pem\n"
            )
        });
        lines.concat() + "client.portUnification=true\n"
    }

    /// Returns the answer to `ruok` of a member, sent with the named client certificate.
    async fn query(&self, host: &str, name: &str) -> anyhow::Result<String> {
        let [key, trust] =
            [name, "ca"].map(|name| Some(StoreSettings::pem(self.dir.join(format!("{name}.pem")))));
        let tls =
            TlsContext::load(TlsSettings { key_store: key, trust_store: trust, ..TlsSettings::default() })?;
        let exchange = async {
            let mut stream =
                tls.connect(TcpStream::connect(host).await?, &[Host::parse("127.0.0.1")]).await?;
            stream.write_all(b"ruok").await?;
            stream.flush().await?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await?;
            anyhow::Ok(reply)
        };
        timeout(REPLY_TIMEOUT, exchange).await.context("no answer")?
    }
}

/// Moves three members to TLS, and returns a summary.
pub async fn migrate() -> anyhow::Result<String> {
    let dir = crate::fresh_directory("secured")?;
    let files = Files::new(&dir)?;
    let mut ensemble = Ensemble::start_with(&dir, 3, &files.settings()).await?;
    let ledger = Arc::new(Ledger::default());
    let clients = Clients { writers: 4, setters: 2, holders: 16, session: SESSION };
    let load = Load::start(&ensemble.hosts(), clients, &ledger).await?;

    let mut second = interval(Duration::from_secs(1));
    let mut accepted = 0;
    for passed in 0..SECONDS {
        second.tick().await;
        files.renew()?;
        if let Some((_, step)) = STEPS.iter().find(|(at, _)| *at == passed) {
            for at in 0..ensemble.size() {
                ensemble.reload(at, step)?;
            }
        }

        if passed == LEADER_RESTART_SECOND {
            let leader = ensemble.leader(crate::RECOVERY_TIMEOUT).await?;
            ensemble.stop(leader).await?;
            ensemble.restart(leader)?;
            // The certificates are short-lived, so they must be renewed during the wait, too.
            let mut wait = std::pin::pin!(ensemble.wait_until_serving(crate::RECOVERY_TIMEOUT));
            loop {
                tokio::select! {
                    result = &mut wait => break result?,
                    _ = second.tick() => files.renew()?,
                }
            }
        }

        for at in 0..ensemble.size() {
            let host = ensemble.host(at);
            let reply = files.query(&host, "client").await;
            let reply =
                reply.with_context(|| format!("second {passed}: {host} refuses a good certificate"))?;
            ensure!(reply == "imok", "second {passed}: {host} answers {reply:?}");
            let expired = files.query(&host, "expired").await;
            ensure!(expired.is_err(), "second {passed}: {host} accepts an expired certificate");
            accepted += 1;
        }
    }

    load.stop().await?;
    let (gap, lost) = (ledger.longest_gap(), ledger.lost());
    ensure!(lost.is_empty(), "{} sessions or sets lost:\n{}", lost.len(), lost.join("\n"));
    ensure!(gap <= GAP_MAX, "no write was acknowledged for {gap:?}");

    drop(ensemble);
    std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    Ok(format!("moved to TLS with a gap of {gap:?}, {accepted} clients under {SECONDS} certificates"))
}
