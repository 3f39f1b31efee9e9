//! Chooses by the clock between the certificate in use, the one in the key store, and that store's successor.
//!
//! Invariants:
//! * a valid certificate is never replaced by one that is not yet valid, or has expired;
//! * a certificate keeps its trust store, since a new one may lack its authority.
//!
//! See also: when the files are read (`tls`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use crate::certificate::is_renewal_of;
use crate::key_store::{StoreFormat, StoreKind, StoreSettings};
use crate::settings::TlsSettings;
use crate::tls::TlsError;
use crate::tls_configs::TlsConfigs;

/// The stores for new connections. Times are in seconds since 1970.
#[derive(Clone)]
pub(crate) struct StoreChoice {
    pub(crate) configs: Arc<TlsConfigs>,
    /// When a certificate on disk becomes valid, and the choice must be made again.
    pub(crate) pending_until: Option<i64>,
    /// Why the key store's successor is ignored.
    pub(crate) successor_problem: Option<TlsError>,
}

/// Returns the file for the renewal of a PEM key store that is not yet valid: `NAME.successor.pem` for `NAME.pem`. With it,
/// the valid certificate outlasts a restart.
pub fn successor_path(key_store: &Path) -> PathBuf {
    key_store.with_extension("successor.pem")
}

impl StoreChoice {
    pub(crate) fn new(configs: TlsConfigs) -> StoreChoice {
        StoreChoice { configs: Arc::new(configs), pending_until: None, successor_problem: None }
    }

    /// Reads the stores, and takes the key store's successor if that is valid at `now`.
    pub(crate) fn read(settings: &TlsSettings, now: i64) -> Result<StoreChoice, TlsError> {
        let choice = StoreChoice::new(TlsConfigs::load(settings)?);
        Ok(match read_successor(settings) {
            Ok(Some(successor)) if successor.is_valid_at(now) => StoreChoice::new(successor),
            Ok(Some(successor)) => StoreChoice { pending_until: successor.start_after(now), ..choice },
            Ok(None) => choice,
            Err(problem) => StoreChoice { successor_problem: Some(problem), ..choice },
        })
    }

    /// Returns whether this choice would replace a valid certificate by one that is not valid at `now`.
    pub(crate) fn would_displace(&self, in_use: &TlsConfigs, now: i64) -> bool {
        self.configs.own.is_some() && !self.configs.is_valid_at(now) && in_use.is_valid_at(now)
    }

    /// Returns the choice that follows `in_use`, which stays while the new certificate is not yet valid. Fails if that one
    /// has expired.
    pub(crate) fn replacing(
        self,
        in_use: &Arc<TlsConfigs>,
        settings: &TlsSettings,
        now: i64,
    ) -> Result<StoreChoice, TlsError> {
        if !self.would_displace(in_use, now) {
            return Ok(self);
        }
        match self.configs.start_after(now).or(self.pending_until) {
            Some(start) => {
                Ok(StoreChoice { configs: Arc::clone(in_use), pending_until: Some(start), ..self })
            }
            None => Err(self.refusal(settings, now)),
        }
    }

    /// Returns the error for a certificate that is not valid at `now`.
    pub(crate) fn refusal(&self, settings: &TlsSettings, now: i64) -> TlsError {
        let state = if self.configs.start_after(now).is_some() { "is not yet valid" } else { "has expired" };
        let reason = format!("its certificate {state} by this machine's clock");
        match settings.key_store.as_ref().or(settings.client_key_store.as_ref()) {
            Some(store) => store.failure(StoreKind::Key, reason).into(),
            None => TlsError::Unusable(reason),
        }
    }
}

/// Returns the successor of the key store, whether or not its file exists. Only a single PEM file can have one.
pub(crate) fn successor_store(settings: &TlsSettings) -> Option<StoreSettings> {
    let store = settings.key_store.as_ref()?;
    let is_one_file = store.format == StoreFormat::Pem && store.key_file.is_none() && !store.path.is_dir();
    is_one_file.then(|| StoreSettings { path: successor_path(&store.path), ..store.clone() })
}

pub(crate) fn now_seconds() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs().cast_signed())
}

/// Reads the successor, if it renews the key store. Any other is left over from before that store was replaced.
fn read_successor(settings: &TlsSettings) -> Result<Option<TlsConfigs>, TlsError> {
    let (Some(store), Some(successor)) = (&settings.key_store, successor_store(settings)) else {
        return Ok(None);
    };
    if !successor.path.exists()
        || !is_renewal_of(&successor.key_pair()?.chain[0], &store.key_pair()?.chain[0])
    {
        return Ok(None);
    }
    TlsConfigs::load(&TlsSettings { key_store: Some(successor), ..settings.clone() }).map(Some)
}
