//! The synchronization of a member with an Apache ZooKeeper leader, packet by packet.

use super::*;
use crate::tree::{CreateKind, CreateTxn, DeleteReason, SetDataReason, SetDataTxn, TxnBody, TxnHeader};
use quorate_base::{Epoch, LinkId};
use quorate_zab::Input;
use quorate_zab::packet::{Packet, Proposal, QuorateExtension};
use quorate_zab::{Notification, PeerState, ServerState, Vote};

const MEMBERS: &str = "server.1=a:2888:3888\nserver.2=b:2888:3888\nserver.3=c:2888:3888\nversion=0";
const LINK: LinkId = LinkId(7);

/// Server 1, and its effects so far.
struct Member {
    replica: Replica,
    now: Now,
    effects: Vec<Effect>,
}

impl Member {
    fn step(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for effect in self.replica.step(self.now, event) {
                if let Effect::Write(seq, _) = &effect {
                    events.push_back(Event::Zab(Input::Synced(*seq)));
                }
                self.effects.push(effect);
            }
        }
    }

    fn receive(&mut self, packet: Packet) {
        self.step(Event::Packets(LINK, vec![packet]));
    }

    /// Starts a member that follows server 3, which leads epoch 1 and sends no Quorate extension.
    fn following() -> Member {
        Member::following_with(None)
    }

    fn following_with(mark: Option<Box<QuorateExtension>>) -> Member {
        let mut settings = settings();
        settings.ensemble = EnsembleConfig::parse(MEMBERS).expect("a membership");
        let now = Now { mono: Millis(1_000), wall_ms: WALL_MS };
        let recovered = Recovered::default();
        let replica = Replica::new(now, settings, recovered, SEED, &secret(now)).expect("it recovers");
        let mut member = Member { replica, now, effects: Vec::new() };
        member.step(Event::Tick);
        for (from, state) in [(2, PeerState::Following), (3, PeerState::Leading)] {
            let vote = Vote { leader: ServerId(3), zxid: Zxid::ZERO, round: 1, epoch: 1 };
            let notification =
                Notification { state, vote, version: 2, config: None, history: None, report: None };
            member.step(Event::Zab(Input::Vote(ServerId(from), notification)));
        }
        member.step(Event::Zab(Input::LinkUp { link: LINK, dialed: Some(ServerId(3)) }));
        member.receive(Packet::LeaderInfo { epoch: Epoch(1), mark });
        member
    }
}

/// Returns the txns with their digests, and the leader's trees: before the first txn, and after each.
fn history(bodies: impl IntoIterator<Item = TxnBody>) -> (Vec<Proposal>, Vec<Tree>) {
    let (mut proposals, mut trees) = (Vec::new(), vec![Tree::new()]);
    for (counter, body) in (1..).zip(bodies) {
        let before = trees.last().expect("the first tree is there");
        let mut tree = Tree::from_body(before.zxid(), before.image().to_body(), None).expect("a tree");
        let zxid = Zxid::new(Epoch(1), counter);
        let header = TxnHeader { session: SessionId(5), cxid: 1, zxid, time: 1_000 };
        let mut txn = Txn { header, body, digest: None };
        tree.apply(&txn);
        txn.digest = Some(tree.digest());
        proposals.push(Proposal { zxid, txn: txn.to_bytes() });
        trees.push(tree);
    }
    (proposals, trees)
}

fn create(path: &str, parent_cversion: i32) -> TxnBody {
    let kind = CreateKind::Create { ephemeral: false };
    let data = Some(Bytes::from_static(b"new"));
    TxnBody::Create(CreateTxn { path: path.to_owned(), data, acl: Acl::open(), kind, parent_cversion })
}

fn set(path: &str, version: i32) -> TxnBody {
    let (data, reason) = (Some(Bytes::from(vec![b'x'; version as usize])), SetDataReason::Client);
    TxnBody::SetData(SetDataTxn { path: path.to_owned(), data, version, reason })
}

