//! For each recipe, clients that use it at the same time and check its promises.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use quorate::recipes::*;
use tokio::task::JoinSet;

use super::{new_path, until_no_node_is_left};
use crate::testkit::wait::soon;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Recipe {
    Lock,
    ReadWriteLock,
    Semaphore,
    Election,
    Barrier,
    DoubleBarrier,
    Queue,
    Group,
    Config,
}

pub const RECIPES: [Recipe; 9] = {
    use Recipe::*;
    [Lock, ReadWriteLock, Semaphore, Election, Barrier, DoubleBarrier, Queue, Group, Config]
};
const PERMITS: usize = 2;
/// Number of clients that do what costs each of the others a request: watch a group, or write a value.
const FEW: usize = 2;

/// What the clients of one run share.
struct Run {
    recipe: Recipe,
    path: String,
    clients: usize,
    /// Where the clients meet without the ensemble.
    meeting: tokio::sync::Barrier,
    /// The holders of a lock, of which an exclusive one counts as all; or the arrivals at a barrier.
    count: AtomicUsize,
    last_token: AtomicI64,
    confirmed: Mutex<BTreeSet<Vec<u8>>>,
}

/// Runs a client for each session.
pub async fn run(recipe: Recipe, sessions: &[Session], rounds: usize) {
    let (path, clients) = (new_path(), sessions.len());
    let (meeting, (count, last_token, confirmed)) = (tokio::sync::Barrier::new(clients), Default::default());
    let run = Arc::new(Run { recipe, path, clients, meeting, count, last_token, confirmed });

    let mut tasks = JoinSet::new();
    for (client, session) in sessions.iter().cloned().enumerate() {
        let run = Arc::clone(&run);
        tasks.spawn(async move {
            run.client(client, &session, rounds).await.unwrap_or_else(|error| panic!("{recipe:?}: {error}"));
        });
    }
    soon(tasks.join_all()).await;
    join_all(sessions.iter().map(until_no_node_is_left)).await;

    if recipe == Recipe::Queue {
        assert_eq!(run.confirmed.lock().unwrap().len(), clients * rounds);
        assert_eq!(Queue::new(&sessions[0], &run.path).count().await.unwrap(), 0);
    }
}

impl Run {
    async fn client(&self, client: usize, session: &Session, rounds: usize) -> Result<()> {
        let path = &self.path;
        let mut team = DoubleBarrier::new(session, path, NonZeroUsize::new(self.clients).unwrap());
        for round in 0..rounds {
            match self.recipe {
                Recipe::Lock => self.hold_alone(session, Lock::new(session, path).acquire().await?).await?,
                Recipe::Election => {
                    self.hold_alone(session, Election::new(session, path).lead("").await?).await?
                }
                Recipe::ReadWriteLock if (client + round).is_multiple_of(3) => {
                    self.hold_alone(session, Lock::write(session, path).acquire().await?).await?;
                }
                Recipe::ReadWriteLock => {
                    self.hold(session, Lock::read(session, path).acquire().await?, 1, self.clients).await?
                }
                Recipe::Semaphore => {
                    let permit =
                        Lock::semaphore(session, path, NonZeroUsize::new(PERMITS).unwrap()).acquire().await?;
                    self.hold(session, permit, 1, PERMITS).await?;
                }
                Recipe::Barrier => self.pass_barrier(client, session, round).await?,
                Recipe::DoubleBarrier => {
                    self.count.fetch_add(1, SeqCst);
                    team.enter().await?;
                    assert!(
                        self.count.fetch_add(1, SeqCst) >= (2 * round + 1) * self.clients,
                        "entered too early"
                    );
                    team.leave().await?;
                    assert!(self.count.load(SeqCst) >= (2 * round + 2) * self.clients, "left too early");
                }
                Recipe::Queue => self.push_and_take(client, session, round).await?,
                Recipe::Group => self.join_and_leave(client, session).await?,
                Recipe::Config => self.count_up(client, session, round).await?,
            }
        }
        Ok(())
    }

    async fn hold_alone(&self, session: &Session, guard: Guard) -> Result<()> {
        assert!(self.last_token.swap(guard.token(), SeqCst) < guard.token(), "the tokens do not grow");
        self.hold(session, guard, self.clients, self.clients).await
    }

    /// Counts as `weight` holders for the time of a request.
    async fn hold(&self, session: &Session, guard: Guard, weight: usize, limit: usize) -> Result<()> {
        assert!(
            self.count.fetch_add(weight, SeqCst) + weight <= limit,
            "{:?} has too many holders",
            self.recipe
        );
        drop(session.client().sync("/").await);
        self.count.fetch_sub(weight, SeqCst);
        guard.release().await
    }

    async fn pass_barrier(&self, client: usize, session: &Session, round: usize) -> Result<()> {
        let (barrier, is_keeper) = (Barrier::new(session, &self.path), client == round % self.clients);
        if is_keeper {
            barrier.close().await?;
        }
        self.meeting.wait().await;

        if is_keeper {
            assert!(barrier.is_closed().await?);
            self.count.store(round + 1, SeqCst);
            barrier.open().await?;
        } else {
            barrier.wait().await?;
            assert_eq!(self.count.load(SeqCst), round + 1, "passed a closed barrier");
        }
        self.meeting.wait().await;
        Ok(())
    }

    async fn push_and_take(&self, client: usize, session: &Session, round: usize) -> Result<()> {
        let queue = Queue::new(session, &self.path);
        queue.push(format!("{client} {round}").as_bytes()).await?;
        if client < FEW {
            drop(queue.take().await?);
        }

        let delivery = queue.take().await?;
        let data = delivery.data().to_vec();
        delivery.confirm().await?;
        assert!(self.confirmed.lock().unwrap().insert(data), "an element was confirmed twice");
        Ok(())
    }

    async fn join_and_leave(&self, client: usize, session: &Session) -> Result<()> {
        let group = Group::new(session, &self.path);
        let (mut changes, mut members) = (group.changes(), BTreeSet::new());
        let name = client.to_string();
        let mut member = Some(group.join(&name, name.as_bytes()).await?);

        for size in [self.clients, 0] {
            while client < FEW && members.len() != size {
                match changes.next().await.unwrap()? {
                    GroupChange::Joined { name, data } => {
                        assert!(name.as_bytes() == data && members.insert(name))
                    }
                    GroupChange::Left { name } => assert!(members.remove(&name)),
                }
            }
            self.meeting.wait().await;
            if let Some(member) = member.take() {
                member.release().await?;
            }
        }
        Ok(())
    }

    async fn count_up(&self, client: usize, session: &Session, round: usize) -> Result<()> {
        let config = Config::<usize>::json(session, &self.path);
        let mut is_done = client >= FEW;
        while !is_done {
            let (version, value) =
                config.get().await?.map_or((None, 0), |found| (Some(found.version), found.value));
            is_done = config.compare_and_set(version, &(value + 1)).await?;
        }

        let (mut changes, sum) = (config.changes(), FEW * (round + 1));
        while changes.next().await.unwrap()?.is_none_or(|found| found.value < sum) {}
        self.meeting.wait().await;
        assert_eq!(config.get().await?.unwrap().value, sum, "a write took effect twice");
        self.meeting.wait().await;
        Ok(())
    }
}
