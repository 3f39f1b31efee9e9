//! Applies a plan by ordinary requests.
//!
//! Invariants:
//! * nothing is written if a node of the plan has changed since it was compared, and each write is conditional on the
//!   version that was compared. A copy only passes over a node that was deleted since, as if that had happened after it;
//! * after a lost connection, only the writes that have not taken effect are repeated;
//! * an ACL that may lock this session out is set after the changes below its node. Until then the node has the same
//!   ACL with one more entry, for this session's identity, so that an interrupted command can be repeated.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, anyhow, bail, ensure};
use quorate_base::wire::Reader;
use quorate_core::proto::{Acl, CreateMode, CreateRequest, ErrorCode, Id, Op, Request, Stat, perms};
use quorate_core::tree::NodeKind;

use super::OnProgress;
use super::change::{Action, Change};
use super::counters::{multi_error, step_request};
use super::lost_writes::{PendingWrite, unapplied};
use super::node::is_within;
use super::plan::Plan;
use super::session::{Batch, Ensemble, NodeError, Reply, Session, is_unimplemented};
use quorate_base::text::{counted, printable};

/// Limits of the requests that are sent before their replies are checked.
const BATCH_REQUESTS: usize = 2_000;
const BATCH_BYTES: usize = 4 << 20;
/// The limit while counters advance: their bytes cost a server much more than those of data.
const STEP_BATCH_BYTES: usize = 256 << 10;
/// How often a batch is repeated after a lost connection. A request that is too large loses every connection.
const REPEATS_MAX: usize = 3;

/// What to do with a plan that has [risks](super::PlanSummary::risks).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risks {
    Refuse,
    Accept,
}

impl Plan {
    /// Writes the changes. They are not one transaction: after an error some of them may be applied.
    pub async fn apply(&mut self, risks: Risks, progress: OnProgress<'_>) -> anyhow::Result<()> {
        self.apply_until(&AtomicBool::new(false), risks, progress).await
    }

    /// Like [`Plan::apply`], but fails before the next batch once `is_interrupted` is set.
    pub async fn apply_until(
        &mut self,
        is_interrupted: &AtomicBool,
        risks: Risks,
        progress: OnProgress<'_>,
    ) -> anyhow::Result<()> {
        let lines = self.summary.risks();
        if risks == Risks::Refuse && !lines.is_empty() {
            bail!("{}\nnothing was changed; --force accepts this", lines.join("\n"));
        }
        if self.summary.total() == 0 {
            return Ok(());
        }

        let ensemble = self.ensemble.clone();
        let mut applier = Applier::new(ensemble.open().await?, ensemble, risks, is_interrupted);
        (applier.unread, applier.skips_deleted) = (self.summary.total(), self.skips_deleted);

        // All nodes are verified before the first write, so that a conflict found then changes nothing.
        let outcome = async {
            applier.verify(self.changes.read()?).await?;
            let written = applier.write(self.changes.read()?, progress).await;
            written.with_context(|| applier.describe_stop())
        };
        let outcome = outcome.await;
        applier.session.close().await;
        self.summary.advances -= applier.refused_counters.len();
        self.summary.refused_counters = applier.refused_counters;
        outcome
    }
}

/// The ACL that a node gets once its descendants are written.
struct FinalAcl {
    path: String,
    acl: Vec<Acl>,
    aversion: i32,
}

struct Applier<'a> {
    risks: Risks,
    is_interrupted: &'a AtomicBool,
    session: Session,
    ensemble: Ensemble,
    batch: Batch,
    /// Each request in the batch. After an error: those that have not succeeded.
    requests: Vec<PendingWrite>,
    skips_deleted: bool,
    /// The number of changes that have no request yet.
    unread: usize,
    /// The final ACLs of the current node's ancestors.
    ancestors: Vec<FinalAcl>,
    /// Final ACLs that wait for the batch to succeed: their versions are only right if it does.
    due: Vec<FinalAcl>,
    /// This session's identity, if a change needs a temporary ACL.
    identity: Option<Id>,
    refused_counters: Vec<String>,
}

