//! Decides which members to probe with a renewed bundle, whether the bundle works, and which links may use its password.
//!
//! Invariants:
//! * a link repeats its login only after its member has accepted a later probe, since a failed login closes the link;
//! * each address is probed until it accepts the bundle, since members get a password one by one, and some are down.

use std::collections::BTreeMap;

use crate::members::Members;
use quorate_base::{Address, Millis};

/// Limits of the pause before an address is probed again. Each refusal leaves a session, and a line in the member's log.
const PAUSE_MIN: Millis = Millis(1_000);
const PAUSE_MAX: Millis = Millis(8_000);
/// Time for which none of the bundle's addresses may be reached before that is blamed on the bundle, and not on an election.
const REACH_WAIT: Millis = Millis(6_000);

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    /// The server has refused the login, or the bundle's authorities do not cover its certificate.
    Refused(String),
    Unreachable(String),
}

/// What the relay knows about a renewed bundle.
#[derive(Debug)]
pub struct Trial {
    began: Millis,
    targets: BTreeMap<Address, Target>,
}

/// An address that is probed.
#[derive(Debug, Default)]
struct Target {
    /// Whether the membership has this address. Any other may be a load balancer.
    is_member: bool,
    /// Whether the bundle has it. After a restart, the relay knows no others.
    is_in_bundle: bool,
    /// `None` until a probe has ended.
    verdict: Option<Verdict>,
    /// Whether a link with an old password is newer than the verdict.
    is_stale: bool,
    /// When the next probe begins; `None` while one is pending, and after a success.
    due: Option<Millis>,
    pause: Millis,
}

impl Trial {
    pub fn new(now: Millis) -> Trial {
        Trial { began: now, targets: BTreeMap::new() }
    }

    /// Returns the addresses that the caller must probe now. `members` has the renewed bundle.
    pub fn begin_probes(&mut self, now: Millis, members: &Members) -> Vec<Address> {
        let (addresses, learned) = (members.addresses(), members.learned());
        self.targets.retain(|address, _| addresses.contains(address));

        let mut due = Vec::new();
        for address in addresses {
            let untried = Target { due: Some(now), pause: PAUSE_MIN, ..Target::default() };
            let target = self.targets.entry(address.clone()).or_insert(untried);
            target.is_in_bundle = members.bundle().addresses.contains(&address);
            target.is_member = learned.contains(&address);
            if target.due.take_if(|due| now >= *due).is_some() {
                due.push(address);
            }
        }
        due
    }

    pub fn end_probe(&mut self, now: Millis, address: &Address, verdict: Verdict) {
        let Some(target) = self.targets.get_mut(address) else { return };
        (target.verdict, target.is_stale) = (Some(verdict), false);
        target.due = (!target.is_accepted()).then(|| now + target.pause);
        target.pause = PAUSE_MAX.min(target.pause + target.pause);
    }

    /// Handles a link that has logged in with an old password. Its member may have restarted without the new one.
    pub fn on_old_link(&mut self, now: Millis, address: &Address) {
        if let Some(target) = self.targets.get_mut(address).filter(|it| it.is_accepted()) {
            (target.is_stale, target.due) = (true, Some(now));
        }
    }

    /// Forgets all verdicts after a repeated login has failed in spite of them, so that no other link is lost.
    pub fn restart(&mut self, now: Millis) {
        *self = Trial::new(now);
    }

    /// Returns whether every address was probed, one of the bundle's own accepts it, and none refuses it.
    pub fn has_passed(&self) -> bool {
        self.is_reached() && self.targets.values().all(|it| it.verdict.is_some() && !it.is_refused())
    }

    pub fn is_refused_at(&self, address: &Address) -> bool {
        self.targets.get(address).is_some_and(Target::is_refused)
    }

    /// Returns whether a link to this address may repeat its login with the bundle's password.
    pub fn can_repeat_login(&self, address: &Address) -> bool {
        match self.targets.get(address) {
            // Behind a load balancer, the probe may have reached another member than the link.
            Some(target) => {
                target.is_accepted() && !target.is_stale && (target.is_member || self.has_passed())
            }
            // Only an earlier bundle had this address.
            None => self.has_passed(),
        }
    }

    /// Returns why the bundle does not work; `None` if it is not known to fail. A member that is down is no reason.
    pub fn failure(&self, now: Millis) -> Option<String> {
        let is_unreached = now.since(self.began) >= REACH_WAIT && !self.is_reached();
        let reasons = self.targets.values().filter_map(|target| match target.verdict.as_ref()? {
            Verdict::Refused(reason) => Some(reason.as_str()),
            Verdict::Unreachable(reason) => (is_unreached && target.is_in_bundle).then_some(reason.as_str()),
            Verdict::Accepted => None,
        });
        Some(Vec::from_iter(reasons).join("; ")).filter(|text| !text.is_empty())
    }

