//! `quorate deploy` without machines: its script, the jobs that `setup` records for it, and its refusals.
//!
//! See also: the command at work (`tests/system/manual/test_deploy.py`).

use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::{RELEASES, Workspace, mode};

const SCRIPT: &str = "prod/admin/deploy";
const PENDING: &str = "prod/admin/pending.json";

impl Workspace {
    fn pending(&self) -> Value {
        serde_json::from_str(&self.read(PENDING)).unwrap()
    }

    /// Runs `quorate deploy` with an `ssh` that records its arguments, and reaches no host. Returns the output.
    fn deploy_without_hosts(&self, arguments: &str) -> String {
        self.write("bin/ssh", "#!/bin/sh\necho \"$@\" >>ssh.log\necho ssh: no route to host >&2\nexit 255\n");
        std::fs::set_permissions(self.0.path("bin/ssh"), std::fs::Permissions::from_mode(0o755)).unwrap();
        let output = self
            .command(format!("deploy {arguments}").trim())
            .env("PATH", self.0.path("bin"))
            .output()
            .unwrap();
        assert!(!output.status.success());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }
}

#[test]
fn folder_of_a_release_gets_the_script_with_its_next_command_and_counts_as_deployed() {
    for release in RELEASES {
        let work = Workspace::with_released_ensemble(release);
        let steps = work.run("setup set prod/admin maxClientCnxns=200");
        assert!(
            steps.contains("quorate deploy --folder prod/admin\n") && !steps.contains("deploy.old"),
            "{steps}"
        );
        assert!(work.read(SCRIPT).contains("exec quorate deploy --folder"));
        assert_eq!(mode(&work.0.path(SCRIPT)), 0o700);
        assert!(!work.0.path(PENDING).exists());
    }
}

#[test]
fn edited_script_stays_until_there_is_a_new_one_and_is_then_copied() {
    let work = Workspace::with_released_ensemble(RELEASES[2]);
    let edit = || {
        let edited = [work.read(SCRIPT).as_bytes(), b"echo done # B\xfcro\n"].concat();
        std::fs::write(work.0.path(SCRIPT), &edited).unwrap();
        (edited, work.run("setup renew prod/admin"))
    };
    let (edited, output) = edit();
    assert!(output.contains("deploy.old-1 has your edits"), "{output}");
    assert_eq!(std::fs::read(work.0.path("prod/admin/deploy.old-1")).unwrap(), edited);

    let (edited, _) = edit();
    assert_eq!(std::fs::read(work.0.path(SCRIPT)).unwrap(), edited);
}

#[test]
fn each_change_names_the_command_after_the_steps_that_must_precede_it() {
    let work = Workspace::with_ensemble();
    for (line, before) in [
        ("renew prod/admin", ""),
        ("add-app prod/admin billing", ""),
        ("rotate-password prod/admin shop", ""),
        ("rotate-password prod/admin shop --abandon", "First give that bundle"),
        ("new-password prod/admin shop", ""),
        ("remove-app prod/admin billing", ""),
        ("add-member prod/admin zk4", ""),
        ("add-member prod/admin zk4 --joined", "quorate member list"),
        ("remove-member prod/admin zk4", ""),
        ("rebuild new/prod prod/zk1", "First give each application its bundle"),
    ] {
        let steps = work.run(&format!("setup {line}"));
        assert!(
            [before, "  quorate deploy"].map(|text| steps.find(text).expect(line)).is_sorted(),
            "{steps}"
        );
        assert_eq!(steps.contains("--folder new/prod/admin"), line.starts_with("rebuild"), "{steps}");
    }
}

#[test]
fn setup_records_only_new_applications_and_members_for_the_deployment() {
    let work = Workspace::with_ensemble();
    assert_eq!(
        (&work.pending()["firstDay"], &work.pending()["tenants"]),
        (&json!("ahead"), &json!(["shop"]))
    );

    std::fs::remove_file(work.0.path(PENDING)).unwrap();
    for line in [
        "add-app prod/admin shop",
        "add-app prod/admin mail",
        "add-member prod/admin zk4",
        "add-member prod/admin zk5 --observer",
        "add-member prod/admin zk6",
        "remove-member prod/admin zk6",
    ] {
        work.run(&format!("setup {line}"));
    }
    let expected = json!({
        "firstDay": "over", "tenants": ["mail"], "joining": {"4": "voter", "5": "observer"}, "leaving": {"6": "zk6"},
        "finishing": {}, "behind": {},
    });
    assert_eq!(work.pending(), expected);
}

#[test]
fn unreachable_hosts_change_nothing_and_ssh_keeps_its_checks() {
    let work = Workspace(crate::testkit::process::Dir::new());
    work.run("setup new prod 127.0.0.101 127.0.0.102 127.0.0.103");
    let before = work.files("prod");
    let output = work.deploy_without_hosts("");
    assert!(output.contains("127.0.0.103: ssh: no route to host\nnothing was changed"), "{output}");
    assert!(work.files("prod") == before);

    let calls = work.read("ssh.log");
    assert!(
        calls.lines().count() == 3 && !calls.contains("HostKey") && !calls.contains("KnownHosts"),
        "{calls}"
    );
}

#[test]
fn mistakes_are_refused_before_any_connection() {
    let work = Workspace::with_ensemble();
    for (arguments, reason) in [
        ("zk4", "zk4 is not among the members: zk1, zk2, zk3"),
        ("--upgrade zk1", "if you meant a host, name it before --upgrade"),
        ("--restore missing.gz", "missing.gz"),
        ("--folder prod/zk1", "expected the folder `admin`"),
        ("--context other", "no context named"),
    ] {
        let output = work.deploy_without_hosts(arguments);
        assert!(output.contains(reason) && !work.0.path("ssh.log").exists(), "{arguments}: {output}");
    }
    work.run("setup install prod/admin/apps/shop");
    assert!(work.deploy_without_hosts("").contains("pass --folder"));
}
