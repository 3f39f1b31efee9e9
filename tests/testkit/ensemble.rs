//! Running ensembles, open or secured.
//!
//! See also: ensembles with other addresses, roles or times (`files`).

use quorate_security::Secret;
use quorate_security::sasl::{self, SaslService};

use super::client::{Client, try_query};
use super::files::{ClientAddress, EnsembleFiles, Peer, server_lines};
use super::keys::{TestCertificates, Tunnel};
use super::process::{Dir, Server};

/// The SASL user who owns the root of a secured ensemble.
pub const OWNER: &str = "alice";
/// A SASL user of a secured ensemble who has no permissions.
pub const OTHER_USER: &str = "bob";
/// The password of both users.
pub const PASSWORD: &str = "secret";

/// The protection of an [`Ensemble`].
#[derive(Clone, Copy)]
pub enum Security {
    Open,
    /// TLS on all ports, required SASL for clients, and a root that only [`OWNER`] may access.
    Secured,
}

/// Members that serve.
pub struct Ensemble {
    pub members: Vec<Member>,
    /// `None` in an open ensemble.
    pub credentials: Option<Credentials>,
}

/// The certificates of a secured ensemble.
pub struct Credentials {
    pub keys: TestCertificates,
    /// A tunnel to each member, with a valid client certificate.
    pub tunnels: Vec<Tunnel>,
    dir: Dir,
}

impl Ensemble {
    /// Starts `count` members with the additional lines `more`, and waits until they serve.
    pub fn start(count: usize, security: Security, more: &str, expected_warnings: &[&str]) -> Ensemble {
        let mut ensemble = match security {
            Security::Open => {
                Ensemble { members: spawn_members(count, more, expected_warnings), credentials: None }
            }
            Security::Secured => Ensemble::spawn_secured(count, more, expected_warnings),
        };
        ensemble.members.iter_mut().for_each(|member| member.server.wait_until_serving());

        if ensemble.credentials.is_some() {
            assert_eq!(ensemble.connect(0).restrict("/", "sasl", OWNER), 0);
        }
        ensemble
    }

    fn spawn_secured(count: usize, more: &str, expected_warnings: &[&str]) -> Ensemble {
        let dir = Dir::new();
        let keys = TestCertificates::new(&dir);
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        let users = format!("user_{OWNER}=\"{PASSWORD}\" user_{OTHER_USER}=\"{PASSWORD}\"");
        dir.write("jaas.conf", &format!("Server {{ {module} required {users}; }};\n"));
        let shared = format!(
            "{}{}sslQuorum=true\njava.security.auth.login.config={}\nsessionRequireClientSASLAuth=true\n",
            keys.lines("ssl", "server"),
            keys.lines("ssl.quorum", "member"),
            dir.path("jaas.conf").display()
        );

        let own = |port| format!("{shared}secureClientPortAddress=127.0.0.1\nsecureClientPort={port}\n");
        let members = spawn(voters(count, ClientAddress::Omitted), own, more, expected_warnings);
        let tunnels = members.iter().map(|member| keys.tunnel(member.port, Some("client"))).collect();
        Ensemble { members, credentials: Some(Credentials { keys, tunnels, dir }) }
    }

    /// Opens a session that may write, on the member with this index.
    pub fn connect(&self, at: usize) -> Client {
        let Some(credentials) = &self.credentials else { return Client::connect(self.members[at].port) };
        let mut client = Client::connect(credentials.tunnels[at].port);
        assert_eq!(authenticate(&mut client, OWNER, PASSWORD), 0);
        client
    }
}

/// A member of an ensemble, in a directory of its own.
pub struct Member {
    pub port: u16,
    pub quorum_port: u16,
    pub server: Server,
    dir: Dir,
    /// The configuration without the lines that `more` adds for all members.
    config: String,
}

impl Member {
    /// Replaces the additional lines, and makes the server reload its configuration.
    pub fn reload(&mut self, more: &str) {
        self.server.reload(&self.dir, &format!("{}{more}", self.config));
    }

