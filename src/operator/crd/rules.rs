//! Validation rules that involve several fields, enforced by the API server.
//!
//! Invariants:
//! * a rule is attached to the smallest object that contains all fields it reads;
//! * a message names a valid value.
//!
//! See also: limits of a single field (`spec`), checks that need other objects, such as a storage class
//! (`plan::volumes`).

use serde_json::{Value, json};

/// A validation rule.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// Number of the rule, as used in tests.
    pub id: &'static str,
    /// Path of the object that the rule is attached to, with dots between the fields; empty for the root.
    pub at: &'static str,
    /// CEL expression, in which `self` is that object.
    pub rule: &'static str,
    /// The error message.
    pub message: &'static str,
}

const ONE_PLACE: &str =
    "[has(self.s3), has(self.gcs), has(self.azure), has(self.volume)].exists_one(set, set)";
const TYPE_IS_FIXED: &str = "self.type == oldSelf.type";
const TYPE_MESSAGE: &str = "the volume type is fixed for the life of the ensemble; copy the data to a new ensemble of the other type";
const SIZE_MESSAGE: &str = "a volume can't shrink; set at least the size in status.storage, or copy the data to a new ensemble with smaller volumes";

/// All rules. Rules without `oldSelf` are also evaluated for each write of the status, so they must accept a volume that is
/// larger than the spec, as a retained one may be.
pub const RULES: &[Rule] = &[
    Rule {
        id: "R01",
        at: "",
        rule: "self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
        message: "the name must be a DNS label of at most 40 characters that starts with a letter",
    },
    Rule {
        id: "R02",
        at: "spec",
        rule: "self.membership.myidOffset + 9 <= self.observers.myidOffset",
        message: "voter ids (myidOffset .. myidOffset+8) and observer ids must not overlap",
    },
    Rule {
        id: "R40",
        at: "spec",
        rule: "has(self.deployment) == has(oldSelf.deployment) && (!has(self.deployment) || self.deployment == oldSelf.deployment)",
        message: "deployment is fixed for the life of the ensemble; copy the data to a new ensemble to move it",
    },
    Rule {
        id: "R41",
        at: "spec",
        rule: "!has(self.deployment) || (self.replicas > 0 && self.observers.replicas == 0 && !has(self.pod))",
        message: "with deployment, replicas must be above 0, and neither observers nor pod can be set: the StatefulSet of the application has the pods, and members above replicas are observers",
    },
    Rule {
        id: "R42",
        at: "spec",
        rule: "!has(self.deployment) || !has(self.network.policy) || !has(self.network.policy.enabled) || !self.network.policy.enabled",
        message: "with deployment, network.policy would also close the ports of the application; remove it, and create your own NetworkPolicy for these pods",
    },
    Rule {
        id: "R43",
        at: "spec.backup.to",
        rule: ONE_PLACE,
        message: "set one of s3, gcs, azure and volume",
    },
    Rule {
        id: "R44",
        at: "spec.bootstrap",
        rule: "!has(self.follow) || !has(self.restore)",
        message: "set either follow or restore",
    },
    Rule {
        id: "R45",
        at: "spec.bootstrap.restore.from",
        rule: ONE_PLACE,
        message: "restore from one of s3, gcs, azure and volume",
    },
    Rule {
        id: "R46",
        at: "spec",
        rule: "!has(self.bootstrap) || !has(self.bootstrap.restore) || !has(self.bootstrap.restore.from.volume) || !has(self.deployment) && self.storage.data.type == 'Persistent' && (!has(self.storage.dataLog) || self.storage.dataLog.type == 'Persistent')",
        message: "a restore from a volume needs members with their own pods and persistent storage; restore from s3 instead",
    },
    Rule {
        id: "R47",
        at: "",
        rule: "!has(self.status) || !has(self.status.phase) || self.status.phase != 'Bootstrapping' || !has(oldSelf.spec.bootstrap) || !has(oldSelf.spec.bootstrap.follow) || has(self.spec.bootstrap) && has(self.spec.bootstrap.follow)",
        message: "bootstrap.follow can't be removed while the members follow; run `kubectl quorate promote` first",
    },
    Rule {
        id: "R48",
        at: "spec",
        rule: "!has(self.tenants) || !self.tenants.enabled || !has(self.auth) || !has(self.auth.clientSasl) || self.auth.clientSasl != 'Disabled'",
        message: "tenants log in by SASL; remove auth.clientSasl, or set it to Optional or Required",
    },
    Rule {
        id: "R70",
        at: "spec",
        rule: "!has(self.auth) || !has(self.auth.closeRoot) || !self.auth.closeRoot || (has(self.tenants) && self.tenants.enabled)",
        message: "a closed root needs tenants; set tenants.enabled, or remove auth.closeRoot",
    },
    Rule {
        id: "R08",
        at: "spec.membership",
        rule: "self.myidOffset == oldSelf.myidOffset",
        message: "myidOffset is fixed for the life of the ensemble",
    },
    Rule {
        id: "R09",
        at: "spec.observers",
        rule: "self.myidOffset == oldSelf.myidOffset",
        message: "observers.myidOffset is fixed",
    },
    Rule {
        id: "R16",
        at: "spec.storage",
        rule: "self.data.type != 'Ephemeral' || self.allowEphemeralVoters",
        message: "voters on ephemeral storage lose acknowledged writes when a majority restarts; set allowEphemeralVoters to accept that",
    },
    Rule {
        id: "R17",
        at: "spec.storage",
        rule: "!has(oldSelf.dataLog) || has(self.dataLog)",
        message: "dataLog can't be removed; set it again, or copy the data to a new ensemble without it",
    },
    Rule { id: "R18", at: "spec.storage.data", rule: TYPE_IS_FIXED, message: TYPE_MESSAGE },
    Rule { id: "R18", at: "spec.storage.dataLog", rule: TYPE_IS_FIXED, message: TYPE_MESSAGE },
    Rule {
        id: "R20",
        at: "",
        rule: "!has(self.status) || !has(self.status.storage) || !has(self.status.storage.dataCapacity) || quantity(self.spec.storage.data.size).compareTo(quantity(oldSelf.spec.storage.data.size)) >= 0 || quantity(self.spec.storage.data.size).compareTo(quantity(self.status.storage.dataCapacity)) >= 0",
        message: SIZE_MESSAGE,
    },
    Rule {
        id: "R20",
        at: "",
        rule: "!has(self.status) || !has(self.status.storage) || !has(self.status.storage.dataLogCapacity) || !has(self.spec.storage.dataLog) || !has(oldSelf.spec.storage.dataLog) || quantity(self.spec.storage.dataLog.size).compareTo(quantity(oldSelf.spec.storage.dataLog.size)) >= 0 || quantity(self.spec.storage.dataLog.size).compareTo(quantity(self.status.storage.dataLogCapacity)) >= 0",
        message: SIZE_MESSAGE,
    },
    Rule {
        id: "R21",
        at: "spec.config",
        rule: "self.initLimit >= self.syncLimit",
        message: "initLimit must be at least syncLimit",
    },
    Rule {
        id: "R22",
        at: "spec.config",
        rule: "!has(self.minSessionTimeout) || !has(self.maxSessionTimeout) || self.minSessionTimeout <= self.maxSessionTimeout",
        message: "minSessionTimeout must not exceed maxSessionTimeout",
    },
    Rule {
        id: "R23",
        at: "spec.config",
        rule: "!has(self.minSessionTimeout) || self.minSessionTimeout >= 2 * self.tickTime",
        message: "minSessionTimeout must be at least two ticks",
    },
    Rule {
        id: "R24",
        at: "spec.config",
        rule: "!has(self.additional) || self.additional.all(k, !(k in ['dataDir','dataLogDir','clientPort','clientPortAddress','secureClientPort','secureClientPortAddress','dynamicConfigFile','standaloneEnabled','reconfigEnabled','skipACL','myid','sslQuorum','portUnification','localSessionsEnabled','electionAlg','peerType','tickTime','initLimit','syncLimit','minSessionTimeout','maxSessionTimeout','maxClientCnxns','maxCnxns','snapCount','4lw.commands.whitelist','quorumListenOnAllIPs']))",
        message: "this key is managed by the operator",
    },
    Rule {
        id: "R25",
        at: "spec.config",
        rule: "!has(self.additional) || self.additional.all(k, !k.startsWith('server.') && !k.startsWith('group.') && !k.startsWith('weight.') && !k.startsWith('ssl.') && !k.startsWith('admin.') && !k.startsWith('authProvider.') && !k.startsWith('quorate.') && !k.startsWith('autopurge.') && !k.startsWith('metricsProvider.'))",
        message: "this key prefix is managed by the operator",
    },
    Rule {
        id: "R26",
        at: "spec.network.ports",
        rule: "!(self.client in [self.secureClient, self.peer, self.election, self.admin, self.metrics]) && !(self.secureClient in [self.peer, self.election, self.admin, self.metrics]) && !(self.peer in [self.election, self.admin, self.metrics]) && !(self.election in [self.admin, self.metrics]) && !(self.admin in [self.metrics])",
        message: "ports must differ",
    },
    Rule {
        id: "R27",
        at: "spec.network.ports",
        rule: "self.client == oldSelf.client && self.peer == oldSelf.peer && self.election == oldSelf.election && self.admin == oldSelf.admin && self.metrics == oldSelf.metrics",
        message: "the ports are fixed for the life of the ensemble, since clients and members could not find each other; for another client port create a Service with that port and targetPort client",
    },
    Rule {
        id: "R33",
        at: "spec.network",
        rule: "!has(self.ipFamilies) || !has(oldSelf.ipFamilies) || self.ipFamilies.size() == 0 || oldSelf.ipFamilies.size() == 0 || self.ipFamilies[0] == oldSelf.ipFamilies[0]",
        message: "the first of ipFamilies is fixed, since a Service cannot change its primary family; keep it first, and add the other one after it",
    },
    Rule {
        id: "R28",
        at: "spec.auth",
        rule: "!has(self.enforceSchemes) || !self.enforceSchemes.exists(s, s == 'sasl') || (has(self.clientSasl) && self.clientSasl != 'Disabled')",
        message: "the sasl scheme requires clientSasl to be Optional or Required",
    },
    Rule {
        id: "R29",
        at: "spec.tls",
        rule: "!has(self.clientAuth) || self.clientAuth == 'None' || !has(self.client) || self.client != 'Disabled'",
        message: "clientAuth needs client TLS: set client to Both or Required",
    },
    Rule {
        id: "R30",
        at: "spec.tls",
        rule: "!has(self.renewBefore) || !has(self.certificateLifetime) || duration(self.renewBefore) < duration(self.certificateLifetime)",
        message: "renewBefore must be shorter than certificateLifetime",
    },
    Rule {
        id: "R31",
        at: "spec.tls.issuer",
        rule: "(has(self.type) && self.type == 'CertManager') == has(self.certManager)",
        message: "certManager is set exactly when type is CertManager",
    },
    Rule {
        id: "R32",
        at: "spec.tls.issuer",
        rule: "(has(self.type) && self.type == 'Secret') == has(self.secretName)",
        message: "secretName is set exactly when type is Secret",
    },
];

/// Returns whether the rules reject this key in `config.additional`.
pub fn is_managed_setting(key: &str) -> bool {
    // The rules are the only list: their string literals are the keys, and the prefixes, which end with a dot.
    let rules = RULES.iter().filter(|rule| rule.rule.contains("self.additional.all("));
    let mut literals = rules.flat_map(|rule| rule.rule.split('\'').skip(1).step_by(2));
    literals.any(|literal| key == literal || literal.ends_with('.') && key.starts_with(literal))
}

/// Adds every rule to the schema.
pub fn add_to(schema: &mut Value) {
    for rule in RULES {
        let mut at = &mut *schema;
        for field in rule.at.split('.').filter(|field| !field.is_empty()) {
            at = at.get_mut("properties").and_then(|all| all.get_mut(field)).expect("rules name real fields");
        }
        let rules = at
            .as_object_mut()
            .expect("a schema is an object")
            .entry("x-kubernetes-validations")
            .or_insert_with(|| json!([]));
        let rules = rules.as_array_mut().expect("the entry is a list");
        rules.push(json!({"rule": rule.rule, "message": rule.message}));
    }
}
