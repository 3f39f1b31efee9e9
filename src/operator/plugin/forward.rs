//! Forwards ports of a cluster to this machine by `kubectl port-forward`.
//!
//! In: a pod or Service, and its port. Out: an address on loopback.
//!
//! Invariants:
//! * the local port is closed when the [`Forward`] is dropped.
//!
//! See also: the commands that need a port (`cluster`).

use std::process::Stdio;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::cluster::Cluster;

/// A forwarded port.
pub(super) struct Forward {
    port: u16,
    /// The process, which is killed on drop.
    _kubectl: Child,
    /// Kept open, since kubectl prints a line for each connection, and exits if it cannot.
    _output: BufReader<ChildStdout>,
}

impl Forward {
    /// Forwards a free port to `target`, such as `pod/main-0`.
    pub(super) async fn open(cluster: &Cluster, target: &str, port: i32) -> anyhow::Result<Forward> {
        let mut command = Command::new("kubectl");
        command.args(["port-forward", "--address", "127.0.0.1", "--namespace", &cluster.namespace]);
        if let Some(context) = &cluster.context {
            command.args(["--context", context]);
        }
        command.args([target, &format!(":{port}")]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut kubectl = command.spawn().context("cannot run kubectl port-forward")?;
        let output = kubectl.stdout.take().context("cannot read the output of kubectl")?;
        let (mut output, mut line) = (BufReader::new(output), String::new());
        output.read_line(&mut line).await.context("cannot read the output of kubectl")?;
        let Some(port) = local_port(&line) else {
            bail!("kubectl cannot forward a port to {target}");
        };
        Ok(Forward { port, _kubectl: kubectl, _output: output })
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the local address with the host name that is in the members' certificate.
    pub(super) fn certified_address(&self) -> String {
        format!("localhost:{}", self.port)
    }
}

/// Parses the local port in `Forwarding from 127.0.0.1:41234 -> 2181`.
fn local_port(line: &str) -> Option<u16> {
    line.strip_prefix("Forwarding from 127.0.0.1:")?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_read_from_kubectls_first_line() {
        assert_eq!(local_port("Forwarding from 127.0.0.1:41234 -> 2181"), Some(41_234));
        assert_eq!(local_port("error: unable to forward port"), None);
    }
}
