//! The network between servers: links of the quorum port and notifications of the election port.
//!
//! In: what a server sends, and the faults of the route between two servers. Out: the time of its arrival, if it arrives.
//!
//! Invariants:
//! * packets on one link arrive in order and without a gap; a link that loses anything is reported down;
//! * the newest notification to a server replaces one that has not left yet;
//! * a sender does not notice at once that a route is cut: as with TCP, it just gets no reply.
//!
//! See also: the choice of faults (`faults`), the handling of packets (`world`).

use std::collections::{BTreeMap, VecDeque};

use quorate_base::LinkId;
use quorate_base::rng::Rng;
use quorate_zab::packet::Packet;
use quorate_zab::vote::Notification;

use crate::queue::Micros;

/// An index into the list of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot(pub usize);

/// One process: a server's slot and the number of its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    pub slot: Slot,
    /// The number of the start, counted from 1.
    pub incarnation: u32,
}

/// One of a link's two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The end that dialed.
    Dialer,
    /// The end that accepted.
    Acceptor,
}

impl Side {
    pub fn other(self) -> Side {
        match self {
            Side::Dialer => Side::Acceptor,
            Side::Acceptor => Side::Dialer,
        }
    }
}

/// The port of a server that is dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Dialed by learners of a leader.
    Quorum,
    /// Dialed by observers of a follower.
    ObserverMaster,
}

/// What a firewall does with the packets of one dialer to a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PortState {
    #[default]
    Open,
    /// It drops them. An open link still carries those from the port.
    DropsIncoming,
    DropsBoth,
    /// It replies with a reset.
    Refuses,
    /// It lets a connection open, and drops the data to the port.
    DropsIncomingData,
    /// The same for the data from the port.
    DropsOutgoingData,
}

impl PortState {
    pub fn accepts(self) -> bool {
        matches!(self, PortState::Open | PortState::DropsIncomingData | PortState::DropsOutgoingData)
    }

    pub fn is_dropping(self) -> bool {
        matches!(self, PortState::DropsIncoming | PortState::DropsBoth)
    }
}

/// One end of a link.
#[derive(Clone, Copy, Debug)]
pub struct End {
    /// The process that holds it.
    pub process: Process,
    /// The link's id in this process.
    pub link: LinkId,
    /// Whether the process still holds it open.
    pub open: bool,
}

/// An item on a link.
#[derive(Debug)]
pub enum Item {
    /// A packet.
    Packet(Packet),
    /// The end of the stream, or a reset.
    End,
}

/// One direction of a link.
#[derive(Debug, Default)]
pub struct Pipe {
    /// Items in flight, with their times of arrival.
    pub items: VecDeque<(Micros, Item)>,
    /// The latest time of arrival so far: nothing overtakes.
    pub last: Micros,
    /// Nothing arrives before this time (a stall).
    pub stalled_until: Micros,
    /// When the last packet was sent, and the bytes that were sent at that time. TCP puts them into the same segments.
    burst: (Micros, usize),
}

/// A TCP connection on the quorum port.
#[derive(Debug)]
pub struct Link {
    pub port: Port,
    dialer: End,
    acceptor: End,
    to_dialer: Pipe,
    to_acceptor: Pipe,
}

impl Link {
    /// Creates an open link.
    pub fn new(dialer: End, acceptor: End, port: Port) -> Link {
        Link { port, dialer, acceptor, to_dialer: Pipe::default(), to_acceptor: Pipe::default() }
    }

    pub fn end(&mut self, side: Side) -> &mut End {
        match side {
            Side::Dialer => &mut self.dialer,
            Side::Acceptor => &mut self.acceptor,
        }
    }

    /// Returns one end, for reading.
    pub fn end_of(&self, side: Side) -> &End {
        match side {
            Side::Dialer => &self.dialer,
            Side::Acceptor => &self.acceptor,
        }
    }

    /// Returns the direction towards an end.
    pub fn pipe_to(&mut self, side: Side) -> &mut Pipe {
        match side {
            Side::Dialer => &mut self.to_dialer,
            Side::Acceptor => &mut self.to_acceptor,
        }
    }

    /// Returns whether both processes have closed the link.
    pub fn is_dead(&self) -> bool {
        !self.dialer.open && !self.acceptor.open
    }
}

impl Pipe {
    /// Adds an item, and returns its time of arrival.
    pub fn send(&mut self, due: Micros, item: Item) -> Micros {
        let at = due.max(self.last).max(self.stalled_until);
        self.last = at;
        self.items.push_back((at, item));
        at
    }

    /// Counts a packet, and returns the size of its burst so far.
    pub fn add_to_burst(&mut self, now: Micros, bytes: usize) -> usize {
        let before = if self.burst.0 == now { self.burst.1 } else { 0 };
        self.burst = (now, before + bytes);
        before + bytes
    }

    /// Makes all items due.
    pub fn expedite(&mut self, now: Micros) {
        self.items.iter_mut().for_each(|(at, _)| *at = now.min(*at));
        self.last = self.last.min(now);
    }
}

