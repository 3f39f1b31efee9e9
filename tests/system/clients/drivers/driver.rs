//! The driver of zookeeper-client. `Driver` in driver.py describes the protocol.

#[allow(dead_code)]
#[path = "../main.rs"]
mod hello;

use std::io::stdin;
use std::sync::mpsc::{Receiver, Sender, channel};

use zookeeper_client::{
    Acls, Client, CreateMode, Error, EventType, LockOptions, LockPrefix, OneshotWatcher, OwnedLockClient,
};

struct Driver {
    client: Client,
    sender: Sender<String>,
    events: Receiver<String>,
    /// The lock that is held. Dropping it deletes its node.
    lock: (Sender<OwnedLockClient>, Receiver<OwnedLockClient>),
}

#[tokio::main]
async fn main() {
    let (sender, events) = channel();
    let driver =
        Driver { client: hello::connect().await.expect("a session"), sender, events, lock: channel() };
    for line in stdin().lines().map_while(Result::ok) {
        let (op, path) = line.split_once(' ').expect("a command and a path");
        println!("{}", driver.execute(op, path).await.unwrap_or_else(|error| format!("error {error}")));
    }

    // The library closes the session in the background, once its last client is dropped.
    let mut state = driver.client.state_watcher();
    drop(driver);
    while !state.peek_state().is_terminated() {
        state.changed().await;
    }
}

impl Driver {
    async fn execute(&self, op: &str, path: &str) -> Result<String, Error> {
        let client = &self.client;
        let options = |mode: CreateMode| mode.with_acls(Acls::anyone_all());
        match op {
            "session" => {
                return client.check_stat(path).await.map(|_| format!("{:x}", client.session_id().0));
            }
            "event" => return Ok(self.events.recv().expect("the driver has a sender")),
            "create" => drop(client.create(path, b"", &options(CreateMode::Persistent)).await?),
            "ephemeral" => drop(client.create(path, b"", &options(CreateMode::Ephemeral)).await?),
            "set" => drop(client.set_data(path, b"x", None).await?),
            "delete" => client.delete(path, None).await?,
            "watch" | "subscribe" => self.forward(client.get_and_watch_data(path).await?.2),
            "watch-children" => self.forward(client.list_and_watch_children(path).await?.1),
            "pipeline" => {
                // A call sends its request at once, and not when its future is first polled.
                let send = |_| (client.set_data(path, b"x", None), client.get_data(path));
                for (set, get) in Vec::from_iter((0..50).map(send)) {
                    set.await?;
                    get.await?;
                }
            }
            "lock" => self.acquire(path.to_owned()),
            "unlock" => drop(self.lock.1.recv()),
            _ => panic!("no command {op}"),
        }
        Ok("ok".to_owned())
    }

    fn forward(&self, watcher: OneshotWatcher) {
        let sender = self.sender.clone();
        tokio::spawn(async move {
            let event = watcher.changed().await;
            let name = match event.event_type {
                EventType::NodeDataChanged => "changed",
                EventType::NodeDeleted => "deleted",
                EventType::NodeChildrenChanged => "children",
                _ => "error",
            };
            sender.send(format!("{name} {}", event.path))
        });
    }

    fn acquire(&self, path: String) {
        let (client, sender, lock) = (self.client.clone(), self.sender.clone(), self.lock.0.clone());
        tokio::spawn(async move {
            let prefix = LockPrefix::new_curator(&path, "lock-").expect("a valid path");
            let event = match client.lock(prefix, b"", LockOptions::new(Acls::anyone_all())).await {
                Ok(guard) => {
                    lock.send(guard.into_owned()).expect("the driver has a receiver");
                    format!("locked {path}")
                }
                Err(error) => format!("error {error}"),
            };
            sender.send(event)
        });
    }
}
