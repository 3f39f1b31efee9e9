//! The routes below `/v1/tenants`.
//!
//! Invariants:
//! * every reply and every decision includes the txns that were committed before the request;
//! * an order that is interrupted can be repeated.
//!
//! See also: the documents (`api::tenant`), what is written (`plan`), and how (`session`).

mod plan;
mod session;

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing::{info, warn};

use self::plan::{Order, Planner, Step};
use self::session::SuperSession;
use super::access::{Access, Caller};
use super::commands::authorization::check_administrator;
use super::commands::inspection::current_zxid;
use super::http::{AdminContext, Refusal, read_body, started};
use crate::handle::ServerHandle;
use crate::net::client::port::ClientPort;
use crate::report::fence;
use quorate_api::tenant::TenantsReport;
use quorate_client::connection::name_of;
use quorate_core::proto::ErrorCode;
use quorate_core::tree::acl::{SchemeState, Schemes};

pub(super) const ROUTE: &str = "/v1/tenants";
const BODY_BYTES_MAX: usize = 64 << 10;
/// How long one request works on its order.
const ORDER_WAIT: Duration = Duration::from_secs(20);
/// How often in a row a step may lose against concurrent writes.
const CONFLICTS_MAX: usize = 100;

/// Serves a request at or below [`ROUTE`].
pub(super) async fn answer(
    context: &AdminContext,
    request: Request<Incoming>,
    caller: Caller,
) -> Result<Value, Refusal> {
    let clients = started(context)?;
    if !fence::is_enabled(&clients.server.service) {
        return Err(conflict("tenants are off; set quorate.tenants=true on every member, and restart them"));
    }

    let access = Access::for_caller(caller, request.headers(), &context.token);
    if let Err((status, error)) =
        check_administrator(access, request.headers(), caller.address, &clients.server)
    {
        if let Some(suppressed) = context.tls.admin.record_rejection() {
            warn!(from = %caller.address, name = "tenants", error, suppressed, "admin command refused");
        }
        return Err((status, error));
    }

    let name = request.uri().path().get(ROUTE.len() + 1..).unwrap_or_default().to_owned();
    let parse: fn(&[u8]) -> serde_json::Result<Order> = match (request.method(), name.is_empty()) {
        (&Method::GET | &Method::HEAD, true) => return list(&clients).await,
        (&Method::PUT, false) => |body| serde_json::from_slice(body).map(Order::Change),
        (&Method::DELETE, false) => |body| serde_json::from_slice(body).map(Order::Remove),
        _ => return Err((StatusCode::METHOD_NOT_ALLOWED, "method not allowed".to_owned())),
    };
    let method = request.method().clone();
    let body = read_body(context, request, BODY_BYTES_MAX).await?;
    let order = parse(&body).map_err(|error| invalid(format!("invalid request body: {error}")))?;
    if let Order::Change(change) = &order {
        check_writers(&change.spec.writers, &clients.server.service.settings.schemes)?;
    }
    let planner = Planner::new(&name, order, clients.context.limits.frame_bytes_max as usize)?;

    let outcome = timeout(ORDER_WAIT, execute(planner, &clients)).await;
    outcome.map_err(|_| unavailable("the change is not finished yet; repeat it to continue"))??;
    info!(name, %method, from = %caller.address, "tenant changed");
    Ok(json!({ "name": name }))
}

/// Refuses writers of which none can log in, since the fence would shut their application out.
fn check_writers(writers: &[String], schemes: &Schemes) -> Result<(), Refusal> {
    let states = [("sasl:", schemes.sasl), ("x509:", schemes.x509), ("digest:", schemes.digest)];
    let is_disabled = |writer: &String| {
        states.iter().any(|(prefix, state)| writer.starts_with(prefix) && *state == SchemeState::Disabled)
    };
    match writers.first().filter(|_| writers.iter().all(is_disabled)) {
        Some(writer) => {
            Err(invalid(format!("{writer} cannot log in; enable its scheme on the servers first")))
        }
        None => Ok(()),
    }
}

async fn list(clients: &ClientPort) -> Result<Value, Refusal> {
    if !clients.is_serving() {
        return Err(unavailable("this server has no leader; try another member"));
    }
    current_zxid(clients).await.map_err(|error| unavailable(error.to_string()))?;

    let (service, now) = (Arc::clone(&clients.server.service), (clients.server.now)());
    let tenants = tokio::task::spawn_blocking(move || service.tenant_reports(now)).await;
    let users = clients.context.sasl_users.as_ref();
    Ok(json!(TenantsReport {
        tenants: tenants.map_err(|error| unavailable(error.to_string()))?,
        logins: users.map(|users| users.accepted().tenant_fingerprints()).unwrap_or_default(),
        rotations: clients.user_rotations(),
    }))
}

async fn execute(planner: Planner, clients: &Arc<ClientPort>) -> Result<(), Refusal> {
    let mut session = SuperSession::open(clients).await?;
    let outcome = take_steps(planner, &mut session, &clients.server).await;
    session.close().await;
    outcome
}

async fn take_steps(
    mut planner: Planner,
    session: &mut SuperSession,
    server: &ServerHandle,
) -> Result<(), Refusal> {
    let mut conflicts = 0;
    while conflicts < CONFLICTS_MAX {
        session.sync().await?;
        let step = server.service.tree.read(|tree| planner.next_step(tree))?;
        let outcome = match &step {
            Step::SealParent => session.seal_parent().await?,
            Step::Prepare(writes) | Step::Finish(writes) => session.multi(writes).await?,
        };
        match outcome {
            Ok(()) if matches!(step, Step::Finish(_)) => return Ok(()),
            Ok(()) => conflicts = 0,
            Err(error) => match refusal_of(error) {
                Some(refusal) => return Err(refusal),
                None => conflicts += 1,
            },
        }
    }
    Err(unavailable("too many concurrent changes; try again"))
}

/// Explains an error of the leader. Returns `None` if the tree has only changed since the step was planned.
fn refusal_of(error: i32) -> Option<Refusal> {
    let text = format!("the leader refused the change with {}", name_of(error));
    match ErrorCode::from_wire(error) {
        Some(ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode | ErrorCode::NotEmpty) => None,
        Some(ErrorCode::InvalidAcl) => {
            Some(unavailable("the leader does not enforce tenants; set quorate.tenants=true on every member"))
        }
        Some(ErrorCode::BadArguments) => Some(invalid(text)),
        Some(ErrorCode::QuotaExceeded) => {
            Some(conflict(format!("{text}; check the quotas of the path and of /zookeeper")))
        }
        Some(_) | None => Some(unavailable(text)),
    }
}

fn invalid(reason: impl Into<String>) -> Refusal {
    (StatusCode::BAD_REQUEST, reason.into())
}

fn conflict(reason: impl Into<String>) -> Refusal {
    (StatusCode::CONFLICT, reason.into())
}

fn unavailable(reason: impl Into<String>) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, reason.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_writer_needs_an_enabled_scheme() {
        let writers = ["sasl:solr", "ip:10.0.0.1"].map(str::to_owned);
        let is_valid = |count: usize| check_writers(&writers[..count], &Schemes::default()).is_ok();
        assert_eq!([0, 1, 2].map(is_valid), [true, false, true]);
    }
}
