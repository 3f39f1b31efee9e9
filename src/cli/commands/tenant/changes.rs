//! `quorate tenant add`, `set` and `remove`.

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_api::refusal::KnownRefusal;
use quorate_api::tenant::{TenantChange, TenantMode, TenantRemoval, TenantReport, TenantSpec};
use quorate_core::tree::tenant::{is_within, validate_spec};
use quorate_tools::status::table::size;
use quorate_tools::tenants::TenantList;
use serde_json::json;

use super::args::{AddArgs, ChangeArgs, RemoveArgs, SetArgs, SpecArgs};
use super::fetch;
use super::listing::print_isolation;
use crate::connection::admin_target::AdminTarget;
use crate::runtime::call;
use crate::terminal::confirm::has_terminal;
use crate::terminal::output::{printable, printable_json, say, with_commas};

pub fn add(args: &AddArgs) -> anyhow::Result<()> {
    let ChangeArgs { name, confirm, shared } = &args.change;
    let mut spec = TenantSpec::default();
    args.spec.validate()?;
    args.spec.apply(&mut spec);
    ensure!(
        !spec.writers.is_empty() || !spec.readers.is_empty(),
        "a tenant needs an identity, such as --writer sasl:{name}"
    );

    let endpoint = shared.connection.resolve_admin()?;
    crate::connection::note_chroot(&endpoint.servers);
    spec.path = endpoint.server_path(args.path.as_ref().unwrap_or(&format!("/{name}")))?;
    validate_spec(&spec).map_err(anyhow::Error::msg)?;

    // The server checks these, too, but a dry run does not reach it.
    let mut list = fetch(&endpoint)?;
    let removed = check_vacancy(&list, name, &spec.path)?;

    warn_of_unknown_users(&list, &spec, &TenantSpec::default());
    let change =
        TenantChange { spec, version: removed.as_ref().map(|it| it.version), adopts_data: args.adopt };
    if !confirm.dry_run {
        call(list.put(name, &change)).map_err(|error| match error.downcast_ref() {
            Some(KnownRefusal::PathExists(_)) if !args.adopt => {
                anyhow!("{error}; --adopt gives it to the tenant")
            }
            Some(_) | None => error,
        })?;
    }

    let mut done = format!("added at {}", change.spec.path);
    if let Some(removed) = &removed {
        done = format!("added again at {}", data_of(removed));
    } else if confirm.dry_run && !args.adopt {
        done.push_str(", unless that path exists");
    } else if !confirm.dry_run && args.adopt {
        // A mistyped path is created, while the intended one stays open.
        let tenant = find(&fetch(&endpoint).context("the tenant was added, but cannot be listed")?, name)?;
        if tenant.nodes <= 1 && tenant.bytes == 0 {
            eprintln!("warning: {} had no data to adopt; is it the right path?", change.spec.path);
        }
        done = format!("added at {}", data_of(&tenant));
    }
    print_result(&args.change, &list, &change.spec, &done)
}

pub fn set(args: &SetArgs) -> anyhow::Result<()> {
    let ChangeArgs { name, confirm, shared } = &args.change;
    ensure!(
        args.spec != SpecArgs::default() || !args.revoke.is_empty(),
        "nothing to change; pass --writer, --reader, --revoke, --mode, --nodes or --bytes"
    );
    args.spec.validate()?;

    let target = AdminTarget::resolve(&shared.connection)?;
    let mut list = fetch(&target.endpoint)?;
    let tenant = find(&list, name)?;
    if !args.force {
        check_unowned(&tenant)?;
    }

    let mut spec = tenant.spec.clone();
    args.spec.apply(&mut spec);
    revoke(&mut spec, &args.revoke)?;
    if (tenant.spec.mode, spec.mode) == (TenantMode::Enforce, TenantMode::Report) {
        require_consent(&args.change, &target, &list, &opening(&tenant))?;
    }
    for (used, limit, unit) in
        [(tenant.nodes, spec.quota.nodes, "nodes"), (tenant.bytes, spec.quota.bytes, "bytes")]
    {
        if limit.is_some_and(|limit| used > limit) {
            eprintln!("warning: tenant {name} has {} {unit}, which is above its quota", with_commas(used));
        }
    }

    warn_of_unknown_users(&list, &spec, &tenant.spec);
    let change = TenantChange { spec, version: Some(tenant.version), adopts_data: false };
    if !confirm.dry_run {
        call(list.put(name, &change))?;
    }
    print_result(&args.change, &list, &change.spec, "changed")
}

pub fn remove(args: &RemoveArgs) -> anyhow::Result<()> {
    let ChangeArgs { name, confirm, shared } = &args.change;
    let target = AdminTarget::resolve(&shared.connection)?;
    let mut list = fetch(&target.endpoint)?;
    let tenant = find(&list, name)?;
    if !args.force {
        check_unowned(&tenant)?;
    }

    // The mode `report` has no fence that could stay.
    let opens_data = !args.delete_data && (args.open_data || tenant.spec.mode == TenantMode::Report);
    if !args.delete_data && !opens_data {
        let effect = format!("closes {} to all but super", data_of(&tenant));
        require_consent(&args.change, &target, &list, &effect)?;
        return close(&args.change, list, &tenant);
    }

    let effect = if opens_data { opening(&tenant) } else { format!("deletes {}", data_of(&tenant)) };
    require_consent(&args.change, &target, &list, &effect)?;
    if !confirm.dry_run {
        let removal = TenantRemoval { version: tenant.version, deletes_data: args.delete_data, opens_data };
        call(list.remove(name, removal))?;
    }
    print_result(&args.change, &list, &tenant.spec, &format!("removed, which {effect}"))
}

