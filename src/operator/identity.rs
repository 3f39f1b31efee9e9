//! The Secret `NAME-identity`, which makes servers one ensemble and outlives every pod.
//!
//! Invariants:
//! * the ensemble's id is generated once, and changes only with a recovery, a restore or a copy;
//! * while a restore is pending, the Secret has no id with which a server could start;
//! * the bootstrap token names the servers that may use it, and is deleted after the first commit.
//!
//! See also: the Secret as an object (`render::access`), when it changes (`plan::identity`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::api::restore::RestoreOrder;
use crate::base::{EnsembleConfig, Epoch, ServerId, Zxid};
use crate::crd::BootstrapSpec;
use crate::secret::{self, SecretData};
use crate::security::hex;

/// Maximum number of retired disks in the Secret; the oldest entries are removed first.
const RETIRED_MAX: usize = 256;

/// Seconds since 1970. Epochs that count from then last until 2094.
const START_OF_2026: i64 = 1_767_225_600;

/// Bits of a zxid that count the transactions of an epoch.
const COUNTER: i64 = 0xffff_ffff;

/// Takes the place of the ensemble id during a restore. Servers of every version refuse an id with spaces.
const NO_ID: &str = "stopped for a restore";
/// Precedes the epoch in the id of an ensemble that was restored in place. No UUID has it.
const RESTORED_IN: &str = "-r";

/// Identity of an ensemble: the id on its disks, its members and its passwords.
#[derive(Clone, Debug, PartialEq)]
pub struct Identity {
    /// Id of the ensemble, which every disk has, too.
    pub ensemble_id: String,
    /// Ids of ensembles from which the disks were copied. Members replace them on their disks by the current id.
    pub former_ids: Vec<String>,
    /// Namespace and name of the ensemble, as `shop/main`; `None` in Secrets of operators that did not write it.
    pub ensemble: Option<String>,
    /// Allows empty disks to take part in the first election; `None` after the first commit.
    pub bootstrap: Option<Bootstrap>,
    /// Disks that must not be used again: an incarnation, `id=N` for any disk of a server, or the order of a recovery or
    /// a restore.
    pub retired: Vec<String>,
    /// The last known committed config; before the first commit, the initial one.
    pub members: EnsembleConfig,
    /// Bearer token for the admin port.
    pub admin_token: String,
    /// Password of the user `super`.
    pub super_password: String,
    /// Whether TLS is enabled if the spec does not set it. It is not for ensembles that were created by an operator without TLS.
    pub has_tls: bool,
    /// The default of `network.external.plaintext`: true for ensembles that were created by an operator before 0.3.
    pub has_external_plaintext: bool,
    /// The default of `config.refuseGrowth`: false for ensembles that were created by an operator before 0.3.
    pub refuses_growth: bool,
    /// Whether the members get a NetworkPolicy if the spec leaves that open: false for ensembles that were created by an
    /// operator before 0.7, and for members in the pods of an application.
    pub has_network_policy: bool,
    /// Random text whose change restarts the members, as `rollout.restartAt` does. It changes when a lost Secret is rebuilt, and
    /// for changes that servers read only at their start. The operator of 0.6.0 knows it, and finishes such a rollout.
    pub rebuilt: Option<String>,
    /// The folder that had nothing to restore, if the ensemble began without data for that reason.
    pub empty_folder: Option<String>,
    /// The order for which the members are stopped.
    pub restore: Option<PendingRestore>,
    /// `None` if an operator before 0.6 wrote the Secret last, or if the Secret was lost.
    pub changes: Option<ChangeRecord>,
}

/// An order to replace the data, from its acceptance until the members may start again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRestore {
    pub order: RestoreOrder,
    /// The longest session timeout that a client may have got.
    pub session_timeout_ms: i64,
    /// When the members may start, in milliseconds since 1970; `None` until they have stopped.
    pub release_ms: Option<i64>,
}

impl PendingRestore {
    fn parse(text: &str) -> Option<PendingRestore> {
        let mut lines = text.lines();
        Some(PendingRestore {
            order: RestoreOrder::parse(lines.next()?)?,
            session_timeout_ms: lines.next()?.parse().ok()?,
            release_ms: lines.next().and_then(|time| time.parse().ok()),
        })
    }

    fn text(&self) -> String {
        let release = self.release_ms.map(|time| format!("\n{time}")).unwrap_or_default();
        format!("{}\n{}{release}", self.order, self.session_timeout_ms)
    }
}

