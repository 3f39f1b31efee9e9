//! A model of a cluster in which plans for tenants take effect.

mod moves;
mod plans;
mod reconciles;
mod rotations;
mod unknown_features;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::old_ensemble::{OldEnsemble, OldMembers};
use super::plan::{TenantAction, plan};
use super::secrets::{self, SecretWrite, Texts};
use super::state::{
    ClientEndpoints, EnsembleKey, FINALIZER, MemberReplies, TenancyState, TenantListing, is_open,
};
use super::status::status;
use crate::api::tenant::{TenantChange, TenantReport, TenantsReport, UserRotation};
use crate::crd::{CoordinationEnsemble, CoordinationTenant};
use crate::security::bundle::TRUST_STORE;
use crate::security::sasl::{NEXT_FILE, NextPasswords};
use crate::tests::mock::merge::merge;

/// The ensemble `platform/main` with one member, and its tenants.
struct World {
    state: TenancyState,
    entries: Vec<TenantReport>,
    clock: i64,
}

fn yaml<T: DeserializeOwned>(text: &str) -> T {
    serde_json::from_value(serde_yaml::from_str(text).unwrap()).unwrap()
}

/// Changes an entry as a member does.
fn put_entry(entries: &mut Vec<TenantReport>, name: &str, change: &TenantChange) {
    let old = entries.iter().position(|entry| entry.name == name).map(|index| entries.remove(index));
    assert_eq!(
        old.as_ref().map(|old| (old.version, &old.spec.path)),
        change.version.map(|version| (version, &change.spec.path))
    );
    let old = old.unwrap_or_default();
    entries.push(TenantReport {
        name: name.to_owned(),
        version: old.version + 1,
        spec: change.spec.clone(),
        ..old
    });
}

fn fingerprints(users: Option<&Secret>) -> Texts {
    let logins = users.map(secrets::texts).unwrap_or_default();
    logins.iter().map(|(user, password)| (user.clone(), secrets::fingerprint(user, password))).collect()
}

/// Returns the list of a member of this version that has loaded `users`, and has no connections.
fn member_report(entries: &[TenantReport], users: Option<&Secret>) -> TenantsReport {
    let (texts, mut logins) = (users.map(secrets::texts).unwrap_or_default(), fingerprints(users));
    let file = logins.remove(NEXT_FILE).and_then(|_| NextPasswords::parse(&texts[NEXT_FILE]).ok());
    let rotation = |(user, present): (&String, &String)| {
        let next_login = secrets::fingerprint(user, file.as_ref()?.next_of(user, present)?.reveal());
        Some((user.clone(), UserRotation { next_login, ..UserRotation::default() }))
    };
    TenantsReport {
        tenants: entries.to_vec(),
        logins,
        rotations: texts.iter().filter_map(rotation).collect(),
    }
}

fn written(old: Option<&Secret>, write: &SecretWrite) -> Secret {
    let mut secret = json!(old);
    merge(&mut secret, &write.patch);
    if let Some(trusted) = &write.trusted {
        secret["data"][TRUST_STORE] = json!(ByteString(trusted.clone().into_bytes()));
    }
    serde_json::from_value(secret).unwrap()
}

impl World {
    fn new(namespaces: &str) -> World {
        let mut ensemble = CoordinationEnsemble::new(
            "main",
            yaml(&format!("tenants: {{enabled: true, namespaces: [{namespaces}]}}")),
        );
        ensemble.metadata.uid = Some("ensemble".to_owned());
        let [plain, secure] = [2181, 2281].map(|port| format!("main-client.platform.svc:{port}"));
        let state = TenancyState {
            key: EnsembleKey { namespace: "platform".to_owned(), name: "main".to_owned() },
            ensemble: Some(ensemble),
            has_unknown_features: false,
            listing: TenantListing { namespaces: [None].into(), ..TenantListing::default() },
            users: None,
            ordinary_users: BTreeSet::new(),
            secrets: BTreeMap::new(),
            endpoints: Some(ClientEndpoints { plain, secure, trusted: "CA".to_owned() }),
            members: Ok(MemberReplies::default()),
            old_ensembles: BTreeMap::new(),
            seed: [0; 32],
            now_ms: 0,
        };
        World { state, entries: Vec::new(), clock: 0 }
    }

    fn edit_ensemble(&mut self, patch: &str) {
        let ensemble = self.state.ensemble.as_mut().unwrap();
        let mut spec = json!(ensemble.spec);
        merge(&mut spec, &yaml(patch));
        ensemble.spec = serde_json::from_value(spec).unwrap();
    }

