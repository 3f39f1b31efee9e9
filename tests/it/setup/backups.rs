//! Scheduled backups: the schedule in the folders, its installation, the job, and the server's condition.
//!
//! See also: the job with a bucket (`tests/system/backups`).

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::{Duration, SystemTime};

use super::machines::Machines;
use super::{INSTALL, RELEASE_0_6, Workspace, mode};
use crate::data_dirs::copy_all;
use crate::testkit::client::http;
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{Dir, PROGRAM, isolated};
use crate::testkit::wait;

const SCHEDULE: &str = "m/etc/quorate/quorate-backup.json";
const SERVICE: &str = "m/etc/systemd/system/quorate-backup.service";
const TIMER: &str = "m/etc/systemd/system/quorate-backup.timer";
/// So long that no period ends during a test.
const EVERY: &str = "--every 36500d";

#[test]
fn bad_schedule_writes_nothing() {
    let work = Workspace::with_ensemble();
    work.write("bad.env", "A=1\nhunter2\n");
    work.write("own.env", "QUORATE_ADMIN=zk9\n");
    work.write("good.env", "A=1\n");
    for (arguments, reason) in [
        ("--keep 3", "no schedule yet"),
        ("backups", "absolute path"),
        ("/etc/backups", "cannot write there"),
        ("/tmp", "survive a reboot"),
        ("/var/lib/quorate/backups", "in a data directory"),
        ("ftp://a/b", "expected s3://"),
        ("az://a/b?sig=1", "put credentials into --env-file"),
        ("/srv/b --every 5m", "at least 15m"),
        ("/srv/b --keep 0", "--keep"),
        ("/srv/b --off", "cannot be used with"),
        ("/srv/b --env-file good.env", "is for a bucket"),
        ("s3://a/b --env-file bad.env", "bad.env: line 2 is not NAME=VALUE\n"),
        ("s3://a/b --env-file own.env", "variable of Quorate"),
        ("s3://a/b --env-file none.env", "cannot read none.env"),
    ] {
        work.assert_refused(&format!("setup backup prod/admin {arguments}"), reason);
    }
}

#[test]
fn schedule_is_a_change_and_its_credentials_stay_secret() {
    let work = Workspace::with_ensemble();
    let holders = |secret: &str| {
        let files = work.files("").into_iter().filter(|(_, text)| text.contains(secret));
        Vec::from_iter(files.map(|(path, _)| path))
    };
    work.write("s3.env", "AWS_SECRET_ACCESS_KEY=hunter2\n");
    let output = work.run("setup backup prod/admin s3://b/zk --keep 30 --env-file s3.env");
    assert!(output.contains("every 24h, and keep 30") && output.contains("deploy"), "{output}");
    fs::remove_file(work.0.path("s3.env")).unwrap();
    assert!(work.run(INSTALL).contains("enable --now quorate-backup.timer"));
    assert_eq!(mode(&work.0.path("m/etc/quorate/backup.env")), 0o640);
    assert!(holders("hunter2").iter().all(|path| path.ends_with("backup.env") && mode(path) & 0o007 == 0));

    // What a later command leaves out stays, also through a rebuild.
    assert!(work.run("setup backup prod/admin s3://b/zk").starts_with("nothing was changed"));
    assert!(work.run("setup backup prod/admin --every 6h").contains("every 6h, and keep 30"));
    work.run(INSTALL);
    fs::remove_dir_all(work.0.path("prod")).unwrap();
    work.run("setup rebuild prod m/etc/quorate");
    work.run("setup add-member prod/admin zk4");
    assert!(work.read("prod/zk4/backup.env").contains("hunter2"));

    copy_all(&work.0.path("prod/zk1"), &work.0.path("old"));
    work.write("s3.env", "AWS_SECRET_ACCESS_KEY=swordfish\n");
    work.run("setup backup prod/admin --env-file s3.env");
    work.run(INSTALL);
    work.assert_refused("setup install old --root m", "lacks changes");

    work.run("setup backup prod/admin --off");
    assert!(work.run(INSTALL).contains("systemctl stop quorate-backup.timer"));
    for file in
        [SCHEDULE, SERVICE, TIMER, "m/etc/quorate/backup.env", "prod/admin/backup.env", "prod/zk1/backup.env"]
    {
        assert!(!work.0.path(file).exists(), "{file}");
    }
}

#[test]
fn released_folder_without_a_schedule_keeps_its_digest() {
    let work = Workspace::with_released_ensemble(RELEASE_0_6);
    let record =
        || serde_json::from_str::<serde_json::Value>(&work.read("prod/admin/ensemble.json")).unwrap();
    let before = record();
    work.run("setup backup prod/admin --off");
    assert!(before["digest"].is_string());
    assert_eq!(record(), before);
}

#[test]
fn foreign_timer_is_neither_removed_nor_replaced() {
    let work = Workspace::with_ensemble();
    work.write(TIMER, "mine");
    work.run(INSTALL);
    assert_eq!(work.read(TIMER), "mine");
    work.run("setup backup prod/admin /srv/backups");
    work.assert_refused(INSTALL, "quorate-backup.timer is not from quorate setup");
}

