//! `quorate setup rotate-password`: the passwords that each folder and machine accepts, also after an interruption.
//!
//! See also: running members and applications, and the last release (`tests/system/manual/test_passwords.py`).

use std::fs;
use std::path::Path;

use quorate_security::sasl::NextPasswords;

use super::{INSTALL, RELEASES, ROTATING_RELEASE, Workspace, mode};
use crate::data_dirs::copy_all;
use crate::testkit::process::Dir;

const START: &str = "setup rotate-password prod/admin shop";
const FINISH: &str = "setup rotate-password prod/admin shop --finish";
const ABANDON: &str = "setup rotate-password prod/admin shop --abandon";
const MACHINE: &str = "m/etc/quorate";
const FOLDERS: [&str; 3] = ["prod/zk1", "prod/zk2", "prod/zk3"];

impl Workspace {
    /// Returns a workspace in which zk1 has installed a rotation of `shop`, with the old and the new password.
    fn with_rotation() -> (Workspace, String, String) {
        let work = Workspace::with_ensemble();
        work.run(START);
        work.run(INSTALL);
        let [old, new] = work.bundle_passwords("shop");
        (work, old, new)
    }

    fn bundle_passwords(&self, app: &str) -> [String; 2] {
        ["apps", "next"].map(|folder| self.read(&format!("prod/admin/{folder}/{app}/password")))
    }

    /// Returns the passwords with which `app` logs in to a server that has the files of `folder`.
    fn accepted(&self, folder: &str, app: &str) -> Vec<String> {
        let read = |name| fs::read_to_string(self.0.path(&format!("{folder}/apps/{name}"))).ok();
        let Some(present) = read(app) else { return Vec::new() };
        let file = read(".next").map(|text| NextPasswords::parse(&text).unwrap());
        let next = file.and_then(|file| Some(file.next_of(app, &present)?.reveal().to_owned()));
        [present].into_iter().chain(next).collect()
    }

    /// Installs the folder of zk1, and asserts that it and all folders accept exactly these passwords of `shop`.
    fn assert_installs(&self, passwords: &[&str], after: &str) {
        self.run(INSTALL);
        for folder in FOLDERS.into_iter().chain([MACHINE]) {
            assert_eq!(self.accepted(folder, "shop"), passwords, "{folder} after {after}");
        }
    }

    fn exists(&self, name: &str) -> bool {
        self.0.path(name).exists()
    }

    /// Replaces the folder `to` by a copy of `from`.
    fn mirror(&self, from: &str, to: &str) {
        drop(fs::remove_dir_all(self.0.path(to)));
        copy_all(&self.0.path(from), &self.0.path(to));
    }
}

