//! Keeps a server within the `sizeLimit` of its ephemeral volumes, beyond which the kubelet evicts the pod.
//!
//! Invariants:
//! * the settings are arguments, since voters and observers share one file, and the hash of a template lacks them;
//! * a server gets only keys that its version knows.

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::pod::{DATA, DATA_LOG, SERVER};
use crate::base::settings::{Key, keys};
use crate::desired_state::DesiredState;
use crate::plan::is_at_least;
use crate::quantity;

/// The first version whose servers accept limits for their directories.
const FIRST_WITH_DIR_LIMITS: (u32, u32) = (0, 4);
/// The first version whose servers accept all keys of [`frequent_purges`].
const FIRST_WITH_HISTORY: (u32, u32) = (0, 2);
/// The retained logs and the current one take a quarter of the volume. With four snapshots of a tenth, that leaves a third for
/// the writes between two purges.
const LOGS_PART: u64 = 4;
/// Each purge reads the snapshots back, so a larger volume gets fewer: the interval has a second for each 100 MiB.
const KIB_PER_PURGE_SECOND: u64 = 100 << 10;

/// Adds the settings for the template's ephemeral volumes to the arguments of its server.
pub(super) fn add_arguments(template: &mut PodTemplateSpec, desired: &DesiredState) {
    let Some(spec) = &mut template.spec else { return };
    let Some(server) = spec.containers.iter_mut().find(|container| container.name == SERVER) else { return };
    let limit_kib = |name: &str| {
        let volume = spec.volumes.iter().flatten().find(|volume| volume.name == name)?;
        let size = quantity::parse(&volume.empty_dir.as_ref()?.size_limit.as_ref()?.0)?;
        Some(u64::try_from(size / quantity::ONE).ok()? >> 10).filter(|kib| *kib > 0)
    };
    let limits = [(keys::DATA_DIR_LIMIT_IN_KB, DATA), (keys::DATA_LOG_DIR_LIMIT_IN_KB, DATA_LOG)];
    let limits = limits.into_iter().filter_map(|(key, name)| Some((key, limit_kib(name)?)));
    let Some(smallest_kib) = limits.clone().map(|(_, kib)| kib).min() else { return };

    // With purging off, the snapshots on a PVC stay, even if the log beside them is ephemeral.
    let may_purge = limit_kib(DATA).is_some() || desired.spec.config.purge_interval.as_deref() != Some("0h");
    let image = server.image.as_deref().unwrap_or_default();
    let settings = if is_at_least(&desired.version, image, FIRST_WITH_DIR_LIMITS) {
        limits.map(|(key, kib)| (key, kib.to_string())).collect()
    } else if may_purge && is_at_least(&desired.version, image, FIRST_WITH_HISTORY) {
        // Snapshots on a PVC take no ephemeral space, so their number stays as the spec has it.
        let on_pvc = desired.spec.config.snapshot_retain_count.filter(|_| limit_kib(DATA).is_none());
        let snapshots = on_pvc.and_then(|count| u64::try_from(count).ok());
        frequent_purges(smallest_kib, snapshots.unwrap_or(keys::AUTOPURGE_SNAP_RETAIN_COUNT.default_value()))
    } else {
        Vec::new()
    };

    let is_open = |key: &Key| !desired.spec.config.additional.contains_key(key.name);
    let settings = settings.into_iter().filter(|(key, _)| is_open(key));
    server.args.get_or_insert_default().extend(settings.map(|(key, value)| format!("{key}={value}")));
}

/// Returns the settings for a server that cannot know the size of its volume. Nothing slows its log, so a burst of writes can
/// still outrun the purges.
fn frequent_purges(volume_kib: u64, snapshots: u64) -> Vec<(&'static Key, String)> {
    let log_kib =
        volume_kib.div_ceil(LOGS_PART * (snapshots + 1)).min(keys::SNAP_SIZE_LIMIT_IN_KB.default_value());
    let history_mib = (log_kib >> 10).min(keys::HISTORY_SIZE_IN_MB.default_value());
    let seconds = (volume_kib / KIB_PER_PURGE_SECOND).clamp(1, 3_600);
    vec![
        (keys::SNAP_SIZE_LIMIT_IN_KB, log_kib.to_string()),
        (keys::AUTOPURGE_PURGE_INTERVAL, format!("{seconds}s")),
        (keys::AUTOPURGE_SNAP_RETAIN_COUNT, snapshots.to_string()),
        (keys::HISTORY_SIZE_IN_MB, history_mib.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use crate::crd::CoordinationEnsemble;
    use crate::desired_state::Pool;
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
            ("0.3", Pool::Observers, data, "version: 0.3.0"),
            ("0.3-by-tag", Pool::Observers, data, "image: {tag: 0.3.0}"),
            ("0.3-unpurged-pvc", Pool::Voters, ephemeral_log, "version: 0.3.0, config: {purgeInterval: 0h}"),
            ("0.3-pvc", Pool::Voters, ephemeral_log, "version: 0.3.0, config: {snapshotRetainCount: 7}"),
            ("0.2", Pool::Observers, data, "version: 0.2.0"),
        ];

        let defaults =
            Defaults { version: "0.4.0".to_owned(), ..Defaults::of_image("quorate:0.4.0").unwrap() };
        let mut mint = goldenfile::Mint::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/system/soak"));
        let mut file = mint.new_goldenfile("ephemeral_arguments.txt").unwrap();
        for (name, pool, volumes, more) in cases {
            let spec = format!("{{storage: {{allowEphemeralVoters: true, {volumes}}}, {more}}}");
            let resource = CoordinationEnsemble::new("main", serde_yaml::from_str(&spec).unwrap());
            let template = template(&validate(&resource, &defaults).unwrap(), pool);

            let hash = crate::plan::annotation(&template, TEMPLATE_HASH);
            let arguments = template.spec.unwrap().containers.remove(0).args.unwrap();
            let added: String = arguments[4..].iter().flat_map(|argument| [" ", argument]).collect();
            writeln!(file, "{name} {hash}{added}").unwrap();
        }
    }
}