    /// Restarts the server with other additional lines.
    pub fn restart(&mut self, more: &str) {
        assert!(self.server.stop().success());
        let expected_warnings: Vec<&str> = self.server.expected_warnings.iter().map(String::as_str).collect();
        self.server = Server::start(&self.dir, &format!("{}{more}", self.config), &expected_warnings);
    }

    /// Starts the server after it has stopped, without additional lines.
    pub fn start_again(&mut self) {
        let expected_warnings: Vec<&str> = self.server.expected_warnings.iter().map(String::as_str).collect();
        self.server = Server::start(&self.dir, &self.config, &expected_warnings);
    }

    pub fn is_leading(&self) -> bool {
        try_query(self.port, "srvr").is_ok_and(|reply| reply.contains("Mode: leader"))
    }

    pub fn data_dir(&self) -> String {
        self.dir.data()
    }
}

/// Starts `count` members, with the additional lines `more` in their configuration. Of two members the last one leads.
pub fn spawn_members(count: usize, more: &str, expected_warnings: &[&str]) -> Vec<Member> {
    spawn(voters(count, ClientAddress::PortOnly), |_| String::new(), more, expected_warnings)
}

/// Starts `count` members, each with an admin port.
pub fn spawn_members_with_admin_ports(count: usize) -> Vec<Member> {
    spawn_members_with_admin_ports_and(count, "")
}

/// Does the same with these further lines.
pub fn spawn_members_with_admin_ports_and(count: usize, more: &str) -> Vec<Member> {
    spawn(voters(count, ClientAddress::PortOnly).with_admin_ports(), |_| more.to_owned(), "", &[])
}

fn voters(count: usize, address: ClientAddress) -> EnsembleFiles {
    let peers = (1..=count).map(|id| Peer::new(id).with_client_address(address));
    EnsembleFiles::new(peers, "tickTime=2000\ninitLimit=10\nsyncLimit=15\n")
}

/// Starts all members. `own` returns further lines for the member with a client port; unlike `more`, they survive a reload.
fn spawn(
    files: EnsembleFiles,
    own: impl Fn(u16) -> String,
    more: &str,
    expected_warnings: &[&str],
) -> Vec<Member> {
    let configs = Vec::from_iter((0..files.peers.len()).map(|at| files.config(at)));
    let members = files.peers.iter().zip(files.dirs).zip(configs).map(|((peer, dir), config)| {
        let config = config + &own(peer.client);
        let server = Server::spawn(&dir, &format!("{config}{more}"), expected_warnings);
        Member { port: peer.client, quorum_port: peer.quorum, server, dir, config }
    });
    members.collect()
}

/// Starts one member of two, which has no quorum. Its client port is the first of the ports.
pub fn spawn_member_without_quorum(dir: &Dir, ports: [u16; 5], more: &str) -> Server {
    let [client, quorum, election, far_quorum, far_election] = ports;
    dir.write("data/myid", "1\n");
    let absent = Peer::on_ports(2, [far_quorum, far_quorum, far_election]);
    let lines = server_lines(&[Peer::on_ports(1, [client, quorum, election]), absent]);
    let config = format!("tickTime=200\ninitLimit=20\nsyncLimit=10\ndataDir={}\n{lines}{more}", dir.data());
    let mut server = Server::spawn(dir, &config, &["member unreachable"]);
    server.wait_for(&format!("at=127.0.0.1:{client}"));
    server
}

/// Authenticates with SASL, and returns the error code of the last reply.
pub fn authenticate(client: &mut Client, user: &str, password: &str) -> i32 {
    let mut exchange = sasl::Client::new(SaslService::Clients, user, Secret::new(password));
    let mut token = Vec::new();
    loop {
        let (err, reply) = client.sasl(&token);
        let Some(reply) = reply.filter(|_| err == 0) else { return err };
        match exchange.step(&reply).unwrap() {
            Some(next) => token = next,
            None => return 0,
        }
    }
}
