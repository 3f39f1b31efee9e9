//! The advice about voters that cannot be reached. It is wrong if one of them runs, which the election cannot know.

use quorate_base::ServerId;

/// For a member that merely lacks a quorum.
pub const START_OR_RECOVER: &str = "Start the missing voters, or check their election ports. If their disks are lost for \
    good, see `quorate recover`";
/// For too few complete disks, of which one has data.
pub const RECOVER: &str = "If it is permanently lost, see `quorate recover`";
/// For disks without any data.
pub const START_OR_RESTORE: &str = "Start it, or restore a backup if its data is lost. Only if the ensemble is new, a \
    majority can begin alone: restart its members with db.autocreate=true (in a container, \
    ZOO_CFG_EXTRA=db.autocreate=true), and remove that once they serve";
/// For disks with different lineages.
pub const CHOOSE_LINEAGE: &str = "If they are lost, stop the members, move version-2 aside on those whose data you do not \
    want, and run `quorate recover` on another one, with its zoo.cfg or --container";

/// Returns the advice that applies instead, given the unreachable voters that are known to run; `None` without any.
pub fn keep_data(cut_off: &[ServerId]) -> Option<String> {
    (!cut_off.is_empty()).then(|| {
        format!(
            "Keep all data: the client port of {} replies. Check where the election and quorum ports listen \
             (quorumListenOnAllIPs=true), the firewall, and the logs",
            super::names(cut_off.iter().copied())
        )
    })
}
