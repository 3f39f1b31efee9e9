//! Every request survives encoding and decoding.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::frame::next_frame;
use crate::keeper::{KeeperCheck, KeeperWrite, decode_multi};
use crate::request::{AddWatchMode, ReconfigRequest, RequestHeader, WatcherKind, WatcherRequest};
use crate::response::tests::hex;
use crate::{Id, Stat};
use quorate_base::reconfig::ReconfigChange;
use quorate_base::wire::Reader;

/// Random values for the fields of any request. Fields of one type take different elements, so that a swap shows.
#[derive(Clone, Debug)]
struct Fields {
    texts: [Option<String>; 3],
    lists: [Option<Vec<String>>; 5],
    data: Option<Bytes>,
    acl: Option<Vec<Acl>>,
    number: i32,
    long: i64,
    watch: bool,
    kind: WatcherKind,
    mode: AddWatchMode,
}

fn name() -> impl Strategy<Value = String> {
    vec(any::<char>(), 0..5).prop_map(String::from_iter)
}

prop_compose! {
    fn fields()(
        texts in prop::array::uniform3(option::of(name())),
        lists in prop::array::uniform5(option::of(vec(name(), 0..3))),
        data in option::of(vec(any::<u8>(), 0..9).prop_map(Bytes::from)),
        acl in option::of(vec((any::<i32>(), name(), name()), 0..3)),
        (number, long, watch) in any::<(i32, i64, bool)>(),
        kind in select(WatcherKind::ALL.to_vec()),
        mode in select(AddWatchMode::ALL.to_vec()),
    ) -> Fields {
        let entry = |(perms, scheme, id): (i32, String, String)| Acl { perms, id: Id::new(scheme, id) };
        let acl = acl.map(|acl| acl.into_iter().map(entry).collect());
        Fields { texts, lists, data, acl, number, long, watch, kind, mode }
    }
}

impl Fields {
    fn create(&self, op: Op, flags: i32) -> CreateRequest {
        let (path, data, acl) = (self.texts[0].clone(), self.data.clone(), self.acl.clone());
        CreateRequest { op, path, data, acl, flags, ttl: if op == Op::CreateTtl { self.long } else { -1 } }
    }

    /// Returns a create for a multi, where its flags must suit its operation, and its ACL is not null.
    fn multi_create(&self, op: Op, mode: CreateMode) -> CreateRequest {
        CreateRequest { acl: Some(self.acl.clone().unwrap_or_default()), ..self.create(op, mode.as_wire()) }
    }

    fn writes(&self) -> Vec<MultiOp> {
        let ([first, second, third], version) = (self.texts.clone(), self.number);
        vec![
            MultiOp::Create(self.multi_create(Op::Create, CreateMode::Ephemeral)),
            MultiOp::Create(self.multi_create(Op::Create2, CreateMode::PersistentSequential)),
            MultiOp::Create(self.multi_create(Op::CreateContainer, CreateMode::Container)),
            MultiOp::Create(self.multi_create(Op::CreateTtl, CreateMode::Ttl)),
            MultiOp::Delete { path: first, version },
            MultiOp::SetData { path: second, data: self.data.clone(), version },
            MultiOp::Check { path: third, version },
        ]
    }

