//! Starts on the data directories of Apache ZooKeeper's releases.
//!
//! In: `tests/data/zookeeper-VERSION`, written by `tests/system/apache/samples.py`: a snapshot and the logs of a killed
//! server, and its replies to some commands of the shell. Out: Quorate's replies to those commands.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program, run_until_exit, run_with};

#[test]
fn zookeeper_samples_keep_data_stats_and_acls() {
    for version in ["3.4.14", "3.5.10", "3.6.4", "3.7.2", "3.10.0"] {
        let (dir, port) = (copy_sample(version, ""), free_port());
        let mut server = Server::start(&dir, &config(&dir, port), &[]);
        assert_replies(version, port);
        assert!(server.stop().success());
    }
}

#[test]
fn zookeeper_3_4_log_without_a_snapshot_needs_trust_empty() {
    let (dir, port) = (copy_sample("3.4.14", "log."), free_port());
    let (status, output) = run_until_exit(&dir, &config(&dir, port));
    assert_eq!(status, Some(22), "{output}");
    assert!(output.contains("snapshot.trust.empty=true") && output.contains("ZooKeeper 3.4"), "{output}");

    let trusting = config(&dir, port) + "snapshot.trust.empty=true\n";
    let mut server = Server::start(&dir, &trusting, &["replaying the log on an empty tree"]);
    assert_replies("3.4.14", port);
    assert!(server.stop().success());

    // The error promises that one start with the setting is enough.
    let mut server = Server::start(&dir, &config(&dir, port), &[]);
    assert_replies("3.4.14", port);
    assert!(server.stop().success());
}

#[test]
fn unmounted_log_volume_is_refused_until_it_is_mounted() {
    let (dir, port) = (copy_sample("3.10.0", "snapshot."), free_port());
    let config = format!("{}dataLogDir={}\n", config(&dir, port), dir.path("volume").display());
    fs::create_dir(dir.path("volume")).unwrap();
    for (status, output) in [run_until_exit(&dir, &config), run_with(&dir, &["--check", "zoo.cfg"])] {
        assert!(status == Some(22) && output.contains("mount the volume of dataLogDir"), "{output}");
    }

    fs::rename(copy_sample("3.10.0", "log.").path("data"), dir.path("volume")).unwrap();
    let mut server = Server::start(&dir, &config, &[]);
    assert_replies("3.10.0", port);
    assert!(server.stop().success());
}

#[test]
fn snapshot_restored_by_hand_serves_once_the_log_has_a_directory() {
    let (dir, port) = (copy_sample("3.10.0", "snapshot."), free_port());
    let config = format!("{}dataLogDir={}\n", config(&dir, port), dir.path("volume").display());
    assert!(run_until_exit(&dir, &config).1.contains("Create the directory only if"));

    fs::create_dir_all(dir.path("volume/version-2")).unwrap();
    assert!(Server::start(&dir, &config, &["fuzzy snapshot without a log"]).stop().success());
}

fn sample(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/zookeeper-{version}"))
}

/// Returns a directory with the sample's files whose names begin with `prefix`.
fn copy_sample(version: &str, prefix: &str) -> Dir {
    let dir = Dir::new();
    fs::create_dir(dir.path("data/version-2")).unwrap();
    for file in fs::read_dir(sample(version).join("version-2")).unwrap().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with(prefix) {
            fs::copy(file.path(), dir.path("data/version-2").join(file.file_name())).unwrap();
        }
    }
    dir
}

fn config(dir: &Dir, port: u16) -> String {
    format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data())
}

fn assert_replies(version: &str, port: u16) {
    let commands = File::open(sample(version).join("commands.txt")).unwrap();
    let mut shell = program();
    shell.args(["shell", "--server", &format!("127.0.0.1:{port}")]).env("TZ", "UTC").stdin(commands);

    let replies = ProgramOutput::new(shell.output().unwrap()).expect_success();
    let expected = fs::read_to_string(sample(version).join("replies.txt")).unwrap();
    assert_eq!(replies, format!("Connecting to 127.0.0.1:{port}\n{expected}"), "{version}");
}
