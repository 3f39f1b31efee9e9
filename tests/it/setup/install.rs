//! `quorate setup install` on a machine: repetitions, older certificates, other data directories, and edited settings.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_security::certificate::parse_pem;

use super::{CONFIG, INSTALL, RELEASES, Workspace, mode};
use crate::data_dirs::copy_all;

const FOLDER_CONFIG: &str = "prod/zk1/zoo.cfg";
const DATA: &str = "m/var/lib/quorate";

impl Workspace {
    /// Returns a workspace in which zk1 is installed, and has a snapshot and a log.
    fn with_used_member() -> Workspace {
        let work = Workspace::with_ensemble();
        work.run(INSTALL);
        work.write(&format!("{DATA}/version-2/snapshot.0"), "nodes");
        work.write(&format!("{DATA}/version-2/log.1"), "txns");
        work
    }

    /// Gives a key this value in a `zoo.cfg`.
    fn edit_setting(&self, file: &str, key: &str, value: &str) {
        let text = self.read(file);
        let others = text.split_inclusive('\n').filter(|line| !line.starts_with(&format!("{key}=")));
        self.write(file, &format!("{}{key}={value}\n", String::from_iter(others)));
    }

    fn move_path(&self, from: &str, to: &str) {
        fs::create_dir_all(self.0.path(to).parent().unwrap()).unwrap();
        fs::rename(self.0.path(from), self.0.path(to)).unwrap();
    }

    fn key_stores_in(&self, folder: &str) -> [String; 2] {
        ["member.pem", "server.pem"].map(|name| self.read(&format!("{folder}/{name}")))
    }

