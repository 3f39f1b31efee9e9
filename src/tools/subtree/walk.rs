//! Reads a subtree from a server, parents before children and siblings by name.
//!
//! Each round reads the first nodes in that order that are known and unread: first their stats, which tell the sizes,
//! then as much data and as many lists of children as a limit allows. So a round has thousands of requests whatever the
//! shape of the tree, and at most one round for each level of the tree waits in memory.
//!
//! Invariants:
//! * a node that is deleted meanwhile is skipped, and one that may not be read is yielded as unreadable.

use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;
use quorate_base::SessionId;
use quorate_base::wire::Reader;
use quorate_core::proto::{Acl, ErrorCode, Op, ReadOp, Request, Stat};
use quorate_core::tree::NodeKind;
use quorate_core::tree::tenant::TENANTS_PATH;

use super::keeper;
use super::node::{Node, counter_of, join};
use super::session::{Batch, Ensemble, NodeError, Reply, Session, is_unimplemented};

/// Maximum number of nodes in a round.
const ROUND_NODES: usize = 8_192;
/// Bytes of data and names after which a round reads no more.
const ROUND_BYTES: usize = 4 << 20;
/// Memory of complete nodes beyond which a round does not look. They pile up behind a deep branch.
const LOOKAHEAD_BYTES: usize = 4 * ROUND_BYTES;
/// Estimated memory for the name of a child.
const NAME_BYTES: usize = 64;
/// Limits of one multi-read. Request and reply stay far below `jute.maxbuffer`.
const MULTI_NODES: usize = 200;
const MULTI_BYTES: usize = 128 << 10;

/// The parts of each node to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Stat,
    /// Stat and data.
    Data,
    /// Stat, data and ACL.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadStage {
    NeedsStat,
    NeedsContent,
    Complete,
    Deleted,
}

/// A node that is not yielded yet.
struct PendingNode {
    node: Node,
    stage: ReadStage,
    /// The names of its children, the last one first.
    children: Vec<String>,
}

enum Slot {
    Node(PendingNode),
    /// Children that no round has reached, the last one first.
    Children {
        parent: String,
        names: Vec<String>,
    },
}

/// A subtree on a server that is being read. It is not a snapshot: each node is read at another moment.
pub struct Walk {
    session: Session,
    /// The top as the client sees it, and as the server does.
    top: String,
    server_top: String,
    detail: Detail,
    depth_max: usize,
    /// The rest of the subtree, the next node last.
    stack: Vec<Slot>,
    /// The ACL of the previous node, which most nodes share, with its encoding.
    last_acl: (Bytes, Arc<[Acl]>),
    is_keeper: bool,
    /// False once the server has refused a multi-read, because it is older than 3.6 or has a low `multiRead.*` limit.
    has_multi_read: bool,
    is_closed: bool,
}

impl Walk {
    /// Begins to read the subtree at `top`. If there is no such node, the walk is empty.
    pub async fn open(ensemble: &Ensemble, top: &str, detail: Detail) -> anyhow::Result<Walk> {
        Ok(Walk {
            session: ensemble.open().await?,
            top: top.to_owned(),
            server_top: ensemble.server_path(top),
            detail,
            depth_max: usize::MAX,
            stack: vec![Slot::Node(PendingNode::new(Node::default()))],
            last_acl: Default::default(),
            is_keeper: false,
            has_multi_read: true,
            is_closed: false,
        })
    }

    /// Makes the counters safe to copy if the server is a ClickHouse Keeper. Returns the stat of the node that shows it.
    pub async fn detect_keeper(&mut self) -> anyhow::Result<Option<Stat>> {
        let marker = keeper::marker(&mut self.session).await?;
        self.is_keeper = marker.is_some();
        Ok(marker)
    }

