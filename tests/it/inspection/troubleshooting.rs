//! Answers the questions in the guides to the tools by their commands, on an ensemble with a client that misbehaves.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::testkit::client::Client;
use crate::testkit::ensemble::{Member, spawn_members_with_admin_ports};
use crate::testkit::process::{Dir, PROGRAM, ProgramOutput, Server, free_port, isolated};

const PAGES: &str = concat!(
    include_str!("../../../docs/operate/shell.md"),
    include_str!("../../../docs/operate/tools.md"),
    include_str!("../../../docs/operate/subtrees.md"),
);

/// The commands of the pages, and the ensembles that they are run against.
struct Manual {
    members: Vec<Member>,
    other: (Server, Dir, u16),
    dir: Dir,
    answered: Vec<&'static str>,
}

impl Manual {
    fn start() -> Manual {
        let mut members = spawn_members_with_admin_ports(3);
        members.iter_mut().for_each(|member| member.server.wait_until_serving());
        let (dir, port) = (Dir::new(), free_port());
        let server = Server::start(
            &dir,
            &format!("dataDir={}\nclientPort={port}\nadmin.enableServer=false\n", dir.data()),
            &[],
        );
        Manual { members, other: (server, dir, port), dir: Dir::new(), answered: Vec::new() }
    }

    /// Runs the commands below a heading, with `moment` for their time, and returns their output. Only addresses are replaced.
    fn answer(&mut self, heading: &'static str, moment: &str) -> String {
        self.answered.push(heading);
        let section = PAGES.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        let script = section.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
        let script =
            script.replace("other:2181", &format!("127.0.0.1:{}", self.other.2)).replace("03:00", moment);

        let programs = Path::new(PROGRAM).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let mut shell = isolated("sh");
        shell
            .args(["-ec", &script])
            .env("PATH", path)
            .env("QUORATE_SERVER", format!("127.0.0.1:{}", self.members[0].port))
            .env("EDITOR", "sed -i s/old/new/")
            .current_dir(self.dir.path(""));
        ProgramOutput::new(shell.output().unwrap()).expect_success()
    }
}

/// Returns the first line after the one that has the text `heading`.
fn first_row<'a>(table: &'a str, heading: &str) -> &'a str {
    table.lines().skip_while(|line| !line.contains(heading)).nth(1).unwrap_or(table)
}

#[test]
fn every_question_about_the_tools_is_answered_by_its_command() {
    let mut manual = Manual::start();
    let mut owner = Client::connect(manual.members[1].port);
    assert_eq!(owner.authenticate("digest", "ann:secret").unwrap(), 0);
    for path in ["/app", "/app/config", "/locks", "/locks/job", "/solr", "/solr/state", "/spam"] {
        assert_eq!(owner.create(path, b"old"), 0);
    }

    // The client that misbehaves is at another member than the one that the commands name.
    let (is_done, port) = (AtomicBool::new(false), manual.members[2].port);
    let (writers, paths) = std::thread::scope(|scope| {
        let mut spammer = Client::connect(port);
        assert_eq!(spammer.authenticate("digest", "mallory:secret").unwrap(), 0);
        scope.spawn(|| {
            let mut spammer = spammer;
            for index in (0..100_000).take_while(|_| !is_done.load(Relaxed)) {
                assert_eq!(spammer.create(&format!("/spam/{index}"), &[0; 100]), 0);
            }
        });
        let tables =
            (manual.answer("Which client writes the most?", ""), manual.answer("Which nodes are busy?", ""));
        is_done.store(true, Relaxed);
        tables
    });
    assert!(first_row(&writers, "WRITES/S").contains("digest:mallory"), "{writers}");
    assert!(first_row(&paths, "WRITES/S").ends_with(" /spam"), "{paths}");
    let sizes = manual.answer("What takes the space?", "");
    assert!(sizes.lines().take(3).any(|line| line.ends_with("/spam")), "{sizes}");

    // A new connection for each step, since this client sends no pings.
    let mut owner = Client::connect(manual.members[1].port);
    assert_eq!(owner.authenticate("digest", "ann:secret").unwrap(), 0);
    assert_eq!(owner.create_ephemeral("/locks/job/x-0000000000"), 0);
    let holders = manual.answer("Who holds this lock?", "");
    assert!(holders.contains("digest:ann") && holders.contains("127.0.0.1:"), "{holders}");
    ["/app", "/solr", "/spam"].into_iter().for_each(|path| owner.watch(path));
    let holders = manual.answer("Who holds the watches?", "");
    let row: Vec<&str> = first_row(&holders, "WATCHES").split_whitespace().collect();
    assert!(row.contains(&"digest:ann") && row[row.len() - 4] == "3", "{holders}");
    owner.sync("/");
    let sessions = manual.answer("Who is connected?", "");
    let row =
        sessions.lines().find(|line| line.starts_with(&format!("{:#x} ", owner.session))).expect(&sessions);
    assert_eq!(row.split_whitespace().nth(1), Some("2"), "{sessions}");
    assert_eq!(row.split_whitespace().nth(8), Some("3"), "its watches: {sessions}");

    let mut vandal = Client::connect(port);
    assert_eq!(vandal.authenticate("digest", "mallory:secret").unwrap(), 0);
    assert_eq!(vandal.set("/app/config", b"broken"), 0);
    Client::connect(manual.members[0].port).sync("/");
    let history = manual.answer("Who changed or deleted it?", "");
    let culprit = history.lines().find(|line| line.contains(" set ")).expect(&history);
    assert!(culprit.contains("digest:mallory") && culprit.contains("127.0.0.1:"), "{history}");

    let before =
        history.lines().rfind(|line| line.contains(" create ")).unwrap().split_whitespace().nth(1).unwrap();
    manual.answer("How do I get a subtree back?", before);
    manual.answer("How do I edit a value?", "");
    manual.answer("How do I copy a subtree?", "");
    let mut reader = Client::connect(port);
    reader.sync("/");
    assert_eq!(reader.data("/app/config"), Ok(b"new".to_vec()), "undone, and then edited");
    assert_eq!(Client::connect(manual.other.2).data("/solr/state"), Ok(b"old".to_vec()));

    let questions =
        PAGES.lines().filter_map(|line| line.strip_prefix("## ")).filter(|heading| heading.ends_with('?'));
    assert_eq!(questions.filter(|question| !manual.answered.contains(question)).collect::<Vec<_>>(), [""; 0]);
}