    /// Creates or changes the tenant `NAMESPACE/NAME`.
    fn apply(&mut self, owner: &str, fields: &str) -> &mut World {
        let spec: Value = yaml(&format!("{{ensemble: {{name: main, namespace: platform}}, {fields}}}"));
        let (namespace, name) = owner.split_once('/').unwrap();
        self.clock += 1000;
        let mut tenant = CoordinationTenant::new(name, serde_json::from_value(spec).unwrap());
        tenant.metadata.namespace = Some(namespace.to_owned());
        tenant.metadata.uid = Some(self.clock.to_string());
        tenant.metadata.creation_timestamp = Some(crate::status::now(self.clock));
        match self.tenant(owner) {
            Some(old) => old.spec = tenant.spec,
            None => self.state.listing.tenants.push(tenant),
        }
        self
    }

    fn delete(&mut self, owner: &str) -> &mut World {
        self.tenant(owner).unwrap().metadata.deletion_timestamp = Some(crate::status::now(0));
        self
    }

    fn tenant(&mut self, owner: &str) -> Option<&mut CoordinationTenant> {
        self.state.listing.tenants.iter_mut().find(|tenant| tenant.owner() == owner)
    }

    /// Executes plans until nothing is written. Returns the tenants' reasons, the logins, and the entries' paths; those
    /// of closed entries in brackets.
    fn settle(&mut self) -> String {
        assert!((0..6).any(|_| !self.step()), "the plans keep writing");
        let tenants = self.state.listing.tenants.iter();
        let reasons: Vec<_> =
            tenants.map(|tenant| tenant.status.as_ref().unwrap().conditions[0].reason.as_str()).collect();
        let users: Vec<_> = fingerprints(self.state.users.as_ref()).into_keys().collect();
        let path = |entry: &TenantReport| {
            if is_open(entry) { entry.spec.path.clone() } else { format!("({})", entry.spec.path) }
        };
        let mut paths: Vec<_> = self.entries.iter().map(path).collect();
        paths.sort();
        [reasons.join(" "), users.join(" "), paths.join(" ")].join("|")
    }

    /// Executes one plan, and returns whether it wrote anything.
    fn step(&mut self) -> bool {
        if let Ok(members) = &mut self.state.members {
            let report = member_report(&self.entries, self.state.users.as_ref());
            members.in_sync.insert("main-0".to_owned(), Some(report));
        }
        self.write(|| true)
    }

    /// Executes one plan with the members' replies as they are, and returns whether it had any write. `arrives` is called
    /// for each write of a Secret or a status, in their order, and says whether it takes effect.
    fn write(&mut self, mut arrives: impl FnMut() -> bool) -> bool {
        self.clock += 1000;
        self.state.seed[..8].copy_from_slice(&self.clock.to_le_bytes());
        self.state.now_ms = self.clock;
        if let Ok(members) = &mut self.state.members {
            members.entries = self.entries.clone();
        }

        let state = self.state.clone();
        let plan = plan(&state);
        let mut has_written = plan.users.is_some() || !plan.closures.is_empty();
        let has_logins = plan.users.is_none() || arrives();
        if let Some(write) = plan.users.as_ref().filter(|_| has_logins) {
            self.state.users = Some(written(state.users.as_ref(), write));
        }
        plan.closures.iter().for_each(|(name, change)| put_entry(&mut self.entries, name, change));
        for plan in &plan.tenants {
            for action in &plan.actions {
                if !matches!(action, TenantAction::WriteSecret(_)) || (has_logins && arrives()) {
                    self.execute(&plan.tenant.owner(), action);
                }
            }
            let status = Some(status(&state, plan, &plan.readiness, self.clock));
            has_written |= !plan.actions.is_empty() || status != plan.tenant.status;
            if status != plan.tenant.status && arrives() {
                self.tenant(&plan.tenant.owner()).unwrap().status = status;
            }
        }

        for gone in
            self.state.listing.tenants.extract_if(.., |tenant| tenant.is_deleted() && !tenant.has_finalizer())
        {
            self.state.secrets.remove(&gone.user());
        }
        has_written
    }

    fn execute(&mut self, owner: &str, action: &TenantAction) {
        let tenant = self.tenant(owner).unwrap();
        assert_eq!(tenant.has_finalizer(), *action != TenantAction::AddFinalizer);
        let user = tenant.user();
        match action {
            TenantAction::AddFinalizer => tenant.metadata.finalizers = Some(vec![FINALIZER.to_owned()]),
            TenantAction::RemoveFinalizer => tenant.metadata.finalizers = None,
            TenantAction::PutEntry(name, change) => put_entry(&mut self.entries, name, change),
            TenantAction::DeleteData(name, _) => self.entries.retain(|entry| entry.name != *name),
            TenantAction::WriteSecret(write) => {
                let old = self.state.secrets.remove(&user).map(Result::unwrap);
                self.state.secrets.insert(user, Ok(written(old.as_ref(), write)));
            }
        }
    }

    fn secret(&mut self, user: &str) -> &mut Secret {
        self.state.secrets.get_mut(user).unwrap().as_mut().unwrap()
    }

    fn password(&mut self, user: &str) -> String {
        secrets::texts(self.secret(user))["password"].clone()
    }
}
