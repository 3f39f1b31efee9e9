//! Forwards ports of a cluster to this machine by `kubectl port-forward`.
//!
//! Invariants:
//! * the local ports are closed when the [`Forward`] is dropped, or this process ends in any way;
//! * Ctrl-C does not close them, so that a command can still release its lock.
//!
//! See also: the commands that need a port (`cluster`, `access`).

use std::convert::Infallible;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::io::{self, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};

use super::cluster::Cluster;
use super::wait;

/// Timeout for opening the ports. The API server takes much longer to give up on a lost node.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// The state while kubectl has not opened a port.
const NO_REPLY: &str = "its node does not reply; check it with `kubectl get nodes`";
/// Pause before kubectl is started again.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// Forwarded ports of one pod.
pub(super) struct Forward<const N: usize> {
    target: String,
    remote_ports: [i32; N],
    /// The ports on 127.0.0.1, in the order of `remote_ports`.
    pub(super) local_ports: [u16; N],
    kubectl: Kubectl,
}

/// A running `kubectl port-forward`.
struct Kubectl {
    /// Killed on drop.
    _process: Child,
    _group_leader: Option<Child>,
    /// Kept open, since kubectl prints a line for each connection, and exits if it cannot.
    output: BufReader<ChildStdout>,
    errors: ChildStderr,
}

impl<const N: usize> Forward<N> {
    /// Forwards free ports to `target`, such as `pod/main-0`.
    pub(super) async fn open(cluster: &Cluster, target: &str, ports: [i32; N]) -> anyhow::Result<Forward<N>> {
        let mut kubectl = Kubectl::spawn(cluster, target, ports.map(|port| format!(":{port}")))?;

        let mut local_ports = [0; N];
        for port in &mut local_ports {
            let next =
                wait::on(&format!("a port of {target}"), OPEN_TIMEOUT, NO_REPLY, kubectl.next_port()).await;
            *port = next.with_context(|| format!("kubectl cannot forward a port to {target}"))?;
        }
        Ok(Forward { target: target.to_owned(), remote_ports: ports, local_ports, kubectl })
    }

    /// Keeps the same local ports open for a command that runs long. kubectl exits when the pod restarts,
    /// and in some versions when a single connection is reset.
    pub(super) async fn keep_open(&mut self, cluster: &Cluster) -> Infallible {
        loop {
            self.kubectl.discard_output().await;
            tokio::time::sleep(REOPEN_PAUSE).await;

            let pairs = self.local_ports.iter().zip(self.remote_ports);
            let pairs = pairs.map(|(local, remote)| format!("{local}:{remote}"));
            // Until this succeeds, the command reports the member as unreachable.
            if let Ok(kubectl) = Kubectl::spawn(cluster, &self.target, pairs) {
                self.kubectl = kubectl;
            }
        }
    }
}

impl Kubectl {
    fn spawn(
        cluster: &Cluster,
        target: &str,
        ports: impl IntoIterator<Item = String>,
    ) -> anyhow::Result<Kubectl> {
        let mut command = cluster.kubectl(["port-forward", "--address", "127.0.0.1"]);
        command.arg(target).args(ports);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);

        // In an image without a shell, kubectl stays in the group of this process.
        let leader = spawn_group_leader().ok();
        if let Some(id) = leader.as_ref().and_then(Child::id) {
            command.process_group(id.cast_signed());
        }

        let mut process = command.spawn().context("cannot run kubectl port-forward")?;
        let pipes = process.stdout.take().zip(process.stderr.take());
        let (output, errors) = pipes.context("cannot read the output of kubectl")?;
        Ok(Kubectl { _process: process, _group_leader: leader, output: BufReader::new(output), errors })
    }

    /// Returns the next local port that kubectl announces, or its error message.
    async fn next_port(&mut self) -> anyhow::Result<u16> {
        let mut text = String::new();
        self.output.read_line(&mut text).await.context("cannot read its output")?;
        if let Some(port) = local_port(&text) {
            return Ok(port);
        }
        self.errors.read_to_string(&mut text).await.context("cannot read its output")?;
        bail!("{}", text.trim())
    }

    /// Reads the output until kubectl exits. A full pipe would block it, and its lines would garble a live table.
    async fn discard_output(&mut self) {
        let (mut output_sink, mut error_sink) = (io::sink(), io::sink());
        let _ = tokio::join!(
            io::copy(&mut self.output, &mut output_sink),
            io::copy(&mut self.errors, &mut error_sink)
        );
    }
}

/// Starts the leader of a new process group, which kills that group when its input is closed. Unlike a destructor, this also
/// works if this process is killed.
fn spawn_group_leader() -> io::Result<Child> {
    let mut leader = Command::new("/bin/sh");
    leader.args(["-c", "read -r line; kill -s KILL 0"]).process_group(0);
    leader.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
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
