//! ZooKeeper's AdminServer: its commands over HTTP, by name or alias, answered in JSON.
//!
//! In: requests below `admin.commandURL`. Out: the replies of ZooKeeper 3.9, with its status codes and fields.
//!
//! Invariants:
//! * a reply has the fields `command` and `error`, and its status is 200 even for an error, except for the commands
//!   that need a credential;
//! * a command needs a credential if its four-letter word is not allowed to everyone;
//! * a command has the same effect and the same numbers as the corresponding four-letter word.
//!
//! See also: connections and bodies (`admin`), the lists themselves (`connection_lists`), copies of the tree
//! (`snapshot_transfer`).

mod answers;
pub mod authorization;
mod close_sessions;
pub mod inspection;
pub mod promotion;
mod purge;
mod snapshot_transfer;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use quorate_api::refusal::KnownRefusal;
use quorate_api::report::standby::StandbyReport;
use serde_json::{Value, json};

use self::authorization::CommandLimits;
use self::inspection::Inspection;
use super::access::Access;
use super::http_body::{HttpBody, HttpResponse, text_response};
use crate::net::client::connection_lists::Detail;
use crate::net::client::four_letter::NOT_SERVING;
use crate::net::client::port::ClientPort;
use crate::report::fence::Audience;
use crate::report::status_report::StatusReport;
use quorate_base::Zxid;

/// The primary name and the aliases of each command.
const NAMES: &[(&str, &[&str])] = &[
    ("close_sessions", &[]),
    ("configuration", &["conf", "config"]),
    ("connection_stat_reset", &["crst"]),
    ("connections", &["cons"]),
    ("dirs", &[]),
    ("dump", &[]),
    ("environment", &["env", "envi"]),
    ("get_trace_mask", &["gtmk"]),
    ("hash", &[]),
    ("history", &[]),
    ("history_file", &[]),
    ("history_files", &[]),
    ("history_reach", &[]),
    ("initial_configuration", &["icfg"]),
    ("is_read_only", &["isro"]),
    ("last_snapshot", &["lsnp"]),
    ("leader", &["lead"]),
    ("monitor", &["mntr"]),
    ("observer_connection_stat_reset", &["orst"]),
    ("observers", &["obsr"]),
    ("promote", &[]),
    ("purge", &[]),
    ("restore", &["rest"]),
    ("ruok", &[]),
    ("server_stats", &["srvr"]),
    ("session_records", &[]),
    ("sessions", &[]),
    ("set_trace_mask", &["stmk"]),
    ("shed_connections", &["shed"]),
    ("snapshot", &["snap"]),
    ("standby", &[]),
    ("stat_reset", &["srst"]),
    ("stats", &["stat"]),
    ("system_properties", &["sysp"]),
    ("traffic", &[]),
    ("voting_view", &[]),
    ("watch_summary", &["wchs"]),
    ("watchers", &[]),
    ("watches", &["wchc"]),
    ("watches_by_path", &["wchp"]),
    ("zabstate", &[]),
];
/// The commands that change more than counters, which need the method POST.
const BY_POST: &[&str] = &["close_sessions", "promote", "purge", "restore", "shed_connections"];
/// Commands that need more than [`Access::Public`], each with its four-letter word. If the word is allowed, so is the
/// command. These commands list paths, which ACLs may hide, or ids of sessions, with which a session can be taken over;
/// or they reset counters.
const BY_WORD: &[(&str, &str)] = &[
    ("connection_stat_reset", "crst"),
    ("connections", "cons"),
    ("dump", "dump"),
    ("observer_connection_stat_reset", "srst"),
    ("session_records", "cons"),
    ("sessions", "cons"),
    ("set_trace_mask", "stmk"),
    ("standby", "cons"),
    ("stat_reset", "srst"),
    ("traffic", "cons"),
    ("watchers", "wchp"),
    ("watches", "wchc"),
    ("watches_by_path", "wchp"),
];

#[derive(Debug)]
pub struct Commands {
    /// The path of the commands, `admin.commandURL`, with a slash at its start and none at its end.
    pub url: String,
    /// The configuration at the start, without secrets.
    pub written: Vec<(String, String)>,
    /// Which commands are enabled, and their rate limit.
    pub limits: CommandLimits,
    /// Decodes the file that `restore` uploads.
    pub read_snapshot: ReadSnapshot,
    /// The settings that a standby reports; `None` for other servers.
    pub standby_settings: Option<StandbyReport>,
    pub inspection: Inspection,
}

/// Decodes a snapshot file into its last zxid and its body. The error describes the damage.
pub type ReadSnapshot = fn(&Bytes) -> Result<(Zxid, Bytes), String>;

pub struct CommandRequest<'a> {
    /// The name of the command: the path after the URL of the commands, without slashes around it.
    pub name: &'a str,
    pub request: Request<Incoming>,
    /// The caller's address.
    pub from: IpAddr,
    /// The caller's rights before it authenticates as a user.
    pub access: Access,
}

