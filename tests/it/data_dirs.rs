//! Starts on existing data: of earlier releases, of a restore, and of a member that is started standalone.
//!
//! In: `tests/data/quorate-e0d202a`, three members as that release left them: founded by 1 and 2, joined by 3 with a
//! reconfig, 1 with a configuration directory that it could not write (`DIR` in their files stands for the directory of
//! each); `quorate-8b9ffc1`, the same members after that release had run them, with identities and separate volumes for
//! the logs; `quorate-f70b9b6f`, the same once more, and the disks of a standby, a promotion, a restore and a recovery;
//! `quorate-4e78c043`, the members in format 2, a backup and an export; `quorate-e90fbcd6`, the same with a tenant, and
//! contexts; `quorate-c343ccc7`, the same with an archive on member 3; `quorate-60b5cee3`, the same with a second archive;
//! `quorate-b4879e59`, the same once more; and a snapshot of a busy ZooKeeper 3.9.5.
//! Out: the log of a start, and the tree.
//!
//! Invariants:
//! * every release opens the directories of earlier ones without loss.
//!
//! See also: the bytes of the files (`storage`).

use std::fs::{self, File};
use std::path::Path;

use crate::testkit::client::{Client, query};
use crate::testkit::process::{Dir, PROGRAM, Server, free_port, isolated, run_until_exit};

/// The client ports of the members, by number.
const PORTS: [u16; 3] = [28_871, 28_872, 28_873];
/// A session that was open when the members stopped, and its password.
const SESSION: i64 = 0x2a2_9c08_6e41_32c4;
const PASSWORD: u128 = 0x4ab8_ee8a_e880_a8d4_c64e_5737_3c89_db73;
const MEMBERS: &str = "server.1=127.0.0.1:28881:28891:participant;127.0.0.1:28871 \
    server.2=127.0.0.1:28882:28892:participant;127.0.0.1:28872 \
    server.3=127.0.0.1:28883:28893:participant;127.0.0.1:28873";

/// The data of a release, in `tests/data`.
struct Sample {
    folder: &'static str,
    /// The last txn, as `quorate log check` prints it.
    last: &'static str,
    nodes: u32,
    digest: &'static str,
    epoch: u32,
    /// The file with the membership of member 1.
    stored: &'static str,
}

const SAMPLES: [Sample; 8] = [
    Sample {
        folder: "quorate-e0d202a",
        last: "0x100000044",
        nodes: 38,
        digest: "0x1246bc8dbc",
        epoch: 1,
        stored: "data/zoo-5f3a.cfg.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-8b9ffc1",
        last: "0x200000003",
        nodes: 39,
        digest: "0x1343c6f89c",
        epoch: 2,
        stored: "data/quorate.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-f70b9b6f",
        last: "0x300000003",
        nodes: 40,
        digest: "0x13aae73523",
        epoch: 3,
        stored: "data/quorate.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-4e78c043",
        last: "0x400000005",
        nodes: 41,
        digest: "0x14a779844f",
        epoch: 4,
        stored: "data/quorate.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-e90fbcd6",
        last: "0x500000009",
        nodes: 45,
        digest: "0x14e57a022a",
        epoch: 5,
        stored: "data/quorate.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-c343ccc7",
        last: "0x800000006",
        nodes: 46,
        digest: "0x16529555de",
        epoch: 8,
        stored: "data/quorate.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-60b5cee3",
        last: "0xa00000005",
        nodes: 47,
        digest: "0x16a56795b1",
        epoch: 10,
        stored: "data/quorate.dynamic.10000002a",
    },
    Sample {
        folder: "quorate-b4879e59",
        last: "0xb00000003",
        nodes: 48,
        digest: "0x1781ac2e61",
        epoch: 11,
        stored: "data/quorate.dynamic.10000002a",
    },
];

/// The folder, last txn, number of nodes and digest of disks that are a quorum by themselves. The standby is not promoted
/// yet, and no server has run on the last two.
const SINGLE_DISKS: [(&str, &str, u32, &str); 4] = [
    ("quorate-f70b9b6f/standby", "0x10000000e", 14, "0x63f36fcf1"),
    ("quorate-f70b9b6f/promoted", "0x1000100000004", 16, "0x63ec746a6"),
    ("quorate-f70b9b6f/restored", "0x3e8002cc8fb", 15, "0x6e62cc8fa"),
    ("quorate-f70b9b6f/recovered", "0x3e90060b8de", 14, "0x62560b8dd"),
];
/// The admin port of these disks' servers.
const ADMIN: &str = "127.0.0.1:28861";

