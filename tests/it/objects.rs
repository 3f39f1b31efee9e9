//! Runs every file of `tests/golden/render`: a spec, and the objects that the first plan creates for it.
//!
//! Invariants:
//! * a template's hash changes only on purpose, since a new hash restarts every existing ensemble.
//!
//! See also: updates of existing objects (`tests/golden/plan`).

use std::collections::BTreeMap;
use std::fs;

use quorate_operator::certificates::{CertificateStep, Certificates};
use quorate_operator::crd::{CoordinationEnsemble, EnsembleSpec, EnsembleStatus};
use quorate_operator::identity::GeneratedSecrets;
use quorate_operator::observed_state::{ApplicationIssues, ControlAnnotations, ObservedState, PlanState};
use quorate_operator::plan::{PlanAction, effective_state, plan};
use quorate_operator::secret::SecretContent;
use quorate_operator::validate::{Defaults, validate};
use quorate_server::config::{HostInputs, RawConfig, ServerMode, check};
use serde::Deserialize as _;
use serde_json::Value;

#[test]
fn rendered_objects_match_golden_files() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/render");
    let mut scripts = 0;
    for entry in fs::read_dir(folder).expect("the scripts are there") {
        let path = entry.expect("a folder can be read").path();
        let script = fs::read_to_string(&path).expect("a script can be read");
        let (spec, golden) = script.split_once("---\n").unwrap_or((&script, ""));

        let objects = render(spec);
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, format!("{spec}---\n{objects}")).expect("a script can be written");
        } else {
            assert!(
                golden == objects,
                "{} differs: run with UPDATE_GOLDENFILES=1 and review the changes",
                path.display()
            );
        }
        scripts += 1;
    }

    assert!(scripts >= 2, "scripts are missing");
}

/// Every member would log a warning.
#[test]
fn server_accepts_rendered_config() {
    let every_field = "{
        config: {tickTime: 1000, initLimit: 20, syncLimit: 8, minSessionTimeout: 3000, maxSessionTimeout: 90000,
            maxClientConnections: 0, maxTotalConnections: 500, snapshotEveryTransactions: 5000, snapshotRetainCount: 5,
            purgeInterval: 0h, fourLetterWords: ['*'], additional: {globalOutstandingLimit: '2000'}},
        logging: {level: debug, format: text}, storage: {dataLog: {size: 1Gi}}, tenants: {enabled: true},
        network: {ports: {client: 2182, admin: 8081, metrics: 7001}}}";

    for spec in ["{}", "{replicas: 1}", "{replicas: 5, observers: {replicas: 2}}", every_field] {
        let objects = render(spec);
        let objects =
            serde_yaml::Deserializer::from_str(&objects).map(|one| Value::deserialize(one).unwrap());
        let map = objects.into_iter().find(|object| object["kind"] == "ConfigMap").expect("there is one");
        let files = map["data"].as_object().expect("it holds files");
        assert_eq!(files.len(), 1, "{spec}");
        for (name, text) in files {
            let raw = RawConfig::parse(name, text.as_str().expect("a text")).expect("lines of settings");
            let found =
                HostInputs { my_id: Some(("myid".to_owned(), "1\n".to_owned())), ..HostInputs::default() };
            let (config, warnings) = check(&raw, &found).expect("it is good");
            assert_eq!(warnings, Vec::<String>::new(), "{spec}");
            assert!(matches!(config.mode, ServerMode::Ensemble(_)), "{spec}");
        }
    }
}

fn render(spec: &str) -> String {
    let defaults = Defaults {
        // A fixed version, so that a release does not change the objects.
        version: "1.0.0".to_owned(),
        ..Defaults::of_image("quorate:1").expect("it has a tag")
    };

    let spec: EnsembleSpec = serde_yaml::from_str(spec).expect("a script begins with a spec");
    let mut resource = CoordinationEnsemble::new("main", spec);
    resource.metadata.namespace = Some("coord".to_owned());
    resource.metadata.uid = Some("0b7e6d7c-0000-4000-8000-000000000000".to_owned());
    let desired = validate(&resource, &defaults).expect("a script's spec is valid");

    let observed = ObservedState {
        lost_backup_volume: None,
        zones: Default::default(),
        objects: BTreeMap::new(),
        foreign: BTreeMap::new(),
        refusals: Vec::new(),
        identity: SecretContent::Missing,
        certificates: Certificates::default(),
        generated: GeneratedSecrets::new(&[1; 80], 0),
        sets: BTreeMap::new(),
        pods: Vec::new(),
        listed_pods: None,
        claims: Vec::new(),
        nodes: BTreeMap::new(),
        local_volumes: BTreeMap::new(),
        has_several_nodes: false,
        missing_classes: Vec::new(),
        unexpandable_pvcs: Vec::new(),
        reports: BTreeMap::new(),
        unreachable: BTreeMap::new(),
        default_limits: quorate_operator::render::DefaultLimits::default(),
        guests: Vec::new(),
        host_callers: Default::default(),
        kept_issuer: None,
        sidecars: Vec::new(),
        application: ApplicationIssues::default(),
        backup_runs: None,
        status: EnsembleStatus::default(),
        orders: ControlAnnotations::default(),
        memory: PlanState::default(),
    };

    let desired = effective_state(&desired, &observed);
    let objects = plan(&desired, &observed, 0).actions.into_iter().filter_map(|action| match action {
        PlanAction::Create(object) | PlanAction::Apply(object) => {
            Some(serde_yaml::to_string(&object.json).expect("an object is plain data"))
        }
        // Certificates are random.
        PlanAction::UpdateCertificates { step: CertificateStep::CreateCa, .. } => None,
        other => panic!("a first plan only makes objects: {other:?}"),
    });
    objects.collect::<Vec<_>>().join("---\n")
}
