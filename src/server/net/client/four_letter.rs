//! Four-letter words: commands in the first four bytes of a connection.
//!
//! Invariants:
//! * a reply is identical to ZooKeeper's, except for the version and for what tenants hide. Only `memb` is Quorate's own;
//! * the reply to a word that is not allowed says so.
//!
//! See also: reading the word and writing its reply (`connection`), the lists themselves (`connection_lists`).

pub mod config;
mod listing;

use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;

use self::config::FourLetterConfig;
use super::connection_lists::{self, Detail, ListTooLong};
use super::port::ClientPort;
use crate::report::environment::{VERSION, environment};
use crate::report::member_document::member_report;
use crate::report::metrics;
use crate::report::metrics::format::decimal;
use crate::report::status_report::StatusReport;
use quorate_core::watch::list::WatchSummary;
use quorate_zab::effects::ServerState;

/// The reply while the server does not serve.
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// The bytes that telnet sends for an interrupt.
const TELNET_INTERRUPT: [u8; 4] = [0xff, 0xf4, 0xff, 0xfd];

/// Declares the words together with the list that `find` searches, so that the list is complete.
macro_rules! words {
    ($($word:ident = $name:literal,)*) => {
        /// The four-letter words. Any other four bytes are the length of a frame.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FourLetterWord {
            $(#[doc = concat!("`", $name, "`")] $word,)*
        }

        impl FourLetterWord {
            const ALL: &[FourLetterWord] = &[$(FourLetterWord::$word),*];

            /// Returns the name in `4lw.commands.whitelist`.
            pub fn name(self) -> &'static str {
                match self {
                    $(FourLetterWord::$word => $name,)*
                }
            }
        }
    };
}

words! {
    Conf = "conf",
    Cons = "cons",
    Crst = "crst",
    Dirs = "dirs",
    Dump = "dump",
    Envi = "envi",
    Gtmk = "gtmk",
    Hash = "hash",
    Isro = "isro",
    Memb = "memb",
    Mntr = "mntr",
    Ruok = "ruok",
    Srst = "srst",
    Srvr = "srvr",
    Stat = "stat",
    Stmk = "stmk",
    TelnetClose = "telnet close",
    Wchc = "wchc",
    Wchp = "wchp",
    Wchs = "wchs",
}

impl FourLetterWord {
    /// Returns the word that consists of these bytes, or `None` if they are the length of a frame.
    pub fn find(first: [u8; 4]) -> Option<FourLetterWord> {
        if first == TELNET_INTERRUPT {
            return Some(FourLetterWord::TelnetClose);
        }
        FourLetterWord::ALL.iter().find(|word| word.name().as_bytes() == first).copied()
    }

    /// Returns the length of the argument in bytes. A word that is not allowed is refused without waiting for its
    /// argument.
    pub fn argument_bytes(self, four_letter: &FourLetterConfig) -> usize {
        if self == FourLetterWord::Stmk && four_letter.allows(self.name()) { size_of::<i64>() } else { 0 }
    }
}

/// Returns the reply to a word and its argument.
pub async fn answer(word: FourLetterWord, argument: &[u8], clients: &ClientPort) -> String {
    if !clients.server.four_letter.allows(word.name()) {
        return format!("{} is not executed because it is not in the whitelist.\n", word.name());
    }

    match word {
        FourLetterWord::Ruok => "imok".to_owned(),
        FourLetterWord::Envi => {
            let lines = environment().into_iter().map(|(key, value)| format!("{key}={value}\n"));
            format!("Environment:\n{}", lines.collect::<String>())
        }
        FourLetterWord::Gtmk => clients.server.trace_mask.load(Relaxed).to_string(),
        FourLetterWord::Stmk => {
            let Some(mask) = argument.first_chunk() else { return String::new() };
            let mask = i64::from_be_bytes(*mask);
            clients.server.trace_mask.store(mask, Relaxed);
            mask.to_string()
        }
        FourLetterWord::TelnetClose => String::new(),
        FourLetterWord::Memb => {
            let Some(report) = clients.server.loop_handle.status().await else { return String::new() };
            let mut document = member_report(&report, clients);
            document.connections = document.connections.saturating_sub(1); // this one
            format!("{}\n", json!(document))
        }
        serving_word => {
            let report = clients.server.loop_handle.status().await;

            // Without a leader ZooKeeper's texts differ: `isro` replies `null`, and `hash` omits the line break.
            match report.filter(|report| report.is_serving() || report.replica.is_read_only) {
                Some(report) => answer_serving(serving_word, &report, clients).await,
                None if word == FourLetterWord::Isro => "null".to_owned(),
                None if word == FourLetterWord::Hash => NOT_SERVING.to_owned(),
                None => format!("{NOT_SERVING}\n"),
            }
        }
    }
}

