//! Keeps a server within the `sizeLimit` of its ephemeral volumes, beyond which the kubelet evicts the pod.
//!
//! Invariants:
//! * the settings are arguments, since voters and observers share one file, and the hash of a template lacks them.

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::pod::{DATA, DATA_LOG, SERVER};
use crate::base::settings::keys;
use crate::desired_state::EffectiveState;
use crate::quantity;

/// Adds the settings for the template's ephemeral volumes to the arguments of its server.
pub(super) fn add_arguments(template: &mut PodTemplateSpec, desired: &EffectiveState) {
    let Some(spec) = &mut template.spec else { return };
    let Some(server) = spec.containers.iter_mut().find(|container| container.name == SERVER) else { return };
    let limit_kib = |name: &str| {
        let volume = spec.volumes.iter().flatten().find(|volume| volume.name == name)?;
        let size = quantity::parse(&volume.empty_dir.as_ref()?.size_limit.as_ref()?.0)?;
        Some(u64::try_from(size / quantity::ONE).ok()? >> 10).filter(|kib| *kib > 0)
    };
    let limits = [(keys::DATA_DIR_LIMIT_IN_KB, DATA), (keys::DATA_LOG_DIR_LIMIT_IN_KB, DATA_LOG)];
    let limits = limits.into_iter().filter_map(|(key, name)| Some((key, limit_kib(name)?)));
    let limits = limits.filter(|(key, _)| !desired.spec.config.additional.contains_key(key.name));
    server.args.get_or_insert_default().extend(limits.map(|(key, kib)| format!("{key}={kib}")));
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use crate::crd::CoordinationEnsemble;
    use crate::desired_state::{EffectiveState, Pool};
    use crate::render::{TEMPLATE_HASH, template};
    use crate::validate::{Defaults, validate};

    /// `tests/system/soak/test_ephemeral.py` runs servers with these arguments. If a hash changes, an upgrade of the operator
    /// restarts members.
    #[test]
    fn arguments_for_ephemeral_volumes_match_the_golden_file() {
        let (data, log) = ("data: {size: 128Mi}", "dataLog: {size: 96Mi}");
        let ephemeral = "data: {size: 128Mi, type: Ephemeral}";
        let ephemeral_log = "dataLog: {size: 96Mi, type: Ephemeral}";
        let cases = [
            ("persistent", Pool::Voters, data, ""),
            ("voter", Pool::Voters, ephemeral, ""),
            ("only-log", Pool::Voters, ephemeral_log, ""),
            ("observer", Pool::Observers, data, ""),
            ("observer-with-log", Pool::Observers, &format!("{data}, {log}"), ""),
        ];

        let defaults =
            Defaults { version: "0.4.0".to_owned(), ..Defaults::of_image("quorate:0.4.0").unwrap() };
        let mut mint = goldenfile::Mint::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/system/soak"));
        let mut file = mint.new_goldenfile("ephemeral_arguments.txt").unwrap();
        for (name, pool, volumes, more) in cases {
            let spec = format!("{{storage: {{allowEphemeralVoters: true, {volumes}}}, {more}}}");
            let resource = CoordinationEnsemble::new("main", serde_yaml::from_str(&spec).unwrap());
            let template =
                template(&EffectiveState::unadapted(&validate(&resource, &defaults).unwrap()), pool);

            let hash = crate::plan::annotation(&template, TEMPLATE_HASH);
            let arguments = template.spec.unwrap().containers.remove(0).args.unwrap();
            let added: String = arguments[4..].iter().flat_map(|argument| [" ", argument]).collect();
            writeln!(file, "{name} {hash}{added}").unwrap();
        }
    }
}
