//! Promotions of scripted standbys whose source is lost, without a socket, a runtime or real time.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorate_base::{Address, EnsembleConfig};

use super::network::{RequestError, SourceSession};
use super::*;
use quorate_api::server_info::ServerReply;

#[derive(Default)]
struct World {
    now: Cell<Millis>,
    /// The ids of the standbys that were forced, in order.
    forced: RefCell<Vec<i64>>,
    /// The role of every standby after that.
    role: Option<Role>,
}

struct Standby<'a> {
    world: &'a World,
    id: i64,
    last_zxid: i64,
}

/// A session that cannot exist.
enum NoSession {}

impl StandbyPort for Standby<'_> {
    fn host(&self) -> &str {
        "standby"
    }

    async fn report(&self) -> anyhow::Result<StandbyReport> {
        Ok(StandbyReport {
            is_complete: true,
            id: self.id,
            last_zxid: self.last_zxid,
            future_members: vec!["the same lines".to_owned()],
            future_voters: [1, 2, 3].into(),
            ..StandbyReport::default()
        })
    }

    async fn send(&self, step: &PromotionStep) -> anyhow::Result<()> {
        assert_eq!(*step, PromotionStep::Force);
        self.world.forced.borrow_mut().push(self.id);
        Ok(())
    }

    async fn check(&self, _: &PromotionStep) -> anyhow::Result<()> {
        Ok(())
    }

    async fn role(&self) -> Option<Role> {
        self.world.role
    }
}

impl<'a> Network for &'a World {
    type Port = Standby<'a>;
    type Session = NoSession;

    async fn query(&self, _: Vec<Address>) -> Vec<ServerReply> {
        Vec::new()
    }

    async fn connections(&self, _: &ServerReply) -> Option<String> {
        None
    }

    async fn check_promotion(&self, _: &Standby<'a>, _: &StandbyReport) -> anyhow::Result<()> {
        anyhow::bail!("the source is lost")
    }

    async fn write_promotion(&self, _: &Standby<'a>, _: &StandbyReport, _: &str) -> anyhow::Result<()> {
        anyhow::bail!("the source is lost")
    }

    async fn open(&self, _: &str, _: &StandbyReport) -> Result<NoSession, RequestError> {
        Err(RequestError::NoReply("the source is lost".to_owned()))
    }

    fn has_source_user(&self) -> bool {
        false
    }
}

impl SourceSession for NoSession {
    async fn membership(&self) -> Result<EnsembleConfig, RequestError> {
        match *self {}
    }

    async fn reconfigure(&self, _: &[String], _: i64) -> Result<(), RequestError> {
        match *self {}
    }

    async fn is_config_read_only(&self) -> bool {
        match *self {}
    }

    async fn may_write_config(&self) -> bool {
        match *self {}
    }

    async fn close(self) {}
}

impl Clock for World {
    fn now(&self) -> Millis {
        self.now.get()
    }

    async fn wait(&self, span: Millis) {
        self.now.set(self.now.get() + span);
    }
}

impl Console for World {
    fn print(&self, _: &str) -> anyhow::Result<()> {
        Ok(())
    }

    fn warn(&self, line: &str) {
        panic!("unexpected warning: {line}");
    }

    fn read_line(&self) -> std::io::Result<String> {
        panic!("a promotion needs no confirmation")
    }
}

/// Forces the standbys 1, 2 and 3, which have the txns up to these.
fn force(world: &World, last_zxids: [i64; 3]) -> anyhow::Result<()> {
    let ports: Vec<_> =
        (1..).zip(last_zxids).map(|(id, last_zxid)| Standby { world, id, last_zxid }).collect();
    let options = PromotionOptions { force: true, ..PromotionOptions::default() };
    let promotion = Promotion { options, ports: &ports, network: &world, clock: world, console: world };
    match pin!(promotion.run()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the procedure waits for something that the caller has not passed"),
    }
}

#[test]
fn standby_with_the_most_txns_is_forced_first_and_an_empty_one_never() {
    let world = World { role: Some(Role::Leader), ..World::default() };
    force(&world, [5, 0, 9]).unwrap();
    assert_eq!(*world.forced.borrow(), [3, 1]);
}

#[test]
fn wait_for_a_leader_times_out_on_the_callers_clock() {
    let world = World::default();
    let error = force(&world, [5, 5, 5]).unwrap_err().to_string();
    assert!(error.contains("no leader yet"), "{error}");
    assert_eq!(world.now(), WAIT + INTERVAL);
}
