//! The administrator: runs the real procedures of `quorate-tools` on the simulated servers.
//!
//! In: a command. Out: its result; time passes, and faults happen, while it runs.
//!
//! Invariants:
//! * every request takes time, and fails if its server is down.
//!
//! See also: `quorate promote` (`promotion`), `quorate recover` and restores (`recovery`).

mod promotion;
pub mod recovery;

use std::cell::RefCell;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorate_base::Millis;
use quorate_tools::environment::{Clock, Console};

use crate::queue::Micros;
use crate::world::{SimEvent, World};

/// Maximum time from a request to the fault that follows it.
const FAULT_DELAY_MAX: Micros = Micros::of_ms(25);

/// A fault that begins soon after the request with this number, among those that change something.
pub type PlannedFault = (u64, fn(&mut World));

/// One run of a command.
struct Administrator<'a> {
    world: RefCell<&'a mut World>,
    /// What the command has printed.
    output: RefCell<String>,
    /// The faults that have not begun, with the number of requests before each.
    faults: RefCell<Vec<PlannedFault>>,
}

impl<'a> Administrator<'a> {
    fn new(world: &'a mut World, faults: &[PlannedFault]) -> Administrator<'a> {
        Administrator {
            world: RefCell::new(world),
            output: RefCell::default(),
            faults: faults.to_vec().into(),
        }
    }

    /// Counts a request that changes something, and schedules the faults that follow it.
    fn on_request(&self) {
        let mut world = self.world.borrow_mut();
        self.faults.borrow_mut().retain_mut(|(before, fault)| {
            if *before > 0 {
                *before -= 1;
                return true;
            }
            let delay = Micros(world.rng.below(FAULT_DELAY_MAX.0));
            world.queue.after(delay, SimEvent::Script(*fault));
            false
        });
    }
}

impl Clock for Administrator<'_> {
    fn now(&self) -> Millis {
        Millis(self.world.borrow().queue.now().0 / 1_000)
    }

    async fn wait(&self, span: Millis) {
        self.world.borrow_mut().run_for_ms(span.0);
    }
}

impl Console for Administrator<'_> {
    fn print(&self, line: &str) -> anyhow::Result<()> {
        self.warn(line);
        Ok(())
    }

    fn warn(&self, line: &str) {
        self.world.borrow_mut().trace.line(|| format!("   ADMINISTRATOR {line}"));
        *self.output.borrow_mut() += &format!("{line}\n");
    }

    /// Confirms the server that the command has chosen.
    fn read_line(&self) -> std::io::Result<String> {
        let output = self.output.borrow();
        let before = output.rsplit_once(" becomes the only voter").or_else(|| output.rsplit_once(':'));
        let chosen = before.and_then(|(before, _)| before.rsplit(' ').next());
        Ok(chosen.expect("the command names a server").to_owned())
    }
}

/// Runs a procedure. It never waits, since its requests let the world run.
fn complete<T>(procedure: impl Future<Output = T>) -> T {
    match pin!(procedure).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the procedure waits for something outside of the world"),
    }
}
