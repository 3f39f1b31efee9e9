//! Converts a resource to a [`RequestedState`]: fills in defaults and parses values.
//!
//! Invariants:
//! * the result depends only on the resource and the defaults;
//! * an error names the field and a valid value.
//!
//! See also: rules that the API server checks (`crd`), checks that need other objects (`status`).

mod image;
mod metadata;
mod tenants;

use super::crd::{
    AuthScheme, ClientTls, CoordinationEnsemble, DurationString, EnsembleSpec, EvenReplicas, ExternalMode,
    MemberPodSpec, PinnedStatus, PullPolicy, Retention, RolloutMode, Spread, VolumeSpec, VolumeType,
    is_managed_setting,
};
use super::desired_state::{
    CatchUp, CertificateTimes, Disruption, FsGroup, MEMBERS_MAX, OperatorPod, RequestedState, RolloutPolicy,
    UpgradePolicy, voters_of,
};
use super::quantity;
use super::render::taken_name;
use super::workload::Workload;
use crate::api::duration;
use crate::base::Millis;

/// Properties of the operator and its cluster that complete a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// Repository of the default server image.
    pub repository: String,
    /// Tag of the default server image.
    pub tag: String,
    /// Digest of the default server image, such as `sha256:…`.
    pub digest: Option<String>,
    /// Pull policy of the default server image; `None` for Kubernetes' default.
    pub pull_policy: Option<PullPolicy>,
    /// The operator's version.
    pub version: String,
    /// `fsGroup` of the pods.
    pub volume_group: FsGroup,
    /// Upgrade policy for ensembles without `spec.version`.
    pub upgrades: UpgradePolicy,
    /// Whether Services have the field `trafficDistribution`, which Kubernetes 1.31 introduced.
    pub has_traffic_distribution: bool,
    /// Namespace of the operator's lease.
    pub namespace: String,
    pub operator_pod: OperatorPod,
}

impl Defaults {
    /// Returns the defaults for this image and a recent Kubernetes; `None` if it has neither a tag nor a valid digest.
    pub fn of_image(image: &str) -> Option<Defaults> {
        let version = env!("CARGO_PKG_VERSION");
        let (repository, tag, digest) = image::parse(image, version)?;
        Some(Defaults {
            repository: repository.to_owned(),
            tag: tag.to_owned(),
            digest: digest.map(str::to_owned),
            pull_policy: None,
            version: version.to_owned(),
            volume_group: FsGroup::FromImage,
            upgrades: UpgradePolicy::Pinned,
            has_traffic_distribution: true,
            namespace: "quorate-system".to_owned(),
            operator_pod: OperatorPod { namespace: "quorate-system".to_owned(), has_host_network: false },
        })
    }

    /// Returns the operator's own version and image.
    pub fn pin(&self) -> PinnedStatus {
        PinnedStatus {
            version: self.version.clone(),
            image: format!("{}:{}", self.repository, self.tag),
            digest: self.digest.clone().unwrap_or_default(),
        }
    }
}

/// An invalid field of a resource.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct ValidationError {
    /// Path of the field.
    pub field: &'static str,
    /// The problem, and a valid value.
    pub problem: String,
}

impl ValidationError {
    fn new(field: &'static str, problem: impl Into<String>) -> ValidationError {
        ValidationError { field, problem: problem.into() }
    }
}

