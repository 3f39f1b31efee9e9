//! Adds a sidecar to a pod.
//!
//! Invariants:
//! * the sidecar satisfies the pod security standard `restricted`;
//! * it starts before all containers of the application, and stops after them;
//! * existing variables, volumes and containers of the pod are never replaced.
//!
//! See also: which ensemble or tenant (`admission`).

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::application_pod::{add_container, add_pull_secrets, add_volumes, spare_probe_port};
use super::resources::SidecarResources;
use crate::desired_state::FsGroup;
use crate::observe::observed_state::GuestSummary;
use crate::render::{ServerImage, TENANTS};

/// Name of the sidecar's container and data volume.
const NAME: &str = "quorate-sidecar";
/// Name of the volume with the certificate.
const CERTIFICATE: &str = "quorate-guest";
/// Mount path of the certificate.
const CERTIFICATE_PATH: &str = "/etc/quorate/guest";
/// Name and mount path of the volume with a tenant's Secret.
const BUNDLE: &str = "quorate-tenant";
const BUNDLE_PATH: &str = "/etc/quorate/tenant";
/// Mount path of the data volume.
const DATA_PATH: &str = "/var/lib/quorate";
/// Environment variable with the connect string.
pub const CONNECT: &str = "ZOOKEEPER_CONNECT";
/// First port to try for the probes. The next ones are used if the pod has that port.
const PROBE_PORT: i32 = 2180;
/// First port to try for metrics. The members' default, 7000, is a port of Cassandra and others, which a pod need not declare.
const METRICS_PORT: i32 = 2179;
/// Name of that port, by which the chart's PodMonitor selects it. Many applications have a port `metrics`.
const METRICS_NAME: &str = "quorate-metrics";
/// Time for which the sidecar may delay the start of the application. The kubelet's startup probe allows the margin in addition.
const WAIT_SECONDS: u32 = 60;
const WAIT_MARGIN_SECONDS: u32 = 60;

