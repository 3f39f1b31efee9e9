//! Commands that are repeated, and backups of the administrator's folder that are restored.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

use serde_json::{Value, json};

use super::{INSTALL, RELEASE_0_5, RELEASES, Workspace};
use crate::data_dirs::copy_all;

const RENEW: &str = "setup renew prod/admin";
const INSTALL_RELEASED: &str = "setup install prod/127.0.0.1 --root m1";
const OLD_COPY: &str = "lacks changes of the installed one";

impl Workspace {
    fn inodes_and_times(&self) -> BTreeMap<PathBuf, (u64, SystemTime)> {
        let version = |found: fs::Metadata| (found.ino(), found.modified().unwrap());
        self.files("").into_keys().map(|path| (path.clone(), version(path.metadata().unwrap()))).collect()
    }

    fn reports_change(&self, line: &str) -> bool {
        let output = self.command(&format!("{line} --json")).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["changed"].as_bool().expect(line)
    }

    fn back_up(&self) {
        copy_all(&self.0.path("prod/admin"), &self.0.path("vault"));
    }

    /// Deletes the folder `lost`, and takes the administrator's from the backup.
    fn restore(&self, lost: &str) {
        fs::remove_dir_all(self.0.path(lost)).unwrap();
        copy_all(&self.0.path("vault"), &self.0.path("prod/admin"));
    }

    /// Records a command as 0.5 does, whether or not it has changed anything.
    fn stamp_like_0_5(&self, stamp: &str) {
        for (path, text) in self.files("prod") {
            if path.ends_with("ensemble.json") || path.ends_with("member.json") {
                let mut file: Value = serde_json::from_str(&text).unwrap();
                let roster = if path.ends_with("member.json") { &mut file["ensemble"] } else { &mut file };
                roster["counter"] = json!(roster["counter"].as_u64().unwrap() + 1);
                roster["stamps"].as_array_mut().unwrap().push(json!(stamp));
                fs::write(path, file.to_string()).unwrap();
            }
        }
    }
}

#[test]
fn repeated_command_says_so_and_rewrites_nothing() {
    let work = Workspace::with_ensemble();
    work.run("setup new open zk1 --insecure");
    assert!(work.run("setup renew open/admin").starts_with("nothing was changed"));
    for line in [
        "install prod/admin",
        "add-app prod/admin billing",
        "set prod/admin maxClientCnxns=9 --memory 2G",
        "set prod/admin --unset maxClientCnxns",
        "rotate-password prod/admin shop",
        "add-member prod/admin zk4",
        "add-member prod/admin zk4 --joined",
        "rotate-password prod/admin shop --finish",
        "remove-member prod/admin zk3",
        "remove-app prod/admin billing",
    ] {
        let line = format!("setup {line}");
        assert!(work.reports_change(&line), "{line}");
        let before = work.inodes_and_times();
        assert!(!work.reports_change(&line), "{line}");
        let output = work.run(&line);
        assert!(output.starts_with("nothing was changed") && !output.contains("\n\n"), "{line}: {output}");
        assert_eq!(work.inodes_and_times(), before, "{line}");
    }

    fs::remove_dir_all(work.0.path("prod/zk3")).unwrap();
    assert!(!work.reports_change("setup remove-member prod/admin zk3"));
    assert!(!work.reports_change("setup add-member prod/admin zk4"));
}

#[test]
fn repeated_command_recreates_files_without_counting_a_change() {
    let work = Workspace::with_ensemble();
    let (label, store) = (work.read("prod/zk1/member.json"), "prod/admin/apps/shop/truststore.p12");
    fs::remove_dir_all(work.0.path("prod/zk1")).unwrap();
    assert!(work.run("setup add-app prod/admin shop").contains("quorate deploy"));
    assert_eq!(work.read("prod/zk1/member.json"), label);
    assert!(!label.contains("digest"), "everybody on a machine can read it");

    let whole = fs::read(work.0.path(store)).unwrap();
    fs::write(work.0.path(store), &whole[..100]).unwrap();
    assert!(work.reports_change("setup add-app prod/admin shop"));
    assert_eq!(fs::read(work.0.path(store)).unwrap().len(), whole.len());
}

