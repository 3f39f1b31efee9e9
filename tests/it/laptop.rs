//! The tools of a laptop. The workflow also runs these tests on macOS, so they use only POSIX and 127.0.0.1.

use nix::sys::signal::Signal;

use crate::testkit::process::signal;
use crate::testkit::script::{HOLD, Script, output_of};
use crate::testkit::wait::until;

#[tokio::test]
async fn local_ensemble_serves_the_shell_and_a_lock() {
    let mut local = Script::start("", "exec quorate local --json --stop-with-parent");
    let report: serde_json::Value = serde_json::from_str(&local.line().await).unwrap();
    let servers = report["connectString"].as_str().unwrap();

    let output = output_of(servers, "printf 'create /a one\\nget /a\\n' | quorate shell").await;
    assert_eq!(output.lines().last(), Some("one"));

    let holder = Script::hold(servers, &format!("lock /lock {HOLD}")).await;
    assert_eq!(output_of(servers, "quorate lock /lock --timeout 0 -- true; echo $?").await, "124\n");
    signal(holder.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(holder.end().await.1, Some(143), "the command and its child have ended");
    assert_eq!(output_of(servers, "quorate lock /lock -- sh -c 'exit 7'; echo $?").await, "7\n");

    signal(local.child.id().unwrap(), Signal::SIGTERM);
    assert_eq!(local.end().await.1, Some(0));
}

#[tokio::test]
async fn local_refuses_a_port_that_is_open_on_all_addresses() {
    let other = until("the port leaves room for those of the members", || {
        let listener = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        (listener.local_addr().unwrap().port() < 65_000).then_some(listener)
    });
    let script = format!("exec quorate local --json --base-port {}", other.local_addr().unwrap().port());
    assert_eq!(Script::start("", &script).end().await.1, Some(20));
}
