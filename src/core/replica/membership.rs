//! Chooses the effective membership when a server starts: the configured or the stored one.
//!
//! Invariants:
//! * a standalone server has no membership, whatever is on its disk;
//! * with `reconfigEnabled=false` the configuration decides, as in ZooKeeper;
//! * otherwise the newer one is effective, and of equal versions the stored one.
//!
//! See also: stored memberships (`storage`), changes while a server runs (`zab`).

use super::settings::Settings;
use quorate_base::ensemble_config::EnsembleConfigError;
use quorate_base::{EnsembleConfig, Recovered};
use quorate_zab::Reconfig;

/// The membership that a server starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveMembership {
    /// Empty for a standalone server.
    pub ensemble: EnsembleConfig,
    /// A later membership that is only proposed.
    pub proposed: Option<EnsembleConfig>,
    pub source: MembershipSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipSource {
    /// None, since the server is configured as standalone. A stored membership is kept for a later start as a member.
    Alone,
    /// The configuration files.
    Configuration,
    /// A membership that this server has stored, after a change while the ensemble was running.
    Stored,
}

impl EffectiveMembership {
    /// Chooses between the configured and the stored membership.
    pub fn new<T>(
        settings: &Settings,
        recovered: &Recovered<T>,
    ) -> Result<EffectiveMembership, EnsembleConfigError> {
        let configured = &settings.ensemble;
        let source = if configured.members.is_empty() {
            MembershipSource::Alone
        } else {
            MembershipSource::Configuration
        };
        let of_configuration = EffectiveMembership { ensemble: configured.clone(), proposed: None, source };

        if source == MembershipSource::Alone || settings.zab.reconfig == Reconfig::Disabled {
            return Ok(of_configuration);
        }

        let parse = |text: &Option<String>| text.as_deref().map(EnsembleConfig::parse).transpose();
        let stored = parse(&recovered.ensemble_current)?;
        let proposed = parse(&recovered.ensemble_proposed)?;
        Ok(match stored.filter(|stored| stored.version >= configured.version) {
            Some(ensemble) => EffectiveMembership { ensemble, proposed, source: MembershipSource::Stored },
            None => EffectiveMembership { proposed, ..of_configuration },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::settings;
    use quorate_base::Zxid;

    const STORED: &str = "server.1=a:1:2\nserver.2=b:1:2\nversion=5";
    const PROPOSED: &str = "server.1=a:1:2\nversion=6";

    /// Returns the effective membership with this text in the configuration.
    fn effective_membership(configured: &str, reconfig: Reconfig) -> EffectiveMembership {
        let mut settings = settings();
        settings.ensemble = EnsembleConfig::parse(configured).expect("a membership");
        settings.zab.reconfig = reconfig;
        let (ensemble_current, ensemble_proposed) = (Some(STORED.to_owned()), Some(PROPOSED.to_owned()));
        let recovered = Recovered::<()> { ensemble_current, ensemble_proposed, ..Recovered::default() };
        EffectiveMembership::new(&settings, &recovered).expect("both can be read")
    }

    #[test]
    fn newer_membership_is_effective_and_stored_one_wins_ties() {
        for (version, source, expected) in [
            (0, MembershipSource::Stored, 5),
            (5, MembershipSource::Stored, 5),
            (7, MembershipSource::Configuration, 7),
        ] {
            let found =
                effective_membership(&format!("server.1=a:1:2\nversion={version}"), Reconfig::Enabled);
            assert_eq!((found.source, found.ensemble.version), (source, Zxid(expected)));
            assert_eq!(found.proposed.map(|proposed| proposed.version), Some(Zxid(6)));
        }
    }

    #[test]
    fn config_decides_membership_when_standalone_or_without_reconfig() {
        let alone = effective_membership("", Reconfig::Enabled);
        assert_eq!(
            (alone.ensemble, alone.proposed, alone.source),
            (EnsembleConfig::default(), None, MembershipSource::Alone)
        );
        let fixed = effective_membership("server.7=g:1:2", Reconfig::Disabled);
        assert_eq!(
            (fixed.ensemble.lines(), fixed.source),
            (vec!["server.7=g:1:2:participant".to_owned()], MembershipSource::Configuration)
        );
        assert_eq!(fixed.proposed, None);
    }
}
