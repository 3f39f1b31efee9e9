//! Finds all members of an ensemble from the given servers, and queries them.
//!
//! Invariants:
//! * servers are queried in parallel, so that an unresponsive one delays the result by little more than [`WAIT`];
//! * the membership comes from the servers. If one of them is a standby, it is that of the standbys.
//!
//! See also: one server (`query`), conclusions from the replies (`overview`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use quorate_base::{Address, EnsembleConfig, Member, PeerAddress, ServerId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::query::{AdminPortChoice, PortOrder, ask, ask_admin, ask_in_order, resolve};
use crate::admin_address::Admin;
use crate::status::overview::{AddressSource, EnsembleOverview, Row};
use quorate_api::server_info::{Role, ServerInfo, ServerReply, UnavailableReason, WAIT};
use quorate_client::transport::Transport;

/// Queries these servers, and every other member of their ensemble.
pub async fn survey(named: &[Address], admin: &Admin, transport: &Transport) -> EnsembleOverview {
    survey_members(named, None, admin, transport).await
}

/// Like [`survey`]. A `known` membership replaces the one that the servers report, which ZooKeeper often does not.
pub async fn survey_members(
    named: &[Address],
    known: Option<&EnsembleConfig>,
    admin: &Admin,
    transport: &Transport,
) -> EnsembleOverview {
    survey_in_order(named, known, admin, PortOrder::ClientFirst, transport).await
}

pub(super) async fn survey_in_order(
    named: &[Address],
    known: Option<&EnsembleConfig>,
    admin: &Admin,
    order: PortOrder,
    transport: &Transport,
) -> EnsembleOverview {
    // These queries have no secrets, so they try TLS and then plain text, whatever the scheme.
    let (admin_port, admin_addresses) = match admin {
        Admin::OnHosts(port, _) => (*port, Vec::new()),
        Admin::At(addresses) => {
            (AdminPortChoice::Skip, addresses.iter().map(|at| at.address.clone()).collect())
        }
    };

    let mut once: Vec<Address> = Vec::new();
    for address in named {
        if !once.contains(address) {
            once.push(address.clone());
        }
    }

    let named = all_of(once, |address| ask_in_order(address, admin_port, order, transport.clone()));
    let (mut named, reports) =
        tokio::join!(named, all_of(admin_addresses.clone(), |address| ask_admin(address, transport.clone())));
    if named.len() == reports.len() {
        for (answer, report) in named.iter_mut().zip(&reports) {
            let forwarded = report.as_ref().filter(|report| is_forwarded(answer, report));
            answer.info.id = answer.info.id.or(forwarded.and_then(|report| report.id));
        }
    }
    for answer in &mut named {
        let candidates = reports_of_host(&answer.address.host, &admin_addresses, &reports);
        add_report(answer, &candidates);
    }
    let replies = admin_addresses.iter().zip(reports).filter_map(|(port, reply)| Some((port, reply?)));
    let (reports, stalled): (Vec<_>, Vec<_>) = replies.partition(|(_, reply)| reply.report.is_some());
    let reports = Vec::from_iter(reports.into_iter().map(|(_, report)| report));

    let infos: Vec<&ServerInfo> = named.iter().map(|answer| &answer.info).chain(&reports).collect();
    let (reported, source) = choose_ensemble(&infos);
    let ensemble = known.cloned().or(reported);
    let rows = async {
        let Some(ensemble) = &ensemble else { return named.into_iter().map(Row::of_other).collect() };
        rows_of(ensemble, named, admin_port, order, transport).await
    };

    // In parallel, since the last txns of the standbys are compared with those of their source.
    let source = all_of(source, |address| ask_source(address, admin_port, transport.clone()));
    let (mut rows, source) = tokio::join!(rows, source);

    // A given server that belongs to the source is listed only there.
    rows.retain(|row| row.id.is_some() || !source.iter().any(|server| is_same_port(server, &row.answer)));

    for row in &mut rows {
        row.answer.info.id = row.answer.info.id.or(row.id);
        add_report(&mut row.answer, &reports);
    }
    stalled.into_iter().for_each(|(port, reply)| add_stall(&mut rows, port, reply));

    let old_leaders = old_leaders(&rows, transport).await;
    EnsembleOverview { rows, ensemble, source: source.into_iter().map(Row::of_other).collect(), old_leaders }
}