impl Commands {
    /// Returns the command's name in a path, which is empty for the list of commands, or `None` for any other path.
    pub fn name_in<'a>(&self, path: &'a str) -> Option<&'a str> {
        let name = path.strip_prefix(self.url.as_str())?;
        match name.strip_prefix('/') {
            Some(name) => Some(name.trim_end_matches('/')),
            None => name.is_empty().then_some(""),
        }
    }

    /// Returns whether a request for this path may take long: it reads or writes large files, or samples the traffic.
    pub fn is_slow(&self, path: &str) -> bool {
        let names = ["snapshot", "snap", "restore", "rest", "purge", "traffic"];
        self.name_in(path).is_some_and(|name| names.contains(&name) || name.starts_with("history"))
    }

    /// Runs a command. `clients` is `None` while the server starts.
    pub async fn answer(
        self: &Arc<Self>,
        command: CommandRequest<'_>,
        clients: Option<Arc<ClientPort>>,
    ) -> HttpResponse {
        // The status codes are ZooKeeper's, including 200 for an unknown command.
        match *command.request.method() {
            Method::GET | Method::HEAD | Method::POST => {}
            Method::TRACE => return empty(StatusCode::FORBIDDEN),
            _ => return empty(StatusCode::METHOD_NOT_ALLOWED),
        }
        let is_post = command.request.method() == Method::POST;
        if command.name.is_empty() {
            return if is_post { wrong_method("the list of commands", "GET") } else { self.list() };
        }

        let names =
            NAMES.iter().find(|(name, aliases)| *name == command.name || aliases.contains(&command.name));
        let Some(&(name, _)) = names else {
            let error = KnownRefusal::UnknownCommand(command.name.to_owned()).to_string();
            return refused(StatusCode::OK, command.name, &error);
        };

        let wants_post = BY_POST.contains(&name);
        if is_post != wants_post {
            return wrong_method(name, if wants_post { "POST" } else { "GET" });
        }
        let command = CommandRequest { name, ..command };

        // These commands change the server or give out data whatever the ACLs say, so they always need a credential.
        if wants_post || name == "snapshot" || name.starts_with("history") {
            return self.guarded(command, clients).await;
        }

        // The others need one only if their four-letter word is not allowed.
        if let Some(clients) = &clients
            && let Some((_, word)) = BY_WORD.iter().find(|(command, _)| *command == name)
            && let Some(refusal) = authorization::check_word(&command, word, &clients.server)
        {
            return refusal;
        }
        let audience = clients.as_ref().map_or(Audience::Everybody, |clients| {
            authorization::audience(command.access, command.request.headers(), command.from, clients)
        });
        self.open(name, command.request.uri().query(), audience, clients).await
    }

    /// Runs a command whose access is already checked.
    async fn open(
        &self,
        name: &str,
        query: Option<&str>,
        audience: Audience,
        clients: Option<Arc<ClientPort>>,
    ) -> HttpResponse {
        // The commands are ordered by what they need. These two work even while the data is loaded.
        let needs_no_server = match name {
            "environment" => Some(answers::environment()),
            "system_properties" => Some(answers::properties(&self.written)),
            _ => None,
        };
        if let Some(fields) = needs_no_server {
            return success(name, fields);
        }

        // These need the client port, but no report of the event loop.
        let not_serving = || refused(StatusCode::OK, name, NOT_SERVING);
        let Some(clients) = clients else { return not_serving() };
        match name {
            "get_trace_mask" => {
                return success(name, json!({"tracemask": clients.server.trace_mask.load(Relaxed)}));
            }
            "set_trace_mask" => {
                return outcome_in_json(name, answers::set_trace_mask(&clients.server, query));
            }
            "session_records" | "sessions" | "traffic" | "watchers" if clients.is_serving() => {
                return self.inspection.answer(name, query, audience, &clients).await;
            }
            "session_records" | "sessions" | "traffic" | "watchers" => return not_serving(),
            _ => {}
        }

        if name == "standby" && clients.is_serving() {
            // The first check has a session at the source, which must not count as a client there.
            clients.server.admits_clients().await;
        }

        // These need a report, but no leader: they are most useful without one.
        let Some(report) = clients.server.loop_handle.status().await else { return not_serving() };
        match name {
            "zabstate" => return success(name, answers::zabstate(&report)),
            // A standby has its data even if its source is lost.
            "standby" => {
                let state = promotion::standby(self.standby_settings.as_ref(), &report, audience, &clients);
                return outcome_in_json(name, state);
            }
            _ => {}
        }

        // All others need a server that serves, at least in read-only mode.
        if !report.is_serving() && !report.replica.is_read_only {
            return not_serving();
        }
        outcome_in_json(name, self.of_server(name, &report, audience, &clients).await)
    }

    /// Runs a command that only a serving server supports.
    async fn of_server(
        &self,
        name: &str,
        report: &StatusReport,
        audience: Audience,
        clients: &ClientPort,
    ) -> answers::CommandResult {
        let four_letter = &clients.server.four_letter;
        match name {
            "configuration" => Ok(four_letter.configuration()),
            "connection_stat_reset" => {
                clients.reset_connections();
                Ok(json!({}))
            }
            "connections" => Ok(answers::connections(clients, Detail::Full, audience)),
            "dirs" => Ok(answers::dirs(four_letter)),
            "dump" => answers::dump(clients, clients.server.loop_handle.expiries().await, audience),
            "hash" => Ok(answers::hash(report)),
            "initial_configuration" => Ok(answers::initial_configuration(report, &self.written)),
            "is_read_only" => Ok(json!({"read_only": report.replica.is_read_only})),
            "last_snapshot" => Ok(answers::last_snapshot(four_letter)),
            "leader" => answers::leader(report),
            "monitor" => Ok(answers::monitor(report, clients)),
            "observer_connection_stat_reset" => Ok(answers::reset_observers(report)),
            "observers" => Ok(answers::observers(report, (clients.server.now)())),
            "ruok" => Ok(json!({})),
            "server_stats" => Ok(answers::server_stats(report, clients)),
            "stat_reset" => {
                clients.server.reset_stats(report);
                Ok(json!({}))
            }
            "stats" => Ok(answers::stats(report, clients)),
            "voting_view" => Ok(answers::voting_view(report)),
            "watch_summary" => Ok(answers::watch_summary(&clients.server)),
            "watches" => answers::watches(clients, audience),
            "watches_by_path" => answers::watches_by_path(clients, audience),
            name => unreachable!("{name} is in the table of names, but has no handler"),
        }
    }

    /// Returns the primary names, as links.
    fn list(&self) -> HttpResponse {
        let link = |name: &str| format!("<a href=\"{}/{name}\">{name}</a>\n<br/>\n", self.url);
        let text: String = NAMES.iter().map(|(name, _)| link(name)).collect();
        // Without a content type, as in ZooKeeper.
        Response::new(HttpBody::from(text))
    }
}

