//! Finds all members of an ensemble from the given servers, and queries them.
//!
//! In: some servers. Out: an [`EnsembleOverview`].
//!
//! Invariants:
//! * servers are queried in parallel, so that an unresponsive one delays the result by at most [`WAIT`];
//! * the membership comes from the servers; a session is opened only if there is no other way to read it.
//!
//! See also: one server (`query`), conclusions from the answers (`overview`).

use std::net::IpAddr;
use std::time::Duration;

use quorate_base::{Address, EnsembleConfig, Member, PeerAddress, ServerId};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use zookeeper_client::Client;

use super::overview::{AddressSource, EnsembleOverview, Row};
use super::query::{AdminPortChoice, ask, ask_admin, resolve};
use super::server_info::{Role, ServerInfo, ServerReply, UnavailableReason, WAIT, read_membership};
use crate::transport::{Transport, close};

/// Timeout of a session that reads the membership: short, in case the session cannot be closed.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

/// Where to find the admin ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    /// On the hosts of the servers.
    OnHosts(AdminPortChoice),
    /// At these addresses.
    At(Vec<Address>),
}

/// Queries these servers, and every other member of their ensemble.
pub async fn survey(named: &[Address], admin: &Admin, transport: &Transport) -> EnsembleOverview {
    let (admin_port, admin_addresses) = match admin {
        Admin::OnHosts(port) => (*port, Vec::new()),
        Admin::At(addresses) => (AdminPortChoice::Skip, addresses.clone()),
    };
    let mut once: Vec<Address> = Vec::new();
    for address in named {
        if !once.contains(address) {
            once.push(address.clone());
        }
    }
    let named = all_of(once, |address| ask(address, admin_port, transport.clone()));
    let (mut named, reports) =
        tokio::join!(named, all_of(admin_addresses, |address| ask_admin(address, transport.clone())));
    let reports: Vec<ServerInfo> = reports.into_iter().flatten().collect();
    let reported =
        named.iter().map(|answer| &answer.info).chain(&reports).filter_map(|info| info.ensemble.clone());
    // Standalone servers report a membership without members.
    let has_members = |ensemble: &EnsembleConfig| !ensemble.members.is_empty();
    let ensemble = match reported.filter(has_members).max_by_key(|ensemble| ensemble.version) {
        Some(ensemble) => Some(ensemble),
        None => read_by_session(&mut named, transport).await.filter(has_members),
    };
    let mut rows = match &ensemble {
        None => named.into_iter().map(Row::of_other).collect(),
        Some(ensemble) => rows_of(ensemble, named, admin_port, transport).await,
    };
    for row in &mut rows {
        let ServerReply { address, info, .. } = &mut row.answer;
        info.id = info.id.or(row.id);
        if let Some(report) = reports.iter().find(|report| report.is_of(address, info)) {
            info.fill(report.clone());
        }
    }
    EnsembleOverview { rows, ensemble }
}

/// Runs a task for each address in parallel, and returns the results in order.
pub async fn all_of<F>(addresses: Vec<Address>, work: impl Fn(Address) -> F) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    for (at, address) in addresses.into_iter().enumerate() {
        let work = work(address);
        tasks.spawn(async move { (at, work.await) });
    }
    let mut done = tasks.join_all().await;
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}

/// Reads the membership from the first server that opens a session.
async fn read_by_session(named: &mut [ServerReply], transport: &Transport) -> Option<EnsembleConfig> {
    let is_member = |answer: &&mut ServerReply| answer.info.role.is_some_and(|role| role != Role::Standalone);
    for answer in named.iter_mut().filter(is_member) {
        if let Some((id, ensemble)) = read_config_by_session(answer.address.clone(), transport.clone()).await
        {
            answer.info.id = id;
            return Some(ensemble);
        }
    }
    None
}