    /// Returns whether the ensemble has entries of tenants, or hides them from this client.
    pub(super) async fn has_tenants(&mut self) -> anyhow::Result<bool> {
        let mut batch = Batch::default();
        batch.push(&Request::exists(TENANTS_PATH));
        Ok(match self.session.read(&batch).await?.pop().context("the server has not replied")? {
            Ok(body) => Stat::decode(&mut Reader::new(body))?.num_children > 0,
            Err(code) => ErrorCode::from_wire(code) == Some(ErrorCode::NoAuth),
        })
    }

    /// Limits the walk to this number of levels below the top.
    pub fn with_depth(self, depth_max: usize) -> Walk {
        Walk { depth_max, ..self }
    }

    /// Returns the top, which must exist and be readable. It is the first node of the walk.
    pub async fn top(&mut self) -> anyhow::Result<Node> {
        let code = match self.next().await? {
            Some(node) if !node.is_unreadable => return Ok(node),
            Some(_) => ErrorCode::NoAuth,
            None => ErrorCode::NoNode,
        };
        self.close().await;
        Err(NodeError::new(code, &self.top).into())
    }

    /// Returns the next node; `None` after the last one, which also closes the session.
    pub async fn next(&mut self) -> anyhow::Result<Option<Node>> {
        loop {
            match self.stack.pop() {
                Some(Slot::Node(PendingNode { node, stage: ReadStage::Complete, .. })) => {
                    return Ok(Some(node));
                }
                Some(slot) => {
                    self.stack.push(slot);
                    self.read_round().await?;
                }
                None => {
                    self.close().await;
                    return Ok(None);
                }
            }
        }
    }

    /// Ends the walk.
    pub async fn close(&mut self) {
        self.stack.clear();
        if !std::mem::replace(&mut self.is_closed, true) {
            self.session.close().await;
        }
    }

    async fn read_round(&mut self) -> anyhow::Result<()> {
        let mut round = self.take_round();
        self.read_stats(&mut round).await?;
        self.read_contents(&mut round).await?;

        // Push the round back in reverse, each node above its children, so that the stack keeps the walk's order.
        for mut pending in round.into_iter().rev().filter(|pending| pending.stage != ReadStage::Deleted) {
            let names = std::mem::take(&mut pending.children);
            if !names.is_empty() {
                self.stack.push(Slot::Children { parent: pending.node.path.clone(), names });
            }
            self.stack.push(Slot::Node(pending));
        }
        Ok(())
    }

    /// Takes the next incomplete nodes off the stack, with the complete ones between them.
    fn take_round(&mut self) -> Vec<PendingNode> {
        let (mut round, mut room, mut complete_bytes) = (Vec::new(), ROUND_NODES, 0);

        while room > 0 && complete_bytes < LOOKAHEAD_BYTES {
            match self.stack.pop() {
                None => break,
                Some(Slot::Node(pending)) => {
                    // A complete node needs no request, and is taken only to keep the order. So it counts toward the
                    // limit of memory, not toward that of nodes.
                    if pending.stage == ReadStage::Complete {
                        complete_bytes +=
                            size_of::<Slot>() + pending.node.data.as_ref().map_or(0, Bytes::len);
                    } else {
                        room -= 1;
                    }
                    round.push(pending);
                }
                Some(Slot::Children { parent, mut names }) => {
                    // Names become nodes only while the round has room, so a long list stays a list of names.
                    while room > 0
                        && let Some(name) = names.pop()
                    {
                        let path = [&parent, "/", &name].concat();
                        round.push(PendingNode::new(Node {
                            path,
                            is_last_child: names.is_empty(),
                            ..Node::default()
                        }));
                        room -= 1;
                    }
                    if !names.is_empty() {
                        self.stack.push(Slot::Children { parent, names });
                    }
                }
            }
        }

        round
    }

