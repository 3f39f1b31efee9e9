//! Whatever a tenant sends in its own sessions, it neither learns nor changes anything below another's path.
//!
//! The tenant `a` sends the same random requests to two servers, on which `b` makes different writes. It must receive the
//! same bytes from both. `b` makes equally many writes on each, since every reply has the ensemble's zxid.

use crate::proto::keeper::KeeperOp;
use crate::proto::perms;
use crate::replica::keeper::{FLAGS_PATH, KeeperSettings};
use crate::replica::tests::*;
use crate::tree::tenant::{TENANTS_PATH, seal};
use quorate_base::rng::Rng;

const ROUNDS: usize = 60;

/// The digest identities of `a:a` and `b:b`.
const IDENTITIES: [(&str, &str); 2] =
    [("a", "mDmPUap4qvYwm+PZOtJ/scGyHLY="), ("b", "+F8zPn3x1CLx3qpYHEaRwIheWcc=")];
const FENCED: &[&str] = &["/t/b", "/t/b/x", "/t/b/y", "/t/b/x/x", "/t/b/x/y", "/t/b/old"];
const OPEN: &[&str] = &["/", "/t", "/", "/t", "/t/a", "/t/a/x", "/t/a/x/y", "/t/bb"];
const ODD: &[&str] = &[
    "",
    "t/b/x",
    "/t/",
    "/t/b/",
    "/t/b/x/",
    "//t/b/x",
    "/t//b/x",
    "/t/./b/x",
    "/t/a/../b/x",
    "/t/b/x\0",
    "/t/b/x/.",
];
/// A quota of ZooKeeper on the path of `b`, whose statistics show its usage.
const QUOTA: &[&str] = &[
    "/zookeeper/quota/t",
    "/zookeeper/quota/t/b",
    "/zookeeper/quota/t/b/zookeeper_limits",
    "/zookeeper/quota/t/b/zookeeper_stats",
];
const SYSTEM: &[&str] = &["/zookeeper", TENANTS_PATH, "/zookeeper/tenants/b", "/zookeeper/tenants/c"];

/// The codes of the operations that a multi and a multiRead can have, in ZooKeeper's dialect and in Keeper's.
const MULTI_PARTS: [&[i32]; 2] = [&[1, 2, 5, 13, 15, 19, 21], &[1, 2, 5, 13, 15, 501, 502, 503, 504, 505]];
const READ_PARTS: [&[i32]; 2] = [&[4, 8], &[3, 4, 8, 12, 500, 501, 504, 506, 507]];
/// The index of the session of `a` that has Keeper's dialect.
const KEEPER_SESSION: usize = 1;

fn pick<T: Copy>(dice: &mut Rng, choices: &[T]) -> T {
    choices[dice.below(choices.len() as u64) as usize]
}

fn draw_path(dice: &mut Rng) -> &'static str {
    let paths = pick(dice, &[FENCED, FENCED, FENCED, OPEN, OPEN, OPEN, ODD, QUOTA, SYSTEM]);
    pick(dice, paths)
}

fn draw_acl(dice: &mut Rng) -> Vec<Acl> {
    match dice.below(8) {
        0 => seal(),
        1 => acl(perms::ALL, "auth", ""),
        2 => acl(perms::READ | perms::ADMIN, "world", "anyone"),
        _ => open_acl(),
    }
}

/// Appends random arguments for an operation. A new operation does not compile until it has some here.
fn write_arguments(dice: &mut Rng, session: usize, code: i32, writer: &mut Writer) {
    let (path, version) = (draw_path(dice), pick(dice, &[-1, -1, 0, 1]));
    let Some(op) = Op::from_wire(code) else {
        return write_keeper_arguments(dice, KeeperOp::from_wire(code).unwrap(), writer.string(path));
    };
    match op {
        Op::Create | Op::Create2 => write_create(writer, path, pick(dice, &[0, 0, 1, 2, 3]), &draw_acl(dice)),
        Op::CreateContainer => write_create(writer, path, 4, &open_acl()),
        Op::CreateTtl => {
            write_create(writer, path, pick(dice, &[5, 6]), &open_acl());
            writer.i64(60_000);
        }
        Op::Delete | Op::Check | Op::DeleteContainer => _ = writer.string(path).i32(version),
        Op::SetData => _ = writer.string(path).string("from a").i32(version),
        Op::SetAcl => {
            Acl::encode_list(&draw_acl(dice), writer.string(path));
            writer.i32(version);
        }
        Op::Exists | Op::GetData | Op::GetChildren | Op::GetChildren2 => {
            writer.string(path).bool(dice.per_mille(500));
        }
        Op::GetAcl | Op::Sync | Op::GetEphemerals | Op::GetAllChildrenNumber | Op::Sasl => {
            _ = writer.string(path)
        }
        Op::AddWatch => _ = writer.string(path).i32(pick(dice, &[0, 1])),
        Op::CheckWatches | Op::RemoveWatches => _ = writer.string(path).i32(pick(dice, &[1, 2, 3, 4, 5])),
        Op::SetWatches | Op::SetWatches2 => {
            writer.i64(pick(dice, &[0, 50, i64::MAX]));
            for _ in 0..5 {
                writer.count(1).string(draw_path(dice));
            }
        }
        Op::Multi | Op::MultiRead => {
            let parts = if op == Op::Multi { MULTI_PARTS } else { READ_PARTS };
            for _ in 0..=dice.below(3) {
                let code = pick(dice, parts[session]);
                write_arguments(dice, session, code, writer.i32(code).bool(false).i32(-1));
            }
            writer.i32(-1).bool(true).i32(-1);
        }
        Op::Auth => _ = writer.i32(0).string("digest").string(pick(dice, &["b:wrong", "super:wrong"])),
        Op::Reconfig => _ = writer.buffer(None).string("2").buffer(None).i64(-1),
        Op::Ping | Op::WhoAmI | Op::CloseSession | Op::CreateSession | Op::Error => {}
    }
}

