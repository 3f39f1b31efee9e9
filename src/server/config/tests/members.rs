//! Tests of the ids and addresses of members.

use super::*;

const LIMITS: &str = "dataDir=/d\ninitLimit=10\nsyncLimit=5\nclientPort=9\n";

fn warnings_of(members: &str) -> Vec<String> {
    let (_, warnings) = read(&format!("{LIMITS}{members}"), &found(Some("1"))).expect(members);
    warnings
}

#[test]
fn id_may_be_any_number_and_a_shared_lowest_byte_is_warned_about() {
    let members = "server.1=a:1:2\nserver.256=b:1:2\nserver.70000=c:1:2\n";
    let (config, warnings) =
        read(&format!("{LIMITS}{members}"), &found(Some("70000"))).expect("ZooKeeper starts with it");
    assert_eq!((config.id(), warnings), (ServerId(70_000), Vec::new()));
    let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.257=c:1:2\n";
    let text = "server ids 1 and 257 have the same lowest byte, so two sessions may get the same id";
    assert_eq!(warnings_of(members), [format!("zoo.cfg:7: server.257=c:1:2: {text}")]);
    let text =
        format!("{LIMITS}server.1=a:1:2\nserver.2=b:1:2\nserver.300=c:1:2\nextendedTypesEnabled=true\n");
    let (_, warnings) = read(&text, &found(Some("300"))).expect("a start warns");
    assert!(warnings[0].contains("expected a server id up to 254, but this is server 300"), "{warnings:?}");
}

#[test]
fn duplicate_member_id_or_address_is_reported() {
    let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nserver.03=d:1:2\n";
    let problem = "zoo.cfg:8: server.03=d:1:2: expected each server id once, but another line repeats it";
    assert_eq!(warnings_of(members), [format!("{problem}; using this line")]);
    let members = "server.1=a:1:2\nserver.2=b:1:2;[::1]:5\nserver.3=B:1:3\n";
    let problem = "zoo.cfg:7: server.3=B:1:3: expected a separate address for each port, \
                   but B:1 is the quorum port of server.2 and the quorum port of server.3";
    assert_eq!(warnings_of(members), [format!("{problem}; only one of the two can be opened")]);
    // A client port without an address is a port of the member's host.
    let members = "server.1=a:1:2\nserver.2=b:1:2;7\nserver.3=b:3:4;7\n";
    assert!(warnings_of(members)[0].contains("but b:7 is the client port of server.2 and"));
    let text = "server.1=a:1:2\nserver.1=b:1:2\nserver.2=c:1:2\nserver.3=d:1:2";
    let beside =
        HostInputs { dynamic: Some(("zoo.cfg.dynamic".to_owned(), text.to_owned())), ..found(Some("1")) };
    let (_, warnings) =
        read(&format!("{LIMITS}dynamicConfigFile=zoo.cfg.dynamic\n"), &beside).expect("good files");
    assert!(warnings[0].starts_with("zoo.cfg.dynamic:2: server.1=b:1:2: expected each server id once"));
}

#[test]
fn loopback_client_ports_conflict_only_on_one_machine() {
    let warnings = |hosts: [&str; 2]| {
        let [second, third] = hosts;
        let client = "127.0.0.1:7";
        warnings_of(&format!(
            "server.1=a:1:2\nserver.2={second}:1:2;{client}\nserver.3={third}:3:4;{client}\n"
        ))
    };
    assert_eq!(warnings(["b", "c"]), [""; 0]);
    for hosts in [["b", "B"], ["localhost", "127.0.0.2"]] {
        assert!(warnings(hosts)[0].contains("but 127.0.0.1:7 is the client port of server.2 and"));
    }
}

#[test]
fn server_line_may_have_a_secure_client_port() {
    let secure = |lines: &str, own: &str| {
        let text = format!(
            "dataDir=/d\ninitLimit=5\nsyncLimit=2\nssl.keyStore.location=/k.pem\nssl.trustStore.location=/k.pem\n{lines}\
             server.1=a:1:2;{own}\nserver.2=b:1:2\nserver.3=c:1:2\n"
        );
        read(&text, &found(Some("1"))).map(|(config, _)| config.security.secure_client)
    };
    let listen = |host: Option<&str>| Some(ListenAddress { host: host.map(str::to_owned), port: 9 });
    assert_eq!(secure("", "7;9"), Ok(listen(None)));
    assert_eq!(secure("", ";127.0.0.1:9"), Ok(listen(Some("127.0.0.1"))));
    assert_eq!(secure("secureClientPort=9\n", "7"), Ok(listen(None)));
    let error = secure("secureClientPort=8\n", "7;9").expect_err("two ports");
    assert!(
        error.contains("secureClientPort=8: expected the client address of server.1, which is 0.0.0.0:9")
    );
}

#[test]
fn name_and_an_address_may_be_the_same_client_address() {
    let outcome = |host: &str, own: &str| {
        let text = format!(
            "{LIMITS}clientPortAddress={host}\nserver.1=a:1:2;{own}:9\nserver.2=b:1:2\nserver.3=c:1:2\n"
        );
        read(&text, &found(Some("1"))).map(|(config, warnings)| (config.client, warnings.len()))
    };
    let listen = |host: &str| Some(ListenAddress { host: Some(host.to_owned()), port: 9 });
    assert_eq!(outcome("127.0.0.1", "127.0.0.1"), Ok((listen("127.0.0.1"), 0)));
    assert_eq!(outcome("localhost", "127.0.0.1"), Ok((listen("127.0.0.1"), 1)));
    let error = outcome("127.0.0.1", "127.0.0.2").expect_err("two addresses");
    assert!(error.contains("expected the client address of server.1, which is 127.0.0.2:9"), "{error}");
}