/// Returns the membership to show, and the client ports of its source if it is that of standbys.
fn choose_ensemble(infos: &[&ServerInfo]) -> (Option<EnsembleConfig>, Vec<Address>) {
    // Standalone servers report a membership without members.
    let has_members = |ensemble: &EnsembleConfig| !ensemble.members.is_empty();
    match infos.iter().find(|info| info.role == Some(Role::Standby)) {
        Some(standby) => (standby.ensemble.clone().filter(has_members), standby.source()),
        None => {
            let reported = infos.iter().filter_map(|info| info.ensemble.clone()).filter(has_members);
            (reported.max_by_key(|ensemble| ensemble.version), Vec::new())
        }
    }
}

/// Returns whether a local port leads to the remote member whose admin port was given in the same position. A server
/// that enforces authentication does not tell its id, and the number of a forwarded port is not in the membership.
fn is_forwarded(answer: &ServerReply, report: &ServerInfo) -> bool {
    let Some(ensemble) = &report.ensemble else { return false };
    let is_local = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_unrelated = |member: &Member| {
        !member.hosts().into_iter().any(is_local)
            && member.client.as_ref().is_none_or(|client| client.port != answer.address.port)
    };
    let is_alike = answer.info.is_quorate() && answer.info.role == report.role
        || matches!(answer.fault, Some(UnavailableReason::NoQuorum | UnavailableReason::Silent));
    is_local(&answer.address.host) && ensemble.members.values().all(is_unrelated) && is_alike
}

/// Returns the reports of the admin ports that may be on `host`. A server that is down tells no id, and members usually
/// have the same client port, so it would otherwise get the report of another one.
fn reports_of_host(host: &str, ports: &[Address], reports: &[Option<ServerInfo>]) -> Vec<ServerInfo> {
    let has_port = ports.iter().any(|port| port.host == host);
    let may_be_on_host = |port: &Address, report: &ServerInfo| {
        let members = report.ensemble.iter().flat_map(|ensemble| ensemble.members.values());
        let ids = Vec::from_iter(
            members.filter(|member| member.hosts().contains(&host)).map(|member| Some(member.id)),
        );
        port.host == host || ids.contains(&report.id) || ids.is_empty() && !has_port
    };
    let pairs = ports.iter().zip(reports);
    pairs.filter_map(|(port, report)| report.clone().filter(|report| may_be_on_host(port, report))).collect()
}

/// Adds the report of the server's admin port, if it is among these.
fn add_report(ServerReply { address, info, fault, .. }: &mut ServerReply, reports: &[ServerInfo]) {
    if let Some(report) = reports.iter().find(|report| info.report.is_none() && report.is_of(address, info)) {
        info.fill(report.clone());
        *fault = fault.take().or(info.fault());
    }
}

/// Adds the reply of a hanging server's admin port, which has no id, if only one server on its host can have sent it.
fn add_stall(rows: &mut [Row], port: &Address, reply: ServerInfo) {
    let may_hang = |row: &&mut Row| {
        let ServerReply { address, info, fault, .. } = &row.answer;
        address.host == port.host && info.report.is_none() && *fault != Some(UnavailableReason::Refused)
    };
    if let [row] = &mut Vec::from_iter(rows.iter_mut().filter(may_hang))[..] {
        row.answer.info.stall_conditions = reply.stall_conditions;
    }
}

