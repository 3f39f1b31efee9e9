//! A file that passes the check still passes, and means the same, after the server has rewritten it.

use std::path::Path;
use std::sync::Arc;

use quorate_base::settings::{ZooCfg, refusals};
use quorate_base::{EnsembleConfig, StateDecoder, Write, WriteSeq, Zxid};
use quorate_storage::{Disk as _, Layout, Options, SimDisk, Store};

use super::*;

const FILE: &str = "/c/zoo.cfg";
const COMMON: &str = "dataDir=/d\ninitLimit=10\nsyncLimit=5\nreconfigEnabled=true\nssl.keyStore.location=/k.pem\n\
                      ssl.trustStore.location=/t.pem\nserver.2=zk-1.a:1:2\nserver.3=zk-2.a:1:2\n";
const X509: &str = "enforce.auth.enabled=true\nenforce.auth.schemes=x509\n";
/// The alternatives for each part of a file: the own line, the keys that the server may delete, and settings that need them.
const PARTS: [&[&str]; 5] = [
    &[
        "server.1=zk-0.a:1:2\n",
        "server.1=zk-0.a:1:2;2181\n",
        "server.1=zk-0.a:1:2;;2281\n",
        "server.1=zk-0.a:1:2;2181;2281\n",
        "zookeeper.server.1=zk-0.a:1:2;h:2181;h:2281\n",
    ],
    &[
        "",
        "clientPort=2181\n",
        "clientPort=2181\nclientPortAddress=h\n",
        "clientPort=2181\nzookeeper.clientPortAddress=h\n",
    ],
    &["", "secureClientPort=2281\n", "secureClientPort=2281\nzookeeper.secureClientPortAddress=h\n"],
    &["", "peerType=participant\n"],
    &["", X509, "client.portUnification=true\n", "quorate.autoReconfig=true\n"],
];

/// Returns the static file and its dynamic one after a server has stored `members`.
fn rewritten(text: &str, members: &EnsembleConfig) -> (String, HostInputs) {
    let (disk, mut layout) = (Arc::new(SimDisk::new(1)), Layout::in_dir(Path::new("/d"), ServerId(1)));
    disk.put(Path::new(FILE), text.as_bytes());
    layout.ensemble.static_file = Some(FILE.into());
    let (mut store, _) =
        Store::open(disk.clone(), layout, Options::default(), &StateDecoder::unread(&[])).unwrap();
    store
        .perform(&[(WriteSeq(1), Write::Ensemble { current: members.to_string(), proposed: None })])
        .unwrap();

    let read = |path: &str| String::from_utf8(disk.read(Path::new(path)).unwrap()).unwrap();
    let dynamic = format!("{FILE}.dynamic.1");
    (read(FILE), HostInputs { dynamic: Some((dynamic.clone(), read(&dynamic))), ..found(Some("1")) })
}

#[test]
fn valid_file_is_valid_and_equal_after_its_rewrite() {
    let extend = |texts: Vec<String>, parts: &&[&str]| {
        Vec::from_iter(texts.iter().flat_map(|text| parts.iter().map(move |part| format!("{text}{part}"))))
    };
    let mut valid_count = 0;
    for text in PARTS.iter().fold(vec![COMMON.to_owned()], extend) {
        let Ok((mut before, _)) = read(&text, &found(Some("1"))) else { continue };
        let ServerMode::Ensemble(mode) = &mut before.mode else { panic!("three servers are an ensemble") };
        mode.members.version = Zxid(1);

        let (new_text, inputs) = rewritten(&text, &mode.members);
        let after = read(&new_text, &inputs).map(|(config, _)| config);
        assert_eq!(after, Ok(before), "{text}\nhas become\n{new_text}");
        valid_count += 1;
    }
    assert!(valid_count > 300, "only {valid_count} files are valid");
}

#[test]
fn x509_needs_a_tls_port_in_a_key_or_the_own_line() {
    for (line, is_valid) in [("server.1=zk-0.a:1:2;2181;2281\n", true), ("server.1=zk-0.a:1:2;2181\n", false)]
    {
        let text = format!("{COMMON}{X509}{line}");
        assert_eq!(read(&text, &found(Some("1"))).is_ok(), is_valid, "{line}");
        assert_eq!(refusals(&ZooCfg::parse(&text).unwrap()).is_empty(), is_valid, "{line}");
    }
}
