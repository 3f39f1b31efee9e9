//! The storm `clickhouse`: the requests of replicated tables, of which more than a quarter list a log.
//!
//! Invariants:
//! * a table is a node whose children are the entries of its log; one session writes it, and all list it;
//! * a log stays near its first length, and is never empty;
//! * a request that fails ends the storm.
//!
//! See also: mixes of single operations (`mix`).

use std::ops::Range;
use std::time::Instant;

use anyhow::{Context as _, anyhow, ensure};

use super::crowd::{Client, Crowd};
use super::session::SessionOptions;
use super::{Figure, Figures, StormPlan, StormRun};
use crate::connection::bulk;
use crate::gaps::Gaps;
use crate::measured::{Counts, LoadResult};
use crate::mix::Operation;
use crate::nodes::Nodes;
use crate::request::{Template, digits, open_node};
use quorate_base::rng::Rng;
use quorate_client::connection::name_of;
use quorate_proto::request::ANY_VERSION;
use quorate_proto::{CreateRequest, MultiOp, Op, Request};

/// The data of an entry.
const DATA: &[u8] = &[b'x'; 60];
/// Maximum number of entries that one multi creates or deletes.
const MULTI_ENTRIES_MAX: u64 = 5;

/// Measures the rate and the latency of the mix.
pub async fn measure(run: &StormRun) -> anyhow::Result<Figures> {
    let (plan, nodes) = (run.plan, run.nodes.clone());
    nodes.fill(&[]).await?;
    let crowd =
        Crowd::open(run, SessionOptions::default(), move |client| replicate(client, plan, nodes.clone()));

    let mut counts = Counts::default();
    for of_session in crowd.await?.finish().await? {
        counts.add(&of_session);
    }
    let now = Instant::now();
    let measured = LoadResult { counts, time: plan.duration, longest: Gaps::new(now).longest(now) };

    let mut figures = Figures::default();
    figures.add_count(Figure::Sessions, plan.sessions);
    figures.add_count(Figure::Replies, measured.answers());
    figures.add(Figure::Rate, measured.rate());
    figures.add(Figure::LatencyP99, measured.latency_ms(0.99));
    Ok(figures)
}

/// Fills the log of one table, and sends one request after the other. Returns those that began in the measured time.
async fn replicate(mut client: Client, plan: StormPlan, nodes: Nodes) -> anyhow::Result<Counts> {
    let (path, rng) = (nodes.created_by(client.number), Rng::new(client.number));
    let mut table = Table { path, entries: 0..plan.nodes, plan, nodes, rng };
    let create = Template::create(&table.path, DATA);
    bulk(&mut client.session.connection, &create, table.entries.clone(), &[])
        .await
        .context("cannot fill a log")?;
    client.next_step().await?;

    let (mut counts, measured_from) = (Counts::default(), Instant::now() + plan.warm_up);
    loop {
        let sent = Instant::now();
        if sent >= measured_from + plan.duration {
            break;
        }

        let (request, operation) = table.next_request();
        let (op, reply) = (request.op(), client.session.connection.call(&request).await?);
        let reply = reply.map_err(|error| anyhow!("the server replied to {op:?} with {}", name_of(error)))?;

        // The header of a failed multi has no error; its results have the type of one.
        let is_failed = op == Op::Multi && reply.starts_with(&Op::Error.as_wire().to_be_bytes());
        ensure!(!is_failed, "a multi on {} failed", table.path);
        if sent >= measured_from {
            counts.answer(operation, 0, sent.elapsed());
        }
    }
    client.session.close().await?;
    Ok(counts)
}

/// The table of one session.
struct Table {
    path: String,
    /// The numbers of the entries in the log.
    entries: Range<u64>,
    plan: StormPlan,
    nodes: Nodes,
    rng: Rng,
}

impl Table {
    /// Returns the next request. Of 99, 30 are gets, 28 lists, 19 multis, 13 exists, 6 deletes and 3 creates.
    fn next_request(&mut self) -> (Request, Operation) {
        let length = self.entries.end - self.entries.start;
        match self.rng.below(99) {
            0..30 => (Request::read_data(self.random_entry()), Operation::Read),
            30..58 => {
                let table = self.nodes.created_by(self.rng.below(self.plan.sessions));
                (Request::list_children(table), Operation::List)
            }
            58..77 => (self.next_multi(), Operation::Multi),
            77..90 => (Request::exists(self.random_entry()), Operation::Read),
            90..96 if length > 1 => (Request::delete(self.pop_entry()), Operation::Delete),
            _ => (Request::Create(self.push_entry()), Operation::Create),
        }
    }

    /// Returns a check and a set of the table, and some creates or deletes that bring the log back to its first length.
    fn next_multi(&mut self) -> Request {
        let (path, version) = (Some(self.path.clone()), ANY_VERSION);
        let mut ops = vec![
            MultiOp::Check { path: path.clone(), version },
            MultiOp::SetData { path, data: Some(DATA.into()), version },
        ];
        for _ in 0..=self.rng.below(MULTI_ENTRIES_MAX) {
            ops.push(if self.entries.end - self.entries.start > self.plan.nodes {
                MultiOp::Delete { path: Some(self.pop_entry()), version }
            } else {
                MultiOp::Create(self.push_entry())
            });
        }
        Request::Multi(ops)
    }

    fn random_entry(&mut self) -> String {
        let number = self.entries.start + self.rng.below(self.entries.end - self.entries.start);
        self.entry(number)
    }

    /// Adds an entry at the end of the log, and returns its create.
    fn push_entry(&mut self) -> CreateRequest {
        self.entries.end += 1;
        open_node(&self.entry(self.entries.end - 1), DATA)
    }

    /// Removes the first entry of the log, and returns its path.
    fn pop_entry(&mut self) -> String {
        self.entries.start += 1;
        self.entry(self.entries.start - 1)
    }

    fn entry(&self, number: u64) -> String {
        format!("{}/{}", self.path, digits(number))
    }
}
