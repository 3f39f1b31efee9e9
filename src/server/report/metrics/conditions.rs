//! The conditions and the shared settings, for Prometheus only: `mntr` has no labels.

use std::collections::BTreeMap;

use quorate_api::condition::Condition;

use super::{Metric, MetricKind, Value, format, signed};

/// Returns a series for each code and peer, at its highest level.
pub fn to_prometheus(conditions: &[Condition]) -> String {
    let mut levels = BTreeMap::new();
    for Condition { code, peer, level, .. } in conditions {
        let highest = levels.entry((code, peer)).or_insert(level);
        *highest = level.max(highest);
    }

    let mut text = "# HELP quorate_condition quorate_condition\n# TYPE quorate_condition gauge\n".to_owned();
    for ((code, peer), level) in levels {
        let peer = peer.map(|peer| format!(",peer=\"{peer}\"")).unwrap_or_default();
        text += &format!("quorate_condition{{code=\"{code}\",level=\"{}\"{peer}}} 1\n", level.name());
    }
    text
}

pub fn settings_to_prometheus(settings: BTreeMap<String, u64>) -> String {
    let values = settings.into_iter().map(|(key, value)| (key, Value::Whole(signed(value))));
    format::to_prometheus(&[Metric::of_keys("quorate_shared_setting", MetricKind::Gauge, values)])
}

#[cfg(test)]
mod tests {
    use quorate_api::condition::ConditionCode;
    use quorate_base::ServerId;

    use super::*;

    #[test]
    fn conditions_with_the_same_labels_share_a_series() {
        let condition = |code, cause| Condition::new(code, cause, "");
        let text = to_prometheus(&[
            condition(ConditionCode::PeerUnreachable, "").about(ServerId(3)),
            condition(ConditionCode::NodeNearLimit, "/a"),
            condition(ConditionCode::NodeNearLimit, "/b"),
        ]);
        let series = [
            r#"quorate_condition{code="PeerUnreachable",level="Warning",peer="3"} 1"#,
            r#"quorate_condition{code="NodeNearLimit",level="Warning"} 1"#,
        ];
        assert_eq!(text.lines().skip(2).collect::<Vec<_>>(), series);
    }
}
