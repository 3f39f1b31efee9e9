//! Opens links to a leader, an observer master or a member of the followed ensemble.
//!
//! See also: a single connection (`net::dial`), when a learner gives up (`zab::follower::connecting`).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{LinkOrigin, PortState, QuorumSettings, QuorumTransport, open};
use crate::config::ObserverMaster;
use crate::net::dial::{self, SaslTiming};
use crate::net::lock;
use crate::net::peer_monitor::{PeerMonitor, PeerPort};
use crate::net::stream::AnyStream;
use crate::net::tls::PortTls;
use quorate_base::{Address, Member, ServerId};
use quorate_core::replica::event::Event;
use quorate_zab::{DialPhase, Input};

/// Maximum number of attempts to connect to one leader, and the pause between them.
const DIAL_TRIES: u32 = 5;
const DIAL_PAUSE: Duration = Duration::from_millis(100);
/// Timeout for a connection to one observer master, since there are others. Long enough for a lost SYN.
const MASTER_CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// Time after which the event loop is told that an attempt waits for TCP. Most attempts end sooner, and cost it nothing.
const REPORT_DELAY: Duration = Duration::from_millis(20);

impl QuorumTransport {
    /// Connects to a server, and reports `Input::LinkUp` or `Input::DialFailed`.
    pub fn dial(&self, peer: ServerId) {
        let QuorumSettings { connect_limit, source, tls, presence, .. } = &self.state.settings;

        // The source has several quorum ports, of which only the leader's has to listen. So each gets one attempt,
        // while this server's own leader gets several.
        let of_source =
            source.as_ref().and_then(|source| Some((source.members.members.get(&peer)?, &source.tls)));
        self.spawn_dial(match of_source {
            Some((member, tls)) => self.single_attempt(peer, member.quorum(), tls),
            None => Dial {
                peer,
                addresses: self.addresses_of(peer, Member::quorum),
                attempts: DIAL_TRIES,
                limit: *connect_limit,
                tls: Arc::clone(tls),
                presence: Some(Arc::clone(presence)),
            },
        });
    }

    /// Connects to a server's observer master port. The outcome is reported as by `dial`.
    pub fn dial_master(&self, peer: ServerId) {
        let Some(ObserverMaster { port, .. }) = self.state.settings.observer_master else { return };
        let addresses = self.addresses_of(peer, |member| member.at_port(port));
        self.spawn_dial(self.single_attempt(peer, addresses, &self.state.settings.tls));
    }

    pub(super) fn addresses_of(
        &self,
        peer: ServerId,
        port: impl Fn(&Member) -> Vec<Address>,
    ) -> Vec<Address> {
        self.members
            .borrow()
            .iter()
            .find_map(|ensemble| ensemble.members.get(&peer))
            .map(port)
            .unwrap_or_default()
    }

    /// Returns one attempt at a port that may be closed on a healthy server, and for which there are alternatives.
    fn single_attempt(&self, peer: ServerId, addresses: Vec<Address>, tls: &Arc<PortTls>) -> Dial {
        let limit = self.state.settings.connect_limit.min(MASTER_CONNECT_LIMIT);
        Dial { peer, addresses, attempts: 1, limit, tls: Arc::clone(tls), presence: None }
    }

    fn spawn_dial(&self, dial: Dial) {
        let state = Arc::clone(&self.state);
        let number = *lock(&state.dial_counts).entry(dial.peer).and_modify(|count| *count += 1).or_insert(1);
        self.state.settings.tasks.spawn(async move {
            let reporter = Reporter { peer: dial.peer, number, state: &state };
            state.stop.run_until_cancelled(dial_server(dial, reporter)).await;
        });
    }
}

/// Attempts to connect to a peer.
struct Dial {
    peer: ServerId,
    addresses: Vec<Address>,
    attempts: u32,
    /// Timeout for all attempts.
    limit: Duration,
    tls: Arc<PortTls>,
    /// Records the outcome of each attempt; `None` if a failure does not mean that the peer is unreachable.
    presence: Option<Arc<PeerMonitor>>,
}

/// Tells the event loop how a dial is going, until the same peer is dialed again. An abandoned dial may last for `initLimit`,
/// and its end would be taken for that of the current one.
#[derive(Clone, Copy)]
struct Reporter<'a> {
    peer: ServerId,
    number: u64,
    state: &'a Arc<PortState>,
}

impl Reporter<'_> {
    async fn report(self, input: Input) {
        let is_latest = lock(&self.state.dial_counts).get(&self.peer) == Some(&self.number);
        if is_latest {
            drop(self.state.inbox.send(Event::Zab(input)).await);
        }
    }
}

/// Connects to a peer, and opens a link.
async fn dial_server(dial: Dial, reporter: Reporter<'_>) {
    let state = reporter.state;
    let Dial { peer, addresses, attempts, limit, tls, presence } = dial;
    let deadline = Instant::now() + limit;
    presence.iter().for_each(|presence| presence.on_dialing(peer));
    for attempt in 1..=attempts {
        let remaining = deadline.saturating_duration_since(Instant::now());
        match connect(&addresses, &tls, remaining, reporter).await {
            Ok(stream) => {
                if let Some(presence) = presence {
                    presence.on_reachable(peer, PeerPort::Quorum);
                }
                open(stream, BytesMut::new(), LinkOrigin::Dialed(peer), None, Arc::clone(state)).await;
                return;
            }
            Err(error) => match &presence {
                Some(presence) => presence.on_unreachable(peer, PeerPort::Quorum, error),
                None => {
                    debug!(peer = %peer, %error, "cannot connect to this port");
                    if state.is_of_source(peer) {
                        lock(&state.source_errors).insert(peer, error);
                    }
                }
            },
        }

        // Give up early if the pause would use up the remaining time.
        if Instant::now() + DIAL_PAUSE >= deadline {
            break;
        }
        if attempt < attempts {
            sleep(DIAL_PAUSE).await;
        }
    }

    reporter.report(Input::DialFailed(peer)).await;
}

/// Makes one attempt to connect. Reports its wait for TCP, which the protocol limits apart from DNS, TLS and SASL.
async fn connect(
    addresses: &[Address],
    tls: &PortTls,
    limit: Duration,
    reporter: Reporter<'_>,
) -> Result<AnyStream, String> {
    let (started, resolved) = (Instant::now(), CancellationToken::new());
    let Reporter { peer, state, .. } = reporter;
    let report = |phase| reporter.report(Input::Dialing(peer, phase));
    let mut connecting =
        pin!(dial::connect_reporting(&state.settings.resolver, (addresses, &[]), limit, &resolved));
    let awaits_tcp = async {
        resolved.cancelled().await;
        sleep(REPORT_DELAY).await;
    };

    let stream = tokio::select! {
        biased;
        stream = &mut connecting => stream,
        () = awaits_tcp => {
            report(DialPhase::AwaitingTcp).await;
            let stream = connecting.await;
            report(DialPhase::TcpFinished).await;
            stream
        }
    };
    dial::secure(stream?, tls, addresses, (started, limit), SaslTiming::AtOnce).await
}
