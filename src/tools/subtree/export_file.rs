//! The file of an export: one JSON object on each line.
//!
//! ```text
//! {"quorateExport":1,"path":"/app"}
//! {"path":"/app","data":null,"acl":["world:anyone:cdrwa"],"counter":1}
//! {"path":"/app/key","base64":"/w==","acl":["world:anyone:r"],"kind":{"ttl":60000}}
//! {"end":2}
//! ```
//!
//! See also: reading it (`export_reader`).

use std::borrow::Cow;
use std::io::Write;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate_base::path::validate;
use quorate_core::proto::Acl;
use quorate_core::tree::NodeKind;
use serde::{Deserialize, Serialize};

use super::OnProgress;
use super::node::{Node, acl_text, join, parse_acl};
use super::source::{Omissions, Source};
use quorate_base::text::{printable, printable_json};

pub(super) const FORMAT_VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    #[serde(rename = "quorateExport")]
    pub version: u32,
    pub path: String,
    /// The chroot to which all paths are relative.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub chroot: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Trailer {
    /// The number of nodes.
    pub end: usize,
}

/// The line of a node. Unknown fields are refused, so that a typing error in `data` does not store null.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record<'a> {
    path: String,
    /// Text, or null. Binary data is in `base64` instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Option<Cow<'a, str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acl: Option<Cow<'a, [String]>>,
    /// Missing if the source did not show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<RecordKind>,
    #[serde(skip_serializing_if = "Option::is_none")]
    counter: Option<u32>,
    /// Marks a node that was left out, so that an import does not take it for deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unreadable: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RecordKind {
    Persistent,
    Container,
    Ttl(i64),
}

#[derive(Clone, Debug, Default)]
pub struct ExportSummary {
    pub nodes: usize,
    /// Bytes of data.
    pub bytes: u64,
    /// Number of ephemeral nodes, which were left out.
    pub ephemerals: usize,
    pub unreadable: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot write the export")]
pub struct ExportWriteError(#[source] pub std::io::Error);

/// Writes the nodes of a source.
pub async fn export(
    mut source: Source,
    omissions: Omissions,
    out: &mut (dyn Write + Send),
    progress: OnProgress<'_>,
) -> anyhow::Result<ExportSummary> {
    source.require_top().await?;
    let (mut summary, mut line) = (ExportSummary::default(), Vec::new());
    write_line(
        out,
        &mut line,
        &Header { version: FORMAT_VERSION, path: source.top.clone(), chroot: source.chroot.clone() },
    )?;

    // Most nodes have the ACL of the previous one.
    let (mut acl, mut acl_texts): (Option<Arc<[Acl]>>, Vec<String>) = (None, Vec::new());
    while let Some(node) = source.next().await? {
        let mut record = Record { path: join(&source.top, &node.path), ..Record::default() };
        if node.is_ephemeral() {
            summary.ephemerals += 1;
            continue;
        }

        if node.is_unreadable {
            omissions.check_unreadable(&record.path)?;
            summary.unreadable.push(record.path.clone());
            record.unreadable = true;
        } else {
            omissions.check_acl(&node, &source.top)?;
            if node.acl != acl {
                acl.clone_from(&node.acl);
                acl_texts = acl.as_deref().unwrap_or_default().iter().map(acl_text).collect();
            }
            record.acl = (acl.is_some() && !omissions.acls).then_some(Cow::Borrowed(&acl_texts[..]));
            record.set_content(&node);
            summary.nodes += 1;
            summary.bytes += node.data.as_ref().map_or(0, |data| data.len() as u64);
        }
        write_line(out, &mut line, &record)?;
        progress(summary.nodes);
    }

    write_line(out, &mut line, &Trailer { end: summary.nodes + summary.unreadable.len() })?;
    out.flush().map_err(ExportWriteError)?;
    Ok(summary)
}

fn write_line(out: &mut dyn Write, line: &mut Vec<u8>, value: &impl Serialize) -> anyhow::Result<()> {
    line.clear();
    serde_json::to_writer(&mut *line, value)?;

    // JSON leaves the control characters from U+007F to U+009F unescaped, and the file may be shown on a terminal.
    if memchr::memchr3(0x7f, 0xc2, 0xe2, line).is_some() {
        *line = printable_json(&String::from_utf8_lossy(line)).into_bytes();
    }

    line.push(b'\n');
    Ok(out.write_all(line).map_err(ExportWriteError)?)
}

impl<'a> Record<'a> {
    fn set_content(&mut self, node: &'a Node) {
        match node.data.as_deref().map(|data| str::from_utf8(data).map_err(|_| data)).transpose() {
            Ok(text) => self.data = Some(text.map(Cow::Borrowed)),
            Err(binary) => self.base64 = Some(BASE64.encode(binary)),
        }
        self.counter = (node.counter > 0).then_some(node.counter);
        self.kind = match node.kind {
            None | Some(NodeKind::Ephemeral(_)) => None,
            Some(NodeKind::Persistent) => Some(RecordKind::Persistent),
            Some(NodeKind::Container) => Some(RecordKind::Container),
            Some(NodeKind::Ttl(ttl_ms)) => Some(RecordKind::Ttl(ttl_ms)),
        };
    }

    pub fn into_node(self) -> anyhow::Result<Node> {
        let path = self.path;
        ensure!(validate(&path).is_ok(), "invalid path {}", printable(&path));

        let data = match (self.data.flatten(), self.base64) {
            (Some(_), Some(_)) => bail!("a node has either `data` or `base64`"),
            (Some(text), None) => Some(text.into_owned().into()),
            (None, Some(encoded)) => Some(BASE64.decode(encoded).ok().context("invalid base64")?.into()),
            (None, None) => None,
        };
        let parse =
            |texts: Cow<'_, [String]>| texts.iter().map(|text| parse_acl(text)).collect::<Option<_>>();
        let acl = self
            .acl
            .map(|texts| parse(texts).context("an ACL entry is not scheme:id:permissions"))
            .transpose()?;
        let kind = self.kind.map(|kind| match kind {
            RecordKind::Persistent => NodeKind::Persistent,
            RecordKind::Container => NodeKind::Container,
            RecordKind::Ttl(ttl_ms) => NodeKind::Ttl(ttl_ms),
        });
        let counter = self.counter.unwrap_or(0);
        Ok(Node { path, data, acl, kind, counter, is_unreadable: self.unreadable, ..Node::default() })
    }
}
