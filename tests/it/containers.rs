//! Servers that are configured by the variables of ZooKeeper's images.

use std::process::{Command, Stdio};

use crate::testkit::client::Client;
use crate::testkit::files::Peer;
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated};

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
fn property_that_zookeeper_ignores_is_named_and_stops_a_start_on_its_data() {
    let (dir, port) = (Dir::new(), free_port());
    let plain =
        [("ZOO_PORT_NUMBER", port.to_string()), ("ZOO_CFG_clientPortAddress", "127.0.0.1".to_owned())];
    let with_flag = [&plain[..], &[("JVMFLAGS", "-Dzookeeper.reconfigEnabled=true".to_owned())]].concat();
    let check = |variables: &[(&str, String)]| {
        ProgramOutput::new(container(&dir, variables, "server --container --check").output().unwrap())
    };
    let warning = "-Dzookeeper.reconfigEnabled=true takes effect, although ZooKeeper ignores it";
    assert!(check(&with_flag).expect_success().contains(warning));

    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/zookeeper-3.9.5/standalone");
    crate::data_dirs::copy_all(sample.as_ref(), &dir.path("data"));
    assert!(
        check(&with_flag)
            .expect_failure(2)
            .contains("ZooKeeper has ignored -Dzookeeper.reconfigEnabled=true")
    );
    check(&[&with_flag[..], &[("ZOO_RECONFIG_ENABLED", "no".to_owned())]].concat()).expect_success();

    let mut server = spawn(&dir, &plain);
    server.wait_until_serving();
    assert!(server.stop().success());
    assert!(check(&with_flag).expect_success().contains(warning));
}

#[test]
fn failed_handshake_names_a_property_that_zookeeper_ignores() {
    let (dir, peers) = (Dir::new(), [1, 2].map(Peer::new));
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    dir.write("jaas.conf", &format!("QuorumServer {{ {module} required user_a=b; }};\nQuorumLearner {{ {module} required username=a password=b; }};"));
    let flags = format!(
        "-Djava.security.auth.login.config={} -Dzookeeper.quorum.auth.enableSasl=true -Dzookeeper.quorum.auth.learnerRequireSasl=true",
        dir.path("jaas.conf").display()
    );
    let servers = ("ZOO_SERVERS", peers.map(|peer| peer.to_string()).join(" "));
    let start = |dir: &Dir, variables: &[(&str, String)]| {
        let mut command = container(dir, variables, "zkServer.sh start-foreground --stop-with-stdin");
        Server::run(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()), &[""])
    };

    let other = Dir::new();
    let _plain = start(&other, &[("ZOO_MY_ID", "1".to_owned()), servers.clone()]);
    start(&dir, &[("ZOO_MY_ID", "2".to_owned()), servers, ("JVMFLAGS", flags)])
        .wait_for("this server applies -Dzookeeper.quorum.auth.");
}

#[test]
fn users_in_variables_are_the_only_clients() {
    let (dir, port) = (Dir::new(), free_port());
    dir.write("passwords", "one,t\"w\\o\r\n");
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

    // zkCli.sh logs in as the container's user, unless its options name another.
    let whoami = |user: &str, password: (&str, String), options: &str| {
        let variables =
            [("ZOO_ENABLE_AUTH", "yes".to_owned()), ("ZOO_CLIENT_USER", user.to_owned()), password];
        let shell =
            container(&dir, &variables, &format!("zkCli.sh -server 127.0.0.1:{port} {options}whoami"))
                .output();
        ProgramOutput::new(shell.unwrap()).expect_success()
    };
    let password = ("ZOO_CLIENT_PASSWORD", "one".to_owned());
    assert!(whoami("alice", password.clone(), "").contains("sasl: alice"));
    assert!(whoami("alice", password, &format!("{login} ")).contains("sasl: bob"));
    let file = ("ZOO_CLIENT_PASSWORD_FILE", dir.path("bob").display().to_string());
    assert!(whoami("bob", file, "").contains("sasl: bob"));
}

