//! What a client on this machine needs for an ensemble in the cluster: forwarded ports, the CAs and credentials.
//!
//! Invariants:
//! * a credential that the user has given is not replaced;
//! * a session is that of `super` only on request, or if the ensemble refuses anonymous sessions.
//!
//! See also: the ports (`forward`), the users of this (`local_command`, `target`).

use std::convert::Infallible;

use anyhow::Context as _;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::Api;

use super::cluster::Cluster;
use super::forward::Forward;
use super::output::print_stderr;
use crate::crd::{AuthSpec, ClientSasl, ClientTls};
use crate::render::has_sasl;

/// The credentials that the user has given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GivenCredentials {
    pub tls_ca: bool,
    pub tls_cert: bool,
    pub sasl_user: bool,
    pub auth_file: bool,
    /// zkCli's file, which has its own settings for TLS and SASL.
    pub client_configuration: bool,
}

/// The user of a command's sessions, unless the given credentials name one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionUser {
    /// The command opens no session.
    None,
    /// Nobody, if the ensemble allows that.
    Anonymous,
    Super,
}

/// The addresses of an ensemble on this machine, and what the user's credentials lack.
#[derive(Clone)]
pub struct Access {
    /// The client ports, as `host:port,…`.
    pub servers: String,
    /// The admin ports, as `host:port,…`.
    pub admin: String,
    /// The CAs of the members' certificate (PEM).
    pub issuers: Option<String>,
    pub credentials: Credentials,
}

/// The secrets that a command gets from the ensemble's identity.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The content of `--auth-file`.
    pub auth_line: Option<String>,
    /// The password of the SASL user `super`.
    pub sasl_password: Option<String>,
    /// Why the identity cannot be read. Such a user can still do what any client can.
    pub(super) refusal: Option<String>,
}

impl Credentials {
    pub(super) fn warn_of_refusal(&self) {
        if let Some(refusal) = &self.refusal {
            print_stderr(&format!("quorate: {refusal}; continuing without an administrator's credential\n"));
        }
    }
}

/// The client port and the admin port of each member that can be reached, at least one.
pub(super) struct MemberForwards(Vec<Forward<2>>);

/// Forwards the ports of an ensemble, and reads its credentials.
pub(super) async fn open(
    cluster: &Cluster,
    name: &str,
    user: SessionUser,
    given: GivenCredentials,
) -> anyhow::Result<(Access, MemberForwards)> {
    let spec = cluster.ensemble(name).await?.spec;
    let has_tls = spec.tls.client == Some(ClientTls::Required) || given.tls_cert || given.tls_ca;
    let needs_issuers = has_tls && !given.tls_ca && !given.client_configuration;
    let issuers = if needs_issuers { Some(issuers(cluster, name).await?) } else { None };
    let credentials = credentials(cluster, name, user, given, &spec.auth).await?;

    // The members' certificate names localhost, but not its address.
    let ports = &spec.network.ports;
    let (host, client_port) =
        if has_tls { ("localhost", ports.secure_client) } else { ("127.0.0.1", ports.client) };
    let forwards = MemberForwards::open(cluster, name, [client_port, ports.admin]).await?;
    let [servers, admin] = [0, 1].map(|index| {
        let addresses = forwards.0.iter().map(|forward| format!("{host}:{}", forward.local_ports[index]));
        addresses.collect::<Vec<_>>().join(",")
    });
    Ok((Access { servers, admin, issuers, credentials }, forwards))
}

impl MemberForwards {
    async fn open(cluster: &Cluster, name: &str, ports: [i32; 2]) -> anyhow::Result<MemberForwards> {
        let pods = cluster.running_members(name).await?;
        let targets: Vec<String> = pods.iter().map(|pod| format!("pod/{}", pod.name_any())).collect();
        let opened = join_all(targets.iter().map(|target| Forward::open(cluster, target, ports))).await;

        let (mut forwards, mut errors) = (Vec::new(), Vec::new());
        for result in opened {
            match result {
                Ok(forward) => forwards.push(forward),
                Err(error) => errors.push(error),
            }
        }
        if forwards.is_empty() {
            return Err(errors.swap_remove(0));
        }
        for error in errors {
            print_stderr(&format!("quorate: {error:#}; continuing without this member\n"));
        }
        Ok(MemberForwards(forwards))
    }

    /// Keeps the same local ports open, also when pods restart.
    pub(super) async fn keep_open(&mut self, cluster: &Cluster) -> Infallible {
        join_all(self.0.iter_mut().map(|forward| forward.keep_open(cluster))).await[0]
    }
}

/// Returns the CAs of the members' certificate.
async fn issuers(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    let configs = Api::<ConfigMap>::namespaced(cluster.client.clone(), &cluster.namespace);
    let discovery = configs.get(&format!("{name}-discovery")).await.context("cannot read the addresses")?;
    let issuers = discovery.data.and_then(|mut data| data.remove("caCertificate"));
    issuers.with_context(|| format!("the members of {name} have no certificate yet"))
}

async fn credentials(
    cluster: &Cluster,
    name: &str,
    user: SessionUser,
    given: GivenCredentials,
    auth: &AuthSpec,
) -> anyhow::Result<Credentials> {
    let has_own_sasl = given.sasl_user || given.client_configuration;
    let refuses_anonymous =
        auth.client_sasl == Some(ClientSasl::Required) || !auth.enforce_schemes.is_empty();
    let is_super = match user {
        SessionUser::None => false,
        SessionUser::Anonymous => refuses_anonymous && !given.auth_file && !has_own_sasl && !given.tls_cert,
        SessionUser::Super => true,
    };
    if given.auth_file && !is_super {
        return Ok(Credentials::default());
    }

    let secret = match cluster.identity(name, if is_super { "superPassword" } else { "adminToken" }).await {
        Ok(secret) => secret,
        Err(error) if user == SessionUser::Super => return Err(error),
        Err(error) => return Ok(Credentials { refusal: Some(error.to_string()), ..Credentials::default() }),
    };
    if !is_super {
        return Ok(Credentials { auth_line: Some(format!("Bearer {secret}")), ..Credentials::default() });
    }

    if user != SessionUser::Super {
        print_stderr(&format!("quorate: {name} refuses anonymous sessions; connecting as the user super\n"));
    }
    Ok(Credentials {
        auth_line: (!given.auth_file).then(|| format!("digest super:{secret}")),
        // Tenants alone leave SASL optional, and the digest also works on members that their rollout has not reached.
        sasl_password: (has_sasl(auth) && !has_own_sasl).then_some(secret),
        refusal: None,
    })
}
