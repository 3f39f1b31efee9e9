//! The rules between an ensemble and its guests, for the sessions of a guest's clients.
//!
//! Invariants:
//! * a guest ends, extends and uses only sessions that its clients opened or resumed there, or that it has claimed;
//! * a session of a guest's client has a timeout within the limits that the ensemble had when the guest joined;
//! * a guest serves no client that a member would refuse for a missing credential.
//!
//! See also: the ranges of session ids (`session::ids`), synchronizing guests (`zab`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::proto::Op;
use crate::replica::machine::in_ms;
use crate::replica::roles::learn::moved_write;
use crate::replica::settings::Settings;
use crate::session::TimeoutLimits;
use crate::session::ids::SessionIds;
use crate::tree::Schemes;
use crate::tree::acl::SchemeState;
use quorate_base::wire::{DecodeError, Reader, Writer};
use quorate_base::{DigestAlgorithm, LinkId, Millis, SessionId};
use quorate_zab::effects::ServerState;
use quorate_zab::packet::{Claim, Packet, QuorateExtension};
use quorate_zab::{GUEST_SCHEMES, Standing};

/// This server's side of the rules for guests. A member tracks the sessions of its guests; a guest keeps its ensemble's
/// policy.
#[derive(Debug, Default)]
pub(crate) struct Guests {
    /// The first session id of each guest's range, and the limits of timeouts that the guest was given with it. A reload
    /// may have changed those of this server since.
    ranges: BTreeMap<LinkId, (SessionId, TimeoutLimits)>,
    /// The guest to which a client has moved with a session that was opened elsewhere.
    resumed: BTreeMap<SessionId, LinkId>,
    /// The client policy of this guest's ensemble; `None` on other servers, or before the guest has joined.
    policy: Option<ClientPolicy>,
}

impl Guests {
    /// Records the sessions that a packet gives to a guest. LEADERINFO gets the guest's range of session ids, and the
    /// policy for its clients.
    pub fn on_sent(&mut self, link: LinkId, packet: &mut Packet, ids: &mut SessionIds, settings: &Settings) {
        match packet {
            Packet::LeaderInfo { mark: Some(mark), .. } => {
                let Some(first) = &mut mark.sessions else { return };
                *first = ids.next_range();
                self.ranges.insert(link, (*first, settings.timeouts));
                mark.client_policy = Some(ClientPolicy::of(settings).encode());
            }
            Packet::Revalidated { session, valid: true, .. } | Packet::Claimed(session, Some(_), _)
                if self.ranges.contains_key(&link) =>
            {
                self.resumed.insert(*session, link);
            }
            _ => {}
        }
    }

    /// Removes foreign sessions from a guest's packet, and limits the timeouts in it. A request that is not allowed is
    /// replaced by one that the leader rejects, since the guest waits for its txn. Packets of other servers do not
    /// change.
    pub fn restrict(&self, link: LinkId, packet: &mut Packet) {
        let Some((range, timeouts)) = self.ranges.get(&link) else { return };

        let is_in_range = |session: SessionId| {
            session.0.checked_sub(range.0).is_some_and(|offset| (0..SessionId::GUEST_RANGE).contains(&offset))
        };

        // A guest may use the sessions that it opened from its range, and those that clients have resumed there.
        let is_own = |session: SessionId| is_in_range(session) || self.resumed.get(&session) == Some(&link);
        let limited = |timeout_ms: i32| in_ms(timeouts.negotiate(timeout_ms));

        // Without these checks a guest could open a session with any id, or use the sessions of other servers.
        match packet {
            Packet::Request(request) if request.op == Op::Sync.as_wire() => {}
            Packet::Request(request) if request.op == Op::CreateSession.as_wire() => {
                match Reader::new(request.body.clone()).i32("timeOut") {
                    Ok(timeout_ms) if is_in_range(request.session) => {
                        request.body = Bytes::copy_from_slice(&limited(timeout_ms).to_be_bytes());
                    }
                    Ok(_) | Err(_) => moved_write(request),
                }
            }
            Packet::Request(request) if !is_own(request.session) => moved_write(request),
            Packet::Revalidate { timeout_ms, .. } | Packet::Claim(_, Claim::Resume { timeout_ms, .. }) => {
                *timeout_ms = limited(*timeout_ms)
            }
            Packet::Pong { touched, .. } => {
                touched.retain(|(session, _)| is_own(*session));
                touched.iter_mut().for_each(|(_, timeout_ms)| *timeout_ms = limited(*timeout_ms));
            }
            _ => {}
        }
    }

