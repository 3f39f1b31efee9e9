//! Finds the admin ports of an ensemble's members.
//!
//! See also: whether a port is the right one (`port_checks`).

use std::fmt::Display;

use anyhow::{Context as _, bail};
use futures_util::future::join_all;
use quorate_api::server_info::{ServerReply, WAIT};
use quorate_base::Address;
use quorate_client::transport::Transport;
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::loopback;
use super::query::{AdminPortChoice, PortOrder, USUAL_PORT, ask};
use super::survey::{survey, survey_in_order};
use crate::admin_address::{Admin, AdminAddress, Scheme};
use crate::admin_port::{AdminPort, Login};
use crate::status::overview::{EnsembleOverview, Row};

/// An ensemble, and how to reach the admin ports of its members.
#[derive(Clone, Debug)]
pub struct Members {
    /// The client ports of some members. The others are found from the membership, unless `admin` lists the ports.
    pub servers: Vec<Address>,
    pub admin: Admin,
    pub transport: Transport,
    pub login: Login,
}

/// What the members have replied.
#[derive(Clone, Debug, Serialize)]
pub struct Replies<T> {
    pub items: Vec<T>,
    /// The members that have not, each with the reason.
    pub silent: Vec<String>,
}

impl Members {
    pub async fn overview(&self) -> EnsembleOverview {
        survey(&self.servers, &self.admin, &self.transport).await
    }

    /// Returns the overview for a reader, which also has the reports of servers whose client ports are silent.
    pub async fn status(&self) -> EnsembleOverview {
        let mut count = 0;
        loop {
            let overview =
                survey_in_order(&self.servers, None, &self.admin, PortOrder::Together, &self.transport).await;
            count += 1;
            let Some(pause) = overview.pause_before_next_survey(count) else { return overview };
            sleep(pause).await;
        }
    }

    /// Finds the admin port of each member, for a query of all of them. An error if there is none.
    pub async fn admin_ports(&self) -> anyhow::Result<Replies<AdminPort>> {
        let found: Vec<_> = match &self.admin {
            Admin::At(addresses) => {
                addresses.iter().map(|at| Ok(at.port(&self.transport, &self.login))).collect()
            }
            Admin::OnHosts(choice, scheme) => {
                let rows = self.overview().await.rows;
                join_all(rows.iter().map(|row| self.admin_port(&row.answer, *choice, *scheme))).await
            }
        };
        Replies::of(found.into_iter(), Vec::new())
    }

    /// Finds the ports for a backup, a restore or a promotion; at least one. Errors call the ensemble `name`.
    pub async fn target_ports(&self, name: &dyn Display) -> anyhow::Result<Vec<AdminPort>> {
        match self.admin {
            Admin::At(_) => Ok(self.admin_ports().await?.items),
            Admin::OnHosts(AdminPortChoice::Skip, _) => {
                bail!("this command needs an admin port, not --admin 0")
            }
            // The client ports are not queried: they may be closed to this machine, or be those of Apache ZooKeeper.
            Admin::OnHosts(AdminPortChoice::At(port), scheme) => {
                let mut ports: Vec<_> =
                    self.servers.iter().map(|server| self.on_host(server, port, scheme)).collect();
                ports.dedup_by(|one, other| one.host == other.host);
                Ok(ports)
            }
            Admin::OnHosts(AdminPortChoice::Default, scheme) => {
                let ports = self.reported_or_usual_ports(scheme).await;
                ports.with_context(|| format!("cannot find an admin port of {name} without --admin"))
            }
        }
    }

