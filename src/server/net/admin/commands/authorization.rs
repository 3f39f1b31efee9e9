//! The commands that need a credential: authorization, rate limit, execution.
//!
//! In: requests with `Authorization: SCHEME CREDENTIAL`. Out: 401, 403, 429, 503, or the result.
//!
//! Invariants:
//! * a caller needs the token, a member's certificate or the password of super; the token for backups is enough for
//!   snapshots;
//! * a user in the ACL of `/` counts only for `snapshot` and `restore`, only if the configuration enables that command
//!   explicitly, and never with tenants: while `/` is open, any client can close it with its own user;
//! * even then, the user counts only while no anonymous client may change that ACL;
//! * a disabled command is refused before it uses up a permit.
//!
//! See also: the copy of the tree (`snapshot_transfer`).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Request, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing::{info, warn};

use super::{CommandRequest, Commands, HttpResponse, NOT_SERVING, refused, success};
use crate::handle::ServerHandle;
use crate::net::admin::access::Access;
use crate::net::admin::http::Refusal;
use crate::net::client::port::ClientPort;
use crate::net::dial::human_duration;
use crate::report::fence::{self, Audience};
use quorate_api::refusal::TOKEN_ADVICE;
use quorate_api::report::{EMPTY_RESTORE, OPEN_ROOT};
use quorate_base::{LogThrottle, Millis};
use quorate_core::proto::{Acl, Id, perms};
use quorate_core::tree::{AclCheck, acl};

/// Maximum size of the body of `shed_connections`.
const ORDER_BYTES_MAX: usize = 4096;
/// Timeout for reading that body.
const ORDER_WAIT: Duration = Duration::from_secs(10);

/// Which commands are enabled, and their rate limit.
#[derive(Debug)]
pub struct CommandLimits {
    /// The limit of `snapshot`: one in an interval, as for log lines. `None` disables the command
    /// (`admin.snapshot.enabled`).
    pub snapshot: Option<LogThrottle>,
    /// The same for `restore` (`admin.restore.enabled`).
    pub restore: Option<LogThrottle>,
    /// `admin.rateLimiterIntervalInMS`: that interval. Default 5 min.
    pub interval: Millis,
    /// The commands that the configuration enables explicitly, which a user in the ACL of `/` may run.
    pub for_root_users: Vec<&'static str>,
}

impl Default for CommandLimits {
    fn default() -> CommandLimits {
        let interval = Millis(300_000);
        let limit = || Some(LogThrottle::new(interval));
        CommandLimits { snapshot: limit(), restore: limit(), interval, for_root_users: Vec::new() }
    }
}

/// The start of the refusal for a caller who is no administrator.
pub(in crate::net::admin) const NO_ADMINISTRATOR: &str =
    "this command requires the admin token or the password of super";

impl CommandLimits {
    /// Returns the reply to a request over the rate limit.
    fn rate_limited(&self, name: &str) -> HttpResponse {
        let interval = human_duration(self.interval.as_duration());
        let reason =
            format!("{name} is allowed once in {interval} (admin.rateLimiterIntervalInMS); try again later");
        refused(StatusCode::TOO_MANY_REQUESTS, name, &reason)
    }
}

/// Returns the reply of a command that the setting `key` disables.
fn switched_off(name: &str, key: &str) -> HttpResponse {
    refused(StatusCode::SERVICE_UNAVAILABLE, name, &format!("{name} is disabled: {key} is not true"))
}

