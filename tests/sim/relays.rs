//! A relay in front of all clients: their frames pass through its real rules, and its links are connections of their own.
//!
//! Invariants:
//! * loopback takes no time, and loses nothing;
//! * as in a real relay that holds many requests, a connection does not notice during a move that its client has left.
//!
//! See also: the links (`traffic`), what the clients check (`client`, `oracle`).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_base::{Address, ConnId, Millis, ServerId};
use quorate_core::proto::{ConnectRequest, ConnectResponse};
use quorate_relay::{Bundle, CloseReason, Connection, Input, Link, Members, Output, Sessions};

use crate::client::ClientAction;
use crate::queue::Micros;
use crate::traffic;
use crate::world::{SimEvent, World};

/// Pause before a move tries all members again.
const RETRY_PAUSE: Micros = Micros::of_ms(50);

pub struct Relay {
    members: Members,
    sessions: Sessions,
    connections: BTreeMap<ConnId, RelayedConnection>,
    last_conn: u64,
    /// The duration of each move.
    pub moves: Vec<Millis>,
    /// Number of times that a move has given up its next link for another one.
    pub retries: u64,
    pub closes: Vec<CloseReason>,
}

struct RelayedConnection {
    /// The client, and the number of its connection.
    client: (usize, u64),
    core: Connection,
    /// The request of the last search.
    request: ConnectRequest,
    /// The index of each link among the world's connections, and its member.
    current: Option<(usize, Address)>,
    next: Option<(usize, Address)>,
    /// The members that remain to be tried; `None` unless the next link waits for its connect response.
    candidates: Option<Vec<Address>>,
}

impl RelayedConnection {
    fn link(&self, index: usize) -> Option<Link> {
        let has = |link: &Option<(usize, Address)>| link.as_ref().is_some_and(|(own, _)| *own == index);
        has(&self.current).then_some(Link::Current).or(has(&self.next).then_some(Link::Next))
    }
}

impl World {
    /// Lets all clients connect through a relay. They must not have connected yet.
    pub fn add_relay(&mut self) {
        let addresses = self.setup.ids().map(|id| Address { host: format!("s{id}"), port: 2181 }).collect();
        self.relay = Some(Relay {
            members: Members::new(Bundle { user: String::new(), chroot: String::new(), addresses }),
            sessions: Sessions::default(),
            connections: BTreeMap::new(),
            last_conn: 0,
            moves: Vec::new(),
            retries: 0,
            closes: Vec::new(),
        });
        self.clients.iter_mut().for_each(|client| client.has_relay = true);
    }

    pub fn relay(&self) -> &Relay {
        self.relay.as_ref().expect("the run has a relay")
    }

    fn relay_mut(&mut self) -> &mut Relay {
        self.relay.as_mut().expect("the run has a relay")
    }

    /// Returns whether an index among the connections is that of a link, and not of a client.
    pub fn is_relay_link(&self, index: usize) -> bool {
        self.relay.is_some() && index >= self.clients.len()
    }

    /// Returns the index of the link that carries a client's requests.
    pub fn current_link(&self, client: usize) -> Option<usize> {
        Some(self.relay().connections[&self.relayed(client)?].current.as_ref()?.0)
    }

    pub fn is_moving(&self, client: usize) -> bool {
        self.relayed(client).is_some_and(|conn| self.relay().connections[&conn].core.is_moving())
    }

    /// Performs an action of a client at its end of the loopback.
    pub fn on_relayed_action(&mut self, client: usize, action: ClientAction) {
        let (conn, now) = (self.relayed(client), self.queue.now());
        match (action, conn) {
            (ClientAction::Connect(_), _) => {
                self.connections[client].serial += 1;
                let mut actions = Vec::new();
                self.clients[client].on_connected(&mut actions);
                let Some(ClientAction::Send(frame)) = actions.pop() else { panic!("no connect request") };
                self.accept_relayed(client, ConnectRequest::decode(frame.slice(4..)).expect("it is valid"));
            }
            (ClientAction::Send(frame), Some(conn)) => {
                self.step_relayed(conn, now, Input::Request(frame.slice(4..)))
            }
            (ClientAction::Send(_), None) => {}
            (ClientAction::Disconnect, _) => {
                self.connections[client].serial += 1;
                conn.into_iter().for_each(|conn| self.perform_outputs(conn, now));
            }
        }
    }

    /// Sends the connect request on a link that a member has accepted.
    pub fn on_link_connected(&mut self, index: usize) {
        if let Some((conn, _)) = self.owner_of(index) {
            let frame = self.connection(conn).request.encode();
            self.perform_actions(index, vec![ClientAction::Send(with_length(&frame))]);
        }
    }

    /// Handles a frame that a member has sent at `sent`.
    pub fn on_link_frame(&mut self, index: usize, sent: Micros, frame: Bytes) {
        let Some((conn, link)) = self.owner_of(index) else { return };
        if link == Link::Current || self.connection(conn).candidates.take().is_none() {
            return self.step_relayed(conn, sent, Input::Reply(link, frame));
        }

        let response = ConnectResponse::decode(&frame).expect("a member's first frame");
        let older = self.relay_mut().sessions.assign(conn, response.session, &response.password);
        older.into_iter().for_each(|older| self.close_relayed(older));
        self.step_relayed(conn, sent, Input::Opened(response));
    }

    pub fn on_link_end(&mut self, index: usize) {
        match self.owner_of(index) {
            Some((conn, Link::Next)) if self.connection(conn).candidates.is_some() => self.dial_next(conn),
            Some((conn, link)) => self.step_relayed(conn, self.queue.now(), Input::Ended(link)),
            None => {}
        }
    }

