//! Changes of the spec that a new object or pod template alone does not apply.
//!
//! Invariants:
//! * a changed ensemble ends up like a new one with the same spec, or its status names the field (`plan::tests::changes`);
//! * while a change is refused, the last accepted value stays in force, and all other steps go on;
//! * an upgrade of the operator alone closes no port and restarts no voter.
//!
//! See also: refused versions (`restarts::version`), the conditions (`status::changes`).

pub mod domain;
pub(super) mod effective;
pub(super) mod follow_ups;
pub mod inherited;
pub mod issuer;
pub mod plain_port;
pub(super) mod settings;
