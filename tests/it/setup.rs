//! `quorate setup`: its folders, their installation below `--root`, and the same ensemble by `quorate local --secure`.
//!
//! In: `tests/data/setup-c343ccc7`, which 0.4.0 wrote by `setup new prod 127.0.0.1 127.0.0.2 127.0.0.3 --app shop` and
//! `setup install prod/127.0.0.1 --root m1`. Its clock showed 2020, so the members' certificates have always been expired.
//! 0.5.0 wrote `setup-60b5cee3` in the same way, and 0.6.0 `setup-b4879e59`. `setup-b4879e59-rotating` is the latter after
//! `setup rotate-password prod/admin shop`, and another installation on `m1`.
//!
//! See also: machines with users and a service (`tests/system/manual`).

mod backups;
mod certificates;
mod deploy;
mod install;
mod machines;
mod released;
mod repetitions;
mod rotations;
mod units;
mod validity;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;

use crate::data_dirs::copy_all;
use crate::testkit::process::{Dir, PROGRAM, isolated, signal};

const PACKAGED_CONFIG: &str = include_str!("../../manifests/artifacts/deb/zoo.cfg");
const PACKAGED_UNIT: &str = include_str!("../../manifests/artifacts/deb/quorate.service");
const INSTALL: &str = "setup install prod/zk1 --root m";
const CONFIG: &str = "m/etc/quorate/zoo.cfg";
const UNIT: &str = "m/etc/systemd/system/quorate.service";
/// The folders of each release, in `tests/data`.
const RELEASE_0_4: &str = "setup-c343ccc7";
const RELEASE_0_5: &str = "setup-60b5cee3";
const RELEASE_0_6: &str = "setup-b4879e59";
const RELEASES: [&str; 3] = [RELEASE_0_4, RELEASE_0_5, RELEASE_0_6];
/// The folders whose settings turn the audit log on.
const AUDITED_RELEASES: [&str; 2] = [RELEASE_0_4, RELEASE_0_5];
const ROTATING_RELEASE: &str = "setup-b4879e59-rotating";

/// A working directory with its own contexts.
struct Workspace(Dir);

impl Workspace {
    fn with_ensemble() -> Workspace {
        let work = Workspace(Dir::new());
        work.run("setup new prod zk1 zk2 zk3 --app shop");
        work
    }