    /// Removes a closed session.
    pub fn on_session_closed(&mut self, session: SessionId) {
        self.resumed.remove(&session);
    }

    /// Removes the sessions of a guest whose link has closed.
    pub fn on_link_closed(&mut self, link: LinkId) {
        if self.ranges.remove(&link).is_some() {
            self.resumed.retain(|_, owner| *owner != link);
        }
    }

    /// Applies the policy that a member has sent, if this server is a guest. ZooKeeper sends none.
    pub fn adopt_policy(
        &mut self,
        mark: Option<&QuorateExtension>,
        settings: &Settings,
    ) -> Result<(), DecodeError> {
        let policy = mark
            .and_then(|mark| mark.client_policy.as_ref())
            .filter(|_| settings.zab.standing == Standing::Guest);
        self.policy =
            policy.map(|policy| ClientPolicy::decode(policy, &settings.clients.schemes)).transpose()?;
        Ok(())
    }

    pub fn policy(&self) -> Option<&ClientPolicy> {
        self.policy.as_ref()
    }

    /// Returns the range of session timeouts for this server's clients.
    pub fn timeout_limits(&self, settings: &Settings) -> TimeoutLimits {
        self.policy.as_ref().map_or(settings.timeouts, |policy| policy.timeouts)
    }

    /// Returns the schemes that replace the settings for this server's clients, or `None` unless it is a guest.
    pub fn ensemble_schemes(&self) -> Option<Arc<Schemes>> {
        self.policy.as_ref().map(|policy| Arc::clone(&policy.schemes))
    }

    /// Returns the status for clients. A guest that cannot check their credentials never serves, so the ensemble
    /// continues to serve them.
    pub fn client_status(&self, status: ServerState) -> ServerState {
        match (status, &self.policy) {
            (ServerState::Observing(source, _), Some(policy)) if !policy.is_enforceable() => {
                ServerState::Joining(source)
            }
            _ => status,
        }
    }
}

/// The requirements of an ensemble for its clients. A guest's own settings may add to them, but not relax them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientPolicy {
    timeouts: TimeoutLimits,
    /// Enabled authentication schemes, and which of them are mandatory.
    schemes: Arc<Schemes>,
}

impl ClientPolicy {
    /// Returns the policy of a member with these settings.
    fn of(settings: &Settings) -> ClientPolicy {
        ClientPolicy { timeouts: settings.timeouts, schemes: Arc::new(settings.clients.schemes.clone()) }
    }

    fn encode(&self) -> Bytes {
        let ClientPolicy { timeouts, schemes } = self;
        let mut writer = Writer::new();
        writer.i32(in_ms(timeouts.min)).i32(in_ms(timeouts.max));
        writer.bool(schemes.digest == SchemeState::Enabled).count(schemes.required.len());
        for scheme in &schemes.required {
            writer.string(scheme);
        }
        writer.string(schemes.digest_algorithm.name());
        writer.finish()
    }

    /// Decodes a member's policy, and adds the requirements of the guest's own settings.
    fn decode(policy: &Bytes, settings: &Schemes) -> Result<ClientPolicy, DecodeError> {
        let mut reader = Reader::new(policy.clone());
        let mut limit = || reader.i32("session timeout").map(|ms| Millis(u64::try_from(ms).unwrap_or(0)));
        let timeouts = TimeoutLimits { min: limit()?, max: limit()? };

        // The ensemble can switch `digest` off for a guest, but not on.
        let digest = if reader.bool("digest")? { settings.digest } else { SchemeState::Disabled };

        // A client needs only one of the required schemes, so joining the two lists would relax the ensemble's. The
        // guest's own list applies only if the ensemble has none.
        let count = reader.count("required schemes", 4)?.unwrap_or(0);
        let required = (0..count).map(|_| Ok(reader.string("scheme")?.unwrap_or_default()));
        let mut required = required.collect::<Result<Vec<_>, DecodeError>>()?;
        if required.is_empty() {
            required.clone_from(&settings.required);
        }

        let algorithm = reader.string("digest algorithm")?.and_then(|name| DigestAlgorithm::parse(&name));
        let (digest, digest_algorithm) = match algorithm {
            Some(algorithm) => (digest, algorithm),
            // A newer member has an unknown algorithm, so this guest cannot check users.
            None => (SchemeState::Disabled, settings.digest_algorithm),
        };

        Ok(ClientPolicy {
            timeouts,
            schemes: Arc::new(Schemes { digest, digest_algorithm, required, ..settings.clone() }),
        })
    }