    async fn read_stats(&mut self, round: &mut [PendingNode]) -> anyhow::Result<()> {
        let unread: Vec<_> =
            round.iter_mut().filter(|pending| pending.stage == ReadStage::NeedsStat).collect();
        let mut batch = Batch::default();
        for pending in &unread {
            let path = join(&self.server_top, &pending.node.path);

            // The reply to getACL has the stat, too, which saves a request.
            match self.detail {
                Detail::All => batch.push(&Request::GetAcl { path: Some(path) }),
                Detail::Stat | Detail::Data => batch.push(&Request::exists(path)),
            }
        }

        for (pending, reply) in unread.into_iter().zip(self.session.read(&batch).await?) {
            let Some(body) = pending.accept(reply, &self.top)? else { continue };
            let mut body = Reader::new(body);
            if self.detail == Detail::All {
                pending.node.acl = Some(self.decode_acl(&mut body)?);
            }
            let stat = Stat::decode(&mut body)?;
            let counter = if self.is_keeper { stat.cversion.cast_unsigned() } else { counter_of(&stat) };
            pending.set_stat(stat, counter);
        }
        Ok(())
    }

    fn decode_acl(&mut self, body: &mut Reader) -> anyhow::Result<Arc<[Acl]>> {
        let (rest, (encoded, acl)) = (body.rest(), &mut self.last_acl);
        if !encoded.is_empty() && rest.starts_with(encoded) {
            body.skip("acl", encoded.len())?;
        } else {
            *acl = Acl::decode_list(body)?.unwrap_or_default().into();
            *encoded = Bytes::copy_from_slice(&rest[..rest.len() - body.remaining()]);
        }
        Ok(acl.clone())
    }

    /// Reads the data and the children of the first nodes of a round, up to `ROUND_BYTES`.
    async fn read_contents(&mut self, round: &mut [PendingNode]) -> anyhow::Result<()> {
        // The stats tell the sizes in advance. The limit is checked before a node is added, so that even one above it
        // is read.
        let (mut selected, mut bytes) = (Vec::new(), 0);
        for pending in round.iter_mut().filter(|pending| pending.stage == ReadStage::NeedsContent) {
            if bytes >= ROUND_BYTES {
                break;
            }
            if self.detail != Detail::Stat {
                bytes += pending.data_bytes();
            }
            if pending.node.depth() < self.depth_max {
                bytes += pending.node.stat.num_children.unsigned_abs() as usize * NAME_BYTES;
            }
            pending.stage = ReadStage::Complete;
            selected.push(pending);
        }

        if self.detail != Detail::Stat {
            self.read_data(&mut selected).await?;
        }

        // List only the nodes that have children. Reading the data may have found some deleted or unreadable.
        selected.retain(|PendingNode { node, stage, .. }| {
            let is_readable = *stage == ReadStage::Complete && !node.is_unreadable;
            is_readable && node.stat.num_children > 0 && node.depth() < self.depth_max
        });
        self.read_children(selected).await
    }

    /// Reads data even where the stat shows no bytes, since only the data tells null from empty.
    async fn read_data(&mut self, nodes: &mut [&mut PendingNode]) -> anyhow::Result<()> {
        if !self.has_multi_read {
            return self.read_data_singly(nodes).await;
        }

        let (mut batch, mut counts, mut rest) = (Batch::default(), Vec::new(), &*nodes);
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(MULTI_NODES).take_while(|pending| {
                bytes += pending.data_bytes() + self.server_top.len() + pending.node.path.len();
                bytes <= MULTI_BYTES
            });

            // A node that exceeds the limit by itself gets a request of its own.
            let group;
            (group, rest) = rest.split_at(fitting.count().max(1));

            let paths = group.iter().map(|pending| join(&self.server_top, &pending.node.path));
            batch.push(&Request::MultiRead(paths.map(|path| ReadOp::GetData(Some(path))).collect()));
            counts.push(group.len());
        }

        // The first round has only the top, so no other request is lost with the connection.
        let replies = self.session.read(&batch).await?;
        let is_unknown = replies.iter().any(is_unimplemented);
        if is_unknown {
            self.session.resume().await?;
        }
        if is_unknown || replies.contains(&Err(ErrorCode::BadArguments.as_wire())) {
            self.has_multi_read = false;
            return self.read_data_singly(nodes).await;
        }

