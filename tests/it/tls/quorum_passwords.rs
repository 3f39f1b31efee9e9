//! New passwords for SASL between running members.

use crate::members::COMING_AND_GOING;
use crate::testkit::client::Client;
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::Server;

const REPLACED: &str = "quorum passwords replaced";
const REFUSED: &str = "new quorum passwords refused";

fn jaas(password: &str) -> String {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    format!(
        "QuorumServer {{ {module} user_zk=\"{password}\"; }};\n\
         QuorumLearner {{ {module} username=\"zk\" password=\"{password}\"; }};\n"
    )
}

#[test]
fn member_rejoins_after_the_quorum_password_has_changed() {
    let settings = "tickTime=2000\ninitLimit=10\nsyncLimit=15\nquorum.auth.enableSasl=true\n\
                    quorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true\n";
    let files = EnsembleFiles::new((1..=3).map(Peer::new), settings);
    let spawn = |at: usize| {
        let file =
            format!("java.security.auth.login.config={}\n", files.dirs[at].path("jaas.conf").display());
        files.spawn(at, &file, &COMING_AND_GOING)
    };
    files.dirs.iter().for_each(|dir| dir.write("jaas.conf", &jaas("first")));
    let mut servers = [0, 1, 2].map(spawn);
    servers.iter_mut().for_each(Server::wait_until_serving);
    let mut clients = [0, 1, 2].map(|at| Client::connect(files.peers[at].client));
    assert_eq!(clients[0].create("/a", b""), 0);

    for (unusable, reason) in [(jaas(""), "a password is empty"), (String::new(), "it has no section")] {
        files.dirs[0].write("jaas.conf", &unusable);
        servers[0].wait_for(reason);
    }
    assert!(servers[0].has_logged(REFUSED) && !servers[0].has_logged(REPLACED));

    // The files change one after the other, as in pods. The links stay meanwhile.
    for (dir, server) in files.dirs.iter().zip(&mut servers) {
        dir.write("jaas.conf", &jaas("second"));
        server.wait_for(REPLACED);
        clients.iter_mut().for_each(|client| assert_eq!(client.set("/a", b"x"), 0));
    }

    // The leader is among these, so running members both accept and dial with the new password.
    for (at, server) in servers.iter_mut().enumerate() {
        server.kill();
        *server = spawn(at);
        server.wait_until_serving();
        assert_eq!(Client::connect(files.peers[at].client).set("/a", b"y"), 0);
    }
}