#[test]
fn directory_is_created_once_and_never_on_an_unmounted_volume() {
    let work = Workspace::with_ensemble();
    let install = |dir: &str| {
        work.run(&format!("setup backup prod/admin {dir}"));
        work.run(INSTALL)
    };
    for dir in ["srv/shared", "mnt/nas", "vault/old"] {
        fs::create_dir_all(work.0.path("m").join(dir)).unwrap();
    }
    work.write("m/etc/fstab", "/dev/a / ext4\n# /dev/b /srv ext4\nnas:/zk /vault nfs\n");

    for (dir, reason) in
        [("/data/zk", "is missing"), ("/mnt/nas/zk", "is missing"), ("/vault/zk", "not mounted")]
    {
        assert!(install(dir).contains(reason), "{dir}");
        assert!(!work.0.path(&format!("m{dir}")).exists(), "{dir}");
    }
    install("/vault/old");
    assert!(work.output("setup run-backup --root m").unwrap_err().contains("not mounted"));

    fs::set_permissions(work.0.path("m/srv/shared"), fs::Permissions::from_mode(0o755)).unwrap();
    install("/srv/shared");
    assert!(!install("/srv/zk").contains("warning"));
    assert_eq!(["m/srv/shared", "m/srv/zk"].map(|dir| mode(&work.0.path(dir))), [0o755, 0o750]);
    fs::remove_dir(work.0.path("m/srv/zk")).unwrap();
    assert!(work.run(INSTALL).contains("is missing"));
}

#[test]
fn units_pass_the_check_of_systemd_and_members_are_staggered() {
    if lacks_tools(&["systemd-analyze"]) {
        return;
    }
    let work = Workspace::with_ensemble();
    for period in ["15m", "24h"] {
        work.run(&format!("setup backup prod/admin /srv/backups --every {period}"));
        let timers = [1, 2].map(|id| {
            work.run(&format!("setup install prod/zk{id} --root m{id}"));
            work.read(&TIMER.replacen('m', &format!("m{id}"), 1))
        });
        assert_ne!(timers[0], timers[1]);

        work.write("units/quorate-backup.timer", &timers[1]);
        let service = work.read(&SERVICE.replacen('m', "m2", 1)).replace("/usr/bin/quorate", PROGRAM);
        work.write("units/quorate-backup.service", &service);
        let mut command = isolated("systemd-analyze");
        command.args(["verify", "--man=no", "./quorate-backup.timer", "./quorate-backup.service"]);
        let output = command.current_dir(work.0.path("units")).output().unwrap();
        let messages = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !messages.contains("quorate-backup"), "{messages}");
    }
}

#[test]
fn members_save_one_good_backup_for_each_period_and_report_its_absence() {
    let work = Workspace(Dir::new());
    work.run("setup new prod 127.0.0.1 localhost");
    work.run(&format!("setup backup prod/admin /srv/backups {EVERY} --keep 2"));
    fs::create_dir_all(work.0.path("m1/srv")).unwrap();
    fs::create_dir(work.0.path("m2")).unwrap();
    symlink(work.0.path("m1/srv"), work.0.path("m2/srv")).unwrap();
    let mut machines = Machines::start(&work, &["127.0.0.1", "localhost"]);
    let options = machines.admin_options();
    let run = |id: u8| work.output(&format!("setup run-backup --root m{id}"));
    let names = || work.0.names("m1/srv/backups");
    let path = |name: &str| work.0.path("m1/srv/backups").join(name);
    let status = || work.output(&format!("status {options}")).unwrap_or_else(|text| text);
    let wait_for_status = |part: &str| {
        wait::until(part, || Some(status()).filter(|text| text.contains(part)).ok_or_else(status))
    };
    let wait_for_health = || wait::until("the condition ends", || !status().contains("backup"));

    // The job has never run, and then it fails.
    let schedule = File::open(work.0.path("m1/etc/quorate/quorate-backup.json")).unwrap();
    schedule.set_modified(SystemTime::now() - Duration::from_hours(3)).unwrap();
    wait_for_status("the job does not run");
    fs::rename(work.0.path("m1/srv/backups"), work.0.path("away")).unwrap();
    run(1).unwrap_err();
    wait_for_status("backups is missing; mount its volume");
    fs::rename(work.0.path("away"), work.0.path("m1/srv/backups")).unwrap();

    // The backup of one member counts for the other.
    run(2).unwrap();
    run(1).unwrap();
    let [first] = &names()[..] else { panic!("{:?}", names()) };
    wait_for_health();
    let metrics = http(machines.metrics_ports[0], "GET /metrics", "").1;
    let saved =
        metrics.lines().find_map(|line| line.strip_prefix("quorate_backup_last_success_timestamp_seconds "));
    assert!(saved.unwrap().parse::<f64>().unwrap() > 1e9, "{saved:?}");

    // Neither a backup of another ensemble, nor one from the future, nor a damaged one counts.
    let (rest, id) = first.split_once(".e-").unwrap();
    let others = [
        format!("{}.e-other.gz", rest.split('.').next().unwrap()),
        format!("quorate-29990101T000000Z-0x1.e-{id}"),
    ];
    for other in &others {
        fs::copy(path(first), path(other)).unwrap();
    }
    for _ in 0..3 {
        let newest = names().into_iter().filter(|name| !others.contains(name)).max();
        fs::write(path(&newest.unwrap()), "damaged").unwrap();
        let output = run(1).unwrap();
        assert!(output.contains("does not count"), "{output}{:?}", names());
    }
    assert!(names().len() == 4 && !path(first).exists(), "{:?}", names());

    // A member without a quorum may have an old tree.
    names().iter().for_each(|name| fs::remove_file(path(name)).unwrap());
    machines.servers[1].stop();
    wait::until("the job fails", || {
        names().iter().for_each(|name| fs::remove_file(path(name)).unwrap());
        run(1).is_err_and(|error| error.contains("has no quorum"))
    });
    wait_for_status("the last run has failed");

    work.run("setup backup prod/admin --off");
    work.run("setup install prod/127.0.0.1 --root m1");
    wait_for_health();
}
