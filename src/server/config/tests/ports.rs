//! Tests of address formats and of conflicting ports.

use super::super::security::AcceptedTls;
use super::*;

fn client_host(lines: &str) -> (Option<String>, Vec<String>) {
    let (config, warnings) = read(&format!("dataDir=/d\nclientPort=1\n{lines}"), &found(None)).expect(lines);
    (config.client.expect("it has a client port").host, warnings)
}

#[test]
fn address_may_have_brackets_and_a_scope() {
    for (written, host) in [
        ("[::1]", "::1"),
        ("::1%lo", "::1%lo"),
        ("[fe80::1%eth0]", "fe80::1%eth0"),
        ("localhost", "localhost"),
    ] {
        let (found, warnings) = client_host(&format!("clientPortAddress={written}\n"));
        assert_eq!((found.as_deref(), warnings), (Some(host), Vec::new()));
    }
    for address in ["127.0.0.1:2181", "[::1", "host:2181"] {
        let line = format!("clientPortAddress={address}");
        let error = read(&format!("dataDir=/d\nclientPort=1\n{line}\n"), &found(None)).expect_err(address);
        assert_eq!(error, format!("zoo.cfg:3: {line}: expected a host name or an address, without a port"));
    }
}

#[test]
fn empty_address_is_loopback() {
    let outcome = "expected a host name or an address; listening on 127.0.0.1 only, as ZooKeeper does";
    let (host, warnings) = client_host("clientPortAddress=\n");
    assert_eq!((host.as_deref(), warnings.len()), (Some("127.0.0.1"), 1));
    assert_eq!(warnings[0], format!("zoo.cfg:3: clientPortAddress=: {outcome}"));
    let text = "dataDir=/d\nadmin.serverAddress=\nmetricsProvider.httpHost=\nmetricsProvider.className=\
                org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n";
    let (config, warnings) = read(text, &found(None)).expect("ZooKeeper starts with it");
    let hosts = [config.admin.map(|admin| admin.listen), config.metrics].map(|listen| listen?.host);
    assert_eq!(hosts, [Some("127.0.0.1".to_owned()), Some("127.0.0.1".to_owned())]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
}

#[test]
fn tls_metrics_open_no_implicit_plaintext_port() {
    let store =
        "metricsProvider.ssl.keyStore.location=/k.pem\nmetricsProvider.ssl.trustStore.location=/t.pem\n";
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let ports = |lines: &str| {
        let text = format!("dataDir=/d\nmetricsProvider.className={provider}\n{store}{lines}");
        let (config, _) = read(&text, &found(None)).expect(lines);
        [config.metrics, config.security.secure_metrics].map(|listen| listen.map(|listen| listen.port))
    };
    assert_eq!(ports(""), [Some(7000), None]);
    assert_eq!(ports("metricsProvider.httpsPort=7443\n"), [None, Some(7443)]);
    let both = "metricsProvider.httpsPort=7443\nmetricsProvider.httpPort=7000\n";
    assert_eq!(ports(both), [Some(7000), Some(7443)]);
}

#[test]
fn empty_value_opens_no_port() {
    let text = "dataDir=/d\n4lw.commands.whitelist=\nensembleAuthName=\nquorate.adminTokenFile=\n\
                DigestAuthenticationProvider.superDigest=\n";
    let (config, _) = read(text, &found(None)).expect("ZooKeeper starts with it");
    assert!(config.words.allow("srvr") && !config.words.allow("ruok"));
    assert_eq!((config.access.ensemble_names, config.access.super_digest), (None, None));
    assert_eq!(config.admin.expect("it is on").token_file, None);
    let (_, warnings) = read("dataDir=/d\nquorate.ensembleIdFile=\n", &found(None)).expect("as before");
    assert_eq!(warnings, ["zoo.cfg:2: quorate.ensembleIdFile=: expected a file; the line has no effect"]);
    let text = "dataDir=/d\nenforce.auth.enabled=true\nenforce.auth.schemes=\n";
    assert!(read(text, &found(None)).is_err(), "a demand for nothing");
}

#[test]
fn ensemble_scheme_accepts_any_name_unless_configured() {
    let names = |lines: &str| {
        let (config, warnings) = read(&format!("dataDir=/d\n{lines}"), &found(None)).expect(lines);
        assert_eq!(warnings, [""; 0]);
        config.access.ensemble_names
    };
    let provider = "authProvider.1=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider\n";
    assert_eq!(names(""), None);
    assert_eq!(names(provider), Some(Vec::new()));
    let name = "ensembleAuthName=blue, main\n";
    let both = Some(vec!["blue".to_owned(), "main".to_owned()]);
    assert_eq!([names(name), names(&format!("{provider}{name}"))], [both.clone(), both]);
    assert_eq!(names(&format!("{provider}ensembleAuthName=\n")), Some(vec![String::new()]), "none will do");
    let (_, warnings) = read("dataDir=/d\nauthProvider.1=org.example.Own\n", &found(None)).expect("good");
    assert_eq!(
        warnings,
        ["zoo.cfg:2: authProvider.1=org.example.Own has no effect: Quorate cannot load Java classes"]
    );
}

#[test]
fn port_conflicts_within_a_server_are_reported() {
    let text = "dataDir=/d\nclientPort=8080\n";
    let (_, warnings) = read(text, &found(None)).expect("the start says which port it cannot open");
    let problem = "zoo.cfg:2: clientPort=8080: expected a port other than the admin port, 8080";
    assert_eq!(warnings, [format!("{problem}; only one of the two can be opened")]);
    for apart in ["admin.enableServer=false", "admin.serverPort=8081", "clientPort=0\nadmin.serverPort=0"] {
        let (_, warnings) =
            read(&format!("dataDir=/d\nclientPort=8080\n{apart}\n"), &found(None)).expect(apart);
        assert!(!warnings.iter().any(|line| line.contains("another port")), "{warnings:?}");
    }
    let text = "dataDir=/d\nclientPort=8080\nclientPortAddress=127.0.0.1\nadmin.serverAddress=127.0.0.2\n";
    assert_eq!(read(text, &found(None)).expect("two addresses").1, [""; 0]);
    let member = "dataDir=/d\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nclientPort=2\n";
    let (_, warnings) = read(member, &found(Some("1"))).expect("a good file");
    let problem = "zoo.cfg:7: clientPort=2: expected a port other than the election port, 2";
    assert_eq!(warnings, [format!("{problem}; only one of the two can be opened")]);
}

#[test]
fn equal_metrics_ports_are_one_port_with_and_without_tls() {
    let metrics = |http: &str| {
        let text = format!(
            "dataDir=/d\nmetricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
             metricsProvider.httpPort={http}\nmetricsProvider.httpsPort=7001\n\
             metricsProvider.ssl.keyStore.location=/k.pem\nmetricsProvider.ssl.trustStore.location=/k.pem\n"
        );
        let (config, warnings) = read(&text, &found(None)).expect("good ports");
        assert_eq!(warnings, [""; 0]);
        let ports = [config.metrics, config.security.secure_metrics].map(|at| at.map(|at| at.port));
        (ports, config.security.metrics.accepts)
    };
    assert_eq!(metrics("7000"), ([Some(7000), Some(7001)], AcceptedTls::Tls));
    assert_eq!(metrics("7001"), ([None, Some(7001)], AcceptedTls::Both));
}

#[test]
fn client_port_of_a_line_is_compared_once() {
    let members = |client: &str| {
        format!(
            "dataDir=/d\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2;{client}\nserver.2=b:1:2\nserver.3=c:1:2\n"
        )
    };
    let warnings = |text: &str, beside| read(text, &beside).expect(text).1;
    let two = "only one of the two can be opened";
    let expected = "expected a port other than the admin port, 8080";
    let line = format!("zoo.cfg:4: server.1=a:1:2;8080: {expected}; {two}");
    assert_eq!(warnings(&members("8080"), found(Some("1"))), [line]);
    let [warning] = &warnings(&members("2"), found(Some("1")))[..] else { panic!("one mistake, one line") };
    assert!(warning.contains("a:2 is the election port of server.1 and the client port of"), "{warning}");
    let (limits, lines) = (members("8080"), "server.1=a:1:2;8080\nserver.2=b:1:2\nserver.3=c:1:2");
    let limits = limits.split("server").next().expect("it begins with them");
    let beside = HostInputs { dynamic: Some(("dynamic".to_owned(), lines.to_owned())), ..found(Some("1")) };
    let warning =
        format!("dynamic: expected two ports, but the client and the admin port are both 8080; {two}");
    assert_eq!(warnings(&format!("{limits}dynamicConfigFile=dynamic\n"), beside), [warning]);
}

#[test]
fn invalid_admin_port_is_disabled_only_on_a_member() {
    let line = "admin.serverPort=70000";
    let error = read(&format!("dataDir=/d\n{line}\n"), &found(None)).expect_err("ZooKeeper ends");
    assert_eq!(error, format!("zoo.cfg:2: {line}: expected a number from 0 to 65535"));
    let (config, warnings) = read(&format!("{TWO}{line}\n"), &found(Some("1"))).expect("ZooKeeper serves");
    assert_eq!((config.admin, warnings.len()), (None, 1), "{warnings:?}");
}
