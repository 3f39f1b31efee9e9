//! Tests of the settings that variables and volumes give.

use super::*;
use crate::config::{HostInputs, check};

/// A file system below a temporary directory.
struct Root(PathBuf);

impl Root {
    fn with(files: &[(&str, &str)]) -> Root {
        let root = Root(std::env::temp_dir().join(format!("quorate-container-{}", crate::random_id())));
        for (name, text) in files {
            let path = root.0.join(name);
            fs::create_dir_all(path.parent().expect("it is below the root")).expect("a temporary directory");
            fs::write(path, text).expect("a temporary file");
        }
        root
    }

    /// Returns the settings for variables, one in each line, as `KEY=VALUE` lines without the root.
    fn settings(&self, variables: &str) -> Result<String, String> {
        let pairs = variables.lines().filter_map(|line| line.trim().split_once('='));
        let variables = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let container = Container::read(variables, &self.0).map_err(|failure| failure.to_string())?;
        let mut raw = RawConfig::default();
        container.add_to(&mut raw);

        if container.file.is_none() {
            let found = HostInputs { my_id: Some(container.id.clone()), ..HostInputs::default() };
            check(&raw, &found).map_err(|problems| Failure::Config(problems).to_string())?;
        }
        let lines = raw.settings().map(|setting| format!("{}={}\n", setting.key, setting.value));
        Ok(lines.collect::<String>().replace(&*self.0.to_string_lossy(), ""))
    }

