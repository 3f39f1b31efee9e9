//! Reads an export, which the user may have edited: its lines may be in any order, between blank lines and comments.
//!
//! Invariants:
//! * every line is validated before the first node is yielded, and a file without its end line is refused;
//! * paths are kept in memory only if they must be sorted.
//!
//! See also: the format (`export_file`).

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Seek as _, SeekFrom};

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_base::path::{parent_of, validate};
use quorate_base::text::{LINE_BYTES_MAX, NOT_TEXT, is_text, printable, too_large};

use super::encoding::{InputFile, SeekableText, UTF8_BOM};
use super::export_file::{FORMAT_VERSION, Header, Record, Trailer};
use super::node::{Node, below, is_within, join, order};

enum Line {
    Header(Header),
    /// A node with its whole path.
    Node(Node),
    End(usize),
}

impl Line {
    /// Returns `None` for a blank line or a comment.
    fn parse(bytes: &[u8]) -> anyhow::Result<Option<Line>> {
        let text = bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes).trim_ascii();
        if text.is_empty() || text.starts_with(b"#") || text.starts_with(b"//") {
            return Ok(None);
        }
        Ok(Some(match serde_json::from_slice::<Record<'_>>(text) {
            Ok(record) => Line::Node(record.into_node()?),
            Err(_) if let Ok(Trailer { end }) = serde_json::from_slice(text) => Line::End(end),
            Err(_) if let Ok(header) = serde_json::from_slice::<Header>(text) => {
                let Header { version, path, .. } = &header;
                ensure!(*version == FORMAT_VERSION, "format {version} needs a newer version of this program");
                ensure!(validate(path).is_ok(), "invalid path {}", printable(path));
                Line::Header(header)
            }
            Err(error) if !error.is_eof() && !str::from_utf8(text).is_ok_and(is_text) => bail!(NOT_TEXT),
            Err(_) if text.starts_with(br#"{"quorateExport""#) => {
                bail!(
                    r#"the header is invalid or truncated; expected {{"quorateExport":1,"path":"/…"}} alone on its line"#
                )
            }
            Err(_) if text.starts_with(br#"{"end""#) => {
                bail!(r#"the export is truncated, or its end line is not {{"end":NUMBER}}"#)
            }
            Err(error) if error.is_eof() && !bytes.ends_with(b"\n") => bail!("the export is truncated"),
            Err(error) if error.is_eof() => {
                bail!("each line needs a whole JSON object, as `jq -c` writes it")
            }
            Err(error) => bail!("{}", printable(&error.to_string().replace("at line 1 column", "at column"))),
        }))
    }
}

/// The start of a line: the bytes and the lines before it.
#[derive(Clone, Copy, Default)]
struct Position {
    bytes: u64,
    lines: usize,
}

struct LineReader {
    input: BufReader<Box<dyn SeekableText>>,
    /// The name of the file, for errors.
    name: String,
    next: Position,
    buffer: Vec<u8>,
}

impl LineReader {
    fn seek(&mut self, position: Position) -> anyhow::Result<()> {
        if position.bytes != self.next.bytes {
            self.input.seek(SeekFrom::Start(position.bytes))?;
        }
        self.next = position;
        Ok(())
    }

    /// Names the line that was read last.
    fn place(&self) -> String {
        format!("{}, line {}", self.name, self.next.lines)
    }

    fn read(&mut self) -> anyhow::Result<Option<Line>> {
        loop {
            self.buffer.clear();
            let length = (&mut self.input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut self.buffer);
            let length = length.with_context(|| format!("cannot read {}", self.name))?;
            if length == 0 {
                return Ok(None);
            }
            self.next = Position { bytes: self.next.bytes + length as u64, lines: self.next.lines + 1 };
            if length == LINE_BYTES_MAX {
                return Err(too_large(&self.place(), LINE_BYTES_MAX).into());
            }
            if let Some(line) = Line::parse(&self.buffer).with_context(|| self.place())? {
                return Ok(Some(line));
            }
        }
    }