/// What the operator must remember about changes of the spec. Fields are named by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ChangeRecord {
    /// Hashes of the fields that have not changed since an operator before 0.6.
    pub inherited: BTreeMap<String, String>,
    /// The fields with a [`FollowUp`].
    pub follow_ups: BTreeSet<String>,
}

/// A step that ends a change of the spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowUp {
    /// A rollout after the config has got other client addresses.
    PlainPort,
    /// A rollout after a change of TLS between members, whose connections outlast it.
    PeerLinks,
    /// A rollout once the spec has lost its pull policy.
    PullPolicy,
    /// The return of the Services to one IP family once the spec has lost its policy.
    IpFamilyPolicy,
}

impl FollowUp {
    pub const ALL: [FollowUp; 4] =
        [FollowUp::PlainPort, FollowUp::PeerLinks, FollowUp::PullPolicy, FollowUp::IpFamilyPolicy];

    pub fn field(self) -> &'static str {
        match self {
            FollowUp::PlainPort => "tls.client",
            FollowUp::PeerLinks => "tls.quorum",
            FollowUp::PullPolicy => "image.pullPolicy",
            FollowUp::IpFamilyPolicy => "network.ipFamilyPolicy",
        }
    }
}

/// Permission for empty disks to take part in the first election.
#[derive(Clone, Debug, PartialEq)]
pub struct Bootstrap {
    /// A random token.
    pub token: String,
    /// Servers that may use the token.
    pub ids: BTreeSet<ServerId>,
    /// Where these servers get their data. It stays here if it is removed from the spec too early.
    pub source: BootstrapSpec,
}

/// Random values and an epoch for a new identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GeneratedSecrets {
    /// A UUID.
    pub ensemble_id: String,
    /// Bootstrap token.
    pub token: String,
    /// Token for the admin port.
    pub admin_token: String,
    /// Password of the user `super`.
    pub super_password: String,
    /// Password of the user `client`.
    pub client_password: String,
    /// An epoch above those of all earlier ensembles: the seconds since 2026, which pass faster than elections.
    pub epoch: Epoch,
}

impl GeneratedSecrets {
    /// Derives all values from random bytes, and from the time in seconds since 1970.
    pub fn new(random: &[u8; 80], now: i64) -> GeneratedSecrets {
        let mut id: [u8; 16] = random[..16].try_into().expect("16 of 80 bytes");
        // Version 4 and variant 1 of RFC 9562.
        id[6] = id[6] & 0x0f | 0x40;
        id[8] = id[8] & 0x3f | 0x80;
        let id = hex(&id);
        GeneratedSecrets {
            ensemble_id: format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]),
            token: hex(&random[16..32]),
            admin_token: hex(&random[32..48]),
            super_password: hex(&random[48..64]),
            client_password: hex(&random[64..]),
            epoch: Epoch(u32::try_from(now - START_OF_2026).unwrap_or(0)),
        }
    }
}

impl Bootstrap {
    /// Creates the permission for the voters among `members`.
    pub fn new(token: String, members: &EnsembleConfig) -> Bootstrap {
        Bootstrap {
            token,
            ids: members.voters().map(|voter| voter.id).collect(),
            source: BootstrapSpec::default(),
        }
    }
}

impl Identity {
    /// Creates the identity of a new ensemble, whose initial members all vote.
    pub fn first(fresh: GeneratedSecrets, members: EnsembleConfig) -> Identity {
        Identity {
            ensemble_id: fresh.ensemble_id,
            former_ids: Vec::new(),
            ensemble: None,
            bootstrap: Some(Bootstrap::new(fresh.token, &members)),
            retired: Vec::new(),
            members,
            admin_token: fresh.admin_token,
            super_password: fresh.super_password,
            has_tls: true,
            has_external_plaintext: false,
            refuses_growth: true,
            has_network_policy: true,
            rebuilt: None,
            empty_folder: None,
            restore: None,
            changes: Some(ChangeRecord::default()),
        }
    }

