//! Clients of the API server: every call has a timeout, and none is retried silently.
//!
//! Invariants:
//! * a call without a reply fails after its timeout, so that an action follows the check before it within a limited time;
//! * a call is sent once, and its caller decides about a retry.
//!
//! See also: the lease's shorter timeout (`lease`), the maximum duration of a reconcile (`health`).

mod proxy;

use std::time::Duration;

use hyper::http::uri::InvalidUri;
use kube::config::{InferConfigError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::runtime::watcher;
use kube::{Client, Config};

/// Timeout for connecting to the API server; kube's default is 30 s.
const CONNECT: Duration = Duration::from_secs(5);
/// Maximum idle time within a call. The API server itself waits up to 10 s for a slow admission webhook by default.
const REPLY: Duration = Duration::from_secs(15);
/// Seconds after which the API server ends a watch. The watch is then opened again.
const WATCH_S: u32 = 60;
/// Maximum idle time of a watch. It exceeds the duration of a watch, so that only a lost connection reaches it.
const WATCH_SILENCE: Duration = Duration::from_secs(WATCH_S as u64 + 15);

/// The reason why there is no configuration for a cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot find the cluster: {0}")]
    NoCluster(Box<InferConfigError>),
    #[error("cannot use the context {0}: {1}")]
    Context(String, Box<KubeconfigError>),
    /// The message omits the URL, which may have a password.
    #[error("cannot parse the URL of the proxy")]
    Proxy(#[from] InvalidUri),
}

/// Clients of the API server, with the watched namespaces.
#[derive(Clone)]
pub struct KubeClients {
    /// Client for reads and writes.
    pub calls: Client,
    /// Client for watches with the settings of [`watches`].
    pub watches: Client,
    /// Watched namespaces; empty for all.
    pub namespaces: Vec<String>,
}

impl KubeClients {
    /// Creates the clients for all namespaces of a cluster.
    pub fn new(config: &Config) -> Result<KubeClients, kube::Error> {
        let (calls, watches) = (client(config, REPLY)?, client(config, WATCH_SILENCE)?);
        Ok(KubeClients { calls, watches, namespaces: Vec::new() })
    }

    /// Returns the APIs to watch with their namespaces: one [`Api`](kube::Api) for all, or one for each watched namespace.
    pub fn watched<T>(
        &self,
        all: impl FnOnce(Client) -> T,
        one: impl Fn(Client, &str) -> T,
    ) -> Vec<(Option<String>, T)> {
        if self.namespaces.is_empty() {
            return vec![(None, all(self.watches.clone()))];
        }
        let one = |namespace: &String| (Some(namespace.clone()), one(self.watches.clone(), namespace));
        self.namespaces.iter().map(one).collect()
    }
}

/// Returns the configuration of a context of the kubeconfig; by default that of the current one, or of this pod's cluster.
pub async fn find_config(context: Option<&str>) -> Result<Config, Error> {
    let mut config = match context {
        None => Config::infer().await.map_err(|error| Error::NoCluster(Box::new(error)))?,
        Some(name) => {
            let options =
                KubeConfigOptions { context: Some(name.to_owned()), ..KubeConfigOptions::default() };
            Config::from_kubeconfig(&options)
                .await
                .map_err(|error| Error::Context(name.to_owned(), Box::new(error)))?
        }
    };

    // A pod without a kubeconfig reaches its API server directly, whatever proxy its environment names.
    let cluster = Kubeconfig::read().ok().and_then(|file| {
        let name = context.or(file.current_context.as_deref())?;
        let context = file.contexts.iter().find(|context| context.name == name)?.context.as_ref()?;
        file.clusters.iter().find(|cluster| cluster.name == context.cluster)?.cluster.clone()
    });
    if let Some(cluster) = cluster {
        config.proxy_url =
            proxy::select(&config.cluster_url, cluster.proxy_url, |name| std::env::var(name).ok())?;
    }
    Ok(config)
}

/// Returns the settings of every watch.
pub fn watches() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_S)
}

fn client(config: &Config, silence: Duration) -> Result<Client, kube::Error> {
    let mut config = config.clone();
    config.connect_timeout = Some(CONNECT);
    config.read_timeout = Some(silence);
    config.write_timeout = Some(REPLY);
    // Without this the idle time of a pooled connection would count against the next call.
    config.reset_reader_on_write = true;
    // The default policy of kube retries a call up to 15 times, for hours.
    config.default_retry = false;
    Client::try_from(config)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::Api;

    use super::*;
    use crate::tests::mock::{ApiStatus, Fault, Mock};

    #[tokio::test]
    async fn call_without_a_reply_times_out() {
        let mock = Mock::start().await;
        mock.plant("get", "configmaps", Fault::Hang);
        let client = client(&mock.config(), Duration::from_millis(50)).unwrap();
        let error = Api::<ConfigMap>::namespaced(client, "n").get("a").await.unwrap_err();
        assert!(!matches!(error, kube::Error::Api(_)), "{error}");
        assert_eq!(mock.take_requests().len(), 1);
    }

    #[tokio::test]
    async fn throttled_call_is_not_retried() {
        let mock = Mock::start().await;
        mock.plant("get", "configmaps", Fault::Refuse(ApiStatus::new(429, "TooManyRequests", "later")));
        let mut config = mock.config();
        config.default_retry = true;
        let clients = KubeClients::new(&config).unwrap();
        for client in [clients.calls, clients.watches] {
            Api::<ConfigMap>::namespaced(client, "n").get("a").await.unwrap_err();
            assert_eq!(mock.take_requests().len(), 1);
        }
    }
}