    /// Passes a tick to a connection, and continues a search that has paused.
    pub fn on_relay_tick(&mut self, conn: ConnId) {
        let now = self.queue.now();
        let Some(relayed) = self.relay().connections.get(&conn) else { return };
        if relayed.core.deadline().is_some_and(|deadline| deadline <= to_millis(now)) {
            self.step_relayed(conn, now, Input::Tick);
        } else if relayed.candidates.is_some() && relayed.next.is_none() {
            self.search(conn);
        }
    }

    fn relayed(&self, client: usize) -> Option<ConnId> {
        let own = (client, self.connections[client].serial);
        self.relay().connections.iter().find(|(_, relayed)| relayed.client == own).map(|(conn, _)| *conn)
    }

    fn owner_of(&self, index: usize) -> Option<(ConnId, Link)> {
        self.relay().connections.iter().find_map(|(conn, relayed)| Some((*conn, relayed.link(index)?)))
    }

    fn connection(&mut self, conn: ConnId) -> &mut RelayedConnection {
        self.relay_mut().connections.get_mut(&conn).expect("it is open")
    }

    fn accept_relayed(&mut self, client: usize, request: ConnectRequest) {
        let client = (client, self.connections[client].serial);
        let relay = self.relay_mut();
        relay.last_conn += 1;
        let conn = ConnId(relay.last_conn);
        let older = relay.sessions.assign(conn, request.session, &request.password);

        let core = Connection::new(request.clone(), relay.members.bundle());
        let relayed =
            RelayedConnection { client, core, request, current: None, next: None, candidates: None };
        relay.connections.insert(conn, relayed);
        older.into_iter().for_each(|older| self.close_relayed(older));
        self.perform_outputs(conn, self.queue.now());
    }

    fn step_relayed(&mut self, conn: ConnId, sent: Micros, input: Input) {
        let now = to_millis(self.queue.now());
        let core = &mut self.connection(conn).core;
        let before = core.deadline();
        core.step(now, input);
        if let Some(deadline) = core.deadline().filter(|deadline| Some(*deadline) != before) {
            self.queue.at(Micros::of_ms(deadline.0).max(self.queue.now()), SimEvent::RelayTick(conn));
        }
        self.perform_outputs(conn, sent);
    }

    /// `sent` is when a member has sent the frame that caused the outputs.
    fn perform_outputs(&mut self, conn: ConnId, sent: Micros) {
        let (client, serial) = self.connection(conn).client;
        while let Some(output) = self.connection(conn).core.pop_output() {
            match output {
                Output::Dial(request) => {
                    self.relay_mut().retries += u64::from(self.connection(conn).next.is_some());
                    self.connection(conn).request = request;
                    self.search(conn);
                }
                Output::Send(link, frame) => {
                    let relayed = self.connection(conn);
                    let link = if link == Link::Current { &relayed.current } else { &relayed.next };
                    let index = link.as_ref().expect("the link is open").0;
                    self.perform_actions(index, vec![ClientAction::Send(with_length(&frame))]);
                }
                Output::Switch => {
                    let relayed = self.connection(conn);
                    let old = std::mem::replace(&mut relayed.current, relayed.next.take());
                    self.close_link_of_relay(old);
                }
                Output::Reply(frame) => {
                    self.queue
                        .at(self.queue.now(), SimEvent::ToClient(client, serial, sent, with_length(&frame)));
                }
                Output::Membership(text) => self.relay_mut().members.on_membership(&text),
                Output::Moved(took) => self.relay_mut().moves.push(took),
                Output::Close(reason) => {
                    self.relay_mut().closes.push(reason);
                    return self.close_relayed(conn);
                }
            }
        }

        if self.connections[client].serial != serial && !self.connection(conn).core.is_moving() {
            self.close_relayed(conn);
        }
    }

    fn search(&mut self, conn: ConnId) {
        let avoided = self.connection(conn).current.as_ref().map(|(_, member)| member.clone());
        let relay = self.relay.as_ref().expect("the run has a relay");
        let mut candidates = relay.members.candidates(&mut self.rng, avoided.as_ref());
        candidates.reverse();
        self.connection(conn).candidates = Some(candidates);
        self.dial_next(conn);
    }

    fn dial_next(&mut self, conn: ConnId) {
        let failed = self.connection(conn).next.take();
        self.close_link_of_relay(failed);

        let index = self.connections.len();
        let relayed = self.connection(conn);
        let Some(member) = relayed.candidates.as_mut().and_then(Vec::pop) else {
            return match relayed.current {
                Some(_) => self.queue.after(RETRY_PAUSE, SimEvent::RelayTick(conn)),
                None => self.close_relayed(conn),
            };
        };

        let id = ServerId(member.host[1..].parse().expect("a host is named after its server"));
        relayed.next = Some((index, member));
        self.connections.push(traffic::Connection::default());
        let slot = self.slot_of(id).expect("every member has a slot");
        self.perform_actions(index, vec![ClientAction::Connect(slot.0)]);
    }

    fn close_link_of_relay(&mut self, link: Option<(usize, Address)>) {
        link.into_iter().for_each(|(index, _)| self.perform_actions(index, vec![ClientAction::Disconnect]));
    }

    fn close_relayed(&mut self, conn: ConnId) {
        self.relay_mut().sessions.remove(conn);
        let RelayedConnection { client: (client, serial), current, next, .. } =
            self.relay_mut().connections.remove(&conn).expect("it is open");
        [current, next].into_iter().for_each(|link| self.close_link_of_relay(link));
        self.queue.at(self.queue.now(), SimEvent::ClientEnd(client, serial));
    }
}

fn to_millis(time: Micros) -> Millis {
    Millis(time.0 / 1_000)
}

fn with_length(frame: &[u8]) -> Bytes {
    [&u32::try_from(frame.len()).expect("frames are short").to_be_bytes(), frame].concat().into()
}
