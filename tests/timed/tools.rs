//! The processor time that a command needs for its start.

use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated};

/// Returns the processor time of 50 runs of the program, in seconds.
fn processor_seconds(arguments: &[&str]) -> f64 {
    // The shell counts only its own children, and not those of the other tests.
    let script = r#"TIMEFORMAT='%U %S'; time for _ in {1..50}; do "$@" >/dev/null || exit; done"#;
    let mut shell = isolated("bash");
    shell.env("LC_ALL", "C").args(["-c", script, "-", PROGRAM]).args(arguments);

    let output = ProgramOutput::new(shell.output().unwrap());
    assert_eq!(output.status, 0, "{}", output.stderr);
    output.stderr.split_whitespace().map(|seconds| seconds.parse::<f64>().unwrap()).sum()
}

#[test]
fn ls_takes_at_most_three_times_the_processor_time_of_version() {
    let (dir, port) = (Dir::new(), free_port());
    let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
    let mut server = Server::start(&dir, &config, &[]);

    let ls = ["ls", "--server", &format!("127.0.0.1:{port}"), "/"];
    let mut ratios = [(); 5].map(|()| processor_seconds(&ls) / processor_seconds(&["--version"]));
    ratios.sort_by(f64::total_cmp);
    assert!(ratios[2] <= 3.0, "{ratios:?}");
    assert!(server.stop().success());
}