    /// Parses the data of the Secret. Errors name the key and what is expected.
    pub fn parse(data: &SecretData) -> Result<Identity, String> {
        let text = |key: &str| -> Result<Option<String>, String> {
            Ok(secret::text(data, key)?.map(|text| text.trim().to_owned()))
        };
        let required = |key: &str| Ok::<_, String>(secret::required(data, key)?.trim().to_owned());
        let members = text("members")?.unwrap_or_default();
        let source = text("bootstrap")?.map(|json| serde_json::from_str(&json)).transpose();
        let source = source.map_err(|error| format!("bootstrap: {error}"))?.unwrap_or_default();

        let restore =
            text("restore")?.map(|text| PendingRestore::parse(&text).ok_or("restore: expected an order"));
        let restore = restore.transpose()?;

        // The first line has the current id, and further lines have former ones.
        let ids = required("ensembleId")?;
        let mut ids = ids.lines().map(str::to_owned);
        let current_id = ids.next().unwrap_or_default();

        Ok(Identity {
            ensemble_id: restore.as_ref().map_or(current_id, |restore| restore.order.ensemble_id.clone()),
            restore,
            former_ids: ids.collect(),
            ensemble: text("ensemble")?,
            bootstrap: text("bootstrapToken")?.map(|line| parse_bootstrap(&line, source)).transpose()?,
            retired: text("retired")?.unwrap_or_default().lines().map(str::to_owned).collect(),
            members: EnsembleConfig::parse(&members).map_err(|error| format!("members: {error}"))?,
            admin_token: required("adminToken")?,
            super_password: required("superPassword")?,
            has_tls: text("tls")?.is_some(),
            has_external_plaintext: text("externalPlaintext")?.is_none(),
            refuses_growth: text("refuseGrowth")?.is_some(),
            has_network_policy: text("networkPolicy")?.is_some(),
            rebuilt: text("rebuilt")?,
            empty_folder: text("emptyFolder")?,
            // Without the record the operator only does less, so a damaged one need not stop it.
            changes: text("changes")?.and_then(|json| serde_json::from_str(&json).ok()),
        })
    }

    /// Returns the data of the Secret.
    pub fn to_data(&self) -> SecretData {
        let current_id = if self.restore.is_some() { NO_ID } else { &self.ensemble_id };
        let ids: Vec<&str> =
            std::iter::once(current_id).chain(self.former_ids.iter().map(String::as_str)).collect();

        let bootstrap = self.bootstrap.as_ref().map(|bootstrap| {
            let ids: Vec<String> = bootstrap.ids.iter().map(ServerId::to_string).collect();
            format!("{} {}", bootstrap.token, ids.join(","))
        });
        let source = self.bootstrap.as_ref().map(|bootstrap| &bootstrap.source);
        let source = source.filter(|source| **source != BootstrapSpec::default());
        let optional = [
            ("bootstrapToken", bootstrap),
            ("bootstrap", source.map(|source| serde_json::json!(source).to_string())),
            ("tls", self.has_tls.then(|| "on by default".to_owned())),
            ("externalPlaintext", (!self.has_external_plaintext).then(|| "off by default".to_owned())),
            ("refuseGrowth", self.refuses_growth.then(|| "on by default".to_owned())),
            ("networkPolicy", self.has_network_policy.then(|| "on by default".to_owned())),
            ("ensemble", self.ensemble.clone()),
            ("rebuilt", self.rebuilt.clone()),
            ("emptyFolder", self.empty_folder.clone()),
            ("restore", self.restore.as_ref().map(PendingRestore::text)),
            ("changes", self.changes.as_ref().map(|record| serde_json::json!(record).to_string())),
            ("retired", (!self.retired.is_empty()).then(|| self.retired.join("\n"))),
        ];
        let required = [
            ("ensembleId", ids.join("\n")),
            ("adminToken", self.admin_token.clone()),
            ("superPassword", self.super_password.clone()),
            ("members", self.members.to_string()),
        ];

        let optional = optional.into_iter().filter_map(|(key, text)| Some((key, text?)));
        secret::data(required.into_iter().chain(optional))
    }

    /// Makes the members restart, by a rollout.
    pub fn restart_members(&mut self, generated: &GeneratedSecrets) {
        self.rebuilt = Some(generated.ensemble_id.chars().take(8).collect());
    }

    pub fn has_follow_up(&self, follow_up: FollowUp) -> bool {
        self.changes.as_ref().is_some_and(|record| record.follow_ups.contains(follow_up.field()))
    }

    /// Returns the last order that has replaced the data, unless a recovery came after it.
    pub fn last_restore(&self) -> Option<RestoreOrder> {
        RestoreOrder::last(self.retired.iter().map(String::as_str))
    }

    /// Adds disks that must not be used again.
    pub fn retire(&mut self, entries: impl IntoIterator<Item = String>) {
        for entry in entries {
            if !self.retired.contains(&entry) {
                self.retired.push(entry);
            }
        }
        let excess = self.retired.len().saturating_sub(RETIRED_MAX);
        self.retired.drain(..excess);
    }
}

