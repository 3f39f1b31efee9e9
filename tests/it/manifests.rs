//! Checks of the operator's chart and of the sample manifests that need no Helm.
//!
//! `manifests/render --check` compares the plain manifests with the chart, and `tests/e2e` installs both on a cluster.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_operator::crd::CoordinationEnsemble;
use quorate_operator::validate::{Defaults, validate};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn chart_has_the_current_crd() {
    for (name, crd) in quorate_operator::crd::files() {
        assert!(quorate_operator::crds().contains(&crd), "`quorate crds` lacks {name}");
        let path = root().join("charts/quorate/crds").join(name);
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, &crd).expect("the chart is writable");
        }
        assert!(
            read(&path) == crd,
            "{} is out of date: run the tests with UPDATE_GOLDENFILES=1",
            path.display()
        );
    }
}

/// Helm also passes the field that enables a dependency to the dependency itself.
#[test]
fn values_schema_accepts_the_fields_of_a_parent_chart() {
    let schema = read(&root().join("charts/quorate/values.schema.json"));
    let schema: serde_json::Value = serde_json::from_str(&schema).expect("the schema is JSON");
    assert_eq!(schema["additionalProperties"], false);
    for (field, kind) in [("enabled", "boolean"), ("global", "object")] {
        assert_eq!(schema["properties"][field]["type"], kind, "{field}");
    }
}

#[test]
fn sample_ensembles_pass_validation() {
    let defaults = Defaults::of_image("quorate:0.7.0").expect("it has a tag");
    let mut samples = 0;
    for entry in fs::read_dir(root().join("manifests")).expect("manifests/ is there") {
        let path = entry.expect("a directory can be read").path();
        let is_yaml = path.extension().is_some_and(|extension| extension == "yaml");
        let has_no_ensemble = [
            "quorate-operator.yaml",
            "kustomization.yaml",
            "kustomize-images.yaml",
            "compose.yaml",
            "application-with-members.yaml",
        ];
        if !is_yaml || has_no_ensemble.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        // The ensemble is the first object of its file.
        let text = read(&path);
        let first = text.split("\n---\n").next().unwrap_or_default();
        let sample: CoordinationEnsemble =
            serde_yaml::from_str(first).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        validate(&sample, &defaults).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        samples += 1;
    }
    assert!(samples >= 3, "samples are missing");
}
