//! `quorate shell`, run as a program on one server.
//!
//! Invariants:
//! * the exit status is not 0 after a failure.
//!
//! See also: scripts for zkCli (`tests/system/conformance/zkcli`), single functions (`cli::commands::shell`).

mod browse;
mod edited_files;
mod huge_input;
mod incomplete;
mod questions;
mod site;
mod slips;
pub mod terminal;
mod transfer;

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;

use crate::testkit::ensemble::spawn_member_without_quorum;
use crate::testkit::files::{EnsembleFiles, Peer};
use crate::testkit::process::{self, Dir, ProgramOutput, Server, free_port};
use crate::testkit::wait::{REPLY_LIMIT, TIMEOUT, retry_if_slow};
use terminal::Terminal;

/// A server, and its port.
struct Fixture {
    port: u16,
    _server: Server,
    _dir: Dir,
}

impl Fixture {
    fn start() -> Fixture {
        let (dir, port) = (Dir::new(), free_port());
        let config = format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data());
        let server = Server::start(&dir, &config, &[]);
        Fixture { port, _server: server, _dir: dir }
    }

    fn shell(&self, arguments: &[&str], input: &str) -> ProgramOutput {
        let server = format!("127.0.0.1:{}", self.port);
        let mut command = process::program();
        command.args(["shell", "--server", &server]).args(arguments);
        run(command, input)
    }

    /// Returns a shell on a terminal.
    fn terminal(&self, arguments: &[&str]) -> Terminal {
        let server = format!("127.0.0.1:{}", self.port);
        Terminal::open(&[&["shell", "--server", &server], arguments].concat())
    }

    /// Runs a command that must succeed, and returns its standard output.
    fn run_ok(&self, arguments: &[&str]) -> String {
        let output = self.shell(arguments, "");
        assert_eq!(output.status, 0, "{arguments:?}: {}{}", output.stdout, output.stderr);
        output.stdout
    }
}

#[test]
fn full_disk_on_standard_output_fails_the_command() {
    let fixture = Fixture::start();
    let mut command = process::program();
    command.args(["shell", "--server", &format!("127.0.0.1:{}", fixture.port), "ls", "/"]);
    let output = command.stdout(std::fs::File::create("/dev/full").unwrap()).output().unwrap();
    assert!(ProgramOutput::new(output).expect_failure(1).contains("cannot write to standard output"));
}

/// Runs the program without any input.
fn program(arguments: &[&str]) -> ProgramOutput {
    let mut command = process::program();
    command.args(arguments);
    run(command, "")
}

fn run(mut command: Command, input: &str) -> ProgramOutput {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    ProgramOutput::new(child.wait_with_output().unwrap())
}

#[test]
fn command_prints_its_result_and_confirmation() {
    let fixture = Fixture::start();
    let output = fixture.shell(&["-e", "create /a 'of two'", "-e", "get /a", "-e", "ls /"], "");
    assert_eq!((output.status, output.stderr.as_str()), (0, "Created /a\n"));
    assert_eq!(output.stdout, "of two\n[a, zookeeper]\n");

    // The words of one command, as zkCli takes them.
    assert_eq!(fixture.run_ok(&["ls", "-R", "/a"]), "/a\n");
    let output = fixture.shell(&["-e", "get /nope", "-e", "create /never"], "");
    assert_eq!((output.status, output.stderr.as_str()), (1, "Node does not exist: /nope\n"));
    assert_eq!(fixture.shell(&["stat", "/never"], "").status, 1);
    let output = fixture.shell(&["help"], "");
    assert_eq!(output.status, 127);
    assert!(output.stderr.contains("\tget [-s] [-w] [-b] [-x] path\n"), "{}", output.stderr);
    assert!(output.stderr.ends_with("Command not found: Command not found help\n"), "{}", output.stderr);
}

