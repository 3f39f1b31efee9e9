//! Finds out what the disks of an ensemble hold, by asking its members and reading its volumes.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::Api;

use crate::base::Zxid;
use crate::crd::{CoordinationEnsemble, MemberPool, MemberStatus};
use crate::observe::local_volume::{self, LocalVolume, OUT_OF_SERVICE, VolumeNodeState};
use crate::observe::member_report::MemberReport;
use crate::plugin::cluster::Cluster;
use crate::plugin::recover;

/// The members that have a disk, or may have one.
pub(super) struct Disks(Vec<(MemberStatus, Disk)>);

/// The name of a pod, and its volumes.
pub(super) type LostMember = (String, Vec<LocalVolume>);

/// What is known about the disk of one member.
enum Disk {
    Reported(Box<MemberReport>),
    /// Its volumes are lost with their node.
    Lost(Vec<LocalVolume>),
    /// Its PVC has no volume yet.
    Missing,
    /// Its server does not respond. `node` is set if its volume is on a node that is unreachable.
    Unknown {
        node: Option<String>,
    },
}

impl Disks {
    pub(super) async fn read(cluster: &Cluster, ensemble: &CoordinationEnsemble) -> anyhow::Result<Disks> {
        let status = ensemble.status.clone().unwrap_or_default();
        let (reports, _) = recover::reports(cluster, ensemble, &status).await;
        let mut disks = Vec::new();
        for member in status.members {
            let disk = match reports.iter().find(|(pod, _)| *pod == member.pod) {
                Some((_, report)) => Disk::Reported(Box::new(report.clone())),
                None if member.pool == MemberPool::Voters => Disk::of_silent(cluster, &member.pod).await?,
                None => continue,
            };
            disks.push((member, disk));
        }
        ensure!(!disks.is_empty(), "not restored: {} has no members", ensemble.name_any());
        Ok(Disks(disks))
    }

    /// Fails unless every disk is empty or lost. An observer may have the last copy, so it counts, too.
    pub(super) fn check_empty(&self) -> anyhow::Result<()> {
        let problem = |(member, disk): &(MemberStatus, Disk)| match disk {
            Disk::Reported(report) if report.last_zxid > Zxid::ZERO || report.leader.is_some() => {
                Some(format!("{} has data", member.pod))
            }
            Disk::Unknown { .. } => Some(format!("{} does not respond, and may have data", member.pod)),
            Disk::Reported(_) | Disk::Lost(_) | Disk::Missing => None,
        };
        let problems: Vec<String> = self.0.iter().filter_map(problem).collect();
        ensure!(
            problems.is_empty(),
            "not restored: not all disks are known to be empty: {}. To replace the data, add --replace-data. To restore \
             into a new ensemble, add --to NEW",
            problems.join(", ")
        );
        Ok(())
    }

    /// Fails unless a quorum of the voters runs, or can run on new volumes.
    pub(super) fn check_reachable(&self) -> anyhow::Result<()> {
        let silence = |(member, disk): &(MemberStatus, Disk)| match disk {
            Disk::Unknown { node: Some(node) } => Some(format!(
                "\n  {}: its node is unreachable; if that is lost for good, run `kubectl taint node {node} \
                 {OUT_OF_SERVICE}=nodeshutdown:NoExecute`",
                member.pod
            )),
            Disk::Unknown { node: None } if member.message.is_empty() => {
                Some(format!("\n  {}: no response", member.pod))
            }
            Disk::Unknown { node: None } => Some(format!("\n  {}: {}", member.pod, member.message)),
            Disk::Reported(_) | Disk::Lost(_) | Disk::Missing => None,
        };
        ensure!(
            self.is_quorum(|disk| !matches!(disk, Disk::Unknown { .. })),
            "not restored: a majority of the voters must run to receive the backup. Bring these back, or add --to NEW to \
             restore into a new ensemble:{}",
            String::from_iter(self.0.iter().filter_map(silence))
        );
        Ok(())
    }

    /// Returns whether a quorum of the voters responds.
    pub(super) fn has_quorum(&self) -> bool {
        self.is_quorum(|disk| matches!(disk, Disk::Reported(_)))
    }