/// A lock on the members' ports, which are fixed in their files: only one test may use them at a time.
struct Ports(#[expect(dead_code, reason = "the lock lives as long as the file is open")] File);

impl Ports {
    fn take() -> Ports {
        let file = File::create(std::env::temp_dir().join("quorate-data-dirs.lock")).unwrap();
        file.lock().unwrap();
        Ports(file)
    }
}

pub fn copy_all(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let to = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_all(&path, &to);
        } else {
            fs::copy(&path, &to).unwrap();
        }
    }
}

/// Returns a copy of a member's directory, and its configuration.
fn member(sample: &Sample, number: usize) -> (Dir, String) {
    copy_of(&format!("{}/{number}", sample.folder))
}

/// Returns a copy of a server's directory in `tests/data`, and its configuration.
fn copy_of(folder: &str) -> (Dir, String) {
    let dir = Dir::new();
    copy_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(folder), &dir.path(""));
    let here = dir.path("").display().to_string();
    let config = fs::read_to_string(dir.path("zoo.cfg")).unwrap().replace("DIR", here.trim_end_matches('/'));
    dir.write("zoo.cfg", &config);
    (dir, config)
}

fn mode(port: u16) -> String {
    let reply = query(port, "srvr");
    reply.lines().find_map(|line| line.strip_prefix("Mode: ")).unwrap_or_default().to_owned()
}

/// Checks that `quorate log check` finds a complete disk with this tree.
fn assert_whole(dir: &Dir, last: &str, nodes: u32, digest: &str) {
    let mut check = isolated(PROGRAM);
    let output =
        check.args(["log", "check", "--json", "--config"]).arg(dir.path("zoo.cfg")).output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let expected = serde_json::json!({
        "whole": true, "last": last, "nodes": nodes, "digest": digest, "digestMismatches": 0,
    });
    for (key, value) in expected.as_object().unwrap() {
        assert_eq!(&report[key], value, "{key} of the disk that ends at {last}: {report}");
    }
}

#[test]
fn released_data_dirs_open_and_serve() {
    let _ports = Ports::take();
    SAMPLES.iter().for_each(assert_opens_and_serves);
}

fn assert_opens_and_serves(sample: &Sample) {
    let members: Vec<(Dir, String)> = (1..=3).map(|number| member(sample, number)).collect();

    for (dir, _) in &members {
        assert_whole(dir, sample.last, sample.nodes, sample.digest);
    }

    let mut servers: Vec<Server> = members
        .iter()
        .map(|(dir, config)| {
            Server::spawn(
                dir,
                config,
                &["no voter to transfer", "tolerate no more failures", "fence refuses"],
            )
        })
        .collect();
    let stored = [sample.stored, "zoo.cfg.dynamic.10000002a", "zoo.cfg.dynamic.10000002a"];
    for ((server, (dir, _)), stored) in servers.iter_mut().zip(&members).zip(stored) {
        let epoch = sample.epoch;
        server.wait_for(&format!("epochs=Epochs {{ accepted: {epoch}, current: {epoch} }} may_vote=true"));
        let file = dir.path(stored).display().to_string();
        server.wait_for(&format!(
            "effective membership file=\"{file}\" version=0x10000002a members=\"{MEMBERS}\""
        ));
    }
    servers.iter_mut().for_each(Server::wait_until_serving);

    let held = Client::reconnect(PORTS[0], SESSION, &PASSWORD.to_be_bytes());
    assert_eq!(held.session, SESSION);
    for port in PORTS {
        let mut client = Client::connect(port);
        client.sync("/");
        let data = ["/app/n1", "/app/n29", "/app/mine", "/app/seq-0000000031"].map(|path| client.data(path));
        assert_eq!(
            data,
            ["more-1", "data-29", "held", "s"].map(|text| Ok(text.as_bytes().to_vec())),
            "{port}"
        );
        assert_eq!([client.data("/app/n30"), client.data("/app/acl")], [Err(-101), Err(-102)]);
        if members[0].1.contains("quorate.tenants=true") {
            assert_eq!(client.data("/team"), Err(-102), "the tenant keeps its fence");
        }
        assert_eq!(client.create(&format!("/new-{port}"), b""), 0);
        client.close();
    }
    held.close();

    let modes: Vec<String> = PORTS.map(mode).into_iter().filter(|mode| mode == "leader").collect();
    assert_eq!(modes.len(), 1);
    assert!(servers.iter_mut().all(|server| server.stop().success()));
}

