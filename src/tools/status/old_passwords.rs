//! Asks the members how many connections of one user still have the old password.
//!
//! See also: the state of all rotations (`rotation`).

use futures_util::future::join_all;
use hyper::Method;
use quorate_api::report::MemberDocument;
use quorate_api::rotation::{OldPasswordCount, OldPasswordUse};
use quorate_api::tenant::TenantsReport;
use quorate_base::text::printable;
use quorate_security::hex;
use quorate_security::sasl::login_fingerprint;
use tokio::time::timeout;

use super::conditions::name;
use super::overview::{EnsembleOverview, Row};
use super::rotation::UNKNOWN_MEMBERS;
use crate::admin_port::{ANSWER_WAIT, AdminPort};
use crate::discovery::Members;

/// Returns the number of connections that the members would close if `user` had only `new_password`, or why that is
/// unknown. A member that has already finished the rotation has none. `members` needs an administrator's credential.
///
/// The clients of [`standbys`](super::rotation::standbys) are not counted.
pub async fn old_password_connections(
    members: &Members,
    overview: &EnsembleOverview,
    user: &str,
    new_password: &str,
) -> Result<u64, String> {
    let ports = members.serving_ports(overview).await;
    let replies = Vec::from_iter(join_all(ports.iter().map(ask_tenants)).await.into_iter().flatten());
    let new_login = hex(&login_fingerprint(user, new_password));

    let mut count = OldPasswordCount::default();
    for row in overview.members() {
        let reply = match replies.iter().find(|(sender, _)| is_report_of(row, sender)) {
            _ if !row.serves() || overview.misfit(row).is_some() => Err("does not serve"),
            None => Err("does not reply on its admin port"),
            Some((_, Err(error))) => Err(error.as_str()),
            Some((_, Ok(report))) => use_of(report, user, &new_login),
        };
        count.add(&name(row), reply);
    }
    if overview.may_have_other_members() {
        count.gaps.push(UNKNOWN_MEMBERS.to_owned());
    }
    count.total().ok_or_else(|| printable(&count.gaps.join("; ")))
}

/// Returns the server behind `port` with its tenants, or with a clause about its refusal; `None` if it does not reply.
async fn ask_tenants(port: &AdminPort) -> Option<(MemberDocument, Result<TenantsReport, String>)> {
    let sender = port.member().await?;
    let reply = timeout(ANSWER_WAIT, port.call(Method::GET, "tenants", Vec::new())).await.ok()?;
    let report = reply.and_then(|fields| Ok(serde_json::from_value(fields)?));
    Some((sender, report.map_err(|error| format!("does not list its logins ({error:#})"))))
}

/// Returns whether the server in `row` has sent `report`. Admin ports that the user has listed are in no order.
fn is_report_of(row: &Row, report: &MemberDocument) -> bool {
    row.report().is_some_and(|own| (own.id, &own.history) == (report.id, &report.history))
}

fn use_of(report: &TenantsReport, user: &str, new_login: &str) -> Result<OldPasswordUse, &'static str> {
    match (report.logins.get(user), report.rotations.get(user)) {
        (Some(login), _) if login == new_login => Ok(OldPasswordUse::NONE),
        (_, Some(rotation)) if rotation.next_login == new_login => Ok(rotation.into()),
        _ => Err("does not accept the new password"),
    }
}