impl Commands {
    /// Checks the caller's credential, and runs a command that needs one.
    pub(super) async fn guarded(
        &self,
        command: CommandRequest<'_>,
        clients: Option<Arc<ClientPort>>,
    ) -> HttpResponse {
        let name = command.name;
        let Some(clients) = clients else {
            return refused(StatusCode::OK, name, NOT_SERVING);
        };
        if let Err(refusal) = self.authorize(&command, &clients.server) {
            return refuse(&command, refusal, &clients.server);
        }

        // A standby is promoted also when it has lost its source, and does not serve.
        let (request, access) = (command.request, command.access);
        if name == "promote" {
            return super::promotion::promote(request.uri().query(), &clients).await;
        }
        // A full disk may be why the server does not serve.
        if name == "purge" {
            return super::purge::answer(request.uri().query(), self.inspection.data_dir(), &clients.server)
                .await;
        }
        if !clients.is_serving() {
            return refused(StatusCode::OK, name, NOT_SERVING);
        }

        match name {
            "snapshot" => self.snapshot(request.uri().query(), access, &clients.server).await,
            "restore" => self.restore(request.into_body(), &clients.server).await,
            "close_sessions" => {
                super::close_sessions::answer(request.uri().query(), command.from, &clients).await
            }
            "shed_connections" => shed(request, &clients).await,
            // The files hold the whole tree.
            "history_file" | "history_files" if self.limits.snapshot.is_none() => {
                switched_off(name, "admin.snapshot.enabled")
            }
            _ => self.inspection.answer(name, request.uri().query(), Audience::Administrator, &clients).await,
        }
    }

    /// Checks that the caller is an administrator, or has another credential that is enough for this command.
    fn authorize(&self, command: &CommandRequest<'_>, server: &ServerHandle) -> Result<(), Refusal> {
        let (name, headers) = (command.name, command.request.headers());
        if command.access == Access::Backup && name == "snapshot" {
            return Ok(());
        }
        let Err((status, error)) = check_administrator(command.access, headers, command.from, server) else {
            return Ok(());
        };
        if !["snapshot", "restore"].contains(&name) || fence::has_tenants(&server.service) {
            return Err((status, error));
        }

        // ZooKeeper's recipe for backups: a user with all permissions on the root.
        let root_users = "A user with all permissions in the ACL of /";
        if !self.limits.for_root_users.contains(&name) {
            return Err((
                status,
                format!("{error}. {root_users} counts only with admin.{name}.enabled=true in zoo.cfg"),
            ));
        }
        let identities = authenticate(headers, command.from, server).unwrap_or_default();
        server.service.tree.read(|tree| {
            let root = tree.node("/").expect("the root always exists").acl();
            match is_named_user(root, &identities) {
                // While the ACL is open, any client could have added itself to it, so its users prove nothing.
                true if is_open(server.service.settings.acl_check, root) => {
                    Err((status, OPEN_ROOT.to_owned()))
                }
                true => Ok(()),
                false => Err((status, format!("{error}. {root_users} counts, too"))),
            }
        })
    }

    async fn snapshot(&self, query: Option<&str>, access: Access, server: &ServerHandle) -> HttpResponse {
        let stats = &server.stats;
        let Some(limit) = &self.limits.snapshot else {
            return switched_off("snapshot", "admin.snapshot.enabled");
        };

        // The limit does not apply to a caller with a token: a scheduled backup must neither fail because of a recent
        // snapshot, nor block the next one.
        let is_limited = !matches!(access, Access::Backup | Access::Full) && self.limits.interval > Millis(0);
        if is_limited && limit.record((server.clock)()).is_none() {
            stats.snapshots_limited.add(1);
            return self.limits.rate_limited("snapshot");
        }

        match super::snapshot_transfer::snapshot(server, query).await {
            Ok(answer) => answer,
            Err(error) => {
                warn!(error, "snapshot command failed");
                stats.snapshot_errors.add(1);
                refused(StatusCode::INTERNAL_SERVER_ERROR, "snapshot", &error)
            }
        }
    }

