//! Checks that an admin port belongs to the servers that the user has named. A host may run several servers, and behind a
//! forwarded client port, the number that a server reports may lead to another one.

use std::fmt::Display;

use anyhow::ensure;
use futures_util::future::join_all;
use quorate_api::inspection::parse_id;
use quorate_api::report::{MEMBER_WORD, MemberDocument};
use quorate_base::Address;

use super::query::{self, AdminPortChoice, send_word};
use super::{Members, Replies};
use crate::admin_address::Admin;
use crate::admin_port::AdminPort;
use crate::status::overview::Row;

impl Members {
    /// Fails unless a port that the user has not named belongs to one of `servers`, whose data a restore would replace.
    /// The error calls them `name`.
    pub async fn check_found(&self, port: &AdminPort, name: &dyn Display) -> anyhow::Result<()> {
        if !matches!(self.admin, Admin::OnHosts(AdminPortChoice::Default, _)) {
            return Ok(());
        }
        let settings = port.ask("configuration").await?;
        let secure_port = port.member().await.and_then(|report| report.secure_client_port);
        let is_own =
            |server: &Address| settings["client_port"] == server.port || secure_port == Some(server.port);

        // A loopback port may be that of a server with the same client port at another address of this machine.
        ensure!(
            port.loopback.is_none() && self.servers.iter().any(is_own),
            "nothing was changed: {} may not be the admin port of {name}; name that with --admin",
            port.loopback.map_or(port.host.clone(), |socket| socket.to_string())
        );
        Ok(())
    }

    /// Fails if the user has named admin ports that are not those of `servers`, whose nodes an undo would overwrite.
    pub(crate) async fn check_same_ensemble(&self, ports: &Replies<AdminPort>) -> anyhow::Result<()> {
        if matches!(self.admin, Admin::OnHosts(AdminPortChoice::Default, _)) {
            return Ok(());
        }

        let ask =
            |server: &Address| query::ask(server.clone(), AdminPortChoice::Skip, self.transport.clone());
        let servers = join_all(self.servers.iter().map(ask)).await;
        let mut reports = servers.iter().filter_map(|server| server.info.report.as_ref());
        let Some(expected) = reports.find(|report| report.serving) else { return Ok(()) };

        // A standalone server's history has no id.
        let identity = |report: &MemberDocument| match &report.history {
            Some(history) => (Some(history.id.clone()), None),
            None => (None, report.admin_port.filter(|_| report.config.content.is_empty())),
        };

        for (port, report) in
            ports.items.iter().zip(join_all(ports.items.iter().map(AdminPort::member)).await)
        {
            let is_other =
                report.is_some_and(|report| report.serving && identity(&report) != identity(expected));
            ensure!(!is_other, "the admin port {} belongs to another ensemble than --server", port.host);
        }
        Ok(())
    }

    /// Returns whether `port` is the admin port of the server in `row`.
    pub(super) async fn is_port_of(&self, port: &AdminPort, row: &Row) -> bool {
        let Some(expected) = &row.answer.info.report else {
            return port.ask("configuration").await.is_ok_and(|found| {
                found["client_port"] == row.answer.address.port
                    && row.id.is_none_or(|id| found["server_id"] == id.0)
            });
        };

        let lineage = |report: &MemberDocument| report.history.as_ref().map(|history| history.id.clone());
        let is_alike =
            |found: &MemberDocument| found.id == expected.id && lineage(found) == lineage(expected);
        let Some(found) = port.member().await.filter(is_alike) else { return false };
        if expected.history.is_some() {
            return true;
        }

        // A standalone server's history has no id, but its zxid lies between two that its client port reports.
        let later = send_word(&row.answer, MEMBER_WORD, &self.transport).await;
        let later: Option<MemberDocument> = later.and_then(|text| serde_json::from_str(&text).ok());
        [expected, &found].into_iter().chain(&later).is_sorted_by_key(|report| parse_id(&report.last_zxid))
    }
}
