//! The text of `quorate top`.

use quorate_api::inspection::SlowRequest;
use quorate_api::table;
use quorate_tools::inspection::{Grouping, SortKey, Traffic, TrafficRow};

use super::navigation::{LEGEND, Page};
use crate::terminal::members::users_cell;
use crate::terminal::output::{printable, with_commas};
use quorate_tools::names::escaped;

/// Number of rows that a report has.
const REPORT_ROWS: usize = 20;
/// Number of slowest requests below the table.
const SLOWEST_SHOWN: usize = 5;
/// Width of a terminal from which the column of watches leaves room for the names.
const WATCHES_WIDTH_MIN: usize = 100;
const COLUMNS: [(&str, SortKey); 7] = [
    ("READS/S", SortKey::Reads),
    ("WRITES/S", SortKey::Writes),
    ("BYTES/S", SortKey::Bytes),
    ("EVENTS/S", SortKey::Events),
    ("ERRORS/S", SortKey::Errors),
    ("SLOWEST", SortKey::Slowest),
    ("WATCHES", SortKey::Watches),
];

/// Returns a sample as plain text.
pub(super) fn report(traffic: &Traffic, page: &Page) -> String {
    let rows = traffic.rows(&page.view);
    let columns = column_count(page, usize::MAX);
    let mut lines = vec![title(traffic, page, &rows), heading(page, columns)];
    lines.extend(rows.iter().take(REPORT_ROWS).map(|row| row_line(row, columns)));
    if rows.len() > REPORT_ROWS {
        lines.push(format!("and {} more, which --json prints", rows.len() - REPORT_ROWS));
    }
    lines.extend(slowest_lines(&traffic.slowest(&page.view)));
    lines.join("\n")
}

/// Returns the bytes that draw a sample on a terminal of this size.
pub(super) fn screen(traffic: &Traffic, page: &Page, (width, height): (usize, usize)) -> String {
    let rows = traffic.rows(&page.view);
    let mut below = slowest_lines(&traffic.slowest(&page.view));
    below.extend(traffic.silent.iter().map(|reason| format!("left out: {}", printable(reason))));
    below.truncate(height / 2);

    // The table scrolls only as far as the cursor requires.
    let (cursor, room) = (page.cursor(&rows), height.saturating_sub(below.len() + 4).max(1));
    let (first, columns) = ((cursor + 1).saturating_sub(room), column_count(page, width));
    let mut lines =
        vec![("1", title(traffic, page, &rows)), ("0", String::new()), ("1", heading(page, columns))];
    for index in first..first + room {
        let row = rows.get(index);
        let style = if row.is_some() && index == cursor { "7" } else { "0" };
        lines.push((style, row.map(|row| row_line(row, columns)).unwrap_or_default()));
    }
    lines.extend(below.into_iter().map(|line| ("0", line)).chain([("2", LEGEND.to_owned())]));

    let draw = |(style, line): &(&str, String)| format!("\x1b[2K\x1b[{style}m{line:width$.width$}\x1b[0m");
    format!("\x1b[H{}\x1b[J", lines.iter().map(draw).collect::<Vec<_>>().join("\r\n"))
}

fn title(traffic: &Traffic, page: &Page, rows: &[TrafficRow]) -> String {
    let filters = [("client", &page.view.client), ("user", &page.view.user)];
    let filters = filters.iter().filter_map(|(kind, name)| Some(format!(", {kind} {}", name.as_ref()?)));
    let subject = printable(&format!("{}{}", page.below, filters.collect::<String>()));
    let (reads, writes) = (rows.iter().map(|row| row.reads).sum(), rows.iter().map(|row| row.writes).sum());
    match traffic.samples.len() {
        0 => format!("{subject}: waiting for a sample"),
        1 => format!("{subject}: {} reads and {} writes a second", rate(reads), rate(writes)),
        count => format!(
            "{subject}: {} reads and {} writes a second, on {count} members",
            rate(reads),
            rate(writes)
        ),
    }
}

/// Returns how many of the [`COLUMNS`] are shown. Paths have no watches.
fn column_count(page: &Page, width: usize) -> usize {
    let has_room = width >= WATCHES_WIDTH_MIN || page.view.sort == SortKey::Watches;
    COLUMNS.len() - usize::from(page.view.by == Grouping::Path || !has_room)
}

fn heading(page: &Page, columns: usize) -> String {
    let column = |(name, key): (&str, SortKey)| {
        if key == page.view.sort { format!("▼{name}") } else { name.to_owned() }
    };
    let name = match page.view.by {
        Grouping::Path => "PATH",
        Grouping::Client => "CLIENT",
        Grouping::User => "USER",
    };
    line(&COLUMNS.map(column)[..columns], name)
}

fn row_line(row: &TrafficRow, columns: usize) -> String {
    let slowest = format!("{:.1} ms", row.slowest_ms);
    let watches = row.watches.map_or("-".to_owned(), with_commas);
    let numbers = [
        rate(row.reads),
        rate(row.writes),
        size(row.bytes),
        rate(row.events),
        rate(row.errors),
        slowest,
        watches,
    ];
    let details =
        row.client.as_ref().map(|client| format!("  {}  {:#x}", users_cell(&client.users), client.session));
    line(&numbers[..columns], &(escaped(&row.name) + &details.unwrap_or_default()))
}

/// The numbers come first and have a fixed width, so that they stay in place from one sample to the next.
fn line(numbers: &[String], name: &str) -> String {
    format!("{} {name}", numbers.iter().map(|number| format!("{number:>9} ")).collect::<Vec<_>>().concat())
}

fn slowest_lines(requests: &[SlowRequest]) -> Vec<String> {
    if requests.is_empty() {
        return Vec::new();
    }
    let row = |request: &SlowRequest| {
        let SlowRequest { micros, operation, path, client } = request;
        let took = format!("{:.1} ms", *micros as f64 / 1_000.0);
        [took, operation.clone(), client.address.clone(), users_cell(&client.users), escaped(path)]
    };
    let head = ["SLOWEST", "OPERATION", "CLIENT", "USER", "PATH"].map(str::to_owned);
    let rows: Vec<_> = [head].into_iter().chain(requests.iter().take(SLOWEST_SHOWN).map(row)).collect();
    [""].into_iter().chain(table(&rows).lines()).map(str::to_owned).collect()
}

fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 0.95 {
        format!("{per_second:.1}")
    } else {
        with_commas(per_second.round() as u64)
    }
}

fn size(bytes: f64) -> String {
    match bytes {
        ..1e3 => format!("{bytes:.0} B"),
        1e3..1e6 => format!("{:.1} kB", bytes / 1e3),
        _ => format!("{:.1} MB", bytes / 1e6),
    }
}
