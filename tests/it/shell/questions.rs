//! The questions of commands that overwrite, Ctrl-C, and mistakes in options.

use serde_json::json;

use super::site::{Site, assert_has};
use super::terminal::Terminal;
use crate::testkit::wait::until;

fn terminal(site: &Site, words: &[&str]) -> Terminal {
    Terminal::open(&[&["shell", "--server", &format!("127.0.0.1:{}", site.port)], words].concat())
}

#[test]
fn cp_and_export_ask_on_a_terminal_before_they_overwrite() {
    let site = Site::start();
    site.prepare(&["create /a new", "create /b old", "create /c old"]);
    let mut single = terminal(&site, &["cp", "/a", "/b"]);
    single.wait_for("! /b: data 'old' -> 'new'");
    single.wait_for(&format!("to /b on 127.0.0.1:{}?", site.port));
    single.reply("n");
    assert_eq!(single.wait(), 1);

    let mut shell = terminal(&site, &[]);
    shell.line("cp /a /b");
    shell.wait_for("[y/N]");
    shell.interrupt();
    shell.line(&format!("export /a {}", site.dir.path("bob").display()));
    shell.reply("");
    shell.wait_for("nothing was changed");
    assert_eq!([site.ok("get /b"), site.read("bob")], ["old\n", "bob:secret\n"]);

    shell.line("cp /a /b");
    shell.reply("y");
    for line in ["cp -y /a /c", "cp /a /d", "quit"] {
        shell.line(line);
    }
    assert_eq!(shell.wait(), 0);
    assert_eq!(site.ok("find / --data new"), "/a\n/b\n/c\n/d\n");
}

#[test]
fn ctrl_c_in_import_names_the_temporary_acl_and_keeps_an_interactive_shell() {
    let site = Site::start();
    let node = json!({"path": "/a", "acl": ["world:anyone:r"], "counter": 500_000});
    site.dir.write(
        "slow",
        &format!("{}\n{node}\n{}\n", json!({"quorateExport": 1, "path": "/a"}), json!({"end": 1})),
    );
    let file = site.dir.path("slow").display().to_string();
    let interrupt = |shell: &mut Terminal, path: &str| {
        until("the import has begun", || site.shell(&format!("stat {path}")).status == 0);
        shell.interrupt();
        shell.wait_for("interrupted: stopped with the changes applied in part");
        shell.wait_for(&format!("the ACL of {path} may allow"));
    };

    let mut single = terminal(&site, &["import", &file]);
    interrupt(&mut single, "/a");
    assert_eq!(single.wait(), 130);

    let mut shell = terminal(&site, &[]);
    shell.line(&format!("import {file} /b"));
    interrupt(&mut shell, "/b");
    shell.line("ls /b");
    shell.wait_for("[]");
}

#[test]
fn java_exceptions_are_named_only_to_scripts_with_zkcli_commands() {
    let site = Site::start();
    assert_eq!(site.shell("du -x /").expect_failure(1), "Unrecognized option: -x\n");
    assert!(terminal(&site, &["ls", "-x", "/"]).end().0.starts_with("Unrecognized option: -x\n"));
    assert_has(&site.shell("ls -x /").expect_failure(1), "UnrecognizedOptionException");
}