    /// Returns whether a guest can check the credentials that are required.
    fn is_enforceable(&self) -> bool {
        let Schemes { digest, required, .. } = &*self.schemes;
        let is_checked = |scheme: &String| {
            GUEST_SCHEMES.contains(&scheme.as_str())
                && (scheme != "digest" || *digest == SchemeState::Enabled)
        };
        required.is_empty() || required.iter().any(is_checked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Zxid;
    use quorate_zab::packet::ForwardedRequest;

    const LIMITS: TimeoutLimits = TimeoutLimits { min: Millis(4_000), max: Millis(40_000) };
    const GUEST: LinkId = LinkId(1);
    const RANGE_START: SessionId = SessionId(7 << 56 | 1 << 30);

    /// The sessions of one guest, to which a client has moved with session 9.
    fn sessions() -> Guests {
        let ranges = BTreeMap::from([(GUEST, (RANGE_START, LIMITS))]);
        Guests { ranges, resumed: BTreeMap::from([(SessionId(9), GUEST)]), policy: None }
    }

    fn restricted(link: LinkId, mut packet: Packet) -> Packet {
        sessions().restrict(link, &mut packet);
        packet
    }

    #[test]
    fn guest_extends_only_its_own_sessions_and_only_within_the_limits() {
        let pong =
            |touched: &[(SessionId, i32)]| Packet::Pong { zxid: Zxid::ZERO, touched: touched.to_vec() };
        let own = SessionId(RANGE_START.0 + SessionId::GUEST_RANGE - 1);
        let touched = pong(&[(own, i32::MAX), (SessionId(8), 5_000), (SessionId(9), 5_000)]);
        assert_eq!(restricted(GUEST, touched.clone()), pong(&[(own, 40_000), (SessionId(9), 5_000)]));
        assert_eq!(restricted(LinkId(2), touched.clone()), touched, "a member may");
        let revalidate = |timeout_ms| Packet::Revalidate { session: SessionId(8), timeout_ms };
        assert_eq!(restricted(GUEST, revalidate(i32::MAX)), revalidate(40_000));
    }

    #[test]
    fn guest_decodes_the_policy_of_a_member() {
        let own = Schemes { super_digest: Some(Arc::new("super:x".to_owned())), ..Schemes::default() };
        let schemes = Schemes {
            digest_algorithm: DigestAlgorithm::Sha3Bits256,
            required: ["sasl", "digest"].map(str::to_owned).into(),
            ..own.clone()
        };
        let sent = ClientPolicy { timeouts: LIMITS, schemes: Arc::new(schemes) };
        let received = ClientPolicy::decode(&sent.encode(), &own).expect("a valid policy");
        assert_eq!(received, sent);
        assert!(received.is_enforceable());
        let without_digest = Schemes { digest: SchemeState::Disabled, ..Schemes::clone(&sent.schemes) };
        let sent = ClientPolicy { schemes: Arc::new(without_digest), ..sent };
        assert!(!ClientPolicy::decode(&sent.encode(), &own).expect("a valid policy").is_enforceable());
        let lax = ClientPolicy { timeouts: LIMITS, schemes: Arc::default() };
        let strict = Schemes { required: vec!["digest".to_owned()], ..own.clone() };
        let received = ClientPolicy::decode(&lax.encode(), &strict).expect("a valid policy");
        assert_eq!(*received.schemes, strict, "its own settings may demand more");
        assert!(ClientPolicy::decode(&Bytes::from_static(b"cut"), &own).is_err());
    }

    #[test]
    fn guest_opens_sessions_in_its_range_only() {
        let create = |session: SessionId, timeout_ms: i32| {
            let (op, body) = (Op::CreateSession.as_wire(), Bytes::copy_from_slice(&timeout_ms.to_be_bytes()));
            Packet::Request(ForwardedRequest { session, cxid: 0, op, body, identities: Default::default() })
        };
        assert_eq!(restricted(GUEST, create(RANGE_START, i32::MAX)), create(RANGE_START, 40_000));
        for foreign in
            [SessionId(9), SessionId(RANGE_START.0 - 1), SessionId(RANGE_START.0 + SessionId::GUEST_RANGE)]
        {
            let Packet::Request(request) = restricted(GUEST, create(foreign, 5_000)) else {
                panic!("a request")
            };
            assert_eq!(request.op, Op::SetData.as_wire(), "{foreign} is refused by the leader");
        }
    }
}
