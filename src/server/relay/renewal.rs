//! Tries a renewed bundle at every member, and keeps the previous one in use until the renewed one works.
//!
//! Invariants:
//! * a bundle for another ensemble replaces the previous one at once, since writes must no longer reach the old ensemble;
//! * a bundle that was dropped is never used again, so a withdrawn authority stays withdrawn.
//!
//! See also: the rules of the trial (`quorate_relay::Trial`), the login on open links (`link_login`).

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{info, warn};

use super::dialer;
use super::state::Relay;
use crate::clock;
use quorate_base::Address;
use quorate_client::transport::Transport;
use quorate_relay::{Bundle, Members, TlsChange, Trial};
use quorate_security::Secret;

/// Interval at which the rules of the trial are consulted.
const TICK: Duration = Duration::from_millis(250);
/// Number of passwords that are remembered: years of rotations without a restart of the application.
const PASSWORDS_MAX: usize = 256;
/// What to do about a renewed bundle that does not work.
pub const REMEDY: &str = "give the members its password or certificates, or put the right bundle in place";

/// The way to the members that one bundle describes.
#[derive(Clone)]
pub struct Route {
    pub members: Members,
    /// TLS and the login.
    pub transport: Transport,
}

/// The newest bundle, and what remains of the earlier ones.
pub struct Bundles {
    newest: Route,
    /// The bundle that was in use before, until the newest one works.
    previous: Option<Route>,
    /// The trial of the newest bundle. It stays empty for the first one, with which every link has logged in.
    pub trial: Trial,
    /// The user's passwords since the start, the newest last.
    passwords: Vec<Secret>,
    renewal_count: u64,
}

impl Route {
    pub fn login(&self) -> (String, Secret) {
        self.transport.user().expect("a bundle has a login")
    }
}

impl Bundles {
    pub fn new(bundle: Bundle, transport: Transport) -> Bundles {
        let newest = Route { members: Members::new(bundle), transport };
        let passwords = vec![newest.login().1];
        Bundles { newest, previous: None, trial: Trial::new(clock::mono()), passwords, renewal_count: 0 }
    }

    /// Returns the bundle that new connections try first.
    pub fn in_use(&self) -> &Route {
        self.previous.as_ref().unwrap_or(&self.newest)
    }

    /// Returns the newest bundle while it is not in use, and its number for [`Bundles::adopt`].
    pub fn pending(&self) -> Option<(Route, u64)> {
        self.previous.as_ref().map(|_| (self.newest.clone(), self.renewal_count))
    }

    /// Drops the previous bundle, if the one with this number is still the newest.
    pub fn adopt(&mut self, number: u64) {
        if number == self.renewal_count && self.previous.take().is_some() {
            info!("the renewed bundle is in use");
        }
    }

    pub fn passwords(&self) -> &[Secret] {
        &self.passwords
    }

    /// Returns the newest password, if a link to this address may log in with it.
    pub fn proven_password(&self, address: &Address) -> Option<&Secret> {
        self.passwords.last().filter(|_| self.trial.can_repeat_login(address))
    }

    /// Handles a link that has logged in with this password.
    pub fn on_link(&mut self, address: &Address, password: &Secret) {
        if self.passwords.last() != Some(password) {
            self.trial.on_old_link(clock::mono(), address);
        }
    }

    pub fn on_membership(&mut self, text: &str) {
        let routes = self.previous.iter_mut().chain([&mut self.newest]);
        routes.for_each(|route| route.members.on_membership(text));
    }

    /// Takes a renewed bundle. Returns whether it is for the same ensemble.
    #[must_use]
    pub fn renew(&mut self, bundle: Bundle, transport: Transport) -> bool {
        let is_switched = transport.has_tls() != self.newest.transport.has_tls();
        let tls = if is_switched { TlsChange::Switched } else { TlsChange::Unchanged };
        if bundle.user != self.newest.members.bundle().user {
            self.passwords.clear();
        }

        let in_use = self.in_use().clone();
        let is_same = self.newest.members.renew(bundle, tls);
        self.newest.transport = transport;
        self.previous = is_same.then_some(in_use);
        self.trial = Trial::new(clock::mono());
        self.renewal_count += 1;

        let password = self.newest.login().1;
        self.passwords.retain(|known| *known != password);
        self.passwords.push(password);
        self.passwords.drain(..self.passwords.len().saturating_sub(PASSWORDS_MAX));
        is_same
    }
}

/// Probes the members with the newest bundle, and logs whether it works. The caller ends this task at the next renewal.
pub async fn try_bundle(relay: Arc<Relay>) {
    let (mut probes, mut had_failure) = (JoinSet::new(), false);
    loop {
        while probes.try_join_next().is_some() {}
        {
            let (now, bundles) = (clock::mono(), &mut relay.state().bundles);
            for address in bundles.trial.begin_probes(now, &bundles.newest.members) {
                probes.spawn(probe(Arc::clone(&relay), bundles.newest.clone(), address));
            }
            if bundles.trial.has_passed() {
                bundles.adopt(bundles.renewal_count);
            }

            let failure = bundles.trial.failure(now);
            match (had_failure, &failure) {
                (false, Some(error)) => warn!(error, "the renewed bundle does not work; {REMEDY}"),
                (true, None) if bundles.trial.has_passed() => info!("the renewed bundle works"),
                (false, None) | (true, _) => {}
            }
            had_failure = failure.is_some() || had_failure && !bundles.trial.has_passed();
        }
        sleep(TICK).await;
    }
}

async fn probe(relay: Arc<Relay>, route: Route, address: Address) {
    let verdict = dialer::try_login(&relay, route, address.clone()).await;
    relay.state().bundles.trial.end_probe(clock::mono(), &address, verdict);
}
