//! Connects this process to an ensemble that a context of `quorate` names.
//!
//! Invariants:
//! * secrets stay in memory;
//! * the functions block, and may be called inside a runtime, since their work runs on another thread.
//!
//! See also: the ports and credentials (`access`).

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use anyhow::{Context as _, ensure};

use super::access::{self, Access, GivenCredentials, SessionUser};
use super::cluster::Cluster;

/// An ensemble. What is `None` comes from the current context of the kubeconfig.
#[derive(Clone, Debug)]
pub struct Target {
    pub name: String,
    pub namespace: Option<String>,
    pub kube_context: Option<String>,
    /// The URL that the context must have. The kubeconfigs of different clusters often use the same names.
    pub api_server: Option<String>,
}

impl Target {
    /// Checks that the ensemble exists, and fills in the current defaults of the kubeconfig.
    pub fn pin(self) -> anyhow::Result<Target> {
        on_own_thread(async move |reply| {
            let cluster = Cluster::find(self.namespace, self.kube_context).await?;
            cluster.ensemble(&self.name).await?;

            let _ = reply.send(Ok(Target {
                name: self.name,
                namespace: Some(cluster.namespace),
                kube_context: cluster.context,
                api_server: Some(cluster.api_server),
            }));
            Ok(())
        })
    }

    /// Forwards the ports of the members until this process ends.
    pub fn open(self, user: SessionUser, given: GivenCredentials) -> anyhow::Result<Access> {
        on_own_thread(async move |reply| {
            let cluster = Cluster::find(self.namespace, self.kube_context).await?;
            if let Some(expected) = self.api_server {
                ensure!(
                    expected == cluster.api_server,
                    "the kubeconfig leads to {} instead of {expected}; check KUBECONFIG, or add the context again",
                    cluster.api_server
                );
            }

            let (access, mut forwards) = access::open(&cluster, &self.name, user, given).await?;
            access.credentials.warn_of_refusal();
            let _ = reply.send(Ok(access));
            match forwards.keep_open(&cluster).await {}
        })
    }
}

/// Starts `work`, and waits for its reply or its error. It may go on after the reply.
fn on_own_thread<T: Send + 'static>(
    work: impl AsyncFnOnce(SyncSender<anyhow::Result<T>>) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<T> {
    let (reply, received) = sync_channel(1);
    let run = move || {
        if let Err(error) = super::block_on(work(reply.clone())) {
            let _ = reply.send(Err(error));
        }
    };
    thread::Builder::new().name("kubernetes".to_owned()).spawn(run).context("cannot start a thread")?;
    received.recv().context("the client of Kubernetes has crashed")?
}