    fn read_node(&mut self) -> anyhow::Result<Option<Node>> {
        while let Some(line) = self.read()? {
            if let Line::Node(node) = line {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Validates all lines, and checks that the file is complete.
    fn scan(&mut self) -> anyhow::Result<Outline> {
        let (mut header, mut end, mut previous) = (None, None, String::new());
        let (mut nodes, mut is_sorted, mut ends_with_node) = (0, true, false);
        while let Some(line) = self.read()? {
            ends_with_node = matches!(line, Line::Node(_));
            let is_repeated = match line {
                Line::Header(found) => header.replace(found).is_some(),
                Line::End(count) => end.replace((count, nodes)).is_some(),
                Line::Node(node) => {
                    is_sorted &= order(&previous, &node.path).is_le();
                    (previous, nodes) = (node.path, nodes + 1);
                    false
                }
            };
            ensure!(!is_repeated, "{}: the file has more than one export", self.place());
        }

        let name = &self.name;
        let header = header.with_context(|| {
            format!(
                r#"{name} is not an export, or is truncated: it has no line {{"quorateExport":1,"path":…}}"#
            )
        })?;
        let (exported, before_end) =
            end.with_context(|| format!(r#"{name}: the export is truncated: it has no line {{"end":…}}"#))?;

        // Nodes may be appended after the end line. But if it was moved to the front, it no longer marks the end.
        ensure!(
            nodes >= exported || !ends_with_node || before_end * 2 >= nodes,
            r#"{name} may be truncated: it has {nodes} of {exported} nodes; if you removed the others, make {{"end":…}} the last line"#
        );
        Ok(Outline { header, nodes, exported, is_sorted })
    }

    /// Returns the positions of the nodes in the order of a walk.
    fn sort(&mut self) -> anyhow::Result<Vec<Position>> {
        self.seek(Position::default())?;
        let mut index = Vec::new();
        while let (position, Some(node)) = (self.next, self.read_node()?) {
            index.push((node.path, position));
        }
        index.sort_by(|(left, _), (right, _)| order(left, right));
        Ok(index.into_iter().map(|(_, position)| position).collect())
    }
}

/// The result of the first pass over a file.
struct Outline {
    header: Header,
    /// The number of nodes now, and according to the end line.
    nodes: usize,
    exported: usize,
    is_sorted: bool,
}

/// An export that is being read.
pub struct ExportReader {
    lines: LineReader,
    outline: Outline,
    /// The top of the subtree that is yielded.
    top: String,
    /// The position of each node; empty if the file is in order.
    positions: Vec<Position>,
    /// The number of nodes so far, and the path of the last one.
    count: usize,
    previous: Option<String>,
}

impl ExportReader {
    pub fn open(file: InputFile, name: &str) -> anyhow::Result<ExportReader> {
        let mut text = file.into_text().map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => anyhow!("{name}: the export is truncated"),
            ErrorKind::FileTooLarge => anyhow!("{name}: {error}"),
            _ => anyhow!("cannot decode {name} into a temporary file in TMPDIR: {error}"),
        })?;
        text.rewind()?;

        let (input, next) = (BufReader::new(text), Position::default());
        let mut lines = LineReader { input, name: name.to_owned(), next, buffer: Vec::new() };
        let outline = lines.scan()?;
        let positions = if outline.is_sorted { Vec::new() } else { lines.sort()? };
        lines.seek(Position::default())?;
        Ok(ExportReader {
            lines,
            top: outline.header.path.clone(),
            outline,
            positions,
            count: 0,
            previous: None,
        })
    }

    pub fn top(&self) -> &str {
        &self.top
    }

    pub(super) fn chroot(&self) -> &str {
        &self.outline.header.chroot
    }

    /// Returns a remark if nodes were added or removed after the export.
    pub fn edit_remark(&self) -> Option<String> {
        let (Outline { nodes, exported, .. }, name) = (&self.outline, &self.lines.name);
        (nodes != exported).then(|| format!("{name} was edited: it has {nodes} nodes, and had {exported}"))
    }

    /// Limits the reader to the subtree at `top`.
    pub fn select(&mut self, top: &str) -> anyhow::Result<()> {
        let (name, whole) = (&self.lines.name, printable(&self.top));
        ensure!(is_within(top, &self.top), "{name} is an export of {whole}, without {}", printable(top));
        top.clone_into(&mut self.top);
        Ok(())
    }

    /// Returns the path in the export of the node that is `path` below `chroot`, or else of one that is just named `path`.
    pub fn find(&mut self, chroot: &str, path: &str) -> anyhow::Result<Option<String>> {
        let same_node = below(&join(chroot, path), self.chroot()).map(|rest| join("", rest));
        for candidate in same_node.into_iter().chain([path.to_owned()]) {
            if candidate == self.top || is_within(&candidate, &self.top) && self.contains(&candidate)? {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    fn contains(&mut self, path: &str) -> anyhow::Result<bool> {
        let (start, mut is_found) = (self.lines.next, false);
        while !is_found && let Some(node) = self.lines.read_node()? {
            is_found = node.path == path;
        }
        self.lines.seek(start).map(|()| is_found)
    }

    /// Returns the next node of the subtree.
    pub(super) fn next_node(&mut self) -> anyhow::Result<Option<Node>> {
        while self.count < self.outline.nodes {
            if let Some(position) = self.positions.get(self.count) {
                self.lines.seek(*position)?;
            }
            let node = self.lines.read_node()?.context("the export has changed while it was read")?;
            self.check_path(&node.path).with_context(|| self.lines.place())?;
            (self.count, self.previous) = (self.count + 1, Some(node.path.clone()));

            if let Some(path) = below(&node.path, &self.top) {
                return Ok(Some(Node { path: path.to_owned(), ..node }));
            }
        }
        Ok(None)
    }

    fn check_path(&self, path: &str) -> anyhow::Result<()> {
        let (top, previous) = (&self.outline.header.path, self.previous.as_deref());
        ensure!(is_within(path, top), "{} is outside of this export of {}", printable(path), printable(top));
        ensure!(
            previous.is_none_or(|previous| order(previous, path).is_lt()),
            "{} appears twice",
            printable(path)
        );

        // In the order of a walk, the parent of a node is the previous node or one of its ancestors. A missing one is
        // not invented, since its ACL would be a guess.
        ensure!(
            previous.map_or(path == top, |previous| is_within(previous, parent_of(path))),
            "{}: its parent is missing; add a line for {}, or remove those of its descendants",
            printable(path),
            printable(parent_of(path))
        );
        Ok(())
    }
}
