//! Further names in the certificates, and a company's CA. OpenSSL makes the CAs, and checks the results.

use std::fs;

use super::machines::Machines;
use super::{INSTALL, Workspace};
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::{Dir, isolated};

const AUTHORITY: &str =
    "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\nsubjectKeyIdentifier=hash\n";
const EC_KEY: &str = "ecparam -name prime256v1 -genkey";
const GIVEN: &str = "--ca-cert ca.pem --ca-key ca.key";

impl Workspace {
    /// Returns a workspace with `root.crt` and `root.key`.
    fn with_root() -> Workspace {
        let work = Workspace(Dir::new());
        work.openssl(&format!("{EC_KEY} -out root.key")).unwrap();
        work.write("ext", AUTHORITY);
        work.openssl("req -new -key root.key -subj /CN=root -out csr").unwrap();
        work.openssl("x509 -req -in csr -signkey root.key -days 9000 -extfile ext -out root.crt").unwrap();
        work
    }

    fn openssl(&self, line: &str) -> Result<String, String> {
        let output = isolated("openssl").current_dir(self.0.path("")).args(line.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Lets the root certify `NAME.key`, and writes the root and that certificate to `NAME.pem`.
    fn certify(&self, name: &str, days: u32, extensions: &str) {
        self.write("ext", extensions);
        self.openssl(&format!("req -new -key {name}.key -subj /DC=com/DC=example/CN={name} -out csr"))
            .unwrap();
        let issuer = "-CA root.crt -CAkey root.key -CAcreateserial";
        self.openssl(&format!("x509 -req -in csr {issuer} -days {days} -extfile ext -out {name}.crt"))
            .unwrap();
        self.write(&format!("{name}.pem"), &(self.read("root.crt") + &self.read(&format!("{name}.crt"))));
    }

    fn create_ca(&self, name: &str, days: u32, constraints: &str) {
        self.openssl(&format!("{EC_KEY} -out {name}.key")).unwrap();
        self.certify(name, days, &format!("{AUTHORITY}{constraints}"));
    }

    /// Returns whether a client that trusts only `trusted` accepts a key store for the host `name`.
    fn accepts(&self, trusted: &str, store: &str, name: &str) -> bool {
        let options = format!("-x509_strict -purpose sslserver -verify_hostname {name}");
        self.openssl(&format!("verify {options} -CAfile {trusted} -untrusted {store} {store}")).is_ok()
    }
}

#[test]
fn company_ca_issues_with_every_form_of_key_and_only_for_clients() {
    if lacks_tools(&["openssl"]) {
        return;
    }
    let work = Workspace::with_root();
    for (dir, commands) in [
        ("sec1", &["ecparam -name secp384r1 -genkey -out ca.key"][..]),
        ("pkcs8", &["genpkey -algorithm RSA -out rsa.key", "pkey -in rsa.key -out ca.key"]),
        ("pkcs1", &["pkey -in rsa.key -traditional -out ca.key"]),
    ] {
        commands.iter().for_each(|command| drop(work.openssl(command).unwrap()));
        work.certify("ca", 9000, AUTHORITY);
        work.write("both.pem", &(work.read("ca.key") + &work.read("ca.pem")));
        let output = work.run(&format!("setup new {dir} zk --app shop --ca-cert both.pem --ca-key both.pem"));
        assert!(!output.contains("warning"), "{output}");
        work.run(&format!("setup renew {dir}/admin"));

        for trusted in ["root.crt", &format!("{dir}/admin/apps/shop/ca.crt")] {
            assert!(work.accepts(trusted, &format!("{dir}/zk/server.pem"), "zk"), "{dir}");
            assert!(!work.accepts(trusted, &format!("{dir}/zk/member.pem"), "zk"), "{dir}");
        }
        assert!(!work.accepts(&format!("{dir}/zk/members-ca.crt"), &format!("{dir}/zk/server.pem"), "zk"));

        let key = work.read("ca.key");
        let line = key.lines().nth_back(2).unwrap();
        let holders =
            work.files(dir).into_iter().filter(|(_, text)| text.contains(line)).map(|(path, _)| path);
        assert_eq!(Vec::from_iter(holders), [work.0.path(dir).join("admin/ca.key")]);
    }
}

#[test]
fn unusable_company_ca_writes_nothing() {
    if lacks_tools(&["openssl"]) {
        return;
    }
    let work = Workspace::with_root();
    work.run("setup new prod zk1 zk2 zk3");
    work.create_ca("ca", 9000, "");
    work.create_ca("narrow", 9000, "nameConstraints=critical,permitted;DNS:example.com\n");
    work.create_ca("mail", 9000, "extendedKeyUsage=emailProtection\n");
    work.create_ca("expired", 0, "");
    work.openssl(&format!("{EC_KEY} -out leaf.key")).unwrap();
    work.certify("leaf", 9000, "basicConstraints=CA:FALSE\n");
    work.openssl("pkey -in ca.key -aes128 -passout pass:word -out locked.key").unwrap();
    work.openssl("ec -in ca.key -aes128 -passout pass:word -out legacy.key").unwrap();
    work.openssl("x509 -in ca.crt -outform DER -out ca.der").unwrap();
    work.openssl("genrsa -out short.key 1024").unwrap();

    for (certificate, key, reason) in [
        ("leaf.pem", "leaf.key", "CN=leaf,DC=example,DC=com is no CA"),
        ("ca.pem", "leaf.key", "does not belong to the certificate"),
        ("ca.pem", "locked.key", "is encrypted"),
        ("ca.pem", "legacy.key", "is encrypted"),
        ("ca.pem", "short.key", "at least 2048 bits"),
        ("ca.pem", "ca.pem", "no private key"),
        ("ca.key", "ca.key", "no certificate"),
        ("ca.der", "ca.key", "convert it to PEM"),
        ("narrow.pem", "narrow.key", "do not permit zk1"),
        ("mail.pem", "mail.key", "clients would refuse"),
        ("expired.pem", "expired.key", "CN=expired,DC=example,DC=com has expired"),
    ] {
        for command in ["new other zk1", "renew prod/admin", "rebuild other prod/zk1"] {
            work.assert_refused(&format!("setup {command} --ca-cert {certificate} --ca-key {key}"), reason);
        }
    }
    work.assert_refused("setup new other zk1 --ca-cert ca.pem", "--ca-key");
    work.assert_refused(&format!("setup new other zk1 --insecure {GIVEN}"), "cannot be used with");
    assert!(!work.0.path("other").exists());
}

#[test]
fn certificates_keep_to_the_constraints_and_the_expiry_of_their_ca() {
    if lacks_tools(&["openssl"]) {
        return;
    }
    let work = Workspace::with_root();
    work.create_ca(
        "ca",
        90,
        "nameConstraints=critical,permitted;DNS:example.com,permitted;IP:10.0.0.0/255.0.0.0\n",
    );
    let output = work.run(&format!("setup new prod zk.example.com --app shop {GIVEN}"));
    assert!(
        output.contains("expire with their CA") && output.contains("exclude localhost, 127.0.0.1, ::1"),
        "{output}"
    );
    let store = "prod/zk.example.com/server.pem";
    let end = |file: &str| work.openssl(&format!("x509 -noout -enddate -in {file}")).unwrap();
    assert!(work.accepts("root.crt", store, "zk.example.com"));
    assert_eq!(end(store), end("ca.crt"));
    work.assert_refused("setup add-member prod/admin zk.example.org", "do not permit zk.example.org");
    work.assert_refused("setup renew prod/admin --name 192.0.2.1", "do not permit 192.0.2.1");

    // The successor has the same root, so the bundles stay valid.
    work.write("bundle.crt", &work.read("prod/admin/apps/shop/ca.crt"));
    work.create_ca("next", 9000, "");
    let output = work.run("setup renew prod/admin --ca-cert next.pem --ca-key next.key");
    assert!(output.contains("keep their bundles") && !output.contains("expire"), "{output}");
    assert!(work.accepts("bundle.crt", store, "localhost"));
    assert!(work.run("setup new other zk --ca-cert next.crt --ca-key next.key").contains("lacks the root"));
}

#[test]
fn names_and_company_ca_survive_renewal_growth_and_rebuild() {
    if lacks_tools(&["openssl"]) {
        return;
    }
    let work = Workspace::with_root();
    work.create_ca("ca", 9000, "");
    work.run("setup new prod zk1 --app shop --name lb.example.com --name old.example.com");
    assert!(!work.accepts("prod/admin/members-ca.crt", "prod/zk1/member.pem", "lb.example.com"));
    work.write("old.pem", &work.read("prod/zk1/server.pem"));
    work.run(INSTALL);

    let output = work
        .run(&format!("setup renew prod/admin --name new.example.com --remove-name old.example.com {GIVEN}"));
    assert!(output.contains("First give each application its bundle"), "{output}");
    assert!(work.accepts("prod/admin/apps/shop/ca.crt", "old.pem", "old.example.com"));
    work.run("setup add-member prod/admin zk2");
    work.run(INSTALL);

    fs::remove_dir_all(work.0.path("prod")).unwrap();
    assert!(work.run("setup rebuild other m/etc/quorate").contains("to keep that CA"));
    assert!(work.run(&format!("setup rebuild prod m/etc/quorate {GIVEN}")).contains("keep their bundles"));
    for store in ["m/etc/quorate/server.pem", "prod/zk1/server.pem", "prod/zk2/server.pem"] {
        let names =
            ["lb", "new", "old"].map(|name| work.accepts("root.crt", store, &format!("{name}.example.com")));
        assert_eq!(names, [true, true, false], "{store}");
    }
}

#[test]
fn server_of_a_company_ca_serves_its_bundle_and_no_certificate_is_a_login() {
    if lacks_tools(&["openssl"]) {
        return;
    }
    let work = Workspace::with_root();
    work.create_ca("ca", 9000, "");
    work.openssl(&format!("{EC_KEY} -out super.key")).unwrap();
    work.certify("super", 9000, "extendedKeyUsage=clientAuth,serverAuth\nsubjectAltName=IP:127.0.0.1\n");
    work.run(&format!("setup new prod 127.0.0.1 --app shop --log-dir /srv/log {GIVEN}"));
    let machines = Machines::start(&work, &["127.0.0.1"]);
    work.run(&format!("tenant add shop --writer sasl:shop {}", machines.admin_options()));

    let server = format!("--context none --server 127.0.0.1:{}", machines.client_ports[0]);
    let login = "--sasl-user shop --sasl-password-file prod/admin/apps/shop/password";
    work.run(&format!("create /shop/a {server} {login} --tls-ca prod/admin/apps/shop/ca.crt"));
    work.run(&format!("get /shop/a {server} {login} --tls-ca root.crt"));
    assert!(work.0.names("m1/srv/log/version-2").iter().any(|name| name.starts_with("log.")));

    let colleague = "--tls-ca root.crt --tls-cert super.crt --tls-key super.key";
    work.output(&format!("get /zookeeper/config {server} {colleague}")).unwrap_err();

    let admin = format!("--context none --admin https://127.0.0.1:{}", machines.admin_ports[0]);
    work.output(&format!("snapshot save tree.gz {admin} {colleague}")).unwrap_err();
    work.run(&format!("snapshot save tree.gz {admin} {colleague} --auth-file prod/admin/token"));
}
