//! Huge input gets a short refusal that names the limit, within 1 GiB of memory.

use std::fs::File;
use std::io::Write as _;

use super::site::{Site, assert_has};
use crate::testkit::process::{PROGRAM, ProgramOutput, isolated};

/// Runs the program with a limit on its memory. `line` is for a shell, so it may redirect.
fn run_limited(site: &Site, line: &str) -> ProgramOutput {
    let mut command = isolated("sh");
    command.current_dir(site.dir.path("")).env("QUORATE_SERVER", format!("127.0.0.1:{}", site.port));
    command.args(["-c", &format!("ulimit -d 1048576 && exec \"$0\" {line}"), PROGRAM]);
    ProgramOutput::new(command.output().unwrap())
}

#[test]
fn huge_input_is_refused_with_its_limit() {
    let site = Site::start();
    let mut file = File::create(site.dir.path("huge")).unwrap();
    file.write_all(b"{\"quorateExport\":1,\"path\":\"/a\"}\n").unwrap();
    file.set_len(3 << 30).unwrap();

    for (line, limit) in [
        ("import huge /b", "line 2 exceeds the limit of 128 MiB"),
        ("set / --file huge", "exceeds the limit of 64 MiB"),
        ("shell <huge", "a line exceeds the limit of 128 MiB"),
        ("shell </dev/zero", "a line exceeds the limit of 128 MiB"),
        ("ls / --auth-file huge", "exceeds the limit of 8 MiB"),
        ("server --check huge", "exceeds the limit of 8 MiB"),
    ] {
        let output = run_limited(&site, line);
        assert!((1..=3).contains(&output.status), "{line}: {}", output.status);
        assert_has(&output.stderr, limit);
    }
}

#[test]
fn errors_shorten_what_they_quote() {
    let (site, long) = (Site::start(), "x".repeat(500_000));
    site.dir.write("script", &format!("get /{long}\n"));
    site.dir.write("long.cfg", &format!("dataDir=other\nclientPort=1\ntickTime={long}\n"));
    site.dir.write("export", &format!("{{\"quorateExport\":1,\"path\":\"{long}\"}}\n"));
    for line in ["shell <script", "server --check long.cfg", "import export /b"] {
        let error = run_limited(&site, line).stderr;
        assert!(error.contains(" bytes …]xxx") && error.len() < 2_000, "{line}: {} bytes", error.len());
    }
}

/// In quadratic time, each of these would take hours.
#[test]
fn large_jaas_files_are_read() {
    let site = Site::start();
    site.dir.write("jaas.cfg", "dataDir=other\nclientPort=1\njava.security.auth.login.config=jaas\n");
    for token in ["{\n", "a/**/"] {
        site.dir.write("jaas", &format!("Server {}", token.repeat(300_000)));
        assert_has(&run_limited(&site, "server --check jaas.cfg").expect_failure(2), "expected");
    }
}
