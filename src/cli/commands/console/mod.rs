//! `quorate console`: a page on this machine that shows an ensemble, its data and its past.
//!
//! In: [`ConsoleArgs`]. Out: the address of the page, and an HTTP server on loopback until a signal ends it.
//!
//! Invariants:
//! * the servers get no new port: the console is their client, with the user's credentials;
//! * credentials never reach the browser;
//! * without `--write`, no node is changed.
//!
//! See also: who may use the page (`guard`), its calls (`api`), its scripts (`page/app.js`).

mod api;
mod changes;
mod children;
mod counters;
mod ensemble;
mod guard;
mod http;
mod known_members;
mod locks;
mod nodes;
mod past_data;
mod session;
mod subtrees;
mod undo_point;

use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::rc::Rc;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tokio::task::LocalSet;

use super::data_dirs::OutputFormat;
use crate::connection::ConnectionArgs;
use crate::runtime::block_on;
use crate::stop_signals::StopSignals;
use crate::terminal::output::say;
use api::{Access, Api};
use guard::Token;

const NOTES: &str = "\
Open the printed address in a browser. It contains a token, which gives your rights to anyone on this machine who knows it.
With Apache ZooKeeper the page shows the members, the charts and the tree. With a chroot, its paths are below that node.

Examples:
  quorate console                                    the current context, or else localhost:2181
  quorate console --server zk1:2181 --auth-file super
  quorate console --write                            can also edit, delete and undo
  quorate console --port 8765                        for a tunnel: ssh -L 8765:127.0.0.1:8765";

/// Arguments of `quorate console`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES)]
pub struct ConsoleArgs {
    /// Allow the page to edit, delete and undo.
    #[arg(long)]
    write: bool,
    /// Port of the page on 127.0.0.1 [default: a free one].
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    form: OutputFormat,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs `quorate console`.
pub fn run(args: &ConsoleArgs) -> anyhow::Result<ExitCode> {
    let endpoint = args.connection.resolve()?;
    let access = if args.write { Access::ReadWrite } else { Access::ReadOnly };
    if args.write {
        crate::connection::note_chroot(&endpoint.servers);
    }
    let api = Rc::new(Api::new(endpoint.clone(), access));

    block_on(LocalSet::new().run_until(async {
        let mut signals = StopSignals::listen().context("cannot listen for signals")?;
        let token = Token::generate();
        let port = args.port.unwrap_or(0);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener.with_context(|| format!("cannot listen on 127.0.0.1:{port}"))?;

        // Only the address goes to standard output, for scripts.
        let url = token.url(listener.local_addr()?.port());
        if args.form.json { say!("{}", serde_json::json!({"url": url})) } else { say!("{url}") }?;
        let mode = if args.write { "can change nodes" } else { "is read-only" };
        eprintln!(
            "Open this address in a browser. The console shows {endpoint}, and {mode}. Ctrl-C stops it."
        );

        tokio::select! {
            never = http::serve(listener, token, Rc::clone(&api)) => match never {},
            _ = signals.next() => api.close().await,
        }
        Ok(ExitCode::SUCCESS)
    }))?
}
