//! Lists and changes the tenants of an ensemble, on the admin ports of its members.
//!
//! Invariants:
//! * a change names the version that was listed, so it never overwrites a concurrent one;
//! * refusals are summed over the members that reply, and the others are reported.
//!
//! See also: the routes (`api::tenant`), the holes (`status::isolation`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::future::join_all;
use hyper::Method;
use quorate_api::report::MemberDocument;
use quorate_api::tenant::{
    RefusedClient, TenantChange, TenantMode, TenantQuota, TenantRemoval, TenantReport, TenantsReport,
};
use quorate_base::Address;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::admin_address::Admin;
use crate::admin_port::AdminPort;
use crate::discovery::survey::survey;
use crate::discovery::{Members, Replies};
use crate::status::isolation::Isolation;
use crate::status::overview::EnsembleOverview;
use quorate_api::server_info::ServerInfo;

/// Timeout for the list of one member.
const REPLY_WAIT: Duration = Duration::from_secs(10);

/// The tenants of an ensemble.
#[derive(Debug)]
pub struct TenantList {
    /// By name, with the refusals of all members that have replied.
    pub tenants: BTreeMap<String, TenantReport>,
    /// The users in `quorate.tenantUsers` of those members.
    pub users: BTreeSet<String>,
    /// Those whom some member lacks, or knows with another password.
    pub uneven_users: BTreeSet<String>,
    /// Those for whom some member has a next password.
    pub rotating_users: BTreeSet<String>,
    /// The members that have not replied, each with the reason.
    pub silent: Vec<String>,
    /// As the members have reported it, before any change of this list.
    reported: Isolation,
    /// The member whose entries these are. It also takes the changes.
    pub port: AdminPort,
}

/// The reply of one member.
struct MemberTenants {
    port: AdminPort,
    document: MemberDocument,
    tenants: Vec<TenantReport>,
    /// The fingerprint of each user's login.
    logins: BTreeMap<String, String>,
    rotating_users: Vec<String>,
}

impl TenantList {
    /// Queries all members. `members.servers` may be empty if `members.admin` lists ports.
    pub async fn fetch(members: &Members) -> anyhow::Result<TenantList> {
        let Replies { items: ports, mut silent } = members.admin_ports().await?;
        let mut replies = Vec::new();
        let results = join_all(ports.iter().map(|port| timeout(REPLY_WAIT, ask(port)))).await;
        for (port, result) in ports.iter().zip(results) {
            match result.unwrap_or_else(|_| Err(anyhow!("{}: response timed out", port.host))) {
                Ok(reply) => replies.push(reply),
                Err(error) => silent.push(format!("{error:#}")),
            }
        }

        // The leader comes first, since a follower may lack the last change.
        replies.sort_by_key(|reply| (reply.document.role != "Leader", reply.document.id));
        let Some(first) = replies.first() else { bail!("{}", silent.join("\n")) };
        let (overview, port) = (overview(members, &first.document).await, first.port.clone());
        check_same_ensemble(&overview, &replies)?;

        replies.dedup_by_key(|reply| reply.document.id);
        if silent.is_empty() {
            let ids = overview.rows.iter().filter_map(|row| row.id);
            let unasked = ids.filter(|id| replies.iter().all(|reply| reply.document.id != id.0));
            silent.extend(unasked.map(|id| format!("member {id}: --admin does not name it")));
        }

        let users: BTreeSet<String> = replies.iter().flat_map(|reply| reply.logins.keys().cloned()).collect();
        let is_uneven = |user: &&String| {
            replies.iter().any(|reply| reply.logins.get(*user) != replies[0].logins.get(*user))
        };
        Ok(TenantList {
            uneven_users: users.iter().filter(is_uneven).cloned().collect(),
            users,
            rotating_users: replies.iter().flat_map(|reply| reply.rotating_users.clone()).collect(),
            tenants: sum_refusals(replies),
            silent,
            reported: Isolation::from_reports(&overview),
            port,
        })
    }

    pub fn isolation(&self) -> Isolation {
        let reporting = self.tenants.values().filter(|tenant| tenant.spec.mode == TenantMode::Report).count();
        let quota_bytes = TenantQuota::total_bytes(self.tenants.values().map(|tenant| tenant.spec.quota));
        Isolation { tenants: self.tenants.len(), reporting, quota_bytes, ..self.reported.clone() }
    }

    pub fn to_json(&self) -> Value {
        let tenants = Vec::from_iter(self.tenants.values());
        let mut json =
            json!({"tenants": tenants, "isolation": self.isolation().to_json(), "silent": self.silent});
        if !self.rotating_users.is_empty() {
            json["rotatingUsers"] = json!(self.rotating_users);
        }
        json
    }

