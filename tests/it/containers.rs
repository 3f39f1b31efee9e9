//! Servers that are configured by the variables of ZooKeeper's images.

use std::process::{Command, Stdio};

use crate::testkit::client::Client;
use crate::testkit::files::Peer;
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, command, free_port, isolated};

/// Returns a command of the program with only these variables, and with directories and ports for a test.
fn container(dir: &Dir, variables: &[(&str, String)], arguments: &str) -> Command {
    let mut command = isolated(PROGRAM);
    command.args(arguments.split(' ')).env_clear().envs(variables.iter().cloned());
    command.envs([("ZOO_DATA_DIR", dir.path("data")), ("ZOO_DATA_LOG_DIR", dir.path("data"))]);
    command
        .envs([("ZOO_CONF_DIR", dir.path("conf")), ("TMPDIR", dir.path(""))])
        .env("ZOO_ENABLE_ADMIN_SERVER", "no");
    command
}

fn spawn(dir: &Dir, variables: &[(&str, String)]) -> Server {
    let mut command = container(dir, variables, "zkServer.sh start-foreground --stop-with-stdin");
    let command = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    Server::run(command, &["member unreachable", "no voter"])
}

#[test]
fn three_containers_form_an_ensemble_and_report_their_modes() {
    let peers = [1, 2, 3].map(Peer::new);
    let servers = peers.map(|peer| peer.to_string()).join(" ");
    let members =
        [1, 2, 3].map(|id| (Dir::new(), [("ZOO_MY_ID", id.to_string()), ("ZOO_SERVERS", servers.clone())]));
    let status = |(dir, variables): &(Dir, [_; 2])| {
        ProgramOutput::new(container(dir, variables, "zkServer.sh status").output().unwrap())
    };
    status(&members[0]).expect_failure(1);

    let mut running = members.each_ref().map(|(dir, variables)| spawn(dir, variables));
    running.iter_mut().for_each(Server::wait_until_serving);
    assert!(running[0].has_logged("ZOO_MY_ID, ZOO_SERVERS"));
    assert_eq!(Client::connect(peers[0].client).create("/a", b""), 0);
    let mut modes = members.each_ref().map(|member| status(member).expect_success());
    modes.sort();
    assert_eq!(modes, ["Mode: follower\n", "Mode: follower\n", "Mode: leader\n"]);
    assert_eq!(std::fs::read_to_string(members[1].0.path("data/myid")).unwrap(), "2\n");
}

#[test]
fn users_in_variables_are_the_only_clients() {
    let (dir, port) = (Dir::new(), free_port());
    dir.write("passwords", "one,t\"w\\o\n");
    dir.write("bob", "t\"w\\o\n");
    let variables = [
        ("ZOO_PORT_NUMBER", port.to_string()),
        ("ZOO_CFG_clientPortAddress", "127.0.0.1".to_owned()),
        ("ZOO_ENABLE_AUTH", "yes".to_owned()),
        ("ZOO_SERVER_USERS", "alice,bob".to_owned()),
        ("ZOO_SERVER_PASSWORDS_FILE", dir.path("passwords").display().to_string()),
    ];
    let mut server = spawn(&dir, &variables);
    server.wait_until_serving();

    assert_eq!(Client::connect(port).create("/a", b""), -124);
    let login = format!("--sasl-user bob --sasl-password-file {}", dir.path("bob").display());
    let shell = container(&dir, &[], &format!("zkCli.sh -server 127.0.0.1:{port} {login} whoami")).output();
    assert!(ProgramOutput::new(shell.unwrap()).expect_success().contains("sasl: bob"));
}

#[test]
fn java_env_that_requires_sasl_fails_the_check() {
    let dir = Dir::new();
    dir.write("java.env", "SERVER_JVMFLAGS=\"-Xmx1g -Dzookeeper.sessionRequireClientSASLAuth=true\"\n");
    let config = format!("dataDir={}\nclientPort={}\nadmin.enableServer=false\n", dir.data(), free_port());
    let output = command(&dir, &config).arg("--check").output().unwrap();
    let error = ProgramOutput::new(output).expect_failure(2);
    assert!(error.contains("java.env: sessionRequireClientSASLAuth=true"), "{error}");
}
