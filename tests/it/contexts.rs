//! Connection options from flags, variables and contexts, and which of them wins.

use std::process::Command;

use serde_json::Value;

use crate::testkit::process::{Dir, ProgramOutput, Server, free_port, program};

/// A user's home directory, and two servers whose node `/name` is `one` and `two`.
struct Desk {
    servers: Vec<(Server, Dir)>,
    home: Dir,
    /// Placeholders in command lines, and their addresses.
    addresses: Vec<(String, String)>,
}

impl Desk {
    fn without_servers() -> Desk {
        let home = Dir::new();
        home.write("alice", "alice:sesame\n");
        home.write("carol", "carol:sesame\n");
        home.write("password", "sesame\n");
        Desk {
            servers: Vec::new(),
            home,
            addresses: vec![("@closed".into(), format!("127.0.0.1:{}", free_port()))],
        }
    }

    /// The current context is `one`, with the users alice and bob. `two` has none.
    fn start() -> Desk {
        let mut desk = Desk::without_servers();
        for name in ["one", "two"] {
            let (dir, port, admin) = (Dir::new(), free_port(), free_port());
            dir.write(
                "jaas.conf",
                "Server { org.apache.zookeeper.server.auth.DigestLoginModule required \
                 user_bob=\"sesame\" user_dan=\"sesame \"; };",
            );
            let config = format!(
                "dataDir={}\nclientPort={port}\nadmin.serverPort={admin}\nforceSync=no\n\
                 java.security.auth.login.config={}\n4lw.commands.whitelist=*\n",
                dir.data(),
                dir.path("jaas.conf").display()
            );
            desk.servers.push((Server::start(&dir, &config, &[]), dir));
            desk.addresses.push((format!("@{name}"), format!("127.0.0.1:{port}")));
            desk.addresses.push((format!("@admin-{name}"), format!("127.0.0.1:{admin}")));
            desk.succeed(&format!("create /name {name} --server @{name}"));
        }
        desk.succeed("context add one --server @one --admin @admin-one --auth-file alice --sasl-user bob --sasl-password-file password");
        desk.succeed("context add two --server @two");
        desk.succeed("context use one");
        desk
    }

    fn expand(&self, text: &str) -> String {
        self.addresses.iter().fold(text.to_owned(), |text, (name, address)| text.replace(name, address))
    }

    /// Returns the command for a line of variables and arguments. `+` is a blank within an argument.
    fn command(&self, line: &str) -> Command {
        let mut command = program();
        command.current_dir(self.home.path("")).env("HOME", self.home.path(""));
        command.env_remove("QUORATE_CONTEXTS_FILE").env_remove("XDG_CONFIG_HOME");
        for word in self.expand(line).split(' ') {
            match word.split_once('=').filter(|_| word.starts_with("QUORATE_")) {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word.replace('+', " ")),
            };
        }
        command
    }

    fn run(&self, line: &str) -> ProgramOutput {
        println!("{line}");
        ProgramOutput::new(self.command(line).output().unwrap())
    }

    fn succeed(&self, line: &str) -> String {
        self.run(line).expect_success()
    }

    fn fail(&self, line: &str, status: i32, reason: &str) {
        let stderr = self.run(line).expect_failure(status);
        assert!(stderr.contains(&self.expand(reason)), "{line}: {stderr}");
    }
}

const FILE: &str = ".config/quorate/contexts.json";

