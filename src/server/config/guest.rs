//! The settings of a guest: a server outside the membership that serves clients with a copy of the ensemble's data.
//!
//! Invariants:
//! * the settings contain no id for a guest, which gets a new one at each start.
//!
//! See also: fetching the members (`server::guest`).

use super::settings::{GuestSettings, MemberSettings, ServerMode};
use super::validate::ConfigValidator;
use quorate_base::settings::keys;
use quorate_base::{Address, EnsembleConfig, Millis};

/// Default limits of a guest, which are those in ZooKeeper's examples.
const INIT_LIMIT_TICKS: u32 = 10;
const SYNC_LIMIT_TICKS: u32 = 5;

impl ConfigValidator<'_> {
    /// Returns the ensemble that this server is a guest of, or `None` if it is none.
    pub(super) fn guest(&mut self) -> Option<GuestSettings> {
        // Read first, so that invalid values are reported even on a server that is no guest.
        let wait = self.millis(keys::GUEST_WAIT_IN_MS);
        let memory_mb = self.number(keys::GUEST_MEMORY_IN_MB, 0..=u32::MAX);
        let memory_bytes = (memory_mb > 0).then(|| u64::from(memory_mb) << 20);

        let setting = self.raw.non_empty(keys::GUEST_OF)?;
        let parts = setting.value.split(',').map(str::trim).filter(|part| !part.is_empty());

        // TLS applies to all addresses or to none.
        let has_tls = setting.value.contains("tls://");
        let addresses = parts.map(|part| match part.strip_prefix("tls://") {
            Some(address) => Address::parse(address),
            None if has_tls => Err(format!("{part:?} lacks tls://, which another address has")),
            None => Address::parse(part),
        });

        match addresses.collect::<Result<Vec<Address>, String>>() {
            Ok(ensemble) if !ensemble.is_empty() => {
                Some(GuestSettings { ensemble, has_tls, memory_bytes, wait })
            }
            Ok(_) => {
                self.problems.push(setting.problem("client ports of an ensemble, as HOST:PORT,…"));
                None
            }
            Err(reason) => {
                let expected = format!("client ports of an ensemble, as HOST:PORT,…, but {reason}");
                self.problems.push(setting.problem(&expected));
                None
            }
        }
    }

    /// Returns the mode of a guest. Without `server.N` lines the guest requests the members from the ensemble.
    pub(super) fn guest_mode(&mut self, members: Option<EnsembleConfig>, tick: Millis) -> ServerMode {
        let mode = self.outsider(tick);
        ServerMode::Ensemble(Box::new(MemberSettings { members: members.unwrap_or_default(), ..mode }))
    }

    /// Returns the settings of a server outside the membership, without its id and the members.
    pub(super) fn outsider(&mut self, tick: Millis) -> MemberSettings {
        let mode = self.member(tick);
        let or = |ticks: u32, default: u32| if ticks == 0 { default } else { ticks };
        let init_limit_ticks = or(mode.init_limit_ticks, INIT_LIMIT_TICKS);
        let sync_limit_ticks = or(mode.sync_limit_ticks, SYNC_LIMIT_TICKS);
        let leader_silence_max = self.leader_silence(tick, sync_limit_ticks);
        MemberSettings {
            observer: true,
            init_limit_ticks,
            sync_limit_ticks,
            leader_silence_max,
            connect_limit_ticks: init_limit_ticks,
            standalone_enabled: false,
            observer_master: None,
            ..mode
        }
    }
}
