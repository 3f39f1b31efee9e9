//! Every command that connects, on a secured ensemble that only a context names.
//!
//! The ensemble has mutual TLS, required SASL, a closed root, and plain admin ports.
//!
//! Invariants:
//! * a new command of the program fails the test until it has a row in [`TABLE`], or is in [`WITHOUT_CONTEXT`].
//!
//! See also: contexts for Kubernetes (`kubernetes_contexts`).

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use crate::command_list::{commands, has_subcommands, is_alias};
use crate::testkit::client::Client;
use crate::testkit::ensemble::{OWNER, PASSWORD, authenticate};
use crate::testkit::files::{ClientAddress, EnsembleFiles, Peer};
use crate::testkit::keys::TestCertificates;
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server};
use crate::testkit::wait::{REPLY_LIMIT, TIMEOUT, retry_if_slow, until};

pub const ADMIN_TOKEN: &str = "token-of-the-administrator";
pub const SUPER_PASSWORD: &str = "password-of-super";

/// Scripts that must succeed in this order, each with its output. `…` stands for any text.
const TABLE: &[(&str, &str)] = &[
    // The ensemble refuses those who lack a part of the context.
    ("! quorate ls / --sasl-user bob --sasl-password-file password 2>&1", "…Insufficient permission…"),
    ("echo wrong >wrong; ! quorate sessions --auth-file wrong", ""),
    // The shell and its commands.
    ("quorate whoami", "…sasl…alice…"),
    ("quorate create /app one 2>&1; quorate create /app/a leaf 2>&1", "Created /app\nCreated /app/a"),
    ("quorate set /app two; quorate get /app", "two"),
    ("quorate ls /app", "[a]"),
    ("echo 'get /app/a' | quorate shell", "…(context prod)…leaf"),
    ("quorate stat /app", "…dataVersion = 1…"),
    ("quorate sync /app", "Sync is OK"),
    ("quorate getAllChildrenNumber /app", "1"),
    ("quorate getEphemerals /app", "[]"),
    ("quorate setAcl /app sasl:alice:cdrwa; quorate getAcl /app", "'sasl,'alice\n: cdrwa"),
    ("quorate setquota -n 50 /app; quorate listquota /app; quorate delquota /app", "…count=50…"),
    ("EDITOR='sed -i s/two/three/' quorate edit /app; quorate get /app", "…three"),
    ("quorate tree /app", "/app…a…"),
    ("quorate du /app", "…/app/a…"),
    ("quorate find /app --data leaf", "/app/a"),
    ("quorate export /app app.json; quorate import app.json /imported; quorate get /imported/a", "…leaf"),
    ("quorate cp prod:/app prod:/copy; quorate diff /app prod:/copy; quorate get /copy/a", "…leaf"),
    ("quorate delete /copy/a; quorate ls /copy", "[]"),
    ("quorate deleteall /imported; quorate ls /", "[app, copy, zookeeper]"),
    ("quorate setAcl /zookeeper/config world:anyone:r,sasl:alice:rw --auth-file <(echo super:$(<super))", ""),
    ("quorate reconfig -remove 4", "Committed new configuration…server.3=…"),
    ("quorate member list", "…3 voters, tolerating 1 failure"),
    ("quorate member add 1 127.0.0.1; quorate member promote 1", "…a member already…a voter already…"),
    ("quorate member remove 3 --dry-run", "would remove server 3…2 voters, tolerating no failure…"),
    ("quorate member transfer", "server … leads…"),
    // Recipes.
    ("quorate lock /lock -- quorate lock /lock --show", "…hold…"),
    ("quorate elect /mailer --name mail1 -- quorate elect /mailer --show", "…mail1…"),
    ("quorate barrier close /gate; quorate barrier wait /gate --timeout 0 || echo $?", "124"),
    ("quorate barrier open /gate; quorate barrier wait /gate", ""),
    ("quorate barrier enter /job --members 1 -- printenv QUORATE_RANK", "0"),
    ("echo mail | quorate queue push /queue - >&2; quorate queue count /queue", "1"),
    ("quorate queue take /queue", "mail"),
    ("quorate group join /web --name web1 -- quorate group list /web", "web1…"),
    ("quorate group join /web --name web2 -- sh -c 'quorate group watch /web | grep -m1 web2'", "…web2…"),
    ("quorate create /old; quorate group delete /old; ! quorate stat /old", ""),
    ("quorate config set /level debug >&2; quorate config get /level", "debug"),
    ("head -1 <(quorate config watch /level)", "debug"),
    ("head -1 <(quorate watch /level)", "debug"),
    // Inspection.
    ("quorate status", "…3 of 3 voters up…"),
    ("quorate top --once --json", "…\"silent\":[]…"),
    ("quorate lock /lock -- quorate sessions 2>&1", "SESSION…alice…"),
    ("quorate lock /lock -- quorate sessions close --user alice --dry-run", "SESSION…alice…"),
    ("quorate lock /lock -- quorate sessions close --user alice --dry-run --json", r#"{…"sessions":["0x…}"#),
    ("quorate history /copy/a", "…create…delete…"),
    ("call node '{\"path\": \"/app\"}' quorate console", "HTTP/1.1 200…\"stat\"…"),
    ("call sessions {} quorate console", "HTTP/1.1 200…\"silent\":[]…"),
    ("quorate bench --connections 2 --keys 2 --warm-up 0 --duration 1 --json", r#"…"errors":{}…"#),
    ("quorate bench lock --waiters 2 --duration 1 --json", "…handOversPerSecond…"),
    ("quorate bench storm close --sessions 3 --json", "{…}"),
    // The rows with tenants are in `tenants`, since those change who administers.
    ("! quorate tenant list 2>&1", "…tenants are off; set quorate.tenants=true…"),
    // Keeping and moving data.
    ("quorate stat /app | sed -n 's/mZxid = //p' >zxid; quorate deleteall /app", ""),
    ("quorate undo /app --to $(cat zxid) --yes; quorate get /app/a", "…leaf"),
    ("quorate snapshot save tree.gz; quorate snapshot dump tree.gz", "…\n/app/a\n…"),
    // A running ensemble is not restored; the steps have the directory that each member has reported.
    ("quorate snapshot restore tree.gz || echo $?", "…/data  # 1 on…/data  # 2 on…/data  # 3 on…\n2"),
];

/// The last row, for a standby that starts only then.
const PROMOTION: (&str, &str) = (
    "quorate promote --context standby --no-reconfig --abandon-clients 2>&1; quorate get /app/a --context standby",
    "…promoted…leaf",
);

/// The commands that use no context, with all of their subcommands.
const WITHOUT_CONTEXT: &[&[&str]] = &[
    // They start servers.
    &["server", "local", "sidecar", "bench compare"],
    // They work on files. `recover` takes the other members from those.
    &["log", "purge", "init", "recover", "context", "setup"],
    &["snapshot check", "snapshot diff", "snapshot list", "snapshot prune", "snapshot stat"],
    // It takes its logins from the administrator's folder.
    &["deploy"],
    // They use the kubeconfig.
    &["operator", "kubectl"],
    // They only print.
    &["crds", "completions", "man", "digest"],
];

/// The beginnings of scripts that change nothing, and whose output needs a reply from every member.
const SURVEYS: &[&str] = &[
    "quorate status",
    "quorate top",
    "quorate member list",
    "quorate tenant list",
    "quorate history",
    "call members",
    "call sessions",
    "call tenants",
];

/// `call NAME BODY COMMAND…` starts a console, and calls it as its page does.
const FUNCTIONS: &str = r#"
call() {
    exec 3< <(exec "${@:3}")
    trap "kill $!" EXIT
    IFS=/ read -r _ _ host token _ <&3
    exec 4<>"/dev/tcp/${host/://}"
    printf '%s\r\n' "POST /$token/api/$1 HTTP/1.1" "Host: $host" "Origin: http://$host" 'Connection: close' >&4
    printf 'Content-Length: %s\r\n\r\n%s' ${#2} "$2" >&4
    cat <&4
}
"#;

/// Three secured members, and the home directory of their administrator.
pub struct Site {
    pub servers: Vec<Server>,
    settings: String,
    pub files: EnsembleFiles,
    pub home: Dir,
}

impl Site {
    /// Starts the members with the additional lines `more`.
    pub fn start(more: &str) -> Site {
        let home = Dir::new();
        let keys = TestCertificates::new(&home);
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        let users =
            format!(r#"user_{OWNER}="{PASSWORD}" user_bob="{PASSWORD}" user_super="{SUPER_PASSWORD}""#);
        home.write("jaas.conf", &format!("Server {{ {module} required {users}; }};\n"));
        for (name, secret) in [("password", PASSWORD), ("token", ADMIN_TOKEN), ("super", SUPER_PASSWORD)] {
            home.write(name, secret);
        }
        for folder in ["bin", "tmp"] {
            std::fs::create_dir(home.path(folder)).unwrap();
        }
        std::os::unix::fs::symlink(PROGRAM, home.path("bin/quorate")).unwrap();

        let settings = format!(
            "tickTime=2000\ninitLimit=10\nsyncLimit=15\nreconfigEnabled=true\n{}{}sslQuorum=true\n\
             secureClientPortAddress=127.0.0.1\nadmin.serverAddress=127.0.0.1\n\
             java.security.auth.login.config={dir}jaas.conf\nsessionRequireClientSASLAuth=true\n\
             quorate.adminTokenFile={dir}token\nquorate.superPasswordFile={dir}super\n{more}",
            keys.lines("ssl", "server"),
            keys.lines("ssl.quorum", "member"),
            dir = home.path("").display()
        );
        let peers = (1..=3).map(|id| Peer::new(id).with_client_address(ClientAddress::Omitted));
        let files = EnsembleFiles::new(peers, &settings).with_admin_ports();
        let mut servers = Vec::from_iter((0..3).map(|at| spawn(&files, at)));
        servers.iter_mut().for_each(Server::wait_until_serving);

        let tunnel = keys.tunnel(files.peers[0].client, Some("client"));
        let mut owner = Client::connect(tunnel.port);
        assert_eq!(authenticate(&mut owner, OWNER, PASSWORD), 0);
        assert_eq!(owner.restrict("/", "sasl", OWNER), 0);
        Site { servers, settings, files, home }
    }

    /// Starts a standby of the members, with the same protection.
    pub fn start_standby(&self) -> (Server, EnsembleFiles) {
        let addresses = |port: fn(&Peer) -> u16| {
            Vec::from_iter(self.files.peers.iter().map(|peer| format!("127.0.0.1:{}", port(peer)))).join(",")
        };
        let settings = format!(
            "{}standaloneEnabled=false\nquorate.follow={}\nquorate.follow.clients={}\n",
            self.settings,
            addresses(|peer| peer.quorum),
            addresses(|peer| peer.client)
        );
        let peer = Peer::new(100).with_client_address(ClientAddress::Omitted);
        let files = EnsembleFiles::new([peer], &settings).with_admin_ports();
        let mut server = spawn(&files, 0);
        server.wait_until_serving();
        (server, files)
    }

    /// Runs the rows of a table like [`TABLE`].
    pub fn check(&self, table: &[(&str, &str)]) {
        for (script, expected) in table {
            let check = || {
                let ProgramOutput { status, stdout, stderr } = self.run(script);
                let is_right = status == 0 && matches(stdout.trim(), expected);
                assert!(is_right, "$ {script}\n{stdout}{stderr}status {status}; expected {expected:?}");
            };
            // A further command may check something that must hold at the first attempt, such as a fence.
            if SURVEYS.iter().any(|start| script.starts_with(start)) && !script.contains(';') {
                retry_if_slow(REPLY_LIMIT, check);
            } else {
                check();
            }
        }
    }

    /// Repeats a script until it succeeds.
    pub fn wait_for(&self, script: &str) {
        until(&format!("`{script}` succeeds"), || {
            let ProgramOutput { status, stdout, stderr } = self.run(script);
            if status == 0 { Ok(()) } else { Err(stdout + &stderr) }
        });
    }

    fn run(&self, script: &str) -> ProgramOutput {
        let path = format!("{}:{}", self.home.path("bin").display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("timeout");
        bash.arg(TIMEOUT.as_secs().to_string());
        bash.args(["bash", "-eo", "pipefail", "-c", &format!("{FUNCTIONS}{script}")]);
        bash.env_clear()
            .env("PATH", path)
            .env("HOME", self.home.path(""))
            .env("TMPDIR", self.home.path("tmp"));
        ProgramOutput::new(bash.current_dir(self.home.path("")).stdin(Stdio::null()).output().unwrap())
    }
}

/// Starts a member as in a pod, where its admin port grants nothing to the loopback address.
pub fn spawn(files: &EnsembleFiles, at: usize) -> Server {
    let config = format!("{}secureClientPort={}\n", files.config(at), files.peers[at].client);
    Server::spawn_in_pod(&files.dirs[at], &config, &[])
}

/// Returns the command that adds a context for these members.
pub fn add_context(name: &str, files: &EnsembleFiles) -> String {
    let servers = Vec::from_iter(files.peers.iter().map(|peer| format!("localhost:{}", peer.client)));
    let admin = Vec::from_iter(files.admin_ports.iter().map(|port| format!("http://localhost:{port}")));
    format!(
        "quorate context add {name} --server {} --admin {} --tls-ca ca.pem --tls-cert client.pem \
         --sasl-user {OWNER} --sasl-password-file password --auth-file token",
        servers.join(","),
        admin.join(",")
    )
}

/// Returns whether `text` is `pattern`, with any text for each `…`.
fn matches(text: &str, pattern: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return text == pattern };
    let Some(text) = text.strip_prefix(start) else { return false };
    (0..=text.len()).filter_map(|at| text.get(at..)).any(|rest| matches(rest, pattern))
}

/// Returns the commands of the program that `table` does not run, although they use a context.
fn missing_commands(table: &[(&str, &str)]) -> Vec<String> {
    let commands = commands();
    let begins_with = |line: &str, name: &str| {
        line.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', ';']))
    };
    let calls =
        table.iter().flat_map(|(script, _)| script.match_indices("quorate ").map(|(at, _)| &script[at..]));
    let run: BTreeSet<&String> =
        calls.filter_map(|call| commands.keys().rfind(|name| begins_with(call, name))).collect();

    let exempt = Vec::from_iter(WITHOUT_CONTEXT.concat().iter().map(|name| format!("quorate {name}")));
    let leaves = commands.keys().filter(|name| !has_subcommands(&commands, name) && !is_alias(name));
    let connecting = leaves.filter(|name| !exempt.iter().any(|exempt| begins_with(name, exempt)));
    connecting.filter(|name| !run.contains(name)).cloned().collect()
}

#[test]
fn every_command_works_by_a_context_alone() {
    if lacks_tools(&["bash", "timeout"]) {
        return;
    }
    let site = Site::start("");
    site.check(&[(&add_context("prod", &site.files), "…"), ("quorate context use prod", "…")]);
    site.check(TABLE);
    let standby = site.start_standby();
    site.check(&[(&add_context("standby", &standby.1), "…"), PROMOTION]);

    let missing =
        missing_commands(&[TABLE, &[PROMOTION], crate::tenants::SETUP, crate::tenants::CHANGES].concat());
    assert_eq!(missing, [""; 0], "these need a row in TABLE, or belong in WITHOUT_CONTEXT");
    let without_rows = missing_commands(&[]);
    assert!(["quorate ls", "quorate queue push"].iter().all(|name| without_rows.iter().any(|it| it == name)));
}
