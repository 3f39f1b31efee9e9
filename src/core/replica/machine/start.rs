//! Builds a [`Replica`] from what its disk holds: the tree, the membership, and the state of the protocol.

use std::sync::Arc;

use super::Replica;
use crate::replica::ServerContext;
use crate::replica::clients::Clients;
use crate::replica::deliver::DIGEST_DOUBT;
use crate::replica::limits::space::OwnSpace;
use crate::replica::membership::{EffectiveMembership, MembershipSource};
use crate::replica::reports::namespace_stats::Namespaces;
use crate::replica::roles::role::{ServingRole, StatusTracker};
use crate::replica::roles::transfer::Transfer;
use crate::replica::service::ClientService;
use crate::replica::sessions::guests::Guests;
use crate::replica::sessions::lease::LeaseRenewer;
use crate::replica::settings::{RecoverError, Settings};
use crate::replica::snapshot_scheduler::SnapshotScheduler;
use crate::session::ids::SessionIds;
use crate::session::{LocalSessions, SessionMode};
use crate::tree::Tree;
use quorate_base::{DigestRule, DiskCondition, Epoch, LogThrottle, Millis, Now, Recovered, Zxid};
use quorate_zab::TreeDigest;
use quorate_zab::{Reconfig, Standing, Zab, ZabRecovered};

impl Replica {
    /// Creates a server from the recovered data of its disk. `seed` is for jitter, which peers and clients may infer.
    /// `secret` determines the [session ids](SessionIds::new).
    pub fn new(
        now: Now,
        settings: Settings,
        mut recovered: Recovered<Tree>,
        seed: u64,
        secret: &[u8],
    ) -> Result<Replica, RecoverError> {
        let EffectiveMembership { ensemble: current, proposed, source } =
            EffectiveMembership::new(&settings, &recovered)?;
        let (mut tree, snapshot_zxid) = tree_of(&mut recovered, source)?;

        let snapshots = schedule_snapshots(&settings, &recovered, &tree, seed);
        let ids = SessionIds::new(settings.zab.id, secret);

        // A standalone server ignores `localSessionsEnabled`, as in ZooKeeper.
        let rule =
            if source == MembershipSource::Alone { SessionMode::Global } else { settings.local_sessions };
        let locals = LocalSessions::new(settings.zab.id, settings.zab.tick, rule);

        let is_dynamic = source != MembershipSource::Alone && settings.zab.reconfig == Reconfig::Enabled;
        let lost_membership = recovered.ensemble_lost.filter(|lost| is_dynamic && *lost > current.version);

        let disputed = disputed_digest(&tree, &recovered);
        let zab_recovered = ZabRecovered {
            epochs: recovered.epochs,
            state: recovered.state,
            reached: recovered.reached,
            last_applied: recovered.last_applied,
            snapshot_zxid,
            txns: recovered.txns,
            source: recovered.source,
            lost_membership,
        };
        let mut zab = Zab::new(now, settings.zab.clone(), current, proposed, zab_recovered, seed);
        zab.set_configured_members(&settings.ensemble);
        zab.set_memory_limit(settings.memory.limit_bytes);
        if let Some(digest) = disputed.filter(|digest| zab.can_dispute(digest.zxid)) {
            zab.dispute_digest(now, digest);
        }

        let mut written = Namespaces::default();

        // On a standby, `/zookeeper/config` shows the membership of the source.
        if !zab.is_following() && !zab.ensemble().members.is_empty() {
            let text = zab.ensemble().to_string();
            tree.set_config(&text, zab.ensemble().version, now.wall_ms);
            written.on_config(&text);
        }

        zab.set_retained_bytes(settings.diff_bytes(tree.image_bytes()));
        let is_guest = settings.zab.standing == Standing::Guest;
        let service = ServerContext::new(settings.zab.id, tree, settings.clients.clone());
        let service = Arc::new(ServerContext { is_guest, ..service });

        Ok(Replica {
            lease: LeaseRenewer::new(Millis(settings.zab.tick.0 * settings.zab.sync_limit_ticks)),
            settings,
            zab,
            service,
            role: ServingRole::Idle,
            serving: ClientService::new(),
            status: StatusTracker::new(now.mono),
            clients: Clients::default(),
            ids,
            locals,
            guests: Guests::default(),
            leader_keeper_flags: None,
            written,
            snapshots,
            own_space: OwnSpace::default(),
            digest_warnings: LogThrottle::new(Millis(1_000)),
            effects: Vec::new(),
            membership_source: source,
            received_snapshot: None,
            transfer: Transfer::default(),
            has_backlog: false,
            needs_restart: false,
        })
    }
}

/// Returns the tree of the snapshot, and the zxid from which the history continues.
fn tree_of(recovered: &mut Recovered<Tree>, source: MembershipSource) -> Result<(Tree, Zxid), RecoverError> {
    let last = recovered.last_zxid();
    let mut tree = recovered.snapshot.take().map_or_else(Tree::new, |snapshot| snapshot.body);
    let zxid = tree.zxid();

    // The txns that the start has applied already are not delivered again.
    if tree.last_mismatch() > Zxid::ZERO && recovered.state.condition != DiskCondition::WrongTree {
        tracing::warn!(zxid = %tree.last_mismatch(), "{DIGEST_DOUBT}");
    }

    // A fuzzy snapshot has parts of later txns, and is correct only once the log has replayed all of them.
    match tree.fuzzy_until().filter(|reaches| *reaches > last) {
        Some(reaches) if !recovered.txns.is_empty() => Err(RecoverError::LogTooShort { reaches, last }),
        // Clients have seen the zxids of txns that are in a snapshot without its log. A leader starts a new epoch in
        // any case, and a standalone server does so here.
        Some(reaches) if source == MembershipSource::Alone && reaches.epoch() < Epoch::MAX => {
            let epoch = reaches.epoch().next();
            tree.begin_epoch(epoch);
            Ok((tree, Zxid::new(epoch, 0)))
        }
        Some(_) | None => Ok((tree, zxid)),
    }
}

/// Returns the digest with which a wrong tree contradicts its log, since a quorum may have the same one.
fn disputed_digest(tree: &Tree, recovered: &Recovered<Tree>) -> Option<TreeDigest> {
    if recovered.state.condition != DiskCondition::WrongTree {
        return None;
    }
    let strict = Some((recovered.state.quorate_after?, Zxid(i64::MAX)));
    let (zxid, digest) =
        tree.first_contradiction(&recovered.txns, DigestRule { gap: Millis(u64::MAX), strict })?;
    Some(TreeDigest { zxid, digest })
}

fn schedule_snapshots(
    settings: &Settings,
    recovered: &Recovered<Tree>,
    tree: &Tree,
    seed: u64,
) -> SnapshotScheduler {
    let mut snapshots = SnapshotScheduler::new(settings.snapshots, seed);
    snapshots.on_replaced(tree.image_bytes());

    // Each start begins a log file, and jobs that keep the newest files of each kind count on a snapshot with it.
    // The snapshot also keeps a later start from finding a reconfig that the configuration has overridden.
    if recovered.applied_count > 0 || !recovered.txns.is_empty() {
        snapshots.require_after(recovered.last_zxid());
    }
    snapshots
}