fn outcome_in_json(name: &str, outcome: answers::CommandResult) -> HttpResponse {
    match outcome {
        Ok(fields) => success(name, fields),
        Err(error) => refused(StatusCode::OK, name, &error),
    }
}

/// Returns the reply to a command that succeeded.
fn success(name: &str, fields: Value) -> HttpResponse {
    in_json(StatusCode::OK, name, fields, Value::Null)
}

/// Returns the reply to a command that failed.
fn refused(status: StatusCode, name: &str, reason: &str) -> HttpResponse {
    in_json(status, name, json!({}), json!(reason))
}

/// Returns a reply with these fields, the command and the error.
fn in_json(status: StatusCode, name: &str, mut fields: Value, error: Value) -> HttpResponse {
    fields["command"] = json!(name);
    fields["error"] = error;
    let text = serde_json::to_string_pretty(&fields).expect("a JSON object can be serialized");
    text_response(status, "application/json", text)
}

/// Returns the value of a parameter in the query of a URL.
fn parameter<'a>(query: Option<&'a str>, key: &str) -> Option<&'a str> {
    let pairs = query?.split('&').filter_map(|pair| pair.split_once('='));
    pairs.into_iter().find(|(name, _)| *name == key).map(|(_, value)| value)
}

fn empty(status: StatusCode) -> HttpResponse {
    let mut answer = Response::new(HttpBody::from(String::new()));
    *answer.status_mut() = status;
    answer
}

/// Returns ZooKeeper's status for a wrong method. ZooKeeper sends the page of an internal error with it.
fn wrong_method(name: &str, expected: &str) -> HttpResponse {
    let page = format!("<html><body>{name} requires the method {expected}</body></html>\n");
    text_response(StatusCode::INTERNAL_SERVER_ERROR, "text/html;charset=utf-8", page)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(url: &str) -> Commands {
        Commands {
            url: url.to_owned(),
            written: Vec::new(),
            limits: CommandLimits::default(),
            read_snapshot: |_| Err("no snapshot is read here".to_owned()),
            standby_settings: None,
            inspection: Inspection::new(quorate_base::ServerId(1), Default::default()),
        }
    }

    #[test]
    fn command_name_is_parsed_from_the_url_path() {
        let commands = commands("/commands");
        for (path, name) in [
            ("/commands", Some("")),
            ("/commands/", Some("")),
            ("/commands/ruok", Some("ruok")),
            ("/commands/ruok/", Some("ruok")),
            ("/commandsruok", None),
            ("/livez", None),
        ] {
            assert_eq!(commands.name_in(path), name, "{path}");
        }
    }

    #[test]
    fn command_names_and_aliases_are_unique() {
        let mut all: Vec<&str> =
            NAMES.iter().flat_map(|(name, aliases)| std::iter::once(name).chain(*aliases)).copied().collect();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
        assert!(NAMES.is_sorted_by_key(|(name, _)| *name), "the list shows them in this order");
    }
}
