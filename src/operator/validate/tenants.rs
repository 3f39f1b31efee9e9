//! Validates `spec.tenants`, and the fields that conflict with it.
//!
//! See also: versions without tenants (`plan::restarts::version`).

use std::collections::BTreeSet;

use kube::ResourceExt as _;

use super::ValidationError;
use crate::base::path;
use crate::crd::{ClientSasl, CoordinationEnsemble, TenantNamespace};
use crate::quantity;
use crate::render::{TENANT_USERS, tenant_users_of};

pub(super) fn check(resource: &CoordinationEnsemble) -> Result<(), ValidationError> {
    let spec = &resource.spec;
    // Only members with tenants report an open root, and only tenants get a path below a closed one.
    if spec.auth.closes_root() && !spec.has_tenants() {
        let problem = "a closed root needs tenants; set tenants.enabled, or remove the field";
        return Err(ValidationError::new("spec.auth.closeRoot", problem));
    }
    let Some(tenants) = spec.tenants.as_ref().filter(|tenants| tenants.enabled) else { return Ok(()) };

    if spec.auth.client_sasl == Some(ClientSasl::Disabled) {
        let problem = "tenants log in by SASL; remove the field, or set it to Optional or Required";
        return Err(ValidationError::new("spec.auth.clientSasl", problem));
    }
    if spec.auth.credentials_secret == Some(tenant_users_of(&resource.name_any())) {
        let problem = "the operator keeps the tenants' passwords under this name; use another Secret";
        return Err(ValidationError::new("spec.auth.credentialsSecret", problem));
    }
    if spec.pod.volumes.iter().any(|volume| volume.name == TENANT_USERS) {
        let problem = format!("the name {TENANT_USERS} is reserved while tenants are enabled; use another");
        return Err(ValidationError::new("spec.pod.volumes", problem));
    }

    let mut names = BTreeSet::new();
    for namespace in &tenants.namespaces {
        let invalid = |problem: String| {
            ValidationError::new("spec.tenants.namespaces", format!("{}: {problem}", namespace.name))
        };
        if !names.insert(&namespace.name) {
            return Err(invalid("listed twice; merge the entries".to_owned()));
        }
        check_namespace(namespace).map_err(invalid)?;
    }
    Ok(())
}

fn check_namespace(namespace: &TenantNamespace) -> Result<(), String> {
    for grant in &namespace.paths {
        path::validate(grant).map_err(|error| error.to_string())?;
        if matches!(grant.split('/').nth(1), Some("" | "zookeeper")) {
            return Err(format!("no tenant can have {grant}; grant a path such as /solr"));
        }
    }

    // `256m` is a quantity, but less than one byte.
    let bytes = namespace.quota.as_ref().and_then(|quota| quota.bytes.as_ref());
    match bytes.filter(|bytes| quantity::parse(&bytes.0).is_none_or(|amount| amount < quantity::ONE)) {
        Some(bytes) => Err(format!("{:?} is not a size; use a number with a unit, such as 256Mi", bytes.0)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::{Defaults, validate};

    #[test]
    fn closed_root_needs_tenants() {
        let spec = serde_yaml::from_str("auth: {closeRoot: true}").unwrap();
        let result =
            validate(&CoordinationEnsemble::new("zk", spec), &Defaults::of_image("quorate:0.3.0").unwrap());
        assert!(result.unwrap_err().to_string().contains("set tenants.enabled"));
    }

    #[test]
    fn invalid_fields_are_refused_only_while_tenants_are_enabled() {
        let defaults = Defaults::of_image("quorate:0.3.0").unwrap();
        for (namespaces, other, problem) in [
            ("", "auth: {clientSasl: Disabled}", "spec.auth.clientSasl"),
            ("", "auth: {credentialsSecret: zk-tenant-users}", "spec.auth.credentialsSecret"),
            ("", "pod: {volumes: [{name: tenant-users}]}", "spec.pod.volumes"),
            ("{name: a}, {name: a}", "", "a: listed twice"),
            ("{name: a, paths: [/]}", "", "no tenant can have /;"),
            ("{name: a, paths: [/zookeepers, /zookeeper/x]}", "", "no tenant can have /zookeeper/x"),
            ("{name: a, paths: [/a/../b]}", "", "relative component"),
            ("{name: a, quota: {bytes: 256m}}", "", "not a size"),
        ] {
            let [off, on] = [false, true].map(|enabled| {
                let spec = format!("tenants: {{enabled: {enabled}, namespaces: [{namespaces}]}}\n{other}");
                validate(&CoordinationEnsemble::new("zk", serde_yaml::from_str(&spec).unwrap()), &defaults)
            });
            assert!(off.is_ok(), "{off:?}");
            let error = on.unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