#[test]
fn stdin_script_exits_with_the_status_of_its_last_command() {
    let fixture = Fixture::start();
    let script = "create /s x\nget -w /s\nset /s y\n\nget /nope\nhistory\n";
    let output = fixture.shell(&[], script);
    assert_eq!(output.status, 0, "{}", output.stderr);
    assert_eq!(output.stderr, "Created /s\nNode does not exist: /nope\n");
    let event = "WatchedEvent state:SyncConnected type:NodeDataChanged path:/s zxid: ";
    assert!(output.stdout.contains(event), "{}", output.stdout);
    assert!(output.stdout.ends_with("3 - get /nope\n4 - history\n"), "{}", output.stdout);
    assert_eq!(fixture.shell(&[], "ls /\nget /nope").status, 1);
    assert_eq!(fixture.shell(&[], "get /nope\nquit\nls /").status, 1);
    let output = fixture.shell(&[], "close\nls /\nconnect\nls /");
    let (closed, connected) = output.stdout.split_once("Not connected\n").unwrap();
    assert!(closed.contains("state:Closed type:None"), "{closed}");
    assert!(connected.ends_with("[s, zookeeper]\n"), "{connected}");
}

#[test]
fn json_prints_one_object_per_command_and_event() {
    let fixture = Fixture::start();
    let script = "create /j text\nget -w /j\nset -b /j /w==\nget /j\ncreate /null\nget /null\nls /\ngetAcl /j\n\
                  get /nope\nsetquota -N 5 /j\nlistquota /j\nnonsense\n";

    let output = fixture.shell(&["--json"], script);
    assert_eq!(output.status, 127);
    assert_eq!(output.stderr, "");
    let lines: Vec<serde_json::Value> =
        output.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let (event, replies): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| line["event"].is_object());

    assert_eq!(replies.len(), 12, "{replies:?}");
    assert_eq!(replies[0]["created"], "/j");
    assert_eq!((&replies[1]["data"], &replies[1]["stat"]["dataLength"]), (&"text".into(), &4.into()));
    assert_eq!(replies[3]["base64"], "/w==");
    assert!(replies[5]["data"].is_null() && replies[5]["stat"].is_object());
    assert_eq!(replies[6]["children"], serde_json::json!(["j", "null", "zookeeper"]));
    let open = serde_json::json!([{"scheme": "world", "id": "anyone", "permissions": "cdrwa"}]);
    assert_eq!(replies[7]["acl"], open);
    assert_eq!(replies[8]["code"], "NoNode");
    assert_eq!(replies[10]["quota"]["countHardLimit"], 5);
    assert_eq!(replies[11]["error"], "Command not found: Command not found nonsense");

    let changed = event.iter().find(|line| line["event"]["type"] == "NodeDataChanged").unwrap();
    assert_eq!(changed["event"]["path"], "/j");
}

#[test]
fn null_and_empty_data_are_distinguished() {
    let fixture = Fixture::start();
    let commands = ["create /p/null", "create -s /p/seq-", "create -c /p/container", "create /p/empty ''"];
    assert_eq!(fixture.shell(&["-e", commands[0]], "").stderr, "Node does not exist: /p/null\n");

    let arguments: Vec<&str> = ["create /p"].iter().chain(&commands).flat_map(|one| ["-e", one]).collect();
    let output = fixture.shell(&arguments, "");
    let created =
        "Created /p\nCreated /p/null\nCreated /p/seq-0000000001\nCreated /p/container\nCreated /p/empty\n";
    assert_eq!((output.status, output.stderr.as_str()), (0, created));

    assert_eq!(fixture.run_ok(&["get", "/p/null"]), "null\n");
    assert_eq!(fixture.run_ok(&["get", "/p/seq-0000000001"]), "null\n");
    assert_eq!(fixture.run_ok(&["get", "/p/empty"]), "\n");

    // Also with a chroot, and with the credentials of the session.
    let server = format!("127.0.0.1:{}/p", fixture.port);
    let mut below = process::program();
    below.args(["shell", "-server", &server]);
    let output = run(below, "addauth digest a:b\ncreate /mine\nsetAcl /mine auth::r\nget /mine\n");
    assert!(output.stdout.ends_with("\nnull\n"), "{}{}", output.stdout, output.stderr);
    assert_eq!(output.stderr, "note: paths are below the chroot /p\nCreated /mine\n");
    assert_eq!(fixture.run_ok(&["ls", "/p"]), "[container, empty, mine, null, seq-0000000001]\n");
    let output = fixture.shell(&["get", "/p/mine"], "");
    assert_eq!((output.status, output.stderr.as_str()), (1, "Insufficient permission : /p/mine\n"));
}

