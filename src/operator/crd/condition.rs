//! The types, statuses and reasons of the conditions of ensembles and tenants.
//!
//! Invariants:
//! * the name of a variant is its text in the status, so renaming one changes the API;
//! * a stored condition keeps its strings, which are only compared with these enums: another version of the operator may
//!   have written a name that this one does not know.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::EnsembleStatus;

/// Defines an enum whose variants are equal to their names.
macro_rules! named_enum {
    ($(#[$doc:meta])* $type:ident { $($(#[$variant_doc:meta])* $name:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $type {
            $($(#[$variant_doc])* $name),*
        }

        impl $type {
            pub const ALL: &[$type] = &[$($type::$name),*];

            pub const fn name(self) -> &'static str {
                match self {
                    $($type::$name => stringify!($name)),*
                }
            }

            /// Returns the variant with this name; `None` if this version has none.
            pub fn parse(name: &str) -> Option<$type> {
                $type::ALL.iter().copied().find(|variant| name == *variant)
            }
        }

        impl PartialEq<$type> for &str {
            fn eq(&self, variant: &$type) -> bool {
                *self == variant.name()
            }
        }

        impl PartialEq<$type> for String {
            fn eq(&self, variant: &$type) -> bool {
                self == variant.name()
            }
        }
    };
}

named_enum! {
    /// The type of a condition. `docs/kubernetes/conditions.md` describes each.
    ConditionType {
        Ready,
        Available,
        Stalled,
        Degraded,
        Progressing,
        Initialized,
        VersionMatches,
        QuorumLost,
        MembershipInSync,
        ScaleAllowed,
        RolloutComplete,
        StorageHealthy,
        DisksComplete,
        DataLossPossible,
        CertificatesReady,
        AnonymousAccess,
        ExternalAccessSafe,
        Isolated,
        BackupHealthy,
        ForeignBackups,
        SourceConnected,
        SourceSettingsAgree,
        SourceInUse,
        SplitBrainSuspected,
        SpecAccepted,
        SoleOperator,
        Paused,
        AtQuota,
        Rotating,
    }
}

named_enum! {
    /// Whether a condition holds.
    ConditionStatus {
        True,
        False,
        Unknown,
    }
}

named_enum! {
    /// A reason on which a decision depends. Reasons that are only shown are plain strings.
    ConditionReason {
        AllDisksLost,
        ApplicationNotFit,
        CatchUpStalled,
        DiskFull,
        ExternalDrift,
        Following,
        Idle,
        Invalid,
        MemoryFull,
        /// `Available` has it during a hibernation, and after that until the members have a leader again.
        NoClientEndpoint,
        RefusedByApiServer,
        RestoreFailed,
        Restored,
        Restoring,
        StorageForeign,
        VolumeLost,
        Warnings,
    }
}

impl EnsembleStatus {
    pub fn condition(&self, kind: ConditionType) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == kind)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_condition_is_read_and_written_back() {
        let conditions = json!([("Defragmented", "Partly"), ("Ready", "True")].map(|(kind, status)| {
            json!({"type": kind, "status": status, "reason": "NewReason", "message": "",
                   "lastTransitionTime": "2026-01-01T00:00:00Z"})
        }));
        let status: EnsembleStatus = serde_json::from_value(json!({"conditions": conditions})).unwrap();
        assert_eq!(status.condition(ConditionType::Ready).unwrap().status, ConditionStatus::True);
        assert_eq!(json!(status)["conditions"], conditions);
    }
}