#[test]
fn released_backup_and_export_open_whole() {
    for release in
        ["quorate-4e78c043", "quorate-e90fbcd6", "quorate-c343ccc7", "quorate-60b5cee3", "quorate-b4879e59"]
    {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(release);
        let expected = fs::read_to_string(folder.join("export.jsonl")).unwrap();
        for file in ["file:backup.gz", "file:export.jsonl"] {
            let mut export = isolated(PROGRAM);
            let output = export.args(["shell", "export", file, "-"]).current_dir(&folder).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{release}: {file}");
        }
    }
}

#[test]
fn released_contexts_are_listed() {
    for release in ["quorate-e90fbcd6", "quorate-c343ccc7", "quorate-60b5cee3", "quorate-b4879e59"] {
        let file = format!("{}/tests/data/{release}/contexts.json", env!("CARGO_MANIFEST_DIR"));
        let output =
            isolated(PROGRAM).args(["context", "list"]).env("QUORATE_CONTEXTS_FILE", file).output().unwrap();
        let table = String::from_utf8_lossy(&output.stdout);
        assert!(table.contains("*        prod     127.0.0.1:28871,127.0.0.1:28872"), "{table}");
        assert!(table.contains("staging  127.0.0.1:28873/app"), "{table}");
    }
}

#[test]
fn released_archive_is_read_by_history() {
    // The history has a gap after each archive, which begins at its last txn.
    for (member, last) in [
        ("quorate-c343ccc7/3", "0x500000009"),
        ("quorate-60b5cee3/3", "0x800000006"),
        ("quorate-b4879e59/3", "0x800000006"),
    ] {
        let (dir, _) = copy_of(member);
        let mut history = isolated(PROGRAM);
        history.args(["history", "/by-0.3", "--data-dir", "data", "--data-log-dir", "log"]);
        let output = history.current_dir(dir.path("")).output().unwrap();
        let table = String::from_utf8_lossy(&output.stdout);
        assert!(table.contains("0x500000008  create"), "{member}: {output:?}");
        assert!(table.contains(&format!("(zxid {last}) and ")), "{member}: {output:?}");
    }
}

#[test]
fn released_standby_promoted_restored_and_recovered_disks_serve() {
    let _ports = Ports::take();
    for (folder, last, nodes, digest) in SINGLE_DISKS {
        let (dir, config) = copy_of(folder);
        assert_whole(&dir, last, nodes, digest);

        let expected_warnings =
            ["no voter to transfer", "member unreachable", "code=SourceLost", "set aside"];
        let mut server = Server::spawn(&dir, &config, &expected_warnings);
        if folder.ends_with("standby") {
            server.wait_for("data loaded");
            let mut promote = isolated(PROGRAM);
            promote.args(["promote", "--force", "--admin", ADMIN]);
            server.retry_until_logged("to=Leading", || drop(promote.output().unwrap()));
        } else {
            server.wait_until_serving();
        }

        let mut client = Client::connect(PORTS[0]);
        assert_eq!(mode(PORTS[0]), "leader", "{folder}");
        for path in ["/early-000", "/late-004"] {
            assert_eq!(client.data(path), Ok(path.as_bytes().to_vec()), "{folder}");
        }
        assert_eq!(client.create("/new", b""), 0, "{folder}");
        client.close();
        assert!(server.stop().success());
    }
}