/// Returns the spec of an ensemble with all defaults.
pub fn validate(
    resource: &CoordinationEnsemble,
    defaults: &Defaults,
) -> Result<RequestedState, ValidationError> {
    let spec = resource.spec.clone();
    let meta = &resource.metadata;
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let size = count("spec.replicas", spec.replicas, MEMBERS_MAX)?;
    let even_replicas = spec.membership.even_replicas.unwrap_or(EvenReplicas::HoldAsObserver);

    check_log(&spec)?;
    check_names(&spec.pod)?;
    check_auth(&spec)?;
    check_external(&spec)?;
    metadata::check(&spec)?;
    tenants::check(resource)?;
    check_additional_keys(&spec)?;

    let pin = pinned(resource, defaults);

    Ok(RequestedState {
        name: text(&meta.name),
        namespace: text(&meta.namespace),
        uid: text(&meta.uid),
        generation: meta.generation.unwrap_or(0),
        version: pin.version.clone(),
        image: image::reference(&spec, &pin),
        pinned: pin,
        pull_policy: spec.image.pull_policy.or(defaults.pull_policy),
        volume_group: defaults.volume_group,
        workload: Workload::new(&text(&meta.name), spec.deployment.as_ref().map(|it| &*it.stateful_set)),
        size,
        voters: voters_of(size, even_replicas),
        // Observers need a leader, which a hibernated ensemble lacks.
        observers: if size == 0 { 0 } else { count("spec.observers.replicas", spec.observers.replicas, 32)? },
        even_replicas,
        catch_up: catch_up(resource)?,
        data: volume("spec.storage.data.size", &spec.storage.data)?,
        data_log: spec
            .storage
            .data_log
            .as_ref()
            .map(|log| volume("spec.storage.dataLog.size", log))
            .transpose()?,
        when_deleted: spec.storage.retention.when_deleted.unwrap_or(Retention::Retain),
        when_scaled: spec.storage.retention.when_scaled.unwrap_or(Retention::Retain),
        rollout: rollout(resource)?,
        disruption: disruption(resource)?,
        spread_host: spec.pod.spread.host.unwrap_or(Spread::Preferred),
        spread_zone: spec.pod.spread.zone.unwrap_or(Spread::Preferred),
        zone_key: spec.pod.spread.zone_key.as_deref().unwrap_or("topology.kubernetes.io/zone").to_owned(),
        traffic_distribution: spec
            .network
            .client_service
            .traffic_distribution
            .clone()
            .filter(|_| defaults.has_traffic_distribution),
        certificates: certificates(resource)?,
        operator_namespace: defaults.namespace.clone(),
        operator_pod: defaults.operator_pod.clone(),
        spec,
    })
}

/// Returns the version and image that remain in effect when the spec names none.
pub fn pinned(resource: &CoordinationEnsemble, defaults: &Defaults) -> PinnedStatus {
    image::pin(resource, defaults)
}

fn certificates(resource: &CoordinationEnsemble) -> Result<CertificateTimes, ValidationError> {
    let spec = &resource.spec.tls;
    let lifetime = span("spec.tls.certificateLifetime", spec.certificate_lifetime.as_ref(), "2160h")?;
    let renew_before = match &spec.renew_before {
        None => Millis(lifetime.0 / 3),
        some => span("spec.tls.renewBefore", some.as_ref(), "")?,
    };
    if renew_before >= lifetime {
        let problem = "not shorter than certificateLifetime; use a shorter time, or remove the field";
        return Err(ValidationError::new("spec.tls.renewBefore", problem));
    }
    let overlap = span("spec.tls.caOverlap", spec.ca_overlap.as_ref(), "24h")?;
    Ok(CertificateTimes { lifetime, renew_before, overlap })
}

/// Rejects an ephemeral log, unless the user accepts that it may lose writes.
fn check_log(spec: &EnsembleSpec) -> Result<(), ValidationError> {
    let log_is_ephemeral =
        spec.storage.data_log.as_ref().is_some_and(|log| log.kind == VolumeType::Ephemeral);
    if log_is_ephemeral && !spec.storage.allow_ephemeral_voters {
        let problem = "an ephemeral log loses acknowledged writes when a majority of the members restarts; \
                       set storage.allowEphemeralVoters to accept that";
        return Err(ValidationError::new("spec.storage.dataLog.type", problem));
    }
    Ok(())
}

