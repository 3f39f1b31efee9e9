//! A client that takes no part in a storm, and shows what the storm does to others.
//!
//! Invariants:
//! * it has a thread of its own, so that its latencies do not include the wait for thousands of other tasks;
//! * the latency of a request includes every reconnection that the request needed.
//!
//! See also: repeating requests (`session`).

use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::figures::{Figure, Figures};
use super::session::{Session, SessionOptions};
use crate::nodes::Nodes;
use quorate_proto::Request;

/// Pause between two reads, and between two writes.
const PAUSE: Duration = Duration::from_millis(5);
/// The data of each write.
const DATA: &[u8] = &[b'x'; 100];

/// One session that reads, and one that writes.
pub struct Bystander {
    thread: JoinHandle<anyhow::Result<(Figures, Duration)>>,
    stop: CancellationToken,
    /// Ends the thread of a storm that failed, even if no server replies.
    _abort: DropGuard,
}

impl Bystander {
    /// Starts the bystander on the first server, and returns when its sessions are open.
    pub async fn start(nodes: &Nodes) -> anyhow::Result<Bystander> {
        let (stop, abort) = (CancellationToken::new(), CancellationToken::new());
        let (ready, is_ready) = oneshot::channel();
        let observing = abort.clone().run_until_cancelled_owned(observe(nodes.clone(), ready, stop.clone()));
        let thread = spawn_blocking(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            runtime.context("cannot start the async runtime")?.block_on(observing).context("aborted")?
        });

        let bystander = Bystander { thread, stop, _abort: abort.drop_guard() };
        match is_ready.await {
            Ok(()) => Ok(bystander),
            Err(_) => Err(bystander.stop().await.expect_err("only an error ends the thread this early")),
        }
    }

    /// Returns the worst read, the worst write and the number of elections since the start.
    pub async fn stop(self) -> anyhow::Result<Figures> {
        Ok(self.stop_with_median().await?.0)
    }

    /// Like [`Bystander::stop`], and also returns the median latency of the writes.
    pub async fn stop_with_median(self) -> anyhow::Result<(Figures, Duration)> {
        self.stop.cancel();
        self.thread.await.context("the bystander's thread failed")?.context("the bystander failed")
    }
}

async fn observe(
    nodes: Nodes,
    ready: oneshot::Sender<()>,
    stop: CancellationToken,
) -> anyhow::Result<(Figures, Duration)> {
    let path = nodes.created_by(0);
    let open = async || {
        let opened = Session::open(&nodes, 0, SessionOptions::default()).await;
        opened.context(
            "cannot open two more sessions; raise maxClientCnxns on the servers, or lower --sessions",
        )
    };
    let (mut reader, mut writer) = (open().await?, open().await?);

    // Each new leader begins an epoch, which is the upper half of the zxid of a write.
    let epoch = |session: &Session| session.connection.session().zxid >> 32;
    let (read, write) = (Request::read_data(&path), Request::set_data(&path, DATA));
    writer.request(&write).await?;
    let first_epoch = epoch(&writer);
    ready.send(()).ok().context("the storm has ended")?;

    let (reads, writes) =
        tokio::try_join!(repeat(&mut reader, &stop, &read), repeat(&mut writer, &stop, &write))?;

    let mut figures = Figures::default();
    figures.add(Figure::WorstRead, reads[reads.len() - 1].as_secs_f64() * 1e3);
    figures.add(Figure::WorstWrite, writes[writes.len() - 1].as_secs_f64() * 1e3);
    figures.add_count(Figure::Elections, epoch(&writer).abs_diff(first_epoch));
    reader.close().await?;
    writer.close().await?;
    Ok((figures, writes[writes.len() / 2]))
}

/// Repeats a request until `stop`, and returns the latencies in ascending order. There is at least one.
async fn repeat(
    session: &mut Session,
    stop: &CancellationToken,
    request: &Request,
) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    loop {
        // The last request begins after the storm, so that its zxid shows every election.
        let (is_last, begun) = (stop.is_cancelled(), Instant::now());
        session.request(request).await?;
        latencies.push(begun.elapsed());
        if is_last {
            latencies.sort_unstable();
            return Ok(latencies);
        }
        sleep(PAUSE).await;
    }
}