/// A sidecar for one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sidecar {
    pub form: SidecarForm,
    pub image: ServerImage,
    pub resources: SidecarResources,
    /// Port for the application.
    pub port: u16,
    pub metrics: MetricsPort,
    pub volume_group: FsGroup,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SidecarForm {
    /// A server with a copy of an ensemble's data.
    Guest(Guest),
    /// A client with a tenant's login.
    Relay {
        /// Name of the tenant's Secret, in the pod's namespace.
        secret: String,
        /// The tenant's path, which is the application's chroot.
        path: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guest {
    /// Client address of the ensemble, in the form of `quorate sidecar --ensemble`.
    pub ensemble: String,
    /// Initial members as `server.N` lines. If there are none, the sidecar reads them from the ensemble.
    pub members: Vec<String>,
    /// Name of the Secret with the certificate, in the pod's namespace; empty if members accept connections without one.
    pub certificate: String,
    /// Whether the sidecar enforces tenants. It supports no SASL, so it never gets their passwords.
    pub has_tenants: bool,
}

/// The port on which a sidecar serves `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsPort {
    /// The first port from [`METRICS_PORT`] that no container declares.
    FirstFree,
    Fixed(u16),
    Disabled,
}

/// The parts of a sidecar that depend on its form.
struct FormParts {
    args: Vec<String>,
    mounts: Vec<Value>,
    volumes: Vec<Value>,
}

impl FormParts {
    fn mount_secret(&mut self, volume: &str, secret: &str, path: &str) {
        self.volumes.push(json!({"name": volume, "secret": {"secretName": secret, "defaultMode": 0o444}}));
        self.mounts.push(json!({"name": volume, "mountPath": path, "readOnly": true}));
    }
}

impl Guest {
    fn parts(&self, port: u16, probe_port: i32, metrics_port: Option<i32>) -> FormParts {
        let mut args = vec![
            format!("--ensemble={}", self.ensemble),
            format!("--listen=127.0.0.1:{port}"),
            format!("--data={DATA_PATH}"),
            format!("--probe-port={probe_port}"),
            format!("--wait={WAIT_SECONDS}"),
            // The kubelet's probes come from outside of the pod.
            "admin.serverAddress=::".to_owned(),
        ];
        args.extend(self.members.iter().cloned());
        args.extend(self.has_tenants.then(|| format!("{TENANTS}=true")));
        if let Some(port) = metrics_port {
            args.extend([
                "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
                    .to_owned(),
                format!("metricsProvider.httpPort={port}"),
            ]);
        }

        let mounts = vec![json!({"name": NAME, "mountPath": DATA_PATH})];
        let volumes = vec![json!({"name": NAME, "emptyDir": {"sizeLimit": "2Gi"}})];
        let mut parts = FormParts { args, mounts, volumes };
        if !self.certificate.is_empty() {
            parts.args.extend([
                "sslQuorum=true".to_owned(),
                format!("ssl.quorum.keyStore.location={CERTIFICATE_PATH}"),
                format!("ssl.quorum.trustStore.location={CERTIFICATE_PATH}/ca.crt"),
            ]);
            parts.mount_secret(CERTIFICATE, &self.certificate, CERTIFICATE_PATH);
        }
        parts
    }
}

impl Sidecar {
    /// Returns a sidecar with the default port and resources, and without metrics.
    pub fn new(form: SidecarForm, image: ServerImage) -> Sidecar {
        Sidecar {
            form,
            image,
            resources: SidecarResources::default(),
            port: 2181,
            metrics: MetricsPort::Disabled,
            volume_group: FsGroup::FromImage,
        }
    }

    fn parts(&self, probe_port: i32, metrics_port: Option<i32>) -> FormParts {
        let secret = match &self.form {
            SidecarForm::Guest(guest) => return guest.parts(self.port, probe_port, metrics_port),
            SidecarForm::Relay { secret, .. } => secret,
        };

        let mut args = vec![
            format!("--bundle={BUNDLE_PATH}"),
            format!("--listen=127.0.0.1:{}", self.port),
            format!("--probe-port={probe_port}"),
        ];
        args.extend(metrics_port.map(|port| format!("--metrics-port={port}")));
        let mut parts = FormParts { args, mounts: Vec::new(), volumes: Vec::new() };
        parts.mount_secret(BUNDLE, secret, BUNDLE_PATH);
        parts
    }

    fn container(&self, parts: &FormParts, probe_port: i32, metrics_port: Option<i32>) -> Value {
        let args: Vec<&str> =
            std::iter::once("sidecar").chain(parts.args.iter().map(String::as_str)).collect();

        // `restartPolicy: Always` makes an init container a native sidecar. The kubelet starts the application once the
        // startup probe succeeds.
        let probe = |path: &str| json!({"path": path, "port": probe_port});
        let mut container = json!({
            "name": NAME,
            "image": self.image.reference,
            "restartPolicy": "Always",
            "args": args,
            "startupProbe": {
                "httpGet": probe("/startupz"),
                "periodSeconds": 1,
                "failureThreshold": WAIT_SECONDS + WAIT_MARGIN_SECONDS,
            },
            "livenessProbe": {"httpGet": probe("/livez"), "periodSeconds": 10, "failureThreshold": 6},
            "resources": self.resources.to_json(),
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "runAsNonRoot": true,
                "capabilities": {"drop": ["ALL"]},
            },
            "volumeMounts": parts.mounts,
        });

        if let Some(port) = metrics_port {
            container["ports"] = json!([{"name": METRICS_NAME, "containerPort": port}]);
        }
        if let Some(policy) = &self.image.pull_policy {
            container["imagePullPolicy"] = json!(policy);
        }
        container
    }
}

/// Reports whether a pod already has a sidecar.
pub fn has_sidecar(pod: &Value) -> bool {
    containers(pod).any(|container| container["name"] == NAME)
}

