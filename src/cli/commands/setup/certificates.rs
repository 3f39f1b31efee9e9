//! Decides which certificates an installation gives to a machine, by that machine's clock.
//!
//! Invariants:
//! * a valid key store is replaced only by a valid one, so the member can restart with any release;
//! * a renewal that is not yet valid becomes the store's successor, and the first installation after its start moves it
//!   into the store.
//!
//! See also: how a server takes the successor (`security::store_choice`).

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, ensure};
use quorate_api::date;
use quorate_security::authority::IssuedCertificate;
use quorate_security::certificate::{Certificate, is_renewal_of, parse_pem, validity};
use quorate_security::{TlsContext, successor_path};

use super::credentials::KEY_STORES;
use super::files;
use super::install::OlderFolder;

const COMPARE_CLOCKS: &str = "compare the clocks of this machine and the administrator's, and run `quorate setup renew` \
                              if the latter was wrong";

/// A private key with its certificate.
struct KeyStore {
    text: String,
    certificate: Certificate,
    /// In seconds since 1970.
    validity: RangeInclusive<i64>,
}

/// Changes the key stores among a folder's names and `texts` to those that the directory `config` should have, and adds
/// their successors. Returns the names of the successors that must go.
pub fn choose_key_stores(
    texts: &mut Vec<(String, String)>,
    config: &Path,
    older: OlderFolder,
) -> anyhow::Result<Vec<String>> {
    let now = i64::try_from(UNIX_EPOCH.elapsed()?.as_secs())?;
    let mut obsolete = Vec::new();
    for (store, ..) in KEY_STORES {
        let Some((_, text)) = texts.iter_mut().find(|(name, _)| name == store) else { continue };
        let given =
            KeyStore::parse(text.clone()).with_context(|| format!("cannot use the folder's {store}"))?;
        let (chosen, successor) = choose(given, &config.join(store), older, now)?;
        *text = chosen.text;

        // The successor changes after its store, which may be about to get its text.
        let name = successor_path(Path::new(store)).display().to_string();
        match successor {
            Some(successor) => texts.push((name, successor.text)),
            None => obsolete.push(name),
        }
    }
    Ok(obsolete)
}

/// Returns the key store for `path` and its successor, if the folder has `given`.
fn choose(
    given: KeyStore,
    path: &Path,
    older: OlderFolder,
    now: i64,
) -> anyhow::Result<(KeyStore, Option<KeyStore>)> {
    let (shown, start) = (path.display(), date::precise(given.validity.start().saturating_mul(1000)));
    let is_early = now < *given.validity.start();
    let Some(in_use) = valid_store(path, now)? else {
        if is_early {
            eprintln!(
                "warning: {shown} is not yet valid, so connections fail until {start}; {COMPARE_CLOCKS}"
            );
        }
        return Ok((given, None));
    };

    // A folder from a backup may lack a renewal, and yet have later changes.
    let is_valid = given.validity.contains(&now);
    if in_use.renews(&given) && (older == OlderFolder::Refuse || !is_valid) {
        let force = if is_valid { ", or install it by hand with --force" } else { "" };
        eprintln!(
            "warning: kept {shown}, which is newer than this folder's; run `quorate setup renew`{force}"
        );
        return Ok((in_use, None));
    }
    if is_valid {
        return Ok((given, None));
    }

    // The certificate of another authority cannot stay, since the folder replaces the trusted ones.
    let state = if is_early { format!("is not yet valid before {start}") } else { "has expired".to_owned() };
    ensure!(
        is_early && given.renews(&in_use),
        "the folder's certificate {state}, and would replace the valid {shown}; {COMPARE_CLOCKS}"
    );
    eprintln!(
        "warning: the folder's certificate {state}, so the server keeps {shown} until then; {COMPARE_CLOCKS}"
    );
    Ok((in_use, Some(given)))
}

/// Returns the installed key store at `path` or its successor, whichever a server uses at `now`, if that one is valid.
fn valid_store(path: &Path, now: i64) -> anyhow::Result<Option<KeyStore>> {
    let read = |path: &Path| anyhow::Ok(files::read_optional(path)?.and_then(KeyStore::parse));
    let Some(store) = read(path)? else { return Ok(None) };
    let successor = read(&successor_path(path))?.filter(|successor| successor.renews(&store));
    Ok(successor.into_iter().chain([store]).find(|store| store.validity.contains(&now)))
}

impl KeyStore {
    /// Returns `None` if a server could not use this text.
    fn parse(text: String) -> Option<KeyStore> {
        let pair = IssuedCertificate { certificate: text, key: String::new() };
        TlsContext::server_of_pem(&pair).ok()?;
        let certificate = parse_pem(&pair.certificate).ok()?.into_iter().next()?;
        Some(KeyStore { validity: validity(&certificate).ok()?, certificate, text: pair.certificate })
    }

    fn renews(&self, other: &KeyStore) -> bool {
        is_renewal_of(&self.certificate, &other.certificate)
    }
}
