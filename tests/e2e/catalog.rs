//! The list of all scenarios, with what each one shows, and the fixed set that runs for every commit.
//!
//! A scenario's name is also its namespace, and so a part of host names: keep it short. Scenarios start in the order of the
//! list, so the longest of a slice should come first.

use crate::scenarios::losses::OperatorNode;
use crate::scenarios::versions::LAST_RELEASE;
use crate::scenarios::{Concurrency, Requirement, Scenario};
use crate::scenarios::{
    access, apache, application, backups, cert_manager, charts, contexts, crashes, curator, disasters, drift,
    edits, faults, hardening, helm, images, injection, issuers, losses, manifests, monitoring,
    network_policy, operator_faults, outages, plugin, production_guides, quick_start, recovery, refusals,
    restores, rollouts, rules, secure_example, sidecars, sizes, slow_api, standbys, tenant_curator,
    tenant_moves, tenant_passwords, tenants, tls, velero, versions, volume_restores, volumes, webhooks,
    zones, zookeeper_chart, zookeeper_failures,
};

/// The scenarios that gate every commit, longest first. Together they must take less than ten minutes on two cores, need nothing
/// but the cluster, and pass reliably.
pub const FIXED_SET: &[&str] = &[
    "tls",
    "creation",
    "rolling-upgrade",
    "volume-backup",
    "wiped-disks",
    "scale-up",
    "validation",
    "leader-off",
];

