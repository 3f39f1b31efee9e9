//! The deploy script as a file, and its place in the printed steps.
//!
//! See also: the script at work (`tests/system/manual/test_deploy.py`).

use super::{RELEASES, Workspace, mode};

const SCRIPT: &str = "prod/admin/deploy";

#[test]
fn folder_of_a_release_gets_the_script_with_its_next_command() {
    for release in RELEASES {
        let work = Workspace::with_released_ensemble(release);
        assert!(work.run("setup set prod/admin maxClientCnxns=200").contains(SCRIPT));
        assert!(work.read(SCRIPT).contains("\nmembers='127.0.0.1 127.0.0.2 127.0.0.3'\n"));
        assert_eq!(mode(&work.0.path(SCRIPT)), 0o700);
    }
}

#[test]
fn script_may_have_bytes_that_are_no_text() {
    let work = Workspace::with_ensemble();
    let edited = [work.read(SCRIPT).as_bytes(), b"echo done # B\xfcro\n"].concat();
    std::fs::write(work.0.path(SCRIPT), &edited).unwrap();
    work.run("setup add-member prod/admin zk4");
    assert_eq!(std::fs::read(work.0.path("prod/admin/deploy.old-1")).unwrap(), edited);
}

#[test]
fn edited_script_stays_until_the_members_change_and_is_then_copied() {
    let work = Workspace::with_ensemble();
    assert!(!work.run("setup add-member prod/admin zk4").contains("warning"));
    let edited = work.read(SCRIPT).replace("sudo ", "doas ");
    work.write(SCRIPT, &edited);
    work.run("setup renew prod/admin");
    assert_eq!(work.read(SCRIPT), edited);

    assert!(work.run("setup remove-member prod/admin zk4").contains("deploy.old-1 has your edits"));
    assert_eq!(work.read("prod/admin/deploy.old-1"), edited);
    assert!(work.read(SCRIPT).contains("\nmembers='zk1 zk2 zk3'\n"));
}

#[test]
fn each_change_names_the_script_after_the_steps_that_must_precede_it() {
    let work = Workspace::with_ensemble();
    for (line, before) in [
        ("renew prod/admin", ""),
        ("add-app prod/admin billing", ""),
        ("rotate-password prod/admin shop", ""),
        ("rotate-password prod/admin shop --finish", "First check"),
        ("new-password prod/admin shop", ""),
        ("remove-app prod/admin billing", ""),
        ("add-member prod/admin zk4", "quorate member add"),
        ("add-member prod/admin zk4 --joined", "quorate member list"),
        ("remove-member prod/admin zk4", "quorate member remove"),
        ("rebuild new/prod prod/zk1", "First give each application its bundle"),
    ] {
        let steps = work.run(&format!("setup {line}"));
        assert!([before, SCRIPT].map(|text| steps.find(text).expect(line)).is_sorted(), "{steps}");
        assert!(!steps.contains("sudo quorate setup install"), "{steps}");
    }
}