/// Returns the id of an ensemble after an order that replaces its data in this epoch.
pub fn id_after_restore(id: &str, epoch: Epoch) -> String {
    format!("{}{RESTORED_IN}{epoch}", split_id(id).0)
}

/// Returns the part of an ensemble id that restores keep, and the epoch of the last one. Backups are named after the first
/// part, so that the retention still covers the earlier ones.
pub fn split_id(id: &str) -> (&str, Option<Epoch>) {
    let parts =
        id.rsplit_once(RESTORED_IN).and_then(|(base, epoch)| Some((base, Epoch(epoch.parse().ok()?))));
    parts.map_or((id, None), |(base, epoch)| (base, Some(epoch)))
}

/// Returns a config version for members that the operator sets without a `reconfig`.
///
/// It is higher than every version committed in the epoch of `last`, and lower than those of later epochs. The result
/// belongs to epoch 1 at least, since that epoch commits a config, which the identity may not have yet.
pub fn assigned_version(last: Zxid) -> Zxid {
    Zxid(last.0.max(COUNTER + 1) | COUNTER)
}

/// Returns whether the operator has set the members with this version: no transaction has the last zxid of an epoch.
pub fn is_assigned(version: Zxid) -> bool {
    version.0 & COUNTER == COUNTER
}

/// Returns the entry that retires any disk of a server.
pub fn any_disk_of(id: ServerId) -> String {
    format!("id={id}")
}

fn parse_bootstrap(line: &str, source: BootstrapSpec) -> Result<Bootstrap, String> {
    let (token, ids) = line.split_once(' ').ok_or("bootstrapToken: expected \"TOKEN ID[,ID...]\"")?;
    let ids = ids.split(',').map(|id| {
        id.trim().parse().map(ServerId).map_err(|_| format!("bootstrapToken: {id:?} is not a server id"))
    });
    Ok(Bootstrap { token: token.to_owned(), ids: ids.collect::<Result<_, String>>()?, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        let members =
            EnsembleConfig::parse("server.1=a:2888:3888\nserver.2=b:2888:3888\n").expect("well formed");
        Identity::first(GeneratedSecrets::new(&[7; 80], 0), members)
    }

    #[test]
    fn identity_round_trips() {
        let mut identity = identity();
        assert_eq!(identity.ensemble_id, "07070707-0707-4707-8707-070707070707");
        assert_eq!(Identity::parse(&identity.to_data()), Ok(identity.clone()));
        identity.bootstrap = None;
        (identity.former_ids, identity.ensemble) =
            (vec!["a".to_owned(), "b".to_owned()], Some("n/e".to_owned()));
        identity.retire(["abc".to_owned(), any_disk_of(ServerId(3)), "abc".to_owned()]);
        assert_eq!(identity.retired, ["abc", "id=3"]);
        assert_eq!(Identity::parse(&identity.to_data()), Ok(identity));
    }

    #[test]
    fn pending_restore_round_trips_and_hides_the_id_from_servers() {
        let mut identity = identity();
        let order = format!("ensemble={} restore=ab disks=one epoch=7", identity.ensemble_id);
        for text in [format!("{order}\n40000"), format!("{order}\n40000\n123")] {
            identity.restore = Some(PendingRestore::parse(&text).unwrap());
            assert_eq!(secret::required(&identity.to_data(), "ensembleId").unwrap(), NO_ID);
            assert_eq!(Identity::parse(&identity.to_data()), Ok(identity.clone()));
        }
        let twice = id_after_restore(&id_after_restore(&identity.ensemble_id, Epoch(7)), Epoch(9));
        assert_eq!(split_id(&twice), (&*identity.ensemble_id, Some(Epoch(9))));
    }

    #[test]
    fn assigned_version_is_between_its_epoch_and_the_next() {
        for (last, assigned) in
            [(0, 0x1_ffff_ffff), (0x1_0000_0000, 0x1_ffff_ffff), (0x3_0000_0007, 0x3_ffff_ffff)]
        {
            assert_eq!(assigned_version(Zxid(last)), Zxid(assigned));
            assert!(is_assigned(Zxid(assigned)) && !is_assigned(Zxid(last)));
        }
    }

    #[test]
    fn decode_error_names_the_missing_key() {
        let mut data = identity().to_data();
        data.remove("adminToken");
        assert_eq!(Identity::parse(&data), Err("adminToken is missing".to_owned()));
        data = identity().to_data();
        data.extend(secret::data([("bootstrapToken", "abc".to_owned())]));
        assert_eq!(Identity::parse(&data), Err("bootstrapToken: expected \"TOKEN ID[,ID...]\"".to_owned()));
    }
}