/// Returns the servers of a former source that lead, by the reports of promoted members. A report may be some seconds old, so
/// each is queried again. So are those that the members cannot query, since this program may have a certificate.
async fn old_leaders(rows: &[Row], transport: &Transport) -> Vec<Address> {
    let sources = rows.iter().filter_map(|row| row.answer.info.report.as_ref()?.source.as_ref());
    let reported: BTreeSet<&String> = sources.clone().flat_map(|source| &source.leaders).collect();
    let all: BTreeSet<&String> =
        sources.flat_map(|source| source.leaders.iter().chain(&source.uncounted)).collect();
    let addresses = all.into_iter().filter_map(|text| Address::parse(text).ok()).collect();

    let answers = all_of(addresses, |address| ask(address, AdminPortChoice::Skip, transport.clone())).await;
    let may_lead = |row: &Row| {
        (row.serves() || row.may_serve() && reported.contains(&row.answer.address.to_string()))
            && !rows.iter().any(|member| member.id.is_some() && is_same_port(&member.answer, &row.answer))
            && !matches!(row.answer.info.role, Some(Role::Follower | Role::Observer | Role::Standby))
    };
    answers.into_iter().map(Row::of_other).filter(may_lead).map(|row| row.answer.address).collect()
}

/// Queries the members of these memberships, and those of the memberships that they report. A member whose client port is not
/// listed is assumed to have `port`. A server of another ensemble counts as [`UnavailableReason::Foreign`].
pub async fn ask_members(
    mut memberships: Vec<EnsembleConfig>,
    port: u16,
    admin_port: AdminPortChoice,
    transport: &Transport,
) -> Vec<(ServerId, ServerReply)> {
    let mut answers: Vec<(ServerId, ServerReply)> = Vec::new();
    while let Some(ensemble) = memberships.pop() {
        let place = |member: &Member| (member.id, ClientAddress::of(member, &ensemble, port).address);
        let is_new = |(id, address): &(ServerId, Address)| {
            !answers
                .iter()
                .any(|(known, answer)| known == id && (answer.address == *address || answer.has_replied()))
        };
        let (ids, addresses): (Vec<_>, Vec<_>) = ensemble.members.values().map(place).filter(is_new).unzip();

        for (id, mut answer) in ids
            .into_iter()
            .zip(all_of(addresses, |address| ask(address, admin_port, transport.clone())).await)
        {
            // Static configurations may use different host names for the same server, so compare ids instead.
            let is_other = answer.info.id.is_some_and(|reported| reported != id);
            if is_other || answer.info.role == Some(Role::Standalone) && ensemble.members.len() > 1 {
                (answer.info, answer.fault) = (ServerInfo::default(), Some(UnavailableReason::Foreign));
            }
            memberships
                .extend(answer.info.ensemble.clone().filter(|other| is_same_ensemble(other, &ensemble)));
            answers.push((id, answer));
        }
    }

    // Silence at an outdated address means nothing if the member has replied at another one.
    let replied: BTreeSet<ServerId> =
        answers.iter().filter(|(_, answer)| answer.has_replied()).map(|(id, _)| *id).collect();
    answers.retain(|(id, answer)| answer.has_replied() || !replied.contains(id));
    answers.sort_by_key(|(id, _)| *id);
    answers
}

/// Queries a server of a source. Only a Quorate server that enforces authentication is asked on its admin port.
async fn ask_source(address: Address, admin_port: AdminPortChoice, transport: Transport) -> ServerReply {
    let reply = ask(address, AdminPortChoice::Skip, transport.clone()).await;
    if reply.info.is_quorate() && reply.info.report.is_none() {
        return ask(reply.address, admin_port, transport).await;
    }
    reply
}

