//! `quorate bench compare`: measures this program and Apache ZooKeeper, or another Quorate, in turn on one machine.
//!
//! Invariants:
//! * both get the same `zoo.cfg`, the same disk, the same client and a fresh directory;
//! * ZooKeeper runs with the JVM's own defaults, its logging and its admin server off; both sync every write;
//! * only one of the two is under load at a time;
//! * an unsliced load that the host of a virtual machine disturbed is measured again, whichever of the two runs.
//!
//! See also: the measurements (`quorate_bench::compare`).

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;

use crate::commands::data_dirs::given_or_default;
use crate::stop_signals::StopSignals;
use crate::terminal::output::say;
use quorate_bench::compare::slices::{self, SlicedLoad};
use quorate_bench::compare::{
    ConnectionFactory, DelayArgs, EnsembleSetup, Group, JARS, LEGEND, Product, Rounds, Row, Security, Value,
    chart, loads, measurements, storms,
};
use quorate_bench::storm::{SizeArgs, Storm};

/// The measurements without `--only`.
const GROUPS: [Group; 3] = [Group::Load, Group::Sessions, Group::Tree];

const EXAMPLES: &str = "\
Examples:
  quorate bench compare --zookeeper apache-zookeeper-3.10.0-bin/lib
  quorate bench compare --zookeeper lib --members 3 --factory netty --svg chart.svg
  quorate bench compare --zookeeper lib --members 3 --secure
  quorate bench compare --zookeeper lib --members 3 --only sets --tls --sync-ms 2 --round-trip-ms 1
  quorate bench compare --baseline old/quorate --members 3 --loads writer,lock
  quorate bench compare --only writer --members 3    Quorate alone: one client, one write at a time
  quorate bench compare --only scale                 cost growth with the size of the tree; needs no ZooKeeper
  quorate bench compare --storm expiry,failover --members 3 --sessions 5000";

/// Arguments of `quorate bench compare`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = format!("The table:\n  {}\n\n{EXAMPLES}", LEGEND.replace('\n', "\n  ")))]
#[command(mut_args = super::accept_units)]
pub struct CompareArgs {
    /// Directory with Apache ZooKeeper's jars; those of 3.10 need Java 17. Without it, --only and --storm
    /// measure Quorate alone.
    #[arg(long, value_name = "DIR")]
    zookeeper: Option<PathBuf>,
    /// Another Quorate program to compare with, such as the last release. The two take turns in slices of under a
    /// second.
    #[arg(long, value_name = "FILE", conflicts_with = "zookeeper")]
    baseline: Option<PathBuf>,
    /// Loads to compare with --baseline [default: all, and --only memory].
    #[arg(long, value_enum, value_delimiter = ',', requires = "baseline", conflicts_with = "zookeeper")]
    loads: Vec<SlicedLoad>,
    /// Slices of about 0.3 s for each program, load and round.
    #[arg(long, default_value_t = 10, requires = "baseline", conflicts_with = "zookeeper")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=100))]
    slices: u16,
    /// The Quorate binary to measure, such as another build [default: this program].
    #[arg(long, value_name = "FILE")]
    quorate: Option<PathBuf>,
    /// Java program for ZooKeeper.
    #[arg(long, default_value = "java")]
    java: PathBuf,
    /// ZooKeeper's connection factory [default: nio, as in ZooKeeper; with --secure: netty].
    #[arg(long, value_enum, requires = "zookeeper")]
    factory: Option<ConnectionFactory>,
    /// Members of each ensemble: 1, 3, 5 or 7.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=7))]
    members: u16,
    /// Use mutual TLS between members, as the operator does by default. Clients connect without TLS.
    #[arg(long)]
    tls: bool,
    /// Use TLS for members and clients, and require a login with SASL. Quorate's clients are a tenant with a quota.
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    delays: DelayArgs,
    /// Rounds per product; the table shows medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=99))]
    rounds: u16,
    /// Directory for the servers' temporary data [default: quorate/bench in the user's data directory].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Measurements to run [default: load,sessions,tree].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Group>,
    /// Storms to run, instead of the default measurements.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME")]
    storm: Vec<Storm>,
    /// Print one JSON object instead of the table.
    #[arg(long)]
    json: bool,
    /// Also write the ratios as a bar chart (SVG).
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    #[command(flatten)]
    sizes: SizeArgs,
}

impl CompareArgs {
    fn security(&self) -> Security {
        match (self.secure, self.tls) {
            (true, _) => Security::Full,
            (false, true) => Security::Members,
            (false, false) => Security::None,
        }
    }

    fn factory(&self) -> ConnectionFactory {
        self.factory.unwrap_or(if self.secure { ConnectionFactory::Netty } else { ConnectionFactory::Nio })
    }
}