/// Returns the reply to a word that only a serving server supports.
async fn answer_serving(word: FourLetterWord, report: &StatusReport, clients: &ClientPort) -> String {
    let server = &clients.server;
    let list = |listed: Result<String, ListTooLong>| listed.unwrap_or_else(|error| error.to_string()) + "\n";
    match word {
        FourLetterWord::Conf => server.four_letter.conf(report),
        FourLetterWord::Cons => format!("{}\n", listing::connections(clients, Detail::Full)),
        FourLetterWord::Crst => {
            clients.reset_connections();
            "Connection stats reset.\n".to_owned()
        }
        FourLetterWord::Dirs => {
            let [data, log] = server.four_letter.dir_sizes();
            format!("datadir_size: {data}\nlogdir_size: {log}\n")
        }
        FourLetterWord::Dump => listing::dump(clients, server.loop_handle.expiries().await, (server.now)()),
        FourLetterWord::Hash => hash(report),
        FourLetterWord::Isro => if report.replica.is_read_only { "ro" } else { "rw" }.to_owned(),
        FourLetterWord::Mntr => mntr(report, clients),
        FourLetterWord::Srst => {
            clients.server.reset_stats(report);
            "Server stats reset.\n".to_owned()
        }
        FourLetterWord::Srvr => head(report) + &figures(report, clients),
        FourLetterWord::Stat => {
            let brief = listing::connections(clients, Detail::Brief);
            format!("{}Clients:\n{brief}\n{}", head(report), figures(report, clients))
        }
        FourLetterWord::Wchc => list(listing::watches_by_session(clients)),
        FourLetterWord::Wchp => list(listing::watches_by_path(clients)),
        FourLetterWord::Wchs => {
            let WatchSummary { connections, paths, watches } = server.service.watches.summary();
            format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n")
        }
        FourLetterWord::Ruok
        | FourLetterWord::Envi
        | FourLetterWord::Gtmk
        | FourLetterWord::Memb
        | FourLetterWord::Stmk
        | FourLetterWord::TelnetClose => {
            unreachable!("{word:?} is answered by every server")
        }
    }
}

/// Returns the first lines of `srvr` and `stat`.
fn head(report: &StatusReport) -> String {
    let read_only =
        if report.replica.is_read_only { "READ-ONLY mode; serving only read-only clients\n" } else { "" };
    format!("Zookeeper version: {VERSION}\n{read_only}")
}

/// Returns the statistics that `srvr` and `stat` have in common.
fn figures(report: &StatusReport, clients: &ClientPort) -> String {
    let stats = &clients.server.stats;
    let mut text = format!(
        "Latency min/avg/max: {}/{}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\n\
         Zxid: {}\nMode: {}\nNode count: {}\n",
        stats.latency.min(),
        decimal(stats.latency.average()),
        stats.latency.max(),
        stats.packets_received.count(),
        stats.packets_sent.count(),
        clients.count(),
        report.replica.request_count,
        report.replica.last_processed,
        report.mode(),
        report.node_count()
    );

    if let ServerState::Leading(_) = report.status() {
        let [last, min, max] = stats.proposal_sizes.all();
        writeln!(text, "Proposal sizes last/min/max: {last}/{min}/{max}")
            .expect("writing to a string cannot fail");
    }
    text
}

fn hash(report: &StatusReport) -> String {
    // A digest is unsigned in memory, and signed in every text of ZooKeeper.
    let line = |(zxid, digest): &(quorate_base::Zxid, u64)| format!("{:x}: {}\n", zxid.0, *digest as i64);
    report.digests.iter().map(line).collect()
}

fn mntr(report: &StatusReport, clients: &ClientPort) -> String {
    let mut text = format!("zk_version\t{VERSION}\nzk_server_state\t{}\n", report.mode());
    if let Some(phase) = report.phase() {
        writeln!(text, "zk_peer_state\t{phase}").expect("writing to a string cannot fail");
    }
    if let Some(master) = report.observer_master() {
        writeln!(text, "zk_observer_master_id\t{master}").expect("writing to a string cannot fail");
    }
    text + &metrics::format::to_mntr(&metrics::of_server(report, &connection_lists::figures(clients)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{HostInputs, RawConfig, check};

    #[test]
    fn every_four_letter_word_can_be_whitelisted() {
        for word in FourLetterWord::ALL.iter().filter(|word| **word != FourLetterWord::TelnetClose) {
            let text = format!("dataDir=/d\n4lw.commands.whitelist={}\n", word.name());
            let (_, warnings) =
                check(&RawConfig::parse("zoo.cfg", &text).unwrap(), &HostInputs::default()).unwrap();
            assert_eq!(warnings, [""; 0]);
        }
    }

    #[test]
    fn unknown_word_is_a_frame_length() {
        assert_eq!(FourLetterWord::find(*b"ruok"), Some(FourLetterWord::Ruok));
        assert_eq!(FourLetterWord::find([0xff, 0xf4, 0xff, 0xfd]), Some(FourLetterWord::TelnetClose));
        for first in [*b"lead", [0, 0, 0, 44], *b"RUOK"] {
            assert_eq!(FourLetterWord::find(first), None);
        }
    }
}
