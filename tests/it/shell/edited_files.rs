//! Exports and scripts after a user has edited them, and the part of an export that an import takes.

use std::process::Command;

use super::site::{Site, assert_has};
use crate::testkit::needs::lacks_tools;

fn gzip(site: &Site, text: &str) -> Vec<u8> {
    site.dir.write("plain", text);
    Command::new("gzip").arg("-c").arg(site.dir.path("plain")).output().unwrap().stdout
}

#[test]
fn export_imports_in_any_order_and_encoding_unless_it_is_truncated() {
    if lacks_tools(&["gzip"]) {
        return;
    }
    let site = Site::start();
    site.prepare(&["create -p /a/b/c é", "create /a/b-2 x", "create /a/d x"]);
    let export = site.ok("export /a");
    let mut sorted: Vec<&str> = export.lines().collect();
    sorted.sort_unstable();

    let variants: [(&str, Vec<u8>); 6] = [
        ("windows", format!("\u{feff}{}", export.replace('\n', "\r\n")).into()),
        ("comments", format!("# before the move\n\n{}", export.replace('\n', "\n \n")).into()),
        ("sorted", sorted.join("\n").into()),
        ("reversed", Vec::from_iter(export.lines().rev()).join("\n").into()),
        ("utf16", format!("\u{feff}{export}").encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("gzip", gzip(&site, &export)),
    ];
    for (name, bytes) in variants {
        std::fs::write(site.dir.path(name), &bytes[..bytes.len() * 3 / 4]).unwrap();
        assert_has(&site.shell(&format!("import {name} /{name}")).expect_failure(1), "truncated");
        std::fs::write(site.dir.path(name), bytes).unwrap();
        site.prepare(&[&format!("import {name} /{name}"), &format!("diff /a /{name}")]);
    }
}

#[test]
fn removed_and_appended_lines_are_imported() {
    let site = Site::start();
    site.prepare(&["create -p /a/b/c x", "create /a/z x"]);
    let kept: String =
        site.ok("export /a").split_inclusive('\n').filter(|line| !line.contains("/a/b")).collect();
    let output =
        site.shell_with_input("import --delete -", &(kept + r#"{"path": "/a/n-0000000007", "data": "new"}"#));
    assert_has(&output.stderr, "was edited: it has 3 nodes, and had 4");
    site.ok("create -s /a/n- x");
    assert_eq!(site.ok("ls /a"), "[n-0000000007, n-0000000008, z]\n");
}

#[test]
fn export_that_contains_the_target_needs_part_or_whole() {
    let site = Site::start();
    site.prepare(&["create -p /app/config good", "create /kafka x", "export / all", "set /app/config bad"]);
    for (command, status) in
        [("import --delete all /app", 1), ("cp file:all /app", 1), ("diff /app file:all", 2)]
    {
        assert_has(&site.shell(command).expect_failure(status), "the export of / contains /app");
    }
    let mut below_chroot = site.program("shell", "/app");
    below_chroot.args(["import", "all", "/"]);
    assert_has(&super::run(below_chroot, "").expect_failure(1), "the export of / contains /app");
    assert_has(&site.shell("import --part all /new").expect_failure(1), "does not contain /new");
    assert_has(&site.shell("import --delete all /new").expect_failure(1), "pass --whole");

    assert_eq!(site.ok("import --dry-run --part all /app"), "! /app/config: data 'bad' -> 'good'\n");
    site.prepare(&["import --whole all /app", "import all /new"]);
    assert_eq!([site.ok("ls /app"), site.ok("ls /new")], ["[app, config, kafka]\n", "[app, kafka]\n"]);
}

#[test]
fn script_with_a_byte_order_mark_runs_and_find_searches_gzip() {
    let site = Site::start();
    std::fs::write(site.dir.path("packed"), gzip(&site, &"needle ".repeat(50))).unwrap();
    super::run(site.program("shell", ""), "\u{feff}create /a --file packed\r\n").expect_success();
    assert_eq!(site.ok("find / --data needle"), "/a\n");

    let node = site.json("get /a");
    assert!(node["base64"].is_string() && node["base64"] == node["dataBase64"], "{node}");
}