/// Runs `--check` for a machine or a container that has `flags` in a variable, or in a file relative to `zoo.cfg`.
fn check_flags(is_container: bool, place: &str, flags: &str, settings: &str) -> ProgramOutput {
    let dir = Dir::new();
    let conf = dir.path("etc/zookeeper");
    std::fs::create_dir_all(&conf).unwrap();
    std::fs::create_dir_all(dir.path("etc/default")).unwrap();
    let config =
        format!("dataDir={}\nclientPort={}\nadmin.enableServer=false\n{settings}", dir.data(), free_port());
    std::fs::write(conf.join("zoo.cfg"), config).unwrap();

    let mut command = isolated(PROGRAM);
    command.env_clear().env("ZOO_CONF_DIR", &conf).current_dir(&conf);
    command.args(["server", "--check", if is_container { "--container" } else { "zoo.cfg" }]);
    if place.contains('_') {
        command.env(place, flags);
    } else {
        // The comment is not UTF-8.
        let script = [b"# \xe4\nexport JAVA_OPTS=\"-Xmx1g ", flags.as_bytes(), b"\"\n"].concat();
        std::fs::write(conf.join(place), script).unwrap();
    }
    ProgramOutput::new(command.output().unwrap())
}

#[test]
fn ignored_java_property_warns_unless_it_is_about_security() {
    let reported = ["zookeeper-env.sh", "environment", "../default/zookeeper", "KAFKA_HEAP_OPTS"];
    let on_machines = reported.into_iter().chain(["java.env", "KAFKA_OPTS", "JAVA_TOOL_OPTIONS"]);
    for (is_container, place) in on_machines.map(|it| (false, it)).chain(reported.map(|it| (true, it))) {
        let check = |flags: &str, settings| check_flags(is_container, place, flags, settings);
        let required = "sessionRequireClientSASLAuth=true";
        let error = check(&format!("-Dzookeeper.{required}"), "").expect_failure(2);
        assert!(error.contains(&format!("{}: {required}", place.trim_start_matches('.'))), "{error}");
        check(&format!("-Dzookeeper.{required}"), required).expect_success();

        let others = [
            "jute.maxbuffer=9",
            "znode.container.maxPerMinute=9",
            "fsync.warningthresholdms=9",
            "jdk.tls.a=9",
            "javax.net.ssl.keyStore=/a",
        ];
        let text = check(&format!("-D{}", others.join(" -D")), "jute.maxbuffer=4000000").expect_success();
        assert!(others.iter().all(|property| text.contains(property)), "{place}: {text}");
    }
}

#[test]
fn only_java_env_can_loosen_the_security_of_a_container() {
    for (place, is_applied) in [("java.env", true), ("zookeeper-env.sh", false), ("KAFKA_JMX_OPTS", false)] {
        let text = check_flags(true, place, "-Dzookeeper.skipACL=yes", "").expect_success();
        assert!(text.contains("skipACL") && text.contains("no ACL is checked") == is_applied, "{text}");
    }
}

#[test]
fn variables_that_open_nothing_do_not_stop_the_start() {
    let check = |name, value: &str| {
        let dir = Dir::new();
        let variables = [(name, value.to_owned()), ("ZOO_PORT", free_port().to_string())];
        ProgramOutput::new(container(&dir, &variables, "server --container --check").output().unwrap())
    };
    let provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    for (name, value, part) in [
        ("ZOOKEEPER_SSL_ENABLED", "false", "has no effect"),
        ("ZOOKEEPER_JAAS_LOGIN_RENEW", "3600000", "has no effect"),
        ("ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME", "sasl", "has no effect"),
        ("ZOOKEEPER_AUTH_PROVIDER_1", provider, "SASL is off"),
        ("ZOOKEEPER_TCP_KEEP_ALIVE", "true", "variables ZOOKEEPER_TCP_KEEP_ALIVE"),
        ("ZOOKEEPER_TLS_PORT_2281_TCP_PORT", "2281", "is valid"),
        ("ZOO_LOG_LEVEL", "FATAL", "is valid"),
        ("ZOO_LOG_LEVEL", "OFF", "is valid"),
        ("ZOO_LOG_LEVEL", "ALL", "is valid"),
    ] {
        let text = check(name, value).expect_success();
        assert!(text.contains(part), "{name}: {text}");
    }
    check("ZOOKEEPER_SSL_ENABLED", "true").expect_failure(2);
    check("ZOOKEEPER_DISABLE_AUTH", "false").expect_failure(2);
}