/// Notifications from one server to another.
#[derive(Clone, Debug, Default)]
pub struct VoteChannel {
    /// The one that has not left yet.
    pub queued: Option<Notification>,
    /// When the newest one was queued.
    pub queued_at: Micros,
    /// The last one that has left: it is sent again after a reconnect.
    pub last: Option<Notification>,
    /// Whether a departure is in the queue.
    pub leaving: bool,
    /// The latest time of arrival so far.
    pub last_arrival: Micros,
}

/// The faults of the route from one server to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct Route {
    /// Nothing gets through while this is above 0 (partitions overlap).
    pub cuts: u32,
    /// Maximum additional delay of a packet.
    pub extra: Micros,
    /// Additional delay of every packet.
    pub delay: Micros,
    /// The speed of each link; `None` if it has no limit.
    pub bytes_per_second: Option<u64>,
    /// A larger burst on a link vanishes, as with a wrong MTU. TCP then delivers nothing after it either.
    pub burst_bytes_max: Option<usize>,
    /// Minimum time between two packets of a link.
    pub interval: Micros,
    /// The receiver's quorum port, as the sender finds it.
    pub quorum_port: PortState,
    pub drops_votes: bool,
    /// Additional time that a dial takes for TCP, and for DNS, TLS and a login.
    pub tcp_delay: Micros,
    pub handshake_delay: Micros,
}

/// All routes between servers.
pub struct Network {
    count: usize,
    routes: Vec<Route>,
    /// Notifications, by sender and receiver.
    votes: Vec<VoteChannel>,
    /// The processes between which the election port has a connection, by their slots, the lower one first.
    pub peers: BTreeMap<(Slot, Slot), (Process, Process)>,
    /// Addresses that have moved: by the dialer and the server that it means, the server that it reaches.
    pub moved: BTreeMap<(Slot, Slot), Slot>,
    rng: Rng,
    /// Packets that arrived after one that was sent later by the same server to another peer.
    pub overtaken: u64,
    last_sent: Vec<Micros>,
}

impl Network {
    /// Creates a network without faults between `count` servers.
    pub fn new(count: usize, seed: u64) -> Network {
        Network {
            count,
            routes: vec![Route::default(); count * count],
            votes: vec![VoteChannel::default(); count * count],
            peers: BTreeMap::new(),
            moved: BTreeMap::new(),
            rng: Rng::new(seed),
            overtaken: 0,
            last_sent: vec![Micros(0); count],
        }
    }

    /// Returns the route from one server to another.
    pub fn route(&mut self, from: Slot, to: Slot) -> &mut Route {
        &mut self.routes[from.0 * self.count + to.0]
    }

    /// Returns whether packets pass in this direction.
    pub fn is_open(&self, from: Slot, to: Slot) -> bool {
        self.routes[from.0 * self.count + to.0].cuts == 0
    }

    pub fn port_state(&self, from: Slot, to: Slot, port: Port) -> PortState {
        match port {
            Port::Quorum => self.routes[from.0 * self.count + to.0].quorum_port,
            Port::ObserverMaster => PortState::Open,
        }
    }

    /// Returns whether a closed port blocks the packets to one end of a link.
    pub fn is_firewalled(&self, link: &Link, receiver: Side) -> bool {
        match self.port_state(link.dialer.process.slot, link.acceptor.process.slot, link.port) {
            PortState::Open | PortState::Refuses => false,
            PortState::DropsIncoming | PortState::DropsIncomingData => receiver == Side::Acceptor,
            PortState::DropsOutgoingData => receiver == Side::Dialer,
            PortState::DropsBoth => true,
        }
    }

    /// Returns the notifications from one server to another.
    pub fn votes(&mut self, from: Slot, to: Slot) -> &mut VoteChannel {
        &mut self.votes[from.0 * self.count + to.0]
    }

    /// Returns the time of arrival of something that leaves now: after 0.1 to 0.6 ms, and the delay of a fault.
    pub fn arrival(&mut self, now: Micros, from: Slot, to: Slot) -> Micros {
        let Route { extra, delay, .. } = *self.route(from, to);
        let at = now + delay + Micros(100 + self.rng.below(500)) + Micros(self.rng.below(extra.0 + 1));
        if at < self.last_sent[from.0] {
            self.overtaken += 1;
        }
        self.last_sent[from.0] = at;
        at
    }

    /// Ends every fault.
    pub fn heal(&mut self) {
        self.routes.fill(Route::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipe_keeps_order_and_delays_items_during_a_stall() {
        let mut pipe = Pipe::default();
        assert_eq!(pipe.send(Micros(10), Item::End), Micros(10));
        assert_eq!(pipe.send(Micros(5), Item::End), Micros(10));
        pipe.stalled_until = Micros(50);
        assert_eq!(pipe.send(Micros(20), Item::End), Micros(50));
        assert_eq!(pipe.send(Micros(60), Item::End), Micros(60));
    }
}