    /// Returns a workspace with a copy of the folders that a release wrote.
    fn with_released_ensemble(release: &str) -> Workspace {
        let work = Workspace(Dir::new());
        copy_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(release), &work.0.path(""));
        work
    }

    fn command(&self, line: &str) -> Command {
        let mut command = isolated(PROGRAM);
        command.current_dir(self.0.path("")).env("QUORATE_CONTEXTS_FILE", self.0.path("contexts.json"));
        command.args(line.split(' '));
        command
    }

    fn output(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn run(&self, line: &str) -> String {
        self.output(line).expect(line)
    }

    /// Asserts that a command fails for this reason, and changes no file.
    fn assert_refused(&self, line: &str, reason: &str) {
        let before = self.files("");
        let error = self.output(line).expect_err(line);
        assert!(error.contains(reason), "{line}: {error}");
        assert!(self.files("") == before, "{line} has changed a file");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path(name)).expect(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.0.path(name).parent().unwrap()).unwrap();
        fs::write(self.0.path(name), text).unwrap();
    }

    fn files(&self, folder: &str) -> BTreeMap<PathBuf, String> {
        let (mut files, mut pending) = (BTreeMap::new(), vec![self.0.path(folder)]);
        while let Some(path) = pending.pop() {
            if path.is_dir() {
                pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            } else {
                files.insert(path.clone(), String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned());
            }
        }
        files
    }

    /// Asserts that each `zoo.cfg` in these folders turns the audit log on, or that none does.
    fn assert_audit_log(&self, folders: &[&str], is_on: bool, after: &str) {
        for folder in folders {
            let mut configs = self.files(folder);
            configs.retain(|path, _| path.ends_with("zoo.cfg"));
            assert!(!configs.is_empty(), "{folder} has no zoo.cfg");
            for (path, text) in configs {
                assert_eq!(text.contains("\naudit.enable=true\n"), is_on, "{path:?} after {after}");
            }
        }
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn each_key_is_in_one_private_file() {
    let work = Workspace::with_ensemble();
    let files = work.files("prod");
    for key in ["admin/ca.key", "admin/members-ca.key", "zk1/member.pem", "zk1/server.pem"] {
        let key_text = work.read(&format!("prod/{key}"));
        let line = key_text.lines().nth(2).unwrap();
        assert_eq!(files.values().filter(|text| text.contains(line)).count(), 1, "{key}");
    }
    assert!(files.iter().all(|(path, text)| text.is_empty() || mode(path) & 0o077 == 0));

    let secret: BTreeMap<String, String> =
        serde_json::from_str(include_str!("../golden/tenant/secret.json")).unwrap();
    assert!(secret.keys().all(|key| !work.read(&format!("prod/admin/apps/shop/{key}")).is_empty()));
}

#[test]
fn installed_configuration_passes_the_check() {
    for arguments in ["127.0.0.1 127.0.0.2 ::1", "127.0.0.1,127.0.0.2,127.0.0.3 --insecure", "127.0.0.1"] {
        let work = Workspace(Dir::new());
        work.run(&format!("setup new prod {arguments}"));
        work.run("setup install prod/admin");
        work.run("setup install prod/127.0.0.1 --root m");
        work.write("zoo.cfg", &work.read(CONFIG).replace("=/", "=m/"));
        work.run("server --check zoo.cfg");
        assert_eq!(work.read(UNIT), PACKAGED_UNIT);
        assert_eq!(work.read(CONFIG).contains("ssl"), !arguments.contains("--insecure"));
    }
}

#[test]
fn bad_arguments_write_nothing() {
    let work = Workspace::with_ensemble();
    work.write("prod/zk4/notes", "mine");
    for (line, reason) in [
        ("setup new prod zk1", "prod is not empty"),
        ("setup new b zk1 ZK1", "zk1 is listed twice"),
        ("setup new b zk1:2181", "without a port"),
        ("setup new b ../zk1", "expected a host name"),
        ("setup new b admin", "reserved"),
        ("setup new b zk1 --log-dir log", "absolute path"),
        ("setup new b zk1 --log-dir /var/lib/quorate/", "a directory of its own"),
        ("setup new b zk1 --name lb:2281", "without a port"),
        ("setup renew prod/zk1", "expected the folder `admin`"),
        ("setup add-app prod/admin super", "administrator's name"),
        ("setup add-app prod/admin zookeeper", "all clients share it"),
        ("setup add-member prod/admin zk4", "not the folder of member 4"),
        ("setup add-member prod/admin zk5 --joined", "first add it"),
        ("setup set prod/admin maxClientCnxn=9", "such as maxClientCnxns"),
        ("setup set prod/admin tickTime=fast", "tickTime=fast"),
        ("setup set prod/admin zookeeper.dataDir=/mnt", "without their data"),
        ("setup set prod/admin server.4=zk4:1:2", "add-member"),
        ("setup set prod/admin --unset snapCont", "is not set"),
        ("setup set prod/admin --memory 2", "at least 64M"),
        ("setup remove-app prod/admin shp", "no application shp"),
        ("setup new-password prod/admin shp", "no application shp"),
        ("setup remove-member prod/admin zk4", "not a member"),
        ("setup rebuild prod prod/zk1", "is not empty"),
        ("local --secure --json --data prod", "already has a folder `admin`"),
    ] {
        work.assert_refused(line, reason);
    }

    let settings = work.read("prod/admin/zoo.cfg");
    work.write("prod/admin/zoo.cfg", &format!("{settings}tickTime=2s\n"));
    work.assert_refused("setup renew prod/admin", "tickTime=2s");
    work.write("prod/admin/zoo.cfg", &settings);

    work.write("prod/admin/members-ca.key", &work.read("prod/admin/ca.key"));
    work.assert_refused("setup renew prod/admin", "members-ca.key");
    work.run("context add prod --force --server 127.0.0.1:1");
    work.assert_refused("setup install prod/admin", "another context named prod");
}

#[test]
fn log_directory_waits_for_its_disk_and_reaches_new_members() {
    let work = Workspace(Dir::new());
    work.run("setup new prod zk1 --log-dir /fast/quorate/");
    work.write("m/etc/fstab", "/dev/b /fast ext4\n");
    work.assert_refused(INSTALL, "fast is in /etc/fstab, but is not mounted");

    work.run("setup add-member prod/admin zk2");
    work.run("setup install prod/zk2 --root m2");
    assert!(work.read("m2/etc/quorate/zoo.cfg").contains("\ndataLogDir=/fast/quorate\n"));
    assert_eq!(mode(&work.0.path("m2/fast/quorate")), 0o750);
}

#[test]
fn install_takes_leftovers_of_a_wiped_server_for_no_data() {
    let work = Workspace::with_ensemble();
    for name in
        ["quorate.lock", "quorate-logins", "quorate-logins.tmp", "quorate-running", "quorate-sessions.old"]
    {
        work.write(&format!("m/var/lib/quorate/{name}"), "left");
    }
    assert!(!work.run(INSTALL).contains("has data"));
    assert_eq!(work.read("m/var/lib/quorate/myid"), "1\n");
}

#[test]
fn install_refuses_foreign_files_data_and_damaged_folders() {
    for (file, text, reason) in [
        (CONFIG, format!("{PACKAGED_CONFIG}snapCount=10\n").as_str(), "zoo.cfg is not from quorate setup"),
        ("m/etc/quorate/token", "mine", "token is not from quorate setup"),
        ("m/var/lib/quorate/myid", "2\n", "is for member 1"),
        ("m/var/lib/quorate/version-2/log.1", "txns", "data without a myid"),
        ("prod/zk1/member.pem", "-----BEGIN", "cannot use prod/zk1/member.pem"),
        ("prod/zk1/apps/shop", "", "copy the folder again"),
    ] {
        let work = Workspace::with_ensemble();
        work.write(file, text);
        work.assert_refused(INSTALL, reason);
    }

    let work = Workspace::with_ensemble();
    work.run(INSTALL);
    work.run("setup new again/prod zk1 zk2 zk3");
    work.assert_refused("setup install prod/zk2 --root m", "member 1 (zk1) of the ensemble");
    work.assert_refused("setup install again/prod/zk1 --root m", "of another ensemble");
}

#[test]
fn install_replaces_packaged_and_own_files_but_keeps_edits() {
    let work = Workspace::with_ensemble();
    work.write(CONFIG, PACKAGED_CONFIG);
    work.write("m/usr/lib/systemd/system/quorate.service", PACKAGED_UNIT);
    work.run(INSTALL);
    assert_eq!(work.read("m/etc/quorate/.setup/replaced-1/zoo.cfg"), PACKAGED_CONFIG);
    assert!(!work.0.path(UNIT).exists(), "it would hide the package's later units");
    let names = ["zoo.cfg", "member.pem", "token", "apps/shop", "users", ".setup"];
    let modes = names.map(|name| mode(&work.0.path("m/etc/quorate").join(name)));
    assert_eq!(modes, [0o644, 0o640, 0o640, 0o640, 0o750, 0o700]);

    let edited = work.read(CONFIG) + "snapCount=10\n";
    work.write(CONFIG, &edited);
    work.write("m/var/lib/quorate/version-2/log.1", "txns");
    let before = work.files("m");
    work.run("setup add-app prod/admin shop");
    work.run("setup renew prod/admin");
    work.run(INSTALL);
    let after = work.files("m");
    for (path, text) in &before {
        let is_renewed = path.extension().is_some_and(|it| it == "pem");
        assert_eq!(after[path] != *text, is_renewed, "{path:?}");
        assert!(after.values().any(|kept| kept == text), "no copy of {path:?}");
    }

    work.run("setup add-member prod/admin zk4");
    assert!(work.read("prod/zk4/zoo.cfg").contains("server.4=zk4:2888:3888:observer;;2281"));
    assert!(!work.read("prod/zk1/zoo.cfg").contains("zk4"));
    work.run("setup add-member prod/admin zk4 --joined");
    assert!(work.run(INSTALL).contains("kept your edits in m/etc/quorate/zoo.cfg: snapCount"));
    assert_eq!(work.read(CONFIG), edited + "server.4=zk4:2888:3888:participant;;2281\n");
}

#[test]
fn setting_reaches_new_members_and_recreated_folders() {
    let work = Workspace::with_ensemble();
    work.run(INSTALL);
    work.write(CONFIG, &(work.read(CONFIG) + "jute.maxbuffer=1\n"));
    work.run("setup set prod/admin jute.maxbuffer=4000000 --unset 4lw.commands.whitelist --memory 2GiB");
    fs::remove_dir_all(work.0.path("prod/zk1")).unwrap();
    work.run("setup add-member prod/admin zk4");
    assert!(work.read("prod/zk4/zoo.cfg").contains("\njute.maxbuffer=4000000\n"));

    let output = work.run(INSTALL);
    for part in [
        "replace your jute.maxbuffer",
        "removes 4lw.commands.whitelist",
        "daemon-reload && sudo systemctl restart",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert!(work.read(CONFIG).contains("=4000000\n") && !work.read(CONFIG).contains("4lw"));
    assert_eq!(work.read(&format!("{UNIT}.d/quorate-memory.conf")), "[Service]\nMemoryMax=2G\n");

    // systemctl warns if the file is rewritten.
    let drop_in = || work.0.path(&format!("{UNIT}.d/quorate-memory.conf")).metadata().unwrap().ino();
    let before = drop_in();
    work.run(INSTALL);
    assert_eq!(drop_in(), before);

    fs::set_permissions(work.0.path(CONFIG), fs::Permissions::from_mode(0o640)).unwrap();
    work.run("setup set prod/admin maxClientCnxns=9");
    assert!(work.run(INSTALL).contains("systemctl reload quorate"));
    assert_eq!(mode(&work.0.path(CONFIG)), 0o640, "the file may have passwords");
}

#[test]
fn new_ensemble_has_no_audit_log() {
    for arguments in ["zk1 zk2 zk3", "zk1 --insecure"] {
        let work = Workspace(Dir::new());
        let new = format!("setup new prod {arguments}");
        for line in [&new, INSTALL, "setup renew prod/admin", "setup rebuild new m/etc/quorate"] {
            let output = work.run(line);
            assert!(!output.contains("audit"), "{line}: {output}");
            work.assert_audit_log(&[""], false, line);
        }
    }
}

#[test]
fn released_ensemble_keeps_its_audit_log() {
    // The first command decides, since folders of 0.4 have no record of their settings until then.
    let first_commands = [
        ("setup renew prod/admin", None),
        ("setup renew prod/admin", Some("prod/127.0.0.2")),
        ("setup add-member prod/admin 127.0.0.4", None),
        ("setup set prod/admin maxClientCnxns=9", None),
        ("setup rebuild prod m1/etc/quorate", Some("prod")),
        ("setup rebuild prod prod/127.0.0.2", Some("prod/admin")),
    ];
    for release in AUDITED_RELEASES {
        for (first, lost_folder) in first_commands {
            let work = Workspace::with_released_ensemble(release);
            if let Some(folder) = lost_folder {
                fs::remove_dir_all(work.0.path(folder)).unwrap();
            }
            for line in [first, "setup install prod/127.0.0.1 --root m1"] {
                let output = work.run(line);
                assert!(!output.contains("audit"), "{release}: {line}: {output}");
                work.assert_audit_log(&[""], true, &format!("{first} on {release}"));
            }
        }
    }
}

#[test]
fn audit_log_of_a_released_ensemble_is_turned_off_and_stays_off() {
    for release in AUDITED_RELEASES {
        let work = Workspace::with_released_ensemble(release);
        work.run("setup set prod/admin --unset audit.enable");
        let output = work.run("setup install prod/127.0.0.1 --root m1");
        assert!(output.contains("systemctl reload quorate"), "{release}: {output}");

        work.run("setup renew prod/admin");
        work.run("setup rebuild new m1/etc/quorate");
        work.assert_audit_log(&["prod", "new", "m1/etc/quorate/zoo.cfg"], false, release);
    }
}

#[test]
fn edits_in_released_folders_are_taken_over_or_named() {
    // From 0.5 on, the administrator's folder has the settings for all members.
    assert_edits_stay(RELEASE_0_4, true);
    assert_edits_stay(RELEASE_0_5, false);
    assert_edits_stay(RELEASE_0_6, false);
}

fn assert_edits_stay(release: &str, takes_over_common_edits: bool) {
    let work = Workspace::with_released_ensemble(release);
    for id in 1..=3 {
        let name = format!("prod/127.0.0.{id}/zoo.cfg");
        work.write(
            &name,
            &format!("{}# For Solr.\njute.maxbuffer=9000000\nsnapCount={id}000\n", work.read(&name)),
        );
    }
    let login = work.read("prod/admin/apps/shop/jaas.conf") + "KafkaServer {};\n";
    work.write("prod/admin/apps/shop/jaas.conf", &login);

    let output = work.run("setup add-member prod/admin 127.0.0.4");
    let named = if takes_over_common_edits { "snapCount" } else { "jute.maxbuffer, snapCount" };
    assert!(output.contains(&format!("only prod/127.0.0.2/zoo.cfg has your {named}")), "{output}");
    assert!(output.contains("jaas.conf.old-1"), "{output}");
    assert_eq!(work.read("prod/admin/apps/shop/jaas.conf.old-1"), login);
    let new = work.read("prod/127.0.0.4/zoo.cfg");
    assert_eq!(new.contains("# For Solr.\njute.maxbuffer=9000000\n"), takes_over_common_edits, "{new}");
    assert!(!new.contains("snapCount"), "{new}");

    work.run("setup renew prod/admin");
    assert!(work.read("prod/127.0.0.2/zoo.cfg").contains("snapCount=2000"));
}

#[test]
fn directories_of_a_machine_neither_spread_nor_change() {
    let work = Workspace::with_ensemble();
    work.write("prod/zk1/zoo.cfg", &(work.read("prod/zk1/zoo.cfg") + "dataLogDir=/ssd\n"));
    work.run("setup set prod/admin admin.serverPort=9090");
    work.run(INSTALL);

    work.run("setup rebuild new m/etc/quorate");
    assert!(!work.read("new/zk2/zoo.cfg").contains("/ssd"));
    assert!(work.read("new/admin/contexts.json").contains("https://:9090"));
    assert!(work.run("setup install new/zk1 --root m").contains("kept dataLogDir"));
    assert!(work.read(CONFIG).contains("dataLogDir=/ssd"));
}

#[test]
fn login_is_removed_only_by_name_and_an_old_folder_does_not_bring_it_back() {
    let work = Workspace::with_ensemble();
    work.run(INSTALL);
    copy_all(&work.0.path("prod"), &work.0.path("old"));
    work.write("m/etc/quorate/apps/mine", "secret");
    work.write("prod/admin/apps/shop/notes", "mine");

    for _ in 0..2 {
        work.run("setup remove-app prod/admin shop");
    }
    assert!(work.run(INSTALL).contains("mine is not in this folder"));
    assert_eq!(
        ["shop", "mine"].map(|app| work.0.path("m/etc/quorate/apps").join(app).exists()),
        [false, true]
    );
    assert_eq!(Vec::from_iter(work.files("prod/admin/apps").into_values()), ["mine"]);

    work.assert_refused(
        "setup install old/zk1 --root m",
        "(counter 1) lacks changes of the installed one (counter 2)",
    );
    for limit in 1..=3 {
        work.run(&format!("setup set old/admin maxClientCnxns={limit}"));
    }
    work.assert_refused("setup install old/zk1 --root m", "(counter 4) lacks changes");
    copy_all(&work.0.path("prod/zk2"), &work.0.path("old/zk2"));
    work.assert_refused("setup renew old/admin", "old/zk2 is newer than old/admin");
    work.run("setup install old/zk1 --root m --force");

    work.run("setup add-app prod/admin shop");
    work.run(&format!("{INSTALL} --force"));
    assert_ne!(work.read("m/etc/quorate/apps/shop"), work.read("old/zk1/apps/shop"));
}

#[test]
fn files_of_other_editors_are_read_and_auth_follows_the_token() {
    let work = Workspace::with_ensemble();
    work.run(INSTALL);
    for name in ["prod/admin/ensemble.json", "prod/admin/zoo.cfg", "prod/zk1/zoo.cfg", CONFIG] {
        let text =
            format!("\u{feff}{}", work.read(name).replace('\n', "\r\n").replace("\nserver.", "\n server."));
        fs::write(work.0.path(name), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    }
    work.write("prod/admin/token", "\u{feff}mine\r\n");
    for backup in ["shop~", "shop.bak"] {
        work.write(&format!("prod/zk1/apps/{backup}"), "old");
    }

    work.run("setup remove-member prod/admin zk3");
    let output = work.run(INSTALL);
    assert!(output.matches("warning").count() == 1 && output.contains("2 participants tolerate"), "{output}");
    assert_eq!([work.read("prod/admin/auth"), work.read("m/etc/quorate/token")], ["Bearer mine\n", "mine"]);
    assert!(!work.read(CONFIG).contains("zk3"));
    assert_eq!(work.files("m/etc/quorate/apps").len(), 1);
}

/// A running `quorate local`.
struct LocalProcess(Child);

impl Drop for LocalProcess {
    fn drop(&mut self) {
        signal(self.0.id(), Signal::SIGTERM);
        drop(self.0.wait());
    }
}

#[test]
fn local_secure_confines_the_application_and_survives_a_restart() {
    let work = Workspace(Dir::new());
    let start = || {
        let mut command = work.command("local --secure --json --stop-with-parent --data l");
        let mut local = LocalProcess(command.stdout(Stdio::piped()).spawn().unwrap());
        let line = BufReader::new(local.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let ready: serde_json::Value = serde_json::from_str(&line).unwrap();
        work.run("setup install l/admin");
        work.run("setup install l/admin/apps/app");
        (local, ready["connectString"].as_str().unwrap().to_owned())
    };

    let (local, servers) = start();
    let login = work.read("l/admin/apps/app/jaas.conf");
    work.run("create /hello world");
    let stranger = format!("--context none --server {servers} --tls-ca l/admin/ca.crt");
    let app = format!("{stranger} --sasl-user app --sasl-password-file l/admin/apps/app/password");
    assert!(work.run(&format!("get /app/hello {app}")).contains("world"));
    let error = work.output(&format!("create /outside {app}")).unwrap_err();
    assert!(error.contains("Insufficient permission"), "{error}");
    work.output(&format!("get /zookeeper/config {stranger}")).unwrap_err();
    let tenants = work.run("tenant list --context local");
    assert!(tenants.contains("tenants: 1, isolated") && !tenants.contains("warning"), "{tenants}");
    drop(local);
    work.assert_audit_log(&["l"], false, "local --secure");

    work.assert_refused("local --json --data l", "was created with --secure");
    let _local = start();
    assert_eq!(work.read("l/admin/apps/app/jaas.conf"), login);
    assert!(work.run("get /hello").contains("world"));
}