    /// Returns the pods that respond and have a PVC, each with the incarnation of its disk.
    pub(super) fn running(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(member, disk)| match disk {
            Disk::Reported(report) if member.pool == MemberPool::Voters => {
                Some((&*member.pod, report.incarnation.as_deref()?))
            }
            Disk::Reported(_) | Disk::Lost(_) | Disk::Missing | Disk::Unknown { .. } => None,
        })
    }

    /// Returns the pods whose volumes are lost with their node: those to replace before the order, and those to replace after it.
    ///
    /// Once all voters run, they continue with the best disk that is left. So one stays away while a disk has data.
    pub(super) fn lost(&self) -> [Vec<LostMember>; 2] {
        let lost = |(member, disk): &(MemberStatus, Disk)| match disk {
            Disk::Lost(volumes) => Some((member.pod.clone(), volumes.clone())),
            Disk::Reported(_) | Disk::Missing | Disk::Unknown { .. } => None,
        };
        let mut first = Vec::from_iter(self.0.iter().filter_map(lost));
        let voters = self.0.iter().filter(|(member, _)| member.voting);
        let available = voters.clone().filter(|(_, disk)| !matches!(disk, Disk::Unknown { .. })).count();
        let can_wait = available > voters.count() / 2 + 1 && self.check_empty().is_err();
        let last = Vec::from_iter(first.pop_if(|_| can_wait));
        [first, last]
    }

    fn is_quorum(&self, counts: impl Fn(&Disk) -> bool) -> bool {
        let voters = self.0.iter().filter(|(member, _)| member.voting);
        voters.clone().filter(|(_, disk)| counts(disk)).count() > voters.count() / 2
    }
}

impl Disk {
    async fn of_silent(cluster: &Cluster, pod: &str) -> anyhow::Result<Disk> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(cluster.client.clone(), &cluster.namespace);
        let claim = claims.get_opt(&format!("data-{pod}")).await.context("cannot read the PVCs")?;
        if claim.and_then(|claim| claim.spec?.volume_name).is_none() {
            return Ok(Disk::Missing);
        }

        // Without the right to read nodes, no volume is known to be lost.
        let mut volumes =
            local_volume::of_member(&cluster.client, &cluster.namespace, pod).await.unwrap_or_default();
        let unreachable = volumes.iter().find(|volume| volume.node_state == VolumeNodeState::Unreachable);
        let node = unreachable.map(|volume| volume.node.clone());
        volumes.retain(|volume| volume.node_state == VolumeNodeState::Gone);
        Ok(if volumes.is_empty() { Disk::Unknown { node } } else { Disk::Lost(volumes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::member_report::tests::SAMPLE;

    /// Returns three voters, whose disks are empty, have data, are lost, missing, on an unreachable node or unknown.
    fn disks(letters: &str) -> Disks {
        let report = MemberReport::parse(SAMPLE.as_bytes()).unwrap();
        let disk = |letter| match letter {
            'e' => Disk::Reported(Box::new(MemberReport {
                last_zxid: Zxid::ZERO,
                leader: None,
                ..report.clone()
            })),
            'd' => {
                Disk::Reported(Box::new(MemberReport { last_zxid: Zxid(1), leader: None, ..report.clone() }))
            }
            'l' => Disk::Lost(Vec::new()),
            'm' => Disk::Missing,
            'n' => Disk::Unknown { node: Some("b".to_owned()) },
            _ => Disk::Unknown { node: None },
        };
        let member = MemberStatus { voting: true, ..MemberStatus::default() };
        Disks(letters.chars().map(|letter| (member.clone(), disk(letter))).collect())
    }

    #[test]
    fn silent_disk_counts_neither_as_empty_nor_towards_the_quorum() {
        for (letters, is_empty, is_reachable, has_quorum) in [
            ("eee", true, true, true),
            ("elm", true, true, false),
            ("eed", false, true, true),
            ("eeu", false, true, true),
            ("duu", false, false, false),
        ] {
            let disks = disks(letters);
            let found = (disks.check_empty().is_ok(), disks.check_reachable().is_ok(), disks.has_quorum());
            assert_eq!(found, (is_empty, is_reachable, has_quorum), "{letters}");
        }
    }

    #[test]
    fn one_lost_voter_stays_away_while_another_disk_has_data() {
        for (letters, counts) in [("dll", [1, 1]), ("ell", [2, 0]), ("ull", [2, 0])] {
            assert_eq!(disks(letters).lost().map(|members| members.len()), counts, "{letters}");
        }
    }

    #[test]
    fn only_an_unreachable_node_gets_the_advice_to_taint_it() {
        let error = |letters| disks(letters).check_reachable().unwrap_err().to_string();
        assert!(error("dnu").contains("taint node b ") && !error("duu").contains("taint"));
    }
}