/// Shuts everybody out of a tenant. That is sent as a change, since a member of 0.6.0 would lift the fence at a removal.
fn close(args: &ChangeArgs, mut list: TenantList, tenant: &TenantReport) -> anyhow::Result<()> {
    let spec = tenant.spec.to_closed();
    if !args.confirm.dry_run {
        let change = TenantChange { spec: spec.clone(), version: Some(tenant.version), adopts_data: false };
        call(list.put(&args.name, &change))?;
    }

    let done = format!(
        "closed, and stays listed: only super can use {}. To remove it, add --delete-data or --open-data",
        data_of(tenant)
    );
    print_result(args, &list, &spec, &done)
}

/// Fails if a tenant has the name or the path. Returns the entry that a removed tenant with both has left.
fn check_vacancy(list: &TenantList, name: &str, path: &str) -> anyhow::Result<Option<TenantReport>> {
    let is_removed = |tenant: &TenantReport| tenant.spec.is_closed() && tenant.spec.owner.is_none();
    let overlaps = |it: &&TenantReport| is_within(&it.spec.path, path) || is_within(path, &it.spec.path);
    let Some(other) = list.tenants.get(name).or_else(|| list.tenants.values().find(overlaps)) else {
        return Ok(None);
    };

    let (other_name, other_path) = (printable(&other.name), printable(&other.spec.path));
    if !is_removed(other) {
        ensure!(other.name != name, "tenant {name} exists; change it with `quorate tenant set`");
        bail!("{path} overlaps {other_path} of tenant {other_name}");
    }
    ensure!(
        other.name == name && other.spec.path == path,
        "the removed tenant {other_name} keeps {other_path} closed; reopen it with `quorate tenant add {other_name} \
         --path {other_path}`, or run `quorate tenant remove {other_name}` with --delete-data or --open-data"
    );
    Ok(Some(other.clone()))
}

/// Warns of the SASL users that `spec` adds to `old`, and that no member has among the users of tenants.
fn warn_of_unknown_users(list: &TenantList, spec: &TenantSpec, old: &TenantSpec) {
    let is_new = |identity: &&String| !old.writers.contains(identity) && !old.readers.contains(identity);
    let identities = spec.writers.iter().chain(&spec.readers).filter(is_new);
    for user in identities.filter_map(|identity| identity.strip_prefix("sasl:")) {
        if !list.users.is_empty() && !list.users.contains(user) {
            eprintln!("warning: no member has {} in quorate.tenantUsers; check the name", printable(user));
        }
    }
}

fn find(list: &TenantList, name: &str) -> anyhow::Result<TenantReport> {
    list.tenants
        .get(name)
        .cloned()
        .with_context(|| format!("there is no tenant {name}; see `quorate tenant list`"))
}

fn check_unowned(tenant: &TenantReport) -> anyhow::Result<()> {
    let Some(owner) = &tenant.spec.owner else { return Ok(()) };
    bail!(
        "the operator manages tenant {}; change or delete the CoordinationTenant {}, or pass --force if that is gone",
        tenant.name,
        printable(owner)
    )
}

/// Removes identities. An unknown one is an error, since a typo would leave the access in place.
fn revoke(spec: &mut TenantSpec, identities: &[String]) -> anyhow::Result<()> {
    let known = [spec.writers.as_slice(), spec.readers.as_slice()].concat();
    ensure!(
        identities.iter().all(|identity| known.contains(identity)),
        "--revoke names an identity that the tenant does not have; it has [{}]",
        printable(&known.join(", "))
    );
    spec.writers.retain(|identity| !identities.contains(identity));
    spec.readers.retain(|identity| !identities.contains(identity));
    Ok(())
}

fn data_of(tenant: &TenantReport) -> String {
    let unit = if tenant.nodes == 1 { "node" } else { "nodes" };
    format!("{} ({} {unit}, {})", printable(&tenant.spec.path), with_commas(tenant.nodes), size(tenant.bytes))
}

fn opening(tenant: &TenantReport) -> String {
    format!("opens {} to every client that its ACLs admit", data_of(tenant))
}

/// Asks on a terminal. A script needs `--yes`.
fn require_consent(
    args: &ChangeArgs,
    target: &AdminTarget,
    list: &TenantList,
    effect: &str,
) -> anyhow::Result<()> {
    let (confirm, ensemble) = (args.confirm, target.describe(std::slice::from_ref(&list.port)));
    ensure!(
        confirm.yes || confirm.dry_run || has_terminal(),
        "nothing was changed: on {ensemble}, this {effect}; pass --yes"
    );
    confirm.confirm(&format!("On {ensemble}, this {effect}. Continue?"))
}

fn print_result(args: &ChangeArgs, list: &TenantList, spec: &TenantSpec, done: &str) -> anyhow::Result<()> {
    let (name, dry_run) = (&args.name, args.confirm.dry_run);
    if args.shared.json {
        let result =
            json!({"name": name, "spec": spec, "dryRun": dry_run, "isolation": list.isolation().to_json()});
        return Ok(say!("{}", printable_json(&result.to_string()))?);
    }
    say!("tenant {name} {}{done}", if dry_run { "would be " } else { "" })?;
    print_isolation(list)
}