/// Returns how the sidecar with a copy in a pod connects to the members; `None` without one, or if the pod has ended.
pub fn guest_summary(pod: &Pod) -> Option<GuestSummary> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let spec = pod.spec.as_ref().filter(|_| !matches!(phase, Some("Succeeded" | "Failed")))?;
    let sidecar = spec.init_containers.iter().flatten().find(|container| container.name == NAME)?;

    let ensemble = sidecar.args.iter().flatten().find_map(|arg| arg.strip_prefix("--ensemble="))?;
    Some(GuestSummary {
        pod: pod.metadata.name.clone()?,
        has_certificate: sidecar.volume_mounts.iter().flatten().any(|mount| mount.name == CERTIFICATE),
        client_port: ensemble.rsplit_once(':')?.1.parse().ok()?,
    })
}

/// Adds a sidecar to a pod; the error names the remedy.
pub fn inject_sidecar(pod: &mut Value, sidecar: &Sidecar) -> Result<(), String> {
    check_port(pod, i32::from(sidecar.port), || {
        "the sidecar needs it; annotate the pod with quorate.dev/inject-port and another port".to_owned()
    })?;

    let port = i32::from(sidecar.port);
    let remedy = "annotate the pod with quorate.dev/inject-metrics-port and another port";
    let metrics_port = match sidecar.metrics {
        MetricsPort::FirstFree => Some(free_port(pod, METRICS_PORT, &[port, PROBE_PORT])?),
        MetricsPort::Fixed(fixed) if fixed == sidecar.port => {
            return Err(format!("the sidecar needs port {port} for the application; {remedy}"));
        }
        MetricsPort::Fixed(fixed) => {
            check_port(pod, fixed.into(), || format!("the sidecar's metrics need it; {remedy}"))?;
            Some(fixed.into())
        }
        MetricsPort::Disabled => None,
    };
    let probe_port = free_port(pod, PROBE_PORT, &[port, metrics_port.unwrap_or(port)])?;

    let chroot = match &sidecar.form {
        SidecarForm::Guest(_) => "",
        SidecarForm::Relay { path, .. } => path,
    };
    connect_to(pod, port, chroot)?;

    let parts = sidecar.parts(probe_port, metrics_port);
    add_container(pod, sidecar.container(&parts, probe_port, metrics_port), sidecar.volume_group);
    add_volumes(pod, parts.volumes);
    add_pull_secrets(pod, sidecar.image.pull_secrets.iter().map(String::as_str));
    spare_probe_port(pod, probe_port);
    Ok(())
}

/// Returns the first port from `first` that is neither declared by a container nor among the sidecar's `own` ports.
fn free_port(pod: &Value, first: i32, own: &[i32]) -> Result<i32, String> {
    let is_free = |port: &i32| !own.contains(port) && ports(pod).all(|(_, taken)| taken != i64::from(*port));
    let last = first + 99;
    (first..=last).find(is_free).ok_or_else(|| format!("no free port for the sidecar from {first} to {last}"))
}

/// Fails if a container already has the port. `remedy` is the end of the error.
pub fn check_port(pod: &Value, port: i32, remedy: impl Fn() -> String) -> Result<(), String> {
    match ports(pod).find(|(_, taken)| *taken == i64::from(port)) {
        Some((container, _)) => Err(format!("container {container} has port {port}, and {}", remedy())),
        None => Ok(()),
    }
}

/// Sets the variable [`CONNECT`] in every container without it, to the address of the server in the same pod.
pub fn connect_to(pod: &mut Value, port: i32, chroot: &str) -> Result<(), String> {
    // The kubelet would expand `$(NAME)`.
    let variable =
        json!({"name": CONNECT, "value": format!("127.0.0.1:{port}{}", chroot.replace('$', "$$"))});
    let spec = pod.get_mut("spec").and_then(Value::as_object_mut).ok_or("the pod has no spec")?;
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(container) = container.as_object_mut() else { continue };
            let variables = container.entry("env").or_insert_with(|| json!([]));
            let Some(variables) = variables.as_array_mut() else { continue };
            if variables.iter().all(|known| known["name"] != CONNECT) {
                // First, since other variables can refer only to earlier ones.
                variables.insert(0, variable.clone());
            }
        }
    }
    Ok(())
}