/// Appends the arguments after the path.
fn write_keeper_arguments(dice: &mut Rng, op: KeeperOp, writer: &mut Writer) {
    let version = pick(dice, &[-1, -1, 0, 1]);
    match op {
        KeeperOp::FilteredList => writer.bool(dice.per_mille(500)).u8(pick(dice, &[0, 1, 2])),
        KeeperOp::ListWithStatAndData => writer.bool(dice.per_mille(500)).u8(0).bool(true).bool(true),
        KeeperOp::CheckNotExists | KeeperOp::TryRemove => writer.i32(version),
        KeeperOp::CheckStat => writer.i32(version).raw(&[0xff; 68]),
        KeeperOp::RemoveRecursive | KeeperOp::ListRecursive => writer.i32(pick(dice, &[1, 3, 5, 7, 1_000])),
        KeeperOp::CreateIfNotExists => {
            Acl::encode_list(&open_acl(), writer.string("from a"));
            writer.i32(0)
        }
    };
}

/// Returns the operation codes from which a session of `a` draws.
fn operations(session: usize) -> Vec<i32> {
    let is_drawn = |code: &i32| match Op::from_wire(*code) {
        // The other session has an ephemeral node that is older than the fence, and rightly goes with it.
        Some(Op::CloseSession) => session == KEEPER_SESSION,
        Some(_) => true,
        None => session == KEEPER_SESSION && KeeperOp::from_wire(*code).is_some(),
    };
    (-100..1_000).filter(is_drawn).chain([Op::Multi, Op::MultiRead].map(Op::as_wire).repeat(4)).collect()
}

/// A server with both tenants. All ACLs are open at first, so only the fence protects `b`.
struct World {
    server: TestServer,
    admin: ConnId,
    a: [ConnId; 2],
    b: ConnId,
    /// The source of the writes of `b`, in which alone the worlds differ.
    secret: Rng,
}