    async fn restore(&self, body: Incoming, server: &ServerHandle) -> HttpResponse {
        let stats = &server.stats;
        let Some(limit) = &self.limits.restore else {
            return switched_off("restore", "admin.restore.enabled");
        };

        // A request without a body shows whether a restore would be accepted, and uses up no permit.
        let now = (server.clock)();
        let is_permitted = if body.is_end_stream() { limit.is_due(now) } else { limit.record(now).is_some() };
        if !is_permitted && self.limits.interval > Millis(0) {
            stats.restores_limited.add(1);
            return self.limits.rate_limited("restore");
        }
        if body.is_end_stream() {
            // The client's fault, but a 500 in ZooKeeper.
            return refused(StatusCode::INTERNAL_SERVER_ERROR, "restore", EMPTY_RESTORE);
        }

        let started = Instant::now();
        match super::snapshot_transfer::restore(body, server, self.read_snapshot).await {
            Ok(last) => {
                stats.restore_time.observe(Millis::from(started.elapsed()).0);
                success("restore", json!({"last_zxid": last.0}))
            }
            Err(error) => {
                warn!(error, "restore command failed");
                stats.restore_errors.add(1);
                refused(StatusCode::INTERNAL_SERVER_ERROR, "restore", &error)
            }
        }
    }
}

/// Returns the refusal of a command whose four-letter word is not allowed, or `None` if the word is allowed or the
/// caller is an administrator.
pub(super) fn check_word(
    command: &CommandRequest<'_>,
    word: &str,
    server: &ServerHandle,
) -> Option<HttpResponse> {
    // The caller chooses the path of these two, so even their numbers would show what is behind a fence.
    let is_fenced = ["traffic", "watchers"].contains(&command.name) && fence::has_tenants(&server.service);
    if !is_fenced && server.four_letter.allows(word) {
        return None;
    }
    let refusal =
        check_administrator(command.access, command.request.headers(), command.from, server).err()?;
    Some(refuse(command, refusal, server))
}

fn refuse(command: &CommandRequest<'_>, (status, error): Refusal, server: &ServerHandle) -> HttpResponse {
    if let Some(suppressed) = server.tls.admin.record_rejection() {
        warn!(from = %command.from, name = command.name, error, suppressed, "admin command refused");
    }
    refused(status, command.name, &error)
}

/// Checks that the caller has the admin token, a member's certificate or the password of `super`.
pub(in crate::net::admin) fn check_administrator(
    access: Access,
    headers: &HeaderMap,
    from: IpAddr,
    server: &ServerHandle,
) -> Result<(), Refusal> {
    if access == Access::Full {
        return Ok(());
    }
    let status = match authenticate(headers, from, server) {
        Some(identities) if identities.iter().any(|id| id.scheme == "super") => return Ok(()),
        Some(_) => StatusCode::FORBIDDEN,
        None => StatusCode::UNAUTHORIZED,
    };
    Err((status, format!("{NO_ADMINISTRATOR}. {TOKEN_ADVICE}")))
}

pub(in crate::net::admin) fn audience(
    access: Access,
    headers: &HeaderMap,
    from: IpAddr,
    clients: &ClientPort,
) -> Audience {
    check_administrator(access, headers, from, &clients.server)
        .map_or(Audience::Everybody, |()| Audience::Administrator)
}

/// Returns whether a request has the password of `super`.
pub(in crate::net::admin) fn is_super(headers: &HeaderMap, from: IpAddr, server: &ServerHandle) -> bool {
    authenticate(headers, from, server)
        .is_some_and(|identities| identities.iter().any(|id| id.scheme == "super"))
}

/// Returns the identities in `Authorization: SCHEME CREDENTIAL`, which is checked like a client's `addauth`.
fn authenticate(headers: &HeaderMap, from: IpAddr, server: &ServerHandle) -> Option<Vec<Id>> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credential) = match header.split_once(' ') {
        Some((scheme, credential)) => (scheme, Some(credential.as_bytes())),
        None => (header, None),
    };
    server.service.settings.schemes.authenticate(Some(scheme), credential, from).ok()
}

