//! `quorate top`: which paths, clients and users cause the traffic of an ensemble.
//!
//! See also: the samples (`tools::inspection`), the keys (`navigation`), the text (`frame`), the terminal (`live`).

mod frame;
mod live;
mod navigation;

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use quorate_tools::inspection::{Grouping, SortKey, TrafficMeter, View};
use serde_json::json;

use crate::arguments::time::parse_duration;
use crate::connection::ConnectionArgs;
use crate::runtime::call;
use crate::terminal::members::warn_of_silent;
use crate::terminal::output::{printable_json, say, with_camel_case};
use navigation::Page;

/// Arguments of `quorate top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Members count only while this command runs. It needs the same credential as the four-letter word cons. On a terminal the
table is live, and its last line names the keys. Otherwise one table follows the other.

Examples:
  quorate top --server zk1:2181
  quorate top --by client --sort writes --once       which client writes the most?
  quorate top --sort watches --once                  which client holds the most watches?
  quorate top /kafka --user alice                    what alice does below /kafka
  quorate top --json --once | jq '.rows[0]'")]
pub struct TopArgs {
    /// Count only the requests for this node and below it. The rows are its children.
    #[arg(value_name = "PATH", default_value = "/")]
    path: String,
    /// What the rows are.
    #[arg(long, default_value = "path")]
    #[arg(value_parser = PossibleValuesParser::new(["path", "client", "user"])
        .try_map(|name| serde_json::from_value::<Grouping>(json!(name))))]
    by: Grouping,
    /// The column to sort by.
    #[arg(long, default_value = "requests")]
    #[arg(value_parser = PossibleValuesParser::new(["requests", "reads", "writes", "bytes", "events", "errors", "slowest", "watches"])
        .try_map(|name| serde_json::from_value::<SortKey>(json!(name))))]
    sort: SortKey,
    /// Only the clients on this host, or the one with this `host:port`.
    #[arg(long, value_name = "ADDRESS")]
    client: Option<String>,
    /// Only the clients of this user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Time that each sample takes, from 1s to 1m.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_interval)]
    interval: Duration,
    /// Print one sample, and exit.
    #[arg(long)]
    once: bool,
    /// Print one line of JSON for each sample.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(60);
    Some(parse_duration(text)?)
        .filter(|interval| allowed.contains(interval))
        .ok_or("expected 1s to 1m".to_owned())
}

/// Runs `quorate top`.
pub fn run(args: &TopArgs) -> anyhow::Result<ExitCode> {
    let endpoint = args.connection.resolve_admin()?;
    let mut view =
        View { by: args.by, client: args.client.clone(), user: args.user.clone(), ..View::default() };
    view.sort_by(args.sort);
    let page = Page { below: endpoint.server_path(&args.path)?, view, selected: None };
    let (mut meter, interval) = (TrafficMeter::new(endpoint.members()), args.interval);

    // The live table needs a terminal for both its keys and its screen. Otherwise one table follows the other.
    if !args.once && !args.json && io::stdin().is_terminal() && io::stdout().is_terminal() {
        return call(live::run(meter, interval, page)).map(|()| ExitCode::SUCCESS);
    }

    call(async {
        loop {
            let traffic = meter.sample(&page.below, interval).await?;
            if args.json {
                let (rows, slowest) = (traffic.rows(&page.view), traffic.slowest(&page.view));
                let Page { below, view: View { by, .. }, .. } = &page;
                let sample = json!({"below": below, "by": by, "rows": rows, "slowest": slowest, "silent": traffic.silent});
                say!("{}", printable_json(&with_camel_case(sample).to_string()))?;
            } else {
                warn_of_silent(&traffic.silent);
                say!("{}", frame::report(&traffic, &page))?;
            }
            if args.once {
                return Ok(ExitCode::SUCCESS);
            }
        }
    })
}