#[test]
fn renewal_from_a_backup_installs_again_and_again() {
    for release in RELEASES.map(Some).into_iter().chain([None]) {
        let (work, install, machine) = match release {
            Some(release) => (Workspace::with_released_ensemble(release), INSTALL_RELEASED, "m1"),
            None => (Workspace::with_ensemble(), INSTALL, "m"),
        };
        work.back_up();
        for lost in ["prod", "prod", "prod/admin", "prod"] {
            work.restore(lost);
            work.run(RENEW);
            work.run(install);
            let folder = install.split(' ').nth(2).unwrap();
            let installed = work.read(&format!("{machine}/etc/quorate/server.pem"));
            assert!(installed == work.read(&format!("{folder}/server.pem")), "{release:?} without {lost}");
            assert!(!work.reports_change(install), "{release:?} without {lost}");
        }

        // The restored folder is as good as the original, and the backup is old only from its first change on.
        work.run("setup remove-app prod/admin shop");
        work.run(install);
        work.restore("prod/admin");
        let error = work.output(RENEW).unwrap_err();
        assert!(error.contains("is newer than prod/admin") && !error.contains("rebuild"), "{error}");
        assert!(error.contains("They differ in the login shop."), "{error}");
        work.restore("prod");
        work.run(RENEW);
        work.assert_refused(install, OLD_COPY);
    }
}

#[test]
fn original_folder_can_change_after_a_renewal_from_its_backup() {
    let work = Workspace::with_released_ensemble(RELEASE_0_5);
    copy_all(&work.0.path("prod/admin"), &work.0.path("job/admin"));
    work.run("setup renew job/admin");
    work.run("setup install job/127.0.0.1 --root m1");
    work.run("setup add-app prod/admin billing");
    work.run(INSTALL_RELEASED);
}

#[test]
fn login_that_was_deleted_by_hand_does_not_come_back() {
    for release in RELEASES {
        let work = Workspace::with_released_ensemble(release);
        copy_all(&work.0.path("prod"), &work.0.path("old"));
        fs::remove_dir_all(work.0.path("prod/admin/apps/shop")).unwrap();
        for folder in ["prod/127.0.0.1", "m1/etc/quorate"] {
            fs::remove_file(work.0.path(folder).join("apps/shop")).unwrap();
        }
        work.run(RENEW);
        work.run(INSTALL_RELEASED);
        work.assert_refused("setup install old/127.0.0.1 --root m1", OLD_COPY);
        work.run("setup renew old/admin");
        work.assert_refused("setup install old/127.0.0.1 --root m1", OLD_COPY);
        assert!(!work.0.path("m1/etc/quorate/.setup/installed/apps/shop").exists());
    }
}

#[test]
fn renewals_by_0_5_leave_a_backup_current_but_its_changes_do_not() {
    for (file, lost) in
        [(None, "prod"), (None, "prod/admin"), (Some("apps/shop"), "prod"), (Some("token"), "prod")]
    {
        let work = Workspace::with_released_ensemble(RELEASE_0_5);
        work.back_up();
        work.stamp_like_0_5("00000002");
        work.stamp_like_0_5("00000003");
        file.iter().for_each(|file| work.write(&format!("prod/127.0.0.1/{file}"), "later"));
        work.run(INSTALL_RELEASED);

        work.restore(lost);
        work.run(RENEW);
        if file.is_some() {
            work.assert_refused(INSTALL_RELEASED, OLD_COPY);
            continue;
        }
        work.run(INSTALL_RELEASED);
        let label: Value = serde_json::from_str(&work.read("m1/etc/quorate/member.json")).unwrap();
        assert!(label["ensemble"]["counter"].as_u64() >= Some(3), "0.5 relies on it");
        work.run("setup add-app prod/admin billing");
        work.run(INSTALL_RELEASED);
    }
}