fn is_same_port(one: &ServerReply, other: &ServerReply) -> bool {
    one.address == other.address || one.sockets.iter().any(|socket| other.sockets.contains(socket))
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

/// Returns a row for each member, and for each given server that is not a member.
async fn rows_of(
    ensemble: &EnsembleConfig,
    mut named: Vec<ServerReply>,
    admin_port: AdminPortChoice,
    order: PortOrder,
    transport: &Transport,
) -> Vec<Row> {
    // Members without a client port in the membership are assumed to use that of a given server, if possible one that
    // serves.
    let port = named.iter().find(|answer| answer.fault.is_none()).unwrap_or(&named[0]).address.port;
    let places: Vec<(ServerId, ClientAddress)> = ensemble
        .members
        .values()
        .map(|member| (member.id, ClientAddress::of(member, ensemble, port)))
        .collect();

    // A server of another ensemble may have the id of a member.
    let is_outside = |answer: &mut ServerReply| {
        let other = answer.info.ensemble.as_ref();
        answer.info.role == Some(Role::Standalone)
            || other.is_some_and(|other| !is_same_ensemble(other, ensemble))
    };
    let mut outsiders: Vec<ServerReply> = named.extract_if(.., is_outside).collect();
    identify_by_host(&mut named, &places, transport).await;

    // A given server at a member's address stands for that member, so that a wrong id shows. Others are matched by their ids.
    let known = places.iter().filter(|(_, place)| place.address_is == AddressSource::Known);
    let known = Vec::from_iter(known.map(|(_, place)| place.address.clone()));
    let (mut rows, mut alive, mut replies) = (Vec::new(), Vec::new(), Vec::new());
    for (id, place) in places {
        let is_it = |answer: &ServerReply| match answer.info.id {
            Some(other) if !known.contains(&answer.address) => other == id,
            Some(_) | None => answer.address == place.address,
        };

        // A copied data directory gives a second server the same id.
        let at_own_address = named.iter().position(|answer| is_it(answer) && answer.address == place.address);
        match at_own_address.or_else(|| named.iter().position(is_it)).map(|at| named.remove(at)) {
            // A server that did not respond is not queried again.
            Some(answer) if answer.fault.is_some() => {
                rows.push(Row { id: Some(id), answer, address_is: AddressSource::Known });
            }
            Some(answer) => {
                alive.push((
                    id,
                    ClientAddress { address: answer.address.clone(), address_is: AddressSource::Known },
                ));
                replies.push(answer);
            }
            None => alive.push((id, place)),
        }
    }

    // Their last txns are compared with each other and with those of a source, so all must be from the same moment.
    let has_standby = replies.iter().any(|reply| reply.info.role == Some(Role::Standby));
    if replies.len() < ensemble.members.len() || has_standby {
        let addresses = alive.iter().map(|(_, place)| place.address.clone()).collect();
        replies =
            all_of(addresses, |address| ask_in_order(address, admin_port, order, transport.clone())).await;
    }
    for ((id, place), answer) in alive.into_iter().zip(replies) {
        rows.push(Row { id: Some(id), answer, address_is: place.address_is });
    }
    rows.sort_by_key(|row| row.id);

    // What remains are members that were given under a second name, and servers outside the ensemble.
    named.retain(|answer| match answer.info.id {
        Some(id) => !ensemble.members.contains_key(&id),
        None => !rows.iter().any(|row| is_same_port(&row.answer, answer)),
    });
    outsiders.retain(|answer| !rows.iter().any(|row| is_same_port(&row.answer, answer)));
    outsiders.append(&mut named);
    rows.extend(outsiders.into_iter().map(Row::of_other));
    rows
}

/// Assigns ids to servers that cannot report theirs, from their hosts: a classic `zoo.cfg` names no client ports. If
/// several of them are on one host, their ports are assumed to ascend with the ids.
async fn identify_by_host(
    named: &mut [ServerReply],
    places: &[(ServerId, ClientAddress)],
    transport: &Transport,
) {
    // A membership with plain ports seldom has the secure ones, too.
    let may_have_other_port = |place: &ClientAddress| {
        let on_host = places.iter().filter(|(_, other)| other.address.host == place.address.host);
        place.address_is == AddressSource::Assumed || transport.has_tls() && on_host.count() == 1
    };
    let is_found = |(id, place): &&(ServerId, ClientAddress)| {
        named.iter().any(|answer| answer.info.id == Some(*id) || answer.address == place.address)
    };
    let missing: Vec<&(ServerId, ClientAddress)> = places
        .iter()
        .filter(|(_, place)| may_have_other_port(place))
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

    // The membership and the command line may have different names for one host, so IP addresses are compared, too.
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

pub(crate) fn is_wildcard(host: &str) -> bool {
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
        let is_alone =
            ensemble.members.values().filter(|other| other.hosts().contains(&host.as_str())).count() == 1;

        // The secure port applies if the user has named that kind, or if no plain one can be assumed.
        let is_secure_named =
            ensemble.members.values().flat_map(|other| &other.secure_client).any(|at| at.port == port);
        let secure =
            member.secure_client.as_ref().filter(|_| is_secure_named || member.client.is_none() && !is_alone);
        let Some(client) = secure.or(member.client.as_ref()) else {
            let port = if is_alone { port } else { 0 };
            return ClientAddress { address: Address { host, port }, address_is: AddressSource::Assumed };
        };
        // A wildcard address: use the member's host.
        let host = if is_wildcard(&client.host) { host } else { client.host.clone() };

        // An address that several members have, such as a loopback one, leads to at most one of them.
        let has_same =
            |other: &&Member| other.client.iter().chain(&other.secure_client).any(|at| at == client);
        let is_shared = !is_wildcard(&client.host) && ensemble.members.values().filter(has_same).count() > 1;
        let address_is = if is_shared { AddressSource::Assumed } else { AddressSource::Known };
        ClientAddress { address: Address { host, port: client.port }, address_is }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_api::server_info::read_membership;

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
        assert_eq!(
            places("server.1=a:1:2;127.0.0.1:7\nserver.2=b:1:2;127.0.0.1:7"),
            ["127.0.0.1:7 Assumed"; 2]
        );
        assert_eq!(places("server.1=a:1:2\nserver.2=a:3:4"), ["a:0 Assumed", "a:0 Assumed"]);
        assert_eq!(places("server.1=a:1:2;7;2181\nserver.2=b:1:2;7;8"), ["a:2181 Known", "b:8 Known"]);
        assert_eq!(places("server.1=a:1:2;2181;8\nserver.2=b:1:2;;8"), ["a:2181 Known", "b:2181 Assumed"]);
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
        identify_by_host(&mut named, &places, &Transport::default()).await;
        let ids = named.map(|answer| answer.info.id.map(|id| id.0));
        assert_eq!(ids, [Some(3), Some(1), Some(2), None, None]);
    }

    #[test]
    fn only_a_local_port_with_the_role_of_a_remote_member_is_forwarded() {
        let check = |address: &str, role, members: &str| {
            let version = Some("quorate 0.3.0".to_owned());
            let info = ServerInfo { role: Some(role), version, ..ServerInfo::default() };
            let report =
                ServerInfo { role: Some(Role::Leader), ensemble: read_membership(members), ..info.clone() };
            let address = Address::parse(address).expect("it is an address");
            is_forwarded(&ServerReply { address, sockets: Vec::new(), info, fault: None }, &report)
        };
        assert!(check("localhost:7", Role::Leader, "server.1=a:1:2;2181"));
        assert!(!check("localhost:7", Role::Follower, "server.1=a:1:2;2181"));
        assert!(!check("b:7", Role::Leader, "server.1=a:1:2;2181"));
        assert!(!check("localhost:7", Role::Leader, "server.1=127.0.0.1:1:2;2181"));
        assert!(!check("localhost:7", Role::Leader, "server.1=a:1:2;7"));
    }

    #[test]
    fn memberships_sharing_a_member_address_are_the_same_ensemble() {
        let one = read_membership("server.1=a:1:2\nserver.2=b:1:2").expect("it is a membership");
        let is_same = |text| is_same_ensemble(&one, &read_membership(text).expect("it is a membership"));
        assert!(is_same("server.2=b:1:2;2181\nserver.3=c:1:2"), "after a reconfig");
        assert!(is_same("server.1=0.0.0.0:1:2\nserver.2=b.example:1:2"), "as server 1 has it in its file");
        assert!(
            !is_same("server.1=c:1:2\nserver.2=d:1:2") && !is_same("server.1=a:3:4") && !is_same("version=0")
        );
    }
}