#[test]
fn disk_that_ran_standalone_still_serves_and_then_seeds_an_ensemble() {
    // The log contains the reconfig; the file with the membership is a copy of the first member's.
    let ((dir, _), (first, _)) = (member(&SAMPLES[0], 3), member(&SAMPLES[0], 1));
    let stored = "data/zoo-5f3a.cfg.dynamic.10000002a";
    fs::copy(first.path(stored), dir.path(stored)).unwrap();
    let [port, quorum, election]: [u16; 3] = std::array::from_fn(|_| free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());

    assert_eq!(run_until_exit(&dir, &config).0, Some(78));
    dir.write("data/version-2/quorate-standalone", "100000044\n");
    let mut server = Server::start(&dir, &config, &["standalone on the disk of an ensemble's member"]);
    assert!(server.has_logged("standalone on the disk of an ensemble's member"));
    let unused = dir.path(stored).display().to_string();
    assert!(server.has_logged(&format!("standalone by configuration unused=\"{unused}\"")));
    assert_eq!(Client::connect(port).data("/app/n1"), Ok(b"more-1".to_vec()));
    server.wait_for("snapshot written");
    assert!(server.stop().success());

    dir.remove(stored);
    let own = format!(
        "tickTime=200\ninitLimit=150\nsyncLimit=50\nreconfigEnabled=true\nstandaloneEnabled=false\n\
         server.3=127.0.0.1:{quorum}:{election}:participant;{port}\n"
    );
    let mut server = Server::start(&dir, &(config + &own), &[]);
    assert_eq!(mode(port), "leader");
    assert!(server.stop().success());
}

#[test]
fn static_membership_stays_effective_without_reconfig() {
    let (dir, _) = member(&SAMPLES[0], 1);
    let [port, quorum, election, admin]: [u16; 4] = std::array::from_fn(|_| free_port());
    let own = format!("server.1=127.0.0.1:{quorum}:{election}:participant;127.0.0.1:{port}");

    let config = |more| {
        let data = dir.data();
        format!(
            "dataDir={data}\ntickTime=200\ninitLimit=150\nsyncLimit=50\nstandaloneEnabled=false\n\
             admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n{own}\n{more}"
        )
    };

    let aside = "stored membership set aside";
    let mut server = Server::start(&dir, &config(""), &[aside]);
    assert!(server.has_logged(&format!("zoo.cfg\" version=0x0 members=\"{own}\"")));
    let output = query(admin, "GET /v1/member HTTP/1.1\r\nHost: here\r\nConnection: close\r\n\r\n");
    assert!(output.contains(r#""source":"Configuration""#), "{output}");
    assert!(server.stop().success());

    let mut server = Server::start(&dir, &config("reconfigEnabled=true\n"), &[]);
    assert!(
        server.has_logged(&format!("version=0x0 members=\"{own}\"")),
        "the earlier membership does not return"
    );
    let mut client = Client::connect(port);
    assert_eq!((client.data("/app/n1"), client.create("/new", b"")), (Ok(b"more-1".to_vec()), 0));
    client.close();
    assert!(server.stop().success());
}

#[test]
fn snapshot_taken_under_load_is_restored_without_its_log() {
    let (dir, port) = (Dir::new(), free_port());
    let sample =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/zookeeper-3.9.5/standalone/version-2");

    fs::create_dir(dir.path("data/version-2")).unwrap();
    fs::copy(sample.join("snapshot.95"), dir.path("data/version-2/snapshot.95")).unwrap();
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let warning = "fuzzy snapshot without a log";

    let mut server = Server::start(&dir, &config, &[warning]);
    assert!(server.has_logged(warning));
    assert!(server.stop().success());

    // Without a write the next start is the same. After a write, the log continues from the snapshot.
    let mut server = Server::start(&dir, &config, &[warning]);
    let mut client = Client::connect(port);
    assert_eq!(client.create("/new", b"x"), 0);
    server.kill();
    let mut server = Server::start(&dir, &config, &["raising it to that"]);
    assert!(!server.has_logged(warning));
    assert_eq!(Client::connect(port).data("/new"), Ok(b"x".to_vec()));
    assert!(server.stop().success());

    // A log that ends too early is an error, since its server acknowledged the missing txns.
    dir.remove("data/version-2");
    fs::create_dir(dir.path("data/version-2")).unwrap();
    for name in ["snapshot.95", "log.1"] {
        fs::copy(sample.join(name), dir.path("data/version-2").join(name)).unwrap();
    }
    let (status, output) = crate::testkit::process::run_until_exit(&dir, &config);
    assert_eq!(status, Some(22), "{output}");
    assert!(output.contains("snapshot.95: it may contain effects of txns up to 0x"), "{output}");
}
