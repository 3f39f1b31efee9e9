//! Slips of the hand: surplus words, the root, a forgotten chroot, a missing unit, and what Tab offers.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use serde_json::json;

use super::site::{BOB, Site, assert_has};
use super::terminal::Terminal;
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, free_port, isolated, program};

/// Runs a command of the program, whose words are separated by spaces.
fn quorate(site: &Site, chroot: &str, line: &str) -> ProgramOutput {
    let mut command = program();
    command.env("QUORATE_SERVER", format!("127.0.0.1:{}{chroot}", site.port));
    command.current_dir(site.dir.path("")).args(line.split(' '));
    super::run(command, "")
}

fn terminal(site: &Site, words: &[&str]) -> Terminal {
    Terminal::open(&[words, &["--server", &format!("127.0.0.1:{}", site.port)]].concat())
}

#[test]
fn short_forms_refuse_surplus_words_that_the_shell_ignores() {
    let site = Site::start();
    site.prepare(&["create /a old", "setquota -n 5 /a"]);
    let state = || [site.ok("export /"), site.ok("listquota /a")];
    let before = state();
    for line in [
        "deleteall / app",
        "deleteall --yes /a -- b",
        "set /a two words",
        "create /b x world:anyone:r more",
        "delete /a /b",
        "delete -v 0 /a /b",
        "delete /a 0 /b",
        "setAcl /a world:anyone:r ip:127.0.0.1:a",
        "setquota -n 1 /a /b",
        "delquota /a /b",
        "reconfig -remove 1 2",
    ] {
        assert_has(&quorate(&site, "", line).expect_failure(1), "nothing was changed: surplus arguments");
    }
    for line in ["create -p /b/c two words", "cp /a /b /c", "edit /a /b", "set /a --file bob x"] {
        quorate(&site, "", line).expect_failure(1);
    }
    assert_eq!(state(), before);

    for line in ["shell set /a two words", "zkCli.sh set /a two words", "getAcl /a b", "delete /a 2"] {
        quorate(&site, "", line).expect_success();
    }
}

#[test]
fn deleteall_has_a_dry_run_and_asks_for_the_root() {
    let site = Site::start();
    site.prepare(&["create -p /a/b x"]);
    assert_eq!(quorate(&site, "", "deleteall / --dry-run").expect_success(), "/a\n/a/b\n");
    assert_eq!(site.json("deleteall --dry-run /a/b"), json!({"paths": ["/a/b"]}));

    for (reply, status, left) in [("", 1, "[a, zookeeper]\n"), ("y", 0, "[zookeeper]\n")] {
        let mut asked = terminal(&site, &["deleteall", "/"]);
        asked.wait_for("Delete all 2 nodes below / on 127.0.0.1:");
        asked.reply(reply);
        assert_eq!((asked.wait(), site.ok("ls /").as_str()), (status, left));
    }

    site.prepare(&["create -p /a/b x"]);
    assert_has(&terminal(&site, &["deleteall", "--yes", "/"]).end().0, "deleted 2 nodes");
    assert_eq!(site.ok("ls /"), "[zookeeper]\n");
}

#[test]
fn short_forms_explain_results_and_mistakes_to_scripts() {
    let site = Site::start();
    site.prepare(&["create /a x"]);
    for (line, status, text) in [
        ("rm /a", 2, "`quorate delete`"),
        ("restore --undo 2 --data-dir data", 2, "write --undo=2"),
        ("deleteall / a", 1, "[--dry-run] [--yes]"),
        ("deleteall /a --dryrun", 1, "Unrecognized option"),
        ("deleteall /a --dry-run", 0, "Would delete 1 node on"),
        ("deleteall /", 0, "deleted 1 node;"),
    ] {
        let output = quorate(&site, "", line);
        assert_has(&output.stderr, text);
        assert!(!output.stderr.contains("Exception") && !output.stderr.contains("Failed"), "{line}");
        assert_eq!(output.status, status, "{line}");
    }
}

#[test]
fn restore_warns_root_of_a_directory_that_it_shares_with_a_group() {
    let site = Site::start();
    quorate(&site, "", &format!("backup tree --admin 127.0.0.1:{} --auth-file super", site.admin))
        .expect_success();
    let dir = site.dir.path("new");
    fs::create_dir(&dir).unwrap();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o775)).unwrap();
    let is_root = fs::metadata(&dir).unwrap().uid() == 0;

    let output = quorate(&site, "", "restore tree --data-dir new");
    assert_eq!(output.stderr.contains("chown -R"), is_root, "{}", output.stderr);
    output.expect_success();
}

