//! Files that people have written: byte order marks, bytes that are no text, and accents in `dataDir`.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use crate::testkit::client::Client;
use crate::testkit::process::{Dir, ProgramOutput, Server, command, free_port, program, run_with};

const NOT_TEXT: &str = "found bytes that are no text; save it as UTF-8";
const NO_NODE: i32 = -101;

fn utf_16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn marked(text: &str) -> Vec<u8> {
    utf_16(&format!("\u{feff}{text}"))
}

fn config(port: u16, dirs: &str) -> String {
    format!("{dirs}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
}

/// Starts a server whose relative directories are in `dir`.
fn start(dir: &Dir, port: u16, dirs: &str) -> Server {
    let mut server = Server::run(command(dir, &config(port, dirs)).current_dir(dir.path("")), &[]);
    server.wait_until_serving();
    server
}

fn quorate(dir: &Dir, arguments: &str) -> Command {
    let mut command = program();
    command.args(arguments.split(' ')).current_dir(dir.path(""));
    command
}

fn run(command: &mut Command) -> ProgramOutput {
    ProgramOutput::new(command.output().unwrap())
}

#[test]
fn data_under_another_reading_of_the_accent_stops_the_start_until_the_advice_is_followed() {
    for (key, stored, written, [used, named]) in [
        ("dataDir", r"donn\u00c3\u00a9es", "données", ["donnÃ©es", "données"]),
        ("dataDir", "données", r"donn\u00c3\u00a9es", ["données", "donnÃ©es"]),
        ("dataDir", r"\u00e9/voil\u00c3\u00a0/", r"\u00e9/voilà", ["é/voilÃ\u{a0}", "é/voilà"]),
        ("dataDir", r"\ufffd\ufffd", r"\ud83d\ude00", ["\u{fffd}\u{fffd}", "😀"]),
        ("dataLogDir", r"donn\u00c3\u00a9es", "données", ["donnÃ©es", "données"]),
    ] {
        let (dir, port) = (Dir::new(), free_port());
        let other_dir = if key == "dataDir" { "" } else { "dataDir=data\n" };
        let mut server = start(&dir, port, &format!("{other_dir}{key}={stored}"));
        assert_eq!(Client::connect(port).create("/kept", b"x"), 0);
        assert!(server.stop().success());

        dir.write("zoo.cfg", &config(port, &format!("{other_dir}{key}={written}")));
        let refusals =
            ["server --stop-with-stdin zoo.cfg", "server --check zoo.cfg", "purge --config zoo.cfg"]
                .map(|arguments| run(&mut quorate(&dir, arguments)).expect_failure(2));
        for refusal in &refusals {
            assert!(refusal.contains(&format!("{named} has none, but {used} has")), "{refusal}");
        }
        assert!(!dir.path(named).exists(), "{named}");

        let advice = refusals[0].split_once(", set ").unwrap().1.split_once(';').unwrap().0;
        assert!(advice.is_ascii(), "{advice}");
        let _server = start(&dir, port, &format!("{other_dir}{advice}"));
        assert_eq!(Client::connect(port).data("/kept"), Ok(b"x".to_vec()), "{advice}");
    }
}

#[test]
fn comment_in_another_encoding_does_not_change_the_data_directory() {
    let (dir, port) = (Dir::new(), free_port());
    let mut server = start(&dir, port, "dataDir=données");
    assert_eq!(Client::connect(port).create("/kept", b"x"), 0);
    assert!(server.stop().success());

    // A directory with data is used, whatever its other reading has.
    fs::create_dir_all(dir.path("donnÃ©es/version-2")).unwrap();
    dir.write("donnÃ©es/version-2/log.1", "");
    let mut again = command(&dir, "");
    fs::write(
        dir.path("zoo.cfg"),
        [b"#\0 ge\xe4ndert\n", config(port, "dataDir=données").as_bytes()].concat(),
    )
    .unwrap();
    let mut server = Server::run(again.current_dir(dir.path("")), &[]);
    server.wait_until_serving();
    assert_eq!(Client::connect(port).data("/kept"), Ok(b"x".to_vec()));
}

#[test]
fn check_names_the_file_and_the_line_of_bytes_that_are_no_text() {
    let jaas = b"// \xe9\nServer { org.apache.zookeeper.server.auth.DigestLoginModule required\n user_a=\"sesam\xe9\"; };";
    let with_jaas = "java.security.auth.login.config=jaas";
    for (name, bytes, setting, line, advice) in [
        ("zoo.cfg", b"clientPort=1\ndataDir=sesam\xe9".to_vec(), "", 2, r"\uXXXX"),
        ("zoo.cfg", utf_16("dataDir=data\nclientPort=1"), "", 1, r"\uXXXX"),
        ("dynamic", b"# \xe9\nserver.1=h\xf4te:1:2".to_vec(), "dynamicConfigFile=dynamic", 2, r"\uXXXX"),
        ("data/myid", utf_16("1\n"), "", 1, NOT_TEXT),
        ("jaas", jaas.to_vec(), with_jaas, 3, NOT_TEXT),
        ("token", utf_16("sesam"), "quorate.adminTokenFile=token", 1, NOT_TEXT),
    ] {
        let dir = Dir::new();
        dir.write("zoo.cfg", &format!("dataDir=data\nclientPort=1\n{setting}\n"));
        fs::write(dir.path(name), bytes).unwrap();
        let (status, text) = run_with(&dir, &["--check", "zoo.cfg"]);
        assert_eq!(status, Some(2), "{text}");
        let is_complete = [name, &format!("line {line}:"), advice].iter().all(|part| text.contains(part));
        assert!(is_complete && !text.contains("sesam"), "{text}");
    }
}

#[test]
fn password_file_may_be_utf_16_only_with_a_byte_order_mark() {
    let (dir, port) = (Dir::new(), free_port());
    let jaas = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a=\"sésame\"; };";
    fs::write(dir.path("jaas"), marked(jaas)).unwrap();
    let _server = start(&dir, port, "dataDir=data\njava.security.auth.login.config=jaas");

    let whoami = |password: Vec<u8>| {
        fs::write(dir.path("password"), password).unwrap();
        let login = "--sasl-user a --sasl-password-file password";
        run(&mut quorate(&dir, &format!("shell --server 127.0.0.1:{port} {login} whoami")))
    };
    assert!(whoami(marked("sésame\r\n")).expect_success().contains("sasl: a"));
    for password in [utf_16("sésame\r\n"), b"s\xe9same".to_vec()] {
        let error = whoami(password).expect_failure(1);
        assert!(error.contains(&format!("password: line 1: {NOT_TEXT}")), "{error}");
    }
}

#[test]
fn script_file_with_bytes_that_are_no_text_runs_nothing() {
    let (dir, port) = (Dir::new(), free_port());
    let _server = start(&dir, port, "dataDir=data");
    let script = |bytes: &[u8]| {
        fs::write(dir.path("script"), bytes).unwrap();
        let mut shell = quorate(&dir, &format!("shell --server 127.0.0.1:{port}"));
        run(shell.stdin(File::open(dir.path("script")).unwrap()))
    };
    for bytes in [&b"create /a 1\ncreate /b caf\xe9\n"[..], b"create /a 1\ncreate /b a\0\n"] {
        let error = script(bytes).expect_failure(1);
        assert!(error.contains(&format!("standard input: line 2: {NOT_TEXT}")), "{error}");
    }
    assert_eq!(Client::connect(port).data("/a"), Err(NO_NODE));

    script(b"# ge\xe4ndert\ncreate /a \xc3\xa9\n").expect_success();
    script(&marked("create /b é\u{fffd}\r\n")).expect_success();
    let data = ["/a", "/b"].map(|path| Client::connect(port).data(path));
    assert_eq!(data, [Ok("é".into()), Ok("é\u{fffd}".into())]);
}

#[test]
fn pipe_runs_line_by_line_up_to_bytes_that_are_no_text() {
    let (dir, port) = (Dir::new(), free_port());
    let _server = start(&dir, port, "dataDir=data");
    for (path, first, rest) in [
        ("/a", b"create /a\n".to_vec(), b"create /bad caf\xe9\ncreate /later\n".to_vec()),
        ("/b", marked("create /b\r\n"), utf_16("create /bad a\0\r\ncreate /later\r\n")),
    ] {
        let mut shell = quorate(&dir, &format!("shell --server 127.0.0.1:{port}"));
        let mut shell =
            shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut errors = BufReader::new(shell.stderr.take().unwrap()).lines().map(Result::unwrap);
        let mut input = shell.stdin.take().unwrap();

        input.write_all(&first).unwrap();
        assert_eq!(errors.next().unwrap(), format!("Created {path}"));
        input.write_all(&rest).unwrap();
        assert!(errors.next().unwrap().ends_with(&format!("line 2: {NOT_TEXT}")));
        assert_eq!(shell.wait().unwrap().code(), Some(1));
    }
    assert_eq!(["/bad", "/later"].map(|path| Client::connect(port).data(path)), [Err(NO_NODE), Err(NO_NODE)]);
}

#[test]
fn import_accepts_any_bytes_only_in_comments() {
    let (dir, port) = (Dir::new(), free_port());
    let _server = start(&dir, port, "dataDir=data");
    let import = |bytes: &[u8]| {
        fs::write(dir.path("export"), bytes).unwrap();
        run(&mut quorate(&dir, &format!("shell --server 127.0.0.1:{port} import export /a")))
    };
    let (before, after) =
        ("{\"quorateExport\":1,\"path\":\"/a\"}\n{\"path\":\"/a\",\"data\":\"", "\"}\n{\"end\":1}\n");
    for (bytes, line) in [
        ([before.as_bytes(), b"\xe9", after.as_bytes()].concat(), 2),
        ([marked(before), b"\x00\xd8".to_vec(), utf_16(after)].concat(), 2),
        (utf_16(&format!("{before}{after}")), 1),
    ] {
        let error = import(&bytes).expect_failure(1);
        assert!(error.contains(&format!("export, line {line}: {NOT_TEXT}")), "{error}");
    }

    import(&[b"# \xe9\0\n", format!("{before}\u{fffd}{after}").as_bytes()].concat()).expect_success();
    assert_eq!(Client::connect(port).data("/a"), Ok("\u{fffd}".into()));
}

#[test]
fn setup_writes_accents_as_escapes_and_accepts_any_comment() {
    let dir = Dir::new();
    run(&mut quorate(&dir, "setup new prod a.example b.example c.example")).expect_success();
    let path = dir.path("prod/a.example/zoo.cfg");
    let edited =
        [&fs::read(&path).unwrap(), &b"# ge\xe4ndert\n"[..], "dataLogDir=/données\n".as_bytes()].concat();
    fs::write(&path, edited).unwrap();

    run(&mut quorate(&dir, "setup set prod/admin audit.file=é.log")).expect_success();
    let text = fs::read_to_string(&path).unwrap();
    assert!(
        text.contains("\ndataLogDir=/donn\\u00e9es\n") && text.contains("\naudit.file=\\u00e9.log\n"),
        "{text}"
    );
}