#[test]
fn flags_beat_variables_which_beat_the_context() {
    let desk = Desk::start();
    for (line, expected) in [
        ("shell", "one alice bob"),
        (
            "QUORATE_SERVER= QUORATE_CONTEXT= QUORATE_TLS_CA= QUORATE_SERVER_PORT=tcp://a:1 shell",
            "one alice bob",
        ),
        ("shell --server @one", "one alice bob"),
        ("shell --server @two", "two"),
        ("shell -e connect+@two", "two"),
        ("shell -e connect+@two -e connect+@one", "one alice bob"),
        ("QUORATE_SERVER=@two shell", "two"),
        ("QUORATE_SERVER=, shell --server @two", "two"),
        ("QUORATE_CONTEXT=two shell", "two"),
        ("QUORATE_CONTEXT=two --context one shell", "one alice bob"),
        ("QUORATE_SERVER=@two QUORATE_AUTH_FILE=carol shell --context one", "one alice bob"),
        ("QUORATE_AUTH_FILE=carol shell", "one bob carol"),
        ("QUORATE_AUTH_FILE=carol shell --auth-file alice", "one alice bob"),
        ("QUORATE_SASL_PASSWORD_FILE=password shell --context two --sasl-user bob", "two bob"),
        ("QUORATE_CONTEXT=none shell --server @one", "one"),
        ("QUORATE_CONTEXT=one zkCli.sh -server @one", "one"),
    ] {
        let stdout = desk.succeed(&format!("{line} -e get+/name -e whoami"));
        let is_shown = |name: &&str| stdout.split_whitespace().any(|word| word == *name);
        let shown: Vec<_> = ["one", "two", "alice", "bob", "carol"].into_iter().filter(is_shown).collect();
        assert_eq!(shown.join(" "), expected, "{line}: {stdout}");
    }

    desk.succeed("context add below --server @closed,@two/name");
    assert_eq!(desk.succeed("get / --context below --server @two"), "two\n");
    desk.fail("QUORATE_CONTEXT=one QUORATE_SERVER=@two get /none", 1, "overrides QUORATE_CONTEXT=one");
    desk.fail("QUORATE_SERVER=@closed ls /", 1, "@closed: connection refused");
    desk.fail("ls / --context one --server @two", 1, "is not of context one");
    desk.fail("ls / --admin @admin-two", 1, "not that of the current context");
    desk.fail("ls / --sasl-user dan", 1, "no terminal to ask on; pass --sasl-password-file");
    desk.fail("QUORATE_SERVER=, ls /", 1, "invalid QUORATE_SERVER");
    desk.fail("QUORATE_CONTEXT=three ls /", 1, "there are: below, one, two");

    // The admin address stays with its servers, and the credentials with both.
    desk.succeed("QUORATE_SERVER=@one QUORATE_ADMIN=@closed sessions --server @two");
    desk.succeed("QUORATE_ADMIN=@closed sessions --context two");
    desk.fail("QUORATE_SERVER=@two QUORATE_ADMIN=@closed sessions", 1, "@closed");
    desk.home.remove("alice");
    desk.fail("sessions --admin @admin-one", 1, "cannot use context one");
    desk.succeed("sessions --admin @admin-two");
}

#[test]
fn other_sasl_user_drops_the_digest_login_of_the_context() {
    let desk = Desk::start();
    desk.home.write("dan", "sesame \n");
    desk.succeed("context add digest --server @one --auth-file alice");
    for (options, has_digest) in [
        ("--sasl-user bob", true),
        ("--sasl-user dan --sasl-password-file dan", false),
        ("--sasl-user dan --sasl-password-file dan --context digest", false),
        ("--sasl-user dan --sasl-password-file dan --auth-file alice", true),
        ("--sasl-user dan --sasl-password-file dan QUORATE_AUTH_FILE=alice", true),
    ] {
        assert_eq!(desk.succeed(&format!("whoami {options}")).contains("alice"), has_digest, "{options}");
    }
}

#[test]
fn credentials_in_variables_reach_another_ensemble_with_a_warning() {
    let desk = Desk::start();
    let warning = desk.expand("@two is not in QUORATE_SERVER, but gets the credentials of QUORATE_AUTH_FILE");
    for (options, warns) in [
        ("QUORATE_SERVER=@one", true),
        ("QUORATE_SERVER=@one --auth-file carol", false),
        ("QUORATE_SERVER=@one,@two", false),
        ("QUORATE_SERVER=", false),
    ] {
        let output = desk.run(&format!("QUORATE_AUTH_FILE=carol whoami --server @two {options}"));
        assert!(output.stdout.contains("carol"), "{options}");
        assert_eq!(output.stderr.contains(&warning), warns, "{options}");
    }
}

#[test]
fn missing_or_empty_file_of_contexts_leads_to_no_server() {
    let desk = Desk::start();
    desk.home.write("empty.json", "\n");
    for file in ["missing.json", "empty.json"] {
        let refused = desk.run(&format!("QUORATE_CONTEXTS_FILE={file} create /a"));
        assert!(
            refused.stderr.contains(&format!("QUORATE_CONTEXTS_FILE names {file}")),
            "{}",
            refused.stderr
        );
        assert_eq!(desk.succeed(&format!("QUORATE_CONTEXTS_FILE={file} get /name --server @two")), "two\n");
    }
    desk.succeed("QUORATE_CONTEXTS_FILE=missing.json context add two --server @two");
}

#[test]
fn watch_prints_the_value_of_a_node() {
    assert_eq!(Desk::start().run("watch /name --timeout 5s").stdout, "one\n");
}

