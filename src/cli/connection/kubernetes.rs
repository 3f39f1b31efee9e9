//! Contexts that name an ensemble on Kubernetes.
//!
//! Invariants:
//! * the ensemble's secrets are never written to a file;
//! * a build without the feature `operator` keeps such contexts in the file, and refuses only to use them.
//!
//! See also: the forwarded ports and the choice of credentials (`operator::plugin`).

use std::fmt;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::{ConnectionOptions, Endpoint};

/// An ensemble of the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KubernetesTarget {
    pub name: String,
    pub namespace: Option<String>,
    /// The context of the kubeconfig.
    pub kube_context: Option<String>,
    /// The URL that `kube_context` had when the target was pinned.
    pub api_server: Option<String>,
    /// Whether sessions authenticate as the user `super`.
    #[serde(default, rename = "super")]
    pub is_super: bool,
}

impl fmt::Display for KubernetesTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(namespace) = &self.namespace {
            write!(f, "{namespace}/")?;
        }
        match &self.kube_context {
            Some(context) => write!(f, "{} in the cluster {context}", self.name),
            None => write!(f, "{} on Kubernetes", self.name),
        }
    }
}

impl KubernetesTarget {
    /// Checks that the ensemble exists, and fills in the current defaults of the kubeconfig, so that a later
    /// `kubectl config use-context` does not lead to another ensemble.
    pub fn pin(&self) -> anyhow::Result<KubernetesTarget> {
        cluster::pin(self).with_context(|| format!("cannot use {self}"))
    }
}

/// Returns forwarded ports of all members, which stay open until this process ends. The credentials are those of
/// `options`, completed by the ensemble's own.
pub fn open(target: &KubernetesTarget, options: &ConnectionOptions) -> anyhow::Result<Endpoint> {
    cluster::open(target, options).with_context(|| format!("cannot connect to {target}"))
}

/// Corrects variables that the client of Kubernetes would refuse. This may restart the program, so it must come before
/// any input or output.
pub fn prepare() {
    // After a failure, that client names the variable if it is needed.
    #[cfg(feature = "operator")]
    let _ = quorate_operator::plugin::normalize_no_proxy();
}

#[cfg(feature = "operator")]
mod cluster {
    use std::io::Write as _;
    use std::sync::{Mutex, PoisonError};

    use anyhow::Context as _;
    use quorate_client::transport::Transport;
    use quorate_operator::plugin::{Access, GivenCredentials, SessionUser, Target};
    use quorate_security::Secret;
    use quorate_tools::admin_port::Credential;

    use super::{ConnectionOptions, Endpoint, KubernetesTarget};

    /// The open ensembles. A script of the shell may name the same context on many lines.
    static OPEN: Mutex<Vec<(KubernetesTarget, GivenCredentials, Access)>> = Mutex::new(Vec::new());

    fn plugin_target(target: &KubernetesTarget) -> Target {
        let KubernetesTarget { name, namespace, kube_context, api_server, .. } = target.clone();
        Target { name, namespace, kube_context, api_server }
    }

    pub fn pin(target: &KubernetesTarget) -> anyhow::Result<KubernetesTarget> {
        let Target { name, namespace, kube_context, api_server } = plugin_target(target).pin()?;
        Ok(KubernetesTarget { name, namespace, kube_context, api_server, is_super: target.is_super })
    }

    pub fn open(target: &KubernetesTarget, options: &ConnectionOptions) -> anyhow::Result<Endpoint> {
        let given = GivenCredentials {
            tls_ca: options.tls_ca.is_some(),
            tls_cert: options.tls_cert.is_some(),
            sasl_user: options.sasl_user.is_some(),
            auth_file: options.auth_file.is_some(),
            client_configuration: false,
        };
        let Access { servers, admin, issuers, credentials } = access(target, given)?;

        let transport = issuers.map(|issuers| trusting(&issuers, options)).transpose()?.unwrap_or_default();
        let user = credentials.sasl_password.map(|password| ("super".to_owned(), Secret::new(password)));
        options.apply(Endpoint {
            servers: servers.parse()?,
            admin: Some(admin.parse().map_err(anyhow::Error::msg)?),
            transport: transport.with_user(user),
            credential: credentials.auth_line.as_deref().map(Credential::parse).transpose()?,
            ..Endpoint::default()
        })
    }

    fn access(target: &KubernetesTarget, given: GivenCredentials) -> anyhow::Result<Access> {
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((.., access)) = open.iter().find(|(known, with, _)| known == target && *with == given) {
            return Ok(access.clone());
        }
        let user = if target.is_super { SessionUser::Super } else { SessionUser::Anonymous };
        let access = plugin_target(target).open(user, given)?;
        open.push((target.clone(), given, access.clone()));
        Ok(access)
    }

    /// Returns a transport that trusts `issuers`, with the client certificate of `options`.
    fn trusting(issuers: &str, options: &ConnectionOptions) -> anyhow::Result<Transport> {
        // Trust stores are files. This one has nothing secret, and is read only once.
        let mut file = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
        file.write_all(issuers.as_bytes()).context("cannot write a temporary file")?;
        ConnectionOptions { tls_ca: Some(file.path().to_owned()), ..options.clone() }.read_tls()
    }
}

#[cfg(not(feature = "operator"))]
mod cluster {
    use super::{ConnectionOptions, Endpoint, KubernetesTarget};

    const REFUSAL: &str = "this build has no client for Kubernetes; use one with the feature `operator`";

    pub fn pin(_: &KubernetesTarget) -> anyhow::Result<KubernetesTarget> {
        anyhow::bail!(REFUSAL)
    }

    pub fn open(_: &KubernetesTarget, _: &ConnectionOptions) -> anyhow::Result<Endpoint> {
        anyhow::bail!(REFUSAL)
    }
}
