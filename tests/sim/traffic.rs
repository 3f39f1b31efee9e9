//! Clients' connections in a run: bytes between a client and the server that it chose.
//!
//! In: the actions of clients, the output of servers' connections. Out: the same bytes at the other end, in order.
//!
//! Invariants:
//! * bytes of one connection arrive in order; those in flight at its end may be lost;
//! * a server that does not serve accepts no client, and closes its connections.
//!
//! See also: the clients (`client`), the server's side of a connection (`quorate_core::replica::conn`).

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_base::ConnId;
use quorate_core::proto::ConnectRequest;
use quorate_core::replica::{CloseMode, ConnectionMessage, Event};

use crate::client::ClientAction;
use crate::invariants::local_sessions::RolePeriod;
use crate::invariants::sessions::Heartbeat;
use crate::network::{Process, Slot};
use crate::queue::Micros;
use crate::stops::StopPhase;
use crate::wire;
use crate::world::{SimEvent, World};

/// The state of a client's connection.
#[derive(Debug, Default)]
pub struct Connection {
    /// Its number; a new one with every attempt.
    pub serial: u64,
    /// The server's end; `None` without a connection.
    pub served_by: Option<(Process, ConnId)>,
    /// The number of the current wake-up; others are outdated.
    wake: u64,
    last_up: Micros,
    last_down: Micros,
}

impl World {
    /// Wakes a client, unless the wake-up is outdated.
    pub fn on_wake(&mut self, client: usize, number: u64) {
        if self.connections[client].wake == number {
            self.run_client(client);
        }
    }

    /// Lets a client perform due actions.
    pub fn run_client(&mut self, client: usize) {
        let now = self.queue.now();
        let mut actions = Vec::new();
        let next = match self.writer_at(client) {
            Some(writer) => writer.wake(now, &mut actions),
            None => self.clients[client].wake(now, &mut self.oracle, &mut actions),
        };
        self.connections[client].wake += 1;
        if let Some(next) = next
            && next.0 != u64::MAX
        {
            let at = next.max(now + Micros(1));
            self.queue.at(at, SimEvent::Wake(client, self.connections[client].wake));
        }
        self.perform_actions(client, actions);
    }

    /// Performs the actions of a client.
    pub fn perform_actions(&mut self, client: usize, actions: Vec<ClientAction>) {
        let now = self.queue.now();
        for action in actions {
            match action {
                action if self.clients.get(client).is_some_and(|client| client.has_relay) => {
                    self.on_relayed_action(client, action);
                }
                ClientAction::Connect(server) => {
                    let connection = &mut self.connections[client];
                    connection.serial += 1;
                    connection.served_by = None;
                    connection.last_up = Micros(0);
                    let serial = connection.serial;
                    let delay = Micros(200 + self.rng.below(800));
                    self.queue.after(delay, SimEvent::Dials(client, serial, Slot(server)));
                }
                ClientAction::Send(bytes) => {
                    let connection = &mut self.connections[client];
                    let at = (now + Micros(100 + self.rng.below(400))).max(connection.last_up);
                    connection.last_up = at;
                    if let Some(to) = connection.served_by {
                        self.queue.at(at, SimEvent::ToServer(client, connection.serial, to, bytes));
                    }
                }
                ClientAction::Disconnect => self.disconnect(client),
            }
        }
    }

    /// Closes the client's end. The server sees it later.
    fn disconnect(&mut self, client: usize) {
        let connection = &mut self.connections[client];
        let serial = connection.serial;
        connection.serial += 1;
        if let Some((process, _)) = connection.served_by.take() {
            let at = self.queue.now() + Micros(100 + self.rng.below(400));
            // A reset overtakes what the client has sent; otherwise the server gets all of it first.
            let at = if self.rng.below(3) == 0 { at } else { at.max(connection.last_up) };
            self.queue.at(at, SimEvent::ServerEnd(client, serial, process));
        }
    }

    /// Completes a client's attempt to connect.
    pub fn on_client_dials(&mut self, client: usize, serial: u64, slot: Slot) {
        if self.connections[client].serial != serial {
            return;
        }

        let now = self.queue.now();
        let process = self.process(slot);
        let server = &mut self.servers[slot.0];
        let mono = server.clock.now(now).mono;
        let running = server.running.as_mut().filter(|running| running.serves && running.stop.is_none());
        let (Some(process), Some(running)) = (process, running) else {
            self.on_client_end(client, serial);
            return;
        };

        let conn = running.accept(mono, (client, serial));
        let peer = RolePeriod { process, number: running.role_changes };
        self.connections[client].served_by = Some((process, conn));

        let mut actions = Vec::new();
        if self.is_relay_link(client) {
            self.on_link_connected(client);
        } else if let Some(writer) = self.writer_at(client) {
            writer.on_connected(&mut actions);
        } else {
            self.clients[client].peer = Some(peer);
            self.clients[client].on_connected(&mut actions);
        }
        self.perform_actions(client, actions);
    }