/// Builds the slices from entries of the form `"name", Concurrency, needs [Requirement] => call;`. An entry's doc comment becomes
/// its description.
macro_rules! slices {
    (|$namespace:ident, $coverage:ident, $report:ident| $(slice {$(
        $(#[doc = $line:literal])+
        $name:literal, $concurrency:ident $(, needs [$($requirement:ident),+])? => $call:expr;
    )+})+) => {
        &[$(&[$(Scenario {
            name: $name,
            description: concat!($($line),+).trim_ascii(),
            concurrency: Concurrency::$concurrency,
            requirements: &[$($(Requirement::$requirement),+)?],
            body: |$namespace, $coverage, $report| Box::pin($call),
        }),+]),+]
    };
}

/// All scenarios, in slices that take about half an hour at most, so that one still fits into an hour on a loaded machine.
#[allow(unused_variables, reason = "not every scenario uses the coverage and the report")]
pub const SLICES: &[&[Scenario]] = slices! {
    |namespace, coverage, report|

    // Scaling, rollouts, volumes and edits of the spec.
    slice {
        /// Ensembles of 1, 3 and 5 members, and of 3 with `dataLog`, become Ready; then the operator changes no object for ten
        /// minutes, although the manifest is applied again.
        "creation", Unlimited => sizes::create(namespace, coverage, report);
        /// The README's ensemble loses no write and no session through scaling, a typo in its resources, the correction, a
        /// rollback to the last release and an upgrade.
        "readme-path", Limited, needs [LastRelease] => versions::readme_path(namespace, report);
        /// A rollout that needs an outage stalls until an administrator runs the command in the status.
        "accepted-outage", Unlimited => versions::accepted_outage(namespace);
        /// An ensemble of the last release that requires TLS and SASL is upgraded and rolled back.
        "secured-rollback", Limited, needs [LastRelease] => versions::secured_rollback(namespace);
        /// A pod that a quota refuses stalls the rollout, and a corrected spec reaches it.
        "refused-pods", Limited => versions::refused_pods(namespace, report);
        /// Growth beyond the memory limit is refused. Without that, members are OOM-killed; correcting `resources` is enough.
        "out-of-memory", Limited => faults::out_of_memory(namespace, report);
        /// A memory limit that is too low for the data restarts no member, and the one that the status names is rolled out.
        "lower-limit", Limited => faults::lower_limit(namespace);
        /// A rolling upgrade replaces the leader last, whichever ordinal it has, also with `dataLog`.
        "rolling-upgrade", Limited => rollouts::upgrade(namespace, coverage, report);
        /// Scaling from 3 to 5 members, also with `dataLog`, never commits a configuration with 4 voters.
        "scale-up", Limited => sizes::scale_up(namespace, coverage, report);
        /// Scaling from 5 to 3 members works although it removes the leader.
        "scale-down", Limited => sizes::scale_down_with_leader(namespace, report);
        /// Scaling from 3 to 1 and back to 3 members keeps the PVCs.
        "scale-to-one", Limited => sizes::scale_down_and_up(namespace, report);
        /// An ensemble recreated under its name has its data, if its identity Secret exists.
        "recreated", Limited => volumes::recreated(namespace);
        /// The rollout of an image that does not start stops after one pod; it is reverted, and a working image is rolled out.
        "bad-image", Limited => rollouts::broken_image(namespace, report);
        /// Settings that servers can change at runtime reach them without a restart.
        "live-settings", Limited => drift::live_settings(namespace, report);
        /// A member whose volume was wiped rejoins; after two are wiped, the third leads with its data, and the operator deletes
        /// no PVC.
        "wiped-disks", Limited => losses::wiped_disks(namespace, report);
        /// Every pod gets a new IP address; its peers reach it within 5 s.
        "new-addresses", Limited => outages::new_addresses(namespace, report);
        /// Volumes are expanded while clients write; a StorageClass that does not allow it is reported.
        "volume-growth", Limited => volumes::expanded(namespace, report);
        /// Members migrate to volumes of another StorageClass, one at a time, while clients write.
        "storage-class", Limited => volumes::migrated(namespace, report);
        /// Members with data get a separate log volume, one at a time, while clients write and another pod is deleted.
        "log-volume", Limited => volumes::separate_log(namespace, report);
        /// An ensemble with full volumes serves reads, and also writes once the volumes are expanded.
        "full-volumes", Limited => volumes::full_volumes(namespace, report);
        /// Members run under the `restricted` Pod Security Standard, and from an image with an arbitrary user id.
        "pod-security", Limited => faults::restricted(namespace, report);
        /// `kubectl diff` shows no difference, and the operator leaves other managers' fields alone.
        "no-drift", Limited => drift::no_drift(namespace);
        /// The API server rejects an invalid object for each validation rule, with the rule's message.
        "validation", Limited => rules::every_rule(namespace);
        /// After sixty random edits, the ensemble converges on the last valid spec.
        "random-edits", Limited => drift::random_edits(namespace, report);
        /// A hibernated ensemble resumes with 3 and with 5 members and loses no PVC, also with `whenScaled: Delete`.
        "hibernation", Limited => sizes::hibernate(namespace, report);
        /// A pool of observers is created, scaled, upgraded before the voters, loses a pod, and is removed.
        "observers", Limited => sizes::observers(namespace, report);
        /// A supervised rollout waits for approval before it replaces the leader and before it completes.
        "supervised", Limited => rollouts::supervised(namespace, report);
        /// A paused rollout replaces no pod; a paused resource is not changed at all.
        "paused", Limited => rollouts::paused(namespace, report);
        /// Clients keep their sessions and write again soon after the leader's process gets SIGKILL.
        "leader-killed", Limited => losses::leader_killed(namespace, report);
        /// The ensemble's names are taken: foreign objects stay unchanged, and the status names them.
        "foreign-objects", Limited => edits::foreign_objects(namespace);
        /// Unschedulable members start once the spec is corrected.
        "corrected-spread", Limited => edits::corrected_spread(namespace);
        /// `whenDeleted` is changed to `Retain` while the ensemble is hibernated: the PVC is kept.
        "corrected-retention", Limited => edits::corrected_retention(namespace);
        /// An ensemble of two voters does not block the drain of a node.
        "drained-pair", Limited => edits::drained_pair(namespace);
        /// Pods get the environment variables, volumes and containers that the spec adds.
        "pod-parts", Limited => edits::pod_parts(namespace);
        /// The status shows the API server's quota error; raising the quota is enough.
        "quota", Limited => edits::quota(namespace);
        /// The status names a majority of the voters that shares a node.
        "shared-node", Limited => faults::shared_node(namespace);
    }

    // The ZooKeeper chart, migrations, security, sidecars, backups and restores.
    slice {
        /// `helm upgrade` replaces Apache ZooKeeper in a release of Bitnami's layout, and `helm rollback` brings it back; then 5
        /// and 3 members.
        "zookeeper-chart-takeover", Limited, needs [ApacheImage] => zookeeper_chart::taken_over(namespace, report);
        /// In that takeover a wrong image reaches one pod, and any that is deleted meanwhile. The right image repairs both.
        "zookeeper-chart-deletion", Limited, needs [ApacheImage] => zookeeper_chart::deleted_in_takeover(namespace, report);
        /// `charts/zookeeper` scales to 1, 3, 5, 3, 1 and 3 members without an operator, in an umbrella chart and with TLS.
        "zookeeper-chart", Limited => zookeeper_chart::scaled(namespace, report);
        /// The membership of that chart matches its pods after refused and atomic upgrades, rollbacks and `kubectl scale`.
        "zookeeper-chart-rollback", Limited => zookeeper_failures::rolled_back(namespace, report);
        /// An ensemble of that chart continues with one of three disks, as its manual says; values that contradict its
        /// membership are refused.
        "zookeeper-chart-recovery", Limited => zookeeper_failures::recovered(namespace);
        /// Helm 4 and Helm 3 upgrade a release of that chart from the last version and roll it back, and restart no pod.
        "zookeeper-chart-upgrade", Limited, needs [Helm3, LastRelease] => helm::zookeeper_releases(namespace);
        /// That chart refuses an unknown layout, changed volumes and ZooKeeper's digest, and keeps the old chart's passwords,
        /// scripts and NetworkPolicy.
        "zookeeper-chart-refusals", Limited => zookeeper_failures::refused(namespace);
        /// kazoo clients with locks and watches migrate from Apache ZooKeeper in a chart, by promotion and by an exchange of
        /// members.
        "move-chart", Limited, needs [ApacheImage, Kazoo] => standbys::migrate(namespace, "chart", report);
        /// kazoo clients migrate from Apache ZooKeeper servers outside the cluster, and back to them.
        "move-outside", Limited, needs [Kazoo] => standbys::migrate(namespace, "outside", report);
        /// The source ensemble, in another namespace, stops without warning; its standbys serve after `--force`.
        "move-forced", Limited, needs [Kazoo] => standbys::migrate(namespace, "forced", report);
        /// Standbys that require TLS and SASL are promoted without flags; until then `bootstrap.follow` cannot be removed.
        "move-secured", Limited, needs [Kazoo] => standbys::migrate(namespace, "secured", report);
        /// TLS is enabled on every port and disabled again, while clients write.
        "tls", Limited => tls::enabled_and_disabled(namespace, report);
        /// Certificates are renewed every half minute; a CA rotation waits for a frozen member.
        "tls-renewal", Limited => tls::renewals(namespace, report);
        /// Clients get a new CA before the member switches to it; `caOverlap: 0s` ends the wait.
        "ca-overlap", Unlimited => tls::ca_overlap(namespace);
        /// cert-manager issues the certificate, renews it every half minute, and issues another after its Secret is deleted.
        "cert-manager", Limited, needs [CertManager] => cert_manager::renewals(namespace, report);
        /// Every member has an external address that passes the check of the certificate, and is removed with its pod.
        "external-access", Limited => access::external_addresses(namespace);
        /// Clients need a user name and a password; a new user, and labels of PVCs and Secrets, need no restart.
        "users", Limited => access::users(namespace);
        /// `manifests/ensemble-secure.yaml` works as it is, and refuses strangers and writes outside of the tenant's path, also
        /// after scaling, a rollout and the restore of a backup with an open root.
        "secure-example", Limited => secure_example::as_printed(namespace, report);
        /// The commands of the guides create the secure example, connect an application, back up, restore and undo.
        "production-guides", Limited => production_guides::as_printed(namespace, report);
        /// The secure example loses all disks, has its data replaced, gets it back, and is restored under another name. A lock
        /// never has two holders.
        "disasters", Limited => disasters::restores(namespace, report);
        /// A tenant in another namespace writes with its Secret alone, also after the leader is killed. Its deletion revokes
        /// the login, and keeps or deletes the data as specified.
        "tenants", Limited, needs [Keytool] => tenants::lifecycle(namespace, report);
        /// An application with Curator's defaults, a tenant's Secret and the manual's options for TLS keeps its session through
        /// two rollouts, on an ensemble that requires TLS and on one with both ports.
        "tenant-curator", Limited, needs [CuratorImage] => tenant_curator::two_rollouts(namespace, report);
        /// A tenant keeps its login when another namespace is admitted and when its ensemble is recreated, moves to a restored
        /// ensemble without a loss in the old one, and reports its quota. A move never gives a lock two holders.
        "tenant-moves", Limited => tenant_moves::to_restored(namespace, report);
        /// Sidecars serve a Job and a Deployment on loopback and end with their pods; the membership does not change.
        "sidecars", Limited => sidecars::injected(namespace, report);
        /// An ensemble that requires TLS and a Deployment with sidecars start from one manifest, in either order.
        "applied-together", Limited => injection::applied_together(namespace, report);
        /// A refused version reaches neither sidecars nor backups.
        "refused-version", Limited, needs [LastRelease] => injection::refused_version(namespace, LAST_RELEASE);
        /// A killed sidecar restarts without its application; pods that start while the ensemble is hibernated are served later.
        "sidecar-faults", Limited => sidecars::faults(namespace, report);
        /// Behind a sidecar, an application with Curator's defaults holds a latch and writes through a rolling upgrade, scaling
        /// to 5 and 3 members, and drained nodes, without a suspension or an error.
        "sidecar-latch", Exclusive, needs [CuratorImage] => curator::latch(namespace, report);
        /// The same for a tenant in another namespace, of an ensemble that requires TLS and SASL.
        "tenant-sidecar", Exclusive, needs [CuratorImage] => curator::tenant_latch(namespace, report);
        /// A tenant's password is rotated at the kubelet's default sync period. An application behind a sidecar notices nothing,
        /// and a direct client holds the finish back until its restart.
        "tenant-password", Exclusive, needs [CuratorImage] => tenant_passwords::rotation(namespace, report);
        /// Fifty pods with sidecars start at once and terminate; reads on loopback are compared with reads through the Service.
        "sidecars-many", Exclusive => sidecars::mass_start(namespace, report);
        /// An application's StatefulSet with a member in each pod starts, is rolled out again, and loses no data.
        "members-inside", Limited => sidecars::members_inside(namespace, report);
        /// The operator manages members in an application's StatefulSet through a rollout, scaling to 5, 3, 0 and 3, a deleted
        /// pod, a wiped volume and a broken release.
        "members-managed", Limited => application::members(namespace, report);
        /// Members in an application's pods get a backup.
        "members-backup", Limited, needs [SeaweedFs] => application::backup(namespace);
        /// The identity Secret is deleted, and recreated with the ensemble id from the volumes.
        "identity-deleted", Limited => restores::identity_deleted(namespace, report);
        /// Volumes are restored in another namespace; no member starts until the copy is confirmed and has its own identity.
        "copy", Limited => restores::copy(namespace);
        /// Volumes are restored in another namespace without Secrets or status; they serve after the command that the status
        /// gives.
        "no-secret", Limited => restores::without_secret(namespace, report);
        /// The manual's steps for Velero restore one backup of a secured ensemble twice. Each time, zxids are higher than before,
        /// a stopped application gets its lock again, and a client with a later session learns that it has expired.
        "velero", Limited => velero::restored_twice(namespace, report);
        /// An ensemble is deleted with its data; a new one is restored from its backup in S3, and expires the old clients'
        /// sessions.
        "s3-restore", Limited, needs [SeaweedFs] => backups::restore_from_s3(namespace, report);
        /// A backup to a volume is restored into a new ensemble, which has every acknowledged write.
        "volume-backup", Limited => volume_restores::of_backup(namespace, report);
        /// The volume of an Apache ZooKeeper chart is restored into an ensemble, and is not modified.
        "apache-volume", Limited, needs [ApacheImage] => volume_restores::of_apache(namespace, report);
        /// A condition names a backup that is truncated, from another product or too large, and a path with two servers' data; a
        /// good backup is restored.
        "bad-backups", Limited => volume_restores::bad_input(namespace, report);
        /// Scheduled and manual backups reach S3 and a volume; a failed one is reported.
        "backups", Limited, needs [SeaweedFs] => backups::scheduled(namespace, report);
        /// An ensemble that comes back empty keeps the backups of its predecessor, and names the command that restores one.
        "foreign-backups", Limited, needs [SeaweedFs] => manifests::foreign_backups(namespace);
        /// One manifest begins empty on the first day, and restores its backup after each loss of everything.
        "one-manifest", Limited, needs [SeaweedFs] => manifests::first_day_and_disaster(namespace, report);
        /// A Job without its Secret is named within a minute, and replaced after the spec is corrected.
        "backup-job", Limited, needs [SeaweedFs] => manifests::stuck_job(namespace, report);
        /// Passwords and CA survive the deletion of the resource, and a restore after all disks were lost.
        "all-disks-lost", Limited, needs [SeaweedFs] => manifests::all_disks_lost(namespace, report);
        /// Every command of `kubectl quorate` works.
        "plugin", Limited => plugin::every_command(namespace);
        /// The tools reach a secured ensemble by a context, and a lock outlasts a rollout.
        "contexts", Limited => contexts::commands_and_lock(namespace);
    }

    // Changes of TLS and of issuers, refused changes, and changes of standbys.
    slice {
        /// An ensemble without TLS and with a sidecar is hardened field by field, and goes back. Whenever it is Ready, its ports,
        /// its links and the clients that get in are as the spec says, and every pod can restart.
        "hardening", Limited, needs [Tcpdump] => hardening::there_and_back(namespace, report);
        /// The manual's steps move an ensemble to cert-manager, to another of its issuers, and back to the operator's CA, while
        /// clients write with TLS.
        "cert-manager-moves", Limited, needs [CertManager] => cert_manager::moves(namespace, report);
        /// The manual's steps move an ensemble to a Secret from another CA, while clients write with TLS. Hibernated, it returns
        /// to the operator's CA without any step.
        "another-ca", Limited => issuers::another_ca(namespace, report);
        /// A wrong cluster domain is corrected before the first leader. Later, another domain, an invalid setting and an
        /// untrusted issuer are refused, and harm neither clients nor a pod that restarts.
        "refused-changes", Limited => refusals::refused_changes(namespace, report);
        /// A corrected source reaches standbys without data, and a corrected domain and a new `tickTime` reach those with
        /// data, one at a time.
        "standby-changes", Limited => standbys::changes(namespace, report);
    }

    // Installation of the operator, and faults of the operator and of the API server.
    slice {
        /// The chart is uninstalled and ensembles keep running; an operator for one namespace and the plain manifests take over.
        "installation", Exclusive => charts::install(namespace, report);
        /// One image with a digest in an overlay of Kustomize reaches the operator, members, backups and sidecars.
        "kustomize", Exclusive, needs [LastRelease] => images::kustomized(namespace, report, LAST_RELEASE);
        /// Helm 4 upgrades the operator from the chart of the last release, and rolls it back, as the manual says.
        "helm-4", Exclusive, needs [LastRelease] => helm::operator_releases(namespace, "helm", report);
        /// The same with Helm 3.
        "helm-3", Exclusive, needs [Helm3, LastRelease] => helm::operator_releases(namespace, "helm3", report);
        /// Webhooks that were replaced or recreated get their CA back within seconds.
        "webhook-ca", Exclusive => webhooks::repaired(namespace, report);
        /// No update of a StatefulSet depends on the webhook's port, except a scale-down that leaves pods.
        "webhook-port", Limited => webhooks::scale_conditions(namespace);
        /// After `helm uninstall`, a rollout of an application does not drop the members in its pods.
        "uninstalled", Exclusive => injection::uninstalled(namespace, report);
        /// The active operator is frozen, and the standby takes over.
        "frozen-operator", Exclusive => outages::frozen_operator(namespace, report);
        /// A rollout completes although the API server is down for a minute.
        "api-outage", Exclusive => outages::api_outage(namespace, report);
        /// The manual's quick start works as printed on one node with one free CPU: its application keeps writing after the
        /// leader's pod is deleted, and `helm upgrade` completes.
        "quick-start", Exclusive => quick_start::as_printed(namespace, report);
        /// The manual's first steps work; Prometheus has data for every panel of the dashboard, and alerts only when the quorum
        /// is lost.
        "first-steps", Exclusive, needs [Prometheus] => monitoring::first_steps(namespace, report);
        /// The alert about a lost quorum stays when the operator stops, ends with the fault, and fires again without an
        /// operator.
        "quorum-alert", Exclusive, needs [Prometheus] => monitoring::quorum_alert(namespace, report);
        /// An operator that cannot reach the members reports it, and restarts none of them.
        "cut-off", Exclusive => operator_faults::cut_off(namespace, report);
        /// The operator recovers after the API server hangs for longer than its lease lasts.
        "frozen-api", Exclusive => operator_faults::frozen_api(namespace, report);
        /// The operator works with an old CRD that lacks a field of the status, and updates it.
        "old-definition", Exclusive => operator_faults::old_crd(namespace);
        /// An ensemble that uses a field of a newer operator stalls, and stays unchanged until an annotation names the field.
        "newer-definition", Exclusive => operator_faults::newer_crd(namespace);
        /// The operator and then the members are upgraded from the last release, and both are rolled back. No write and no
        /// session is lost, and neither change of the operator restarts a member.
        "operator-upgrade", Exclusive, needs [LastRelease] => operator_faults::operator_upgrade(namespace, report);
        /// An ensemble and a namespace are deleted while no operator runs; PVCs are kept or deleted as specified.
        "deletion", Exclusive => faults::deletion(namespace);
    }

    // Faults of nodes and of the network.
    slice {
        /// With enforced NetworkPolicies, the default one keeps other namespaces out, while backups, the plugin, a sidecar and
        /// an operator with `hostNetwork` work.
        "policy", Exclusive, needs [Enforcer] => network_policy::enforced(namespace, report);
        /// A leader that is cut off from both followers steps down; there are never two leaders.
        "isolated-leader", Exclusive => outages::isolated_leader(namespace, report);
        /// Clients keep writing while every node is drained in turn.
        "drained-nodes", Exclusive => outages::drained(namespace, report);
        /// A node is lost permanently; the status gives the command that moves its member to another node.
        "node-lost", Exclusive => outages::node_lost(namespace, report);
        /// A node is lost with a local volume; the status gives the command that replaces it, and the old data is kept.
        "local-volume-lost", Exclusive => outages::local_volume_lost(namespace, report);
        /// Clients keep their sessions when a node loses power that runs the leader in an application's pod, and sidecars of
        /// other applications.
        "sidecars-off", Exclusive => application::node_lost(namespace, report);
        /// Two of three nodes are lost with their disks; the ensemble is recovered from the third, and a disk that returns is set
        /// aside.
        "two-disks-lost", Exclusive => recovery::two_disks_lost(namespace, report);
        /// A zone is lost with two members of the secure example, the operator and the backups. The printed commands recover the
        /// ensemble, and a lock never has two holders. New members without a node block no drain.
        "zone-lost", Exclusive => zones::zone_lost(namespace, report);
        /// After the loss of two nodes, a backup replaces the data, and the last disk does not serve meanwhile.
        "nodes-restored", Exclusive => zones::restore_after_lost_nodes(namespace, report);
        /// Clients keep their sessions and write again after the leader's node loses power.
        "leader-off", Exclusive => losses::leader_off(namespace, report);
        /// Sessions of 10 s, which one unreachable address would expire, survive a power cut of the leader's node.
        "sessions-kept", Exclusive => losses::sessions_kept(namespace, OperatorNode::Other, report);
        /// Sessions of 10 s survive a power cut of the node that runs both the leader and the active operator.
        "sessions-kept-alone", Exclusive => losses::sessions_kept(namespace, OperatorNode::SameAsLeader, report);
        /// For comparison, the sessions that Apache ZooKeeper loses in a power cut of its leader's node are counted.
        "sessions-apache", Exclusive, needs [ApacheImage] => apache::sessions(namespace, report);
        /// All servers are killed at once while DNS is down; they recover with every acknowledged write.
        "all-killed", Exclusive => losses::all_at_once(namespace, report);
    }

    // Operators that crash, or whose calls are slow.
    slice {
        /// A scale-up and an upgrade complete if the operator is killed after its n-th write, for every n.
        "operator-crashes", Exclusive => crashes::at_every_write(namespace, report);
        /// With 4 s for each call of the API server, an operator acquires the lease, keeps it and completes a rollout. With 8 s,
        /// it exits before the standby takes over.
        "slow-api", Exclusive => slow_api::rollout_and_takeover(namespace, report);
    }
};