#[test]
fn event_of_several_watches_is_printed_once_and_in_order() {
    let fixture = Fixture::start();
    let script = "create /w x\ncreate /w/a x\naddWatch /w\naddWatch /w\naddWatch -m PERSISTENT /w/a\nget -w /w/a\n\
                  stat -w /w/a\nls -w /w/a\nset /w/a y\ncreate /w/a/b\ndelete /w/a/b\nremovewatches /w/a\n\
                  set /w/a z\nremovewatches /w\nset /w/a 1\nremovewatches /w\n";

    let output = fixture.shell(&[], script);
    assert_eq!(output.status, 1);
    let events = output.stdout.lines().filter_map(|line| {
        let (kind, path) =
            line.strip_prefix("WatchedEvent state:SyncConnected type:")?.split_once(" path:")?;
        Some(format!("{kind} {}", path.split(' ').next()?))
    });

    let expected = [
        "None null",
        "NodeDataChanged /w/a",
        "NodeCreated /w/a/b",
        "NodeChildrenChanged /w/a",
        "NodeDeleted /w/a/b",
        "NodeChildrenChanged /w/a",
        "PersistentWatchRemoved /w/a",
        "NodeDataChanged /w/a",
        "PersistentWatchRemoved /w",
    ];
    assert_eq!(events.collect::<Vec<_>>(), expected, "{}", output.stdout);
    let text = "Created /w\nCreated /w/a\nCreated /w/a/b\nKeeperErrorCode = No such watcher for /w\n";
    assert_eq!(output.stderr, text);
}

#[test]
fn deleteall_uses_batches_and_keeps_system_nodes() {
    let fixture = Fixture::start();
    let nodes = (0..50).map(|n| format!("create /d/{n} x\ncreate /d/{n}/below x\n")).collect::<String>();
    let output = fixture
        .shell(&[], &format!("create /d x\n{nodes}getAllChildrenNumber /d\ndeleteall -b 7 /d\nls /\n"));
    assert!(output.stdout.ends_with("100\n[zookeeper]\n"), "{}{}", output.stdout, output.stderr);
    let output = fixture.shell(&["-e", "create /d x", "-e", "deleteall /", "-e", "ls -R /zookeeper"], "");
    assert_eq!(output.stderr, "Created /d\nFailed to delete some node(s) in the subtree!\n");
    assert_eq!(output.stdout, "/zookeeper\n/zookeeper/config\n/zookeeper/quota\n");
    assert_eq!(fixture.run_ok(&["ls", "/"]), "[zookeeper]\n");
}

/// Forwards one connection to a server. Holds the reply to the second `getChildren` back until the client has sent
/// `requests` of them.
fn proxy(server: u16, requests: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut from_client = listener.accept().unwrap().0;
        let mut from_server = TcpStream::connect(("127.0.0.1", server)).unwrap();
        let mut to_client = from_client.try_clone().unwrap();
        let mut to_server = from_server.try_clone().unwrap();

        let (sent, listings) = channel();
        std::thread::spawn(move || {
            while let Ok(frame) = frame(&mut from_client) {
                if frame[8..12] == 8_i32.to_be_bytes() {
                    sent.send(frame[4..8].to_vec()).unwrap();
                }
                to_server.write_all(&frame).unwrap();
            }
        });

        let mut xids = Vec::new();
        while let Ok(frame) = frame(&mut from_server) {
            xids.extend(listings.try_iter());
            if xids.get(1).is_some_and(|xid| frame[4..8] == **xid) {
                while xids.len() < requests {
                    xids.push(listings.recv_timeout(TIMEOUT).expect("the client waits for a reply"));
                }
            }
            to_client.write_all(&frame).unwrap();
        }
    });
    port
}

