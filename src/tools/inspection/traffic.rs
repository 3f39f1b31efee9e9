//! The tables of `quorate top`, from the requests that servers have counted during an interval.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_api::inspection::{Client, ClientTraffic, Counts, SLOWEST_MAX, SlowRequest, TrafficSample};

/// The traffic of an ensemble at and below a node.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    pub below: String,
    pub samples: Vec<TrafficSample>,
    /// The servers that have sent no sample, each with the reason.
    pub silent: Vec<String>,
}

/// What the rows of a table are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    #[default]
    Path,
    Client,
    User,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SortKey {
    /// Reads and writes together.
    #[default]
    Requests,
    Reads,
    Writes,
    Bytes,
    Events,
    Errors,
    Slowest,
    /// Only clients and users have watches. Their tables then include those without traffic.
    Watches,
}

/// A table of the traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub by: Grouping,
    pub sort: SortKey,
    /// Only the clients with this `host:port`, or on this host.
    pub client: Option<String>,
    /// Only the clients with this [name](TrafficRow::name) in the table of users.
    pub user: Option<String>,
}

/// A row of a table. Its counts of requests and events are rates a second.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct TrafficRow {
    /// A path, an address or the names of a user.
    pub name: String,
    /// In the table of clients, the session and the users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Client>,
    pub reads: f64,
    pub writes: f64,
    pub bytes: f64,
    pub events: f64,
    pub errors: f64,
    pub slowest_ms: f64,
    /// In the tables of clients and users, if their servers report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watches: Option<u64>,
}

impl TrafficRow {
    /// The name of the row for requests without a path, and for paths beyond the servers' limits.
    pub const OTHER: &str = "(other)";

    fn add(&mut self, counts: &Counts, interval_ms: u64) {
        let rate = |count: u64| count as f64 * 1_000.0 / interval_ms.max(1) as f64;
        self.reads += rate(counts.reads);
        self.writes += rate(counts.writes);
        self.bytes += rate(counts.bytes);
        self.events += rate(counts.events);
        self.errors += rate(counts.errors);
        self.slowest_ms = self.slowest_ms.max(counts.slowest_micros as f64 / 1_000.0);
    }

    fn value(&self, key: SortKey) -> f64 {
        match key {
            SortKey::Requests => self.reads + self.writes,
            SortKey::Reads => self.reads,
            SortKey::Writes => self.writes,
            SortKey::Bytes => self.bytes,
            SortKey::Events => self.events,
            SortKey::Errors => self.errors,
            SortKey::Slowest => self.slowest_ms,
            SortKey::Watches => self.watches.unwrap_or(0) as f64,
        }
    }
}

fn user_name(client: &Client) -> String {
    if client.users.is_empty() { "(anonymous)".to_owned() } else { client.users.join(",") }
}

impl View {
    /// Sets the order. A table of paths has no watches, so sorting by those makes it one of clients.
    pub fn sort_by(&mut self, sort: SortKey) {
        self.sort = sort;
        if (self.by, sort) == (Grouping::Path, SortKey::Watches) {
            self.by = Grouping::Client;
        }
    }

    /// Returns the name of the row for a client's requests for a path.
    fn row_name(&self, client: &Client, path: &str) -> String {
        let name = match self.by {
            Grouping::Path => path.to_owned(),
            Grouping::Client => client.address.clone(),
            Grouping::User => user_name(client),
        };
        if name.is_empty() { TrafficRow::OTHER.to_owned() } else { name }
    }

    fn empty_row(&self, name: &str, client: &Client) -> TrafficRow {
        let client = (self.by == Grouping::Client).then(|| client.clone());
        TrafficRow { name: name.to_owned(), client, ..TrafficRow::default() }
    }

    fn includes(&self, client: &Client) -> bool {
        let host = client.address.rsplit_once(':').map_or("", |(host, _)| host);
        let is_user = |user: &String| {
            let is_one =
                |own: &String| own == user || own.split_once(':').is_some_and(|(_, name)| name == user);
            *user == user_name(client) || client.users.iter().any(is_one)
        };
        self.client.as_ref().is_none_or(|address| *address == client.address || address == host)
            && self.user.as_ref().is_none_or(is_user)
    }
}