/// Runs `quorate bench compare`.
pub async fn run(args: &CompareArgs) -> anyhow::Result<ExitCode> {
    check(args)?;

    // Dropping the comparison ends the servers and loads that it has started.
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    tokio::select! {
        biased;
        signal = signals.next() => Ok(ExitCode::from(128 + signal as u8)),
        status = compare(args) => status,
    }
}

async fn compare(args: &CompareArgs) -> anyhow::Result<ExitCode> {
    let storms = args.sizes.plan(&args.storm)?;

    let dir = given_or_default(args.data.as_deref(), "bench")?;
    let is_default = args.only.is_empty() && args.loads.is_empty() && storms.is_empty();
    let (groups, sliced): (&[Group], &[SlicedLoad]) = match args.baseline {
        _ if !is_default => (&args.only, &args.loads),
        Some(_) => (&[Group::Memory], SlicedLoad::value_variants()),
        None => (&GROUPS, &[]),
    };
    if is_default && args.zookeeper.is_none() && args.baseline.is_none() {
        bail!("{JARS}");
    }
    let products = products(args, &dir).await?;

    let mut rounds = Rounds::default();
    let mut record = |product: &Product, found: Vec<(Row, Value)>| {
        for (row, value) in found {
            let info = row.info();
            eprintln!("    {}: {}: {}", product.name(), info.name, info.format(value));
            rounds.add(product, row, value);
        }
    };

    let place = |round: u16| EnsembleSetup {
        dir: dir.join(format!("round-{round}")),
        members: args.members,
        security: args.security(),
        delays: args.delays,
    };
    let (steady, groups): (Vec<Group>, Vec<Group>) = groups.iter().partition(|group| group.is_load());
    if !steady.is_empty() {
        let measured = loads::measure(&steady, &products, &place(1), args.rounds, &mut record).await;
        measured.context("cannot measure the loads")?;
    }

    // The products alternate within each round, so that a drift of the machine affects both.
    let has_more = !(sliced.is_empty() && groups.is_empty() && storms.is_empty());
    for round in (1..=args.rounds).filter(|_| has_more) {
        eprintln!("round {round} of {}", args.rounds);
        let place = place(round);
        for load in sliced {
            // Each program is the first in every other round.
            let pair = [round + 1, round].map(|turn| &products[usize::from(turn % 2)]);
            let found = slices::measure(*load, pair, &place, args.slices).await;
            let found = found.with_context(|| format!("cannot measure {load:?}"))?;
            pair.into_iter().zip(found).for_each(|(product, found)| record(product, found));
        }

        for product in &products {
            let name = product.name();
            for group in &groups {
                let found = measurements::measure(*group, product, &place).await;
                record(product, found.with_context(|| format!("cannot measure {group:?} of {name}"))?);
            }
            for plan in &storms {
                let found = storms::measure(plan, product, &place).await;
                record(product, found.with_context(|| format!("cannot measure {} of {name}", plan.storm))?);
            }
        }
    }

    if args.json {
        say!("{}", rounds.to_json())?;
    } else {
        say!("{}", rounds.to_table())?;
    }

    if let Some(path) = &args.svg {
        std::fs::write(path, chart::draw(&rounds.other_name(), &rounds.ratios()))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the product with which Quorate is compared, if there is one, and then Quorate.
async fn products(args: &CompareArgs, dir: &Path) -> anyhow::Result<Vec<Product>> {
    let program = match &args.quorate {
        Some(program) => program.clone(),
        None => std::env::current_exe().context("cannot locate this executable")?,
    };
    let other = match (&args.zookeeper, &args.baseline) {
        (Some(jars), _) => Some(Product::zookeeper(&args.java, jars, args.factory(), dir).await?),
        (None, Some(program)) => Some(Product::baseline(program).await?),
        (None, None) => None,
    };
    Ok(other.into_iter().chain([Product::Quorate { program }]).collect())
}

/// Refuses a comparison that cannot be made.
fn check(args: &CompareArgs) -> anyhow::Result<()> {
    if !cfg!(target_os = "linux") {
        bail!("a comparison needs Linux, to measure the servers' memory and CPU time");
    }
    if args.members.is_multiple_of(2) {
        bail!("--members {} is an even number; choose 1, 3, 5 or 7", args.members);
    }
    if args.members == 1 && args.storm.contains(&Storm::Failover) {
        bail!("the storm failover kills a leader; add --members 3");
    }
    if args.members == 1 && args.storm.contains(&Storm::Reconnect) {
        bail!("the storm reconnect kills a follower; add --members 3");
    }
    if args.members == 1 && (args.tls || args.delays.round_trip_ms > 0) {
        bail!("--tls and --round-trip-ms apply between members; add --members 3");
    }
    if args.secure && args.factory() == ConnectionFactory::Nio {
        bail!("ZooKeeper has TLS for clients only with Netty; leave out --factory nio");
    }
    if args.baseline.is_some() && args.only.iter().any(|group| group.is_load()) {
        bail!("with --baseline, choose loads by --loads instead of --only, such as --loads sets,writer");
    }
    Ok(())
}
