//! Replies to reads: they show the state of the tree at their zxid, as far as the client may read it.
//!
//! In: a reply and the model at its zxid. Out: a panic when they differ.
//!
//! Invariants:
//! * a missing node, and one that the client may not read, are reported with the right error.
//!
//! See also: watches that reads set (`invariants::watches`).

use quorate_base::wire::Reader;
use quorate_base::{SessionId, Zxid};

use super::writes::assert_stat;
use super::{Oracle, SentRequest, code, read};
use crate::acl::{self, Identities, perms};
use crate::model::{CONFIG, Node, name_hash};
use crate::request::Request;
use crate::wire::{self, Reply, op};

impl Oracle {
    /// Checks the reply to a read.
    pub(super) fn on_read(&self, session: SessionId, sent: &SentRequest<'_>, reply: &mut Reply) {
        let (zxid, requester) = (reply.zxid, sent.identities);
        match sent.request {
            Request::MultiRead(reads) => {
                assert!(reply.err == 0, "{reads:?} got error {}", reply.err);
                self.multi_read(sent, reads, zxid, &mut reply.body);
            }
            Request::GetAcl { path } => {
                let node = self.readable(path, zxid, requester, perms::READ | perms::ADMIN);
                let Some(node) = check_error(sent.request, zxid, node, reply.err) else { return };
                let (list, stat) = (read(wire::acl(&mut reply.body)), read(wire::stat(&mut reply.body)));
                let expected = acl::visible(&node.acl, requester);
                assert!(list == expected, "{path} at {zxid} has the ACL {expected:?}, and {list:?} is shown");
                assert_stat(path, zxid, node, &stat);
            }
            Request::Ephemerals { prefix } => {
                assert!(reply.err == 0, "ephemeral nodes got error {}", reply.err);
                self.ephemerals(session, zxid, prefix, &mut reply.body);
            }
            Request::Count { path } => {
                let node = self.readable(path, zxid, requester, perms::READ);
                if check_error(sent.request, zxid, node, reply.err).is_none() {
                    return;
                }
                let (count, expected) =
                    (read(reply.body.i32("count")), self.model.below(path, zxid).count() - 1);
                assert!(
                    count as usize == expected,
                    "{path} at {zxid} has {expected} below it, and the reply says {count}"
                );
            }
            Request::KeeperFlags => {
                let expected = if sent.is_read_only { code::NO_NODE } else { 0 };
                assert!(reply.err == expected, "the feature flags got error {}", reply.err);
            }
            Request::WhoAmI => check_who_am_i(requester, &mut reply.body),
            Request::Check { .. } => {
                let is_right = (reply.zxid, reply.err) == (Zxid::NONE, code::UNIMPLEMENTED);
                assert!(is_right, "a check outside of a multi got error {reply:?}");
            }
            Request::AddWatch { .. }
            | Request::SetWatches { .. }
            | Request::Sasl
            | Request::Sync
            | Request::Auth(_)
            | Request::Ping => {
                assert!(reply.err == 0, "{:?} got error {}", sent.request, reply.err);
            }
            // `invariants::watches` checks whether there is such a watch.
            Request::CheckWatches { .. } | Request::RemoveWatches { .. } => {
                let is_right = matches!(reply.err, 0 | code::NO_WATCHER);
                assert!(is_right, "{:?} got error {}", sent.request, reply.err);
            }
            _ => self.plain_read(sent, zxid, reply.err, &mut reply.body),
        }
    }

    /// Checks the paths of a session's own nodes.
    fn ephemerals(&self, session: SessionId, zxid: Zxid, prefix: &str, body: &mut Reader) {
        let mut paths = strings(body);
        paths.sort();
        let owned = |(path, node): (&str, &Node)| {
            let is_own = node.stat.owner == session.0 && path.starts_with(prefix);
            is_own.then(|| path.to_owned())
        };
        let expected: Vec<String> = self.model.below("/", zxid).filter_map(owned).collect();
        assert!(paths == expected, "{session} at {zxid} has {expected:?}, and {paths:?} are shown");
    }

