//! What becomes of the processes that a command under a lock has started.

use futures_util::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{Dir, signal};
use crate::testkit::script::{Script, output_of, start};

/// Prints its id, and ignores SIGTERM. It keeps the output open, so `Script::end` waits for it.
const STUBBORN: &str = r#"export JOB='trap "" TERM HUP; echo $$; exec sleep 300'"#;
/// Commands whose job leaves the process group.
const WRAPPERS: [&str; 4] = [
    r#"timeout 1h sh -c "$JOB""#,
    r#"setsid sh -c "$JOB""#,
    r#"sh -c '(setsid sh -c "$JOB" &); cat'"#,
    r#"bash -c 'set -m; sh -c "$JOB" & wait'"#,
];

async fn start_job(servers: &str, recipe: &str, wrapper: &str) -> (Script, Pid) {
    let script = format!("{STUBBORN}; exec quorate {recipe} --session-timeout 8s -- {wrapper} 2>&1");
    let mut holder = Script::start(servers, &script);
    let job = Pid::from_raw(holder.line().await.parse().unwrap());
    (holder, job)
}

#[tokio::test]
async fn loss_stops_processes_outside_the_group_before_it_says_so() {
    if lacks_tools(&["bash", "setsid", "timeout"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    output_of(&servers, "quorate queue push /all/q x").await;
    let recipes = ["lock /all/l", "queue take /all/q", "elect /all/e", "group join /all/g"];
    let jobs =
        join_all(recipes.iter().zip(WRAPPERS).map(|(recipe, wrapper)| start_job(&servers, recipe, wrapper)))
            .await;

    output_of(&servers, &format!("quorate shell --server {servers} deleteall /all")).await;
    join_all(jobs.into_iter().map(async |(mut holder, job)| {
        while !holder.line().await.ends_with("; stopped the command") {}
        assert!(kill(job, None).is_err());
        assert_eq!(holder.end().await.1, Some(123));
    }))
    .await;
}

#[tokio::test]
async fn killed_quorate_leaves_no_process_outside_the_group() {
    if lacks_tools(&["bash", "setsid", "timeout"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    for wrapper in WRAPPERS {
        let (holder, _) = start_job(&servers, "lock /a --shared", wrapper).await;
        signal(holder.child.id().unwrap(), Signal::SIGKILL);
        assert_eq!(holder.end().await.1, None);
    }
}

#[tokio::test]
async fn killed_reaper_leaves_no_process() {
    if lacks_tools(&["setsid"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let (holder, _) = start_job(&servers, "lock /a", r#"sh -c 'setsid sh -c "$JOB" & cat; kill -9 0'"#).await;
    assert_eq!(holder.finish().await.1, Some(137));
}

#[tokio::test]
async fn signal_reaches_a_command_under_timeout() {
    if lacks_tools(&["timeout"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let holder = Script::hold(&servers, "lock /a -- timeout 1h sh -c 'echo; exec cat'").await;
    signal(holder.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(holder.end().await.1, Some(143));
}

#[tokio::test]
async fn children_finish_their_output_before_the_release() {
    if lacks_tools(&["bash", "timeout"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    for wrapper in ["", "timeout 1h"] {
        let script =
            format!("quorate lock /a -- {wrapper} bash -c 'exec > >(sleep 0.3; cat); echo output'; echo $?");
        assert_eq!(output_of(&servers, &script).await, "output\n0\n");
    }
}

#[tokio::test]
async fn daemon_outlives_a_normal_end_but_a_background_child_does_not() {
    if lacks_tools(&["setsid"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    let script = "quorate lock /a --session-timeout 8s -- sh -c 'setsid sh -c \"cat; echo alive\" <&3 & sleep 300 &' 3<&0 2>&1
                  echo $?";
    let mut script = Script::start(&servers, script);
    assert!(script.line().await.contains("killing the children"));
    assert_eq!(script.line().await, "0");
    assert_eq!(script.finish().await.0, "alive\n");
}

#[tokio::test]
async fn command_inherits_nothing_of_the_reaper() {
    let (_ensemble, servers) = start(1);
    for probe in [
        "ls /proc/self/fd",
        "grep SigBlk /proc/self/status",
        "env | grep REAPER",
        "sh -c 'yes | head -1' 2>&1",
    ] {
        let locked = output_of(&servers, &format!("quorate lock /a -- {probe}")).await;
        assert_eq!(locked, output_of(&servers, probe).await);
    }
}

#[tokio::test]
async fn script_without_shebang_runs_by_path_and_by_name() {
    let ((_ensemble, servers), dir) = (start(1), Dir::new());
    let script = format!(
        r#"cd '{}'; mkdir bin; echo 'echo "$# $1"; exit 7' >bin/job; chmod +x bin/job
           for job in bin/job job; do PATH=$PWD/bin:$PATH quorate lock /a -- $job 'a b' c; echo $?; done"#,
        dir.path("").display()
    );
    assert_eq!(output_of(&servers, &script).await, "2 a b\n7\n".repeat(2));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn status_has_the_number_of_a_real_time_signal() {
    let (_ensemble, servers) = start(1);
    let script = r#"for n in 35 64; do quorate lock /a -- sh -c "kill -$n \$\$"; echo $?; done"#;
    assert_eq!(output_of(&servers, script).await, "163\n192\n");
}