/// Returns the ports of a pod with the names of their containers.
fn ports(pod: &Value) -> impl Iterator<Item = (&str, i64)> {
    containers(pod).flat_map(|container| {
        let name = container["name"].as_str().unwrap_or_default();
        let ports = container["ports"].as_array().into_iter().flatten();
        ports.filter_map(move |port| Some((name, port["containerPort"].as_i64()?)))
    })
}

/// Returns a strategic merge patch that adds the sidecar, for clusters without the operator.
pub fn patch(ensemble: &str, port: u16) -> Result<String, String> {
    let image =
        ServerImage { reference: format!("quorate:{}", env!("CARGO_PKG_VERSION")), ..ServerImage::default() };
    let guest = Guest { ensemble: ensemble.to_owned(), ..Guest::default() };
    let sidecar = Sidecar { port, ..Sidecar::new(SidecarForm::Guest(guest), image) };
    let mut pod = json!({"spec": {"containers": [{"name": "APPLICATION"}]}});
    inject_sidecar(&mut pod, &sidecar)?;
    let patch = json!({"spec": {"template": pod}});
    let patch = serde_saphyr::to_string(&patch).map_err(|error| error.to_string())?;
    Ok(format!(
        "# Replace APPLICATION by the name of your container, and add your registry to the image. Then:\n\
         # kubectl patch deployment NAME --patch-file FILE\n{patch}"
    ))
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let of = |list: &str| pod["spec"][list].as_array().into_iter().flatten();
    of("initContainers").chain(of("containers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sidecar() -> Sidecar {
        let guest = Guest {
            ensemble: "zk-client:2181".to_owned(),
            certificate: "zk-guest".to_owned(),
            ..Guest::default()
        };
        Sidecar::new(SidecarForm::Guest(guest), ServerImage::default())
    }

    #[test]
    fn sidecar_starts_first_and_every_container_knows_its_address() {
        let mut pod = json!({"spec": {
            "initContainers": [{"name": "init"}],
            "containers": [{"name": "app", "ports": [{"containerPort": 2180}], "env": [{"name": "A", "value": "b"}]},
                           {"name": "own", "env": [{"name": CONNECT, "value": "elsewhere"}]}],
        }});
        inject_sidecar(&mut pod, &sidecar()).expect("it has room");
        assert!(has_sidecar(&pod));
        let names: Vec<&str> = containers(&pod).filter_map(|container| container["name"].as_str()).collect();
        assert_eq!(names, [NAME, "init", "app", "own"]);
        let connect = |index: usize| &pod["spec"]["containers"][index]["env"][0];
        assert_eq!(*connect(0), json!({"name": CONNECT, "value": "127.0.0.1:2181"}));
        assert_eq!(connect(1)["value"], "elsewhere", "what the pod says stays");
        let first = &pod["spec"]["initContainers"][0];
        assert_eq!(first["startupProbe"]["httpGet"]["port"], 2182, "2180 and 2181 are taken");
        assert_eq!(pod["spec"]["volumes"].as_array().map(Vec::len), Some(2));
    }

    #[test]
    fn port_conflict_is_reported_with_a_remedy() {
        let mut pod = json!({"spec": {"containers": [{"name": "zk", "ports": [{"containerPort": 2181}]}]}});
        let before = pod.clone();
        let refusal = inject_sidecar(&mut pod, &sidecar()).expect_err("there is no room");
        assert!(
            refusal.contains("container zk has port 2181") && refusal.contains("quorate.dev/inject-port")
        );
        assert_eq!(pod, before);
        inject_sidecar(&mut pod, &Sidecar { port: 12181, ..sidecar() }).expect("another port is free");
    }
}
