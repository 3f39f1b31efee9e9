//! Runs a world until nothing changes any more, whether its spec can be applied or not.

use std::time::Duration;

use super::World;

/// Time without an action or a new pod after which no wait of the operator is left. The longest is for the first election.
const CALM_MS: i64 = 40_000;
/// The same after a plan that waits for nothing: the time in which every server reloads its files.
const RELOADED_MS: i64 = 8_000;
const LIMIT_MS: i64 = 900_000;

impl World {
    /// Reconciles until the operator has done all that it will do. The owner of an application restarts its pods when asked.
    pub(in crate::plan::tests) fn rest(&mut self) {
        let (start_ms, mut changed_ms, mut made) = (self.now_ms, self.now_ms, self.made);
        loop {
            let plan = self.pass();
            self.restart_application();
            let is_idle = plan.requeue_after > Duration::from_secs(1);
            if !plan.actions.is_empty() || made != self.made {
                (changed_ms, made) = (self.now_ms, self.made);
            } else if self.now_ms - changed_ms >= if is_idle { RELOADED_MS } else { CALM_MS } {
                return;
            }
            assert!(self.now_ms - start_ms < LIMIT_MS, "no rest: {plan:?}\n{}", self.trace);
            self.wait(&plan);
        }
    }

    /// Deletes the pods one at a time, as an upgrade of the nodes would.
    pub(in crate::plan::tests) fn restart_each_pod(&mut self) {
        for name in Vec::from_iter(self.pods.iter().map(|pod| pod.name.clone())) {
            self.kill(&name);
            (0..5).for_each(|_| self.second());
        }
        self.rest();
    }

    /// Returns whether every member serves.
    pub(in crate::plan::tests) fn is_whole(&self) -> bool {
        self.pods.iter().filter(|pod| pod.ready_since_ms.is_some()).count() == self.members.members.len()
    }
}