/// Returns the next frame of a connection, with its length.
fn frame(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut frame = vec![0; 4];
    stream.read_exact(&mut frame)?;
    let length = u32::from_be_bytes(frame[..4].try_into().unwrap()) as usize;
    frame.resize(4 + length, 0);
    stream.read_exact(&mut frame[4..])?;
    Ok(frame)
}

#[test]
fn recursive_ls_is_pipelined() {
    let fixture = Fixture::start();
    let nodes = (0..60).map(|n| format!("create /d/{n} x\n")).collect::<String>();
    assert_eq!(fixture.shell(&[], &format!("create /d x\n{nodes}")).status, 0);
    let server = format!("127.0.0.1:{}", proxy(fixture.port, 61));
    let paths = program(&["shell", "--server", &server, "ls", "-R", "/d"]).expect_success();
    assert_eq!(paths, fixture.run_ok(&["ls", "-R", "/d"]));
    assert_eq!(paths.lines().count(), 61);
}

#[test]
fn terminal_shows_progress_of_recursive_commands() {
    let fixture = Fixture::start();
    let nodes = (0..1_001).map(|n| format!("create /d/{n} x\n")).collect::<String>();
    assert_eq!(fixture.shell(&[], &format!("create /d x\n{nodes}")).status, 0);
    assert_eq!(fixture.shell(&["ls", "-R", "/d"], "").stderr, "");
    let (screen, status) = fixture.terminal(&["deleteall", "/d"]).end();
    let progress = "\x1b[Klisted 1,002 nodes\x1b[K\x1b[Kdeleted 1,000 of 1,002 nodes\x1b[K";
    assert_eq!((screen.as_str(), status), (progress, 0));
}

#[test]
fn recursive_ls_prints_nodes_found_before_no_auth() {
    let fixture = Fixture::start();
    let script =
        "create /l\ncreate /l/a\ncreate /l/b\ncreate /l/c\ncreate /l/c/below\nsetAcl /l/b world:anyone:a\n";
    assert_eq!(fixture.shell(&[], script).status, 0);
    let output = fixture.shell(&["ls", "-R", "/l"], "");
    let refused = "Insufficient permission : /l/b\n";
    assert_eq!((output.status, output.stderr.as_str()), (1, refused));
    assert_eq!(output.stdout, "/l\n/l/a\n/l/b\n/l/c\n");
    let output = fixture.shell(&["ls", "-R", "/l/b"], "");
    assert_eq!((output.status, output.stdout.as_str(), output.stderr.as_str()), (1, "", refused));
    let output = fixture.shell(&["--json", "ls", "-R", "/l"], "");
    let json: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!((output.status, &json["code"], &json["paths"][3]), (1, &"NoAuth".into(), &"/l/c".into()));
}

#[test]
fn quotas_are_set_listed_and_removed() {
    let fixture = Fixture::start();
    let script = "create /q\ncreate /q/below\nsetquota -n 1 /q\nsetquota -B 9 /q\nlistquota /q\nsetquota -n 1 /q/below\n\
                  setquota -n 0 /q\ndelquota -B /q\ndelquota /q\nls -R /zookeeper/quota\nlistquota /q\n";
    let output = fixture.shell(&[], script);
    assert_eq!(output.status, 0, "{}", output.stderr);
    let out = "[Warning]: the count quota you create is less than the existing count:2\n\
               [Warning]: the count quota you create is less than the existing count:2\n\
               Output quota for /q count=1,bytes=-1=;byteHardLimit=9;countHardLimit=-1\n\
               Output stat for /q count=2,bytes=0\n\
               /zookeeper/quota\n";
    assert!(output.stdout.ends_with(out), "{}", output.stdout);
    let err = "Created /q\nCreated /q/below\n\
               absolute path is /zookeeper/quota/q/zookeeper_limits\n\
               /q/below has a parent /q which has a quota\n\
               the num quota must be greater than zero\n\
               absolute path is /zookeeper/quota/q/zookeeper_limits\n\
               quota for /q does not exist.\n";
    assert_eq!(output.stderr, err);
}