    fn assert_has(&self, variables: &str, expected: &[&str]) {
        let settings = self.settings(variables).expect(variables);
        expected
            .iter()
            .for_each(|line| assert!(settings.lines().any(|it| it == *line), "no {line} in\n{settings}"));
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

#[test]
fn container_without_variables_serves_on_2181() {
    let expected =
        "clientPort=2181\ndataDir=/data\ndataLogDir=/data\ninitLimit=10\nsyncLimit=5\ntickTime=2000\n";
    let links = "ZOOKEEPER_CLIENT_PORT=tcp://10.0.0.1:2181\nZOOKEEPER_SERVICE_PORT_TLS=3181\nZOO_MY_ID=";
    assert_eq!(Root::with(&[]).settings(links).as_deref(), Ok(expected));
}

#[test]
fn each_image_has_its_own_list_of_members() {
    let root = Root::with(&[]);
    root.assert_has(
        "ZOO_MY_ID=2\nZOO_SERVERS=server.1=a:2888:3888;2181 server.2=b:2888:3888;2182",
        &["server.2=b:2888:3888;2182"],
    );
    root.assert_has(
        "ZOO_SERVER_ID=2\nZOO_SERVERS=a:2888:3888,0.0.0.0:2888:3888",
        &["server.2=0.0.0.0:2888:3888;2181"],
    );
    root.assert_has(
        "ZOO_SERVER_ID=7\nZOO_SERVERS=a:2888:3888::5 b:2888:3888::7",
        &["server.7=b:2888:3888;2181"],
    );
    root.assert_has(
        "ZOOKEEPER_SERVER_ID=2\nZOOKEEPER_CLIENT_PORT=22181\nZOOKEEPER_SERVERS=a:2888:3888;b:2888:3888",
        &["server.2=b:2888:3888", "clientPort=22181"],
    );
}

#[test]
fn named_keys_replace_variables_and_those_replace_java_properties() {
    Root::with(&[("conf/java.env", "# -Dzookeeper.snapCount=1\nSERVER_JVMFLAGS=\"-Dzookeeper.snapCount=5000 -Xmx1g\"")]).assert_has(
        "ZOO_TICK_TIME=500\nZOO_SYNC_LIMIT=3\nZOO_CFG_EXTRA=syncLimit=4 maxCnxns=9\nZOO_CFG_autopurge_purgeInterval=2
         ZOOKEEPER_JUTE_MAX_BUFFER=4000000\nZOO_RECONFIG_ENABLED=yes
         JVMFLAGS=-Xmx1g -Djute.maxbuffer=1 -Dzookeeper.4lw.commands.whitelist=* -Dcom.sun.management.jmxremote.ssl=false",
        &[
            "tickTime=500",
            "syncLimit=4",
            "autopurge.purgeInterval=2",
            "jute.maxbuffer=4000000",
            "reconfigEnabled=true",
            "4lw.commands.whitelist=*",
            "snapCount=5000",
        ],
    );
}

#[test]
fn unknown_variable_about_security_stops_the_start() {
    for (variables, part) in [
        ("ZOO_ENFORCE_AUTH=yes", "ZOO_ENFORCE_AUTH is an unknown security setting"),
        ("ZOOKEEPER_SSL_OCPS=true", "ZOOKEEPER_SSL_OCPS is an unknown security setting"),
        ("KAFKA_OPTS=-Dzookeeper.requireSasl=true", "KAFKA_OPTS: requireSasl is an unknown security setting"),
        ("ZOO_CFG_EXTRA=ssl.keystore.location=/a", "ssl.keystore.location is an unknown security setting"),
        ("EXTRA_ARGS=-Dzookeeper.requireSasl=true", "EXTRA_ARGS: requireSasl is an unknown security setting"),
        ("ZOO_ENABLE_AUTH=ye", "expected yes or no"),
        ("ZOO_ENABLE_AUTH=yes\nZOO_SERVER_USERS=a,b\nZOO_SERVER_PASSWORDS=x", "a password for each"),
        ("ZOO_SERVER_USERS=a\nZOO_SERVER_PASSWORDS=x", "yes or no, since ZOO_SERVER_USERS is set"),
        ("ZOO_TLS_CLIENT_KEYSTORE_FILE=/k.jks", "ZOO_TLS_CLIENT_ENABLE is not set"),
        ("ALLOW_ANONYMOUS_LOGIN=no", "ZOO_ENABLE_AUTH is not set"),
    ] {
        let error = Root::with(&[]).settings(variables).expect_err(variables);
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn java_env_takes_effect_only_where_no_shell_is_needed() {
    let settings = |script: &str| Root::with(&[("conf/java.env", script)]).settings("");
    let plain = "export SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS \\\n  -Dzookeeper.snapCount=5000\n  -Djute.maxbuffer=$MAX\" # -Dzookeeper.skipACL=yes
                 CLIENT_JVMFLAGS='-Dzookeeper.ssl.keyStore.location=/a'";
    let found = settings(plain).expect("it is valid");
    assert!(
        found.contains("snapCount=5000") && !["skipACL", "jute", "ssl"].iter().any(|key| found.contains(key)),
        "{found}"
    );

    for script in [
        "if [ -n \"$DEBUG\" ]; then\nJVMFLAGS=-Dzookeeper.skipACL=yes\nfi",
        "test -n \"$DEBUG\" && JVMFLAGS=-Dzookeeper.skipACL=yes",
        "UNUSED=-Dzookeeper.skipACL=yes",
        "JVMFLAGS=-Dzookeeper.ssl.keyStore.password=$PASSWORD",
    ] {
        assert!(settings(script).is_err_and(|error| error.contains("depends on a shell")), "{script}");
    }
}

#[test]
fn java_env_may_have_any_bytes_only_in_comments() {
    let root = Root::with(&[("conf/java.env", "")]);
    let settings = |script: &[u8]| {
        fs::write(root.0.join("conf/java.env"), script).expect("a temporary file");
        root.settings("")
    };
    let found = settings(b"# \xe9\nJVMFLAGS=-Dzookeeper.snapCount=5000 # \xe9").expect("it is valid");
    assert!(found.contains("snapCount=5000"), "{found}");
    let error = settings(b"# \xe9\nJVMFLAGS=\"\n# -Dzookeeper.audit.file=\xe9\"").expect_err("it is quoted");
    assert!(error.ends_with(&format!("java.env: {}", text::NotText(3))), "{error}");
}

#[test]
fn myid_is_written_only_if_there_is_none() {
    let root = Root::with(&[]);
    let container = Container { id: ("ZOO_MY_ID".to_owned(), "1".to_owned()), ..Container::default() };
    let (data, file) = (root.0.join("data"), root.0.join("data/myid"));
    container.prepare(&data, &data).expect("a new directory");
    assert_eq!(fs::read(&file).expect("it was written"), b"1\n");

    for (stored, is_readable) in
        [(&b"\xff\xfe2\0\r\0\n\0"[..], true), (b"2\n# B\xfcro", true), (b"2\xe9", false)]
    {
        fs::write(&file, stored).expect("a temporary file");
        assert_eq!(container.prepare(&data, &data).is_ok(), is_readable);
        assert_eq!(fs::read(&file).expect("it is there"), stored);
    }
}

#[test]
fn mntr_is_a_default_of_bitnami_only() {
    let (root, words) = (Root::with(&[]), ["4lw.commands.whitelist=srvr, mntr"]);
    root.assert_has("ALLOW_ANONYMOUS_LOGIN=yes", &words);
    Root::with(&[("bitnami/zookeeper/data/version-2/log.1", "")]).assert_has("", &words);
    let own = "ZOO_SERVER_ID=1\nJVMFLAGS=-Dzookeeper.4lw.commands.whitelist=ruok";
    root.assert_has(own, &["4lw.commands.whitelist=ruok"]);
    assert!(root.settings("ZOO_MY_ID=1").is_ok_and(|settings| !settings.contains("mntr")));
}

#[test]
fn unprefixed_properties_are_applied() {
    let settings = ["znode.container.checkIntervalMs=500", "fsync.warningthresholdms=50"];
    Root::with(&[]).assert_has(&format!("JVMFLAGS=-D{}", settings.join(" -D")), &settings);
}

#[test]
fn secure_port_alone_opens_no_plain_one() {
    let stores = "ZOOKEEPER_SSL_KEYSTORE_LOCATION=/k.jks\nZOOKEEPER_SSL_TRUSTSTORE_LOCATION=/t.jks";
    let settings = Root::with(&[])
        .settings(&format!("ZOOKEEPER_SECURE_CLIENT_PORT=2182\n{stores}"))
        .expect("it is valid");
    assert!(
        settings.contains("ssl.keyStore.location=/k.jks") && !settings.contains("clientPort="),
        "{settings}"
    );
}

#[test]
fn existing_data_is_found_in_each_layout() {
    let found = |files: &[&str], expected| {
        Root::with(&Vec::from_iter(files.iter().map(|name| (*name, "")))).assert_has("", expected)
    };
    found(
        &["data/version-2/snapshot.0", "datalog/version-2/log.1"],
        &["dataDir=/data", "dataLogDir=/datalog"],
    );
    found(&["bitnami/zookeeper/data/version-2/log.1"], &["dataLogDir=/bitnami/zookeeper/data"]);
    found(
        &["var/lib/zookeeper/log/version-2/log.1"],
        &["dataDir=/var/lib/zookeeper/data", "dataLogDir=/var/lib/zookeeper/log"],
    );

    let twice = Root::with(&[("data/version-2/log.1", ""), ("bitnami/zookeeper/data/version-2/log.1", "")]);
    assert!(twice.settings("").is_err_and(|error| error.contains("ZOO_DATA_DIR")));
}

#[test]
fn new_data_goes_to_the_volume_of_the_user() {
    let anonymous =
        |target| format!("9 1 8:1 /var/lib/docker/volumes/{}/_data {target} rw\n", "a".repeat(64));
    let image = format!("1 0 0:1 / / rw\n{}{}", anonymous("/data"), anonymous("/var/lib/zookeeper/log"));
    for (target, dir) in
        [("/bitnami", "/bitnami/zookeeper/data"), ("/var/lib/zookeeper/data", "/var/lib/zookeeper/data")]
    {
        let mounts = format!("{image}10 1 8:1 /var/lib/docker/volumes/zk/_data {target} rw\n");
        Root::with(&[("proc/self/mountinfo", &mounts)])
            .assert_has("", &[&format!("dataDir={dir}"), &format!("dataLogDir={dir}")]);
    }
}

#[test]
fn mounted_file_replaces_the_variables_but_not_java_properties() {
    let root = Root::with(&[("opt/bitnami/zookeeper/conf/zoo.cfg", "")]);
    assert!(root.settings("ZOO_ENABLE_AUTH=yes").is_err() && root.settings("ZOO_ENABLE_AUTH=no").is_ok());
    assert_eq!(
        root.settings("ZOO_TICK_TIME=500\nJVMFLAGS=-Djute.maxbuffer=9").as_deref(),
        Ok("jute.maxbuffer=9\n")
    );
}
