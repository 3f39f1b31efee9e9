//! Hides the members from clients that would follow the membership to addresses that they cannot use.
//!
//! Curator's `EnsembleTracker` reads `/zookeeper/config` with a watch, parses it as Java properties, and replaces its
//! connect string by the members' addresses. A guest's client would leave the guest, and a TLS client would try plain
//! ports. The tracker ignores a text without properties quietly, whereas releases before 5.2 log an error for members
//! without client addresses. Tools that look for the members set no watch.
//!
//! Invariants:
//! * the text keeps its length, so the stat stays true, and a proxy can mask a reply as it passes.

use std::net::IpAddr;

use bytes::Bytes;

use super::{ReadContext, readable};
use crate::proto::request::ReadRequest;
use crate::proto::{ErrorCode, Response};
use crate::replica::prepare::CONFIG_PATH;
use crate::tree::Tree;
use crate::watch::WatchKind;
use quorate_base::{EnsembleConfig, Member, ServerId};

/// When a connection gets the membership masked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaskRule {
    Always,
    /// Unless a TLS client can use every line. For a server whose `clientPort` takes TLS.
    UnlessUsable,
}

pub type MembershipMask = crate::proto::membership_mask::MembershipMask;

/// Returns whether a `getData` is the one with which clients track the members.
#[inline]
pub fn tracks_members(read: &ReadRequest) -> bool {
    read.watch && read.path.as_deref() == Some(CONFIG_PATH)
}

/// Executes such a `getData`.
#[cold]
pub(super) fn read(tree: &Tree, context: &ReadContext<'_>, rule: MaskRule) -> Result<Response, ErrorCode> {
    let node = readable(tree, context, Some(CONFIG_PATH), None)?;
    context.service.watches.register(context.watcher, CONFIG_PATH, WatchKind::Data);

    let data = node.data().map(|text| {
        let mut text = text.to_vec();
        if rule == MaskRule::Always || !is_usable(&text, context.service.id) {
            MembershipMask::default().apply(&mut text);
        }
        Bytes::from(text)
    });
    Ok(Response::Data { data, stat: node.stat() })
}

/// Returns whether a TLS client can use every line. That the members' ports take TLS is inferred from the port of the
/// server `own`, so that must be one of them. A standby shows the members of its source.
fn is_usable(text: &[u8], own: ServerId) -> bool {
    let ensemble = std::str::from_utf8(text).ok().and_then(|text| EnsembleConfig::parse(text).ok());
    ensemble.is_some_and(|it| it.members.contains_key(&own) && it.members.values().all(has_usable_line))
}

/// Returns whether the Java client 3.6 parses a member's line, and finds an address at which it reaches the member.
fn has_usable_line(member: &Member) -> bool {
    // By default the client refuses several addresses for peers. Before 3.10 it refuses one for TLS.
    let ([peer], Some(client), None) = (&member.addresses[..], &member.client, &member.secure_client) else {
        return false;
    };
    !is_loopback(&client.host) || is_loopback(&peer.host)
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_is_usable_only_if_every_line_has_one_reachable_client_address() {
        let with_second = |line: &str| {
            let text = format!("server.1=a:2888:3888:participant;0.0.0.0:2181\nserver.2={line}\nversion=0");
            is_usable(text.as_bytes(), ServerId(1))
        };
        for usable in ["b:1:2;0.0.0.0:2181", "b:1:2:observer;[fd00::2]:2181", "localhost:1:2;127.0.0.1:2181"]
        {
            assert!(with_second(usable), "{usable}");
        }

        let unparsed = ["b:1:2;;2281", "b:1:2;2181;2281", "b:1:2|c:1:2;2181", "b"];
        let unreachable = ["b:1:2", "b:1:2;127.0.0.1:2181", "b:1:2;LocalHost:2181", "b:1:2;[::1]:2181"];
        for unusable in unparsed.into_iter().chain(unreachable) {
            assert!(!with_second(unusable), "{unusable}");
        }
    }

    #[test]
    fn membership_without_this_server_is_not_usable() {
        assert!(!is_usable(b"server.1=a:2888:3888:participant;0.0.0.0:2181\nversion=0", ServerId(100)));
    }
}