    /// Asserts that an installation says that it changes nothing, and touches no file or directory. Returns its output.
    fn assert_install_is_settled(&self, line: &str) -> String {
        let versions = || {
            let files = self.files("").into_keys();
            let paths = files.flat_map(|file| [file.parent().unwrap().to_owned(), file]);
            let version =
                |path: PathBuf| path.metadata().map(|it| (path, (it.ino(), it.ctime(), it.ctime_nsec())));
            paths.map(version).collect::<Result<BTreeMap<_, _>, _>>().unwrap()
        };
        let (before, output) = (versions(), self.run(line));
        assert!(output.contains("nothing was changed"), "{output}");
        assert!(self.run(&format!("{line} --json")).contains(r#""changed":false"#));
        assert_eq!(versions(), before);
        output
    }
}

#[test]
fn repeated_install_touches_nothing() {
    let work = Workspace::with_used_member();
    work.assert_install_is_settled(INSTALL);

    work.edit_setting(CONFIG, "snapCount", "10");
    for change in
        ["set prod/admin --memory 2G", "rotate-password prod/admin shop", "remove-app prod/admin shop"]
    {
        work.run(&format!("setup {change}"));
        assert!(work.run(&format!("{INSTALL} --json")).contains(r#""changed":true"#), "{change}");
        work.assert_install_is_settled(INSTALL);
    }

    for release in RELEASES {
        let (work, line) =
            (Workspace::with_released_ensemble(release), "setup install prod/127.0.0.1 --root m1");
        work.run(line);
        work.assert_install_is_settled(line);
    }
}

#[test]
fn wrong_mode_is_repaired_as_a_change() {
    let work = Workspace::with_used_member();
    for (name, found, wanted) in
        [("member.pem", 0o644, 0o640), ("zoo.cfg", 0o666, 0o644), ("zoo.cfg", 0o640, 0o640)]
    {
        let path = work.0.path("m/etc/quorate").join(name);
        fs::set_permissions(&path, Permissions::from_mode(found)).unwrap();
        let output = work.run(&format!("{INSTALL} --json"));
        assert!(output.contains(&format!(r#""changed":{}"#, found != wanted)), "{name}: {output}");
        assert_eq!(mode(&path), wanted, "{name}");
        work.assert_install_is_settled(INSTALL);
    }
}

#[test]
fn older_certificate_replaces_a_newer_one_only_by_force() {
    let work = Workspace::with_used_member();
    copy_all(&work.0.path("prod"), &work.0.path("backup"));
    work.run("setup renew prod/admin");
    work.run(INSTALL);
    let renewed = work.key_stores_in("prod/zk1");
    assert_eq!(work.key_stores_in("m/etc/quorate"), renewed);

    // The backup lacks the renewal, and gets a later login.
    let line = "setup install backup/zk1 --root m";
    assert!(work.assert_install_is_settled(line).contains("member.pem, which is newer"));
    work.run("setup add-app backup/admin billing");
    assert!(work.run(line).contains("server.pem, which is newer"));
    assert_eq!(work.read("m/etc/quorate/apps/billing"), work.read("backup/zk1/apps/billing"));
    assert_eq!(work.key_stores_in("m/etc/quorate"), renewed);

    work.run(&format!("{line} --force"));
    assert_eq!(work.key_stores_in("m/etc/quorate"), work.key_stores_in("backup/zk1"));
}

#[test]
fn certificate_of_a_new_authority_replaces_a_later_one_of_the_old() {
    let work = Workspace::with_used_member();
    work.run("setup rebuild new m/etc/quorate");
    work.run("setup renew prod/admin");
    work.run(INSTALL);
    assert!(!work.run("setup install new/zk1 --root m").contains("warning"));
    assert_eq!(work.key_stores_in("m/etc/quorate"), work.key_stores_in("new/zk1"));
}

#[test]
fn install_follows_the_directories_of_the_installed_settings() {
    let work = Workspace::with_used_member();
    work.move_path(DATA, "m/srv/zk");
    work.edit_setting(CONFIG, "dataDir", "/srv/zk");
    work.assert_install_is_settled(INSTALL);
    work.assert_refused("setup install prod/zk2 --root m", "m/srv/zk may have its only data");

    work.write("m/srv/zk/myid", "2\n");
    work.assert_refused(INSTALL, "is for member 1");
    fs::remove_file(work.0.path("m/srv/zk/myid")).unwrap();
    work.assert_refused(INSTALL, "write 1 into m/srv/zk/myid");

    // The disk is not mounted, and then replaced.
    fs::remove_dir_all(work.0.path("m/srv")).unwrap();
    work.assert_refused(INSTALL, "m/srv/zk is missing");
    fs::create_dir_all(work.0.path("m/srv/zk")).unwrap();
    assert!(work.run(INSTALL).contains("Start the server"));
    assert_eq!(work.read("m/srv/zk/myid"), "1\n");
    assert!(!work.0.path(DATA).exists());
}

#[test]
fn first_install_prepares_the_directories_of_the_folder() {
    for (log_dir, place) in [("/ssd/log", "m/ssd/log"), ("/data/log", "m/data/log"), ("../log", "m/log")] {
        let work = Workspace::with_ensemble();
        work.edit_setting(FOLDER_CONFIG, "dataDir", "/data");
        work.edit_setting(FOLDER_CONFIG, "dataLogDir", log_dir);
        work.edit_setting(FOLDER_CONFIG, "audit.file", "/data/audit.log");
        work.write(&format!("{place}/version-2/log.1"), "txns");
        work.assert_refused(INSTALL, "has the logs of another server");

        fs::remove_dir_all(work.0.path("m")).unwrap();
        assert!(!work.run(INSTALL).contains("warning"));
        assert_eq!(work.read("m/data/myid"), "1\n");
        assert_eq!(["m", "m/data"].map(|dir| mode(&work.0.path(dir))), [0o755, 0o750]);
        assert!(work.0.path(place).is_dir() && !work.0.path(DATA).exists());
        work.assert_install_is_settled(INSTALL);
    }
}

#[test]
fn move_that_only_the_folder_names_is_refused_until_the_installed_file_follows() {
    for (key, moved) in [("dataDir", ""), ("dataDir", "/version-2"), ("dataLogDir", "/version-2/log.1")] {
        for is_installed_before_the_move in [false, true] {
            let work = Workspace::with_used_member();
            work.edit_setting(FOLDER_CONFIG, key, "/srv/zk");
            if is_installed_before_the_move {
                work.run(INSTALL);
                let output = work.assert_install_is_settled(INSTALL);
                assert!(
                    output.contains(&format!("kept {key} in")) && !output.contains("your edits"),
                    "{output}"
                );
            }

            work.move_path(&format!("{DATA}{moved}"), &format!("m/srv/zk{moved}"));
            work.assert_refused(INSTALL, &format!("set {key} in {CONFIG}"));
            if key == "dataDir" {
                work.write("m/srv/zk/myid", "1\n");
            }
            work.edit_setting(CONFIG, key, "/srv/zk");
            let output = work.run(INSTALL);
            assert!(["warning", "your edits", "Start"].iter().all(|it| !output.contains(it)), "{output}");
        }
    }
}

#[test]
fn empty_directory_beside_the_previous_data_is_refused() {
    let work = Workspace::with_used_member();
    work.edit_setting(CONFIG, "dataDir", "/srv/zk");
    fs::create_dir_all(work.0.path("m/srv/zk")).unwrap();
    work.assert_refused(INSTALL, &format!("while {DATA} has data"));

    work.move_path(DATA, "m/older-copy");
    assert!(work.run(INSTALL).contains("Start the server"));
}

#[test]
fn missing_directory_of_the_logs_is_named_but_not_created() {
    let work = Workspace::with_used_member();
    work.edit_setting(CONFIG, "dataLogDir", "/ssd/log");
    assert!(work.assert_install_is_settled(INSTALL).contains("warning: m/ssd/log is missing"));
}

#[test]
fn certificate_that_is_not_valid_yet_is_replaced() {
    let work = Workspace::with_used_member();
    let (path, mark) = ("m/etc/quorate/server.pem", "-----BEGIN CERTIFICATE-----");
    let text = work.read(path);
    let mut der = parse_pem(&text).unwrap()[0].to_vec();

    // The validity is a sequence of two times, which begin with the year.
    let validity = der.windows(4).position(|bytes| bytes == [0x30, 30, 0x17, 13]).unwrap();
    der[validity + 4..][..2].copy_from_slice(b"48");
    der[validity + 19..][..2].copy_from_slice(b"49");
    let (key, body) = (text.split_once(mark).unwrap().0, BASE64_STANDARD.encode(der));
    work.write(path, &format!("{key}{mark}\n{body}\n-----END CERTIFICATE-----\n"));
    work.write("m/etc/quorate/.setup/installed/server.pem", &work.read(path));

    work.run(INSTALL);
    assert_eq!(work.key_stores_in("m/etc/quorate"), work.key_stores_in("prod/zk1"));
}

#[test]
fn merged_settings_are_checked_before_any_change() {
    let work = Workspace::with_used_member();
    work.run("setup set prod/admin minSessionTimeout=8000");
    let installed = work.read(CONFIG);
    for (line, reason) in [
        ("maxSessionTimeout=90000 # for HBase", "maxSessionTimeout=90000 # for HBase: expected"),
        ("maxSessionTimeout=6000", "SessionTimeout"),
        ("dynamicConfigFile=/missing", "m/missing"),
    ] {
        work.write(CONFIG, &format!("{installed}{line}\n"));
        work.assert_refused(INSTALL, reason);
    }

    for (line, warning) in [
        ("jute.maxbuffer=4M", "jute.maxbuffer=4M: expected"),
        ("maxClientCnxn=300", "such as maxClientCnxns"),
        ("tickTime=2000", "each key once"),
        ("audit.file=/var/log/zk/audit.log", "m/var/log/zk is missing"),
        ("audit.file=logs/audit.log", "m/var/lib/quorate/logs is missing"),
    ] {
        work.write(CONFIG, &format!("{installed}{line}\n"));
        let output = work.run(INSTALL);
        assert!(output.lines().any(|it| it.starts_with("warning: ") && it.contains(warning)), "{output}");
    }
}

#[test]
fn install_gives_each_member_the_id_of_its_ensemble_also_after_a_release_or_a_rebuild() {
    let id_of = |work: &Workspace, folder: &str| {
        let record: serde_json::Value =
            serde_json::from_str(&work.read(&format!("{folder}/admin/ensemble.json"))).unwrap();
        format!("{}\n", record["id"].as_str().unwrap())
    };
    let file = "m1/var/lib/quorate/quorate-ensemble";
    for release in RELEASES {
        let work = Workspace::with_released_ensemble(release);
        work.run("setup install prod/127.0.0.1 --root m1");
        assert_eq!(work.read(file), id_of(&work, "prod"), "{release}");
    }

    // The disk is a copy from another ensemble.
    let work = Workspace::with_used_member();
    let file = format!("{DATA}/quorate-ensemble");
    work.write(&file, "other\n");
    assert!(work.run(INSTALL).contains("had the id of another ensemble"));
    assert_eq!(work.read(&file), id_of(&work, "prod"));

    work.run("setup rebuild again m/etc/quorate");
    assert_eq!(work.read(&file), id_of(&work, "again"));
}