#[test]
fn setting_that_0_5_has_undone_does_not_come_back_after_a_renewal() {
    let work = Workspace::with_released_ensemble(RELEASE_0_5);
    work.run("setup add-app prod/admin shop");
    work.back_up();
    work.stamp_like_0_5("00000002");
    copy_all(&work.0.path("prod/127.0.0.1"), &work.0.path("between"));
    for name in ["between/zoo.cfg", "between/.zoo.cfg"] {
        work.write(name, &(work.read(name) + "maxClientCnxns=9\n"));
    }
    work.stamp_like_0_5("00000003");
    work.run(INSTALL_RELEASED);

    work.restore("prod");
    work.run(RENEW);
    work.run(INSTALL_RELEASED);
    work.assert_refused("setup install between --root m1", OLD_COPY);
}

#[test]
fn edit_by_hand_counts_as_a_change() {
    for (name, added) in [
        ("zoo.cfg", "maxClientCnxns=9\n"),
        ("token", "0"),
        ("super-password", "0"),
        ("apps/shop/password", "0"),
    ] {
        let (work, name) = (Workspace::with_ensemble(), format!("prod/admin/{name}"));
        copy_all(&work.0.path("prod/zk1"), &work.0.path("old"));
        work.write(&name, &(work.read(&name) + added));
        work.run(RENEW);
        work.run(INSTALL);
        work.assert_refused("setup install old --root m", OLD_COPY);
    }
}

#[test]
fn rebuild_is_advised_if_the_authorities_were_replaced() {
    let work = Workspace::with_ensemble();
    work.back_up();
    fs::remove_dir_all(work.0.path("prod/admin")).unwrap();
    work.run("setup rebuild prod prod/zk1");
    work.restore("prod/admin");
    work.assert_refused(RENEW, "quorate setup rebuild");
}

#[test]
fn foreign_credential_in_auth_is_kept_but_an_old_token_is_not() {
    let work = Workspace::with_ensemble();
    assert!(!work.run("setup new-password prod/admin super").contains("auth.old"));
    work.write("prod/admin/auth", "digest ops-super:secret\n");
    assert!(work.run(RENEW).contains("the old file is prod/admin/auth.old-1"));
    assert_eq!(work.read("prod/admin/auth.old-1"), "digest ops-super:secret\n");
}

#[test]
fn doubtful_settings_get_one_warning_and_invalid_ones_change_nothing() {
    let work = Workspace::with_ensemble();
    work.assert_refused("setup set prod/admin quorate.tenants=yes", "true or false");
    let settings = work.read("prod/admin/zoo.cfg");
    work.write("prod/admin/zoo.cfg", &format!("{settings}jute.maxbuffer=4M\nmaxClientCnxn=9\nsyncLimit=6\n"));
    work.write("prod/zk2/zoo.cfg", &(work.read("prod/zk2/zoo.cfg") + "snapCont=9\n"));
    for line in [RENEW, "setup new-password prod/admin shop", "setup set prod/admin initLimit=11"] {
        let output = work.run(line);
        for warning in ["jute.maxbuffer=4M", "such as maxClientCnxns", "each key once", "such as snapCount"] {
            assert_eq!(output.matches(warning).count(), 1, "{warning} in {output}");
        }
    }

    work.write("prod/admin/zoo.cfg", &format!("{settings}maxSessionTimeout=90000 # for HBase\n"));
    work.assert_refused("setup add-app prod/admin billing", "maxSessionTimeout");
}

#[test]
fn set_names_what_the_folders_do_not_carry() {
    let work = Workspace::with_ensemble();
    assert!(work.run("setup set prod/admin group.1=1:2:3 weight.1=2").contains("only at the first start"));
}
