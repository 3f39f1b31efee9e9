//! Many sessions that take the steps of a storm together.
//!
//! Invariants:
//! * a step begins for all sessions at once, after all have finished the one before;
//! * a session that waits for a step stays alive;
//! * dropping a crowd closes its connections.
//!
//! See also: one session (`session`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::StormRun;
use super::session::{Session, SessionOptions};

/// Sessions that prepare at the same time. The preparation must not be a storm itself.
const PARALLEL_SESSIONS: usize = 16;

/// The tasks of the sessions, each with a result `T`.
pub struct Crowd<T> {
    tasks: JoinSet<anyhow::Result<T>>,
    /// Changes when a step begins.
    step: watch::Sender<()>,
    /// Has a permit for each session that waits for the next step.
    arrivals: Arc<Semaphore>,
}

/// One session of a crowd.
pub struct Client {
    pub number: u64,
    pub session: Session,
    step: watch::Receiver<()>,
    arrivals: Arc<Semaphore>,
    turns: Arc<Semaphore>,
    /// The permit to prepare, until the session waits for the next step.
    turn: Option<OwnedSemaphorePermit>,
}

impl<T: Send + 'static> Crowd<T> {
    /// Opens the sessions of a storm, runs `script` for each, and returns when all wait for their first step.
    pub async fn open<F>(
        run: &StormRun,
        options: SessionOptions,
        script: impl Fn(Client) -> F + Send + Sync + 'static,
    ) -> anyhow::Result<Crowd<T>>
    where
        F: Future<Output = anyhow::Result<T>> + Send,
    {
        Crowd::open_part(run, 0..run.plan.sessions, options, script).await
    }

    /// Like [`Crowd::open`], for the sessions with these numbers.
    pub async fn open_part<F>(
        run: &StormRun,
        numbers: impl Iterator<Item = u64>,
        options: SessionOptions,
        script: impl Fn(Client) -> F + Send + Sync + 'static,
    ) -> anyhow::Result<Crowd<T>>
    where
        F: Future<Output = anyhow::Result<T>> + Send,
    {
        let (step, arrivals) = (watch::Sender::new(()), Arc::new(Semaphore::new(0)));
        let mut crowd = Crowd { tasks: JoinSet::new(), step, arrivals };
        let (script, turns) = (Arc::new(script), Arc::new(Semaphore::new(PARALLEL_SESSIONS)));
        let count = run.plan.sessions;

        for number in numbers {
            let (nodes, script, turns) = (run.nodes.clone(), Arc::clone(&script), Arc::clone(&turns));
            let (step, arrivals) = (crowd.step.subscribe(), Arc::clone(&crowd.arrivals));
            crowd.tasks.spawn(async move {
                // A session keeps its turn until it waits for the first step, so only a few prepare at once.
                let turn = Some(Arc::clone(&turns).acquire_owned().await?);
                let session = Session::open(&nodes, number, options).await.with_context(|| {
                    format!("cannot open {count} sessions; raise maxClientCnxns on the servers, or lower --sessions")
                })?;
                script(Client { number, session, step, arrivals, turns, turn }).await
            });
        }
        crowd.gather().await?;
        Ok(crowd)
    }

    /// Lets the sessions take a step, and returns its duration.
    pub async fn step(&mut self) -> anyhow::Result<Duration> {
        let begun = Instant::now();
        self.step.send_replace(());
        self.gather().await?;
        Ok(begun.elapsed())
    }

    /// Lets the sessions take their last step, and returns their results.
    pub async fn finish(mut self) -> anyhow::Result<Vec<T>> {
        self.step.send_replace(());
        let mut results = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            results.push(ended.context("a session task failed")??);
        }
        Ok(results)
    }

    /// Waits until all sessions wait for the next step, or one fails.
    async fn gather(&mut self) -> anyhow::Result<()> {
        let count = u32::try_from(self.tasks.len()).expect("--sessions has a limit");
        tokio::select! {
            arrived = self.arrivals.acquire_many(count) => arrived?.forget(),
            Some(ended) = self.tasks.join_next() => {
                ended.context("a session task failed")??;
                bail!("a session ended before the last step");
            }
        }
        Ok(())
    }
}

impl Client {
    /// Ends this session's part of a step, and waits for the next step.
    pub async fn next_step(&mut self) -> anyhow::Result<()> {
        self.turn = None;
        self.arrivals.add_permits(1);
        Ok(self.session.idle(self.step.changed()).await??)
    }

    /// Like [`Client::next_step`], but reconnects as soon as the connection closes, not only at the next ping.
    pub async fn next_step_connected(&mut self) -> anyhow::Result<()> {
        self.turn = None;
        self.arrivals.add_permits(1);
        loop {
            let ping_interval = self.session.ping_interval();
            tokio::select! {
                biased;
                changed = self.step.changed() => return Ok(changed?),
                read = timeout(ping_interval, self.session.connection.event()) => match read {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => self.session.reconnect().await?,
                    Err(_) => self.session.ping().await?,
                },
            }
        }
    }

    /// Waits until few other sessions work on the current step.
    pub async fn wait_for_turn(&mut self) -> anyhow::Result<()> {
        self.turn = Some(self.session.idle(Arc::clone(&self.turns).acquire_owned()).await??);
        Ok(())
    }
}
