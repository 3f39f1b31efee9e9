//! `undo`: clocks that run backwards, and its output.

use std::fs;

use super::{Fixture, http};
use crate::testkit::client::{Client, token_header};
use crate::testkit::process::{Dir, Server};

/// Starts a server whose txns 2 and 3 create `/app` and `/other`. Each of `writes` then stores its own zxid in a node,
/// at a time in ms. The logs have `txns_per_log` txns each.
fn with_times(writes: &[(&str, i64)], txns_per_log: usize) -> Fixture {
    let mut first = Fixture::start("", Server::spawn);
    let mut client = Client::connect(first.port);
    assert_eq!([client.create("/app", b""), client.create("/other", b"")], [0; 2]);
    for (zxid, (path, _)) in (4..).zip(writes) {
        assert_eq!(client.set(path, format!("{zxid}").as_bytes()), 0);
    }
    assert!(first.server.stop().success());

    // An entry is a checksum, a length, the txn and a mark. The digest at the end of a txn covers times, so it goes.
    let (dir, old) = (Dir::new(), format!("{}/version-2", first.dir.data()));
    let log = fs::read(format!("{old}/log.1")).unwrap();
    let (header, mut rest) = log.split_at(16);
    let mut entries = Vec::new();
    for time_ms in [1, 2, 3].into_iter().chain(writes.iter().map(|write| write.1)) {
        let length = u32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize;
        let mut txn = rest[12..][..length - 12].to_vec();
        txn[20..28].copy_from_slice(&time_ms.to_be_bytes());
        let checksum = u64::from(simd_adler32::adler32(&txn.as_slice()));
        entries.push([&checksum.to_be_bytes()[..], &(txn.len() as u32).to_be_bytes(), &txn, b"B"].concat());
        rest = &rest[12 + length + 1..];
    }

    let new = format!("{}/version-2", dir.data());
    fs::create_dir_all(&new).unwrap();
    fs::copy(format!("{old}/snapshot.0"), format!("{new}/snapshot.0")).unwrap();
    for (zxid, entries) in (1..).step_by(txns_per_log).zip(entries.chunks(txns_per_log)) {
        fs::write(format!("{new}/log.{zxid:x}"), [header, &entries.concat()].concat()).unwrap();
    }

    let Fixture { port, admin, .. } = first;
    let config = format!("dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\n", dir.data());
    let mut server = Server::spawn(&dir, &config, &[]);
    server.wait_until_serving();
    Fixture { server, dir, port, admin }
}

#[test]
fn time_after_a_clock_jump_is_refused_with_its_candidates() {
    for txns_per_log in [1, 2, 100] {
        let fixture =
            with_times(&[("/app", 10), ("/other", 3_600_000), ("/app", 20), ("/app", 40)], txns_per_log);
        for command in [
            "undo /app --yes {server} --to",
            "snapshot save never {admin} --at",
            "snapshot save never {data} --at",
        ] {
            let refusal = fixture.run(&format!("{command} 1970-01-01T00:00:00.030Z")).expect_failure(1);
            assert!(refusal.contains("it may mean zxid 0x4 or zxid 0x6;"), "{refusal}");
        }
        let data = || Client::connect(fixture.port).data("/app").unwrap();
        assert_eq!(data(), b"7");

        // A candidate works, and so do the times that the clock has passed only once.
        for (to, expected) in [("0x6", b"6"), ("1970-01-01T00:00:00.015Z", b"4"), ("1970-01-01T02:00Z", b"7")]
        {
            fixture.run(&format!("undo /app --yes {{server}} --to {to}")).expect_success();
            assert_eq!(data(), expected, "{to}");
        }
    }
}