    /// Checks data, stat or children of one node.
    fn plain_read(&self, sent: &SentRequest<'_>, zxid: Zxid, err: i32, body: &mut Reader) {
        let (request, requester) = (sent.request, sent.identities);
        let (Request::Get { path, .. } | Request::Exists { path, .. } | Request::Children { path, .. }) =
            request
        else {
            unreachable!("{request:?} is no read of one node");
        };
        let node = self.readable(path, zxid, requester, perms::READ);
        let Some(node) = check_error(request, zxid, node, err) else { return };
        match request {
            Request::Get { path, .. } => {
                let data = read(body.buffer("data")).unwrap_or_default();
                if path == CONFIG {
                    return self.config(sent, (zxid, node), &data, body);
                }
                assert!(data == node.data, "{path} at {zxid} reads {data:?}, and it held {:?}", node.data);
                assert_stat(path, zxid, node, &read(wire::stat(body)));
            }
            Request::Children { op, .. } => {
                let names = strings(body);
                let count = i32::try_from(names.len()).expect("few children");
                let sum = names.iter().map(|name| name_hash(name)).fold(0, u64::wrapping_add);
                assert!(
                    (count, sum) == (node.stat.children, node.names),
                    "{path} at {zxid} lists {count} children, and it had {}",
                    node.stat.children
                );
                if *op == op::GET_CHILDREN2 {
                    assert_stat(path, zxid, node, &read(wire::stat(body)));
                }
            }
            _ => assert_stat(path, zxid, node, &read(wire::stat(body))),
        }
    }

    /// Checks the membership: that of the last reconfig, or that of the configuration files before the first. A server
    /// without a leader may know a later one than its tree has, from the votes of others.
    fn config(&self, sent: &SentRequest<'_>, (zxid, node): (Zxid, &Node), data: &[u8], body: &mut Reader) {
        let stat = read(wire::stat(body));
        let known = if sent.is_read_only { Zxid(stat.mzxid).max(zxid) } else { zxid };
        let node = self.model.at(CONFIG, known).unwrap_or(node);
        let is_first = node.stat.mzxid == 0;

        // A sidecar turns the lines into comments for a read that sets a watch.
        let is_masked = sent.has_sidecar && matches!(sent.request, Request::Get { watch: true, .. });
        let shown = |text: &[u8]| match is_masked {
            true => String::from_utf8_lossy(text)
                .replace("server.", "#erver.")
                .replace("version=", "#ersion=")
                .into_bytes(),
            false => text.to_vec(),
        };
        let is_right = is_first || (data == shown(&node.data) && stat.mzxid == node.stat.mzxid);
        assert!(
            is_right && stat.version == -1 && data.starts_with(&shown(b"server.")),
            "at {zxid} the membership reads {:?} {stat:?}, and it is {:?}",
            String::from_utf8_lossy(data),
            node
        );
    }

    fn multi_read(&self, sent: &SentRequest<'_>, reads: &[Request], zxid: Zxid, body: &mut Reader) {
        for request in reads {
            let (kind, done, err) = (read(body.i32("type")), read(body.bool("done")), read(body.i32("err")));
            assert!(!done && (kind == op::ERROR || err == 0), "{request:?} of {reads:?}: {kind} {err}");
            if kind == op::ERROR {
                let again = read(body.i32("err"));
                assert!(again == err, "{request:?} of {reads:?} says {err} and {again}");
            } else {
                assert!(kind == request.op(), "{request:?} of {reads:?} got a reply of type {kind}");
            }
            self.plain_read(&SentRequest { request, ..*sent }, zxid, err, body);
        }
        let end = (read(body.i32("type")), read(body.bool("done")), read(body.i32("err")));
        assert!(end == (-1, true, -1), "a multiRead ends with {end:?}");
    }

    /// Returns a node that may be read with one of these permissions, or the error.
    fn readable(&self, path: &str, zxid: Zxid, requester: Identities, wanted: i32) -> Result<&Node, i32> {
        let node = self.model.at(path, zxid).ok_or(code::NO_NODE)?;
        if requester.is_allowed(&node.acl, wanted) { Ok(node) } else { Err(code::NO_AUTH) }
    }
}

/// Checks the error of a reply. Returns the node if there is none.
fn check_error<'a>(request: &Request, zxid: Zxid, node: Result<&'a Node, i32>, err: i32) -> Option<&'a Node> {
    let expected = node.err().unwrap_or(0);
    assert!(expected == err, "{request:?} at {zxid} got error {err}, and {expected} is right");
    node.ok()
}

/// Checks the reply to `whoAmI`.
fn check_who_am_i(requester: Identities, body: &mut Reader) {
    let count = read(body.i32("count"));
    let field = |body: &mut Reader| read(wire::string(body));
    let mut listed: Vec<_> = (0..count).map(|_| (field(body), field(body))).collect();
    listed.retain(|(scheme, _)| scheme != "ip");
    listed.sort();
    let expected = requester.who_am_i();
    assert!(
        listed.len() as i32 == count - 1 && listed == expected,
        "whoAmI returns {listed:?} for {expected:?}"
    );
}

fn strings(body: &mut Reader) -> Vec<String> {
    let count = read(body.i32("count"));
    (0..count).map(|_| read(wire::string(body))).collect()
}
