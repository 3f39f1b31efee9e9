//! The four-letter words that list connections, sessions, ephemeral nodes and watches.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use crate::net::client::connection_lists::{self, ConnectionInfo, Detail, ListTooLong};
use crate::net::client::port::ClientPort;
use crate::report::fence::{Audience, SessionIds};
use crate::report::status_report::Expiries;
use quorate_api::date;
use quorate_base::{Millis, Now, SessionId};

const TAKES: &str = "writing to a string cannot fail";

/// Returns one line for each connection.
pub fn connections(clients: &ClientPort, detail: Detail) -> String {
    let (mut text, ids) = (String::new(), session_ids(clients));
    for connection in connection_lists::connections(clients) {
        let ConnectionInfo { from, queued, received, sent, activity, .. } = connection;
        let interest = connection.interest();
        write!(text, " /{from}[{interest:x}](queued={queued},recved={received},sent={sent}").expect(TAKES);
        if let (Detail::Full, Some(_)) = (detail, activity.session()) {
            write_session(&mut text, &connection, ids);
        }
        text.push_str(")\n");
    }
    text
}

/// Returns what four-letter words, which have no login, show of the ids of sessions.
fn session_ids(clients: &ClientPort) -> SessionIds {
    Audience::Everybody.session_ids(&clients.server.service)
}

fn hex(session: SessionId, ids: SessionIds) -> String {
    format!("0x{:x}", ids.number(session))
}

fn write_session(text: &mut String, connection: &ConnectionInfo, ids: SessionIds) {
    let activity = &connection.activity;
    let crate::net::client::connection_stats::ConnectionKind::Session(granted) = activity.kind else {
        return;
    };

    let (session, timeout) = (hex(granted.session, ids), granted.timeout.0);
    let (operation, since) = (activity.operation(), connection.since.wall_ms);
    write!(text, ",sid={session},lop={operation},est={since},to={timeout}").expect(TAKES);

    // As in ZooKeeper, the negative xids of pings and watches are left out.
    if let Some(latest) = activity.latest.filter(|latest| latest.xid >= 0) {
        write!(text, ",lcxid=0x{:x}", latest.xid).expect(TAKES);
    }

    let zxid = activity.latest.map_or(-1, |latest| latest.zxid.0);
    let latency = &activity.latency;
    write!(
        text,
        ",lzxid=0x{zxid:x},lresp={},llat={},minlat={},avglat={},maxlat={}",
        activity.at.0,
        latency.last,
        latency.min,
        latency.average(),
        latency.max
    )
    .expect(TAKES);
}

/// Returns the text of `dump`: sessions, ephemeral nodes, connections. `expiries` is `None` if another server's clock
/// decides.
pub fn dump(clients: &ClientPort, expiries: Option<Expiries>, now: Now) -> String {
    let (mut text, ids) = ("SessionTracker dump:\n".to_owned(), session_ids(clients));

    // Only the server that expires sessions knows when. Any other one lists their timeouts, as in ZooKeeper.
    match expiries {
        Some(expiries) => {
            let sets = expiries
                .into_iter()
                .map(|(at, sessions)| (at, sessions.into_iter().map(|session| hex(session, ids)).collect()));
            text.push_str(&expiry_sets("Session", sets.collect(), now));
        }
        None => {
            let sessions = clients.server.service.tree.read(|tree| tree.sessions().clone());
            writeln!(text, "Global Sessions({}):", sessions.len()).expect(TAKES);
            for (session, timeout) in sessions {
                writeln!(text, "{}\t{timeout}ms", hex(session, ids)).expect(TAKES);
            }
        }
    }

    text.push_str("ephemeral nodes dump:\n");
    match connection_lists::ephemerals(clients, Audience::Everybody) {
        Ok(ephemerals) => {
            writeln!(text, "Sessions with Ephemerals ({}):", ephemerals.len()).expect(TAKES);
            for (session, paths) in ephemerals {
                write_list(&mut text, &format!("{}:", hex(session, ids)), &paths);
            }
        }
        Err(error @ ListTooLong) => writeln!(text, "{error}").expect(TAKES),
    }

    text.push_str("Connections dump:\n");
    let mut sets: BTreeMap<Millis, Vec<String>> = BTreeMap::new();
    for connection in connection_lists::connections(clients) {
        let session = hex(connection.activity.session().unwrap_or(SessionId::NONE), ids);
        let line = format!("ip: /{} sessionId: {session}", connection.from);
        sets.entry(connection.expiry()).or_default().push(line);
    }
    text + &expiry_sets("Connections", sets, now)
}

/// Formats expiry times, each with the entries that expire then.
fn expiry_sets(kind: &str, sets: BTreeMap<Millis, Vec<String>>, now: Now) -> String {
    let count: usize = sets.values().map(Vec::len).sum();
    let mut text = format!("{kind} Sets ({})/({count}):\n", sets.len());
    for (at, lines) in sets {
        // Expiry times are on the monotonic clock, and are shown on the wall clock.
        let from_now = i64::try_from(at.0).unwrap_or(i64::MAX).saturating_sub_unsigned(now.mono.0);
        let at = date::text(now.wall_ms.saturating_add(from_now));
        write_list(&mut text, &format!("{} expire at {at}:", lines.len()), &lines);
    }
    text
}

/// Writes a title and the entries below it.
fn write_list(text: &mut String, title: &str, entries: &[impl Display]) {
    writeln!(text, "{title}").expect(TAKES);
    entries.iter().for_each(|entry| writeln!(text, "\t{entry}").expect(TAKES));
}

/// Returns the reply to `wchc`: the watched paths of each session.
pub fn watches_by_session(clients: &ClientPort) -> Result<String, ListTooLong> {
    let (mut text, ids) = (String::new(), session_ids(clients));
    for (session, paths) in connection_lists::watched_by_session(clients, Audience::Everybody)? {
        write_list(&mut text, &hex(session, ids), &paths);
    }
    Ok(text)
}

/// Returns the reply to `wchp`: the sessions that watch each path.
pub fn watches_by_path(clients: &ClientPort) -> Result<String, ListTooLong> {
    let (mut text, ids) = (String::new(), session_ids(clients));
    for (path, sessions) in connection_lists::watched_by_path(clients, Audience::Everybody)? {
        let sessions: Vec<String> = sessions.into_iter().map(|session| hex(session, ids)).collect();
        write_list(&mut text, &path, &sessions);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_grouped_by_expiry_time() {
        let sets = BTreeMap::from([
            (Millis(4_000), vec!["0x1".to_owned(), "0x2".to_owned()]),
            (Millis(6_000), vec!["0x3".to_owned()]),
        ]);
        let now = Now { mono: Millis(5_000), wall_ms: 1_795_376_382_000 };
        let expected = "Session Sets (2)/(3):\n2 expire at Sun Nov 22 19:39:41 UTC 2026:\n\t0x1\n\t0x2\n\
                    1 expire at Sun Nov 22 19:39:43 UTC 2026:\n\t0x3\n";
        assert_eq!(expiry_sets("Session", sets, now), expected);
    }
}