/// Returns a server's id and membership, read through a short session. The id is `None` if it cannot be derived from
/// the session id.
async fn read_config_by_session(
    address: Address,
    transport: Transport,
) -> Option<(Option<ServerId>, EnsembleConfig)> {
    let connector =
        Client::connector().with_fail_eagerly().with_readonly(true).with_session_timeout(SESSION_TIMEOUT);
    let (client, _tunnel) =
        timeout(WAIT, transport.open(connector, &address.to_string())).await.ok()?.ok()?;
    let session = client.session_id().0;
    let config = timeout(WAIT, client.get_config()).await;
    close(client).await;
    let (text, _) = config.ok()?.ok()?;
    let ensemble = read_membership(&String::from_utf8_lossy(&text))?;
    Some((server_of_session(session, &ensemble), ensemble))
}

/// Returns the member that opened a session: the session's highest byte is the lowest one of the server's id. `None` if
/// several members share that byte.
fn server_of_session(session: i64, ensemble: &EnsembleConfig) -> Option<ServerId> {
    let byte = session.to_be_bytes()[0];
    let mut ids = ensemble.members.keys().copied().filter(|id| id.0.to_be_bytes()[7] == byte);
    let first = ids.next()?;
    ids.next().is_none().then_some(first)
}

/// Returns a row for each member, and for each given server that is not a member.
async fn rows_of(
    ensemble: &EnsembleConfig,
    mut named: Vec<ServerReply>,
    admin_port: AdminPortChoice,
    transport: &Transport,
) -> Vec<Row> {
    let port = named.iter().find(|answer| answer.fault.is_none()).unwrap_or(&named[0]).address.port;
    let places: Vec<(ServerId, ClientAddress)> = ensemble
        .members
        .values()
        .map(|member| (member.id, ClientAddress::of(member, ensemble, port)))
        .collect();
    identify(&mut named, &places, transport).await;
    // A server of another ensemble may have the id of a member.
    let is_outside = |answer: &mut ServerReply| {
        let other = answer.info.ensemble.as_ref();
        answer.info.role == Some(Role::Standalone)
            || other.is_some_and(|other| !is_same_ensemble(other, ensemble))
    };
    let mut outsiders: Vec<ServerReply> = named.extract_if(.., is_outside).collect();
    identify_by_host(&mut named, &places).await;
    let (mut rows, mut alive) = (Vec::new(), Vec::new());
    for (id, place) in places {
        let is_it = |answer: &ServerReply| match answer.info.id {
            Some(other) => other == id,
            None => answer.address == place.address,
        };
        match named.iter().position(is_it).map(|at| named.remove(at)) {
            // A server that did not respond is not queried again.
            Some(answer) if answer.fault.is_some() => {
                rows.push(Row { id: Some(id), answer, address_is: AddressSource::Known });
            }
            Some(ServerReply { address, .. }) => {
                alive.push((id, ClientAddress { address, address_is: AddressSource::Known }))
            }
            None => alive.push((id, place)),
        }
    }
    // In parallel, since their last txns are compared.
    let addresses = alive.iter().map(|(_, place)| place.address.clone()).collect();
    let answers = all_of(addresses, |address| ask(address, admin_port, transport.clone())).await;
    for ((id, place), answer) in alive.into_iter().zip(answers) {
        rows.push(Row { id: Some(id), answer, address_is: place.address_is });
    }
    rows.sort_by_key(|row| row.id);
    // What remains are members that were given under a second name, and servers outside the ensemble.
    named.retain(|answer| match answer.info.id {
        Some(id) => !ensemble.members.contains_key(&id),
        None => {
            !rows.iter().any(|row| row.answer.sockets.iter().any(|socket| answer.sockets.contains(socket)))
        }
    });
    outsiders.append(&mut named);
    rows.extend(outsiders.into_iter().map(Row::of_other));
    rows
}

