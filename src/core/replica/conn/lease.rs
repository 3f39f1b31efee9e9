//! A connection's side of the lease: it reports traffic, and checks the lease before it answers.
//!
//! Invariants:
//! * once the lease has ended for a connection, nothing more is sent on it.
//!
//! See also: renewing the lease (`replica::sessions::lease`).

use tracing::warn;

use super::{ConnectionCore, ConnectionPhase};
use crate::proto::reply_bytes::ReplyBytes;
use crate::replica::event::{CloseMode, Event};
use quorate_base::Millis;

impl ConnectionCore {
    /// Returns whether the client may be answered. If not, closes the connection and drops its unsent output. A caller
    /// that may have waited since it passed the time calls this between `take_bytes` and the write.
    #[inline]
    pub fn check_lease(&mut self, now: Millis) -> bool {
        let is_valid = self.lease.as_ref().is_none_or(|session| self.service.lease.allows(now, session));
        if !is_valid {
            self.on_lease_lapsed(now);
        }
        is_valid
    }

    #[cold]
    fn on_lease_lapsed(&mut self, now: Millis) {
        if self.closing().is_none() {
            self.service.meters.closed_by_lease.add(1);
            if let Some(suppressed) = self.service.rejections.record(now) {
                let reason = match self.service.lease.has_lapsed(now) {
                    true => "this server cannot confirm that its tree is current",
                    false => "the leader has not confirmed the session within its timeout",
                };
                warn!(conn = %self.id, reason, suppressed, "closing client connection: lease lapsed");
            }
        }

        // Replies that are encoded but not sent are dropped, too: they may be stale by the time they arrive.
        self.output = ReplyBytes::default();
        self.state = ConnectionPhase::Closed(CloseMode::Immediate);
    }

    /// Returns when the connection must close unless a renewal covers its traffic. An idle client needs no timer: its
    /// session expires as usual.
    pub(super) fn lease_deadline(&self) -> Option<Millis> {
        let session = self.lease.as_ref().filter(|session| session.covered() < self.last_traffic)?;
        self.service.lease.session_limit(session)
    }

    /// Returns when activity since the last report must be reported to the event loop.
    pub(super) fn touch_due(&self) -> Millis {
        let every = self.service.settings.touch_every;
        self.touch_reported_at + self.granted().map_or(every, |granted| granted.touch_every(every))
    }

    /// Reports the first activity after an idle interval at once, and later activity at the end of the interval.
    #[inline]
    pub(super) fn touch(&mut self, now: Millis) {
        (self.last_traffic, self.has_unreported_touch) = (now, true);
        if now >= self.touch_due() {
            self.report_touch(now);
        }
    }

    pub(super) fn report_touch(&mut self, now: Millis) {
        if std::mem::take(&mut self.has_unreported_touch) {
            self.touch_reported_at = now;
            self.events.push(Event::SessionTouched(self.id, self.last_traffic));
        }
    }
}