/// The leader applies txns while it sends its tree. So the tree has txns 1 to 3 and parts of later ones, and is
/// followed by the proposals from 2 on.
#[test]
fn fuzzy_snapshot_from_apache_leader_syncs_once_and_converges() {
    let delete = TxnBody::Delete { path: "/a".to_owned(), reason: DeleteReason::Client };
    let bodies = [
        create("/a", 1),
        create("/b", 2),
        set("/b", 1),
        set("/b", 2),
        delete,
        create("/a", 3),
        set("/a", 1),
        set("/b", 3),
        create("/c", 4),
    ];
    let (proposals, trees) = history(bodies);
    let mut member = Member::following();
    member.effects.clear();
    let (zxid, body) = (proposals[2].zxid, trees[7].image().to_body());
    member.receive(Packet::Snap { zxid, body });
    for proposal in &proposals[1..7] {
        member.receive(Packet::Proposal(proposal.clone()));
        member.receive(Packet::Commit(proposal.zxid));
    }
    member.receive(Packet::Proposal(proposals[7].clone()));
    member.receive(Packet::NewLeader { zxid: Zxid::new(Epoch(1), 0), config: None });
    member.receive(Packet::UpToDate);
    assert_eq!(member.replica.inspect().zab.status, ServerState::Following(ServerId(3), Epoch(1)));
    member.receive(Packet::Commit(proposals[7].zxid));
    member.receive(Packet::Proposal(proposals[8].clone()));
    member.receive(Packet::Commit(proposals[8].zxid));

    let inspect = member.replica.inspect();
    assert_eq!((inspect.zxid, inspect.digest), (trees[9].zxid(), trees[9].digest()));
    assert_eq!(inspect.digest_mismatch_count, 0);
    let mut snapshots = Vec::new();
    for effect in &member.effects {
        match effect {
            Effect::Dial(_) | Effect::DropLink(_) => panic!("the member fetches the tree again: {effect:?}"),
            Effect::Write(_, Write::Replace { zxid, body, digest, .. }) => {
                snapshots.push((*zxid, *digest));
                let stored = Tree::from_body(*zxid, body.to_bytes(), Some((*zxid, *digest))).expect("a tree");
                assert_eq!((stored.digest(), stored.digest_mismatch_count()), (trees[7].digest(), 0));
            }
            _ => {}
        }
    }
    assert_eq!(snapshots, [(proposals[6].zxid, trees[7].digest())], "the stored snapshot is complete");
}

#[test]
fn snapshot_in_parts_is_installed_whole_or_released() {
    let (_, trees) = history([create("/a", 1), create("/b", 2)]);
    let (zxid, body) = (trees[2].zxid(), trees[2].image().to_body());
    let has_released = |member: &Member| member.effects.iter().any(|it| matches!(it, Effect::Release(_)));
    let receive_parts = || {
        let mut member = Member::following();
        body.chunks(50).for_each(|part| member.receive(Packet::SnapPart(body.slice_ref(part))));
        assert!(!has_released(&member));
        member
    };

    let mut member = receive_parts();
    member.step(Event::Zab(Input::LinkDown(LINK)));
    assert!(has_released(&member) && member.replica.inspect().digest == trees[0].digest());

    let mut member = receive_parts();
    member.receive(Packet::Snap { zxid, body: Bytes::new() });
    member.receive(Packet::NewLeader { zxid: Zxid::new(Epoch(1), 0), config: None });
    assert!(has_released(&member) && member.replica.inspect().digest == trees[2].digest());
}

/// A txn of a leader: its body, its time in units of `syncLimit`, and the error of its digest.
type Digested = (TxnBody, i64, u64);

/// Returns a member in sync that has applied these txns.
fn after_digests(mark: Option<Box<QuorateExtension>>, txns: Vec<Digested>) -> Member {
    let mut member = Member::following_with(mark);
    member.receive(Packet::Diff(Zxid::ZERO, None));
    member.receive(Packet::NewLeader { zxid: Zxid::new(Epoch(1), 0), config: None });
    member.receive(Packet::UpToDate);

    let (mut tree, gap) = (Tree::new(), member.replica.zab.digest_rule().gap);
    for (counter, (body, time, error)) in (1..).zip(txns) {
        let zxid = Zxid::new(Epoch(1), counter);
        let header = TxnHeader { session: SessionId(5), cxid: 1, zxid, time: time * gap.0 as i64 };
        let mut txn = Txn { header, body, digest: None };
        tree.apply(&txn);
        txn.digest = Some(tree.digest() + error);
        member.receive(Packet::Proposal(Proposal { zxid, txn: txn.to_bytes() }));
        member.receive(Packet::Commit(zxid));
    }
    member
}

#[test]
fn mismatch_under_an_apache_leader_costs_the_vote_only_if_it_outlasts_a_gap() {
    let (single, multi) = (|| set("/", 1), || TxnBody::Multi(vec![set("/", 1)]));
    for (case, txns, is_open, is_wrong) in [
        ("forgiven", vec![(single(), 0, 7), (single(), 0, 8), (single(), 5, 0)], false, false),
        ("after a gap, but new", vec![(single(), 0, 0), (single(), 5, 7)], true, false),
        ("without a gap", vec![(single(), 0, 7), (single(), 0, 7)], true, false),
        ("a multi with an error of its own", vec![(multi(), 0, 7), (multi(), 1, 8)], true, false),
        ("lasting", vec![(single(), 0, 7), (single(), 1, 8)], true, true),
        ("lasting through a multi", vec![(single(), 0, 7), (multi(), 1, 7)], true, true),
    ] {
        let wrong_count = txns.iter().filter(|(.., error)| *error > 0).count() as u64;
        let Member { replica, .. } = after_digests(None, txns);
        let status = replica.inspect();
        assert_eq!(
            (status.mismatch_since.is_some(), replica.has_wrong_tree()),
            (is_open, is_wrong),
            "{case}"
        );
        assert_eq!((status.digest_mismatch_count, status.zab.has_vote), (wrong_count, !is_wrong), "{case}");
    }
}

#[test]
fn first_mismatch_under_a_quorate_leader_costs_the_vote() {
    assert!(after_digests(Some(Box::default()), vec![(set("/", 1), 0, 7)]).replica.has_wrong_tree());
}