#[test]
fn both_passwords_work_until_the_finish_and_each_step_can_be_repeated() {
    let (work, old, new) = Workspace::with_rotation();
    assert!(work.read("prod/admin/next/shop/jaas.conf").contains(&new));
    assert!(work.files("prod").iter().all(|(path, text)| text.is_empty() || mode(path) & 0o077 == 0));
    assert_eq!(mode(&work.0.path("m/etc/quorate/apps/.next")), 0o640);

    // A repetition that completes an interrupted start prints the steps again.
    fs::remove_dir_all(work.0.path("prod/admin/next")).unwrap();
    let steps = work.run(START);
    assert!(steps.starts_with("kept") && !steps.contains(&new), "{steps}");
    let order = ["quorate deploy", "standbys", "prod/admin/next/shop", FINISH];
    assert!(order.map(|part| steps.find(part).expect(part)).is_sorted(), "{steps}");
    assert!(work.run(&format!("{START} --json")).contains(r#""nextFolder":"prod/admin/next/shop""#));
    work.assert_installs(&[&old, &new], START);

    for outcome in ["finished the rotation", "nothing was changed: found no rotation"] {
        assert!(work.run(FINISH).starts_with(outcome));
        work.assert_installs(&[&new], FINISH);
        assert!(work.read("prod/admin/apps/shop/jaas.conf").contains(&new));
        assert!(!work.exists("prod/admin/next") && !work.exists("m/etc/quorate/apps/.next"));
        assert!(work.files("prod").values().all(|text| !text.contains(&old)));
    }
}

#[test]
fn abandoning_prints_the_check_for_the_password_that_it_revokes() {
    let (work, ..) = Workspace::with_rotation();
    let steps = work.run(ABANDON);
    assert!(steps.contains("mark each of its connections with (old password)"), "{steps}");
}

#[test]
fn applications_rotate_independently() {
    let (work, _, new) = Workspace::with_rotation();
    work.run("setup add-app prod/admin mail");
    work.run("setup rotate-password prod/admin mail");
    let of_mail = work.bundle_passwords("mail");

    // The machine misses the finish, and gets the next rotation.
    work.run(FINISH);
    work.run(START);
    let [_, third] = work.bundle_passwords("shop");
    work.assert_installs(&[&new, &third], START);
    work.run(ABANDON);
    work.assert_installs(&[&new], ABANDON);
    assert_eq!(work.accepted(MACHINE, "mail"), of_mail);
    assert_eq!(work.bundle_passwords("mail"), of_mail);
}

#[test]
fn other_commands_keep_a_rotation() {
    let (work, old, new) = Workspace::with_rotation();
    for (line, lost_folder) in [
        ("setup renew prod/admin", Some("prod/zk1")),
        ("setup set prod/admin maxClientCnxns=9", Some("prod/admin/next")),
        ("setup add-app prod/admin shop", None),
        ("setup add-app prod/admin mail", None),
        ("setup new-password prod/admin mail", None),
        ("setup remove-app prod/admin mail", None),
        ("setup new-password prod/admin super", None),
        ("setup rebuild prod m/etc/quorate", Some("prod")),
        ("setup add-member prod/admin zk4", None),
    ] {
        lost_folder.iter().for_each(|folder| fs::remove_dir_all(work.0.path(folder)).unwrap());
        work.run(line);
        work.assert_installs(&[&old, &new], line);
        assert_eq!(work.bundle_passwords("shop"), [&*old, &new], "{line}");
    }

    assert_eq!(work.accepted("prod/zk4", "shop"), [&*old, &new]);
    assert!(work.run("setup add-member prod/admin zk4 --joined").contains("prod/admin/next/shop"));
    assert!(work.read("prod/admin/next/shop/connectString").contains("zk4"));
    assert_eq!(work.read("prod/admin/next/shop/ca.crt"), work.read("prod/admin/ca.crt"));
}

#[test]
fn revocation_ends_both_passwords() {
    for (line, count) in [("setup new-password prod/admin shop", 1), ("setup remove-app prod/admin shop", 0)]
    {
        let (work, old, new) = Workspace::with_rotation();
        work.run(line);
        work.run(INSTALL);
        assert_eq!(work.accepted(MACHINE, "shop").len(), count, "{line}");
        let mut texts =
            work.files("prod").into_values().chain(work.files("m/etc/quorate/apps").into_values());
        assert!(texts.all(|text| !text.contains(&old) && !text.contains(&new)), "{line}");
    }
}

#[test]
fn abandoned_password_is_revoked_also_by_a_folder_copied_over_its_predecessor() {
    let (work, old, _) = Workspace::with_rotation();
    work.mirror("prod/zk1", "copy");
    for _ in 0..2 {
        work.run(ABANDON);
    }
    copy_all(&work.0.path("prod/zk1"), &work.0.path("copy"));
    work.run("setup install copy --root m");
    assert_eq!(work.accepted(MACHINE, "shop"), [old]);
    assert!(!work.exists("prod/admin/next") && !work.exists("m/etc/quorate/apps/.next"));
}

#[test]
fn missing_or_damaged_files_end_no_rotation() {
    let (work, old, new) = Workspace::with_rotation();
    let text = work.read("prod/admin/next-passwords");
    for (file, line, reason) in [
        ("prod/zk1/apps/.next", INSTALL, "copy the folder again"),
        ("prod/admin/next-passwords", "setup renew prod/admin", "by a copy of apps/.next"),
    ] {
        work.write(file, &text[..text.len() - 2]);
        work.assert_refused(line, reason);
        work.write(file, &text);
    }

    fs::remove_file(work.0.path("prod/zk1/apps/.next")).unwrap();
    assert!(work.run(INSTALL).contains("stay valid"));
    assert_eq!(work.accepted(MACHINE, "shop"), [&*old, &new]);

    // The bundle has been moved to the application.
    fs::remove_dir_all(work.0.path("prod/admin/apps/shop")).unwrap();
    work.assert_refused(FINISH, "apps/shop is missing");
    fs::remove_dir_all(work.0.path("prod/zk1")).unwrap();
    work.run("setup renew prod/admin");
    work.run(INSTALL);
    assert_eq!(work.accepted(MACHINE, "shop"), [old, new]);
}

#[test]
fn refused_step_changes_no_password() {
    let (work, ..) = Workspace::with_rotation();
    work.assert_refused("setup rotate-password prod/admin super", "use `quorate setup new-password`");
    work.assert_refused("setup rotate-password prod/admin shp", "no application shp");
    work.assert_refused(&format!("{FINISH} --abandon"), "cannot be used with");

    work.write("prod/admin/zoo.cfg", &(work.read("prod/admin/zoo.cfg") + "tickTime=2s\n"));
    for line in [FINISH, ABANDON, "setup new-password prod/admin shop"] {
        work.assert_refused(line, "nothing was changed");
    }
}

#[test]
fn interrupted_step_locks_nobody_out_and_is_completed_by_a_repeat() {
    let work = Workspace(Dir::new());
    work.run("setup new prod zk1 --app shop");
    for line in [START, FINISH] {
        // The application has this password when the step begins.
        let in_use = work.accepted("prod/zk1", "shop").pop().unwrap();
        work.mirror("prod", "before");
        let before = work.files("prod");
        work.run(line);
        let changed = work.files("prod").into_iter().filter(|(path, text)| before.get(path) != Some(text));

        for (file, _) in changed {
            work.mirror("before", "prod");
            fail_at(&work, line, &file);
            let meanwhile = work.accepted("prod/zk1", "shop");
            assert!(meanwhile.contains(&in_use), "{line} at {file:?}");

            work.run(line);
            let expected =
                if line == START { work.bundle_passwords("shop").to_vec() } else { vec![in_use.clone()] };
            assert_eq!(work.accepted("prod/zk1", "shop"), expected, "{line} at {file:?}");
            assert!(
                line == FINISH || expected.starts_with(&meanwhile),
                "a repeat has replaced the next password"
            );
            assert!(work.read("prod/admin/apps/shop/jaas.conf").contains(&in_use));
        }
    }
}

/// Runs a command while a directory is in the place of `file`, which ends the command there.
fn fail_at(work: &Workspace, line: &str, file: &Path) {
    let content = fs::read(file);
    drop(fs::remove_file(file));
    fs::create_dir_all(file).unwrap();
    work.output(line).expect_err(line);
    fs::remove_dir(file).unwrap();
    content.iter().for_each(|content| fs::write(file, content).unwrap());
}

#[test]
fn interrupted_install_keeps_the_new_password_and_refuses_the_older_folder() {
    let (work, _, new) = Workspace::with_rotation();
    work.mirror("prod", "older");
    work.mirror("m", "before");
    work.run(FINISH);
    let output = work.run(INSTALL);
    work.mirror("m", "after");

    // The command reports each file once it has changed it, and the state after each is made from those.
    let reported = output.lines().filter_map(|line| line.split([' ', ';']).nth(1)?.strip_prefix("m/"));
    let files = Vec::from_iter(reported);
    assert_eq!(files.len(), 3, "{output}");
    for count in 1..=files.len() {
        work.mirror("before", "m");
        for file in &files[..count] {
            fs::remove_file(work.0.path(&format!("m/{file}"))).unwrap();
            drop(fs::copy(work.0.path(&format!("after/{file}")), work.0.path(&format!("m/{file}"))));
        }
        assert!(work.accepted(MACHINE, "shop").contains(&new), "{:?}", &files[..count]);
        work.assert_refused("setup install older/zk1 --root m", "lacks changes of the installed one");
        work.assert_installs(&[&new], files[count - 1]);
        assert!(!work.exists("m/etc/quorate/apps/.next"));
    }

    work.mirror("prod/zk1", "older/zk1");
    work.assert_refused("setup rotate-password older/admin shop", "older/zk1 is newer than older/admin");
}

#[test]
fn install_replaces_next_passwords_of_which_it_has_no_record() {
    let (work, ..) = Workspace::with_rotation();
    fs::remove_file(work.0.path("m/etc/quorate/.setup/installed/apps/.next")).unwrap();
    work.run(FINISH);
    work.run(START);
    let [present, next] = work.bundle_passwords("shop");
    work.assert_installs(&[&present, &next], START);
}

#[test]
fn released_folders_rotate() {
    for release in RELEASES {
        let work = Workspace::with_released_ensemble(release);
        work.run(START);
        let passwords = work.bundle_passwords("shop");
        for (line, expected) in [(START, &passwords[..]), (FINISH, &passwords[1..])] {
            work.run(line);
            work.run("setup install prod/127.0.0.1 --root m1");
            assert_eq!(work.accepted("m1/etc/quorate", "shop"), expected, "{release}");
        }
    }
}

#[test]
fn released_rotation_goes_on_and_is_finished_or_abandoned() {
    for (end, kept) in [(FINISH, 1), (ABANDON, 0)] {
        let work = Workspace::with_released_ensemble(ROTATING_RELEASE);
        let passwords = work.bundle_passwords("shop");
        for (line, expected) in [("setup renew prod/admin", &passwords[..]), (end, &passwords[kept..=kept])] {
            work.run(line);
            work.run("setup install prod/127.0.0.1 --root m1");
            assert_eq!(work.accepted("m1/etc/quorate", "shop"), expected, "{line}");
        }
    }
}