/// Determines the ids of servers that were given under other names than in the membership.
async fn identify(named: &mut [ServerReply], places: &[(ServerId, ClientAddress)], transport: &Transport) {
    let is_unidentified = |answer: &&mut ServerReply| {
        let is_listed = places.iter().any(|(_, place)| place.address == answer.address);
        answer.fault.is_none() && answer.info.id.is_none() && !is_listed
    };
    let unidentified: Vec<&mut ServerReply> = named.iter_mut().filter(is_unidentified).collect();
    let addresses = unidentified.iter().map(|answer| answer.address.clone()).collect();
    let configs = all_of(addresses, |address| read_config_by_session(address, transport.clone())).await;
    for (answer, config) in unidentified.into_iter().zip(configs) {
        if let Some((id, ensemble)) = config {
            (answer.info.id, answer.info.ensemble) = (id, Some(ensemble));
        }
    }
}

/// Assigns ids to servers that cannot report theirs, from their hosts: a classic `zoo.cfg` names no client ports. If
/// several of them are on one host, their ports are assumed to ascend with the ids.
async fn identify_by_host(named: &mut [ServerReply], places: &[(ServerId, ClientAddress)]) {
    let is_found = |(id, place): &&(ServerId, ClientAddress)| {
        named.iter().any(|answer| answer.info.id == Some(*id) || answer.address == place.address)
    };
    let missing: Vec<&(ServerId, ClientAddress)> = places
        .iter()
        .filter(|(_, place)| place.address_is == AddressSource::Assumed)
        .filter(|place| !is_found(place))
        .collect();
    let is_unidentified = |answer: &&mut ServerReply| {
        let is_listed = places.iter().any(|(_, place)| place.address == answer.address);
        answer.info.id.is_none() && answer.fault != Some(UnavailableReason::Foreign) && !is_listed
    };
    let mut unidentified: Vec<&mut ServerReply> = named.iter_mut().filter(is_unidentified).collect();
    if unidentified.is_empty() {
        return;
    }
    unidentified.sort_by_key(|answer| answer.address.port);
    let addresses = missing.iter().map(|(_, place)| place.address.clone()).collect();
    let resolved = all_of(addresses, |address| async move {
        resolve(&address, Instant::now() + WAIT).await.unwrap_or_default()
    });
    for ((id, place), sockets) in missing.into_iter().zip(resolved.await) {
        let is_on_host = |answer: &&mut ServerReply| {
            answer.address.host == place.address.host
                || answer
                    .sockets
                    .iter()
                    .any(|own| sockets.iter().any(|other| is_same_host(own.ip(), other.ip())))
        };
        if let Some(at) = unidentified.iter().position(is_on_host) {
            unidentified.remove(at).info.id = Some(*id);
        }
    }
}

/// Returns whether two addresses are of one host. Every loopback address is of this one.
fn is_same_host(one: IpAddr, other: IpAddr) -> bool {
    one == other || one.is_loopback() && other.is_loopback()
}

/// Returns whether two memberships are of one ensemble, perhaps before and after a reconfig: they share a member. In
/// its own `zoo.cfg` a server may have a wildcard address.
fn is_same_ensemble(one: &EnsembleConfig, other: &EnsembleConfig) -> bool {
    let is_same_address = |one: &PeerAddress, other: &PeerAddress| {
        let is_same_host =
            one.host == other.host || [one, other].iter().any(|address| is_wildcard(&address.host));
        is_same_host && (one.quorum_port, one.election_port) == (other.quorum_port, other.election_port)
    };
    one.members.values().any(|member| {
        let others = other.members.get(&member.id).map_or(&[][..], |other| &other.addresses);
        member.addresses.iter().any(|own| others.iter().any(|other| is_same_address(own, other)))
    })
}

fn is_wildcard(host: &str) -> bool {
    ["0.0.0.0", "::"].contains(&host)
}

/// The client address of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ClientAddress {
    /// Port 0 if it is unknown.
    address: Address,
    address_is: AddressSource,
}