    /// Returns the admin ports of the servers that serve, also of Apache ZooKeeper. A port that the user has not named
    /// counts only if it proves to be the member's: a host may run several servers.
    pub async fn serving_ports(&self, overview: &EnsembleOverview) -> Vec<AdminPort> {
        let (choice, scheme) = match &self.admin {
            Admin::At(addresses) => {
                return addresses.iter().map(|at| at.port(&self.transport, &self.login)).collect();
            }
            Admin::OnHosts(choice, scheme) => (*choice, *scheme),
        };
        let serving = overview.rows.iter().filter(|row| row.serves());
        join_all(serving.map(|row| self.serving_port(row, choice, scheme)))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn serving_port(&self, row: &Row, choice: AdminPortChoice, scheme: Scheme) -> Option<AdminPort> {
        let is_guessed = choice == AdminPortChoice::Default;
        let usual = (is_guessed && row.answer.info.report.is_none()).then_some(USUAL_PORT);
        let port = self.on_host(&row.answer.address, port_number(&row.answer, choice).or(usual)?, scheme);
        (!is_guessed || timeout(WAIT, self.is_port_of(&port, row)).await == Ok(true)).then_some(port)
    }

    /// Returns the ports that the members report, or else the usual one of a named server on this machine.
    async fn reported_or_usual_ports(&self, scheme: Scheme) -> anyhow::Result<Vec<AdminPort>> {
        let error = match self.admin_ports().await.map(|ports| ports.items) {
            Ok(ports) if ports.iter().all(|port| port.loopback.is_none()) => return Ok(ports),
            // The other members probably listen on loopback, too, which is no reason to warn at every backup.
            Ok(ports) => {
                let usable = async |port: AdminPort| {
                    (port.loopback.is_some() || port.is_listening().await).then_some(port)
                };
                return Ok(join_all(ports.into_iter().map(usable)).await.into_iter().flatten().collect());
            }
            Err(error) => error,
        };

        // Apache ZooKeeper and old servers report no admin port.
        let local = async |server: &Address| {
            let reply = ask(server.clone(), AdminPortChoice::Skip, self.transport.clone()).await;
            self.on_host(server, USUAL_PORT, scheme).on_loopback(&reply).await
        };
        let found = join_all(self.servers.iter().map(local)).await;
        Ok(vec![found.into_iter().flatten().next().ok_or(error)?])
    }

    /// Returns the admin port of a member, which on this machine may listen only at a loopback address.
    async fn admin_port(
        &self,
        server: &ServerReply,
        choice: AdminPortChoice,
        scheme: Scheme,
    ) -> Result<AdminPort, String> {
        let address = &server.address;
        let port = match (port_number(server, choice), &server.fault) {
            (_, None) if !server.info.is_quorate() => return Err(format!("{address}: not a Quorate server")),
            (Some(number), _) => self.on_host(address, number, scheme),
            (None, Some(fault)) => return Err(format!("{address}: {fault}")),
            (None, None) => return Err(format!("{address}: admin port unknown; name it with --admin")),
        };
        if !loopback::is_on_this_machine(server) || port.is_listening().await {
            return Ok(port);
        }
        Ok(port.on_loopback(server).await.unwrap_or(port))
    }

    fn on_host(&self, server: &Address, port: u16, scheme: Scheme) -> AdminPort {
        AdminAddress::new(Address { port, ..server.clone() }, scheme).port(&self.transport, &self.login)
    }
}

/// Returns the number of a server's admin port: the one that the user has chosen, or else the one that it reports.
fn port_number(server: &ServerReply, choice: AdminPortChoice) -> Option<u16> {
    match choice {
        AdminPortChoice::Skip => None,
        AdminPortChoice::At(port) => Some(port),
        AdminPortChoice::Default => server.info.report.as_ref()?.admin_port,
    }
}

/// Returns the usual admin port if it is open, and otherwise the one that the server at the usual client port reports.
pub async fn local_admin_port() -> u16 {
    if TcpStream::connect(("localhost", USUAL_PORT)).await.is_ok() {
        return USUAL_PORT;
    }
    let client = Address { host: "localhost".to_owned(), port: 2181 };
    let reply = ask(client, AdminPortChoice::Skip, Transport::default()).await;
    port_number(&reply, AdminPortChoice::Default).unwrap_or(USUAL_PORT)
}

impl AdminPort {
    /// Returns the admin port that another server reports, with the settings of this one.
    pub(crate) fn of_peer(&self, peer: &ServerReply) -> Option<AdminPort> {
        let address = Address { port: port_number(peer, AdminPortChoice::Default)?, ..peer.address.clone() };
        Some(AdminPort { host: address.to_string(), loopback: None, ..self.clone() })
    }

    /// Returns this port at a loopback address, if `server` runs on this machine and replies there.
    async fn on_loopback(&self, server: &ServerReply) -> Option<AdminPort> {
        let port = Address::parse(&self.host).ok()?.port;
        let found = loopback::find(server, port, &self.transport, Instant::now() + WAIT).await?;
        Some(AdminPort { loopback: Some(found.socket), ..self.clone() })
    }

    /// Returns whether `host` accepts connections.
    async fn is_listening(&self) -> bool {
        matches!(timeout(WAIT, TcpStream::connect(&self.host)).await, Ok(Ok(_)))
    }
}

impl<T> Replies<T> {
    /// Sorts results into replies and reasons. An error if there is no reply.
    pub(crate) fn of(
        results: impl Iterator<Item = Result<T, String>>,
        mut silent: Vec<String>,
    ) -> anyhow::Result<Replies<T>> {
        let items: Vec<T> =
            results.filter_map(|result| result.map_err(|why| silent.push(why)).ok()).collect();
        if items.is_empty() {
            // A refusal names no member, and is the same from each.
            silent.dedup();
            bail!("{}", silent.join("\n"));
        }
        Ok(Replies { items, silent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_of_all_members_is_shown_once() {
        let refusals = ["no permission"; 3].map(|text| Err::<(), _>(text.to_owned()));
        let error = Replies::of(refusals.into_iter(), vec!["zk4 is down".to_owned()]).err().unwrap();
        assert_eq!(error.to_string(), "zk4 is down\nno permission");
    }
}
