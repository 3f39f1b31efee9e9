//! Checks that the alerts and the dashboard fit the codes of the conditions and the manual. `promtool` tests when they fire.

use quorate_api::condition::ConditionCode;
use serde_yaml::Value;

use super::{Page, source};

fn entries<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value[key].as_sequence().into_iter().flatten()
}

fn chart_file(name: &str) -> Value {
    serde_yaml::from_str(&source(&format!("charts/quorate/files/{name}"))).unwrap()
}

#[test]
fn every_alert_links_to_a_heading_of_the_manual() {
    let file = chart_file("alerts.yaml");
    let rules = entries(&file, "groups").flat_map(|group| entries(group, "rules"));
    let mut broken = Vec::new();
    for alert in rules.filter(|rule| rule["alert"].is_string()) {
        let link = alert["annotations"]["runbook"].as_str().unwrap_or_else(|| panic!("{alert:?}"));
        let (page, heading) = link.split_once('#').unwrap();
        let headings = match heading {
            "{{ $labels.code | toLower }}" => {
                ConditionCode::ALL.iter().map(|it| it.name().to_lowercase()).collect()
            }
            _ => vec![heading.to_owned()],
        };
        let anchors = Page::read(page).anchors();
        broken.extend(headings.iter().filter(|it| !anchors.contains(*it)).map(|it| format!("{page}#{it}")));
    }
    assert_eq!(broken, Vec::<String>::new());
}

#[test]
fn rule_groups_fit_into_mimir_and_only_the_first_records() {
    // The default of `ruler.max-rules-per-rule-group`.
    const RULES_MAX: usize = 20;
    for (index, group) in entries(&chart_file("alerts.yaml"), "groups").enumerate() {
        let (name, count) = (&group["name"], entries(group, "rules").count());
        assert!((1..=RULES_MAX).contains(&count), "{name:?} has {count} rules");
        assert_eq!(entries(group, "rules").any(|rule| rule["record"].is_string()), index == 0, "{name:?}");
    }
}

#[test]
fn alerts_and_dashboard_select_only_codes_that_exist() {
    let text = source("charts/quorate/files/alerts.yaml") + &source("charts/quorate/files/dashboard.json");
    let text = text.replace("\\\"", "\"");
    let matchers = ["code=\"", "code!=\"", "code=~\"", "code!~\""].into_iter();
    let selectors = matchers.flat_map(|matcher| text.split(matcher).skip(1));
    let mut codes: Vec<&str> =
        selectors.flat_map(|rest| rest.split('"').next().unwrap().split('|')).collect();
    assert!(codes.len() > 20, "{codes:?}");

    codes.retain(|name| !ConditionCode::ALL.iter().any(|code| code.name() == *name));
    assert_eq!(codes, Vec::<&str>::new());
}

#[test]
fn dashboard_selects_by_the_members_metrics_and_its_tiles_show_the_present() {
    let dashboard = chart_file("dashboard.json");
    for selector in entries(&dashboard["templating"], "list").filter(|it| it["type"] == "query") {
        let query = selector["query"]["query"].as_str().unwrap();
        assert!(query.starts_with("label_values(quorate_unsent_bytes"), "{query}");
    }

    let tiles = entries(&dashboard, "panels").filter(|panel| panel["type"] == "stat");
    let queries: Vec<&Value> = tiles.flat_map(|tile| entries(tile, "targets")).collect();
    assert!(queries.len() > 5 && queries.iter().all(|query| query["instant"] == true), "{queries:?}");
}
