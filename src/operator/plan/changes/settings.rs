//! Keeps the last accepted value of each setting that the servers would refuse.
//!
//! A changed live setting reaches the file of every pod at once, so no rollout would stop a mistake: running members reject
//! the file, and no member can start with it.
//!
//! Invariants:
//! * no file is written that `base::settings::refusals` objects to;
//! * a setting that needs a restart never falls back to its default, since it may be a protection.

use std::collections::BTreeMap;

use crate::base::settings::{self, Key, Refusal, canonical_key, keys};
use crate::crd::ClientTls;
use crate::desired_state::{EffectiveState, PeerTlsMode, Pool, SpecField, TlsModes, UnappliedChange};
use crate::observe::observed_state::ObservedState;
use crate::plan::objects::settings_files;
use crate::plan::{identity, tls};
use crate::render::{self, LIVE_SETTINGS};

/// Returns the desired state with the accepted values in place of refused ones, as far as there are any.
pub(in crate::plan) fn effective_settings(
    mut desired: EffectiveState,
    observed: &ObservedState,
) -> EffectiveState {
    let refused = refusals(&desired, observed);
    if refused.is_empty() {
        return desired;
    }

    let problems: Vec<String> = refused.iter().map(|refusal| describe(&desired, refusal)).collect();
    // An accepted value may in turn conflict with another key.
    for _ in 0..=desired.spec.config.additional.len() + refused.len() {
        let Some(refusal) = refusals(&desired, observed).into_iter().next() else { break };
        let Some(kept) = without(&desired, observed, &refusal) else { break };
        desired = kept;
    }

    let outcome = match is_unusable(&desired, observed) {
        true => "no member starts until you correct that",
        false => "until you correct that, the members keep the last accepted value, or else the default",
    };
    let text = format!("{}; {outcome}", problems.join("; "));
    // A setting may need the port with TLS, which comes with the certificate.
    let is_refused = desired.tls.is_some() || tls::desired_tls(&desired, observed).is_none();
    desired.held_changes.push(UnappliedChange { field: SpecField::Config, text, is_refused });
    desired
}

/// Returns whether the settings are refused, and no accepted values can replace them.
pub(in crate::plan) fn blocks_start(desired: &EffectiveState, observed: &ObservedState) -> bool {
    desired.held_changes.iter().any(|change| change.field == SpecField::Config)
        && is_unusable(desired, observed)
}

fn is_unusable(desired: &EffectiveState, observed: &ObservedState) -> bool {
    !refusals(desired, observed).is_empty()
}

fn refusals(desired: &EffectiveState, observed: &ObservedState) -> Vec<Refusal> {
    let mut file = render::settings_file(desired);
    if observed.identity.present().map_or_else(|| !identity::has_led(observed), |it| it.bootstrap.is_some()) {
        for (key, value) in render::start_settings(&desired.bootstrap, &desired.bootstrap) {
            file.add(key, value);
        }
    }
    settings::refusals(&file)
}

fn is_of_source(refusal: &Refusal) -> bool {
    refusal.keys.iter().any(|key| key.starts_with(keys::FOLLOW.name))
}

/// Returns the desired state with accepted values for the keys of `refusal`; `None` if there are none.
fn without(desired: &EffectiveState, observed: &ObservedState, refusal: &Refusal) -> Option<EffectiveState> {
    let is_solved =
        |kept: &EffectiveState| refusals(kept, observed).iter().all(|other| other.keys != refusal.keys);
    if is_of_source(refusal) {
        let bootstrap = observed.identity.present()?.bootstrap.as_ref()?.source.clone();
        return Some(EffectiveState { bootstrap, ..desired.clone() }).filter(is_solved);
    }

    // The scheme x509 needs the port with TLS, which is more than a line of the file.
    let template = observed.sets.get(&Pool::Voters).and_then(|set| set.stable.as_ref());
    let needs_port = refusal.keys.iter().any(|key| key == keys::SECURE_CLIENT_PORT.name);
    if needs_port && template.is_some_and(render::has_secure_port) {
        let members = desired.tls.map_or(PeerTlsMode::Disabled, |tls| tls.members);
        let tls = Some(TlsModes { members, clients: ClientTls::Both });
        return Some(EffectiveState { tls, ..desired.clone() }).filter(is_solved);
    }

    let stable =
        template.map(render::settings_of).or_else(|| Some(observed.pods.first()?.settings.clone()))?;

    // During a rollout, the file of the new template has the latest live settings.
    let files = settings_files(desired, observed);
    let accepted =
        [render::settings_key(desired), stable.clone()].into_iter().filter_map(|name| files.get(&name));
    let kept = accepted.map(|file| with_values_of(desired, refusal, file)).find(is_solved);

    // The stored file has the refused value already, or it is lost.
    let is_live = refusal.keys.iter().all(|key| LIVE_SETTINGS.contains(&key.as_str()));
    let defaults = || Some(with_values_of(desired, refusal, ""));
    kept.or_else(|| defaults().filter(|it| is_solved(it) && (is_live || render::settings_key(it) == stable)))
}

/// Returns the desired state with the lines that the text `file` has for the keys of `refusal`.
fn with_values_of(desired: &EffectiveState, refusal: &Refusal, file: &str) -> EffectiveState {
    // Keys and values stay as they are written, so that the name of the file does, too.
    let lines = |text: &str| -> BTreeMap<String, String> {
        let lines = text.lines().filter_map(|line| line.split_once('='));
        let refused = lines.filter(|(key, _)| refusal.keys.iter().any(|own| own == canonical_key(key)));
        refused.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    };

    let mut desired = desired.clone();
    let present = lines(&render::settings_text(&desired));
    desired.kept_settings.extend(present.into_keys().map(|key| (key, None)));
    desired.kept_settings.extend(lines(file).into_iter().map(|(key, value)| (key, Some(value))));
    desired
}

/// Returns the problem with the fields of the spec that cause it.
fn describe(desired: &EffectiveState, refusal: &Refusal) -> String {
    let (config, auth) = (&desired.spec.config, &desired.spec.auth);
    let has = |key: &Key| refusal.keys.iter().any(|refused| refused == key.name);
    let is_additional =
        config.additional.keys().any(|key| refusal.keys.iter().any(|it| it == canonical_key(key)));
    let has_derived_timeout = config.min_session_timeout.is_none() || config.max_session_timeout.is_none();
    let fields = [
        ("config.minSessionTimeout", has(keys::MIN_SESSION_TIMEOUT) && config.min_session_timeout.is_some()),
        ("config.maxSessionTimeout", has(keys::MAX_SESSION_TIMEOUT) && config.max_session_timeout.is_some()),
        ("config.tickTime", has(keys::MIN_SESSION_TIMEOUT) && has_derived_timeout),
        ("config.history", has(keys::HISTORY_TIME) || has(keys::HISTORY_SIZE_IN_MB)),
        ("config.additional", is_additional),
        ("auth.enforceSchemes", has(keys::ENFORCE_AUTH_SCHEMES) && !auth.enforce_schemes.is_empty()),
        ("tls.client", has(keys::SECURE_CLIENT_PORT)),
        ("bootstrap.follow", is_of_source(refusal)),
    ];
    let fields: Vec<&str> =
        fields.into_iter().filter_map(|(field, is_cause)| is_cause.then_some(field)).collect();
    let fields = if fields.is_empty() { "config".to_owned() } else { fields.join(" with ") };
    format!("the servers would refuse {fields} ({})", refusal.problem)
}