        let mut nodes = nodes.iter_mut();
        for (count, reply) in counts.into_iter().zip(replies) {
            let body = reply.map_err(|code| NodeError { path: self.top.clone(), code });
            let mut body = Reader::new(body.context("cannot read data with a multi-read")?);
            for pending in nodes.by_ref().take(count) {
                let (op, _done, error) = (body.i32("type")?, body.bool("done")?, body.i32("err")?);
                if op == Op::GetData.as_wire() && error == 0 {
                    pending.set_data(body.buffer("data")?, Stat::decode(&mut body)?);
                } else {
                    // ZooKeeper repeats the code as a body. Keeper keeps the type, and sends none.
                    let error = if op == Op::Error.as_wire() { body.i32("err")? } else { error };
                    pending.accept(Err(error), &self.top)?;
                }
            }
        }
        Ok(())
    }

    async fn read_data_singly(&mut self, nodes: &mut [&mut PendingNode]) -> anyhow::Result<()> {
        let mut batch = Batch::default();
        for pending in &*nodes {
            let path = join(&self.server_top, &pending.node.path);
            batch.push(&Request::read_data(path));
        }

        for (pending, reply) in nodes.iter_mut().zip(self.session.read(&batch).await?) {
            let Some(body) = pending.accept(reply, &self.top)? else { continue };
            let mut body = Reader::new(body);
            pending.set_data(body.buffer("data")?, Stat::decode(&mut body)?);
        }
        Ok(())
    }

    async fn read_children(&mut self, parents: Vec<&mut PendingNode>) -> anyhow::Result<()> {
        let mut batch = Batch::default();
        for pending in &parents {
            let path = join(&self.server_top, &pending.node.path);
            batch.push(&Request::list_children(path));
        }

        for (pending, reply) in parents.into_iter().zip(self.session.read(&batch).await?) {
            let Some(body) = pending.accept(reply, &self.top)? else { continue };
            let mut body = Reader::new(body);
            for _ in 0..body.count("children", 4)?.unwrap_or(0) {
                pending.children.extend(body.string("name")?);
            }
            pending.children.sort_unstable_by(|left, right| right.cmp(left));
        }
        Ok(())
    }
}

impl PendingNode {
    fn new(node: Node) -> PendingNode {
        PendingNode { node, stage: ReadStage::NeedsStat, children: Vec::new() }
    }

    fn data_bytes(&self) -> usize {
        self.node.stat.data_length.unsigned_abs() as usize
    }

    /// Returns the body of a reply; `None` after marking the node as deleted or unreadable.
    fn accept(&mut self, reply: Reply, top: &str) -> Result<Option<Bytes>, NodeError> {
        let code = match reply {
            Ok(body) => return Ok(Some(body)),
            Err(code) => code,
        };
        match ErrorCode::from_wire(code) {
            Some(ErrorCode::NoNode) => self.stage = ReadStage::Deleted,
            Some(ErrorCode::NoAuth) => (self.stage, self.node.is_unreadable) = (ReadStage::Complete, true),
            _ => return Err(NodeError { path: join(top, &self.node.path), code }),
        }
        Ok(None)
    }

    fn set_stat(&mut self, stat: Stat, counter: u32) {
        self.node.counter = counter;
        self.node.kind =
            (stat.ephemeral_owner != 0).then_some(NodeKind::Ephemeral(SessionId(stat.ephemeral_owner)));
        self.node.stat = stat;
        self.stage = ReadStage::NeedsContent;
    }

    fn set_data(&mut self, data: Option<Bytes>, stat: Stat) {
        // The node that was listed is deleted, and its ACL and kind do not belong to this data.
        if stat.czxid != self.node.stat.czxid {
            self.stage = ReadStage::Deleted;
        }

        // Each version stays with the value that it was read with, since writes are conditional on them.
        let Stat { version, mzxid, mtime, data_length, .. } = stat;
        self.node.stat = Stat { version, mzxid, mtime, data_length, ..self.node.stat };
        self.node.data = data;
    }
}
