//! What a procedure needs from its caller: a console and a clock.

use std::io;

use quorate_base::Millis;

/// The administrator's side of a procedure.
pub trait Console {
    /// Reports progress or a result. An error ends the procedure, since the administrator could not follow it.
    fn print(&self, line: &str) -> anyhow::Result<()>;

    /// Reports a problem that does not end the procedure.
    fn warn(&self, line: &str);

    /// Reads a confirmation.
    fn read_line(&self) -> io::Result<String>;
}

/// A monotonic clock.
pub trait Clock {
    fn now(&self) -> Millis;

    async fn wait(&self, span: Millis);
}