#[test]
fn ephemeral_node_outlives_a_single_command_but_not_a_script() {
    let fixture = Fixture::start();
    let output = fixture.shell(&["-e", "create -e /stays x", "-e", "getEphemerals"], "");
    assert_eq!((output.status, output.stdout.as_str()), (0, "[/stays]\n"));
    fixture.shell(&[], "create -e /goes x\n");
    assert_eq!(fixture.run_ok(&["ls", "/"]), "[stays, zookeeper]\n");
}

#[test]
fn colours_are_printed_on_request() {
    let fixture = Fixture::start();
    let output = fixture.shell(&["--color", "always", "-e", "stat /", "-e", "get /nope"], "");
    assert!(output.stdout.starts_with("\x1b[36mcZxid\x1b[0m = 0x0\n"), "{:?}", output.stdout);
    assert_eq!(output.stderr, "\x1b[31mNode does not exist: /nope\x1b[0m\n");
    assert!(fixture.run_ok(&["stat", "/"]).starts_with("cZxid = 0x0\n"));
}

#[test]
fn missing_client_config_file_is_reported() {
    let output = program(&["shell", "-client-configuration", "client.cfg", "ls", "/"]);
    assert_eq!((output.status, output.stdout.as_str()), (1, ""));
    assert!(output.stderr.starts_with("quorate: cannot read client.cfg: No such file"), "{}", output.stderr);
}

#[test]
fn without_a_server_a_command_fails() {
    let output = program(&["shell", "--server", &format!("127.0.0.1:{}", free_port()), "ls", "/"]);
    assert_eq!((output.status, output.stderr.as_str()), (1, "KeeperErrorCode = ConnectionLoss for /\n"));
}

#[test]
fn connect_string_is_normalized_like_the_java_client() {
    let fixture = Fixture::start();
    let host = format!("127.0.0.1:{}", fixture.port);
    fixture.shell(&["-e", "create /app", "-e", "create /app/below"], "");

    let tool = |arguments: &[&str]| {
        let output = program(arguments);
        assert_eq!(output.status, 0, "{arguments:?}: {}{}", output.stdout, output.stderr);
        output.stdout
    };

    for servers in [format!("{host},"), format!(" {host} , ,{host}"), format!("{host}/")] {
        assert_eq!(tool(&["shell", "-server", &servers, "ls", "/"]), "[app, zookeeper]\n", "{servers:?}");
        let text = retry_if_slow(REPLY_LIMIT, || tool(&["status", "--server", &servers, "--admin", "0"]));
        assert_eq!(text.matches(&format!("-   {host} ")).count(), 1, "one row: {text}");
    }

    let below = format!(",{host}/app/");
    assert_eq!(tool(&["shell", "-server", &below, "ls", "/"]), "[below]\n");
    let load = ["--connections", "1", "--keys", "1", "--warm-up", "0", "--duration", "1"];
    tool(&[&["bench", "--server", &below], &load[..]].concat());

    // The load created its nodes below the chroot, and removed them.
    assert_eq!(fixture.run_ok(&["-e", "ls /", "-e", "ls /app"]), "[app, zookeeper]\n[below]\n");
    let cversion = fixture.run_ok(&["stat", "/app"]);
    assert!(cversion.contains("cversion = 3\n"), "{cversion}");

    let output = program(&["shell", "-server", " ,", "ls", "/"]);
    let reason = "quorate: connect string \" ,\": no server given; expected host:port,…[/chroot]\n";
    assert_eq!((output.status, output.stderr.as_str()), (1, reason));
}

#[test]
fn server_before_the_command_is_the_connect_string() {
    let fixture = Fixture::start();
    let server = format!("127.0.0.1:{}", fixture.port);
    let output = program(&["shell", &server, "ls", "/"]);
    assert_eq!((output.status, output.stdout.as_str()), (0, "[zookeeper]\n"), "{}", output.stderr);
}

#[test]
fn digest_acl_hash_is_computed_offline() {
    let output =
        program(&["shell", "--server", &format!("127.0.0.1:{}", free_port()), "digest", "bob:secret"]);
    assert_eq!((output.status, output.stdout.as_str()), (0, "bob:fyVmFCwVbTJYrznoSu1koqYEYF0=\n"));
    assert_eq!(output.stderr, "");
}