impl Traffic {
    /// Returns the rows of a table, in its order.
    pub fn rows(&self, view: &View) -> Vec<TrafficRow> {
        let mut rows: BTreeMap<String, TrafficRow> = BTreeMap::new();
        for sample in &self.samples {
            for ClientTraffic { client, paths, .. } in
                sample.clients.iter().filter(|one| view.includes(&one.client))
            {
                for (path, counts) in paths {
                    let row = rows
                        .entry(view.row_name(client, path))
                        .or_insert_with_key(|name| view.empty_row(name, client));

                    // The counts are added as rates, since each sample has its own interval.
                    row.add(counts, sample.interval_ms);
                }
            }
        }

        let clients = self.samples.iter().flat_map(|sample| &sample.clients);
        let has_watch_count = |one: &&ClientTraffic| view.by != Grouping::Path && view.includes(&one.client);
        for ClientTraffic { client, watches, .. } in clients.filter(has_watch_count) {
            let name = view.row_name(client, "");
            if view.sort == SortKey::Watches || rows.contains_key(&name) {
                let row = rows.entry(name).or_insert_with_key(|name| view.empty_row(name, client));
                *row.watches.get_or_insert(0) += watches;
            }
        }

        let mut rows: Vec<TrafficRow> = rows.into_values().collect();
        rows.sort_by(|a, b| b.value(view.sort).total_cmp(&a.value(view.sort)));
        rows
    }

    /// Returns the slowest requests of the clients in a table, slowest first.
    pub fn slowest(&self, view: &View) -> Vec<SlowRequest> {
        let all = self.samples.iter().flat_map(|sample| &sample.slowest);
        let mut slowest: Vec<SlowRequest> = all.filter(|one| view.includes(&one.client)).cloned().collect();
        slowest.sort_by_key(|request| std::cmp::Reverse(request.micros));
        slowest.truncate(SLOWEST_MAX);
        slowest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(interval_ms: u64, address: &str, user: &str, paths: &[(&str, u64, u64)]) -> TrafficSample {
        let client = Client { session: 1, address: address.to_owned(), users: vec![user.to_owned()] };
        let counts = |&(path, reads, writes): &(&str, _, _)| {
            (path.to_owned(), Counts { reads, writes, ..Counts::default() })
        };
        let clients = vec![ClientTraffic { client, paths: paths.iter().map(counts).collect(), watches: 0 }];
        TrafficSample { interval_ms, clients, slowest: Vec::new() }
    }

    #[test]
    fn rows_sum_the_rates_of_all_servers() {
        let samples = vec![
            sample(1_000, "a:1", "digest:ann", &[("/x", 10, 0), ("/y", 0, 3)]),
            sample(500, "b:2", "sasl:bob", &[("/y", 1, 1), ("", 1, 0)]),
        ];
        let traffic = Traffic { samples, ..Traffic::default() };
        let rows = |view: View| -> Vec<String> {
            traffic
                .rows(&view)
                .iter()
                .map(|row| format!("{} {} {}", row.name, row.reads, row.writes))
                .collect()
        };

        assert_eq!(rows(View::default()), ["/x 10 0", "/y 2 5", "(other) 2 0"]);
        assert_eq!(rows(View { sort: SortKey::Writes, ..View::default() })[0], "/y 2 5");
        assert_eq!(rows(View { by: Grouping::User, ..View::default() }), ["digest:ann 10 3", "sasl:bob 4 2"]);
        assert_eq!(rows(View { client: Some("a".to_owned()), ..View::default() }), ["/x 10 0", "/y 0 3"]);
        let of_bob = View { by: Grouping::Client, user: Some("bob".to_owned()), ..View::default() };
        assert_eq!(rows(of_bob), ["b:2 4 2"]);
    }

    #[test]
    fn idle_clients_are_listed_by_their_watches() {
        let of = |client: &str| {
            format!(
                r#"{{"interval_ms":1000,"slowest":[],"clients":[{{"session":"0x1","users":[],{client}}}]}}"#
            )
        };
        let paths =
            r#""paths":{"/x":{"reads":1,"writes":0,"bytes":0,"events":0,"errors":0,"slowest_micros":0}}"#;
        let samples = [
            of(&format!(r#""address":"busy:1","watches":2,{paths}"#)),
            of(r#""address":"idle:1","watches":7,"paths":{}"#),
        ];
        let samples = samples.iter().map(|sample| serde_json::from_str(sample).unwrap()).collect();
        let traffic = Traffic { samples, ..Traffic::default() };
        let rows = |by, sort| -> Vec<String> {
            let rows = traffic.rows(&View { by, sort, ..View::default() });
            rows.iter().map(|row| format!("{} {:?}", row.name, row.watches)).collect()
        };

        assert_eq!(rows(Grouping::Client, SortKey::Watches), ["idle:1 Some(7)", "busy:1 Some(2)"]);
        assert_eq!(rows(Grouping::Client, SortKey::Reads), ["busy:1 Some(2)"]);
        assert_eq!(rows(Grouping::User, SortKey::Reads), ["(anonymous) Some(9)"]);
        assert_eq!(rows(Grouping::Path, SortKey::Reads), ["/x None"]);
    }
}