/// Rejects x509 as the only scheme if the port for TLS is closed, since no client could then authenticate.
fn check_auth(spec: &EnsembleSpec) -> Result<(), ValidationError> {
    let needs_certificates = spec.auth.enforce_schemes == [AuthScheme::X509];
    if !needs_certificates || spec.tls.client != Some(ClientTls::Disabled) {
        return Ok(());
    }
    let problem = "x509 needs client TLS; set tls.client to Both or Required";
    Err(ValidationError::new("spec.auth.enforceSchemes", problem))
}

/// Rejects restrictions of external access that could have no effect.
fn check_external(spec: &EnsembleSpec) -> Result<(), ValidationError> {
    let external = &spec.network.external;
    if external.mode == Some(ExternalMode::NodePort) && !external.load_balancer_source_ranges.is_empty() {
        let problem = "node ports accept every address; use the mode LoadBalancer, or remove the field";
        return Err(ValidationError::new("spec.network.external.loadBalancerSourceRanges", problem));
    }
    if external.plaintext == Some(false) && spec.tls.client == Some(ClientTls::Disabled) {
        let problem = "false needs client TLS; set tls.client to Both or Required";
        return Err(ValidationError::new("spec.network.external.plaintext", problem));
    }
    Ok(())
}

/// Rejects keys that a server would read as other keys, and that would so pass the API server's rules about managed ones.
fn check_additional_keys(spec: &EnsembleSpec) -> Result<(), ValidationError> {
    let refuse = |problem: String| Err(ValidationError::new("spec.config.additional", problem));
    for (key, value) in &spec.config.additional {
        if key.is_empty() || !key.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
            return refuse(format!(
                "the key {key:?} may have only letters, digits, dots, hyphens and underscores"
            ));
        }
        // A server reads a key with the prefix `zookeeper.` as the same key without it.
        if key.strip_prefix("zookeeper.").is_some_and(is_managed_setting) {
            return refuse(format!("the key {key} is managed by the operator; remove it"));
        }
        // In `zoo.cfg`, a backslash at the end of a line joins it with the next one.
        if value.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1 {
            return refuse(format!("the value of {key} ends with a backslash; escape it with a second one"));
        }
    }
    Ok(())
}

/// Rejects additional volumes, containers and variables with a name that the operator uses.
fn check_names(pod: &MemberPodSpec) -> Result<(), ValidationError> {
    taken_name(pod).map_or(Ok(()), |(field, name)| {
        Err(ValidationError::new(field, format!("the name {name} is reserved by the operator; use another")))
    })
}

fn catch_up(resource: &CoordinationEnsemble) -> Result<CatchUp, ValidationError> {
    let spec = &resource.spec.membership.catch_up;
    Ok(CatchUp {
        max_lag: u64::from(count(
            "spec.membership.catchUp.maxLagTransactions",
            spec.max_lag_transactions.unwrap_or(crate::base::reconfig::IN_SYNC_LAG.into()),
            1_000_000,
        )?),
        settle: seconds("spec.membership.catchUp.settleSeconds", spec.settle_seconds.unwrap_or(5))?,
        timeout: span("spec.membership.catchUp.timeout", spec.timeout.as_ref(), "30m")?,
    })
}

fn rollout(resource: &CoordinationEnsemble) -> Result<RolloutPolicy, ValidationError> {
    let spec = &resource.spec.rollout;
    Ok(RolloutPolicy {
        mode: spec.mode.unwrap_or(RolloutMode::Automatic),
        settle: seconds("spec.rollout.settleSeconds", spec.settle_seconds.unwrap_or(10))?,
        member_timeout: span("spec.rollout.memberTimeout", spec.member_timeout.as_ref(), "15m")?,
        transfers_leadership: spec.transfer_leadership.unwrap_or(true),
    })
}

fn disruption(resource: &CoordinationEnsemble) -> Result<Option<Disruption>, ValidationError> {
    let spec = &resource.spec.disruption;
    if !spec.enabled.unwrap_or(true) {
        return Ok(None);
    }
    let max_unavailable =
        spec.max_unavailable.map(|number| count("spec.disruption.maxUnavailable", number, 4)).transpose()?;
    Ok(Some(Disruption { max_unavailable, unhealthy: spec.unhealthy_pod_eviction_policy }))
}