#[test]
fn terminal_shows_help_and_hints() {
    let fixture = Fixture::start();
    let mut terminal = fixture.terminal(&[]);

    terminal.line("help");
    terminal.wait_for("show the data of a node");
    terminal.line("help get");
    terminal.wait_for("Example: get -s /app");

    terminal.line("create /app old");
    terminal.line("set /app {\"a\": 1}");
    terminal.wait_for("surplus arguments for set: 1}");
    terminal.wait_for("data with spaces needs quotes: set /app '{\"a\": 1}'");
    terminal.line("get /app");
    terminal.wait_for("\nold\r\n");

    terminal.line("digest bob:secret");
    terminal.wait_for("digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:cdrwa");
    terminal.line("setAcl /app digest:bob:secret:cdrwa");
    terminal.wait_for("use digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:cdrwa");
    terminal.line("getAcl /app");
    terminal.wait_for("'world,'anyone");

    terminal.line("rmr /app");
    terminal.wait_for("Command not found: rmr\r\n`deleteall PATH`");

    terminal.line("quit");
    assert_eq!(terminal.wait(), 127, "the status of the last command");
    let kept = terminal.history();
    assert!(kept.contains("getAcl /app") && !kept.contains("secret"), "{kept}");
}

#[test]
fn surplus_arguments_warn_only_on_a_terminal() {
    let fixture = Fixture::start();
    fixture.shell(&["create", "/app", "old"], "");
    let (output, status) = fixture.terminal(&["set", "/app", "{a:", "1}"]).end();
    assert_eq!(status, 0, "{output}");
    assert!(output.starts_with("warning: surplus arguments for set: 1}\n"), "{output}");
    assert_eq!(fixture.run_ok(&["get", "/app"]), "{a:\n");
    let output = fixture.shell(&["set", "/app", "{b:", "1}"], "");
    assert_eq!((output.status, output.stderr.as_str()), (0, ""));
    let (output, status) = fixture.terminal(&["help", "ls"]).end();
    assert!(status == 0 && output.ends_with("Example: ls -R /app\n"), "{output}");
}

#[test]
fn connect_error_has_the_address_and_the_reason() {
    // This name fails without a DNS query, since its first label is too long.
    let (port, name) = (free_port(), "x".repeat(64));
    let servers = format!("127.0.0.1:{port},{name}:1");
    let (output, status) = Terminal::open(&["shell", "--server", &servers, "ls", "/"]).end();
    assert_eq!(status, 1);
    let reason = format!(
        "KeeperErrorCode = ConnectionLoss for /\n127.0.0.1:{port}: connection refused: no server listens on this port\n\
         {name}:1: unknown host\n"
    );
    assert_eq!(output, reason);

    let (dir, ports) = (Dir::new(), [(); 5].map(|()| free_port()));
    let mut server = spawn_member_without_quorum(&dir, ports, "admin.enableServer=false\n");
    let address = format!("127.0.0.1:{}", ports[0]);
    let (output, status) = Terminal::open(&["shell", "--server", &address]).end();
    assert_eq!(status, 1);
    assert!(
        output.contains(&format!("\n{address}: this disk is empty or incomplete, so it has no vote")),
        "{output}"
    );
    server.kill();
}

#[test]
fn unauthorized_reconfig_names_the_credential() {
    let settings =
        "tickTime=200\ninitLimit=150\nsyncLimit=50\nstandaloneEnabled=false\nreconfigEnabled=true\n";
    let files = EnsembleFiles::new([Peer::new(1)], settings);
    files.dirs[0].write("data/initialize", "");
    let mut server = Server::start(&files.dirs[0], &files.config(0), &[]);
    let address = format!("127.0.0.1:{}", files.peers[0].client);
    let added = format!("2=127.0.0.1:{}:{}:observer;1", free_port(), free_port());
    let (output, status) = Terminal::open(&["shell", "--server", &address, "reconfig", "-add", &added]).end();
    assert_eq!(status, 1);
    assert!(output.contains("addauth digest super:PASSWORD"), "{output}");
    assert!(server.stop().success());
}
