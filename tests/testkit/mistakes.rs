//! The mistakes in connection options that a command must tell apart.

use super::keys::{TestCertificates, within};
use super::process::{Dir, ProgramOutput, Server, free_port, program};

/// Starts a server with TLS and SASL, and calls `run` for all mistakes in parallel. Its argument runs a command with that
/// mistake and a session timeout of 40 s, and asserts the diagnosis.
pub fn check_connection_mistakes(run: impl Fn(&dyn Fn()) + Sync) {
    let (dir, other, [tls, plain, admin]) = (Dir::new(), Dir::new(), [(); 3].map(|()| free_port()));
    let keys = TestCertificates::new(&dir);
    TestCertificates::new(&other);
    std::fs::copy(other.path("ca.pem"), dir.path("other.pem")).unwrap();
    keys.issue("bob", within(86_400));
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    dir.write("jaas.conf", &format!("Server {{ {module} required user_bob=\"one\"; }};\n"));
    dir.write("wrong", "two\n");

    let config = format!(
        "dataDir={}\nsecureClientPort={tls}\nclientPort={plain}\nadmin.serverPort={admin}\n\
         java.security.auth.login.config={}\nsessionRequireClientSASLAuth=true\n{}",
        dir.data(),
        dir.path("jaas.conf").display(),
        keys.lines("ssl", "server")
    );
    let _server = Server::start(&dir, &config, &[]);

    let bob = "--tls-ca ca.pem --tls-cert bob.pem";
    let cases = [
        (format!("localhost:{tls} --tls-ca other.pem --tls-cert bob.pem"), "is not in the trust store"),
        (format!("127.0.0.2:{tls} {bob}"), "does not name 127.0.0.2"),
        (format!("localhost:{tls} --tls-ca ca.pem"), "requires a certificate"),
        (
            format!("localhost:{tls} {bob} --sasl-user bob --sasl-password-file wrong"),
            "wrong user or password",
        ),
        (format!("localhost:{tls} {bob}"), "requires a user"),
        (format!("localhost:{tls}"), "accepts only TLS"),
        (format!("localhost:{plain} {bob}"), "does not speak TLS"),
        (format!("localhost:{admin}"), "not a client port"),
    ];

    let check = |(flags, reason): &(String, &str)| {
        let words = format!("config get /a --session-timeout 40s --server {flags}");
        let output = program().current_dir(dir.path("")).args(words.split(' ')).output().unwrap();
        let stderr = ProgramOutput::new(output).expect_failure(125);
        assert!(stderr.contains(reason), "{flags}: {stderr}");
    };
    std::thread::scope(|scope| {
        for case in &cases {
            scope.spawn(|| run(&|| check(case)));
        }
    });
}