impl World {
    fn new(mode: &str, secret: u64) -> World {
        let keeper = Some(KeeperSettings { request_bytes_max: 10_000 });
        let mut settings = Settings { keeper, ..settings() };
        settings.clients.tenants = Switch::On;
        let mut server = TestServer::with(settings, Recovered::default());
        let [admin, first, second, b] = ["super:test", "a:a", "a:a", "b:b"].map(|login| {
            let id = server.client();
            assert_eq!(server.err(id, auth(login)), 0);
            id
        });
        let mut send = |id, request: Bytes| assert_eq!(server.err(id, request.clone()), 0, "{request:?}");
        for path in ["/t", "/t/a", "/t/b", "/t/b/x"].iter().chain(QUOTA) {
            let data = if path.contains("zookeeper_") { "count=1000,bytes=100000" } else { "" };
            send(admin, create_node(path, data, &open_acl()));
        }

        // A node and watches of `a` that are older than the fence.
        send(second, read(1, Op::GetData, FLAGS_PATH, Watch::No));
        send(first, create(1, "/t/b/old", 1));
        send(first, read(1, Op::GetData, "/t/b/x", Watch::Yes));
        send(first, read(1, Op::GetChildren, "/t/b", Watch::Yes));
        send(second, request(1, Op::AddWatch, |writer| _ = writer.string("/").i32(1)));

        send(admin, create_node(TENANTS_PATH, "", &seal()));
        for (name, hash) in IDENTITIES {
            let spec =
                format!(r#"{{"path": "/t/{name}", "mode": "{mode}", "writers": ["digest:{name}:{hash}"]}}"#);
            send(admin, create_node(&format!("{TENANTS_PATH}/{name}"), &spec, &seal()));
        }
        send(first, create(1, "/t/a/x", 0));
        send(b, create(1, "/t/b/x/x", 0));
        World { server, admin, a: [first, second], b, secret: Rng::new(secret) }
    }

    /// Lets `b` make one write, which gets a zxid even if it fails.
    fn write_secret(&mut self) {
        let dice = &mut self.secret;
        let path = pick(dice, FENCED);
        let write = match dice.below(7) {
            // The fence would refuse this delete without a txn.
            0 | 1 if path != "/t/b" => delete(1, path, -1),
            2 => set_data(1, path, &vec![7; dice.below(100) as usize], -1),
            3 => set_acl(1, path, &draw_acl(dice), -1),
            _ => create(1, path, pick(dice, &[0, 0, 0, 1])),
        };
        self.server.request(self.b, write);
    }

    /// Returns data, ACL and stat of each node of `b`, and of its entry.
    fn fenced_nodes(&mut self) -> Vec<Bytes> {
        // Any further node would show in the stat of its parent.
        let paths = FENCED.iter().chain(&["/zookeeper/tenants/b"]);
        let reads = paths.flat_map(|path| [Op::GetData, Op::GetAcl].map(|op| read(1, op, path, Watch::No)));
        self.server.frames(self.admin, reads);
        self.server.replies(self.admin).into_iter().map(|frame| frame.body).collect()
    }

    /// Sends requests of `a`, and makes all writes durable. Returns all that `a` has noticed since the last call.
    fn send(&mut self, session: usize, requests: &[Bytes]) -> [(Vec<Frame>, Option<CloseMode>); 2] {
        for request in requests {
            if self.server.closed(self.a[session]).is_none() {
                self.server.frames(self.a[session], [request.clone()]);
            }
        }
        while self.server.sync_if_pending() {}
        self.server.disk = Disk::Instant;
        self.a.map(|id| (self.server.replies(id), self.server.closed(id)))
    }

    /// Replaces a session of `a` whose connection is closed.
    fn reopen(&mut self, session: usize) {
        if self.server.closed(self.a[session]).is_none() {
            return;
        }
        self.a[session] = self.server.client();
        assert_eq!(self.server.err(self.a[session], auth("a:a")), 0);
        if session == KEEPER_SESSION {
            assert_eq!(self.server.err(self.a[session], read(1, Op::GetData, FLAGS_PATH, Watch::No)), 0);
        }
    }
}

fn create_node(path: &str, data: &str, acl: &[Acl]) -> Bytes {
    request(1, Op::Create, |writer| {
        Acl::encode_list(acl, writer.string(path).string(data));
        writer.i32(0);
    })
}

/// The rounds in which `a` has learned or changed something.
#[derive(Default)]
struct Violations {
    leaks: Vec<String>,
    changes: Vec<String>,
}

fn explore(mode: &str, seed: u64, found: &mut Violations) {
    let (mut dice, codes) = (Rng::new(seed), [0, 1].map(operations));
    let mut worlds = [(); 2].map(|()| World::new(mode, dice.next_u64()));
    for round in 0..ROUNDS {
        let session = pick(&mut dice, &[0, 1]);
        let requests = [1, 2, 3, 4].map(|xid| {
            let (code, mut writer) = (pick(&mut dice, &codes[session]), Writer::new());
            write_arguments(&mut dice, session, code, writer.i32(xid).i32(code));
            writer.finish()
        });

        // With a manual disk, the requests of `a` meet a write of `b` that is not committed yet.
        let disk = pick(&mut dice, &[Disk::Instant, Disk::Instant, Disk::Manual]);
        let [left, right] = worlds.each_mut().map(|world| {
            world.reopen(session);
            world.server.disk = disk;
            world.write_secret();
            let before = (disk == Disk::Instant).then(|| world.fenced_nodes());
            let noticed = world.send(session, &requests);
            if before.is_some_and(|before| before != world.fenced_nodes()) {
                found.changes.push(format!("seed {seed}, round {round}: {requests:?}"));
            }
            noticed
        });
        if left != right {
            found.leaks.push(format!("seed {seed}, round {round}: {requests:?}\n{left:?}\n{right:?}"));
        }
    }
}

#[test]
fn tenant_neither_learns_nor_changes_anything_behind_another_fence() {
    let mut found = Violations::default();
    (0..crate::tier::pick(10, 60)).for_each(|seed| explore("enforce", seed, &mut found));
    assert!(found.changes.is_empty(), "a has changed a node of b:\n{}", found.changes.join("\n\n"));
    assert!(found.leaks.is_empty(), "a can tell the worlds apart:\n{}", found.leaks.join("\n\n"));
}

#[test]
fn report_mode_violates_both_halves_of_tenant_isolation() {
    let mut found = Violations::default();
    (0..3).for_each(|seed| explore("report", seed, &mut found));
    assert!(!found.leaks.is_empty());
    assert!(!found.changes.is_empty());
}
