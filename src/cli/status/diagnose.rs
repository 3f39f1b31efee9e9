//! Reasons for failed connections and refused writes, for a reader at a terminal.
//!
//! In: the connect string of a failed command. Out: the reason for each server.
//!
//! Invariants:
//! * the reasons come from new requests to the servers, not from the original error.
//!
//! See also: the failure itself (`shell`).

use anyhow::anyhow;
use quorate_admin::status::members::{Admin, all_of, survey};
use quorate_admin::status::query::{AdminPortChoice, ask};
use quorate_admin::status::server_info::{UnavailableReason, WAIT};
use quorate_admin::status::table;
use quorate_base::Address;
use quorate_client::transport::Transport;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::connect_string::ConnectString;
use crate::runtime::block_on;
use quorate_client::connection::Connection;

/// Returns why no session can be opened: a line for each server.
pub fn why_unreachable(servers: &ConnectString, transport: &Transport) -> String {
    let explain = |address: Address| {
        let transport = transport.clone();
        async move { format!("{address}: {}", reason(&address, &transport).await) }
    };
    block_on(all_of(servers.addresses.clone(), explain)).unwrap_or_default().join("\n")
}

/// Returns why this server opens no session.
async fn reason(server: &Address, transport: &Transport) -> String {
    // Check TLS first: if the handshake fails, no request can reach the server.
    let fault = match failed_handshake(server, transport).await {
        None => {
            let reply = ask(server.clone(), AdminPortChoice::Default, transport.clone()).await;
            // A read-only server reports a reason, too, but the advice to use `-r` below helps more.
            match reply.info.reason().filter(|_| reply.fault != Some(UnavailableReason::ReadsOnly)) {
                Some(reason) => return format!("{reason}; see `quorate status --server {server}`"),
                None => reply.fault,
            }
        }
        fault => fault,
    };

    match fault {
        // Four-letter words need no credentials, but a session does.
        None => match open_session(server, transport).await {
            Ok(()) => "ready now; try again".to_owned(),
            // The context repeats the address.
            Err(error) => error.root_cause().to_string(),
        },
        Some(UnavailableReason::Refused) => "connection refused: no server listens on this port".to_owned(),
        Some(UnavailableReason::NoQuorum) => {
            format!("no quorum, or an election in progress; see `quorate status --server {server}`")
        }
        Some(UnavailableReason::ReadsOnly) => {
            "no quorum, read-only; use -r to connect nevertheless".to_owned()
        }
        Some(UnavailableReason::Closes) => {
            "connections are closed without a reply: maxClientCnxns may be reached".to_owned()
        }
        Some(fault) => fault.to_string(),
    }
}

async fn open_session(server: &Address, transport: &Transport) -> anyhow::Result<()> {
    Connection::open(&server.to_string(), transport).await?.close().await
}

/// Returns why the TLS handshake fails on an open port; `None` if it succeeds, or without TLS.
async fn failed_handshake(server: &Address, transport: &Transport) -> Option<UnavailableReason> {
    let stream = TcpStream::connect((server.host.as_str(), server.port)).await.ok()?;
    let handshake = timeout(WAIT, transport.encrypt(stream, &server.host)).await;
    handshake
        .unwrap_or_else(|_| Err(anyhow!("no answer")))
        .err()
        .map(|error| UnavailableReason::Tls(format!("{error:#}")))
}

/// Returns why a server throttles writes: nearly full disks or the memory limit, if a server reports that.
pub fn why_throttled(servers: &ConnectString, transport: &Transport) -> String {
    let rows = block_on(survey(&servers.addresses, &Admin::OnHosts(AdminPortChoice::Skip), transport))
        .map_or(Vec::new(), |survey| survey.rows);
    let full = rows.iter().filter(|row| row.answer.info.disk_is_low);
    let full: Vec<String> = full
        .map(|row| {
            let free = table::disk(&row.answer.info).unwrap_or_default();
            format!("the disk is nearly full: {free} on {}", row.answer.address)
        })
        .collect();

    let mut reports = rows.iter().filter_map(|row| row.answer.info.report.as_ref());
    if !full.is_empty() {
        let why = full.join("\n");
        format!("{why}\nthe write was refused; reads work, and writes will again once there is free space")
    } else if reports.any(|report| report.memory.growth_refused) {
        "memory limit reached: the tree cannot grow; raise the limit, or delete unused nodes".to_owned()
    } else {
        "the write was not executed, and no server reports a reason now; try again".to_owned()
    }
}
