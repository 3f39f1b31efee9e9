//! `quorate setup install` with certificates that are not valid by the machine's clock.

use std::time::{Duration, SystemTime};

use quorate_security::authority::IssuedCertificate;

use super::{INSTALL, Workspace, mode};
use crate::testkit::keys::{issue_from, within};

const DAY: u64 = 86_400;
const STORE: &str = "m/etc/quorate/member.pem";
const SUCCESSOR: &str = "m/etc/quorate/member.successor.pem";

impl Workspace {
    /// Gives zk1 of the folders in `dir` a member's certificate with this validity, and returns the key store.
    fn renew_between(&self, dir: &str, from: SystemTime, until: SystemTime) -> String {
        let [certificate, key] =
            ["crt", "key"].map(|end| self.read(&format!("{dir}/admin/members-ca.{end}")));
        let store = issue_from(&IssuedCertificate { certificate, key }, "zk1", from, until);
        self.write(&format!("{dir}/zk1/member.pem"), &store);
        store
    }
}

fn days_ago(days: u64) -> SystemTime {
    SystemTime::now() - Duration::from_secs(days * DAY)
}

#[test]
fn renewal_that_is_not_yet_valid_is_installed_beside_the_valid_key_store() {
    let work = Workspace::with_ensemble();
    work.run(INSTALL);
    let valid = work.read(STORE);

    let early = work.renew_between("prod", within(DAY), within(800 * DAY));
    assert!(work.run(&format!("{INSTALL} --force")).contains("is not yet valid before"));
    assert!(work.run(INSTALL).contains("nothing was changed"));
    assert_eq!([work.read(STORE), work.read(SUCCESSOR)], [valid, early]);
    assert_eq!(mode(&work.0.path(SUCCESSOR)), 0o640);

    // A renewal with the right clock ends the wait.
    work.run("setup renew prod/admin");
    work.run(INSTALL);
    assert_eq!(work.read(STORE), work.read("prod/zk1/member.pem"));
    assert!(!work.0.path(SUCCESSOR).exists());
}

#[test]
fn successor_that_has_become_valid_moves_into_the_key_store() {
    let work = Workspace::with_ensemble();
    work.renew_between("prod", days_ago(100), within(DAY));
    work.run(INSTALL);
    let successor = work.renew_between("prod", days_ago(1), within(700 * DAY));
    work.write(SUCCESSOR, &successor);
    work.write("m/etc/quorate/.setup/installed/member.successor.pem", &successor);

    // The clock is still fast at the next renewal.
    let early = work.renew_between("prod", within(DAY), within(800 * DAY));
    work.run(INSTALL);
    assert_eq!([work.read(STORE), work.read(SUCCESSOR)], [successor, early]);
}

#[test]
fn invalid_certificate_that_cannot_wait_never_replaces_a_valid_one() {
    let work = Workspace::with_ensemble();
    work.run(INSTALL);
    let valid = work.read(STORE);
    work.renew_between("prod", days_ago(800), days_ago(70));
    assert!(work.run(&format!("{INSTALL} --force")).contains("warning: kept"));
    assert_eq!(work.read(STORE), valid);

    // The old certificate would not be trusted with the new authority.
    work.run("setup rebuild new m/etc/quorate");
    work.renew_between("new", within(DAY), within(800 * DAY));
    work.assert_refused("setup install new/zk1 --root m", "is not yet valid before");
    work.renew_between("new", days_ago(800), days_ago(70));
    work.assert_refused("setup install new/zk1 --root m", "has expired, and would replace the valid");

    // A new machine has nothing better.
    work.renew_between("new", within(DAY), within(800 * DAY));
    assert!(work.run("setup install new/zk1 --root other").contains("is not yet valid, so connections fail"));
}