fn volume(field: &'static str, spec: &VolumeSpec) -> Result<VolumeSpec, ValidationError> {
    if quantity::parse(&spec.size).is_none_or(|amount| amount == 0) {
        let problem = format!("{:?} is not a size; use a number with a unit, such as 10Gi", spec.size);
        return Err(ValidationError::new(field, problem));
    }
    Ok(spec.clone())
}

fn count(field: &'static str, number: i32, max: u32) -> Result<u32, ValidationError> {
    match u32::try_from(number) {
        Ok(number) if number <= max => Ok(number),
        _ => Err(ValidationError { field, problem: format!("{number} is not between 0 and {max}") }),
    }
}

fn seconds(field: &'static str, number: i32) -> Result<Millis, ValidationError> {
    Ok(Millis(u64::from(count(field, number, 3600)?) * 1000))
}

fn span(
    field: &'static str,
    span: Option<&DurationString>,
    default: &str,
) -> Result<Millis, ValidationError> {
    let text = span.map_or(default, |span| &span.0);
    let problem = || format!("{text:?} is not a duration; use for example 30m or 1h30m");
    let millis = duration::parse(text).and_then(|span| u64::try_from(span.as_millis()).ok());
    millis.map(Millis).ok_or_else(|| ValidationError::new(field, problem()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::{EffectiveStatus, EnsembleStatus};
    use crate::desired_state::EffectiveState;
    use crate::desired_state::Pool;
    use crate::render::template;

    fn defaults() -> Defaults {
        Defaults { version: "0.1.0".to_owned(), ..Defaults::of_image("quorate:dev").expect("it has a tag") }
    }

    fn of(yaml: &str) -> Result<RequestedState, ValidationError> {
        with_status(yaml, EffectiveStatus::default())
    }

    fn with_status(yaml: &str, effective: EffectiveStatus) -> Result<RequestedState, ValidationError> {
        let spec: EnsembleSpec = serde_yaml::from_str(yaml).expect("the sample is well formed");
        let mut resource = CoordinationEnsemble::new("main", spec);
        resource.status = Some(EnsembleStatus { effective, ..EnsembleStatus::default() });
        validate(&resource, &defaults())
    }

    #[test]
    fn ensemble_keeps_its_version_until_the_spec_names_another() {
        let pinned = PinnedStatus::new("0.0.9", "old/quorate:x9");
        let of = |yaml: &str, effective: &EffectiveStatus| {
            let requested = with_status(yaml, effective.clone()).expect("it is valid");
            (requested.version, requested.image, requested.pinned.image)
        };
        let texts = |a: &str, b: &str, c: &str| (a.to_owned(), b.to_owned(), c.to_owned());
        let now = EffectiveStatus { pinned, ..EffectiveStatus::default() };
        // A status of the operator of commit e0d202a.
        let before = EffectiveStatus {
            version: "0.0.9".to_owned(),
            image: "old/quorate:x9".to_owned(),
            ..EffectiveStatus::default()
        };
        for status in [&now, &before] {
            assert_eq!(of("{}", status), texts("0.0.9", "old/quorate:x9", "old/quorate:x9"));
            let moved = texts("0.1.0", "quorate:0.1.0", "quorate:0.1.0");
            assert_eq!(of("{version: 0.1.0}", status), moved);
        }
        let broken = of("{image: {tag: broken}}", &now);
        assert_eq!(broken, texts("0.0.9", "old/quorate:broken", "old/quorate:x9"), "a tag is no pin");
    }

    #[test]
    fn field_unsupported_by_the_cluster_is_omitted() {
        let spec = "{network: {clientService: {trafficDistribution: PreferClose}}}";
        assert_eq!(of(spec).expect("it is valid").traffic_distribution.as_deref(), Some("PreferClose"));
        let spec: EnsembleSpec = serde_yaml::from_str(spec).expect("the sample is well formed");
        let defaults = Defaults { has_traffic_distribution: false, ..defaults() };
        let requested = validate(&CoordinationEnsemble::new("main", spec), &defaults).expect("it is valid");
        assert_eq!(requested.traffic_distribution, None);
    }

    #[test]
    fn image_precedence_is_digest_tag_version_operator() {
        let image = |yaml: &str| of(yaml).expect("it is valid").image;
        let digest = "0".repeat(64);
        assert_eq!(image("{}"), "quorate:dev");
        assert_eq!(image("version: 1.2.3"), "quorate:1.2.3");
        assert_eq!(image("{version: 1.2.3, image: {tag: x}}"), "quorate:x");
        assert_eq!(
            image(&format!("{{image: {{repository: r, tag: x, digest: 'sha256:{digest}'}}}}")),
            format!("r@sha256:{digest}")
        );
    }

    #[test]
    fn duration_has_any_order_of_the_units_in_the_schema() {
        let timeout = |text: &str| {
            of(&format!("rollout: {{memberTimeout: {text}}}")).map(|it| it.rollout.member_timeout.0)
        };
        assert_eq!(["1h30m", "250ms1s", "0s"].map(timeout), [5_400_000, 1_250, 0].map(Ok));
        assert_eq!(timeout("soon").expect_err("it has no number").field, "spec.rollout.memberTimeout");
    }

    #[test]
    fn validation_error_suggests_the_fix() {
        let refusal = of("{storage: {data: {size: '0'}}}").expect_err("no size");
        assert_eq!(
            refusal.to_string(),
            "spec.storage.data.size: \"0\" is not a size; use a number with a unit, such as 10Gi"
        );
    }

    #[test]
    fn pod_overrides_are_merged_into_the_template() {
        let spec = "{pod: {priorityClassName: high, env: [{name: TZ, value: UTC}], \
                    volumes: [{name: scripts, configMap: {name: scripts}}], \
                    volumeMounts: [{name: scripts, mountPath: /scripts}], \
                    containers: [{name: exporter, image: exporter}]}}";
        let pod = template(&EffectiveState::unadapted(&of(spec).expect("the names are free")), Pool::Voters)
            .spec
            .expect("a spec");
        assert_eq!(pod.priority_class_name.as_deref(), Some("high"));
        let names: Vec<&str> = pod.containers.iter().map(|container| container.name.as_str()).collect();
        assert_eq!(names, ["server", "exporter"]);
        let server = serde_json::to_value(&pod.containers[0]).expect("it serializes to JSON");
        assert_eq!(server["env"][1]["name"], "TZ");
        let mounts = server["volumeMounts"].as_array().expect("there are mounts");
        assert!(mounts.iter().any(|mount| mount["mountPath"] == "/scripts"), "{mounts:?}");
        assert!(pod.volumes.is_some_and(|volumes| volumes.iter().any(|volume| volume.name == "scripts")));
    }

    #[test]
    fn pod_template_merges_by_name_and_keeps_operator_labels() {
        let overrides = "{metadata: {labels: {quorate.dev/ensemble: other, team: a}}, spec: {\
                         hostNetwork: true, securityContext: {fsGroup: 7}, \
                         containers: [{name: server, livenessProbe: {periodSeconds: 60}}]}}";
        let merged = template(
            &EffectiveState::unadapted(
                &of(&format!("{{pod: {{overrides: {overrides}}}}}")).expect("it is valid"),
            ),
            Pool::Voters,
        );
        let merged = serde_json::to_value(&merged).expect("it serializes to JSON");
        let at = |path: &str| merged.pointer(path).cloned().unwrap_or_default();
        assert_eq!(at("/metadata/labels/quorate.dev~1ensemble"), "main");
        assert_eq!((at("/metadata/labels/team"), at("/spec/hostNetwork")), ("a".into(), true.into()));
        assert_eq!(
            at("/spec/securityContext"),
            serde_json::json!({
                "runAsNonRoot": true, "fsGroup": 7, "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            })
        );
        let probe = at("/spec/containers/0/livenessProbe");
        assert_eq!((&probe["periodSeconds"], &probe["httpGet"]["path"]), (&60.into(), &"/livez".into()));
    }

    #[test]
    fn reserved_names_are_rejected() {
        for (part, field) in [
            ("volumes: [{name: data}]", "spec.pod.volumes"),
            ("initContainers: [{name: server}]", "spec.pod.containers"),
            ("env: [{name: POD_NAME}]", "spec.pod.env"),
        ] {
            let refusal = of(&format!("{{pod: {{{part}}}}}")).expect_err(part);
            assert_eq!(refusal.field, field);
        }
    }

    #[test]
    fn additional_keys_cannot_disguise_managed_ones() {
        let with = |entry: &str| of(&format!("{{config: {{additional: {{{entry}}}}}}}"));
        for entry in [
            r#"" skipACL": "yes""#,
            r#""a\nskipACL": "yes""#,
            r#""skip\\ACL": "yes""#,
            r#""skipACL=yes;": x"#,
            r#"zookeeper.skipACL: "yes""#,
            r#"zookeeper.admin.serverPort: "1""#,
            r#"a: "b\\""#,
        ] {
            assert_eq!(with(entry).expect_err(entry).field, "spec.config.additional");
        }
        assert!(with(r#"jute.maxbuffer: "1", zookeeper.extendedTypesEnabled: "true""#).is_ok());
    }

    #[test]
    fn ephemeral_data_log_needs_an_explicit_opt_in() {
        let spec = |allowed: bool| {
            of(&format!("{{storage: {{dataLog: {{type: Ephemeral}}, allowEphemeralVoters: {allowed}}}}}"))
        };
        assert_eq!(spec(false).expect_err("not accepted").field, "spec.storage.dataLog.type");
        assert!(spec(true).is_ok());
    }

    #[test]
    fn server_ids_derive_from_ordinals() {
        let requested = of("{replicas: 4, observers: {replicas: 2}}").expect("it is valid");
        let ids = |ids: std::collections::BTreeSet<crate::base::ServerId>| -> Vec<i64> {
            ids.iter().map(|id| id.0).collect()
        };
        assert_eq!(ids(EffectiveState::unadapted(&requested).voter_ids()), [1, 2, 3]);
        assert_eq!(ids(EffectiveState::unadapted(&requested).observer_ids()), [4, 64, 65]);
        for (pool, ordinal) in [(Pool::Voters, 3), (Pool::Observers, 1)] {
            assert_eq!(requested.locate(requested.id(pool, ordinal)), Some((pool, ordinal)));
        }
        assert_eq!(requested.locate(crate::base::ServerId(200)), None);
    }

    #[test]
    fn invalid_metadata_and_ineffective_restrictions_are_rejected() {
        let large = format!("secrets: {{annotations: {{a: {}}}}}", "x".repeat(70_000));
        for (spec, field) in [
            ("storage: {labels: {a: b c}}", "spec.storage.labels"),
            ("storage: {annotations: {a/b/c: d}}", "spec.storage.annotations"),
            ("secrets: {labels: {Example.com/a: b}}", "spec.secrets.labels"),
            (&large, "spec.secrets.annotations"),
            (
                "{tls: {client: Disabled}, network: {external: {plaintext: false}}}",
                "spec.network.external.plaintext",
            ),
            (
                "network: {external: {mode: NodePort, loadBalancerSourceRanges: [192.0.2.0/24]}}",
                "spec.network.external.loadBalancerSourceRanges",
            ),
        ] {
            assert_eq!(of(spec).expect_err(field).field, field);
        }
        assert!(of("storage: {labels: {example.com/A_b: ''}, annotations: {a: b c}}").is_ok());
    }
}
