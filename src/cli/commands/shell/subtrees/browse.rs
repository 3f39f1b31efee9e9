//! `du`, `tree` and `find`.
//!
//! Invariants:
//! * a node that may not be read is named, the others are still shown, and the command fails.
//!
//! See also: reading the nodes (`quorate_tools::subtree`), `ls -l` (`long_list`).

use std::ops::ControlFlow;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, anyhow};
use quorate_core::proto::Stat;
use quorate_tools::names::escaped;
use serde_json::{Value, json};

use super::listing::Listing;
use super::progress::Progress;
use crate::commands::shell::execute::CommandRunner;
use crate::commands::shell::output::CommandOutput;
use crate::terminal::output::with_commas;
use quorate_tools::subtree::{Detail, Filter, Size, SizeOrder, SizeQuery, Walk, find, join, sizes};

/// Default number of subtrees that `du` shows: they fit on a screen.
const DU_ROWS: usize = 40;

impl CommandRunner<'_> {
    pub(crate) async fn disk_usage(&self) -> anyhow::Result<CommandOutput> {
        let query = SizeQuery {
            depth: self.count("-depth")?.unwrap_or(1),
            order: if self.command.has("-nodes") { SizeOrder::Nodes } else { SizeOrder::Bytes },
            limit: self.count("-top")?.map_or(DU_ROWS, |rows| if rows == 0 { usize::MAX } else { rows }),
        };
        let mut progress = Progress::new(self.connection.screen.reader(), "counted");
        let ensemble = self.connection.ensemble();
        let sizes = sizes(&ensemble, self.path(), query, &mut |count| progress.update(count, None)).await?;

        // The total is the widest number of each column.
        let [nodes_width, bytes_width] =
            [sizes.total.nodes, sizes.total.bytes].map(|total| with_commas(total).len().max(5));
        let line = |nodes: &str, bytes: &str, path: &str| {
            format!("{nodes:>nodes_width$}  {bytes:>bytes_width$}  {path}")
        };
        let row = |size: &Size| {
            let note = if size.is_incomplete && size.nodes == 1 { " (unreadable)" } else { "" };
            line(&with_commas(size.nodes), &with_commas(size.bytes), &(escaped(&size.path) + note))
        };
        let mut lines = vec![line("NODES", "BYTES", "PATH"), row(&sizes.total)];
        lines.extend(sizes.largest.iter().map(row));

        let json = |size: &Size| json!({"path": size.path, "nodes": size.nodes, "bytes": size.bytes});
        let mut output = CommandOutput::out(lines.join("\n"))
            .field("total", json(&sizes.total))
            .field("subtrees", sizes.largest.iter().map(json).collect::<Value>())
            .field("omitted", sizes.omitted);
        if sizes.omitted > 0 {
            output =
                output.and_err(format!("and {} more; --top 0 shows all", with_commas(sizes.omitted as u64)));
        }
        Ok(output.incomplete_by(sizes.unreadable))
    }

    pub(crate) async fn tree(&self) -> anyhow::Result<CommandOutput> {
        let depth_max = self.count("-depth")?.unwrap_or(usize::MAX);
        let mut walk =
            Walk::open(&self.connection.ensemble(), self.path(), Detail::Stat).await?.with_depth(depth_max);
        let (mut listing, mut unreadable) = (Listing::new(&self.connection.screen), Vec::new());

        // For each ancestor below the top: the line that leads to its next sibling, or a gap.
        let mut indents: Vec<&str> = Vec::new();
        let mut next = Some(walk.top().await?);
        while let Some(node) = next {
            let (path, depth) = (join(self.path(), &node.path), node.depth());
            let mut line = escaped(&path);
            if depth > 0 {
                let (branch, indent) =
                    if node.is_last_child { ("└── ", "    ") } else { ("├── ", "│   ") };
                indents.truncate(depth - 1);
                line = format!("{}{branch}{}", indents.concat(), escaped(node.name()));
                indents.push(indent);
            }

            if node.is_ephemeral() {
                line += " (ephemeral)";
            } else if depth == depth_max && node.stat.num_children > 0 {
                line +=
                    &format!(" (children: {})", with_commas(node.stat.num_children.unsigned_abs().into()));
            }
            listing.push(&line, || path.as_str().into())?;
            unreadable.extend(node.is_unreadable.then_some(path));
            next = walk.next().await?;
        }
        Ok(listing.finish("paths")?.incomplete_by(unreadable))
    }

    pub(crate) async fn find(&self) -> anyhow::Result<CommandOutput> {
        let owners = match self.command.value("-owner") {
            Some(owner) => Some(self.connection.resolve_owner(owner).await?),
            None => None,
        };
        let filter = Filter {
            name: self.command.value("-name").map(str::to_owned),
            data: self.command.value("-data").map(Vec::from),
            modified_before: self.time_ago("-older")?,
            modified_after: self.time_ago("-newer")?,
            larger: self.bytes("-larger")?,
            smaller: self.bytes("-smaller")?,
            owners,
        };

        // The visitor cannot return an error, so it stores the error and stops the search.
        let (mut listing, mut printed) = (Listing::new(&self.connection.screen), Ok(()));
        let mut visit = |path: String, _: &Stat| {
            printed = listing.push(&escaped(&path), || path.as_str().into());
            if printed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let mut progress = Progress::new(self.connection.screen.reader(), "searched");
        let ensemble = self.connection.ensemble();
        let unreadable =
            find(&ensemble, self.path(), &filter, &mut visit, &mut |count| progress.update(count, None))
                .await?;

        printed?;
        Ok(listing.finish("paths")?.incomplete_by(unreadable))
    }

    fn count(&self, option: &str) -> anyhow::Result<Option<usize>> {
        self.command.number(option).map_err(anyhow::Error::msg)
    }

    /// Returns the current time minus the age in an option, in ms since 1970.
    fn time_ago(&self, option: &str) -> anyhow::Result<Option<i64>> {
        let Some(text) = self.command.value(option) else { return Ok(None) };
        let age = crate::arguments::time::parse_age(text)
            .map_err(|_| anyhow!("-{option} needs an age such as 90s, 10m, 2h or 7d"))?;
        let time = SystemTime::now().duration_since(UNIX_EPOCH)?.saturating_sub(age);
        Ok(Some(time.as_millis().try_into()?))
    }

    fn bytes(&self, option: &str) -> anyhow::Result<Option<u64>> {
        let Some(text) = self.command.value(option).map(str::to_lowercase) else { return Ok(None) };
        let parse =
            |(unit, factor): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor);
        let bytes = [("k", 1 << 10), ("m", 1 << 20), ("", 1)].into_iter().find_map(parse);
        bytes.map(Some).with_context(|| format!("-{option} needs a size such as 100, 64k or 1m"))
    }
}