    /// Delays everything that a client sends on its connection. Returns whether it has one.
    pub fn delay_client(&mut self, client: usize, span: Micros) -> bool {
        let connection = &mut self.connections[client];
        connection.last_up = connection.last_up.max(self.queue.now() + span);
        connection.served_by.is_some()
    }

    /// Passes a client's frame to the server, on this connection or one that the client has closed.
    pub fn on_bytes_to_server(
        &mut self,
        (client, serial): (usize, u64),
        (process, conn): (Process, ConnId),
        bytes: &Bytes,
    ) {
        let is_abandoned = self.connections[client].serial != serial;
        if !self.is_current(process) {
            return;
        }

        let server = &mut self.servers[process.slot.0];
        let mono = server.clock.now(self.queue.now()).mono;
        let running = server.running.as_mut().expect("a current process runs");
        let Some(served) =
            running.clients.get_mut(&conn).filter(|_| running.stop != Some(StopPhase::Draining))
        else {
            return;
        };
        served.conn.on_frame(mono, bytes.slice(4..));

        let presented = || ConnectRequest::decode(bytes.slice(4..)).ok().map(|request| request.session);
        let served_session = served.conn.granted().map(|granted| granted.session).or_else(presented);
        let is_loop_blocked = server.frozen.is_some();
        let has_lapsed = !served.conn.check_lease(mono);
        let session = self.clients.get(client).and_then(|client| Some(client.session.as_ref()?.id));
        if let Some(session) = served_session.filter(|_| self.is_relay_link(client)) {
            self.invariants.sessions.on_heartbeat(process.slot, mono, session, Heartbeat::Possible);
        } else if let Some(session) = session {
            // The server may still refuse a session that reconnects, and reads no frame after the end of its lease.
            let is_read = self.clients[client].is_live() && !is_abandoned && !is_loop_blocked && !has_lapsed;
            let is_certain = is_read && !wire::is_authentication(bytes);
            let heartbeat = if is_certain { Heartbeat::Received } else { Heartbeat::Possible };
            self.invariants.sessions.on_heartbeat(process.slot, mono, session, heartbeat);
        }

        let mut events = VecDeque::new();
        self.pump(process, conn, &mut events);
        self.step_all(process, events);
    }

    /// Passes a server's frames to the client.
    pub fn on_bytes_to_client(&mut self, (client, serial): (usize, u64), sent: Micros, bytes: &Bytes) {
        // A connect request may wait through an election, and so get its reply from another role.
        if let Some(Some(peer)) = self.clients.get(client).map(|it| it.peer) {
            let running = self.servers[peer.process.slot.0].running.as_ref();
            if running.is_some_and(|running| running.role_changes != peer.number) {
                self.clients[client].peer = None;
            }
        }

        let now = self.queue.now();
        let mut at = 0;
        let mut actions = Vec::new();
        while at < bytes.len() && self.connections[client].serial == serial {
            let len =
                i32::from_be_bytes(bytes[at..at + 4].try_into().expect("a length has four bytes")) as usize;
            let frame = bytes.slice(at + 4..at + 4 + len);
            at += 4 + len;
            if self.is_relay_link(client) {
                self.on_link_frame(client, sent, frame);
                continue;
            }
            match self.writer_at(client) {
                Some(writer) => writer.on_frame(now, frame),
                None => self.clients[client].on_frame(now, (sent, frame), &mut self.oracle, &mut actions),
            }
            if actions.iter().any(|action| matches!(action, ClientAction::Disconnect)) {
                break;
            }
        }
        if !self.is_relay_link(client) && (self.connections[client].serial == serial || !actions.is_empty()) {
            self.perform_actions(client, actions);
            self.run_client(client);
        }
    }

    /// Closes the server's end, after the client has disconnected.
    pub fn on_server_end(&mut self, client: usize, serial: u64, process: Process) {
        if !self.is_current(process) {
            return;
        }
        let running = self.servers[process.slot.0].running.as_mut().expect("a current process runs");
        let found = running.clients.iter().find(|(_, served)| served.client == (client, serial));
        let Some(conn) = found.map(|(conn, _)| *conn) else { return };
        let mut events = VecDeque::new();
        self.close_client(process, conn, &mut events);
        self.step_all(process, events);
    }

    /// Closes the client's end, after the connection has ended.
    pub fn on_client_end(&mut self, client: usize, serial: u64) {
        let connection = &mut self.connections[client];
        if connection.serial != serial {
            return;
        }
        connection.serial += 1;
        connection.served_by = None;
        if self.is_relay_link(client) {
            return self.on_link_end(client);
        }

        let now = self.queue.now();
        match self.writer_at(client) {
            Some(writer) => writer.on_closed(now),
            None => self.clients[client].on_closed(now),
        }
        self.run_client(client);
    }

