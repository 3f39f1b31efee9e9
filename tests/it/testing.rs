//! `quorate::testing`: servers in the process of a test.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use quorate::testing::Ensemble;
use zookeeper_client::{Acls, Client, CreateMode, SessionState};

use crate::testkit::slots::take_slot;
use crate::testkit::wait::soon;

#[tokio::test]
async fn restarted_server_has_its_data_and_an_expired_session_has_lost_its_nodes() {
    take_slot();
    // The sessions must outlast the restart of all members.
    let connector = || Client::connector().with_session_timeout(Duration::from_secs(40));

    for members in [1, 3] {
        let mut ensemble = Ensemble::start(members).unwrap();
        let client = connector().connect(&ensemble.connect_string()).await.unwrap();
        client.create("/owned", b"", &CreateMode::Ephemeral.with_acls(Acls::anyone_all())).await.unwrap();

        (0..members).for_each(|member| ensemble.stop(member));
        assert!(TcpStream::connect(ensemble.address(0)).is_err() && ensemble.leader().is_none());
        (0..members).for_each(|member| ensemble.restart(member).unwrap());
        let other = connector().connect(&ensemble.connect_string()).await.unwrap();
        assert!(other.check_stat("/owned").await.unwrap().is_some());

        let mut states = client.state_watcher();
        ensemble.expire_session(client.session_id().0).unwrap();
        other.sync("/").await.unwrap();
        assert!(other.check_stat("/owned").await.unwrap().is_none());
        while states.state() != SessionState::Expired {
            soon(states.changed()).await;
        }
    }
}

#[test]
fn unknown_setting_is_an_error() {
    let error = Ensemble::start_with(1, &["tickTme=1"]).unwrap_err();
    assert!(error.to_string().contains("tickTme"), "{error}");
}

/// Runs again in a process of its own, whose state no other test changes.
#[test]
#[cfg(target_os = "linux")]
fn servers_run_side_by_side_and_leave_the_process_as_it_was() {
    const ALONE: &str = "QUORATE_TEST_ALONE";
    if std::env::var_os(ALONE).is_none() {
        let (dir, name) =
            (crate::testkit::process::Dir::new(), std::thread::current().name().unwrap().to_owned());
        let mut again = Command::new(std::env::current_exe().unwrap());
        again.args(["--exact", "--nocapture", &name]).env(ALONE, "").env("TMPDIR", dir.path("data"));
        assert!(again.status().unwrap().success());
        return assert_eq!(dir.names("data"), [""; 0]);
    }

    let handlers = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        status.lines().find(|line| line.starts_with("SigCgt:")).unwrap().to_owned()
    };
    let before = handlers();
    let ensembles = [(); 20].map(|()| Ensemble::start(1).unwrap());

    assert!(ensembles.iter().all(|ensemble| ensemble.leader() == Some(0)));
    assert_eq!(handlers(), before);
    assert!(std::panic::catch_unwind(|| panic!("a server's hook would abort now")).is_err());
}
