//! `quorate lock` and the other commands for scripts.

use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate::recipes::{Lock, Session};

use super::assert_pending;
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::signal;
use crate::testkit::proxy::Proxy;
use crate::testkit::script::{HOLD, Script, output_of, start};
use crate::testkit::wait::{soon, until_async};

#[tokio::test]
async fn lock_passes_the_status_on_and_has_statuses_of_its_own() {
    let (_ensemble, servers) = start(1);
    let holder = Script::hold(&servers, &format!("lock /held --shared {HOLD}")).await;
    let script = "for words in '/a -- false' '/a -- no-such-program' '/a -- /' '/held --timeout 0 -- true' \
                  '/held --timeout 6s -- true' '/held --shared --timeout 0 -- true' '/held --permits 2 -- true' '/a --show' \
                  'a -- true' '/a --timeout soon -- true' /a; do quorate lock $words; printf '%s ' $?; done
                  quorate lock /a -- sh -c 'kill -9 $$'; echo $?";
    assert_eq!(output_of(&servers, script).await, "1 127 126 124 124 0 125 1 2 2 2 137\n");
    assert_eq!(holder.finish().await.1, Some(0));
}

#[tokio::test]
async fn show_prints_holder_and_waiters_and_a_signal_withdraws_a_waiter() {
    let (_ensemble, servers) = start(1);
    let mut holder = Script::start(&servers, &format!("exec quorate lock /a --name one {HOLD}"));
    let token = holder.line().await.replace("holding ", "");
    let waiter =
        Script::start(&servers, "exec quorate lock /a --name \"$(printf 'two\\033')\" -- echo never");
    let show = async || output_of(&servers, "quorate lock /a --show | cut -d ' ' -f 1,2").await;
    until_async("the second one waits", async || show().await == "holder one\nwaiter two\\u{1b}\n").await;

    signal(waiter.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(waiter.end().await, (String::new(), Some(143)));
    let json: serde_json::Value =
        serde_json::from_str(&output_of(&servers, "quorate lock /a --show --json").await).unwrap();
    assert_eq!(json["token"], token);
}

#[tokio::test]
async fn command_and_its_children_die_with_quorate() {
    let (_ensemble, servers) = start(1);
    for (sent, status) in [(Signal::SIGTERM, Some(143)), (Signal::SIGKILL, None)] {
        let holder = Script::hold(&servers, &format!("lock /a {HOLD}")).await;
        signal(holder.child.id().unwrap(), sent);
        assert_eq!(holder.end().await.1, status);
    }
}

#[tokio::test]
async fn election_in_the_ensemble_does_not_disturb_the_command() {
    let (mut ensemble, servers) = start(3);
    let holder = Script::hold(&servers, &format!("lock /a {HOLD}")).await;
    for _ in 0..3 {
        ensemble.restart(ensemble.leader().unwrap()).unwrap();
    }
    assert_eq!(output_of(&servers, "quorate lock /a --timeout 0 -- true; echo $?").await, "124\n");
    assert_eq!(holder.finish().await.1, Some(0));
}

#[tokio::test]
async fn command_without_contact_is_killed_before_the_next_holder_begins() {
    let (_ensemble, servers) = start(1);
    let proxy = Proxy::start(&servers, None).await;
    let stubborn =
        "-- sh -c 'trap \"echo terminated $$\" TERM; echo holding; while :; do tail -f /dev/null; done'";
    let started = Instant::now();
    let mut holder = Script::hold(&proxy.address, &format!("lock /a --session-timeout 6s {stubborn}")).await;
    let session = Session::connect(&servers).await.unwrap();
    let lock = Lock::new(&session, "/a");

    proxy.state.is_silent.store(true, SeqCst);
    let command = Pid::from_raw(holder.line().await.strip_prefix("terminated ").unwrap().parse().unwrap());
    assert!(started.elapsed() > Duration::from_secs(3), "{:?}", started.elapsed());
    until_async("the command is killed", async || kill(command, None).is_err()).await;
    assert!(
        lock.try_acquire().await.unwrap().is_none(),
        "the session has expired before the command was killed"
    );

    assert_eq!(holder.end().await.1, Some(123));
    drop(soon(lock.acquire()).await.unwrap());
}

#[tokio::test]
async fn command_of_a_stopped_quorate_is_killed() {
    let (_ensemble, servers) = start(1);
    let mut holder =
        Script::start(&servers, "exec quorate lock /a --session-timeout 4s -- sh -c 'echo $$; exec cat'");
    let stat = format!("/proc/{}/stat", holder.line().await);
    signal(holder.child.id().unwrap(), Signal::SIGSTOP);

    let next = format!("quorate lock /a -- test -e {stat}; echo $?");
    assert_eq!(output_of(&servers, &next).await, "1\n");
    signal(holder.child.id().unwrap(), Signal::SIGCONT);
    assert_eq!(holder.end().await.1, Some(123));
}

#[tokio::test]
async fn child_of_a_shell_may_clean_up_after_a_signal() {
    if lacks_tools(&["timeout"]) {
        return;
    }
    let (_ensemble, servers) = start(1);
    // `cat` itself prints the first line: a signal that arrives while the shell starts it would not end it.
    let job = r#"trap \"timeout 0.3 tail -f /dev/null; echo clean\" TERM; cat /proc/sys/kernel/ostype -"#;
    let holder = Script::hold(&servers, &format!(r#"lock /a -- sh -c 'sh -c "{job}"; true'"#)).await;
    signal(holder.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(holder.end().await, ("clean\n".to_owned(), Some(143)));
}

#[tokio::test]
async fn standby_takes_over_and_observers_follow() {
    let (_ensemble, servers) = start(1);
    let mut observer = Script::hold(&servers, "elect /e --watch").await;
    let first = Script::hold(&servers, &format!("elect /e --name one {HOLD}")).await;
    assert!(observer.line().await.starts_with("leader one "));

    let mut second = Script::start(&servers, &format!("exec quorate elect /e --name two {HOLD}"));
    until_async("it waits", async || {
        output_of(&servers, "quorate elect /e --show").await.contains("waiter two")
    })
    .await;
    first.finish().await;
    second.line().await;
    assert!(observer.line().await.starts_with("leader two "));
}

#[tokio::test]
async fn scripts_meet_at_barriers() {
    let (_ensemble, servers) = start(1);
    assert_eq!(
        output_of(&servers, "quorate barrier close /b; quorate barrier wait /b --timeout 0; echo $?").await,
        "124\n"
    );
    let mut waiter = Script::start(&servers, "quorate barrier wait /b && echo open");
    assert_pending(waiter.line()).await;
    output_of(&servers, "quorate barrier open /b").await;
    assert_eq!(waiter.line().await, "open");

    let team = |command: &str| {
        format!(
            "for i in 1 2 3; do (quorate barrier enter /t --members 3 -- sh -c '{command}'; echo $?) & done | sort | xargs"
        )
    };
    assert_eq!(output_of(&servers, &team("echo r$QUORATE_RANK")).await, "0 0 0 r0 r1 r2\n");
    assert_eq!(output_of(&servers, &team("test $QUORATE_RANK != 1")).await, "1 125 125\n");
}

#[tokio::test]
async fn element_stays_in_the_queue_until_a_command_succeeds() {
    let (_ensemble, servers) = start(1);
    let script = "echo one | quorate queue push /q; printf '\\377' | quorate queue push /q
                  quorate queue take /q -- sh -c 'cat; exit 3'; echo $?; quorate queue count /q
                  quorate queue take /q -- cat; quorate queue take /q --json; quorate queue take /q --timeout 0; echo $?";
    assert_eq!(
        output_of(&servers, script).await,
        "one\n3\n2\none\n{\"base64\":\"/w==\",\"dataBase64\":\"/w==\"}\n124\n"
    );
}

#[tokio::test]
async fn deleting_a_group_stops_its_members() {
    let (_ensemble, servers) = start(1);
    let member = Script::hold(&servers, &format!("group join /g --name a --data here {HOLD}")).await;
    let mut observer = Script::start(&servers, "exec quorate group watch /g");
    assert_eq!(observer.line().await, "joined\ta\there");

    assert_eq!(output_of(&servers, "quorate group list /g; quorate group delete /g").await, "a\there\n");
    assert_eq!(member.end().await.1, Some(123));
    assert_eq!(observer.line().await, "left\ta");
}

#[tokio::test]
async fn config_compares_versions_below_a_chroot() {
    let (_ensemble, servers) = start(1);
    let script = "quorate config set /app '' --server ${QUORATE_SERVER%/*}; quorate config get /c; echo $?
                  quorate config set /c one --if-missing; quorate config set /c two --if-missing; echo $?
                  quorate config set /c two --if-version 0; quorate config set /c three --if-version 0; echo $?
                  quorate config get /c --json";
    assert_eq!(
        output_of(&format!("{servers}/app"), script).await,
        "1\n1\n1\n{\"data\":\"two\",\"version\":1}\n"
    );

    let mut observer = Script::start(&servers, "exec quorate config watch /app/c");
    assert_eq!(observer.line().await, "two");
    output_of(&servers, "printf 'a\\nb' | quorate config set /app/c").await;
    assert_eq!(observer.line().await, "a\\nb");
}

#[tokio::test]
async fn cron_job_of_the_manual_runs_on_one_of_three_machines() {
    let (_ensemble, servers) = start(1);
    let entry = include_str!("../../../docs/develop/recipes.md")
        .lines()
        .find_map(|line| line.strip_prefix("0 3 * * * "))
        .unwrap();
    let job = entry.replace("./report.sh", "echo ran").replace("sleep 60", "cat");
    let mut first = Script::start(&servers, &job);
    assert_eq!(first.line().await, "ran");
    assert_eq!(output_of(&servers, &format!("{job}\n{job}")).await, "");
    assert_eq!(first.finish().await.1, Some(0));
}

#[tokio::test]
async fn local_prints_json_and_ends_with_its_parent() {
    let mut parent = Script::start("", "quorate local --members 1 --json --stop-with-parent & cat");
    let ready: serde_json::Value = serde_json::from_str(&parent.line().await).unwrap();
    assert_eq!(
        output_of(ready["connectString"].as_str().unwrap(), "quorate lock /a -- echo held").await,
        "held\n"
    );

    let log = std::path::Path::new(ready["members"][0]["log"].as_str().unwrap());
    assert!(log.exists());
    assert_eq!(parent.finish().await.0, "");
    assert!(!log.ancestors().nth(2).unwrap().exists());
}

#[tokio::test]
async fn dash_is_standard_input() {
    let (_ensemble, servers) = start(1);
    let script = "echo a | quorate queue push /q -; quorate queue take /q; echo b | quorate config set /c -
                  quorate config get /c; printf c | quorate group join /g --name m --data - -- quorate group list /g";
    assert_eq!(output_of(&servers, script).await, "a\nb\nm\tc\n");

    let literal = "echo d | quorate config set /c -- -; quorate config get /c";
    assert_eq!(output_of(&servers, literal).await.trim_end(), "-");
}

#[tokio::test]
async fn config_refuses_containers_but_not_other_empty_nodes() {
    let (_ensemble, servers) = start(1);
    let script = "quorate group join /app/g -- quorate config set /app/g x; echo $?
                  quorate lock /app/l -- true; quorate config set /app/l x; echo $?
                  for path in /app /empty /empty /empty; do quorate config set $path '' || echo $path; done";
    assert_eq!(output_of(&servers, script).await, "125\n125\n");
}

#[tokio::test]
async fn missing_chroot_is_refused_by_every_recipe() {
    let (_ensemble, servers) = start(1);
    let servers = format!("{servers}/typo");
    let commands =
        "barrier wait,barrier open,lock --show,elect --watch,queue count,group list,config get,config watch";
    for words in commands.split(',') {
        let output = output_of(&servers, &format!("quorate {words} /a 2>&1; echo $?")).await;
        assert!(output.contains("/typo") && output.ends_with("\n125\n"), "{words}: {output}");
    }
    let session = Session::connect(&servers).await.unwrap();
    assert!(quorate::recipes::Barrier::new(&session, "/a").wait().await.is_err());
}

#[tokio::test]
async fn show_finds_the_holders_of_a_semaphore_without_its_permits() {
    let (_ensemble, servers) = start(1);
    let show = async || output_of(&servers, "quorate lock /s --show | cut -d ' ' -f 1,2 | xargs").await;
    let (mut expected, mut scripts) = (Vec::new(), Vec::new());
    for (name, role) in ["holder", "holder", "waiter", "waiter"].iter().enumerate() {
        scripts
            .push(Script::start(&servers, &format!("exec quorate lock /s --permits 2 --name {name} {HOLD}")));
        expected.push(format!("{role} {name}"));
        until_async("it is listed", async || show().await.trim() == expected.join(" ")).await;
    }
}

#[tokio::test]
async fn holder_warns_of_kazoo_which_is_not_shown_as_a_waiter() {
    let (_ensemble, servers) = start(1);
    let mut holder = Script::hold(&servers, &format!("lock /a --write {HOLD} 2>&1")).await;
    let own = output_of(&servers, "quorate lock /a --timeout 0 -- true 2>&1").await;
    assert_eq!(own, "quorate: timeout while waiting for /a\n");

    let kazoo = Session::connect(&servers).await.unwrap();
    let options =
        zookeeper_client::CreateMode::EphemeralSequential.with_acls(zookeeper_client::Acls::anyone_all());
    for _ in 0..2 {
        kazoo.client().create("/a/c0ffee__lock__", b"", &options).await.unwrap();
    }
    assert!(holder.line().await.contains("extra_lock_patterns"));
    let roles = output_of(&servers, "quorate lock /a --show | cut -d ' ' -f 1").await;
    assert_eq!(roles, "holder\npossible-holder\nwaiter\n");
}

#[tokio::test]
async fn join_with_a_timeout_waits_for_its_name() {
    let (_ensemble, servers) = start(1);
    let old = Script::hold(&servers, &format!("group join /g --name a {HOLD}")).await;
    let mut new = Script::start(&servers, "quorate group join /g --name a --timeout 1m30s -- echo joined");
    assert_eq!(output_of(&servers, "quorate group join /g --name a -- true; echo $?").await, "125\n");
    assert_pending(new.line()).await;
    old.finish().await;
    assert_eq!(new.line().await, "joined");
}

#[tokio::test]
async fn failed_element_is_moved_unless_the_consumer_was_interrupted() {
    let (_ensemble, servers) = start(1);
    output_of(&servers, "for data in a b c; do quorate queue push /q $data; done").await;
    let consumer =
        Script::hold(&servers, "queue take /q --failed-to /bad -- sh -c 'echo; exec tail -f /dev/null'")
            .await;
    signal(consumer.child.id().unwrap(), Signal::SIGTERM);
    consumer.end().await;

    let script = "for to in /q /bad; do quorate queue take /q --failed-to $to -- false; printf $?; done
                  for from in /q /q /q /bad; do quorate queue take $from --timeout 0; done";
    assert_eq!(output_of(&servers, script).await, "11cab\n");
}

#[tokio::test]
async fn watch_ends_with_its_reader() {
    let (_ensemble, servers) = start(1);
    let script =
        "quorate config set /c one; quorate config watch /c | head -1; quorate elect /e --watch | head -1";
    assert_eq!(output_of(&servers, script).await, "one\nno leader\n");
}

#[tokio::test]
async fn acl_protects_new_nodes_and_a_digest_credential_passes_it() {
    let (_ensemble, servers) = start(1);
    let script = r#"file=$(mktemp); echo ann:secret >$file; ann="--auth-file $file --acl auth::cdrwa"
        echo key | quorate config set /secrets/db $ann; quorate config get /secrets/db $ann
        quorate config get /secrets/db; echo $?
        quorate lock /l $ann -- quorate lock /l --show; echo $?; rm $file
        for acl in world:anyone:cdr world:anyone:x digest:ann:secret:r; do quorate lock /m --acl $acl -- true; echo $?; done"#;
    assert_eq!(output_of(&servers, script).await, "key\n125\n125\n0\n2\n2\n");
}