    /// Passes a message from the event loop to a connection.
    pub fn send_to_client(
        &mut self,
        process: Process,
        conn: ConnId,
        message: ConnectionMessage,
        events: &mut VecDeque<Event>,
    ) {
        let server = &mut self.servers[process.slot.0];
        let mono = server.clock.now(self.queue.now()).mono;
        let running = server.running.as_mut().expect("a stepping process runs");
        let Some(served) = running.clients.get_mut(&conn) else { return };
        if let ConnectionMessage::Disconnect(reason) = message {
            self.close_reasons.insert(served.client, reason);
        }
        served.conn.on_message(mono, message);
        self.pump(process, conn, events);
    }

    /// Notifies these connections of pending watch events.
    pub fn notify(
        &mut self,
        process: Process,
        zxid: quorate_base::Zxid,
        conns: &[ConnId],
        events: &mut VecDeque<Event>,
    ) {
        for conn in conns {
            self.send_to_client(process, *conn, ConnectionMessage::Notify(zxid), events);
        }
    }

    /// Passes a tick to the connections of a process that have a due deadline.
    pub fn tick_connections(&mut self, process: Process) {
        let server = &mut self.servers[process.slot.0];
        let mono = server.clock.now(self.queue.now()).mono;
        let running = server.running.as_mut().expect("a current process runs");
        let due = |served: &crate::server::ServerConnection| {
            served.conn.deadline().is_some_and(|deadline| deadline <= mono)
        };
        let conns: Vec<ConnId> =
            running.clients.iter().filter(|(_, served)| due(served)).map(|(conn, _)| *conn).collect();
        let mut events = VecDeque::new();
        for conn in conns {
            let running = self.servers[process.slot.0].running.as_mut().expect("the process runs");
            if let Some(served) = running.clients.get_mut(&conn) {
                served.conn.on_tick(mono);
            }
            self.pump(process, conn, &mut events);
        }
        self.step_all(process, events);
    }

    /// Closes the connections of all clients.
    pub fn close_clients(&mut self, process: Process, events: &mut VecDeque<Event>) {
        let running = self.servers[process.slot.0].running.as_ref().expect("a stepping process runs");
        let conns: Vec<ConnId> = running.clients.keys().copied().collect();
        for conn in conns {
            self.close_client(process, conn, events);
        }
    }

    /// Closes the connections to a process that has ended. The clients see it after a while.
    pub fn drop_clients(&mut self, clients: Vec<(usize, u64)>) {
        for (client, serial) in clients {
            let at = Micros(500 + self.rng.below(5_000));
            self.queue.after(at, SimEvent::ClientEnd(client, serial));
        }
    }

    /// Breaks a client's connection. Both ends see it.
    pub fn break_client(&mut self, client: usize) {
        let client = self.relay.as_ref().and_then(|_| self.current_link(client)).unwrap_or(client);
        let serial = self.connections[client].serial;
        if let Some((process, _)) = self.connections[client].served_by {
            self.queue.after(Micros(200), SimEvent::ServerEnd(client, serial, process));
        }
        self.queue.after(Micros(300), SimEvent::ClientEnd(client, serial));
    }

    /// Passes on everything that a connection has ready: bytes for the client, events for the event loop, and
    /// its end.
    fn pump(&mut self, process: Process, conn: ConnId, events: &mut VecDeque<Event>) {
        let now = self.queue.now();
        let running = self.servers[process.slot.0].running.as_mut().expect("the process runs");
        let Some(served) = running.clients.get_mut(&conn) else { return };
        events.extend(served.conn.take_events());

        let mut bytes = served.conn.take_bytes().finish().to_vec();
        while served.conn.has_ready_reads() {
            bytes.extend(served.conn.take_bytes().finish());
        }

        let (client, serial) = served.client;
        let closing = served.conn.closing();
        if !bytes.is_empty()
            && self.connections[client].serial == serial
            && closing != Some(CloseMode::Immediate)
        {
            self.trace.bytes(&bytes);
            let connection = &mut self.connections[client];
            let at = (now + Micros(100 + self.rng.below(400))).max(connection.last_down);
            connection.last_down = at;
            self.queue.at(at, SimEvent::ToClient(client, serial, now, bytes.into()));
        }

        if closing.is_some() {
            self.close_client(process, conn, events);
        }
    }

    /// Closes the server's end of a connection.
    fn close_client(&mut self, process: Process, conn: ConnId, events: &mut VecDeque<Event>) {
        let server = &mut self.servers[process.slot.0];
        let mono = server.clock.now(self.queue.now()).mono;
        let running = server.running.as_mut().expect("the process runs");
        let Some(mut served) = running.clients.remove(&conn) else { return };
        served.conn.on_disconnect(mono);
        events.extend(served.conn.take_events());
        let (client, serial) = served.client;
        let connection = &mut self.connections[client];
        if connection.serial == serial {
            let at = (self.queue.now() + Micros(100 + self.rng.below(400))).max(connection.last_down);
            connection.last_down = at;
            self.queue.at(at, SimEvent::ClientEnd(client, serial));
        }
    }

    fn step_all(&mut self, process: Process, events: VecDeque<Event>) {
        for event in events {
            self.step(process, event);
        }
    }
}
