//! The tools for files, run as programs on directories that Apache ZooKeeper wrote.
//!
//! Invariants:
//! * the exit status is 21 for the directory of a running server, 22 for damage, and 2 for invalid arguments.
//!
//! See also: their single functions (`storage`, `cli`).

use std::path::Path;
use std::process::Stdio;

use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated};

fn quorate(dir: &Dir, arguments: &[&str]) -> ProgramOutput {
    let mut command = isolated(PROGRAM);
    ProgramOutput::new(command.current_dir(dir.path("data")).args(arguments).output().unwrap())
}

/// Returns a directory with a copy of a sample.
fn sample(name: &str) -> Dir {
    let dir = Dir::new();
    let from =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/zookeeper-3.9.5").join(name).join("version-2");
    let to = dir.path("data/version-2");
    std::fs::create_dir_all(&to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        std::fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
    }
    dir
}

fn flip(dir: &Dir, name: &str, offset: usize) {
    let path = dir.path(name);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[offset] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn log_is_dumped_and_checked() {
    let dir = sample("standalone");
    let output = quorate(&dir, &["log", "dump", "version-2/log.97"]);
    assert_eq!((output.status, output.stderr.as_str()), (0, ""));
    let lines: Vec<&str> = output.stdout.lines().collect();
    assert_eq!((lines.len(), lines[0]), (16, "version-2/log.97: ZooKeeper transaction log, version 2"));
    let failed = " zxid 0xa2 multi create:/m2,1,[world:anyone:31],false,8;error:-103";
    assert!(lines[12].ends_with(failed), "{}", lines[12]);
    assert!(
        lines[14].contains(" session 0x1000025830b0000 cxid 0xa2 zxid 0xa4 delete /seq/n-0000000001"),
        "{}",
        lines[14]
    );

    let output =
        quorate(&dir, &["log", "dump", "--json", "--from", "0xa3", "--to", "163", "version-2/log.97"]);
    assert!(
        output.stdout.contains(r#""op":"error""#) && output.stdout.lines().count() == 1,
        "{}",
        output.stdout
    );

    let output = quorate(&dir, &["log", "check", "version-2/log.97", "version-2/log.3e"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(
        output.stdout.starts_with("version-2/log.97: valid, 14 txns (0x97 to 0xa4), "),
        "{}",
        output.stdout
    );

    flip(&dir, "data/version-2/log.3e", 7);
    let output = quorate(&dir, &["log", "dump", "version-2/log.3e"]);
    assert!(
        output.stdout.starts_with("version-2/log.3e: ZooKeeper transaction log, version 3\n"),
        "{}",
        output.stdout
    );
    flip(&dir, "data/version-2/log.3e", 7);

    let output = quorate(&dir, &["log", "check", "--data-dir", "."]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(
        output.stdout.starts_with("a start loads snapshot 0x95 and replays 15 txns\n"),
        "{}",
        output.stdout
    );
    assert!(!output.stdout.contains("diverged"), "{}", output.stdout);
}

#[test]
fn corruption_is_reported_with_file_and_offset() {
    let dir = sample("standalone");
    flip(&dir, "data/version-2/log.97", 87);

    let output = quorate(&dir, &["log", "check", "version-2/log.97"]);
    assert_eq!(output.status, 22);
    assert!(
        output.stderr.contains("version-2/log.97 is damaged at offset 16: an entry has the checksum"),
        "{}",
        output.stderr
    );

    let started = quorate(&dir, &["log", "check", "--data-dir", "."]);
    assert_eq!(started.status, 22, "{}", started.stderr);
    assert!(started.stderr.contains("version-2/log.97 is damaged at offset 16"), "{}", started.stderr);

    let output = quorate(&dir, &["log", "dump", "version-2/log.97"]);
    assert_eq!(
        (output.status, output.stdout.lines().count()),
        (22, 16),
        "the dump continues after the damage"
    );
    assert!(output.stdout.contains("CRC ERROR - "), "{}", output.stdout);

    let output = quorate(&dir, &["log", "fix", "version-2/log.97"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(
        output.stdout.starts_with("fixed 0x97 at offset 16: an entry has the checksum"),
        "{}",
        output.stdout
    );
    assert!(
        output.stdout.contains("log.97.fixed has 14 txns, 1 of them with a corrected checksum\n"),
        "{}",
        output.stdout
    );
    assert!(output.stdout.contains("next, move the copy to version-2/log.97;"), "{}", output.stdout);
    assert_eq!(quorate(&dir, &["log", "check", "version-2/log.97.fixed"]).status, 0);
    assert_eq!(
        quorate(&dir, &["log", "check", "version-2/log.97"]).status,
        22,
        "the log itself is unchanged"
    );

    flip(&dir, "data/version-2/snapshot.95", 400);
    let output = quorate(&dir, &["snapshot", "check", "version-2/snapshot.95", "version-2/snapshot.3c"]);
    assert_eq!(output.status, 22);
    assert!(output.stderr.contains("version-2/snapshot.95 is damaged at offset"), "{}", output.stderr);
    assert!(
        output.stdout.starts_with("version-2/snapshot.3c: valid, 61 nodes, plain, "),
        "{}",
        output.stdout
    );
}

#[test]
fn log_check_uses_the_config_like_a_server_start() {
    let dir = sample("rejoined");
    std::fs::remove_file(dir.path("data/version-2/snapshot.0")).unwrap();
    let check = |settings: &str| {
        dir.write("data/zoo.cfg", &format!("dataDir=.\n{settings}"));
        quorate(&dir, &["log", "check", "--config", "zoo.cfg"])
    };
    let output = check("");
    assert_eq!(output.status, 22, "{}", output.stdout);
    assert!(output.stderr.contains("set snapshot.trust.empty=true"), "{}", output.stderr);
    let output = check("snapshot.trust.empty=true\n");
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(output.stdout.starts_with("a start finds no snapshot and replays "), "{}", output.stdout);
    let output = check("snapshot.trust.empty=perhaps\n");
    assert_eq!(output.status, 2, "{}", output.stdout);
    assert!(
        output.stderr.contains("snapshot.trust.empty=perhaps: expected true or false"),
        "{}",
        output.stderr
    );
}

#[test]
fn log_is_truncated_only_as_requested() {
    let dir = sample("standalone");
    let output = quorate(&dir, &["log", "cut", "--after", "0xa0", "version-2/log.97"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(output.stdout.contains("log.97.choppeda0 ends with 0xa0"), "{}", output.stdout);
    let output = quorate(&dir, &["log", "check", "version-2/log.97.choppeda0", "version-2/log.97"]);
    assert!(output.stdout.contains("choppeda0: valid, 10 txns (0x97 to 0xa0)"), "{}", output.stdout);
    assert!(output.stdout.contains("log.97: valid, 14 txns"), "{}", output.stdout);

    assert_eq!(quorate(&dir, &["log", "cut", "version-2/log.97"]).status, 2);

    let whole = std::fs::read(dir.path("data/version-2/log.97")).unwrap();
    let output = quorate(&dir, &["log", "cut", "--in-place", "--after", "98", "version-2/log.97"]);
    assert_eq!(output.status, 2, "98 is 0x62");
    let reason = "log.97: the file holds 0x97 to 0xa4, but not 0x62 (98); was 0x98 meant?\n";
    assert!(output.stderr.ends_with(reason), "{}", output.stderr);
    assert_eq!(std::fs::read(dir.path("data/version-2/log.97")).unwrap(), whole);

    let output = quorate(&dir, &["log", "cut", "--in-place", "--after", "0x60", "version-2/log.3e"]);
    assert_eq!(output.status, 2);
    assert!(output.stderr.contains("log.97 continues it"), "{}", output.stderr);

    let output = quorate(&dir, &["log", "cut", "--in-place", "--after", "0xa0", "version-2/log.97"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    let output = quorate(&dir, &["log", "check", "--data-dir", "."]);
    assert!(output.stdout.contains("result: last txn 0xa0"), "{} {}", output.stdout, output.stderr);
}

#[test]
fn truncating_at_the_corruption_makes_the_log_usable() {
    let dir = sample("standalone");
    flip(&dir, "data/version-2/log.97", 1_000);
    let check = || quorate(&dir, &["log", "check", "--data-dir", "."]);
    assert_eq!(check().status, 22);
    let output = quorate(&dir, &["log", "cut", "--at-damage", "--in-place", "version-2/log.97"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    let (_, result) =
        output.stdout.split_once("log.97 ends with ").unwrap_or_else(|| panic!("{}", output.stdout));
    let (last, _) = result.split_once(' ').expect("the offset follows");
    let output = check();
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(output.stdout.contains(&format!("result: last txn {last}")), "{}", output.stdout);
}

#[test]
fn snapshots_are_dumped_summarized_and_compared() {
    let dir = sample("standalone");
    let output = quorate(&dir, &["snapshot", "dump", "--data", "version-2/snapshot.95"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert!(
        output.stdout.starts_with("ZNode Details (count=151):\n----\n/\n  cZxid = 0x00000000000000\n"),
        "{}",
        output.stdout
    );
    assert!(output.stdout.contains("\n0x1000025830b0000, 10000, 0\n"), "{}", output.stdout);

    let output = quorate(&dir, &["snapshot", "stat", "--json", "version-2/snapshot.95"]);
    assert!(
        output.stdout.contains(r#""nodes":150"#) && output.stdout.contains(r#""zxid":"0x95""#),
        "{}",
        output.stdout
    );
    let output = quorate(&dir, &["snapshot", "stat", "--below", "/zookeeper", "version-2/snapshot.95"]);
    assert!(output.stdout.starts_with(" /zookeeper\n   children: 2\n"), "{}", output.stdout);

    let same = quorate(&dir, &["snapshot", "diff", "version-2/snapshot.95", "version-2/snapshot.95"]);
    assert_eq!((same.status, same.stdout.as_str()), (0, ""));
    let output = quorate(&dir, &["snapshot", "diff", "version-2/snapshot.3c", "version-2/snapshot.95"]);
    assert_eq!(output.status, 1);
    assert!(output.stdout.lines().filter(|line| line.starts_with("+ /")).count() == 89, "{}", output.stdout);
    let output = quorate(&dir, &["snapshot", "diff", "version-2/nothing", "version-2/snapshot.95"]);
    assert_eq!(output.status, 2, "{}", output.stderr);
}

#[test]
fn closed_stdout_does_not_panic() {
    let dir = sample("standalone");
    let tools: [&[&str]; 8] = [
        &["snapshot", "diff", "version-2/snapshot.3c", "version-2/snapshot.95"],
        &["snapshot", "check", "version-2/snapshot.95"],
        &["snapshot", "dump", "version-2/snapshot.95"],
        &["snapshot", "stat", "version-2/snapshot.95"],
        &["log", "check", "--data-dir", "."],
        &["log", "dump", "version-2/log.97"],
        &["purge", "--data-dir", ".", "--dry-run"],
        &["man"],
    ];

    for tool in tools {
        let run = |out: Stdio| {
            let mut command = isolated(PROGRAM);
            command.current_dir(dir.path("data")).args(tool).stdout(out);
            let output = command.output().unwrap();
            (output.status.code(), String::from_utf8(output.stderr).unwrap())
        };

        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let reason = "quorate: cannot write to standard output: No space left on device (os error 28)\n";
        assert_eq!(run(full.into()), (Some(1), reason.to_owned()), "{tool:?}");

        let (reader, closed) = std::io::pipe().unwrap();
        drop(reader);
        assert_eq!(run(closed.into()), (Some(1), String::new()), "{tool:?}");
    }
}

#[test]
fn tools_do_not_touch_a_running_servers_directory() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\nsnapshot.compression.method=snappy\n",
        dir.data()
    );
    let mut server = Server::start(&dir, &config, &[]);
    dir.write("zoo.cfg", &config);
    let zoo_cfg = dir.path("zoo.cfg").display().to_string();

    let output = quorate(&dir, &["purge", "--config", &zoo_cfg]);
    assert_eq!(output.status, 1);
    assert!(output.stderr.contains("no admin port; set autopurge.purgeInterval=1"), "{}", output.stderr);

    let tools: [&[&str]; 2] = [&["log", "check"], &["init", "--myid", "1", "--force"]];
    for tool in tools {
        let output = quorate(&dir, &[tool, &["--config", &zoo_cfg]].concat());
        assert_eq!(output.status, 21, "{tool:?}: {}{}", output.stdout, output.stderr);
        assert!(output.stderr.contains("another process uses this directory"), "{}", output.stderr);
    }
    let output = quorate(&dir, &["snapshot", "check", "version-2/snapshot.0.snappy"]);
    assert_eq!(output.stdout, "version-2/snapshot.0.snappy: valid, 4 nodes, snappy, no digest\n");

    assert!(server.stop().success());

    let output = quorate(&dir, &["log", "check", "--config", &zoo_cfg]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    let output = quorate(&dir, &["purge", "--config", &zoo_cfg, "--dry-run"]);
    assert_eq!((output.status, output.stdout.as_str()), (0, "0 files\n"));

    let output = quorate(&dir, &["init", "--config", &zoo_cfg, "--myid", "3"]);
    assert_eq!(output.status, 2);
    assert!(
        output.stderr.contains("it already exists") && output.stderr.contains("--force"),
        "{}",
        output.stderr
    );
    let output = quorate(&dir, &["init", "--config", &zoo_cfg, "--myid", "3", "--force"]);
    assert_eq!(output.status, 0, "{}", output.stderr);
    let mut names = dir.names("data");
    names.sort();
    assert_eq!(names, ["initialize", "myid", "quorate.lock", "version-2"]);

    assert_eq!(quorate(&dir, &["init", "--myid", "-1", "--data-dir", "."]).status, 2);
    let output = quorate(&dir, &["init", "--myid", "70000", "--data-dir", "new/data"]);
    assert_eq!(
        (output.status, dir.names("data/new/data").contains(&"myid".to_owned())),
        (0, true),
        "{}",
        output.stderr
    );
    assert_eq!(quorate(&dir, &["purge"]).status, 2);
}