impl ClientAddress {
    /// Returns the client address of a member, with `port` if the membership contains no client port.
    fn of(member: &Member, ensemble: &EnsembleConfig, port: u16) -> ClientAddress {
        let host = member.hosts()[0].to_owned(); // every member has an address
        let Some(client) = &member.client else {
            let is_alone =
                ensemble.members.values().filter(|other| other.hosts().contains(&host.as_str())).count() == 1;
            let port = if is_alone { port } else { 0 };
            return ClientAddress { address: Address { host, port }, address_is: AddressSource::Assumed };
        };
        // A wildcard address: use the member's host.
        let host = if is_wildcard(&client.host) { host } else { client.host.clone() };
        ClientAddress { address: Address { host, port: client.port }, address_is: AddressSource::Known }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(text: &str) -> Vec<String> {
        let ensemble = read_membership(text).expect("it is a membership");
        let place = |member| ClientAddress::of(member, &ensemble, 2181);
        let places = ensemble.members.values().map(place);
        places.map(|place| format!("{} {:?}", place.address, place.address_is)).collect()
    }

    #[test]
    fn clients_reach_a_member_on_its_host_unless_the_membership_names_another() {
        let text = "server.1=a:1:2;2182\nserver.2=b:1:2;[::]:2183\nserver.3=c:1:2;front:2184\nserver.4=d:1:2\nversion=0";
        assert_eq!(places(text), ["a:2182 Known", "b:2183 Known", "front:2184 Known", "d:2181 Assumed"]);
        assert_eq!(places("server.1=a:1:2\nserver.2=a:3:4"), ["a:0 Assumed", "a:0 Assumed"]);
    }

    #[tokio::test]
    async fn servers_without_an_answer_are_matched_with_the_members_on_their_host() {
        let ensemble =
            read_membership("server.1=127.0.0.1:1:2\nserver.2=127.0.0.1:3:4\nserver.3=127.0.0.1:5:6")
                .expect("it is a membership");
        let place = |member: &Member| (member.id, ClientAddress::of(member, &ensemble, 2181));
        let places: Vec<_> = ensemble.members.values().map(place).collect();
        let reply = |address: &str, id: Option<i64>, fault: UnavailableReason| ServerReply {
            address: Address::parse(address).expect("it is an address"),
            sockets: vec![address.replace("localhost", "127.0.0.1").parse().expect("it is an address")],
            info: ServerInfo { id: id.map(ServerId), ..ServerInfo::default() },
            fault: Some(fault),
        };
        let mut named = [
            reply("127.0.0.1:2183", None, UnavailableReason::Refused),
            reply("localhost:2181", None, UnavailableReason::NoQuorum),
            reply("127.0.0.1:2182", Some(2), UnavailableReason::NoQuorum),
            reply("127.0.0.1:2180", None, UnavailableReason::Foreign),
            reply("10.0.0.1:2181", None, UnavailableReason::Silent),
        ];
        identify_by_host(&mut named, &places).await;
        let ids = named.map(|answer| answer.info.id.map(|id| id.0));
        assert_eq!(ids, [Some(3), Some(1), Some(2), None, None]);
    }

    #[test]
    fn an_ensemble_is_known_by_a_member_with_the_same_address() {
        let one = read_membership("server.1=a:1:2\nserver.2=b:1:2").expect("it is a membership");
        let is_same = |text| is_same_ensemble(&one, &read_membership(text).expect("it is a membership"));
        assert!(is_same("server.2=b:1:2;2181\nserver.3=c:1:2"), "after a reconfig");
        assert!(is_same("server.1=0.0.0.0:1:2\nserver.2=b.example:1:2"), "as server 1 has it in its file");
        assert!(
            !is_same("server.1=c:1:2\nserver.2=d:1:2") && !is_same("server.1=a:3:4") && !is_same("version=0")
        );
    }

    #[test]
    fn a_session_tells_an_id_above_255_unless_two_members_share_its_byte() {
        let text = "server.1=a:1:2\nserver.257=b:1:2\nserver.258=c:1:2";
        let ensemble = read_membership(text).expect("it is a membership");
        let opener = |byte: i64| server_of_session(byte << 56 | 5, &ensemble);
        assert_eq!([opener(2), opener(1), opener(3)], [Some(ServerId(258)), None, None]);
    }
}