#[test]
fn time_between_a_clock_jump_and_its_correction_is_refused() {
    const HOUR: i64 = 3_600_000;
    let refused = "it may mean zxid 0x5 or a later txn up to zxid 0x7;";
    // The times of the txns 6 and later.
    for (times, to, expected) in [
        (&[HOUR + 21, HOUR + 22, 40][..], "00:00:00.030", refused),
        (&[HOUR + 21, HOUR + 22, HOUR / 2], "00:00:00.030", refused),
        // The clock is ahead for longer than its error.
        (
            &[HOUR + 21, HOUR * 7 / 4, HOUR * 5 / 2, HOUR * 3 / 2],
            "01:15",
            "0x6 or a later txn up to zxid 0x8;",
        ),
        // No txn follows the correction.
        (&[HOUR << 22, HOUR << 22], "00:00:00.030", refused),
        // The time is before the jump.
        (&[HOUR + 21, HOUR + 22, 40], "00:00:00.015", "as of zxid 0x4,"),
        // A skew follows a pause.
        (&[HOUR + 21, HOUR + 22, HOUR + 17], "00:30", "as of zxid 0x5,"),
    ] {
        let writes = Vec::from_iter([10, 20].iter().chain(times).map(|time_ms| ("/app", *time_ms)));
        let fixture = with_times(&writes, 2);
        let undo = |path: &str| fixture.run(&format!("undo {path} --yes {{server}} --to 1970-01-01T{to}Z"));
        let output = match expected.starts_with("as of") {
            true => undo("/app").expect_success(),
            false => undo("/app").expect_failure(1),
        };
        assert!(output.contains(expected), "{times:?} {to}: {output}");
        undo("/other").expect_success();
    }
}

#[test]
fn clock_that_is_still_ahead_of_the_callers_is_refused() {
    let fixture = with_times(&[("/app", 10), ("/app", 3_600_020)], 2);
    for (caller_ms, is_refused) in [(40, true), (3_600_040, false)] {
        let request = format!("GET /commands/history_files?at=1970-01-01T00:00:00.030Z&now={caller_ms}");
        let (_, reply) = http(fixture.admin, &request, &token_header(fixture.admin));
        assert_eq!(reply.contains("is ambiguous"), is_refused, "{reply}");
    }
}

#[test]
fn clock_skew_is_refused_only_if_it_changes_the_result() {
    let fixture = with_times(&[("/app", 10), ("/other", 31), ("/other", 29), ("/app", 32)], 100);
    let undo = |target: &str| fixture.run(&format!("undo {target} --yes --to 1970-01-01T00:00:00.030Z"));
    assert!(undo("/other {server}").expect_failure(1).contains("is ambiguous"));
    undo("/ {server}/app").expect_success();
    assert_eq!(Client::connect(fixture.port).data("/app").unwrap(), b"4");
    fixture.run("export {server} --at 1970-01-01T00:00:00.030Z /app nodes").expect_success();
}

#[test]
fn long_plan_is_summarized_before_the_question_and_complete_as_json() {
    let fixture = Fixture::start("", Server::spawn);
    let mut client = Client::connect(fixture.port);
    assert_eq!([client.create("/a", b""), client.create("/a/b", b"")], [0; 2]);
    (0..29).for_each(|at| assert_eq!(client.create(&format!("/a/b/{at}"), b""), 0));
    fixture.run("shell {server} deleteall /a/b").expect_success();
    assert_eq!(client.create("/a/z", b""), 0);

    let undo = "undo /a --to 0x20 {server}";
    let asked = String::from_utf8(fixture.command(undo).output().unwrap().stdout).unwrap();
    assert!(asked.contains("\n- /a/z") && asked.contains("\nand 11 more; --dry-run lists all\n"), "{asked}");
    assert_eq!(fixture.run(&format!("{undo} --dry-run")).expect_success().matches("\n+ ").count(), 30);

    for (flag, created, differences) in [("--dry-run", 30, 31), ("--yes", 30, 31), ("--yes", 0, 0)] {
        let result = fixture.json(&format!("{undo} --json {flag}"));
        assert_eq!((&result["zxid"], &result["created"]), (&"0x20".into(), &created.into()));
        assert_eq!(result["differences"].as_array().unwrap().len(), differences);
    }
}