impl<'a> Applier<'a> {
    fn new(
        session: Session,
        ensemble: Ensemble,
        risks: Risks,
        is_interrupted: &'a AtomicBool,
    ) -> Applier<'a> {
        let (batch, requests, unread, ancestors, due, identity, refused_counters) = Default::default();
        Applier {
            risks,
            is_interrupted,
            session,
            ensemble,
            batch,
            requests,
            skips_deleted: false,
            unread,
            ancestors,
            due,
            identity,
            refused_counters,
        }
    }

    fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
    }

    /// Describes the state after writes have stopped halfway.
    fn describe_stop(&self) -> String {
        let first = if self.is_interrupted() { "to complete them," } else { "correct the cause, and" };
        let unfinished = self.requests.iter().map(|write| &write.path);
        let unfinished =
            BTreeSet::from_iter(unfinished.chain(self.ancestors.iter().chain(&self.due).map(|it| &it.path)));
        let left = counted(self.unread + unfinished.len(), "node");
        let mut text =
            format!("stopped with the changes applied in part, and {left} left; {first} repeat the command");

        // These nodes keep their temporary ACL. With the final one, this user could neither complete nor delete them.
        for FinalAcl { path, .. } in self.ancestors.iter().chain(&self.due) {
            text += &format!(
                "\nuntil then the ACL of {} may allow this user or address everything",
                printable(path)
            );
        }
        text
    }

    /// Fails if a node has changed since it was compared. Versions alone would miss a node that was recreated.
    /// Also fails if a temporary ACL cannot name this session.
    async fn verify(&mut self, changes: impl Iterator<Item = anyhow::Result<Change>>) -> anyhow::Result<()> {
        let mut changes = changes.peekable();
        while changes.peek().is_some() {
            ensure!(!self.is_interrupted(), "nothing was written");
            let (mut batch, mut expected) = (Batch::default(), Vec::new());
            for _ in 0..BATCH_REQUESTS {
                let Some(change) = changes.next().transpose()? else { break };
                if self.identity.is_none() && needs_temporary_acl(&change, changes.peek()) {
                    self.identity = Some(self.read_identity().await?);
                }

                let Change { path, action, stat, steps, .. } = change;
                // A counter that has risen meanwhile only ends higher.
                if steps > 0 {
                    continue;
                }
                batch.push(&Request::exists(self.ensemble.server_path(&path)));
                expected.push((path, action, stat));
            }

            for ((path, action, old), reply) in expected.into_iter().zip(self.session.read(&batch).await?) {
                let now = match reply {
                    Ok(body) => Some(Stat::decode(&mut Reader::new(body))?),
                    Err(code) if code == ErrorCode::NoNode.as_wire() => None,
                    Err(code) => return Err(NodeError { path, code }.into()),
                };

                // The `czxid` shows a recreated node, the `mzxid` new data, and the `aversion` a new ACL.
                let is_same =
                    |now: Stat| (now.czxid, now.mzxid, now.aversion) == (old.czxid, old.mzxid, old.aversion);
                let is_unchanged = match action {
                    Action::Create(_) => now.is_none(),
                    Action::Update => now.map_or(self.skips_deleted, is_same),
                    // A node that is gone already is no conflict, but one that has gained a child is.
                    Action::Delete => now.is_none_or(|now| is_same(now) && creates(now) == creates(old)),
                };
                if !is_unchanged {
                    bail!("{} has changed since it was compared; nothing was written", printable(&path));
                }
            }
        }
        Ok(())
    }

    async fn write(
        &mut self,
        changes: impl Iterator<Item = anyhow::Result<Change>>,
        progress: OnProgress<'_>,
    ) -> anyhow::Result<()> {
        let (mut changes, mut count, mut has_extended_types) = (changes.peekable(), 0, false);
        while let Some(change) = changes.next() {
            let change = change?;

            // No further change is below these ancestors, so their final ACLs can follow the current batch.
            while let Some(done) = self.ancestors.pop_if(|ancestor| !is_within(&change.path, &ancestor.path))
            {
                self.due.push(done);
            }

            // The first container or TTL node is sent alone: ZooKeeper 3.4 refuses it ahead of earlier replies, and
            // closes the connection.
            let is_sent_alone = !has_extended_types
                && matches!(change.action, Action::Create(NodeKind::Container | NodeKind::Ttl(_)));
            if is_sent_alone {
                self.flush().await?;
            }

            let acl = match &change.acl {
                Some(acl) if needs_temporary_acl(&change, changes.peek()) => {
                    Some(self.defer_acl(&change, acl))
                }
                acl => acl.clone(),
            };
            self.enqueue(&change, acl.as_deref());
            self.unread -= 1;
            if is_sent_alone {
                self.flush().await?;
                has_extended_types = true;
            }
            self.advance(&change.path, change.steps).await?;

            count += 1;
            if self.requests.len() >= BATCH_REQUESTS || self.batch.bytes() >= BATCH_BYTES {
                self.flush().await?;
                ensure!(!self.is_interrupted(), "interrupted");
                progress(count);
            }
        }

        self.due.extend(self.ancestors.drain(..).rev());
        self.flush().await
    }

    /// Advances the sequence counter of `path`.
    async fn advance(&mut self, path: &str, mut steps: u32) -> anyhow::Result<()> {
        while steps > 0 && self.refused_counters.last().is_none_or(|refused| refused != path) {
            let (request, count) = step_request(&self.ensemble.server_path(path), steps);
            steps -= count;
            self.push(path, |_| request);
            if self.batch.bytes() >= STEP_BATCH_BYTES {
                self.flush().await?;
                ensure!(!self.is_interrupted(), "interrupted");
            }
        }
        Ok(())
    }

    /// Notes the final ACL of a node, and returns its temporary one.
    fn defer_acl(&mut self, change: &Change, acl: &[Acl]) -> Vec<Acl> {
        let id = self.identity.clone().expect("`verify` has seen the same changes");

        // No ACL locks the super user out.
        if id.scheme == "super" {
            return acl.to_vec();
        }

        // An update sets the temporary ACL first, which raises the version. A new node begins at 0.
        let aversion = if change.action == Action::Update { change.stat.aversion.wrapping_add(1) } else { 0 };
        self.ancestors.push(FinalAcl { path: change.path.clone(), acl: acl.to_vec(), aversion });
        [acl, &[Acl { perms: perms::ALL, id }]].concat()
    }

    /// Returns an id for an ACL that matches this session: `super`, its users, or else its address.
    async fn read_identity(&mut self) -> anyhow::Result<Id> {
        let mut batch = Batch::default();
        batch.push(&Request::WhoAmI);
        let reply = self.session.send(&batch).await?.pop();

        // The local address is no substitute: behind NAT, it would lock this session out and admit another host.
        if reply.as_ref().is_some_and(is_unimplemented) {
            self.session.resume().await?;
            let Ensemble { auths, transport, .. } = &self.ensemble;
            ensure!(
                transport.exchange().is_some() || auths.iter().any(|(scheme, _)| scheme != "ip"),
                "before ZooKeeper 3.7, only a user can copy restrictive ACLs; nothing was written. Pass any \
                 USER:PASSWORD in --auth-file, or leave out all ACLs with --no-acl"
            );
            return Ok(Id::new("auth", ""));
        }

        let reply = reply.and_then(Result::ok);
        let mut body = Reader::new(reply.context("restrictive ACLs need a server that supports `whoami`")?);

        let (mut users, mut address) = (None, None);
        for _ in 0..body.count("identities", 8)?.unwrap_or(0) {
            match (body.string("scheme")?.as_deref(), body.string("user")?) {
                (Some("ip"), user) => address = user.map(|address| Id::new("ip", address)),
                (Some("super"), _) => return Ok(Id::new("super", "")),
                // The server replaces `auth` by the authenticated identities of the session that sets the ACL.
                _ => users = Some(Id::new("auth", "")),
            }
        }
        users.or(address).context("the session has no identity")
    }

    fn enqueue(&mut self, change: &Change, acl: Option<&[Acl]>) {
        let Change { path, stat, .. } = change;
        let (data, version) = (change.data.clone(), stat.version);

        match change.action {
            Action::Create(kind) => {
                let (op, mode, ttl) = match kind {
                    // No plan creates an ephemeral node: the planner leaves those out.
                    NodeKind::Persistent | NodeKind::Ephemeral(_) => (Op::Create, CreateMode::Persistent, -1),
                    NodeKind::Container => (Op::CreateContainer, CreateMode::Container, -1),
                    NodeKind::Ttl(ttl_ms) => (Op::CreateTtl, CreateMode::Ttl, ttl_ms),
                };
                let (data, acl, flags) =
                    (data.flatten(), Some(acl.unwrap_or_default().to_vec()), mode.as_wire());
                self.push(path, |path| Request::Create(CreateRequest { op, path, data, acl, flags, ttl }));
            }
            Action::Update => {
                // The ACL comes first, since the old one may not allow the write.
                if let Some(acl) = acl {
                    self.push_acl(path, acl, stat.aversion);
                }
                if let Some(data) = data {
                    self.push(path, |path| Request::SetData { path, data, version });
                }
            }
            Action::Delete => {
                self.push(path, |path| Request::Delete { path, version }).czxid = Some(stat.czxid)
            }
        }
    }

    fn push_acl(&mut self, path: &str, acl: &[Acl], aversion: i32) {
        self.push(path, |path| Request::SetAcl { path, acl: Some(acl.to_vec()), version: aversion });
    }

    /// Appends the request that `build` makes from the server's form of `path`.
    fn push(&mut self, path: &str, build: impl FnOnce(Option<String>) -> Request) -> &mut PendingWrite {
        let request = build(Some(self.ensemble.server_path(path)));
        self.batch.push(&request);
        self.requests.push_mut(PendingWrite { request, path: path.to_owned(), czxid: None })
    }

    /// Sends the batch, and then the ACLs that are due.
    async fn flush(&mut self) -> anyhow::Result<()> {
        self.send().await?;
        for FinalAcl { path, acl, aversion } in std::mem::take(&mut self.due) {
            self.push_acl(&path, &acl, aversion);
        }
        self.send().await
    }

    async fn send(&mut self) -> anyhow::Result<()> {
        let mut outcome = self.session.send(&std::mem::take(&mut self.batch)).await;
        for _ in 0..REPEATS_MAX {
            if outcome.is_ok() || self.is_interrupted() {
                break;
            }
            let Some(batch) = unapplied(&mut self.session, &self.ensemble, &mut self.requests).await else {
                break;
            };
            outcome = self.session.send(&batch).await;
        }

        // The server goes on after a refusal, so later requests may have succeeded.
        let replies = outcome.map_err(|error| match self.requests.first() {
            Some(PendingWrite { path, .. }) => error.context(format!("no reply for {}", printable(path))),
            None => error,
        })?;
        let mut first_error = None;
        for (write, reply) in std::mem::take(&mut self.requests).into_iter().zip(replies) {
            if let Err(error) = self.check(write.request.op(), &write.path, reply) {
                first_error.get_or_insert(error);
                self.requests.push(write);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Fails if the reply to a write means that the plan cannot be completed.
    fn check(&mut self, op: Op, path: &str, reply: Reply) -> anyhow::Result<()> {
        let code = match reply {
            Err(code) => code,
            Ok(body)
                if op == Op::Multi
                    && let Some(code) = multi_error(body.clone())? =>
            {
                code
            }
            Ok(_) => return Ok(()),
        };
        let error = anyhow!(NodeError { path: path.to_owned(), code });
        Err(match (op, ErrorCode::from_wire(code)) {
            // A container disappears by itself after its last child.
            (Op::Delete | Op::Multi, Some(ErrorCode::NoNode)) => return Ok(()),
            (Op::SetData | Op::SetAcl, Some(ErrorCode::NoNode)) if self.skips_deleted => return Ok(()),
            (Op::Multi, Some(ErrorCode::NoAuth | ErrorCode::QuotaExceeded)) => match self.risks {
                Risks::Refuse => error.context("cannot advance a sequence counter; --force leaves it behind"),
                Risks::Accept => {
                    if self.refused_counters.last().is_none_or(|last| last != path) {
                        self.refused_counters.push(path.to_owned());
                    }
                    return Ok(());
                }
            },
            (Op::CreateTtl, Some(ErrorCode::Unimplemented)) => {
                error.context("TTL nodes need extendedTypesEnabled=true, which ZooKeeper has since 3.5")
            }
            (Op::CreateContainer, Some(ErrorCode::Unimplemented)) => {
                error.context("container nodes need ZooKeeper 3.5 or later")
            }
            (_, Some(ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NotEmpty)) => {
                error.context("a node has changed since it was compared")
            }
            _ => error,
        })
    }
}

/// Returns a number that grows with each child that is created, and not with one that is deleted.
fn creates(stat: Stat) -> i32 {
    stat.cversion.wrapping_add(stat.num_children)
}

/// Returns whether the ACL of `change` may forbid a write that follows, to its node or below it.
fn needs_temporary_acl(change: &Change, next: Option<&anyhow::Result<Change>>) -> bool {
    let is_parent = matches!(next, Some(Ok(next)) if is_within(&next.path, &change.path));
    let is_written_again = is_parent || change.action == Action::Update && change.data.is_some();
    is_written_again && change.acl.as_deref().is_some_and(|acl| !is_open(acl))
}

/// Returns whether an ACL allows everything to every client.
fn is_open(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.id.scheme == "world" && entry.perms & perms::ALL == perms::ALL)
}