#[test]
fn refused_undo_of_a_restore_names_superseded_files() {
    let dir = Dir::new();
    fs::create_dir_all(dir.path("data/version-2")).unwrap();
    dir.write("data/version-2/superseded-1.snapshot.0", "");
    dir.write("zoo.cfg", &format!("dataDir={}\nclientPort={}\n", dir.data(), free_port()));
    let mut command = program();
    command.args(["restore", "--undo", "--config"]).arg(dir.path("zoo.cfg"));
    assert_has(&super::run(command, "").expect_failure(2), "superseded-N.*");
}

#[test]
fn import_keeps_a_closed_root_closed() {
    let site = Site::start();
    site.prepare(&["create /a x", "set / old", "export / open", "delete /a", "set / new"]);
    site.prepare(&[&format!("setAcl / {BOB}:cdrwa,world:anyone:r"), "export / readable"]);
    site.prepare(&[&format!("setAcl / {BOB}:cdrwa"), "export / closed"]);
    let acl = || site.ok("--auth-file bob getAcl /");
    let closed = acl();

    for line in ["import readable", "import --dry-run open", "import open /", "cp file:open /"] {
        let output = site.shell(&format!("--auth-file bob {line}"));
        assert_has(&output.stderr, "/ stays closed");
        output.expect_success();
        assert_eq!(acl(), closed, "{line}");
    }
    assert_eq!([site.ok("get /a"), site.ok("--auth-file bob get /")], ["x\n", "old\n"]);
    assert_eq!(site.json("--auth-file bob import open")["keptRootAcl"], true);

    // An import may still close the root.
    site.prepare(&["setAcl / world:anyone:cdrwa"]);
    assert_eq!(site.json("--auth-file bob import closed")["keptRootAcl"], false);
    assert_eq!(acl(), closed);
}

#[test]
fn long_plan_is_summarized_before_its_question() {
    let site = Site::start();
    site.prepare(&["create /a x", "create /b x"]);
    site.prepare(&["create -s /b/n x"; 50]);
    let mut asked = terminal(&site, &["cp", "--delete", "/a", "/b"]);
    asked.wait_for("and 30 more; --dry-run lists all");
    asked.wait_for("50 deleted");
    asked.reply("n");
    assert_eq!(asked.wait(), 1);
}

#[test]
fn changes_below_a_chroot_name_it_once() {
    let site = Site::start();
    site.prepare(&["create /app x"]);
    let changes = "create /a x,set /a y --json,setAcl /a world:anyone:cdrwa,cp /a /b,delete /b,config set /c x,\
                   queue push /q x,queue take /q,barrier close /g,barrier open /g,group join /m -- true,group delete /m,\
                   deleteall /q,undo /a --to 0s --yes --auth-file super";
    let others = "ls /,export /a,config get /c,barrier wait /g,lock /l -- true";
    for (chroot, lines, count) in [("/app", changes, 1), ("/app", others, 0), ("", "set /app y", 0)] {
        for line in lines.split(',') {
            let ProgramOutput { status, stderr, .. } = quorate(&site, chroot, line);
            let notes = stderr.matches(&format!("below the chroot {chroot}\n")).count();
            assert_eq!((status, notes), (0, count), "{line}: {stderr}");
        }
    }
}

#[test]
fn bare_timeout_of_a_few_milliseconds_is_refused() {
    let site = Site::start();
    assert_has(&quorate(&site, "", "ls / --timeout 2").expect_failure(2), "write 2s");
    for line in ["ls / --timeout 30s", "shell -timeout 30000 ls /", "ls / --timeout 0"] {
        quorate(&site, "", line).expect_success();
    }
}

#[test]
fn bash_completes_contexts_and_no_files_for_nodes() {
    if lacks_tools(&["bash"]) {
        return;
    }
    let script = r#"
        "$0" context add prod --server 127.0.0.1:1 >&2
        eval "$("$0" completions bash)"
        compopt() { [[ $1 == +o ]] && printf 'no files:'; }
        tab() {
            COMP_WORDS=("$0" "$@") COMP_CWORD=$#
            _quorate "$0" "${COMP_WORDS[$#]}" "${COMP_WORDS[$# - 1]}"
            echo "${COMPREPLY[*]}"
        }
        tab --context ''; tab ls --context = p; tab cp p; tab ls /; tab import /; tab deleteall --dr
        tab restore --ep"#;
    let (dir, mut bash) = (Dir::new(), isolated("bash"));
    bash.args(["-c", script, PROGRAM]).env("QUORATE_CONTEXTS_FILE", dir.path("contexts.json"));
    let offered = "no files:prod none\nno files:prod\nno files:prod:/\nno files:\n\n--dry-run\n--epoch\n";
    assert_eq!(super::run(bash, "").expect_success(), offered);
}