    fn is_reached(&self) -> bool {
        self.targets.values().any(|it| it.is_in_bundle && it.is_accepted())
    }
}

impl Target {
    fn is_accepted(&self) -> bool {
        self.verdict == Some(Verdict::Accepted)
    }

    fn is_refused(&self) -> bool {
        matches!(self.verdict, Some(Verdict::Refused(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bundle;

    fn address(host: &str) -> Address {
        Address { host: host.to_owned(), port: 2181 }
    }

    /// The members `a` and `b`, behind the load balancer `service`.
    fn members() -> Members {
        let addresses = vec![address("service")];
        let mut members = Members::new(Bundle { user: "shop".to_owned(), chroot: String::new(), addresses });
        members.on_membership("server.1=a:1:2;2181\nserver.2=b:1:2;2181");
        members
    }

    fn trial_with(verdicts: &[(&str, Verdict)]) -> Trial {
        let mut trial = Trial::new(Millis(0));
        assert_eq!(trial.begin_probes(Millis(0), &members()), ["a", "b", "service"].map(address));
        verdicts.iter().for_each(|(host, it)| trial.end_probe(Millis(0), &address(host), it.clone()));
        trial
    }

    fn repeating(trial: &Trial) -> Vec<&'static str> {
        let hosts = ["a", "b", "service", "former"].into_iter();
        hosts.filter(|host| trial.can_repeat_login(&address(host))).collect()
    }

    fn refused() -> Verdict {
        Verdict::Refused("refused".to_owned())
    }

    fn down() -> Verdict {
        Verdict::Unreachable("down".to_owned())
    }

    #[test]
    fn link_through_a_load_balancer_waits_for_every_member() {
        let mut trial = trial_with(&[("a", Verdict::Accepted), ("service", Verdict::Accepted)]);
        assert_eq!((repeating(&trial), trial.has_passed()), (vec!["a"], false));

        trial.end_probe(Millis(0), &address("b"), refused());
        assert_eq!((repeating(&trial), trial.has_passed()), (vec!["a"], false));

        trial.end_probe(Millis(0), &address("b"), down());
        assert_eq!((repeating(&trial), trial.has_passed()), (vec!["a", "service", "former"], true));

        trial.restart(Millis(0));
        assert_eq!(repeating(&trial), [""; 0]);
    }

    #[test]
    fn new_link_with_an_old_password_needs_a_new_probe() {
        let mut trial = trial_with(&[("a", Verdict::Accepted)]);
        trial.on_old_link(Millis(0), &address("a"));
        assert_eq!(repeating(&trial), [""; 0]);

        assert_eq!(trial.begin_probes(Millis(0), &members()), [address("a")]);
        trial.end_probe(Millis(0), &address("a"), Verdict::Accepted);
        assert_eq!(repeating(&trial), ["a"]);
    }

    #[test]
    fn member_is_probed_with_backoff_until_it_accepts() {
        let mut trial = trial_with(&[("a", Verdict::Accepted), ("b", refused())]);
        let mut seconds = Vec::new();
        for now in (1..60).map(|second| Millis(second * 1_000)) {
            for probed in trial.begin_probes(now, &members()) {
                assert_eq!(probed, address("b"));
                seconds.push(now.0 / 1_000);
                trial.end_probe(now, &probed, if now.0 < 20_000 { down() } else { Verdict::Accepted });
            }
        }
        assert_eq!(seconds, [1, 3, 7, 15, 23]);
    }

    #[test]
    fn refusal_is_reported_at_once_and_silence_only_of_the_whole_bundle() {
        let failure = |verdicts: &[_], now| trial_with(verdicts).failure(Millis(now));
        assert_eq!(failure(&[("a", Verdict::Accepted), ("b", refused())], 0).as_deref(), Some("refused"));
        assert_eq!(failure(&[("service", Verdict::Accepted), ("b", down())], 60_000), None);

        let silent = [("a", Verdict::Accepted), ("b", down()), ("service", down())];
        assert_eq!([5_000, 6_000].map(|now| failure(&silent, now)), [None, Some("down".to_owned())]);
        assert!(!trial_with(&silent).has_passed());
    }

    #[test]
    fn refusal_of_a_removed_member_is_forgotten() {
        let mut trial =
            trial_with(&[("a", Verdict::Accepted), ("b", refused()), ("service", Verdict::Accepted)]);
        let mut members = members();
        members.on_membership("server.1=a:1:2;2181");
        assert_eq!(trial.begin_probes(Millis(9_000), &members), []);
        assert!(trial.has_passed());
    }
}
