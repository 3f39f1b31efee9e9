//! Real servers on the files that `setup install --root` has written.

use std::fmt::Write as _;
use std::process::Stdio;

use super::Workspace;
use crate::testkit::process::{Server, free_port};

/// The warnings of members that start one after the other, and of two voters.
const WARNINGS: &[&str] = &["participants tolerate", "unreachable", "quorum", "leader", "backup"];

/// The members of `prod`. Member N is installed below `mN`.
pub struct Machines {
    pub servers: Vec<Server>,
    pub client_ports: Vec<u16>,
    pub admin_ports: Vec<u16>,
    /// These have no TLS.
    pub metrics_ports: Vec<u16>,
}

impl Machines {
    /// Installs the folders of `hosts`, which are names of loopback, and starts their servers on free ports.
    pub fn start(work: &Workspace, hosts: &[&str]) -> Machines {
        let [client_ports, admin_ports, metrics_ports] =
            [(); 3].map(|()| Vec::from_iter(hosts.iter().map(|_| free_port())));
        let mut members = String::new();
        for (id, (host, client)) in (1..).zip(hosts.iter().zip(&client_ports)) {
            let (quorum, election) = (free_port(), free_port());
            writeln!(members, "server.{id}={host}:{quorum}:{election}:participant;;127.0.0.1:{client}")
                .unwrap();
        }

        let mut servers = Vec::new();
        for (id, (host, admin)) in (1..).zip(hosts.iter().zip(&admin_ports)) {
            work.run(&format!("setup install prod/{host} --root m{id}"));
            let path = format!("m{id}/etc/quorate/zoo.cfg");
            let config =
                work.read(&path) + &format!("admin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n");
            work.write(&path, &config);

            let is_replaced = |line: &&str| {
                ["server.", "metricsProvider.http", "metricsProvider.ssl", "quorumListen"]
                    .iter()
                    .any(|key| line.starts_with(key))
            };
            let kept = Vec::from_iter(config.lines().filter(|line| !is_replaced(line))).join("\n");
            let kept = kept.replace("=/", &format!("={}/", work.0.path(&format!("m{id}")).display()));
            let metrics = format!(
                "metricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={}",
                metrics_ports[id - 1]
            );
            work.write(&format!("m{id}/etc/quorate/test.cfg"), &format!("{kept}\n{members}{metrics}\n"));

            let mut command = work.command(&format!("server m{id}/etc/quorate/test.cfg"));
            servers.push(Server::run(command.stderr(Stdio::piped()), WARNINGS));
        }
        servers.iter_mut().for_each(Server::wait_until_serving);
        Machines { servers, client_ports, admin_ports, metrics_ports }
    }

    /// Returns the options with which the administrator reaches the first member.
    pub fn admin_options(&self) -> String {
        format!(
            "--context none --server 127.0.0.1:{} --admin https://127.0.0.1:{} --tls-ca prod/admin/ca.crt \
             --auth-file prod/admin/token --sasl-user super --sasl-password-file prod/admin/super-password",
            self.client_ports[0], self.admin_ports[0]
        )
    }
}
