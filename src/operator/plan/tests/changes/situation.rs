//! The situations in which each field is changed.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fields::Field;
use crate::plan::tests::world::World;

/// The state of the ensemble in which a field changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Situation {
    ThreeVoters,
    OneVoter,
    Standbys,
    Application,
    Hibernation,
    BeforeFirstLeader,
}

impl Situation {
    pub(super) const ALL: [Situation; 6] = [
        Situation::ThreeVoters,
        Situation::OneVoter,
        Situation::Standbys,
        Situation::Application,
        Situation::Hibernation,
        Situation::BeforeFirstLeader,
    ];

    fn spec(self) -> &'static str {
        match self {
            Situation::ThreeVoters | Situation::Hibernation | Situation::BeforeFirstLeader => "{}",
            Situation::OneVoter => "{replicas: 1}",
            Situation::Standbys => "{bootstrap: {follow: {servers: ['zk:2888']}}}",
            Situation::Application => "{deployment: {mode: Sidecar, statefulSet: app}}",
        }
    }

    /// Returns an ensemble that was created with a value, and is in this situation.
    pub(super) fn begin(self, field: &Field, value: &Value) -> World {
        let mut world = World::with_secrets();
        world.domain.take_if(|_| self == Situation::BeforeFirstLeader);
        world.spec(self.spec());
        world.spec(&json!(field.with).to_string());
        world.set(field.place(), value);
        world.rest();
        if self == Situation::Hibernation {
            world.spec("{replicas: 0}");
            world.rest();
        }
        world
    }

    /// Lets the ensemble serve again, if this situation kept it from that.
    pub(super) fn end(self, world: &mut World) {
        match self {
            Situation::Hibernation => world.spec("{replicas: 3}"),
            Situation::BeforeFirstLeader => world.domain = World::new().domain,
            Situation::ThreeVoters | Situation::OneVoter | Situation::Standbys | Situation::Application => {
                return;
            }
        }
        world.rest();
    }
}
