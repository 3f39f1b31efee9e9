//! Reads the values that are tried for each field of the spec, and checks that no field lacks them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Situation;

const FIELDS: &str = include_str!("../../../../../tests/golden/changes.yaml");
const MANUAL: &str = include_str!("../../../../../docs/reference/ensemble-rules.md");
/// The fields with a type of Kubernetes that has properties. Each counts as one.
const EMBEDDED: [&str; 4] = ["resources", "pod.affinity", "pod.overrides", "backup.podOverrides"];

/// An entry of the file, whose first lines describe the keys.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Field {
    #[serde(skip)]
    pub(super) path: String,
    pub(super) values: Vec<Value>,
    pub(super) with: Map<String, Value>,
    pub(super) may_wait: Vec<Situation>,
    pub(super) in_ci: Vec<Situation>,
    at: Option<String>,
    only_upwards: bool,
    exception: Option<String>,
}

pub(super) fn read() -> Vec<Field> {
    let mut file: serde_yaml::Value = serde_yaml::from_str(FIELDS).expect("the file is YAML");
    file.apply_merge().expect("its anchors are maps");
    let fields: BTreeMap<String, Field> = serde_yaml::from_value(file).expect("its keys are known");
    fields.into_iter().map(|(path, field)| Field { path, ..field }).collect()
}

impl Field {
    /// Returns the path that gets the values.
    pub(super) fn place(&self) -> &str {
        self.at.as_ref().unwrap_or(&self.path)
    }

    /// Returns the indexes of the values before and after each change.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        let indexes = 0..self.values.len();
        let all = indexes.clone().flat_map(move |a| indexes.clone().map(move |b| (a, b)));
        all.filter(|(a, b)| a < b || a > b && !self.only_upwards)
    }

    /// Returns whether the field has values, and a meaning in this situation that the API server accepts.
    pub(super) fn can_change_in(&self, situation: Situation) -> bool {
        let is_below = |prefixes: &[&str]| prefixes.iter().any(|prefix| self.path.starts_with(prefix));
        let is_excluded = match situation {
            Situation::Standbys => false,
            _ if is_below(&["bootstrap."]) => true,
            Situation::Application => is_below(&["pod.", "observers.", "network.policy."]),
            // The situation itself is a value of `replicas`.
            Situation::Hibernation | Situation::OneVoter => {
                is_below(&["replicas", "membership.evenReplicas"])
            }
            Situation::ThreeVoters | Situation::BeforeFirstLeader => false,
        };
        !self.values.is_empty() && !is_excluded
    }

    pub(super) fn is_named_in(&self, message: &str) -> bool {
        let name = self.path.rsplit('.').next().expect("a path has a name");
        let group = self.path.rsplit_once('.').map(|(group, _)| group).filter(|group| group.contains('.'));
        message.contains(name) || group.is_some_and(|group| message.contains(group))
    }

    /// Returns whether the manual's table of changes promises restarts; `None` if it refers to another page.
    pub(super) fn restarts_by_manual(&self) -> Option<bool> {
        let table = MANUAL.split_once("| A change | Fields |").expect("the manual has the table").1;
        let rows = table.lines().skip(2).map_while(|row| row.strip_prefix("| ")?.split_once(" | "));
        let entries = rows
            .flat_map(|(effect, fields)| fields.split('`').skip(1).step_by(2).map(move |it| (it, effect)));
        let covers = |(field, _): &(&str, &str)| format!("{}.", self.path).starts_with(&format!("{field}."));
        let (_, effect) =
            entries.filter(covers).max_by_key(|(field, _)| field.len()).expect("it has every field");
        (!effect.contains("](")).then(|| effect.starts_with("restarts"))
    }
}

fn add_leaves(schema: &Value, path: &str, leaves: &mut BTreeSet<String>) {
    match schema["properties"].as_object().filter(|_| !EMBEDDED.contains(&path)) {
        Some(fields) => {
            for (name, field) in fields {
                add_leaves(field, format!("{path}.{name}").trim_start_matches('.'), leaves);
            }
        }
        None => drop(leaves.insert(path.to_owned())),
    }
}

#[test]
fn every_field_of_the_schema_has_values_or_an_exception() {
    let crd: Value = serde_yaml::from_str(&crate::crd::yaml()).unwrap();
    let mut leaves = BTreeSet::new();
    add_leaves(
        &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"],
        "",
        &mut leaves,
    );

    let fields = read();
    let listed: BTreeSet<String> = fields.iter().map(|field| field.path.clone()).collect();
    assert_eq!(
        json!(Vec::from_iter(leaves.symmetric_difference(&listed))),
        json!([]),
        "tests/golden/changes.yaml"
    );
    for field in fields {
        assert!(field.values.len() >= 2 || field.exception.is_some(), "{} needs two values", field.path);
    }
}