    /// Adds or changes a tenant, also in this list.
    pub async fn put(&mut self, name: &str, change: &TenantChange) -> anyhow::Result<()> {
        self.port.call(Method::PUT, &format!("tenants/{name}"), serde_json::to_vec(change)?).await?;
        let tenant = self.tenants.entry(name.to_owned()).or_default();
        (tenant.name, tenant.spec) = (name.to_owned(), change.spec.clone());
        Ok(())
    }

    /// Removes a tenant, also from this list.
    pub async fn remove(&mut self, name: &str, removal: TenantRemoval) -> anyhow::Result<()> {
        self.port.call(Method::DELETE, &format!("tenants/{name}"), serde_json::to_vec(&removal)?).await?;
        self.tenants.remove(name);
        Ok(())
    }
}

/// Queries one member. An error names it.
async fn ask(port: &AdminPort) -> anyhow::Result<MemberTenants> {
    let document = port.ask_member().await?;
    ask_tenants(port, document).await.with_context(|| port.host.clone())
}

async fn ask_tenants(port: &AdminPort, document: Value) -> anyhow::Result<MemberTenants> {
    let document: MemberDocument =
        serde_json::from_value(document).context("not an admin port of Quorate")?;
    ensure!(document.fence.is_some(), "tenants are off; set quorate.tenants=true, and restart the server");
    let TenantsReport { tenants, logins, rotations } =
        serde_json::from_value(port.call(Method::GET, "tenants", Vec::new()).await?)?;
    ensure!(document.serving, "the server has no leader");

    let rotating_users = rotations.into_keys().collect();
    Ok(MemberTenants { port: port.clone(), document, tenants, logins, rotating_users })
}

/// Surveys the ensemble. Without client ports, it finds the members from the admin ports.
async fn overview(members: &Members, document: &MemberDocument) -> EnsembleOverview {
    let (Admin::At(ports), []) = (&members.admin, members.servers.as_slice()) else {
        return members.overview().await;
    };
    let hosts = Vec::from_iter(ports.iter().map(|at| Address { port: 0, ..at.address.clone() }));
    let mut overview = survey(&hosts, &members.admin, &members.transport).await;

    // A standalone server has no id by which the survey could assign its report.
    if let (None, [row]) = (&overview.ensemble, overview.rows.as_mut_slice()) {
        row.answer.info = ServerInfo::of_report(document).unwrap_or_default();
    }
    overview
}

/// Fails if the ports lead to several ensembles, so that a change might reach the wrong one.
fn check_same_ensemble(overview: &EnsembleOverview, replies: &[MemberTenants]) -> anyhow::Result<()> {
    let surveyed = overview.rows.iter().filter_map(|row| row.answer.info.report.as_ref());
    let serving = surveyed.chain(replies.iter().map(|reply| &reply.document)).filter(|report| report.serving);
    let histories = BTreeSet::from_iter(serving.filter_map(|report| Some(&report.history.as_ref()?.id)));
    ensure!(
        histories.len() <= 1,
        "these servers and admin ports belong to several ensembles; see quorate status"
    );
    Ok(())
}

/// Returns the tenants of the first reply, with the refusals of all.
fn sum_refusals(replies: Vec<MemberTenants>) -> BTreeMap<String, TenantReport> {
    let mut lists = replies.into_iter().map(|reply| reply.tenants);
    let first = lists.next().unwrap_or_default();
    let mut sums = BTreeMap::from_iter(first.into_iter().map(|tenant| (tenant.name.clone(), tenant)));
    for tenant in lists.flatten() {
        if let Some(sum) = sums.get_mut(&tenant.name) {
            sum.refusals += tenant.refusals;
            sum.quota_refusals += tenant.quota_refusals;
            sum.refused_clients_truncated |= tenant.refused_clients_truncated;
            tenant
                .refused_clients
                .into_iter()
                .for_each(|client| add_client(&mut sum.refused_clients, client));
        }
    }
    sums
}

fn add_client(sums: &mut Vec<RefusedClient>, client: RefusedClient) {
    let Some(sum) = sums.iter_mut().find(|sum| sum.identities == client.identities) else {
        return sums.push(client);
    };
    sum.reads += client.reads;
    sum.writes += client.writes;
    sum.watches += client.watches;
    if client.last_seen_ms > sum.last_seen_ms {
        (sum.last_seen_ms, sum.last_address) = (client.last_seen_ms, client.last_address);
    }
}