#[test]
fn closed_standard_error_causes_no_panic() {
    let desk = Desk::start();
    for line in ["shell help", "get /missing", "context use missing"] {
        let (_, closed) = std::io::pipe().unwrap();
        let status = desk.command(line).stderr(closed).output().unwrap().status;
        assert_eq!(status.code(), Some(desk.run(line).status), "{line}");
    }
}

#[test]
fn options_work_in_any_position_and_data_stays_data() {
    let desk = Desk::start();
    for line in [
        "--context two --json get /name",
        "get /name --json --context=two --session-timeout 1m",
        "--json shell --timeout 10s get --server @two /name",
        "--json config --context two get /name",
    ] {
        assert_eq!(serde_json::from_str::<Value>(&desk.succeed(line)).unwrap()["data"], "two");
    }
    desk.fail("set /name --server", 1, "Unrecognized option: --server");
    desk.succeed("set /name -- --json");
    assert_eq!(desk.succeed("find / --data --json"), "/name\n");
    assert_eq!(desk.succeed("--context two lock /job -- echo --context one"), "--context one\n");
    assert!(desk.succeed("du --help").contains("--depth"));

    // The context's digest user opens a closed chroot to the benchmark.
    desk.succeed("shell --context none --server @one --auth-file alice create /closed x auth::cdrwa");
    desk.succeed(
        "--server @one/closed bench --duration 1s --warm-up 0ms --connections 1 --pipeline 1 --keys 1",
    );
    desk.fail("bench --duration 2d", 2, "86400 seconds");
    desk.fail("bench storm expiry --session-timeout 1500ms", 2, "whole seconds");
}

#[test]
fn password_file_may_come_from_any_editor() {
    let desk = Desk::start();
    for (user, text) in [("bob", "\u{feff}sesame\r\nremark"), ("dan", "sesame \n")] {
        desk.home.write("edited", text);
        assert!(
            desk.succeed(&format!("whoami --sasl-user {user} --sasl-password-file edited")).contains(user)
        );
    }
    desk.fail("whoami --sasl-user bob --sasl-password-file edited", 1, "ends in a blank");
}

#[test]
fn context_file_has_absolute_paths_and_keeps_concurrent_changes() {
    let desk = Desk::without_servers();
    std::thread::scope(|scope| {
        for name in ["a", "b", "c", "d", "e", "f"] {
            let mut add = desk.command(&format!("context add {name} --server @closed --auth-file alice"));
            scope.spawn(move || assert!(add.output().unwrap().status.success()));
        }
    });
    desk.succeed("context use a");
    desk.succeed("context remove f");
    desk.succeed("context add b --force --server @closed --sasl-user bob");

    for (line, status, reason) in [
        ("add a --server @closed", 1, "--force replaces it"),
        ("add g --server @closed --tls-ca missing", 1, "missing"),
        ("add g --server @closed --tls-cert alice", 1, "needs --tls-ca"),
        ("add g", 2, "--server"),
        ("add file --server @closed", 2, "reserved"),
        ("use f", 1, "no context named"),
        ("remove a", 1, "is the current context"),
    ] {
        desk.fail(&format!("context {line}"), status, reason);
    }

    let listed = desk.succeed("context list --json");
    let listed: Vec<Value> = listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((listed.len(), &listed[0]["current"]), (5, &Value::Bool(true)));
    assert_eq!(listed[0]["authFile"].as_str(), desk.home.path("alice").canonicalize().unwrap().to_str());
    assert!(!std::fs::read_to_string(desk.home.path(FILE)).unwrap().contains("sesame"));
}

#[test]
fn damaged_context_file_stops_only_the_commands_that_need_it() {
    let desk = Desk::start();
    desk.succeed("export /name name.jsonl");
    desk.home.write(
        FILE,
        &desk.expand(r#"{"current": "one", "contexts": {"one": {"server": "@one", "tlsCA": "ca"}}}"#),
    );

    desk.fail("ls /", 1, "unknown field `tlsCA`");
    desk.fail("context add new --server @two", 1, FILE);
    assert_eq!(desk.succeed("get /name --server @two"), "two\n");
    desk.succeed("QUORATE_SERVER=, digest bob:sesame");
    desk.succeed("diff file:name.jsonl file:name.jsonl");
}

#[test]
fn job_inherits_the_context_of_its_lock() {
    let name = Desk::start().succeed("lock /job --context two -- printenv QUORATE_CONTEXT");
    assert_eq!(name, "two\n");
}