    /// Returns a request with this operation; `None` if clients have none.
    fn request(&self, op: Op) -> Option<Request> {
        let ([path, second, third], version) = (self.texts.clone(), self.number);
        let read = ReadRequest { path: path.clone(), watch: self.watch };
        let watcher = WatcherRequest { path: path.clone(), kind: self.kind };
        let [data, exist, child, persistent, recursive] = self.lists.clone();
        let one_shot = SetWatchesRequest { data, exist, child, ..SetWatchesRequest::empty(Zxid(self.long)) };

        Some(match op {
            Op::CreateSession | Op::Error | Op::Check | Op::DeleteContainer => return None,
            Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => {
                Request::Create(self.create(op, self.number))
            }
            Op::Delete => Request::Delete { path, version },
            Op::SetData => Request::SetData { path, data: self.data.clone(), version },
            Op::SetAcl => Request::SetAcl { path, acl: self.acl.clone(), version },
            Op::Exists => Request::Exists(read),
            Op::GetData => Request::GetData(read),
            Op::GetChildren => Request::GetChildren(read),
            Op::GetChildren2 => Request::GetChildren2(read),
            Op::GetAcl => Request::GetAcl { path },
            Op::Sync => Request::Sync { path },
            Op::GetEphemerals => Request::GetEphemerals { prefix: path },
            Op::GetAllChildrenNumber => Request::GetAllChildrenNumber { path },
            Op::Ping => Request::Ping,
            Op::WhoAmI => Request::WhoAmI,
            Op::CloseSession => Request::CloseSession,
            Op::Multi => Request::Multi(self.writes()),
            Op::MultiRead => Request::MultiRead(vec![ReadOp::GetData(path), ReadOp::GetChildren(second)]),
            Op::Reconfig => {
                let change = ReconfigChange { joining: path, leaving: second, members: third };
                Request::Reconfig(ReconfigRequest { change, config_id: self.long })
            }
            Op::CheckWatches => Request::CheckWatches(watcher),
            Op::RemoveWatches => Request::RemoveWatches(watcher),
            Op::SetWatches => Request::SetWatches(Box::new(one_shot)),
            Op::SetWatches2 => {
                Request::SetWatches2(Box::new(SetWatchesRequest { persistent, recursive, ..one_shot }))
            }
            Op::AddWatch => Request::AddWatch { path, mode: self.mode },
            Op::Auth => Request::Auth { scheme: path, auth: self.data.clone() },
            Op::Sasl => Request::Sasl { token: self.data.clone().unwrap_or_default() },
        })
    }
}

proptest! {
    #[test]
    fn every_request_round_trips(fields in fields(), xid in any::<i32>()) {
        let requests = Vec::from_iter(Op::ALL.iter().filter_map(|op| fields.request(*op)));
        let ops = BTreeSet::from_iter(requests.iter().map(|request| request.op().as_wire()));
        prop_assert_eq!(ops.len(), requests.len());

        // In one stream, so that each length is checked, too.
        let mut stream = Writer::new();
        requests.iter().for_each(|request| request.encode(xid, &mut stream));
        for request in requests {
            let mut frame = next_frame(&mut stream.bytes, u32::MAX)?.expect("a whole frame");
            prop_assert_eq!(&frame, &request.to_frame(xid));
            let header = RequestHeader::decode(&mut frame)?;
            prop_assert_eq!(header.xid, xid);

            // Decoding ignores surplus bytes, so the last byte must be needed.
            if let Some(shorter) = frame.len().checked_sub(1) {
                prop_assert!(Request::decode(header.op, frame.slice(..shorter)).is_err());
            }
            prop_assert_eq!(Request::decode(header.op, frame)?, request);
        }
        prop_assert!(stream.bytes.is_empty());
    }

    #[test]
    fn multi_of_keeper_round_trips(fields in fields(), path in name(), stat in vec(any::<u8>(), 68)) {
        let (version, stat) = (fields.number, Stat::decode(&mut Reader::new(Bytes::from(stat)))?);
        let actions = [
            KeeperAction::Check(KeeperCheck { path: path.clone(), version, stat: None }),
            KeeperAction::Check(KeeperCheck { path: path.clone(), version, stat: Some(stat) }),
            KeeperAction::CreateIfNotExists(fields.multi_create(Op::Create, CreateMode::Persistent)),
            KeeperAction::RemoveRecursive { path: path.clone(), limit: version.cast_unsigned() },
            KeeperAction::TryRemove { path, version },
        ];
        let ops = actions.map(|action| MultiOp::Keeper(Box::new(KeeperWrite { action, is_alone: false })));
        let frame = Request::Multi(ops.to_vec()).to_frame(1);
        prop_assert_eq!(decode_multi(frame.slice(8..))?, ops);
    }
}

/// These have fields that the decoder ignores, so a round trip does not check them.
#[test]
fn auth_and_multi_match_captured_bytes() {
    let auth = "fffffffc 00000064 00000000 00000006 646967657374 00000006 626f623a7077";
    assert_eq!(Request::auth("digest", b"bob:pw").to_frame(-4), hex(auth));

    let check = MultiOp::Check { path: Some("/t".to_owned()), version: 1 };
    let multi = "00000007 0000000e 0000000d 00 ffffffff 00000002 2f74 00000001 ffffffff 01 ffffffff";
    assert_eq!(Request::Multi(vec![check]).to_frame(7), hex(multi));
}