/// Returns whether this ACL grants everything to a user by name.
fn is_named_user(root: &[Acl], identities: &[Id]) -> bool {
    let entries: Vec<Acl> = root.iter().filter(|entry| !is_anonymous(entry)).cloned().collect();
    let all_perms = [perms::READ, perms::WRITE, perms::CREATE, perms::DELETE, perms::ADMIN];

    // An empty ACL allows everything, so it is no proof of a user.
    !entries.is_empty()
        && all_perms.into_iter().all(|perm| acl::allows(AclCheck::Enforced, &entries, perm, identities))
}

/// Returns whether a client without a password may change this ACL.
fn is_open(check: AclCheck, root: &[Acl]) -> bool {
    check != AclCheck::Enforced
        || root.iter().any(|entry| is_anonymous(entry) && entry.perms & perms::ADMIN != 0)
}

/// Returns whether an entry names no user. An address is none: clients behind the same proxy share it.
fn is_anonymous(entry: &Acl) -> bool {
    ["world", "ip"].contains(&entry.id.scheme.as_ref())
}

/// Closes a share of the connections, whose clients then reconnect to this server or another one.
async fn shed(request: Request<Incoming>, clients: &ClientPort) -> HttpResponse {
    let name = "shed_connections";
    let refuse = |error: &str| refused(StatusCode::BAD_REQUEST, name, error);

    let body = timeout(ORDER_WAIT, Limited::new(request.into_body(), ORDER_BYTES_MAX).collect()).await;
    let Ok(Ok(body)) = body else {
        return refuse("Invalid JSON or failed to read request body: too long, or not received in time");
    };
    let bytes = body.to_bytes();
    if bytes.is_empty() {
        return refuse("Request body is required");
    }

    let order: Value = match serde_json::from_slice(&bytes) {
        Ok(order) => order,
        Err(error) => return refuse(&format!("Invalid JSON or failed to read request body: {error}")),
    };
    let Some(percentage) = order.get("percentage") else {
        return refuse("Missing required field: percentage");
    };
    let Some(percentage) = percentage.as_u64().filter(|percentage| *percentage <= 100) else {
        return refuse("Percentage must be between 0 and 100");
    };

    let closed = clients.shed(percentage);
    info!(percentage, shed = closed, "connections shed");
    success(name, json!({"percentage_requested": percentage, "connections_shed": closed}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_whom_the_acl_names_have_all_permissions() {
        let entry = |perms, scheme: &str, id: &str| Acl { perms, id: Id::new(scheme, id) };
        let (world, network) = (entry(31, "world", "anyone"), entry(31, "ip", "10.0.0.0/8"));
        let bob = [Id::new("digest", "bob:x")];
        let named = |acl: &[Acl], ids: &[Id]| is_named_user(acl, ids);
        let address = [Id::new("ip", "10.0.0.1")];
        for acl in [&[world.clone()][..], &[network.clone(), world.clone()], &[]] {
            assert!(!named(acl, &bob) && !named(acl, &address) && !named(acl, &[]), "{acl:?}");
        }
        assert!(named(&[world.clone(), entry(31, "digest", "bob:x")], &bob));
        assert!(!named(&[world.clone(), entry(31, "digest", "bob:y")], &bob), "another password");
        assert!(!named(&[world, entry(perms::READ, "digest", "bob:x")], &bob), "a reader");
    }

    #[test]
    fn root_is_open_while_an_anonymous_client_may_change_its_acl() {
        let entry = |perms, scheme: &str, id: &str| Acl { perms, id: Id::new(scheme, id) };
        let with_bob = |other| [entry(31, "digest", "bob:x"), other];
        assert!(is_open(AclCheck::Enforced, &with_bob(entry(perms::ADMIN, "world", "anyone"))));
        assert!(is_open(AclCheck::Enforced, &with_bob(entry(31, "ip", "10.0.0.0/8"))));

        let closed = with_bob(entry(31 - perms::ADMIN, "world", "anyone"));
        assert!(!is_open(AclCheck::Enforced, &closed) && is_open(AclCheck::Skipped, &closed));
    }
}
