//! Generates the README's list of gains, its chart, and the figures for sizing from the tables of the benchmarks.

use super::{assert_generated, source};

const MARKER: &str =
    "<!-- `UPDATE_GOLDENFILES=1 cargo test` writes this list and the chart from docs/benchmarks.md. -->\n\n";
const SIZING_MARKER: &str =
    "<!-- `UPDATE_GOLDENFILES=1 cargo test` writes this table from docs/benchmarks.md. -->\n\n";
/// The tables and rows that the chart shows, with their labels.
const LOADS: [(&str, &str, &str); 7] = [
    ("ensemble", "reads, 64×16", "Reads, 64 clients"),
    ("secure", "reads, 64×16", "Reads, 64 clients, secure"),
    ("ensemble", "sets, 64×16", "Updates, 64 clients"),
    ("secure", "sets, 64×16", "Updates, 64 clients, secure"),
    ("ensemble", "creates, 64×16", "Creates, 64 clients"),
    ("ensemble", "sets, 1×16", "Updates, one client, 16 at a time"),
    ("ensemble", "sets, 1×1", "Updates, one client, one at a time"),
];
const BAR_WIDTH_MAX: f64 = 360.0;
const LOAD_HEIGHT: usize = 52;

/// A row that compares the two products, without the marks of its footnotes.
struct Comparison {
    zookeeper: String,
    quorate: String,
    factor: String,
}

impl Comparison {
    fn read(table: &str, name: &str) -> Comparison {
        let page = source("docs/benchmarks.md").replace(['†', '‡'], "");
        let (_, rest) = page.split_once(&format!("<!-- tests/figures {table} -->\n\n")).expect(table);
        let mut rows = rest.lines().take_while(|line| line.starts_with('|'));
        let row = rows.find_map(|row| row.strip_prefix(&format!("| {name} |"))).expect(name);
        let mut cells = row.split('|').map(|cell| cell.trim().to_owned());
        let [zookeeper, quorate, factor] = std::array::from_fn(|_| cells.next().expect(row));
        Comparison { zookeeper, quorate, factor }
    }

    /// Returns both figures as a link to a section of the benchmarks.
    fn link(&self, section: &str) -> String {
        format!("[{} instead of {}](docs/benchmarks.md#{section})", self.quorate, self.zookeeper)
    }
}

#[test]
fn gains_are_the_measured_ones() {
    let factors = |table| ["reads, 64×16", "sets, 64×16"].map(|row| Comparison::read(table, row).factor);
    let ([reads, sets], [secure_reads, secure_sets]) = (factors("ensemble"), factors("secure"));
    let [memory, restart] = ["RSS after that restart", "restart with 1 M znodes"]
        .map(|row| Comparison::read("standalone", row).link("compared-with-apache-zookeeper"));
    let [failover, stall] = ["failover: duration", "large-list: bystander's worst write"]
        .map(|row| Comparison::read("storms", row).link("storms"));
    let gains = format!(
        "\
* **More throughput.** With many clients, three members serve [{reads} the reads and {sets} the updates](#figures), or [{secure_reads} and {secure_sets}](docs/benchmarks.md#the-secure-ensemble) with TLS and logins.
* **Less memory.** A server holds a million nodes in {memory}.
* **Shorter failovers.** When the leader is killed, 5,000 sessions have their watches back in {failover}.
* **Faster restarts.** A server with a million nodes is back in {restart}.
* **Shorter stalls.** While clients list a million children, another client's slowest write takes {stall}."
    );

    let readme = source("README.md");
    let (before, rest) = readme.split_once(MARKER).expect("the README has the marker");
    let (_, after) = rest.split_once("\n\n").unwrap();
    assert_generated("README.md", &format!("{before}{MARKER}{gains}\n\n{after}"));
}

#[test]
fn figures_for_sizing_are_the_measured_ones() {
    let [read, write, lone_write] = [
        "server CPU per read, 64×16",
        "CPU of all members per set, 64×16",
        "CPU of all members per set, 1×1",
    ]
    .map(|row| Comparison::read("secure", row).quorate);
    let costs = format!(
        "\
| Request | Processor time of all three members |
| --- | --- |
| a read, under load | {read} |
| a write, under load | {write} |
| a write of a lone client | {lone_write} |"
    );

    let rates =
        |table| ["sets, 1×1", "sets, 64×16"].map(|row| Comparison::read(table, row).quorate).join(" | ");
    let [local, cloud] = ["ensemble", "cloud"].map(rates);
    let writes = format!(
        "\
| Disks and network | One write at a time | 1,024 writes at a time |
| --- | --- | --- |
| one machine's disk, and loopback | {local} |
| syncs of 2 ms, and a round trip of 1 ms | {cloud} |"
    );

    let path = "docs/operate/sizing.md";
    let page = source(path);
    let parts: Vec<&str> = page.split(SIZING_MARKER).collect();
    let [start, middle, end] = parts[..] else { panic!("{path} must have two markers") };
    let [middle, end] = [middle, end].map(|part| part.split_once("\n\n").unwrap().1);
    assert_generated(
        path,
        &format!("{start}{SIZING_MARKER}{costs}\n\n{middle}{SIZING_MARKER}{writes}\n\n{end}"),
    );
}

#[test]
fn chart_shows_the_measured_rates() {
    let reference = Comparison::read("ensemble", "What").zookeeper;
    let height = (LOADS.len() + 1) * LOAD_HEIGHT;
    let loads = String::from_iter(LOADS.iter().zip(1..).map(|((table, row, label), position)| {
        draw_load(label, &Comparison::read(table, row), position * LOAD_HEIGHT)
    }));
    let chart = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="800" height="{height}" font-family="sans-serif" font-size="14">
  <style>.quorate {{ fill: #1f6feb }} .zookeeper {{ fill: #9aa4af }}</style>
  <rect width="800" height="{height}" rx="8" fill="white"/>
  <text x="16" y="28" font-weight="bold">Three members</text>
  <rect class="quorate" x="270" y="17" width="12" height="12"/><text x="288" y="28">Quorate</text>
  <rect class="zookeeper" x="370" y="17" width="12" height="12"/><text x="388" y="28">{reference}</text>
{loads}</svg>
"#
    );
    assert_generated("docs/figures.svg", &chart);
}

/// Draws a pair of bars. Each pair has its own scale, since the rates of the loads differ several hundredfold.
fn draw_load(label: &str, comparison: &Comparison, top: usize) -> String {
    let Comparison { zookeeper, quorate, factor } = comparison;
    let rate = |cell: &str| cell.replace([',', '/', 's'], "").parse::<f64>().expect(cell);
    let bar = |class: &str, cell: &str, y: usize| {
        let width = (BAR_WIDTH_MAX * rate(cell) / rate(quorate).max(rate(zookeeper))).round();
        let text = format!(r#"<text x="{width}" y="{y}" dx="6" dy="13">{cell}</text>"#);
        format!(r#"<rect class="{class}" y="{y}" width="{width}" height="16"/>{text}"#)
    };
    let (upper, lower) = (bar("quorate", quorate, 0), bar("zookeeper", zookeeper, 19));
    format!(
        r#"  <g transform="translate(270 {top})">
    <text x="-254" y="22">{label}</text>
    {upper}
    {lower}
    <text x="514" y="22" text-anchor="end" font-weight="bold">{factor}</text>
  </g>
"#
    )
}
