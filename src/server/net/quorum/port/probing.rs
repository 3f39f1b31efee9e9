//! Checks the quorum port of a member that this server has left, or could not join. Once another member leads, no dial shows the fault.
//!
//! Invariants:
//! * a probe sends no packet, and causes no warning on its target.
//!
//! See also: which members are probed, and when their port counts as closed (`net::peer_monitor`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{QuorumSettings, QuorumTransport};
use crate::monitors::beat;
use crate::net::dial::{self, SaslTiming};
use quorate_base::{Member, ServerId};

const INTERVAL: Duration = Duration::from_secs(2);
/// Long enough for a lost SYN.
const TIMEOUT: Duration = Duration::from_secs(2);

impl QuorumTransport {
    /// Repeats the probes forever.
    pub async fn probe_ports(self: Arc<Self>) {
        loop {
            beat::next(INTERVAL).await;
            for peer in self.state.settings.presence.ports_to_probe() {
                self.probe(peer).await;
            }
        }
    }

    async fn probe(&self, peer: ServerId) {
        let QuorumSettings { resolver, tls, presence, .. } = &self.state.settings;
        let addresses = self.addresses_of(peer, Member::quorum);
        let stream = match dial::connect(resolver, &addresses, &[], TIMEOUT).await {
            Ok(stream) => stream,
            Err(error) => return presence.on_probe(peer, Err(error)),
        };
        presence.on_probe(peer, Ok(()));

        // The target would count a connection that ends before its handshakes as a failure.
        if let Ok(stream) =
            dial::secure(stream, tls, &addresses, (Instant::now(), TIMEOUT), SaslTiming::AtOnce).await
        {
            dial::close(stream).await;
        }
    }
}
